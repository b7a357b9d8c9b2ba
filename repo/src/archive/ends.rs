//! Keeps the end markers up to date for the segments whose last record nothing else names.

use super::segment::{Segment, Segments};
use crate::format::layout::PackPrefix;
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use coffer_stdx::Result;
use futures::FutureExt;

impl Repository {
    /// The segments that are cut, and those that no later one continues and this cluster is not writing.
    pub(crate) fn loose_ends(&self, segments: &Segments) -> Vec<Segment> {
        let is_open = |one: &Segment| self.open_segments.iter().any(|(head, _)| head.id == one.head.id);
        let is_loose = |one: &&Segment| segments.markers.cuts.contains(&one.head.id) || !one.is_closed && !is_open(one);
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

    pub(crate) async fn advance_all_ends(&self) -> Result<()> {
        self.advance_ends(self.loose_ends(&self.cached_segments().await?)).await
    }

    /// Records where a segment ends that this cluster no longer writes, and that has had at least the record `number`.
    pub async fn mark_ended(&self, segment: PackPrefix, number: u64) -> Result<()> {
        self.mark_end(segment, self.record_numbers(segment).await?.pop_last().unwrap_or(0).max(number)).await
    }
}
