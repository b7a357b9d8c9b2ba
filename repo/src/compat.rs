//! Released functions that Coffer itself no longer calls. `points` and `view` have their own.

use crate::delete::removal::{InUse, Removed};
use crate::verify::{NOT_STORED, Report};
use crate::{Remover, Repository, SnapshotId};
use coffer_stdx::Result;

impl Repository {
    /// [`Repository::drop_snapshot`] for a caller that has no leases of its own.
    pub async fn remove_snapshot(&self, snapshot: &SnapshotId, now_ms: u64, in_use: InUse<'_>) -> Result<Removed> {
        Ok(self.drop_snapshot(snapshot, &Remover { now_ms, ..Remover::default() }, in_use).await?.0)
    }
}

impl Report {
    /// Whether the warnings say that the repository refused this result. Prefer
    /// [`Conclusion::was_refused`](crate::verify::Conclusion::was_refused), which does not depend on them.
    pub fn failed_to_store(&self) -> bool {
        self.warnings.iter().any(|warning| warning.starts_with(NOT_STORED))
    }
}
