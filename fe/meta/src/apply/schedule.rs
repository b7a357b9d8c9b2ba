//! Changes to backup schedules, and how jobs, renames and repositories affect them.

use super::job::create_backup;
use super::{archive, backup_log, cluster_recovery, copy, lost_tablets, notification, schedule_move};
use crate::catalog::job::{BackupState, ScheduledRun};
use crate::catalog::ledger::{EarlierTiming, Ledger, MAX_EARLIER_TIMINGS};
use crate::catalog::schedule::{
    Failure, GLOBAL, REPOSITORY, Schedule, ScheduleSpec, Success, TIME_ZONE, Target, Timing,
};
use crate::catalog::verify::Rotation;
use crate::command::{Counts, LedgerChange, NewBackup, Outcome, ScheduleChange};
use crate::error::{self, Error, Result};
use crate::state::State;
use crate::{feature_version, limits};
use coffer_proto::ids::{JobId, RepositoryId};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn change(state: &mut State, id: &str, change: &ScheduleChange, now_ms: u64) -> Result<Outcome> {
    match change {
        ScheduleChange::Create(spec) => {
            spec.database.iter().try_for_each(|name| state.check_not_attached(state.database(name)?.id))?;
            archive::check_selection(&spec.selection, &spec.properties)?;
            insert(state, id, spec, now_ms)?;
        }
        ScheduleChange::Alter { timing, properties } => {
            change_definition(state, id, timing.as_ref(), properties.clone(), now_ms)?
        }
        ScheduleChange::Pause => pause(revise(state, id)?),
        ScheduleChange::Resume => resume(state, id, now_ms)?,
        ScheduleChange::Run => queue(state, id, now_ms)?,
        ScheduleChange::Drop => {
            state.schedules.retain(|key, _| key != id);
            state.ledgers.retain(|key, _| key != id);
            state.resilience.takeovers.retain(|key, _| key != id);
            state.resilience.moved.retain(|key, _| key != id);
            state.resilience.long_jobs.slow_passes.retain(|key, _| key != id);
            copy::follow_schedule(state, &id.to_owned(), now_ms);
        }
        ScheduleChange::Ledger(change) => {
            known(state, id)?;
            return change_ledger(state, id, change, now_ms);
        }
        ScheduleChange::Advance { revision, fire } => {
            if known(state, id)?.revision != *revision {
                return Err(stale());
            }
            revise(state, id)?.cursor_ms = now_ms;
            if *fire {
                queue(state, id, now_ms)?;
            }
        }
        ScheduleChange::Start { ticket, backup } => return start(state, id, *ticket, backup),
        ScheduleChange::GlobalDone { ticket, label, sequence } => {
            let schedule = known(state, id)?;
            queued(schedule, GLOBAL, *ticket)?.ticket = None;
            schedule.sequence = schedule.sequence.max(*sequence);
            let success = Success { had_tables: false, label: label.clone(), sequence: *sequence, finished_ms: now_ms };
            record_success(state, id, GLOBAL, success);
            copy::backup_finished(state, &id.to_owned(), GLOBAL);
            with_ledger(state, id, |ledger| {
                ledger.record(label, *sequence);
                ledger.claims.clear();
            });
        }
        ScheduleChange::NotStarted { database, ticket, error, retry } => {
            let target = queued(known(state, id)?, database, *ticket)?;
            let earlier =
                std::mem::replace(&mut target.error, error.as_deref().map(|message| Failure::new(message, now_ms)));
            target.ticket = retry.then_some(*ticket);
            if let Some(error) = error {
                if !retry || earlier.is_none() {
                    backup_log::run_not_started(state, id, database, error, now_ms);
                }
                notification::run_not_started(state, id, database, *ticket, error, now_ms);
            }
        }
        ScheduleChange::Retained { sequences, error, retry } => {
            let error = error.as_deref().map(|message| Failure::new(message, now_ms));
            record_retention(state, id, sequences, error, *retry)?;
        }
    }
    Ok(Outcome::Done)
}

