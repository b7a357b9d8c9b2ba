//! Sizes the packs of one batch so that they keep many connections busy. Pure.

use crate::transfer::limits::{FIRST_PACKS, MIN_PACK_TARGET_BYTES, MIN_UNBUFFERED_BYTES};
use coffer_store::s3::MAX_SINGLE_REQUEST_BYTES;

/// A batch of at least this many packs of one size keeps enough connections busy with one for each.
const SEVERAL: u64 = 4;

#[derive(Debug, Clone, Copy)]
pub(super) struct PackSizes {
    batch_bytes: u64,
}

impl PackSizes {
    pub(super) fn new(batch_bytes: u64) -> PackSizes {
        PackSizes { batch_bytes }
    }

    /// The target size of a pack, at most `largest`.
    pub(super) fn target(self, largest: u64) -> u64 {
        (self.batch_bytes / FIRST_PACKS as u64).max(MIN_PACK_TARGET_BYTES).min(largest)
    }

    /// Whether to send a pack unbuffered. Unless the pack is very large, that uses one connection. So a pack that would finish
    /// long after the others is buffered, and sent in parallel parts.
    pub(super) fn is_unbuffered(self, pack_bytes: u64) -> bool {
        let is_dominant = pack_bytes > (self.batch_bytes / SEVERAL).max(2 * MIN_PACK_TARGET_BYTES);
        pack_bytes > MAX_SINGLE_REQUEST_BYTES || pack_bytes >= MIN_UNBUFFERED_BYTES && !is_dominant
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_batches_get_smaller_packs() {
        let targets = [0, 100, 256, 9_000].map(|mib| PackSizes::new(mib << 20).target(64 << 20) >> 20);
        assert_eq!(targets, [8, 8, 16, 64]);
        assert_eq!(PackSizes::new(0).target(1), 1);
    }

    #[test]
    fn tiny_packs_and_packs_that_dominate_their_batch_are_buffered() {
        for (batch, pack, unbuffered) in
            [(1, 1, false), (8, 8, true), (177, 31, true), (120, 100, false), (500, 500, true)]
        {
            assert_eq!(PackSizes::new(batch << 20).is_unbuffered(pack << 20), unbuffered, "{pack} of {batch} MiB");
        }
    }
}
