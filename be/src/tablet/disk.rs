//! One data directory. It is locked by one process at a time and belongs to one cluster permanently.
//!
//! The lock is a `flock`, which the kernel releases however the process ends. `cluster_id` is written before the first
//! tablet, so a directory without it holds no data.
//!
//! A directory that cannot be read or written has a *fault*, and is used for neither reads nor writes, whether it fails
//! at startup or later. The other directories keep serving (see `disks`). A full disk is not a fault.

use crate::config::DataDir;
use crate::limits::DISK_RESERVE_BYTES;
use crate::sync;
use crate::tablet::kept::KeptTablets;
use crate::tablet::layout::{DirLayout, parse_id};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::time::Instant;

/// 1/`RESERVE_DIVISOR` of a disk is kept free, up to `DISK_RESERVE_BYTES`.
const RESERVE_DIVISOR: u64 = 20;

#[derive(Debug)]
pub struct Disk {
    layout: DirLayout,
    capacity: Option<u64>,
    state: Mutex<State>,
    data_bytes: AtomicU64,
    trash_bytes: AtomicU64,
    promised_bytes: AtomicU64,
    pub(super) kept: KeptTablets,
    /// Serializes probes of the directory, which all use the same file.
    probe_lock: Mutex<()>,
}

/// A guard for space that a restore is about to use; see [`Disk::reserve_space`].
#[derive(Debug)]
pub(crate) struct SpaceReservation {
    disk: Arc<Disk>,
    bytes: u64,
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        self.disk.promised_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[derive(Debug)]
struct State {
    /// `None` until the directory has been locked.
    claim: Option<Claim>,
    /// Why the directory is unusable, if it is.
    fault: Option<String>,
}

#[derive(Debug)]
struct Claim {
    lock: File,
    clock: TrashClock,
}

/// The clock that ages trash entries: total milliseconds for which the directory has been open. A restart loses at most
/// one sweep interval. Unlike wall-clock time it never jumps, so a wrong date cannot empty the trash.
#[derive(Debug)]
struct TrashClock {
    before_ms: u64,
    opened: Instant,
}

impl Disk {
    /// Lock a directory, creating it and its subdirectories if needed. Fails with `Conflict` if it is already locked;
    /// any other error is recorded as the disk's fault.
    pub(crate) fn open(dir: &DataDir) -> Result<Disk> {
        let layout = DirLayout::new(&dir.path);
        let (claim, fault) = match claim(&layout) {
            Ok(claim) => (Some(claim), None),
            Err(error) if error.kind() == ErrorKind::Conflict => return Err(error),
            Err(error) => (None, Some(error.message().to_owned())),
        };
        Ok(Disk {
            layout,
            capacity: dir.capacity_bytes,
            state: Mutex::new(State { claim, fault }),
            data_bytes: AtomicU64::new(0),
            trash_bytes: AtomicU64::new(0),
            promised_bytes: AtomicU64::new(0),
            kept: KeptTablets::default(),
            probe_lock: Mutex::default(),
        })
    }

    pub fn layout(&self) -> &DirLayout {
        &self.layout
    }

    pub fn root(&self) -> &Path {
        self.layout.root()
    }

    pub fn usable(&self) -> bool {
        sync::lock(&self.state).fault.is_none()
    }

    /// Why the directory is unusable; `None` if it is usable.
    pub fn fault(&self) -> Option<String> {
        sync::lock(&self.state).fault.clone()
    }

    pub(crate) fn set_fault(&self, fault: Option<String>) {
        sync::lock(&self.state).fault = fault;
    }

    /// Total and available bytes, limited by the configured capacity; (0, 0) if the directory has a fault.
    pub fn space(&self) -> (u64, u64) {
        self.space_after_freeing(0)
    }

    /// Like [`Disk::space`], but the downloads of interrupted restores count as available.
    pub(crate) fn space_without_kept(&self) -> (u64, u64) {
        self.space_after_freeing(self.kept.bytes())
    }

    /// [`Disk::space`] as it would be without `freed` bytes of the kept downloads.
    fn space_after_freeing(&self, freed: u64) -> (u64, u64) {
        if !self.usable() {
            return (0, 0);
        }
        let (total, available) = fsx::space(self.root()).unwrap_or_default();
        let available = available.saturating_add(freed);
        let Some(capacity) = self.capacity else { return (total, available) };
        let used = self.data_bytes() + self.trash_bytes() + self.kept.bytes().saturating_sub(freed);
        (total.min(capacity), available.min(capacity.saturating_sub(used)))
    }

