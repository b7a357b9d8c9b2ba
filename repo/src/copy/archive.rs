//! Copies the segments of the archive that a snapshot of the target leads to. PRUNE would delete any other.
//!
//! A segment is marked as *cut* while the target may have a later one without its end. The marker makes that a gap
//! instead of damage, and stays if the source cannot supply the end.

use super::packs::Mover;
use super::report::ArchiveEntry;
use super::segment::SegmentCopy;
use crate::archive::segment::{Segment, unless_outage};
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::record::Link;
use crate::repository::Repository;
use crate::repository::objects::{concurrently, unless_transient};
use coffer_stdx::error::Context as _;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum databases whose segments are copied at once.
const DATABASES: usize = 4;
/// If more records than this are missing, a listing shows whether an interrupted attempt has copied some.
const UNLISTED_RECORDS: u64 = 16;

#[derive(Clone, Copy)]
pub(super) struct Archives<'a> {
    pub(super) source: &'a Repository,
    pub(super) target: &'a Repository,
}

/// A segment to copy.
struct Wanted {
    id: PackPrefix,
    previous: Option<Link>,
    last: u64,
    is_closed: bool,
    /// Its end marker in the source, if that is known.
    marked_end: Option<u64>,
    /// Its last record that the target is known to have.
    copied: Option<Link>,
}

