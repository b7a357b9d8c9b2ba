//! A copy's leases in its two repositories.

use crate::format::layout::{ObjectKind, SnapshotId};
use crate::protect::lease::{Copying, Lease, Remover};
use crate::repository::Repository;
use crate::repository::objects::{concurrently, unless_transient};
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use futures::lock::Mutex;
use std::collections::BTreeSet;

/// The prefixes that fit into a lease. A prune may delete unreferenced packs of others, which are then copied again.
const MAX_PREFIXES: usize = 40_000;
/// How many unfinished snapshots of earlier rounds and attempts a lease keeps naming.
const MAX_UNFINISHED: usize = 256;

/// The leases that keep drops and prunes from failing a copy.
#[derive(Debug)]
pub struct Leases {
    names: [String; 2],
    holder: String,
    pub(super) duration_ms: u64,
    is_source_writable: bool,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    source: Option<Vec<SnapshotId>>,
    target: Option<(Vec<SnapshotId>, Copying)>,
    /// Whether the stored lease in the target calls a snapshot unpublished, and `target` no longer does.
    is_outdated: bool,
}

impl Held {
    /// Looks up the unpublished snapshots, apart from `except`, and keeps those that are staged in the target without an info.
    /// Without a lease, they would look as if they had lost it.
    async fn recheck_unpublished(&mut self, target: &Repository, except: &[SnapshotId]) -> Result<()> {
        let Some((_, Copying { unpublished, .. })) = &mut self.target else { return Ok(()) };
        let look = |id: SnapshotId| async move { Ok((target.objects_of(&id).await?, id)) }.boxed();
        let found = concurrently(unpublished.iter().filter(|id| !except.contains(id)).cloned().collect(), look).await?;
        let staged = found
            .into_iter()
            .filter(|(objects, _)| !objects.is_empty() && objects.iter().all(|one| one.kind != ObjectKind::Info));
        let staged = BTreeSet::from_iter(staged.map(|(_, id)| id).take(MAX_UNFINISHED));
        self.is_outdated |= staged != *unpublished;
        *unpublished = staged;
        Ok(())
    }

    fn has_unpublished(&self) -> bool {
        self.target.as_ref().is_some_and(|(_, copying)| !copying.unpublished.is_empty())
    }
}

impl Leases {
    /// `id` is unique to the copy, and `holder` describes it in messages. A source that is not writable gets no lease.
    pub fn new(id: &str, holder: String, duration_ms: u64, is_source_writable: bool) -> Leases {
        Leases { names: Leases::names(id), holder, duration_ms, is_source_writable, held: Mutex::default() }
    }

    /// The names of a copy's leases in its source and in its target.
    pub fn names(id: &str) -> [String; 2] {
        [format!("restore-{id}"), format!("backup-{id}")]
    }

    /// The path of the lease in `repository` if that is the target.
    pub(super) fn target_path(&self, repository: &Repository) -> String {
        repository.layout.lease(&self.names[1])
    }

    fn lease(&self, snapshots: &[SnapshotId], duration_ms: u64) -> Lease {
        Lease { holder: self.holder.clone(), duration_ms, writes: None, reads: snapshots.to_vec() }
    }

    pub(super) async fn take_source(&self, source: &Repository, snapshots: Vec<SnapshotId>) {
        let mut held = self.held.lock().await;
        held.source = self.is_source_writable.then_some(snapshots);
        self.write_source(source, &held).await;
    }

    pub(super) async fn take_target(
        &self,
        source: &Repository,
        target: &Repository,
        snapshots: Vec<SnapshotId>,
        mut copying: Copying,
    ) -> Result<()> {
        let mut held = self.held.lock().await;
        held.recheck_unpublished(target, &snapshots).await?;
        let kept = held.target.take().map(|(_, kept)| kept).filter(|kept| !kept.unpublished.is_empty());
        let kept = kept.unwrap_or_default();
        copying.prefixes = copying.prefixes.into_iter().chain(kept.prefixes).take(MAX_PREFIXES).collect();
        copying.unpublished.extend(kept.unpublished.iter().cloned());
        held.target = Some((snapshots.into_iter().chain(kept.unpublished).collect(), copying));
        self.write_target(target, &mut held, self.duration_ms).await?;
        // Neither locations nor ids tell: a location has many spellings, and a folder may have been duplicated.
        if source.exists(&self.target_path(source)).await? {
            return Err(Error::invalid("the source and the target are the same repository; choose another target"));
        }
        Ok(())
    }

