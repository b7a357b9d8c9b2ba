//! Two clusters that share a repository: their operations, what their users were told, and the invariants.

use crate::simulation::copies::{Copies, second};
use crate::simulation::job::{Job, LEASE_MS};
use crate::simulation::store::{Client, DAY_MS, complete};
use crate::simulation::tablet::Tablet;
use coffer_repo::verdict::{DamageKind, Depth};
use coffer_repo::{Lease, Remover, Repository, SnapshotId, SnapshotInfo, SnapshotStatus};
use coffer_stdx::{Error, ErrorKind, Result};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) const CLUSTERS: usize = 2;
const COMMIT_ATTEMPTS: usize = 2;

/// A simulated operation. The number in each variant identifies a backup and its snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Operation {
    /// Starts the backup, or continues it as a new leader.
    Backup(usize),
    Cancel(usize),
    Restore(usize),
    Hold(usize),
    Drop(usize),
    Expire(usize),
    Prune,
    Copy(usize),
    DropCopy(usize),
    PruneCopies,
}

/// An event that the seeds must cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    Carried,
    SharedLayer,
    ReusedByHash,
    ReusedByRange,
    ReusedAcrossClusters,
    CommitRefused,
    CommitRepeated,
    LeaseExpired,
    Withdrawn,
    Restored,
    Held,
    Dropped,
    Expired,
    DropRefused,
    Pruned,
    Crashed,
    DroppedWhileFull,
    Copied,
    CopyRefused,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Violation {
    /// A FINISHED snapshot that is held, or was not dropped, does not restore to its rows.
    SnapshotLost,
    /// The same for a finished copy.
    CopyLost,
    /// A restore returned wrong rows, or lost its snapshot while its lease was valid.
    RestoreFailed,
    /// Objects remain after everything was dropped and pruned.
    Leak,
    /// An error that neither a race nor an outage explains.
    UnexpectedError,
}

/// A backup's durable state: progress that survives a leader crash, and results reported to users.
#[derive(Default)]
struct Progress {
    uploaded: OnceCell<SnapshotInfo>,
    /// The info that the commit stored.
    stored: RefCell<Option<SnapshotInfo>>,
    finished: Cell<bool>,
    /// Whether a deleter reported it as damaged although the storage never fills up.
    reported_damaged: Cell<bool>,
    cancelled: Cell<bool>,
    held: Cell<bool>,
    /// Whether a drop has passed its last check. Atomic because the repository takes a `Sync` callback.
    dropped: AtomicBool,
}

struct Backup {
    job: Job,
    progress: Progress,
}

impl Backup {
    fn has_ended(&self) -> bool {
        self.progress.finished.get() || self.progress.cancelled.get()
    }

    /// Whether the backup's `__info_` object may exist, even if the job has not reported FINISHED.
    fn may_be_visible(&self) -> bool {
        self.progress.uploaded.get().is_some()
    }

    fn is_dropped(&self) -> bool {
        self.progress.dropped.load(Ordering::Relaxed)
    }
}

pub(crate) struct World {
    /// A client that bypasses the scheduler, for setup and checks.
    pub(crate) observer: Client,
    pub(crate) events: RefCell<BTreeMap<Event, u64>>,
    pub(crate) violations: RefCell<Vec<(Violation, String)>>,
    rng: RefCell<SmallRng>,
    /// The tablets of each cluster. The clusters use the same ids and versions for different rows.
    tablets: RefCell<Vec<Vec<Tablet>>>,
    backups: RefCell<Vec<Rc<Backup>>>,
    restores: Cell<usize>,
    /// Whether the storage is full at times.
    pub(crate) fills_up: Cell<bool>,
    has_recorded_damage: Cell<bool>,
    copies: Option<Copies>,
}

