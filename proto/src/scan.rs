//! What frontend and backend have to agree on about scans: how one of a tablet can be taken up by another replica (the
//! ranges of versions in which its rows come), and sets of keys that a join sends ahead.

use bytes::Bytes;
use coffer_stdx::{Error, Result};

/// Key of the metadata of a scan's schema: the layout of the tablet, where the order of rows depends on it.
pub const LAYOUT: &str = "coffer.layout";
/// Key of the metadata of a scan's schema: there when the condition of the ticket was applied. A backend that is older
/// than conditions would send all rows.
pub const CONDITION: &str = "coffer.condition";
/// Key of the metadata of a scan's schema: present when the ticket's `after_version` was applied.
pub const AFTER_VERSION: &str = "coffer.after_version";

/// Ranges of versions as text: `2-7,8-8`.
pub fn format_layout(ranges: &[(u64, u64)]) -> String {
    ranges.iter().map(|(from, to)| format!("{from}-{to}")).collect::<Vec<_>>().join(",")
}

/// Read what [`format_layout`] made.
pub fn parse_layout(text: &str) -> Result<Vec<(u64, u64)>> {
    let range = |part: &str| part.split_once('-').and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    let ranges: Option<Vec<(u64, u64)>> = text.split(',').map(range).collect();
    ranges.ok_or_else(|| Error::invalid(format!("'{text}' is no layout of a tablet")))
}

/// Keys that one word of a sketch is meant for.
const KEYS_PER_WORD: usize = 4;
const WORD_BYTES: usize = 8;

/// A number as it stands in a sketch.
pub fn key_hash(value: i128) -> u64 {
    // Both halves, then the mixing of SplitMix64.
    let mut hash = (value as u64) ^ ((value >> 64) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// A set of numbers in two bytes for each: it knows all of them, and takes about one in a hundred others for one of them.
#[derive(Debug, Clone)]
pub struct KeySketch {
    words: Vec<u64>,
}

impl KeySketch {
    /// Of at most `count` hashes.
    pub fn new(hashes: impl IntoIterator<Item = u64>, count: usize) -> KeySketch {
        let mut words = vec![0; count.div_ceil(KEYS_PER_WORD).max(1)];
        for hash in hashes {
            let place = place(hash, words.len());
            words[place] |= bits(hash);
        }
        KeySketch { words }
    }

    /// Whether a hash may be one of the set.
    pub fn may_hold(&self, hash: u64) -> bool {
        let bits = bits(hash);
        self.words[place(hash, self.words.len())] & bits == bits
    }

    /// For the wire.
    pub fn to_bytes(&self) -> Bytes {
        self.words.iter().flat_map(|word| word.to_le_bytes()).collect()
    }

    /// From the wire.
    pub fn from_bytes(bytes: &[u8]) -> Result<KeySketch> {
        let words: Vec<u64> = bytes
            .chunks_exact(WORD_BYTES)
            .map(|word| word.iter().rfold(0, |all, byte| all << 8 | u64::from(*byte)))
            .collect();
        if words.is_empty() || !bytes.len().is_multiple_of(WORD_BYTES) {
            return Err(Error::invalid(format!("{} bytes are no sketch of keys", bytes.len())));
        }
        Ok(KeySketch { words })
    }
}

/// The word of a hash: its upper half decides.
fn place(hash: u64, words: usize) -> usize {
    (((hash >> 32) * words as u64) >> 32) as usize
}

/// Four bits of a word, by the lower half.
fn bits(hash: u64) -> u64 {
    [0, 6, 12, 18].into_iter().fold(0, |bits, shift| bits | 1 << ((hash >> shift) & 63))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sketches_know_their_keys_and_few_others() {
        let keys = |range: std::ops::Range<i128>| range.map(|key| key_hash(key * 7 - 50));
        let sketch = KeySketch::new(keys(0..10_000), 10_000);
        let sketch = KeySketch::from_bytes(&sketch.to_bytes()).unwrap();
        assert!(keys(0..10_000).all(|hash| sketch.may_hold(hash)));
        let wrong = keys(10_000..110_000).filter(|hash| sketch.may_hold(*hash)).count();
        assert!(wrong < 3_000, "{wrong} of 100,000");
        assert!(!KeySketch::new([], 0).may_hold(key_hash(1)));
        assert!(KeySketch::from_bytes(&[]).is_err() && KeySketch::from_bytes(&[0; 9]).is_err());
    }

    #[test]
    fn layouts_read_back() {
        let ranges = [(2, 7), (8, 8)];
        assert_eq!(format_layout(&ranges), "2-7,8-8");
        assert_eq!(parse_layout("2-7,8-8").unwrap(), ranges);
        assert!(parse_layout("2-").is_err() && parse_layout("x").is_err());
    }
}
