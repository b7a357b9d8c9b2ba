//! Lists the segments of the archive and reads their records.

use super::cuts::Markers;
use crate::format::checksum::Checksum;
use crate::format::head::CompactHead;
use crate::format::info::to_json;
use crate::format::layout::{PackId, PackPrefix};
use crate::format::record::{Link, MAX_RECORD_BYTES, Record, SegmentHead};
use crate::format::side;
use crate::repository::Repository;
use crate::repository::objects::{concurrently, concurrently_small, if_present};
use crate::repository::segment_cache::KnownSegments;
use crate::repository::shelf::Source;
use bytes::Bytes;
use coffer_stdx::error::{Context, Damaged};
use coffer_stdx::{Error, ErrorKind, Result};
use futures::TryStreamExt;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many records are tried for a segment's head if record 0 is unreadable.
const HEAD_ATTEMPTS: usize = 4;
/// From this many on, unknown heads are read in a random order.
const MIN_SHUFFLED_HEADS: usize = 1_000;
/// Records read at once. A long segment has thousands of small ones, so a replay waits mostly for round trips.
const PARALLEL_RECORDS: usize = 32;

/// A record with its link and its encoding.
pub(crate) type StoredRecord = (Record, Link, Bytes);

#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub(crate) head: Arc<CompactHead>,
    /// Whether it starts a new timeline in spite of the link in its first record.
    pub(crate) is_unlinked: bool,
    /// Whether its first record is unreadable, and no marker has the link. Expiry and verification then assume that it
    /// continues the segment before it, because that record may be put back.
    pub(crate) has_lost_link: bool,
    /// The highest record that a later segment, an end marker or this cluster knows of.
    pub(crate) known_last: u64,
    /// Whether a later segment continues it.
    pub(crate) is_closed: bool,
    /// The record that its end marker names.
    pub(crate) marked_end: Option<u64>,
}

impl Segment {
    /// The last record of the segment before this one.
    pub(crate) fn previous(&self) -> Option<Link> {
        self.head.stored_link.filter(|_| !self.is_unlinked)
    }

    /// For the segments of one database and schedule, the time from the start of each to that of the newest.
    pub(crate) fn ages(series: &[&Segment]) -> Vec<u64> {
        super::ages::ages(&Vec::from_iter(series.iter().map(|segment| segment.head.start_ms)))
    }

    /// For each of them, whether no prune can have deleted the segment before it because of its age.
    pub(super) fn are_within_retention(series: &[&Segment]) -> Vec<bool> {
        let (ages, mut limit_ms) = (Segment::ages(series), u64::MAX);
        let mut found = vec![false; series.len()];
        for at in (0..series.len()).rev() {
            limit_ms = limit_ms.min(ages[at].saturating_add(series[at].head.retention_ms));
            found[at] = ages[at] < limit_ms;
        }
        found
    }

    pub(crate) fn new(head: SegmentHead, previous: Option<Link>) -> Segment {
        Segment::of(Arc::new(CompactHead::new(head, previous)))
    }

