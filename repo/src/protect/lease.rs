//! Leases tell other clusters what a running backup or restore needs.
//!
//! A job writes its lease and then checks that the snapshots it reads still exist. A drop deletes the `__info_` object
//! and then reads the leases, so at least one sees the other. Leases only keep jobs from failing: committed snapshots
//! are protected by [`crate::protect::intent`], which does not depend on time.

use crate::FORMAT_VERSION;
use crate::delays::{MAX_WRITE_MS, UNREADABLE_LEASE_MS};
use crate::format::info::parse_json;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::side;
use crate::format::stray::is_opaque;
use crate::read::health::Wanted;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::Entry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Substrings that identify the names of job leases.
const NAME_SUBSTRINGS: [&str; 2] = ["backup-", "restore-"];

/// The content of `leases/<name>`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Describes the job in messages.
    pub holder: String,
    /// The lease expires this long after its last write, by the store's clock.
    pub duration_ms: u64,
    /// The snapshot that a backup is creating.
    pub writes: Option<NewSnapshot>,
    /// The bases of a backup, or the source of a restore.
    pub reads: Vec<SnapshotId>,
}

/// How the `holder` of an attachment's lease starts, in every release.
const ATTACHMENT: &str = "attached database '";
/// The same for a global backup.
pub(crate) const GLOBAL_BACKUP: &str = "global backup of cluster ";

impl Lease {
    /// The lease of a snapshot that is attached as a database. Unlike a restore, that reads nothing from the archive.
    pub fn of_attachment(database: &str, cluster_id: &str, snapshot: SnapshotId, duration_ms: u64) -> Lease {
        Lease {
            holder: format!("{ATTACHMENT}{database}' of cluster {cluster_id}"),
            duration_ms,
            writes: None,
            reads: vec![snapshot],
        }
    }

    pub(crate) fn is_of_attachment(&self) -> bool {
        self.holder.starts_with(ATTACHMENT)
    }
}

/// Identifies the objects that a running backup writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSnapshot {
    /// The snapshot's id, which locates its manifest parts and `__meta_` object.
    pub snapshot: SnapshotId,
    /// The prefix of its packs.
    pub pack_prefix: PackPrefix,
}

#[derive(Serialize, Deserialize)]
struct StoredLease<T> {
    format: u32,
    #[serde(flatten)]
    lease: T,
    #[serde(flatten)]
    copying: Copying,
}

/// What a copy's lease in its target adds. That lease `reads` the snapshots that the copy writes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Copying {
    /// The prefixes under which the copy writes and reuses packs.
    #[serde(rename = "copies", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) prefixes: BTreeSet<PackPrefix>,
    /// The snapshots that have not had their info in the target yet. If that of any other is missing, it was lost.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unpublished: BTreeSet<SnapshotId>,
}

#[derive(Debug, Clone)]
pub(crate) struct FoundLease {
    pub(crate) path: String,
    pub(crate) content: Result<Lease>,
    pub(crate) copying: Copying,
    /// The time left on the lease; zero once it has expired.
    pub(crate) remaining_ms: u64,
    /// When it was last written, by the store's clock.
    written_ms: u64,
    /// The snapshots that it calls unfinished, but whose info a verification has seen since.
    verified: BTreeSet<SnapshotId>,
    /// Whether the job is known to be over. If its lease has merely expired, it may be paused.
    pub(crate) has_ended: bool,
}

impl FoundLease {
    /// The snapshots that a backup or a copy is, or was, creating, so that they may have no info yet.
    pub(crate) fn written(&self) -> impl Iterator<Item = &SnapshotId> {
        let of_backup = self.content.iter().flat_map(|lease| &lease.writes).map(|new| &new.snapshot);
        of_backup.chain(&self.copying.unpublished).filter(|id| !self.verified.contains(id))
    }

