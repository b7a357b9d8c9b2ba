//! Drops many snapshots at once, and leaves their objects to PRUNE.
//!
//! Each snapshot passes the steps of a [drop](super::removal) in the same order: check, write the marker, check again, delete
//! the info. The snapshots share the listings of each check, so one costs little more than its marker.

use crate::delete::collector::Collector;
use crate::delete::removal::{InUse, Target, is_locked, marker_for};
use crate::format::layout::PackPrefix;
use crate::format::layout::SnapshotId;
use crate::protect::lease::Remover;
use crate::read::bulk_listing::Selection;
use crate::read::census::LabelFolder;
use crate::repository::Repository;
use crate::repository::objects::{concurrently, unless_transient};
use coffer_stdx::{ErrorKind, Result};
use futures::FutureExt;
use std::collections::VecDeque;

/// Snapshots that have both a marker and an info at once. After a crash they stay so until they are dropped again.
const MARKED_AT_ONCE: usize = 16;

/// Returns an error if the calling cluster still needs the snapshot.
type IsNeeded<'a> = &'a (dyn Fn(&SnapshotId) -> Result<()> + Send + Sync);

struct Expiring {
    /// Its position in [`Batch::outcomes`].
    at: usize,
    target: Target,
    marker_path: String,
    marker: Vec<u8>,
}

#[derive(Default)]
struct Batch {
    /// The snapshots that have passed every step so far.
    open: Vec<Expiring>,
    outcomes: Vec<Result<()>>,
}

impl Batch {
    fn targets(&self) -> Vec<&Target> {
        self.open.iter().map(|one| &one.target).collect()
    }

    /// Takes the result of a step for each open snapshot. Returns those that failed, which are no longer open.
    fn settle(&mut self, results: Vec<Result<()>>) -> Vec<Expiring> {
        self.open.iter().zip(results).for_each(|(one, result)| self.outcomes[one.at] = result);
        self.open.extract_if(.., |one| self.outcomes[one.at].is_err()).collect()
    }
}

impl Repository {
    /// Drops a snapshot but leaves its objects to [`Repository::prune`], which frees those of many snapshots in one pass.
    /// On full storage it frees them itself, because without a marker a prune would take them for a running backup's.
    pub async fn expire_snapshot(&self, snapshot: &SnapshotId, remover: &Remover, in_use: InUse<'_>) -> Result<()> {
        self.expire_snapshots(std::slice::from_ref(snapshot), remover, &|_| in_use()).await?.into_iter().collect()
    }

    /// [`Repository::expire_snapshot`] of each snapshot, with its outcome. After an outer error, any of them may be gone.
    pub async fn expire_snapshots(
        &self,
        snapshots: &[SnapshotId],
        remover: &Remover,
        in_use: IsNeeded<'_>,
    ) -> Result<Vec<Result<()>>> {
        let mut batch = self.plan_expiry(snapshots, remover.now_ms).await?;
        if batch.open.is_empty() {
            return Ok(batch.outcomes);
        }
        let repository = &self.lock_aware().await?;
        let mut collector = Collector::new(repository, remover);
        batch.settle(repository.check_all_unprotected(&batch.targets(), &mut collector).await?);
        let ids = Vec::from_iter(batch.open.iter().map(|one| &one.target.id));
        batch.settle(repository.check_no_stray_holds(&ids).await?);

        let (mut waiting, mut count) = (VecDeque::from(std::mem::take(&mut batch.open)), MARKED_AT_ONCE);
        while !waiting.is_empty() {
            batch.open = waiting.drain(..count.min(waiting.len())).collect();
            let mut full = repository.mark_all(&mut batch).await?;
            if !batch.open.is_empty() {
                repository.unlink_all(&mut batch, &mut collector, in_use).await?;
            }
            // One drop may free enough for the markers of the others, which are then tried singly until one fits.
            count = if full.is_empty() { MARKED_AT_ONCE } else { 1 };
            if let Some(Expiring { at, target, .. }) = full.pop_front() {
                let in_use = || in_use(&target.id);
                batch.outcomes[at] = repository.drop_and_collect(&target.id, remover, &in_use).boxed().await.map(drop);
            }
            full.append(&mut waiting);
            waiting = full;
        }
        Ok(batch.outcomes)
    }

