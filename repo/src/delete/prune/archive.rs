//! Deletes the expired segments of the archive. A marker comes first, so that the next PRUNE finishes after a crash and
//! no verification takes the remains for damage.

use super::report::{Reason, Tally};
use crate::archive::segment::{Segment, Segments};
use crate::delete::collector::Scan;
use crate::format::layout::Layout;
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId};
use crate::format::stray::is_litter;
use crate::points::{Base, confirmed_expiry};
use crate::repository::Repository;
use crate::repository::advice::PruneAdvice;
use crate::repository::objects::{Packs, concurrently, concurrently_small, unless_transient};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::Entry;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream, try_join};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Segments that are deleted together. The paths of their objects are in memory, up to some 40,000 for each.
const SEGMENTS_AT_ONCE: usize = 16;
/// The same for segments with at most [`SHORT_RECORDS`] records.
const SHORT_AT_ONCE: usize = 256;
const SHORT_RECORDS: u64 = 1_000;
/// Snapshots whose metadata is in memory together.
const CHECKED_AT_ONCE: usize = 8;
/// A copy writes a cut marker before the segment, so a younger one stays without its segment.
const CUT_MARKER_GRACE_MS: u64 = 7 * 86_400_000;
/// Another cluster's newest segment stays this long after its last record, even if no snapshot leads to it. That cluster
/// would go on writing it, and the deleted records would count as damage.
const FOREIGN_GRACE_MS: u64 = 7 * 86_400_000;
/// Added to the period that another cluster's schedule promises. That cluster may be expiring snapshots by an earlier run, or
/// may doubt a jump of its clock by up to this much.
const FOREIGN_MARGIN_MS: u64 = 8 * 86_400_000;

/// What reading a snapshot that should replace earlier segments has shown.
enum Successor {
    /// It restores. With a text, one of the two copies of a manifest is lost.
    Complete(Option<String>),
    /// It is damaged, or the storage refuses to deliver it.
    Failed(Error),
    Dropped,
}

#[derive(Default)]
pub(super) struct Expired {
    pub(super) segments: Vec<PackPrefix>,
    /// One for each failed check of a snapshot, which keeps the segments before it.
    pub(super) problems: Vec<String>,
}

pub(super) struct ListedSegment {
    pub(super) id: PackPrefix,
    objects: Vec<String>,
}

/// Splits the `expired` segments into the groups that are deleted together, and keeps their order.
pub(super) fn batches(all: &Segments, expired: &[PackPrefix]) -> Vec<Vec<PackPrefix>> {
    let short = all.readable.iter().filter(|one| one.is_closed && one.known_last < SHORT_RECORDS);
    let short = BTreeSet::from_iter(short.map(|one| one.head.id));
    let size =
        |some: &[PackPrefix]| if some.iter().all(|id| short.contains(id)) { SHORT_AT_ONCE } else { SEGMENTS_AT_ONCE };
    expired.chunks(SHORT_AT_ONCE).flat_map(|some| some.chunks(size(some))).map(<[_]>::to_vec).collect()
}

impl Repository {
    /// Lets prunes through this handle consult `advice`.
    pub fn with_prune_advice(mut self, advice: Arc<dyn PruneAdvice>) -> Repository {
        self.prune_advice = Some(advice);
        self
    }

    pub(super) fn with_promises(&self, mut segments: Segments) -> Segments {
        for head in segments.newest_heads() {
            if let Some(promised_ms) = self.prune_advice.as_ref().and_then(|advice| advice.promised_ms(head)) {
                (head.retention_ms, head.is_promised) = (head.retention_ms.max(promised_ms), true);
            } else if head.is_promised {
                head.retention_ms = head.retention_ms.saturating_add(FOREIGN_MARGIN_MS);
            }
        }
        segments
    }

