//! Deletes the expired segments of the archive. A marker comes first, so that the next PRUNE finishes after a crash and
//! no verification takes the remains for damage.

use super::report::{Reason, Tally};
use crate::archive::segment::{Segment, Segments};
use crate::delete::collector::Scan;
use crate::format::layout::{ObjectKind, PackPrefix};
use crate::points::{Base, expired};
use crate::repository::Repository;
use coffer_stdx::{ErrorKind, Result};

impl Repository {
    /// The segments to delete. `scan` must be newer than `segments`, so that it shows the backup of each.
    pub(super) async fn expired_segments(&self, segments: &Segments, scan: &Scan) -> Result<Vec<PackPrefix>> {
        let leases = || scan.leases.iter().filter(|found| !found.has_ended);
        if !scan.strays.is_empty() || leases().any(|found| found.content.is_err()) {
            return Ok(Vec::new());
        }
        let mut found = Vec::new();
        for id in &segments.unreadable {
            found.extend(self.is_expired(*id).await?.then_some(*id));
        }
        if segments.readable.is_empty() {
            return Ok(found);
        }
        let (health, holds) = (self.health().await?, self.holds().await?);
        let leases = || leases().filter_map(|found| found.content.as_ref().ok());
        let base = |segment: &Segment| {
            let id = &segment.head.snapshot;
            let has =
                |kind| scan.snapshots.get(id).is_some_and(|objects| objects.keys().any(|object| object.kind == kind));
            let is_damaged = health.snapshots.get(id).is_some_and(|known| known.damage().is_some())
                || self.suspect_labels.contains_key(id.label());
            let is_written = leases().any(|lease| lease.writes.as_ref().is_some_and(|new| new.snapshot == *id));
            let is_open = self.open_segments.iter().any(|(head, _)| head.id == segment.head.id);
            match (has(ObjectKind::Info), has(ObjectKind::Drop)) {
                _ if leases().any(|lease| lease.reads.contains(id)) => Base::Leased,
                (true, false) if !is_damaged && holds.contains(id) => Base::Held,
                (true, false) if !is_damaged => Base::Intact,
                _ if is_written || is_open => Base::Doubtful,
                (false, true) => Base::Absent,
                _ if scan.snapshots.contains_key(id) => Base::Doubtful,
                _ => Base::Absent,
            }
        };
        found.extend(expired(segments, base));
        // An unmounted file system lists no snapshots.
        self.check_there().await.map(|()| found)
    }

    /// Deletes a segment unless it is locked. `clock` caches the store's time.
    pub(super) async fn prune_segment(
        &self,
        id: PackPrefix,
        dry_run: bool,
        clock: &mut Option<u64>,
        tally: &mut Tally,
    ) -> Result<()> {
        let folder = self.layout.segment(id);
        // The last record is locked at least as long as the rest.
        let last = self.record_numbers(id).await?.pop_last().unwrap_or(0);
        let lock = self.lock_on(&self.layout.record(id, last), clock).await?;
        for object in self.list_small(&folder).await? {
            tally.add(folder.clone(), lock.clone().map_or(Reason::Unreferenced, Reason::Locked), object.bytes);
        }
        if dry_run || lock.is_some() {
            return Ok(());
        }
        match self.put_small(&self.layout.segment_expiry(id), b"expired\n".to_vec()).await {
            Err(error) if error.kind() == ErrorKind::NoSpace => {}
            marked => marked?,
        }
        for path in [self.layout.segment_packs(id), self.layout.records(id), self.layout.segment_renames(id), folder] {
            self.delete(path, true).await?;
        }
        self.delete(self.layout.cut_marker(id), false).await
    }
}
