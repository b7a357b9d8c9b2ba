//! The segments of the archive as retention sees them: what each continues, and how old it is.

use super::bases;
use crate::archive::segment::Segment;
use crate::format::layout::SnapshotId;
use crate::format::record::SegmentHead;
use crate::repository::Repository;
use crate::repository::shelf::Source;
use coffer_stdx::Result;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};

/// A repository's readable segments, grouped into one archive for each database and schedule.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Archives {
    all: Vec<Vec<AgedSegment>>,
    /// For the label of each segment's snapshot, the positions in `all`.
    by_label: BTreeMap<String, BTreeSet<usize>>,
}

/// A segment within the archive of one database and schedule.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AgedSegment {
    pub(crate) segment: Segment,
    /// The position of the segment that this one continues.
    pub previous: Option<usize>,
    /// The time from its start to that of the archive's newest segment, as PRUNE counts it.
    pub age_ms: u64,
}

/// What a segment's first and last records, and earlier verifications, say about it.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct SegmentEnd {
    /// The time of its last readable change, or else of its start.
    pub last_ms: u64,
    /// Whether a restore can go through it to the next segment, as far as is known.
    pub is_intact: bool,
}

impl AgedSegment {
    /// Its description.
    pub fn head(&self) -> &SegmentHead {
        &self.segment.head
    }
}

impl Archives {
    /// The archives in which a segment starts at one of these snapshots. Each is in the order of the log.
    pub fn of<'a>(&self, snapshots: impl IntoIterator<Item = &'a SnapshotId>) -> Vec<&[AgedSegment]> {
        let found = BTreeSet::from_iter(snapshots.into_iter().filter_map(|id| self.by_label.get(id.label())).flatten());
        found.into_iter().map(|at| &self.all[*at][..]).collect()
    }

    /// The segments that start at a snapshot with this label.
    pub(crate) fn starting_at(&self, label: &str) -> Vec<Segment> {
        let segments = self.by_label.get(label).into_iter().flatten().flat_map(|at| &self.all[*at]);
        segments.filter(|one| one.head().snapshot.label() == label).map(|one| one.segment.clone()).collect()
    }
}

impl Repository {
    /// Lists the archive. It reads only the segments that this process has not read in the last few days.
    pub fn archives(&self) -> BoxFuture<'_, Result<Archives>> {
        Box::pin(async move {
            let (segments, mut found) = (self.list_segments(Source::Known).await?, Archives::default());
            for series in segments.by_schedule() {
                for segment in &series {
                    found.by_label.entry(segment.head.snapshot.label().to_owned()).or_default().insert(found.all.len());
                }
                let links = bases::predecessors(series.iter().copied()).into_iter().zip(Segment::ages(&series));
                let aged = |(segment, (previous, age_ms)): (&Segment, _)| AgedSegment {
                    segment: segment.clone(),
                    previous,
                    age_ms,
                };
                found.all.push(series.into_iter().zip(links).map(aged).collect());
            }
            // An unmounted file system would look like an empty archive.
            self.check_there().await.map(|()| found)
        })
    }

    /// Costs one listing and up to three reads for an intact segment.
    pub fn segment_end<'a>(&'a self, one: &'a AgedSegment) -> BoxFuture<'a, Result<SegmentEnd>> {
        Box::pin(async move {
            let surveyed = self.survey_segment(one.segment.clone()).await?;
            let is_suspect = self.suspect_packs.iter().any(|pack| pack.is_archived() && pack.prefix() == one.head().id);
            Ok(SegmentEnd {
                last_ms: surveyed.as_ref().map_or(one.head().start_ms, |found| found.last_change_ms()),
                is_intact: !is_suspect
                    && surveyed.is_some_and(|found| found.unreadable.is_none() && found.damage.is_none()),
            })
        })
    }
}
