//! A copy's leases in its two repositories.

use crate::format::layout::{ObjectKind, SnapshotId};
use crate::protect::lease::{Copying, Lease, Remover};
use crate::repository::Repository;
use crate::repository::objects::{concurrently, unless_transient};
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use futures::lock::Mutex;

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
    /// Whether `target` names a snapshot that was staged but not published.
    has_unfinished: bool,
}

impl Held {
    /// The leased snapshots, apart from `except`, that are staged in the target but not published. Without a lease, they
    /// would look as if they had lost their info. Notes the published ones as committed.
    async fn unfinished(&mut self, target: &Repository, except: &[SnapshotId]) -> Result<Vec<SnapshotId>> {
        let Some((leased, Copying { committed, .. })) = &mut self.target else { return Ok(Vec::new()) };
        let look = |id: SnapshotId| async move { Ok((target.objects_of(&id).await?, id)) }.boxed();
        let open = Vec::from_iter(leased.iter().filter(|id| !except.contains(id) && !committed.contains(id)).cloned());
        let mut unfinished = Vec::new();
        for (objects, id) in concurrently(open, look).await? {
            if objects.iter().any(|one| one.kind == ObjectKind::Info) {
                committed.insert(id);
            } else if !objects.is_empty() && unfinished.len() < MAX_UNFINISHED {
                unfinished.push(id);
            }
        }
        Ok(unfinished)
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
        let unfinished = held.unfinished(target, &snapshots).await?;
        let kept = held.target.take().filter(|_| !unfinished.is_empty()).unwrap_or_default().1;
        copying.prefixes = copying.prefixes.into_iter().chain(kept.prefixes).take(MAX_PREFIXES).collect();
        held.target = Some(([snapshots, unfinished].concat(), copying));
        self.write_target(target, &held, self.duration_ms).await?;
        // Neither locations nor ids tell: a location has many spellings, and a folder may have been duplicated.
        if source.exists(&self.target_path(source)).await? {
            return Err(Error::invalid("the source and the target are the same repository; choose another target"));
        }
        Ok(())
    }

    /// Makes this copy's lease the only one that explains a missing info of `snapshots`, which it is about to publish. The lease
    /// of an earlier, failed copy stays until the next prune, which would otherwise delete a snapshot that has lost its info.
    pub(super) async fn take_over(&self, target: &Repository, snapshots: &[SnapshotId]) -> Result<()> {
        if snapshots.is_empty() {
            return Ok(());
        }
        let own = self.target_path(target);
        for found in target.leases(&Remover::default(), &mut Some(0)).await? {
            let taken = Vec::from_iter(snapshots.iter().filter(|id| found.writes(id)).cloned());
            let (Ok(lease), Some((_, name))) = (&found.content, found.path.rsplit_once('/')) else { continue };
            if found.path != own && lease.writes.is_none() && !taken.is_empty() {
                let mut copying = found.copying.clone();
                copying.committed.extend(taken);
                target.put_copy_lease(name, lease, copying).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn note_finished(&self, snapshots: Vec<SnapshotId>) {
        if let Some((_, copying)) = &mut self.held.lock().await.target {
            copying.committed.extend(snapshots);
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

    /// Finds out, after the last round, whether the lease in the target must outlast the copy.
    pub(super) async fn note_unfinished(&self, target: &Repository) -> Result<()> {
        let mut held = self.held.lock().await;
        held.has_unfinished = !held.unfinished(target, &[]).await?.is_empty();
        Ok(())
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
        let held = self.held.lock().await;
        self.write_source(source, &held).await;
        self.write_target(target, &held, self.duration_ms).await
    }

    /// Ends the leases. An unfinished copy leaves an expired one in the target, which tells PRUNE what it may have left.
    pub async fn release(&self, source: &Repository, target: &Repository, has_finished: bool) -> Result<()> {
        let mut held = self.held.lock().await;
        let has_source = held.source.is_some();
        let in_source = async { if has_source { source.release_lease(&self.names[0]).await } else { Ok(()) } };
        let in_target = async {
            if has_finished && !held.has_unfinished {
                target.release_lease(&self.names[1]).await
            } else {
                // The lease must not explain the later loss of an info that this copy has written.
                if !has_finished {
                    held.unfinished(target, &[]).await?;
                }
                self.write_target(target, &held, 0).await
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

    async fn write_target(&self, target: &Repository, held: &Held, duration_ms: u64) -> Result<()> {
        let Some((snapshots, copying)) = &held.target else { return Ok(()) };
        target.put_copy_lease(&self.names[1], &self.lease(snapshots, duration_ms), copying.clone()).await
    }
}
