//! Backup jobs, and what all job types share: cancellation, cleanup and history.
//!
//! A job keeps its copy of its tables until it is cleaned up, which stops backends from deleting their tablets.

use super::job_condition::give_way;
use crate::catalog::database::COUNTS_AS_WHOLE;
use crate::catalog::job::{BackupJob, BackupState, JobError, JobTimes, ManifestPart, RestoreState, Sweep};
use crate::catalog::migration::FOR_MIGRATION;
use crate::catalog::table::Table;
use crate::catalog::verify::VerifyState;
use crate::catalog::view::View;
use crate::command::{Counts, NewBackup, Outcome};
use crate::error::{self, Error, Result};
use crate::job_control::Claim;
use crate::jobs::{JobMut, JobRef};
use crate::state::State;
use crate::{feature_version, limits};
use coffer_proto::ids::{DbId, JobId};
use coffer_stdx::snapshot_keys::LOG_ID;

const MAX_JOB_WARNINGS: usize = 1_000;

pub(super) fn create_backup(state: &mut State, new: &NewBackup) -> Result<Outcome> {
    let database = state.databases.get(&new.db).ok_or_else(|| error::unknown_database(&new.db.to_string()))?;
    state.check_not_attached(new.db)?;
    let database = &state.finished_part(database);
    let repository = state
        .repositories
        .get(&new.repository)
        .ok_or_else(|| Error::not_found(format!("Repository {} does not exist", new.repository)))?;
    let yielding = state.claim_database(new.db, &new.label, Claim::Routine)?;
    if repository.read_only {
        return Err(Error::denied(format!("Repository {} is read only", repository.name)));
    }
    let tables = pinned_tables(database, &new.objects)?;
    let views: Vec<View> = match new.objects.is_empty() {
        true => database.views.values().cloned().collect(),
        false => new.objects.iter().filter_map(|(name, _)| database.view(name).cloned()).collect(),
    };
    check_tablets(state, tables.iter().map(|table| table.tablets().count()).sum(), "back up")?;
    let count = |table: &Table| 1 + table.partitions.len();
    let chosen = tables.iter().map(count).sum::<usize>() + views.len();
    let all = database.tables.values().map(count).sum::<usize>() + database.views.len();
    let (db_name, repository_name) = (database.name.clone(), repository.name.clone());
    let mut db_properties =
        if state.rules >= feature_version::PROTECTION { database.properties.clone() } else { Default::default() };
    // Anyone with ALTER can set a database property, but that must not change what its backups count for.
    db_properties.retain(|key, _| ![FOR_MIGRATION, COUNTS_AS_WHOLE].contains(&key.as_str()));
    let objects = if new.objects.is_empty() {
        let names = tables.iter().map(|table| &table.name).chain(views.iter().map(|view| &view.name));
        names.map(|name| (name.clone(), Vec::new())).collect()
    } else {
        new.objects.clone()
    };
    let id = JobId(state.take_id());
    if state.rules >= feature_version::COMPARISONS {
        db_properties.remove(LOG_ID);
        db_properties.extend(state.needs_log_ids().then(|| (LOG_ID.to_owned(), id.to_string())));
    }
    let job = BackupJob {
        id,
        label: new.label.clone(),
        db: new.db,
        db_name,
        repository: new.repository,
        repository_name,
        objects,
        timestamp: new.timestamp.clone(),
        timeout_s: new.timeout_s,
        pack_prefix: new.pack_prefix.clone(),
        schedule: None,
        tables,
        views,
        state: BackupState::Pending,
        times: JobTimes { created: new.now_ms, ..JobTimes::default() },
        bytes: 0,
        files: 0,
        rows: 0,
        error: None,
        cleaned: false,
        metadata_only: new.metadata_only,
        incremental: new.incremental,
        partial: state.rules >= feature_version::INCREMENTAL && chosen < all,
        db_properties,
        reused: 0,
        warnings: new.warnings.clone(),
        sweep: Sweep::No,
        used_ms: 0,
    };
    state.backups.insert(id, job);
    yielding.into_iter().for_each(|backup| give_way(state, backup, id, new.now_ms));
    forget_old_jobs(state, new.db);
    Ok(Outcome::Created(id.0))
}

