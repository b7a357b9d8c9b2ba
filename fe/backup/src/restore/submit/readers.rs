//! Chooses the replica of each restored tablet that reads the repository; the other replicas copy from it. Pure.
//!
//! The tablets of a manifest part are adjacent in their packs, so they go to as few backends as a fair share of the
//! load allows. Those backends then read long contiguous ranges. A backend that may already have the tablet's files
//! (see `Donors`) is preferred, since it may have nothing to read.

use super::donors::Donors;
use super::sizes::Listing;
use coffer_fe_meta::catalog::job::RestoreTarget;
use coffer_proto::ids::BackendId;
use std::collections::{BTreeMap, HashMap};

/// For each tablet of `targets`, the index of the replica that reads the repository (`TransferPlan::readers`).
pub fn choose(targets: &[RestoreTarget], listing: &Listing, donors: &Donors<'_>) -> Vec<u32> {
    let tablets = targets.iter().flat_map(|target| target.table.tablets().zip(&target.sources));
    let mut by_source: HashMap<u64, Vec<(usize, &[BackendId])>> = HashMap::new();
    let (mut readers, mut load) = (Vec::new(), BTreeMap::new());
    for ((_, tablet), (_, source)) in tablets {
        by_source.entry(source.0).or_default().push((readers.len(), &tablet.replicas));
        load.extend(tablet.replicas.iter().map(|backend| (*backend, 0_u64)));
        readers.push(0);
    }
    let total = listing.iter().flatten().map(|(_, size)| size.bytes).fold(0, u64::saturating_add);
    // Allow each backend 25% more bytes than the average, so that manifest parts of similar size are not split.
    let fair = (total / load.len().max(1) as u64).saturating_add(1).saturating_mul(5) / 4;
    for part in listing {
        let before = load.clone();
        for (source, size) in part {
            for (position, replicas) in by_source.get(source).into_iter().flatten() {
                let rank = |(_, backend): &(u32, &BackendId)| {
                    let excess = load[*backend].saturating_add(1).saturating_sub(fair);
                    (!donors.is_on(*source, **backend), excess, before[*backend], **backend)
                };
                let Some((reader, backend)) = (0..).zip(*replicas).min_by_key(rank) else { continue };
                readers[*position] = reader;
                load.entry(*backend).and_modify(|load| *load = load.saturating_add(size.bytes));
            }
        }
    }
    readers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::submit::fixtures::planned;
    use crate::restore::submit::sizes::Size;
    use coffer_fe_meta::fixtures::{database, table};
    use coffer_fe_schema::placement::Places;

    /// The backend that reads each of twelve tablets with three replicas. Tablet N is in manifest part N modulo
    /// `parts`.
    fn readers(parts: usize) -> Vec<u64> {
        let mut saved = table("b", &["p1", "p2", "p3", "p4", "p5", "p6"]);
        saved.partitions.values_mut().for_each(|partition| partition.replication_num = 3);
        let targets = planned(&database(vec![saved]), &mut Places::new([1, 2, 3].map(|id| (BackendId(id), 0))));
        let mut listing = vec![Vec::new(); parts];
        for (at, (_, source)) in targets[0].sources.iter().enumerate() {
            listing[at % parts].push((source.0, Size { bytes: 100, files: 1 }));
        }
        let chosen = choose(&targets, &listing, &Donors::default());
        targets[0].table.tablets().zip(chosen).map(|((_, tablet), at)| tablet.replicas[at as usize].0).collect()
    }

    #[test]
    fn a_part_is_read_by_one_backend() {
        assert_eq!(readers(3), [1, 2, 3].repeat(4));
    }

    #[test]
    fn a_single_part_is_split_into_contiguous_runs() {
        let readers = readers(1);
        assert!(readers.is_sorted() && readers.iter().filter(|backend| **backend == 1).count() <= 6, "{readers:?}");
    }
}
