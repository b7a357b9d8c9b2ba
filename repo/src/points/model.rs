//! A recovery point, and the facts about a segment from which ranges are computed.

use super::bases::Base;
use crate::archive::segment::Segment;
use crate::archive::{Ending, MAX_REPLAYED_ITEMS};
use crate::format::info::ScheduleTag;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::summary::LostPartitions;
use coffer_stdx::time::Lag;
use std::collections::BTreeMap;

/// An instant or a period to which one database can be restored under one name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveryPoint {
    /// The database's name at that time. Empty for a global snapshot.
    pub database: String,
    /// The cluster that had the database.
    pub cluster_id: String,
    /// The database's id in that cluster.
    pub database_id: u64,
    /// The first time, in milliseconds since 1970 UTC.
    pub start_ms: u64,
    /// The last time, which is included.
    pub end_ms: u64,
    /// The snapshot from which the first time is restored.
    pub snapshot: SnapshotId,
    /// The schedule that took that snapshot.
    pub schedule: Option<ScheduleTag>,
    /// Whether that snapshot is on hold.
    pub held: bool,
    /// Whether ON or EXCLUDE left out part of the database; see [`crate::Repository::covered_tables`].
    pub partial: bool,
    /// What a partial snapshot lacks because tablets were lost.
    pub lost: LostPartitions,
    /// Known damage to a file that the point needs.
    pub damage: Option<String>,
    /// Whether a wrong clock is known to have given these times.
    pub misdated: bool,
    /// If its cluster has marked it as misdated, the true time at which the clock was corrected.
    pub corrected_ms: Option<u64>,
    /// What follows a range; `None` for a snapshot alone.
    pub ending: Option<Ending>,
    /// Where in its cluster's log the snapshot was taken, if it says so.
    pub(super) log_id: Option<u64>,
    /// The segments of a range, oldest first.
    pub(super) legs: Vec<Leg>,
}

/// Whether a [`RecoveryPoint`] can be relied on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// Nothing is known to be wrong.
    Restorable,
    /// A restore of some tables may fail.
    Damaged,
    /// A wrong clock dated the point. A restore prefers any other, unless the statement names its snapshot.
    Misdated,
}

impl Condition {
    /// The name that listings print.
    pub fn name(self) -> &'static str {
        match self {
            Condition::Restorable => "RESTORABLE",
            Condition::Damaged => "DAMAGED",
            Condition::Misdated => "MISDATED",
        }
    }
}

/// The part of a range that one segment holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leg {
    pub(super) start_ms: u64,
    pub(super) segment: PackPrefix,
    /// The segment whose snapshot it is restored from.
    pub(super) base: PackPrefix,
}

impl RecoveryPoint {
    /// Whether the point comes from the archive.
    pub fn is_range(&self) -> bool {
        self.ending.is_some()
    }

    /// Whether it has the state at exactly this time.
    pub fn contains(&self, at_ms: u64) -> bool {
        (self.start_ms..=self.end_ms).contains(&at_ms)
    }

    /// The segments of a range, oldest first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = PackPrefix> + '_ {
        self.legs.iter().map(|leg| leg.segment)
    }

    /// Whether the point can be relied on.
    pub fn condition(&self) -> Condition {
        match (&self.damage, self.misdated) {
            (Some(_), _) => Condition::Damaged,
            (None, true) => Condition::Misdated,
            (None, false) => Condition::Restorable,
        }
    }

    /// Explains the condition, or the damage that ends the range. Empty if there is nothing to explain.
    pub fn message(&self) -> String {
        match (&self.damage, &self.ending) {
            (Some(damage), _) => damage.clone(),
            _ if self.misdated => {
                "A wrong clock gave these times; restore it with the property from_snapshot".to_owned()
            }
            (_, Some(Ending::Damage(why))) => format!("Later changes cannot be restored: {why}"),
            _ => self.lost.describe().map(|lacks| format!("It {lacks}")).unwrap_or_default(),
        }
    }

    /// The `points` that start at or before `until_ms`, best for a restore to that time first.
    pub fn ranked<'a>(points: impl IntoIterator<Item = &'a RecoveryPoint>, until_ms: u64) -> Vec<&'a RecoveryPoint> {
        let mut found: Vec<_> = points.into_iter().filter(|point| point.start_ms <= until_ms).collect();
        let rank = |point: &'a RecoveryPoint| {
            let is_intact = point.damage.is_none();
            let is_cut = matches!(point.ending, Some(Ending::Damage(_)));
            let preference = (is_intact, point.is_range(), !point.partial, !is_cut);
            (!point.misdated, point.end_ms.min(until_ms), preference, point.start_ms, point.snapshot.label())
        };
        found.sort_by_key(|point| std::cmp::Reverse(rank(point)));
        found
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stored {
    Snapshot(SnapshotId),
    Segment(PackPrefix),
}