/// Check the hard limit on a job's tablets. The configured limit may differ between frontends, so the leader checks it
/// before proposing.
pub(super) fn check_tablets(state: &State, tablets: usize, verb: &str) -> Result<()> {
    let limit = if state.rules < feature_version::LARGER_JOBS {
        limits::MAX_TABLETS_PER_JOB
    } else {
        limits::TABLETS_PER_JOB_CEILING
    };
    if tablets <= limit {
        return Ok(());
    }
    Err(Error::limit(format!(
        "the num involved tablets {tablets} exceeds the limit {limit}; {verb} fewer tables at a time"
    )))
}

/// Copies of the tables that `objects` names (all if it is empty), each with only the requested partitions.
fn pinned_tables(
    database: &crate::catalog::database::Database,
    objects: &[(String, Vec<String>)],
) -> Result<Vec<Table>> {
    if objects.is_empty() {
        return Ok(database.tables.values().cloned().collect());
    }
    let mut tables: Vec<Table> = Vec::with_capacity(objects.len());
    for (name, partitions) in objects {
        if let Some(view) = database.view(name) {
            if !partitions.is_empty() {
                return Err(Error::invalid(format!("'{}' is a view: it has no partitions", view.name)));
            }
            continue;
        }
        let table = database.table(name).ok_or_else(|| error::unknown_table(name))?;
        if tables.iter().any(|seen| seen.id == table.id) {
            return Err(Error::invalid(format!("Duplicated table: {name}")));
        }
        let mut pinned = table.clone();
        if !partitions.is_empty() {
            if let Some(unknown) = partitions.iter().find(|partition| table.partition(partition).is_none()) {
                return Err(error::unknown_partition(unknown, name));
            }
            pinned
                .partitions
                .retain(|_, partition| partitions.iter().any(|asked| asked.eq_ignore_ascii_case(&partition.name)));
        }
        tables.push(pinned);
    }
    Ok(tables)
}

/// Tells RESTORE ALL DATABASES, even without a global snapshot, that this scheduled backup supersedes earlier archives.
pub(super) fn mark_if_only_excluding(state: &mut State, schedule: &str, id: JobId) {
    let excludes = state.schedules.get(&schedule.to_owned()).is_some_and(|schedule| schedule.spec.selection.exclude);
    let Some(job) = state.backups.get(&id).filter(|_| excludes && state.rules >= feature_version::CLAIMS) else {
        return;
    };
    let is_archived =
        state.archives_in(job.repository).any(|(db, schedule, _)| db == job.db && schedule.spec.is_continuous());
    if let Some(job) = state.backups.get_mut(&id).filter(|_| !is_archived) {
        job.db_properties.insert(COUNTS_AS_WHOLE.to_owned(), true.to_string());
    }
}

pub(super) fn advance_backup(
    state: &mut State,
    id: JobId,
    from: &str,
    to: &BackupState,
    counts: Option<Counts>,
    now_ms: u64,
) -> Result<Outcome> {
    let job = backup_mut(state, id)?;
    check_state(id, job.state.name(), from)?;
    let (at, next) = (job.state.step(), to.step());
    // These two states may repeat, because losing a backend changes the snapshot locations or the upload tasks.
    let replan = at == next && matches!(to, BackupState::UploadSnapshot { .. } | BackupState::Uploading { .. });
    let snapshot_again = matches!(to, BackupState::Snapshoting)
        && matches!(job.state, BackupState::UploadSnapshot { .. } | BackupState::Uploading { .. });
    if job.state.is_over() || matches!(to, BackupState::Cancelled) || !(next == at + 1 || replan || snapshot_again) {
        return Err(invalid_transition(id, job.state.name(), to.name()));
    }
    match to {
        BackupState::UploadSnapshot { .. } if job.times.snapshot_finished == 0 => job.times.snapshot_finished = now_ms,
        BackupState::SaveMeta { .. } => job.times.transfer_finished = now_ms,
        BackupState::Finished => job.times.finished = now_ms,
        _ => {}
    }
    if let Some(counts) = counts {
        (job.bytes, job.files, job.rows) = (counts.bytes, counts.files, counts.rows);
    }
    job.state = to.clone();
    Ok(Outcome::Done)
}

/// Add warnings about the replicas that a backup skipped, ignoring duplicates.
pub(super) fn warn_backup(state: &mut State, id: JobId, passed_over: &[String]) {
    let Ok(job) = backup_mut(state, id) else { return };
    for text in passed_over {
        if job.warnings.len() < MAX_JOB_WARNINGS && !job.warnings.contains(text) {
            job.warnings.push(text.clone());
        }
    }
}