fn change_definition(
    state: &mut State,
    id: &str,
    timing: Option<&Timing>,
    mut properties: BTreeMap<String, String>,
    now_ms: u64,
) -> Result<()> {
    archive::check_selection(&known(state, id)?.spec.selection, &properties)?;
    let (key, name) = (id.to_owned(), properties.remove(REPOSITORY));
    let destination = name.map(|name| schedule_move::destination(state, &key, &name)).transpose()?.flatten();
    destination.into_iter().for_each(|repository| schedule_move::arrive(state, &key, repository));
    let schedule = revise(state, id)?;
    let (old, is_paused) = (&schedule.spec.properties, schedule.paused);
    let changes_policy = properties
        .iter()
        .any(|(key, value)| key.starts_with("keep_") && old.get(key).map_or("", String::as_str) != value);
    let earlier = timing_until(schedule, now_ms);
    alter(schedule, timing, &properties, now_ms);
    if earlier != timing_until(schedule, now_ms) && state.rules >= feature_version::CLAIMS {
        with_ledger(state, id, |Ledger { earlier_timings: all, .. }| {
            all.push(earlier);
            // A paused schedule has missed no run.
            all.retain(|_| !is_paused);
            all.drain(..all.len().saturating_sub(MAX_EARLIER_TIMINGS));
        });
    }
    copy::follow_schedule(state, &key, now_ms);
    if destination.is_some() && !is_paused {
        queue(state, id, now_ms)?;
    } else if destination.is_none() && changes_policy && state.rules >= feature_version::UNATTENDED {
        with_ledger(state, id, |ledger| ledger.late_retention = true);
        request_retention(state, id)?;
    }
    Ok(())
}

fn timing_until(Schedule { spec, origin_ms, .. }: &Schedule, until_ms: u64) -> EarlierTiming {
    let zone = spec.properties.get(TIME_ZONE).map_or("UTC", String::as_str).to_owned();
    EarlierTiming { timing: spec.timing.clone(), zone, origin_ms: *origin_ms, until_ms }
}

fn resume(state: &mut State, id: &str, now_ms: u64) -> Result<()> {
    let schedule = revise(state, id)?;
    if schedule.paused {
        schedule.paused = false;
        schedule.cursor_ms = schedule.cursor_ms.max(now_ms);
    }
    cluster_recovery::schedule_resumed(state, &id.to_owned());
    let was_recovered = is_paused_by_recovery(state, id);
    with_ledger(state, id, |ledger| ledger.paused_by_recovery = false);
    if was_recovered && state.ledgers.get(&id.to_owned()).is_some_and(Ledger::is_retention_late) {
        request_retention(state, id)?;
    }
    Ok(())
}

/// Records a retention pass. One that finds its policy changed asks for a retry, which undoes its own earlier report.
fn record_retention(state: &mut State, id: &str, sequences: &[u64], error: Option<Failure>, retry: bool) -> Result<()> {
    let may_request = may_request_retention(state, id);
    if let Some(error) = &error {
        notification::retention_failed(state, id, error);
    }
    let schedule = known(state, id)?;
    schedule.retention_error = error;
    for target in schedule.targets.values_mut() {
        if target.success.as_ref().is_some_and(|success| sequences.binary_search(&success.sequence).is_ok()) {
            target.retention_pending = retry && (target.retention_pending || may_request);
        }
    }
    let is_pending = schedule.pending_retention().next().is_some();
    if may_request {
        with_ledger(state, id, |ledger| ledger.late_retention = is_pending && (ledger.late_retention || retry));
    }
    Ok(())
}

/// Adds a schedule, whose database need not exist.
pub(super) fn insert<'a>(state: &'a mut State, id: &str, spec: &ScheduleSpec, now_ms: u64) -> Result<&'a mut Schedule> {
    if state.find_schedule(&spec.name).is_some() {
        return Err(Error::already_exists(format!(
            "Backup schedule '{}' already exists; choose another name or use ALTER BACKUP SCHEDULE",
            spec.name
        )));
    }
    if state.schedules.len() >= limits::MAX_SCHEDULES {
        return Err(Error::limit(format!(
            "a cluster has at most {} backup schedules; drop one, or combine them with FOR ALL DATABASES",
            limits::MAX_SCHEDULES
        )));
    }
    let repository = state.repositories.get(&spec.repository);
    let repository = repository.ok_or_else(|| error::unknown_repository(&spec.repository.to_string()))?;
    if repository.read_only {
        let name = &repository.name;
        return Err(Error::denied(format!("Repository {name} is read only; a schedule needs a writable repository")));
    }
    let schedule = Schedule {
        id: id.to_owned(),
        spec: spec.clone(),
        created_ms: now_ms,
        paused: false,
        origin_ms: now_ms,
        cursor_ms: now_ms,
        revision: 0,
        sequence: 0,
        targets: BTreeMap::new(),
        retention_error: None,
        rotation: Rotation::default(),
        verify_error: None,
    };
    state.schedules.insert(id.to_owned(), schedule);
    copy::follow_schedule(state, &id.to_owned(), now_ms);
    if state.rules >= feature_version::RECOVERY {
        state.ledgers.insert(id.to_owned(), Ledger::default());
    }
    known(state, id)
}

