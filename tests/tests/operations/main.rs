//! End-to-end tests of cofferctl, packages, upgrades, the manual and the test harness.

mod cofferctl;
mod docs;
mod guide;
mod harness;
mod import;
mod jobs;
mod machine;
#[path = "../statements/mariadb.rs"]
mod mariadb;
mod migrate;
mod native;
mod operate;
mod repository;
mod standby;
mod unattended;
mod units;
mod upgrade;
