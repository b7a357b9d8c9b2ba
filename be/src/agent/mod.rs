//! The backend's side of the control stream: it receives tasks from the leader and sends results, heartbeats and
//! reports.
//!
//! - [`service`]: accepts streams, checks cluster and term, and keeps only the newest stream;
//! - [`session`]: exchanges messages until the stream breaks;
//! - [`queue`]: accepts, deduplicates, runs and cancels tasks, and keeps results until they are sent;
//! - [`dispatch`]: maps tasks to handlers and concurrency limits;
//! - [`report`]: heartbeats and tablet reports;
//! - `recovery`: the checks and reconciliation that the leader runs before it opens a stream;
//! - `resume`: keeps the work of interrupted jobs for their successors.
//!
//! Nothing here is persisted. After a restart the leader resends tasks without a result, and tasks are idempotent.

pub mod dispatch;
pub mod queue;
mod recovery;
pub mod report;
mod resume;
pub mod service;
pub mod session;

pub use queue::TaskQueue;
pub use service::AgentService;
