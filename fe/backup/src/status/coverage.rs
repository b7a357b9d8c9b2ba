//! The health model: how well each database is protected by backups, and why not. Pure.
//!
//! SHOW, the console, the metrics, notifications and `cofferctl doctor` all report the result of `assess`.

pub use super::backups::{Candidate, candidates, recent_repositories, schedules};
pub use super::finding::{Finding, Status};
pub use crate::compat::in_coverage::*;

use super::backups::{self, history, repositories};
use super::cause::Cause;
use super::clock::{clock_steps, misdated_backup};
use super::copies::CopyStatus;
use super::origin::{Origin, Part};
use super::unreadable::Unreadable;
use super::{archive, copies, drills, global, lateness, lost, migration, pace, runs, set_aside};
use crate::damage::InRepository;
use coffer_fe_meta::catalog::cluster_recovery::RECOVERS_CLUSTER;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::drill::DRILL_EVERY;
use coffer_fe_meta::catalog::extensions::Extensions;
use coffer_fe_meta::catalog::job::RestoreState;
use coffer_fe_meta::catalog::schedule::{Schedule, Selection};
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::job_summary::{JobSummary, Kind};
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::time;
use coffer_proto::ids::{JobId, PartitionId, RepositoryId};
use coffer_repo::Listed;
use coffer_repo::view::KnownDamage;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum tables named in one finding.
const MAX_NAMED_TABLES: usize = 5;
/// Without an active schedule, a backup is overdue at this age.
const UNSCHEDULED_MAX_AGE_MS: u64 = 36 * 3_600_000;

/// The newest backup that may still exist.
#[derive(Debug, Clone)]
pub struct Newest {
    pub backup: Candidate,
    /// The backup's entry in the repository listing, or the error from reading it.
    pub listed: Result<Listed, String>,
}

/// The health of one database's backups.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Health {
    /// Most urgent first. Empty if all is well.
    pub findings: Vec<Finding>,
    pub newest: Option<Newest>,
    /// The worst of its schedules' copies; `None` if no schedule copies it.
    pub copy: Option<CopyStatus>,
    /// The name in its newest backup, if it has been renamed since.
    pub former_name: Option<String>,
    /// The time since this leader last found the newest records of its archives in their repositories.
    pub archive_check_age: Option<Duration>,
    /// Whether the newest backup lacks rows that are older than it: whole tables, partitions, or rows that are set aside.
    pub leaves_rows_out: bool,
    pub(crate) unreadable: Unreadable,
    pub(super) lost_tablets: u64,
    pub(super) has_moved: bool,
    /// Whether a cutover has paused its writes.
    pub(super) is_moving: bool,
    pub(super) has_wrong_rows: bool,
}

impl Health {
    /// The tablets without a working replica, whether or not they count as lost.
    pub fn unreadable_tablets(&self) -> u64 {
        self.unreadable.tablets + self.lost_tablets
    }

    pub fn status(&self) -> Status {
        self.findings.first().map_or(Status::Ok, |finding| finding.status)
    }

    /// Most urgent first.
    pub fn causes(&self) -> BTreeSet<Cause> {
        self.findings.iter().filter_map(|finding| finding.cause).collect()
    }
}

type Recorded = BTreeMap<RepositoryId, coffer_stdx::Result<KnownDamage>>;

/// What `assess` needs to know apart from the metadata.
#[derive(Debug)]
pub(crate) struct Observed<'a> {
    pub(crate) newest: Option<Newest>,
    /// Those of the [`supplements`] and [`copies`] that no longer exist.
    pub(crate) gone: Vec<Candidate>,
    /// The schedules' newest global snapshots that are gone or damaged.
    pub(crate) lost_globals: &'a BTreeSet<global::Place>,
    /// What the health records of the repositories show.
    pub(crate) recorded: &'a Recorded,
    /// The errors of the repositories that failed their last check, or lack the markers for a wrong clock.
    pub(crate) faults: &'a BTreeMap<RepositoryId, String>,
    pub(crate) unreadable: Unreadable,
    pub(crate) now_ms: u64,
}

/// The other backups that are some partition's last, if the newest one holds only part of the database.
pub(super) fn supplements(state: &State, database: &Database, newest: &Newest) -> Vec<Candidate> {
    let is_partial = newest.listed.iter().flat_map(|listed| &listed.summary).any(|summary| summary.partial);
    let last = history(state, database).filter(|past| is_partial && !past.versions.is_empty());
    last.map(|past| Candidate::of(&past)).filter(|backup| *backup != newest.backup).collect()
}

