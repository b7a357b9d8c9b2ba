//! All tablets of this backend, in one or more data directories.
//!
//! Opening the store reads every meta. A tablet with an invalid meta is *bad*: it is reported and never served, and its
//! files stay until the leader drops it. If a tablet is in several directories, the newest copy is served, unless
//! another has rows that it lacks (see `copies`).
//!
//! Opening also cleans up after crashes: `*.tmp`, files that no meta lists, tablet directories without a meta
//! (interrupted creation; moved to the trash), loads without a manifest, and unfinished or complete clones (see
//! `replace`). Failed directories are handled in `disks`.

use crate::config::DataDir;
use crate::sync;
use crate::tablet::copies::{Choice, Copy, choose};
use crate::tablet::disk::{Disk, id_entries};
use crate::tablet::history;
use crate::tablet::layout::{BAD, META, REPLACED, meta_file, parse_id};
use crate::tablet::meta::{DataFile, TabletMeta};
use crate::tablet::staging::Staging;
use crate::tablet::start_progress::reported;
use crate::tablet::tablet::{Tablet, checksum_mismatch, hash_file};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;

#[derive(Debug)]
pub struct TabletStore {
    disks: Vec<Arc<Disk>>,
    pub(super) tablets: RwLock<HashMap<u64, Arc<Tablet>>>,
    pub(super) bad: RwLock<HashMap<u64, BadTablet>>,
    staging: Staging,
    publishing: Mutex<()>,
    changes: Notify,
    urgent_changes: Notify,
    /// Tablets with a new version since compaction last checked.
    grown: Mutex<BTreeSet<u64>>,
    growth: Notify,
    /// Jobs that own data on recovered data directories and have not been reported to the leader yet.
    pub(super) returned_jobs: Mutex<BTreeSet<u64>>,
    /// The highest recovery epoch that a leader has announced.
    pub(super) epoch: AtomicU64,
    /// Start time of the last disk probe that a failed task triggered. The lock is held during a probe.
    pub(crate) last_disk_probe: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

/// A tablet that is not served, because it is damaged, has diverged copies or is on a failed disk.
#[derive(Debug, Clone)]
pub struct BadTablet {
    pub path: PathBuf,
    pub reason: String,
}

impl TabletStore {
    /// Open directories without a capacity limit; see [`TabletStore::open_dirs`].
    pub fn open(roots: &[PathBuf]) -> Result<Arc<TabletStore>> {
        TabletStore::open_dirs(&roots.iter().map(|root| DataDir::from(root.as_path())).collect::<Vec<_>>())
    }

    /// Lock the directories and read them in parallel. Failed directories are skipped; it is an error if all fail.
    /// Blocking.
    pub fn open_dirs(dirs: &[DataDir]) -> Result<Arc<TabletStore>> {
        let disks = dirs.iter().map(|dir| Disk::open(dir).map(Arc::new)).collect::<Result<Vec<_>>>()?;
        let store = TabletStore {
            disks,
            tablets: RwLock::default(),
            bad: RwLock::default(),
            staging: Staging::default(),
            publishing: Mutex::default(),
            changes: Notify::new(),
            urgent_changes: Notify::new(),
            grown: Mutex::default(),
            growth: Notify::new(),
            returned_jobs: Mutex::default(),
            epoch: AtomicU64::new(0),
            last_disk_probe: Arc::default(),
        };
        if store.cluster_id()?.is_some() {
            for disk in store.usable_disks().filter(|disk| matches!(disk.cluster_id(), Ok(None))) {
                let path = disk.root().display();
                tracing::warn!(%path, "data directory is new and empty; check that its disk is mounted");
            }
        }
        let mut copies: HashMap<u64, Vec<Copy>> = HashMap::new();
        std::thread::scope(|scope| {
            let store = &store;
            let load = |disk| (disk, scope.spawn(move || store.load_disk(disk)));
            let loading: Vec<_> = store.usable_disks().map(load).collect();
            for (disk, loaded) in loading {
                match loaded.join().map_err(|_| Error::bug("a thread that read a data directory panicked"))? {
                    Ok(found) => {
                        found.into_iter().for_each(|copy| copies.entry(copy.meta.tablet_id).or_default().push(copy));
                    }
                    Err(error) => disk.set_fault(Some(format!("data directory {}: {error}", disk.root().display()))),
                }
            }
            Ok::<(), Error>(())
        })?;
        store.check_some_disk_works()?;
        copies.into_iter().for_each(|(id, copies)| store.register_best(id, copies));
        for disk in store.usable_disks() {
            store.measure_trash_at_start(disk);
        }
        Ok(Arc::new(store))
    }

