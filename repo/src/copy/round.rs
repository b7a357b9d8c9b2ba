//! A few snapshots that are copied together, so that they share listings and transfers.

use super::packs::{Mover, PackCopy};
use super::report::Entry;
use super::snapshot::{Snapshot, being_deleted};
use crate::format::layout::{PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::format::pack::FOOTER_BYTES;
use crate::protect::lease::Copying;
use crate::read::bulk_listing::Selection;
use crate::read::health::{Health, Wanted};
use crate::read::snapshots::without_guards;
use crate::repository::Repository;
use crate::repository::objects::{Packs, concurrently_small, unless_transient};
use crate::repository::pack_listing::Listing;
use crate::verdict::{Check, Damage, DamageKind, Depth, is_damage};
use crate::verify::{PackContents, UsedPacks};
use crate::write::references::References;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(super) const MAX_SNAPSHOTS: usize = 32;
/// A round takes no further snapshot once its snapshots reference this many packs.
const MAX_REFERENCES: usize = 500_000;

/// Snapshots whose metadata is read or written at once.
const SNAPSHOTS_AT_ONCE: usize = 8;

/// The snapshots to copy, each with its only info in the source if that has been listed.
pub(super) type Queue = VecDeque<(SnapshotId, Option<SnapshotObject>)>;

pub(super) struct Round<'a> {
    source: &'a Repository,
    target: &'a Repository,
    /// The snapshots that have not failed.
    members: Vec<(Snapshot, Entry)>,
    failed: Vec<Entry>,
    references: References,
    /// How the target last listed them.
    stored: Packs,
    /// The packs to move, with their sizes in the source.
    wanted: BTreeMap<PackId, u64>,
    /// Those of them that the target has under a lock that is too weak.
    weakly_locked: BTreeSet<PackId>,
}

pub(super) fn lost_info() -> Error {
    Error::corrupt("it has lost its info in the source; copy it back there, or drop it by its timestamp")
}

impl<'a> Round<'a> {
    /// Reads the next snapshots of `queue`.
    pub(super) async fn read(source: &'a Repository, target: &'a Repository, queue: &mut Queue) -> Result<Round<'a>> {
        let (members, failed, references, stored, wanted, weakly_locked) = Default::default();
        let (mut round, mut count) =
            (Round { source, target, members, failed, references, stored, wanted, weakly_locked }, 0);
        let next = Vec::from_iter(queue.iter().take(MAX_SNAPSHOTS).cloned());
        let mut reads = stream::iter(next)
            .map(|(id, info)| Snapshot::read(source, target, id, info).boxed())
            .buffered(SNAPSHOTS_AT_ONCE)
            .boxed();
        let mut failures = Vec::new();
        while count < MAX_REFERENCES
            && let Some(read) = reads.next().await
            && let Some((id, _)) = queue.pop_front()
        {
            let entry =
                Entry { label: id.label().to_owned(), timestamp: id.timestamp().to_owned(), ..Entry::default() };
            match unless_transient(read)? {
                Ok(snapshot) => {
                    count += snapshot.references.packs.len();
                    round.references.include(&snapshot.references);
                    let entry = Entry {
                        was_present: snapshot.is_present,
                        damaged_metadata: snapshot.is_damaged,
                        is_global: snapshot.info.is_global(),
                        ..entry
                    };
                    round.members.push((snapshot, entry));
                }
                Err(error) => failures.push((entry, error)),
            }
        }
        drop(reads);
        for (entry, error) in failures {
            round.fail(entry, error).await?;
        }

