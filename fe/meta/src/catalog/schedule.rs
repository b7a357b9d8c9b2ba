//! Backup schedules: their definitions and the progress of their runs. Times are Unix milliseconds.

pub use crate::catalog::timing::Timing;
pub use crate::compat::in_schedule::*;

use crate::catalog::ledger::Ledger;
use crate::catalog::verify::Rotation;
use crate::limits;
use coffer_proto::ids::{JobId, RepositoryId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const TIME_ZONE: &str = "time_zone";
/// The property that turns on continuous verification.
pub const VERIFY_EVERY: &str = "verify_every";
/// The property that turns on continuous backup.
pub const CONTINUOUS: &str = "continuous";
/// The property that limits the age of the archive.
pub const CONTINUOUS_RETENTION: &str = "continuous_retention";
/// The property that says how long retention keeps the snapshot before a sudden loss of rows.
pub const KEEP_AFTER_LOSS: &str = "keep_after_loss";
/// How far back the archive reaches without [`CONTINUOUS_RETENTION`].
pub const DEFAULT_CONTINUOUS_RETENTION: &str = "35 DAY";
/// The property with which ALTER points a schedule at another repository. It is not stored.
pub const REPOSITORY: &str = "repository";
const DEFAULT_KEEP_AFTER_LOSS_MS: u64 = 7 * 86_400_000;
/// The key of the global snapshot among the [`Schedule::targets`] of a schedule for all databases. No database has this name.
pub const GLOBAL: &str = "";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// A random id for each CREATE. Retention uses it to recognise the schedule's snapshots.
    pub id: String,
    pub spec: ScheduleSpec,
    pub created_ms: u64,
    /// Whether the schedule is paused, so that its scheduled runs are skipped.
    pub paused: bool,
    /// The time from which the intervals of an EVERY schedule are counted.
    pub origin_ms: u64,
    /// Scheduled run times up to this one have been queued or skipped.
    pub cursor_ms: u64,
    /// Incremented by every statement on this schedule and by every change of `cursor_ms`.
    pub revision: u64,
    /// The sequence number of the newest job.
    pub sequence: u64,
    /// Progress by database name.
    pub targets: BTreeMap<String, Target>,
    /// Why the last retention pass failed.
    pub retention_error: Option<Failure>,
    /// The progress of continuous verification.
    #[serde(default, skip_serializing_if = "is_idle")]
    pub rotation: Rotation,
    /// The damage that the last verification found, or why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_error: Option<Failure>,
}

pub(crate) fn is_idle(rotation: &Rotation) -> bool {
    *rotation == Rotation::default()
}

impl Schedule {
    /// Whether the last run of any database, the last retention pass or the last verification failed.
    pub fn has_failed(&self) -> bool {
        self.retention_error.is_some()
            || self.verify_error.is_some()
            || self.targets.values().any(|target| target.error.is_some())
    }

    /// The databases for which retention has yet to run, each with its last successful backup.
    pub fn pending_retention(&self) -> impl Iterator<Item = (&str, &Success)> {
        let pending = self.targets.iter().filter(|(_, target)| target.retention_pending);
        pending.filter_map(|(name, target)| Some((name.as_str(), target.success.as_ref()?)))
    }
}

/// What a schedule remembers of being pointed at another repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Moved {
    /// The last run that went to the earlier repository.
    pub sequence: u64,
    /// If the new one was its `copy_to`, the copies there. The `copy_keep_` rules apply to them until they are adopted.
    pub copies: Option<Ledger>,
}

/// What CREATE BACKUP SCHEDULE defines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleSpec {
    /// Unique and case-sensitive.
    pub name: String,
    /// The database to back up; `None` for all. A name rather than an id, so that a recreated database is covered.
    pub database: Option<String>,
    pub repository: RepositoryId,
    /// The objects that the ON or EXCLUDE clause selects.
    pub selection: Selection,
    pub timing: Timing,
    /// Validated properties with lower-case keys.
    pub properties: BTreeMap<String, String>,
}

impl ScheduleSpec {
    pub fn verifies(&self) -> bool {
        self.properties.contains_key(VERIFY_EVERY)
    }

    pub fn is_continuous(&self) -> bool {
        self.properties.contains_key(CONTINUOUS)
    }

    /// The interval of a continuous schedule.
    pub fn continuous_ms(&self) -> Option<u64> {
        crate::duration::duration_ms(self.properties.get(CONTINUOUS)?).ok()
    }

    pub fn has_retention(&self) -> bool {
        self.properties.keys().any(|key| key.starts_with("keep_") && key != KEEP_AFTER_LOSS)
    }

    pub fn keep_after_loss_ms(&self) -> u64 {
        let given = self.properties.get(KEEP_AFTER_LOSS);
        given.and_then(|value| crate::duration::duration_or_zero_ms(value).ok()).unwrap_or(DEFAULT_KEEP_AFTER_LOSS_MS)
    }
}

/// The objects to back up. The default selects everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// Whether `named` lists what to leave out.
    pub exclude: bool,
    /// Whether the statement has ON (ALL TABLES).
    pub all_tables: bool,
    /// Whether the statement has ON (ALL VIEWS).
    pub all_views: bool,
    /// Tables and views, each with its partitions; an empty partition list means all.
    pub named: Vec<(String, Vec<String>)>,
}

/// The progress of one database under one schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// Set while a run is queued: the [`Schedule::revision`] at which it was queued.
    pub ticket: Option<u64>,
    /// The newest job, running or ended.
    pub job: Option<JobId>,
    /// The newest successful run.
    pub success: Option<Success>,
    /// The newest failure since the last success.
    pub error: Option<Failure>,
    /// When the newest successful full backup started.
    pub full_ms: Option<u64>,
    /// Successful incremental backups since the last full one.
    pub incrementals: u64,
    /// Whether retention has yet to complete after the run in `success`.
    pub retention_pending: bool,
}

/// A successful run of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Success {
    /// Whether the snapshot has any table.
    pub had_tables: bool,
    pub label: String,
    /// See [`ScheduledRun::sequence`].
    pub sequence: u64,
    pub finished_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub at_ms: u64,
    pub message: String,
}

impl Failure {
    pub(crate) fn new(message: &str, at_ms: u64) -> Failure {
        Failure { at_ms, message: message.chars().take(limits::MAX_SCHEDULE_ERROR_CHARS).collect() }
    }
}