pub(crate) fn assess(state: &State, database: &Database, observed: Observed<'_>) -> Health {
    let Observed { newest, gone, lost_globals, recorded, faults, unreadable, now_ms } = observed;
    let (mut tables_left_out, mut former_name) = (0, None);
    let mut findings = problems_in_catalog(state, database, now_ms);
    findings.extend(unreadable.describe().map(|text| Finding::new(Status::Warning, Cause::Unavailable, text)));
    findings.extend(unreachable_repositories(state, database, faults));
    findings.extend(copies_and_drills(state, database, &gone, now_ms));
    if !database.tables.is_empty() && !state.is_transient(database) {
        findings.extend(clock_steps(state, now_ms).chain(misdated_backup(state, database)));
        let used = schedules(state, database).flat_map(|schedule| repositories(state, schedule));
        let used = used.chain(newest.as_ref().map(|newest| newest.backup.repository));
        findings.extend(super::locks::problems(state, database.id, used.collect()));
    }
    match &newest {
        None if state.attachments.contains_key(&database.id) => {
            findings.push(Finding::note(Status::Empty, "It is an attached snapshot"));
        }
        None if database.tables.is_empty() && database.views.is_empty() => {
            findings.push(
                failed_recovery(state, database).unwrap_or_else(|| Finding::note(Status::Empty, "It has no tables")),
            );
        }
        None => {
            let text = "No recent backup by this cluster is in a repository";
            findings.push(Finding::new(Status::Unprotected, Cause::Unprotected, text));
            findings.extend(lateness_without_backup(state, database, now_ms));
            findings.extend(other_damage(state, database, None, recorded));
        }
        Some(newest) => {
            findings.extend(integrity(newest));
            findings.extend(schedules(state, database).flat_map(|schedule| pace::slow_passes(state, schedule)));
            findings.extend(other_damage(state, database, Some(newest), recorded));
            tables_left_out = missing_tables(state, database, &gone, &mut findings);
            // A failure of the whole run is reported once, for the database.
            let working = schedules(state, database).filter(|one| runs::problem(state, one, &database.name).is_none());
            for schedule in working {
                let problems = global::problems(state, schedule, lost_globals).into_iter();
                findings.extend(problems.map(|text| of_schedule(schedule, Part::Coverage, Cause::Incomplete, text)));
            }
            let summary = newest.listed.as_ref().ok().and_then(|listed| listed.summary.as_ref());
            former_name = summary.map(|summary| summary.database.clone()).filter(|name| *name != database.name);
            findings.extend(
                former_name
                    .as_ref()
                    .map(|name| Finding::note(Status::Ok, format!("Backed up under its former name {name}"))),
            );
            findings.extend(lateness(state, database, newest.backup.finished_ms, now_ms));
        }
    }
    if findings.iter().all(|finding| finding.cause != Some(Cause::Damaged)) && newest.is_some() {
        findings.extend(failed_verifications(state, database));
    }
    let has_moved = database.has_moved() && !database.is_standby();
    // The cluster that it has moved to backs it up.
    if has_moved && schedules(state, database).all(|schedule| schedule.paused) {
        findings.retain(|finding| !matches!(finding.cause, Some(Cause::Unprotected | Cause::Overdue)));
    }
    let mildest = if newest.is_some() { Status::Ok } else { Status::Empty };
    findings.extend(work_in_progress(state, database, mildest, now_ms));
    findings.sort();
    let is_copy_gone = backups::copies(state, database).iter().any(|copy| gone.contains(copy));
    let statuses = schedules(state, database).filter_map(|one| copies::status(state, one, database.id, now_ms));
    let copy = statuses.chain(is_copy_gone.then_some(CopyStatus::Failing)).max();
    let lost_tablets = state.extensions().lost.of(database).count() as u64;
    let summary = newest.as_ref().and_then(|newest| newest.listed.as_ref().ok()?.summary.as_ref());
    let leaves_rows_out = tables_left_out > 0
        || summary.is_some_and(|summary| summary.partial || !summary.lost_partitions().is_empty())
        || findings.iter().any(|finding| finding.cause == Some(Cause::SetAside));
    Health {
        findings,
        newest,
        copy,
        leaves_rows_out,
        former_name,
        archive_check_age: None,
        unreadable,
        lost_tablets,
        has_moved,
        is_moving: migration::is_in_cutover(database),
        has_wrong_rows: state.found_wrong_rows(database.id),
    }
}