/// Gives each schedule a [`Ledger`] (record of its snapshots) that covers the snapshots it has taken so far.
pub(super) fn open_ledgers(state: &mut State) {
    let ledger = |schedule: &Schedule| Ledger { inherited: schedule.sequence, ..Ledger::default() };
    state.ledgers = state.schedules.iter().map(|(id, schedule)| (id.clone(), ledger(schedule))).collect();
}

/// Applies `change` to a schedule's [`Ledger`]. Does nothing before feature version 10, which introduced ledgers.
fn with_ledger(state: &mut State, id: &str, change: impl FnOnce(&mut Ledger)) {
    if let Some(ledger) = state.ledgers.get_mut(&id.to_owned()) {
        change(ledger);
    }
}

fn change_ledger(state: &mut State, id: &str, change: &LedgerChange, now_ms: u64) -> Result<Outcome> {
    let Some(ledger) = state.ledgers.get_mut(&id.to_owned()) else { return Ok(Outcome::Done) };
    match change {
        LedgerChange::ClaimGlobal { ticket, label } => return claim_global(state, id, *ticket, label, now_ms),
        LedgerChange::Adopt(snapshots) => {
            snapshots.iter().for_each(|(label, sequence)| ledger.record(label, *sequence));
            ledger.unowned = ledger.unowned.saturating_sub(snapshots.len() as u64);
            // Later runs must count as newer, even if these were numbered by a clock that was ahead.
            if state.rules >= feature_version::RECOVERY_POINTS {
                let schedule = known(state, id)?;
                schedule.sequence = snapshots.iter().map(|(_, sequence)| *sequence).fold(schedule.sequence, u64::max);
            }
        }
        LedgerChange::Listed { gone, unowned } => {
            for label in gone {
                ledger.snapshots.remove(label);
            }
            ledger.unowned = *unowned;
        }
        LedgerChange::Losses { job, kept, news } => {
            let db = state.backups.get(job).ok_or_else(stale)?.db;
            let is_repeated = ledger.kept.get(&db) == Some(kept);
            ledger.kept.retain(|db, _| state.databases.contains_key(db));
            ledger.kept.set(db, Some(kept.clone()).filter(|kept| !kept.is_empty()));
            news.iter().filter(|_| !is_repeated).for_each(|news| notification::shrunk(state, *job, news));
        }
    }
    Ok(Outcome::Done)
}

fn claim_global(state: &mut State, id: &str, ticket: u64, label: &str, now_ms: u64) -> Result<Outcome> {
    let schedule = known(state, id)?;
    queued(schedule, GLOBAL, ticket)?;
    schedule.sequence = now_ms.max(schedule.sequence + 1);
    let sequence = schedule.sequence;
    with_ledger(state, id, |ledger| ledger.claim(label, sequence));
    Ok(Outcome::Created(sequence))
}

fn is_paused_by_recovery(state: &State, id: &str) -> bool {
    state.ledgers.get(&id.to_owned()).is_some_and(|ledger| ledger.paused_by_recovery)
}

fn may_request_retention(state: &State, id: &str) -> bool {
    state.rules >= feature_version::UNATTENDED && !is_paused_by_recovery(state, id)
}

/// Makes retention due without a new backup, which full storage would refuse.
fn request_retention(state: &mut State, id: &str) -> Result<()> {
    let may_request = may_request_retention(state, id);
    let schedule = known(state, id)?;
    if may_request && schedule.spec.has_retention() {
        for target in schedule.targets.values_mut() {
            target.retention_pending |= target.success.is_some();
        }
    }
    Ok(())
}

fn pause(schedule: &mut Schedule) {
    schedule.paused = true;
    for target in schedule.targets.values_mut() {
        target.ticket = None;
    }
}

/// Stops all automatic work of every schedule, including pending retention and verification.
pub(super) fn pause_for_recovery(state: &mut State) {
    for schedule in state.schedules.values_mut() {
        if let Some(ledger) = state.ledgers.get_mut(&schedule.id) {
            ledger.paused_by_recovery |= !schedule.paused;
            ledger.late_retention = false;
        }
        pause(schedule);
        schedule.revision += 1;
        schedule.rotation.backups = 0;
        schedule.targets.values_mut().for_each(|target| target.retention_pending = false);
    }
}

