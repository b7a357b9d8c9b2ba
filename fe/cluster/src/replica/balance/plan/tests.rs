//! Runs the planner to its end on seeded clusters, and checks every move on the way.

use super::*;
use std::collections::BTreeSet;

const MIB: u64 = 1 << 20;
const BUDGET: u64 = 4_000 * MIB;

struct World {
    nodes: Vec<Node>,
    units: Vec<(Vec<BackendId>, Load)>,
    random: u64,
}

impl World {
    /// Empty backends, `per_host` on each host. A backend's id is its index.
    fn new(seed: u64, backends: u64, per_host: u64) -> World {
        let node = |id| Node {
            id: BackendId(id),
            host: format!("h{}", id / per_host),
            capacity_bytes: 1 << 40,
            room_bytes: Some(1 << 40),
        };
        World { nodes: (0..backends).map(node).collect(), units: Vec::new(), random: seed << 32 }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random += 1;
        shuffled(self.random) % bound
    }

    /// Adds units at random places on the first `backends` backends.
    fn fill(&mut self, backends: u64, units: u64, replicas: u64, load: impl Fn(&mut World) -> Load) {
        for _ in 0..units {
            let mut chosen = BTreeSet::new();
            while (chosen.len() as u64) < replicas {
                chosen.insert(BackendId(self.below(backends)));
            }
            let load = load(self);
            self.units.push((chosen.into_iter().collect(), load));
        }
    }

    fn plan(&self) -> Batch {
        let units = self.units.iter().map(|(backends, load)| Unit { backends, load: *load, is_movable: true });
        plan(&self.nodes, &units.collect::<Vec<_>>(), BUDGET)
    }

    fn loads(&self) -> Vec<Load> {
        let mut loads = vec![Load::default(); self.nodes.len()];
        for (backends, load) in &self.units {
            backends.iter().for_each(|backend| loads[backend.0 as usize].add(*load));
        }
        loads
    }

    /// The imbalance as the module header defines it.
    fn imbalance(&self, loads: &[Load]) -> f64 {
        let capacity: f64 = self.nodes.iter().map(|node| node.capacity_bytes as f64).sum();
        let of = |measure: usize, least: f64| {
            let total: f64 = loads.iter().map(|load| load.measures()[measure]).sum();
            let term = |(load, node): (&Load, &Node)| {
                load.measures()[measure].powi(2) / (total * node.capacity_bytes as f64 / capacity)
            };
            if total == 0.0 { 0.0 } else { loads.iter().zip(&self.nodes).map(term).sum::<f64>() / total.max(least) }
        };
        of(0, 1.0) + of(1, MIN_WEIGHED_BYTES * self.nodes.len() as f64)
    }

    fn hosts(&self, unit: usize) -> usize {
        self.units[unit].0.iter().map(|backend| &self.nodes[backend.0 as usize].host).collect::<BTreeSet<_>>().len()
    }

    /// Applies batches until none is planned. A fifth of the moves fail. Returns the number of the others.
    fn settle(&mut self) -> u64 {
        let mut moves = 0;
        for _ in 0..1_000 {
            let batch = self.plan();
            if batch.transfers.is_empty() {
                return moves;
            }
            self.check_limits(&batch);
            let mut loads = self.loads();
            let mut imbalance = self.imbalance(&loads);
            for Transfer { unit, from, to } in batch.transfers {
                if self.below(5) == 0 {
                    continue;
                }
                let hosts = self.hosts(unit);
                let (backends, load) = &mut self.units[unit];
                assert!(!backends.contains(&to));
                *backends.iter_mut().find(|backend| **backend == from).unwrap() = to;
                loads[to.0 as usize].add(*load);
                loads[from.0 as usize].replicas -= load.replicas;
                loads[from.0 as usize].bytes -= load.bytes;
                assert!(self.hosts(unit) >= hosts);
                let lower = self.imbalance(&loads);
                assert!(lower < imbalance, "{lower} after {imbalance}");
                (imbalance, moves) = (lower, moves + 1);
            }
        }
        panic!("balancing does not end");
    }

    fn check_limits(&self, batch: &Batch) {
        let mut moving = vec![Load::default(); self.nodes.len()];
        for transfer in &batch.transfers {
            for backend in [transfer.from, transfer.to] {
                let moving = &mut moving[backend.0 as usize];
                assert!(moving.replicas < MAX_REPLICAS_PER_BACKEND && moving.bytes < BUDGET);
                moving.add(self.units[transfer.unit].1);
            }
        }
    }
}

