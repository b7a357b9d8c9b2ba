//! Plans the ranged reads of packs, and the file that each byte goes to. Pure.
//!
//! The blobs of a pack are sorted by offset and read together while the gaps between them are small. A read is split at
//! [`MAX_FETCH_BYTES`] or less, so that several connections share a large pack. Only `piece` splits a single blob.

use crate::transfer::limits::FETCHES;
use coffer_repo::{Checksum, PackId};
use std::collections::BTreeMap;
use std::ops::Range;

/// The largest gap between two wanted blobs that is read and discarded to save a request.
pub const MAX_GAP_BYTES: u64 = 1 << 20;
/// Maximum length of a read, unless it is a single blob.
pub const MAX_FETCH_BYTES: u64 = 16 << 20;
/// The length to which reads shrink so that a small restore can use many connections.
const MIN_FETCH_BYTES: u64 = 4 << 20;

/// To save requests, a restore may read one unwanted byte per this many wanted bytes.
const WANTED_PER_WASTED_BYTE: u64 = 32;
/// A plan with more requests than this also reads across gaps of up to [`REQUEST_BYTES`], regardless of waste.
const MANY_REQUESTS: usize = 256;
/// Roughly the number of bytes that take as long to read as one extra request.
const REQUEST_BYTES: u64 = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Want {
    pub offset: u64,
    pub length: u64,
    pub checksum: Checksum,
    /// The destination file, as an index into the caller's list.
    pub file: usize,
}

/// One ranged read and the blobs in it, by offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    pub pack: PackId,
    /// The byte range, from the start of the first blob to the end of the last.
    pub range: Range<u64>,
    /// The blobs. They do not overlap, except that one blob may appear several times in a row.
    pub wants: Vec<Want>,
}

impl Fetch {
    pub(super) fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// The same blobs, in reads that cover no other bytes.
    pub(super) fn without_gaps(&self) -> Vec<Fetch> {
        joined(self.wants.iter().map(|want| (self.pack, *want)), 0, MAX_FETCH_BYTES)
    }
}

/// All reads for `wants`, pack by pack.
pub fn fetches(wants: impl IntoIterator<Item = (PackId, Want)>) -> Vec<Fetch> {
    joined(wants, MAX_GAP_BYTES, MAX_FETCH_BYTES)
}

/// The length of reads that gives each connection about two. A power of two.
pub(super) fn fetch_bytes(wants: &[(PackId, Want)]) -> u64 {
    let total = wants.iter().map(|(_, want)| want.length).fold(0, u64::saturating_add);
    (total / (2 * FETCHES as u64)).clamp(MIN_FETCH_BYTES, MAX_FETCH_BYTES).next_power_of_two()
}

/// Like [`fetches`], but reads across only the smallest gaps, since gaps hold blobs that other backends download.
pub(super) fn low_waste_fetches(wants: &[(PackId, Want)]) -> Vec<Fetch> {
    let max_bytes = fetch_bytes(wants);
    let exact = joined(wants.iter().copied(), 0, max_bytes);
    let neighbours = exact.windows(2).filter(|pair| pair[0].pack == pair[1].pack);
    let gaps = neighbours.filter_map(|pair| pair[1].range.start.checked_sub(pair[0].range.end));
    let mut gaps: Vec<u64> = gaps.filter(|gap| (1..=MAX_GAP_BYTES).contains(gap)).collect();
    gaps.sort_unstable();
    let wanted = exact.iter().map(Fetch::bytes).fold(0, u64::saturating_add);
    let (mut max_gap, mut wasted, mut requests) = (0, 0, exact.len());
    for equal in gaps.chunk_by(|one, next| one == next) {
        wasted += equal.iter().sum::<u64>();
        if wasted > wanted / WANTED_PER_WASTED_BYTE && (requests <= MANY_REQUESTS || equal[0] > REQUEST_BYTES) {
            break;
        }
        (max_gap, requests) = (equal[0], requests - equal.len());
    }
    joined(wants.iter().copied(), max_gap, max_bytes)
}

fn joined(wants: impl IntoIterator<Item = (PackId, Want)>, max_gap: u64, max_bytes: u64) -> Vec<Fetch> {
    let mut by_pack: BTreeMap<PackId, Vec<Want>> = BTreeMap::new();
    for (pack, want) in wants {
        by_pack.entry(pack).or_default().push(want);
    }
    let mut fetches = Vec::new();
    for (pack, mut wants) in by_pack {
        wants.sort_by_key(|want| (want.offset, want.length));
        for want in wants {
            let end = want.offset.saturating_add(want.length);
            match fetches.last_mut() {
                Some(Fetch { pack: last, range, wants })
                    if *last == pack && joins(range, &want, wants.last(), max_gap, max_bytes) =>
                {
                    range.end = range.end.max(end);
                    wants.push(want);
                }
                _ => fetches.push(Fetch { pack, range: want.offset..end, wants: vec![want] }),
            }
        }
    }
    fetches
}

