//! Publishes a load: staged rows become part of their tablets, and each tablet advances by exactly one version.
//!
//! Per disk: link the staged files into the tablets (or copy them from another disk), write the new metas under
//! temporary names, sync, rename the metas and sync again. Only then is the new version readable and acknowledged. The
//! staged files stay until then, so a crash leaves each tablet at the old or the new version, and repeating the publish
//! completes it. Links that no meta lists are removed when the store opens.

use crate::limits::REPORT_TABLETS;
use crate::sync;
use crate::tablet::disk::Disk;
use crate::tablet::layout::meta_file;
use crate::tablet::meta::{DataFile, FIRST_VERSION, Rowset, TabletMeta};
use crate::tablet::staging::StagedTablet;
use crate::tablet::store::TabletStore;
use crate::tablet::tablet::Tablet;
use crate::throttle::UserWork;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use coffer_table::{Predicate, Schema};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug, Clone)]
pub struct Publish {
    pub transaction_id: u64,
    pub table_id: u64,
    /// The table's schema. New tablets start with it, and existing ones adopt it if it is newer.
    pub schema: Schema,
    /// Set for a DELETE or an overwrite: rows of earlier versions that match this predicate are removed.
    pub delete: Option<Predicate>,
    /// This backend's tablets in the partitions that the load changes.
    pub tablets: Vec<PublishTablet>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishTablet {
    pub tablet_id: u64,
    pub partition_id: u64,
    /// The version that the load creates.
    pub version: u64,
    /// Whether the load wrote rows for this tablet. If so, a replica that lacks them must reject the version.
    pub rows_expected: bool,
}

/// The compaction boundaries and lineages that the leader sends with a publish, by partition id.
#[derive(Debug, Default)]
pub(crate) struct Histories {
    /// See [`TabletMeta::boundaries`].
    pub(crate) boundaries: BTreeMap<u64, Vec<u64>>,
    /// See [`TabletMeta::lineage`].
    pub(crate) lineages: BTreeMap<u64, Vec<(u64, u64)>>,
    /// For an overwrite, by tablet id.
    pub(crate) recycled: BTreeMap<u64, RecycledCopy>,
}

/// The new tablet that keeps an overwritten version for the recycle bin.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RecycledCopy {
    pub(crate) tablet_id: u64,
    pub(crate) partition_id: u64,
}

/// A tablet whose new meta is ready to be written.
struct TabletUpdate {
    tablet_id: u64,
    tablet: Option<Arc<Tablet>>,
    meta: TabletMeta,
    /// The rowsets that an overwrite replaces. They stay readable for a while, as after a compaction.
    replaced: Vec<Rowset>,
}

enum Planned {
    /// Nothing to do: the tablet already has the version.
    Done,
    Step(Arc<Disk>, Box<TabletUpdate>),
}

impl TabletStore {
    /// Publish a load. Returns the tablets that failed; all others are durable at their new version.
    pub fn publish(&self, publish: &Publish) -> Vec<(u64, Error)> {
        self.publish_with(publish, &Histories::default())
    }

    /// Like [`TabletStore::publish`], but sets the tablets' compaction boundaries and lineages from `histories`.
    pub(crate) fn publish_with(&self, publish: &Publish, histories: &Histories) -> Vec<(u64, Error)> {
        let Histories { boundaries, lineages, recycled } = histories;
        let _serving = UserWork::begin();
        let _one_at_a_time = sync::lock(self.publishing());
        let mut failures = Vec::new();
        let mut done = Vec::new();
        let mut disks: BTreeMap<PathBuf, (Arc<Disk>, Vec<TabletUpdate>)> = BTreeMap::new();
        let mut uncopied = self.make_recycled_copies(publish, recycled);
        for tablet in &publish.tablets {
            match uncopied.remove(&tablet.tablet_id).map_or_else(|| self.plan(publish, tablet), Err) {
                Ok(Planned::Done) => done.push(tablet.tablet_id),
                Ok(Planned::Step(disk, mut step)) => {
                    let of_backups = boundaries.get(&tablet.partition_id).filter(|versions| !versions.is_empty());
                    step.meta.boundaries = of_backups.cloned().unwrap_or_else(|| restore_boundaries(&step.meta));
                    step.meta.lineage = lineages.get(&tablet.partition_id).cloned().unwrap_or_default();
                    disks.entry(disk.root().to_owned()).or_insert_with(|| (disk, Vec::new())).1.push(*step);
                }
                Err(error) => failures.push((tablet.tablet_id, error)),
            }
        }
        for (disk, steps) in disks.into_values() {
            let ids: Vec<u64> = steps.iter().map(|step| step.tablet_id).collect();
            match self.publish_on(&disk, steps) {
                Ok(()) => done.extend(ids),
                Err(error) => failures.extend(ids.into_iter().map(|id| (id, error.clone()))),
            }
        }
        self.notify_new_versions(done.iter().copied());
        self.staging().forget(publish.transaction_id, done);
        let is_all_in_result = failures.is_empty() && publish.tablets.len() + recycled.len() <= REPORT_TABLETS;
        if is_all_in_result {
            self.changed_routinely()
        } else {
            self.changed()
        }
        failures
    }

