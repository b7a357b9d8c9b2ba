//! Sizes the packs of one batch so that they keep many connections busy. Pure.

use crate::transfer::limits::{MIN_PACK_TARGET_BYTES, MIN_UNBUFFERED_BYTES, PACKS};

#[derive(Debug, Clone, Copy)]
pub(super) struct PackSizes {
    /// The bytes that each connection sends if the batch is spread evenly.
    share: u64,
}

impl PackSizes {
    pub(super) fn new(batch_bytes: u64) -> PackSizes {
        PackSizes { share: (batch_bytes / PACKS as u64).max(MIN_PACK_TARGET_BYTES) }
    }

    /// The target size of a pack, at most `largest`.
    pub(super) fn target(self, largest: u64) -> u64 {
        self.share.min(largest)
    }

    /// Whether to send a pack unbuffered. That uses one connection, so a pack that would finish long after the others is
    /// sent in parallel parts instead.
    pub(super) fn is_unbuffered(self, pack_bytes: u64) -> bool {
        (MIN_UNBUFFERED_BYTES..=2 * self.share).contains(&pack_bytes)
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
        for (batch, pack, unbuffered) in [(1, 1, false), (8, 8, true), (600, 500, false), (9_000, 500, true)] {
            assert_eq!(PackSizes::new(batch << 20).is_unbuffered(pack << 20), unbuffered, "{pack} of {batch} MiB");
        }
    }
}
