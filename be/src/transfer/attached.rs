//! Opens a tablet of an attached snapshot for a scan. A file is downloaded only when the scan reaches it.

use crate::cluster::Cluster;
use crate::config::Config;
use crate::scan::service::AttachedTablets;
use crate::tablet::{DataFile, TabletMeta};
use crate::transfer::cache::Cache;
use crate::transfer::open_known;
use crate::transfer::restored_meta::TargetMeta;
use coffer_proto::v1;
use coffer_repo::{FileRecord, Repository, SnapshotId, TabletRecord};
use coffer_rowset::Origin;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::TryStreamExt;
use prost::Message;
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use tokio::runtime::Handle;

#[derive(Debug, Clone)]
pub(crate) struct Attached {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) config: Arc<Config>,
    pub(crate) cache: Arc<Cache>,
}

#[tonic::async_trait]
impl AttachedTablets for Attached {
    async fn open(&self, ticket: &v1::ScanTicket) -> Result<(TabletMeta, Arc<dyn Origin>)> {
        let [tablet] = ticket.tablets[..] else {
            return Err(Error::invalid("a scan of an attached snapshot reads one tablet"));
        };
        let locate = || async {
            let (database_id, table_id, backend_id) =
                (ticket.attached_database, ticket.table_id, self.cluster.leader()?.backend_id);
            self.cluster
                .locate_attached(v1::AttachedTablet { database_id, table_id, tablet: Some(tablet), backend_id })
                .await
        };
        let work = Policy::CALL.run(locate).await?;
        let target = work.tablets.first().ok_or_else(|| Error::bug("the leader located no tablet"))?;
        let repository = open_known(&self.config, work.storage.as_ref(), &work.repository).await?;
        let snapshot = SnapshotId::new(&work.label, &work.timestamp)?;
        let record = match target.record.is_empty() {
            true => read_record(&repository, &snapshot, &work.manifests, tablet.tablet_id).await?,
            false => TabletRecord::decode(target.record.clone()).map_err(|error| Error::bug(error.to_string()))?,
        };
        let files = record.files().map(|file| (file.name.clone(), file.clone())).collect();
        let origin = Remote { repository, snapshot, files, cache: Arc::clone(&self.cache), runtime: Handle::current() };
        Ok((TargetMeta::from_record(target, &record)?.meta, Arc::new(origin)))
    }
}

async fn read_record(
    repository: &Repository,
    snapshot: &SnapshotId,
    parts: &[String],
    tablet: u64,
) -> Result<TabletRecord> {
    let mut found = None;
    for name in parts {
        // The part is verified only at its end.
        let mut reader = repository.manifest(snapshot, name).await?;
        while let Some(record) = reader.next().await? {
            found = found.or(Some(record).filter(|record| record.tablet_id == tablet));
        }
    }
    found.ok_or_else(|| Error::corrupt(format!("no manifest of snapshot {snapshot} has tablet {tablet}")))
}

#[derive(Debug)]
struct Remote {
    repository: Repository,
    snapshot: SnapshotId,
    files: HashMap<String, FileRecord>,
    cache: Arc<Cache>,
    runtime: Handle,
}

impl Remote {
    async fn download(&self, blob: &FileRecord, out: &mut dyn Write) -> Result<()> {
        let mut body =
            self.repository.read_pack(&blob.pack_id()?, blob.offset..blob.offset.saturating_add(blob.length)).await?;
        while let Some(chunk) = body.try_next().await? {
            out.write_all(&chunk)?;
        }
        Ok(())
    }
}

impl Origin for Remote {
    fn open(&self, file: &DataFile) -> Result<File> {
        let blob = self.files.get(&file.name).ok_or_else(|| Error::bug("a file of an attached tablet has no blob"))?;
        self.cache.open(file, |out| coffer_stdx::blocking::block_on(&self.runtime, self.download(blob, out)))
    }

    fn failed(&self, _: &DataFile, error: Error) -> Error {
        let is_damage = matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound);
        let advice = if is_damage { "run VERIFY SNAPSHOT" } else { "see SHOW REPOSITORIES and SHOW BACKENDS" };
        Error::new(error.kind(), format!("cannot read the attached snapshot {}: {error}; {advice}", self.snapshot))
    }
}
