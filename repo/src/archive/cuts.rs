//! The markers that say where segments end.
//!
//! A *cut marker* says that a copy may not have brought the end of a segment. An *end marker* names a record that the
//! repository has had. With both, and an end at 7, a missing record 8 is a gap in the archive, but a missing record 7 is damage.

use crate::format::info::to_json;
use crate::format::layout::PackPrefix;
use crate::format::record::{Link, SegmentHead};
use crate::repository::Repository;
use crate::repository::shelf::Source;
use coffer_stdx::{ErrorKind, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const MAX_MARKER_BYTES: u64 = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct Markers {
    pub(crate) cuts: BTreeSet<PackPrefix>,
    /// Segments with a record's number. A crash can leave several for one segment.
    pub(crate) ends: BTreeSet<(PackPrefix, u64)>,
}

impl Markers {
    pub(crate) fn end_of(&self, id: PackPrefix) -> Option<u64> {
        self.ends.range((id, 0)..=(id, u64::MAX)).next_back().map(|(_, number)| *number)
    }
}

/// The content of an end marker. It is read only if the segment has no readable record.
#[derive(Serialize, Deserialize)]
pub(super) struct Described {
    pub(super) segment: SegmentHead,
    pub(super) previous: Option<Link>,
}

impl Repository {
    pub(crate) async fn segment_markers(&self) -> Result<Markers> {
        let mut found = Markers::default();
        for marker in self.list_small(&self.layout.cuts()).await? {
            found.cuts.extend(marker.path.rsplit('/').next().and_then(|name| name.parse::<PackPrefix>().ok()));
            found.ends.extend(self.layout.parse_end_marker(&marker.path));
        }
        Ok(found)
    }

    /// `None` if the marker is gone or damaged.
    pub(super) async fn read_end_marker(&self, id: PackPrefix, number: u64) -> Result<Option<Described>> {
        match self.read_small(&self.layout.end_marker(id, number), MAX_MARKER_BYTES).await {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt | ErrorKind::Limit) => {
                Ok(None)
            }
            read => Ok(serde_json::from_slice(&read?).ok().filter(|found: &Described| found.segment.id == id)),
        }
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
    /// Idempotent. Does nothing if the segment has expired.
    pub(super) async fn mark_end(&self, id: PackPrefix, number: u64) -> Result<()> {
        let Some(found) = self.read_head(id, Source::Known).await? else { return self.check_there().await };
        let path = self.layout.end_marker(id, number);
        self.put_end_marker(&Described { segment: found.head, previous: found.previous }, number).await?;
        // A prune marks the segment as expired and then lists the markers, so one of the two deletes this marker.
        if self.was_pruned(id, None).await? { self.delete(path, false).await } else { Ok(()) }
    }

    /// Whether a prune has deleted the segment, or has begun to. `marked_end` is the end marker that it had when it was
    /// listed. A prune deletes that first, so a folder that has gone without it was lost.
    pub(crate) async fn was_pruned(&self, id: PackPrefix, marked_end: Option<u64>) -> Result<bool> {
        let is_pruned = self.is_expired(id).await?
            || self.entries_in(&self.layout.segment(id), false).await?.is_empty()
                && match marked_end {
                    Some(number) => !self.exists(&self.layout.end_marker(id, number)).await?,
                    None => true,
                };
        self.check_there().await.map(|()| is_pruned)
    }

    pub(crate) async fn delete_end_markers(&self, ids: &[PackPrefix]) -> Result<()> {
        let ends = self.segment_markers().await?.ends.into_iter().filter(|(id, _)| ids.contains(id));
        let paths = ends.map(|(id, number)| self.layout.end_marker(id, number)).collect();
        self.delete_all(paths).await
    }
}
