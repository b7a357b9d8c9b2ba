//! What a scan needs to know about a tablet's rowsets. `coffer_rowset::rows` reads them, and explains the ranges.

use crate::tablet::meta::{Rowset, TabletMeta};
use coffer_rowset::rows::Range;

/// Whether a rowset may be part of a read that names these ranges.
pub(crate) fn within(ranges: &[Range], rowset: &Rowset) -> bool {
    ranges.iter().any(|(from, to)| *from <= rowset.from && rowset.to <= *to)
}

/// The ranges of the rowsets with files.
pub(crate) fn ranges(meta: &TabletMeta) -> Vec<Range> {
    let full = meta.rowsets.iter().filter(|rowset| !rowset.files.is_empty());
    full.map(|rowset| (rowset.from, rowset.to)).collect()
}

/// Whether the counts of the meta are those of the rows that a read gives.
pub(crate) fn counts_are_exact(meta: &TabletMeta) -> bool {
    let one_each = meta.schema.model.is_duplicate() || meta.files().count() <= 1;
    one_each && !meta.rowsets.iter().any(|rowset| meta.is_reduced(rowset))
}
