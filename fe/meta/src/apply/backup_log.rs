//! Queues the entries of the repositories' logs. A job's entry comes from the log entry that ends it, so none is lost.

use super::notification;
use crate::catalog::backup_log::{Entry, kind, outcome};
use crate::catalog::database::LOST_PARTITIONS;
use crate::catalog::job::JobError;
use crate::catalog::verify::{Share, VerifyMode};
use crate::command::LogChange;
use crate::error::ErrorKind;
use crate::feature_version::LOSSES;
use crate::job_summary::{JobSummary, Kind};
use crate::limits::{MAX_LOG_DETAIL_CHARS, MAX_PENDING_LOG_ENTRIES};
use crate::state::State;
use coffer_proto::ids::{JobId, RepositoryId};
use std::collections::BTreeSet;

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
        LogChange::Stored { repository, through, dropped } => {
            let Some(mut outbox) = log.outboxes.remove(repository) else { return };
            outbox.entries.retain(|id, _| id > through);
            outbox.dropped = outbox.dropped.saturating_sub(*dropped);
            log.outboxes.set(*repository, Some(outbox).filter(|left| !left.entries.is_empty()));
        }
    }
}

/// Queues `entry` for those of the repositories that are writable. A full outbox loses the oldest entry that no person caused.
pub(super) fn append(state: &mut State, repositories: impl IntoIterator<Item = RepositoryId>, mut entry: Entry) {
    if state.rules < LOSSES {
        return;
    }
    entry.detail = entry.detail.chars().take(MAX_LOG_DETAIL_CHARS).collect();
    if entry.weakens {
        notification::weakened(state, &entry);
    }
    let log = &mut state.resilience.backup_log;
    log.sequence += 1;
    entry.id = log.sequence;
    for id in BTreeSet::from_iter(repositories) {
        if state.repositories.get(&id).is_none_or(|repository| repository.read_only) {
            continue;
        }
        let outbox = log.outboxes.get_or_default(id);
        outbox.entries.insert(entry.id, entry.clone());
        if outbox.entries.len() > MAX_PENDING_LOG_ENTRIES {
            let routine = outbox.entries.values().find(|queued| queued.user.is_empty());
            let oldest = routine.or_else(|| outbox.entries.values().next()).map_or(0, |queued| queued.id);
            outbox.entries.remove(&oldest);
            outbox.dropped += 1;
        }
    }
}

/// Call after a job changed state. Logs its end, unless it is a restore.
pub(super) fn after_job_step(state: &mut State, id: JobId) {
    let Some(job) = state.job_summary(id).filter(|job| !job.is_active && job.kind != Kind::Restore) else { return };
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
