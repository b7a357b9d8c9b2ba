//! What interrupted backups have uploaded, and which of it the next backup may reuse.
//!
//! An interrupted job's lease stays, and protects its packs and manifest parts like those of a running job. The next
//! backup checks the packs as it checks a base's, and its commit checks them again.

use crate::format::layout::{PackId, PackPrefix, SnapshotId};
use crate::format::manifest::TabletRecord;
use crate::format::pack::pack_bytes;
use crate::format::part_summary::Usage;
use crate::protect::lease::Lease;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use crate::write::references::References;
use crate::write::spool::{RecordSpool, Spooled};
use coffer_stdx::Result;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;

/// The newest record of each tablet that interrupted backups have uploaded in whole or in part.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Uploads {
    /// The jobs whose leases are in force, each with the time of its newest pack as [`Repository::keep_uploads`] gave it. No
    /// other job's packs are offered, and none that was written later.
    jobs: BTreeMap<PackPrefix, u64>,
    spool: RecordSpool,
    records: HashMap<u64, Spooled>,
    references: References,
    /// The size of each pack that may be reused. Empty until [`Repository::check_uploads`].
    usable: BTreeMap<PackId, u64>,
}

impl Uploads {
    /// Prepares to collect the uploads of `jobs`. Records that exceed a few MiB go to a temporary file in `dir`.
    pub fn new(jobs: BTreeMap<PackPrefix, u64>, dir: PathBuf) -> Uploads {
        Uploads { jobs, spool: RecordSpool::new(dir), ..Uploads::default() }
    }

    /// Adds a record, unless its tablet has one. So add the newest job's first.
    pub async fn add(&mut self, record: &TabletRecord) -> Result<()> {
        if !self.records.contains_key(&record.tablet_id) {
            let spooled = self.keep(record).await?;
            self.records.insert(record.tablet_id, spooled);
        }
        Ok(())
    }

    async fn keep(&mut self, record: &TabletRecord) -> Result<Spooled> {
        for file in record.files() {
            if let Some(pack) = file.pack_id().ok().filter(|pack| self.jobs.contains_key(&pack.prefix())) {
                let end = file.offset.saturating_add(file.length);
                self.references.add(pack, Usage { bytes: file.length, is_metadata: false, end });
            }
        }
        self.spool.append(record).await
    }

    /// Whether there is no pack to reuse.
    pub fn is_empty(&self) -> bool {
        self.usable.is_empty()
    }

    /// The records of those `tablets` that have a file to reuse. Their other files have no pack. Blocking.
    pub fn records(&self, tablets: impl IntoIterator<Item = u64>) -> Result<Vec<TabletRecord>> {
        let mut records = Vec::new();
        for spooled in tablets.into_iter().filter_map(|tablet| self.records.get(&tablet)) {
            let mut record = self.spool.read(*spooled)?;
            for file in record.rowsets.iter_mut().flat_map(|rowset| &mut rowset.files) {
                if !file.pack_id().is_ok_and(|pack| self.usable.contains_key(&pack)) {
                    (file.pack, file.offset) = Default::default();
                }
            }
            if record.files().any(|file| !file.pack.is_empty()) {
                records.push(record);
            }
        }
        Ok(records)
    }

    /// Keeps only the packs that consist entirely of `current` files, given as their number and bytes by pack. A snapshot
    /// keeps a whole pack alive, so any other file would bring its erased rows into a full backup.
    pub fn keep_whole_packs(&mut self, current: &BTreeMap<PackId, (u64, u64)>) {
        self.usable.retain(|pack, size| {
            current.get(pack).is_some_and(|(files, bytes)| pack_bytes(*files as usize, *bytes) == *size)
        });
    }
}

impl Repository {
    /// Adds the records of an interrupted backup's manifest part, unless that is missing or damaged.
    pub async fn read_uploads(&self, uploads: &mut Uploads, snapshot: &SnapshotId, part: &str) -> Result<()> {
        let Some(mut reader) = or_skip(self.manifest(snapshot, part).await)? else { return Ok(()) };
        // A part can be trusted only after it has been read to its end.
        let mut found = Vec::new();
        loop {
            match or_skip(reader.next().await)? {
                None => return Ok(()),
                Some(None) => break,
                Some(Some(record)) if uploads.records.contains_key(&record.tablet_id) => {}
                Some(Some(record)) => found.push((record.tablet_id, uploads.keep(&record).await?)),
            }
        }
        uploads.records.extend(found);
        Ok(())
    }

    /// Finds the packs of `uploads` that may be reused: not missing, truncated, overwritten, damaged, about to be deleted, or in too weak an
    /// Object Lock mode.
    pub async fn check_uploads(&self, uploads: &mut Uploads) -> Result<()> {
        let (known, referenced) = (self.unusable_objects().await?, &uploads.references);
        let stored = self.packs_of(&referenced.jobs()).await?;
        let unusable = referenced.unusable(&known, &stored);
        let is_unchanged =
            |pack: &PackId| stored.get(pack).map(|stat| stat.modified_ms) <= uploads.jobs.get(&pack.prefix()).copied();
        let whole = Vec::from_iter(
            referenced.packs.keys().copied().filter(|pack| !unusable.contains(pack) && is_unchanged(pack)),
        );
        let weak = self.weakly_locked(whole.clone(), &stored).await?;
        let sized = whole.into_iter().filter_map(|pack| Some((pack, stored.get(&pack)?.bytes)));
        uploads.usable = sized.filter(|(pack, _)| !weak.contains(pack)).collect();
        Ok(())
    }

    /// Rewrites a lease, and returns true, if it still exists. Once it is gone, a prune on full storage may be deleting what
    /// it protected without announcing that.
    pub async fn prolong_lease(&self, name: &str, lease: &Lease) -> Result<bool> {
        if !self.exists(&self.layout.lease(name)).await? {
            // An unmounted file system has no lease either.
            return self.check_there().await.map(|()| false);
        }
        self.put_lease(name, lease).await.map(|()| true)
    }
}

/// Losing a manifest part only makes the upload larger, so only a transient error is returned.
fn or_skip<T>(read: Result<T>) -> Result<Option<T>> {
    let warn = |error: &_| tracing::warn!(%error, "cannot reuse a manifest part of an interrupted backup");
    Ok(unless_transient(read)?.inspect_err(warn).ok())
}
