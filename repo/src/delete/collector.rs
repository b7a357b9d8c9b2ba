//! Mark and sweep, shared by DROP SNAPSHOT, PRUNE and the cleanup of a cancelled backup.
//!
//! The caller proposes [`Garbage`]. The collector excludes everything that snapshots and leases reference, announces
//! the rest in a deletion [intent](crate::protect::intent), checks for references again, and deletes packs first and
//! `__drop_` markers last. A crash leaves an intent and unreferenced objects, which the next run removes.
//!
//! If the storage is too full for the intent, the collector deletes only what no job could still commit: it treats
//! expired leases as valid, and keeps the packs of every remaining manifest part. It returns to the normal procedure as
//! soon as the intent fits. `Repository::commit` has the matching check. Afterwards, [`audit`](super::audit) reports
//! the snapshots that were committed during such a deletion and lack objects.

use crate::delete::garbage::{Garbage, GarbageObject};
use crate::delete::locked::Locked;
use crate::delete::progress::PruneProgress;
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::format::part_summary::{AllPacks, Visited};
use crate::format::root::Root;
use crate::format::stray::Stray;
use crate::protect::lease::{FoundLease, Remover};
use crate::read::census::TopLevel;
use crate::repository::Repository;
use crate::repository::objects::{PARALLEL, Stat, concurrently, concurrently_small, unless_transient};
use crate::repository::shelf::Source;
use crate::verdict::Folder;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{FutureExt, TryFutureExt};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub(crate) type ObjectKey = (SnapshotId, SnapshotObject);

/// The few objects of one snapshot, sorted.
#[derive(Default)]
pub(crate) struct Objects(pub(crate) Vec<(SnapshotObject, Stat)>);

impl Objects {
    pub(crate) fn keys(&self) -> impl Iterator<Item = &SnapshotObject> {
        self.0.iter().map(|(object, _)| object)
    }

    pub(crate) fn get(&self, wanted: &SnapshotObject) -> Option<&Stat> {
        self.0.binary_search_by(|(object, _)| object.cmp(wanted)).ok().map(|at| &self.0[at].1)
    }
}

/// The snapshot folders and leases of a repository.
pub(crate) struct Scan {
    pub(crate) snapshots: BTreeMap<SnapshotId, Objects>,
    pub(crate) leases: Vec<FoundLease>,
    pub(crate) top: TopLevel,
    pub(crate) strays: Vec<Stray>,
}

/// Something that may reference packs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Referrer {
    /// The path of a [`Stray`] (unrecognized entry).
    Stray(String),
    /// The path of a lease.
    Lease(String),
    Snapshot(SnapshotId),
}

impl fmt::Display for Referrer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Referrer::Stray(path) => write!(f, "'{path}'"),
            Referrer::Lease(path) => write!(f, "lease '{path}'"),
            Referrer::Snapshot(id) => write!(f, "snapshot {id}"),
        }
    }
}

/// Why the references of a [`Referrer`] cannot be read.
#[derive(Debug, Clone)]
pub(crate) struct Unreadable {
    pub(crate) error: Error,
    /// Whether the unreadable item could reference any pack, so that all packs must be kept.
    pub(crate) covers_all: bool,
}

pub(crate) struct Collector<'a> {
    repository: &'a Repository,
    remover: &'a Remover,
    /// The store's time, once known.
    pub(crate) clock: Option<u64>,
    /// Whether a snapshot with a corrupt `__info_` object protects only the packs that its manifest parts reference. If
    /// false, or if a part is corrupt or missing too, all packs are kept.
    pub(crate) salvages: bool,
    /// What may come from the cache.
    pub(crate) source: Source,
    /// All packs, if they were listed. A part that names another may have lost its layers, and is read again.
    pub(crate) stored: Option<Arc<BTreeSet<PackId>>>,
    /// The manifest parts that marking has read, and that name only `stored` packs.
    pub(super) whole_parts: BTreeSet<String>,
    /// The references of each `__info_` object. These objects are immutable, so each is read only once.
    pub(crate) roots: BTreeMap<ObjectKey, Result<Root>>,
    /// The `__info_` objects whose packs were already removed from the garbage.
    marked: BTreeSet<ObjectKey>,
    pub(crate) unreadable: BTreeMap<Referrer, Unreadable>,
    /// The garbage that the last sweep left because of Object Lock.
    pub(crate) locked: Locked,
    /// Every lease seen so far whose job is not known to be over, even if it has been removed.
    open_leases: Vec<FoundLease>,
    /// The path and content of a `__drop_` marker that did not fit into the storage.
    pub(crate) unwritten_marker: Option<(String, Vec<u8>)>,
    /// Whether the last sweep left garbage because its intent did not fit into the storage.
    pub(crate) kept_for_lack_of_space: bool,
    pub(crate) progress: PruneProgress,
}

