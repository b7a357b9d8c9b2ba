//! Backup, restore and verify jobs on the leader, the schedules that start them, and the operations on repositories.
//!
//! A job is its record in the replicated state; everything else here can be lost. [`backup`] and [`restore`] decide what
//! to do next from the record, a [`job::runtime_state`] and [`job::cluster_status`] (pure); `scheduler::driver` asks them after every event and carries out
//! the answer, `scheduler::runner` does the tasks. Each state is a log entry of its own before its tasks run; every task may be
//! repeated; a late driver's proposal names the state it was made in and is refused when that has passed.
//!
//! Modules, bottom to top: `job` | `context`, `backup`, `restore` | `repository` | `submit` | `global` | `schedule` |
//! `verify`, `status` | `scheduler`.

pub mod backup;
mod compat;
mod context;
pub mod global;
pub mod job;
pub mod repository;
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
pub use status::last_jobs::{LastJobs, last_jobs};
pub use status::progress::{JobProgress, TaskProgress};

use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_raft::Meta;
use coffer_proto::ids::JobId;
use coffer_stdx::shutdown::Shutdown;
use job::lease::LeaseAttempts;
use status::progress::ProgressBoard;
use std::sync::Arc;

/// The handle that statements use; cloned freely.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    board: ProgressBoard,
    lease_attempts: LeaseAttempts,
}

/// Drive all jobs while this frontend leads; ends with `shutdown`.
pub fn start(meta: Meta, backends: Backends, config: Arc<Config>, shutdown: Shutdown) -> Jobs {
    let jobs = Jobs::default();
    let context = jobs.context(meta, backends, config);
    shutdown.spawn(scheduler::driver::supervise(context, jobs.board.clone(), shutdown.clone()));
    jobs
}

impl Jobs {
    /// The context for backup operations on the frontend that runs these jobs.
    pub fn context(&self, meta: Meta, backends: Backends, config: Arc<Config>) -> Context {
        Context { meta, backends, config, lease_attempts: self.lease_attempts.clone() }
    }

    /// Waits briefly for a new job to take its lease, so that other clusters see a job once it is acknowledged.
    pub async fn wait_for_lease(&self, job: JobId) {
        self.lease_attempts.wait(job).await;
    }

    /// [`remover`], which also knows the leases that this frontend failed to release.
    pub fn remover(&self, state: &coffer_fe_meta::state::State, now_ms: u64) -> coffer_repo::Remover {
        self.lease_attempts.remover(state, now_ms)
    }

    /// How a job gets on; `None` when it does not run here.
    pub fn progress(&self, job: JobId) -> Option<JobProgress> {
        self.board.job(job)
    }
}
