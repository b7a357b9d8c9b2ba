//! Restore drills: VERIFY jobs that restore into a hidden database. Times are Unix milliseconds.

use crate::catalog::schedule::Failure;
use crate::catalog::verify::DamagedObject;
use coffer_proto::ids::{DbId, JobId, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The schedule property that turns on drills.
pub const DRILL_EVERY: &str = "drill_every";
/// The schedule property that limits the disk space of a drill.
pub const DRILL_SPACE_LIMIT: &str = "drill_space_limit";
/// The warning of a restore whose rows may be wrong. The state machine reads it, so the text is part of the log's format.
pub const WRONG_ROWS: &str = "A drill found wrong rows in a backup of this database, so check the restored rows; see SHOW VERIFY and SHOW SNAPSHOT";
/// No statement can create a database whose name starts with an underscore.
const DATABASE_PREFIX: &str = "__drill_";
/// The most partitions in [`Buckets`]. Drills go by partition id, so they pass the forgotten ones on their way to the others.
const MAX_FAULTY_PARTITIONS: usize = 1_000;

/// The name of a drill's hidden database.
pub fn database_of(job: JobId) -> String {
    format!("{DATABASE_PREFIX}{job}")
}

/// The drill that owns the database of this name.
pub fn job_of(database: &str) -> Option<JobId> {
    database.strip_prefix(DATABASE_PREFIX)?.parse().ok().map(JobId)
}

/// The state of a drill, beside its `VerifyJob`. It is saved after each batch of partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Drill {
    /// The name of the schedule that started it. Such a drill restores only as much as its limit allows.
    pub schedule: Option<String>,
    /// Maximum bytes per batch; `None` for a share of the free space.
    pub space_limit: Option<u64>,
    /// The snapshot's database, if it is one of this cluster's.
    pub db: Option<DbId>,
    pub timestamp: String,
    /// The next batch starts at the partition with this id in the snapshot, or the next higher one.
    pub next: u64,
    pub is_done: bool,
    pub snapshot_partitions: u64,
    pub snapshot_bytes: u64,
    /// The partitions and bytes that this drill is to restore.
    pub planned_partitions: u64,
    pub planned_bytes: u64,
    /// The bytes restored so far, and the time that took.
    pub bytes: u64,
    pub restore_ms: u64,
    pub rows_restored: u64,
    pub rows_compared: u64,
    /// For each reason why rows or columns were not compared: the number of partitions, and an example.
    pub uncompared: BTreeMap<String, (u64, String)>,
    /// The number of faults, the first few of them, and the id of the first faulty partition.
    pub faults: u64,
    pub damage: Vec<DamagedObject>,
    pub first_faulty: Option<u64>,
    /// Whether it has covered the whole database after an earlier drill found wrong rows. False before feature version 17.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_rechecked_database: bool,
    /// The backup that took the snapshot, if the history still had it. This and the following fields are empty before
    /// feature version 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_job: Option<JobId>,
    /// With `has_rechecked_database`: the label and timestamp of each snapshot that may be older, but has no earlier timestamp.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub dated_later: BTreeSet<(String, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wrong_snapshot: Option<WrongSnapshot>,
    /// Empty before feature version 20.
    #[serde(default, skip_serializing_if = "is_default")]
    pub detail: DrillDetail,
    /// The versions that it has yet to compare, which the backends keep. Empty before feature version 20, and once it has ended.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pinned: BTreeMap<PartitionId, u64>,
    /// The tablets that may be at fault. This and `rechecked` are empty before feature version 20.
    #[serde(default, skip_serializing_if = "is_default")]
    pub faulty: Buckets,
    /// What it has restored of the partitions in [`DrillRecord::faulty`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub rechecked: Buckets,
}

/// Consecutive buckets of some partitions, by the partitions' ids in a snapshot. Later snapshots have the same ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Buckets(pub(crate) BTreeMap<u64, Range<usize>>);

impl Buckets {
    /// Also adds the buckets between these and the partition's earlier ones. When full, it forgets the lowest partition.
    pub fn add(&mut self, partition: u64, buckets: Range<usize>) {
        let known = self.0.entry(partition).or_insert(buckets.clone());
        *known = known.start.min(buckets.start)..known.end.max(buckets.end);
        if self.0.len() > MAX_FAULTY_PARTITIONS {
            self.0.pop_first();
        }
    }

