//! Hashes a blob, or a piece of one, and writes it to its files. Blocking; syncing is left to the caller.
//!
//! Large blobs are collected in aligned blocks, which BLAKE3 hashes fastest, and written with direct I/O. That saves
//! allocating, writing back and evicting page cache, and keeps a restore from displacing the data of queries.

use crate::transfer::limits::{BLOCK_BYTES, FETCHES, MIN_DIRECT_BYTES};
use blake3::hazmat::HasherExt;
use coffer_stdx::error::Context;
use coffer_stdx::{Result, fsx};
use coffer_store::blocks::{ALIGNMENT, Block, BlockPool};
use rustix::fs::{FallocateFlags, OFlags, fallocate, fcntl_setfl};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// This much of a file's end goes through the page cache, because the restore reads each Parquet footer.
const CACHED_TAIL_BYTES: usize = 16 << 10;

static BLOCKS: BlockPool = BlockPool::new(BLOCK_BYTES, FETCHES);

/// A file that is being restored.
pub(super) struct Destination {
    file: File,
    path: PathBuf,
}

impl Destination {
    /// Creates a file for `bytes` bytes. An existing one is unlinked, because truncating it could damage another tablet
    /// through a hard link.
    pub(super) fn create(path: PathBuf, bytes: u64) -> Result<Destination> {
        let file = File::create_new(&path).or_else(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => std::fs::remove_file(&path).and_then(|()| File::create_new(&path)),
            _ => Err(error),
        });
        let file = file.context(|| format!("create {}", path.display()))?;
        if bytes > BLOCK_BYTES as u64 {
            // Preallocation only prevents fragmentation. If space is short, a write reports it.
            let _ = fallocate(&file, FallocateFlags::empty(), 0, bytes);
        }
        Ok(Destination { file, path })
    }

    /// Opens a file that [`Destination::create`] made.
    pub(super) fn open(path: PathBuf) -> Result<Destination> {
        let file = File::options().write(true).open(&path).context(|| format!("open {}", path.display()))?;
        Ok(Destination { file, path })
    }

    /// Writes past the page cache. If the file system refuses that, starts write-back instead.
    fn write_direct(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if fcntl_setfl(&self.file, OFlags::DIRECT).is_ok() {
            let written = self.file.write_all_at(bytes, offset);
            fcntl_setfl(&self.file, OFlags::empty())?;
            if !written.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput) {
                return written;
            }
        }
        self.file.write_all_at(bytes, offset)?;
        // The hint starts at 0, so that it also evicts the pages that are already on disk.
        fsx::begin_write_back(&self.file, 0, offset + bytes.len() as u64);
        Ok(())
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let direct = match bytes.len() {
            ..MIN_DIRECT_BYTES => return self.file.write_all_at(bytes, offset),
            BLOCK_BYTES => BLOCK_BYTES,
            last => (last - CACHED_TAIL_BYTES) / ALIGNMENT * ALIGNMENT,
        };
        self.write_direct(&bytes[..direct], offset)?;
        self.file.write_all_at(&bytes[direct..], offset + direct as u64)
    }
}

pub(super) struct BlobWriter {
    files: Vec<Destination>,
    hasher: Option<blake3::Hasher>,
    /// The file offset of the next write.
    offset: u64,
    /// The block being filled. Small blobs have none.
    block: Option<Block>,
}

impl BlobWriter {
    /// Creates a writer for `range` of `files`. The range must be a subtree of the blob's BLAKE3 tree.
    pub(super) fn new(files: Vec<Destination>, range: Range<u64>) -> BlobWriter {
        let mut hasher = blake3::Hasher::new();
        hasher.set_input_offset(range.start);
        BlobWriter { hasher: Some(hasher), ..BlobWriter::unhashed(files, range) }
    }

    /// Creates a writer for any range that starts at a page boundary.
    pub(super) fn unhashed(files: Vec<Destination>, range: Range<u64>) -> BlobWriter {
        let block = (range.end - range.start >= MIN_DIRECT_BYTES as u64).then(|| BLOCKS.take());
        BlobWriter { files, hasher: None, offset: range.start, block }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<()> {
        let Some(mut block) = self.block.take() else { return self.write(bytes) };
        block.feed(bytes, |full| self.write(full))?;
        self.block = Some(block);
        Ok(())
    }

    /// Writes the remaining bytes, and returns the hash state of the range.
    pub(super) fn finish(mut self) -> Result<blake3::Hasher> {
        if let Some(block) = self.block.take() {
            self.write(block.as_ref())?;
        }
        Ok(self.hasher.unwrap_or_default())
    }

    /// Writes the whole pages of a range that ends early, so that the next attempt need not fetch them.
    pub(super) fn abandon(mut self) -> Result<()> {
        let Some(block) = self.block.take() else { return Ok(()) };
        self.write(&block.as_ref()[..block.as_ref().len() / ALIGNMENT * ALIGNMENT])
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        if let Some(hasher) = &mut self.hasher {
            hasher.update(bytes);
        }
        for file in &self.files {
            file.write(bytes, self.offset).context(|| format!("write {}", file.path.display()))?;
        }
        self.offset += bytes.len() as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_around_every_threshold_are_written_and_hashed() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["a", "b"].map(|name| dir.path().join(name));
        let edges = [2 * BLOCK_BYTES + MIN_DIRECT_BYTES, BLOCK_BYTES, MIN_DIRECT_BYTES, 1];
        for length in edges.into_iter().flat_map(|edge| [edge + 1, edge, edge - 1]) {
            let mut content = vec![0; length];
            blake3::Hasher::new().finalize_xof().fill(&mut content);
            let files = paths.clone().map(|path| Destination::create(path, length as u64).unwrap());
            let mut writer = BlobWriter::new(files.into(), 0..length as u64);
            content.chunks(300_001).for_each(|chunk| writer.push(chunk).unwrap());
            assert_eq!(writer.finish().unwrap().finalize(), blake3::hash(&content));
            assert!(paths.iter().all(|path| std::fs::read(path).unwrap() == content), "{length}");
        }
    }

    #[test]
    fn a_refused_direct_write_goes_through_the_page_cache() {
        let dir = tempfile::tempdir().unwrap();
        let file = Destination::create(dir.path().join("a"), 4).unwrap();
        file.write_direct(b"abc", 1).unwrap();
        assert_eq!(std::fs::read(&file.path).unwrap(), b"\0abc");
    }
}
