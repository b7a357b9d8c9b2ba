//! ADMIN COMPACT TABLE: merges a tablet into one rowset, across compaction boundaries and size classes.
//!
//! Only a merge that spans a DELETE's version applies it, and only one that has the oldest rowset drops tombstones.

use super::policy::MAX_FILES;
use super::{Compaction, merge};
use crate::sync;
use crate::tablet::{Rowset, TabletMeta};
use coffer_proto::v1;
use coffer_stdx::{Error, Result};
use std::ops::Range;
use std::time::Duration;

/// The wait for a background merge of the same rowsets.
const BUSY_WAIT: Duration = Duration::from_millis(100);

/// Merges the rowsets up to the wanted version. Blocking.
pub(crate) fn compact(compaction: &Compaction, wanted: v1::TabletVersion) -> Result<()> {
    loop {
        let version = compaction.store.find(wanted.tablet_id)?.meta().version;
        if version < wanted.version {
            return Err(Error::conflict(format!("the replica is at version {version}, behind {}", wanted.version)));
        }
        if compaction.shutdown.is_begun() {
            return Err(Error::cancelled("this backend stops"));
        }
        let mut must_wait = false;
        let choose = |meta: &TabletMeta, busy: &[(u64, u64)]| {
            let window = window(meta, wanted.version)?;
            let is_busy = |rowset: &Rowset| busy.iter().any(|(from, to)| (*from..=*to).contains(&rowset.from));
            let is_free = !meta.rowsets[window.clone()].iter().any(is_busy);
            must_wait |= !is_free;
            is_free.then_some(window)
        };
        match (merge::chosen_by(compaction, wanted.tablet_id, choose)?, must_wait) {
            (true, _) => {}
            (false, true) => coffer_stdx::blocking::sleep(BUSY_WAIT),
            (false, false) => {
                let _no_publish = sync::lock(compaction.store.publishing());
                return compaction.store.find(wanted.tablet_id)?.erase_spent_deletes();
            }
        }
    }
}

/// The newest rowsets up to `version` that fit into one merge, and at least two. `None` if a merge would change no file.
fn window(meta: &TabletMeta, version: u64) -> Option<Range<usize>> {
    let rowsets = &meta.rowsets[..meta.rowsets.partition_point(|rowset| rowset.from <= version)];
    let files = |start: usize| rowsets[start..].iter().map(|rowset| rowset.files.len()).sum::<usize>();
    let last_start = rowsets.len().checked_sub(2)?;
    let is_worthwhile = files(0) > 1 || rowsets.iter().any(|rowset| meta.is_reduced(rowset));
    is_worthwhile.then(|| (0..last_start).find(|start| files(*start) <= MAX_FILES).unwrap_or(last_start)..rowsets.len())
}

#[cfg(test)]
mod tests;
