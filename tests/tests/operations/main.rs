//! End-to-end tests of cofferctl, packages, upgrades, the manual and the test harness.

mod cofferctl;
mod docs;
mod guide;
mod harness;
mod machine;
mod migrate;
mod operate;
mod repository;
mod units;
mod upgrade;