    fn of(head: Arc<CompactHead>) -> Segment {
        Segment { head, is_unlinked: false, has_lost_link: false, known_last: 0, is_closed: false, marked_end: None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Segments {
    /// Those of one cluster are in the order of its log.
    pub(crate) readable: Vec<Segment>,
    /// Segments without a readable record or marker.
    pub(crate) unreadable: BTreeSet<PackPrefix>,
    /// Whether the folder of rename markers exists.
    pub(crate) has_renames: bool,
    /// Whether the folder of markers for misdated backups exists.
    pub(crate) has_misdated: bool,
    pub(crate) markers: Markers,
}

impl Segments {
    /// All segments, readable or not.
    pub(crate) fn ids(&self) -> BTreeSet<PackPrefix> {
        self.readable.iter().map(|segment| segment.head.id).chain(self.unreadable.iter().copied()).collect()
    }

    /// The number of the last record of each segment that another one continues. The earlier segment may be gone.
    pub(crate) fn ends(&self) -> BTreeMap<PackPrefix, u64> {
        self.readable.iter().filter_map(Segment::previous).map(|link| (link.segment, link.number)).collect()
    }

    /// The segments of the same database and schedule as `head`.
    pub(crate) fn series_of<'a>(&'a self, head: &'a CompactHead) -> impl Iterator<Item = &'a Segment> {
        self.readable
            .iter()
            .filter(|one| one.head.source() == head.source() && one.head.schedule_id == head.schedule_id)
    }

    /// The segments of each database and schedule.
    pub(crate) fn by_schedule(&self) -> impl Iterator<Item = Vec<&Segment>> {
        let mut all: BTreeMap<_, Vec<&Segment>> = BTreeMap::new();
        for segment in &self.readable {
            all.entry((segment.head.source(), &segment.head.schedule_id)).or_default().push(segment);
        }
        all.into_values()
    }

    /// The head of the newest segment of each database and schedule, which sets the retention period for all.
    pub(crate) fn newest_heads(&mut self) -> impl Iterator<Item = &mut CompactHead> {
        let newest = BTreeSet::from_iter(self.by_schedule().filter_map(|series| Some(series.last()?.head.id)));
        self.readable
            .iter_mut()
            .filter(move |one| newest.contains(&one.head.id))
            .map(|one| Arc::make_mut(&mut one.head))
    }

    /// The segments that `is_root` accepts, and all that follow them in a timeline.
    pub(crate) fn reachable(&self, is_root: impl Fn(&Segment) -> bool) -> BTreeSet<PackPrefix> {
        let (mut found, mut latest) = (BTreeSet::new(), BTreeMap::new());
        for segment in &self.readable {
            let before = latest.insert((segment.head.source(), &segment.head.schedule_id), segment.head.id);
            let previous = if segment.has_lost_link { before } else { segment.previous().map(|link| link.segment) };
            if is_root(segment) || previous.is_some_and(|id| found.contains(&id)) {
                found.insert(segment.head.id);
            }
        }
        found
    }
}

/// What the last verification found wrong with a segment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Damage {
    /// The first record that is unreadable or names a damaged pack.
    pub(crate) record: u64,
    pub(crate) problem: String,
    pub(crate) packs: BTreeSet<PackId>,
}

/// Separates an object that is missing, damaged or of a newer format, in the inner result, from any refusal to deliver it.
pub(crate) fn unless_outage<T>(result: Result<T>) -> Result<Result<T>> {
    use ErrorKind::{Corrupt, NotFound, NotSupported};
    match result {
        Err(error) if !matches!(error.kind(), Corrupt | NotFound | NotSupported) => Err(error),
        result => Ok(result),
    }
}

impl Repository {
    /// Names the segments that this cluster is writing, with their last records. A lost end of the archive then counts
    /// as damage instead of an idle source, and PRUNE keeps these segments.
    pub fn with_open_segments(mut self, segments: Vec<(SegmentHead, Link)>) -> Repository {
        self.open_segments = Arc::new(segments.into_iter().map(|one| (one.0.id, one)).collect());
        self
    }

    /// Lists the folders and the markers, and costs one read per segment.
    pub(crate) async fn segments(&self) -> Result<Segments> {
        self.list_segments(Source::Storage).await
    }

    /// Like [`Repository::segments`], but reads only the segments that neither the cache nor the index knows.
    pub(crate) async fn cached_segments(&self) -> Result<Segments> {
        self.list_segments(Source::Index).await
    }

    pub(crate) async fn list_segments(&self, source: Source) -> Result<Segments> {
        let (ids, folders) = self.ids_in(&self.layout.archive()).await?;
        self.known_segments(|known| known.retain(&ids));
        let mut found = self.read_heads(&ids, source).await?;
        let has = |path: String| folders.iter().any(|entry| entry.path() == path);
        let has_cuts = has(self.layout.cuts());
        // If all folders are lost, a verification finds their markers, and its results create folders without a head.
        let may_have_markers = has_cuts || source <= Source::Known || !ids.is_empty();
        let markers = if may_have_markers { self.markers_beside(&found, has_cuts).await? } else { Markers::default() };
        let mut unreadable = self.add_lost(&mut found, &markers).await?;
        self.unlink_cut(&mut found, &markers).await?;
        for (id, last) in
            Vec::from_iter(found.values().filter_map(Segment::previous).map(|link| (link.segment, link.number)))
        {
            if let Some(earlier) = found.get_mut(&id) {
                (earlier.known_last, earlier.is_closed) = (earlier.known_last.max(last), true);
            }
        }
        for (id, one) in &mut found {
            one.marked_end = markers.end_of(*id);
            one.known_last = one.known_last.max(one.marked_end.filter(|_| !one.is_closed).unwrap_or(0));
        }
        for id in ids.into_iter().filter(|id| !found.contains_key(id)) {
            // A folder is empty while its first record is being written.
            if !self.list_small(&self.layout.segment(id)).await?.is_empty()
                && self.read_head(id, Source::Storage).await?.is_none()
            {
                unreadable.insert(id);
            }
        }
        let mut readable: Vec<Segment> = found.into_values().collect();
        readable.sort_by_cached_key(|segment| (segment.head.job, segment.head.start_ms));
        Ok(Segments {
            readable,
            unreadable,
            has_renames: has(self.layout.renames()),
            has_misdated: has(self.layout.misdated()),
            markers,
        })
    }

    /// Also returns the segments that this cluster is writing, even if their records are lost.
    async fn read_heads(&self, ids: &BTreeSet<PackPrefix>, source: Source) -> Result<BTreeMap<PackPrefix, Segment>> {
        let mut found = BTreeMap::from_iter(ids.iter().filter_map(|id| Some((*id, self.cached_head(*id, source)?))));
        let mut unknown = Vec::from_iter(ids.iter().copied().filter(|id| !found.contains_key(id)));
        if unknown.len() >= MIN_SHUFFLED_HEADS {
            // Concurrent listings with a cold cache then find each other's reads there.
            let salt = PackPrefix::random();
            unknown.sort_by_cached_key(|id| Checksum::of(format!("{salt}{id}").as_bytes()));
        }
        let heads = concurrently_small(unknown, |id| self.read_head(id, source).boxed()).await?;
        found.extend(heads.into_iter().flatten().map(|segment| (segment.head.id, segment)));
        for (head, last) in self.open_segments.values() {
            let lost = || Segment::new(head.clone(), None);
            found.entry(head.id).or_insert_with(lost).known_last = last.number;
        }
        Ok(found)
    }

    async fn markers_beside(&self, found: &BTreeMap<PackPrefix, Segment>, has_cuts: bool) -> Result<Markers> {
        let promised = self.promise_markers().await?;
        // A copy may have begun to bring a segment since the folders were listed. It writes the cut marker first.
        let may_have_cuts = has_cuts || promised.iter().any(|id| !found.contains_key(id));
        let others = if may_have_cuts { self.segment_markers().await? } else { Markers::default() };
        Ok(Markers { promised: Some(promised), ..others })
    }

    /// Adds the segments of which only a marker is left, unless they are old enough to have expired. Release 0.3.0
    /// prunes a segment without its marker. Returns those that a later segment continues, and whose marker is damaged too.
    async fn add_lost(
        &self,
        segments: &mut BTreeMap<PackPrefix, Segment>,
        markers: &Markers,
    ) -> Result<BTreeSet<PackPrefix>> {
        let (absent, mut nameless) = (self.marker_paths(markers, |id| !segments.contains_key(id)), BTreeSet::new());
        if absent.is_empty() {
            return Ok(nameless);
        }
        let described = concurrently(absent.clone(), |(id, path)| self.read_marker(id, path).boxed()).await?;
        let known = BTreeSet::from_iter(described.iter().flatten().map(|one| one.segment.id));
        let links = segments.values().filter_map(Segment::previous).map(|link| link.segment);
        let continued = BTreeSet::from_iter(links.filter(|id| !segments.contains_key(id) && !known.contains(id)));
        for (id, path) in absent {
            nameless.extend((continued.contains(&id) && self.exists(&path).await?).then_some(id));
        }
        let sources = BTreeSet::from_iter(described.iter().flatten().map(|one| one.segment.source()));
        let related = segments.values().filter(|one| sources.contains(&one.head.source()));
        let mut all = BTreeMap::from_iter(related.map(|one| (one.head.id, one.clone())));
        all.extend(
            described.into_iter().flatten().map(|one| (one.segment.id, Segment::new(one.segment, one.previous))),
        );
        let mut all = Segments { readable: all.into_values().collect(), ..Segments::default() };
        all.readable.sort_by_key(|segment| (segment.head.job, segment.head.start_ms));
        for series in Vec::from_iter(all.by_schedule()) {
            let is_within = Segment::are_within_retention(&series);
            for at in (0..series.len()).rev() {
                let (id, next) = (series[at].head.id, series.get(at + 1));
                if segments.contains_key(&id) {
                    continue;
                }
                let is_needed = match next.filter(|_| !is_within[at + 1]) {
                    None => true,
                    // An older one still leads from its snapshot to a segment whose own snapshot has expired.
                    Some(next) => {
                        segments.contains_key(&next.head.id)
                            && next.previous().is_some_and(|link| link.segment == id)
                            && !self.has_info(&next.head.snapshot).await?
                    }
                };
                segments.extend(is_needed.then(|| (id, series[at].clone())));
            }
        }
        Ok(nameless)
    }

    /// Starts a new timeline after each segment whose end has not been copied here. Otherwise it would count as damaged.
    async fn unlink_cut(&self, segments: &mut BTreeMap<PackPrefix, Segment>, markers: &Markers) -> Result<()> {
        let is_doubtful =
            |link: &Link| markers.cuts.contains(&link.segment) && markers.end_of(link.segment) < Some(link.number);
        let doubtful =
            segments.values().filter_map(|next| Some((next.head.id, next.previous().filter(is_doubtful)?))).collect();
        let look = |(next, link): (PackPrefix, Link)| {
            async move { Ok((!self.exists(&self.layout.record(link.segment, link.number)).await?).then_some(next)) }
                .boxed()
        };
        for next in concurrently(doubtful, look).await?.into_iter().flatten() {
            segments.entry(next).and_modify(|next| next.is_unlinked = true);
        }
        Ok(())
    }

    /// `None` without a cache.
    pub(crate) fn known_segments<T>(&self, look: impl FnOnce(&mut KnownSegments) -> T) -> Option<T> {
        self.summary_cache.as_ref().map(|cache| cache.segments(look))
    }

    /// The segments in which this process has found damage that no verification has seen mended.
    pub(crate) fn suspect_segments(&self) -> BTreeSet<PackPrefix> {
        self.known_segments(|known| known.suspects.clone()).unwrap_or_default()
    }

    /// The segment with the link that its first record has.
    pub(crate) fn cached_head(&self, id: PackPrefix, source: Source) -> Option<Segment> {
        self.known_segments(|known| known.head(id, source))?.map(Segment::of)
    }

    /// Caches the head of a first record that the storage has just delivered or accepted.
    pub(crate) fn remember_head(&self, record: &Record) -> Option<Arc<CompactHead>> {
        let cache = self.summary_cache.as_ref().filter(|_| record.number == 0)?;
        Some(cache.record_head(record.segment.clone(), record.previous, Source::Known))
    }

    pub(crate) async fn read_head(&self, id: PackPrefix, source: Source) -> Result<Option<Segment>> {
        if let Some(known) = self.cached_head(id, source) {
            return Ok(Some(known));
        }
        if let Ok((first, _)) = unless_outage(self.read_record(id, 0).await)? {
            return Ok(Some(
                self.remember_head(&first).map_or_else(|| Segment::new(first.segment, first.previous), Segment::of),
            ));
        }
        for number in self.record_numbers(id).await?.into_iter().take(HEAD_ATTEMPTS) {
            if let Ok((other, _)) = unless_outage(self.read_record(id, number).await)? {
                if self.is_expired(id).await? {
                    return Ok(Some(Segment::new(other.segment, None)));
                }
                let link =
                    self.read_marker(id, self.layout.promise_marker(id)).await?.and_then(|marker| marker.previous);
                return Ok(Some(Segment { has_lost_link: link.is_none(), ..Segment::new(other.segment, link) }));
            }
        }
        Ok(None)
    }

    pub(crate) async fn record_numbers(&self, id: PackPrefix) -> Result<BTreeSet<u64>> {
        let objects = self.list_small(&self.layout.records(id)).await?;
        Ok(objects.iter().filter_map(|object| self.layout.parse_record(id, &object.path)).collect())
    }

    /// The number of the last record that the segment should have.
    pub(crate) async fn last_record(&self, segment: &Segment) -> Result<u64> {
        Ok(self.record_numbers(segment.head.id).await?.pop_last().unwrap_or(0).max(segment.known_last))
    }

    pub(crate) async fn read_record(&self, segment: PackPrefix, number: u64) -> Result<(Record, Link)> {
        self.read_stored_record(segment, number).await.map(|(record, link, _)| (record, link))
    }

    /// Like [`Repository::read_record`], with the record's bytes.
    pub(crate) async fn read_stored_record(&self, segment: PackPrefix, number: u64) -> Result<StoredRecord> {
        let path = self.layout.record(segment, number);
        let read =
            self.read_small(&path, MAX_RECORD_BYTES)
                .await
                // From the store, this kind is a gateway's 405 or 501, and not the record's format.
                .map_err(|error| {
                    if error.kind() == ErrorKind::NotSupported { Error::unavailable(error.message()) } else { error }
                })
                .and_then(|bytes| Ok((Record::decode(&bytes, &path)?, bytes)));
        if read.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corrupt) {
            self.known_segments(|known| known.suspects.insert(segment));
        }
        let ((record, link), bytes) = read.map_err(|error| error.with_damaged(Damaged::ArchiveRecord))?;
        if (link.segment, link.number) != (segment, number) {
            let text = format!("'{path}' holds record {} of segment {}", link.number, link.segment);
            return Err(Error::corrupt(text).with_damaged(Damaged::ArchiveRecord));
        }
        Ok((record, link, bytes))
    }

    /// Reads consecutive segments, each up to the given record, and checks that every record follows the one before.
    pub(crate) fn read_records(&self, segments: Vec<(PackPrefix, u64)>) -> BoxStream<'_, Result<(Record, Link)>> {
        self.read_stored_records(segments).map_ok(|(record, link, _)| (record, link)).boxed()
    }

