//! A model test of loads, DELETEs, merges, backups and restores. A file's "hash" is the list of its rows. Rows come
//! from a small set, so diverged histories often have equal files.

use super::*;
use crate::tablet::testing::schema;
use crate::transfer::restored_meta::provenance_of;
use coffer_table::{Comparison, Condition, Predicate};
use rand::prelude::*;

const SEEDS: u64 = 600;
const STEPS: usize = 60;

fn file(rows: &[char]) -> Vec<DataFile> {
    let (name, blake3) = (uuid::Uuid::new_v4().to_string(), rows.iter().collect());
    Vec::from_iter((!rows.is_empty()).then_some(DataFile { name, bytes: 1, rows: rows.len() as u64, blake3 }))
}

/// The rows of these rowsets after the DELETEs up to `version`.
fn rows_of(meta: &TabletMeta, rowsets: &[Rowset], version: u64) -> Vec<char> {
    let mut rows = Vec::new();
    for rowset in rowsets {
        let later = meta.deletes.iter().filter(|delete| (rowset.to + 1..=version).contains(&delete.version));
        let deleted: String = later.map(|delete| delete.predicate.conditions[0].values[0].as_str()).collect();
        rows.extend(rowset.files.iter().flat_map(|file| file.blake3.chars()).filter(|row| !deleted.contains(*row)));
    }
    rows
}

fn rows(meta: &TabletMeta) -> Vec<char> {
    rows_of(meta, &meta.rowsets, meta.version)
}

fn without(meta: &TabletMeta, row: char) -> TabletMeta {
    let condition = Condition { column: "id".to_owned(), comparison: Comparison::Equal, values: vec![row.to_string()] };
    meta.without(Predicate { conditions: vec![condition] })
}

fn merge(meta: &mut TabletMeta, first: usize, last: usize) {
    let inputs = &meta.rowsets[first..=last];
    let (from, to) = (inputs[0].from, meta.rowsets[last].to);
    let rows = rows_of(meta, inputs, to);
    let emptied = rows.is_empty() && inputs.iter().any(|rowset| !rowset.is_vacant());
    meta.rowsets.splice(first..=last, [Rowset { from, to, rows: rows.len() as u64, files: file(&rows), emptied }]);
    let oldest = meta.rowsets.iter().find(|rowset| !rowset.files.is_empty()).map_or(u64::MAX, |rowset| rowset.to);
    meta.deletes.retain(|delete| delete.version > oldest);
}

/// The meta that a restore of a backup of `meta` would request.
fn snapshot(meta: &TabletMeta) -> TabletMeta {
    let mut wanted = meta.clone();
    wanted.rowsets.iter_mut().for_each(|rowset| rowset.emptied = false);
    wanted.provenance = Some(Box::new(provenance_of(meta).unwrap()));
    wanted
}

fn loaded(loads: &str) -> TabletMeta {
    loads.chars().fold(TabletMeta::empty(0, 1, 2, schema()), |meta, row| meta.next(file(&[row])))
}

#[test]
fn a_restore_has_the_rows_of_its_snapshot_whatever_it_reuses() {
    let (mut by_lineage, mut by_provenance) = (0, 0);
    for seed in 0..SEEDS {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut tablets = vec![[loaded("ab"), loaded("ab")]];
        let mut snapshots = vec![snapshot(&tablets[0][0])];
        for _ in 0..STEPS {
            let (at, row) = (rng.random_range(0..tablets.len()), *['a', 'b', 'c'].choose(rng).unwrap());
            let replicas = &mut tablets[at];
            match rng.random_range(0..12) {
                0..3 => replicas.iter_mut().for_each(|meta| *meta = meta.next(file(&[row]))),
                3 => replicas.iter_mut().for_each(|meta| *meta = meta.next(Vec::new())),
                4 => replicas.iter_mut().for_each(|meta| *meta = without(meta, row)),
                5..9 => {
                    let meta = replicas.choose_mut(rng).unwrap();
                    let first = rng.random_range(0..meta.rowsets.len());
                    let last = rng.random_range(first..meta.rowsets.len());
                    merge(meta, first, last);
                }
                9 => snapshots.push(snapshot(replicas.choose(rng).unwrap())),
                _ => {
                    let source = snapshots.choose(rng).unwrap();
                    // The second replica starts from the first replica's meta, as if copied from a peer backend.
                    let mut meta = TabletMeta { tablet_id: tablets.len() as u64, ..source.clone() };
                    let restored = [0, 1].map(|replica| {
                        for _ in 0..2 {
                            let donor = &tablets.choose(rng).unwrap()[replica];
                            let found = spans(&meta, donor, donor.tablet_id == source.tablet_id);
                            by_provenance += found.iter().filter(|span| span.by_provenance).count();
                            by_lineage += found.iter().filter(|span| !span.by_provenance).count();
                            meta = apply(&meta, &found);
                            meta.check().unwrap();
                            assert_eq!(rows(&meta), rows(source), "seed {seed}");
                        }
                        meta.clone()
                    });
                    tablets.push(restored);
                }
            }
        }
    }
    assert!(by_lineage > 100 && by_provenance > 100, "{by_lineage} {by_provenance}");
}

#[test]
fn merged_rowsets_are_reused_only_with_a_proof() {
    let taken = |wanted: &TabletMeta, donor: &TabletMeta, same_lineage| {
        let meta = apply(wanted, &spans(wanted, donor, same_lineage));
        meta.files().map(|file| file.blake3.as_str()).collect::<Vec<_>>().join(" ")
    };
    let wanted = snapshot(&loaded("abcd"));
    let mut original = loaded("abcde");
    merge(&mut original, 3, 4);
    merge(&mut original, 0, 2);
    assert_eq!(taken(&wanted, &original, true), "abc d", "the second merge crossed the snapshot's version");
    assert_eq!(taken(&wanted, &original, false), "a b c d");
    let mut restored = snapshot(&loaded("abc"));
    merge(&mut restored, 0, 2);
    assert_eq!(taken(&wanted, &restored, false), "abc d");
    assert_eq!(taken(&snapshot(&loaded("axcd")), &restored, false), "a x c d");
    for donor in [&mut original, &mut restored] {
        donor.schema.past.changes += 1;
        assert_eq!(taken(&wanted, donor, true), "a b c d", "a merge may have dropped a column");
    }
}