    /// The segments to delete. `scan` must be newer than `segments`, so that it shows the backup of each.
    pub(super) async fn expired_segments(&self, segments: &Segments, scan: &Scan, packs: &Packs) -> Result<Expired> {
        let leases = || scan.leases.iter().filter(|found| !found.has_ended);
        if !scan.strays.is_empty() || leases().any(|found| found.content.is_err()) {
            return Ok(Expired::default());
        }
        let mut found = Expired::default();
        for id in &segments.unreadable {
            found.segments.extend(self.is_expired(*id).await?.then_some(*id));
        }
        if segments.readable.is_empty() {
            return Ok(found);
        }
        let (health, holds) = (self.health().await?, self.holds().await?);
        let leases = || leases().filter_map(|found| found.content.as_ref().ok());
        let base = |segment: &Segment, unreadable: &BTreeSet<SnapshotId>| {
            let id = &segment.head.snapshot;
            let has =
                |kind| scan.snapshots.get(id).is_some_and(|objects| objects.keys().any(|object| object.kind == kind));
            let is_damaged = health.snapshots.get(id).is_some_and(|known| known.damage().is_some())
                || self.suspect_labels.contains_key(id.label())
                || unreadable.contains(id);
            let is_written = leases().any(|lease| lease.writes.as_ref().is_some_and(|new| new.snapshot == *id));
            let readers = || leases().filter(|lease| lease.reads.contains(id));
            let is_leased = readers().any(|lease| !lease.is_of_attachment());
            let is_lingering = self.prune_advice.as_ref().is_some_and(|advice| advice.is_lingering(id));
            let is_open = self.open_segments.contains_key(&segment.head.id);
            match (has(ObjectKind::Info), has(ObjectKind::Drop)) {
                (true, false) if is_leased && !is_damaged => Base::LeasedIntact,
                _ if is_leased => Base::Leased,
                (true, false) if !is_damaged && holds.contains(id) => Base::Held,
                _ if readers().next().is_some() && is_lingering => Base::Lingering,
                _ if readers().next().is_some() => Base::Doubtful,
                (true, false) if !is_damaged && is_lingering => Base::LastVerified,
                (true, false) if !is_damaged => Base::Intact,
                _ if is_written || is_open => Base::Doubtful,
                (false, true) => Base::Absent,
                _ if scan.snapshots.contains_key(id) => Base::Doubtful,
                _ => Base::Absent,
            }
        };
        let (mut confirmed, mut unreadable) = (BTreeSet::new(), BTreeSet::new());
        loop {
            let expiry = confirmed_expiry(segments, |segment| base(segment, &unreadable), &confirmed);
            if expiry.awaited.is_empty() {
                found.segments.extend(expiry.expired);
                // An unmounted file system lists no snapshots.
                return self.check_there().await.map(|()| found);
            }
            let check = |id: SnapshotId| async move { Ok((self.successor(&id, scan, packs).await?, id)) }.boxed();
            let checks = Vec::from_iter(expiry.awaited.into_iter().map(check));
            let checked: Result<Vec<_>> = stream::iter(checks).buffered(CHECKED_AT_ONCE).boxed().try_collect().await;
            for (successor, id) in checked? {
                if let Successor::Failed(error) = &successor {
                    found.problems.push(format!(
                        "Cannot expire the archived changes before snapshot {id}, because its check failed: {error}. If a \
                         pack is damaged, use REPAIR SNAPSHOT; for other files, COPY SNAPSHOT and VERIFY; or drop it"
                    ));
                }
                if let Successor::Complete(Some(warning)) = &successor {
                    found.problems.push(format!("Snapshot {id} restores, but {warning}; use REPAIR SNAPSHOT"));
                }
                if matches!(successor, Successor::Complete(_)) { &mut confirmed } else { &mut unreadable }.insert(id);
            }
        }
    }

    async fn successor(&self, id: &SnapshotId, scan: &Scan, packs: &Packs) -> Result<Successor> {
        Ok(match unless_transient(self.check_restorable(id, scan, packs).await)? {
            Ok(warning) => Successor::Complete(warning),
            Err(error) if self.has_info(id).await? => Successor::Failed(error),
            Err(_) => Successor::Dropped,
        })
    }

