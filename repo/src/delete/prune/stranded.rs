//! Reports the segments that stay although no snapshot leads to them. SHOW ARCHIVE has no range for them, so an operator who
//! must erase rows learns of them only here.

use super::report::{Reason, Tally};
use crate::archive::segment::{Segment, Segments};
use crate::delete::collector::Scan;
use crate::format::layout::{ObjectKind, PackPrefix};
use crate::repository::Repository;
use crate::repository::objects::{concurrently_small, unless_transient};
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::BTreeSet;

/// Segments whose listings are in memory together.
const LISTED_AT_ONCE: usize = 16;

impl Repository {
    /// Counts the objects of the stranded segments, and returns a problem for each one that cannot be listed.
    pub(super) async fn tally_stranded(
        &self,
        segments: &Segments,
        expired: &BTreeSet<&PackPrefix>,
        scan: &Scan,
        tally: &mut Tally,
    ) -> Result<Vec<String>> {
        let live_leases = || scan.leases.iter().filter(|lease| lease.remaining_ms > 0);
        // The collector reports these as problems. Nothing expires while they last, so ever more segments would be listed.
        if !scan.strays.is_empty() || live_leases().any(|lease| lease.content.is_err()) {
            return Ok(Vec::new());
        }
        let has_snapshot = |segment: &Segment| {
            let id = &segment.head.snapshot;
            scan.snapshots.get(id).is_some_and(|objects| objects.keys().any(|object| object.kind == ObjectKind::Info))
                || live_leases().any(|lease| lease.writes(id))
        };
        let (reachable, mut problems) = (segments.reachable(has_snapshot), Vec::new());
        let stranded =
            Vec::from_iter(segments.ids().into_iter().filter(|id| !reachable.contains(id) && !expired.contains(id)));
        let list = |id: PackPrefix| {
            async move { Ok((id, unless_transient(self.entries_in(&self.layout.segment(id), true).await)?)) }.boxed()
        };
        for some in stranded.chunks(LISTED_AT_ONCE) {
            for (id, listed) in concurrently_small(some.to_vec(), list).await? {
                let folder = self.layout.segment(id);
                let reason = if self.open_segments.contains_key(&id) { Reason::Open } else { Reason::Stranded };
                match listed {
                    Ok(entries) => _ = self.tally_segment(id, entries, &reason, tally),
                    Err(error) => problems.push(format!("Cannot list '{folder}', so it is kept: {error}")),
                }
            }
        }
        Ok(problems)
    }
}
