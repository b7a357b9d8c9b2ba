//! Global snapshots, which hold a cluster's accounts and definitions instead of tables.
//!
//! They are ordinary snapshots without a database or packs, so listing, holds, drops and verification need no special case.

use crate::GLOBAL_SNAPSHOT_VERSION;
use crate::delays::GLOBAL_LEASE_MS;
use crate::format::checksum::Checksum;
use crate::format::info::{Content, MetaRef, Origin, SnapshotInfo, Totals, parse_json, to_json_within};
use crate::format::layout::{ObjectKind, PackPrefix, SnapshotId, SnapshotObject, checksum_in};
use crate::format::meta::{MAX_META_BYTES, SnapshotMeta};
use crate::protect::lease::{GLOBAL_BACKUP, Lease, NewSnapshot};
use crate::repository::Repository;
use coffer_stdx::{Error, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A global snapshot to write.
#[derive(Debug, Clone)]
pub struct NewGlobalSnapshot {
    /// Label and timestamp.
    pub id: SnapshotId,
    /// The backup time, in milliseconds since 1970 UTC.
    pub backup_time_ms: u64,
    /// The id of the cluster that the snapshot describes.
    pub cluster_id: String,
    /// How the snapshot was requested.
    pub origin: Origin,
}

#[derive(Serialize, Deserialize)]
struct GlobalMeta<T> {
    #[serde(flatten)]
    meta: SnapshotMeta,
    global: T,
}

impl SnapshotInfo {
    /// Whether this is a global snapshot, which holds accounts and definitions instead of a database.
    pub fn is_global(&self) -> bool {
        self.database.is_empty()
    }
}

impl Repository {
    /// Writes and commits a global snapshot. A crash leaves an incomplete one, which PRUNE removes once its lease has expired.
    pub async fn write_global(&self, new: NewGlobalSnapshot, content: &(impl Serialize + Sync)) -> Result<()> {
        let (id, job) = (new.id, PackPrefix::random());
        let (format, pack_prefix) = (GLOBAL_SNAPSHOT_VERSION, job.to_string());
        let meta = SnapshotMeta { format, tables: Vec::new(), views: Vec::new(), pack_prefix: pack_prefix.clone() };
        let stored = GlobalMeta { meta, global: content };
        let bytes = to_json_within(&stored, MAX_META_BYTES, "the global snapshot")?;
        let object = SnapshotObject {
            timestamp: id.timestamp().to_owned(),
            kind: ObjectKind::Meta,
            checksum: Checksum::of(&bytes),
        };
        let info = SnapshotInfo {
            format,
            label: id.label().to_owned(),
            timestamp: id.timestamp().to_owned(),
            backup_time_ms: new.backup_time_ms,
            database: String::new(),
            database_id: 0,
            cluster_id: new.cluster_id,
            content: Content::MetadataOnly,
            tables: Vec::new(),
            views: Vec::new(),
            meta: MetaRef { name: object.name(), bytes: bytes.len() as u64 },
            manifests: Vec::new(),
            totals: Totals::default(),
            pack_prefix,
            shared_prefixes: None,
        };
        let (name, writes) = (format!("backup-{job}"), Some(NewSnapshot { snapshot: id.clone(), pack_prefix: job }));
        let holder = format!("{GLOBAL_BACKUP}{}", info.cluster_id);
        self.put_lease(&name, &Lease { holder, duration_ms: GLOBAL_LEASE_MS, writes, reads: Vec::new() }).await?;
        let written = async {
            self.put_small(&self.layout.path_of(&id, &object), bytes).await?;
            self.commit(info, new.origin, &[]).await
        };
        let Err(error) = written.await else { return self.release_or_void_lease(&name).await };
        if self.delete_leftovers(&id, &job, &stored.meta).await.is_err() || error.kind().is_transient() {
            // Keep the lease: it shows PRUNE and VERIFY that the leftovers belong to a failed job. A write that got no
            // answer may also arrive after the cleanup.
            return Err(error);
        }
        if let Err(error) = self.release_lease(&name).await {
            tracing::warn!(%error, "cannot release the lease of a global backup; it will expire");
        }
        Err(error)
    }

    /// The content of a global snapshot.
    pub async fn read_global<T: DeserializeOwned>(&self, info: &SnapshotInfo) -> Result<T> {
        if !info.is_global() {
            return Err(Error::invalid(format!(
                "snapshot '{}' is a backup of database '{}', not a global snapshot: use RESTORE SNAPSHOT",
                info.label, info.database
            )));
        }
        let object = checksum_in(&info.meta.name, "the meta of a snapshot")?;
        let (path, bytes) = self.read_object(info.id()?.label(), &object, MAX_META_BYTES).await?;
        Ok(parse_json::<GlobalMeta<T>>(&bytes, &path, GLOBAL_SNAPSHOT_VERSION)?.global)
    }
}
