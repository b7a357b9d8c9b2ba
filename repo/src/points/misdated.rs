//! Markers for what a cluster wrote under a wrong clock. They outlive the snapshots and segments whose order shows that.

use super::database::{DatabasePoints, RecoveryPoints};
use super::model::{Mark, Markers, Marks, Stored};
use super::{bases, lags};
use crate::format::head::CompactHead;
use crate::format::layout::SnapshotId;
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const AHEAD: &str = "ahead";
const BEHIND: &str = "behind";
/// Cancels the markers of one correction. Deleting those would not last: a listing or a copy would write them again.
const DISMISSED: &str = "dismissed";
/// A global snapshot may be taken between a correction and its entry in the log, which follows within this time.
const UNLOGGED_MS: u64 = 60_000;

/// What a cluster knows about a clock that it has seen corrected.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum WrongClock {
    /// The clock was ahead. The value is the present time, so every later time is wrong.
    Ahead(u64),
    /// The clock was behind while the jobs with these ids began. The set has their snapshots, as far as they are known.
    Behind(Range<u64>, BTreeSet<SnapshotId>),
    /// The clock was ahead before the job with the first value as its id began. What earlier jobs dated after the second
    /// value is wrong, even once that time has passed.
    AheadBefore(u64, u64),
}

/// The wrong clocks of one cluster, and when they were corrected.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Correction {
    cluster_id: String,
    /// By the time of their correction.
    clocks: Vec<(WrongClock, u64)>,
}

impl Correction {
    /// `corrected_ms` is the true time of the correction.
    pub fn new(cluster_id: &str, clock: WrongClock, corrected_ms: u64) -> Correction {
        Correction { cluster_id: cluster_id.to_owned(), clocks: vec![(clock, corrected_ms)] }
    }

    /// Adds another wrong clock of the same cluster.
    #[must_use]
    pub fn and(mut self, clock: WrongClock, corrected_ms: u64) -> Correction {
        self.clocks.insert(self.clocks.partition_point(|(_, ms)| *ms <= corrected_ms), (clock, corrected_ms));
        self
    }

    /// Whether a wrong clock may have dated part of the segment. Only its records can tell.
    pub(super) fn may_concern(&self, head: &CompactHead) -> bool {
        let has_job = |(clock, _): &(WrongClock, u64)| match clock {
            WrongClock::Ahead(_) => true,
            WrongClock::AheadBefore(next_job, _) => head.job < *next_job,
            WrongClock::Behind(jobs, _) => jobs.contains(&head.job),
        };
        head.source().0 == self.cluster_id && self.clocks.iter().any(has_job)
    }

    /// Markers for the cluster's `points` that a wrong clock dated, and that have none yet.
    pub(super) fn markers(&self, points: &RecoveryPoints) -> Markers {
        let mut marks = Marks::new();
        for (clock, corrected_ms) in &self.clocks {
            let mark = match clock {
                WrongClock::Ahead(_) | WrongClock::AheadBefore(..) => {
                    Mark { ahead: Some(*corrected_ms), ..Mark::default() }
                }
                WrongClock::Behind(..) => Mark { behind: Some(*corrected_ms), ..Mark::default() },
            };
            let found = points.of_cluster(&self.cluster_id).flat_map(|one| unmarked(one, clock, *corrected_ms));
            for one in found.filter(|one| points.dismissed.get(one).is_none_or(|ms| ms < corrected_ms)) {
                marks.entry(one).or_default().add(mark);
            }
        }
        Markers(marks)
    }
}

impl Repository {
    /// Writes the markers, so that every cluster knows which times are wrong.
    pub async fn store_markers(&self, markers: &Markers) -> Result<()> {
        let mut paths = Vec::new();
        for (one, mark) in &markers.0 {
            let suffix = if let Stored::Snapshot(id) = one { format!(".{}", id.timestamp()) } else { String::new() };
            for (side, corrected_ms) in [(AHEAD, mark.ahead), (BEHIND, mark.behind), (DISMISSED, mark.dismissed)] {
                paths.extend(corrected_ms.map(|ms| format!("{}/{side}.{ms}{suffix}", self.marker_folder(one))));
            }
        }
        let write = |path: String| async move { self.put_small(&path, b"misdated\n".to_vec()).await }.boxed();
        concurrently(paths, write).await.map(drop)
    }

    /// Cancels all markers, or those of the snapshots with `label` and of their segments. Returns how many.
    pub async fn dismiss_markers(&self, label: Option<&str>) -> Result<u64> {
        let segments = self.segments().await?.readable;
        let own = segments.iter().filter(|one| Some(one.head.snapshot.label()) == label);
        let own = BTreeSet::from_iter(own.map(|one| one.head.id));
        let (stored, mut by_correction) = (self.marker_names().await?, BTreeMap::<u64, Markers>::new());
        let all = BTreeSet::from_iter(stored.iter().filter_map(|name| parse(name)));
        for (one, _, ms) in &all {
            let is_named = label.is_none_or(|label| match one {
                Stored::Snapshot(id) => id.label() == label,
                Stored::Segment(id) => own.contains(id),
            });
            if is_named && !all.contains(&(one.clone(), DISMISSED, *ms)) {
                by_correction
                    .entry(*ms)
                    .or_default()
                    .0
                    .insert(one.clone(), Mark { dismissed: Some(*ms), ..Mark::default() });
            }
        }
        for markers in by_correction.values() {
            self.store_markers(markers).await?;
        }
        Ok(by_correction.values().map(|markers| markers.0.len() as u64).sum())
    }

