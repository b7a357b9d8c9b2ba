//! Backup, restore and verify jobs on the leader, the schedules that start them, and the operations on repositories.
//!
//! A job's only durable state is its replicated record. The pure planners [`backup`] and [`restore`] compute the next
//! actions from that record, a [`job::runtime_state`] and a [`job::cluster_status`]. `scheduler::driver` calls them
//! after every event and executes the actions; `scheduler::runner` runs the tasks. Each state is logged before its
//! tasks run, and every task is idempotent. A proposal names the state it was made in, so a stale one is rejected.
//!
//! Modules, bottom to top: `job`, `prunes` | `context`, `backup`, `restore` | `repository`, `supervisor` | `submit` |
//! `global` | `schedule`, `recover` | `verify`, `status`, `drill` | `copy` | `scheduler`, `notification`, `archive` |
//! `attachment` | `history`.

mod archive;
pub mod attachment;
pub mod backup;
mod compat;
mod context;
pub mod copy;
pub mod drill;
pub mod global;
mod handover;
pub mod history;
pub mod job;
pub mod notification;
mod prunes;
pub mod recover;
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
mod supervisor;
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
use handover::Handover;
use job::lease::LeaseAttempts;
use prunes::Prunes;
use status::health::Monitor;
use status::progress::ProgressBoard;
use std::sync::Arc;

/// A cheaply cloned handle through which statements reach the job scheduler.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    board: ProgressBoard,
    lease_attempts: LeaseAttempts,
    monitor: Monitor,
    prunes: Prunes,
    handover: Handover,
    summaries: coffer_repo::SummaryCache,
    flush_archives: Arc<tokio::sync::Notify>,
}

/// Drives all jobs whenever this frontend is the leader, until `shutdown`.
pub fn start(meta: Meta, backends: Backends, config: Arc<Config>, shutdown: Shutdown) -> Jobs {
    let jobs = Jobs::default();
    let context = jobs.context(meta, backends, config);
    shutdown.spawn(archive::run(context.clone(), shutdown.clone()));
    shutdown.spawn(attachment::run(context.clone(), shutdown.clone()));
    shutdown.spawn(copy::run(context.clone(), shutdown.clone()));
    shutdown.spawn(history::run(context.clone(), shutdown.clone()));
    shutdown.spawn(notification::run(context.clone(), jobs.monitor.clone(), shutdown.clone()));
    shutdown.spawn(scheduler::driver::supervise(context, jobs.board.clone(), shutdown.clone()));
    jobs
}

impl Jobs {
    /// The context for backup operations on the frontend that runs these jobs.
    pub fn context(&self, meta: Meta, backends: Backends, config: Arc<Config>) -> Context {
        Context {
            meta,
            backends,
            config,
            lease_attempts: self.lease_attempts.clone(),
            prunes: self.prunes.clone(),
            handover: self.handover.clone(),
            summaries: self.summaries.clone(),
            flush_archives: Arc::clone(&self.flush_archives),
        }
    }

    /// Waits briefly for a new job to take its lease, so that other clusters see a job once it is acknowledged.
    pub async fn wait_for_lease(&self, job: JobId) {
        self.lease_attempts.wait(job).await;
    }

    /// Like [`remover`], but also includes the leases that this frontend failed to release.
    pub fn remover(&self, state: &coffer_fe_meta::state::State, now_ms: u64) -> coffer_repo::Remover {
        self.lease_attempts.remover(state, now_ms)
    }

    /// The source of every report on the health of backups.
    pub fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    /// A job's progress; `None` if this frontend is not running it.
    pub fn progress(&self, job: JobId) -> Option<JobProgress> {
        self.board.job(job)
    }
}