pub(super) fn upload_done(state: &mut State, id: JobId, part: u32, manifest: &ManifestPart) -> Result<Outcome> {
    let job = backup_mut(state, id)?;
    let name = job.state.name();
    let BackupState::Uploading { parts } = &mut job.state else {
        return Err(Error::conflict(format!("job {id} is {name}, not UPLOADING")));
    };
    let part = parts
        .get_mut(&part)
        .ok_or_else(|| Error::conflict(format!("job {id} has no upload task {part}: it was planned again")))?;
    // Keep the first report: a repeated upload wrote the same bytes.
    part.done.get_or_insert_with(|| manifest.clone());
    Ok(Outcome::Done)
}

/// Record a job's running time. It only increases, so duplicate or late reports change nothing.
pub(super) fn record_used_time(state: &mut State, id: JobId, used_ms: u64) -> Result<Outcome> {
    if let Some(copy) = state.resilience.copies.get_mut(&id) {
        copy.used_ms = used_ms.max(copy.used_ms);
        return Ok(Outcome::Done);
    }
    let known = match job_mut(state, id)? {
        JobMut::Backup(job) => &mut job.used_ms,
        JobMut::Restore(job) => &mut job.used_ms,
        JobMut::Verify(job) => &mut job.used_ms,
    };
    *known = used_ms.max(*known);
    Ok(Outcome::Done)
}

pub(super) fn cancel(state: &mut State, id: JobId, cause: &JobError, now_ms: u64) -> Result<Outcome> {
    let over = |label: &str, state: &str| {
        Err(Error::conflict(format!(
            "Failed to cancel job: Job with label {label} can not be cancelled. state: {state}"
        )))
    };
    let (times, error) = match job_mut(state, id)? {
        JobMut::Backup(job) => {
            if job.state.is_over() {
                return over(&job.label, job.state.name());
            }
            job.state = BackupState::Cancelled;
            (&mut job.times, &mut job.error)
        }
        JobMut::Restore(job) => {
            // From COMMITTING onward the restored tables are in the catalog, so there is nothing left to cancel.
            if job.state.is_over() || job.state == RestoreState::Committing {
                return over(&job.label, job.state.name());
            }
            job.state = RestoreState::Cancelled;
            (&mut job.times, &mut job.error)
        }
        JobMut::Verify(job) => {
            if job.is_over() {
                return over(job.label(), job.state_name());
            }
            job.state = VerifyState::Cancelled;
            (&mut job.times, &mut job.error)
        }
    };
    times.finished = now_ms;
    error.get_or_insert_with(|| cause.clone());
    Ok(Outcome::Done)
}

pub(super) fn cleaned(state: &mut State, id: JobId) -> Result<Outcome> {
    let job = state.job(id).ok_or_else(|| unknown(id))?;
    if job.is_active() {
        return Err(Error::conflict(format!("job {id} is not over")));
    }
    let db = job.database();
    match job_mut(state, id)? {
        JobMut::Backup(job) => {
            job.cleaned = true;
            job.tables.clear();
            job.views.clear();
        }
        JobMut::Restore(job) => {
            job.cleaned = true;
            job.targets.clear();
            job.views.clear();
            job.manifests.clear();
            job.purged.clear();
            if let Some(transfer) = &mut job.options.transfer {
                *transfer = Default::default();
                job.restored = [(0, job.restored.values().copied().sum())].into();
            }
        }
        JobMut::Verify(_) => {}
    }
    super::leftovers::after_cleanup(state, id);
    state.resilience.lost.rebuilds.set(id, None);
    state.resilience.migrations.passes.set(id, None);
    let Some(db) = db else { return Ok(Outcome::Done) };
    if !state.databases.contains_key(&db) {
        state.remove_jobs(|job| job.id() == id && job.is_done());
    }
    forget_old_jobs(state, db);
    Ok(Outcome::Done)
}

pub(super) fn plan_sweep(state: &mut State, id: JobId, sweep: Sweep) -> Result<Outcome> {
    let job = backup_mut(state, id)?;
    if job.state != BackupState::Cancelled || job.cleaned {
        return Err(Error::conflict(format!("job {id} is not being cleaned up after a cancel")));
    }
    job.sweep = sweep;
    Ok(Outcome::Done)
}