    /// Reads all metadata of a snapshot from the storage, and checks the sizes of its packs, but not their content.
    async fn check_restorable(&self, id: &SnapshotId, scan: &Scan, packs: &Packs) -> Result<Option<String>> {
        let objects = scan.snapshots.get(id).into_iter().flat_map(|objects| objects.keys());
        let infos = Vec::from_iter(objects.filter(|object| object.kind == ObjectKind::Info));
        let [info] = infos[..] else { return Err(Error::corrupt("it has more than one info file")) };
        let info = self.read_listed(id, info).await?.info;
        let (_, references) = try_join!(self.read_meta(&info).map_ok(drop), self.references_in(&info))?;
        // `packs` may be older than the snapshot.
        let doubtful = references.missing(packs);
        let relisted = self.packs_of(&doubtful.iter().map(PackId::prefix).collect()).await?;
        let lost = &doubtful & &references.missing(&relisted);
        let describe = |pack: &PackId| format!("'{}' is missing or truncated", self.layout.pack(pack));
        // The manifests have just been read, so one copy of each is intact.
        match lost.iter().find(|pack| !references.packs[*pack].is_metadata) {
            Some(pack) => Err(Error::corrupt(describe(pack))),
            None => Ok(lost.first().map(describe)),
        }
    }

    /// The segments that another cluster may still be writing.
    pub(super) fn foreign_ends(&self, segments: &Segments) -> BTreeSet<PackPrefix> {
        let is_foreign = |one: &Segment| self.prune_advice.as_ref().is_some_and(|advice| advice.is_foreign(&one.head));
        let newest = segments.by_schedule().filter_map(|mut series| series.pop());
        newest.filter(|one| !one.is_closed && is_foreign(one)).map(|one| one.head.id).collect()
    }

    /// Whether the segment has a record within [`FOREIGN_GRACE_MS`], and no prune has begun to delete it.
    fn has_recent_record(&self, id: PackPrefix, entries: &[Entry], now_ms: u64) -> bool {
        let is_recent = |entry: &Entry| matches!(entry, Entry::Object(object) if now_ms.saturating_sub(object.modified_ms) < FOREIGN_GRACE_MS);
        let marker = self.layout.segment_expiry(id);
        entries.iter().all(|entry| entry.path() != marker)
            && entries.iter().any(|entry| is_recent(entry) && self.layout.parse_record(id, entry.path()).is_some())
    }

    /// Counts the objects of expired segments, and returns the segments that are neither locked nor possibly being written.
    /// `clock` caches the store's time.
    pub(super) async fn tally_segments(
        &self,
        ids: &[PackPrefix],
        foreign_ends: &BTreeSet<PackPrefix>,
        clock: &mut Option<u64>,
        tally: &mut Tally,
    ) -> Result<Vec<ListedSegment>> {
        let list =
            |id: PackPrefix| async move { Ok((id, self.entries_in(&self.layout.segment(id), true).await?)) }.boxed();
        let listed = concurrently_small(ids.to_vec(), list).await?;
        // The last record is locked at least as long as the rest.
        let last_record = |(id, entries): &(PackPrefix, Vec<Entry>)| {
            let last = entries.iter().filter_map(|entry| self.layout.parse_record(*id, entry.path())).max();
            vec![self.layout.record(*id, last.unwrap_or(0))]
        };
        let locks = self.locks_on(listed.iter().map(last_record).collect(), clock).await?;
        let mut deletable = Vec::new();
        for ((id, entries), lock) in listed.into_iter().zip(locks) {
            let may_be_open =
                foreign_ends.contains(&id) && self.has_recent_record(id, &entries, self.store_time(clock).await?);
            let kept_for = lock.map(Reason::Locked).or(may_be_open.then_some(Reason::MayBeOpen));
            let objects = self.tally_segment(id, entries, kept_for.as_ref().unwrap_or(&Reason::Unreferenced), tally);
            deletable.extend(kept_for.is_none().then_some(ListedSegment { id, objects }));
        }
        Ok(deletable)
    }

