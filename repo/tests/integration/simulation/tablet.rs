//! A model tablet. A row is a number, each load adds one row, and each rowset has one file.

use bytes::Bytes;
use coffer_repo::{Checksum, FileRecord, RowsetRecord, TabletRecord};

const FIRST_VERSION: u64 = 2;

#[derive(Clone)]
pub(crate) struct Tablet {
    pub(crate) id: u64,
    /// One row per version.
    pub(crate) rows: Vec<u64>,
    /// The last version of each rowset.
    ends: Vec<u64>,
}

impl Tablet {
    /// Starts with two rowsets that depend only on `id`, as in two copies of one cluster.
    pub(crate) fn new(id: u64) -> Tablet {
        let mut tablet = Tablet { id, rows: Vec::new(), ends: Vec::new() };
        tablet.load(1_000 * id);
        tablet.load(1_000 * id + 1);
        tablet
    }

    pub(crate) fn load(&mut self, row: u64) {
        self.ends.push(FIRST_VERSION + self.rows.len() as u64);
        self.rows.push(row);
    }

    /// Merges two adjacent rowsets. `choose` maps the number of adjacent pairs to an index.
    pub(crate) fn compact(&mut self, choose: impl FnOnce(usize) -> usize) {
        if self.ends.len() > 1 {
            let first = choose(self.ends.len() - 1);
            self.ends.remove(first);
        }
    }

    /// The content of the file for an inclusive version range.
    pub(crate) fn file(&self, start: u64, end: u64) -> Vec<u8> {
        (start..=end).flat_map(|version| self.rows[(version - FIRST_VERSION) as usize].to_le_bytes()).collect()
    }

    /// The replica's manifest record, whose files have no location yet.
    pub(crate) fn record(&self) -> TabletRecord {
        let (mut rowsets, mut start_version) = (Vec::new(), FIRST_VERSION);
        for &end_version in &self.ends {
            let (content, rows) = (self.file(start_version, end_version), end_version - start_version + 1);
            let file = FileRecord {
                name: format!("{start_version}-{end_version}"),
                blake3: Bytes::copy_from_slice(Checksum::of(&content).as_bytes()),
                length: content.len() as u64,
                rows,
                ..FileRecord::default()
            };
            rowsets.push(RowsetRecord { start_version, end_version, rows, files: vec![file] });
            start_version = end_version + 1;
        }
        let (version, rows) = (start_version - 1, self.rows.len() as u64);
        TabletRecord { tablet_id: self.id, partition_id: self.id, version, rows, rowsets, ..TabletRecord::default() }
    }
}

pub(crate) fn decode(content: &[u8]) -> Vec<u64> {
    content.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
}