        Ok(round)
    }

    pub(super) fn snapshots(&self) -> Vec<SnapshotId> {
        self.members.iter().map(|(snapshot, _)| snapshot.id.clone()).collect()
    }

    /// What the lease in the target says about the snapshots and their packs.
    pub(super) fn copying(&self) -> Copying {
        let unpublished = self.members.iter().filter(|(one, _)| !one.is_present && !one.has_lost_info);
        Copying {
            prefixes: self.own_prefixes().chain(self.references.jobs()).collect(),
            unpublished: unpublished.map(|(one, _)| one.id.clone()).collect(),
        }
    }

    fn own_prefixes(&self) -> impl Iterator<Item = PackPrefix> {
        self.members.iter().filter_map(|(snapshot, _)| snapshot.info.pack_prefix.parse().ok())
    }

    pub(super) fn into_entries(self) -> Vec<Entry> {
        let describe = |(one, entry): (Snapshot, Entry)| Entry {
            stored_for: (one.needs_lock || !one.is_present).then_some((one.info.cluster_id, one.info.database_id)),
            ..entry
        };
        self.members.into_iter().map(describe).chain(self.failed).collect()
    }

    /// Records an error that concerns one snapshot, and returns any other.
    async fn fail(&mut self, entry: Entry, error: Error) -> Result<()> {
        let error = match error.kind() {
            _ if is_damage(&error) => {
                match self.source.verdict(&SnapshotId::new(&entry.label, &entry.timestamp)?, Depth::Folder).await? {
                    verdict if verdict.is_removed() => Error::not_found("it was dropped from the source"),
                    verdict if verdict.is(DamageKind::LostInfo) => lost_info(),
                    _ => Error::corrupt(format!(
                        "it is damaged in the source ({error}). Run REPAIR SNAPSHOT there, and copy again"
                    )),
                }
            }
            ErrorKind::AlreadyExists | ErrorKind::Conflict | ErrorKind::NotSupported => error,
            _ => return Err(error),
        };
        self.failed.push(Entry { error: Some(error), ..entry });
        Ok(())
    }

    /// Takes one result per member, and removes and returns the members that failed.
    fn take_failures(&mut self, results: Vec<Result<()>>) -> Vec<(Entry, Error)> {
        let mut failures = Vec::new();
        for ((snapshot, entry), result) in std::mem::take(&mut self.members).into_iter().zip(results) {
            match result {
                Ok(()) => self.members.push((snapshot, entry)),
                Err(error) => failures.push((entry, error)),
            }
        }
        failures
    }

    /// Removes the members that failed. An error that concerns more than one snapshot ends the copy.
    async fn settle(&mut self, results: Vec<Result<()>>) -> Result<()> {
        for (entry, error) in self.take_failures(results) {
            self.fail(entry, error).await?;
        }
        Ok(())
    }

    /// Finds the packs to move. Those in `counted` are left out of the entries' sizes, and the others are added to it.
    /// With `uses_cache`, a pack that this process has compared is only listed, until either side changes. If that holds
    /// for all of a job's packs, the source's listing of that job may be the one of the backup's commit.
    pub(super) async fn compare(&mut self, counted: &mut BTreeSet<PackId>, uses_cache: bool) -> Result<()> {
        let (source, target, jobs) = (self.source, self.target, self.references.jobs());
        let recent = if uses_cache { source.recent_listing_for(&self.references) } else { Listing::default() };
        let reused_jobs = recent.jobs.clone();
        let (mut listing, stored) = futures::try_join!(source.extend_listing(recent, &jobs), target.packs_of(&jobs))?;
        let (bad_here, bad_there) = futures::try_join!(source.damaged_packs(), target.damaged_packs())?;
        // A pack that is read needs its present size, and a repair may have changed that.
        let is_read = |pack: &&PackId| {
            let stats = listing.packs.get(pack).zip(stored.get(pack));
            let is_equal = stats.is_some_and(|(here, there)| target.checked(*pack, *there).equals(*here));
            !is_equal || bad_here.contains(pack) || bad_there.contains(pack)
        };
        let unlisted = self.references.packs.keys().filter(|pack| reused_jobs.contains(&pack.prefix()));
        listing.forget_jobs_of(&unlisted.filter(is_read).copied().collect());
        let offered = source.extend_listing(listing, &jobs).await?.packs;
        let size = |packs: &Packs, pack: &PackId| packs.get(pack).map_or(0, |stat| stat.bytes);
        let mut reused = Vec::new();
        for (pack, usage) in &self.references.packs {
            let (bytes, is_known_bad) = (size(&offered, pack), bad_here.contains(pack) || bad_there.contains(pack));
            if is_known_bad || !usage.fits(bytes) || size(&stored, pack) != bytes {
                self.wanted.insert(*pack, bytes);
            } else if self.members.iter().any(|(one, _)| !one.is_present && one.references.packs.contains_key(pack)) {
                reused.push((*pack, bytes));
            }
        }
        self.stored = stored;
        let (offered, stored, begun_ms) = (&offered, &self.stored, now_ms());
        reused.retain(|(pack, _)| !uses_cache || !target.checked(pack, stored[pack]).equals(offered[pack]));
        // A repair on either side may have left out blobs that no snapshot there needed. The footer hashes them all.
        let differs = |(pack, bytes): (PackId, u64)| {
            async move {
                let (paths, footer) =
                    ((source.layout.pack(&pack), target.layout.pack(&pack)), bytes - FOOTER_BYTES..bytes);
                let (here, there) =
                    futures::join!(source.slice(&paths.0, footer.clone()), target.slice(&paths.1, footer));
                let is_same = matches!((unless_transient(here)?, unless_transient(there)?), (Ok(a), Ok(b)) if a == b);
                if is_same {
                    target.remember_check(&pack, stored[&pack], begun_ms, |one| {
                        one.set_original(offered[&pack], begun_ms)
                    });
                }
                Ok((!is_same).then_some((pack, bytes)))
            }
            .boxed()
        };
        let different = concurrently_small(reused, differs).await?;
        self.wanted.extend(different.into_iter().flatten());
        for (snapshot, entry) in &mut self.members {
            for pack in snapshot.references.packs.keys() {
                if let Some(bytes) = self.wanted.get(pack).filter(|_| counted.insert(*pack)) {
                    (entry.packs, entry.bytes) = (entry.packs + 1, entry.bytes + bytes);
                }
            }
        }
        Ok(())
    }

    /// Fails the snapshots that would bring back an object which an intent covers. They could not be committed, and each
    /// attempt would keep a killed deleter's intent from ending, because that waits until its objects are gone.
    pub(super) async fn refuse_announced(&mut self) -> Result<()> {
        // A snapshot that the target has already keeps its objects there anyway, and may need a repair.
        if self.members.iter().all(|(one, _)| one.is_present) {
            return Ok(());
        }
        let deletions = self.target.pending_deletions().await?;
        let is_blocked = |one: &Snapshot| !one.is_present && one.is_announced(self.target, &deletions);
        for (_, entry) in self.members.extract_if(.., |(one, _)| is_blocked(one)) {
            self.failed.push(Entry { error: Some(being_deleted()), packs: 0, bytes: 0, ..entry });
        }
        self.wanted.retain(|pack, _| self.members.iter().any(|(one, _)| one.references.packs.contains_key(pack)));
        Ok(())
    }

    /// Finds the snapshots to lock, and adds the packs that they cannot reuse in compliance mode. `new_object` is the path
    /// of an object that was just written to the target.
    pub(super) async fn plan_locks(&mut self, new_object: &str) -> Result<()> {
        let target = self.target;
        if target.object_lock.is_none() {
            return Ok(());
        }
        // A default retention would lock new versions as weakly, and each attempt would store them again.
        let replaces = target.wants_compliance() && target.governance_lock(new_object).await?.is_none();
        let mut packs = BTreeSet::new();
        for (snapshot, _) in &mut self.members {
            let is_written = !snapshot.is_present
                || snapshot.is_damaged
                || snapshot.references.packs.keys().any(|pack| self.wanted.contains_key(pack));
            snapshot.needs_lock = is_written
                || snapshot.is_unlocked(target).await?
                || target.snapshot_lock(&snapshot.id).await?.is_none();
            snapshot.replaces_weak_locks = snapshot.needs_lock && replaces;
            if snapshot.replaces_weak_locks {
                packs.extend(snapshot.references.packs.keys().copied());
            }
        }
        self.weakly_locked = target.weakly_locked(packs.into_iter().collect(), &self.stored).await?;
        let stored = target.packs_of(&self.weakly_locked.iter().map(PackId::prefix).collect()).await?;
        for (pack, stat) in stored.into_iter().filter(|(pack, _)| self.weakly_locked.contains(pack)) {
            self.wanted.entry(pack).or_insert(stat.bytes);
        }
        Ok(())
    }

    /// Under Object Lock, learns which of the packs to move the target's other snapshots use. That lists all of them, so a
    /// schedule does it only if the target lacks a pack of an earlier backup.
    pub(super) async fn find_lost_packs(&self, used: &mut UsedPacks, is_scheduled: bool) -> Result<()> {
        let mut jobs = BTreeSet::from_iter(self.wanted.keys().map(PackId::prefix));
        if is_scheduled {
            jobs = &jobs - &self.own_prefixes().collect();
        }
        if self.target.object_lock.is_some()
            && !jobs.is_empty()
            && let Err(error) = unless_transient(used.read(self.target, &jobs).await)?
        {
            tracing::warn!(%error, "cannot tell which packs the target has lost; they are locked when the copy commits");
        }
        Ok(())
    }

    pub(super) async fn transfer(&mut self, mover: &dyn Mover, used: &UsedPacks) -> Result<()> {
        let (mut left, mut damaged) = (self.wanted.keys().copied().collect::<BTreeSet<_>>(), BTreeMap::new());
        while !left.is_empty() {
            let parts = BTreeMap::from_iter(self.members.iter().flat_map(|(one, _)| one.parts_naming(&left)));
            let mut packs = Vec::new();
            for contents in self.source.expected_blobs(parts.into_values().collect(), &left).boxed().await? {
                left.remove(&contents.id);
                let (bytes, is_metadata) = (self.wanted[&contents.id], self.references.packs[&contents.id].is_metadata);
                let users = || self.members.iter().filter(|(one, _)| one.references.packs.contains_key(&contents.id));
                let is_in_use = used.contains(&contents.id) || users().any(|(one, _)| one.is_present);
                let needs_new_version = self.weakly_locked.contains(&contents.id)
                    || is_in_use && users().any(|(one, _)| one.replaces_weak_locks);
                let contents = PackContents { bytes, ..contents };
                packs.push(PackCopy { contents, is_metadata, needs_new_version, is_in_use });
            }
            if packs.is_empty() {
                return Err(Error::bug("the manifests do not name the packs to copy"));
            }
            damaged.extend(mover.transfer(packs).await?);
        }
        let mut results = Vec::new();
        for (snapshot, entry) in &mut self.members {
            entry.damaged_packs =
                damaged.keys().copied().filter(|pack| snapshot.references.packs.contains_key(pack)).collect();
            let describe =
                |pack| Err(Error::corrupt(format!("'{}': {}", self.source.layout.pack(pack), damaged[pack])));
            results.push(entry.damaged_packs.first().map_or(Ok(()), describe));
        }
        self.settle(results).await
    }

    /// Writes and locks the metadata, and confirms it in the order that [`crate::protect::intent`] requires.
    pub(super) async fn commit(&mut self) -> Result<()> {
        let staged = self
            .each(|round, snapshot| snapshot.stage(round.source, round.target).map(unless_transient).boxed())
            .await?;
        self.settle(staged).await?;
        let ready = self.check(false).await?;
        self.settle(ready).await?;
        self.copy_wrong_rows().boxed().await?;
        let published = self.each(|round, snapshot| round.publish(snapshot).boxed()).await?;
        let confirmed = self.check(true).await?;
        self.mark_doubtful(&published, &confirmed).boxed().await?;
        let results = published.into_iter().zip(confirmed).map(|(published, confirmed)| published.and(confirmed));
        let failures = self.take_failures(results.collect());
        self.failed.extend(failures.into_iter().map(|(entry, error)| Entry { error: Some(error), ..entry }));
        Ok(())
    }

    /// Marks the snapshots with wrong rows before they appear, because the copy may be interrupted after that.
    async fn copy_wrong_rows(&mut self) -> Result<()> {
        let ids = self.snapshots().into_iter().collect();
        let source = self.source.recorded_health(Wanted::Only(&ids)).await?;
        self.members.iter_mut().for_each(|(_, entry)| entry.may_lack_mark = source.unreadable.is_some());
        for id in &ids {
            if let Some(problem) = source.wrong_rows(id) {
                self.target.store_wrong_rows(id, &problem).await?;
            }
        }
        Ok(())
    }

    /// Takes a step for every member, and returns the results in their order.
    fn each<'b>(
        &'b self,
        step: fn(&'b Self, &'b Snapshot) -> BoxFuture<'b, Result<Result<()>>>,
    ) -> BoxFuture<'b, Result<Vec<Result<()>>>> {
        // Two locks on one pack would race.
        let share_packs =
            self.members.iter().map(|(one, _)| one.references.packs.len()).sum::<usize>() > self.references.packs.len();
        let at_once = if self.target.object_lock.is_some() && share_packs { 1 } else { SNAPSHOTS_AT_ONCE };
        stream::iter(0..self.members.len())
            .map(move |at| step(self, &self.members[at].0))
            .buffered(at_once)
            .try_collect()
            .boxed()
    }

    /// Writes the info and locks the snapshot. The inner error is a refused lock, which concerns only this snapshot.
    async fn publish(&self, snapshot: &Snapshot) -> Result<Result<()>> {
        let (target, mut retention) = (self.target, None);
        if snapshot.needs_lock {
            // A snapshot whose contents cannot be locked must not appear.
            let packs = snapshot.references.packs.keys().copied().collect();
            retention = match unless_transient(target.lock_contents(&snapshot.info, packs, &self.stored).await)? {
                Ok(retention) => retention,
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Err(being_deleted())),
                Err(error) => return Ok(Err(error)),
            };
        }
        if !snapshot.is_present || snapshot.is_damaged {
            target.mark_unconfirmed(&snapshot.id, retention.is_some()).await?;
        }
        snapshot.publish(target).await?;
        let Some(retention) = retention else { return Ok(Ok(())) };
        unless_transient(target.lock_info(&snapshot.id, retention).await)
    }

    async fn check(&mut self, is_published: bool) -> Result<Vec<Result<()>>> {
        let (target, mut results) = (self.target, Vec::new());
        let known = target.unusable_objects().await?;
        self.stored.clear();
        self.stored = target.packs_of(&self.references.jobs()).await?;
        let labels = Vec::from_iter(self.members.iter().map(|(one, _)| one.id.label().to_owned()));
        for ((snapshot, _), folder) in
            self.members.iter().zip(target.label_folders(&labels, Selection::Scattered).await?)
        {
            results.push(snapshot.check(target, &known, &self.stored, &without_guards(folder?.objects), is_published));
        }
        target.check_there().await.map(|()| results)
    }

    /// Lists a snapshot as damaged until a copy has confirmed and locked it. Its info stays, since another copy may have
    /// just done so. Also copies a mark of wrong rows that the source has got meanwhile.
    async fn mark_doubtful(&self, published: &[Result<()>], confirmed: &[Result<()>]) -> Result<()> {
        let ids = self.snapshots().into_iter().collect();
        let source = self.source.recorded_health(Wanted::Only(&ids)).await?;
        let mut health = self.target.recorded_health(Wanted::Only(&ids)).await?;
        if self.update(&mut health, &source, published, confirmed).await? {
            health = self.target.recorded_health(Wanted::All).await?;
            self.update(&mut health, &source, published, confirmed).await?;
            self.target.write_health(&mut health).await?;
        }
        let mut markers = Vec::from_iter(self.members.iter().map(|(one, _)| self.target.unconfirmed_marker(&one.id)));
        markers.retain(|path| health.unconfirmed.contains_key(path));
        self.target.delete_all(markers).await
    }

    /// Returns whether it has changed `health`.
    async fn update(
        &self,
        health: &mut Health,
        source: &Health,
        published: &[Result<()>],
        confirmed: &[Result<()>],
    ) -> Result<bool> {
        let mut has_changed = false;
        for (at, (snapshot, _)) in self.members.iter().enumerate() {
            let mark = match &published[at] {
                Err(_) if !self.target.has_info(&snapshot.id).await? => continue,
                _ if confirmed[at].is_err() => Some(DamageKind::Unconfirmed),
                Err(_) if snapshot.is_unlocked(self.target).await? => Some(DamageKind::UnlockedCopy),
                _ => None,
            };
            let entry = health.snapshots.entry(snapshot.id.clone()).or_default();
            if !snapshot.is_present {
                // What was read of an earlier copy, since dropped, says nothing about this one.
                has_changed |= std::mem::take(&mut entry.verified_ms) > 0;
                has_changed |= health.drilled.remove(&snapshot.id).is_some();
                has_changed |= entry.wrong_rows().is_some() && entry.metadata_damage.take().is_some();
            }
            if let Some(problem) = source.wrong_rows(&snapshot.id).filter(|_| entry.wrong_rows().is_none()) {
                (entry.metadata_damage, has_changed) = (Some(problem), true);
            }
            if mark.is_none()
                && entry.has(DamageKind::UnlockedCopy)
                && (self.target.lock_refusal().is_some() || self.target.lacks_lock_settings().await?)
            {
                continue;
            }
            has_changed |= entry.update(Check::Copy, mark.map(Damage::of_kind));
        }
        Ok(has_changed)
    }
}
