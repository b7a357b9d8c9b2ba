//! SHOW BACKUP, and what it shares with SHOW RESTORE.

use crate::exec::answer::RowSet;
use crate::exec::context::Context;
use crate::exec::session::Session;
use coffer_fe_backup::job::action::Key;
use coffer_fe_backup::status::pace::timeout_warning;
use coffer_fe_backup::{JobProgress, TaskProgress};
use coffer_fe_meta::catalog::job::{BackupJob, BackupState, JobError};
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::error::{ErrorKind, Result};
use coffer_fe_meta::job_summary::JobSummary;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text;
use coffer_fe_sql::ast::RowFilter;
use coffer_proto::ids::{BackendId, JobId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// Maximum tasks listed in one cell.
const MAX_LISTED: usize = 100;

const COLUMNS: [&str; 27] = [
    "JobId",
    "SnapshotName",
    "DbName",
    "State",
    "BackupObjs",
    "CreateTime",
    "SnapshotFinishedTime",
    "UploadFinishedTime",
    "FinishedTime",
    "UnfinishedTasks",
    "Progress",
    "TaskErrMsg",
    "Status",
    "Timeout",
    "BytesDone",
    "BytesTotal",
    "FilesDone",
    "FilesTotal",
    "Rows",
    "Rate",
    "TimeLeft",
    "Warnings",
    "Type",
    "NewBytes",
    "ReusedBytes",
    "Activity",
    "Cause",
];

/// The SHOW BACKUP rows of a database, oldest job first.
pub(in crate::exec) fn rows(
    context: &Context,
    session: &Session,
    database: Option<&str>,
    filter: &RowFilter,
) -> Result<RowSet> {
    let mut set = RowSet::new(COLUMNS);
    context.meta.view(|state| {
        let database = state.database_or_current(database, session.database.as_deref())?;
        let jobs = state.backups.values().filter(|job| job.db == database.id && is_wanted(filter, &job.label));
        set.rows.extend(jobs.map(|job| row(context, state, job)));
        Ok::<_, coffer_fe_meta::error::Error>(())
    })?;
    Ok(set)
}

/// Whether a label passes the WHERE of SHOW BACKUP or SHOW RESTORE, which can only test labels.
pub(in crate::exec) fn is_wanted(filter: &RowFilter, label: &str) -> bool {
    filter.conditions.iter().all(|condition| super::label_matches(condition, label))
}

/// A job's progress. While the job is paused, its interrupted tasks count as one that does not run.
pub(in crate::exec) fn progress_of(context: &Context, state: &State, job: JobId) -> JobProgress {
    let mut progress = context.jobs.progress(job).unwrap_or_default();
    if let Some(pause) = state.pause(job) {
        let mut interrupted = TaskProgress::default();
        (interrupted.progress.bytes_done, interrupted.progress.files_done) = (pause.bytes, pause.files);
        progress.tasks = BTreeMap::from([(Key::Unlink(0), interrupted)]);
        (progress.moving, progress.bytes_per_second) = (pause.bytes, None);
    }
    progress
}

/// The Cause cell: why a job is not running, or did not finish.
pub(in crate::exec) fn cause(job: &JobSummary<'_>) -> String {
    match (job.error, job.stall, job.pause) {
        (Some(error), _, _) => error.message.clone(),
        (None, Some(stall), _) => {
            format!("No progress since {} UTC: {}", text::time(stall.since_ms), stall.error.message)
        }
        (None, None, Some(pause)) => format!("Paused until {} UTC", text::time(pause.until_ms)),
        (None, None, None) => String::new(),
    }
}

/// The cells `Activity` and `Cause`.
pub(in crate::exec) fn condition(state: &State, job: JobId) -> [Option<String>; 2] {
    let job = state.job_summary(job);
    [job.map(|job| job.activity().name().to_owned()), job.as_ref().map(cause)]
}

fn row(context: &Context, state: &State, job: &BackupJob) -> Vec<Option<String>> {
    let progress = progress_of(context, state, job.id);
    let transfer = transfer(job, &progress);
    let running = !job.state.is_over();
    let shown = if running {
        let alive = |backend| context.backends.alive(backend);
        TaskCells::of(context, &unfinished(job, &progress, alive), &progress)
    } else {
        TaskCells::default()
    };
    vec![
        Some(job.id.to_string()),
        Some(job.label.clone()),
        Some(job.db_name.clone()),
        Some(job.state.name().to_owned()),
        Some(objects(&job.db_name, &job.objects, context.config.show_default_cluster)),
        time(job.times.created),
        time(job.times.snapshot_finished),
        time(job.times.transfer_finished),
        time(job.times.finished),
        Some(shown.unfinished),
        Some(shown.progress),
        Some(shown.errors),
        Some(status(job.error.as_ref())),
        Some(job.timeout_s.to_string()),
        Some(transfer.done.to_string()),
        Some(transfer.total.to_string()),
        Some(files_done(job, &progress).to_string()),
        Some(job.files.max(progress.files).to_string()),
        Some(job.rows.to_string()),
        transfer.rate(),
        transfer.time_left(running),
        Some(warnings(state, job, &progress)),
        Some(type_name(job.incremental).to_owned()),
        Some(job.new_bytes().to_string()),
        Some(job.reused_bytes().to_string()),
        Some(state.job_activity(JobRef::Backup(job)).name().to_owned()),
        Some(match cause(&state.summarize(JobRef::Backup(job))) {
            none if none.is_empty() && running => context.jobs.held_back(job.id).unwrap_or_default(),
            cause => cause,
        }),
    ]
}

/// The `Type` column of SHOW BACKUP and SHOW SNAPSHOT.
pub(super) fn type_name(incremental: bool) -> &'static str {
    if incremental { "INCREMENTAL" } else { "FULL" }
}

