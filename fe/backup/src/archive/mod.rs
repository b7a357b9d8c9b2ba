//! Continuous backup: the leader writes each database's new changes to its archive once per interval.

mod batch;
pub(crate) mod ends;
mod origins;
pub(crate) mod requests;
mod upload;

use crate::context::Context;
use crate::repository::weakening::locks;
use batch::Batch;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::cluster::{Access, Repository};
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::command::{ArchiveStep, Command, UndoChange};
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

/// Maximum databases whose changes are being written to one repository at once.
const MAX_ROUNDS: usize = 16;
/// Maximum delay before a failed round is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Added to the repository timeout for storing and locking a record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(120);

/// A database and a schedule id.
type Key = (DbId, String);

#[derive(Clone)]
pub(crate) struct Rounds {
    pub(crate) context: Context,
    pub(crate) flushes: watch::Receiver<()>,
}

impl Duty for Rounds {
    type Key = Key;

    /// Starts the archives that have something to write and have waited for their interval, longest wait first.
    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Key>) {
        if self.flushes.borrow_and_update().has_changed() {
            plan.forget_starts();
        }
        let mut due = Vec::new();
        for (db, id, archive) in state.history.archives() {
            let Some(schedule) = state.schedules.get(id).filter(|schedule| !schedule.paused) else { continue };
            let Some(interval) = schedule.spec.continuous_ms().map(Duration::from_millis) else { continue };
            let (key, wait) =
                ((db, id.clone()), if archive.error.is_some() { interval.min(RETRY_AFTER) } else { interval });
            if plan.has_waited(&key, wait)
                && (!archive.anchors.is_empty() || state.history.unarchived_since(db, archive).is_some())
            {
                due.push((plan.started_ms(&key), key, schedule.spec.repository));
            }
        }
        due.sort();
        let mut rounds: BTreeMap<RepositoryId, usize> = BTreeMap::new();
        for schedule in plan.running().filter_map(|(_, id)| state.schedules.get(id)) {
            *rounds.entry(schedule.spec.repository).or_default() += 1;
        }
        for (_, key, repository) in due {
            let count = rounds.entry(repository).or_default();
            if *count < MAX_ROUNDS {
                *count += 1;
                plan.start(key);
            }
        }
    }

    /// Writes records until the archive has every change that was made before this call.
    async fn run(self, key: Key, _: u64) -> Result<()> {
        let context = self.context;
        let last = context.meta.view(|state| Some(state.history.journal(key.0)?.entries_from(0).next_back()?.0));
        let is_behind = |state: &State| {
            let archive = state.history.archive(key.0, &key.1);
            archive.is_some_and(|archive| archive.due_anchor().is_some() || archive.next_position() <= last)
        };
        while write_next(&context, &key).await? && context.meta.view(is_behind) {}
        Ok(())
    }
}

/// Writes one record and logs the outcome. Returns whether it was stored.
async fn write_next(context: &Context, key: &Key) -> Result<bool> {
    context.meta.barrier().await?;
    let state = context.meta.view(State::clone);
    let schedule = state.schedules.get(&key.1).filter(|schedule| !schedule.paused);
    let Some((schedule, archive)) = schedule.zip(state.history.archive(key.0, &key.1)) else { return Ok(false) };
    let Some(batch) = batch::next(&state, schedule, key.0, archive).transpose() else { return Ok(false) };
    let step = match async { store(context, &state, schedule, batch?).await }.await {
        Ok(stored) => return propose(context, key, stored).await.map(|()| true),
        Err(error) if error.kind() == ErrorKind::NotLeader => return Err(error),
        // Confirmed by a second attempt, because a replica may just have moved.
        Err(error) if error.kind() == ErrorKind::Conflict && archive.error.is_some() => {
            ArchiveStep::Broken { first_job: archive.first_job, reason: error.to_string() }
        }
        Err(error) => ArchiveStep::Failed(error.to_string()),
    };
    tracing::warn!(schedule = %schedule.spec.name, database = %key.0, ?step, "cannot archive changes");
    propose(context, key, step).await.map(|()| false)
}

async fn store(context: &Context, state: &State, schedule: &Schedule, batch: Batch) -> Result<ArchiveStep> {
    let repository =
        state.repositories.get(&schedule.spec.repository).ok_or_else(|| Error::bug("a schedule has no repository"))?;
    tokio::select! {
        stored = attempt(context, state, repository, batch.clone()).boxed() => return stored,
        () = broker_lost(context, state, repository) => {}
    }
    // Only once, so that a broker that keeps coming and going cannot prevent a long upload.
    attempt(context, state, repository, batch).boxed().await
}

/// Returns when one of the repository's brokers that is alive now counts as dead.
async fn broker_lost(context: &Context, state: &State, repository: &Repository) {
    let Access::Broker(name) = &repository.access else { return std::future::pending().await };
    let alive = || context.backends.broker_addresses(state, name, "", 0).unwrap_or_default();
    let before = alive();
    let has_left = |now: Vec<String>| before.iter().any(|address| !now.contains(address));
    context.backends.until(|| has_left(alive())).await;
}

async fn attempt(context: &Context, state: &State, repository: &Repository, mut batch: Batch) -> Result<ArchiveStep> {
    let open = within("the repository", context.open_to_add(repository)).await?;
    let job = JobId(batch.record.segment.job);
    if state.job(job).is_some_and(|job| job.is_active()) && batch.record.number == 0 {
        // Without the backup's lease, PRUNE would find that no snapshot leads to the segment.
        context.shared.lease_attempts.wait(job).await;
    }
    let backends: Vec<_> = state.backends.keys().copied().collect();
    context.backends.acquainted(&backends, context.config.heartbeat_timeout()).await;
    origins::find(context, state, &open, &mut batch).await?;
    upload::upload(context, state, repository, &mut batch).await?;
    let (record, link) = within_more("the repository", RECORD_TIMEOUT, open.append_record(batch.record)).await?;
    locks::record_refusal(context, repository.id, DbId(record.segment.database_id), &open).await?;
    Ok(ArchiveStep::Stored {
        segment: link.segment.to_string(),
        number: link.number,
        checksum: link.checksum.to_string(),
        changes: record.changes.len() as u64,
        items: record.items(),
    })
}

async fn propose(context: &Context, (db, schedule): &Key, step: ArchiveStep) -> Result<()> {
    let change = UndoChange::Archive { db: *db, schedule: schedule.clone(), step, now_ms: now_ms() };
    context.meta.propose(Command::Undo(change)).await.map(drop)
}