    /// Like [`Repository::read_records`], with each record's bytes.
    pub(crate) fn read_stored_records(&self, segments: Vec<(PackPrefix, u64)>) -> BoxStream<'_, Result<StoredRecord>> {
        let wanted = segments.into_iter().flat_map(|(id, last)| (0..=last).map(move |number| (id, number)));
        let mut previous = None;
        let check = move |read: Result<StoredRecord>| {
            let (record, link, bytes) = read?;
            if previous.replace(link).is_some_and(|previous| record.previous != Some(previous)) {
                let path = self.layout.record(link.segment, link.number);
                let text = format!("'{path}' does not follow the record before it: two clusters wrote there");
                return Err(Error::corrupt(text).with_damaged(Damaged::ArchiveRecord));
            }
            Ok((record, link, bytes))
        };
        let reads = stream::iter(wanted).map(|(id, number)| self.read_stored_record(id, number).boxed());
        reads.buffered(PARALLEL_RECORDS).map(check).boxed()
    }

    /// Whether a PRUNE has begun to delete the segment.
    pub(crate) async fn is_expired(&self, segment: PackPrefix) -> Result<bool> {
        // S3 takes a second request to confirm that a `stat` has found nothing.
        let path = self.layout.segment_expiry(segment);
        Ok(if_present(self.raw.get(&path, None).await).context(|| format!("look for '{path}'"))?.is_some())
    }

    pub(crate) async fn segment_damage(&self, segment: PackPrefix) -> Result<Option<Damage>> {
        let path = self.layout.segment_damage(segment);
        let read = self.read_side(side::SEGMENT_DAMAGE, &path).await?;
        let unknown = || Damage { problem: format!("'{path}' cannot be read"), ..Damage::default() };
        Ok(read.map(|bytes| bytes.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_else(unknown)))
    }

    pub(crate) async fn set_segment_damage(&self, segment: PackPrefix, damage: Option<&Damage>) -> Result<()> {
        let path = self.layout.segment_damage(segment);
        self.known_segments(|known| known.suspects.extend(damage.map(|_| segment)));
        match damage {
            Some(damage) => self.put_small(&path, to_json(damage)?).await,
            None => self.delete(path, false).await,
        }
    }
}