fn alter(schedule: &mut Schedule, timing: Option<&Timing>, properties: &BTreeMap<String, String>, now_ms: u64) {
    // Ignore an unchanged timing, or a script that keeps setting it would keep postponing the next run.
    let timing = timing.filter(|timing| **timing != schedule.spec.timing);
    if let Some(timing) = timing {
        schedule.spec.timing = timing.clone();
        schedule.origin_ms = now_ms;
    }
    let old_zone = schedule.spec.properties.get(TIME_ZONE).cloned();
    schedule.spec.properties.extend(properties.clone());
    schedule.spec.properties.retain(|_, value| !value.is_empty());
    if timing.is_some() || schedule.spec.properties.get(TIME_ZONE) != old_zone.as_ref() {
        schedule.cursor_ms = schedule.cursor_ms.max(now_ms);
    }
    if !schedule.spec.has_retention() {
        schedule.retention_error = None;
    }
    if !schedule.spec.verifies() {
        schedule.verify_error = None;
    }
}

/// Queue a run for each database that has none queued, and forget databases that the schedule no longer covers.
fn queue(state: &mut State, id: &str, now_ms: u64) -> Result<()> {
    announce_vanished(state, &id.to_owned(), now_ms);
    let only = known(state, id)?.spec.database.clone();
    let names: BTreeSet<String> = match only {
        Some(name) => BTreeSet::from([name]),
        None => {
            let used = state.databases.values().filter(|db| state.has_own_objects(db));
            let global = (state.rules >= feature_version::PROTECTION).then(|| GLOBAL.to_owned());
            used.map(|db| db.name.clone()).chain(global).collect()
        }
    };
    // A snapshot that is queued for the archive now stands for this run too.
    with_ledger(state, id, |ledger| ledger.extra_tickets = Default::default());
    let schedule = revise(state, id)?;
    schedule.targets.retain(|name, _| names.contains(name));
    for name in names {
        schedule.targets.entry(name).or_default().ticket.get_or_insert(schedule.revision);
    }
    Ok(())
}

/// Sends `shrunk`, once, for each database that had tables at its last backup and has none now. It gets no backup that
/// could find the loss.
fn announce_vanished(state: &mut State, id: &String, now_ms: u64) {
    let found = state.schedules.get(id).zip(state.ledgers.get_mut(id));
    let Some((schedule, ledger)) = found.filter(|_| state.rules >= feature_version::CLAIMS) else { return };
    let filled = BTreeSet::from_iter(state.databases.values().filter(|db| !db.tables.is_empty()).map(|db| &db.name));
    let (announced, mut news) = (std::mem::take(&mut ledger.vanished), Vec::new());
    for (name, target) in schedule.targets.iter().filter(|(name, _)| !filled.contains(name)) {
        let Some(Success { had_tables: true, label, .. }) = &target.success else { continue };
        ledger.vanished.insert(label.clone());
        news.extend((!announced.contains(label)).then(|| (name.clone(), label.clone())));
    }
    news.into_iter().for_each(|(database, label)| notification::vanished(state, id, &database, label, now_ms));
}

fn start(state: &mut State, id: &str, ticket: u64, backup: &NewBackup) -> Result<Outcome> {
    let database = state.databases.get(&backup.db).ok_or_else(stale)?.name.clone();
    let earlier = queued(known(state, id)?, &database, ticket)?.job;
    let timeout_s = super::successor_timeout::timeout_after(state, earlier, backup.timeout_s);
    let Outcome::Created(job) = create_backup(state, backup)? else {
        return Err(Error::bug("a new backup job has no id"));
    };
    lost_tablets::leave_out(state, JobId(job));
    super::job::mark_if_only_excluding(state, id, JobId(job));
    let may_skip = state.rules >= feature_version::RECOVERY_POINTS;
    let schedule = known(state, id)?;
    // An unclaimed global snapshot may have the next number, and retention passes tell runs apart by their numbers.
    let skips = may_skip && schedule.targets.get(GLOBAL).is_some_and(|target| target.ticket.is_some());
    schedule.sequence = backup.now_ms.max(schedule.sequence + 1 + u64::from(skips));
    let run = ScheduledRun { id: id.to_owned(), name: schedule.spec.name.clone(), sequence: schedule.sequence };
    let target = queued(schedule, &database, ticket)?;
    target.ticket = None;
    target.job = Some(JobId(job));
    with_ledger(state, id, |ledger| ledger.record_run(&backup.label, run.sequence, &database, ticket));
    if let Some(record) = state.backups.get_mut(&JobId(job)) {
        (record.schedule, record.timeout_s) = (Some(run), timeout_s);
    }
    Ok(Outcome::Created(job))
}

