//! Repairs a pack by rewriting it under its own name, which repairs every snapshot that uses it.
//!
//! The new pack is assembled and checked in a temporary file. It keeps every readable byte of the old one at its
//! offset, so a repair cannot make things worse. A crash leaves either the old pack or the new one.

use super::check::{PackContents, footer_in};
use super::report::damage_of;
use crate::crypto::CHUNK_PLAIN_BYTES;
use crate::format::checksum::Checksum;
use crate::format::health::PackDamage;
use crate::format::pack::{self, BlobEntry, FOOTER_BYTES, HEADER_BYTES, MAX_BLOBS};
use crate::repository::Repository;
use crate::repository::objects::if_present;
use crate::write::body::CHUNK_BYTES;
use bytes::{Bytes, BytesMut};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::hdfs::is_missing_block;
use coffer_store::{ByteStream, PutOptions};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use std::collections::HashMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

/// A range of the new pack: a referenced blob, or the bytes between two blobs.
struct Segment {
    range: Range<u64>,
    blob: Option<BlobEntry>,
}

impl Repository {
    /// Replaces the lost blobs of a pack with local files, and writes a new trailer. `sources` lists candidates by hash, and
    /// `spool` is an empty temporary file. Returns false, and writes nothing, if that would not improve the pack.
    /// If the storage refuses to lock the new pack, [`Repository::conclusion`] reports that.
    pub async fn rebuild_pack(
        &self,
        pack: &PackContents,
        damage: &PackDamage,
        sources: &HashMap<Checksum, Vec<PathBuf>>,
        spool: File,
    ) -> Result<bool> {
        let lost = pack.blobs.iter().filter(|blob| damage.loses(blob));
        let offered = |blob: &BlobEntry| Some((*blob, sources.get(&blob.checksum)?.clone()));
        let patches: Vec<(BlobEntry, Vec<PathBuf>)> = lost.filter_map(offered).collect();
        let has_mirror = pack.id.may_have_mirror() && self.exists(&self.layout.pack(&pack.id.mirror())).await?;
        let mirrored = if has_mirror { self.read_from_mirror(pack, damage).await? } else { Vec::new() };
        if patches.is_empty() && mirrored.is_empty() && !damage.lost.is_empty() {
            return Ok(false);
        }
        let path = self.layout.pack(&pack.id);
        let old_bytes = if_present(self.store.stat(&path).await)?.map(|found| found.bytes);
        let old = PackContents { bytes: old_bytes.unwrap_or(0), ..pack.clone() };
        let mut spool = tokio::fs::File::from_std(spool);
        let mut salvage =
            Salvage { repository: self, path: &path, spool: &mut spool, gaps: Vec::new(), may_return: false };
        let end = if old_bytes.is_some() { salvage.copy(&old, damage).await? } else { old.end() };
        let must_be_whole = salvage.may_return;
        for (offset, bytes) in &mirrored {
            spool.seek(SeekFrom::Start(*offset)).await?;
            spool.write_all(bytes).await?;
            spool.flush().await?;
        }
        let segments = segments(&old, end)?;
        let (spool, damage) = (spool.into_std().await, damage.clone());
        let assembled =
            tokio::task::spawn_blocking(move || assemble(spool, &segments, &patches, &damage, must_be_whole)).await;
        let Some((spool, bytes)) = assembled.map_err(|error| Error::bug(format!("repair '{path}': {error}")))?? else {
            return Ok(false);
        };
        // If the pack was missing, do not overwrite one that has reappeared, for example after a remount.
        let options = PutOptions { create_new: old_bytes.is_none(), length_hint: Some(bytes) };
        self.check_there().await?;
        let write = match has_mirror {
            true => self.store.put_metadata(&path, body_of(spool), options),
            false => self.store.put(&path, body_of(spool), options),
        };
        self.rewrite(&path, write.map_ok(drop).boxed()).await?;
        Ok(true)
    }

    /// The offsets and bytes of the lost manifest layers that are intact in the pack's mirror.
    async fn read_from_mirror(&self, pack: &PackContents, damage: &PackDamage) -> Result<Vec<(u64, Bytes)>> {
        let mut found = Vec::new();
        for blob in pack.blobs.iter().filter(|blob| damage.loses(blob)) {
            let read = damage_of(self.read_blob(pack.id.mirror(), *blob).await)?;
            found.extend(read.map(|bytes| (blob.offset, bytes)));
        }
        Ok(found)
    }
}

/// Copies the readable parts of an old pack to the temporary file (`spool`).
struct Salvage<'a> {
    repository: &'a Repository,
    path: &'a str,
    spool: &'a mut tokio::fs::File,
    /// The byte ranges that were skipped because they are corrupt.
    gaps: Vec<Range<u64>>,
    /// Whether any gap is in a missing HDFS block that a DataNode may bring back.
    may_return: bool,
}