    /// Makes the copies durable. Returns the tablets that must not be overwritten, because theirs failed.
    fn make_recycled_copies(&self, publish: &Publish, recycled: &BTreeMap<u64, RecycledCopy>) -> BTreeMap<u64, Error> {
        let mut failures = BTreeMap::new();
        for disk in self.disks().iter().filter(|_| !recycled.is_empty()) {
            let (mut sources, mut copies) = (Vec::new(), Vec::new());
            for wanted in &publish.tablets {
                let is_missing = |copy: &&RecycledCopy| {
                    self.find(copy.tablet_id).is_err_and(|error| error.kind() == coffer_stdx::ErrorKind::NotFound)
                };
                let source = self.tablet(wanted.tablet_id).filter(|tablet| Arc::ptr_eq(tablet.disk(), disk));
                let Some((source, copy)) = source.zip(recycled.get(&wanted.tablet_id).filter(is_missing)) else {
                    continue;
                };
                // A replica that is behind fails in `plan`. One that was cloned after the overwrite may lack the version.
                let Ok((meta, _pin)) = source.pinned(wanted.version - 1, |_| true) else { continue };
                match link_copy(&source, meta, *copy) {
                    Ok(update) => {
                        sources.push(source.id());
                        copies.push(update);
                    }
                    // A lost file must not block the overwrite, which makes the tablet whole again.
                    Err(error) if error.kind() == coffer_stdx::ErrorKind::NotFound => {
                        tracing::error!(tablet = source.id(), %error, "cannot keep the overwritten rows");
                    }
                    Err(error) => drop(failures.insert(source.id(), error)),
                }
            }
            if let Err(error) = self.publish_on(disk, copies) {
                failures.extend(sources.into_iter().map(|id| (id, error.clone())));
            }
        }
        failures
    }

    fn plan(&self, publish: &Publish, wanted: &PublishTablet) -> Result<Planned> {
        let staged = self.staging().tablet(publish.transaction_id, wanted.tablet_id);
        let (tablet, meta) = match self.find(wanted.tablet_id) {
            Ok(tablet) => {
                tablet.check_owner(publish.table_id, wanted.partition_id)?;
                (Some(tablet.clone()), (*tablet.meta()).clone())
            }
            Err(error) if error.kind() == coffer_stdx::ErrorKind::NotFound => {
                if wanted.version != FIRST_VERSION + 1 {
                    return Err(error).context(|| format!("publish version {}", wanted.version));
                }
                let schema = publish.schema.clone();
                (None, TabletMeta::empty(wanted.tablet_id, publish.table_id, wanted.partition_id, schema))
            }
            Err(error) => return Err(error),
        };
        if meta.version >= wanted.version {
            return Ok(Planned::Done);
        }
        if meta.version + 1 != wanted.version {
            return Err(Error::conflict(format!(
                "tablet {} is at version {}, cannot publish {}",
                wanted.tablet_id, meta.version, wanted.version
            )));
        }
        if wanted.rows_expected && staged.is_none() {
            return Err(self.staging().missing(publish.transaction_id, wanted.tablet_id));
        }
        let disk = match (&tablet, &staged) {
            (Some(tablet), _) => tablet.disk().clone(),
            (None, Some(staged)) => staged.disk.clone(),
            // A version without rows needs no space, so a full disk is acceptable.
            (None, None) => self.disk_for(wanted.tablet_id, 0).or_else(|_| self.disk_with_most_free_space())?,
        };
        let files = staged.map(|staged| link_staged_files(&disk, publish.transaction_id, wanted.tablet_id, staged));
        let files = files.transpose()?.unwrap_or_default();
        disk.add_data_bytes(files.iter().map(|file| file.bytes).sum());
        let replaced = if publish.delete == Some(Predicate::ALL) { meta.rowsets.clone() } else { Vec::new() };
        let mut meta = match &publish.delete {
            Some(predicate) => meta.replacing(predicate.clone(), files),
            None => meta.next(files),
        };
        if let Some(tablet) = tablet.as_ref().filter(|_| !replaced.is_empty()) {
            tablet.forget_deletes(&mut meta, &replaced);
            tablet.begin_replacing(&replaced)?;
        }
        // Adopt the load's schema if it is newer, because the new rows must be merged under that schema.
        if publish.schema.past.changes > meta.schema.past.changes {
            meta.schema = publish.schema.clone();
        }
        Ok(Planned::Step(disk, Box::new(TabletUpdate { tablet_id: wanted.tablet_id, tablet, meta, replaced })))
    }

