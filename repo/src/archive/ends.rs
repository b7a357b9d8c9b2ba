//! Keeps the end markers up to date for the segments whose last record nothing else names, and finds the segments
//! that are absent from the middle of an archive.

use super::cuts::Described;
use super::segment::{Segment, Segments};
use crate::format::head::CompactHead;
use crate::format::layout::PackPrefix;
use crate::format::record::SegmentHead;
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use crate::repository::shelf::Source;
use coffer_stdx::Result;
use futures::FutureExt;

/// Maximum promise markers that one prune adds, newest first. Release 0.3.0 wrote none.
const MAX_ADDED_MARKERS: usize = 1_024;

/// An absent segment without a marker, whose age does not explain that. It may have gone with a snapshot, or never have
/// been copied here.
pub(crate) struct Hole<'a> {
    pub(crate) id: PackPrefix,
    pub(crate) before: &'a CompactHead,
    pub(crate) after: &'a CompactHead,
}

impl Repository {
    fn is_open(&self, one: &Segment) -> bool {
        self.open_segments.contains_key(&one.head.id)
    }

    pub(crate) fn holes<'a>(&self, segments: &'a Segments) -> Vec<Hole<'a>> {
        let (ids, mut found) = (segments.ids(), Vec::new());
        for series in segments.by_schedule() {
            for (at, is_kept) in Segment::are_within_retention(&series).into_iter().enumerate().skip(1) {
                let (before, after) = (series[at - 1], series[at]);
                let Some(link) = after.previous().filter(|link| is_kept && !ids.contains(&link.segment)) else {
                    continue;
                };
                found.push(Hole { id: link.segment, before: &before.head, after: &after.head });
            }
        }
        found
    }

    /// The segments that are cut, and those that no later one continues and this cluster is not writing.
    pub(crate) fn loose_ends(&self, segments: &Segments) -> Vec<Segment> {
        let is_loose =
            |one: &&Segment| segments.markers.cuts.contains(&one.head.id) || !one.is_closed && !self.is_open(one);
        segments.readable.iter().filter(is_loose).cloned().collect()
    }

    /// Moves each segment's end marker to its last record, but never back. Storage that refuses writes keeps the old marker.
    pub(crate) async fn advance_ends(&self, segments: Vec<Segment>) -> Result<()> {
        let advance = |Segment { head, marked_end, .. }| {
            async move {
                let last = self.record_numbers(head.id).await?.pop_last();
                let Some(last) = last.filter(|last| Some(*last) > marked_end) else { return Ok(()) };
                let outdated = Vec::from_iter(marked_end.map(|number| self.layout.end_marker(head.id, number)));
                let moving = async {
                    self.mark_end(head.id, last).await?;
                    self.delete_all(outdated).await
                };
                if let Err(error) = moving.await {
                    tracing::warn!(segment = %head.id, %error, "cannot record where a segment ends");
                }
                Ok(())
            }
            .boxed()
        };
        concurrently(segments, advance).await.map(drop)
    }

    /// Writes the promise markers that are missing. A prune goes on without them, because the storage may be full.
    pub(crate) async fn add_promise_markers(&self, segments: &Segments) {
        let unmarked = segments
            .readable
            .iter()
            .rev()
            .map(|one| one.head.id)
            .filter(|id| segments.markers.promised.as_ref().is_some_and(|all| !all.contains(id)))
            .take(MAX_ADDED_MARKERS)
            .collect();
        if let Err(error) =
            concurrently(unmarked, |id| self.describe_at(id, self.layout.promise_marker(id)).boxed()).await
        {
            tracing::warn!(%error, "cannot record which segments the archive has");
        }
    }

    pub(crate) async fn advance_all_ends(&self) -> Result<()> {
        self.advance_ends(self.loose_ends(&self.cached_segments().await?)).await
    }

    /// Records where a segment ends that this cluster no longer writes, and that has had at least the record `number`.
    pub async fn mark_ended(&self, head: &SegmentHead, number: u64) -> Result<()> {
        let last = self.record_numbers(head.id).await?.pop_last();
        if last.is_some() && self.read_head(head.id, Source::Known).await?.is_some() {
            return self.mark_end(head.id, last.unwrap_or(0).max(number)).await;
        }
        // It was lost while it was being written, unless it has gone with its snapshot.
        if self.has_info(&head.snapshot).await? && !self.is_expired(head.id).await? {
            self.put_end_marker(&Described { segment: head.clone(), previous: None }, number).await?;
        }
        self.check_there().await
    }
}
