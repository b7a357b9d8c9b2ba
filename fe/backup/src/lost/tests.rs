//! When a tablet counts as lost, and which remedy a recovery point offers.

use super::detect::{Seen, lost_in};
use super::plan::{self, Remedy};
use super::search::Source;
use coffer_fe_cluster::backends::Replica;
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::{Command, Extension, LostChange};
use coffer_fe_meta::state::State;
use coffer_fe_meta::{feature_version, fixtures};
use coffer_proto::ids::{BackendId, DbId, TabletId};
use coffer_repo::SnapshotId;
use std::collections::BTreeSet;

const DB: DbId = DbId(1);

/// Two backends, and a table with two tablets at version 5 on the first.
fn cluster() -> (State, [BackendId; 2], Table) {
    let mut state = State { rules: feature_version::KNOWN, ..State::default() };
    apply(&mut state, &Command::AddBackends { addresses: vec![("a".to_owned(), 1), ("b".to_owned(), 1)], now_ms: 1 });
    let backends: [BackendId; 2] = Vec::from_iter(state.backends.keys().copied()).try_into().unwrap();
    let mut table = fixtures::table("t", &["t"]);
    for partition in table.partitions.values_mut() {
        (partition.visible_version, partition.committed_version, partition.visible_ms) = (5, 5, 900);
        partition.tablets.iter_mut().for_each(|tablet| tablet.replicas = vec![backends[0]]);
    }
    state.databases.insert(DB, fixtures::database(vec![table.clone()]));
    (state, backends, table)
}

#[test]
fn a_tablet_is_lost_only_when_no_backend_has_it_or_may_bring_it_back() {
    use Replica::{At, Bad, Missing, Unknown};
    let (mut state, [home, _], table) = cluster();
    let count = |state: &State, here: Replica, elsewhere: Replica, is_down: bool, is_given_up: bool| {
        let [down, given_up] = [is_down, is_given_up].map(|is| BTreeSet::from_iter(is.then_some(home)));
        let replica = |_, backend| if backend == home { here } else { elsewhere };
        lost_in(state, &state.databases[&DB], &Seen { replica: &replica, given_up: &given_up, down: &down }).len()
    };
    for (here, elsewhere, is_down, is_given_up, lost) in [
        (At(5), Missing, false, false, 0),
        (At(4), Missing, false, false, 2),
        (Missing, Missing, false, false, 2),
        (Missing, At(5), false, false, 0),
        (Bad, Missing, false, false, 2),
        (Bad, Missing, true, false, 0),
        (Unknown, Missing, false, false, 0),
        (Unknown, Missing, true, false, 0),
        (Unknown, Missing, true, true, 2),
    ] {
        assert_eq!(count(&state, here, elsewhere, is_down, is_given_up), lost, "{here:?} {elsewhere:?} {is_down}");
    }
    // A new leader does not know how long the backend has been down.
    let tablets = table.tablets().map(|(_, tablet)| tablet.id).take(1).collect();
    apply(&mut state, &Extension::Lost(LostChange::Found { db: DB, tablets }).at(1));
    assert_eq!([Unknown, At(5)].map(|here| count(&state, here, Missing, true, false)), [1, 0]);
}

#[test]
fn only_the_visible_version_from_this_cluster_is_a_rebuild() {
    let (state, [_, other], table) = cluster();
    let (partition, tablet) = table.tablets().next().unwrap();
    for (version, is_own, stored, remedy, period) in [
        (Some(5), true, tablet.id, Remedy::Rebuild, None),
        (Some(5), true, TabletId(3), Remedy::RollBack, Some((Some(700), 900))),
        (Some(5), false, tablet.id, Remedy::RollBack, Some((Some(700), 900))),
        (Some(4), true, tablet.id, Remedy::RollBack, Some((Some(700), 900))),
        (None, true, tablet.id, Remedy::Empty, Some((None, 900))),
    ] {
        let source = Source {
            snapshot: SnapshotId::new("s", "2024-01-01-00-00-00").unwrap(),
            manifests: Vec::new(),
            at_ms: 700,
            own: is_own.then_some(partition.id.0).into_iter().collect(),
            versions: [(tablet.id, version)].into(),
            former_ids: [(tablet.id, stored)].into(),
        };
        let groups = plan::groups(&state, &[(&table, partition, tablet)], &source);
        assert_eq!((groups.len(), groups[0].remedy, groups[0].lost_period(&source, 2_000)), (1, remedy, period));
        let (targets, rebuilds) = plan::targets(&[&groups[0]], &source, &[other]);
        let restored: Vec<(TabletId, &[BackendId])> =
            targets[0].table.tablets().map(|(_, one)| (one.id, &one.replicas[..])).collect();
        assert_eq!((restored, rebuilds[0].is_exact), (vec![(stored, &[other][..])], remedy == Remedy::Rebuild));
    }
}

#[test]
fn a_lost_tablet_is_rebuilt_on_another_backend_only_if_its_own_has_no_room() {
    let (state, backends, table) = cluster();
    let (partition, tablet) = table.tablets().next().unwrap();
    let source = Source {
        snapshot: SnapshotId::new("s", "2024-01-01-00-00-00").unwrap(),
        manifests: Vec::new(),
        at_ms: 700,
        own: [partition.id.0].into(),
        versions: [(tablet.id, Some(5))].into(),
        former_ids: [(tablet.id, tablet.id)].into(),
    };
    let groups = plan::groups(&state, &[(&table, partition, tablet)], &source);
    let sizes = [(tablet.id.0, crate::restore::submit::sizes::Size { bytes: 10, files: 1 })].into();
    let usable = |room: [u64; 2]| {
        plan::with_room(&[&groups[0]], &source, backends.to_vec(), &sizes, &backends.into_iter().zip(room).collect())
    };
    assert_eq!(tablet.replicas, backends[..1]);
    assert_eq!((usable([10, 0]), usable([9, 10])), (backends.to_vec(), backends[1..].to_vec()));
}
