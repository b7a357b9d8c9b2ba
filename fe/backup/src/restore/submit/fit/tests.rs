//! Tests where a restore puts tablets of known sizes.

use super::*;
use crate::restore::submit::fixtures::planned;
use crate::restore::submit::sizes::{Size, shares};
use coffer_fe_meta::fixtures::{database, table};
use coffer_fe_schema::placement::Candidate;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

/// One table whose partitions have two buckets each. Backend N has `room[N]`.
#[derive(Default)]
struct Case<'a> {
    /// The size of each tablet, and its planned backends.
    tablets: &'a [(u64, &'a [u64])],
    room: &'a [u64],
    promised: &'a [u64],
    /// Each backend has its own host unless this names them.
    hosts: &'a [&'a str],
    /// A backend with a donor of every tablet, and the bytes that it can link of each.
    donor: Option<(u64, u64)>,
    /// `Some` for a colocated table, and true if it joins tables that stay.
    group: Option<bool>,
}

impl Case<'_> {
    /// The backends of each tablet, and the bytes on each backend.
    fn spread(&self) -> (Vec<Vec<u64>>, Vec<u64>) {
        let names = Vec::from_iter((0..self.tablets.len() / 2).map(|number| format!("p{number}")));
        let saved = table("b", &Vec::from_iter(names.iter().map(String::as_str)));
        let mut targets = planned(&database(vec![saved]), &mut Places::new([(BackendId(0), 0)]));
        let tablets = targets[0].table.partitions.values_mut().flat_map(|partition| &mut partition.tablets);
        for (tablet, (_, replicas)) in tablets.zip(self.tablets) {
            tablet.replicas = replicas.iter().copied().map(BackendId).collect();
        }
        let sources = targets[0].sources.iter().map(|(_, source)| source.0);
        let sizes: Sizes =
            sources.zip(self.tablets.iter().map(|(bytes, _)| Size { bytes: *bytes, files: 1 })).collect();
        let by_backend = |bytes: &[u64]| (0..).map(BackendId).zip(bytes.iter().copied()).collect::<Bytes>();
        let own_hosts = Vec::from_iter((0..self.room.len()).map(|number| number.to_string()));
        let candidate = |at: usize| Candidate {
            backend: BackendId(at as u64),
            host: self.hosts.get(at).copied().unwrap_or(&own_hosts[at]),
            tablets: 0,
            total_bytes: 0,
            available_bytes: 0,
        };
        let places = &Places::among(&Vec::from_iter((0..self.room.len()).map(candidate)));
        let space = Space { room: by_backend(self.room), promised: by_backend(self.promised), places };
        let linked = |_| self.donor.iter().map(|(backend, bytes)| (BackendId(*backend), *bytes)).collect();
        spread(
            &mut targets,
            &[self.group.map(|is_pinned| Group { name: "g", exists: true, is_pinned })],
            &sizes,
            linked,
            &space,
        );
        let shares = shares(&targets, &sizes);
        (
            targets[0].table.tablets().map(|(_, tablet)| tablet.replicas.iter().map(|on| on.0).collect()).collect(),
            space.room.keys().map(|backend| shares.get(backend).map_or(0, |share| share.bytes)).collect(),
        )
    }
}

#[test]
fn large_tablets_are_spread_although_their_backend_has_room_for_all() {
    let tablets: &[(u64, &[u64])] = &[(500, &[0]), (1, &[1]), (500, &[0]), (1, &[2]), (500, &[0]), (1, &[1])];
    for room in [1_100, 2_000] {
        assert_eq!(Case { tablets, room: &[room; 3], ..Case::default() }.spread().1, [500, 502, 501]);
    }
}

#[test]
fn a_small_restore_keeps_its_placement() {
    let tablets: &[(u64, &[u64])] = &[(500, &[0, 1]), (1, &[2, 1]), (500, &[0, 1]), (0, &[0, 2])];
    let (replicas, _) = Case { tablets, room: &[1 << 40; 3], ..Case::default() }.spread();
    assert_eq!(replicas, [[0, 1], [2, 1], [0, 1], [0, 2]]);
}

