//! Finds donors, the local partitions that may already have the files of a restore, and places the restored tablets on
//! their backends. Pure.
//!
//! A donor is only a hint. Backends decide file by file what they can reuse, so a wrong one costs a download at worst.

use super::compare::counterpart;
use super::select::Selected;
use super::sizes::Sizes;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::{RestoreTarget, TransferPlan};
use coffer_fe_meta::catalog::long_jobs::{Downloads, Leftover};
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition};
use coffer_fe_meta::command::Placement;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_schema::placement::Places;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_proto::v1::TabletStat;
use coffer_repo::{Checksum, PartitionMeta};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

const MAX_DONORS: usize = 4;

/// Looks up the statistics that a backend last reported for its replica of a tablet.
pub type Reported<'a> = &'a dyn Fn(TabletId, BackendId) -> Option<TabletStat>;

#[derive(Debug, Clone, Copy)]
struct Donor<'a> {
    partition: &'a Partition,
    /// Whether this is the backed-up partition or was restored from it, as opposed to only sharing its name.
    related: bool,
}

#[derive(Debug, Default)]
pub struct Donors<'a> {
    /// Donors, best first, keyed by the first tablet id of the snapshot's partition.
    by_partition: BTreeMap<u64, Vec<Donor<'a>>>,
    /// For each snapshot tablet that has donors: its partition's key in `by_partition`, and its bucket index.
    buckets: HashMap<u64, (u64, usize)>,
    /// Where interrupted restores of this database had placed the snapshot's tablets, newest first.
    interrupted: Vec<&'a Downloads>,
}

