//! Checks the hashes of many byte ranges in one pass over an object.

use crate::format::checksum::Checksum;
use crate::format::pack::BlobEntry;

/// Hashes byte ranges of an object whose bytes are fed in order, from offset 0. The ranges may overlap.
pub(super) struct RangeHasher {
    /// The ranges to check, sorted by offset.
    ranges: Vec<BlobEntry>,
    /// Whether each range matched its checksum; `None` until all its bytes were seen.
    matches: Vec<Option<bool>>,
    /// Index of the first range that the input has not reached yet.
    next: usize,
    open: Vec<(usize, blake3::Hasher)>,
    position: u64,
}

impl RangeHasher {
    pub(super) fn new(mut ranges: Vec<BlobEntry>) -> RangeHasher {
        ranges.sort_unstable_by_key(|range| (range.offset, range.length, range.checksum));
        ranges.dedup();
        RangeHasher { matches: vec![None; ranges.len()], ranges, next: 0, open: Vec::new(), position: 0 }
    }

    pub(super) fn feed(&mut self, chunk: &[u8]) {
        let (start, end) = (self.position, self.position + chunk.len() as u64);
        let begun = self.next + self.ranges[self.next..].partition_point(|range| range.offset <= end);
        let new = (self.next..begun).map(|index| (index, blake3::Hasher::new()));
        for (index, mut hasher) in std::mem::take(&mut self.open).into_iter().chain(new) {
            let range = &self.ranges[index];
            let range_end = range.offset.saturating_add(range.length);
            hasher.update(&chunk[(range.offset.max(start) - start) as usize..(range_end.min(end) - start) as usize]);
            if range_end <= end {
                self.matches[index] = Some(Checksum::finish(&hasher) == range.checksum);
            } else {
                self.open.push((index, hasher));
            }
        }
        (self.next, self.position) = (begun, end);
    }

    /// Each range and whether its hash matched; `None` if the input ended before the end of the range.
    pub(super) fn results(self) -> impl Iterator<Item = (BlobEntry, Option<bool>)> {
        self.ranges.into_iter().zip(self.matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_does_not_depend_on_chunk_boundaries() {
        let object: Vec<u8> = (0..100).collect();
        let range = |start: usize, end: usize| BlobEntry {
            checksum: Checksum::of(&object[start..end]),
            offset: start as u64,
            length: (end - start) as u64,
        };
        let wrong = BlobEntry { checksum: Checksum::of(b"x"), ..range(40, 50) };
        let beyond = BlobEntry { length: u64::MAX, ..range(90, 100) };
        for size in 1..=100 {
            let mut hasher = RangeHasher::new(vec![beyond, wrong, range(0, 10), range(5, 100), range(0, 10)]);
            object.chunks(size).for_each(|chunk| hasher.feed(chunk));
            let matches: Vec<_> = hasher.results().map(|(_, matches)| matches).collect();
            assert_eq!(matches, [Some(true), Some(true), Some(false), None], "{size}");
        }
    }
}