fn joins(range: &Range<u64>, want: &Want, last: Option<&Want>, max_gap: u64, max_bytes: u64) -> bool {
    if last.is_some_and(|last| last.offset == want.offset && last.length == want.length) {
        return true;
    }
    let end = want.offset.saturating_add(want.length);
    // A valid pack has no partially overlapping blobs. Read such a blob separately; its hash check detects any damage.
    want.offset >= range.end && want.offset - range.end <= max_gap && end - range.start <= max_bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_repo::PackPrefix;
    use proptest::prelude::*;

    fn want(offset: u64, length: u64, file: usize) -> Want {
        Want { offset, length, checksum: Checksum::of(b""), file }
    }

    fn shape(fetches: &[Fetch]) -> Vec<(Range<u64>, Vec<usize>)> {
        fetches.iter().map(|f| (f.range.clone(), f.wants.iter().map(|want| want.file).collect())).collect()
    }

    #[test]
    fn near_blobs_are_read_together_and_far_ones_are_not() {
        let pack = PackId::random(PackPrefix::random(), 0);
        let far = 30 + MAX_GAP_BYTES + 1;
        let wants = [want(far, 5, 3), want(16, 4, 0), want(25, 5, 2), want(20, 0, 1), want(16, 4, 4)];
        let found = fetches(wants.map(|want| (pack, want)));
        assert_eq!(shape(&found), [(16..30, vec![0, 4, 1, 2]), (far..far + 5, vec![3])]);
    }

    #[test]
    fn reads_are_split_between_blobs_and_packs() {
        let (one, two) = (PackId::random(PackPrefix::random(), 0), PackId::random(PackPrefix::random(), 0));
        let half = MAX_FETCH_BYTES / 2;
        let wants = [(one, want(0, half, 0)), (one, want(half, half, 1)), (one, want(2 * half, 9 * half, 2))];
        assert_eq!(shape(&fetches(wants)), [(0..2 * half, vec![0, 1]), (2 * half..11 * half, vec![2])]);
        assert_eq!(fetches([(one, want(0, 1, 0)), (two, want(1, 1, 1))]).len(), 2);
    }

    #[test]
    fn a_restore_reads_gaps_only_within_its_budget_or_to_save_many_requests() {
        let pack = PackId::random(PackPrefix::random(), 0);
        let requests = |count: u64, length: u64, gap: u64| {
            let wants: Vec<_> = (0..count).map(|n| (pack, want(n * (length + gap), length, n as usize))).collect();
            low_waste_fetches(&wants).len()
        };
        assert_eq!(requests(10, 1_000, 30), 1);
        assert_eq!(requests(10, 1_000, 2_000), 10);
        assert_eq!(requests(500, 1_000, 2_000), 1);
        assert_eq!(requests(500, 1_000, REQUEST_BYTES + 1), 500);
    }

    #[test]
    fn a_small_restore_makes_shorter_reads() {
        let pack = PackId::random(PackPrefix::random(), 0);
        let first_read_mib = |mib: u64| {
            let wants: Vec<_> = (0..mib).map(|n| (pack, want(n << 20, 1 << 20, n as usize))).collect();
            low_waste_fetches(&wants)[0].bytes() >> 20
        };
        assert_eq!([20, 300, 2_000].map(first_read_mib), [4, 8, 16]);
    }

    #[test]
    fn overlaps_are_read_on_their_own() {
        let pack = PackId::random(PackPrefix::random(), 0);
        let wants = [want(0, 10, 0), want(5, 10, 1)];
        assert_eq!(shape(&fetches(wants.map(|want| (pack, want)))), [(0..10, vec![0]), (5..15, vec![1])]);
    }

    proptest! {
        #[test]
        fn every_want_is_in_one_fetch_that_covers_it(
            spans in proptest::collection::vec((0_u64..300 << 20, 0_u64..40 << 20, 0_u8..3), 0..40),
        ) {
            let prefix = PackPrefix::random();
            let packs = [0, 1, 2].map(|lane| PackId::random(prefix, lane));
            let wants: Vec<(PackId, Want)> = spans
                .iter()
                .enumerate()
                .map(|(file, (offset, length, pack))| (packs[usize::from(*pack)], want(*offset, *length, file)))
                .collect();
            let mut seen = Vec::new();
            for fetch in fetches(wants.iter().copied()) {
                prop_assert!(fetch.wants.len() == 1 || fetch.range.end - fetch.range.start <= MAX_FETCH_BYTES
                    || fetch.wants.iter().all(|want| want.offset == fetch.range.start));
                let mut at = fetch.range.start;
                for found in &fetch.wants {
                    prop_assert!(wants.contains(&(fetch.pack, *found)));
                    prop_assert!(found.offset >= at || found.offset + found.length == at);
                    at = at.max(found.offset + found.length);
                    seen.push(found.file);
                }
                prop_assert_eq!(at, fetch.range.end);
            }
            seen.sort_unstable();
            prop_assert_eq!(seen, (0..wants.len()).collect::<Vec<_>>());
        }
    }
}
