//! Deletes snapshots, unreferenced objects and whole repositories.

mod audit;
pub(crate) mod by_label;
pub(crate) mod cleanup;
mod collector;
mod expiry;
mod garbage;
mod interrupted;
mod late_cleanup;
mod locked;
pub(crate) mod progress;
pub(crate) mod prune;
pub(crate) mod removal;
pub(crate) mod wipe;
