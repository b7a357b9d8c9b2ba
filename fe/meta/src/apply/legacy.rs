//! The recycle bin's behaviour before [`WHOLE_BIN`](crate::feature_version::WHOLE_BIN). Frontends use it to replay old
//! log entries unchanged, and for new entries until all frontends are upgraded.

use crate::catalog::table::{Partition, Table};
use crate::error::{Error, Result};

/// Maximum number of entries with the same kind, parent and name.
const MAX_SAME_NAME_ENTRIES: usize = 3;

/// The ids to evict to make room for a new same-named entry. `by_age` has `(drop time, id)` pairs, oldest first.
pub(super) fn evicted(by_age: &[(u64, u64)]) -> Vec<u64> {
    let extra = (by_age.len() + 1).saturating_sub(MAX_SAME_NAME_ENTRIES);
    by_age[..extra].iter().map(|(_, id)| *id).collect()
}

/// Reject swapping a table's partition with a recycled one while a committed load is not yet visible.
pub(super) fn check_no_unpublished_load(table: &Table) -> Result<()> {
    if table.partitions.values().all(Partition::is_settled) {
        return Ok(());
    }
    let name = &table.name;
    Err(Error::conflict(format!("a load into table '{name}' is committed and not visible yet; try again in a moment")))
}
