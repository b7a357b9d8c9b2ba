//! The tasks of a restore.

use crate::context::Context;
use crate::job::action::{Fact, Task};
use crate::job::placement::PlacementCache;
use crate::job_context::{JobContext, failures, gone, unexpected};
use crate::manifest_index::ManifestIndexes;
use crate::restore::early_copies::EarlyCopies;
use crate::restore::rebuild;
use coffer_fe_meta::catalog::job::{RestoreJob, RestoreState, RestoredBytes};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, JobId, PartitionId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_repo::SnapshotId;
use coffer_stdx::{Error, Result};
use coffer_table::schema::RestoreSchema;
use futures::FutureExt;
use std::collections::BTreeSet;

/// A backend's result describes at most this many tablets. The leader would take any others for missing until the next full
/// report, so that a standby's next pass would restore them again.
const TABLETS_PER_ACTIVATION: usize = 2_000;

/// State shared by the downloads of one restore under one leader.
#[derive(Default)]
pub(crate) struct Downloads {
    pub(crate) placement: PlacementCache,
    pub(super) early: EarlyCopies,
    contents: ManifestIndexes,
}

impl Downloads {
    pub(crate) async fn download(
        &self,
        runner: &JobContext,
        backend: BackendId,
        part: u32,
        task: &Task,
    ) -> Result<Fact> {
        let job = runner.id;
        // Work on a clone, which is cheap, so that backend status is not queried under the state's lock.
        let state = runner.context.meta.view(State::clone);
        let record = state.restores.get(&job).ok_or_else(|| gone(job))?;
        let mut work = self.download_work(&runner.context, &state, record, part, task)?;
        let placement = self.placement.of(record);
        let following = self.early.follow(runner, &placement, part, work.clone());
        let open = runner.open(task.key, record.repository);
        let (snapshot, known) =
            (SnapshotId::new(&work.label, &work.timestamp)?, runner.context.state_of(record.repository));
        if let Some(early) = runner.context.shared.early_indexes.take(job) {
            self.contents.adopt(early);
        }
        let index = self.contents.index(record, &snapshot, open, &known.manifest_readers).await?;
        // Drop the index on failure, so that the retry rereads a part that seemed damaged.
        index.fill_task(&record.manifests, &mut work).inspect_err(|_| self.contents.forget())?;
        let (storage, name) = runner.storage(task.key, record.repository, backend)?;
        (work.storage, work.repository) = (Some(storage), name);
        // A backend answers a repeated task id from its cache, so a repeated download needs a new id.
        let again = if record.repeats == 0 { String::new() } else { format!("/{}", record.repeats) };
        drop((state, index));
        let sending = runner.send(task.key, backend, format!("download/{job}/{part}{again}"), Work::Download(work));
        let output = tokio::select! {
            biased;
            output = sending => output?,
            never = following.boxed() => match never {},
        };
        match output {
            Some(Output::Downloaded(v1::Downloaded { sources: Some(bytes), .. })) => {
                Ok(Fact::Restored(RestoredBytes {
                    downloaded: bytes.downloaded,
                    peer_copied: bytes.peer_copied,
                    reused: bytes.reused,
                }))
            }
            Some(Output::Downloaded(done)) => Ok(Fact::Downloaded(done.bytes)),
            other => Err(unexpected(backend, "DownloadTablets", other.as_ref())),
        }
    }

    /// Builds a download task, without its storage and manifest fields.
    fn download_work(
        &self,
        context: &Context,
        state: &State,
        job: &RestoreJob,
        part: u32,
        task: &Task,
    ) -> Result<v1::DownloadTablets> {
        let mut tablets = restore_tablets(state, job, &task.tablets)?;
        if let RestoreState::Downloading { done } = &job.state {
            let placement = self.placement.of(job);
            let serves = |other| done.binary_search(&other).is_ok() && context.backends.alive(placement.backend(other));
            for tablet in &mut tablets {
                let peer = placement.peer(part, TabletId(tablet.tablet_id), serves);
                tablet.peer =
                    peer.and_then(|id| state.backends.get(&id)).map(|peer| peer.address()).unwrap_or_default();
            }
        }
        Ok(v1::DownloadTablets {
            job_id: job.id.0,
            label: job.label.clone(),
            timestamp: job.timestamp.clone(),
            tablets,
            same_lineage: is_own_backup(state, job),
            standby: state.databases.get(&job.db).is_some_and(|database| database.is_standby()),
            ..v1::DownloadTablets::default()
        })
    }
}

