//! DROP SNAPSHOT: write a `__drop_` marker, check for holds and leases, delete the `__info_` object, then
//! [collect](crate::delete::collector) the snapshot's other objects.
//!
//! A crash before `__info_` is deleted leaves the snapshot intact. After that, the marker lets another DROP or a PRUNE
//! finish. Another cluster may use the same label and timestamp; [`crate::read::ownership`] decides which objects
//! belong to the snapshot.
//!
//! If the storage is too full for the marker, deleting `__info_` takes its place, because holds and jobs check for that
//! object too. The marker is written as soon as it fits. A crash before then leaves a snapshot that has lost its info,
//! which stays until it is dropped again.

use crate::FORMAT_VERSION;
use crate::delays::{ABANDONED_MS, DAY_MS};
use crate::delete::collector::{Collector, Referrer, Scan};
use crate::delete::garbage::{Garbage, GarbageObject};
use crate::format::checksum::Checksum;
use crate::format::info::{DropMarker, MAX_INFO_BYTES, to_json_within};
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject, timestamp_text};
use crate::protect::lease::{FoundLease, Lease, Remover};
use crate::read::ownership::{self, Owned, Owner, Surveyed};
use crate::repository::Repository;
use crate::repository::objects::if_present;
use crate::verdict::{DamageKind, Folder};
use coffer_stdx::error::{Context, Reason};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{PutOptions, from_bytes, read_all};
use std::collections::BTreeSet;

/// The most that a drop writes. Readers accept [more](crate::format::side::DROP_MARKER).
const MAX_MARKER_BYTES: u64 = 16 << 20;
/// The packs of further jobs wait for a prune after they are a week old.
const MAX_MARKER_PREFIXES: usize = 100_000;
const PUT_BACK_ATTEMPTS: u32 = 5;

/// Returns an error if a job of the calling cluster uses the snapshot.
pub(crate) type InUse<'a> = &'a (dyn Fn() -> Result<()> + Send + Sync);

/// The result of removing a snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Removed {
    /// Packs that stay because other snapshots refer to them.
    pub shared_packs: usize,
}

impl Repository {
    /// Removes a snapshot and everything that only it references. Also returns warnings about objects that had to be
    /// kept. `Conflict` if the snapshot is held, locked or in use. After a failure, call it again to finish.
    pub async fn drop_snapshot(
        &self,
        snapshot: &SnapshotId,
        remover: &Remover,
        in_use: InUse<'_>,
    ) -> Result<(Removed, Vec<String>)> {
        self.lock_aware().await?.drop_and_collect(snapshot, remover, in_use).await
    }

    pub(super) async fn drop_and_collect(
        &self,
        snapshot: &SnapshotId,
        remover: &Remover,
        in_use: InUse<'_>,
    ) -> Result<(Removed, Vec<String>)> {
        let folder = self.survey(snapshot).await?;
        let owned = self.owned_by(snapshot, &folder, remover.now_ms).await?;
        let mut collector = Collector::new(self, remover);
        self.check_unprotected(snapshot, &owned, &mut collector).await?;
        self.check_no_stray_holds(&[snapshot]).await?.into_iter().collect::<Result<()>>()?;
        let candidates = self.garbage_of(snapshot, &owned).await?;
        let mut garbage = candidates.clone();
        let mut scan = collector.scan().await?;
        let is_damaged = owned.objects.iter().any(|found| found.damaged && found.object.kind == ObjectKind::Info);
        if is_damaged {
            check_not_alias(snapshot, &scan)?;
        }
        if let Some(objects) = scan.snapshots.get_mut(snapshot) {
            objects.0.retain(|(object, _)| !owned.infos().contains(&object));
        }
        collector.mark(&scan, &mut garbage).await?;
        // Drop a damaged snapshot anyway and keep its packs, or two damaged snapshots would block each other.
        let has_lost_info = Folder::of(snapshot, folder.iter().map(|found| &found.object)).may_have_lost_info();
        let blocking = collector.unreadable.iter().find(|(_, found)| found.covers_all);
        if let Some((subject, found)) = blocking.filter(|_| !is_damaged && !has_lost_info) {
            let advice =
                if matches!(subject, Referrer::Snapshot(_)) { ". Make it readable, or drop it first" } else { "" };
            let text = format!(
                "nothing was removed, because the references of {subject} cannot be read: {}{advice}",
                found.error
            );
            return Err(Error::new(found.error.kind(), text));
        }
        let (marker, bytes) = marker_for(snapshot, &owned, PackPrefix::random())?;
        let path = self.layout.path_of(snapshot, &marker);
        match self.put_small(&path, bytes.clone()).await {
            Ok(()) => self.unlink(snapshot, &owned, path, &mut collector, in_use).await?,
            Err(full) if full.kind() == ErrorKind::NoSpace => {
                self.check_unprotected(snapshot, &owned, &mut collector).await?;
                check_no_paused_job(snapshot, &owned.jobs, &collector.leases_without_expiry(), full)?;
                in_use()?;
                self.unlink_without_marker(snapshot, &owned, &candidates).await?;
                collector.unwritten_marker = Some((path, bytes));
            }
            Err(error) => return Err(error),
        }
        let (packs, shares) = (candidates.packs.len(), garbage.len() < candidates.len());
        garbage = candidates;
        let marker = GarbageObject { object: marker, jobs: owned.jobs.clone() };
        garbage.objects.entry(snapshot.clone()).or_default().push(marker);
        if shares {
            // Mark again, or two concurrent drops would each keep the packs they share for the other's snapshot.
            collector.reset();
            let scan = collector.scan().await?;
            collector.mark(&scan, &mut garbage).await?;
        }
        collector.sweep(&mut garbage).await?;
        let (mut warnings, locked) = (collector.problems(), &collector.locked);
        if locked.len() > 0 {
            warnings.push(format!(
                "{} objects of snapshot {snapshot} are still locked by S3 Object Lock. PRUNE REPOSITORY lists them, and \
                 deletes them after their locks expire. A legal hold keeps a whole snapshot only if it is on its info object",
                locked.len()
            ));
        }
        warnings.extend(self.hidden_locks_warning());
        Ok((Removed { shared_packs: packs - garbage.packs.len() - locked.packs.len() }, warnings))
    }

