//! The markers that say which segments a repository has had, and where they end.
//!
//! A *cut marker* says that a copy may not have brought the end of a segment. An *end marker* names a record that the
//! repository has had. With both, and an end at 7, a missing record 8 is a gap in the archive, but a missing record 7 is damage.
//! A *promise marker* names a segment that has been stored and not pruned, so that the loss of its folder is damage.

use crate::format::info::to_json;
use crate::format::layout::PackPrefix;
use crate::format::record::{Link, Record, SegmentHead};
use crate::format::side;
use crate::repository::Repository;
use crate::repository::shelf::Source;
use coffer_stdx::Result;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct Markers {
    pub(crate) cuts: BTreeSet<PackPrefix>,
    /// Segments with a record's number. A crash can leave several for one segment.
    pub(crate) ends: BTreeSet<(PackPrefix, u64)>,
    /// `None` if they were not listed.
    pub(crate) promised: Option<BTreeSet<PackPrefix>>,
}

impl Markers {
    pub(crate) fn retain(&mut self, stays: impl Fn(&PackPrefix) -> bool) {
        self.cuts.retain(&stays);
        self.ends.retain(|(id, _)| stays(id));
        self.promised.iter_mut().for_each(|all| all.retain(&stays));
    }

    pub(crate) fn end_of(&self, id: PackPrefix) -> Option<u64> {
        self.ends.range((id, 0)..=(id, u64::MAX)).next_back().map(|(_, number)| *number)
    }
}

/// The content of an end marker or a promise marker. It is read only if the segment's first record is unreadable.
#[derive(Serialize, Deserialize)]
pub(super) struct Described {
    pub(super) segment: SegmentHead,
    pub(super) previous: Option<Link>,
}

impl Repository {
    /// Lists the cut markers and end markers.
    pub(crate) async fn segment_markers(&self) -> Result<Markers> {
        let mut found = Markers::default();
        for marker in self.list_small(&self.layout.cuts()).await? {
            found.cuts.extend(marker.path.rsplit('/').next().and_then(|name| name.parse::<PackPrefix>().ok()));
            found.ends.extend(self.layout.parse_end_marker(&marker.path));
        }
        Ok(found)
    }

    pub(super) async fn promise_markers(&self) -> Result<BTreeSet<PackPrefix>> {
        Ok(self.ids_in(&self.layout.promised()).await?.0)
    }

    /// The path of each end marker and promise marker, with its segment.
    pub(crate) fn marker_paths(
        &self,
        markers: &Markers,
        of: impl Fn(&PackPrefix) -> bool,
    ) -> Vec<(PackPrefix, String)> {
        let ends = markers
            .ends
            .iter()
            .filter(|(id, _)| of(id))
            .map(|(id, number)| (*id, self.layout.end_marker(*id, *number)));
        ends.chain(
            markers.promised.iter().flatten().filter(|id| of(id)).map(|id| (*id, self.layout.promise_marker(*id))),
        )
        .collect()
    }

    /// Call this after the record is written. If a crash comes between the two, the next prune writes the marker.
    pub(crate) async fn mark_if_first(&self, record: &Record) -> Result<()> {
        if record.number > 0 {
            return Ok(());
        }
        let content = Described { segment: record.segment.clone(), previous: record.previous };
        self.put_small(&self.layout.promise_marker(record.segment.id), to_json(&content)?).await
    }

    /// `None` if the marker is gone or damaged.
    pub(super) async fn read_marker(&self, id: PackPrefix, path: String) -> Result<Option<Described>> {
        let Some(bytes) = self.read_side(side::SEGMENT_MARKER, &path).await? else { return Ok(None) };
        Ok(serde_json::from_slice(&bytes?).ok().filter(|found: &Described| found.segment.id == id))
    }

    pub(super) async fn put_end_marker(&self, content: &Described, number: u64) -> Result<()> {
        self.put_small(&self.layout.end_marker(content.segment.id, number), to_json(content)?).await
    }

    pub(crate) async fn mark_cut(&self, id: PackPrefix) -> Result<()> {
        self.mark_cut_after(id, self.record_numbers(id).await?.pop_last()).await
    }

    /// Like [`Repository::mark_cut`], for a caller that knows which record has `arrived`.
    pub(crate) async fn mark_cut_after(&self, id: PackPrefix, arrived: Option<u64>) -> Result<()> {
        if let Some(number) = arrived {
            self.mark_end(id, number).await?;
        }
        self.put_small(&self.layout.cut_marker(id), b"cut\n".to_vec()).await
    }

    /// Records that a segment has had the record `number`, so that its loss is damage even if no later segment names it.
    pub(super) async fn mark_end(&self, id: PackPrefix, number: u64) -> Result<()> {
        self.describe_at(id, self.layout.end_marker(id, number)).await
    }

    /// Writes a marker that describes the segment. Idempotent. Does nothing if the segment has expired.
    pub(super) async fn describe_at(&self, id: PackPrefix, path: String) -> Result<()> {
        let Some(found) = self.read_head(id, Source::Known).await? else { return self.check_there().await };
        self.put_small(&path, to_json(&Described { segment: found.head.expanded(), previous: found.previous() })?)
            .await?;
        // A prune marks the segment as expired and then deletes its markers, so one of the two deletes this marker.
        if self.is_gone(id, Vec::new()).await? { self.delete(path, false).await } else { Ok(()) }
    }

    /// Whether a prune has deleted the segment, or has begun to. `marked_end` is the end marker that it had when it was
    /// listed. A prune deletes the markers first, so a folder that has gone without them was lost.
    pub(crate) async fn was_pruned(&self, id: PackPrefix, marked_end: Option<u64>) -> Result<bool> {
        let end = marked_end.map(|number| self.layout.end_marker(id, number));
        self.is_gone(id, end.into_iter().chain([self.layout.promise_marker(id)]).collect()).await
    }

    /// Whether the segment has expired, or both its folder and all of `markers` are absent.
    pub(crate) async fn is_gone(&self, id: PackPrefix, markers: Vec<String>) -> Result<bool> {
        let is_expired = self.is_expired(id).await?;
        let mut is_absent = !is_expired && self.entries_in(&self.layout.segment(id), false).await?.is_empty();
        for marker in &markers {
            is_absent = is_absent && !self.exists(marker).await?;
        }
        self.check_there().await.map(|()| is_expired || is_absent)
    }

    /// Deletes the end markers and promise markers of these segments.
    pub(crate) async fn delete_markers(&self, ids: &[PackPrefix]) -> Result<()> {
        let markers = Markers { promised: Some(ids.iter().copied().collect()), ..self.segment_markers().await? };
        let paths = self.marker_paths(&markers, |id| ids.contains(id)).into_iter().map(|(_, path)| path).collect();
        self.delete_all(paths).await
    }
}
