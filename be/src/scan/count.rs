//! Counts the rows that remain after DELETEs and key merges.

use crate::scan::read::Scan;
use crate::tablet::TabletStore;
use crate::tablet::rows::counts_are_exact;
use coffer_proto::v1;
use coffer_stdx::Result;
use std::sync::Arc;

/// After scanning this many stored rows of a partition, its other tablets are estimated from them.
pub(super) const SAMPLE_ROWS: u64 = 2_000_000;

/// The rows of some tablets of one partition. Scans only those whose metadata does not have the number. Blocking.
pub(super) fn count(store: &Arc<TabletStore>, ticket: &v1::ScanTicket, sample_rows: u64) -> Result<u64> {
    let (mut exact, mut scanned, mut remaining, mut skipped) = (0, 0, 0, 0);
    for wanted in &ticket.tablets {
        let (meta, _pin) = store.find(wanted.tablet_id)?.pinned(wanted.version, |_| true)?;
        if counts_are_exact(&meta) {
            exact += meta.rows();
        } else if scanned >= sample_rows && remaining > 0 {
            skipped += meta.rows();
        } else {
            let one = v1::ScanTicket { table_id: meta.table_id, tablets: vec![*wanted], ..Default::default() };
            let mut scan = Scan::open(store, &one)?;
            while let Some(batch) = scan.next_batch()? {
                remaining += batch.num_rows() as u64;
            }
            scanned += meta.rows();
        }
    }
    Ok(exact + remaining + (u128::from(skipped) * u128::from(remaining) / u128::from(scanned.max(1))) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::testing::{batch, load, schema};
    use coffer_table::{Model, Schema};

    #[test]
    fn replaced_rows_do_not_count_and_tablets_beyond_the_sample_are_estimated() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(TabletStore::open(&[dir.path().to_owned()]).unwrap());
        let unique = Schema { model: Model::Unique, ..schema() };
        for (tablet, version, keys) in [(7, 2, [1, 2]), (7, 3, [1, 2]), (8, 2, [3, 4]), (8, 3, [4, 5])] {
            load(&store, tablet, version, &unique, &[batch(&keys)]);
        }
        let tablets = [7, 8].map(|tablet_id| v1::TabletVersion { tablet_id, version: 3 }).into();
        let ticket = v1::ScanTicket { tablets, ..Default::default() };
        assert_eq!([SAMPLE_ROWS, 4].map(|sample| count(&store, &ticket, sample).unwrap()), [5, 4]);
    }
}
