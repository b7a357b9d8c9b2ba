//! Recovery epochs. `coffer-fe import` and `recover-single` each start one, because backends may then hold data that
//! this state never recorded.

use crate::catalog::map::Map;
use crate::catalog::table::{Partition, Tablet};
use coffer_proto::ids::{BackendId, PartitionId, TableId};
use coffer_proto::v1;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The latest recovery of the metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    pub(crate) epoch: u64,
    pub(crate) started_ms: u64,
    /// Backends that have not reported their replicas in this epoch.
    pub(crate) waiting: BTreeSet<BackendId>,
    /// The lineage of each partition that existed at the recovery.
    pub(crate) lineages: Map<PartitionId, Lineage>,
    /// Partitions that kept loads newer than the recovered metadata, each with the version that the metadata had.
    pub(crate) rolled_forward: Map<PartitionId, u64>,
    /// Tables that kept column changes newer than the recovered metadata.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) altered: BTreeSet<TableId>,
}

impl Recovery {
    /// The epoch's number, which is the first id allocated in it. 0 if the metadata was never recovered.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn started_ms(&self) -> u64 {
        self.started_ms
    }

    /// Whether `backend` has yet to report its replicas in this epoch. Until then they may hold unrecorded loads.
    pub fn awaits(&self, backend: BackendId) -> bool {
        self.waiting.contains(&backend)
    }

    /// A partition's lineage; `None` if the partition was created in this epoch.
    pub fn lineage(&self, partition: PartitionId) -> Option<&Lineage> {
        self.lineages.get(&partition)
    }

    /// The partitions that kept loads newer than the recovered metadata, each with the version that the metadata had.
    pub fn rolled_forward(&self) -> impl Iterator<Item = (PartitionId, u64)> {
        self.rolled_forward.iter().map(|(id, version)| (*id, *version))
    }

    /// Whether `table` kept column changes that are newer than the recovered metadata.
    pub fn has_altered(&self, table: TableId) -> bool {
        self.altered.contains(&table)
    }

    /// Whether the recovery may still raise the partition's version, because a tablet has no reported replica yet.
    pub fn is_undecided(&self, partition: &Partition) -> bool {
        let is_unseen = |tablet: &Tablet| tablet.replicas.iter().all(|backend| self.awaits(*backend));
        !self.waiting.is_empty() && self.lineages.contains_key(&partition.id) && partition.tablets.iter().any(is_unseen)
    }

    pub(crate) fn is_none(&self) -> bool {
        self.epoch == 0
    }
}

/// Records which epoch issued each version of a partition, as ascending pairs of an epoch and its first version.
/// Earlier versions belong to the epoch that created the partition. Two replicas with the same version have the same
/// rows only if their lineages agree up to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lineage(Vec<(u64, u64)>);

impl Lineage {
    /// The epoch that issued a version; 0 for the one that created the partition.
    pub fn epoch_of(&self, version: u64) -> u64 {
        self.0.iter().rfind(|(_, first)| *first <= version).map_or(0, |(epoch, _)| *epoch)
    }

    /// The last version, at most `limit`, up to which both lineages agree.
    pub fn shared_with(&self, other: &Lineage, limit: u64) -> u64 {
        let starts = self.0.iter().chain(&other.0).map(|(_, first)| *first);
        let forks = starts.filter(|first| self.epoch_of(*first) != other.epoch_of(*first));
        forks.map(|first| first.saturating_sub(1)).fold(limit, u64::min)
    }

    /// A copy of this lineage up to `version`, in which `epoch` issues all later versions.
    pub(crate) fn branch(&self, version: u64, epoch: u64) -> Lineage {
        let kept = self.0.iter().copied().filter(|(_, first)| *first <= version);
        Lineage(kept.chain([(epoch, version + 1)]).collect())
    }
}

impl From<&Lineage> for v1::Lineage {
    fn from(lineage: &Lineage) -> v1::Lineage {
        let branch = |&(epoch, first_version): &(u64, u64)| v1::LineageBranch { epoch, first_version };
        v1::Lineage { branches: lineage.0.iter().map(branch).collect() }
    }
}

impl From<&v1::Lineage> for Lineage {
    fn from(lineage: &v1::Lineage) -> Lineage {
        Lineage(lineage.branches.iter().map(|branch| (branch.epoch, branch.first_version)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lineages_agree_up_to_their_first_fork() {
        let original = Lineage::default();
        let (early, late) = (original.branch(3, 100), original.branch(6, 200));
        assert_eq!([2, 3, 9].map(|limit| original.shared_with(&early, limit)), [2, 3, 3]);
        assert_eq!((early.shared_with(&late, 9), late.shared_with(&original, 9)), (3, 6));
        assert_eq!(early.branch(5, 300).shared_with(&early, 9), 5);
        // An epoch without loads leaves no entry.
        assert_eq!(early.branch(3, 300), original.branch(3, 300));
        assert_eq!(Lineage::from(&v1::Lineage::from(&late)), late);
    }
}
