//! What a manifest part says about packs, without its files. Pure.
//!
//! A large database has hundreds of parts in each snapshot, and the next snapshot changes a few packs in some of them. A
//! summary is therefore cut into chunks at points that depend only on the packs' ids, so that similar summaries share most
//! chunks. Work on many snapshots [visits](Visited) each distinct chunk once.

use crate::format::fingerprint::Fingerprint;
use crate::format::info::Totals;
use crate::format::layered::Layer;
use crate::format::layout::PackId;
use crate::format::outline::Outline;
use crate::format::pack::{BlobEntry, FOOTER_BYTES};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// The average number of packs in a chunk.
const CHUNK_PACKS: u8 = 32;

/// How much of one pack is referenced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    /// Whether the blobs are manifest layers instead of files.
    pub(crate) is_metadata: bool,
    /// Where the last referenced blob ends.
    pub(crate) end: u64,
}

/// What one part expects of one pack. It repeats the fields of [`Usage`], whose padding would add a seventh to its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PackUse {
    pub(crate) pack: PackId,
    /// The hash of the blobs.
    pub(crate) blobs: Fingerprint,
    is_metadata: bool,
    bytes: u64,
    end: u64,
}

#[derive(Debug)]
pub(crate) struct Chunk {
    /// The hash of `uses`.
    pub(crate) id: Fingerprint,
    uses: Box<[PackUse]>,
}

#[derive(Debug, Clone)]
pub(crate) struct PartSummary {
    /// The hash of the other fields.
    pub(crate) id: Fingerprint,
    /// In the order of the packs' ids.
    pub(crate) chunks: Box<[Arc<Chunk>]>,
    pub(crate) totals: Totals,
}

/// Collects a [`PartSummary`].
#[derive(Debug, Default)]
pub(crate) struct Summarizer {
    packs: BTreeMap<PackId, (Fingerprint, Usage)>,
    pub(crate) totals: Totals,
}

impl Usage {
    pub(crate) fn of(blob: &BlobEntry, is_metadata: bool) -> Usage {
        Usage { bytes: blob.length, is_metadata, end: blob.offset.saturating_add(blob.length) }
    }

    pub(crate) fn add(&mut self, more: Usage) {
        *self = Usage { bytes: self.bytes.saturating_add(more.bytes), end: self.end.max(more.end), ..more };
    }

    /// Whether a pack of this size can hold the referenced blobs.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        bytes > self.end.saturating_add(FOOTER_BYTES)
    }
}

impl PackUse {
    pub(crate) fn usage(&self) -> Usage {
        Usage { bytes: self.bytes, is_metadata: self.is_metadata, end: self.end }
    }
}

impl Chunk {
    fn new(uses: &[PackUse]) -> Chunk {
        let mut hasher = blake3::Hasher::new();
        for one in uses {
            // The blobs' hash covers their offsets and lengths.
            hasher.update(one.pack.as_bytes()).update(&[one.pack.is_archived().into(), one.is_metadata.into()]);
            hasher.update(&one.blobs.0);
        }
        Chunk { id: Fingerprint::finish(&hasher), uses: uses.into() }
    }

    /// Approximate memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Chunk>() + size_of_val(&*self.uses)
    }
}

impl PartSummary {
    pub(crate) fn uses(&self) -> impl Iterator<Item = &PackUse> {
        self.chunks.iter().flat_map(|chunk| &chunk.uses)
    }

    pub(crate) fn packs(&self) -> impl Iterator<Item = &PackId> {
        self.uses().map(|one| &one.pack)
    }

    /// Approximate memory, without the chunks.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<PartSummary>() + size_of_val(&*self.chunks)
    }

    /// The hash of the blobs that several parts together expect in each pack.
    pub(crate) fn merged(parts: &[Arc<PartSummary>]) -> BTreeMap<PackId, Fingerprint> {
        let mut all = BTreeMap::<PackId, Fingerprint>::new();
        for PackUse { pack, blobs, .. } in parts.iter().flat_map(|part| part.uses()) {
            all.entry(*pack).and_modify(|sum| *sum = sum.plus(*blobs)).or_insert(*blobs);
        }
        all
    }
}

impl Summarizer {
    pub(crate) fn add(&mut self, pack: PackId, blob: &BlobEntry, is_metadata: bool) {
        let (blobs, usage) = self.packs.entry(pack).or_default();
        blobs.add(blob.checksum.as_bytes(), blob.length, blob.offset);
        usage.add(Usage::of(blob, is_metadata));
    }