fn tablet(world: &mut World) -> Load {
    // Most tablets are small, and a few are much larger.
    let largest = if world.below(10) == 0 { 500 * MIB } else { 50 * MIB };
    Load { replicas: 1, bytes: world.below(largest) }
}

#[test]
fn new_backends_end_within_a_tenth_of_even_without_needless_moves() {
    for (seed, (old, all)) in (0..).zip([(3, 5), (3, 4), (3, 30), (10, 11), (40, 60), (499, 500), (400, 500)]) {
        let mut world = World::new(seed, all, 1);
        world.fill(old, all * 40, 3, tablet);
        let distance = |load: &Load| 120_u64.saturating_sub(load.replicas);
        let least: u64 = world.loads().iter().map(distance).sum();
        let moves = world.settle();
        let deviation = world.plan().deviation;
        assert!(deviation[0] <= 0.1 && deviation[1] <= 0.1, "{old} to {all}: {deviation:?}");
        assert!(moves <= least * 2, "{old} to {all}: {moves} moves, {least} needed");
    }
}

#[test]
fn balancing_ends_on_any_cluster() {
    for seed in 0..150 {
        let mut world = World::new(seed, 3 + seed % 9, 1 + seed % 3);
        for at in 0..world.nodes.len() {
            world.nodes[at].capacity_bytes = (1 + world.below(4)) << 40;
        }
        let old = 3 + world.below(world.nodes.len() as u64 - 2);
        for replicas in 1..=3 {
            let (tablets, buckets) = (world.below(60), world.below(4));
            world.fill(old, tablets, replicas, tablet);
            world.fill(old, buckets, replicas, |world| Load { replicas: 1 + world.below(40), ..tablet(world) });
        }
        world.settle();
    }
}

#[test]
fn shares_follow_disk_capacity_and_empty_tablets_spread_too() {
    let mut world = World::new(1, 3, 1);
    world.nodes[2].capacity_bytes *= 2;
    world.fill(1, 400, 1, |_| Load { replicas: 1, bytes: 0 });
    world.settle();
    let counts: Vec<u64> = world.loads().iter().map(|load| load.replicas).collect();
    assert!(
        counts[0].abs_diff(100) <= 5 && counts[1].abs_diff(100) <= 5 && counts[2].abs_diff(200) <= 10,
        "{counts:?}"
    );
}

#[test]
fn equal_counts_with_unequal_bytes_are_evened_out() {
    let mut world = World::new(1, 2, 1);
    for (backend, bytes) in [(0, 100 * MIB), (1, MIB)] {
        world.units.extend(vec![(vec![BackendId(backend)], Load { replicas: 1, bytes }); 50]);
    }
    world.settle();
    assert!(world.plan().deviation.iter().all(|deviation| *deviation <= 0.1), "{:?}", world.loads());
}

#[test]
fn growth_does_not_move_replicas_back_and_forth() {
    let mut world = World::new(7, 5, 1);
    world.fill(3, 100, 2, |_| Load { replicas: 1, bytes: 100 * MIB });
    world.settle();
    let mut moves = 0;
    for _ in 0..100 {
        for at in 0..world.units.len() {
            world.units[at].1.bytes += world.below(2 * MIB);
        }
        moves += world.settle();
    }
    assert!(moves <= 4, "only a backend at the edge of the tolerance may need another move, not {moves}");
}

#[test]
fn nothing_moves_when_no_move_helps_or_the_target_has_no_room() {
    let mut world = World::new(1, 3, 1);
    world.fill(1, 1, 1, tablet);
    assert_eq!(world.plan().transfers, [], "a single tablet is as well placed anywhere");
    world.fill(1, 30, 1, |_| Load { replicas: 1, bytes: 10 * MIB });
    (world.nodes[1].room_bytes, world.nodes[2].room_bytes) = (None, Some(25 * MIB));
    let batch = world.plan();
    let bytes: u64 = batch.transfers.iter().map(|transfer| world.units[transfer.unit].1.bytes).sum();
    assert!(batch.lacks_room && (1..=25 * MIB).contains(&bytes), "{batch:?}");
    assert!(batch.transfers.iter().all(|transfer| transfer.to == BackendId(2)));
    assert_eq!(plan(&[], &[], BUDGET), Batch::default());
}