/// The true times at which a wrong clock was corrected.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Mark {
    /// The clock was ahead, so later times are wrong.
    pub(super) ahead: Option<u64>,
    /// The clock was behind, so earlier times are wrong.
    pub(super) behind: Option<u64>,
    /// The latest correction whose marker an operator has dismissed.
    pub(super) dismissed: Option<u64>,
}

impl Mark {
    /// Of two corrections, keeps the one that leaves fewer times trusted.
    pub(super) fn add(&mut self, other: Mark) {
        (self.ahead, self.behind) = (self.ahead.into_iter().chain(other.ahead).min(), self.behind.max(other.behind));
    }
}

pub(super) type Marks = BTreeMap<Stored, Mark>;

/// Markers for snapshots and segments that a wrong clock dated; see [`crate::Repository::store_markers`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Markers(pub(super) Marks);

impl Markers {
    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add_to(&self, marks: &mut Marks) {
        self.0.iter().for_each(|(one, mark)| marks.entry(one.clone()).or_default().add(*mark));
    }
}

/// The first known damage in a segment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DamageAfter {
    /// A restore up to this time needs no damaged file.
    pub(super) intact_until_ms: u64,
    pub(super) problem: String,
}

/// The files and DELETEs that a replay takes from a segment.
#[derive(Debug, Clone, Default)]
pub(super) struct Load {
    pub(super) items: u64,
    /// Release 0.3.0 did not count them, so they are estimated from the sizes of its records.
    pub(super) is_estimate: bool,
    /// Once all records have been read: the time of each one's first change, and the items up to its end.
    pub(super) steps: Box<[(u64, u64)]>,
}

/// How much of a segment has been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    /// It is taken to be intact.
    Nothing,
    Ends,
    All,
}

/// What is known about a segment without replaying it.
#[derive(Debug, Clone)]
pub(super) struct Surveyed {
    pub(super) segment: Segment,
    /// Whether this cluster is writing it.
    pub(super) is_open: bool,
    /// The number of readable records from record 0 on.
    pub(super) records: u64,
    /// Why the record after the last readable one cannot be read.
    pub(super) unreadable: Option<String>,
    pub(super) damage: Option<DamageAfter>,
    /// When the database got each new name.
    pub(super) renames: Vec<(u64, String)>,
    /// In order: the start and the last readable change. Near a clock step, also all changes between them.
    pub(super) times: Vec<u64>,
    pub(super) mark: Mark,
    /// The state of its snapshot in the listing.
    pub(super) base: Base,
    pub(super) read: Read,
    pub(super) load: Load,
    /// From the last record that was read.
    pub(super) lags: Box<[Lag]>,
}

impl Surveyed {
    pub(super) fn unread(segment: Segment, is_open: bool, base: Base) -> Surveyed {
        Surveyed {
            records: segment.known_last.saturating_add(1),
            times: vec![segment.head.start_ms],
            segment,
            is_open,
            unreadable: None,
            damage: None,
            renames: Vec::new(),
            mark: Mark::default(),
            base,
            read: Read::Nothing,
            load: Load::default(),
            lags: Box::default(),
        }
    }

    /// The first damage, or the first change that a replay cannot reach after `earlier` items.
    pub(super) fn first_obstacle(&self, earlier: u64) -> Option<DamageAfter> {
        let beyond = self.load.steps.iter().find(|(_, items)| earlier.saturating_add(*items) > MAX_REPLAYED_ITEMS);
        let limit = beyond.map(|(at_ms, _)| DamageAfter {
            intact_until_ms: at_ms.saturating_sub(1),
            problem: format!(
                "a restore would take over {MAX_REPLAYED_ITEMS} files from the archive, which is its limit"
            ),
        });
        self.damage.clone().into_iter().chain(limit).min()
    }

    pub(super) fn last_change_ms(&self) -> u64 {
        self.times.last().copied().unwrap_or(self.segment.head.start_ms)
    }

    pub(super) fn name_at(&self, at_ms: u64) -> &str {
        self.renames
            .iter()
            .rfind(|(since_ms, _)| *since_ms <= at_ms)
            .map_or(&self.segment.head.database, |(_, name)| name)
    }
}
