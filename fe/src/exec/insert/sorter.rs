//! Sorts byte strings and drops duplicates, in bounded memory. Blocking.
//!
//! Sorted runs go to one unnamed temporary file, which the kernel removes after a crash too.

use coffer_fe_meta::error::{Error, Result};
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Memory that an entry takes besides its bytes.
const ENTRY_BYTES: usize = 64;
/// Maximum runs in the file. The merge holds one entry and `READ_BYTES` of each.
const MAX_RUNS: usize = 8_192;
const READ_BYTES: usize = 4 << 10;

type Run = Box<dyn Iterator<Item = io::Result<Vec<u8>>> + Send>;

pub(super) struct Sorter {
    buffer: BTreeSet<Vec<u8>>,
    buffered_bytes: usize,
    max_bytes: usize,
    file: Option<Arc<File>>,
    runs: Vec<Run>,
}

impl Sorter {
    /// Writes a run whenever the entries take more than `max_bytes` of memory.
    pub(super) fn new(max_bytes: usize) -> Sorter {
        Sorter { buffer: BTreeSet::new(), buffered_bytes: 0, max_bytes, file: None, runs: Vec::new() }
    }

    pub(super) fn add(&mut self, entry: Vec<u8>) -> Result<()> {
        let bytes = entry.len() + ENTRY_BYTES;
        if self.buffer.insert(entry) {
            self.buffered_bytes += bytes;
        }
        if self.buffered_bytes <= self.max_bytes {
            return Ok(());
        }
        if self.runs.len() == MAX_RUNS {
            return Err(Error::limit("the statement selects too many rows to sort their keys; change fewer at a time"));
        }
        self.write_run().map_err(file_error)
    }

    fn write_run(&mut self) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => Arc::clone(self.file.insert(Arc::new(tempfile::tempfile()?))),
        };
        let mut writer = BufWriter::new(Arc::clone(&file));
        let (offset, count) = (writer.stream_position()?, self.buffer.len());
        for entry in std::mem::take(&mut self.buffer) {
            writer.write_all(&entry.len().to_le_bytes())?;
            writer.write_all(&entry)?;
        }
        writer.flush()?;
        self.buffered_bytes = 0;
        let mut reader = BufReader::with_capacity(READ_BYTES, FileCursor { file, offset });
        self.runs.push(Box::new((0..count).map(move |_| read_entry(&mut reader))));
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Sorted> {
        self.runs.push(Box::new(self.buffer.into_iter().map(Ok)));
        let mut sorted = Sorted { runs: self.runs, heads: BinaryHeap::new() };
        (0..sorted.runs.len()).try_for_each(|run| sorted.advance(run))?;
        Ok(sorted)
    }
}

/// The distinct entries, to be taken in ascending order.
pub(super) struct Sorted {
    runs: Vec<Run>,
    /// The next entry of each run that has one, and the run's index.
    heads: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
}

impl Sorted {
    pub(super) fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Removes the smallest entry if it equals `entry`, and returns whether it did.
    pub(super) fn take_if_next(&mut self, entry: &[u8]) -> Result<bool> {
        let mut found = false;
        while let Some(&Reverse((_, run))) = self.heads.peek().filter(|Reverse((head, _))| head == entry) {
            self.heads.pop();
            self.advance(run)?;
            found = true;
        }
        Ok(found)
    }

    fn advance(&mut self, run: usize) -> Result<()> {
        if let Some(entry) = self.runs[run].next() {
            self.heads.push(Reverse((entry.map_err(file_error)?, run)));
        }
        Ok(())
    }
}

/// Reads a shared file from a position of its own.
struct FileCursor {
    file: Arc<File>,
    offset: u64,
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

fn read_entry(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; size_of::<usize>()];
    reader.read_exact(&mut length)?;
    let mut entry = vec![0; usize::from_le_bytes(length)];
    reader.read_exact(&mut entry).map(|()| entry)
}

fn file_error(error: io::Error) -> Error {
    Error::limit(format!(
        "cannot sort the keys of the selected rows in {}: {error}; give the frontend a writable TMPDIR with free space, \
         or change fewer rows at a time",
        std::env::temp_dir().display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_come_once_and_in_order_from_any_number_of_runs() {
        for max_bytes in [0, 1_000, usize::MAX] {
            let mut sorter = Sorter::new(max_bytes);
            // Each even number below 200 three times, out of order.
            for number in 0..300_u32 {
                sorter.add((number * 37 % 100 * 2).to_be_bytes().to_vec()).unwrap();
            }
            assert_eq!(sorter.file.is_none(), max_bytes == usize::MAX);
            let mut sorted = sorter.finish().unwrap();
            assert!(!sorted.take_if_next(&2_u32.to_be_bytes()).unwrap(), "0 cannot be skipped");
            for number in 0..200_u32 {
                assert_eq!(sorted.take_if_next(&number.to_be_bytes()).unwrap(), number % 2 == 0, "{number}");
                assert_eq!(sorted.is_empty(), number >= 198);
            }
        }
    }
}
