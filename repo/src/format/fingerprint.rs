//! Short hashes of sets, which do not depend on the order of the members. They detect accidents, not forgery. Pure.

use crate::format::layout::PackId;
use crate::format::pack::BlobEntry;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The hash of a set of objects as a listing shows them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint(pub(crate) [u8; 16]);

impl Fingerprint {
    pub(crate) fn add(&mut self, name: &[u8], bytes: u64, modified_ms: u64) {
        let hash = blake3::Hasher::new()
            .update(&bytes.to_le_bytes())
            .update(&modified_ms.to_le_bytes())
            .update(name)
            .finalize();
        *self = self.plus(Fingerprint(hash.as_bytes().first_chunk().copied().unwrap_or_default()));
    }

    /// The fingerprint of two disjoint sets together.
    pub(crate) fn plus(self, other: Fingerprint) -> Fingerprint {
        Fingerprint(u128::from_le_bytes(self.0).wrapping_add(u128::from_le_bytes(other.0)).to_le_bytes())
    }
}

/// A pack, and the hash of the blobs that a manifest expects in it.
pub(crate) type PackUse = (PackId, Fingerprint);

/// Collects a [`PackUse`] for each pack.
#[derive(Debug, Default)]
pub(crate) struct PackUses(BTreeMap<PackId, Fingerprint>);

impl PackUses {
    pub(crate) fn add(&mut self, pack: PackId, blob: &BlobEntry) {
        self.0.entry(pack).or_default().add(blob.checksum.as_bytes(), blob.length, blob.offset);
    }

    /// The uses of several manifest parts together.
    pub(crate) fn merged(parts: &[Arc<[PackUse]>]) -> BTreeMap<PackId, Fingerprint> {
        let mut all = BTreeMap::<PackId, Fingerprint>::new();
        for (pack, blobs) in parts.iter().flat_map(|part| part.iter()) {
            all.entry(*pack).and_modify(|sum| *sum = sum.plus(*blobs)).or_insert(*blobs);
        }
        all
    }

    pub(crate) fn finish(self) -> Arc<[PackUse]> {
        self.0.into_iter().collect()
    }
}