    /// Bytes available for new rows. A reserve is kept for work that frees space: compaction, version changes and
    /// drops. The downloads of interrupted restores count as free.
    pub fn room(&self) -> u64 {
        let (total, available) = self.space_without_kept();
        available.saturating_sub(reserve(total))
    }

    pub(super) fn room_beside_kept(&self) -> u64 {
        let (total, available) = self.space();
        available.saturating_sub(reserve(total))
    }

    /// Frees some space beyond the reserve, for writers that do not know their size.
    pub(super) fn make_headroom(&self) {
        if self.kept.bytes() > 0 {
            self.make_room(reserve(self.space().0).max(1));
        }
    }

    /// Like [`Disk::room`], but also counts `history_bytes` against a configured capacity.
    pub(crate) fn room_beside(&self, history_bytes: u64) -> u64 {
        let used = self.data_bytes() + self.trash_bytes() + history_bytes;
        self.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(used)).min(self.room())
    }

    pub(crate) fn check_room(&self) -> Result<()> {
        self.make_headroom();
        if !self.usable() || self.room() > 0 {
            return Ok(());
        }
        Err(Error::no_space(format!(
            "{}: add a disk, or check SHOW DATA and SHOW CATALOG RECYCLE BIN for data that is no longer needed",
            self.describe_free_space()
        )))
    }

    /// Describe the free space, for error messages.
    pub(crate) fn describe_free_space(&self) -> String {
        let (total, available) = self.space();
        let (path, mib) = (self.root().display(), |bytes: u64| bytes >> 20);
        format!(
            "no space for new rows in data directory {path}: {} of {} MiB are free, and {} are reserved",
            mib(available),
            mib(total),
            mib(reserve(total))
        )
    }

    /// The ids of the backup and restore jobs that have a directory on this disk.
    pub(crate) fn jobs(&self) -> Result<Vec<u64>> {
        let mut jobs = id_entries(&self.layout.snapshots())?;
        jobs.extend(id_entries(&self.layout.restores())?);
        Ok(jobs)
    }

    /// Record that a restore is about to write `bytes` here, until the guard drops. Only a hint for disk selection.
    pub(crate) fn reserve_space(self: &Arc<Disk>, bytes: u64) -> SpaceReservation {
        self.promised_bytes.fetch_add(bytes, Ordering::Relaxed);
        SpaceReservation { disk: Arc::clone(self), bytes }
    }

    pub(crate) fn promised_bytes(&self) -> u64 {
        self.promised_bytes.load(Ordering::Relaxed)
    }