pub(crate) async fn prepare(runner: &JobContext, backend: BackendId, task: &Task) -> Result<Fact> {
    let job = runner.id;
    let mut allow = v1::AllowDownloads::default();
    (allow.job_id, allow.earlier_job_ids) = runner.context.meta.view(|state| {
        let earlier = state.job(job).into_iter().flat_map(|record| state.leftovers_for(record));
        (job.0, earlier.map(|(id, _)| id.0).collect())
    });
    // This comes first, because it makes their downloads count as free space.
    if !allow.earlier_job_ids.is_empty() {
        runner.call_resume(backend, async |mut client| client.allow(allow).await).await?;
    }
    // If sizes are unknown, request only the directories. Each download then checks for space itself.
    let share = |job: &RestoreJob| job.shares.iter().find(|(to, _)| *to == backend).map_or(0, |(_, bytes)| *bytes);
    let bytes = runner.context.meta.view(|state| state.restores.get(&job).map(share)).ok_or_else(|| gone(job))?;
    let work = Work::PrepareRestore(v1::PrepareRestore { job_id: job.0, bytes, tablets: task.tablets.len() as u64 });
    runner.send(task.key, backend, format!("prepare/{job}/{backend}"), work).await.map(|_| Fact::Done)
}

/// Waits for the queries that may read what a restore with `purge_replaced` removed.
pub(crate) async fn wait_for_readers(context: &Context, job: JobId) {
    let purged = context.meta.view(|state| state.restores.get(&job).map(|job| (job.db, job.purged.clone())));
    if let Some((db, tables)) = purged.filter(|(_, tables)| !tables.is_empty()) {
        context.backends.queries().wait_for_readers(&context.meta, db, &tables).await;
    }
}

/// Erases the tablets that a restore with `purge_replaced` removed, unless an archive still needs them. Any that
/// this misses belong to no table, so the backend later moves them to its trash.
pub(crate) async fn purge(context: &Context, job: JobId, backend: BackendId) -> Result<()> {
    let tablet_ids: Vec<u64> = context.meta.view(|state| {
        let Some(job) = state.restores.get(&job).filter(|job| !job.purged.is_empty()) else { return Vec::new() };
        let unarchived = BTreeSet::from_iter(state.unarchived_partitions().into_iter().map(|partition| partition.id));
        let tablets = job.purged.iter().flat_map(Table::tablets).filter(|(of, _)| !unarchived.contains(&of.id));
        tablets.filter(|(_, tablet)| tablet.replicas.contains(&backend)).map(|(_, tablet)| tablet.id.0).collect()
    });
    if !tablet_ids.is_empty() {
        let work = Work::Drop(v1::DropTablets { tablet_ids, erase: true });
        context.backends.run(backend, format!("drop/{job}/{}", context.backends.unique()), work).await?;
    }
    Ok(())
}

pub(crate) async fn activate(runner: &JobContext, backend: BackendId, task: &Task) -> Result<Fact> {
    let job = runner.id;
    for tablets in task.tablets.chunks(TABLETS_PER_ACTIVATION) {
        let tablet_ids = tablets.iter().map(|(tablet, _)| tablet.0).collect();
        let work = Work::Activate(v1::ActivateTablets { job_id: job.0, tablet_ids });
        // An earlier attempt may have had other tablets, so its result must not answer for these.
        let id = format!("activate/{job}/{backend}-{}", runner.context.backends.unique());
        let done = match runner.send(task.key, backend, id, work).await? {
            Some(Output::Tablets(done)) => done,
            None => continue,
            other => return Err(unexpected(backend, "ActivateTablets", other.as_ref())),
        };
        if let Some((tablet, error)) = failures(done.failures).into_iter().next() {
            return Err(Error::new(error.kind(), format!("tablet {tablet} on backend {backend}: {error}")));
        }
    }
    rebuild::run(&runner.context, job, backend).await.map(|()| Fact::Done)
}

