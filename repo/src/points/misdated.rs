//! Markers for what a cluster wrote under a wrong clock. They outlive the snapshots and segments whose order shows that.

use super::bases;
use super::database::{DatabasePoints, RecoveryPoints};
use super::model::{Marks, Stored};
use crate::format::layout::SnapshotId;
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::BTreeSet;
use std::ops::Range;

const AHEAD: &str = "ahead";
const BEHIND: &str = "behind";

/// What a cluster knows about a clock that it has seen corrected.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum WrongClock {
    /// It gave the times after this one, which is the present.
    Ahead(u64),
    /// It dated the jobs with these ids. The snapshots are those of the jobs that the cluster remembers.
    Behind(Range<u64>, BTreeSet<SnapshotId>),
}

impl Repository {
    /// Marks those of a cluster's `points` that were dated by a `clock` which was corrected at the true time
    /// `corrected_ms`. Returns whether any were not yet marked.
    pub async fn mark_misdated(
        &self,
        points: &RecoveryPoints,
        cluster_id: &str,
        clock: &WrongClock,
        corrected_ms: u64,
    ) -> Result<bool> {
        let side = if matches!(clock, WrongClock::Ahead(_)) { AHEAD } else { BEHIND };
        let path = |one: Stored| match &one {
            Stored::Snapshot(id) => format!("{}/{side}.{corrected_ms}.{}", self.marker_folder(&one), id.timestamp()),
            Stored::Segment(_) => format!("{}/{side}.{corrected_ms}", self.marker_folder(&one)),
        };
        let paths = points
            .of_cluster(cluster_id)
            .flat_map(|database| unmarked(database, clock, corrected_ms))
            .map(path)
            .collect();
        let write = |path: String| async move { self.put_small(&path, b"misdated\n".to_vec()).await }.boxed();
        Ok(!concurrently(paths, write).await?.is_empty())
    }

    pub(super) async fn marks(&self) -> Result<Marks> {
        let (folder, mut marks) = (self.layout.misdated(), Marks::new());
        let markers = self.list_small(&folder).await?;
        for (one, side, ms) in markers.iter().filter_map(|marker| parse(marker.path.strip_prefix(&folder)?)) {
            match side {
                AHEAD => marks.entry(one).or_default().ahead = Some(ms),
                BEHIND => marks.entry(one).or_default().behind = Some(ms),
                _ => {}
            }
        }
        Ok(marks)
    }

    /// Deletes the markers of snapshots and segments that are gone.
    pub(crate) async fn prune_marks(&self) -> Result<()> {
        for one in self.marks().await?.into_keys() {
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
    match clock {
        WrongClock::Ahead(now_ms) => {
            snapshots.retain(|one| one.start_ms > *now_ms);
            // A segment also claims the time until the next one starts.
            let (links, mut leading) =
                (bases::predecessors(database.segments.iter().map(|one| &one.segment)), BTreeSet::new());
            for (at, one) in database.segments.iter().enumerate().rev() {
                if one.last_change_ms() > *now_ms || leading.contains(&at) {
                    leading.extend(links[at].filter(|_| one.segment.head.start_ms > corrected_ms));
                    segments.extend(one.mark.ahead.is_none().then_some(one));
                }
            }
        }
        WrongClock::Behind(jobs, known) => {
            segments.extend(database.segments.iter().filter(|one| jobs.contains(&one.segment.head.job)));
            snapshots.retain(|point| {
                known.contains(&point.snapshot)
                    || segments.iter().any(|one| one.segment.head.snapshot == point.snapshot)
            });
            segments.retain(|one| one.mark.behind.is_none());
        }
    }
    let snapshots = snapshots.into_iter().map(|one| Stored::Snapshot(one.snapshot.clone()));
    snapshots.chain(segments.into_iter().map(|one| Stored::Segment(one.segment.head.id))).collect()
}