impl World {
    /// Creates a world with one finished backup.
    pub(crate) fn new(seed: u64) -> World {
        let tablets: Vec<Tablet> = (1..=1 + seed % 2).map(Tablet::new).collect();
        let world = World {
            observer: Client::create(),
            events: RefCell::default(),
            violations: RefCell::default(),
            rng: RefCell::new(SmallRng::seed_from_u64(seed)),
            tablets: RefCell::new(vec![tablets; CLUSTERS]),
            backups: RefCell::default(),
            restores: Cell::new(0),
            fills_up: Cell::new(false),
            has_recorded_damage: Cell::new(false),
            copies: None,
        };
        world.observer.bucket().is_flat = seed / 2 % 2 == 1;
        world.observer.bucket().cache = (seed / 4 % 2 == 1).then(Default::default);
        let first = world.backup(world.submit_backup(0));
        complete(world.drive(&world.observer, &first)).unwrap();
        world
    }

    /// Adds a second backup, and a second repository with a copy of the first. That copy has often expired, so that a
    /// prune and the next copy compete for its packs.
    pub(crate) fn with_copies(mut self) -> World {
        let (copies, observer, first) = (Copies::create(&self.observer), &self.observer, self.backup(0));
        complete(self.drive(observer, &self.backup(self.submit_backup(0)))).unwrap();
        complete(copies.copy(observer, &first.job)).unwrap();
        if !self.one_in(3) {
            complete(copies.remove(observer, &first.job, &self.remover(0), false)).unwrap();
        }
        self.copies = Some(copies);
        self
    }

    pub(crate) fn pick(&self, count: usize) -> usize {
        self.rng.borrow_mut().next_u32() as usize % count
    }

    pub(crate) fn one_in(&self, count: usize) -> bool {
        self.pick(count) == 0
    }

    /// Now and then makes the storage refuse every put, leaves it a few objects from its quota, or lifts the quota.
    pub(crate) fn vary_quota(&self) {
        if self.fills_up.get() && self.one_in(6) {
            let near = (self.observer.paths().len() + self.pick(5)).saturating_sub(2);
            self.observer.bucket().quota = [None, None, Some(0), Some(near)][self.pick(4)];
        }
    }

    pub(crate) fn count(&self, event: Event, happened: bool) {
        *self.events.borrow_mut().entry(event).or_default() += u64::from(happened);
    }

    fn report(&self, violation: Violation, detail: String) {
        self.violations.borrow_mut().push((violation, detail));
    }

    fn backup(&self, number: usize) -> Rc<Backup> {
        Rc::clone(&self.backups.borrow()[number])
    }

    fn pick_backup(&self, fits: impl Fn(&Backup) -> bool) -> usize {
        let backups = self.backups.borrow();
        let numbers: Vec<usize> = (0..backups.len()).filter(|number| fits(&backups[*number])).collect();
        numbers[self.pick(numbers.len())]
    }

    pub(crate) fn next_operation(&self, cluster: usize) -> Operation {
        if self.copies.is_some() && !self.one_in(4) {
            let finished = self.pick_backup(|backup| backup.progress.finished.get());
            return match self.pick(8) {
                0..4 => Operation::Copy(finished),
                4..7 => Operation::PruneCopies,
                _ => Operation::DropCopy(finished),
            };
        }
        match self.pick(16) {
            0..6 => Operation::Backup(self.submit_backup(cluster)),
            6..10 => Operation::Prune,
            10..12 => Operation::Drop(self.pick_backup(Backup::may_be_visible)),
            12..14 => Operation::Expire(self.pick_backup(Backup::may_be_visible)),
            14 => Operation::Hold(self.pick_backup(Backup::may_be_visible)),
            _ => Operation::Restore(self.pick_backup(|backup| backup.progress.finished.get())),
        }
    }

    /// The operation that a new leader or the user runs after `crashed`; `None` if it is abandoned.
    pub(crate) fn recovery(&self, crashed: Operation) -> Option<Operation> {
        match (crashed, self.pick(4)) {
            (_, 0) => None,
            (Operation::Backup(number), 1) => Some(Operation::Cancel(number)),
            (_, 1) => None,
            _ => Some(crashed),
        }
    }