    /// The jobs whose packs a backup or a copy is, or was, writing.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = PackPrefix> {
        let of_backup = self.content.iter().flat_map(|lease| &lease.writes).map(|new| new.pack_prefix);
        of_backup.chain(self.copying.prefixes.iter().copied())
    }

    /// The snapshots of a copy or a global backup whose meta may still be on its way, for example from a frozen leader. Other
    /// backups have a leader that cleans up again.
    pub(crate) fn awaited(&self, now_ms: u64) -> impl Iterator<Item = &SnapshotId> {
        let global = self.content.iter().filter(|lease| lease.holder.starts_with(GLOBAL_BACKUP));
        let is_recent = now_ms.saturating_sub(self.written_ms) < MAX_WRITE_MS;
        let of_backup = global.flat_map(|lease| &lease.writes).map(|new| &new.snapshot);
        of_backup.chain(&self.copying.unpublished).filter(move |_| is_recent)
    }

    pub(crate) fn never_expiring(&self) -> FoundLease {
        FoundLease { remaining_ms: u64::MAX, ..self.clone() }
    }

    pub(crate) fn writes(&self, id: &SnapshotId) -> bool {
        self.written().any(|written| written == id)
    }
}

/// The state of the cluster that runs a drop or prune, used to decide which leases have expired.
#[derive(Debug, Clone, Default)]
pub struct Remover {
    /// The cluster's clock. Used for lease expiry only in a dry run, because reading the store's clock takes a write.
    pub now_ms: u64,
    /// The lease names of the cluster's own ended jobs, which count as expired.
    pub ended_leases: BTreeSet<String>,
}

impl Repository {
    /// Takes or renews a lease. `name` is unique to the job.
    pub async fn put_lease(&self, name: &str, lease: &Lease) -> Result<()> {
        self.put_copy_lease(name, lease, Copying::default()).await
    }

    pub(crate) async fn put_copy_lease(&self, name: &str, lease: &Lease, copying: Copying) -> Result<()> {
        let bytes = side::LEASE.encode(&StoredLease { format: FORMAT_VERSION, lease, copying }, "the lease")?;
        self.put_small(&self.layout.lease(name), bytes).await
    }

    /// Releases a lease. Idempotent.
    pub async fn release_lease(&self, name: &str) -> Result<()> {
        self.delete(self.layout.lease(name), false).await?;
        // In an empty mount point the deletion succeeds, and the lease comes back with the mount.
        if self.may_be_mount_point() { self.check_there().await } else { Ok(()) }
    }

    /// For a job that has written its info and cannot delete its lease: replaces the lease with an expired, empty one. Otherwise
    /// the lease would explain a later loss of the info, and a prune would delete the snapshot as the job's leftovers.
    ///
    /// The job must not report success while this fails. The error is transient, so that a job waits for the operator.
    pub async fn void_lease(&self, name: &str) -> Result<()> {
        let Err(refusal) = unless_transient(self.put_lease(name, &Lease::default()).await)? else { return Ok(()) };
        let path = self.layout.lease(name);
        // Storage that refuses all leases never got this one.
        if !unless_transient(self.exists(&path).await)?.unwrap_or(false) {
            return Ok(());
        }
        Err(Error::unavailable(format!(
            "cannot end the lease '{path}' of a stored snapshot, because the storage refuses to delete or replace it: \
             {refusal}. Allow that, or delete the lease"
        )))
    }

    /// Releases the lease of a job that has written its info, or else [voids](Repository::void_lease) it.
    pub async fn release_or_void_lease(&self, name: &str) -> Result<()> {
        let Err(error) = self.release_lease(name).await else { return Ok(()) };
        tracing::warn!(name, %error, "cannot delete the lease of a finished job; a prune removes it");
        self.void_lease(name).await
    }

    /// The snapshots and prefixes in a copy's lease, if that exists.
    pub(crate) async fn copy_lease(&self, name: &str) -> Result<Option<(Vec<SnapshotId>, Copying)>> {
        let path = self.layout.lease(name);
        let Some(bytes) = self.read_side(side::LEASE, &path).await? else {
            return self.check_there().await.map(|()| None);
        };
        let stored: StoredLease<Lease> = parse_json(&bytes?, &path, FORMAT_VERSION)?;
        Ok(Some((stored.lease.reads, stored.copying)))
    }

    /// Whether a job has left its lease behind, so that a prune has something to delete.
    pub async fn has_expired_lease(&self) -> Result<bool> {
        Ok(self.leases(&Remover::default(), &mut None).await?.iter().any(|lease| lease.remaining_ms == 0))
    }