    /// Like [`Buckets::add`], but only if that leaves no gap. Otherwise the new buckets replace the earlier ones.
    pub fn append(&mut self, partition: u64, buckets: Range<usize>) {
        if self.0.get(&partition).is_some_and(|known| known.end < buckets.start || buckets.end < known.start) {
            self.0.remove(&partition);
        }
        self.add(partition, buckets);
    }

    /// Whether it has a bucket of this partition.
    pub fn has(&self, partition: u64) -> bool {
        self.0.contains_key(&partition)
    }
}

/// What a drill needs to advance by tablets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DrillDetail {
    /// Instead of a `space_limit`: the millionths of the snapshot's bytes that a scheduled drill restores.
    pub share: Option<u32>,
    /// The buckets at which [`Drill::next`] and [`Drill::first_faulty`] start.
    pub next_bucket: usize,
    pub faulty_bucket: usize,
    /// The size that suits the next batch, given the pace so far; 0 if that is unknown.
    pub batch_bytes: u64,
    /// The size of the batch that is being restored.
    pub running_bytes: u64,
    /// The bytes restored since the drill has passed the snapshot's last tablet, if it has.
    pub bytes_after_end: Option<u64>,
    /// Whether the drill restores only some tablets of a partition.
    pub divides_partition: bool,
    /// The bytes of the tablets that are each larger than the drill's limit.
    pub oversized_bytes: u64,
}

/// What the scheduled drills have restored in one rotation through a database's partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DrillRound {
    pub drills: u64,
    pub bytes: u64,
    /// The size of the snapshot that was drilled last.
    pub snapshot_bytes: u64,
    /// The start of the first drill, and the end of the last.
    pub began_ms: u64,
    pub ended_ms: u64,
}

/// Where the scheduled drills stand, beyond [`DrillRecord::next`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DrillRotation {
    /// These three are as in [`DrillDetail`].
    pub next_bucket: usize,
    pub batch_bytes: u64,
    pub oversized_bytes: u64,
    pub round: DrillRound,
    /// The round before, which has reached the last tablet.
    pub last_round: DrillRound,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Drill {
    /// One line for each entry of `uncompared`.
    pub fn warnings(&self) -> Vec<String> {
        self.uncompared
            .iter()
            .map(|(what, (count, example))| format!("{what}: {count} partition(s), such as {example}"))
            .collect()
    }
}

/// A snapshot in which a drill has found wrong rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WrongSnapshot {
    pub label: String,
    pub timestamp: String,
    /// Tells its copies from other snapshots with the same label and timestamp.
    pub identity: String,
    pub problem: String,
    /// Whether all attached repositories that had it have stored the finding. Such an entry is evicted first.
    pub is_marked: bool,
}

/// What the drills of one database in one repository have shown. It outlives their jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DrillRecord {
    /// When the last drill passed; 0 for never.
    pub passed_ms: u64,
    /// How long the whole snapshot would take to restore at that drill's rate.
    pub recovery_ms: Option<u64>,
    /// The last failure, until a drill of that snapshot or a newer one passes.
    pub error: Option<Failure>,
    /// Why the last scheduled drill was cancelled, until another ends. `None` before feature version 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<Failure>,
    pub(crate) failed_timestamp: String,
    /// A backup with at least this job id is new enough to clear `error`. `None` before feature version 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failed_backup: Option<JobId>,
    /// While this is set, retention keeps all snapshots of the database.
    pub had_wrong_rows: bool,
    /// The timestamp of the snapshot whose drill last cleared `had_wrong_rows`. Empty before feature version 17.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) suspect_before: String,
    /// That drill's `dated_later` and `backup_job`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) dated_later: BTreeSet<(String, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cleared_by: Option<JobId>,
    /// Only a backup with at least this job id can clear `had_wrong_rows`. `None` for a finding before feature version 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clears_from: Option<JobId>,
    /// When the last scheduled drill ended, and where the next one starts.
    pub scheduled_ms: Option<u64>,
    pub next: u64,
    /// Empty before feature version 20.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rotation: DrillRotation,
    /// The tablets that drills must restore again before one of them clears `error`. Empty before feature version 20.
    #[serde(default, skip_serializing_if = "is_default")]
    pub faulty: Buckets,
}

impl DrillRecord {
    /// Whether some snapshots may have wrong rows, even if the finding has been cleared.
    pub(crate) fn has_suspects(&self) -> bool {
        self.had_wrong_rows || !self.suspect_before.is_empty()
    }
}
