//! Rowset helpers for scans. `coffer_rowset::rows` reads the rowsets and explains the version ranges.

use crate::tablet::meta::{Rowset, TabletMeta};
use coffer_rowset::rows::Range;

pub(crate) fn within(ranges: &[Range], rowset: &Rowset) -> bool {
    ranges.iter().any(|(from, to)| *from <= rowset.from && rowset.to <= *to)
}

/// The version ranges of the rowsets that have files.
pub(crate) fn ranges(meta: &TabletMeta) -> Vec<Range> {
    let full = meta.rowsets.iter().filter(|rowset| !rowset.files.is_empty());
    full.map(|rowset| (rowset.from, rowset.to)).collect()
}

/// Whether the row counts in the meta equal the number of rows that a read returns.
pub(crate) fn counts_are_exact(meta: &TabletMeta) -> bool {
    let one_each = meta.schema.model.is_duplicate() || meta.files().count() <= 1;
    one_each && !meta.rowsets.iter().any(|rowset| meta.is_reduced(rowset))
}