    /// Counts the objects in a segment's listing, and returns their paths.
    pub(super) fn tally_segment(
        &self,
        id: PackPrefix,
        entries: Vec<Entry>,
        reason: &Reason,
        tally: &mut Tally,
    ) -> Vec<String> {
        let mut paths = Vec::new();
        for entry in entries {
            let Entry::Object(object) = entry else { continue };
            if !is_litter(self.layout.below_root(&object.path)) {
                tally.add(self.layout.segment(id), reason.clone(), object.bytes);
            }
            paths.push(object.path);
        }
        paths
    }

    pub(super) async fn delete_segments(&self, segments: Vec<ListedSegment>, has_renames: bool) -> Result<()> {
        let (layout, ids) = (&self.layout, Vec::from_iter(segments.iter().map(|segment| segment.id)));
        concurrently_small(ids.clone(), |id| self.mark_expired(id).boxed()).await?;
        self.delete_markers(&ids).await?;
        let delete_folders = |folder: fn(&Layout, PackPrefix) -> String| {
            concurrently(ids.clone(), move |id| self.delete(folder(layout, id), true).boxed())
        };
        let markers = Vec::from_iter(ids.iter().map(|id| layout.segment_expiry(*id)));
        let mut last = Vec::from_iter(ids.iter().map(|id| layout.cut_marker(*id)));
        if self.deletes_in_bulk() {
            let is_marker = BTreeSet::from_iter(&markers);
            let objects =
                segments.into_iter().flat_map(|segment| segment.objects).filter(|path| !is_marker.contains(path));
            let (packs, records): (Vec<_>, Vec<_>) = objects.partition(|path| layout.parse_pack(path).is_some());
            self.delete_all(packs).await?;
            self.delete_all(records).await?;
            last.extend(markers);
        } else {
            delete_folders(Layout::segment_packs).await?;
            delete_folders(Layout::records).await?;
        }
        if has_renames {
            delete_folders(Layout::segment_renames).await?;
        }
        if !self.deletes_in_bulk() {
            delete_folders(Layout::segment).await?;
        }
        self.delete_all(last).await
    }

    /// Deletes the markers of segments that never arrived or have expired, and writes the markers that are missing.
    /// `segments` are those that stay. `clock` caches the store's time.
    pub(super) async fn prune_markers(&self, segments: &Segments, clock: &mut Option<u64>) -> Result<()> {
        let (ids, markers) = (segments.ids(), &segments.markers);
        let if_orphaned = |(id, path): (PackPrefix, String)| {
            async move { Ok(self.is_gone(id, Vec::new()).await?.then_some(path)) }.boxed()
        };
        let orphaned = concurrently(self.marker_paths(markers, |id| !ids.contains(id)), if_orphaned).await?;
        self.delete_all(orphaned.into_iter().flatten().collect()).await?;
        self.add_promise_markers(segments).await;
        if !markers.cuts.is_subset(&ids) {
            let now_ms = self.store_time(clock).await?;
            for marker in self.list_small(&self.layout.cuts()).await? {
                if let Some(id) = marker.path.rsplit('/').next().and_then(|name| name.parse().ok())
                    && !ids.contains(&id)
                    && now_ms.saturating_sub(marker.modified_ms) > CUT_MARKER_GRACE_MS
                    && self.entries_in(&self.layout.segment(id), false).await?.is_empty()
                {
                    self.delete(marker.path, false).await?;
                }
            }
        }
        let mut unmarked = self.loose_ends(segments);
        // Without a cluster, an archive's newest segment is most likely still being written.
        let growing = segments.by_schedule().filter(|_| self.prune_advice.is_none());
        let growing = BTreeSet::from_iter(growing.filter_map(|series| Some(series.last()?.head.id)));
        unmarked.retain(|one| one.marked_end < Some(one.known_last) && !growing.contains(&one.head.id));
        self.advance_ends(unmarked).await
    }

    async fn mark_expired(&self, id: PackPrefix) -> Result<()> {
        self.known_segments(|known| known.forget_head(id));
        match self.put_small(&self.layout.segment_expiry(id), b"expired\n".to_vec()).await {
            Err(error) if error.kind() == ErrorKind::NoSpace => Ok(()),
            marked => marked,
        }
    }
}
