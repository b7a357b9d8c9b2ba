//! Tests of the repository format and its operations, through the public API.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod archive_copies;
mod archive_origins;
mod cached_listing;
mod encryption;
mod fuzz;
mod golden;
mod index;
mod late_deleters;
mod locks;
mod log;
mod pruning;
mod removal;
mod sample;
mod simulation;
mod snapshots;
mod unmounted;
mod verdicts;
mod verify;
mod withdrawal;