    /// Finds each snapshot's objects. Writes nothing.
    async fn plan_expiry(&self, snapshots: &[SnapshotId], now_ms: u64) -> Result<Batch> {
        let labels = Vec::from_iter(snapshots.iter().map(|id| id.label().to_owned()));
        let folders = self.label_folders(&labels, Selection::Scattered).await?;
        let plan = |(at, folder): (usize, Result<LabelFolder>)| {
            let planned = async move {
                let id = &snapshots[at];
                let surveyed = self.survey_owners(id, &folder?.objects).await?;
                let owned = self.owned_by(id, &surveyed, now_ms).await?;
                let (object, marker) = marker_for(id, &owned, PackPrefix::random())?;
                Ok(Expiring {
                    at,
                    target: self.target(id, &owned),
                    marker_path: self.layout.path_of(id, &object),
                    marker,
                })
            };
            planned.map(unless_transient).boxed()
        };
        let mut batch = Batch::default();
        for planned in concurrently(folders.into_iter().enumerate().collect(), plan).await? {
            batch.outcomes.push(planned.map(|one| batch.open.push(one)));
        }
        Ok(batch)
    }

    /// Writes the marker of each open snapshot. Returns those for which the storage is too full.
    async fn mark_all(&self, batch: &mut Batch) -> Result<VecDeque<Expiring>> {
        self.summary_cache.iter().for_each(|cache| batch.open.iter().for_each(|one| cache.record_marker(&one.marker)));
        let markers = batch.open.iter().map(|one| (one.marker_path.clone(), one.marker.clone())).collect();
        let put = |(path, bytes): (String, Vec<u8>)| async move { Ok(self.put_small(&path, bytes).await) }.boxed();
        let unmarked = batch.settle(concurrently(markers, put).await?).into_iter();
        let is_full =
            |one: &Expiring| batch.outcomes[one.at].as_ref().is_err_and(|error| error.kind() == ErrorKind::NoSpace);
        Ok(unmarked.filter(is_full).collect())
    }

    /// Deletes the info of each open snapshot, or else the marker that was just written for it.
    async fn unlink_all(&self, batch: &mut Batch, collector: &mut Collector<'_>, in_use: IsNeeded<'_>) -> Result<()> {
        let checked = self.check_all_unprotected(&batch.targets(), collector).await;
        let mut refused = batch.settle(checked.unwrap_or_else(|error| vec![Err(error); batch.open.len()]));
        refused.extend(batch.settle(batch.open.iter().map(|one| in_use(&one.target.id)).collect()));
        // The infos go first, to follow their check closely.
        let deleted = self.delete_targets(batch.targets()).await;
        self.delete_all(refused.into_iter().map(|one| one.marker_path).collect()).await?;
        let locked = batch.settle(deleted?).into_iter().filter(|one| is_locked(&batch.outcomes[one.at]));
        self.delete_all(locked.map(|one| one.marker_path).collect()).await
    }

    async fn delete_targets(&self, targets: Vec<&Target>) -> Result<Vec<Result<()>>> {
        if self.deletes_in_bulk() && targets.len() > 1 {
            let infos = targets.iter().flat_map(|target| target.infos.clone()).collect();
            // After a refusal, single deletes tell which snapshots it concerns.
            if unless_transient(self.delete_all(infos).await)?.is_ok() {
                return Ok(vec![Ok(()); targets.len()]);
            }
        }
        let infos = targets.into_iter().map(|target| target.infos.clone()).collect();
        concurrently(infos, |infos| self.delete_all(infos).map(unless_transient).boxed()).await
    }
}
