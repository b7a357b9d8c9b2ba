//! Direct I/O for large objects. Backups are written once and rarely read, so the page cache would only cost CPU for
//! allocating, zeroing and copying pages, and displace the data of queries. Durability still depends on the syncs.

use crate::blocks::{ALIGNMENT, Block, BlockPool};
use bytes::Bytes;
use rustix::fs::{OFlags, fcntl_setfl, fstatfs};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Smaller objects and ranges go through the page cache.
pub(super) const MIN_DIRECT_BYTES: u64 = 1 << 20;
/// The capacity of a [`Block`].
pub(super) const BLOCK_BYTES: usize = coffer_proto::channel::MESSAGE_BYTES;
/// Maximum blocks in huge pages.
const MAPPED_BLOCKS: usize = 64;
/// ext4 and XFS. Network file systems need the page cache to read ahead and to keep several writes in flight.
const FILE_SYSTEMS: [u32; 2] = [0xef53, 0x5846_5342];

pub(super) static BLOCKS: BlockPool = BlockPool::new(BLOCK_BYTES, MAPPED_BLOCKS);

/// Reads `length` bytes at the aligned `offset` into the empty `block`.
pub(super) fn read(mut block: Block, file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let mut filled = 0;
    while filled < length {
        let (at, wanted) = (offset + filled as u64, length.next_multiple_of(ALIGNMENT) - filled);
        match block.read_with(|room| buffered_if_refused(file, || file.read_at(&mut room[..wanted], at))) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => filled += read?,
        }
    }
    Ok(Bytes::from_owner(block).slice(..length))
}

/// Switches `file` to direct I/O, if its file system is suited to it.
pub(super) fn enable(file: &File) -> bool {
    let is_suited =
        fstatfs(file).is_ok_and(|found| u32::try_from(found.f_type).is_ok_and(|kind| FILE_SYSTEMS.contains(&kind)));
    is_suited && fcntl_setfl(file, OFlags::DIRECT).is_ok()
}

/// Repeats `request` through the page cache if it needs a larger alignment than ours.
fn buffered_if_refused<T>(file: &File, mut request: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    match request() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            fcntl_setfl(file, OFlags::empty())?;
            request()
        }
        outcome => outcome,
    }
}

/// Writes a file from its start, in whole blocks.
#[derive(Debug)]
pub(super) struct Writer {
    block: Block,
    offset: u64,
}

impl Writer {
    pub(super) fn new() -> Writer {
        Writer { block: BLOCKS.take(), offset: 0 }
    }

    pub(super) fn write(&mut self, file: &File, bytes: &[u8]) -> io::Result<()> {
        self.block.feed(bytes, |full| {
            buffered_if_refused(file, || file.write_all_at(full, self.offset))?;
            self.offset += full.len() as u64;
            Ok(())
        })
    }

    /// Writes the last, partial block through the page cache.
    pub(super) fn finish(self, file: &File) -> io::Result<()> {
        fcntl_setfl(file, OFlags::empty())?;
        file.write_all_at(self.block.as_ref(), self.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_of_any_size_are_read_back_in_order() {
        let content: Vec<u8> = (0..4 * BLOCK_BYTES + 5).map(|at| (at % 251) as u8).collect();
        for piece in [1_000, BLOCK_BYTES, BLOCK_BYTES + 1] {
            let (file, mut writer) = (tempfile::tempfile().unwrap(), Writer::new());
            enable(&file);
            for bytes in content.chunks(piece) {
                writer.write(&file, bytes).unwrap();
            }
            writer.finish(&file).unwrap();
            enable(&file);
            for (at, expected) in (0..).step_by(BLOCK_BYTES).zip(content.chunks(BLOCK_BYTES)) {
                assert_eq!(read(BLOCKS.take(), &file, at, expected.len()).unwrap(), expected, "{piece} {at}");
            }
            let beyond = read(BLOCKS.take(), &file, 4 * BLOCK_BYTES as u64, 6);
            assert_eq!(beyond.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        }
    }
}
