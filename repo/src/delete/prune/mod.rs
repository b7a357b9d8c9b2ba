//! PRUNE REPOSITORY: hands everything that no snapshot or running job needs to [`crate::delete::collector`].
//!
//! An unreferenced object is garbage once its job is known to be over: it committed, was dropped, or its lease expired.
//! Coffer 0.1.0 takes no leases, so a job without one counts as running until it has written nothing for a week. A snapshot
//! that has [lost its info](DamageKind::LostInfo) is never garbage.

mod archive;
mod candidates;
mod keys;
mod lacking;
pub(crate) mod preview;
mod probes;
mod report;
mod stranded;

pub(crate) use lacking::Lacking;
pub use report::{PruneItem, PruneReport};

use crate::archive::segment::Segments;
use crate::delete::collector::{Collector, Referrer, Scan};
use crate::delete::garbage::Garbage;
use crate::delete::progress::PruneProgress;
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::protect::lease::{FoundLease, Remover};
use crate::read::bulk_listing::Selection;
use crate::repository::Repository;
use crate::repository::objects::{Stat, concurrently, unless_transient};
use crate::repository::shelf::Source;
use crate::verdict::{DamageKind, Depth, Folder};
use candidates::{Jobs, Orphan, candidates};
use coffer_stdx::Result;
use futures::FutureExt;
use report::{Problems, Reason, Tally};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What a PRUNE is going to delete, and why it keeps the other unreferenced objects.
struct PrunePlan<'a> {
    repository: &'a Repository,
    /// Holds the references read so far, so that the recheck reads only new snapshots.
    collector: Collector<'a>,
    scan: Scan,
    orphans: Vec<Orphan>,
    garbage: Garbage,
    /// The expired segments of the archive, in the groups that are deleted together.
    segments: Vec<Vec<PackPrefix>>,
    /// See [`Repository::foreign_ends`].
    foreign_ends: BTreeSet<PackPrefix>,
    /// The other segments.
    archive: Segments,
    kept: Tally,
    problems: Problems,
    /// The snapshots that have lost their info.
    lost_infos: BTreeSet<SnapshotId>,
}

