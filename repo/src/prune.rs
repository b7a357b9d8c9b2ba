//! PRUNE REPOSITORY: finds everything that no snapshot or running job needs, and hands it to the [collector](crate::collector).
//!
//! An unreferenced object is garbage once its job is known to be over: it committed, was dropped, or its lease expired.
//! Coffer 0.1.0 takes no leases, so any other job counts as running until it has written nothing for a week.

use crate::collector::{Collector, Scan};
use crate::garbage::{Garbage, GarbageObject};
use crate::intent::ABANDONED_MS;
use crate::layout::{Layout, ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::lease::Remover;
use crate::objects::{Packs, Stat, concurrently, unless_transient};
use crate::repository::Repository;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};

const UNREFERENCED: &str = "no snapshot or running job needs it";
const UNLEASED: &str = "no readable snapshot or lease accounts for it, and it is less than 7 days old";

/// What PRUNE deleted, or would delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneReport {
    /// One entry per folder and outcome. Objects that snapshots reference are not listed.
    pub items: Vec<PruneItem>,
    /// References that could not be read, and what was kept because of that.
    pub problems: Vec<String>,
}

/// Objects in one job's pack folder or one snapshot folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PruneItem {
    /// The folder.
    pub path: String,
    /// False if they were kept.
    pub deleted: bool,
    /// Their number.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// Why they were deleted or kept.
    pub reason: String,
}

/// A manifest part, meta or drop marker that no info names.
struct Orphan {
    snapshot: SnapshotId,
    object: SnapshotObject,
    stat: Stat,
    jobs: BTreeSet<PackPrefix>,
    /// Other jobs whose packs it references.
    shared: BTreeSet<PackPrefix>,
    /// The objects that a drop marker lists.
    names: BTreeSet<String>,
}

/// What is known about the jobs that wrote to the repository.
#[derive(Default)]
struct Jobs {
    committed: BTreeSet<PackPrefix>,
    expired: BTreeSet<PackPrefix>,
    /// With the holder of the lease.
    running: BTreeMap<PackPrefix, String>,
    recently_active: BTreeSet<PackPrefix>,
    /// Writes at or after this time are recent.
    cutoff_ms: u64,
}

impl Jobs {
    fn new(collector: &Collector<'_>, scan: &Scan, packs: &Packs, orphans: &[Orphan], now_ms: u64) -> Jobs {
        let mut jobs = Jobs { cutoff_ms: now_ms.saturating_sub(ABANDONED_MS), ..Jobs::default() };
        jobs.committed.extend(collector.roots.values().flatten().flat_map(|root| &root.jobs));
        for found in &scan.leases {
            let Ok(lease) = &found.content else { continue };
            let Some(new) = &lease.writes else { continue };
            if found.remaining_ms == 0 {
                jobs.expired.insert(new.pack_prefix);
            } else {
                jobs.running.insert(new.pack_prefix, lease.holder.clone());
            }
        }
        for orphan in orphans {
            jobs.committed.extend(&orphan.shared);
            if orphan.object.kind == ObjectKind::Drop {
                jobs.committed.extend(&orphan.jobs);
            } else if orphan.stat.modified_ms >= jobs.cutoff_ms {
                jobs.recently_active.extend(&orphan.jobs);
            }
        }
        let recent = packs.iter().filter(|(_, stat)| stat.modified_ms >= jobs.cutoff_ms);
        jobs.recently_active.extend(recent.map(|(pack, _)| pack.prefix()));
        jobs
    }

    fn reason_to_keep(&self, job: &PackPrefix) -> Option<String> {
        if let Some(holder) = self.running.get(job) {
            return Some(format!("leased by {holder}"));
        }
        let is_over = self.committed.contains(job) || self.expired.contains(job) || !self.recently_active.contains(job);
        (!is_over).then(|| UNLEASED.to_owned())
    }
}

/// Report entries by folder and reason.
#[derive(Default)]
struct Items(BTreeMap<(String, String), PruneItem>);

impl Items {
    fn add(&mut self, path: String, reason: &str, bytes: u64) {
        let item = self.0.entry((path.clone(), reason.to_owned())).or_insert_with(|| PruneItem {
            path,
            deleted: reason == UNREFERENCED,
            objects: 0,
            bytes: 0,
            reason: reason.to_owned(),
        });
        item.objects += 1;
        item.bytes += bytes;
    }
}

/// The objects of jobs that are over. The others are added to `kept`. Pure.
fn candidates(
    layout: &Layout,
    jobs: &Jobs,
    packs: Packs,
    orphans: &[Orphan],
    holds: &BTreeSet<SnapshotId>,
    kept: &mut Items,
) -> Garbage {
    let mut garbage = Garbage { packs, ..Garbage::default() };
    garbage.packs.retain(|pack, stat| {
        let reason = jobs.reason_to_keep(&pack.prefix());
        reason.inspect(|reason| kept.add(layout.job_packs(&pack.prefix()), reason, stat.bytes)).is_none()
    });
    garbage.folders = garbage.packs.keys().map(PackId::prefix).chain(jobs.expired.iter().copied()).collect();
    let dropped: BTreeSet<(&SnapshotId, &String)> =
        orphans.iter().flat_map(|orphan| orphan.names.iter().map(|name| (&orphan.snapshot, name))).collect();
    for Orphan { snapshot, object, stat, jobs: writers, .. } in orphans {
        let is_dropped = object.kind == ObjectKind::Drop || dropped.contains(&(snapshot, &object.name()));
        let reason = if holds.contains(snapshot) {
            Some("the snapshot is on hold".to_owned())
        } else if writers.is_empty() {
            (!is_dropped && stat.modified_ms >= jobs.cutoff_ms).then(|| UNLEASED.to_owned())
        } else {
            writers.iter().find_map(|job| jobs.reason_to_keep(job))
        };
        if let Some(reason) = reason {
            kept.add(layout.snapshot_folder(snapshot.label()), &reason, stat.bytes);
            continue;
        }
        garbage.folders.extend(writers);
        let object = GarbageObject { object: object.clone(), jobs: writers.clone() };
        garbage.objects.entry(snapshot.clone()).or_default().push(object);
    }
    garbage.unfinished = garbage.folders.iter().any(|job| jobs.expired.contains(job) || !jobs.committed.contains(job));
    garbage
}

