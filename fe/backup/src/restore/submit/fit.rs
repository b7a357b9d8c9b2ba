//! Moves the planned replicas of a restore to backends that have room for them. Pure.
//!
//! The first placement counts tablets and follows [donors](super::donors). This step knows the sizes, and takes the largest
//! tablets first. If each month has one tablet of 50 GB and two of 1 MB, it gives the large ones to different backends.

use super::sizes::Sizes;
use coffer_fe_meta::catalog::job::RestoreTarget;
use coffer_fe_schema::placement::Places;
use coffer_proto::ids::BackendId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A backend keeps its planned tablets up to this percentage of its share of the restore, which follows its free space.
const MAX_SHARE_PERCENT: u128 = 125;
/// It may exceed that by this much, or by a twentieth of its free space if that is less. Small restores thus stay spread by count.
const MAX_SLACK_BYTES: u64 = 1 << 30;

type Bytes = BTreeMap<BackendId, u64>;

/// The backends that can take replicas.
pub(super) struct Space<'a> {
    /// The free space of each.
    pub(super) room: Bytes,
    /// What running restores write there. Some of it is already missing from `room`.
    pub(super) promised: Bytes,
    pub(super) places: &'a Places,
}

/// The colocation group that a restored table had in its snapshot.
pub(super) struct Group<'a> {
    pub(super) name: &'a str,
    /// Whether the database has it. Its buckets then move only for lack of room, so that the table can join it later.
    pub(super) exists: bool,
    /// Whether the table joins members that stay, so that its buckets cannot move.
    pub(super) is_pinned: bool,
}

/// Tablets that share their backends: a single one, or one bucket of a colocation group.
#[derive(Default)]
struct Unit {
    /// Their positions among all tablets of the job.
    positions: Vec<usize>,
    replicas: Vec<BackendId>,
    bytes: u64,
    /// The preferred backends, such as those with a donor, and how many of the bytes each can link.
    linked: Bytes,
    is_pinned: bool,
}

impl Unit {
    fn cost(&self, backend: BackendId) -> u64 {
        self.bytes.saturating_sub(self.linked.get(&backend).copied().unwrap_or(0))
    }
}

/// The ways to choose a backend, in the order in which they are tried.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// The planned one if it is preferred or within its share, and otherwise the one that is filled least.
    Planned,
    /// The one with the most space left.
    Roomiest,
    /// The one with the least space that suffices.
    Tightest,
}

