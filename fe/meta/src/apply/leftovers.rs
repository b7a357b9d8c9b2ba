//! Records what an interrupted backup or restore leaves for the next one, and when that is no longer needed.

use crate::catalog::drill;
use crate::catalog::job::{BackupJob, BackupState, JobError, RestoreJob, RestoreState};
use crate::catalog::long_jobs::{Downloads, Leftover, Uploads, Work};
use crate::catalog::table::FIRST_VERSION;
use crate::error::ErrorKind;
use crate::feature_version::LONG_JOBS;
use crate::jobs::JobRef;
use crate::state::State;
use coffer_proto::ids::{JobId, PartitionId, TabletId};
use std::collections::BTreeSet;

/// Per database and kind. Beyond that, the backup with the fewest bytes or the oldest restore is discarded.
const MAX_LEFTOVERS: usize = 64;

/// Call before an active job is cancelled with `error`. `None` stands for a backup that gives way to another job.
pub(super) fn before_cancel(state: &mut State, id: JobId, error: Option<&JobError>, now_ms: u64) {
    let is = |kind: ErrorKind| error.is_some_and(|error| error.kind == kind.name());
    let Some(job) = state.job(id).filter(|job| job.is_active() && state.rules >= LONG_JOBS) else { return };
    if is(ErrorKind::Cancelled) {
        return discard_covered(state, id);
    }
    let work = match job {
        // Full storage needs the space more than the next backup needs the packs.
        JobRef::Backup(job) if !is(ErrorKind::NoSpace) => uploads(job).map(Work::Uploads),
        JobRef::Restore(job) => downloads(job).map(Work::Downloads),
        _ => None,
    };
    let (Some(work), Some(db)) = (work, job.database()) else { return };
    let missing_bytes = state.resilience.long_jobs.paces.get(&id).map_or(0, |pace| pace.missing_bytes());
    let new = Leftover { db, repository: job.repository(), since_ms: now_ms, is_discarded: false, missing_bytes, work };
    let continued = Vec::from_iter(state.leftovers_for(job).map(|(id, _)| id));
    let all = &mut state.resilience.long_jobs.leftovers;
    for earlier in continued {
        let Some(earlier) = all.get_mut(&earlier) else { continue };
        earlier.since_ms = now_ms;
        if let (Work::Downloads(old), Some(new)) = (&mut earlier.work, new.downloads()) {
            old.replicas.retain(|tablet, _| !new.replicas.contains_key(tablet));
        }
    }
    let is_alike =
        |one: &Leftover| !one.is_discarded && one.db == db && one.uploads().is_some() == new.uploads().is_some();
    let alike = all.iter().filter(|(_, one)| is_alike(one));
    let ranked = Vec::from_iter(alike.map(|(id, one)| (one.uploads().and_then(|uploads| uploads.saved_bytes), *id)));
    all.insert(id, new);
    if let Some((_, least)) = ranked.iter().min().filter(|_| ranked.len() >= MAX_LEFTOVERS) {
        discard(state, *least);
    }
}

fn uploads(job: &BackupJob) -> Option<Uploads> {
    let (mut manifests, mut backends) = (Vec::new(), BTreeSet::new());
    match &job.state {
        BackupState::Uploading { parts } => {
            manifests.extend(parts.iter().filter_map(|(number, part)| Some((*number, part.done.as_ref()?))));
            backends.extend(parts.values().filter(|part| part.done.is_none()).map(|part| part.backend));
        }
        // No backend is asked any more, so the numbers do not matter.
        BackupState::SaveMeta { manifests: all } | BackupState::UploadInfo { manifests: all, .. } => {
            manifests.extend((1..).zip(all));
        }
        _ => return None,
    }
    // The part that stands for carried partitions has no name.
    manifests.retain(|(_, part)| !part.name.is_empty());
    (!manifests.is_empty() || !backends.is_empty()).then(|| Uploads {
        label: job.label.clone(),
        timestamp: job.timestamp.clone(),
        pack_prefix: job.pack_prefix.clone(),
        incremental: job.incremental,
        manifests: manifests.into_iter().map(|(number, part)| (number, part.name.clone())).collect(),
        backends,
        versions: job.loaded_partitions().map(|(_, partition)| (partition.id, partition.visible_version)).collect(),
        saved_bytes: None,
        newest_ms: 0,
    })
}