impl Repository {
    /// Deletes what no snapshot or running job needs. A dry run writes nothing and reports what would be deleted.
    pub async fn prune(&self, remover: &Remover, dry_run: bool) -> Result<PruneReport> {
        self.lock_aware().await?.prune_unlocked(remover, dry_run).await
    }

    async fn prune_unlocked(&self, remover: &Remover, dry_run: bool) -> Result<PruneReport> {
        let mut collector = Collector::new(self, remover);
        (collector.salvages, collector.clock) = (false, dry_run.then_some(remover.now_ms));
        let now_ms = self.store_time(&mut collector.clock).await?;
        let packs = self.all_packs().await?;
        let mut scan = collector.scan().await?;
        scan.strays.extend(self.stray_holds(&scan.top).await?);
        let orphans = self.orphans(&collector, &scan).await?;
        let jobs = Jobs::new(&collector, &scan, &packs, &orphans, now_ms);
        let (holds, mut items) = (self.holds().await?, Items::default());
        let mut garbage = candidates(&self.layout, &jobs, packs, &orphans, &holds, &mut items);
        collector.mark(&scan, &mut garbage).await?;
        for (id, objects) in &scan.snapshots {
            if !objects.keys().any(|object| object.kind == ObjectKind::Info) {
                collector.mark_folder(&scan, id, &mut garbage).await?;
                // The sweep then removes a guard that is left on its own.
                garbage.objects.entry(id.clone()).or_default();
            }
        }
        if !collector.unreadable.is_empty() {
            // Markers and expired leases show the next run that the packs kept now belong to jobs that are over.
            garbage.objects.clear();
        }
        if dry_run {
            collector.locked = self.keep_locked(&mut garbage, &mut collector.clock).await?;
        } else {
            collector.sweep(&mut garbage).await?;
            if collector.unreadable.is_empty() && collector.locked.len() == 0 {
                self.remove_expired_leases(&mut collector, &scan).await?;
            }
        }
        for (pack, stat) in &garbage.packs {
            items.add(self.layout.job_packs(&pack.prefix()), UNREFERENCED, stat.bytes);
        }
        for orphan in orphans.iter().filter(|orphan| garbage.has_object(&orphan.snapshot, &orphan.object)) {
            items.add(self.layout.snapshot_folder(orphan.snapshot.label()), UNREFERENCED, orphan.stat.bytes);
        }
        for (pack, bytes, lock) in &collector.locked.packs {
            items.add(self.layout.job_packs(&pack.prefix()), lock, *bytes);
        }
        for (id, object, lock) in &collector.locked.objects {
            let bytes = scan.snapshots.get(id).and_then(|objects| objects.get(object)).map_or(0, |stat| stat.bytes);
            items.add(self.layout.snapshot_folder(id.label()), lock, bytes);
        }
        Ok(PruneReport { items: items.0.into_values().collect(), problems: collector.problems() })
    }

    /// Removes the leases that had expired in `scan` and were not renewed since.
    async fn remove_expired_leases(&self, collector: &mut Collector<'_>, scan: &Scan) -> Result<()> {
        let expired: BTreeSet<&String> =
            scan.leases.iter().filter(|found| found.remaining_ms == 0).map(|found| &found.path).collect();
        if expired.is_empty() {
            return Ok(());
        }
        let mut leases = collector.leases().await?;
        leases.retain(|found| found.remaining_ms == 0 && expired.contains(&found.path));
        let paths = leases.into_iter().map(|found| found.path).collect();
        self.delete_all(paths).await
    }

    async fn orphans(&self, collector: &Collector<'_>, scan: &Scan) -> Result<Vec<Orphan>> {
        let mut unnamed = Vec::new();
        for (id, objects) in &scan.snapshots {
            let infos = objects.keys().filter(|object| object.kind == ObjectKind::Info);
            let roots: Vec<_> = infos.map(|info| collector.roots.get(&(id.clone(), info.clone()))).collect();
            for (object, stat) in objects {
                // A marker next to an info belongs to a drop that may still go ahead.
                let is_needed = roots.iter().any(|root| match (root, object.kind) {
                    (Some(Ok(root)), ObjectKind::Manifest(_) | ObjectKind::Meta) => root.names(object),
                    _ => true,
                });
                if !is_needed && !object.is_guard() {
                    unnamed.push((id.clone(), object.clone(), *stat));
                }
            }
        }
        let read = concurrently(unnamed, |(id, object, stat)| self.orphan(id, object, stat).boxed()).await?;
        Ok(read.into_iter().flatten().collect())
    }

    /// `None` if the object is gone or must be left alone, as one of a newer format must.
    async fn orphan(&self, snapshot: SnapshotId, object: SnapshotObject, stat: Stat) -> Result<Option<Orphan>> {
        let Ok(Some(found)) = unless_transient(self.survey_object(&snapshot, object).await)? else { return Ok(None) };
        let evidence = if found.damaged { Default::default() } else { found.evidence };
        let shared = evidence.packs.iter().map(PackId::prefix).filter(|job| !evidence.jobs.contains(job)).collect();
        Ok(Some(Orphan { snapshot, object: found.object, stat, jobs: evidence.jobs, shared, names: evidence.names }))
    }
}
