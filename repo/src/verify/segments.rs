//! The archive's part of an inventory: reads the records of segments, and compares them with the listing of their packs.

use super::baseline::Baseline;
use super::check::PackContents;
use super::metadata::{FileUse, SnapshotHead};
use super::references::References;
use super::request::{Depth, Scope};
use crate::archive::listing::SegmentListing;
use crate::archive::segment::{Segment, Segments, unless_outage};
use crate::format::fingerprint::Fingerprint;
use crate::format::layout::{PackId, PackPrefix};
use crate::format::pack::{BlobEntry, ENTRY_BYTES, FOOTER_BYTES};
use crate::points::AgedSegment;
use crate::repository::Repository;
use crate::repository::objects::{PARALLEL_SMALL, Packs};
use coffer_stdx::{Error, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// Segments with changes that are read at once, each with up to 32 requests.
const LONG_AT_ONCE: usize = 8;

/// What an inventory has found in the archive.
#[derive(Debug, Default)]
pub(super) struct ArchiveFindings {
    /// The segments to recheck: a record is unreadable, or damage was found earlier.
    pub(super) doubtful: BTreeSet<PackPrefix>,
    /// The packs that are missing or too short.
    pub(super) suspects: BTreeSet<PackId>,
    /// The number of packs outside the selection.
    pub(super) other_packs: u64,
    /// The segments that may have a `damage` object, if all were listed.
    pub(super) with_damage: Option<BTreeSet<PackPrefix>>,
}

/// What the readable start of a segment references.
#[derive(Default)]
pub(super) struct SegmentContents {
    /// Each pack's record and blobs.
    pub(super) packs: BTreeMap<PackId, (u64, Vec<BlobEntry>)>,
    /// The first unreadable record, and why.
    pub(super) unreadable: Option<(u64, String)>,
}

/// The records of a segment, and its packs as they were listed afterwards.
struct ReadSegment {
    contents: SegmentContents,
    stored: Packs,
    is_doubtful: bool,
}

impl ReadSegment {
    fn suspects(&self) -> impl Iterator<Item = PackId> {
        self.contents.packs.iter().filter_map(|(pack, (_, blobs))| {
            let end = blobs.iter().map(|blob| blob.offset.saturating_add(blob.length)).max().unwrap_or(0);
            // The record names all blobs of its pack, so this is the exact size.
            let entries = BTreeSet::from_iter(blobs.iter().map(|blob| blob.offset)).len() as u64;
            let bytes = end.saturating_add(entries * ENTRY_BYTES + FOOTER_BYTES);
            self.stored.get(pack).is_none_or(|stat| stat.bytes < bytes).then_some(*pack)
        })
    }

    /// Whether it is intact, and `listed` had all its packs. A listing can miss one that is being written.
    fn confirms(&self, listed: &SegmentListing) -> bool {
        let mut of_packs = Fingerprint::default();
        self.stored.iter().for_each(|(pack, stat)| of_packs.add(pack.as_bytes(), stat.bytes, stat.modified_ms));
        !self.is_doubtful && self.suspects().next().is_none() && (self.stored.is_empty() || of_packs == listed.of_packs)
    }
}

impl Repository {
    /// Adds the selected packs of the archive after these snapshots to `references`. With a `baseline`, it reads only the
    /// segments that are selected, new, changed or suspect.
    pub(super) async fn check_archive(
        &self,
        segments: &Segments,
        heads: &[SnapshotHead],
        scope: &Scope,
        references: &mut References,
        mut baseline: Option<&mut Baseline>,
    ) -> Result<ArchiveFindings> {
        let (is_single, snapshots) =
            (matches!(scope, Scope::Label { .. }), BTreeSet::from_iter(heads.iter().map(|head| &head.id)));
        let is_root = |one: &Segment| snapshots.contains(&one.head.snapshot);
        let reachable = segments.reachable(is_root);
        let mut found = ArchiveFindings { doubtful: segments.unreadable.clone(), ..ArchiveFindings::default() };
        found.doubtful.retain(|id| !is_single || heads.iter().any(|head| head.segment == Some(*id)));
        let mut wanted = Vec::from_iter(segments.readable.iter().filter(|one| !is_single || is_root(one)));
        let listing = self.list_archive(&wanted).await?;
        let listed = |one: &Segment| listing.get(&one.head.id).copied().unwrap_or_default();
        let damaged = listing.iter().filter(|(_, one)| one.may_have_damage).map(|(id, _)| *id);
        found.with_damage = baseline.is_some().then(|| damaged.collect());
        let suspects = self.suspect_segments();
        wanted.retain(move |one| reachable.contains(&one.head.id));
        found
            .doubtful
            .extend(wanted.iter().map(|one| one.head.id).filter(|id| baseline.is_some() && suspects.contains(id)));
        if let Some(baseline) = &mut baseline {
            wanted.retain(|one| {
                let may_wait = !references.selection.has_segment(one.head.id) && !suspects.contains(&one.head.id);
                let known = listed(one).fingerprint(one).filter(|found| may_wait && baseline.has(*found));
                found.other_packs += known.map_or(0, |_| listed(one).packs);
                baseline.next.extend(known);
                known.is_none()
            });
        }
        let listed = Vec::from_iter(wanted.iter().map(|one| listed(one)));
        drop(listing);
        let (short, long): (Vec<usize>, _) = (0..wanted.len()).partition(|at| listed[*at].last_of(wanted[*at]) <= 2);
        let read =
            |at: usize| self.read_segment(wanted[at], listed[at]).map(move |read| read.map(|read| (at, read))).boxed();
        let reads = |some: Vec<usize>, at_once| stream::iter(some).map(read).buffered(at_once).boxed();
        let mut reads = reads(short, PARALLEL_SMALL).chain(reads(long, LONG_AT_ONCE));
        // A job that is resumed has passed the positions of some packs that have arrived since it began.
        let is_resumed = references.window.first > references.selection.bounds().0;
        let open = segments.readable.iter().filter(|one| !one.is_closed);
        let newest = BTreeSet::from_iter(
            open.flat_map(|one| one.previous().map(|link| link.segment).into_iter().chain([one.head.id])),
        );
        while let Some((at, read)) = reads.try_next().await? {
            let (one, fingerprint) = (wanted[at], listed[at].fingerprint(wanted[at]));
            // Without a baseline, only the changes since the previous run count as new, and not a week's archive.
            let is_newest = newest.contains(&one.head.id);
            let is_new = baseline
                .as_ref()
                .zip(fingerprint)
                .is_some_and(|(known, found)| (is_newest || !known.is_empty()) && !known.has(found));
            let is_checked = read.confirms(&listed[at]) && !(is_new && is_newest && is_resumed);
            baseline.iter_mut().for_each(|baseline| baseline.next.extend(fingerprint.filter(|_| is_checked)));
            found.doubtful.extend(read.is_doubtful.then_some(one.head.id));
            found.suspects.extend(read.suspects());
            let source = (one.head.cluster_id.clone(), one.head.database_id);
            for (pack, (_, blobs)) in read.contents.packs {
                if !is_new && !references.selection.has_pack(&pack) {
                    found.other_packs += 1;
                    continue;
                }
                references.select(pack);
                references.stored.extend(read.stored.get(&pack).map(|stat| (pack, *stat)));
                references.databases.get_mut(&source).into_iter().for_each(|database| _ = database.packs.insert(pack));
                blobs.into_iter().for_each(|blob| references.add(&FileUse { pack, blob, partition: None }));
            }
        }
        Ok(found)
    }

    /// The paths of the packs of a segment that are missing or lack their footer, and that of the segment itself if a record
    /// is unreadable or damage is recorded.
    pub(super) async fn faults_in_segment(&self, segment: &Segment) -> Result<Vec<String>> {
        let listed = self.list_archive(&[segment]).await?.remove(&segment.head.id).unwrap_or_default();
        let read = self.read_segment(segment, listed).await?;
        let mut bad = BTreeSet::from_iter(read.suspects());
        let sized = |(id, (_, blobs)): (&PackId, &(u64, Vec<BlobEntry>))| {
            Some(PackContents { id: *id, bytes: read.stored.get(id)?.bytes, blobs: blobs.clone() })
        };
        let packs = read.contents.packs.iter().filter(|(id, _)| !bad.contains(id)).filter_map(sized).collect();
        bad.extend(self.check_packs(packs, Depth::Quick, &|_| ()).await?);
        let folder = read.is_doubtful.then(|| self.layout.segment(segment.head.id));
        Ok(bad.iter().map(|pack| self.layout.pack(pack)).chain(folder).collect())
    }

    /// Reads all records of a closed segment, and lists their packs. Fails with the first object that is damaged, missing or
    /// too short. The next verification then examines the segment.
    pub fn check_segment<'a>(&'a self, one: &'a AgedSegment) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let read = self.read_segment(&one.segment, SegmentListing::default()).await?;
            let lost =
                read.suspects().next().map(|pack| format!("'{}' is missing or truncated", self.layout.pack(&pack)));
            let Some(problem) = lost.or(read.contents.unreadable.map(|(_, why)| why)) else { return Ok(()) };
            self.known_segments(|known| known.suspects.insert(one.head().id));
            Err(Error::corrupt(format!("{problem}; run VERIFY REPOSITORY")))
        })
    }

    async fn read_segment(&self, segment: &Segment, listed: SegmentListing) -> Result<ReadSegment> {
        let id = segment.head.id;
        let contents = self.segment_contents(id, listed.last_of(segment)).await?;
        let is_doubtful =
            contents.unreadable.is_some() || listed.may_have_damage && self.segment_damage(id).await?.is_some();
        let folders = Vec::from_iter((!contents.packs.is_empty()).then(|| self.layout.segment_packs(id)));
        Ok(ReadSegment { contents, stored: self.packs_in(folders).await?, is_doubtful })
    }

    pub(super) async fn segment_contents(&self, id: PackPrefix, last: u64) -> Result<SegmentContents> {
        let mut records = self.read_records(vec![(id, last)]).enumerate();
        let mut contents = SegmentContents::default();
        while let Some((number, read)) = records.next().await {
            let record = match unless_outage(read)? {
                Ok((record, _)) => record,
                Err(error) => {
                    return Ok(SegmentContents { unreadable: Some((number as u64, error.to_string())), ..contents });
                }
            };
            for file in record.tablets.iter().flat_map(|tablet| tablet.files()) {
                let blob = BlobEntry { checksum: file.checksum()?, offset: file.offset, length: file.length };
                contents.packs.entry(file.pack_id()?).or_insert((record.number, Vec::new())).1.push(blob);
            }
        }
        Ok(contents)
    }
}