    pub(crate) fn add_tablet(&mut self, tablet: &Outline) {
        tablet.files.iter().for_each(|file| self.add(file.pack, &file.blob, false));
        self.totals += tablet.totals();
    }

    pub(crate) fn add_layers(&mut self, layers: &[Layer]) {
        for layer in layers {
            layer.packs().into_iter().for_each(|pack| self.add(pack, &layer.blob, true));
        }
    }

    pub(crate) fn finish(self) -> PartSummary {
        let describe =
            |(pack, (blobs, Usage { bytes, is_metadata, end }))| PackUse { pack, blobs, is_metadata, bytes, end };
        let uses = Vec::from_iter(self.packs.into_iter().map(describe));
        let chunks = uses.split_inclusive(|one| one.pack.as_bytes()[15].is_multiple_of(CHUNK_PACKS));
        let (chunks, mut hasher) = (Box::from_iter(chunks.map(Chunk::new).map(Arc::new)), blake3::Hasher::new());
        let Totals { bytes, files, rows, tablets } = self.totals;
        hasher.update([bytes, files, rows, tablets].map(u64::to_le_bytes).as_flattened());
        chunks.iter().for_each(|chunk| _ = hasher.update(&chunk.id.0));
        PartSummary { id: Fingerprint::finish(&hasher), chunks, totals: self.totals }
    }
}

/// The summaries and chunks that have been seen.
#[derive(Debug, Default)]
pub(crate) struct Visited(HashSet<Fingerprint>);

impl Visited {
    /// The part's uses, apart from some that an earlier call has returned.
    pub(crate) fn new_uses<'a>(&mut self, part: &'a PartSummary) -> impl Iterator<Item = &'a PackUse> + use<'a> {
        let chunks = if self.0.insert(part.id) { &*part.chunks } else { &[] };
        Vec::from_iter(chunks.iter().filter(|chunk| self.0.insert(chunk.id))).into_iter().flat_map(|chunk| &chunk.uses)
    }
}

/// Tests whether all packs of a part have a property, and remembers the answer for each summary and chunk.
pub(crate) struct AllPacks<F> {
    has_property: F,
    answers: HashMap<Fingerprint, bool>,
}

impl<F: Fn(&PackId) -> bool> AllPacks<F> {
    pub(crate) fn new(has_property: F) -> AllPacks<F> {
        AllPacks { has_property, answers: HashMap::new() }
    }

    pub(crate) fn holds_for(&mut self, part: &PartSummary) -> bool {
        let AllPacks { has_property, answers } = self;
        if let Some(known) = answers.get(&part.id) {
            return *known;
        }
        let holds = part.chunks.iter().all(|chunk| {
            *answers.entry(chunk.id).or_insert_with(|| chunk.uses.iter().all(|one| has_property(&one.pack)))
        });
        answers.insert(part.id, holds);
        holds
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::checksum::Checksum;
    use std::collections::BTreeSet;

    fn pack(number: u32) -> PackId {
        PackId::from_slice(&Checksum::of(&number.to_le_bytes()).as_bytes()[..16]).unwrap()
    }

    fn summary(packs: impl Iterator<Item = u32>, offset: u64) -> PartSummary {
        let (mut all, blob) = (Summarizer::default(), BlobEntry { checksum: Checksum::of(b""), offset, length: 5 });
        packs.for_each(|number| all.add(pack(number), &blob, false));
        all.finish()
    }

    #[test]
    fn similar_parts_are_visited_for_little_more_than_their_difference() {
        let (old, new, mut visited) = (summary(0..10_000, 16), summary(3..10_003, 16), Visited::default());
        assert_eq!(visited.new_uses(&old).count(), 10_000);
        let news = BTreeSet::from_iter(visited.new_uses(&new).map(|one| one.pack));
        assert!((10_000..10_003).all(|number| news.contains(&pack(number))) && news.len() < 1_000, "{}", news.len());
        assert_eq!(visited.new_uses(&new).count(), 0);
        assert_eq!(visited.new_uses(&summary(0..10_000, 21)).count(), 10_000, "other blobs of the same packs");

        let mut without_first = AllPacks::new(|id| *id != pack(0));
        assert_eq!([&old, &new, &old, &new].map(|part| without_first.holds_for(part)), [false, true, false, true]);
    }
}
