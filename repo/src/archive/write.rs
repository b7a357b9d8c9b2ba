//! Appends a record to the archive. Its packs are written first, so a crash leaves at most unused packs.

use super::segment::unless_outage;
use crate::format::layout::PackId;
use crate::format::record::{Change, Link, Record};
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{PutOptions, from_bytes};
use futures::FutureExt;
use std::collections::BTreeSet;

impl Repository {
    /// Stores `record`, and returns what the archive then has under its number: an earlier attempt may have stored the
    /// first few of the same changes. `Conflict` if it has anything else, so that the timeline cannot continue.
    pub async fn append_record(&self, record: Record) -> Result<(Record, Link)> {
        let (path, (bytes, link)) = (self.layout.record(record.segment.id, record.number), record.encode()?);
        if self.may_be_mount_point() {
            // A backend whose mount is missing or different has written its pack elsewhere.
            let stat = |pack: PackId| async move { self.store.stat(&self.layout.pack(&pack)).await }.boxed();
            concurrently(packs(&record)?, stat).await?;
        }
        self.mark_renames(&record).await?;
        let options = PutOptions { create_new: true, length_hint: Some(bytes.len() as u64) };
        let (stored, link) = match self.put(&path, from_bytes(bytes), options, || None).await {
            Ok(()) => (record, link),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => self.earlier_attempt(&record, &path).await?,
            Err(error) if error.kind() == ErrorKind::Conflict => return Err(Error::unavailable(error.message())),
            Err(error) => return Err(error),
        };
        self.remember_head(&stored);
        self.lock_record(&path, packs(&stored)?).await?;
        self.mark_if_first(&stored).await?;
        Ok((stored, link))
    }

    /// Call this before the record is written.
    pub(crate) async fn mark_renames(&self, record: &Record) -> Result<()> {
        if record.changes.iter().all(|change| change.database.is_none()) {
            return Ok(());
        }
        self.put_small(&self.layout.rename_marker(record.segment.id, record.number), b"renamed\n".to_vec()).await
    }

    async fn earlier_attempt(&self, record: &Record, path: &str) -> Result<(Record, Link)> {
        let (found, link) = match unless_outage(self.read_record(record.segment.id, record.number).await)? {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::conflict(error.message())),
            read => read?,
        };
        let key = |change: &Change| (change.at_ms, change.label.clone(), change.versions.clone());
        let same_start = record.changes.iter().take(found.changes.len()).map(key).eq(found.changes.iter().map(key));
        if same_start && found.previous == record.previous {
            return Ok((found, link));
        }
        Err(Error::conflict(format!(
            "'{path}' has changes that this cluster did not make: a copy of it uses the repository, or its disks were rolled back"
        )))
    }
}

fn packs(record: &Record) -> Result<Vec<PackId>> {
    let ids = record.tablets.iter().flat_map(|tablet| tablet.files()).map(|file| file.pack_id());
    Ok(ids.collect::<Result<BTreeSet<_>>>()?.into_iter().collect())
}
