//! Which bytes of packs have been read, and when. Pure.
//!
//! Neighbouring files are one range, so a pack that was read in full takes one entry, however many files it has. A drill of
//! one partition reads only that partition's files, and the rest of their packs stays unread.

use crate::format::layout::PackId;
use crate::format::pack::BlobEntry;
use std::collections::BTreeMap;

/// Maximum ranges, about 320 MB. Further ones count as unread.
const MAX_RANGES: usize = 4_000_000;

/// By pack and start: the end, and since when all of it has been read.
#[derive(Debug, Default)]
pub(super) struct ReadRanges(BTreeMap<(PackId, u64), (u64, u64)>);

impl ReadRanges {
    /// The start, end and time of the last range that starts at or before `offset`.
    fn at_or_before(&self, pack: PackId, offset: u64) -> Option<(u64, u64, u64)> {
        self.0.range((pack, 0)..=(pack, offset)).next_back().map(|((_, start), (end, ms))| (*start, *end, *ms))
    }

    /// When the blob was last read.
    pub(super) fn read_ms(&self, pack: PackId, blob: &BlobEntry) -> Option<u64> {
        let (_, end, ms) = self.at_or_before(pack, blob.offset)?;
        (blob.offset.saturating_add(blob.length) <= end).then_some(ms)
    }

    /// Records that the blob was read at `ms`, unless a later read is known.
    pub(super) fn add(&mut self, pack: PackId, blob: &BlobEntry, ms: u64) {
        let (mut start, mut end) = (blob.offset, blob.offset.saturating_add(blob.length));
        if start == end || self.read_ms(pack, blob) >= Some(ms) {
            return;
        }
        if let Some((first, last, earlier_ms)) = self.at_or_before(pack, start).filter(|(_, last, _)| *last > start) {
            self.0.remove(&(pack, first));
            self.0.extend((first < start).then_some(((pack, first), (start, earlier_ms))));
            self.0.extend((end < last).then_some(((pack, end), (last, earlier_ms))));
        }
        if let Some((first, ..)) = self.at_or_before(pack, start).filter(|(_, last, at)| (*last, *at) == (start, ms)) {
            start = first;
        }
        if let Some((last, _)) = self.0.get(&(pack, end)).copied().filter(|(_, at)| *at == ms) {
            self.0.remove(&(pack, end));
            end = last;
        }
        if self.0.len() < MAX_RANGES || self.0.contains_key(&(pack, start)) {
            self.0.insert((pack, start), (end, ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::checksum::Checksum;
    use crate::format::layout::PackPrefix;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    fn blob(number: u64) -> BlobEntry {
        BlobEntry { checksum: Checksum::of(b""), offset: 16 + 10 * number, length: 10 }
    }

    #[test]
    fn ranges_agree_with_a_time_per_file_and_a_whole_pack_takes_one() {
        let packs = [0, 1].map(|lane| PackId::random(PackPrefix::random(), lane));
        for seed in 0..100 {
            let (mut random, mut ranges, mut times) =
                (StdRng::seed_from_u64(seed), ReadRanges::default(), [[None; 12]; 2]);
            for _ in 0..40 {
                let (pack, number, ms) =
                    (random.random_range(0..2), random.random_range(0..12), random.random_range(1..4));
                ranges.add(packs[pack], &blob(number), ms);
                times[pack][number as usize] = times[pack][number as usize].max(Some(ms));
                let found = packs.map(|pack| std::array::from_fn(|number| ranges.read_ms(pack, &blob(number as u64))));
                assert_eq!(found, times, "seed {seed}");
            }
            for number in (0..12).map(|number| number * 5 % 12) {
                packs.iter().for_each(|pack| ranges.add(*pack, &blob(number), 9));
            }
            assert_eq!(ranges.0.len(), 2, "seed {seed}");
        }
    }
}
