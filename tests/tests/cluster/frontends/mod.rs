//! Several frontends as real processes: membership, statement forwarding, and the fate of statements and jobs when the
//! leader is killed, frozen or partitioned.
//!
//! `COFFER_SOAK=1` runs every fault in every state of every job, and more rounds under load.

mod faults;
mod history;
mod jobs;
mod keys;
mod linear;
mod members;
mod operator_errors;
mod partitions;
mod proxy;
mod recovery;
mod transfer;

fn soak() -> bool {
    std::env::var_os("COFFER_SOAK").is_some()
}
