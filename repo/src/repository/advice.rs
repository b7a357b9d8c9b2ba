//! What a cluster knows about the archive's retention, beyond what the repository records.

use crate::format::head::CompactHead;
use crate::format::layout::SnapshotId;

/// Consulted by a prune after it has listed the segments.
pub trait PruneAdvice: std::fmt::Debug + Send + Sync {
    /// The period that the segment's schedule now promises. The prune keeps the longer of this and the recorded one.
    /// It asks before it lists the snapshots.
    fn promised_ms(&self, head: &CompactHead) -> Option<u64>;

    /// Whether the snapshot stays only because it is attached, or is the last verified one. It then keeps
    /// later changes only as long as a held one does.
    fn is_lingering(&self, snapshot: &SnapshotId) -> bool;

    /// Whether another cluster wrote the segment, so that this one cannot tell whether it is still being written.
    fn is_foreign(&self, _head: &CompactHead) -> bool {
        false
    }

    /// Whether the report must have the sizes of the expired segments that are still locked, which takes a listing of each.
    fn wants_locked_sizes(&self) -> bool {
        true
    }
}