impl Archives<'_> {
    /// The source's segments that follow a snapshot which the target has, or which is `expected` there.
    async fn reachable(self, expected: &BTreeSet<SnapshotId>, done: &mut ArchiveEntry) -> Result<Vec<Segment>> {
        let mut segments = self.source.segments().await?;
        for id in &segments.unreadable {
            if !self.source.is_expired(*id).await? {
                let folder = self.source.layout.segment(*id);
                done.fail(Error::corrupt(format!(
                    "no record in '{folder}' is readable. Run VERIFY REPOSITORY in the source"
                )));
            }
        }
        if segments.readable.is_empty() {
            return Ok(Vec::new());
        }
        let present: BTreeSet<SnapshotId> = self.target.all_infos().await?.into_iter().map(|(id, _)| id).collect();
        let ids =
            segments.reachable(|one| present.contains(&one.head.snapshot) || expected.contains(&one.head.snapshot));
        segments.readable.retain(|segment| ids.contains(&segment.head.id));
        Ok(segments.readable)
    }

    /// What [`Archives::copy_all`] would move once the `expected` snapshots are in the target.
    pub(super) async fn estimate(self, expected: &BTreeSet<SnapshotId>) -> Result<ArchiveEntry> {
        let mut done = ArchiveEntry::default();
        let segments = self.reachable(expected, &mut done).await?;
        done.segments = segments.len() as u64;
        for id in segments.into_iter().map(|segment| segment.head.id) {
            let (here, there) = (self.source.layout.segment(id), self.target.layout.segment(id));
            let (offered, stored) = futures::try_join!(self.source.list_small(&here), self.target.list_small(&there))?;
            let stored: BTreeSet<&str> =
                stored.iter().map(|object| self.target.layout.below_root(&object.path)).collect();
            for object in offered.iter().filter(|object| !stored.contains(self.source.layout.below_root(&object.path)))
            {
                let is_pack = self.source.layout.parse_pack(&object.path).is_some();
                let is_record = object.path.starts_with(&self.source.layout.records(id));
                (done.packs, done.records) = (done.packs + u64::from(is_pack), done.records + u64::from(is_record));
                done.pack_bytes += if is_pack { object.bytes } else { 0 };
            }
        }
        Ok(done)
    }

    /// Copies the archive as far as it reaches now.
    pub(super) async fn copy_all(self, mover: &dyn Mover) -> Result<ArchiveEntry> {
        let (mut done, mut by_database) = (ArchiveEntry::default(), BTreeMap::<_, Vec<Segment>>::new());
        for segment in self.reachable(&BTreeSet::new(), &mut done).await? {
            by_database.entry((segment.head.cluster_id.clone(), segment.head.database_id)).or_default().push(segment);
        }
        if by_database.is_empty() {
            return Ok(done);
        }
        let stored = self.target.cached_segments().await?;
        let wanted: BTreeSet<_> = by_database.values().flatten().map(|segment| segment.head.id).collect();
        let (present, ends) = &(stored.ids(), stored.ends());
        for id in &self.source.segment_markers().await?.cuts & &wanted {
            // If the target has the segment and continues it, it has had the end, and a marker would hide its loss.
            if !present.contains(&id) || !ends.contains_key(&id) {
                self.target.mark_cut(id).await?;
            }
        }
        let copy = |segments: Vec<Segment>| {
            async move {
                let segments = self.to_ends(segments).await?;
                // The source may have only the start of a segment that has expired in the target. That is no damage.
                let absent = segments.iter().filter(|one| !present.contains(&one.id));
                for short in absent.filter(|one| ends.get(&one.id).is_some_and(|end| one.last < *end)) {
                    self.target.mark_cut(short.id).await?;
                }
                self.copy(segments, mover).await
            }
            .boxed()
        };
        let each = stream::iter(by_database.into_values().collect::<Vec<_>>()).map(copy).buffer_unordered(DATABASES);
        let entries: Vec<ArchiveEntry> = each.try_collect().boxed().await?;
        entries.into_iter().for_each(|entry| done.add(entry));
        self.target.advance_all_ends().await.map(|()| done)
    }

    async fn to_ends(self, segments: Vec<Segment>) -> Result<Vec<Wanted>> {
        let end = |segment: Segment| {
            async move {
                let last =
                    if segment.is_closed { segment.known_last } else { self.source.last_record(&segment).await? };
                Ok(Wanted {
                    id: segment.head.id,
                    previous: segment.previous(),
                    last,
                    is_closed: segment.is_closed,
                    marked_end: segment.marked_end,
                    copied: None,
                })
            }
            .boxed()
        };
        concurrently(segments, end).await
    }

    /// Copies consecutive segments. One that fails for good does not keep the later ones from being copied.
    async fn copy(self, segments: Vec<Wanted>, mover: &dyn Mover) -> Result<ArchiveEntry> {
        let mut done = ArchiveEntry::default();
        for wanted in segments {
            let Err(error) = unless_transient(self.copy_segment(&wanted, mover, &mut done).boxed().await)? else {
                continue;
            };
            if !self.source.was_pruned(wanted.id, wanted.marked_end).await? {
                done.fail(Error::new(error.kind(), format!("'{}': {error}", self.source.layout.segment(wanted.id))));
            }
        }
        Ok(done)
    }

    async fn copy_segment(self, wanted: &Wanted, mover: &dyn Mover, done: &mut ArchiveEntry) -> Result<()> {
        let (Archives { source, target }, marker) = (self, self.target.layout.cut_marker(wanted.id));
        done.segments += 1;
        let mut copy = SegmentCopy::resume(source, target, wanted.id, wanted.copied).await?;
        if copy.reached.is_some_and(|link| link.number >= wanted.last) {
            return Ok(());
        }
        // Only a segment's first arrival can open a gap. Records that are missing at a later time were lost.
        let is_new = copy.reached.is_none() && target.list_small(&target.layout.segment(wanted.id)).await?.is_empty();
        if let Some(link) = wanted.previous.filter(|_| is_new)
            && target.exists(&target.layout.record(link.segment, 0)).await?
            && !target.exists(&target.layout.record(link.segment, link.number)).await?
        {
            target.mark_cut(link.segment).await?;
        }
        if is_new && wanted.is_closed {
            target.mark_cut(wanted.id).await?;
        }
        match unless_transient(copy.run(wanted.last, mover, done).await)? {
            Ok(()) if wanted.is_closed => target.delete(marker, false).await,
            Ok(()) => Ok(()),
            Err(error) => target.advance_all_ends().await.and(Err(error)),
        }
    }

    /// See [`super::Copier::follow_archive`].
    pub(super) async fn follow(self, copied: Option<Link>, wanted: Link, mover: &dyn Mover) -> Result<bool> {
        let is_first_call = copied.is_none();
        let copied = match copied {
            Some(link) if self.has_record(link).await? => Some(link),
            // The copy goes on with a later segment, and the loss of this record must not become a gap before that.
            Some(lost)
                if lost.segment != wanted.segment && !self.target.record_numbers(lost.segment).await?.is_empty() =>
            {
                self.target.mark_cut_after(lost.segment, Some(lost.number)).await.map(|()| None)?
            }
            _ => None,
        };
        let is_near = |link: &Link| link.segment == wanted.segment && wanted.number <= link.number + UNLISTED_RECORDS;
        if let Some(link) = copied.filter(is_near) {
            let mut copy = SegmentCopy::after(self.source, self.target, link);
            return copy.run(wanted.number, mover, &mut ArchiveEntry::default()).await.map(|()| true);
        }
        let chain = self.chain(copied, wanted, is_first_call || copied.is_some()).await?;
        if let Some(link) = copied.filter(|link| chain.first().is_none_or(|first| first.id != link.segment)) {
            let rest = self.ended_timelines(link, wanted, &chain).await?;
            let ended = BTreeSet::from_iter(rest.iter().map(|one| one.id).chain([link.segment]));
            self.copy(rest, mover).await?;
            let mut stored = self.target.cached_segments().await?.readable;
            stored.retain(|one| !one.is_closed && ended.contains(&one.head.id));
            self.target.advance_ends(stored).await?;
        }
        if chain.is_empty() {
            return Ok(false);
        }
        // Damage in an earlier segment leaves a gap, which matters only until the target has a later snapshot.
        let error = self.copy(chain, mover).await?.error;
        let is_restorable =
            self.has_record(wanted).await? && (error.is_none() || self.has_snapshot_of(wanted.segment).await?);
        match error {
            _ if is_restorable => Ok(true),
            error => Err(error.unwrap_or_else(|| Error::not_found("the source no longer has these changes"))),
        }
    }

    /// See [`super::Copier::follow_closely`].
    pub(super) async fn follow_closely(self, copied: Link, wanted: Link, mover: &dyn Mover) -> Result<bool> {
        let (Archives { source, target }, done) = (self, &mut ArchiveEntry::default());
        let is_near = |link: &Link| {
            link.segment == copied.segment && (copied.number..=copied.number + UNLISTED_RECORDS).contains(&link.number)
        };
        let following = async {
            let mut copy = SegmentCopy::after(source, target, copied);
            if !(is_near(&wanted) || wanted.number <= UNLISTED_RECORDS) || !self.has_record(copied).await? {
                return Ok(false);
            }
            if wanted.segment != copied.segment {
                let first = source.read_stored_record(wanted.segment, 0).await?;
                let Some(end) = first.0.previous.filter(is_near) else { return Ok(false) };
                if end != copied {
                    copy.run(end.number, mover, done).await?;
                    target.delete(target.layout.cut_marker(end.segment), false).await?;
                }
                if copy.reached != Some(end) || target.is_expired(wanted.segment).await? {
                    return Ok(false);
                }
                copy = SegmentCopy::begin(source, target, first, mover).await?;
            }
            copy.run(wanted.number, mover, done).await.map(|()| copy.reached == Some(wanted))
        };
        Ok(unless_transient(following.await)?.unwrap_or(false))
    }

    async fn has_record(self, link: Link) -> Result<bool> {
        let read = unless_outage(self.target.read_record(link.segment, link.number).await)?;
        Ok(read.is_ok_and(|(_, found)| found == link))
    }

    async fn has_snapshot_of(self, segment: PackPrefix) -> Result<bool> {
        self.target.has_info(&self.source.read_record(segment, 0).await?.0.segment.snapshot).await
    }

    /// The segments that lead to `wanted`: from that of `copied`, or else from the nearest snapshot in the target. With
    /// `from_earliest`, from the earliest such snapshot, so that the times since then arrive too. Empty if nothing leads there.
    async fn chain(self, copied: Option<Link>, wanted: Link, from_earliest: bool) -> Result<Vec<Wanted>> {
        let (mut chain, mut usable, mut next) = (Vec::<Wanted>::new(), 0, Some(wanted));
        while let Some(link) = next.filter(|link| chain.iter().all(|later| later.id != link.segment)) {
            let first = match unless_outage(self.source.read_record(link.segment, 0).await)? {
                Ok((first, _)) => first,
                Err(error) if chain.is_empty() && error.kind() != ErrorKind::NotFound => return Err(error),
                Err(_) => break,
            };
            next = first.previous;
            let here = copied.filter(|copied| copied.segment == link.segment);
            let (is_continued, is_closed) = (here.is_some(), link != wanted);
            chain.push(Wanted {
                id: link.segment,
                previous: next,
                last: link.number,
                is_closed,
                marked_end: None,
                copied: here,
            });
            if is_continued || self.target.has_info(&first.segment.snapshot).await? {
                usable = chain.len();
                next = next.filter(|_| !is_continued && from_earliest);
            }
        }
        self.source.check_there().await?;
        chain.truncate(usable);
        chain.reverse();
        Ok(chain)
    }

    /// What the source still has of the timeline of `copied`, and of those between it and `wanted`.
    async fn ended_timelines(self, copied: Link, wanted: Link, later: &[Wanted]) -> Result<Vec<Wanted>> {
        let (mut segments, mut roots) = (self.source.cached_segments().await?, BTreeSet::from([copied.segment]));
        let own = segments
            .readable
            .iter()
            .filter(|one| one.head.id == wanted.segment)
            .flat_map(|one| segments.series_of(&one.head));
        let mut between = Vec::from_iter(own.map(|one| &one.head).take_while(|head| head.id != wanted.segment));
        between.drain(..between.iter().position(|head| head.id == copied.segment).map_or(0, |at| at + 1));
        for head in between {
            roots.extend(self.target.has_info(&head.snapshot).await?.then_some(head.id));
        }
        let ids = segments.reachable(|segment| roots.contains(&segment.head.id));
        segments.readable.retain(|one| ids.contains(&one.head.id) && later.iter().all(|other| other.id != one.head.id));
        self.to_ends(segments.readable).await
    }

    /// Brings the markers of what a wrong clock dated. Without them, the target would trust those times.
    pub(super) async fn bring_marks(self) -> Result<()> {
        self.copy_marks().await.context(|| "copy the markers of a wrong clock".to_owned())
    }

    async fn copy_marks(self) -> Result<()> {
        let Archives { source, target } = self;
        let offered = source.list_small(&source.layout.misdated()).await?;
        if offered.is_empty() {
            return Ok(());
        }
        let stored: BTreeSet<String> =
            target.list_small(&target.layout.misdated()).await?.into_iter().map(|marker| marker.path).collect();
        let paths =
            offered.iter().map(|one| format!("{}/{}", target.layout.root(), source.layout.below_root(&one.path)));
        target.put_markers(paths.filter(|path| !stored.contains(path)).collect()).await
    }
}
