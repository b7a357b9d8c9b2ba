//! End-to-end tests of cofferctl, packages, upgrades, the manual and the test harness.

mod cofferctl;
mod docs;
mod guide;
mod harness;
mod jobs;
mod machine;
mod migrate;
mod operate;
mod repository;
mod standby;
mod units;
mod upgrade;