/// The Warnings cell: the job's recorded warnings, those about skipped replicas that are not recorded yet, and one about its
/// timeout.
fn warnings(state: &State, job: &BackupJob, progress: &JobProgress) -> String {
    let fresh = progress.passed_over.iter().filter(|text| !job.warnings.contains(text));
    let late = timeout_warning(state, job.id);
    job.warnings.iter().chain(fresh).chain(&late).map(String::as_str).collect::<Vec<_>>().join("; ")
}

/// Formats the BackupObjs cell as comma-separated `[db.t]` or `[db.t PARTITION (p1, p2)]`. If `cluster` is set, `db`
/// gets the prefix `default_cluster:`.
fn objects(database: &str, objects: &[(String, Vec<String>)], cluster: bool) -> String {
    let database = if cluster { format!("default_cluster:{database}") } else { database.to_owned() };
    let one = |(table, partitions): &(String, Vec<String>)| {
        if partitions.is_empty() {
            format!("[{database}.{table}]")
        } else {
            format!("[{database}.{table} PARTITION ({})]", partitions.join(", "))
        }
    };
    objects.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// The unfinished tasks of the current state, running or queued.
fn unfinished(
    job: &BackupJob,
    progress: &JobProgress,
    alive: impl Fn(BackendId) -> bool,
) -> Vec<(Key, Option<BackendId>)> {
    // Omit the tasks that remove a backend's hard links, because the job does not wait for them.
    let tasks = progress.tasks.iter().filter(|(key, _)| !matches!(key, Key::Unlink(_)));
    let tasks = tasks.map(|(key, task)| (*key, task.backend));
    match &job.state {
        BackupState::Uploading { parts } => {
            let open = parts.iter().filter(|(_, part)| part.done.is_none());
            open.map(|(number, part)| (Key::Upload(*number), Some(part.backend))).collect()
        }
        BackupState::Snapshoting => {
            let awaited =
                blocking_dead_backends(job, alive).into_iter().map(|backend| (Key::Snapshot(backend), Some(backend)));
            tasks.chain(awaited).collect::<BTreeMap<_, _>>().into_iter().collect()
        }
        _ => tasks.collect(),
    }
}

/// The dead backends that the backup waits for, because they hold a tablet that has no live replica.
fn blocking_dead_backends(job: &BackupJob, alive: impl Fn(BackendId) -> bool) -> BTreeSet<BackendId> {
    let tablets = job.tables.iter().filter(|_| !job.metadata_only).flat_map(|table| table.tablets());
    let filled = tablets.filter(|(partition, _)| partition.visible_version > FIRST_VERSION);
    // Cache the liveness check, so that it runs once per backend rather than per tablet.
    let mut known = BTreeMap::new();
    let mut alive = |backend: BackendId| *known.entry(backend).or_insert_with(|| alive(backend));
    let lonely = filled.filter(|(_, tablet)| !tablet.replicas.iter().any(|backend| alive(*backend)));
    lonely.flat_map(|(_, tablet)| tablet.replicas.iter().copied()).collect()
}

fn transfer(job: &BackupJob, progress: &JobProgress) -> Transfer {
    let done = match &job.state {
        BackupState::Uploading { parts } => {
            parts.values().filter_map(|part| part.done.as_ref()).map(|done| done.data_bytes).sum::<u64>()
                + progress.moving
        }
        BackupState::SaveMeta { .. } | BackupState::UploadInfo { .. } | BackupState::Finished => job.bytes,
        BackupState::Pending
        | BackupState::Snapshoting
        | BackupState::UploadSnapshot { .. }
        | BackupState::Cancelled => 0,
    };
    Transfer::new(done, job.bytes.max(progress.bytes), progress)
}

fn files_done(job: &BackupJob, progress: &JobProgress) -> u64 {
    match &job.state {
        BackupState::Uploading { parts } => {
            let recorded = parts.values().filter_map(|part| part.done.as_ref()).map(|done| done.files);
            (recorded.sum::<u64>() + progress.moving_files()).min(job.files)
        }
        BackupState::SaveMeta { .. } | BackupState::UploadInfo { .. } | BackupState::Finished => job.files,
        BackupState::Pending
        | BackupState::Snapshoting
        | BackupState::UploadSnapshot { .. }
        | BackupState::Cancelled => 0,
    }
}

/// Formats a time; NULL if it is not set yet.
pub(in crate::exec) fn time(ms: u64) -> Option<String> {
    (ms > 0).then(|| text::time(ms))
}

/// The Status cell: `[OK]`, or the job's error.
pub(in crate::exec) fn status(error: Option<&JobError>) -> String {
    match error {
        None => "[OK]".to_owned(),
        Some(error) => {
            let cancelled = error.kind == ErrorKind::Cancelled.name();
            let code = if cancelled { "COMMON_ERROR" } else { error.kind.as_str() };
            format!("[{code}, msg: {}]", error.message)
        }
    }
}

/// The three cells that list a job's unfinished tasks, their progress and their errors.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::exec) struct TaskCells {
    pub(in crate::exec) unfinished: String,
    pub(in crate::exec) progress: String,
    pub(in crate::exec) errors: String,
}