    /// Loads and compacts, then creates a job for the resulting state.
    fn submit_backup(&self, cluster: usize) -> usize {
        let (mut tablets, mut backups) = (self.tablets.borrow_mut(), self.backups.borrow_mut());
        let number = backups.len();
        for tablet in &mut tablets[cluster] {
            if !self.one_in(4) {
                tablet.load(10 * number as u64 + tablet.id);
            }
            if self.one_in(2) {
                tablet.compact(|pairs| self.pick(pairs));
            }
        }
        let newest = |own: bool| {
            backups.iter().rposition(|backup| {
                let is_known = if own { backup.progress.finished.get() } else { backup.may_be_visible() };
                is_known && !backup.is_dropped() && (backup.job.cluster == cluster) == own
            })
        };
        let base = match self.pick(6) {
            0 => None,
            1 | 2 => newest(false).or(newest(true)),
            _ => newest(true).or(newest(false)),
        };
        let mut job = Job::new(number, cluster, tablets[cluster].clone(), base.map(|base| &backups[base].job));
        job.shares = !self.one_in(3);
        backups.push(Rc::new(Backup { job, progress: Progress::default() }));
        number
    }

    /// A cluster's `Remover`. One cluster's clock is a day behind the store's, and the other's is a day ahead.
    fn remover(&self, cluster: usize) -> Remover {
        let backups = self.backups.borrow();
        let ended = backups.iter().filter(|backup| backup.job.cluster == cluster && backup.has_ended());
        let ended_leases = ended.map(|backup| backup.job.lease_name()).collect();
        Remover { now_ms: self.observer.now_ms() - DAY_MS + 2 * DAY_MS * cluster as u64, ended_leases }
    }

    pub(crate) async fn perform(&self, client: &Client, cluster: usize, operation: Operation) {
        let repository = &client.repository;
        let result = match operation {
            Operation::Backup(number) => self.back_up(client, &self.backup(number)).await,
            Operation::Cancel(number) => self.cancel(repository, &self.backup(number)).await,
            Operation::Restore(number) => self.restore(repository, &self.backup(number).job).await,
            Operation::Hold(number) => self.hold(repository, &self.backup(number)).await,
            Operation::Drop(number) => self.remove(repository, cluster, &self.backup(number), true).await,
            Operation::Expire(number) => self.remove(repository, cluster, &self.backup(number), false).await,
            Operation::Prune => self.prune(repository, cluster).await,
            Operation::PruneCopies => self.prune(&second(client), cluster).await,
            Operation::Copy(number) => {
                let expiry_ms = client.now_ms() + LEASE_MS;
                let copied = self.copies.as_ref().unwrap().copy(client, &self.backup(number).job).await;
                self.count(Event::LeaseExpired, client.now_ms() >= expiry_ms);
                self.count(Event::Copied, copied.is_ok());
                self.count(Event::CopyRefused, copied.as_ref().is_err_and(|error| error.kind() == ErrorKind::Conflict));
                copied
            }
            Operation::DropCopy(number) => {
                self.check(&self.backup(number));
                self.copies
                    .as_ref()
                    .unwrap()
                    .remove(client, &self.backup(number).job, &self.remover(cluster), self.one_in(2))
                    .await
            }
        };
        let Err(error) = result else { return };
        let is_expected = match error.kind() {
            ErrorKind::Unavailable => true,
            ErrorKind::NoSpace => self.fills_up.get() && !matches!(operation, Operation::Prune | Operation::Cancel(_)),
            ErrorKind::Conflict if matches!(operation, Operation::Cancel(_)) => error.message().contains("is on hold"),
            ErrorKind::NotFound | ErrorKind::Conflict => {
                !matches!(operation, Operation::Prune | Operation::PruneCopies | Operation::Cancel(_))
            }
            // A deleter without an intent may report a backup that is about to withdraw. `check` covers the finished ones.
            ErrorKind::Corrupt if matches!(operation, Operation::Backup(_)) => true,
            ErrorKind::Corrupt if error.message().contains("is damaged, because") => {
                // With enough space, that takes a deleter whose intent others removed, and a commit that fails.
                let is_named = |backup: &&Rc<Backup>| error.message().contains(&backup.job.id.to_string());
                self.has_recorded_damage.set(true);
                let backups = self.backups.borrow();
                let named = Vec::from_iter(backups.iter().filter(is_named).map(|one| &one.progress));
                named.iter().for_each(|progress| progress.reported_damaged.set(!self.fills_up.get()));
                self.fills_up.get() || !named.is_empty() && named.iter().all(|progress| !progress.finished.get())
            }
            _ => false,
        };
        if !is_expected {
            self.report(Violation::UnexpectedError, format!("{operation:?}: {error}"));
        }
    }

