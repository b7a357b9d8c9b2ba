//! Writes and commits snapshots, full or incremental.

pub(crate) mod base;
pub mod body;
mod checklist;
pub(crate) mod commit;
pub(crate) mod global;
mod layers;
pub(crate) mod references;
pub mod reuse;
pub(crate) mod sharing;
pub(crate) mod spool;
pub(crate) mod uploads;
pub(crate) mod writer;
