//! Short hashes of sets, which do not depend on the order of the members. They detect accidents, not forgery. Pure.

/// The hash of a set of objects as a listing shows them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Fingerprint(pub(crate) [u8; 16]);

impl Fingerprint {
    pub(crate) fn add(&mut self, name: &[u8], bytes: u64, modified_ms: u64) {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&bytes.to_le_bytes()).update(&modified_ms.to_le_bytes()).update(name);
        *self = self.plus(Fingerprint::finish(&hasher));
    }

    pub(crate) fn finish(hasher: &blake3::Hasher) -> Fingerprint {
        Fingerprint(hasher.finalize().as_bytes().first_chunk().copied().unwrap_or_default())
    }

    /// The fingerprint of a set with one object.
    pub(crate) fn of(name: &[u8], bytes: u64, modified_ms: u64) -> Fingerprint {
        let mut found = Fingerprint::default();
        found.add(name, bytes, modified_ms);
        found
    }

    /// The fingerprint of two disjoint sets together.
    pub(crate) fn plus(self, other: Fingerprint) -> Fingerprint {
        Fingerprint(u128::from_le_bytes(self.0).wrapping_add(u128::from_le_bytes(other.0)).to_le_bytes())
    }
}