    fn load_disk(&self, disk: &Arc<Disk>) -> Result<Vec<Copy>> {
        finish_clones(disk)?;
        // A process that was killed may have left unsynced renames, and a load syncs only what it writes itself.
        fsx::sync_filesystem(disk.root())?;
        let mut found = Vec::new();
        for id in reported(id_entries(&disk.layout().data())?, "tablets", disk.root()) {
            found.extend(self.load_tablet(disk, id)?);
        }
        self.staging.load(disk)?;
        Ok(found)
    }

    pub(super) fn load_tablet(&self, disk: &Arc<Disk>, id: u64) -> Result<Option<Copy>> {
        let dir = disk.layout().tablet(id);
        let meta = match TabletMeta::load(&meta_file(&dir)) {
            Ok(meta) if meta.tablet_id == id => meta,
            Ok(meta) => {
                self.set_bad(disk, id, format!("{} describes tablet {}", dir.display(), meta.tablet_id));
                return Ok(None);
            }
            Err(error) if error.kind() == coffer_stdx::ErrorKind::NotFound => {
                return self.move_to_trash(disk, id).map(|()| None);
            }
            Err(error) => {
                self.set_bad(disk, id, error.message().to_owned());
                return Ok(None);
            }
        };
        if let Some(reason) = still_bad(&dir, &meta) {
            self.set_bad(disk, id, reason);
            return Ok(None);
        }
        if let Err(error) = remove_leftovers(&dir, &meta) {
            self.set_bad(disk, id, error.message().to_owned());
            return Ok(None);
        }
        Ok(Some(Copy { disk: disk.clone(), meta }))
    }

    /// Serve the best copy of a tablet. An unreadable copy stays in place until the tablet is dropped.
    fn register_best(&self, id: u64, copies: Vec<Copy>) {
        match choose(copies) {
            None => {}
            Some(Choice::Differ(newest, reason)) => self.set_bad(&newest.disk, id, reason),
            Some(Choice::Serve(newest, older)) => {
                if let Some(bad) = self.take_bad(id) {
                    tracing::warn!(tablet = id, path = %bad.path.display(), "ignoring a bad copy of a tablet; \
                         another copy is served");
                }
                for copy in older {
                    if let Err(error) = self.move_to_trash(&copy.disk, id) {
                        tracing::warn!(%error, "an older copy stays until the next start");
                    }
                }
                self.register(Tablet::reopened(newest.disk, newest.meta));
            }
        }
    }

    pub fn disks(&self) -> &[Arc<Disk>] {
        &self.disks
    }

    /// The tablet with this id, if it is healthy.
    pub fn tablet(&self, id: u64) -> Option<Arc<Tablet>> {
        sync::read(&self.tablets).get(&id).cloned()
    }

    /// The healthy tablet with this id. Fails with `NotFound` if it is missing, or `Corrupt` if it is bad.
    pub fn find(&self, id: u64) -> Result<Arc<Tablet>> {
        if let Some(tablet) = self.tablet(id) {
            return Ok(tablet);
        }
        match sync::read(&self.bad).get(&id) {
            Some(bad) => Err(Error::corrupt(format!("tablet {id} is bad: {}", bad.reason))),
            None => Err(Error::not_found(format!("tablet {id} is not on this backend"))),
        }
    }

    /// All healthy tablets, in no order.
    pub fn tablets(&self) -> Vec<Arc<Tablet>> {
        sync::read(&self.tablets).values().cloned().collect()
    }

    pub fn bad_tablets(&self) -> Vec<(u64, BadTablet)> {
        sync::read(&self.bad).iter().map(|(id, bad)| (*id, bad.clone())).collect()
    }