impl TaskCells {
    /// Builds the cells for the tasks in `open`. A task that waits for a dead backend shows that as its error.
    pub(in crate::exec) fn of(
        context: &Context,
        open: &[(Key, Option<BackendId>)],
        progress: &JobProgress,
    ) -> TaskCells {
        let away = |backend: &BackendId| {
            let status = context.backends.status(*backend).filter(|status| !status.alive)?;
            Some(format!("backend {} is not alive: {}", status.address, status.error))
        };
        TaskCells::new(open, progress, away)
    }

    fn new(
        open: &[(Key, Option<BackendId>)],
        progress: &JobProgress,
        away: impl Fn(&BackendId) -> Option<String>,
    ) -> TaskCells {
        let known = |key: &Key| progress.tasks.get(key);
        let unfinished = open.iter().map(|(key, backend)| (key, backend.map_or(String::new(), |id| id.to_string())));
        let unfinished: Vec<String> =
            unfinished.take(MAX_LISTED).map(|(key, backend)| format!("[{key}={backend}]")).collect();
        let moving = open.iter().filter_map(|(key, _)| Some((key, known(key).filter(|task| task.running)?)));
        let moving = moving.filter(|(key, _)| matches!(key, Key::Upload(_) | Key::Download(_)));
        let moving = moving.filter(|(_, task)| task.progress.files_total > 0);
        let steps = |task: &TaskProgress| format!("{}/{}", task.progress.files_done, task.progress.files_total);
        let others = progress.tasks.iter().filter(|(key, _)| !open.iter().any(|(other, _)| other == *key));
        let errors = open.iter().filter_map(|(key, backend)| {
            let error = known(key).and_then(|task| task.error.clone());
            Some((*key, error.or_else(|| backend.as_ref().and_then(&away))?))
        });
        let errors = errors.chain(others.filter_map(|(key, task)| Some((*key, task.error.clone()?))));
        TaskCells {
            unfinished: unfinished.join(", "),
            progress: list(moving.map(|(key, task)| (*key, steps(task)))),
            errors: list(errors),
        }
    }
}

fn list(items: impl Iterator<Item = (Key, impl Display)>) -> String {
    items.take(MAX_LISTED).map(|(key, item)| format!("[{key}: {item}]")).collect::<Vec<_>>().join(", ")
}