/// Findings on a database's migration, and on the running jobs that protect it. None is better than `mildest`.
fn work_in_progress(state: &State, database: &Database, mildest: Status, now_ms: u64) -> Vec<Finding> {
    let migration = migration::findings(state, database, now_ms).into_iter();
    let running = protecting(state, database, state.extensions().long_jobs.paces.keys());
    let notes = running.filter_map(|job| pace::progress(state, &job, &subject(&job)));
    let migration = migration.map(|one| Finding { status: one.status.min(mildest), ..one });
    migration.chain(notes.map(|text| Finding::note(mildest, text))).collect()
}

/// The problems that show without reading a repository.
fn problems_in_catalog(state: &State, database: &Database, now_ms: u64) -> Vec<Finding> {
    let mut findings: Vec<Finding> = halted_jobs(state, database).filter_map(|job| halt(&job)).collect();
    findings.extend(failures(state, database));
    findings.extend(schedules(state, database).filter_map(|schedule| {
        let (cause, text) = archive::problem(state, schedule, database.id, now_ms)?;
        Some(of_schedule(
            schedule,
            Part::Archive,
            cause,
            format!("The archive of schedule {} {text}", schedule.spec.name),
        ))
    }));
    findings
        .extend(lost::problem(state, database).map(|text| Finding::warning(Cause::Damaged, Origin::LostTablets, text)));
    findings.extend(
        set_aside::problems(state, database)
            .into_iter()
            .map(|text| Finding::new(Status::Warning, Cause::SetAside, text)),
    );
    findings
}

fn of_schedule(schedule: &Schedule, part: Part, cause: Cause, text: String) -> Finding {
    Finding::warning(cause, Origin::Schedule(schedule.id.clone(), part), text)
}

fn failed_verifications(state: &State, database: &Database) -> Vec<Finding> {
    let finding = |schedule: &Schedule| {
        let text = format!(
            "The verification of schedule {} failed: {}",
            schedule.spec.name,
            schedule.verify_error.as_ref()?.message
        );
        Some(of_schedule(schedule, Part::Verification, Cause::Failing, text))
    };
    schedules(state, database).filter_map(finding).collect()
}

fn failed_recovery(state: &State, database: &Database) -> Option<Finding> {
    let job = state.restores.values().rfind(|job| job.db == database.id)?;
    let has_failed = job.state == RestoreState::Cancelled && !state.job_summary(job.id)?.is_continued;
    (has_failed && job.properties.contains_key(RECOVERS_CLUSTER)).then(|| {
        let text = format!("RESTORE ALL DATABASES failed to restore it from {}; see SHOW RESTORE", job.label);
        Finding::warning(Cause::Failing, Origin::Recovery, text)
    })
}

fn copies_and_drills(state: &State, database: &Database, gone: &[Candidate], now_ms: u64) -> Vec<Finding> {
    let mut found = Vec::new();
    for schedule in schedules(state, database) {
        let subject = format!("The copy of schedule {}", schedule.spec.name);
        if let Some((cause, text)) = copies::copy_problem(state, schedule, Some(database.id), now_ms) {
            found.push(of_schedule(schedule, Part::Copy, cause, format!("{subject} {text}")));
        } else if copies::backup_lag_ms(state, schedule, Some(database.id), now_ms) > Some(0) {
            found.push(Finding::note(Status::Ok, format!("{subject} does not have the newest backup yet")));
        }
    }
    for copy in backups::copies(state, database).iter().filter(|copy| gone.contains(copy)) {
        let repository = &state.repositories[&copy.repository].name;
        let text = format!(
            "The copy of {} in repository {repository} is gone or damaged; see SHOW SNAPSHOT, and use COPY SNAPSHOT if the original is intact",
            copy.label
        );
        found.push(Finding::warning(Cause::Incomplete, Origin::LostCopy(copy.label.clone(), copy.repository), text));
    }
    found.extend(drills::failure(state, database.id).into_iter().chain(drills::wrong_rows(state, database.id)));
    found.extend(schedules(state, database).filter_map(|schedule| {
        Some(of_schedule(
            schedule,
            Part::Coverage,
            Cause::Incomplete,
            drills::suspect_backup(state, schedule, database)?,
        ))
    }));
    let drilling = schedules(state, database).filter(|one| one.spec.properties.contains_key(DRILL_EVERY));
    let drilled = BTreeSet::from_iter(drilling.flat_map(|one| repositories(state, one)));
    found.extend(drilled.iter().flat_map(|id| drills::rotation(state, database.id, *id)));
    found.extend(drilled.iter().find_map(|id| {
        let why = &state.extensions().drilled.get(&database.id)?.get(id)?.cancelled.as_ref()?.message;
        Some(Finding::warning(Cause::Cancelled, Origin::Drill(*id), format!("A scheduled drill was cancelled: {why}")))
    }));
    if database.pauses_partition_drops() {
        found.push(Finding::note(
            Status::Ok,
            "Old partitions are not dropped while it has the property pause_partition_drops",
        ));
    }
    found
}