    /// Number of healthy tablets.
    pub fn count(&self) -> usize {
        sync::read(&self.tablets).len()
    }

    /// Stop serving a corrupt tablet; its files are kept.
    pub fn mark_bad(&self, id: u64, reason: &str) {
        if let Some(tablet) = sync::write(&self.tablets).remove(&id) {
            self.set_bad(tablet.disk(), id, reason.to_owned());
            self.changed();
        }
    }

    /// Stop serving a tablet because `file` is corrupt. Does nothing if `file` is no longer one of its current files.
    pub(crate) fn mark_file_bad(&self, tablet: &Tablet, file: &str, reason: &str) {
        if tablet.has_file(file) {
            self.mark_bad(tablet.id(), reason);
            // Write the `bad` marker file, so that a restart need not rediscover the damage. Best effort.
            if let Err(error) = std::fs::write(tablet.dir().join(BAD), file) {
                tracing::warn!(tablet = tablet.id(), %error, "cannot record on disk that a tablet is corrupt");
            }
        }
    }

    /// Verify a file's checksum. A missing or corrupt file marks its tablet bad and is an error, unless the tablet was
    /// dropped or the file replaced in the meantime. Blocking.
    pub(crate) fn check_file(&self, tablet: &Arc<Tablet>, file: &DataFile) -> Result<()> {
        let same = |now: Arc<Tablet>| Arc::ptr_eq(&now, tablet) && now.has_file(&file.name);
        let current = || self.tablet(tablet.id()).is_some_and(same);
        match tablet.verify(file) {
            Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) && current() => {
                self.mark_file_bad(tablet, &file.name, error.message());
                Err(error)
            }
            // Other I/O errors are left to the disk probe.
            _ => Ok(()),
        }
    }

    /// Rewrite a tablet's meta file if it differs from the active meta. Returns whether it was rewritten. Blocking.
    pub(crate) fn repair_meta(&self, tablet: &Arc<Tablet>) -> Result<bool> {
        let path = meta_file(&tablet.dir());
        let fault = || match TabletMeta::load(&path) {
            Ok(found) if found == *tablet.meta() => None,
            Ok(found) => {
                Some(Error::conflict(format!("tablet meta {} is of version {}", path.display(), found.version)))
            }
            Err(error) => Some(error),
        };
        if fault().is_none() {
            return Ok(false);
        }
        // Check again under the publish lock: the meta may have been replaced since the first check.
        let _no_publish = sync::lock(self.publishing());
        let in_force = self.tablet(tablet.id()).is_some_and(|now| Arc::ptr_eq(&now, tablet));
        let Some(fault) = fault().filter(|_| in_force) else { return Ok(false) };
        let good = tablet.meta().encode()?;
        match fault.kind() {
            // On a full disk, overwrite in place; the damaged meta is unreadable anyway.
            ErrorKind::Corrupt => fsx::write_at_any_cost(&path, &good)?,
            _ => fsx::write_durably(&path, &good)?,
        }
        tracing::error!(tablet = tablet.id(), %fault, "rewriting tablet metadata that was damaged on disk");
        Ok(true)
    }

    fn set_bad(&self, disk: &Arc<Disk>, id: u64, reason: String) {
        tracing::error!(tablet = id, reason, "tablet is bad and not served");
        let bad = BadTablet { path: disk.layout().tablet(id), reason };
        sync::write(&self.bad).insert(id, bad);
    }

    pub(crate) fn take_bad(&self, id: u64) -> Option<BadTablet> {
        sync::write(&self.bad).remove(&id)
    }

    pub(crate) fn put_back_bad(&self, id: u64, bad: BadTablet) {
        sync::write(&self.bad).insert(id, bad);
    }

    pub(crate) fn put_back(&self, tablet: Arc<Tablet>) {
        sync::write(&self.tablets).insert(tablet.id(), tablet);
    }

    pub(crate) fn take(&self, id: u64) -> Option<Arc<Tablet>> {
        sync::write(&self.tablets).remove(&id)
    }

    pub(crate) fn register(&self, tablet: Tablet) {
        sync::write(&self.tablets).insert(tablet.id(), Arc::new(tablet));
    }

    pub(crate) fn staging(&self) -> &Staging {
        &self.staging
    }