    /// The objects that belong to the snapshot. Fails for a recent snapshot that has neither an `__info_` nor a `__drop_`
    /// object and has not lost its info, since another cluster may still be writing it.
    pub(super) async fn owned_by<'a>(&self, id: &SnapshotId, folder: &'a [Surveyed], now_ms: u64) -> Result<Owned<'a>> {
        if folder.is_empty() {
            return Err(Error::not_found(format!("snapshot {id} does not exist")));
        }
        let names = Folder::of(id, folder.iter().map(|found| &found.object));
        let expired = id.timestamp() < timestamp_text(now_ms.saturating_sub(ABANDONED_MS)).as_str()
            || names.may_have_lost_info() && self.verdict_by_names(id, names).await?.is(DamageKind::LostInfo);
        if expired || folder.iter().any(Surveyed::is_root) {
            return Ok(ownership::decide(folder, Owner::Snapshot { expired }));
        }
        Err(Error::conflict(format!(
            "snapshot {id} is not complete: a backup of this or another cluster may be writing it; wait for it or cancel \
             it. PRUNE REPOSITORY removes it once its lease has expired, and it can be dropped {} days later",
            ABANDONED_MS / DAY_MS
        )))
    }

    /// The snapshot's objects except `__info_`, and all packs of its own job and of the jobs whose packs it reuses.
    pub(crate) async fn garbage_of(&self, snapshot: &SnapshotId, owned: &Owned<'_>) -> Result<Garbage> {
        let mut folders = owned.jobs.clone();
        let mut objects = Vec::new();
        for Surveyed { object, evidence, .. } in &owned.objects {
            folders.extend(evidence.packs.iter().map(PackId::prefix).chain(evidence.shared.iter().copied()));
            if object.kind != ObjectKind::Info {
                objects.push(GarbageObject { object: object.clone(), jobs: evidence.jobs.clone() });
            }
        }
        let packs = self.packs_of(&folders).await?;
        Ok(Garbage { packs, folders, objects: [(snapshot.clone(), objects)].into(), ..Garbage::default() })
    }

    /// Deletes the snapshot's `__info_` object, or else the `__drop_` marker that was just written to `marker_path`.
    async fn unlink(
        &self,
        snapshot: &SnapshotId,
        owned: &Owned<'_>,
        marker_path: String,
        collector: &mut Collector<'_>,
        in_use: InUse<'_>,
    ) -> Result<()> {
        if let Err(refusal) = self.check_unprotected(snapshot, owned, collector).await.and_then(|()| in_use()) {
            self.delete(marker_path, false).await?;
            return Err(refusal);
        }
        let deleted = self.delete_infos(snapshot, owned).await;
        if is_locked(&deleted) {
            self.delete(marker_path, false).await?;
        }
        deleted
    }

    /// Deletes the snapshot's `__info_` object, and puts it back unless there is certainly no hold afterwards. A job that
    /// took a lease meanwhile needs no such step, because the sweep keeps what it reads.
    async fn unlink_without_marker(&self, snapshot: &SnapshotId, owned: &Owned<'_>, contents: &Garbage) -> Result<()> {
        let mut saved = Vec::new();
        for info in owned.infos() {
            let path = self.layout.path_of(snapshot, info);
            // Read the stored bytes, since a damaged object may not decrypt. Encryption adds far less than a factor of two.
            let bytes = if_present(read_all(&*self.raw, &path, 2 * MAX_INFO_BYTES).await)?;
            saved.extend(bytes.map(|bytes| (path, bytes)));
        }
        // Check as late as possible, so that putting the object back is rarely needed.
        self.check_not_held(snapshot).await?;
        let unlinked = async {
            self.delete_infos(snapshot, owned).await?;
            self.check_not_held(snapshot).await
        };
        let Err(refusal) = unlinked.await else { return Ok(()) };
        for (path, bytes) in &saved {
            let options = PutOptions { create_new: false, length_hint: Some(bytes.len() as u64) };
            let mut put = self.raw.put_metadata(path, from_bytes(bytes.clone()), options).await;
            for _ in 1..PUT_BACK_ATTEMPTS {
                if put.is_err() {
                    put = self.raw.put_metadata(path, from_bytes(bytes.clone()), options).await;
                }
            }
            if let Err(error) = put {
                return Err(Error::new(
                    error.kind(),
                    format!("{}; the drop stopped because: {refusal}", error.details()),
                )
                .with_lead(format_args!(
                    "Snapshot {snapshot} is now incomplete, because its info object was deleted to free space and \
                         could not be put back; take a new backup"
                )));
            }
        }
        // As in a commit, do not leave a snapshot visible whose objects another drop has begun to delete.
        if self.is_being_deleted(snapshot, owned, contents).await? {
            self.delete_infos(snapshot, owned).await?;
            return Err(Error::corrupt(format!("the drop tried to stop because: {refusal}")).with_lead(format_args!(
                "Snapshot {snapshot} is gone, because another deletion had already begun to free its space; take a new backup"
            )));
        }
        // Packs may also have been deleted before `contents` was listed.
        self.audit([snapshot].into()).await.context(|| format!("the drop stopped ({refusal})"))?;
        Err(refusal)
    }

    /// Whether an object or pack that the snapshot had in `contents` is announced for deletion or already gone.
    pub(super) async fn is_being_deleted(
        &self,
        snapshot: &SnapshotId,
        owned: &Owned<'_>,
        contents: &Garbage,
    ) -> Result<bool> {
        let deletions = self.pending_deletions().await?;
        let (packs, objects) = (self.packs_of(&contents.folders).await?, self.objects_of(snapshot).await?);
        let is_lost = |pack| contents.packs.contains_key(pack) && (deletions.covers(pack) || !packs.contains_key(pack));
        Ok(owned.objects.iter().filter(|found| !found.is_root()).any(|found| {
            !objects.contains(&found.object)
                || deletions.objects.contains(&self.layout.path_of(snapshot, &found.object))
                || found.evidence.packs.iter().any(is_lost)
        }))
    }

    pub(crate) async fn delete_infos(&self, snapshot: &SnapshotId, owned: &Owned<'_>) -> Result<()> {
        self.delete_all(self.target(snapshot, owned).infos).await
    }

    pub(super) async fn check_not_held(&self, id: &SnapshotId) -> Result<()> {
        if self.exists(&self.layout.hold(id)).await? { Err(held_error(id)) } else { Ok(()) }
    }

    async fn check_unprotected(&self, id: &SnapshotId, owned: &Owned<'_>, collector: &mut Collector<'_>) -> Result<()> {
        self.check_all_unprotected(&[&self.target(id, owned)], collector).await?.into_iter().collect()
    }

    pub(super) fn target(&self, id: &SnapshotId, owned: &Owned<'_>) -> Target {
        let infos = owned.infos().into_iter().map(|info| self.layout.path_of(id, info)).collect();
        Target { id: id.clone(), infos, jobs: owned.jobs.clone() }
    }

    /// For each target, an error if it is held, locked or leased.
    pub(super) async fn check_all_unprotected(
        &self,
        targets: &[&Target],
        collector: &mut Collector<'_>,
    ) -> Result<Vec<Result<()>>> {
        let held = self.held_among(targets.iter().map(|target| &target.id).collect()).await?;
        let infos = targets.iter().map(|target| target.infos.clone()).collect();
        let locks = self.locks_on(infos, &mut collector.clock).await?;
        let leases = collector.leases().await?;
        let check = |((target, is_held), lock): ((&&Target, bool), Option<String>)| match (&target.id, lock) {
            (id, _) if is_held => Err(held_error(id)),
            (id, Some(lock)) => {
                Err(Error::conflict(format!("snapshot {id} is {lock}. It can be dropped after the lock ends")))
            }
            (id, None) => check_not_leased(id, &target.jobs, &leases),
        };
        Ok(targets.iter().zip(held).zip(locks).map(check).collect())
    }
}