fn downloads(job: &RestoreJob) -> Option<Downloads> {
    let has_begun = matches!(job.state, RestoreState::Downloading { .. } | RestoreState::Commit);
    let plan = job.options.transfer.as_ref().filter(|_| has_begun && drill::job_of(&job.db_name).is_none())?;
    let tablets = job.restored_tablets().enumerate();
    let filled = tablets.filter(|(_, (_, partition, _))| partition.visible_version > FIRST_VERSION);
    let replicas = filled.map(|(position, (source, _, tablet))| {
        let mut replicas = job.replicas(tablet);
        let reader = plan.readers.get(position).map_or(0, |reader| *reader as usize) % replicas.len().max(1);
        replicas.rotate_left(reader);
        (source, replicas)
    });
    Some(Downloads { source_cluster: plan.source_cluster, replicas: replicas.collect() })
}

/// Call when a job has finished or an operator has cancelled it. Discards the leftovers that have nothing but what it has too.
pub(super) fn discard_covered(state: &mut State, id: JobId) {
    let Some(job) = state.job(id) else { return };
    let earlier = state.resilience.long_jobs.leftovers.range(..id);
    let earlier = earlier.filter(|(_, one)| !one.is_discarded && Some(one.db) == job.database());
    let covered = Vec::from_iter(earlier.filter(|(_, one)| covers(state, job, one)).map(|(id, _)| *id));
    covered.into_iter().for_each(|id| discard(state, id));
}

fn covers(state: &State, job: JobRef<'_>, leftover: &Leftover) -> bool {
    match (job, &leftover.work) {
        // The schedule's next full backup still needs what an interrupted full one has uploaded.
        (JobRef::Backup(job), Work::Uploads(uploads)) if !job.incremental || uploads.incremental => {
            let own = BTreeSet::from_iter(job.loaded_partitions().map(|(_, partition)| partition.id));
            let tables = state.databases.get(&job.db).into_iter().flat_map(|database| database.tables.values());
            let mut existing = tables.flat_map(|table| table.partitions.keys());
            let is_left =
                |partition: &PartitionId| uploads.versions.contains_key(partition) && !own.contains(partition);
            leftover.is_beside(job) && !existing.any(is_left)
        }
        (JobRef::Restore(job), Work::Downloads(downloads)) => {
            let own: BTreeSet<TabletId> = job.restored_tablets().map(|(source, ..)| source).collect();
            job.options.transfer.as_ref().is_some_and(|plan| plan.source_cluster == downloads.source_cluster)
                && downloads.replicas.keys().all(|tablet| own.contains(tablet))
        }
        _ => false,
    }
}

pub(super) fn discard(state: &mut State, id: JobId) {
    if let Some(leftover) = state.resilience.long_jobs.leftovers.get_mut(&id) {
        leftover.is_discarded = true;
    }
}

/// Call when a job's cleanup has ended. Uploads that it could not protect are of no use.
pub(super) fn after_cleanup(state: &mut State, id: JobId) {
    if state.leftover(id).and_then(Leftover::uploads).is_some_and(|uploads| uploads.saved_bytes.is_none()) {
        discard(state, id);
    }
}

pub(super) fn saved(state: &mut State, id: JobId, bytes: u64, newest_ms: u64) {
    let leftover = state.resilience.long_jobs.leftovers.get_mut(&id).filter(|one| !one.is_discarded);
    if let Some(Work::Uploads(uploads)) = leftover.map(|one| &mut one.work) {
        (uploads.saved_bytes, uploads.newest_ms) = (Some(bytes), newest_ms);
        state.job_conditions.get_or_default(id).was_kept = true;
    }
}