    /// Discard the rows of loads that will not be published; unknown ids are ignored. Fails with `Unavailable` if a
    /// load is still being written. That load's stream ends soon, and the leader retries the discard.
    pub fn discard(&self, transactions: &[u64]) -> Result<()> {
        self.staging.discard(transactions)
    }

    /// The transaction ids of the loads that are written here but neither published nor discarded.
    pub fn staged_transactions(&self) -> Vec<u64> {
        self.staging.transactions()
    }

    pub(crate) fn publishing(&self) -> &Mutex<()> {
        &self.publishing
    }

    /// The cluster that the directories belong to; `None` while all are new. Directories of two clusters are refused.
    pub fn cluster_id(&self) -> Result<Option<String>> {
        let mut found: Option<(String, &Path)> = None;
        for disk in self.usable_disks() {
            let Some(id) = disk.cluster_id()? else { continue };
            match &found {
                Some((other, path)) if *other != id => {
                    return Err(Error::conflict(format!(
                        "data directory {} belongs to cluster {other}, {} to cluster {id}",
                        path.display(),
                        disk.root().display()
                    )));
                }
                _ => found = Some((id, disk.root())),
            }
        }
        Ok(found.map(|(id, _)| id))
    }

    /// Join a cluster permanently.
    pub fn join_cluster(&self, cluster_id: &str) -> Result<()> {
        if let Some(mine) = self.cluster_id()?.filter(|mine| mine != cluster_id) {
            return Err(Error::conflict(format!(
                "this backend belongs to cluster {mine}, not to {cluster_id}; check the address in ALTER SYSTEM ADD \
                 BACKEND. To move it, decommission it from its cluster first, then start it with empty data \
                 directories"
            )));
        }
        for disk in self.usable_disks() {
            if disk.cluster_id()?.is_none() {
                disk.set_cluster_id(cluster_id)?;
            }
        }
        Ok(())
    }

    /// The highest leader term seen here.
    pub fn leader_term(&self) -> Result<u64> {
        self.usable_disks().try_fold(0, |highest, disk| disk.leader_term().map(|term| term.max(highest)))
    }

    /// Persist a leader term on every usable disk. Succeeds if at least one write does.
    pub fn set_leader_term(&self, term: u64) -> Result<()> {
        let (kept, failed): (Vec<_>, Vec<_>) =
            self.usable_disks().map(|disk| disk.set_leader_term(term)).partition(Result::is_ok);
        match failed.into_iter().next() {
            Some(failed) if kept.is_empty() => failed,
            _ => Ok(()),
        }
    }

    /// The ids of the backup and restore jobs that have a directory on a usable disk.
    pub fn jobs(&self) -> Result<Vec<u64>> {
        let mut jobs = BTreeSet::new();
        for disk in self.usable_disks() {
            jobs.extend(disk.jobs()?);
        }
        Ok(jobs.into_iter().collect())
    }

    /// Activate restored tablets. Each directory must be on `disk` and hold a durable meta and its files. Tablets that
    /// are already active are skipped. After an error, the tablets moved so far are active.
    pub fn adopt(&self, disk: &Arc<Disk>, dirs: &[PathBuf]) -> Result<()> {
        let _no_publish = sync::lock(&self.publishing);
        let mut adopted = Vec::new();
        let moved = self.move_in(disk, dirs, &mut adopted);
        let synced = fsx::sync_filesystem(disk.root());
        for tablet in adopted {
            // The tablet may be marked bad because an earlier copy is on a failed disk.
            self.take_bad(tablet.id());
            self.register(tablet);
        }
        self.changed();
        // Returning a sync error is safe: the leader ignores the tablets until a retry, which syncs again, succeeds.
        synced.and(moved)
    }

    fn move_in(&self, disk: &Arc<Disk>, dirs: &[PathBuf], adopted: &mut Vec<Tablet>) -> Result<()> {
        for dir in dirs {
            let meta = match TabletMeta::load(&meta_file(dir)) {
                Ok(meta) => meta,
                Err(error) => match dir.file_name().and_then(parse_id) {
                    Some(id) if !dir.exists() && self.tablet(id).is_some() => continue,
                    _ => return Err(error),
                },
            };
            let here = self.tablet(meta.tablet_id);
            if let Some(here) = &here {
                here.check_owner(meta.table_id, meta.partition_id)?;
            } else {
                let target = disk.layout().tablet(meta.tablet_id);
                fsx::rename(dir, &target)?;
                adopted.push(Tablet::new(disk.clone(), meta));
            }
        }
        Ok(())
    }

