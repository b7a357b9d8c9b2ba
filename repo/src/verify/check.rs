//! Reads packs and compares them with their trailers and with the manifests.

use super::hasher::RangeHasher;
use super::report::damage_of;
use super::request::Depth;
use crate::format::checksum::Checksum;
use crate::format::health::PackDamage;
use crate::format::layout::PackId;
use crate::format::pack::{self, BlobEntry, FOOTER_BYTES, Footer, HEADER_BYTES};
use crate::repository::Repository;
use crate::repository::objects::{PARALLEL_SMALL, concurrently};
use coffer_stdx::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Maximum packs that one caller reads in full concurrently.
const FULL_READS: usize = 4;
/// Bytes read first from the end of a pack: enough for a trailer of 5,000 blobs, or all of a small pack.
const TAIL_BYTES: u64 = 256 << 10;
/// Maximum lost byte ranges recorded per pack. Further lost blobs extend the last range.
const MAX_LOST_RANGES: usize = 256;

/// A callback that receives the number of bytes checked since the previous call.
type Progress<'a> = &'a (dyn Fn(u64) + Sync);

/// What the manifests expect of a pack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackContents {
    /// The pack.
    pub id: PackId,
    /// The pack's size according to the listing; 0 if the pack is not listed.
    pub bytes: u64,
    /// The referenced blobs, by offset.
    pub blobs: Vec<BlobEntry>,
}

impl PackContents {
    /// Where the last referenced blob ends.
    pub(super) fn end(&self) -> u64 {
        self.blobs.iter().map(|blob| blob.offset.saturating_add(blob.length)).max().unwrap_or(HEADER_BYTES)
    }
}

/// What is wrong with a pack.
pub(crate) struct Diagnosis {
    pub(crate) damage: PackDamage,
    /// Whether the pack does not exist at all.
    pub(crate) is_missing: bool,
}

/// The end of a pack, which is read first because the trailer tells how to check the rest.
pub(super) struct Tail {
    pub(super) start: u64,
    bytes: Vec<u8>,
    /// Must be fed the bytes before `start`.
    pub(super) hasher: RangeHasher,
}

impl Tail {
    /// Returns the tail's bytes if the whole pack is intact.
    pub(super) fn finish(mut self) -> Result<Vec<u8>> {
        self.hasher.feed(&self.bytes);
        match self.hasher.results().find(|(_, matches)| *matches != Some(true)) {
            None => Ok(self.bytes),
            Some((BlobEntry { offset, length, .. }, _)) => {
                Err(Error::corrupt(format!("the {length} bytes at offset {offset} do not match their BLAKE3")))
            }
        }
    }
}

impl Repository {
    /// The packs that fail their check. An intact pack is read once.
    pub async fn check_packs(
        &self,
        packs: Vec<PackContents>,
        depth: Depth,
        progress: Progress<'_>,
    ) -> Result<Vec<PackId>> {
        let check = move |pack: PackContents| {
            async move { Ok::<_, Error>(damage_of(self.check_pack(&pack, depth, progress).await)?.err().map(|_| pack.id)) }.boxed()
        };
        let at_once = if depth == Depth::Full { FULL_READS } else { PARALLEL_SMALL };
        let suspects: Vec<Option<PackId>> =
            stream::iter(packs).map(check).buffer_unordered(at_once).boxed().try_collect().await?;
        Ok(suspects.into_iter().flatten().collect())
    }

    /// Those of the packs that lack a footer behind their blobs. Each comes with its size and the end of its last blob.
    pub(crate) async fn without_footer(&self, packs: Vec<(PackId, u64, u64)>) -> Result<Vec<PackId>> {
        let contents = |(id, bytes, end)| PackContents {
            id,
            bytes,
            blobs: vec![BlobEntry { checksum: Checksum::of(&[]), offset: end, length: 0 }],
        };
        self.check_packs(packs.into_iter().map(contents).collect(), Depth::Quick, &|_| ()).await
    }

    /// Reads a pack in full and finds which of its referenced blobs are lost. `None` if it is intact.
    pub async fn diagnose(&self, pack: &PackContents) -> Result<Option<PackDamage>> {
        Ok(self.diagnosis(pack).await?.map(|found| found.damage))
    }

    pub(crate) async fn diagnosis(&self, pack: &PackContents) -> Result<Option<Diagnosis>> {
        let path = self.layout.pack(&pack.id);
        let checked = async {
            let bytes = self.store.stat(&path).await?.bytes;
            self.check_pack(&PackContents { bytes, ..pack.clone() }, Depth::Full, &|_| ()).await
        };
        let checked = checked.await;
        let is_missing = checked.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        let Err(problem) = damage_of(checked)? else { return Ok(None) };
        let lost = if is_missing { pack.blobs.clone() } else { self.lost_blobs(&path, pack).await? };
        // Check that the repository is still mounted; otherwise every pack would look missing.
        self.check_there().await?;
        Ok(Some(Diagnosis { damage: PackDamage { pack: pack.id, problem, lost: ranges_of(&lost) }, is_missing }))
    }

