//! Finds local rowsets that hold the same rows as a snapshot's rowsets, but in different files. Pure.
//!
//! A rowset's rows depend only on its version range, so both tablets are cut into *spans*, the smallest ranges that no
//! rowset of either crosses. The local (donor) tablet's rowsets in a span may replace the snapshot's only with one of
//! two proofs:
//!
//! - *lineage*: the backup history confirms that the donor is the tablet that was backed up;
//! - *provenance*: the donor was restored from files with the same hashes, and the same DELETEs, in that span.

use crate::tablet::meta::FIRST_VERSION;
use crate::tablet::{DataFile, Deletion, Rowset, TabletMeta};
use coffer_rowset::tombstone;
use std::collections::{BTreeMap, HashSet};

/// A version range in which the rowsets of a local tablet (the donor) can replace those of the snapshot.
#[derive(Debug)]
pub(super) struct Span<'a> {
    /// The snapshot's rowsets in this range.
    replaced: Vec<&'a Rowset>,
    /// The donor's rowsets in the span.
    taken: Vec<&'a Rowset>,
    /// The donor's DELETEs that must be copied along with its rowsets.
    deletes: Vec<&'a Deletion>,
    by_provenance: bool,
}

fn files<'a>(rowsets: &[&'a Rowset]) -> impl Iterator<Item = &'a DataFile> {
    rowsets.iter().flat_map(|rowset| &rowset.files)
}

impl<'a> Span<'a> {
    pub(super) fn replaced_files(&self) -> impl Iterator<Item = &'a DataFile> {
        files(&self.replaced)
    }

    pub(super) fn taken_files(&self) -> impl Iterator<Item = &'a DataFile> {
        files(&self.taken)
    }
}

/// Rowsets that have rows, or had some until a merge applied a DELETE.
fn occupied(meta: &TabletMeta) -> impl Iterator<Item = &Rowset> {
    meta.rowsets.iter().filter(|rowset| !rowset.is_vacant())
}

/// The version ranges in which the local tablet `donor` provably has the same rows as `wanted`, but in different files.
/// `same_lineage` means that `wanted` is a backup of `donor`.
pub(super) fn spans<'a>(wanted: &'a TabletMeta, donor: &'a TabletMeta, same_lineage: bool) -> Vec<Span<'a>> {
    // A donor with a newer schema is unsafe: compaction may have dropped or widened a column in its files.
    let by_lineage = same_lineage && donor.schema.past.changes <= wanted.schema.past.changes;
    let provenances =
        wanted.provenance.as_ref().zip(donor.provenance.as_ref()).filter(|_| wanted.schema == donor.schema);
    let names: HashSet<&str> = wanted.files().map(|file| file.name.as_str()).collect();
    let span = |(from, to): (u64, u64)| {
        let by_provenance = provenances.is_some_and(|(ours, theirs)| ours.agrees(theirs, from, to));
        if to > wanted.version || !(by_provenance || (by_lineage && to <= donor.version)) {
            return None;
        }
        let within = |meta| occupied(meta).filter(|rowset| (from..=to).contains(&rowset.from)).collect::<Vec<_>>();
        let (replaced, taken) = (within(wanted), within(donor));
        let hashes = |rowsets| files(rowsets).map(|file| &file.blake3).collect::<Vec<_>>();
        let (ours, theirs) = (hashes(&replaced), hashes(&taken));
        let clashes =
            |file: &DataFile| names.contains(&*file.name) && files(&replaced).all(|own| own.name != file.name);
        // Require a file on both sides, because a tablet is only sure to keep the DELETEs newer than one of its files.
        if ours.is_empty() || theirs.is_empty() || ours == theirs || files(&taken).any(clashes) {
            return None;
        }
        let applies =
            |delete: &&Deletion| tombstone::is_marker(delete) || !by_provenance && delete.version <= wanted.version;
        let deletes = donor.deletes.iter().filter(applies).collect();
        Some(Span { replaced, taken, deletes, by_provenance })
    };
    span_ranges(wanted, donor).into_iter().filter_map(span).collect()
}

/// Split the versions into the smallest ranges that no rowset of either tablet, or of the original snapshot, crosses.
fn span_ranges(wanted: &TabletMeta, donor: &TabletMeta) -> Vec<(u64, u64)> {
    let pieces = wanted.provenance.iter().flat_map(|provenance| &provenance.pieces).map(|piece| (piece.from, piece.to));
    let rowsets = occupied(wanted).chain(occupied(donor)).map(|rowset| (rowset.from, rowset.to));
    let mut ranges: Vec<(u64, u64)> = rowsets.chain(pieces).collect();
    ranges.sort_unstable();
    let mut spans: Vec<(u64, u64)> = Vec::new();
    for (from, to) in ranges {
        match spans.last_mut() {
            Some((_, end)) if from <= *end => *end = to.max(*end),
            _ => spans.push((from, to)),
        }
    }
    spans
}

/// `wanted`, with its rowsets in these spans replaced by the donor's.
pub(super) fn apply(wanted: &TabletMeta, spans: &[Span<'_>]) -> TabletMeta {
    let mut meta = wanted.clone();
    if spans.is_empty() {
        return meta;
    }
    let mut rowsets: BTreeMap<u64, &Rowset> = occupied(wanted).map(|rowset| (rowset.from, rowset)).collect();
    let mut deletes: BTreeMap<u64, &Deletion> = wanted.deletes.iter().map(|delete| (delete.version, delete)).collect();
    for span in spans {
        for rowset in &span.replaced {
            rowsets.remove(&rowset.from);
        }
        rowsets.extend(span.taken.iter().map(|rowset| (rowset.from, *rowset)));
        deletes.extend(span.deletes.iter().map(|delete| (delete.version, *delete)));
    }
    let gap = |from: u64, next: u64| {
        (from < next).then(|| Rowset { from, to: next - 1, rows: 0, files: Vec::new(), emptied: false })
    };
    let mut next = FIRST_VERSION + 1;
    meta.rowsets.clear();
    for rowset in rowsets.into_values() {
        meta.rowsets.extend(gap(next, rowset.from).into_iter().chain([rowset.clone()]));
        next = rowset.to + 1;
    }
    meta.rowsets.extend(gap(next, meta.version + 1));
    meta.deletes = deletes.into_values().cloned().collect();
    // Donor and snapshot may have applied different DELETEs, so the per-rowset fingerprints no longer hold.
    if !meta.deletes.is_empty() && spans.iter().any(|span| !span.by_provenance) {
        meta.provenance.iter_mut().for_each(|provenance| provenance.forget_pieces());
    }
    meta
}

#[cfg(test)]
mod tests;