#[test]
fn a_backend_with_a_donor_keeps_its_tablets_only_while_it_has_room() {
    let tablets: &[(u64, &[u64])] = &[(100, &[0][..]); 4];
    let on_donor = |room, linked| {
        Case { tablets, room: &[room, 9_000], donor: Some((0, linked)), ..Case::default() }.spread().1[0]
    };
    assert_eq!([on_donor(400, 0), on_donor(250, 0), on_donor(0, 0)], [400, 200, 0]);
    assert_eq!([on_donor(0, 100), on_donor(40, 90), on_donor(30, 90)], [400, 400, 300]);
}

#[test]
fn running_restores_count_but_never_refuse_what_fits_now() {
    let tablets: &[(u64, &[u64])] = &[(100, &[0]), (100, &[0])];
    assert_eq!(Case { tablets, room: &[500, 500], promised: &[450], ..Case::default() }.spread().1, [0, 200]);
    assert_eq!(Case { tablets, room: &[100, 100], promised: &[90, 90], ..Case::default() }.spread().1, [100, 100]);
}

#[test]
fn a_replica_moves_to_another_host_if_one_has_room() {
    let (tablets, hosts): (&[(u64, &[u64])], _) = (&[(100, &[0, 2]), (0, &[0, 2])], &["a", "a", "b", "c"]);
    for (room, expected) in [([100, 900, 0, 100], [0, 3]), ([100, 900, 0, 99], [0, 1])] {
        let mut replicas = Case { tablets, room: &room, hosts, donor: Some((0, 0)), ..Case::default() }.spread().0;
        assert_eq!(replicas.remove(0), expected);
    }
}

#[test]
fn a_colocated_bucket_moves_as_a_whole_unless_it_joins_tables_that_stay() {
    let tablets: &[(u64, &[u64])] = &[(100, &[0]), (1, &[1]), (0, &[0]), (1, &[1]), (100, &[0]), (1, &[1])];
    let spread =
        |is_pinned| Case { tablets, room: &[150, 50, 300], group: Some(is_pinned), ..Case::default() }.spread().0;
    assert_eq!(spread(false), [[2], [1], [2], [1], [2], [1]]);
    assert_eq!(spread(true), [[0], [1], [0], [1], [0], [1]]);
}

#[test]
fn a_tight_fit_is_found() {
    let tablets: &[(u64, &[u64])] = &[(30, &[0]), (30, &[1]), (20, &[0]), (20, &[1]), (20, &[0]), (0, &[1])];
    assert_eq!(Case { tablets, room: &[60, 60], ..Case::default() }.spread().1, [60, 60]);
}

/// The room is that of a hidden placement, plus one largest tablet per backend.
#[test]
fn skewed_tablets_fit_wherever_a_known_placement_does_with_a_margin() {
    for seed in 0..300 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (backends, count) = (random.random_range(2..8), 2 * random.random_range(1..20));
        let replicas = random.random_range(1..=backends.min(3));
        let bytes = Vec::from_iter((0..count).map(|_| 1_u64 << random.random_range(0..12)));
        let mut room = vec![bytes.iter().copied().max().unwrap(); backends];
        for size in &bytes {
            rand::seq::index::sample(random, backends, replicas).into_iter().for_each(|at| room[at] += size);
        }
        let planned = Vec::from_iter(0..replicas as u64);
        let tablets = &Vec::from_iter(bytes.iter().map(|size| (*size, &planned[..])));
        let (placed, filled) = Case { tablets, room: &room, ..Case::default() }.spread();
        assert!(filled.iter().zip(&room).all(|(filled, room)| filled <= room), "seed {seed}: {filled:?} in {room:?}");
        assert!(placed.iter().all(|one| BTreeSet::from_iter(one).len() == replicas), "seed {seed}: {placed:?}");
    }
}