/// Records in the schedule's [`Ledger`] whether DELETEs have removed every row of a scheduled backup.
pub(super) fn record_rows(state: &mut State, id: JobId, counts: &Counts) {
    let Some(job) = state.backups.get(&id) else { return };
    let ledger = job.schedule.as_ref().and_then(|run| state.ledgers.get_mut(&run.id));
    if let Some(entry) = ledger.and_then(|ledger| ledger.snapshots.get_mut(&job.label)) {
        entry.all_deleted = counts.rows > 0 && counts.deleted_rows == counts.rows;
    }
}

/// Call after a job changed state. If a scheduled backup has just ended, its schedule records the result.
pub(super) fn record_outcome(state: &mut State, id: JobId) {
    let Some(job) = state.backups.get(&id).filter(|job| job.state.is_over()) else { return };
    let Some(run) = &job.schedule else { return };
    let Some(schedule) = state.schedules.get_mut(&run.id) else { return };
    let Some((database, target)) = schedule.targets.iter_mut().find(|(_, target)| target.job == Some(id)) else {
        return;
    };
    let finished_ms = job.times.finished;
    if job.state != BackupState::Finished {
        let cause = job.error.as_ref().map_or("no cause recorded", |error| error.message.as_str());
        let has_failed =
            job.error.as_ref().is_some_and(|error| error.kind != crate::error::ErrorKind::Cancelled.name());
        let ended = if has_failed && state.rules >= feature_version::UNATTENDED { "failed" } else { "was cancelled" };
        target.error = Some(Failure::new(&format!("backup job {id} {ended}: {cause}"), finished_ms));
        return;
    }
    if job.incremental {
        target.incrementals += 1;
    } else {
        target.incrementals = 0;
        target.full_ms = Some(job.times.created);
    }
    let (database, had_tables) = (database.clone(), !job.tables.is_empty());
    let success = Success { had_tables, label: job.label.clone(), sequence: run.sequence, finished_ms };
    let id = run.id.clone();
    record_success(state, &id, &database, success);
    copy::backup_finished(state, &id, &database);
}

/// Records a successful backup of `database`, and makes the schedule's retention and verification due.
fn record_success(state: &mut State, id: &str, database: &str, success: Success) {
    let has_former_copies = state.resilience.has_former_copies(id);
    // Setting `verify_every` later then starts the first verification at once.
    let always_counts = state.rules >= feature_version::CLAIMS;
    let Ok(schedule) = known(state, id) else { return };
    let Some(target) = schedule.targets.get_mut(database) else { return };
    (target.success, target.error) = (Some(success), None);
    // Run retention even without a policy if an earlier run failed, just to clear that error.
    target.retention_pending = schedule.spec.has_retention() || has_former_copies || schedule.retention_error.is_some();
    schedule.rotation.backups += u64::from(always_counts || schedule.spec.verifies());
}

pub(super) fn follow_rename(state: &mut State, old: &str, new: &str) {
    for schedule in state.schedules.values_mut() {
        if schedule.spec.database.as_deref() == Some(old) {
            schedule.spec.database = Some(new.to_owned());
        }
        if let Some(target) = schedule.targets.remove(old) {
            schedule.targets.insert(new.to_owned(), target);
        }
    }
}

pub(super) fn check_repository_unused(state: &State, repository: RepositoryId) -> Result<()> {
    match state.schedules.values().find(|schedule| schedule.spec.repository == repository) {
        None => Ok(()),
        Some(schedule) => Err(Error::conflict(format!(
            "Cannot drop the repository: backup schedule '{}' uses it; run DROP BACKUP SCHEDULE first",
            schedule.spec.name
        ))),
    }
}

fn known<'a>(state: &'a mut State, id: &str) -> Result<&'a mut Schedule> {
    let key = id.to_owned();
    state.schedules.get_mut(&key).ok_or_else(|| Error::not_found("The backup schedule was dropped"))
}

/// Increments the schedule's revision and returns the schedule.
fn revise<'a>(state: &'a mut State, id: &str) -> Result<&'a mut Schedule> {
    let schedule = known(state, id)?;
    schedule.revision += 1;
    Ok(schedule)
}

fn queued<'a>(schedule: &'a mut Schedule, database: &str, ticket: u64) -> Result<&'a mut Target> {
    schedule.targets.get_mut(database).filter(|target| target.ticket == Some(ticket)).ok_or_else(stale)
}

fn stale() -> Error {
    Error::conflict("the backup schedule changed after this step was planned")
}

#[cfg(test)]
mod tests;
