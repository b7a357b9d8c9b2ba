//! Statement execution: `dispatch` matches each statement to its executor.
//!
//! A statement that writes checks what it can against a view of the state, proposes one command, and replies once that
//! is durable. It keeps no state outside the log, so after a crash it has taken effect fully or not at all.

mod account;
pub mod answer;
mod attachment;
pub mod backup;
mod backup_log;
mod broker_load;
pub(crate) mod checksum;
mod cluster;
mod cluster_recovery;
pub mod context;
mod copy;
pub mod ddl;
mod delete;
mod dispatch;
pub mod dynamic;
mod erasure;
pub mod filter;
mod global;
pub mod help;
mod help_topics;
mod history;
pub mod insert;
mod job_control;
mod lost_tablets;
mod metadata_export;
pub mod names;
mod node_config;
mod notification;
pub(crate) mod partition_scheduler;
pub mod privilege;
pub mod processes;
pub(crate) mod purge;
pub mod query;
mod recovery_points;
mod recycle_bin;
pub mod repository;
pub mod restore;
pub(crate) mod rollback;
#[cfg(test)]
mod sample;
pub mod schedule;
pub mod session;
pub(crate) mod set;
mod set_aside;
pub mod settings;
pub mod show;
pub(crate) mod show_dialect;
mod suggestions;
pub mod variables;
mod verify;
mod view;

pub use crate::compat::in_exec::*;
pub use answer::{Answer, Done, RowSet};
pub use context::Context;
pub(crate) use dispatch::execute_any;
pub use dispatch::{execute, use_database};
pub use query::columns;
pub use session::{Session, Unclear};
