//! Chooses the tablets that a drill restores, and divides them into batches. Pure.

use coffer_fe_sql::ast::{Objects, TableRef};
use coffer_repo::{PartitionMeta, SnapshotMeta, TableMeta};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Range;

/// A partition's id and a bucket. Later snapshots of the database have the same ids.
pub(super) type Position = (u64, usize);
/// The bytes of the tablets of each partition, in bucket order.
pub(super) type Sizes = HashMap<u64, Vec<u64>>;

/// A partition of the snapshot, or consecutive tablets of it.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub(super) table: &'a TableMeta,
    pub(super) partition: &'a PartitionMeta,
    pub(super) first_bucket: usize,
    /// The bytes of each of its tablets.
    sizes: &'a [u64],
}

impl<'a> Part<'a> {
    pub(super) fn name(self) -> String {
        format!("{}.{}", self.table.name, self.partition.name)
    }

    pub(super) fn bytes(self) -> u64 {
        self.sizes.iter().sum()
    }

    pub(super) fn largest_tablet(self) -> u64 {
        self.sizes.iter().copied().max().unwrap_or(0)
    }

    /// The ids in the snapshot.
    pub(super) fn tablets(self) -> &'a [u64] {
        &self.partition.tablets[self.first_bucket..][..self.sizes.len()]
    }

    pub(super) fn buckets(self) -> Range<usize> {
        self.first_bucket..self.first_bucket + self.sizes.len()
    }

    pub(super) fn start(self) -> Position {
        (self.partition.id, self.first_bucket)
    }

    /// The position after its last tablet.
    pub(super) fn end(self) -> Position {
        let bucket = self.buckets().end;
        if bucket < self.partition.tablets.len() { (self.partition.id, bucket) } else { (self.partition.id + 1, 0) }
    }

    /// Its first `count` tablets and the others. A side without tablets is `None`.
    fn split(self, count: usize) -> (Option<Part<'a>>, Option<Part<'a>>) {
        let (head, tail) = self.sizes.split_at(count.min(self.sizes.len()));
        let part = |first_bucket, sizes: &'a [u64]| (!sizes.is_empty()).then_some(Part { first_bucket, sizes, ..self });
        (part(self.first_bucket, head), part(self.first_bucket + head.len(), tail))
    }
}

pub(super) fn bytes<'a, 'b: 'a>(parts: impl IntoIterator<Item = &'a Part<'b>>) -> u64 {
    parts.into_iter().map(|part| part.bytes()).sum()
}

pub(super) fn sizes(meta: &SnapshotMeta, by_tablet: &HashMap<u64, u64>) -> Sizes {
    let of = |partition: &PartitionMeta| {
        partition.tablets.iter().map(|id| by_tablet.get(id).copied().unwrap_or(0)).collect()
    };
    meta.tables.iter().flat_map(|table| &table.partitions).map(|partition| (partition.id, of(partition))).collect()
}

/// All partitions in the order of their ids.
pub(super) fn parts<'a>(meta: &'a SnapshotMeta, sizes: &'a Sizes) -> Vec<Part<'a>> {
    let mut all = Vec::new();
    for table in &meta.tables {
        let whole =
            |partition: &'a PartitionMeta| Part { table, partition, first_bucket: 0, sizes: &sizes[&partition.id] };
        all.extend(table.partitions.iter().map(whole));
    }
    all.sort_by_key(|part| part.partition.id);
    all
}

/// Leaves out the tablets with more than `max_bytes`.
pub(super) fn without_oversized<'a>(all: &[Part<'a>], max_bytes: u64) -> Vec<Part<'a>> {
    let mut fitting = Vec::new();
    for part in all {
        let mut first_bucket = part.first_bucket;
        for sizes in part.sizes.split(|bytes| *bytes > max_bytes) {
            fitting.extend((!sizes.is_empty()).then_some(Part { first_bucket, sizes, ..*part }));
            first_bucket += sizes.len() + 1;
        }
    }
    fitting
}

/// The tablets from `first` on. With `wraps`, the earlier ones follow them.
pub(super) fn starting_at<'a>(all: &[Part<'a>], first: Position, wraps: bool) -> VecDeque<Part<'a>> {
    let split = |part: &Part<'a>| match part.partition.id {
        id if id == first.0 => part.split(first.1.saturating_sub(part.first_bucket)),
        id => part.split(if id < first.0 { usize::MAX } else { 0 }),
    };
    let (before, after): (Vec<_>, Vec<_>) = all.iter().map(split).unzip();
    after.into_iter().chain(before.into_iter().filter(|_| wraps)).flatten().collect()
}