/// A 64-bit hash of a cluster id, as stored in [`TransferPlan::source_cluster`].
pub fn cluster_hash(cluster_id: &str) -> u64 {
    Checksum::of(cluster_id.as_bytes()).as_bytes().iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

impl<'a> Donors<'a> {
    /// Finds the local partitions, in the catalog or the recycle bin, that may have files for restoring `selected`.
    pub fn find(
        state: &'a State,
        database: &'a Database,
        selected: &[Selected],
        plan: &TransferPlan,
        reported: Reported<'_>,
    ) -> Donors<'a> {
        let mut wanted: HashMap<u64, (&PartitionMeta, Vec<Donor<'a>>)> = HashMap::new();
        for one in selected.iter().filter(|one| !one.without_rows) {
            for meta in one.table.partitions.iter().filter(|meta| meta.visible_version > FIRST_VERSION) {
                let Some(first) = meta.tablets.first() else { continue };
                let replaced = database.table(&one.name).and_then(|table| counterpart(table, meta));
                let (_, donors) = wanted.entry(plan.source_key(TabletId(*first))).or_insert((meta, Vec::new()));
                donors.extend(replaced.map(|partition| Donor { partition, related: false }));
            }
        }
        let own = TransferPlan { source_cluster: cluster_hash(&state.cluster_id), ..TransferPlan::default() };
        for partition in state.all_partitions().map(|partition_ref| partition_ref.partition) {
            let Some(first) = partition.tablets.first() else { continue };
            let restored_from = first.replicas.iter().find_map(|backend| reported(first.id, *backend)?.source_key);
            for key in restored_from.into_iter().chain([own.source_key(first.id)]) {
                if let Some((_, donors)) = wanted.get_mut(&key) {
                    donors.retain(|donor| donor.partition.id != partition.id);
                    donors.push(Donor { partition, related: true });
                }
            }
        }
        let leftovers = state.extensions().long_jobs.leftovers.values().rev();
        let own = leftovers.filter(|one| one.db == database.id && !one.is_discarded).filter_map(Leftover::downloads);
        let interrupted = own.filter(|one| one.source_cluster == plan.source_cluster).collect();
        let mut found = Donors { interrupted, ..Donors::default() };
        for (meta, mut donors) in wanted.into_values() {
            donors.retain(|donor| has_shape_of(donor.partition, meta));
            donors.sort_by_key(|Donor { partition, related }| {
                (!related, partition.visible_version.abs_diff(meta.visible_version), Reverse(partition.id))
            });
            donors.truncate(MAX_DONORS);
            if !donors.is_empty() {
                let first = meta.tablets[0];
                found.buckets.extend(meta.tablets.iter().enumerate().map(|(bucket, id)| (*id, (first, bucket))));
                found.by_partition.insert(first, donors);
            }
        }
        found
    }

    /// The first tablet id of each donor, by that of the snapshot partition; the value of [`TransferPlan::donors`].
    pub fn first_tablets(&self) -> BTreeMap<TabletId, Vec<TabletId>> {
        let firsts = |donors: &[Donor<'_>]| donors.iter().map(|donor| donor.partition.tablets[0].id).collect();
        self.by_partition.iter().map(|(first, donors)| (TabletId(*first), firsts(donors))).collect()
    }

    /// The local replicas that may have files of snapshot tablet `source`, best first, each with `Donor::related`.
    fn replicas(&self, source: u64) -> impl Iterator<Item = (TabletId, BackendId, bool)> {
        self.buckets.get(&source).into_iter().flat_map(|(first, bucket)| {
            self.by_partition[first].iter().flat_map(|donor| {
                let tablet = &donor.partition.tablets[*bucket];
                tablet.replicas.iter().map(|backend| (tablet.id, *backend, donor.related))
            })
        })
    }

    /// The backends on which an interrupted restore had placed snapshot tablet `source`, starting with the one that read it.
    fn earlier_places(&self, source: u64) -> &[BackendId] {
        self.interrupted.iter().find_map(|one| one.replicas.get(&TabletId(source))).map_or(&[], Vec::as_slice)
    }

    /// Whether `backend` has a local replica or a download that may hold files of snapshot tablet `source`.
    pub(super) fn is_on(&self, source: u64, backend: BackendId) -> bool {
        match self.earlier_places(source).first() {
            Some(reader) => *reader == backend,
            None => self.replicas(source).any(|(_, on, _)| on == backend),
        }
    }

    /// Places a partition's replicas on live backends that may already have its files, adding others if too few do.
    pub(super) fn place(&self, meta: &PartitionMeta, replicas: usize, places: &mut Places) -> Result<Placement> {
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let mut placement = places.place(count(meta.tablets.len()), count(replicas))?;
        for (usual, source) in placement.iter_mut().zip(&meta.tablets) {
            let donors = self.replicas(*source).map(|(_, backend, _)| backend);
            let donors =
                self.earlier_places(*source).iter().copied().chain(donors).filter(|backend| places.has(*backend));
            let candidates: Vec<BackendId> = donors.chain(usual.drain(..)).collect();
            // Placing replicas on distinct hosts takes priority over reusing files.
            for share_hosts in [false, true] {
                for backend in &candidates {
                    let clashes =
                        |other: &BackendId| other == backend || (!share_hosts && places.same_host(*other, *backend));
                    if usual.len() < replicas && !usual.iter().any(clashes) {
                        usual.push(*backend);
                    }
                }
            }
        }
        Ok(placement)
    }

    /// The backends with a donor of snapshot tablet `source`, each with the size of its largest `Donor::related` replica.
    pub(super) fn held(&self, source: u64, reported: Reported<'_>) -> BTreeMap<BackendId, u64> {
        // Kept downloads already count as free space.
        let mut held = BTreeMap::from_iter(self.earlier_places(source).iter().map(|backend| (*backend, 0)));
        for (donor, backend, related) in self.replicas(source) {
            let bytes = related.then(|| reported(donor, backend)).flatten().map_or(0, |stat| stat.bytes);
            held.entry(backend).and_modify(|most| *most = bytes.max(*most)).or_insert(bytes);
        }
        held
    }

    /// The bytes that each backend can probably hard-link from its `Donor::related` replicas instead of writing them.
    pub fn reusable(
        &self,
        targets: &[RestoreTarget],
        sizes: &Sizes,
        reported: Reported<'_>,
    ) -> BTreeMap<BackendId, u64> {
        let mut reusable: BTreeMap<BackendId, u64> = BTreeMap::new();
        for target in targets {
            for ((_, tablet), (_, source)) in target.table.tablets().zip(&target.sources) {
                let Some(size) = sizes.get(&source.0) else { continue };
                let held = self.held(source.0, reported);
                for backend in &tablet.replicas {
                    let sum = reusable.entry(*backend).or_default();
                    *sum = sum.saturating_add(held.get(backend).map_or(0, |held| size.bytes.min(*held)));
                }
            }
        }
        reusable
    }
}

/// Whether a partition has files, the same bucket count, and consecutive tablet ids (so the first identifies all).
fn has_shape_of(partition: &Partition, meta: &PartitionMeta) -> bool {
    partition.visible_version > FIRST_VERSION
        && partition.tablets.len() == meta.tablets.len()
        && partition.tablets.windows(2).all(|pair| pair[1].id.0 == pair[0].id.0 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::submit::fixtures::table_meta;
    use coffer_fe_meta::catalog::recycle_bin::{BinEntry, Dropped};
    use coffer_fe_meta::catalog::table::Table;
    use coffer_fe_meta::fixtures::{database, table};
    use coffer_proto::ids::{PartitionId, TableId};

    /// One partition with the tablets `first` and `first + 1`, both on `backend`.
    fn local(name: &str, first: u64, backend: u64) -> Table {
        let mut table = Table { id: TableId(first), ..table(name, &["p1"]) };
        for partition in table.partitions.values_mut() {
            partition.id = PartitionId(first);
            for (tablet, id) in partition.tablets.iter_mut().zip(first..) {
                (tablet.id, tablet.replicas) = (TabletId(id), vec![BackendId(backend)]);
            }
        }
        table
    }

    /// Restores table `t` of `source_cluster` on the `live` backends. Returns the first tablet's donors and the
    /// backends of its two replicas.
    fn found(source_cluster: &str, live: &[u64]) -> (Vec<u64>, Vec<u64>) {
        let mut state = State { cluster_id: "here".to_owned(), ..State::default() };
        let here = database(vec![local("t", 200, 2), local("copy", 300, 3), local("other", 400, 4)]);
        let what = Dropped::Table { db: here.id, table: local("t", 100, 1) };
        state.bin.insert(100, BinEntry { what, dropped_ms: 1 });
        state.databases.insert(here.id, here.clone());
        let selected = [Selected { table: table_meta(&local("t", 100, 9)), name: "t".to_owned(), without_rows: false }];
        let plan = TransferPlan { source_cluster: cluster_hash(source_cluster), ..TransferPlan::default() };
        let reported = |tablet: TabletId, _| {
            let source_key = (tablet.0 == 300).then_some(cluster_hash("there") ^ 100);
            Some(TabletStat { source_key, ..TabletStat::default() })
        };
        let donors = Donors::find(&state, &here, &selected, &plan, &reported);
        let mut places = Places::new(live.iter().map(|id| (BackendId(*id), 0)));
        let placed = donors.place(&selected[0].table.partitions[0], 2, &mut places).unwrap();
        let firsts = donors.first_tablets()[&TabletId(100)].iter().map(|tablet| tablet.0).collect();
        (firsts, placed[0].iter().map(|backend| backend.0).collect())
    }

    #[test]
    fn the_original_and_earlier_restores_come_before_a_namesake() {
        assert_eq!(found("here", &[1, 2, 3, 4]), (vec![100, 200], vec![1, 2]));
        assert_eq!(found("there", &[1, 2, 3, 4]), (vec![300, 200], vec![3, 2]));
        assert_eq!(found("elsewhere", &[1, 2, 3, 4]), (vec![200], vec![2, 1]), "equal ids of another cluster");
    }

    #[test]
    fn a_donor_on_a_dead_backend_gets_no_replica() {
        assert_eq!(found("there", &[2, 4]).1, [2, 4]);
    }
}
