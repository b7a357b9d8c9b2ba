//! Tests whether each span (a version range that no rowset crosses) is taken from the base or the replica. The
//! backend's tests check the resulting rows on real tablets.

use super::*;

const TABLET: u64 = 7;
const ROW_BYTES: u64 = 1 << 10;

fn pack(number: u8) -> PackId {
    PackId::from_slice(&[number; 16]).unwrap()
}

/// A replica's rowset with one file. Equal arguments give equal hashes.
fn local(start_version: u64, end_version: u64, rows: u64) -> RowsetRecord {
    let name = format!("{start_version}-{end_version}-{rows}");
    let blake3 = blake3::hash(name.as_bytes()).as_bytes().to_vec().into();
    let file = FileRecord { name, blake3, length: rows * ROW_BYTES, rows, ..FileRecord::default() };
    RowsetRecord { start_version, end_version, rows, files: vec![file] }
}

/// Like `local`, but stored in a pack.
fn stored(start_version: u64, end_version: u64, rows: u64, number: u8) -> RowsetRecord {
    let mut rowset = local(start_version, end_version, rows);
    rowset.files[0].pack = pack(number).as_bytes().to_vec().into();
    rowset.files[0].offset = start_version << 32;
    rowset
}

fn empty(start_version: u64, end_version: u64) -> RowsetRecord {
    RowsetRecord { start_version, end_version, ..RowsetRecord::default() }
}

fn tablet(rowsets: impl IntoIterator<Item = RowsetRecord>) -> TabletRecord {
    let rowsets: Vec<RowsetRecord> = rowsets.into_iter().collect();
    let (version, rows) = (rowsets.last().unwrap().end_version, rowsets.iter().map(|rowset| rowset.rows).sum());
    TabletRecord { tablet_id: TABLET, table_id: 1, partition_id: 2, version, rows, rowsets, deletes: Vec::new() }
}

fn with_deletes(tablet: TabletRecord, versions: &[u64]) -> TabletRecord {
    let delete = |version: &u64| DeleteRecord { version: *version, predicate: version.to_string() };
    TabletRecord { deletes: versions.iter().map(delete).collect(), ..tablet }
}

fn in_round(round: Option<u64>) -> Rules {
    Rules { round, ..Rules::default() }
}

#[test]
fn only_spans_that_end_within_the_base_are_reused() {
    let base = tablet([stored(2, 2, 1, 1), stored(3, 4, 2, 1), stored(5, 5, 1, 1)]);
    let replica = tablet([local(2, 3, 2), local(4, 4, 1), local(5, 6, 2), empty(7, 8)]);
    let expected = tablet([stored(2, 2, 1, 1), stored(3, 4, 2, 1), local(5, 6, 2), empty(7, 8)]);
    assert_eq!(plan(replica, base, true, &Rules::default()), expected);
}

#[test]
fn only_hashes_are_reused_unless_the_base_is_an_earlier_state() {
    let base = with_deletes(tablet([stored(2, 2, 1, 1), stored(3, 3, 9, 1), empty(4, 4)]), &[4]);
    for (base, same_lineage) in [
        (base.clone(), false),
        (TabletRecord { tablet_id: 8, ..base.clone() }, true),
        (TabletRecord { partition_id: 3, ..base.clone() }, true),
        (TabletRecord { version: 5, ..base }, true),
    ] {
        let planned = plan(tablet([local(2, 2, 1), local(3, 4, 2)]), base, same_lineage, &Rules::default());
        assert_eq!(planned, tablet([stored(2, 2, 1, 1), local(3, 4, 2)]));
    }
}

#[test]
fn reused_files_keep_the_deletes_that_the_replica_forgot() {
    let base = with_deletes(tablet([stored(2, 2, 5, 1), empty(3, 3)]), &[3]);
    let replica = with_deletes(tablet([local(2, 3, 4), empty(4, 4)]), &[4]);
    let expected = with_deletes(tablet([stored(2, 2, 5, 1), empty(3, 4)]), &[3, 4]);
    assert_eq!(plan(replica, base, true, &Rules::default()), expected);
}

#[test]
fn rows_do_not_return_when_neither_side_knows_their_delete() {
    // The DELETE in version 4 removed the remaining rows, and was forgotten after a merge.
    let base = with_deletes(tablet([stored(2, 2, 5, 1), empty(3, 3)]), &[3]);
    let replica = tablet([empty(2, 4), local(5, 5, 1)]);
    assert_eq!(plan(replica.clone(), base, true, &Rules::default()), replica);
}

#[test]
fn an_unusable_pack_is_reused_neither_by_range_nor_by_hash() {
    let base = tablet([stored(2, 2, 9, 1), stored(3, 3, 1, 2), stored(4, 4, 1, 2), stored(5, 5, 1, 1)]);
    let replica = tablet([local(2, 3, 10), local(4, 4, 1), local(5, 5, 1)]);
    let rules = Rules { unusable: [pack(2)].into(), ..Rules::default() };
    for same_lineage in [true, false] {
        let planned = plan(replica.clone(), base.clone(), same_lineage, &rules);
        assert_eq!(planned, tablet([local(2, 3, 10), local(4, 4, 1), stored(5, 5, 1, 1)]));
    }
}

