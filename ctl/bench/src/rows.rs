//! Generates rows so that a table has a given number of files of a given size. No I/O.
//!
//! Each load writes enough rows to every partition that no hash bucket stays empty, so a table has one file per tablet
//! and load.

use bytes::Bytes;
use std::fmt::Write;

/// Average rows per tablet in one load. The chance that a tablet gets none is about 1 in 10^12.
pub(crate) const ROWS_PER_TABLET: u64 = 28;
/// Payload length for benchmarks that need large tables. Wide rows load faster per byte than narrow ones.
pub(crate) const WIDE_PAYLOAD_CHARS: usize = 500;
/// Approximate stored size of a row with a payload of [`WIDE_PAYLOAD_CHARS`].
pub(crate) const WIDE_ROW_BYTES: u64 = 385;
/// Row limit of one load of wide rows; about 1 GB of text.
pub(crate) const MAX_WIDE_ROWS_PER_LOAD: u64 = 2_000_000;
/// Approximate bytes in a file besides its rows.
const FILE_OVERHEAD: u64 = 800;
/// Approximate compressed size of text over a 64-character alphabet, as a fraction of its length.
const COMPRESSION_RATIO: f64 = 0.79;
const CHUNK_BYTES: usize = 256 << 10;
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// The rows of one load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rows {
    /// Number of partitions; they are numbered from 0.
    pub(crate) partitions: u32,
    pub(crate) per_partition: u64,
    /// Payload characters per row.
    pub(crate) payload: usize,
    pub(crate) seed: u64,
}

/// Payload characters per row that make a file of [`ROWS_PER_TABLET`] rows about `bytes` long.
pub(crate) fn payload(bytes: u64) -> usize {
    let rows = bytes.saturating_sub(FILE_OVERHEAD) as f64 / ROWS_PER_TABLET as f64;
    (rows / COMPRESSION_RATIO).max(1.0) as usize
}

pub(crate) fn create(table: &str, partitions: u32, buckets: u32) -> String {
    create_with(table, partitions, buckets, "DUPLICATE", 1)
}

pub(crate) fn create_with(table: &str, partitions: u32, buckets: u32, model: &str, replicas: usize) -> String {
    let ranges: Vec<String> = (0..partitions)
        .map(|number| format!("PARTITION p{number} VALUES [(\"{number}\"), (\"{}\"))", number + 1))
        .collect();
    format!(
        "CREATE TABLE {table} (k INT NOT NULL, id BIGINT NOT NULL, payload VARCHAR(65000) NOT NULL) \
         {model} KEY(k, id) PARTITION BY RANGE(k) ({}) DISTRIBUTED BY HASH(id) BUCKETS {buckets} \
         PROPERTIES (\"replication_num\" = \"{replicas}\")",
        ranges.join(", ")
    )
}

impl Rows {
    /// Pass the rows as text to `give`, partition by partition, until it returns false. Returns the row count.
    pub(crate) fn write(self, give: &mut dyn FnMut(Bytes) -> bool) -> u64 {
        self.write_with_ids(std::iter::empty(), give)
    }

    /// Like [`Rows::write`], taking ids from `ids` until it ends and random ones after that.
    pub(crate) fn write_with_ids(self, mut ids: impl Iterator<Item = u64>, give: &mut dyn FnMut(Bytes) -> bool) -> u64 {
        let mut random = self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut next = || {
            random ^= random >> 12;
            random ^= random << 25;
            random ^= random >> 27;
            random.wrapping_mul(0x2545_f491_4f6c_dd1d)
        };
        let (mut text, mut count) = (String::with_capacity(CHUNK_BYTES + self.payload + 64), 0);
        for partition in 0..self.partitions {
            for _ in 0..self.per_partition {
                let id = ids.next().unwrap_or_else(|| next() >> 1);
                let _ = write!(text, "{partition}|{id}|");
                let mut left = self.payload;
                while left > 0 {
                    let mut bits = next();
                    for _ in 0..left.min(10) {
                        text.push(char::from(ALPHABET[(bits >> 58) as usize]));
                        bits <<= 6;
                    }
                    left -= left.min(10);
                }
                text.push('\n');
                count += 1;
                if text.len() >= CHUNK_BYTES && !give(Bytes::from(std::mem::take(&mut text))) {
                    return count;
                }
            }
        }
        if !text.is_empty() {
            give(Bytes::from(text));
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_the_requested_count_and_length() {
        let rows = Rows { partitions: 3, per_partition: 5, payload: 33, seed: 1 };
        let mut text = String::new();
        let count = rows.write(&mut |piece| {
            text.push_str(std::str::from_utf8(&piece).unwrap());
            true
        });
        assert_eq!((count, text.lines().count()), (15, 15));
        assert!(text.lines().all(|line| line.split('|').nth(2).is_some_and(|payload| payload.len() == 33)));
        assert_eq!(text.lines().filter(|line| line.starts_with("2|")).count(), 5);
        let (mut other, mut stopped) = (String::new(), 0);
        Rows { seed: 2, ..rows }.write(&mut |piece| {
            other.push_str(std::str::from_utf8(&piece).unwrap());
            true
        });
        assert_ne!(text, other);
        Rows { per_partition: 100_000, ..rows }.write(&mut |_| {
            stopped += 1;
            false
        });
        assert_eq!(stopped, 1);
    }

    #[test]
    fn a_row_is_never_empty_and_partitions_are_named() {
        assert_eq!(payload(0), 1);
        assert!((200..500).contains(&payload(8 << 10)));
        let create = create("d.t", 2, 7);
        assert!(create.contains("PARTITION p1 VALUES [(\"1\"), (\"2\"))") && create.contains("BUCKETS 7"), "{create}");
    }
}
