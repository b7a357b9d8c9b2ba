//! Markers for what a cluster wrote under a wrong clock. They outlive the snapshots and segments whose order shows that.

use super::corrections::{self, Correction, WrongClock};
use super::database::{DatabasePoints, RecoveryPoints};
use super::model::{Mark, Markers, Marks, Stored};
use super::{bases, lags};
use crate::format::layout::SnapshotId;
use crate::format::summary::SnapshotSummary;
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::BTreeSet;

const AHEAD: &str = "ahead";
const BEHIND: &str = "behind";
/// Cancels the markers of one correction. Deleting those would not last: a listing or a copy would write them again.
const DISMISSED: &str = "dismissed";

/// Markers for the `points` that a wrong clock dated, and that have none yet, or only one for a later correction.
pub(super) fn new_markers(corrections: &[Correction], points: &RecoveryPoints) -> Markers {
    let mut marks = Marks::new();
    for Correction { cluster_id, clocks } in corrections {
        for (clock, corrected_ms) in clocks {
            let mark = match clock.is_ahead() {
                true => Mark { ahead: Some(*corrected_ms), ..Mark::default() },
                false => Mark { behind: Some(*corrected_ms), ..Mark::default() },
            };
            let found = points.of_cluster(cluster_id).flat_map(|one| unmarked(one, clock, *corrected_ms));
            for one in found.filter(|one| points.dismissed.get(one).is_none_or(|ms| ms < corrected_ms)) {
                marks.entry(one).or_default().add(mark);
            }
        }
    }
    Markers(marks)
}

impl Repository {
    /// Writes the markers, so that every cluster knows which times are wrong.
    pub async fn store_markers(&self, markers: &Markers) -> Result<()> {
        let mut paths = Vec::new();
        for (one, mark) in &markers.0 {
            for (side, corrected_ms) in [(AHEAD, mark.ahead), (BEHIND, mark.behind)] {
                paths.extend(corrected_ms.map(|ms| self.marker(one, side, ms)));
            }
        }
        self.put_markers(paths).await
    }

    /// Writes objects under `archive/misdated`. Only their names are read.
    pub(crate) async fn put_markers(&self, paths: Vec<String>) -> Result<()> {
        let write = |path: String| async move { self.put_small(&path, b"misdated\n".to_vec()).await }.boxed();
        concurrently(paths, write).await.map(drop)
    }

    /// Cancels all markers, or those of the snapshots with `label` and of their segments. Returns how many.
    pub async fn dismiss_markers(&self, label: Option<&str>) -> Result<u64> {
        let segments = self.segments().await?.readable;
        let own = segments.iter().filter(|one| Some(one.head.snapshot.label()) == label);
        let own = BTreeSet::from_iter(own.map(|one| one.head.id));
        let stored = self.marker_names().await?;
        let all = BTreeSet::from_iter(stored.iter().filter_map(|name| parse(name)));
        // A later correction that concerns the same backup would mark it again.
        let corrections = corrections::known(&stored, None);
        let latest_ms = corrections.iter().flat_map(|one| &one.clocks).map(|(_, ms)| *ms).max();
        let (mut paths, mut count) = (BTreeSet::new(), 0);
        for (one, _, ms) in &all {
            let is_named = label.is_none_or(|label| match one {
                Stored::Snapshot(id) => id.label() == label,
                Stored::Segment(id) => own.contains(id),
            });
            if is_named && !all.contains(&(one.clone(), DISMISSED, *ms)) {
                let times = latest_ms.filter(|latest_ms| latest_ms > ms).into_iter().chain([*ms]);
                paths.extend(times.map(|ms| self.marker(one, DISMISSED, ms)));
                count += 1;
            }
        }
        self.put_markers(Vec::from_iter(paths)).await.map(|()| count)
    }

    /// The paths of all markers, below their common folder.
    pub(super) async fn marker_names(&self) -> Result<Vec<String>> {
        let folder = self.layout.misdated();
        let markers = self.list_small(&folder).await?;
        Ok(markers.iter().filter_map(|marker| Some(marker.path.strip_prefix(&folder)?.to_owned())).collect())
    }

    /// Whether any snapshot or segment has a marker, or the marker of a correction concerns one of the `snapshots`.
    pub(crate) async fn has_marks(&self, snapshots: &[&SnapshotSummary]) -> Result<bool> {
        let names = self.marker_names().await?;
        let has_misdated = |known: &Correction| snapshots.iter().any(|one| known.concerns(one));
        Ok(!marks_in(&names).is_empty() || corrections::known(&names, None).iter().any(has_misdated))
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

    fn marker(&self, one: &Stored, side: &str, corrected_ms: u64) -> String {
        let suffix = if let Stored::Snapshot(id) = one { format!(".{}", id.timestamp()) } else { String::new() };
        format!("{}/{side}.{corrected_ms}{suffix}", self.marker_folder(one))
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
            AHEAD => marks.entry(one).or_default().add(Mark { ahead: Some(ms), ..Mark::default() }),
            BEHIND => marks.entry(one).or_default().add(Mark { behind: Some(ms), ..Mark::default() }),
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

/// The result does not depend on whether a segment has been read, if a later one continues it.
fn unmarked(database: &DatabasePoints, clock: &WrongClock, corrected_ms: u64) -> Vec<Stored> {
    let ((jobs, times), mut segments, mut bases_behind) = (clock.extent(), Vec::new(), BTreeSet::new());
    let suspects = database.segments.iter().enumerate().filter(|(_, one)| jobs.contains(&one.segment.head.job));
    if clock.is_ahead() {
        // A segment also claims the time until the next one starts.
        let (links, mut leading) =
            (bases::predecessors(database.segments.iter().map(|one| &one.segment)), BTreeSet::new());
        for (at, one) in suspects.rev() {
            let start_ms = one.segment.head.start_ms;
            if start_ms < times.end && one.last_change_ms() >= times.start || leading.contains(&at) {
                leading.extend(links[at].filter(|_| start_ms > corrected_ms));
                segments.extend(one.mark.ahead.is_none_or(|ms| ms > corrected_ms).then_some(one));
            }
        }
    } else {
        for (_, one) in suspects.filter(|(_, one)| times.contains(&one.segment.head.start_ms)) {
            bases_behind.insert(&one.segment.head.snapshot);
            segments.extend(one.mark.behind.is_none().then_some(one));
        }
    }
    let snapshots = database.points().iter().filter(|one| !one.is_range() && one.corrected_ms.is_none());
    let snapshots = snapshots
        .filter(|one| bases_behind.contains(&one.snapshot) || clock.has_dated(&one.snapshot, one.start_ms, one.log_id))
        .map(|one| Stored::Snapshot(one.snapshot.clone()));
    snapshots.chain(segments.into_iter().map(|one| Stored::Segment(one.segment.head.id))).collect()
}
