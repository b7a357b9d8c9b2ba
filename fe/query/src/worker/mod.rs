//! Query workers: child processes that plan and run one statement at a time.
//!
//! DataFusion accounts only for the memory of some operators, and neither its planner nor a running function can be
//! interrupted. A process can be measured and killed whatever it does, and its crash costs one statement.
//!
//! A worker is the frontend's own executable, connected by a socket pair. It asks the frontend for catalog entries, reads
//! tablets directly from backends and returns Arrow batches. It writes nothing but spill files.
//!
//! Modules, bottom to top: `budget`, `batches`, `credentials` | `protocol` | in the worker: `serve` | in the frontend:
//! `process`, `pool`, `client`.

mod batches;
mod budget;
mod client;
mod credentials;
mod pool;
mod process;
mod protocol;
mod serve;

pub(super) use client::Workers;
pub use protocol::{TUNED_VARIABLE, WORKER_ARGUMENT};
pub use serve::run_worker;
