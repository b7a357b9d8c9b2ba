//! The leader's backup, restore, verify, drill and copy jobs, the schedules that start them, and the operations on
//! repositories. One loop runs all background work; `duties` lists it.
//!
//! A job's only durable state is its replicated record. A pure planner computes the next actions from that record, a
//! [`job::runtime_state`] and a [`job::cluster_status`]. `scheduler::driver` calls it after every event and executes the
//! actions. Each state is logged before its tasks run, and every task is idempotent. A proposal names the state it was
//! made in, so a stale one is rejected.
//!
//! Modules, bottom to top: `job`, `dating`, `durations`, `repository_state`, `submit` | `context` | `job_context`, `damage`, `log`, `erasure`, `checksums` |
//! `job_kind`, `job_lease`, `leftovers`, `repository` | `scheduler`, `backup` | `restore`, `past_rows` | `global`, `lost`, `copy`, `archive`,
//! `attachment` | `schedule`, `recover`, `history` | `verify`, `status`, `drill` | `notification` | `duties`.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod archive;
pub mod attachment;
pub mod backup;
pub mod checksums;
mod compat;
mod context;
pub mod copy;
mod damage;
mod dating;
pub mod drill;
mod durations;
mod duties;
pub mod erasure;
pub mod global;
pub mod history;
pub mod job;
mod job_context;
mod job_kind;
mod job_lease;
mod leftovers;
pub mod log;
pub mod lost;
mod manifest_index;
pub mod notification;
pub mod past_rows;
pub mod recover;
pub mod repository;
mod repository_state;
pub mod restore;
#[cfg(test)]
mod scale_tests;
pub mod schedule;
mod scheduler;
#[cfg(test)]
mod simulation;
pub mod status;
pub mod submit;
pub mod verify;

pub use compat::*;
pub use context::Context;
pub use job::lease::remover;
pub use job::progress::{JobProgress, TaskProgress};
pub use status::last_jobs::{LastJobs, last_jobs};

use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_raft::Meta;
use coffer_fe_raft::duty::Duties;
use coffer_proto::ids::JobId;
use coffer_stdx::shutdown::Shutdown;
use status::health::Monitor;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

/// A cheaply cloned handle through which statements reach the job scheduler.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    shared: Arc<context::Shared>,
    monitor: Monitor,
}

// Every field is a cache or a signal whose entries are replaced whole.
impl UnwindSafe for Jobs {}
impl RefUnwindSafe for Jobs {}

/// Runs all backup work whenever this frontend is the leader, until `shutdown`.
pub fn start_duties(meta: Meta, backends: Backends, config: Arc<Config>, shutdown: Shutdown) -> Jobs {
    let jobs = Jobs::default();
    let monitor = jobs.monitor.clone();
    let all = move |context: &Context| {
        let listed = duties::jobs_and_upkeep(Duties::default(), context, &monitor);
        duties::drills(duties::schedules(listed, context), context)
    };
    shutdown.spawn(duties::run(jobs.context(meta, backends, config), shutdown.clone(), all));
    jobs
}

impl Jobs {
    /// The context for backup operations on the frontend that runs these jobs.
    pub fn context(&self, meta: Meta, backends: Backends, config: Arc<Config>) -> Context {
        Context { meta, backends, config, shared: Arc::clone(&self.shared) }
    }

    /// The source of every report on the health of backups.
    pub fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    /// A job's progress; `None` if this frontend is not running it.
    pub fn progress(&self, job: JobId) -> Option<JobProgress> {
        self.shared.board.job(job)
    }

    /// Says which backends slow a running backup down in favour of loads and queries, if any do.
    pub fn held_back(&self, job: JobId) -> Option<String> {
        self.shared.board.held_back(job)
    }
}
