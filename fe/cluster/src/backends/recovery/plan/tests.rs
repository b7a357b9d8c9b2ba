//! Tests recovery planning on one partition of two tablets, each on two backends.

use super::*;
use crate::replica::fixtures::{DB, TABLE, state, table};
use coffer_fe_meta::apply::{apply, begin_epoch};
use coffer_fe_meta::command::Command;
use coffer_proto::v1;

const PARTITION: PartitionId = PartitionId(3);
const FIRST: BackendId = BackendId(1);
const SECOND: BackendId = BackendId(2);

fn exported_at(version: u64) -> State {
    let mut state = state(table(&[(PARTITION.0, &[10, 11])], &[FIRST.0, SECOND.0]));
    let addresses = vec![("a".to_owned(), 1), ("b".to_owned(), 1)];
    let next_id = std::mem::replace(&mut state.next_id, FIRST.0);
    apply(&mut state, &Command::AddBackends { addresses, now_ms: 0 }).into_result().unwrap();
    state.next_id = next_id;
    let table = state.databases.get_mut(&DB).unwrap().tables.get_mut(&TABLE).unwrap();
    let partition = table.partitions.get_mut(&PARTITION).unwrap();
    (partition.visible_version, partition.committed_version) = (version, version);
    state
}

fn imported_at(version: u64) -> State {
    let mut state = exported_at(version);
    begin_epoch(&mut state, 1_000_000);
    state
}

fn serving(tablet: u64, version: u64) -> Copy {
    let (disk, tablet, lineage) = ("d".into(), TabletId(tablet), Lineage::default());
    Copy {
        disk,
        place: Place::InService,
        tablet,
        table: TABLE,
        partition: PARTITION,
        version,
        lineage,
        available: vec![version],
    }
}

fn aside(tablet: u64, available: &[u64]) -> Copy {
    Copy {
        place: Place::SetAside(u64::MAX),
        available: available.to_vec(),
        ..serving(tablet, *available.last().unwrap())
    }
}

fn inventory(copies: Vec<Copy>) -> Inventory {
    Inventory { disks: BTreeMap::from([("d".into(), 0)]), copies, ..Inventory::default() }
}

/// Decides and applies the partition's final version. Returns the versions that each backend puts back in service.
fn reinstated(mut state: State, first: Vec<Copy>, second: Vec<Copy>) -> [Vec<u64>; 2] {
    let surveys = BTreeMap::from([(FIRST, Arc::new(inventory(first))), (SECOND, Arc::new(inventory(second)))]);
    let settle = Command::Settle(settlement(&state, &surveys, 0));
    apply(&mut state, &settle).into_result().unwrap();
    [FIRST, SECOND].map(|id| to_reinstate(&state, &surveys[&id]).into_iter().map(|(_, version)| version).collect())
}

#[test]
fn newer_data_is_refused_unless_a_recovery_accounts_for_it() {
    let (ahead, unknown) = (serving(10, 6), Copy { partition: PartitionId(19_999), ..serving(20_000, 2) });
    check(&exported_at(5), &inventory(vec![serving(10, 5), serving(11, 4)])).unwrap();
    for copy in [ahead, unknown] {
        let held = inventory(vec![copy, serving(11, 5)]);
        assert!(check(&exported_at(5), &held).unwrap_err().message().contains("recover-single"));
        check(&imported_at(5), &held).unwrap();
        assert_eq!(to_set_aside(&imported_at(5), FIRST, &held), [&held.copies[0]]);
    }
    let later = Inventory { disks: BTreeMap::from([("d".into(), u64::MAX)]), ..Inventory::default() };
    assert!(check(&imported_at(5), &later).is_err());
}

#[test]
fn a_partition_rolls_back_if_each_tablet_has_the_version_somewhere() {
    let first = vec![aside(10, &[5, 8, 9]), aside(11, &[9])];
    assert_eq!(reinstated(imported_at(5), first.clone(), vec![aside(10, &[9]), aside(11, &[5, 9])]), [[5], [5]]);
    assert_eq!(reinstated(imported_at(5), first, vec![serving(11, 5)]), [vec![5], vec![]]);
}

#[test]
fn a_partition_rolls_forward_as_a_whole_if_a_tablet_cannot_roll_back() {
    let first = vec![aside(10, &[5, 8, 9]), aside(11, &[7, 8])];
    assert_eq!(reinstated(imported_at(5), first, vec![aside(10, &[5, 8]), aside(11, &[8])]), [[8, 8], [8, 8]]);
}

#[test]
fn a_newer_export_gets_back_what_an_older_one_set_aside() {
    let wrong_import = v1::Lineage { branches: vec![v1::LineageBranch { epoch: 77, first_version: 4 }] };
    for (version, lineage) in [(3, Lineage::default()), (5, Lineage::from(&wrong_import))] {
        let (current, earlier) =
            (Copy { lineage, ..serving(10, version) }, Copy { place: Place::SetAside(77), ..aside(10, &[5, 6]) });
        let held = inventory(vec![current.clone(), earlier.clone()]);
        assert_eq!(to_set_aside(&imported_at(5), FIRST, &held), [&current]);
        let current = Copy { place: Place::SetAside(u64::MAX), available: vec![3], ..current };
        assert_eq!(reinstated(imported_at(5), vec![current, earlier], Vec::new()), [vec![5], vec![]]);
    }
}

#[test]
fn the_trash_is_used_only_for_versions_that_the_backend_has_nowhere_else() {
    let trashed = |tablet| Copy { place: Place::Trash, available: Vec::new(), ..serving(tablet, 6) };
    let held = inventory(vec![trashed(10), trashed(11), serving(11, 5), trashed(12)]);
    assert_eq!(to_set_aside(&imported_at(5), FIRST, &held), [&trashed(10)]);
}
