//! Finds the snapshots and partitions that damaged packs affect.

use super::metadata::{SnapshotHead, partition_names};
use super::report::{Finding, MAX_FINDINGS};
use super::request::Scope;
use crate::format::health::PackDamage;
use crate::format::layout::{PackId, SnapshotId};
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use crate::repository::shelf::Source;
use coffer_stdx::Result;
use futures::FutureExt;
use futures::TryStreamExt;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum total number of snapshot and partition names across all findings.
const MAX_NAMES: usize = 500_000;

#[derive(Debug, Default)]
pub(super) struct Impact {
    /// The damaged packs that a snapshot still uses.
    pub(super) referenced: BTreeSet<PackId>,
    /// A finding for each referenced pack that is included in the report.
    pub(super) findings: BTreeMap<PackId, Finding>,
    /// A one-line description of the damage for each affected snapshot.
    pub(super) snapshots: BTreeMap<SnapshotId, String>,
    /// Snapshots that may use a damaged pack, but whose references cannot all be read.
    pub(super) unreadable: BTreeSet<SnapshotId>,
    names: usize,
}

/// For one snapshot: each damaged pack that it uses, and the ids of the partitions lost with that pack. `None`
/// stands for one copy of a manifest layer.
type Losses = BTreeMap<PackId, BTreeSet<Option<u64>>>;

impl Repository {
    /// The snapshots that may use one of these packs.
    pub(super) async fn users_of(&self, packs: impl Iterator<Item = &PackId>) -> Result<Vec<SnapshotHead>> {
        let jobs: BTreeSet<_> = packs.map(PackId::prefix).collect();
        if jobs.is_empty() {
            return Ok(Vec::new());
        }
        let (mut heads, _) = self.heads(&Scope::Repository, Source::Known).await?;
        heads.retain(|head| head.may_use(&jobs));
        let reread = |head: SnapshotHead| {
            async move {
                if !head.is_from_cache() {
                    return Ok(vec![head]);
                }
                let scope =
                    Scope::Label { label: head.id.label().to_owned(), timestamp: Some(head.id.timestamp().to_owned()) };
                Ok(self.heads(&scope, Source::Storage).await?.0)
            }
            .boxed()
        };
        Ok(concurrently(heads, reread).await?.into_iter().flatten().collect())
    }

    /// Finds the snapshots that the packs in `damage` affect, and builds a finding for each pack in `reported`.
    pub(super) async fn impact(
        &self,
        damage: &BTreeMap<PackId, PackDamage>,
        reported: &BTreeSet<PackId>,
    ) -> Result<Impact> {
        let mut impact = Impact::default();
        for head in self.users_of(damage.keys()).await? {
            let (losses, is_complete) = self.losses(&head, damage).await?;
            impact.unreadable.extend((!is_complete).then(|| head.id.clone()));
            if losses.is_empty() {
                continue;
            }
            let Some(info) = self.info_of(&head).await? else { continue };
            let names = partition_names(&info);
            impact.referenced.extend(losses.keys());
            // Damage that loses no blobs affects every snapshot that uses the pack. Other damage affects only the
            // snapshots that need a lost blob.
            let mut affecting = Losses::new();
            for (pack, partitions) in losses {
                let found = &damage[&pack];
                let is_affected = found.lost.is_empty() || !partitions.is_empty();
                if reported.contains(&pack) {
                    let label = is_affected.then_some(head.id.label());
                    impact.add(
                        self.layout.pack(&pack),
                        found,
                        label,
                        partitions.iter().flatten().filter_map(|id| names.get(id)),
                    );
                }
                affecting.extend(is_affected.then_some((pack, partitions)));
            }
            impact.snapshots.extend(summary(&affecting, &names, is_complete).map(|text| (head.id.clone(), text)));
        }
        Ok(impact)
    }

    /// Returns the snapshot's losses, and whether all its references were readable.
    async fn losses(&self, head: &SnapshotHead, damage: &BTreeMap<PackId, PackDamage>) -> Result<(Losses, bool)> {
        let (mut parts, mut losses) = (self.parts(std::slice::from_ref(head)), Losses::new());
        let mut is_complete = head.damage.is_empty();
        while let Some((_, _, part)) = parts.try_next().await? {
            is_complete &= part.as_ref().is_ok_and(|part| part.lost.is_none());
            for file in part.unwrap_or_default().files {
                if let Some(found) = damage.get(&file.pack) {
                    losses.entry(file.pack).or_default().extend(found.loses(&file.blob).then_some(file.partition));
                }
            }
        }
        Ok((losses, is_complete))
    }
}

impl Impact {
    fn add<'a>(
        &mut self,
        object: String,
        damage: &PackDamage,
        label: Option<&str>,
        partitions: impl Iterator<Item = &'a String>,
    ) {
        if self.findings.len() == MAX_FINDINGS && !self.findings.contains_key(&damage.pack) {
            return;
        }
        let new = || Finding { object, problem: damage.problem.clone(), ..Finding::default() };
        let finding = self.findings.entry(damage.pack).or_insert_with(new);
        if self.names >= MAX_NAMES {
            finding.truncated = true;
            return;
        }
        let before = finding.snapshots.len() + finding.partitions.len();
        finding.snapshots.extend(label.map(str::to_owned));
        finding.partitions.extend(partitions.cloned());
        self.names += finding.snapshots.len() + finding.partitions.len() - before;
    }
}

fn summary(losses: &Losses, names: &BTreeMap<u64, String>, is_complete: bool) -> Option<String> {
    let packs = match losses.len() {
        0 => return None,
        1 => "a pack is damaged".to_owned(),
        count => format!("{count} packs are damaged"),
    };
    let lost: BTreeSet<&String> = losses.values().flatten().flatten().filter_map(|id| names.get(id)).collect();
    Some(match (lost.first(), lost.len()) {
        (None, _) if !is_complete => format!("{packs}, and some of the snapshot's metadata cannot be read"),
        (None, _) => format!("{packs}, but all rows can still be restored"),
        (Some(name), 1) => format!("{packs}; partition {name} cannot be restored"),
        (Some(name), count) => format!("{packs}; {count} partitions cannot be restored, such as {name}"),
    })
}