/// The progress of a job's transfer, in bytes.
#[derive(Debug, Clone, Copy)]
pub(in crate::exec) struct Transfer {
    pub(in crate::exec) done: u64,
    pub(in crate::exec) total: u64,
    bytes_per_second: Option<f64>,
}

impl Transfer {
    /// The progress at `done` of `total` bytes, with the recent transfer rate from `progress`.
    pub(in crate::exec) fn new(done: u64, total: u64, progress: &JobProgress) -> Transfer {
        Transfer { done: done.min(total), total, bytes_per_second: progress.bytes_per_second }
    }

    /// The rate, such as `12.345 MB/s`; `None` while nothing is being transferred.
    pub(in crate::exec) fn rate(&self) -> Option<String> {
        self.bytes_per_second.map(|rate| format!("{}/s", text::size(rate as u64)))
    }

    /// The estimated remaining time in seconds; `None` if unknown.
    pub(in crate::exec) fn time_left(&self, running: bool) -> Option<String> {
        let rate = self.bytes_per_second.filter(|_| running)?;
        Some(format!("{:.0} s", (self.total - self.done) as f64 / rate))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_sql::ast::{RowCondition, RowOperator};

    #[test]
    fn labels_that_differ_in_case_or_leading_zeros_are_distinct() {
        let asks = |operator, value: &str, label: &str| {
            let condition = RowCondition { column: "SnapshotName".to_owned(), operator, value: value.to_owned() };
            is_wanted(&RowFilter { conditions: vec![condition], ..RowFilter::default() }, label)
        };
        for (value, label) in [("s1", "S1"), ("007", "7"), ("1e3", "1000")] {
            for operator in [RowOperator::Equal, RowOperator::Like] {
                assert!(asks(operator, value, value) && !asks(operator, value, label), "{value} {label}");
            }
        }
        assert!(asks(RowOperator::Like, "00%", "007") && !asks(RowOperator::Like, "S%", "s1"));
        assert!(is_wanted(&RowFilter::default(), "s1"));
    }

    #[test]
    fn objects_are_bracketed() {
        let all = [("t1".to_owned(), Vec::new()), ("t2".to_owned(), vec!["p1".to_owned(), "p2".to_owned()])];
        assert_eq!(objects("d", &all, false), "[d.t1], [d.t2 PARTITION (p1, p2)]");
        assert_eq!(objects("d", &all[..1], true), "[default_cluster:d.t1]");
    }

    #[test]
    fn the_first_cause_is_shown_with_its_kind() {
        let error = |kind: &str| JobError { kind: kind.to_owned(), message: "m".to_owned() };
        assert_eq!(status(None), "[OK]");
        assert_eq!(status(Some(&error("TIMEOUT"))), "[TIMEOUT, msg: m]");
        assert_eq!(status(Some(&error("CANCELLED"))), "[COMMON_ERROR, msg: m]");
        assert_eq!((time(0), time(1_000)), (None, Some("1970-01-01 00:00:01".to_owned())));
    }

    #[test]
    fn tasks_are_listed_with_their_errors_and_absent_backends() {
        let (one, two) = (Key::Upload(1), Key::Upload(2));
        let mut progress = JobProgress::default();
        let mut task = TaskProgress { running: true, backend: Some(BackendId(5)), ..TaskProgress::default() };
        (task.progress.files_done, task.progress.files_total) = (3, 8);
        progress.tasks.insert(one, task);
        let failed = TaskProgress { error: Some("broken".to_owned()), ..TaskProgress::default() };
        progress.tasks.insert(Key::Snapshot(BackendId(7)), failed);
        let open = [(one, Some(BackendId(5))), (two, Some(BackendId(6)))];
        let cells = TaskCells::new(&open, &progress, |backend| (backend.0 == 6).then(|| "away".to_owned()));
        assert_eq!(cells.unfinished, "[1=5], [2=6]");
        assert_eq!(cells.progress, "[1: 3/8]");
        assert_eq!(cells.errors, "[2: away], [snapshot-7: broken]");
    }

    #[test]
    fn the_remaining_time_follows_from_the_rate() {
        let progress = JobProgress { bytes_per_second: Some(1_024.0), ..JobProgress::default() };
        let transfer = Transfer::new(2_148, 4_196, &progress);
        assert_eq!(transfer.rate().as_deref(), Some("1.000 KB/s"));
        assert_eq!(transfer.time_left(true).as_deref(), Some("2 s"));
        assert_eq!(transfer.time_left(false), None);
        assert_eq!(Transfer::new(0, 10, &JobProgress::default()).rate(), None);
    }
}
