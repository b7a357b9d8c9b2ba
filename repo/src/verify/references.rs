//! Collects the packs that a verification's scope refers to, and the blobs of those that it reads. Pure.

use super::check::PackContents;
use super::metadata::{FileUse, Source};
use super::request::Selection;
use crate::format::checksum::Checksum;
use crate::format::layout::{PackId, SnapshotId};
use crate::format::pack::BlobEntry;
use crate::repository::objects::Packs;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum blobs per inventory (about 100 MB of memory). Larger repositories need several inventories.
const MAX_BLOBS: usize = 1_000_000;

/// What one database has in a verification's scope.
#[derive(Debug, Default)]
pub(super) struct DatabaseUse {
    pub(super) name: String,
    pub(super) snapshots: Vec<SnapshotId>,
    /// The packs with its table data. Emptied once `selected_bytes` is known.
    pub(super) packs: BTreeSet<PackId>,
    pub(super) selected_bytes: u64,
}

/// A pack to check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectedPack {
    /// The pack's pseudo-random position in the check order; see [`Selection`].
    pub position: u64,
    /// The expected contents of the pack.
    pub contents: PackContents,
}

/// A blob's offset, length and hash, which sort in that order.
type BlobKey = (u64, u64, Checksum);

/// Collects the distinct blobs of the packs with positions in `first..=last`. Lowers `last` to stay within `limit`.
pub(super) struct Window {
    pub(super) first: u64,
    /// The highest position accepted. Lowered when the blob limit evicts a pack.
    pub(super) last: u64,
    limit: usize,
    count: usize,
    packs: BTreeMap<(u64, PackId), BTreeSet<BlobKey>>,
}

impl Window {
    pub(super) fn new(first: u64, last: u64) -> Window {
        Window { first, last, limit: MAX_BLOBS, count: 0, packs: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, position: u64, file: &FileUse) {
        if !(self.first..=self.last).contains(&position) {
            return;
        }
        let BlobEntry { offset, length, checksum } = file.blob;
        self.count +=
            usize::from(self.packs.entry((position, file.pack)).or_default().insert((offset, length, checksum)));
        if self.count > self.limit
            && self.packs.len() > 1
            && let Some(((evicted, _), blobs)) = self.packs.pop_last()
        {
            (self.last, self.count) = (evicted.saturating_sub(1), self.count - blobs.len());
        }
    }

    pub(super) fn into_packs(self) -> impl Iterator<Item = SelectedPack> {
        self.packs.into_iter().map(|((position, id), blobs)| {
            let blobs = blobs.into_iter().map(|(offset, length, checksum)| BlobEntry { checksum, offset, length });
            SelectedPack { position, contents: PackContents { id, bytes: 0, blobs: blobs.collect() } }
        })
    }
}

pub(super) struct Referenced {
    pub(super) position: u64,
    /// End offset of the pack's last referenced blob.
    pub(super) end: u64,
}

pub(super) struct References {
    pub(super) selection: Selection,
    pub(super) window: Window,
    pub(super) packs: BTreeMap<PackId, Referenced>,
    /// How those packs are listed.
    pub(super) stored: Packs,
    pub(super) databases: BTreeMap<Source, DatabaseUse>,
}

impl References {
    /// The window starts at the position `from`.
    pub(super) fn new(selection: Selection, from: u64) -> References {
        let ((first, last), (packs, stored, databases)) = (selection.bounds(), Default::default());
        References { selection, window: Window::new(first.max(from), last), packs, stored, databases }
    }

    pub(super) fn add_pack(&mut self, pack: PackId) -> &mut Referenced {
        self.packs.entry(pack).or_insert_with(|| Referenced { position: self.selection.position(&pack), end: 0 })
    }

    /// Moves a pack within the selection's bounds. Call it before adding its files.
    pub(super) fn select(&mut self, pack: PackId) {
        self.add_pack(pack).position = self.selection.position_within(&pack);
    }

    pub(super) fn add(&mut self, file: &FileUse) {
        let found = self.add_pack(file.pack);
        found.end = found.end.max(file.blob.offset.saturating_add(file.blob.length));
        let position = found.position;
        self.window.add(position, file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::layout::PackPrefix;

    #[test]
    fn full_windows_together_hold_every_blob_once() {
        let packs: Vec<PackId> = (0..40).map(|lane| PackId::random(PackPrefix::random(), lane)).collect();
        let (mut first, mut seen) = (Some(0), Vec::new());
        while let Some(from) = first {
            let mut window = Window { limit: 25, ..Window::new(from, u64::MAX) };
            for offset in (0..10).chain(0..10) {
                for pack in &packs {
                    let blob = BlobEntry { checksum: Checksum::of(b""), offset, length: 1 };
                    window.add(Selection::All.position(pack), &FileUse { pack: *pack, blob, partition: Some(1) });
                }
            }
            assert!(window.count <= 25);
            first = window.last.checked_add(1);
            seen.extend(window.into_packs().map(|pack| (pack.contents.id, pack.contents.blobs.len())));
        }
        seen.sort();
        let mut all: Vec<_> = packs.iter().map(|pack| (*pack, 10)).collect();
        all.sort();
        assert_eq!(seen, all);
    }
}