/// The stalled or paused jobs that protect a database: its backup, and its schedules' copies, verifications and drills.
/// A restore counts too, because no backup can start beside it.
pub(crate) fn halted_jobs<'a>(state: &'a State, database: &'a Database) -> impl Iterator<Item = JobSummary<'a>> {
    protecting(state, database, state.job_conditions.keys())
}

/// Those of the `jobs` that are active and protect a database.
fn protecting<'a>(
    state: &'a State,
    database: &'a Database,
    jobs: impl Iterator<Item = &'a JobId>,
) -> impl Iterator<Item = JobSummary<'a>> {
    let Extensions { schedule_copies, drills, .. } = state.extensions();
    let is_copying = move |job| {
        let mut all = schedule_copies.values();
        all.any(|copies| copies.job == Some(job) && copies.behind_since(database.id).is_some())
    };
    let active = jobs.filter_map(|job| state.job_summary(*job)).filter(|job| job.is_active);
    active.filter(move |job| match job.kind {
        Kind::Copy => is_copying(job.id),
        Kind::Verify => schedules(state, database).any(|one| job.schedule == Some(&one.spec.name)),
        Kind::Drill => job.schedule.is_some() && drills.get(&job.id).is_some_and(|drill| drill.db == Some(database.id)),
        _ => job.database.is_some_and(|(db, _)| db == database.id),
    })
}

fn subject(job: &JobSummary<'_>) -> String {
    match job.kind {
        Kind::Backup => format!("Backup {}", job.label),
        Kind::Restore => format!("Restore {}", job.label),
        kind => format!("The scheduled {} (job {})", kind.name(), job.id),
    }
}

fn halt(job: &JobSummary<'_>) -> Option<Finding> {
    let subject = subject(job);
    if let Some(stall) = job.stall {
        let text = format!("{subject} is stalled since {} UTC: {}", time(stall.since_ms), stall.error.message);
        // `copy_problem` reports a copy's stall together with its lag.
        return (job.kind != Kind::Copy).then(|| Finding::warning(Cause::Stalled, Origin::Job(job.id), text));
    }
    let text = format!("{subject} is paused until {} UTC", time(job.pause?.until_ms));
    Some(Finding::new(Status::Ok, Cause::Paused, text).about(Origin::Job(job.id)))
}

fn failures(state: &State, database: &Database) -> Vec<Finding> {
    let mut found = Vec::new();
    for schedule in schedules(state, database) {
        let name = &schedule.spec.name;
        if state.ledger(schedule).is_some_and(|ledger| ledger.is_paused_by_recovery()) {
            let resume = format!("check the data, then run RESUME BACKUP SCHEDULE `{name}`");
            let text = format!("Schedule {name} is paused since the metadata was recovered; {resume}");
            found.push(of_schedule(schedule, Part::Pause, Cause::Paused, text));
            continue;
        }
        if let Some(problem) = runs::failure(state, schedule, &database.name) {
            found.push(of_schedule(
                schedule,
                Part::Run,
                problem.cause,
                format!("Schedule {name} failed: {}", problem.message),
            ));
        }
        if schedule.paused {
            let paused = of_schedule(schedule, Part::Pause, Cause::Paused, format!("Schedule {name} is paused"));
            found.push(Finding { status: Status::Ok, ..paused });
        }
    }
    // A backup that merely gave way to a restore or to its successor says nothing about the attempt before it.
    let ended = state
        .backups
        .values()
        .rev()
        .filter(|job| job.db == database.id && job.state.is_over() && !job.is_for_migration());
    let mut outcomes = ended.map(|job| (job, runs::cause_of_end(state, job)));
    if let Some((job, Some(cause))) = outcomes.find(|(job, cause)| job.error.is_none() || cause.is_some())
        && let Some(error) = &job.error
        && !(job.schedule.is_some() && found.iter().any(|finding| finding.status == Status::Warning))
    {
        let origin = match job.schedule.as_ref().filter(|run| state.schedules.contains_key(&run.id)) {
            Some(run) => Origin::Schedule(run.id.clone(), Part::Coverage),
            None => Origin::Backup(job.repository),
        };
        found.push(Finding::warning(cause, origin, format!("Backup {} did not finish: {}", job.label, error.message)));
    }
    found.extend(schedules(state, database).filter_map(|schedule| {
        let (name, error) = (&schedule.spec.name, &schedule.retention_error.as_ref()?.message);
        Some(of_schedule(
            schedule,
            Part::Retention,
            Cause::Failing,
            format!("Retention of schedule {name} failed: {error}"),
        ))
    }));
    found
}