type IsStored = Box<dyn Fn(&PackId) -> bool + Send + Sync>;

/// What one marking has learned about packs, which most snapshots of a database have in common.
struct Marking {
    kept: Visited,
    /// `None` unless all packs were listed.
    are_stored: Option<AllPacks<IsStored>>,
}

impl Marking {
    fn new(stored: Option<Arc<BTreeSet<PackId>>>) -> Marking {
        let are_stored =
            stored.map(|stored| AllPacks::new(Box::new(move |pack: &PackId| stored.contains(pack)) as IsStored));
        Marking { kept: Visited::default(), are_stored }
    }
}

impl Scan {
    fn infos(&self) -> Vec<ObjectKey> {
        let all = self.snapshots.iter().flat_map(|(id, objects)| objects.keys().map(move |object| (id, object)));
        let infos = all.filter(|(_, object)| object.kind == ObjectKind::Info);
        infos.map(|(id, object)| (id.clone(), object.clone())).collect()
    }

    pub(super) fn stat(&self, id: &SnapshotId, object: &SnapshotObject) -> Option<Stat> {
        self.snapshots.get(id)?.get(object).copied()
    }

    /// Snapshots with a `__meta_` object but no `__info_` or `__drop_` object. A copy tool may not have copied
    /// `__info_` yet, so their manifest parts protect packs until the folder itself is removed.
    pub(super) fn without_info(&self) -> Vec<&SnapshotId> {
        self.snapshots.keys().filter(|id| self.folder(id).may_have_lost_info()).collect()
    }

    /// Whether a lease explains why the snapshot has no info.
    pub(super) fn has_writer(&self, id: &SnapshotId) -> bool {
        self.leases.iter().any(|found| found.writes(id))
    }

    pub(super) fn folder(&self, id: &SnapshotId) -> Folder {
        Folder::of(id, self.snapshots.get(id).into_iter().flat_map(Objects::keys))
    }
}

fn may_reference(root: &Root, garbage: &Garbage) -> bool {
    match root.jobs_are_complete {
        true => root.jobs.iter().any(|job| garbage.has_packs_of(job)),
        false => garbage.has_packs(),
    }
}

