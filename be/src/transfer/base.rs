//! Holds the base snapshots' manifest records for the tablets of one incremental upload task.
//!
//! A manifest part can be trusted only after it has been read to its end, so the records are spooled to an unnamed
//! temporary file.

use crate::tablet::TabletStore;
use coffer_proto::v1;
use coffer_repo::reuse::{self, Rules};
use coffer_repo::{PackId, RecordSpool, Repository, SnapshotId, Spooled, TabletRecord};
use coffer_stdx::{Error, ErrorKind, Result};
use prost::Message;
use std::collections::HashMap;
use std::sync::Arc;

struct Entry {
    place: Spooled,
    files: u64,
    same_lineage: bool,
}

pub(super) struct Bases {
    rules: Rules,
    spool: RecordSpool,
    by_tablet: HashMap<u64, Entry>,
}

impl Bases {
    /// Reads the base manifest parts that `reuse` lists. `None` for a full backup, which has no `reuse`.
    pub(super) async fn read(
        store: &TabletStore,
        repository: &Repository,
        reuse: Option<&v1::Reuse>,
    ) -> Result<Option<Arc<Bases>>> {
        let Some(reuse) = reuse else { return Ok(None) };
        let packs = |ids: &[bytes::Bytes]| ids.iter().map(|id| PackId::from_slice(id)).collect::<Result<_>>();
        let rules =
            Rules { unusable: packs(&reuse.unusable_packs)?, sparse: packs(&reuse.sparse_packs)?, round: reuse.round };
        let spool = RecordSpool::new(store.disk_with_most_free_space()?.root().to_owned());
        let mut bases = Bases { rules, spool, by_tablet: HashMap::new() };
        for part in &reuse.parts {
            bases.read_part(repository, part).await?;
        }
        Ok(Some(Arc::new(bases)))
    }

    async fn read_part(&mut self, repository: &Repository, part: &v1::BasePart) -> Result<()> {
        let mut wanted: HashMap<u64, Vec<u64>> = HashMap::new();
        for tablet in &part.tablets {
            if tablet.record.is_empty() {
                wanted.entry(tablet.base_tablet_id).or_default().push(tablet.tablet_id);
                continue;
            }
            let invalid = |error| Error::bug(format!("the base record of tablet {}: {error}", tablet.tablet_id));
            let entry = self.keep(&TabletRecord::decode(tablet.record.clone()).map_err(invalid)?, part).await?;
            self.by_tablet.insert(tablet.tablet_id, entry);
        }
        if wanted.is_empty() {
            return Ok(());
        }
        let mut reader =
            match repository.manifest(&SnapshotId::new(&part.label, &part.timestamp)?, &part.manifest).await {
                Ok(reader) => reader,
                Err(error) => return skip_if_damaged(error),
            };
        let mut found = Vec::new();
        loop {
            let record = match reader.next().await {
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(error) => return skip_if_damaged(error),
            };
            for tablet in wanted.remove(&record.tablet_id).unwrap_or_default() {
                found.push((tablet, self.keep(&record, part).await?));
            }
        }
        self.by_tablet.extend(found);
        Ok(())
    }

    async fn keep(&mut self, record: &TabletRecord, part: &v1::BasePart) -> Result<Entry> {
        let place = self.spool.append(record).await?;
        Ok(Entry { place, files: record.files().count() as u64, same_lineage: part.same_lineage })
    }

    pub(super) fn files(&self, tablet: u64) -> u64 {
        self.by_tablet.get(&tablet).map_or(0, |entry| entry.files)
    }

    /// Point the files of `local` at the base's blobs where possible; see [`reuse::plan`]. Blocking.
    pub(super) fn apply(&self, local: TabletRecord) -> Result<TabletRecord> {
        let Some(entry) = self.by_tablet.get(&local.tablet_id) else { return Ok(local) };
        Ok(reuse::plan(local, self.spool.read(entry.place)?, entry.same_lineage, &self.rules))
    }
}

/// Ignore a missing or corrupt base manifest: losing it only makes the upload larger, and must not fail the backup.
fn skip_if_damaged(error: Error) -> Result<()> {
    if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt) {
        return Err(error);
    }
    tracing::warn!(%error, "cannot reuse a manifest part of the base; its tablets are uploaded in full");
    Ok(())
}