#[test]
fn a_span_ages_out_when_most_of_it_is_in_sparse_packs() {
    let base = tablet([stored(2, 2, 6, 1), stored(3, 3, 4, 2)]);
    let planned = |replica: &TabletRecord, sparse: u8, round: Option<u64>| {
        plan(replica.clone(), base.clone(), true, &Rules { sparse: [pack(sparse)].into(), ..in_round(round) })
    };
    let (merged, unmerged) = (tablet([local(2, 3, 10)]), tablet([local(2, 2, 6), local(3, 3, 4)]));
    assert_eq!(planned(&merged, 1, Some(0)), merged);
    assert_eq!(planned(&merged, 2, Some(0)), base);
    assert_eq!(planned(&unmerged, 2, Some(0)), tablet([stored(2, 2, 6, 1), local(3, 3, 4)]));
    assert_eq!(planned(&merged, 1, None), base);
    assert_eq!(planned(&unmerged, 1, None), base);
}

#[test]
fn beyond_the_file_limit_the_cheapest_spans_are_uploaded() {
    // Each span is `(loads, rows per load)`. The base has one file per load, and the replica one per span.
    let uploaded_rows = |spans: &[(u64, u64)], round: Option<u64>| -> Vec<u64> {
        let (mut base, mut replica, mut start) = (Vec::new(), Vec::new(), FIRST_LOAD);
        for &(loads, rows) in spans {
            base.extend((start..start + loads).map(|version| stored(version, version, rows, 1)));
            replica.push(local(start, start + loads - 1, loads * rows));
            start += loads;
        }
        let planned = plan(tablet(replica), tablet(base), true, &in_round(round));
        planned.files().filter(|file| is_new(file)).map(|file| file.rows).collect()
    };
    assert!(uploaded_rows(&[(193, 100), (33, 10), (33, 1)], Some(0)).is_empty());
    assert_eq!(uploaded_rows(&[(193, 100), (33, 10), (34, 1)], Some(0)), [330, 34]);
    assert_eq!(uploaded_rows(&[(193, 1), (33, 10), (34, 100)], Some(0)), [193]);
    assert!(uploaded_rows(&[(1_000, 1)], None).is_empty());
}

#[test]
fn overwritten_rows_age_out_on_the_turn_of_their_tablet_or_when_they_dominate() {
    let is_uploaded = |live: u64, overwritten: u64, round: Option<u64>| {
        let base = tablet([stored(2, 2, live, 1), stored(3, 3, overwritten, 2)]);
        let planned = plan(tablet([local(2, 3, live)]), base, true, &in_round(round));
        is_new(&planned.rowsets[0].files[0])
    };
    for round in 0..2 * TURNS {
        let is_turn = round % TURNS == turn_of(TABLET);
        let found = [249, 250, 1_999, 2_000].map(|overwritten| is_uploaded(1_000, overwritten, Some(round)));
        assert_eq!(found, [false, is_turn, is_turn, true], "round {round}");
        assert!(is_uploaded(1, MIN_WASTE_BYTES / ROW_BYTES, Some(round)));
        assert!(!is_uploaded(1, MIN_WASTE_BYTES / ROW_BYTES - 1, Some(round)));
    }
    assert!(!is_uploaded(1_000, 100_000, None));
}

#[test]
fn consecutive_tablets_spread_evenly_over_the_turns() {
    for turn in 0..TURNS {
        let tablets = (10_000..10_000 + 10 * TURNS).filter(|id| turn_of(*id) == turn).count();
        assert!((8..=12).contains(&tablets), "turn {turn} has {tablets} tablets");
    }
}

#[test]
fn tiny_files_are_replaced_once_their_block_of_versions_is_complete() {
    let is_uploaded = |version: u64, rows: u64| {
        let base = tablet((2..=version).map(|at| stored(at, at, rows, 1)));
        let replica = tablet([local(2, version, (version - 1) * rows)]);
        plan(replica, base, true, &in_round(Some(1))).files().any(is_new)
    };
    assert!(is_uploaded(VERSION_BLOCK, 1));
    assert!(!is_uploaded(VERSION_BLOCK - 1, 1), "the replica will merge more into this file");
    assert!(!is_uploaded(VERSION_BLOCK, 2 * TINY_FILE_BYTES / ROW_BYTES));
}

#[test]
fn a_full_backup_continues_across_a_compaction_that_removed_no_row() {
    let uploaded = tablet([stored(2, 2, 6, 1), stored(3, 3, 4, 2)]);
    let (merged, erased) = (tablet([local(2, 3, 10)]), tablet([local(2, 3, 9)]));
    assert_eq!(plan_full(merged.clone(), uploaded.clone()), uploaded);
    assert_eq!(current_files(&merged, &uploaded).len(), 2);
    assert_eq!(plan_full(erased.clone(), uploaded.clone()), erased);
    assert_eq!(current_files(&erased, &uploaded), []);
}

#[test]
fn a_full_backup_takes_no_delete_that_the_replica_forgot() {
    // The condition may hold an erased value, although it matched no row here.
    let uploaded = with_deletes(tablet([stored(2, 2, 5, 1), empty(3, 3), stored(4, 4, 1, 2)]), &[3]);
    let replica = tablet([local(2, 3, 5), local(4, 4, 1)]);
    assert_eq!(plan_full(replica.clone(), uploaded.clone()), tablet([local(2, 3, 5), stored(4, 4, 1, 2)]));
    assert_eq!(current_files(&replica, &uploaded), stored(4, 4, 1, 2).files);
}
