//! Works out which bytes of each database's newest snapshot have never been read back. Pure.
//!
//! Snapshots share blobs. If Monday's snapshot is verified and Tuesday's adds one pack, reading that pack verifies Tuesday's.

use super::metadata::{FileUse, Reading, SnapshotHead, Source};
use super::request::Verified;
use crate::format::fingerprint::PackUses;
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
    /// The size of the unread files in each pack, and of all files.
    bytes: BTreeMap<PackId, u64>,
    total_bytes: u64,
}

impl Unread {
    /// Whether a job that checks the positions up to `last` reads these packs too. A quarter of the way through a pass, it
    /// does if at most a quarter of the snapshot is unread.
    pub(super) fn is_due(&self, last: u64) -> bool {
        self.bytes.values().copied().map(u128::from).sum::<u128>()
            <= (u128::from(self.total_bytes) * (u128::from(last) + 1)) >> 64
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
    newest: BTreeMap<usize, Unread>,
    /// For those that seem to have the same files as the last verified snapshot: its position, and when it was read.
    unchanged: BTreeMap<usize, (usize, u64)>,
}

impl<'a> Tracker<'a> {
    /// Makes sure that the manifests which tell what is verified are read.
    pub(super) fn new(health: &'a Health, completes: Option<Verified>, heads: &mut [SnapshotHead]) -> Tracker<'a> {
        let (known, newest, unchanged) = Default::default();
        let (mut tracker, mut first) =
            (Tracker { health, completes, database: None, known, count: 0, newest, unchanged }, 0);
        for database in heads.chunk_by_mut(|left, right| left.source == right.source) {
            let Some((newest, earlier)) = database.split_last_mut() else { continue };
            let last = first + earlier.len();
            tracker.newest.insert(last, Unread::default());
            for (at, head) in earlier.iter_mut().enumerate().rev() {
                let read_ms = tracker.whole_ms(head).filter(|_| tracker.is_sound(head));
                match read_ms {
                    Some(ms)
                        if head.reading == Reading::Nothing && (newest.new_bytes, newest.bytes) == (0, head.bytes) =>
                    {
                        tracker.unchanged.insert(last, (first + at, ms));
                    }
                    None if !health.drilled.contains_key(&head.id) => {}
                    _ => head.reading = head.reading.max(Reading::Manifests),
                }
                if read_ms.is_some() {
                    break;
                }
            }
            first = last + 1;
        }
        tracker
    }

    /// Whether [`Tracker::finish`] needs the `uses` of the snapshot at this position.
    pub(super) fn seems_unchanged(&self, at: usize) -> bool {
        self.unchanged.contains_key(&at)
    }

    fn is_sound(&self, head: &SnapshotHead) -> bool {
        self.health.snapshots.get(&head.id).is_none_or(|own| own.damage().is_none())
    }

    /// Since when every byte of the snapshot has been read.
    fn whole_ms(&self, head: &SnapshotHead) -> Option<u64> {
        let covered_ms = self.health.covered_ms.get(&head.id).copied().unwrap_or(u64::MAX);
        let by_pass =
            self.completes.filter(|pass| pass.covers(head.committed_ms, covered_ms)).map(|pass| pass.since_ms);
        self.health.snapshots.get(&head.id).map(|own| own.verified_ms).filter(|ms| *ms > 0).max(by_pass)
    }

    /// Each database's newest snapshot, with what it lacks.
    pub(super) fn finish(mut self, heads: &[SnapshotHead]) -> Vec<(&SnapshotHead, Unread)> {
        for (at, unread) in &mut self.newest {
            let Some((verified, read_ms)) = self.unchanged.get(at) else { continue };
            let known = PackUses::merged(&heads[*verified].uses);
            for (pack, blobs) in PackUses::merged(&heads[*at].uses) {
                if known.get(&pack) == Some(&blobs) && unread.packs.remove(&pack).is_some() {
                    unread.bytes.remove(&pack);
                    unread.rest_since_ms = unread.rest_since_ms.into_iter().chain([*read_ms]).min();
                }
            }
        }
        self.newest.into_iter().map(|(at, unread)| (&heads[at], unread)).collect()
    }

    pub(super) fn add(&mut self, at: usize, head: &SnapshotHead, files: &[FileUse]) {
        if self.database != head.source {
            (self.database, self.known, self.count) = (head.source.clone(), BTreeMap::new(), 0);
        }
        let (is_sound, whole_ms, drilled) =
            (self.is_sound(head), self.whole_ms(head), self.health.drilled.get(&head.id));
        for file in files {
            let by_drill = drilled.zip(file.partition).and_then(|(drilled, partition)| drilled.read_ms(partition));
            let earlier = self.known.get(&file.pack).and_then(|blobs| blobs.get(&file.blob.offset)).copied();
            let read_ms = whole_ms.max(by_drill).filter(|_| is_sound).max(earlier);
            if let Some(unread) = self.newest.get_mut(&at) {
                let bytes = file.partition.map_or(0, |_| file.blob.length);
                unread.total_bytes = unread.total_bytes.saturating_add(bytes);
                unread.rest_since_ms = unread.rest_since_ms.into_iter().chain(read_ms).min();
                if read_ms.is_none() {
                    let sum = unread.bytes.entry(file.pack).or_default();
                    *sum = sum.saturating_add(bytes);
                    unread.packs.insert(file.pack, file.blob);
                }
            } else if let Some(ms) = read_ms.filter(|_| read_ms > earlier && self.count < MAX_KNOWN_BLOBS) {
                self.count += usize::from(earlier.is_none());
                self.known.entry(file.pack).or_default().insert(file.blob.offset, ms);
            }
        }
    }
}
