//! Works out which bytes of each database's newest snapshot have never been read back. Pure.
//!
//! Snapshots share blobs. If Monday's snapshot is verified and Tuesday's adds one pack, reading that pack verifies Tuesday's.

use super::metadata::{FileUse, SnapshotHead, Source};
use super::request::Verified;
use crate::format::layout::PackId;
use crate::format::pack::BlobEntry;
use crate::read::health::Health;
use std::collections::BTreeMap;

/// Maximum verified blobs that are remembered for one database (about 60 MB). Further ones count as unread.
const MAX_KNOWN_BLOBS: usize = 2_000_000;

/// What a snapshot lacks in order to count as verified.
#[derive(Debug, Default)]
pub(super) struct Unread {
    /// Each pack with one of its blobs, which shows that it is the right pack. Its trailer has the hashes of the others.
    pub(super) packs: BTreeMap<PackId, BlobEntry>,
    /// The other blobs have all been read since this time. `None` if there are none.
    pub(super) rest_since_ms: Option<u64>,
    /// The size of the unread files, and of all files.
    bytes: u64,
    total_bytes: u64,
}

impl Unread {
    /// Whether a job that checks the positions up to `last` reads these packs too. A quarter of the way through a pass, it
    /// does if at most a quarter of the snapshot is unread.
    pub(super) fn is_due(&self, last: u64) -> bool {
        u128::from(self.bytes) <= (u128::from(self.total_bytes) * (u128::from(last) + 1)) >> 64
    }
}

/// Must be given the files of the snapshots database by database, and oldest snapshot first.
pub(super) struct Tracker<'a> {
    health: &'a Health,
    /// The pass that this job ends.
    completes: Option<Verified>,
    database: Option<Source>,
    /// When each verified blob of that database was read, by pack and offset.
    known: BTreeMap<PackId, BTreeMap<u64, u64>>,
    count: usize,
    /// By the position of each database's newest snapshot.
    pub(super) newest: BTreeMap<usize, Unread>,
}

impl<'a> Tracker<'a> {
    pub(super) fn new(health: &'a Health, completes: Option<Verified>, heads: &[SnapshotHead]) -> Tracker<'a> {
        let is_newest = |at: &usize| heads.get(at + 1).is_none_or(|next| next.source != heads[*at].source);
        let newest = (0..heads.len()).filter(is_newest).map(|at| (at, Unread::default())).collect();
        Tracker { health, completes, database: None, known: BTreeMap::new(), count: 0, newest }
    }

    pub(super) fn add(&mut self, at: usize, head: &SnapshotHead, files: &[FileUse]) {
        if self.database != head.source {
            (self.database, self.known, self.count) = (head.source.clone(), BTreeMap::new(), 0);
        }
        let own = self.health.snapshots.get(&head.id);
        let is_sound = own.is_none_or(|own| own.damage().is_none());
        let covered_ms = self.health.covered_ms.get(&head.id).copied().unwrap_or(u64::MAX);
        let by_pass =
            self.completes.filter(|pass| pass.covers(head.committed_ms, covered_ms)).map(|pass| pass.since_ms);
        let (whole_ms, drilled) =
            (own.map(|own| own.verified_ms).filter(|ms| *ms > 0).max(by_pass), self.health.drilled.get(&head.id));
        for file in files {
            let by_drill = drilled.zip(file.partition).and_then(|(drilled, partition)| drilled.read_ms(partition));
            let earlier = self.known.get(&file.pack).and_then(|blobs| blobs.get(&file.blob.offset)).copied();
            let read_ms = whole_ms.max(by_drill).filter(|_| is_sound).max(earlier);
            if let Some(unread) = self.newest.get_mut(&at) {
                let bytes = file.partition.map_or(0, |_| file.blob.length);
                unread.total_bytes = unread.total_bytes.saturating_add(bytes);
                unread.rest_since_ms = unread.rest_since_ms.into_iter().chain(read_ms).min();
                if read_ms.is_none() {
                    unread.bytes = unread.bytes.saturating_add(bytes);
                    unread.packs.insert(file.pack, file.blob);
                }
            } else if let Some(ms) = read_ms.filter(|_| read_ms > earlier && self.count < MAX_KNOWN_BLOBS) {
                self.count += usize::from(earlier.is_none());
                self.known.entry(file.pack).or_default().insert(file.blob.offset, ms);
            }
        }
    }
}