/// A snapshot that is about to be dropped.
pub(super) struct Target {
    pub(super) id: SnapshotId,
    /// The paths of its `__info_` objects.
    pub(super) infos: Vec<String>,
    jobs: BTreeSet<PackPrefix>,
}

/// Whether an info has stayed because of a lock. The check before sees only its current version, which has no lock if a
/// deposed leader's write arrived late.
pub(super) fn is_locked(deleted: &Result<()>) -> bool {
    deleted.as_ref().is_err_and(|error| error.reason() == Some(Reason::ObjectLocked))
}

fn held_error(id: &SnapshotId) -> Error {
    Error::conflict(format!(
        "snapshot {id} is on hold. Release it first with ALTER SNAPSHOT ... SET (\"hold\" = \"false\")"
    ))
}

/// Fails if `snapshot` has the same file names as another: its folder may be a link, and a drop would delete both.
fn check_not_alias(snapshot: &SnapshotId, scan: &Scan) -> Result<()> {
    let Some(own) = scan.snapshots.get(snapshot) else { return Ok(()) };
    let mut others = scan.snapshots.iter().filter(|(other, _)| *other != snapshot);
    let Some((other, _)) = others.find(|(_, objects)| objects.keys().eq(own.keys())) else { return Ok(()) };
    Err(Error::invalid(format!(
        "nothing was removed, because the folder of snapshot {snapshot} is a link to that of {other}, or a copy of it. Move \
         the link or the copy out of the repository"
    )))
}