/// Mark a cancelled backup as not cleaned, so that the scheduler cleans up its repository objects a second time.
pub(super) fn sweep(state: &mut State, id: JobId) -> Result<Outcome> {
    // Skip backups from before a metadata recovery: one may have finished although this state says otherwise.
    if id.0 < state.recovery.epoch() {
        return Ok(Outcome::Done);
    }
    let job = backup_mut(state, id)?;
    if job.state != BackupState::Cancelled {
        return Err(Error::conflict(format!("job {id} is {}, not CANCELLED", job.state.name())));
    }
    if job.sweep == Sweep::Over {
        job.sweep = Sweep::No;
    }
    job.cleaned = false;
    Ok(Outcome::Done)
}

/// Keep only the newest ended jobs of a database. Jobs that are running or still own data are always kept. Cancelled
/// backups that may have left objects in their repository have a separate limit.
pub(super) fn forget_old_jobs(state: &mut State, db: DbId) {
    keep_newest(state, limits::MAX_SWEPT_JOBS_PER_DATABASE, |job| {
        job.database() == Some(db) && job.is_cleaned() && !job.is_done()
    });
    // A standby's passes must not push out the record of a failed backup.
    let counts_apart = state.rules >= feature_version::MIGRATIONS;
    for is_pass in [false, true] {
        keep_newest(state, limits::MAX_ENDED_JOBS_PER_DATABASE, |job| {
            job.database() == Some(db) && job.is_done() && is_pass == (counts_apart && job.is_for_migration())
        });
    }
}

/// Of the jobs that match, remove all but the newest `count`.
pub(super) fn keep_newest(state: &mut State, count: usize, matches: impl Fn(JobRef<'_>) -> bool) {
    let mut old: Vec<JobId> = state.jobs().filter(|job| matches(*job)).map(JobRef::id).collect();
    old.sort_unstable();
    old.truncate(old.len().saturating_sub(count));
    state.remove_jobs(|job| old.contains(&job.id()));
}

/// Fail unless the job's state `is` equals `expected`. This rejects commands based on an outdated view of the job.
pub(super) fn check_state(id: JobId, is: &str, expected: &str) -> Result<()> {
    if is == expected { Ok(()) } else { Err(Error::conflict(format!("job {id} is {is}, not {expected}"))) }
}

pub(super) fn invalid_transition(id: JobId, from: &str, to: &str) -> Error {
    Error::bug(format!("job {id} cannot go from {from} to {to}"))
}

pub(super) fn unknown(id: JobId) -> Error {
    Error::not_found(format!("job {id} does not exist"))
}

fn job_mut(state: &mut State, id: JobId) -> Result<JobMut<'_>> {
    state.job_mut(id).ok_or_else(|| unknown(id))
}