    async fn check_pack(&self, pack: &PackContents, depth: Depth, progress: Progress<'_>) -> Result<()> {
        let path = self.layout.pack(&pack.id);
        if depth == Depth::Quick {
            footer_in(&self.slice(&path, pack.bytes.saturating_sub(FOOTER_BYTES)..pack.bytes).await?, pack, &path)?;
            progress(pack.bytes);
            return Ok(());
        }
        let mut tail = self.read_tail(pack).await?;
        self.hash_range(&path, 0..tail.start, &mut tail.hasher, progress).await?;
        progress(tail.bytes.len() as u64);
        tail.finish().map(drop)
    }

    pub(super) async fn read_tail(&self, pack: &PackContents) -> Result<Tail> {
        let path = self.layout.pack(&pack.id);
        let mut tail_start = pack.bytes.saturating_sub(TAIL_BYTES);
        let mut tail = self.slice(&path, tail_start..pack.bytes).await?;
        let footer = footer_in(&tail, pack, &path)?;
        if footer.trailer_offset < tail_start {
            tail = [self.slice(&path, footer.trailer_offset..tail_start).await?, tail].concat();
            tail_start = footer.trailer_offset;
        }
        let trailer = (footer.trailer_offset - tail_start) as usize..tail.len() - FOOTER_BYTES as usize;
        let mut ranges = pack::parse_trailer(&pack::header(), tail.get(trailer).unwrap_or_default(), &footer, &path)?;
        ranges.push(BlobEntry { checksum: Checksum::of(&pack::header()), offset: 0, length: HEADER_BYTES });
        ranges.extend(&pack.blobs);
        Ok(Tail { start: tail_start, bytes: tail, hasher: RangeHasher::new(ranges) })
    }

    async fn lost_blobs(&self, path: &str, pack: &PackContents) -> Result<Vec<BlobEntry>> {
        let mut hasher = RangeHasher::new(pack.blobs.clone());
        // A damaged chunk of an encrypted pack ends the stream, so the blobs after it are reread one by one.
        let interrupted = damage_of(self.hash_range(path, 0..pack.end(), &mut hasher, &|_| ()).await)?.is_err();
        let doubtful = hasher.results().filter(|(_, matches)| *matches != Some(true)).collect();
        let retry = |(blob, matches): (BlobEntry, Option<bool>)| {
            async move {
                let is_intact = interrupted && matches.is_none() && self.blob_matches(path, blob).await?;
                Ok((!is_intact).then_some(blob))
            }
            .boxed()
        };
        Ok(concurrently(doubtful, retry).await?.into_iter().flatten().collect())
    }

    async fn blob_matches(&self, path: &str, blob: BlobEntry) -> Result<bool> {
        let mut hasher = RangeHasher::new(vec![BlobEntry { offset: 0, ..blob }]);
        let range = blob.offset..blob.offset.saturating_add(blob.length);
        let read = damage_of(self.hash_range(path, range, &mut hasher, &|_| ()).await)?;
        Ok(read.is_ok() && hasher.results().all(|(_, matches)| matches == Some(true)))
    }

    async fn hash_range(
        &self,
        path: &str,
        range: Range<u64>,
        hasher: &mut RangeHasher,
        progress: Progress<'_>,
    ) -> Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let mut body = self.store.get(path, Some(range)).await?;
        while let Some(chunk) = body.try_next().await? {
            hasher.feed(&chunk);
            progress(chunk.len() as u64);
        }
        Ok(())
    }
}

/// The footer at the end of `tail`, if it fits the pack's size and its referenced blobs.
pub(super) fn footer_in(tail: &[u8], pack: &PackContents, path: &str) -> Result<Footer> {
    // A snapshot that we can read has no pack of a newer format, so such a version number is damaged too.
    let footer = pack::parse_footer(&tail[tail.len().saturating_sub(FOOTER_BYTES as usize)..], pack.bytes, path)
        .map_err(|error| Error::corrupt(error.message()))?;
    if footer.trailer_offset < pack.end() {
        return Err(Error::corrupt("the pack is shorter than the manifests say"));
    }
    Ok(footer)
}

/// Merges adjacent blobs into at most `MAX_LOST_RANGES` byte ranges. `blobs` must be sorted by offset.
fn ranges_of(blobs: &[BlobEntry]) -> Vec<(u64, u64)> {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for blob in blobs {
        let (end, is_full) = (blob.offset.saturating_add(blob.length), ranges.len() == MAX_LOST_RANGES);
        match ranges.last_mut() {
            Some((_, last)) if is_full || *last >= blob.offset => *last = end.max(*last),
            _ => ranges.push((blob.offset, end)),
        }
    }
    ranges
}

/// Runs [`Repository::diagnose`] locally or remotely, and may try to repair the damage that it finds.
pub trait Examiner: Sync {
    /// The damage that remains in these packs.
    fn examine(&self, packs: Vec<PackContents>) -> BoxFuture<'_, Result<Vec<PackDamage>>>;
}

impl Examiner for Repository {
    fn examine(&self, packs: Vec<PackContents>) -> BoxFuture<'_, Result<Vec<PackDamage>>> {
        async move {
            let mut found = Vec::new();
            for pack in &packs {
                found.extend(self.diagnose(pack).await?);
            }
            Ok(found)
        }
        .boxed()
    }
}