    async fn back_up(&self, client: &Client, backup: &Backup) -> Result<()> {
        let result = if backup.has_ended() { Ok(()) } else { self.drive(client, backup).await };
        if !backup.progress.finished.get() {
            self.cancel(&client.repository, backup).await?;
        }
        result
    }

    /// Takes a backup from its recorded progress to FINISHED.
    async fn drive(&self, client: &Client, backup: &Backup) -> Result<()> {
        let (repository, Backup { job, progress }) = (&client.repository, backup);
        let index = job.begin(repository).await?;
        let mut leased_ms = client.now_ms();
        self.count(Event::CommitRepeated, backup.may_be_visible());
        if !backup.may_be_visible() {
            let upload = job.upload(client, index).await?;
            self.count(
                if job.same_lineage { Event::ReusedByHash } else { Event::ReusedAcrossClusters },
                upload.reused_by_hash > 0,
            );
            self.count(Event::ReusedByRange, upload.reused_by_range > 0);
            self.count(Event::Carried, upload.carried > 0);
            progress.uploaded.set(upload.info).unwrap();
        }
        for attempt in 1..=COMMIT_ATTEMPTS {
            // After a pause, the lease renewal may or may not run before the job continues.
            if client.now_ms() > leased_ms && self.one_in(2) && job.put_lease(repository).await.is_ok() {
                leased_ms = client.now_ms();
            }
            let committed = self.commit(repository, backup).await;
            self.count(Event::LeaseExpired, client.now_ms() >= leased_ms + LEASE_MS);
            let Err(error) = committed else { break };
            self.count(Event::CommitRefused, !error.kind().is_transient());
            if attempt == COMMIT_ATTEMPTS {
                return Err(error);
            }
        }
        progress.finished.set(true);
        if progress.reported_damaged.get() {
            self.report(Violation::UnexpectedError, format!("{} finished after it was reported as damaged", job.id));
        }
        Ok(())
    }

    async fn commit(&self, repository: &Repository, Backup { job, progress }: &Backup) -> Result<()> {
        let published = job.publish(repository, progress.uploaded.get().unwrap()).await?;
        let (info, lease) = (published.info(), job.lease_name());
        progress.stored.replace(Some(info.clone()));
        if let Ok(part) = complete(self.observer.repository.manifest(&job.id, &info.manifests[0].name)) {
            self.count(Event::SharedLayer, part.metadata_packs().any(|pack| pack.prefix() != job.prefix));
        }
        // Ignore a failed release: the lease then expires by itself.
        futures::join!(repository.confirm(published), repository.release_lease(&lease)).0
    }

    async fn cancel(&self, repository: &Repository, backup: &Backup) -> Result<()> {
        let job = &backup.job;
        backup.progress.cancelled.set(true);
        if backup.may_be_visible() {
            repository.withdraw(&job.id, &job.prefix, &job.meta(), &self.remover(job.cluster)).await?;
        } else {
            repository.abandon(&job.id, &job.prefix, &job.meta()).await?;
        }
        self.count(Event::Withdrawn, backup.may_be_visible());
        repository.release_lease(&job.lease_name()).await
    }

