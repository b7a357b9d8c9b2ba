//! Deletes the expired segments of the archive. A marker comes first, so that the next PRUNE finishes after a crash and
//! no verification takes the remains for damage.

use super::report::{Problems, Reason, Tally};
use crate::archive::segment::{Segment, Segments};
use crate::delays::{CUT_MARKER_GRACE_MS, FOREIGN_GRACE_MS, FOREIGN_MARGIN_MS};
use crate::delete::collector::Scan;
use crate::examine::{Prior, Shared};
use crate::format::layout::Layout;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::stray::is_litter;
use crate::points::{Base, confirmed_expiry};
use crate::repository::Repository;
use crate::repository::advice::PruneAdvice;
use crate::repository::objects::{Packs, Stat, concurrently, concurrently_small, unless_transient};
use crate::verdict::{Depth, Verdict};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::Entry;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

/// Segments that are deleted together. The paths of their objects are in memory, up to some 40,000 for each.
const SEGMENTS_AT_ONCE: usize = 16;
/// The same for segments with at most [`SHORT_RECORDS`] records.
const SHORT_AT_ONCE: usize = 256;
const SHORT_RECORDS: u64 = 1_000;
/// Snapshots whose metadata is in memory together.
const CHECKED_AT_ONCE: usize = 8;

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

fn unknown_damage(error: &Error) -> String {
    let advice = match error.kind() {
        ErrorKind::Corrupt => "Run VERIFY REPOSITORY, which replaces them",
        _ => "Make them readable",
    };
    format!(
        "No archived changes were expired, because the verification results cannot be read, and may record damage to the \
         snapshots that would replace them: {error}. {advice}"
    )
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
    pub(super) async fn expired_segments(
        &self,
        segments: &Segments,
        scan: &Scan,
        packs: &Packs,
        problems: &mut Problems,
    ) -> Result<Vec<PackPrefix>> {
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
        let base = |segment: &Segment, unreadable: &BTreeSet<SnapshotId>| {
            let id = &segment.head.snapshot;
            let folder = scan.folder(id);
            let is_damaged = health.snapshots.get(id).is_some_and(|known| known.damage().is_some())
                || self.suspect_labels.contains_key(id.label())
                || unreadable.contains(id);
            let is_written = leases().any(|lease| lease.writes.as_ref().is_some_and(|new| new.snapshot == *id));
            let readers = || leases().filter(|lease| lease.reads.contains(id));
            let is_leased = readers().any(|lease| !lease.is_of_attachment());
            let is_lingering = self.prune_advice.as_ref().is_some_and(|advice| advice.is_lingering(id));
            let is_open = self.open_segments.contains_key(&segment.head.id);
            match (!folder.infos.is_empty(), folder.has_marker) {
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
            // The results may have been the only record that a snapshot's packs are rotten, or its rows wrong.
            if let Some(error) = &health.unreadable {
                let is_due = !expiry.awaited.is_empty() || !expiry.expired.is_empty();
                problems.texts.extend(is_due.then(|| unknown_damage(error)));
                return Ok(found);
            }
            if expiry.awaited.is_empty() {
                found.extend(expiry.expired);
                // An unmounted file system lists no snapshots.
                return self.check_there().await.map(|()| found);
            }
            for (id, is_reliable) in self.check_successors(expiry.awaited, scan, packs, problems).await? {
                if is_reliable { &mut confirmed } else { &mut unreadable }.insert(id);
            }
        }
    }

    /// Examines the snapshots that would replace expiring segments, and tells for each whether it can.
    async fn check_successors(
        &self,
        ids: impl IntoIterator<Item = SnapshotId>,
        scan: &Scan,
        packs: &Packs,
        problems: &mut Problems,
    ) -> Result<Vec<(SnapshotId, bool)>> {
        let shared = &Shared::default();
        let check = |id: SnapshotId| {
            async move {
                let prior = Prior {
                    folder: Some(scan.folder(&id)),
                    packs: Some(packs),
                    shared: Some(shared),
                    ..Prior::default()
                };
                let examined = unless_transient(self.examine_with(&id, Depth::Objects, prior).await)?;
                Ok((id, examined.map(|(verdict, _)| verdict)))
            }
            .boxed()
        };
        let checks = Vec::from_iter(ids.into_iter().map(check));
        let checked: Result<Vec<_>> = stream::iter(checks).buffered(CHECKED_AT_ONCE).boxed().try_collect().await;
        let mut outcomes = Vec::new();
        for (id, verdict) in checked? {
            let failed = |why: &dyn Display| {
                format!(
                    "Cannot expire the archived changes before snapshot {id}, because its check failed: {why}. If a pack is \
                     damaged, use REPAIR SNAPSHOT; for other files, COPY SNAPSHOT and VERIFY; or drop it"
                )
            };
            let problem = match &verdict {
                Ok(Verdict::Damaged(damage)) if damage.has_mirror => {
                    Some(format!("Snapshot {id} restores, but {damage}; use REPAIR SNAPSHOT"))
                }
                Ok(verdict) => verdict.damage().map(|damage| failed(damage)),
                Err(error) => Some(failed(error)),
            };
            problem.into_iter().for_each(|problem| problems.add(id.clone(), problem));
            outcomes.push((id, verdict.is_ok_and(|verdict| verdict.is_reliable())));
        }
        Ok(outcomes)
    }

    /// The `expired` segments without those that are still locked, unless the report must have them. With a lock of 30 days,
    /// an hourly prune meets hundreds.
    pub(super) async fn unless_locked(
        &self,
        segments: &Segments,
        expired: &[PackPrefix],
        now_ms: u64,
    ) -> Result<Vec<PackPrefix>> {
        if self.object_lock.is_none() || self.prune_advice.as_ref().is_none_or(|advice| advice.wants_locked_sizes()) {
            return Ok(expired.to_vec());
        }
        let last = BTreeMap::from_iter(segments.readable.iter().map(|one| (one.head.id, one.known_last)));
        let record = |id: &PackPrefix| Some(self.layout.record(*id, *last.get(id)?));
        let records = expired.iter().filter_map(record).map(|path| (path, Stat::UNLISTED)).collect();
        let locked = BTreeMap::from_iter(self.locked_among(&records, now_ms).await?);
        Ok(expired.iter().copied().filter(|id| record(id).is_none_or(|path| !locked.contains_key(&path))).collect())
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
