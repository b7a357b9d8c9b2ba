//! Finds the rows that a tablet stores although reads do not return them.

use super::count;
use crate::tablet::TabletStore;
use coffer_proto::v1;
use coffer_rowset::tombstone;
use coffer_stdx::Result;
use std::sync::Arc;

/// Reads only the tablet's metadata, unless it `counts_rows`. Blocking.
pub(crate) fn find(store: &Arc<TabletStore>, wanted: v1::TabletVersion, counts_rows: bool) -> Result<v1::DeletedRows> {
    let tablet = store.find(wanted.tablet_id)?;
    let version = tablet.meta().version.max(wanted.version);
    let (meta, _pin) = tablet.pinned(version, |_| true)?;
    let oldest = meta.rowsets.iter().find(|rowset| !rowset.files.is_empty()).map_or(u64::MAX, |rowset| rowset.to);
    let mut found = v1::DeletedRows::default();
    found.tablet_id = wanted.tablet_id;
    found.has_deletes = meta.files().any(tombstone::is_in_file)
        || meta.deletes.iter().any(|delete| delete.version > oldest && !tombstone::is_marker(delete));
    found.history_files = tablet.replaced_rowsets().iter().map(|rowset| rowset.files.len() as u64).sum();
    if counts_rows {
        let tablets = vec![v1::TabletVersion { tablet_id: wanted.tablet_id, version }];
        let ticket = v1::ScanTicket { table_id: meta.table_id, tablets, ..Default::default() };
        found.rows = meta.rows().saturating_sub(count::count(store, &ticket, u64::MAX)?);
    }
    Ok(found)
}
