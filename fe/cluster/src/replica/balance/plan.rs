//! Chooses the replica moves that even out the backends. Pure.
//!
//! Each backend has a fair share of the replicas and of their bytes, in proportion to its disk capacity. The imbalance
//! is the sum of `load² / fair share` over all backends and both measures, each measure divided by its total. Every
//! move strictly lowers that sum, so balancing ends and never returns to an earlier placement. Within a batch a backend
//! either gives or receives, so any subset of its moves lowers the sum too.

use coffer_proto::ids::BackendId;
use std::collections::HashMap;

/// A backend within this fraction of its fair share causes no move.
const TOLERANCE: f64 = 0.05;
/// A backend within this many bytes of its fair share causes no move because of its bytes.
const TOLERANCE_BYTES: f64 = 8.0 * 1024.0 * 1024.0;
/// The fair share of bytes is taken to be at least this when weighing bytes against replicas.
const MIN_WEIGHED_BYTES: f64 = 1024.0 * 1024.0;
/// A move must still pay off if the unit were this much larger, so that growing tablets do not move back and forth.
const MARGIN: f64 = 1.25;
/// The number of acceptable units of which the best is moved.
const SAMPLE: usize = 8;
/// Maximum moves in a batch.
const MAX_MOVES: usize = 512;
/// A backend takes part in no further move of a batch once this many replicas move to or from it.
pub(super) const MAX_REPLICAS_PER_BACKEND: u64 = 32;
/// Maximum units considered for one batch, which bounds the planning time when few units can move.
const MAX_EVALUATIONS: usize = 5_000_000;

/// A number of replicas and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) replicas: u64,
    pub(super) bytes: u64,
}

impl Load {
    pub(super) fn add(&mut self, other: Load) {
        self.replicas += other.replicas;
        self.bytes += other.bytes;
    }

    fn measures(self) -> [f64; 2] {
        [self.replicas as f64, self.bytes as f64]
    }
}

/// A live backend that takes part in balancing.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) id: BackendId,
    pub(super) host: String,
    /// The size of the usable disks.
    pub(super) capacity_bytes: u64,
    /// The bytes that the backend may still receive; `None` if it must receive nothing.
    pub(super) room_bytes: Option<u64>,
}

/// What moves as a whole: a tablet, or the tablets of one bucket of a colocation group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Unit<'a> {
    pub(super) backends: &'a [BackendId],
    /// The load on each of `backends`.
    pub(super) load: Load,
    pub(super) is_movable: bool,
}

/// The move of one replica of the unit with this index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Transfer {
    pub(super) unit: usize,
    pub(super) from: BackendId,
    pub(super) to: BackendId,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Batch {
    pub(super) transfers: Vec<Transfer>,
    /// Before the moves: the largest relative distance of a backend from its fair share of replicas, and of bytes.
    pub(super) deviation: [f64; 2],
    /// Whether a move was left out because its target has no room.
    pub(super) lacks_room: bool,
}

/// Plans the next moves. A backend takes part in no further move once `budget_bytes` move to or from it.
pub(super) fn plan(nodes: &[Node], units: &[Unit<'_>], budget_bytes: u64) -> Batch {
    let mut planner = Planner::new(nodes, units, budget_bytes);
    let deviation = [0, 1].map(|measure| {
        let distance = |slot: &Slot<'_>| (slot.load[measure] - slot.fair[measure]).abs() / slot.fair[measure].max(1.0);
        planner.slots.iter().map(distance).fold(0.0, f64::max)
    });
    let mut transfers = Vec::new();
    while transfers.len() < MAX_MOVES
        && let Some(transfer) = planner.next()
    {
        transfers.push(transfer);
    }
    Batch { transfers, deviation, lacks_room: planner.lacks_room }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Source,
    Target,
}

/// A backend with the moves planned so far.
struct Slot<'a> {
    node: &'a Node,
    load: [f64; 2],
    fair: [f64; 2],
    role: Option<Role>,
    moving: Load,
    /// Whether no source has anything for this backend.
    is_exhausted: bool,
    /// The movable units, shuffled so that the moves take from all tables and partitions.
    units: Vec<usize>,
}

struct Planner<'a> {
    slots: Vec<Slot<'a>>,
    index: HashMap<BackendId, usize>,
    units: &'a [Unit<'a>],
    is_taken: Vec<bool>,
    /// The divisor of each measure.
    totals: [f64; 2],
    budget_bytes: u64,
    evaluations: usize,
    lacks_room: bool,
}

