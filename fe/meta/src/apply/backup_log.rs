//! Queues the entries of the repositories' logs. A job's entry comes from the log entry that ends it, so none is lost.

use super::{notification, repository};
use crate::catalog::backup_log::{Entry, Outbox, drop_key, kind, outcome};
use crate::catalog::database::LOST_PARTITIONS;
use crate::catalog::job::JobError;
use crate::catalog::verify::{Share, VerifyMode};
use crate::command::LogChange;
use crate::error::ErrorKind;
use crate::feature_version::{CLAIMS, LOSSES};
use crate::job_summary::{JobSummary, Kind};
use crate::jobs::JobRef;
use crate::limits::{MAX_LOG_DETAIL_CHARS, MAX_PENDING_LOG_ENTRIES};
use crate::state::State;
use coffer_proto::ids::{JobId, RepositoryId};
use std::collections::BTreeSet;

/// Older entries of DROP REPOSITORY are only in the repositories.
const MAX_DROPPED_REPOSITORIES: usize = 100;

pub(super) fn change(state: &mut State, change: &LogChange, now_ms: u64) {
    let log = &mut state.resilience.backup_log;
    match change {
        LogChange::Begin { key, repository, entry } if log.unfinished.len() < MAX_PENDING_LOG_ENTRIES => {
            log.unfinished.insert(key.clone(), (*repository, Entry { at_ms: now_ms, ..entry.clone() }));
        }
        LogChange::Begin { .. } => {}
        LogChange::End { key, repository, entry } => {
            log.unfinished.remove(key);
            if let Some(entry) = entry {
                append(
                    state,
                    [*repository],
                    Entry { at_ms: if entry.at_ms > 0 { entry.at_ms } else { now_ms }, ..entry.clone() },
                );
            }
        }
        LogChange::Verified { job, databases } => {
            remember(state, *job, Entry { databases: Some(databases.clone()), ..Entry::default() })
        }
        LogChange::LockPolicy { repository, adopted, shortfall, is_off } => {
            repository::change_lock(state, *repository, |lock| {
                (lock.adopted, lock.shortfall) = (*adopted, shortfall.clone());
                if *is_off {
                    lock.unlocked.clear();
                }
            })
        }
        LogChange::Locked { repository, db, problem } => {
            repository::change_lock(state, *repository, |lock| lock.unlocked.set(*db, problem.clone()))
        }
        LogChange::Stored { repository, through, dropped } => {
            let Some(mut outbox) = log.outboxes.remove(repository) else { return };
            if let Some(last) = outbox.entries.get(through).filter(|_| state.rules >= CLAIMS) {
                log.stored_ms.insert(*repository, last.at_ms);
            }
            outbox.entries.retain(|id, _| id > through);
            outbox.dropped = outbox.dropped.saturating_sub(*dropped);
            log.outboxes.set(*repository, Some(outbox).filter(|left| !left.entries.is_empty()));
        }
    }
}

/// Queues `entry` for those of the repositories that are writable. A full outbox loses the oldest entry of a migration,
/// or else the oldest that no person caused.
pub(super) fn append(state: &mut State, repositories: impl IntoIterator<Item = RepositoryId>, entry: Entry) {
    if state.rules < LOSSES {
        return;
    }
    let entry = numbered(state, entry);
    if entry.weakens {
        notification::weakened(state, &entry);
    }
    let log = &mut state.resilience.backup_log;

    for id in BTreeSet::from_iter(repositories) {
        if state.repositories.get(&id).is_none_or(|repository| repository.read_only) {
            continue;
        }
        push(log.outboxes.get_or_default(id), &entry);
    }
}

fn push(outbox: &mut Outbox, entry: &Entry) {
    outbox.entries.insert(entry.id, entry.clone());
    if outbox.entries.len() > MAX_PENDING_LOG_ENTRIES {
        let pass = outbox.entries.values().find(|queued| queued.for_migration);
        let routine = pass.or_else(|| outbox.entries.values().find(|queued| queued.user.is_empty()));
        let oldest = routine.or_else(|| outbox.entries.values().next()).map_or(0, |queued| queued.id);
        outbox.entries.remove(&oldest);
        outbox.dropped += 1;
    }
}

