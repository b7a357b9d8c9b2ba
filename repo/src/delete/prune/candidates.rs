//! Decides which unreferenced objects belong to ended jobs and can be deleted, and why the rest are kept. Pure.

use super::report::{Reason, Tally};
use crate::delays::ABANDONED_MS;
use crate::delete::collector::{Collector, Scan};
use crate::delete::garbage::{Garbage, GarbageObject};
use crate::format::layout::{Layout, ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::repository::objects::{Packs, Stat};
use std::collections::{BTreeMap, BTreeSet};

/// A manifest part, `__meta_` object or `__drop_` marker that no `__info_` object references.
pub(super) struct Orphan {
    pub(super) snapshot: SnapshotId,
    pub(super) object: SnapshotObject,
    pub(super) stat: Stat,
    pub(super) jobs: BTreeSet<PackPrefix>,
    /// Other jobs whose packs the object references.
    pub(super) shared: BTreeSet<PackPrefix>,
    /// For a `__drop_` marker, the file names that it lists.
    pub(super) names: BTreeSet<String>,
}

/// What is known about the jobs that wrote to the repository.
#[derive(Default)]
pub(super) struct Jobs {
    committed: BTreeSet<PackPrefix>,
    /// Those of them whose packs a snapshot uses.
    in_use: BTreeSet<PackPrefix>,
    expired: BTreeSet<PackPrefix>,
    /// Running jobs, each with its lease holder.
    running: BTreeMap<PackPrefix, String>,
    recently_active: BTreeSet<PackPrefix>,
    /// The snapshots that may have [lost their info](crate::verdict::DamageKind::LostInfo), and the jobs that wrote them.
    pub(super) lost_infos: BTreeSet<SnapshotId>,
    of_lost_infos: BTreeSet<PackPrefix>,
    /// A job that wrote an object at or after this time counts as recently active.
    cutoff_ms: u64,
}

impl Jobs {
    pub(super) fn new(collector: &Collector<'_>, scan: &Scan, packs: &Packs, orphans: &[Orphan], now_ms: u64) -> Jobs {
        let mut jobs = Jobs { cutoff_ms: now_ms.saturating_sub(ABANDONED_MS), ..Jobs::default() };
        jobs.committed.extend(collector.roots.values().flatten().flat_map(|root| root.jobs.iter()));
        jobs.in_use = jobs.committed.clone();
        for found in &scan.leases {
            let Ok(lease) = &found.content else { continue };
            if found.remaining_ms == 0 {
                jobs.expired.extend(found.jobs());
            } else {
                jobs.running.extend(found.jobs().map(|job| (job, lease.holder.clone())));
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
        jobs.lost_infos = scan.without_info().into_iter().filter(|id| !scan.has_writer(id)).cloned().collect();
        let of_lost = orphans.iter().filter(|orphan| jobs.lost_infos.contains(&orphan.snapshot));
        jobs.of_lost_infos = of_lost.flat_map(|orphan| &orphan.jobs).copied().collect();
        jobs
    }

    fn reason_to_keep(&self, job: &PackPrefix) -> Option<Reason> {
        if let Some(holder) = self.running.get(job) {
            return Some(Reason::Leased { holder: holder.clone() });
        }
        if self.of_lost_infos.contains(job) {
            return Some(Reason::LostInfo);
        }
        let is_over = self.committed.contains(job) || self.expired.contains(job) || !self.recently_active.contains(job);
        (!is_over).then_some(Reason::Recent)
    }
}

/// Returns the packs and orphans of ended jobs as garbage, and counts the objects that must stay in `kept`. Pure.
pub(super) fn candidates(
    layout: &Layout,
    jobs: &Jobs,
    packs: Packs,
    orphans: &[Orphan],
    holds: &BTreeSet<SnapshotId>,
    kept: &mut Tally,
) -> Garbage {
    let mut garbage = Garbage { packs, ..Garbage::default() };
    garbage.packs.retain(|pack, stat| {
        let reason = jobs.reason_to_keep(&pack.prefix());
        reason.map(|reason| kept.add(layout.job_packs(&pack.prefix()), reason, stat.bytes)).is_none()
    });
    garbage.folders = garbage.packs.keys().map(PackId::prefix).chain(&jobs.expired - &jobs.of_lost_infos).collect();
    let dropped: BTreeSet<(&SnapshotId, &String)> =
        orphans.iter().flat_map(|orphan| orphan.names.iter().map(|name| (&orphan.snapshot, name))).collect();
    for Orphan { snapshot, object, stat, jobs: writers, shared, .. } in orphans {
        if object.kind == ObjectKind::Drop {
            let ended = writers.union(shared).filter(|job| !jobs.in_use.contains(job));
            garbage.ended_jobs.entry(snapshot.clone()).or_default().extend(ended);
        }
        let is_dropped = object.kind == ObjectKind::Drop || dropped.contains(&(snapshot, &object.name()));
        let reason = if holds.contains(snapshot) {
            Some(Reason::Held)
        } else if jobs.lost_infos.contains(snapshot) {
            Some(Reason::LostInfo)
        } else if writers.is_empty() {
            (!is_dropped && stat.modified_ms >= jobs.cutoff_ms).then_some(Reason::Recent)
        } else {
            writers.iter().find_map(|job| jobs.reason_to_keep(job))
        };
        if let Some(reason) = reason {
            kept.add(layout.snapshot_folder(snapshot.label()), reason, stat.bytes);
            continue;
        }
        garbage.folders.extend(writers);
        let object = GarbageObject { object: object.clone(), jobs: writers.clone() };
        garbage.objects.entry(snapshot.clone()).or_default().push(object);
    }
    garbage.unfinished = garbage.folders.iter().any(|job| jobs.expired.contains(job) || !jobs.committed.contains(job));
    garbage
}