    /// Total bytes of the tablets on this disk, as of the last report to the leader.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes.load(Ordering::Relaxed)
    }

    /// Counts new files against the capacity until the next tablet report measures all.
    pub(crate) fn add_data_bytes(&self, bytes: u64) {
        self.data_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_data_bytes(&self, bytes: u64) {
        self.data_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Total bytes in this disk's trash, as of the last measurement.
    pub fn trash_bytes(&self) -> u64 {
        self.trash_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_trash_bytes(&self, bytes: u64) {
        self.trash_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The current time of this disk's [`TrashClock`], in milliseconds; 0 if the directory was never locked.
    pub(crate) fn trash_now(&self) -> u64 {
        let state = sync::lock(&self.state);
        let now = |clock: &TrashClock| clock.before_ms + clock.opened.elapsed().as_millis() as u64;
        state.claim.as_ref().map_or(0, |claim| now(&claim.clock))
    }

    /// Persist the trash clock, so that it resumes from here after a restart.
    pub(crate) fn save_trash_clock(&self) -> Result<()> {
        fsx::write_durably(&self.layout.trash_clock(), self.trash_now().to_string().as_bytes())
    }

    /// Probe whether the directory is writable and readable, locking it first if that failed earlier. Blocking.
    pub(crate) fn probe(&self) -> Result<()> {
        let _alone = sync::lock(&self.probe_lock);
        let place_of = |claim: &Claim| claim.lock.metadata().map(|held| (held.dev(), held.ino()));
        let held = sync::lock(&self.state).claim.as_ref().map(place_of);
        let Some(held) = held else {
            let claim = claim(&self.layout)?;
            sync::lock(&self.state).claim = Some(claim);
            return Ok(());
        };
        let place = || format!("data directory {}", self.root().display());
        let lock = fs::metadata(self.layout.lock()).and_then(|named| Ok((named.dev(), named.ino()) == held?));
        match lock {
            Ok(true) => {}
            Err(error) if !is_disk_failure(&error) => return Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error).context(place),
            Ok(false) | Err(_) => {
                return Err(Error::unavailable(format!(
                    "{} is no longer the directory that was opened at startup: was its disk unmounted?",
                    place()
                )));
            }
        }
        match write_and_read(&self.layout.probe()) {
            Ok(()) => Ok(()),
            Err(error) if !is_disk_failure(&error) => Ok(()),
            Err(error) => Err(error).context(place),
        }
    }

    /// The cluster this directory belongs to; `None` while it is new.
    pub(crate) fn cluster_id(&self) -> Result<Option<String>> {
        Ok(read_text(&self.layout.cluster_id())?.filter(|id| !id.is_empty()))
    }

    pub(crate) fn set_cluster_id(&self, cluster_id: &str) -> Result<()> {
        fsx::write_durably(&self.layout.cluster_id(), cluster_id.as_bytes())
    }

    pub(crate) fn backend_address(&self) -> Result<Option<String>> {
        Ok(read_text(&self.layout.backend_address())?.filter(|address| !address.is_empty()))
    }

    pub(crate) fn set_backend_address(&self, address: &str) -> Result<()> {
        if self.backend_address()?.as_deref() == Some(address) {
            return Ok(());
        }
        fsx::write_durably(&self.layout.backend_address(), address.as_bytes())
    }

    /// The highest leader term stored in this directory; 0 if there is none.
    pub(crate) fn leader_term(&self) -> Result<u64> {
        read_number(&self.layout.leader_term())
    }

    /// The recovery epoch that this directory's tablets were reconciled with; 0 before the first.
    pub(crate) fn epoch(&self) -> Result<u64> {
        read_number(&self.layout.epoch())
    }

    pub(crate) fn set_epoch(&self, epoch: u64) -> Result<()> {
        fsx::write_at_any_cost(&self.layout.epoch(), epoch.to_string().as_bytes())
    }

    pub(crate) fn set_leader_term(&self, term: u64) -> Result<()> {
        // A full disk must not stop a backend from following the next leader. Terms only grow, so overwriting in place
        // leaves no stale digits.
        fsx::write_at_any_cost(&self.layout.leader_term(), term.to_string().as_bytes())
    }
}

/// The space to keep free on a disk of `total` bytes.
fn reserve(total: u64) -> u64 {
    (total / RESERVE_DIVISOR).min(DISK_RESERVE_BYTES)
}

fn claim(layout: &DirLayout) -> Result<Claim> {
    let root = layout.root();
    fsx::create_dir(root).context(|| format!("data directory {}", root.display()))?;
    // Keep the lock file open read-only, so that the file system can still be remounted read-only.
    let lock = File::create(layout.lock()).and_then(|_| File::open(layout.lock()));
    let lock = lock.context(|| format!("data directory {} is not writable", root.display()))?;
    flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
        Error::conflict(format!(
            "data directory {} is in use by another process, or listed twice in data_dirs",
            root.display()
        ))
    })?;
    for folder in layout.folders() {
        fsx::create_dir(&folder).context(|| format!("data directory {}", root.display()))?;
    }
    // If the clock file is missing or unreadable, restart at 0. Trash entries then seem to be from the future, and are
    // kept for another retention period.
    let text = fs::read_to_string(layout.trash_clock()).unwrap_or_default();
    let clock = TrashClock { before_ms: text.trim().parse().unwrap_or(0), opened: Instant::now() };
    Ok(Claim { lock, clock })
}

/// Write, fsync and read back a probe file. Without the fsync, the page cache would hide a dead disk.
fn write_and_read(path: &Path) -> io::Result<()> {
    const BYTES: &[u8] = b"probe";
    let mut file = File::create(path)?;
    file.write_all(BYTES)?;
    file.sync_data()?;
    if fs::read(path)? == BYTES {
        Ok(())
    } else {
        Err(io::Error::other("a test file read back differently than it was written"))
    }
}

/// Whether an error indicates a disk failure, as opposed to a full disk or exhausted process resources.
fn is_disk_failure(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, OutOfMemory, QuotaExceeded, StorageFull};
    let too_many_files = [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE].map(rustix::io::Errno::raw_os_error);
    !matches!(error.kind(), Interrupted | OutOfMemory | QuotaExceeded | StorageFull)
        && !error.raw_os_error().is_some_and(|code| too_many_files.contains(&code))
}