    /// Reads all leases. `clock` caches the store's time, which is fetched only if there is a lease to check.
    pub(crate) async fn leases(&self, remover: &Remover, clock: &mut Option<u64>) -> Result<Vec<FoundLease>> {
        let mut found = Vec::new();
        for entry in self.small_entries(&self.layout.leases()).await? {
            let path = entry.path().to_owned();
            let name = self.layout.below_root(&path).to_lowercase();
            let may_be_lease = is_opaque(&entry) || NAME_SUBSTRINGS.iter().any(|mark| name.contains(mark));
            let object = match entry {
                Entry::Object(object) => object,
                Entry::Unreadable { reason, .. } if may_be_lease => {
                    // The lease's age is unknown, so it never expires.
                    found.push(FoundLease {
                        path,
                        content: Err(Error::invalid(reason)),
                        copying: Copying::default(),
                        remaining_ms: u64::MAX,
                        written_ms: u64::MAX,
                        verified: BTreeSet::new(),
                        has_ended: false,
                    });
                    continue;
                }
                _ => continue,
            };
            let read = match object.bytes <= side::LEASE.max_bytes {
                true => self.read_side(side::LEASE, &path).await?,
                false => Some(Err(Error::corrupt(format!("a lease cannot have {} bytes", object.bytes)))),
            };
            let Some(bytes) = read else { continue };
            let stored = bytes.and_then(|bytes| parse_json::<StoredLease<Lease>>(&bytes, &path, FORMAT_VERSION));
            let copying = stored.as_ref().map(|stored| stored.copying.clone()).unwrap_or_default();
            let content = stored.map(|stored| stored.lease);
            if !may_be_lease && content.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corrupt) {
                continue;
            }
            let duration_ms = content.as_ref().map_or(UNREADABLE_LEASE_MS, |lease| lease.duration_ms);
            let ended = path.rsplit('/').next().is_some_and(|name| remover.ended_leases.contains(name));
            let has_ended = ended || duration_ms == 0;
            let remaining_ms = match has_ended {
                true => 0,
                false => object.modified_ms.saturating_add(duration_ms).saturating_sub(self.store_time(clock).await?),
            };
            let (written_ms, verified) = (object.modified_ms, BTreeSet::new());
            found.push(FoundLease { path, content, copying, remaining_ms, written_ms, verified, has_ended });
        }
        Ok(found)
    }

    /// Stops `leases` from explaining why the snapshots `ids` have no info, where a verification has read that info since. A job that
    /// is killed just after writing its info leaves such a lease.
    pub(crate) async fn discount_verified(
        &self,
        leases: &mut [FoundLease],
        mut ids: BTreeSet<SnapshotId>,
    ) -> Result<()> {
        ids.retain(|id| leases.iter().any(|found| found.writes(id)));
        if ids.is_empty() {
            return Ok(());
        }
        let health = unless_transient(self.recorded_health(Wanted::Only(&ids)).await)?.unwrap_or_default();
        for found in leases {
            // An older entry is that of an earlier copy of the snapshot, which was dropped.
            let seen = health.snapshots.iter().filter(|(_, known)| known.checked_ms > found.written_ms);
            found.verified = seen.map(|(id, _)| id.clone()).collect();
        }
        Ok(())
    }

    /// A time that the store's clock has reached, for deciding what has expired. On full storage it is the newest
    /// modification time of a lease or pack.
    pub(crate) async fn store_time(&self, cache: &mut Option<u64>) -> Result<u64> {
        if let Some(now_ms) = *cache {
            return Ok(now_ms);
        }
        let now_ms = match self.probe_clock().await {
            Err(error) if error.kind() == ErrorKind::NoSpace => {
                let (leases, packs) = (self.list_small(&self.layout.leases()).await?, self.all_packs().await?);
                let times = leases.iter().map(|lease| lease.modified_ms);
                times.chain(packs.values().map(|pack| pack.modified_ms)).max().unwrap_or(0)
            }
            probed => probed?,
        };
        Ok(*cache.insert(now_ms))
    }

    /// The store's current time, read from the modification time of a probe object. The probe is written as an expired
    /// lease, so that PRUNE removes it if a crash leaves it behind.
    pub(crate) async fn probe_clock(&self) -> Result<u64> {
        let name = format!("clock-{}", PackPrefix::random());
        self.put_lease(&name, &Lease::default()).await?;
        let now_ms = match self.store.stat(&self.layout.lease(&name)).await {
            // A concurrent PRUNE removed the probe. At time zero nothing has expired, which is always safe.
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            found => found?.modified_ms,
        };
        self.delete(self.layout.lease(&name), false).await?;
        Ok(now_ms)
    }
}
