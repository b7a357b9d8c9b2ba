//! PRUNE REPOSITORY: deletes what nothing needs, and records the snapshots that lack something.
//!
//! The second step completes the work of a deleter that had no intent and was killed before its audit.

use crate::delete::progress::PruneProgress;
use crate::delete::prune::{Lacking, PruneReport};
use crate::format::layout::SnapshotId;
use crate::protect::lease::Remover;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use crate::verdict;
use crate::verify::{Depth, Finding, Request, Scope, Selection, Stamp};
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::BTreeSet;

/// One prune confirms the damage of at most this many snapshots. That also marks all others that need the same packs.
const MAX_CONFIRMED: usize = 4;

impl Repository {
    /// Deletes what no snapshot or running job needs. A dry run writes nothing and reports what would be deleted.
    pub async fn prune(&self, remover: &Remover, dry_run: bool) -> Result<PruneReport> {
        self.prune_with_progress(remover, dry_run, &PruneProgress::default()).await
    }

    /// Like [`Repository::prune`], and keeps `progress` up to date.
    pub async fn prune_with_progress(
        &self,
        remover: &Remover,
        dry_run: bool,
        progress: &PruneProgress,
    ) -> Result<PruneReport> {
        let (mut report, lacking) = self.delete_unneeded(remover, dry_run, progress).await?;
        if !lacking.snapshots.is_empty() {
            let found = self.record_lacking(&lacking, remover.now_ms).boxed().await?;
            let is_news = |(id, _): &&(SnapshotId, Finding)| !lacking.reported.contains(id);
            let problem = found.iter().find(is_news).map(|(id, Finding { object, problem, .. })| {
                format!("Snapshot {id} has a damaged object, '{object}': {problem}. Run VERIFY REPOSITORY, and then REPAIR SNAPSHOT")
            });
            report.problems.extend(problem);
        }
        Ok(report)
    }

    /// Returns the damage that the health record did not have.
    async fn record_lacking(&self, lacking: &Lacking, now_ms: u64) -> Result<Vec<(SnapshotId, Finding)>> {
        let (mut health, mut found) = (self.health().await?, Vec::new());
        for (id, packs) in &lacking.snapshots {
            let is_known = health.snapshots.get(id).is_some_and(|known| known.damage().is_some())
                || !packs.is_empty() && packs.iter().all(|pack| health.packs.contains_key(pack));
            if !is_known
                && found.len() < MAX_CONFIRMED
                && unless_transient(self.verdict(id, verdict::Depth::Objects).await)?
                    .is_ok_and(|one| one.damage().is_some())
                && let Ok(Some(finding)) = unless_transient(self.confirm_damage(id, now_ms).await)?
            {
                found.push((id.clone(), finding));
                health = self.health().await?;
            }
        }
        Ok(found)
    }

    /// Verifies the snapshot's metadata and the sizes of its packs, and records the result.
    async fn confirm_damage(&self, id: &SnapshotId, checked_ms: u64) -> Result<Option<Finding>> {
        let scope = Scope::Label { label: id.label().to_owned(), timestamp: Some(id.timestamp().to_owned()) };
        let request = Request { scope, depth: Depth::Quick, selection: Selection::Range { first: 0, last: 0 } };
        let (inventory, stamp) = (self.inventory(&request, 0).boxed().await?, Stamp { checked_ms, verified: None });
        let concluded = self.conclusion(&inventory, BTreeSet::new(), self, Some(stamp)).boxed().await?;
        Ok(concluded.report.findings.into_iter().next())
    }
}
