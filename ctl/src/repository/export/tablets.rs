//! The manifest records of the tablets to export. Each manifest part is read once, and its records are spooled to a
//! scratch file, so memory holds only their offsets.

use coffer_repo::{PartitionMeta, Repository, SnapshotId, SnapshotInfo, TableMeta, TabletRecord};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use prost::Message;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::Write;
use std::path::Path;

/// The version of a partition that was never loaded. Its tablets are in no manifest.
const EMPTY_VERSION: u64 = 1;

#[derive(Debug, Clone, Copy)]
struct Entry {
    offset: u64,
    length: usize,
    /// Size of the tablet's files.
    bytes: u64,
}

#[derive(Debug)]
pub(super) struct Tablets {
    spool: File,
    spooled_bytes: u64,
    entries: HashMap<u64, Entry>,
    /// The error of the first unreadable manifest part.
    damage: Option<Error>,
}

/// The tablets of a table that a manifest must list.
pub(super) fn of(table: &TableMeta) -> impl Iterator<Item = (&PartitionMeta, u64)> {
    let loaded = table.partitions.iter().filter(|partition| partition.visible_version > EMPTY_VERSION);
    loaded.flat_map(|partition| partition.tablets.iter().map(move |tablet| (partition, *tablet)))
}

impl Tablets {
    /// Read all manifest parts. A damaged part is not an error here: it affects only the tables with tablets in it.
    pub(super) async fn read(
        repository: &Repository,
        info: &SnapshotInfo,
        tables: &[&TableMeta],
        scratch: &Path,
    ) -> Result<Tablets> {
        let wanted: HashSet<u64> = tables.iter().flat_map(|table| of(table)).map(|(_, tablet)| tablet).collect();
        let spool = tempfile::tempfile_in(scratch).context(|| format!("create a file in {}", scratch.display()))?;
        let mut tablets = Tablets { spool, spooled_bytes: 0, entries: HashMap::new(), damage: None };
        let id = info.id()?;
        for part in &info.manifests {
            let Err(error) = tablets.read_part(repository, &id, &part.name, &wanted).await else { continue };
            // `NotSupported` is damage too: the snapshot's format is supported, so a newer one in a part is corrupt.
            if !matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound | ErrorKind::NotSupported) {
                return Err(error);
            }
            tablets.damage.get_or_insert(error);
        }
        Ok(tablets)
    }

    async fn read_part(
        &mut self,
        repository: &Repository,
        id: &SnapshotId,
        name: &str,
        wanted: &HashSet<u64>,
    ) -> Result<()> {
        let mut reader = repository.manifest(id, name).await?;
        let mut found = HashMap::new();
        while let Some(record) = reader.next().await? {
            if wanted.contains(&record.tablet_id) {
                let encoded = record.encode_to_vec();
                self.spool.write_all(&encoded).context(|| "write manifest records to the output directory")?;
                let entry = Entry { offset: self.spooled_bytes, length: encoded.len(), bytes: record.bytes() };
                found.insert(record.tablet_id, entry);
                self.spooled_bytes += encoded.len() as u64;
            }
        }
        // Accept the records only now that the part's hash has been verified.
        self.entries.extend(found);
        Ok(())
    }

    /// The size of a table's files, counting only the tablets that intact manifest parts list.
    pub(super) fn bytes(&self, table: &TableMeta) -> u64 {
        let entries = of(table).filter_map(|(_, tablet)| self.entries.get(&tablet));
        entries.fold(0, |sum, entry| sum.saturating_add(entry.bytes))
    }

    /// A tablet's record. Fails with `Corrupt` unless an intact part lists it consistently with the snapshot's
    /// metadata.
    pub(super) fn record(&self, table: &TableMeta, partition: &PartitionMeta, tablet: u64) -> Result<TabletRecord> {
        let Some(entry) = self.entries.get(&tablet) else {
            let cause = self.damage.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
            return Err(Error::corrupt(format!("no intact manifest lists it{cause}")));
        };
        let bytes = fsx::read_at(&self.spool, entry.offset, entry.length).context(|| "read the scratch file")?;
        let record = TabletRecord::decode(bytes.as_slice());
        let record = record.map_err(|error| Error::bug(format!("read the scratch file: {error}")))?;
        if (record.table_id, record.partition_id, record.version) != (table.id, partition.id, partition.visible_version)
        {
            return Err(Error::corrupt("its manifest and the meta disagree about its table, partition or version"));
        }
        Ok(record)
    }
}
