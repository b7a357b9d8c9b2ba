//! Works out which bytes of each database's newest snapshot have never been read back. Pure.
//!
//! Snapshots share blobs. If Monday's snapshot is verified and Tuesday's adds one pack, reading that pack verifies Tuesday's.

use super::metadata::{Part, PartPlan, Reading, Repeats, SnapshotHead, Source};
use super::read_ranges::ReadRanges;
use super::request::Verified;
use crate::format::layout::PackId;
use crate::format::pack::BlobEntry;
use crate::format::part_summary::PartSummary;
use crate::read::health::Health;
use std::collections::{BTreeMap, BTreeSet};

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

/// Must be given the parts of the snapshots in the order of its [plan](Tracker::plan).
pub(super) struct Tracker<'a> {
    health: &'a Health,
    /// The pass that this job ends.
    completes: Option<Verified>,
    database: Option<Source>,
    /// What has been read of that database.
    known: ReadRanges,
    /// The positions of the snapshots that tell what was read: each database's last verified one, and later drilled ones.
    witnesses: BTreeSet<usize>,
    /// For a newest snapshot whose only witness is verified: its position, and when it was read.
    successors: BTreeMap<usize, (usize, u64)>,
    /// By the position of each database's newest snapshot.
    newest: BTreeMap<usize, Unread>,
    /// For those that seem to have the same files as the last verified snapshot: its position, and when it was read.
    unchanged: BTreeMap<usize, (usize, u64)>,
}

impl<'a> Tracker<'a> {
    /// Makes sure that the manifests which tell what is verified are read.
    pub(super) fn new(health: &'a Health, completes: Option<Verified>, heads: &mut [SnapshotHead]) -> Tracker<'a> {
        let (known, witnesses, successors, newest, unchanged) = Default::default();
        let (mut tracker, mut first) =
            (Tracker { health, completes, database: None, known, witnesses, successors, newest, unchanged }, 0);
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
                    _ => {
                        let is_only = tracker.witnesses.last().is_none_or(|other| *other < first);
                        let is_followed = is_only && !health.drilled.contains_key(&newest.id);
                        tracker.successors.extend(read_ms.filter(|_| is_followed).map(|ms| (last, (first + at, ms))));
                        tracker.witnesses.insert(first + at);
                        head.reading = head.reading.max(Reading::Manifests);
                        head.unneeded_parts.clear();
                    }
                }
                if read_ms.is_some() {
                    break;
                }
            }
            first = last + 1;
        }
        tracker
    }

    /// The order in which to read the parts: first those that a `tracker` needs, because the others mostly repeat them.
    pub(super) fn plan(tracker: Option<&Tracker<'_>>, heads: &[SnapshotHead]) -> PartPlan {
        let (mut needed, mut others, mut first) = (Vec::new(), Vec::new(), 0);
        for database in heads.chunk_by(|left, right| left.source == right.source) {
            let last = first + database.len() - 1;
            for at in first..=last {
                match tracker.filter(|tracker| tracker.needs(at)).map(|tracker| tracker.successors.get(&at)) {
                    None => others.push((at, Repeats::Of { first, last })),
                    Some(None) => needed.push((at, Repeats::None)),
                    Some(Some((verified, _))) => needed.push((at, Repeats::Of { first: *verified, last: *verified })),
                }
            }
            first = last + 1;
        }
        PartPlan { order: [needed, others].concat(), decoded: Default::default() }
    }

    fn needs(&self, at: usize) -> bool {
        self.witnesses.contains(&at) || self.newest.contains_key(&at)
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
            let known = PartSummary::merged(&heads[*verified].uses);
            for (pack, blobs) in PartSummary::merged(&heads[*at].uses) {
                if known.get(&pack) == Some(&blobs) && unread.packs.remove(&pack).is_some() {
                    unread.bytes.remove(&pack);
                    unread.rest_since_ms = unread.rest_since_ms.into_iter().chain([*read_ms]).min();
                }
            }
        }
        self.newest.into_iter().map(|(at, unread)| (&heads[at], unread)).collect()
    }

    pub(super) fn add(&mut self, at: usize, head: &SnapshotHead, part: &Part) {
        if !self.needs(at) {
            return;
        }
        if self.database != head.source {
            (self.database, self.known) = (head.source.clone(), ReadRanges::default());
        }
        let (is_sound, whole_ms, drilled) =
            (self.is_sound(head), self.whole_ms(head), self.health.drilled.get(&head.id));
        if let Some(summary) = part.summary.as_ref().filter(|_| part.is_repeated)
            && let Some((unread, (_, verified_ms))) = self.newest.get_mut(&at).zip(self.successors.get(&at))
            && !summary.chunks.is_empty()
        {
            unread.total_bytes = unread.total_bytes.saturating_add(summary.totals.bytes);
            let read_ms = whole_ms.filter(|_| is_sound).max(Some(*verified_ms));
            unread.rest_since_ms = unread.rest_since_ms.into_iter().chain(read_ms).min();
        }
        for file in &part.files {
            let by_drill = drilled.zip(file.partition).and_then(|(drilled, partition)| drilled.read_ms(partition));
            let earlier = self.known.read_ms(file.pack, &file.blob);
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
            } else if let Some(ms) = read_ms {
                self.known.add(file.pack, &file.blob, ms);
            }
        }
    }
}