    /// Makes this copy's lease the only one that explains a missing info of `snapshots`. The lease of an earlier, failed copy
    /// stays until the next prune, which would otherwise delete a snapshot that has lost its info.
    ///
    /// The write can renew the other lease, or undo a concurrent renewal until the next one. Both only make a prune keep more.
    pub(super) async fn take_over(&self, target: &Repository, snapshots: &[SnapshotId]) -> Result<()> {
        if snapshots.is_empty() {
            return Ok(());
        }
        let own = self.target_path(target);
        for found in target.leases(&Remover::default(), &mut Some(0)).await? {
            let (Ok(lease), Some((_, name))) = (&found.content, found.path.rsplit_once('/')) else { continue };
            let mut copying = found.copying.clone();
            copying.unpublished.retain(|id| !snapshots.contains(id));
            if found.path != own && copying.unpublished != found.copying.unpublished {
                target.put_copy_lease(name, lease, copying).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn note_published(&self, snapshots: &[SnapshotId]) {
        let Held { target: Some((_, copying)), is_outdated, .. } = &mut *self.held.lock().await else { return };
        for id in snapshots {
            *is_outdated |= copying.unpublished.remove(id);
        }
    }

    /// Learns what an earlier leader has staged for this copy, so that its lease is not simply overwritten or deleted.
    pub(super) async fn inherit(&self, target: &Repository) -> Result<()> {
        let mut held = self.held.lock().await;
        if held.target.is_none() {
            held.target = unless_transient(target.copy_lease(&self.names[1]).await)?.unwrap_or_default();
        }
        Ok(())
    }

    /// Stores which snapshots are still unpublished. Deleting the lease may fail, and the copy reports success all the same.
    pub(super) async fn end_last_round(&self, target: &Repository) -> Result<()> {
        let mut held = self.held.lock().await;
        held.recheck_unpublished(target, &[]).await?;
        if held.is_outdated { self.write_target(target, &mut held, self.duration_ms).await } else { Ok(()) }
    }

    /// Takes over the leases that another process has written for this copy.
    pub async fn resume(&self, source: &Repository, target: &Repository) -> Result<()> {
        let mut held = self.held.lock().await;
        if held.source.is_none() && self.is_source_writable {
            held.source = source.copy_lease(&self.names[0]).await?.map(|(snapshots, _)| snapshots);
        }
        if held.target.is_none() {
            held.target = target.copy_lease(&self.names[1]).await?;
        }
        Ok(())
    }

    /// Extends the leases that have been taken. A running copy does so itself; call this while it is stopped.
    pub async fn renew(&self, source: &Repository, target: &Repository) -> Result<()> {
        let mut held = self.held.lock().await;
        self.write_source(source, &held).await;
        self.write_target(target, &mut held, self.duration_ms).await
    }

    /// Ends the leases. An unfinished copy leaves an expired one in the target, which tells PRUNE what it may have left.
    pub async fn release(&self, source: &Repository, target: &Repository, has_finished: bool) -> Result<()> {
        let mut held = self.held.lock().await;
        let has_source = held.source.is_some();
        let in_source = async { if has_source { source.release_lease(&self.names[0]).await } else { Ok(()) } };
        let in_target = async {
            if has_finished && !held.has_unpublished() {
                target.release_lease(&self.names[1]).await
            } else {
                // The lease must not explain the later loss of an info that this copy has written.
                if !has_finished {
                    held.recheck_unpublished(target, &[]).await?;
                }
                self.write_target(target, &mut held, 0).await
            }
        };
        let (in_source, in_target) = futures::join!(in_source, in_target);
        in_source.and(in_target).map(|()| *held = Held::default())
    }

    /// A full or read-only source must not prevent its own rescue, so a failure is only logged.
    async fn write_source(&self, source: &Repository, held: &Held) {
        if let Some(snapshots) = &held.source
            && let Err(error) = source.put_lease(&self.names[0], &self.lease(snapshots, self.duration_ms)).await
        {
            tracing::warn!(%error, "copying without a lease in the source");
        }
    }

    async fn write_target(&self, target: &Repository, held: &mut Held, duration_ms: u64) -> Result<()> {
        let Some((snapshots, copying)) = &held.target else { return Ok(()) };
        target.put_copy_lease(&self.names[1], &self.lease(snapshots, duration_ms), copying.clone()).await?;
        held.is_outdated = false;
        Ok(())
    }
}
