//! What the recycle bin did before [`WHOLE_BIN`](crate::feature_version::WHOLE_BIN). Frontends apply old entries as they were
//! applied when they were written, and new ones alike until the last of them is upgraded.

use crate::catalog::table::{Partition, Table};
use crate::error::{Error, Result};

/// So many of one kind, place and name stayed.
const NAMESAKES: usize = 3;

/// Which of the namesakes gave way to one more: the oldest.
pub(super) fn pushed_out(by_age: &[(u64, u64)]) -> Vec<u64> {
    let extra = (by_age.len() + 1).saturating_sub(NAMESAKES);
    by_age[..extra].iter().map(|(_, id)| *id).collect()
}

/// Data was exchanged only when no load was on its way into it.
pub(super) fn free_of_loads(table: &Table) -> Result<()> {
    if table.partitions.values().all(Partition::is_settled) {
        return Ok(());
    }
    let name = &table.name;
    Err(Error::conflict(format!("a load into table '{name}' is committed and not visible yet; try again in a moment")))
}