    /// Signal a change that the leader must learn of at once, such as a damaged or removed tablet.
    pub(crate) fn changed(&self) {
        self.urgent_changes.notify_one();
        self.changed_routinely();
    }

    /// Signal a change whose report may wait: a merge, or new versions that the leader learns from the task's result.
    pub(crate) fn changed_routinely(&self) {
        self.changes.notify_one();
    }

    /// Tell compaction that these tablets have a new version.
    pub(crate) fn notify_new_versions(&self, tablets: impl IntoIterator<Item = u64>) {
        sync::lock(&self.grown).extend(tablets);
        self.growth.notify_one();
    }

    /// Take the ids of the tablets that got a new version since the last call, waiting until there is at least one.
    pub(crate) async fn wait_for_new_versions(&self) -> BTreeSet<u64> {
        loop {
            let grown = std::mem::take(&mut *sync::lock(&self.grown));
            if !grown.is_empty() {
                return grown;
            }
            self.growth.notified().await;
        }
    }

    /// Like [`TabletStore::wait_for_change`], without the routine ones.
    pub(crate) async fn wait_for_urgent_change(&self) {
        self.urgent_changes.notified().await;
    }

    /// Wait for the next tablet change. A change that occurs with no waiter wakes the next call.
    pub async fn wait_for_change(&self) {
        self.changes.notified().await;
    }
}

/// Clean up replica clones after a crash (see `replace`): activate a complete clone if its tablet is absent from
/// `data/`, and remove all other clones.
fn finish_clones(disk: &Disk) -> Result<()> {
    let folder = disk.layout().clones();
    for entry in std::fs::read_dir(&folder).context(|| format!("list {}", folder.display()))? {
        let path = entry.context(|| format!("list {}", folder.display()))?.path();
        let id = path.file_name().and_then(parse_id);
        match id.map(|id| disk.layout().tablet(id)) {
            Some(place) if !place.exists() && TabletMeta::load(&meta_file(&path)).is_ok() => {
                tracing::info!(path = %place.display(), "activated a completed replica clone");
                fsx::rename_durably(&path, &place)?;
            }
            _ => fsx::remove(&path)?,
        }
    }
    Ok(())
}

/// If a file that was marked corrupt before the restart is still corrupt, returns the reason.
fn still_bad(dir: &Path, meta: &TabletMeta) -> Option<String> {
    let name = std::fs::read_to_string(dir.join(BAD)).ok()?;
    let file = meta.files().find(|file| file.name == name)?;
    match hash_file(&dir.join(&name)) {
        Ok(found) if found == file.blake3 => None,
        Ok(_) => Some(checksum_mismatch(&name).message().to_owned()),
        Err(error) => Some(error.message().to_owned()),
    }
}

/// Remove the leftovers of an interrupted publish or compaction from a tablet's directory, and check that no file is
/// missing.
fn remove_leftovers(dir: &Path, meta: &TabletMeta) -> Result<()> {
    let mut missing: HashSet<&str> = meta.files().map(|file| file.name.as_str()).collect();
    let replaced = history::read(dir, meta);
    let files = replaced.iter().flat_map(|replaced| &replaced.rowset.files);
    let mut kept: HashSet<&str> = files.map(|file| file.name.as_str()).collect();
    kept.extend([META, REPLACED]);
    for entry in std::fs::read_dir(dir).context(|| format!("list {}", dir.display()))? {
        let entry = entry.context(|| format!("list {}", dir.display()))?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if !missing.remove(name.as_ref()) && !kept.contains(name.as_ref()) {
            fsx::remove(&entry.path())?;
        }
    }
    match missing.into_iter().next() {
        Some(name) => Err(Error::corrupt(format!("file {} is missing", dir.join(name).display()))),
        None => Ok(()),
    }
}
