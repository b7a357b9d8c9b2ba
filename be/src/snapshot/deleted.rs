//! Finds out whether DELETEs have removed every row of some tablets, so that retention can keep the last snapshot with rows.

use crate::scan::read::Scan;
use crate::task::TaskContext;
use coffer_proto::v1;
use coffer_stdx::Result;

/// Whether all `tablets` are empty at their versions. The metadata usually proves that a row exists; otherwise each
/// tablet is scanned up to its first undeleted row. Blocking.
pub(super) fn all_deleted(ctx: &TaskContext, tablets: &[v1::TabletVersion]) -> Result<bool> {
    let mut doubtful = Vec::new();
    for wanted in tablets {
        let (meta, _) = ctx.store.find(wanted.tablet_id)?.pinned(wanted.version, |_| true)?;
        if meta.rowsets.iter().any(|rowset| rowset.rows > 0 && !meta.is_reduced(rowset)) {
            return Ok(false);
        }
        if meta.rows() > 0 {
            doubtful.push(v1::ScanTicket { table_id: meta.table_id, tablets: vec![*wanted], ..Default::default() });
        }
    }
    for ticket in doubtful {
        ctx.check()?;
        let mut scan = Scan::open(&ctx.store, &ticket)?;
        while let Some(batch) = scan.next_batch()? {
            if batch.num_rows() > 0 {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