impl<'a> Collector<'a> {
    pub(crate) fn new(repository: &'a Repository, remover: &'a Remover) -> Collector<'a> {
        let (roots, marked, unreadable, locked) = Default::default();
        Collector {
            repository,
            remover,
            clock: None,
            salvages: true,
            source: Source::Known,
            stored: None,
            whole_parts: BTreeSet::new(),
            roots,
            marked,
            unreadable,
            locked,
            open_leases: Vec::new(),
            unwritten_marker: None,
            kept_for_lack_of_space: false,
            progress: PruneProgress::default(),
        }
    }

    pub(crate) async fn leases(&mut self) -> Result<Vec<FoundLease>> {
        let leases = self.repository.leases(self.remover, &mut self.clock).await?;
        self.open_leases.extend(leases.iter().filter(|found| !found.has_ended).cloned());
        Ok(leases)
    }

    /// The leases that count on full storage: all that were seen, as if they never expired.
    pub(crate) fn leases_without_expiry(&self) -> Vec<FoundLease> {
        self.open_leases.iter().map(FoundLease::never_expiring).collect()
    }

    /// Lists the repository and reads the `__info_` objects that are not yet in `roots`.
    pub(crate) async fn scan(&mut self) -> Result<Scan> {
        let (repository, source) = (self.repository, self.source);
        self.progress.begin("listing snapshots", 0);
        // A reference moves from a lease to an `__info_` object at commit, and the other way when a base is dropped. To
        // miss neither move, read the leases both before and after the `__info_` objects.
        let (leases, top) = (self.leases().await?, repository.top_level().await?);
        let census = repository.census(&top, "").await?;
        let mut scan = Scan { snapshots: BTreeMap::new(), leases, top, strays: census.strays };
        for mut folder in census.folders {
            folder.objects.sort_by(|left, right| left.0.cmp(&right.0));
            for (object, stat) in folder.objects {
                scan.snapshots
                    .entry(SnapshotId::new(&folder.label, &object.timestamp)?)
                    .or_default()
                    .0
                    .push((object, stat));
            }
        }
        let new = scan.infos().into_iter().filter(|key| !self.roots.contains_key(key));
        let new = new.filter_map(|key| Some((scan.stat(&key.0, &key.1)?, key))).collect();
        let read = |(stat, key): (Stat, ObjectKey)| {
            async move {
                let described = repository.describe_info(&key.0, &key.1, stat, source).await;
                let root = described.and_then(|described| described.root.clone());
                Ok((key, unless_transient(root)?))
            }
            .boxed()
        };
        for (key, root) in concurrently_small(new, read).await? {
            if !root.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
                self.roots.insert(key, root);
            }
        }
        scan.leases.extend(self.leases().await?);
        let without_info = scan.without_info().into_iter().cloned().collect();
        repository.discount_verified(&mut scan.leases, without_info).boxed().await?;
        // Check that the repository is still mounted: an unmounted file system lists as empty.
        repository.check_there().await?;
        Ok(scan)
    }

    /// Clears the marking state, so that a different set of garbage can be marked.
    pub(crate) fn reset(&mut self) {
        self.marked.clear();
        self.unreadable.clear();
    }

    /// Removes everything that `scan` references from `garbage`.
    pub(crate) async fn mark(&mut self, scan: &Scan, garbage: &mut Garbage) -> Result<()> {
        for stray in &scan.strays {
            garbage.keep_all_packs();
            let unreadable = Unreadable { error: Error::invalid(&*stray.problem), covers_all: true };
            self.unreadable.insert(Referrer::Stray(stray.path.clone()), unreadable);
        }
        let mut infos = scan.infos();
        infos.retain(|key| !self.marked.contains(key));
        // Visit the newest snapshots first: they reference the most packs, and a snapshot that cannot reference the
        // remaining garbage is skipped.
        infos.sort_by(|a, b| b.0.timestamp().cmp(a.0.timestamp()));
        let (mut parts, mut marking) = (Vec::new(), Marking::new(self.stored.clone()));
        self.progress.begin("reading snapshots", infos.len());
        for key in infos {
            self.progress.advance(1);
            match self.roots.get(&key).cloned() {
                None => continue,
                Some(Ok(root)) => {
                    garbage.keep_objects(&key.0, |found| root.names(&found.object));
                    for job in root.jobs.iter() {
                        garbage.folders.remove(job);
                    }
                    if may_reference(&root, garbage) {
                        parts.extend(root.parts.iter().map(|part| (key.clone(), part.clone())));
                    }
                }
                Some(Err(error)) => {
                    garbage.keep_objects(&key.0, |_| true);
                    match self.salvages && error.kind() == ErrorKind::Corrupt {
                        // Use the manifest parts instead. A renamed snapshot fails here: its parts are rejected too.
                        true if self.mark_without_info(scan, &key.0, garbage).await? => {}
                        _ => self.keep_for_unreadable(&key.0, error, None, garbage),
                    }
                }
            }
            self.marked.insert(key);
            if parts.len() >= PARALLEL {
                self.mark_parts(scan, std::mem::take(&mut parts), &mut marking, garbage).await?;
            }
        }
        self.mark_parts(scan, parts, &mut marking, garbage).await?;
        for snapshot in scan.without_info() {
            if scan.has_writer(snapshot) {
                self.mark_folder(scan, snapshot, garbage).await?;
            } else if !self.mark_without_info(scan, snapshot, garbage).await? {
                let error =
                    Error::corrupt("it has lost its info, and its manifest parts are damaged or may be incomplete");
                self.keep_for_unreadable(snapshot, error, None, garbage);
            }
        }
        self.mark_leases(scan, garbage).await
    }

    async fn mark_parts(
        &mut self,
        scan: &Scan,
        parts: Vec<(ObjectKey, String)>,
        marking: &mut Marking,
        garbage: &mut Garbage,
    ) -> Result<()> {
        let repository = self.repository;
        let read = |parts: Vec<(ObjectKey, String)>, source| {
            concurrently(parts, move |(key, part): (ObjectKey, String)| {
                Box::pin(async move {
                    let listed = SnapshotObject::parse(&part).and_then(|object| scan.stat(&key.0, &object));
                    let packs = unless_transient(repository.packs_named_by(&key.0, &part, listed, source).await)?;
                    Ok((key, part, packs))
                })
            })
        };
        let mut found = read(parts, self.source).await?;
        if let Some(are_stored) = marking.are_stored.as_mut().filter(|_| repository.summary_cache.is_some()) {
            let doubtful =
                found.extract_if(.., |(.., packs)| packs.as_ref().is_ok_and(|one| !are_stored.holds_for(one)));
            let doubtful = Vec::from_iter(doubtful.map(|(key, part, _)| (key, part)));
            found.extend(read(doubtful, Source::Storage).await?);
        }
        for (key, part, packs) in found {
            match packs {
                Ok(packs) => {
                    marking.kept.new_uses(&packs).for_each(|one| garbage.keep_pack(&one.pack));
                    let is_whole = marking.are_stored.as_mut().is_some_and(|are_stored| are_stored.holds_for(&packs));
                    self.whole_parts.extend(is_whole.then_some(part));
                }
                // The snapshot was dropped after the scan, so its unreadable part protects nothing.
                Err(_) if !repository.exists(&repository.layout.path_of(&key.0, &key.1)).await? => {
                    self.marked.remove(&key);
                }
                Err(error) => {
                    let root = self.roots.get(&key).and_then(|root| root.as_ref().ok());
                    let jobs = root.filter(|root| root.jobs_are_complete).map(|root| root.jobs.to_vec());
                    self.keep_for_unreadable(&key.0, error, jobs, garbage);
                }
            }
        }
        Ok(())
    }

    async fn mark_leases(&mut self, scan: &Scan, garbage: &mut Garbage) -> Result<()> {
        let mut leased = BTreeSet::new();
        for found in &scan.leases {
            match &found.content {
                _ if found.remaining_ms == 0 => {}
                Ok(lease) => {
                    found.copying.prefixes.iter().for_each(|job| garbage.keep_packs_of(job));
                    if let Some(new) = &lease.writes {
                        garbage.keep_packs_of(&new.pack_prefix);
                        garbage.keep_objects(&new.snapshot, |found| found.jobs.contains(&new.pack_prefix));
                        leased.insert(&new.snapshot);
                    }
                    for snapshot in &lease.reads {
                        garbage.keep_objects(snapshot, |_| true);
                        leased.insert(snapshot);
                    }
                }
                Err(error) => {
                    garbage.keep_all_packs();
                    let unreadable = Unreadable { error: error.clone(), covers_all: true };
                    self.unreadable.insert(Referrer::Lease(found.path.clone()), unreadable);
                }
            }
        }
        for snapshot in leased {
            self.mark_folder(scan, snapshot, garbage).await?;
        }
        Ok(())
    }

    /// Keeps the packs referenced by the intact, non-garbage manifest parts in a snapshot's folder, whether or not an
    /// `__info_` object lists the parts. Returns false if a part is corrupt.
    pub(crate) async fn mark_folder(&mut self, scan: &Scan, id: &SnapshotId, garbage: &mut Garbage) -> Result<bool> {
        let Some(objects) = scan.snapshots.get(id) else { return Ok(true) };
        let is_wanted =
            |object: &SnapshotObject| object.is_part() && garbage.has_packs() && !garbage.has_object(id, object);
        let parts = Vec::from_iter(objects.0.iter().filter(|(object, _)| is_wanted(object)).cloned());
        let (repository, source, mut is_intact) = (self.repository, self.source, true);
        let read = |(object, stat): (SnapshotObject, Stat)| {
            async move { unless_transient(repository.packs_named_by(id, &object.name(), Some(stat), source).await) }
                .boxed()
        };
        for read in concurrently(parts, read).await? {
            match read {
                Ok(summary) => summary.packs().for_each(|pack| garbage.keep_pack(pack)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) if error.kind() == ErrorKind::Corrupt => is_intact = false,
                Err(error) => self.keep_for_unreadable(id, error, None, garbage),
            }
        }
        Ok(is_intact)
    }

    /// Like [`Collector::mark_folder`], for a committed snapshot whose info is lost or corrupt. Also returns false if a part
    /// may be missing, unless the snapshot is garbage itself.
    async fn mark_without_info(&mut self, scan: &Scan, id: &SnapshotId, garbage: &mut Garbage) -> Result<bool> {
        if !self.mark_folder(scan, id, garbage).await? {
            return Ok(false);
        }
        let objects = Vec::from_iter(scan.snapshots.get(id).into_iter().flat_map(Objects::keys));
        if !garbage.has_packs() || objects.iter().any(|object| garbage.has_object(id, object)) {
            return Ok(true);
        }
        Ok(matches!(unless_transient(self.repository.may_lack_part(id, &objects).boxed().await)?, Ok(false)))
    }

    /// Keeps the packs of `jobs`, or all packs, because the snapshot cannot be read.
    fn keep_for_unreadable(
        &mut self,
        id: &SnapshotId,
        error: Error,
        jobs: Option<Vec<PackPrefix>>,
        garbage: &mut Garbage,
    ) {
        match &jobs {
            Some(jobs) => jobs.iter().for_each(|job| garbage.keep_packs_of(job)),
            None => garbage.keep_all_packs(),
        }
        self.unreadable.insert(Referrer::Snapshot(id.clone()), Unreadable { error, covers_all: jobs.is_none() });
    }

    /// Messages about packs that were kept because some references were unreadable.
    pub(crate) fn problems(&self) -> Vec<String> {
        let explain = |(subject, Unreadable { error, covers_all }): (&Referrer, &Unreadable)| {
            let advice = match subject {
                // Its error says what to do.
                Referrer::Stray(_) => "",
                Referrer::Lease(_) => {
                    ". Make the file readable, or delete it while no cluster runs a job on this repository"
                }
                Referrer::Snapshot(_) => ". Make it readable or drop it",
            };
            let kept = if *covers_all { "all packs were kept" } else { "the packs that it may use were kept" };
            format!("Cannot read the references of {subject}, so {kept}: {error}{advice}, then run PRUNE REPOSITORY")
        };
        let full = self.kept_for_lack_of_space.then(|| {
            "Some objects were kept because the storage is too full to announce their deletion, and an unfinished backup \
             or a job with an expired lease may still use them. Drop another snapshot or add space, then run PRUNE \
             REPOSITORY"
                .to_owned()
        });
        self.unreadable.iter().map(explain).chain(full).collect()
    }

    /// Deletes `garbage`, which must have been through `mark`. On return, `garbage` holds only what was deleted.
    pub(crate) async fn sweep(&mut self, garbage: &mut Garbage) -> Result<()> {
        let (repository, layout) = (self.repository, &self.repository.layout);
        self.locked = repository.keep_locked(garbage, &mut self.clock).await?;
        let announced = self.announce_and_recheck(garbage).await?;
        let (spared, mut intents) = (self.marked.clone(), announced.clone().unwrap_or_default());
        let deleting = async {
            if announced.is_none() {
                intents = self.make_room(garbage).await?;
            }
            self.delete(garbage).await
        };
        let deleted = deleting.await;
        // Some deletes may have been applied even if others failed.
        match self.audit_unless_announced(announced.as_deref(), &spared).await {
            Err(error) if deleted.is_ok() || error.kind() == ErrorKind::Corrupt => return Err(error),
            _ => deleted?,
        }
        repository.delete_all(intents).await?;
        repository.remove_spent_intents(self.clock).await?;
        repository.remove_unused_guards(&Vec::from_iter(garbage.objects.keys())).await?;
        repository.delete_all(garbage.paths(layout, |kind| kind == ObjectKind::Drop)).await?;
        repository.remove_emptied_links(garbage.objects.keys().map(SnapshotId::label).collect()).await?;
        // Check that the repository is still mounted: deletes on an unmounted file system appear to succeed.
        repository.check_there().await
    }

    /// Deletes all of `garbage` but its markers, packs first. Without a marker, a meta goes before its parts. Left alone, it
    /// would look like a snapshot that has lost its info and parts, and keep all packs.
    async fn delete(&self, garbage: &Garbage) -> Result<()> {
        let (repository, layout, progress) = (self.repository, &self.repository.layout, &self.progress);
        let mut confirmed = garbage.intent(layout);
        progress.begin("deleting objects", garbage.packs.len() + confirmed.objects.len());
        // Only a job that never committed can have stored more than the listing showed.
        if repository.deletes_in_bulk() && !garbage.unfinished {
            (confirmed.pack_prefixes, confirmed.packs) = (BTreeSet::new(), garbage.packs.keys().copied().collect());
        }
        let delete_folder = |job: PackPrefix| {
            let packs = garbage.packs.range(job.pack_ids()).count();
            repository.delete(layout.job_packs(&job), true).map_ok(move |()| progress.advance(packs)).boxed()
        };
        concurrently(confirmed.pack_prefixes.into_iter().collect(), delete_folder).await?;
        let advance = |objects| progress.advance(objects);
        repository.delete_counting(confirmed.packs.iter().map(|pack| layout.pack(pack)).collect(), &advance).await?;
        let is_marked = |objects: &Vec<GarbageObject>| {
            self.unwritten_marker.is_none() && objects.iter().any(|found| found.object.kind == ObjectKind::Drop)
        };
        let mut metas = Vec::new();
        for (id, objects) in garbage.objects.iter().filter(|(_, objects)| !is_marked(objects)) {
            let own = objects.iter().filter(|found| found.object.kind == ObjectKind::Meta);
            metas.extend(own.filter_map(|found| confirmed.objects.take(&layout.path_of(id, &found.object))));
        }
        repository.delete_counting(metas, &advance).await?;
        repository.delete_counting(confirmed.objects.into_iter().collect(), &advance).await
    }

    /// Audits the snapshots that are not among the `spared`, unless the deletion had `intents` and they are still there.
    async fn audit_unless_announced(&mut self, intents: Option<&[String]>, spared: &BTreeSet<ObjectKey>) -> Result<()> {
        let mut is_announced = intents.is_some();
        for intent in intents.unwrap_or_default() {
            is_announced = is_announced && self.repository.exists(intent).await?;
        }
        if is_announced {
            return Ok(());
        }
        // The deletion stays the last phase that the caller sees.
        self.progress = PruneProgress::default();
        let infos = self.scan().await?.infos();
        self.repository.audit(infos.iter().filter(|key| !spared.contains(key)).map(|(id, _)| id).collect()).await
    }

    /// Announces `garbage`, marks it again, and returns the paths of the intents. `None` if the storage is full.
    async fn announce_and_recheck(&mut self, garbage: &mut Garbage) -> Result<Option<Vec<String>>> {
        let mut intents = Vec::new();
        let announced = async {
            self.write_marker().await?;
            self.repository.announce(garbage.intent(&self.repository.layout), &mut intents).await?;
            if !intents.is_empty() {
                let scan = self.scan().await?;
                self.mark(&scan, garbage).await?;
            }
            Ok::<(), Error>(())
        };
        let Err(error) = announced.await else { return Ok(Some(intents)) };
        // No delete relies on the intents yet, so they can be withdrawn.
        self.repository.delete_all(intents).await?;
        if error.kind() == ErrorKind::NoSpace { Ok(None) } else { Err(error) }
    }

    async fn write_marker(&mut self) -> Result<()> {
        if let Some((path, bytes)) = &self.unwritten_marker {
            self.repository.put_small(path, bytes.clone()).await?;
            self.unwritten_marker = None;
        }
        Ok(())
    }

    /// Deletes packs that need no intent, in growing batches, until the intent fits, and returns its paths. If it never
    /// fits, reduces `garbage` to what needs none.
    async fn make_room(&mut self, garbage: &mut Garbage) -> Result<Vec<String>> {
        let repository = self.repository;
        let unreachable = self.beyond_any_commit(garbage).await?;
        let packs: Vec<&PackId> = unreachable.packs.keys().collect();
        let mut deleted = 0;
        self.progress.begin("making room in full storage", packs.len());
        while deleted < packs.len() {
            let batch = &packs[deleted..packs.len().min(2 * deleted + 1)];
            repository.delete_all(batch.iter().map(|pack| repository.layout.pack(pack)).collect()).await?;
            deleted += batch.len();
            self.progress.advance(batch.len());
            if let Some(intents) = self.announce_and_recheck(garbage).await? {
                return Ok(intents);
            }
        }
        self.kept_for_lack_of_space = unreachable.len() < garbage.len();
        *garbage = unreachable;
        if self.kept_for_lack_of_space {
            // The markers tell the next prune that the jobs which wrote the kept packs have ended.
            garbage.keep_markers();
        }
        Ok(Vec::new())
    }

    /// The part of `garbage` that no backup can commit, however long it has been paused.
    async fn beyond_any_commit(&mut self, garbage: &mut Garbage) -> Result<Garbage> {
        let mut scan = self.scan().await?;
        self.mark(&scan, garbage).await?;
        let mut unreachable = garbage.clone();
        scan.leases = self.leases_without_expiry();
        self.mark_leases(&scan, &mut unreachable).await?;
        for (id, objects) in &scan.snapshots {
            let roots = objects.keys().filter_map(|info| self.roots.get(&(id.clone(), info.clone()))?.as_ref().ok());
            let roots: Vec<&Root> = roots.collect();
            if objects.keys().any(|object| object.is_part() && !roots.iter().any(|root| root.names(object))) {
                self.mark_folder(&scan, id, &mut unreachable).await?;
            }
        }
        Ok(unreachable)
    }
}
