//! The segments of the archive as retention sees them: what each continues, and how old it is.

use super::bases::{self, Base};
use super::model::Surveyed;
use crate::archive::segment::Segment;
use crate::format::head::CompactHead;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use crate::repository::shelf::Source;
use coffer_stdx::Result;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;

/// A repository's readable segments, grouped into one archive for each database and schedule.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Archives {
    all: Vec<Vec<AgedSegment>>,
    /// The positions of all segments in `all`, sorted by the labels of their snapshots.
    by_label: Vec<(usize, usize)>,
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
    /// The number of its records with changes; `None` while no later segment continues it, so that it may grow.
    pub fn records(&self) -> Option<u64> {
        self.segment.is_closed.then_some(self.segment.known_last)
    }

    /// Its description.
    pub fn head(&self) -> &CompactHead {
        &self.segment.head
    }
}

impl Archives {
    /// The archives in which a segment starts at one of these snapshots. Each is in the order of the log.
    pub fn of<'a>(&self, snapshots: impl IntoIterator<Item = &'a SnapshotId>) -> Vec<&[AgedSegment]> {
        let found =
            BTreeSet::from_iter(snapshots.into_iter().flat_map(|id| self.with_label(id.label())).map(|(at, _)| at));
        found.into_iter().map(|at| &self.all[*at][..]).collect()
    }

    /// The segments that start at a snapshot with this label.
    pub(crate) fn starting_at(&self, label: &str) -> Vec<Segment> {
        self.with_label(label).iter().map(|(archive, at)| self.all[*archive][*at].segment.clone()).collect()
    }

    fn label_at(&self, (archive, at): (usize, usize)) -> &str {
        self.all[archive][at].head().snapshot.label()
    }

    fn with_label(&self, label: &str) -> &[(usize, usize)] {
        let rest = &self.by_label[self.by_label.partition_point(|at| self.label_at(*at) < label)..];
        &rest[..rest.partition_point(|at| self.label_at(*at) == label)]
    }
}

impl Repository {
    /// Lists the archive. It reads only the segments that this process has not read in the last few days.
    pub fn archives(&self) -> BoxFuture<'_, Result<Archives>> {
        Box::pin(async move {
            let (segments, mut found) = (self.list_segments(Source::Known).await?, Archives::default());
            let mut by_label = Vec::with_capacity(segments.readable.len());
            for series in segments.by_schedule() {
                by_label.extend((0..series.len()).map(|at| (found.all.len(), at)));
                let links = bases::predecessors(series.iter().copied()).into_iter().zip(Segment::ages(&series));
                let aged = |(segment, (previous, age_ms)): (&Segment, _)| AgedSegment {
                    segment: segment.clone(),
                    previous,
                    age_ms,
                };
                found.all.push(series.into_iter().zip(links).map(aged).collect());
            }
            by_label.sort_by_key(|at| found.label_at(*at));
            found.by_label = by_label;
            // An unmounted file system would look like an empty archive.
            self.check_there().await.map(|()| found)
        })
    }

    /// Costs one listing and up to three reads for an intact segment.
    pub fn segment_end<'a>(&'a self, one: &'a AgedSegment) -> BoxFuture<'a, Result<SegmentEnd>> {
        Box::pin(async move {
            let surveyed = self.survey_aged(one).await?;
            let is_suspect = self.suspect_packs.iter().any(|pack| pack.is_archived() && pack.prefix() == one.head().id)
                || self.suspect_segments().contains(&one.head().id) && !self.has_all_records(one).await?;
            Ok(SegmentEnd {
                last_ms: surveyed.as_ref().map_or(one.head().start_ms, |found| found.last_change_ms()),
                is_intact: !is_suspect
                    && surveyed.is_some_and(|found| found.unreadable.is_none() && found.damage.is_none()),
            })
        })
    }

    /// The segments that lack a record, or in which damage is recorded or suspected. Lists the archive, and reads nothing.
    pub fn doubtful_segments<'a>(&'a self, archives: &'a Archives) -> BoxFuture<'a, Result<BTreeSet<PackPrefix>>> {
        Box::pin(async move {
            let all = Vec::from_iter(archives.all.iter().flatten().map(|one| &one.segment));
            let listing = self.list_archive(&all).await?;
            let incomplete =
                all.iter().filter(|one| listing.get(&one.head.id).and_then(|listed| listed.fingerprint(one)).is_none());
            let suspects = self.suspect_packs.iter().filter(|pack| pack.is_archived()).map(|pack| pack.prefix());
            Ok(incomplete.map(|one| one.head.id).chain(suspects).chain(self.suspect_segments()).collect())
        })
    }

    /// The files and DELETEs that a replay takes from the segment. For one of release 0.3.0, it is a high estimate.
    pub fn segment_items<'a>(&'a self, one: &'a AgedSegment) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            match self.known_segments(|known| known.items.get(&one.head().id).copied()).flatten() {
                _ if one.records() == Some(0) => Ok(0),
                Some(items) => Ok(items),
                None => Ok(self.survey_aged(one).await?.map_or(0, |found| found.load.items)),
            }
        })
    }

    /// Whether the records of a closed segment that [`Repository::survey_aged`] leaves out can be read too.
    async fn has_all_records(&self, one: &AgedSegment) -> Result<bool> {
        let records = self.read_records(vec![(one.head().id, one.segment.known_last)]);
        Ok(one.segment.known_last < 2
            || unless_transient(records.try_for_each(|_| std::future::ready(Ok(()))).await)?.is_ok())
    }

    async fn survey_aged(&self, one: &AgedSegment) -> Result<Option<Surveyed>> {
        let unread =
            Surveyed::unread(one.segment.clone(), self.open_segments.contains_key(&one.head().id), Base::Doubtful);
        let surveyed = self.survey_segment(unread).await?;
        if let Some(found) = surveyed.as_ref().filter(|found| one.records() > Some(0) && found.unreadable.is_none()) {
            self.known_segments(|known| known.items.insert(one.head().id, found.load.items));
        }
        Ok(surveyed)
    }
}