    async fn restore(&self, repository: &Repository, job: &Job) -> Result<()> {
        self.restores.set(self.restores.get() + 1);
        let name = format!("restore-{}", self.restores.get());
        let lease = Lease { holder: name.clone(), duration_ms: LEASE_MS, writes: None, reads: vec![job.id.clone()] };
        repository.put_lease(&name, &lease).await?;
        let expiry_ms = self.observer.now_ms() + LEASE_MS;
        let is_deleted = |error: &Error| error.kind() == ErrorKind::NotFound || error.message().contains("are missing");
        if let Ok(info) = repository.read_info(&job.id).await {
            match job.download(repository, &info).await {
                Ok(()) => self.count(Event::Restored, true),
                Err(error) if error.kind().is_transient() => {}
                Err(error) if is_deleted(&error) && self.observer.now_ms() >= expiry_ms => {}
                Err(error) => self.report(Violation::RestoreFailed, format!("{}: {error}", job.id)),
            }
        }
        repository.release_lease(&name).await
    }

    async fn hold(&self, repository: &Repository, backup: &Backup) -> Result<()> {
        repository.set_hold(&backup.job.id, true).await?;
        backup.progress.held.set(true);
        self.count(Event::Held, true);
        Ok(())
    }

    async fn remove(&self, repository: &Repository, cluster: usize, backup: &Backup, frees: bool) -> Result<()> {
        // Check first, because the drop would hide an earlier loss.
        self.check(backup);
        let (id, remover, dropped) = (&backup.job.id, self.remover(cluster), &backup.progress.dropped);
        let last_check = move || -> Result<()> {
            dropped.store(true, Ordering::Relaxed);
            Ok(())
        };
        let result = match frees {
            true => repository.drop_snapshot(id, &remover, &last_check).await.map(drop),
            false if self.one_in(2) => repository.expire_snapshot(id, &remover, &last_check).await,
            false => self.expire_pair(repository, &remover, backup).await,
        };
        self.count(if frees { Event::Dropped } else { Event::Expired }, result.is_ok());
        self.count(Event::DroppedWhileFull, result.is_ok() && self.observer.bucket().quota == Some(0));
        self.count(Event::DropRefused, result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Conflict));
        result
    }

    /// Expires the snapshot together with another, if there is one. Returns the first error.
    async fn expire_pair(&self, repository: &Repository, remover: &Remover, backup: &Backup) -> Result<()> {
        let other = self.backup(self.pick_backup(Backup::may_be_visible));
        self.check(&other);
        let dropped: BTreeMap<_, _> = [backup, &other].map(|one| (one.job.id.clone(), &one.progress.dropped)).into();
        let last_check = |id: &SnapshotId| -> Result<()> {
            dropped[id].store(true, Ordering::Relaxed);
            Ok(())
        };
        let ids: Vec<SnapshotId> = dropped.keys().cloned().collect();
        repository.expire_snapshots(&ids, remover, &last_check).await?.into_iter().collect()
    }

    async fn prune(&self, repository: &Repository, cluster: usize) -> Result<()> {
        let report = repository.prune(&self.remover(cluster), false).await?;
        self.count(Event::Pruned, report.items.iter().any(|item| item.deleted));
        Ok(())
    }

    /// Checks that a FINISHED backup can be restored, unless it was dropped and has no hold. Unfinished backups are
    /// skipped: a cancelled job deletes a broken snapshot despite a hold.
    fn check(&self, backup: &Backup) {
        if let Some(Err(error)) = self.copies.as_ref().map(|copies| copies.check(&self.observer, &backup.job)) {
            self.report(Violation::CopyLost, format!("{}: {error}", backup.job.id));
        }
        let held = backup.progress.held.get();
        let repository = &self.observer.repository;
        let restore = || match &*backup.progress.stored.borrow() {
            // A drop on full storage that races with a hold may fail to put `__info_` back. It must delete nothing else.
            Some(info) if self.fills_up.get() && backup.is_dropped() => complete(backup.job.download(repository, info)),
            _ => complete(backup.job.verify(repository)),
        };
        if backup.progress.finished.get()
            && (held || !backup.is_dropped())
            && let Err(error) = restore()
        {
            self.report(Violation::SnapshotLost, format!("{} (held: {held}): {error}", backup.job.id));
        }
    }

    /// Checks every snapshot, then that the repository can be emptied. Call it when all operations have ended.
    pub(crate) fn finish(&self) {
        for backup in self.backups.borrow().iter() {
            self.check(backup);
        }
        // A prune may record a backup that is about to withdraw as damaged. One that finishes is recorded only if it had no
        // lease, and the prune has met it between its meta and its info.
        let listed = complete(self.observer.repository.overview(None)).unwrap().0;
        for backup in self.backups.borrow().iter().filter(|_| !self.fills_up.get()) {
            let id = &backup.job.id;
            let mut own = listed.iter().filter(|one| one.summary.as_ref().is_some_and(|summary| summary.id == *id));
            let had_lost_lease = self.observer.bucket().metas_without_lease.iter().any(|label| label == id.label());
            if !backup.progress.finished.get() || backup.job.lacked_lease.get() || had_lost_lease {
                self.has_recorded_damage.set(true);
            } else if own.any(|one| one.health.damage().is_some()) {
                self.report(Violation::UnexpectedError, format!("{id} has finished, but is recorded as damaged"));
            }
        }
        self.observer.bucket().quota = None;
        self.observer.bucket().now_ms += 8 * DAY_MS;
        let emptied = complete(self.remove_everything(&self.observer.repository));
        let mut paths = self.observer.paths();
        // The damage that a deleter has recorded stays until the next verification.
        paths.retain(|path| {
            !((self.fills_up.get() || self.has_recorded_damage.get()) && path.starts_with("verification/"))
        });
        if emptied.is_err() || paths != ["__repo_info"] {
            self.report(Violation::Leak, format!("the cleanup returned {emptied:?} and left {paths:?}"));
        }
        if self.copies.is_some() {
            let copies = second(&self.observer);
            let emptied = complete(self.remove_everything(&copies));
            let mut left = self.observer.bucket().list(copies.layout().root());
            left.retain(|object| {
                !["/__repo_info", "/__probe_copies", "/verification/"].iter().any(|kept| object.path.contains(kept))
            });
            if emptied.is_err() || !left.is_empty() {
                self.report(
                    Violation::Leak,
                    format!("the cleanup of the copies returned {emptied:?} and left {left:?}"),
                );
            }
        }
    }

    async fn remove_everything(&self, repository: &Repository) -> Result<()> {
        let remover = Remover { now_ms: self.observer.now_ms(), ..Remover::default() };
        // Release the holds of all backups, not only listed ones: a failed `set_hold` can leave one after a drop.
        let backups: Vec<Rc<Backup>> = self.backups.borrow().clone();
        for backup in backups {
            repository.set_hold(&backup.job.id, false).await?;
        }
        for entry in repository.snapshots().await? {
            if entry.status != SnapshotStatus::Incomplete {
                let id = SnapshotId::new(&entry.label, &entry.timestamp)?;
                repository.expire_snapshot(&id, &remover, &|| Ok(())).await?;
            }
        }
        // A job that dies without a lease, between its meta and its info, looks like a lost info. PRUNE reports that, and the
        // operator drops it. A job lacks its lease only on full storage, or after a pause that has outlasted it.
        let may_lack_lease = self.fills_up.get() || self.events.borrow().get(&Event::LeaseExpired) > Some(&0);
        if !repository.prune(&remover, false).await?.problems.is_empty() && may_lack_lease {
            let mut left = Vec::new();
            for entry in repository.snapshots().await? {
                let id = SnapshotId::new(&entry.label, &entry.timestamp)?;
                left.push((!repository.verdict(&id, Depth::Folder).await?.is(DamageKind::LostInfo), id));
            }
            // One that lacks parts too must be dropped before any other.
            left.sort();
            for (_, id) in left {
                repository.drop_snapshot(&id, &remover, &|| Ok(())).await?;
            }
            repository.prune(&remover, false).await?;
        }
        Ok(())
    }
}