impl PrunePlan<'_> {
    /// Reports what [`PrunePlan::execute`] would delete now.
    async fn explain(mut self) -> Result<PruneReport> {
        self.prune_segments(true).await?;
        self.repository.prune_keys(true, &mut self.collector.clock, &mut self.kept).await?;
        self.repository.prune_probes(&self.scan.top, true, &mut self.collector.clock, &mut self.kept).await?;
        self.collector.locked = self.repository.keep_locked(&mut self.garbage, &mut self.collector.clock).await?;
        Ok(self.report())
    }

    /// Deletes the garbage. The plan may be stale, so the sweep writes its intent, checks for references again, and
    /// deletes only objects that are still unreferenced.
    async fn execute(mut self) -> Result<(PruneReport, Lacking)> {
        self.prune_segments(false).await?;
        self.collector.sweep(&mut self.garbage).await?;
        if self.collector.unreadable.is_empty() && !self.collector.kept_for_lack_of_space {
            // The next prune needs the leases of the jobs whose objects are still locked.
            let locked = &self.collector.locked;
            self.scan.leases.retain(|found| {
                !found.jobs().any(|job| locked.jobs.contains(&job))
                    && !found.written().any(|id| locked.has_objects_of(id))
            });
            // Only its lease shows that a job is over whose meta was kept, for example beside the info of a job that won the label.
            let is_left = |one: &&Orphan| !self.garbage.has_object(&one.snapshot, &one.object);
            let metas =
                Vec::from_iter(self.orphans.iter().filter(|one| one.object.kind == ObjectKind::Meta).filter(is_left));
            self.scan.leases.retain(|found| !metas.iter().any(|meta| found.writes(&meta.snapshot)));
            let (Scan { leases, snapshots, .. }, now_ms) = (&mut self.scan, self.collector.clock.unwrap_or(0));
            let has_meta = |id: &SnapshotId| {
                snapshots.get(id).is_some_and(|all| all.keys().any(|one| one.kind == ObjectKind::Meta))
            };
            leases.retain(|found| found.awaited(now_ms).all(has_meta));
            self.repository.remove_expired_leases(&mut self.collector, &self.scan).await?;
        }
        if self.archive.has_misdated {
            self.repository.prune_marks().await?;
        }
        self.repository.prune_markers(&self.archive, &mut self.collector.clock).boxed().await?;
        self.repository.prune_keys(false, &mut self.collector.clock, &mut self.kept).await?;
        self.repository.prune_probes(&self.scan.top, false, &mut self.collector.clock, &mut self.kept).await?;
        let mut snapshots = self.repository.lacking(&self.collector, &self.scan).boxed().await?;
        snapshots.extend(self.lost_infos.iter().map(|id| (id.clone(), BTreeSet::new())));
        let mut reported = std::mem::take(&mut self.problems.snapshots);
        reported.extend(self.collector.unreadable.keys().filter_map(|one| match one {
            Referrer::Snapshot(id) => Some(id.clone()),
            Referrer::Stray(_) | Referrer::Lease(_) => None,
        }));
        Ok((self.report(), Lacking { snapshots, reported }))
    }

    async fn prune_segments(&mut self, dry_run: bool) -> Result<()> {
        for some in &self.segments {
            let deletable = self
                .repository
                .tally_segments(some, &self.foreign_ends, &mut self.collector.clock, &mut self.kept)
                .await?;
            if !dry_run {
                self.repository.delete_segments(deletable, self.archive.has_renames).await?;
            }
        }
        Ok(())
    }

    fn report(self) -> PruneReport {
        let PrunePlan { repository, collector, scan, orphans, garbage, kept: mut tally, problems, .. } = self;
        let (layout, problems) = (&repository.layout, [problems.texts, collector.problems()].concat());
        for (pack, stat) in &garbage.packs {
            tally.add(layout.job_packs(&pack.prefix()), Reason::Unreferenced, stat.bytes);
        }
        for orphan in orphans.iter().filter(|orphan| garbage.has_object(&orphan.snapshot, &orphan.object)) {
            tally.add(layout.snapshot_folder(orphan.snapshot.label()), Reason::Unreferenced, orphan.stat.bytes);
        }
        for (pack, bytes, lock) in collector.locked.packs {
            tally.add(layout.job_packs(&pack.prefix()), Reason::Locked(lock), bytes);
        }
        for (id, object, lock) in collector.locked.objects {
            let bytes = scan.snapshots.get(&id).and_then(|objects| objects.get(&object)).map_or(0, |stat| stat.bytes);
            tally.add(layout.snapshot_folder(id.label()), Reason::Locked(lock), bytes);
        }
        PruneReport { items: tally.into_items(), problems }
    }
}

impl Repository {
    /// The deleting part of [`Repository::prune`]. A dry run looks for nothing that is lacking.
    pub(crate) async fn delete_unneeded(
        &self,
        remover: &Remover,
        dry_run: bool,
        progress: &PruneProgress,
    ) -> Result<(PruneReport, Lacking)> {
        let repository = self.lock_aware().await?;
        if dry_run {
            Ok((
                repository.plan_prune(remover, Some(remover.now_ms), progress).await?.explain().await?,
                Lacking::default(),
            ))
        } else {
            repository.plan_prune(remover, None, progress).await?.execute().await
        }
    }

