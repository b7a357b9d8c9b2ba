//! Scan conventions shared by frontend and backend: the layout (the version ranges of a tablet's rowsets), which lets
//! another replica resume a scan, and the key sets that a join pushes down.

use bytes::Bytes;
use coffer_stdx::{Error, Result};

/// The most tablets in one request for checksums.
pub const CHECKSUM_TABLETS: usize = 4_096;
/// Scan schema metadata key: the version ranges of the tablet's rowsets, present if the row order depends on them.
pub const LAYOUT: &str = "coffer.layout";
/// Scan schema metadata key: present if the ticket's condition was applied. Older backends ignore conditions and send
/// all rows.
pub const CONDITION: &str = "coffer.condition";
/// Scan schema metadata key: present if the ticket's `after_version` was applied.
pub const AFTER_VERSION: &str = "coffer.after_version";

/// A request header of `DoGet`: if present, the backend reads at a low priority. Backends before 0.4.0 ignore it.
pub const BACKGROUND_HEADER: &str = "coffer-background";

/// Formats version ranges as text: `2-7,8-8`.
pub fn format_layout(ranges: &[(u64, u64)]) -> String {
    ranges.iter().map(|(from, to)| format!("{from}-{to}")).collect::<Vec<_>>().join(",")
}

/// Parses the output of [`format_layout`].
pub fn parse_layout(text: &str) -> Result<Vec<(u64, u64)>> {
    let range = |part: &str| part.split_once('-').and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    let ranges: Option<Vec<(u64, u64)>> = text.split(',').map(range).collect();
    ranges.ok_or_else(|| Error::invalid(format!("'{text}' is no layout of a tablet")))
}

/// Target number of keys per 64-bit word of a sketch.
const KEYS_PER_WORD: usize = 4;
const WORD_BYTES: usize = 8;

/// Hashes a key for a [`KeySketch`].
pub fn key_hash(value: i128) -> u64 {
    // Fold the two halves, then apply the SplitMix64 finalizer.
    let mut hash = (value as u64) ^ ((value >> 64) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// A blocked Bloom filter with two bytes per key and a false positive rate of about 1%.
#[derive(Debug, Clone)]
pub struct KeySketch {
    words: Vec<u64>,
}

impl KeySketch {
    /// Builds a sketch sized for `count` hashes.
    pub fn new(hashes: impl IntoIterator<Item = u64>, count: usize) -> KeySketch {
        let mut words = vec![0; count.div_ceil(KEYS_PER_WORD).max(1)];
        for hash in hashes {
            let place = word_index(hash, words.len());
            words[place] |= bits(hash);
        }
        KeySketch { words }
    }

    /// Whether `hash` may be in the set.
    pub fn may_hold(&self, hash: u64) -> bool {
        let bits = bits(hash);
        self.words[word_index(hash, self.words.len())] & bits == bits
    }

    /// Serializes the sketch.
    pub fn to_bytes(&self) -> Bytes {
        self.words.iter().flat_map(|word| word.to_le_bytes()).collect()
    }

    /// Parses the output of [`KeySketch::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<KeySketch> {
        let (words, rest) = bytes.as_chunks::<WORD_BYTES>();
        if words.is_empty() || !rest.is_empty() {
            return Err(Error::invalid(format!("{} bytes are no sketch of keys", bytes.len())));
        }
        Ok(KeySketch { words: words.iter().copied().map(u64::from_le_bytes).collect() })
    }
}

/// The word index for a hash, derived from its upper 32 bits.
fn word_index(hash: u64, words: usize) -> usize {
    (((hash >> 32) * words as u64) >> 32) as usize
}

/// A mask with up to four bits set, derived from the hash's lower 24 bits.
fn bits(hash: u64) -> u64 {
    [0, 6, 12, 18].into_iter().fold(0, |bits, shift| bits | 1 << ((hash >> shift) & 63))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sketches_have_no_false_negatives_and_few_false_positives() {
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