/// Changes the replicas of `targets`. If no placement is found that fits, the caller's check of the free space fails.
///
/// `groups` has an entry per target. `linked` returns the backends with a donor of a snapshot's tablet, and their reusable bytes.
pub(super) fn spread(
    targets: &mut [RestoreTarget],
    groups: &[Option<Group<'_>>],
    sizes: &Sizes,
    linked: impl Fn(u64) -> Bytes,
    space: &Space<'_>,
) {
    let units = units(targets, groups, sizes, linked);
    let mut attempts =
        [Rule::Planned, Rule::Roomiest, Rule::Tightest].into_iter().map(|rule| pack(&units, space, rule));
    let chosen = attempts.find(|(_, fits)| *fits).unwrap_or_else(|| pack(&units, space, Rule::Roomiest)).0;
    let partitions = targets.iter_mut().flat_map(|target| target.table.partitions.values_mut());
    let mut tablets = Vec::from_iter(partitions.flat_map(|partition| &mut partition.tablets));
    for (unit, replicas) in units.iter().zip(chosen) {
        unit.positions.iter().for_each(|position| tablets[*position].replicas.clone_from(&replicas));
    }
}

/// The units with files: first those that cannot move, and then the others from the largest down.
fn units(
    targets: &[RestoreTarget],
    groups: &[Option<Group<'_>>],
    sizes: &Sizes,
    linked: impl Fn(u64) -> Bytes,
) -> Vec<Unit> {
    let (mut units, mut of_bucket, mut position) = (Vec::<Unit>::new(), BTreeMap::new(), 0);
    for (target, group) in targets.iter().zip(groups) {
        let tablets = target.table.partitions.values().flat_map(|partition| partition.tablets.iter().enumerate());
        for ((bucket, tablet), (_, source)) in tablets.zip(&target.sources) {
            let shared = |group: &Group<'_>| (group.name.to_owned(), bucket, &tablet.replicas);
            let at = group.as_ref().map_or(units.len(), |group| *of_bucket.entry(shared(group)).or_insert(units.len()));
            if at == units.len() {
                let (exists, is_pinned) =
                    group.as_ref().map_or((false, false), |group| (group.exists, group.is_pinned));
                let linked = tablet.replicas.iter().filter(|_| exists).map(|backend| (*backend, 0)).collect();
                units.push(Unit { replicas: tablet.replicas.clone(), linked, is_pinned, ..Unit::default() });
            }
            let (unit, bytes) = (&mut units[at], sizes.get(&source.0).map_or(0, |size| size.bytes));
            unit.positions.push(position);
            unit.bytes = unit.bytes.saturating_add(bytes);
            linked(source.0).into_iter().for_each(|(backend, held)| add(&mut unit.linked, backend, held.min(bytes)));
            position += 1;
        }
    }
    units.retain(|unit| unit.bytes > 0);
    units.sort_by_key(|unit| (!unit.is_pinned, Reverse(unit.bytes)));
    units
}

fn add(sums: &mut Bytes, backend: BackendId, bytes: u64) {
    let sum = sums.entry(backend).or_default();
    *sum = sum.saturating_add(bytes);
}

/// The backends of each unit, and whether all have room.
fn pack(units: &[Unit], space: &Space<'_>, rule: Rule) -> (Vec<Vec<BackendId>>, bool) {
    let used = if rule == Rule::Planned { space.promised.clone() } else { Bytes::new() };
    let wanted = units.iter().map(|unit| u128::from(unit.bytes) * unit.replicas.len() as u128);
    let total = wanted.chain(used.values().copied().map(u128::from)).sum();
    let all_room = space.room.values().copied().map(u128::from).sum();
    let (mut packing, mut fits) = (Packing { space, rule, used, total, all_room }, true);
    let mut chosen = Vec::with_capacity(units.len());
    for unit in units {
        let mut replicas = unit.replicas.clone();
        replicas.retain(|backend| unit.is_pinned || packing.keeps(unit, *backend));
        while replicas.len() < unit.replicas.len()
            && let Some(next) = packing.choose(unit, &replicas)
        {
            replicas.push(next);
        }
        for backend in &replicas {
            fits &= packing.left(unit, *backend).is_some() || unit.cost(*backend) == 0;
            add(&mut packing.used, *backend, unit.cost(*backend));
        }
        chosen.push(replicas);
    }
    (chosen, fits)
}

struct Packing<'a> {
    space: &'a Space<'a>,
    rule: Rule,
    used: Bytes,
    /// The bytes that `used` will have in the end, if nothing is linked.
    total: u128,
    all_room: u128,
}

impl Packing<'_> {
    fn filled(&self, unit: &Unit, backend: BackendId) -> u64 {
        self.used.get(&backend).copied().unwrap_or(0).saturating_add(unit.cost(backend))
    }

    /// The backend's free space with the unit on it; `None` if that does not fit.
    fn left(&self, unit: &Unit, backend: BackendId) -> Option<u64> {
        self.space.room.get(&backend).copied().unwrap_or(u64::MAX).checked_sub(self.filled(unit, backend))
    }

    /// Whether a planned replica stays. So does one on a backend that has not reported its space.
    fn keeps(&self, unit: &Unit, backend: BackendId) -> bool {
        let Some(room) = self.space.room.get(&backend).copied().filter(|_| unit.cost(backend) > 0) else { return true };
        let share = self.total.saturating_mul(room.into()) / self.all_room.max(1);
        let limit = share.saturating_mul(MAX_SHARE_PERCENT) / 100 + u128::from(MAX_SLACK_BYTES.min(room / 20));
        self.rule == Rule::Planned
            && self.left(unit, backend).is_some()
            && (unit.linked.contains_key(&backend) || u128::from(self.filled(unit, backend)) <= limit)
    }

    /// The backend for a further replica. Room counts most, then a host without one of the `others`.
    fn choose(&self, unit: &Unit, others: &[BackendId]) -> Option<BackendId> {
        let rank = |(backend, room): &(&BackendId, &u64)| {
            let (backend, filled) = (**backend, self.filled(unit, **backend));
            let left = self.left(unit, backend);
            let by_rule = match self.rule {
                Rule::Planned => (u128::from(filled) << 32) / u128::from(**room).max(1),
                Rule::Roomiest => u128::from(filled) + u128::from(u64::MAX - **room),
                Rule::Tightest => left.map_or(u128::MAX, u128::from),
            };
            let shares_host = others.iter().any(|other| self.space.places.same_host(*other, backend));
            (left.is_none(), shares_host, unit.cost(backend), by_rule)
        };
        let free = self.space.room.iter().filter(|(backend, _)| !others.contains(backend));
        free.min_by_key(rank).map(|(backend, _)| *backend)
    }
}

#[cfg(test)]
mod tests;