/// Findings for active schedules whose next run would fail, because their repository failed its last check.
fn unreachable_repositories(
    state: &State,
    database: &Database,
    faults: &BTreeMap<RepositoryId, String>,
) -> Vec<Finding> {
    let finding = |schedule: &Schedule| {
        let (repository, fault) =
            repositories(state, schedule).find_map(|id| state.repositories.get(&id).zip(faults.get(&id)))?;
        let text = format!("Schedule {} cannot use repository {}: {fault}", schedule.spec.name, repository.name);
        Some(Finding::warning(Cause::Unwritable, Origin::Repository(repository.id), text))
    };
    schedules(state, database).filter(|schedule| !schedule.paused).filter_map(finding).collect()
}

/// Findings for damage in the repositories of the newest backup and of the active schedules. The repository of a later
/// backup that seems to be gone counts too, because that backup may have lost its info.
fn other_damage(state: &State, database: &Database, newest: Option<&Newest>, recorded: &Recorded) -> Vec<Finding> {
    let active = schedules(state, database).filter(|schedule| !schedule.paused);
    let found = newest.map(|newest| &newest.backup);
    let later = candidates(state, database).into_iter().take_while(|backup| Some(backup) != found);
    let mut used = BTreeSet::from_iter(later.chain(found.cloned()).map(|backup| backup.repository));
    used.extend(active.flat_map(|one| repositories(state, one)));
    if let Some(newest) = newest
        && integrity(newest).is_some_and(|finding| finding.status == Status::Damaged)
    {
        used.remove(&newest.backup.repository);
    }
    let finding = |id: &RepositoryId| {
        let repository = state.repositories.get(id)?;
        match InRepository::of(state, repository, recorded.get(id)) {
            InRepository::Nothing => None,
            InRepository::Damage(text) => Some(Finding::warning(Cause::Damaged, Origin::Damage(*id), text)),
            InRepository::Unknown(error) => {
                let text = format!("Cannot tell whether repository {} records damage: {error}", repository.name);
                Some(Finding::new(Status::Unknown, Cause::Unreadable, text).about(Origin::Repository(*id)))
            }
        }
    };
    used.iter().filter_map(finding).collect()
}

fn integrity(newest: &Newest) -> Option<Finding> {
    let repository = newest.backup.repository;
    let listed = match &newest.listed {
        Ok(listed) => listed,
        Err(error) => {
            let text = format!("The repository cannot be read; see SHOW REPOSITORIES and SHOW BROKER. {error}");
            return Some(Finding::new(Status::Unknown, Cause::Unreadable, text).about(Origin::Repository(repository)));
        }
    };
    let damage = listed.verdict().map_or_else(|error| Some(error.to_string()), |one| Some(one.damage()?.to_string()));
    if let Some(damage) = damage {
        let text = format!("The newest backup is damaged: {damage}");
        return Some(Finding::new(Status::Damaged, Cause::Damaged, text).about(Origin::Damage(repository)));
    }
    if let Some(lacks) = listed.summary.as_ref().and_then(|summary| summary.lost_partitions().describe()) {
        return Some(Finding::new(Status::Warning, Cause::Incomplete, format!("The newest backup {lacks}")));
    }
    // Warn only about a partial manual backup; `missing_tables` checks the tables that a schedule leaves out.
    listed.summary.as_ref().filter(|summary| summary.partial && summary.schedule.is_none())?;
    Some(Finding::new(Status::Warning, Cause::Incomplete, "The newest backup holds only part of the database"))
}