    /// Plans a prune. Writes nothing, except for a probe object that reads the store's time if `clock` is `None`.
    async fn plan_prune<'a>(
        &'a self,
        remover: &'a Remover,
        clock: Option<u64>,
        progress: &PruneProgress,
    ) -> Result<PrunePlan<'a>> {
        let mut collector = Collector::new(self, remover);
        (collector.salvages, collector.clock, collector.progress) = (false, clock, progress.clone());
        progress.begin("listing packs", 0);
        let now_ms = self.store_time(&mut collector.clock).await?;
        let packs = match self.listings_since_ms {
            Some(since_ms) => self.all_packs_since(since_ms).boxed().await?,
            None => self.all_packs().await?,
        };
        // A dry run reads everything, so that it explains what is unreadable now.
        collector.source = if clock.is_some() { Source::Storage } else { Source::Known };
        collector.stored = Some(Arc::new(packs.keys().copied().collect()));
        let mut archive = self.with_promises(self.list_segments(collector.source).await?);
        let mut scan = collector.scan().await?;
        scan.strays.extend(self.stray_holds(&scan.top).await?);
        let orphans = self.orphans(&collector, &scan).await?;
        let jobs = Jobs::new(&collector, &scan, &packs, &orphans, now_ms);
        let (holds, mut kept) = (self.holds().await?, Tally::default());
        let complete: BTreeSet<&SnapshotId> = collector.roots.keys().map(|(id, _)| id).collect();
        let mut problems = Problems::default();
        for (id, problem) in self.lost_holds(&holds, |id| complete.contains(id)).await? {
            problems.add(id, problem);
        }
        let lost_infos = self.confirm_lost_infos(&jobs.lost_infos, &scan, &holds, &mut problems).await?;
        let expired = self.expired_segments(&archive, &scan, &packs, &mut problems).boxed().await?;
        let segments = archive::batches(&archive, &self.unless_locked(&archive, &expired, now_ms).boxed().await?);
        let going = BTreeSet::from_iter(&expired);
        let foreign_ends = self.foreign_ends(&archive);
        problems.texts.extend(self.tally_stranded(&archive, &going, &scan, &mut kept).boxed().await?);
        archive.readable.retain(|one| !going.contains(&one.head.id));
        archive.markers.retain(|id| !going.contains(id));
        let mut garbage = candidates(&self.layout, &jobs, packs, &orphans, &holds, &mut kept);
        collector.mark(&scan, &mut garbage).await?;
        for (id, objects) in &scan.snapshots {
            if !objects.keys().any(|object| object.kind == ObjectKind::Info) {
                collector.mark_folder(&scan, id, &mut garbage).await?;
                // Add the snapshot even if it has no garbage, so that the sweep removes a leftover guard (see
                // `protect::guard`).
                garbage.objects.entry(id.clone()).or_default();
            }
        }
        if !collector.unreadable.is_empty() {
            // Keep `__drop_` markers and expired leases: they tell the next prune that the packs which are kept now
            // belong to ended jobs.
            garbage.objects.clear();
        }
        Ok(PrunePlan {
            repository: self,
            collector,
            scan,
            orphans,
            garbage,
            segments,
            foreign_ends,
            archive,
            kept,
            problems,
            lost_infos,
        })
    }

    /// Those of the `candidates` that have lost their info, as opposed to being committed or dropped during the scan. A stray
    /// in the same folder may be the info under another name, and is reported instead.
    async fn confirm_lost_infos(
        &self,
        candidates: &BTreeSet<SnapshotId>,
        scan: &Scan,
        holds: &BTreeSet<SnapshotId>,
        problems: &mut Problems,
    ) -> Result<BTreeSet<SnapshotId>> {
        let unexplained = candidates.iter().filter(|id| scan.strays.iter().all(|stray| stray.name != id.label()));
        let examine = |id: SnapshotId| {
            async move { Ok(self.verdict(&id, Depth::Folder).await?.is(DamageKind::LostInfo).then_some(id)) }.boxed()
        };
        let lost =
            BTreeSet::from_iter(concurrently(unexplained.cloned().collect(), examine).await?.into_iter().flatten());
        for id in lost.difference(holds) {
            let problem = format!(
                "Snapshot {id} was kept, because it has lost its info. Put that object back, copy the snapshot from a second \
                 repository or vault, or drop it by its timestamp, since another snapshot may have the same label"
            );
            problems.add(id.clone(), problem);
        }
        Ok(lost)
    }

    /// Removes the leases that had expired in `scan` and were not renewed since. That of a failed job stays as long as its meta,
    /// which would otherwise count as a lost info. The sweep may have kept the meta for another job, or it may be newer than `scan`.
    async fn remove_expired_leases(&self, collector: &mut Collector<'_>, scan: &Scan) -> Result<()> {
        let expired: BTreeSet<&String> =
            scan.leases.iter().filter(|found| found.remaining_ms == 0).map(|found| &found.path).collect();
        if expired.is_empty() {
            return Ok(());
        }
        let mut leases = collector.leases().await?;
        leases.retain(|found| found.remaining_ms == 0 && expired.contains(&found.path));
        let written = Vec::from_iter(leases.iter().flat_map(FoundLease::written));
        let labels = Vec::from_iter(written.iter().map(|id| id.label().to_owned()));
        let mut unfinished = BTreeSet::new();
        for (id, folder) in written.into_iter().zip(self.label_folders(&labels, Selection::Scattered).await?) {
            let names = Folder::of(id, folder?.objects.iter().map(|(object, _)| object));
            unfinished.extend(names.may_have_lost_info().then_some(id));
        }
        let spent = leases.iter().filter(|found| !found.written().any(|id| unfinished.contains(id)));
        self.delete_all(spent.map(|found| found.path.clone()).collect()).await
    }

    async fn orphans(&self, collector: &Collector<'_>, scan: &Scan) -> Result<Vec<Orphan>> {
        let mut unnamed = Vec::new();
        for (id, objects) in &scan.snapshots {
            let infos = objects.keys().filter(|object| object.kind == ObjectKind::Info);
            let roots: Vec<_> = infos.map(|info| collector.roots.get(&(id.clone(), info.clone()))).collect();
            for (object, stat) in &objects.0 {
                // If the snapshot still has an `__info_` object, keep its `__drop_` marker: that drop may yet proceed.
                let is_needed = roots.iter().any(|root| match (root, object.kind) {
                    (Some(Ok(root)), ObjectKind::Manifest(_) | ObjectKind::Meta) => root.names(object),
                    _ => true,
                });
                if !is_needed && !object.is_guard() {
                    unnamed.push((id.clone(), object.clone(), *stat));
                }
            }
        }
        let (markers, others): (_, Vec<_>) =
            unnamed.into_iter().partition(|(_, object, _)| object.kind == ObjectKind::Drop);
        let markers = self.read_orphans(markers).await?;
        // An object that a marker names belongs to the marker's job, and need not be read.
        let named = markers
            .iter()
            .flat_map(|marker| marker.names.iter().map(move |name| ((&marker.snapshot, name.clone()), &marker.jobs)));
        let (named, mut found, mut unknown): (BTreeMap<_, _>, _, _) = (named.collect(), Vec::new(), Vec::new());
        for (snapshot, object, stat) in others {
            match named.get(&(&snapshot, object.name())).map(|jobs| BTreeSet::clone(jobs)) {
                Some(jobs) => {
                    found.push(Orphan { snapshot, object, stat, jobs, shared: BTreeSet::new(), names: BTreeSet::new() })
                }
                None => unknown.push((snapshot, object, stat)),
            }
        }
        found.extend(self.read_orphans(unknown).await?);
        found.extend(markers);
        Ok(found)
    }

    async fn read_orphans(&self, objects: Vec<(SnapshotId, SnapshotObject, Stat)>) -> Result<Vec<Orphan>> {
        let read = concurrently(objects, |(id, object, stat)| self.orphan(id, object, stat).boxed()).await?;
        Ok(read.into_iter().flatten().collect())
    }

    /// Reads an orphan; `None` if the object is gone or must be left alone, for example because its format is newer.
    async fn orphan(&self, snapshot: SnapshotId, object: SnapshotObject, stat: Stat) -> Result<Option<Orphan>> {
        let Ok(Some(found)) = unless_transient(self.survey_object(&snapshot, object).await)? else { return Ok(None) };
        let evidence = if found.damaged { Default::default() } else { found.evidence };
        let used = evidence.packs.iter().map(PackId::prefix).chain(evidence.shared);
        let shared = used.filter(|job| !evidence.jobs.contains(job)).collect();
        Ok(Some(Orphan { snapshot, object: found.object, stat, jobs: evidence.jobs, shared, names: evidence.names }))
    }
}