/// Queues an entry that its own repository cannot take for all writable ones, or else for the next one that is created.
fn pass_on(state: &mut State, entry: &Entry) {
    let writable = Vec::from_iter(state.repositories.values().filter(|one| !one.read_only).map(|one| one.id));
    let log = &mut state.resilience.backup_log;
    if writable.is_empty() {
        push(log.unassigned.get_or_insert_default(), entry);
    }
    writable.into_iter().for_each(|id| push(log.outboxes.get_or_default(id), entry));
}

pub(super) fn writable_repository_created(state: &mut State, id: RepositoryId) {
    let log = &mut state.resilience.backup_log;
    log.outboxes.set(id, log.unassigned.take());
}

/// Passes on the entries that the repository has not taken, and that of the drop.
pub(super) fn repository_dropped(state: &mut State, id: RepositoryId) {
    let waiting = state.resilience.backup_log.outboxes.remove(&id);
    state.resilience.backup_log.stored_ms.remove(&id);
    if state.rules < CLAIMS {
        return;
    }
    waiting.iter().flat_map(|outbox| outbox.entries.values()).for_each(|entry| pass_on(state, entry));
    if let Some(discarded) = waiting.map(|outbox| outbox.dropped).filter(|count| *count > 0) {
        let log = &mut state.resilience.backup_log;
        log.outboxes.values_mut().chain(&mut log.unassigned).for_each(|outbox| outbox.dropped += discarded);
    }
    let Some((_, entry)) = state.resilience.backup_log.unfinished.remove(&drop_key(id)) else { return };
    let entry = numbered(state, entry);
    pass_on(state, &entry);
    let dropped = &mut state.resilience.backup_log.dropped_repositories;
    dropped.insert(entry.id, entry);
    if let Some(oldest) = dropped.keys().nth_back(MAX_DROPPED_REPOSITORIES).copied() {
        dropped.remove(&oldest);
    }
}

fn numbered(state: &mut State, entry: Entry) -> Entry {
    state.resilience.backup_log.sequence += 1;
    let detail = entry.detail.chars().take(MAX_LOG_DETAIL_CHARS).collect();
    Entry { id: state.resilience.backup_log.sequence, detail, ..entry }
}

pub(super) fn restore_created(state: &mut State, job: JobId, user: &str) {
    if state.rules >= CLAIMS {
        remember(state, job, Entry { user: user.to_owned(), ..Entry::default() });
    }
}

/// Keeps part of a job's entry until the job ends.
fn remember(state: &mut State, job: JobId, part: Entry) {
    let mut running = std::mem::take(&mut state.resilience.backup_log.running);
    running.insert(job, part);
    running.retain(|id, _| state.job(*id).is_some_and(|job| job.is_active()));
    state.resilience.backup_log.running = running;
}

/// A drill has its own entry. A standby restores at every interval, and its entries would crowd out all others.
fn is_logged(state: &State, job: &JobSummary<'_>) -> bool {
    let Some(restore) = state.restores.get(&job.id) else { return true };
    let source = state.repositories.get(&restore.repository);
    state.rules >= CLAIMS
        && job.parent.is_none()
        && source.is_some_and(|one| !(one.read_only && restore.options.mirror))
}

