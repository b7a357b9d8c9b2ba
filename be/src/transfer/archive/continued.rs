//! Leaves out of a whole tablet what the archive already has from the tablet that it replaced. Pure.

use crate::tablet::TabletMeta;

/// Removes the rowsets and DELETEs up to `version`. Returns false and changes nothing if the rest, added to the rows of
/// that version, might not give the tablet's rows.
pub(super) fn remove_up_to(meta: &mut TabletMeta, version: u64) -> bool {
    let earlier = meta.rowsets.iter().take_while(|rowset| rowset.to <= version).count();
    // A tablet forgets a DELETE once it has no older file.
    let has_all_deletes = meta.rowsets[..earlier].iter().any(|rowset| !rowset.files.is_empty());
    let mut crossing = meta.rowsets[earlier..].iter().filter(|rowset| rowset.from <= version);
    let is_separable = crossing.all(|rowset| rowset.files.is_empty() && rowset.from > meta.rowsets[0].from);
    if has_all_deletes && is_separable {
        meta.rowsets.retain(|rowset| rowset.from > version);
        meta.deletes.retain(|delete| delete.version > version);
    }
    has_all_deletes && is_separable
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::{DataFile, Deletion, Rowset};
    use coffer_table::{Model, Past, Predicate, Schema};

    /// The versions at which the rowsets and DELETEs after version 4 start. A rowset is its versions and its number of files.
    fn after_4(rowsets: &[(u64, u64, usize)], deletes: &[u64]) -> Option<(Vec<u64>, Vec<u64>)> {
        let file = DataFile { name: "f".to_owned(), bytes: 1, rows: 1, blake3: String::new() };
        let rowset =
            |&(from, to, files)| Rowset { from, to, rows: 1, files: vec![file.clone(); files], emptied: false };
        let mut meta =
            TabletMeta::empty(1, 2, 3, Schema { columns: Vec::new(), model: Model::Duplicate, past: Past::default() });
        meta.rowsets = rowsets.iter().map(rowset).collect();
        meta.deletes = deletes.iter().map(|&version| Deletion { version, predicate: Predicate::ALL }).collect();
        let before = meta.clone();
        if !remove_up_to(&mut meta, 4) {
            assert_eq!(meta, before);
            return None;
        }
        Some((meta.rowsets.iter().map(|one| one.from).collect(), meta.deletes.iter().map(|one| one.version).collect()))
    }

    #[test]
    fn only_later_rowsets_and_deletes_remain() {
        assert_eq!(after_4(&[(2, 4, 1), (5, 5, 1)], &[]), Some((vec![5], vec![])));
        assert_eq!(after_4(&[(2, 3, 1), (4, 5, 0), (6, 6, 1)], &[4, 5]), Some((vec![6], vec![5])));
    }

    #[test]
    fn a_tablet_stays_whole_if_it_was_merged_across_the_version_or_may_have_forgotten_a_delete() {
        for rowsets in
            [&[(2, 3, 1), (4, 5, 1)][..], &[(2, 5, 1)], &[(2, 5, 0), (6, 6, 1)], &[(2, 4, 0), (5, 5, 1)], &[]]
        {
            assert_eq!(after_4(rowsets, &[]), None, "{rowsets:?}");
        }
    }
}