/// Adds findings for non-empty tables that have no partition in any backup. Returns how many of them no schedule takes.
fn missing_tables(state: &State, database: &Database, gone: &[Candidate], findings: &mut Vec<Finding>) -> usize {
    // Without a history (Coffer 0.1.0 recorded none), it is unknown which tables were backed up.
    if history(state, database).next().is_none() {
        return 0;
    }
    let mut left_out = 0;
    let (lost, kept): (Vec<_>, Vec<_>) = history(state, database).partition(|past| gone.contains(&Candidate::of(past)));
    let [lost, saved]: [BTreeSet<PartitionId>; 2] =
        [lost, kept].map(|backups| backups.into_iter().flat_map(|past| past.versions.into_keys()).collect());
    let mut missing: BTreeMap<(Status, &str), Vec<&str>> = BTreeMap::new();
    for table in database.tables.values() {
        let has_rows = table.partitions.values().any(|partition| partition.visible_version > FIRST_VERSION);
        if !has_rows || table.partitions.values().any(|partition| saved.contains(&partition.id)) {
            continue;
        }
        let selections = || schedules(state, database).filter(|one| !one.paused).map(|one| &one.spec.selection);
        let names = |selection: &Selection| selection.named.iter().any(|(name, _)| *name == table.name);
        let takes = |selection: &Selection| match selection.exclude {
            true => !names(selection),
            false => selection.all_tables || names(selection) || *selection == Selection::default(),
        };
        left_out += usize::from(!selections().any(takes));
        let finding = if selections().any(takes) && database.is_standby() {
            (Status::Ok, "Tables that a pass has brought or changed since the last run")
        } else if selections().any(takes) {
            (Status::Ok, "New tables that wait for the next run")
        } else if selections().any(|selection| selection.exclude) {
            (Status::Ok, "Tables that the schedule excludes")
        } else if table.partitions.values().any(|partition| lost.contains(&partition.id)) {
            (Status::Warning, "Tables whose last backup was dropped")
        } else {
            (Status::Warning, "Tables not backed up since they were created, truncated or restored")
        };
        missing.entry(finding).or_default().push(&table.name);
    }
    let describe = |((status, what), mut tables): ((Status, &str), Vec<&str>)| {
        let others = tables.split_off(tables.len().min(MAX_NAMED_TABLES)).len();
        let more = if others > 0 { format!(" and {others} more") } else { String::new() };
        let cause = (status == Status::Warning).then_some(Cause::Incomplete);
        Finding { status, cause, text: format!("{what}: {}{more}", tables.join(", ")), origin: Origin::Database }
    };
    findings.extend(missing.into_iter().map(describe));
    left_out
}

/// A finding if an active schedule should have left a backup by now.
fn lateness_without_backup(state: &State, database: &Database, now_ms: u64) -> Option<Finding> {
    let name = &schedules(state, database).find(|schedule| !schedule.paused)?.spec.name;
    if !candidates(state, database).is_empty() {
        let text = format!("The recent backups are gone; use RUN BACKUP SCHEDULE `{name}`");
        return Some(Finding::new(Status::Overdue, Cause::Overdue, text));
    }
    let first = state.backups.values().find(|job| job.db == database.id && job.schedule.is_some())?;
    lateness(state, database, first.times.created, now_ms)
}

/// A finding if the backup is overdue: halfway between a missed scheduled run and the next, or by age if unscheduled.
fn lateness(state: &State, database: &Database, finished_ms: u64, now_ms: u64) -> Option<Finding> {
    let deadlines = schedules(state, database).filter(|schedule| !schedule.paused).filter_map(|schedule| {
        Some((
            lateness::deadline_ms(schedule, state.ledger(schedule), finished_ms, now_ms)?,
            format!("No backup has finished since schedule {} was due", schedule.spec.name),
        ))
    });
    let unscheduled = || {
        let hours = UNSCHEDULED_MAX_AGE_MS / 3_600_000;
        (finished_ms + UNSCHEDULED_MAX_AGE_MS, format!("No backup for over {hours} hours, and no active schedule"))
    };
    let (deadline, text) = deadlines.min().unwrap_or_else(unscheduled);
    let text =
        if database.tables.is_empty() { format!("{text}. It has no tables left; restore or drop it") } else { text };
    (now_ms > deadline).then(|| Finding::new(Status::Overdue, Cause::Overdue, text))
}

#[cfg(test)]
mod tests;
