//! The periods to which each database can be restored, judged from listings and earlier verifications.

use super::segment::{Segment, unless_outage};
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::record::SegmentHead;
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use crate::summary::Listed;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};

/// A period without gaps that begins with an intact snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestorableRange {
    /// The range begins at this segment's start.
    pub first: SegmentHead,
    /// The segment in which the range ends.
    pub last: SegmentHead,
    /// The time of the last change.
    pub until_ms: u64,
    /// The damage that ends the range, if any does.
    pub damage: Option<String>,
}

impl Repository {
    /// The ranges of all databases, oldest first. `all` lists the repository.
    pub async fn restorable_ranges(&self, all: &[Listed]) -> Result<Vec<RestorableRange>> {
        let intact = all.iter().filter(|one| one.health.damage().is_none());
        let bases: BTreeSet<&SnapshotId> = intact.filter_map(|one| Some(&one.summary.as_ref()?.id)).collect();
        let segments = self.segments().await?.readable;
        let own = concurrently(segments.clone(), |segment| self.range_of(segment).boxed()).await?;
        self.check_there().await?;
        let mut by_last: BTreeMap<PackPrefix, RestorableRange> = BTreeMap::new();
        for (segment, range) in segments.iter().zip(own) {
            let is_whole = |id: &PackPrefix| by_last.get(id).is_some_and(|range| range.damage.is_none());
            let earlier = segment.previous.map(|link| link.segment).filter(is_whole).and_then(|id| by_last.remove(&id));
            let own_base = || bases.contains(&segment.head.snapshot).then(|| segment.head.clone());
            if let Some(first) = earlier.map(|earlier| earlier.first).or_else(own_base) {
                by_last.insert(segment.head.id, RestorableRange { first, ..range });
            }
        }
        let mut ranges: Vec<_> = by_last.into_values().collect();
        ranges.sort_by_key(|range| range.first.start_ms);
        Ok(ranges)
    }

    async fn range_of(&self, segment: Segment) -> Result<RestorableRange> {
        let (id, head) = (segment.head.id, segment.head);
        let numbers = self.record_numbers(id).await?;
        let mut intact = numbers.iter().zip(0..).take_while(|(found, wanted)| *found == wanted).count() as u64;
        let is_short = intact <= numbers.last().copied().unwrap_or(0).max(segment.known_last);
        let mut damage = is_short.then(|| format!("'{}' is missing", self.layout.record(id, intact)));
        if let Some(known) = self.segment_damage(id).await?.filter(|known| known.record < intact) {
            (intact, damage) = (known.record, Some(known.problem));
        }
        let mut until_ms = head.start_ms;
        // The next segment continues a whole, closed one, so its end is not needed.
        for number in (0..if segment.is_closed && damage.is_none() { 0 } else { intact }).rev() {
            match unless_outage(self.read_record(id, number).await)? {
                Ok((record, _)) => {
                    until_ms = record.until_ms();
                    break;
                }
                Err(error) => damage = Some(error.to_string()),
            }
        }
        Ok(RestorableRange { first: head.clone(), last: head, until_ms, damage })
    }
}