impl<'a> Planner<'a> {
    fn new(nodes: &'a [Node], units: &'a [Unit<'a>], budget_bytes: u64) -> Planner<'a> {
        let index: HashMap<BackendId, usize> = nodes.iter().enumerate().map(|(at, node)| (node.id, at)).collect();
        let (mut total, mut held) = (Load::default(), vec![(Load::default(), Vec::new()); nodes.len()]);
        for (number, unit) in units.iter().enumerate() {
            for at in unit.backends.iter().filter_map(|backend| index.get(backend)) {
                total.add(unit.load);
                held[*at].0.add(unit.load);
                held[*at].1.extend(unit.is_movable.then_some(number));
            }
        }
        let capacity = |node: &Node| node.capacity_bytes.max(1) as f64;
        let total_capacity: f64 = nodes.iter().map(capacity).sum();
        let slot = |(node, (load, mut units)): (&'a Node, (Load, Vec<usize>))| {
            units.sort_unstable_by_key(|unit| shuffled(*unit as u64 ^ node.id.0.rotate_left(32)));
            let fair = total.measures().map(|total| total * capacity(node) / total_capacity);
            Slot { node, load: load.measures(), fair, role: None, moving: Load::default(), is_exhausted: false, units }
        };
        let [replicas, bytes] = total.measures();
        Planner {
            slots: nodes.iter().zip(held).map(slot).collect(),
            index,
            units,
            is_taken: vec![false; units.len()],
            totals: [replicas.max(1.0), bytes.max(MIN_WEIGHED_BYTES * nodes.len() as f64)],
            budget_bytes,
            evaluations: 0,
            lacks_room: false,
        }
    }

    /// Plans a move to the emptiest backend that can get one, from the fullest that has a suitable unit.
    fn next(&mut self) -> Option<Transfer> {
        let fullness = |at: &usize| {
            let slot = &self.slots[*at];
            slot.load[0] / slot.fair[0].max(f64::MIN_POSITIVE) + slot.load[1] / slot.fair[1].max(MIN_WEIGHED_BYTES)
        };
        let has_budget =
            |slot: &Slot<'_>| slot.moving.replicas < MAX_REPLICAS_PER_BACKEND && slot.moving.bytes < self.budget_bytes;
        let mut order: Vec<usize> = (0..self.slots.len()).filter(|at| has_budget(&self.slots[*at])).collect();
        order.sort_by(|one, other| fullness(one).total_cmp(&fullness(other)));
        for &to in &order {
            if self.slots[to].is_exhausted || self.slots[to].role == Some(Role::Source) {
                continue;
            }
            for &from in order.iter().rev() {
                if self.slots[from].role != Some(Role::Target)
                    && let Some(unit) = self.best_unit(from, to)
                {
                    return Some(self.take(unit, from, to));
                }
            }
            self.slots[to].is_exhausted = true;
        }
        None
    }

    /// For each measure, whether `from` is above its fair share and `to` below, one of them beyond the tolerance.
    fn needs(&self, from: usize, to: usize) -> [bool; 2] {
        let (from, to) = (&self.slots[from], &self.slots[to]);
        [(0, 0.0), (1, TOLERANCE_BYTES)].map(|(measure, least)| {
            let (excess, shortfall) = (from.load[measure] - from.fair[measure], to.fair[measure] - to.load[measure]);
            let tolerance = |slot: &Slot<'_>| (slot.fair[measure] * TOLERANCE).max(least);
            excess > 0.0 && shortfall > 0.0 && (excess > tolerance(from) || shortfall > tolerance(to))
        })
    }

    fn best_unit(&mut self, from: usize, to: usize) -> Option<usize> {
        let needs = self.needs(from, to);
        if needs == [false; 2] {
            return None;
        }
        let (source, target) = (&self.slots[from], &self.slots[to]);
        let mut found: Vec<(f64, usize)> = Vec::new();
        for &number in &source.units {
            if found.len() == SAMPLE || self.evaluations == MAX_EVALUATIONS {
                break;
            }
            self.evaluations += 1;
            let unit = &self.units[number];
            let gains = self.gains(unit.load, source, target);
            let helps = (needs[0] && gains[0] > 0.0) || (needs[1] && gains[1] > 0.0);
            let gain = gains[0] + gains[1];
            if self.is_taken[number] || !helps || gain <= 0.0 || !self.keeps_spread(unit, source.node, target.node) {
                continue;
            }
            match target.node.room_bytes {
                Some(room) if target.moving.bytes + unit.load.bytes <= room => found.push((gain, number)),
                Some(_) => self.lacks_room = true,
                None => {
                    self.lacks_room = true;
                    break;
                }
            }
        }
        found.into_iter().max_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, unit)| unit)
    }

    /// A lower bound on how much a move reduces the imbalance in each measure.
    fn gains(&self, load: Load, from: &Slot<'_>, to: &Slot<'_>) -> [f64; 2] {
        [0, 1].map(|measure| {
            let amount = load.measures()[measure];
            if amount == 0.0 {
                return 0.0;
            }
            let relief = (2.0 * from.load[measure] - MARGIN * amount) / from.fair[measure];
            let burden = (2.0 * to.load[measure] + MARGIN * amount) / to.fair[measure];
            amount * (relief - burden) / self.totals[measure]
        })
    }

    /// Whether the unit's replicas stay on distinct backends, and on at least as many hosts.
    fn keeps_spread(&self, unit: &Unit<'_>, from: &Node, to: &Node) -> bool {
        let shares_host = |node: &Node| {
            let mut others = unit.backends.iter().filter(|backend| **backend != from.id);
            others.any(|other| self.index.get(other).is_some_and(|at| self.slots[*at].node.host == node.host))
        };
        !unit.backends.contains(&to.id) && (!shares_host(to) || shares_host(from))
    }

    fn take(&mut self, unit: usize, from: usize, to: usize) -> Transfer {
        let load = self.units[unit].load;
        self.is_taken[unit] = true;
        for (at, role, sign) in [(from, Role::Source, -1.0), (to, Role::Target, 1.0)] {
            let slot = &mut self.slots[at];
            slot.role = Some(role);
            slot.moving.add(load);
            slot.load = [0, 1].map(|measure| slot.load[measure] + sign * load.measures()[measure]);
        }
        Transfer { unit, from: self.slots[from].node.id, to: self.slots[to].node.id }
    }
}

/// A fixed pseudo-random permutation: the SplitMix64 finalizer.
fn shuffled(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests;