    /// The paths of all markers, below their common folder.
    pub(super) async fn marker_names(&self) -> Result<Vec<String>> {
        let folder = self.layout.misdated();
        let markers = self.list_small(&folder).await?;
        Ok(markers.iter().filter_map(|marker| Some(marker.path.strip_prefix(&folder)?.to_owned())).collect())
    }

    pub(super) async fn marks(&self) -> Result<Marks> {
        Ok(marks_in(&self.marker_names().await?))
    }

    /// Whether any snapshot or segment has a marker.
    pub(crate) async fn has_marks(&self) -> Result<bool> {
        Ok(!self.marks().await?.is_empty())
    }

    /// Deletes the markers of snapshots and segments that are gone, and those of lags that others cover.
    pub(crate) async fn prune_marks(&self) -> Result<()> {
        let names = self.marker_names().await?;
        self.prune_lags(&lags::parse(&names)).await?;
        for one in marks_in(&names).into_keys() {
            let folder = match &one {
                Stored::Snapshot(id) => self.layout.snapshot_folder(id.label()),
                Stored::Segment(id) => self.layout.segment(*id),
            };
            if self.entries_in(&folder, false).await?.is_empty() {
                self.delete(self.marker_folder(&one), true).await?;
            }
        }
        Ok(())
    }

    fn marker_folder(&self, one: &Stored) -> String {
        match one {
            Stored::Snapshot(id) => format!("{}/snapshots/{}", self.layout.misdated(), id.label()),
            Stored::Segment(id) => format!("{}/segments/{id}", self.layout.misdated()),
        }
    }
}

pub(super) fn marks_in(names: &[String]) -> Marks {
    let (all, mut marks) = (BTreeSet::from_iter(names.iter().filter_map(|name| parse(name))), Marks::new());
    for (one, side, ms) in all.iter().cloned() {
        match side {
            DISMISSED => marks.entry(one).or_default().dismissed = Some(ms),
            _ if all.contains(&(one.clone(), DISMISSED, ms)) => {}
            AHEAD => marks.entry(one).or_default().ahead = Some(ms),
            BEHIND => marks.entry(one).or_default().behind = Some(ms),
            _ => {}
        }
    }
    marks
}

fn parse(path: &str) -> Option<(Stored, &str, u64)> {
    match path.split(['/', '.']).collect::<Vec<_>>()[..] {
        ["", "segments", id, side, ms] => Some((Stored::Segment(id.parse().ok()?), side, ms.parse().ok()?)),
        ["", "snapshots", label, side, ms, timestamp] => {
            Some((Stored::Snapshot(SnapshotId::new(label, timestamp).ok()?), side, ms.parse().ok()?))
        }
        _ => None,
    }
}

fn unmarked(database: &DatabasePoints, clock: &WrongClock, corrected_ms: u64) -> Vec<Stored> {
    let mut snapshots: Vec<_> =
        database.points().iter().filter(|one| !one.is_range() && one.corrected_ms.is_none()).collect();
    let mut segments = Vec::new();
    let mut ahead = |next_job: u64, right_until_ms: u64| {
        // Every snapshot after a correction has a log id.
        snapshots.retain(|one| one.start_ms > right_until_ms && one.log_id.is_none_or(|id| id < next_job));
        // A segment also claims the time until the next one starts.
        let (links, mut leading) =
            (bases::predecessors(database.segments.iter().map(|one| &one.segment)), BTreeSet::new());
        for (at, one) in database.segments.iter().enumerate().rev().filter(|(_, one)| one.segment.head.job < next_job) {
            if one.last_change_ms() > right_until_ms || leading.contains(&at) {
                leading.extend(links[at].filter(|_| one.segment.head.start_ms > corrected_ms));
                segments.extend(one.mark.ahead.is_none().then_some(one));
            }
        }
    };
    match clock {
        WrongClock::Ahead(now_ms) => ahead(u64::MAX, *now_ms),
        WrongClock::AheadBefore(next_job, right_until_ms) => ahead(*next_job, *right_until_ms),
        WrongClock::Behind(jobs, known) => {
            segments.extend(database.segments.iter().filter(|one| jobs.contains(&one.segment.head.job)));
            snapshots.retain(|point| {
                known.contains(&point.snapshot)
                    || point.log_id.is_some_and(|id| jobs.contains(&id))
                        && corrected_ms.saturating_sub(point.start_ms) > UNLOGGED_MS
                    || segments.iter().any(|one| one.segment.head.snapshot == point.snapshot)
            });
            segments.retain(|one| one.mark.behind.is_none());
        }
    }
    let snapshots = snapshots.into_iter().map(|one| Stored::Snapshot(one.snapshot.clone()));
    snapshots.chain(segments.into_iter().map(|one| Stored::Segment(one.segment.head.id))).collect()
}