/// Call after a job changed state. Logs its end.
pub(super) fn after_job_step(state: &mut State, id: JobId) {
    if state.job_summary(id).is_none_or(|job| job.is_active) {
        return;
    }
    let Entry { user, databases, .. } = state.resilience.backup_log.running.remove(&id).unwrap_or_default();
    let Some(job) = state.job_summary(id).filter(|job| is_logged(state, job)) else { return };
    let drilled = state.resilience.drills.get(&id).and_then(|drill| state.databases.get(&drill.db?));
    let is_incomplete = state
        .backups
        .get(&id)
        .is_some_and(|backup| backup.partial && backup.db_properties.contains_key(LOST_PARTITIONS));
    let (outcome, detail) = match job.error {
        Some(error) => (failure(error), error.message.clone()),
        None if job.damaged_objects > 0 => (outcome::DAMAGED, format!("{} damaged object(s)", job.damaged_objects)),
        None if is_incomplete => (outcome::INCOMPLETE, job.warnings.join("; ")),
        None => (outcome::OK, work_done(state, &job).unwrap_or_default()),
    };
    let entry = Entry {
        at_ms: job.finished_ms,
        outcome: outcome.to_owned(),
        job: Some(id),
        for_migration: state.job(id).is_some_and(JobRef::is_for_migration),
        user,
        databases: databases.filter(|_| job.error.is_none()),
        database: job
            .database
            .map(|(_, name)| name)
            .or(drilled.map(|found| found.name.as_str()))
            .unwrap_or("")
            .to_owned(),
        label: job.label.to_owned(),
        schedule: job.schedule.unwrap_or("").to_owned(),
        detail,
        ..Entry::new(&job.kind.name().to_uppercase(), job.repository.1)
    };
    if job.kind == Kind::Restore && state.repositories.get(&job.repository.0).is_some_and(|one| one.read_only) {
        let entry = numbered(state, entry);
        return pass_on(state, &entry);
    }
    let repositories: Vec<RepositoryId> = job.repositories().collect();
    append(state, repositories, entry);
}

fn failure(error: &JobError) -> &'static str {
    if error.kind == ErrorKind::Cancelled.name() { outcome::CANCELLED } else { outcome::FAILED }
}

fn work_done(state: &State, job: &JobSummary<'_>) -> Option<String> {
    Some(match job.kind {
        Kind::Backup => {
            let backup = state.backups.get(&job.id)?;
            let scope = match (backup.metadata_only, backup.partial) {
                (true, _) => "Only definitions; ",
                (false, true) => "Part of the database; ",
                (false, false) => "",
            };
            format!(
                "{scope}{} stored rows, {} bytes, of which {} are new",
                backup.rows,
                backup.bytes,
                backup.new_bytes()
            )
        }
        Kind::Restore => {
            let restore = state.restores.get(&job.id)?;
            let tables = Vec::from_iter(restore.targets.iter().map(|target| target.table.name.as_str()));
            format!("{} bytes into {} table(s): {}", restore.bytes, tables.len(), tables.join(", "))
        }
        Kind::Copy => {
            let result = state.resilience.copies.get(&job.id)?.result.as_ref()?;
            format!("From {}: {} snapshot(s) copied, {} unchanged", job.source?.1, result.copied, result.unchanged)
        }
        Kind::Drill => {
            let drill = state.resilience.drills.get(&job.id)?;
            let (planned, all) = (drill.planned_partitions, drill.snapshot_partitions);
            format!(
                "{planned} of {all} partitions; {} rows restored, {} compared",
                drill.rows_restored, drill.rows_compared
            )
        }
        _ => {
            let verify = state.verifications.get(&job.id)?;
            let depth = if verify.spec.mode == VerifyMode::Quick { "Quick" } else { "Full" };
            let share = if verify.spec.share == Share::All { "all" } else { "a share of the" };
            let result = verify.result.as_ref()?;
            format!("{depth} check of {share} packs of {} snapshot(s): {} bytes", result.snapshots, result.bytes)
        }
    })
}

/// Logs that a schedule's run failed before it had a job.
pub(super) fn run_not_started(state: &mut State, id: &str, database: &str, error: &str, at_ms: u64) {
    let Some(spec) = state.schedules.get(&id.to_owned()).map(|schedule| &schedule.spec) else { return };
    let Some(repository) = state.repositories.get(&spec.repository) else { return };
    let entry = Entry {
        at_ms,
        outcome: outcome::FAILED.to_owned(),
        database: database.to_owned(),
        schedule: spec.name.clone(),
        detail: error.to_owned(),
        ..Entry::new(kind::BACKUP, &repository.name)
    };
    append(state, [repository.id], entry);
}

#[cfg(test)]
mod tests;