/// Whether the backup history proves that the snapshot was taken from an earlier state of this cluster.
fn is_own_backup(state: &State, job: &RestoreJob) -> bool {
    let Some((plan, repository)) = job.options.transfer.as_ref().zip(state.repositories.get(&job.repository)) else {
        return false;
    };
    let mut backups = state.backup_history.keys().flat_map(|db| state.past_backups(*db, repository));
    backups.any(|past| past.same_lineage && past.pack_prefix == plan.pack_prefix && past.timestamp == job.timestamp)
}

/// Describes the tablets of a download task. Uses the ordering of tablet ids to find each without a full scan.
pub(crate) fn restore_tablets(
    state: &State,
    job: &RestoreJob,
    wanted: &[(TabletId, u64)],
) -> Result<Vec<v1::RestoreTablet>> {
    let mut schemas = vec![None; job.targets.len()];
    let mut one = |(tablet, version): &(TabletId, u64)| {
        let unknown = || Error::bug(format!("tablet {tablet} is not part of restore job {}", job.id));
        let mut targets = job.targets.iter().enumerate();
        let found = targets.find_map(|(at, target)| {
            Some((at, target, target.sources.binary_search_by_key(tablet, |(tablet, _)| *tablet).ok()?))
        });
        let (at, target, position) = found.ok_or_else(unknown)?;
        let source = target.sources[position].1;
        let (partition, _) = target.table.partitions.range(..PartitionId(tablet.0)).next_back().ok_or_else(unknown)?;
        let bucket = tablet.0 - partition.0 - 1;
        let plan = job.options.transfer.as_ref();
        let donors = plan.and_then(|plan| plan.donors.get(&target.sources[position - bucket as usize].1));
        let schema = match &schemas[at] {
            Some(schema) => schema,
            None => {
                // A table cannot be altered while it is being restored, so every task sees the same schema.
                let existing = target
                    .into
                    .filter(|_| !job.options.mirror)
                    .and_then(|into| state.databases.get(&job.db)?.tables.get(&into));
                let schema = RestoreSchema::new(&target.table.schema, existing.map(|table| &table.schema));
                let text = serde_json::to_string(&schema);
                schemas[at].insert(text.map_err(|error| Error::bug(format!("write schema: {error}")))?)
            }
        };
        Ok(v1::RestoreTablet {
            source_tablet_id: source.0,
            tablet_id: tablet.0,
            table_id: target.table.id.0,
            partition_id: partition.0,
            version: *version,
            schema: schema.clone(),
            donor_tablet_ids: donors.into_iter().flatten().map(|first| first.0 + bucket).collect(),
            source_key: plan.map(|plan| plan.source_key(source)),
            ..v1::RestoreTablet::default()
        })
    };
    wanted.iter().map(&mut one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::World;

    #[test]
    fn every_tablet_is_found_with_its_partition_and_source() {
        let world = World::restore(false);
        let job = &world.state.restores[&world.job];
        let target = &job.targets[0];
        let wanted: Vec<(TabletId, u64)> = target.table.tablets().map(|(_, tablet)| (tablet.id, 5)).collect();
        let found = restore_tablets(&world.state, job, &wanted).unwrap();
        for (tablet, (new, source)) in found.iter().zip(&target.sources) {
            assert_eq!((tablet.tablet_id, tablet.source_tablet_id, tablet.version), (new.0, source.0, 5));
            let partition = &target.table.partitions[&PartitionId(tablet.partition_id)];
            assert!(partition.tablets.iter().any(|other| other.id == *new));
            assert!(tablet.schema.contains("\"k\"") && tablet.table_id == target.table.id.0);
        }
        assert_eq!(found.len(), 4);
        let mut job = job.clone();
        job.options.transfer.as_mut().unwrap().donors.insert(target.sources[2].1, vec![TabletId(70), TabletId(90)]);
        let job = &job;
        let found = restore_tablets(&world.state, job, &wanted).unwrap();
        let donors: Vec<Vec<u64>> = found.into_iter().map(|tablet| tablet.donor_tablet_ids).collect();
        assert_eq!(donors, [vec![], vec![], vec![70, 90], vec![71, 91]]);
        assert!(
            restore_tablets(&world.state, job, &[(TabletId(1), 5)])
                .unwrap_err()
                .message()
                .contains("tablet 1 is not part")
        );
    }
}
