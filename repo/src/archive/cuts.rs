//! Cut markers, which say that a copy may not have brought the end of a segment.
//!
//! A marker names the last record that is known to have arrived. With `cut after 7`, a missing record 8 is a gap in the
//! archive, but a missing record 7 is damage.

use crate::format::layout::PackPrefix;
use crate::repository::Repository;
use coffer_stdx::{ErrorKind, Result};
use std::collections::BTreeSet;

const MAX_MARKER_BYTES: u64 = 4_096;
const WITH_POSITION: &str = "cut after ";

impl Repository {
    /// The segments that have a marker.
    pub(crate) async fn cut_segments(&self) -> Result<BTreeSet<PackPrefix>> {
        let markers = self.list_small(&self.layout.cuts()).await?;
        Ok(markers.iter().filter_map(|marker| marker.path.rsplit('/').next()?.parse().ok()).collect())
    }

    /// The record that the segment's marker names. Markers of release 0.3.0 name none.
    pub(super) async fn cut_position(&self, id: PackPrefix) -> Result<Option<u64>> {
        let bytes = match self.read_small(&self.layout.cut_marker(id), MAX_MARKER_BYTES).await {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt | ErrorKind::Limit) => {
                return Ok(None);
            }
            read => read?,
        };
        Ok(String::from_utf8_lossy(&bytes).trim().strip_prefix(WITH_POSITION).and_then(|number| number.parse().ok()))
    }

    /// Writes the segment's marker. Its position never moves back, so that lost records remain damage.
    pub(crate) async fn mark_cut(&self, id: PackPrefix) -> Result<()> {
        self.mark_cut_after(id, self.record_numbers(id).await?.pop_last()).await
    }

    /// Like [`Repository::mark_cut`], for a caller that knows which record has `arrived`.
    pub(crate) async fn mark_cut_after(&self, id: PackPrefix, arrived: Option<u64>) -> Result<()> {
        let position = arrived.max(self.cut_position(id).await?);
        let text = position.map_or_else(|| "cut\n".to_owned(), |number| format!("{WITH_POSITION}{number}\n"));
        self.put_small(&self.layout.cut_marker(id), text.into()).await
    }

    /// Updates the markers of the segments that have gained records, by a copy or by hand. Storage that refuses
    /// writes keeps the old markers.
    pub(crate) async fn advance_cuts(&self) -> Result<()> {
        for id in self.cut_segments().await? {
            if self.record_numbers(id).await?.pop_last() > self.cut_position(id).await?
                && let Err(error) = self.mark_cut(id).await
            {
                tracing::warn!(segment = %id, %error, "cannot record how much of a segment has been copied");
            }
        }
        Ok(())
    }
}
