//! The leader's in-memory state of a running verification.

use coffer_fe_meta::catalog::verify::VerifyResult;
use std::collections::BTreeSet;

/// The packs that one `Key::Inventory` task listed, split into batches. The runner keeps the pack lists themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// The batches, ordered by the positions of their packs.
    pub batches: Vec<Batch>,
    /// The pack position at which the next `Key::Inventory` task starts, if packs remain.
    pub next: Option<u64>,
    /// The size of all selected packs.
    pub total_bytes: u64,
    /// The size of the packs before the first batch.
    pub skipped_bytes: u64,
    /// When the newest snapshot was committed, by the store's clock.
    pub committed_ms: u64,
}

/// The packs that one `Key::Check` task reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch {
    /// The position of the batch's last pack in the order in which packs are verified.
    pub last: u64,
    pub bytes: u64,
}

/// A verification's in-memory state. A new leader starts from the default and the job's checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verifying {
    pub listing: Option<Listing>,
    /// The indexes of the finished batches of `listing`.
    pub checked: BTreeSet<u32>,
    /// The ids of the packs that failed their check.
    pub suspects: BTreeSet<String>,
    pub result: Option<VerifyResult>,
}

impl Verifying {
    /// The size of the packs checked so far.
    pub fn checked_bytes(&self) -> u64 {
        let Some(listing) = &self.listing else { return 0 };
        let done = self.checked.iter().filter_map(|number| listing.batches.get(*number as usize));
        listing.skipped_bytes + done.map(|batch| batch.bytes).sum::<u64>()
    }
}
