//! Catalog objects as plain values, without locks, id allocation or I/O.

pub mod archive;
pub mod attachment;
pub mod backup_history;
pub mod backup_log;
pub mod broker_load;
pub mod clock;
pub mod cluster;
pub mod cluster_recovery;
pub mod copy;
pub mod corrections;
pub mod database;
pub mod drill;
pub mod extensions;
pub mod history;
pub mod job;
pub mod job_condition;
mod lags;
pub mod ledger;
pub mod long_jobs;
pub mod lost_tablets;
pub mod map;
pub mod migration;
pub mod name;
pub mod notification;
pub mod partition_retention;
pub mod rate;
pub mod recovery;
pub mod recycle_bin;
pub mod schedule;
pub mod set_aside;
pub mod table;
mod timing;
pub mod transaction;
pub mod verify;
pub mod view;

pub use crate::compat::in_catalog::*;