    fn publish_on(&self, disk: &Arc<Disk>, steps: Vec<TabletUpdate>) -> Result<()> {
        let (mut batch, mut linked_into) = (fsx::Batch::new(), Vec::new());
        for step in &steps {
            let dir = disk.layout().tablet(step.tablet_id);
            if step.tablet.is_none() {
                std::fs::create_dir_all(&dir).context(|| format!("create {}", dir.display()))?;
            }
            batch.write(&meta_file(&dir), &step.meta.encode()?)?;
            linked_into.push(dir);
        }
        linked_into.extend(steps.iter().any(|step| step.tablet.is_none()).then(|| disk.layout().data()));
        batch.commit_with(disk.root(), &linked_into)?;
        for step in steps {
            match step.tablet {
                Some(tablet) => tablet.finish_replacing(step.replaced, step.meta),
                None => self.register(Tablet::new(disk.clone(), step.meta)),
            }
        }
        Ok(())
    }
}

/// Hard-links the files of `meta` into the copy's directory. The copy is a new tablet, so it has no lineage.
fn link_copy(source: &Tablet, meta: TabletMeta, copy: RecycledCopy) -> Result<TabletUpdate> {
    let dir = source.disk().layout().tablet(copy.tablet_id);
    std::fs::create_dir_all(&dir).context(|| format!("create {}", dir.display()))?;
    meta.files().try_for_each(|file| fsx::link(&source.file_path(&file.name), &dir.join(&file.name)))?;
    let TabletMeta { table_id, schema, version, rowsets, deletes, .. } = meta;
    let meta = TabletMeta {
        version,
        rowsets,
        deletes,
        ..TabletMeta::empty(copy.tablet_id, table_id, copy.partition_id, schema)
    };
    Ok(TabletUpdate { tablet_id: copy.tablet_id, tablet: None, meta, replaced: Vec::new() })
}

/// The compaction boundaries of a restored tablet until its first backup. One is at the restored version, so that
/// restoring that snapshot again downloads nothing. Compaction never crosses the last two boundaries, so the
/// current version is listed twice; UNIQUE and AGGREGATE tables may then still merge across the restored version.
fn restore_boundaries(meta: &TabletMeta) -> Vec<u64> {
    let restored =
        meta.provenance.as_ref().map(|provenance| provenance.version).filter(|version| *version > FIRST_VERSION);
    restored.map(|version| vec![version, meta.version, meta.version]).unwrap_or_default()
}

/// Put the staged files into the tablet's directory: hard links on the same disk, otherwise synced copies.
/// Two concurrent first loads may have staged a tablet on different disks.
fn link_staged_files(disk: &Arc<Disk>, transaction: u64, tablet: u64, staged: StagedTablet) -> Result<Vec<DataFile>> {
    let (from, to) = (staged.disk.layout().staged_tablet(transaction, tablet), disk.layout().tablet(tablet));
    std::fs::create_dir_all(&to).context(|| format!("create {}", to.display()))?;
    let same = Arc::ptr_eq(disk, &staged.disk);
    for file in &staged.files {
        let (from, to) = (from.join(&file.name), to.join(&file.name));
        if same {
            fsx::link(&from, &to)?;
        } else {
            copy(&from, &to, file.bytes)?;
        }
    }
    Ok(staged.files)
}

/// Copy a file and check that it has `bytes` bytes. Overwriting an earlier attempt's file is safe: no meta lists it.
fn copy(from: &Path, to: &Path, bytes: u64) -> Result<()> {
    let copied = std::fs::copy(from, to).and_then(|copied| std::fs::File::open(to)?.sync_all().map(|()| copied));
    let copied = copied.context(|| format!("copy {} to {}", from.display(), to.display()))?;
    if copied == bytes {
        return Ok(());
    }
    Err(Error::corrupt(format!("file {} has {copied} bytes, but {bytes} were written", from.display())))
}