fn check_not_leased(snapshot: &SnapshotId, jobs: &BTreeSet<PackPrefix>, leases: &[FoundLease]) -> Result<()> {
    for found in leases.iter().filter(|found| found.remaining_ms > 0) {
        let lease = found.content.as_ref().map_err(Error::clone).context(|| {
            format!("nothing was removed, because the references of lease '{}' cannot be read", found.path)
        })?;
        if uses(lease, snapshot, jobs) {
            return Err(Error::conflict(format!(
                "snapshot {snapshot} is in use by {}. Wait for the job or cancel it, or drop the attached database; \
                 if its cluster is gone, its lease expires in {} s",
                lease.holder,
                found.remaining_ms.div_ceil(1_000)
            )));
        }
    }
    Ok(())
}

/// Fails with `full` if the job of one of these expired leases could resume and use the snapshot. Nothing of the
/// snapshot could be freed then.
fn check_no_paused_job(
    snapshot: &SnapshotId,
    jobs: &BTreeSet<PackPrefix>,
    leases: &[FoundLease],
    full: Error,
) -> Result<()> {
    let may_use = |found: &&FoundLease| found.content.as_ref().map_or(true, |lease| uses(lease, snapshot, jobs));
    let Some(found) = leases.iter().find(may_use) else { return Ok(()) };
    let details =
        format!("if that job is certainly over, delete its expired lease '{}'; {}", found.path, full.details());
    Err(Error::no_space(details).with_lead(format_args!(
        "Snapshot {snapshot} was kept because the storage is full and a paused job may still use it; drop another \
         snapshot first"
    )))
}

fn uses(lease: &Lease, snapshot: &SnapshotId, jobs: &BTreeSet<PackPrefix>) -> bool {
    lease.reads.contains(snapshot) || lease.writes.as_ref().is_some_and(|new| jobs.contains(&new.pack_prefix))
}

/// A new `__drop_` marker and its content.
pub(super) fn marker_for(
    snapshot: &SnapshotId,
    owned: &Owned<'_>,
    nonce: PackPrefix,
) -> Result<(SnapshotObject, Vec<u8>)> {
    let needs_naming = |found: &&&Surveyed| {
        !found.is_root() && !found.evidence.packs.iter().any(|pack| owned.jobs.contains(&pack.prefix()))
    };
    let shared = owned.objects.iter().flat_map(|found| &found.evidence.shared);
    let marker = DropMarker {
        format: FORMAT_VERSION,
        label: snapshot.label().to_owned(),
        timestamp: snapshot.timestamp().to_owned(),
        pack_prefixes: owned.jobs.iter().map(PackPrefix::to_string).collect(),
        objects: owned.objects.iter().filter(needs_naming).map(|found| found.object.name()).collect(),
        nonce: Some(nonce),
        shared_prefixes: shared.take(MAX_MARKER_PREFIXES).copied().collect(),
    };
    let bytes = to_json_within(&marker, MAX_MARKER_BYTES, "the drop marker")?;
    let (timestamp, checksum) = (snapshot.timestamp().to_owned(), Checksum::of(&bytes));
    Ok((SnapshotObject { timestamp, kind: ObjectKind::Drop, checksum }, bytes))
}