/// Read a number from a file; 0 if the file does not exist.
fn read_number(path: &Path) -> Result<u64> {
    let Some(text) = read_text(path)? else { return Ok(0) };
    text.parse().map_err(|_| Error::corrupt(format!("{} does not hold a number", path.display())))
}

fn read_text(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).context(|| format!("read {}", path.display())),
    }
}

/// The ids that name the entries of `folder`. Entries with other names are logged and skipped.
pub(crate) fn id_entries(folder: &Path) -> Result<Vec<u64>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(folder).context(|| format!("list {}", folder.display()))? {
        let entry = entry.context(|| format!("list {}", folder.display()))?;
        match parse_id(&entry.file_name()) {
            Some(id) => ids.push(id),
            None => tracing::warn!(path = %entry.path().display(), "ignoring a file that Coffer did not create"),
        }
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path) -> Disk {
        Disk::open(&DataDir::from(dir)).unwrap()
    }

    #[test]
    fn a_directory_is_claimed_once_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path());
        let error = Disk::open(&DataDir::from(dir.path())).unwrap_err();
        assert!(error.message().contains("in use by another process"), "{error}");
        drop(first);
        open(dir.path());
    }

    #[test]
    fn cluster_and_term_survive() {
        let dir = tempfile::tempdir().unwrap();
        let disk = open(dir.path());
        assert_eq!((disk.cluster_id().unwrap(), disk.leader_term().unwrap()), (None, 0));
        disk.set_cluster_id("c1").unwrap();
        disk.set_leader_term(7).unwrap();
        assert_eq!((disk.cluster_id().unwrap(), disk.leader_term().unwrap()), (Some("c1".to_owned()), 7));
        // The term must be writable on a full disk too, or the backend could not follow a new leader.
        std::os::unix::fs::symlink("/dev/full", disk.layout().leader_term().with_extension("tmp")).unwrap();
        disk.set_leader_term(12).unwrap();
        assert_eq!(disk.leader_term().unwrap(), 12);
        fs::write(disk.layout().leader_term(), "x").unwrap();
        assert_eq!(disk.leader_term().unwrap_err().kind(), ErrorKind::Corrupt);
    }

    #[test]
    fn a_removed_or_replaced_directory_has_a_fault() {
        let dir = tempfile::tempdir().unwrap();
        let (root, aside) = (dir.path().join("d"), dir.path().join("aside"));
        let disk = open(&root);
        disk.probe().unwrap();
        assert!(disk.usable());
        fs::rename(&root, &aside).unwrap();
        assert!(disk.probe().unwrap_err().message().contains("unmounted"));
        // Simulate another file system mounted at the same path, with its own lock file.
        fs::create_dir(&root).unwrap();
        fs::write(root.join("lock"), b"").unwrap();
        assert!(disk.probe().unwrap_err().message().contains("unmounted"));
        fs::remove_dir_all(&root).unwrap();
        fs::rename(&aside, &root).unwrap();
        disk.probe().unwrap();
        // A directory that cannot be locked at startup is locked by the first probe that succeeds.
        fs::write(&aside, b"a file").unwrap();
        let late = open(&aside);
        assert!(!late.usable() && late.fault().unwrap().contains("aside") && late.space() == (0, 0));
        assert!(late.probe().is_err());
        fs::remove_file(&aside).unwrap();
        late.probe().unwrap();
        assert!(aside.join("data").is_dir());
    }

    #[test]
    fn errors_that_do_not_come_from_the_disk_do_not_count() {
        use rustix::io::Errno;
        let blamed = |errno: Errno| is_disk_failure(&io::Error::from(errno));
        assert!([Errno::IO, Errno::ROFS, Errno::NOENT, Errno::ACCESS, Errno::NODEV].into_iter().all(blamed));
        assert!(![Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::NFILE, Errno::NOMEM].into_iter().any(blamed));
    }

    #[test]
    fn a_configured_capacity_limits_the_space() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(&DataDir { capacity_bytes: Some(1_000_000), path: dir.path().to_owned() }).unwrap();
        assert_eq!(disk.space(), (1_000_000, 1_000_000));
        disk.set_data_bytes(900_000);
        assert_eq!((disk.space().1, disk.room()), (100_000, 50_000));
        disk.check_room().unwrap();
        disk.set_trash_bytes(60_000);
        let error = disk.check_room().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NoSpace);
        assert!(error.message().contains(&dir.path().display().to_string()), "{error}");
    }
}
