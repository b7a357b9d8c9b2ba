//! Continuous backup: the leader's loop that writes each database's new changes to its archive once per interval.

mod batch;
mod liveness;
mod origins;
mod upload;

use crate::context::Context;
use crate::repository::audit;
use batch::Batch;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::command::{ArchiveStep, Command, UndoChange};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum databases whose changes are being written to one repository at once.
const MAX_ROUNDS: usize = 16;
/// Maximum delay before a failed round is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Delay before another snapshot is requested for a timeline that still has none.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(300);
/// A segment with this many files and DELETEs, or records, gets a snapshot ahead of the schedule.
const SEGMENT_ITEMS: u64 = 100_000;
const SEGMENT_RECORDS: u64 = 20_000;
/// Added to the repository timeout for storing and locking a record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(120);

/// A database and a schedule id.
type Key = (DbId, String);

pub(crate) async fn run(context: Context, shutdown: Shutdown) {
    context
        .meta
        .while_leading(&shutdown, || async {
            futures::join!(
                write_changes(&context),
                request_snapshots(&context),
                audit::after_events(&context),
                audit::watch_bases(&context)
            );
        })
        .await;
}

async fn write_changes(context: &Context) {
    let (mut rounds, mut running) = (FuturesUnordered::new(), BTreeMap::new());
    let mut started: BTreeMap<Key, Instant> = BTreeMap::new();
    loop {
        let due = context.meta.view(|state| {
            started.retain(|(db, schedule), _| state.history.archive(*db, schedule).is_some());
            due(state, &started)
        });
        for (key, repository) in due {
            if !running.contains_key(&key) && running.values().filter(|id| **id == repository).count() < MAX_ROUNDS {
                started.insert(key.clone(), Instant::now());
                running.insert(key.clone(), repository);
                rounds.push(round(context, key).boxed());
            }
        }
        tokio::select! {
            Some(key) = rounds.next() => drop(running.remove(&key)),
            () = context.flush_archives.notified() => started.clear(),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// The archives that have something to write and have waited for their interval, longest wait first.
fn due(state: &State, started: &BTreeMap<Key, Instant>) -> Vec<(Key, RepositoryId)> {
    let mut found = Vec::new();
    for (db, id, archive) in state.history.archives() {
        let Some(schedule) = state.schedules.get(id).filter(|schedule| !schedule.paused) else { continue };
        let Some(interval) = schedule.spec.continuous_ms().map(Duration::from_millis) else { continue };
        let (key, wait) =
            ((db, id.clone()), if archive.error.is_some() { interval.min(RETRY_AFTER) } else { interval });
        let has_work = !archive.anchors.is_empty() || state.history.unarchived_since(db, archive).is_some();
        if has_work && started.get(&key).is_none_or(|last| last.elapsed() >= wait) {
            found.push((key, schedule.spec.repository));
        }
    }
    found.sort_by_key(|(key, _)| started.get(key).copied());
    found
}

/// Writes records until the archive has every change that was made before this call.
async fn round(context: &Context, key: Key) -> Key {
    let last = context.meta.view(|state| Some(state.history.journal(key.0)?.entries_from(0).next_back()?.0));
    let is_behind = |state: &State| {
        let archive = state.history.archive(key.0, &key.1);
        archive.is_some_and(|archive| archive.due_anchor().is_some() || archive.next_position() <= last)
    };
    loop {
        match write_next(context, &key).await {
            Ok(true) if context.meta.view(is_behind) => {}
            Ok(_) => return key,
            Err(error) => {
                tracing::debug!(database = %key.0, %error, "a step of a continuous backup was not recorded");
                return key;
            }
        }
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
        () = liveness::broker_lost(context, state, repository) => {}
    }
    // Only once, so that a broker that keeps coming and going cannot prevent a long upload.
    attempt(context, state, repository, batch).boxed().await
}

async fn attempt(context: &Context, state: &State, repository: &Repository, mut batch: Batch) -> Result<ArchiveStep> {
    let open = within("the repository", context.open(repository)).await?;
    let job = JobId(batch.record.segment.job);
    if state.job(job).is_some_and(|job| job.is_active()) && batch.record.number == 0 {
        // Without the backup's lease, PRUNE would find that no snapshot leads to the segment.
        context.lease_attempts.wait(job).await;
    }
    let backends: Vec<_> = state.backends.keys().copied().collect();
    context.backends.acquainted(&backends, context.config.heartbeat_timeout()).await;
    origins::find(context, state, &open, &mut batch).await?;
    batch.record.tablets = upload::upload(context, state, repository, &batch).await?;
    let (record, link) = within_more("the repository", RECORD_TIMEOUT, open.append_record(batch.record)).await?;
    Ok(ArchiveStep::Stored {
        segment: link.segment.to_string(),
        number: link.number,
        checksum: link.checksum.to_string(),
        changes: record.changes.len() as u64,
        items: record.items(),
    })
}

async fn request_snapshots(context: &Context) {
    let mut requested: BTreeMap<Key, Instant> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let wanted = context.meta.view(in_need_of_snapshot);
        requested.retain(|key, at| wanted.contains(key) && at.elapsed() < SNAPSHOT_RETRY);
        for key in wanted {
            if !requested.contains_key(&key) && propose(context, &key, ArchiveStep::RequestSnapshot).await.is_ok() {
                requested.insert(key, Instant::now());
            }
        }
    }
}

fn in_need_of_snapshot(state: &State) -> BTreeSet<Key> {
    let is_in_need = |archive: &Archive, name: &str| {
        // RESTORE DATABASE finds a database by the name in its snapshots.
        let is_renamed = archive.newest_anchor().is_some_and(|anchor| anchor.database != name);
        let is_long =
            archive.segment.as_ref().is_some_and(|open| open.items >= SEGMENT_ITEMS || open.number >= SEGMENT_RECORDS);
        !archive.has_base || is_renamed || is_long && archive.anchors.is_empty()
    };
    let mut found = BTreeSet::new();
    for schedule in state.schedules.values().filter(|schedule| schedule.spec.is_continuous() && !schedule.paused) {
        let covered =
            state.databases.values().filter(|db| schedule.spec.database.as_ref().is_none_or(|name| *name == db.name));
        let wanted = covered.filter(|db| {
            state.has_own_objects(db)
                && state.history.archive(db.id, &schedule.id).is_none_or(|archive| is_in_need(archive, &db.name))
        });
        found.extend(wanted.map(|db| (db.id, schedule.id.clone())));
    }
    found
}

async fn propose(context: &Context, (db, schedule): &Key, step: ArchiveStep) -> Result<()> {
    let change = UndoChange::Archive { db: *db, schedule: schedule.clone(), step, now_ms: now_ms() };
    context.meta.propose(Command::Undo(change)).await.map(drop)
}