/// Removes the parts that fit the limits from the front of `queue`. Only a part that exceeds a limit by itself is divided.
/// The result has a tablet even if that has more than `max_bytes`.
pub(super) fn take<'a>(queue: &mut VecDeque<Part<'a>>, max_bytes: u64, max_tablets: usize) -> Vec<Part<'a>> {
    let (mut taken, mut bytes, mut tablets) = (Vec::new(), 0, 0);
    while let Some(part) = queue.pop_front() {
        let mut fits = |size: &&u64| {
            let has_room = bytes == 0 || bytes + **size <= max_bytes;
            (bytes, tablets) = (bytes + **size, tablets + 1);
            has_room && tablets <= max_tablets
        };
        let count = part.sizes.iter().take_while(&mut fits).count();
        let is_large = part.bytes() > max_bytes || part.sizes.len() > max_tablets;
        let (head, tail) = part.split(if is_large || count == part.sizes.len() { count } else { 0 });
        taken.extend(head);
        if let Some(tail) = tail {
            queue.push_front(tail);
            break;
        }
    }
    taken
}

/// Like [`take`], for one restore, which can bring only one part of each partition.
pub(super) fn next<'a>(queue: &mut VecDeque<Part<'a>>, max_bytes: u64, max_tablets: usize) -> Vec<Part<'a>> {
    let (mut batch, mut seen) = (take(queue, max_bytes, max_tablets), HashSet::new());
    let distinct = batch.iter().take_while(|part| seen.insert(part.partition.id)).count();
    batch.drain(distinct..).rev().for_each(|part| queue.push_front(part));
    batch
}

pub(super) fn objects(batch: &[Part<'_>]) -> Objects {
    let mut tables: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in batch {
        tables.entry(part.table.name.clone()).or_default().push(part.partition.name.clone());
    }
    Objects::On(tables.into_iter().map(|(table, partitions)| TableRef { table, partitions, alias: None }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    /// A table whose partitions have the ids 10, 20 and so on, and tablets of these sizes.
    fn snapshot(partitions: &[Vec<u64>]) -> (TableMeta, Sizes) {
        let mut table = crate::restore::submit::fixtures::meta().tables.remove(0);
        let (template, mut sizes) = (table.partitions.remove(0), Sizes::new());
        table.partitions.clear();
        for (id, bytes) in (1..).map(|number| number * 10).zip(partitions) {
            table.partitions.push(PartitionMeta {
                id,
                tablets: (id..).take(bytes.len()).collect(),
                ..template.clone()
            });
            sizes.insert(id, bytes.clone());
        }
        (table, sizes)
    }

    fn whole<'a>((table, sizes): &'a (TableMeta, Sizes)) -> Vec<Part<'a>> {
        let part =
            |partition: &'a PartitionMeta| Part { table, partition, first_bucket: 0, sizes: &sizes[&partition.id] };
        table.partitions.iter().map(part).collect()
    }

    fn ids(parts: &[Part<'_>]) -> Vec<u64> {
        parts.iter().flat_map(|part| part.tablets()).copied().collect()
    }

    #[test]
    fn only_a_partition_that_exceeds_the_limit_is_divided() {
        let snapshot = snapshot(&[vec![2, 2], vec![1, 3], vec![2, 2, 2, 9], vec![1]]);
        let mut queue = starting_at(&whole(&snapshot), (0, 0), false);
        let batches = std::iter::from_fn(|| Some(ids(&next(&mut queue, 6, 100))).filter(|ids| !ids.is_empty()));
        assert_eq!(Vec::from_iter(batches), [&[10, 11][..], &[20, 21, 30], &[31, 32], &[33], &[40]]);
    }

    #[test]
    fn consecutive_drills_restore_each_fitting_tablet_once_per_round() {
        fn sizes(random: &mut impl RngExt) -> Vec<u64> {
            (0..random.random_range(1..9)).map(|_| random.random_range(0..10)).collect()
        }
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let snapshot = snapshot(&Vec::from_iter((0..random.random_range(1..6)).map(|_| sizes(&mut random))));
            let (limit, batch_bytes) = (random.random_range(5..60), random.random_range(1..30));
            let size = |id: &u64| snapshot.1[&(id / 10 * 10)][(id % 10) as usize];
            let expected = Vec::from_iter(ids(&whole(&snapshot)).into_iter().filter(|id| size(id) <= limit));
            let (fitting, mut position, mut restored) =
                (without_oversized(&whole(&snapshot), limit), (0, 0), Vec::new());
            while restored.len() < 2 * expected.len() {
                let mut plan = VecDeque::from(take(&mut starting_at(&fitting, position, true), limit, 7));
                assert!(!plan.is_empty() && bytes(&plan) <= limit, "seed {seed}");
                while !plan.is_empty() {
                    let batch = next(&mut plan, batch_bytes, 7);
                    assert_eq!(
                        HashSet::<u64>::from_iter(batch.iter().map(|part| part.partition.id)).len(),
                        batch.len()
                    );
                    position = batch.last().unwrap().end();
                    restored.extend(ids(&batch));
                }
            }
            assert_eq!(restored[..2 * expected.len()], expected.repeat(2), "seed {seed}");
        }
    }
}
