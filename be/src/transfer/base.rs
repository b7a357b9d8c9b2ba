//! Holds the base snapshots' manifest records for the tablets of one incremental upload task.
//!
//! A manifest part can be trusted only after it has been read to its end, so the records are spooled to an unnamed
//! temporary file.

use crate::tablet::TabletStore;
use crate::transfer::blocking;
use coffer_proto::v1;
use coffer_repo::reuse::{self, Rules};
use coffer_repo::{PackId, Repository, SnapshotId, TabletRecord};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use prost::Message;
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

/// Records are buffered in memory up to this many bytes, then spilled to the temporary file.
const BUFFER_BYTES: usize = 4 << 20;

struct Entry {
    offset: u64,
    length: usize,
    files: u64,
    same_lineage: bool,
}

/// Encoded records: the first `spilled` bytes are in `file`, the rest in `buffer`.
#[derive(Default)]
struct Spool {
    dir: PathBuf,
    file: Option<File>,
    spilled: u64,
    buffer: Vec<u8>,
}

impl Spool {
    /// Append a record and return its offset.
    async fn append(&mut self, record: &[u8]) -> Result<u64> {
        if self.buffer.len() >= BUFFER_BYTES {
            let (file, dir, full) = (self.file.take(), self.dir.clone(), std::mem::take(&mut self.buffer));
            self.spilled += full.len() as u64;
            let spill = move || {
                let mut file = file.map_or_else(|| tempfile::tempfile_in(dir), Ok)?;
                file.write_all(&full)?;
                Ok(file)
            };
            let file = blocking("base manifest", spill).await;
            self.file = Some(file.context(|| format!("write a temporary file in {}", self.dir.display()))?);
        }
        let offset = self.spilled + self.buffer.len() as u64;
        self.buffer.extend_from_slice(record);
        Ok(offset)
    }

    fn read(&self, entry: &Entry) -> Result<TabletRecord> {
        let decoded = match self.file.as_ref().filter(|_| entry.offset < self.spilled) {
            Some(file) => TabletRecord::decode(&fsx::read_at(file, entry.offset, entry.length)?[..]),
            None => TabletRecord::decode(&self.buffer[(entry.offset - self.spilled) as usize..][..entry.length]),
        };
        decoded.map_err(|error| Error::unavailable(format!("read the local copy of a base manifest: {error}")))
    }
}

pub(super) struct Bases {
    rules: Rules,
    spool: Spool,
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
        let spool = Spool { dir: store.disk_with_most_free_space()?.root().to_owned(), ..Spool::default() };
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
        let (encoded, files) = (record.encode_to_vec(), record.files().count() as u64);
        let offset = self.spool.append(&encoded).await?;
        Ok(Entry { offset, length: encoded.len(), files, same_lineage: part.same_lineage })
    }

    pub(super) fn files(&self, tablet: u64) -> u64 {
        self.by_tablet.get(&tablet).map_or(0, |entry| entry.files)
    }

    /// Point the files of `local` at the base's blobs where possible; see [`reuse::plan`]. Blocking.
    pub(super) fn apply(&self, local: TabletRecord) -> Result<TabletRecord> {
        let Some(entry) = self.by_tablet.get(&local.tablet_id) else { return Ok(local) };
        Ok(reuse::plan(local, self.spool.read(entry)?, entry.same_lineage, &self.rules))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn records_read_back_from_the_file_and_the_buffer() {
        let dir = tempfile::tempdir().unwrap();
        let mut spool = Spool { dir: dir.path().to_owned(), ..Spool::default() };
        let mut written = Vec::new();
        for tablet_id in 0..10 {
            let deletes = vec![coffer_repo::DeleteRecord { version: 3, predicate: "x".repeat(BUFFER_BYTES / 3) }];
            let record = TabletRecord { tablet_id, deletes, ..TabletRecord::default() };
            let offset = spool.append(&record.encode_to_vec()).await.unwrap();
            written.push((Entry { offset, length: record.encoded_len(), files: 0, same_lineage: true }, record));
        }
        assert!(spool.spilled > 2 * BUFFER_BYTES as u64 && !spool.buffer.is_empty());
        assert!(written.iter().all(|(entry, record)| spool.read(entry).unwrap() == *record));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