fn backup_mut(state: &mut State, id: JobId) -> Result<&mut BackupJob> {
    state.backups.get_mut(&id).ok_or_else(|| unknown(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::{Sample, new_repository};
    use crate::catalog::job::UploadPart;
    use crate::command::Command;
    use crate::error::ErrorKind;
    use std::collections::BTreeMap;

    fn cause(message: &str) -> JobError {
        JobError { kind: "TIMEOUT".to_owned(), message: message.to_owned() }
    }

    fn advance(job: JobId, from: &str, to: BackupState) -> Command {
        Command::AdvanceBackup { job, from: from.to_owned(), to, counts: None, now_ms: 200, passed_over: Vec::new() }
    }

    fn uploading(sample: &Sample) -> BackupState {
        let part = UploadPart { backend: sample.backends[0], tablets: Vec::new(), done: None };
        BackupState::Uploading { parts: BTreeMap::from([(1, part)]) }
    }

    fn manifest(name: &str) -> ManifestPart {
        ManifestPart { name: name.to_owned(), bytes: 1, tablets: 1, data_bytes: 1, files: 1, reused_bytes: 0 }
    }

    #[test]
    fn a_backup_pins_what_it_was_asked_for() {
        let mut sample = Sample::new();
        let p1 = sample.partition("p1");
        let load = sample.begin("l");
        let commit = Command::CommitTransaction {
            transaction: load,
            partitions: vec![p1],
            rows: 1,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 1,
        };
        sample.ok(&commit);
        sample.ok(&Command::MakeVisible { transaction: load, now_ms: 1 });
        let mut new = sample.new_backup();
        new.objects = vec![("t".to_owned(), vec!["P1".to_owned()])];
        let before = sample.state.databases.clone();
        let job = JobId(sample.create(&Command::CreateBackup(new)));
        assert!(sample.state.databases == before, "a backup changes nothing in the catalog");
        let pinned = &sample.state.backups[&job].tables[0];
        assert_eq!(pinned.partitions.keys().copied().collect::<Vec<_>>(), [p1]);
        assert_eq!(pinned.partitions[&p1].visible_version, 2);
        // The backup keeps the tablets from being deleted, even after the table is dropped.
        sample.ok(&Command::DropTable { db: sample.db, table: sample.table });
        assert_eq!(sample.state.claimed_tablets().len(), 2);
    }

    #[test]
    fn skipped_replicas_are_reported_once() {
        let mut sample = Sample::new();
        let job = JobId(sample.create(&Command::CreateBackup(sample.new_backup())));
        let advance = |from: &str, to, said: &[&str]| Command::AdvanceBackup {
            job,
            from: from.to_owned(),
            to,
            counts: None,
            now_ms: 200,
            passed_over: said.iter().map(|text| (*text).to_owned()).collect(),
        };
        sample.ok(&advance("PENDING", BackupState::Snapshoting, &["a"]));
        let late = advance("PENDING", BackupState::Snapshoting, &["late"]);
        sample.refuses(&late, ErrorKind::Conflict, "SNAPSHOTING");
        let holders = BackupState::UploadSnapshot { holders: Vec::new() };
        sample.ok(&advance("SNAPSHOTING", holders.clone(), &["a", "b"]));
        assert_eq!(sample.state.backups[&job].warnings, ["a", "b"]);
        let many: Vec<String> = (0..2_000).map(|number| number.to_string()).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        sample.ok(&advance("UPLOAD_SNAPSHOT", holders, &many));
        assert_eq!(sample.state.backups[&job].warnings.len(), MAX_JOB_WARNINGS);
    }

    #[test]
    fn invalid_backups_are_rejected_with_a_reason() {
        let mut sample = Sample::new();
        let create = |change: &dyn Fn(&mut NewBackup)| {
            let mut new = Sample::new().new_backup();
            change(&mut new);
            Command::CreateBackup(new)
        };
        let on = |names: &[(&str, &[&str])]| -> Vec<(String, Vec<String>)> {
            let partitions = |list: &[&str]| list.iter().map(|name| (*name).to_owned()).collect();
            names.iter().map(|(table, list)| ((*table).to_owned(), partitions(list))).collect()
        };
        let unknown_db = create(&|new| new.db = DbId(1));
        assert_eq!(sample.refused(&unknown_db).number(), 1049);
        let unknown_table = create(&|new| new.objects = on(&[("x", &[])]));
        assert_eq!(sample.refused(&unknown_table).number(), 1051);
        let unknown_repository = create(&|new| new.repository = coffer_proto::ids::RepositoryId(1));
        sample.refuses(&unknown_repository, ErrorKind::NotFound, "does not exist");
        let twice = create(&|new| new.objects = on(&[("t", &[]), ("t", &["p1"])]));
        sample.refuses(&twice, ErrorKind::Invalid, "Duplicated table: t");
        let unknown_partition = create(&|new| new.objects = on(&[("t", &["p9"])]));
        sample.refuses(&unknown_partition, ErrorKind::NotFound, "Unknown partition p9 in table t");
        let read_only = sample.create(&Command::CreateRepository(crate::command::NewRepository {
            read_only: true,
            ..new_repository("ro")
        }));
        let read_only = create(&|new| new.repository = coffer_proto::ids::RepositoryId(read_only));
        sample.refuses(&read_only, ErrorKind::Denied, "Repository ro is read only");
        let empty = sample.create(&Command::CreateDatabase { name: "empty".to_owned() });
        assert!(sample.create(&create(&|new| new.db = DbId(empty))) > empty, "an empty database is nothing wrong");
        sample.backup();
        let text = "Can only run one backup or restore job of a database at same time, current running: label = snap";
        sample.refuses(&create(&|_| {}), ErrorKind::Conflict, text);
    }

    #[test]
    fn a_backup_goes_through_all_states_in_order() {
        let mut sample = Sample::new();
        let job = sample.backup();
        let states = [
            BackupState::Snapshoting,
            BackupState::UploadSnapshot { holders: Vec::new() },
            uploading(&sample),
            BackupState::SaveMeta { manifests: vec![manifest("m")] },
            BackupState::UploadInfo { manifests: vec![manifest("m")], meta: "meta".to_owned() },
            BackupState::Finished,
        ];
        for (at, next) in states.iter().enumerate() {
            let from = sample.state.backups[&job].state.name();
            // Skipping a state is a bug; a step from the wrong state is a conflict.
            if let Some(jump) = states.get(at + 1) {
                sample.refuses(&advance(job, from, jump.clone()), ErrorKind::Bug, "cannot go from");
            }
            sample.refuses(&advance(job, "FINISHED", next.clone()), ErrorKind::Conflict, "not FINISHED");
            sample.ok(&advance(job, from, next.clone()));
        }
        let times = &sample.state.backups[&job].times;
        assert_eq!(
            (times.created, times.snapshot_finished, times.transfer_finished, times.finished),
            (100, 200, 200, 200)
        );
        let over = advance(job, "FINISHED", BackupState::Cancelled);
        sample.refuses(&over, ErrorKind::Bug, "cannot go");
        let cancel = Command::CancelJob { job, error: cause("x"), now_ms: 1 };
        sample.refuses(&cancel, ErrorKind::Conflict, "can not be cancelled. state: FINISHED");
        sample.refuses(&advance(JobId(1), "PENDING", BackupState::Snapshoting), ErrorKind::NotFound, "job 1");
    }

    #[test]
    fn a_lost_backend_lets_uploads_be_planned_again() {
        let mut sample = Sample::new();
        let job = sample.backup();
        sample.ok(&advance(job, "PENDING", BackupState::Snapshoting));
        let holders = BackupState::UploadSnapshot { holders: Vec::new() };
        sample.ok(&advance(job, "SNAPSHOTING", holders.clone()));
        sample.ok(&advance(job, "UPLOAD_SNAPSHOT", holders.clone()));
        sample.ok(&advance(job, "UPLOAD_SNAPSHOT", uploading(&sample)));
        sample.ok(&advance(job, "UPLOADING", uploading(&sample)));
        sample.ok(&advance(job, "UPLOADING", BackupState::Snapshoting));
        let again = advance(job, "SNAPSHOTING", BackupState::Snapshoting);
        sample.refuses(&again, ErrorKind::Bug, "cannot go");
    }

    #[test]
    fn the_first_report_of_an_upload_is_kept() {
        let mut sample = Sample::new();
        let job = sample.backup();
        let done = |part, name| Command::UploadDone { job, part, manifest: manifest(name) };
        sample.refuses(&done(1, "m"), ErrorKind::Conflict, "is PENDING, not UPLOADING");
        sample.ok(&advance(job, "PENDING", BackupState::Snapshoting));
        sample.ok(&advance(job, "SNAPSHOTING", BackupState::UploadSnapshot { holders: Vec::new() }));
        sample.ok(&advance(job, "UPLOAD_SNAPSHOT", uploading(&sample)));
        sample.refuses(&done(9, "m"), ErrorKind::Conflict, "no upload task 9");
        sample.ok(&done(1, "first"));
        sample.ok(&done(1, "second"));
        let BackupState::Uploading { parts } = &sample.state.backups[&job].state else { panic!() };
        assert_eq!(parts[&1].done.as_ref().map(|part| part.name.as_str()), Some("first"));
        let unknown = Command::UploadDone { job: JobId(1), part: 1, manifest: manifest("m") };
        sample.refuses(&unknown, ErrorKind::NotFound, "job 1");
    }

    #[test]
    fn used_time_only_increases_and_defaults_to_zero_for_older_jobs() {
        let mut sample = Sample::new();
        let job = sample.backup();
        for (told, known) in [(5_000, 5_000), (5_000, 5_000), (4_000, 5_000), (7_000, 7_000)] {
            sample.ok(&Command::JobTime { job, used_ms: told });
            assert_eq!(sample.state.backups[&job].used_ms, known);
        }
        sample.refuses(&Command::JobTime { job: JobId(1), used_ms: 1 }, ErrorKind::NotFound, "job 1");
        // Earlier builds wrote jobs into snapshots without `used_ms`.
        let mut old = serde_json::to_value(&sample.state.backups[&job]).unwrap();
        assert!(old.as_object_mut().unwrap().remove("used_ms").is_some());
        let read: BackupJob = serde_json::from_value(old).unwrap();
        assert_eq!(read, BackupJob { used_ms: 0, ..sample.state.backups[&job].clone() });
    }

    #[test]
    fn a_cancelled_job_keeps_its_first_cause_and_its_claims_until_cleaned() {
        let mut sample = Sample::new();
        let job = sample.backup();
        sample.refuses(&Command::JobCleaned { job }, ErrorKind::Conflict, "is not over");
        sample.ok(&Command::CancelJob { job, error: cause("first"), now_ms: 300 });
        sample.refuses(
            &Command::CancelJob { job, error: cause("second"), now_ms: 301 },
            ErrorKind::Conflict,
            "CANCELLED",
        );
        sample.ok(&Command::DropTable { db: sample.db, table: sample.table });
        assert_eq!(sample.state.claimed_tablets().len(), 4);
        sample.ok(&Command::JobCleaned { job });
        sample.ok(&Command::JobCleaned { job });
        assert!(sample.state.claimed_tablets().is_empty());
        assert!(sample.state.backups[&job].tables.is_empty(), "its record alone is kept");
        assert_eq!(sample.state.backups[&job].error.as_ref().map(|error| error.message.as_str()), Some("first"));
        sample.refuses(&Command::JobCleaned { job: JobId(1) }, ErrorKind::NotFound, "job 1");
        let cancel = Command::CancelJob { job: JobId(1), error: cause("x"), now_ms: 1 };
        sample.refuses(&cancel, ErrorKind::NotFound, "job 1");
    }

    #[test]
    fn a_job_with_possible_repository_leftovers_outlives_its_database() {
        let mut sample = Sample::new();
        let cancelled = |sample: &mut Sample| {
            let job = sample.backup();
            let sweep = Command::PlanSweep { job, sweep: Sweep::At(9) };
            sample.refuses(&sweep, ErrorKind::Conflict, "is not being cleaned up");
            sample.refuses(&Command::Sweep { job }, ErrorKind::Conflict, "is PENDING, not CANCELLED");
            sample.ok(&Command::CancelJob { job, error: cause("x"), now_ms: 1 });
            sample.ok(&sweep);
            sample.ok(&Command::JobCleaned { job });
            job
        };
        let first = cancelled(&mut sample);
        for _ in 0..limits::MAX_SWEPT_JOBS_PER_DATABASE {
            assert!(sample.state.backups.contains_key(&first));
            cancelled(&mut sample);
        }
        assert!(!sample.state.backups.contains_key(&first), "there is a bound");
        let last = *sample.state.backups.keys().next_back().unwrap();
        sample.ok(&Command::DropDatabase { db: sample.db });
        sample.ok(&Command::Sweep { job: last });
        assert!(!sample.state.backups[&last].cleaned);
        sample.ok(&Command::PlanSweep { job: last, sweep: Sweep::Over });
        sample.ok(&Command::JobCleaned { job: last });
        assert!(!sample.state.backups.contains_key(&last));
    }

    #[test]
    fn a_backup_of_more_tablets_than_a_job_may_have_is_refused() {
        let mut sample = Sample::new();
        let (db, table) = (sample.db, sample.table);
        let known = sample.state.databases.get_mut(&db).and_then(|db| db.tables.get_mut(&table)).unwrap();
        let partition = known.partitions.values_mut().next().unwrap();
        partition.tablets = vec![partition.tablets[0].clone(); limits::MAX_TABLETS_PER_JOB];
        let new = Command::CreateBackup(sample.new_backup());
        sample.state.rules = feature_version::GUARDED_CLEANING;
        // The other partition has two more tablets.
        sample.refuses(&new, ErrorKind::Limit, "the num involved tablets 300002 exceeds the limit 300000");
        sample.state.rules = feature_version::LARGER_JOBS;
        assert!(create_backup(&mut sample.state.clone(), &sample.new_backup()).is_ok());
        assert!(check_tablets(&sample.state, limits::TABLETS_PER_JOB_CEILING + 1, "back up").is_err());
    }

    #[test]
    fn the_last_ended_jobs_are_remembered() {
        let mut sample = Sample::new();
        let jobs: Vec<JobId> = (0..limits::MAX_ENDED_JOBS_PER_DATABASE + 2)
            .map(|_| {
                let job = sample.backup();
                sample.ok(&Command::CancelJob { job, error: cause("x"), now_ms: 1 });
                sample.ok(&Command::JobCleaned { job });
                job
            })
            .collect();
        let kept: Vec<JobId> = sample.state.backups.keys().copied().collect();
        assert_eq!(kept, jobs[2..]);
    }
}