impl Salvage<'_> {
    /// Copies the pack's blobs, including those that no readable manifest names. Returns their end offset.
    async fn copy(&mut self, pack: &PackContents, damage: &PackDamage) -> Result<u64> {
        let tail = self.repository.slice(self.path, pack.bytes.saturating_sub(FOOTER_BYTES)..pack.bytes).await;
        let footer = damage_of(tail.and_then(|tail| footer_in(&tail, pack, self.path)))?;
        // Without a valid footer, copy to the end: any byte may be in a blob, and an encrypted pack's size may be 0.
        let (mut end, limit) = match footer {
            Ok(footer) => (footer.trailer_offset, footer.trailer_offset),
            Err(_) => (pack.bytes.max(pack.end()), u64::MAX),
        };
        let mut start = HEADER_BYTES;
        loop {
            let (reached, is_corrupt) = self.copy_readable(start..limit).await?;
            // A damaged chunk of an encrypted pack ends the stream, so resume at the next chunk, which is independent.
            start = (reached / CHUNK_PLAIN_BYTES + 1) * CHUNK_PLAIN_BYTES;
            self.gaps.extend(is_corrupt.then_some(reached..start));
            if !is_corrupt || start >= end {
                end = end.max(reached);
                break;
            }
        }
        // Reread intact blobs that overlap a gap: HDFS withholds a whole packet because of one bad byte.
        for blob in pack.blobs.iter().filter(|blob| !damage.loses(blob)) {
            let range = blob.offset..blob.offset.saturating_add(blob.length);
            if self.gaps.iter().any(|gap| gap.start < range.end && range.start < gap.end) {
                self.copy_readable(range).await?;
            }
        }
        self.spool.flush().await?;
        Ok(end)
    }

    /// Copies `range` to `spool`. Returns the offset that the copy reached, and whether corruption stopped it.
    async fn copy_readable(&mut self, range: Range<u64>) -> Result<(u64, bool)> {
        let mut position = self.spool.seek(SeekFrom::Start(range.start)).await?;
        let mut body = stream::once(self.repository.store.get(self.path, Some(range))).try_flatten();
        loop {
            match body.try_next().await {
                Ok(Some(chunk)) => {
                    self.spool.write_all(&chunk).await?;
                    position += chunk.len() as u64;
                }
                Ok(None) => return Ok((position, false)),
                Err(error) if error.kind() == ErrorKind::Corrupt => {
                    self.may_return |= is_missing_block(&error);
                    return Ok((position, true));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Splits the pack, from the end of its header to `end`, into contiguous segments.
fn segments(pack: &PackContents, end: u64) -> Result<Vec<Segment>> {
    let (mut segments, mut next) = (Vec::new(), HEADER_BYTES);
    for blob in &pack.blobs {
        if blob.offset < next {
            return Err(Error::corrupt("the manifests disagree about the content of the pack"));
        }
        segments.extend((next < blob.offset).then_some(Segment { range: next..blob.offset, blob: None }));
        next = blob.offset.saturating_add(blob.length);
        segments.push(Segment { range: blob.offset..next, blob: Some(*blob) });
    }
    segments.extend((next < end && segments.len() < MAX_BLOBS).then_some(Segment { range: next..end, blob: None }));
    Ok(segments)
}

/// Patches `spool` into a complete pack and returns it with its size. `None` if all lost blobs stay lost. Blocking.
fn assemble(
    mut spool: File,
    segments: &[Segment],
    patches: &[(BlobEntry, Vec<PathBuf>)],
    damage: &PackDamage,
    must_be_whole: bool,
) -> Result<Option<(File, u64)>> {
    let end = segments.last().map_or(HEADER_BYTES, |last| last.range.end);
    spool.set_len(end)?;
    for (blob, candidates) in patches {
        if let Some(source) = candidates.iter().find_map(|path| open_if_equal(path, blob)) {
            spool.seek(SeekFrom::Start(blob.offset))?;
            std::io::copy(&mut source.take(blob.length), &mut spool)?;
        }
    }
    spool.rewind()?;
    spool.write_all(&pack::header())?;
    let (mut entries, mut improved) = (Vec::with_capacity(segments.len()), damage.lost.is_empty());
    for Segment { range, blob } in segments {
        let length = range.end - range.start;
        let checksum = hash((&spool).take(length))?;
        match blob {
            Some(blob) if must_be_whole && checksum != blob.checksum => {
                return Err(Error::conflict(
                    "this backend lacks some files of the pack, and rewriting it would discard an HDFS block that may come back. \
                     If the block is lost for good, delete the pack and run REPAIR SNAPSHOT again",
                ));
            }
            Some(blob) if damage.loses(blob) => improved |= checksum == blob.checksum,
            Some(blob) if checksum != blob.checksum => {
                return Err(Error::conflict("the pack changed during the repair; run REPAIR SNAPSHOT again"));
            }
            _ => {}
        }
        entries.push(BlobEntry { checksum, offset: range.start, length });
    }
    let trailer = pack::trailer(&entries, end);
    spool.write_all(&trailer)?;
    spool.rewind()?;
    Ok(improved.then_some((spool, end + trailer.len() as u64)))
}

/// Opens a source file if its hash matches the blob. The file may have been compacted away or be damaged too.
fn open_if_equal(path: &Path, blob: &BlobEntry) -> Option<File> {
    let mut file = File::open(path).ok()?;
    (hash(&file).ok()? == blob.checksum && file.rewind().is_ok()).then_some(file)
}

fn hash(reader: impl Read) -> std::io::Result<Checksum> {
    Ok(Checksum::finish(blake3::Hasher::new().update_reader(reader)?))
}

fn body_of(file: File) -> ByteStream {
    let next = |mut file: tokio::fs::File| async move {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        Ok::<_, Error>((file.read_buf(&mut chunk).await? > 0).then(|| (chunk.freeze(), file)))
    };
    stream::try_unfold(tokio::fs::File::from_std(file), next).boxed()
}
