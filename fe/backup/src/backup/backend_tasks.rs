//! The tasks of a backup that backends run: linking, uploading and unlinking tablet files.

use super::leased_bases::LeasedBases;
use crate::job::action::{Fact, Key, Task};
use crate::job::limits;
use crate::job_context::{JobContext, failures, gone, unexpected};
use coffer_fe_meta::catalog::job::ManifestPart;
use coffer_fe_meta::catalog::migration::Role;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::Counts;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, JobId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::pace_client::PaceClient;
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::requests::URGENT_TASK_SUFFIX;
use futures::FutureExt;
use futures::future::join_all;
use std::collections::{BTreeMap, HashSet};
use std::time::Duration;
use tonic::Response;

const PACE_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn snapshot(runner: &JobContext, backend: BackendId, task: &Task) -> Result<Fact> {
    let job = runner.id;
    let tablets =
        task.tablets.iter().map(|(tablet, version)| v1::TabletVersion { tablet_id: tablet.0, version: *version });
    let work = Work::MakeSnapshot(v1::MakeSnapshot { job_id: job.0, tablets: tablets.collect() });
    // Each attempt may have different tablets, so it needs its own task id to avoid a cached result.
    let id = format!("snapshot/{job}/{}", runner.context.backends.unique());
    match runner.send(task.key, backend, id, work).await? {
        Some(Output::Snapshot(made)) => {
            let size = |size: &v1::TabletSize| {
                let v1::TabletSize { tablet_id, files, bytes, rows } = *size;
                let deleted_rows = if made.all_deleted { rows } else { 0 };
                (TabletId(tablet_id), Counts { bytes, files, rows, deleted_rows })
            };
            let mut sizes: BTreeMap<TabletId, Counts> = made.sizes.iter().map(size).collect();
            let failures = failures(made.failures);
            if sizes.is_empty()
                && let Some(first) = first_made(task, &failures)
            {
                // An older backend reports only totals, so attribute them all to the first tablet.
                sizes.insert(first, Counts { bytes: made.bytes, files: made.files, rows: made.rows, deleted_rows: 0 });
            }
            Ok(Fact::Made { failures, sizes })
        }
        other => Err(unexpected(backend, "MakeSnapshot", other.as_ref())),
    }
}

pub(super) async fn upload(
    runner: &JobContext,
    bases: &LeasedBases,
    backend: BackendId,
    part: u32,
    task: &Task,
) -> Result<Fact> {
    let job = runner.id;
    let find = |state: &State| {
        let job = state.backups.get(&job)?;
        Some((job.repository, job.label.clone(), job.timestamp.clone(), job.pack_prefix.clone()))
    };
    let (repository, label, timestamp, pack_prefix) = runner.context.meta.view(find).ok_or_else(|| gone(job))?;
    let reuse = bases.get(runner).await?.map(|bases| bases.reuse(&task.tablets));
    let (mut storage, name) = runner.storage(task.key, repository, backend)?;
    if runner.context.meta.view(|state| is_in_write_pause(state, job)) {
        storage.task_id.push_str(URGENT_TASK_SUFFIX);
    }
    let step_bytes = runner.context.meta.view(|state| limits::step_bytes(state, job, |limits| limits.upload, now_ms()));
    let work = Work::Upload(v1::UploadSnapshot {
        job_id: job.0,
        storage: Some(storage),
        repository: name,
        label,
        timestamp,
        part,
        tablet_ids: task.tablets.iter().map(|(tablet, _)| tablet.0).collect(),
        pack_target_bytes: step_bytes.unwrap_or(u64::MAX).min(coffer_repo::plan::DEFAULT_TARGET_BYTES),
        pack_prefix,
        reuse,
    });
    let output = tokio::select! {
        biased;
        output = runner.send(task.key, backend, format!("upload/{job}/{part}"), work) => output?,
        never = watch_pace(runner, backend, task.key).boxed() => match never {},
    };
    match output {
        Some(Output::Uploaded(done)) => Ok(Fact::Uploaded(ManifestPart {
            name: done.manifest,
            bytes: done.manifest_bytes,
            tablets: done.tablets,
            data_bytes: done.bytes,
            reused_bytes: done.reused_bytes,
            files: done.blobs,
        })),
        other => Err(unexpected(backend, "UploadSnapshot", other.as_ref())),
    }
}

/// Whether the job is the last pass of a cutover, for which the database's writers are waiting.
fn is_in_write_pause(state: &State, job: JobId) -> bool {
    let pass = state.backups.get(&job).filter(|job| job.is_for_migration());
    let database = pass.and_then(|job| state.databases.get(&job.db));
    matches!(database.and_then(|one| Role::of(&one.properties)), Some(Role::Moving(_)))
}

/// Keeps asking whether the backend holds its uploads back.
async fn watch_pace(runner: &JobContext, backend: BackendId, key: Key) -> ! {
    let context = &runner.context;
    let get = async |channel| PaceClient::new(channel).get(v1::GetPace::default()).await;
    loop {
        tokio::time::sleep(PACE_INTERVAL).await;
        match async { context.backends.call(&context.backend(backend)?, get).await }.await {
            // A backend of Coffer 0.4.0 lacks the service.
            Err(error) if error.kind() == ErrorKind::NotSupported => std::future::pending().await,
            pace => {
                context.shared.board.report_pace(runner.id, key, pace.map(Response::into_inner).unwrap_or_default())
            }
        }
    }
}

/// Removes the tablets' snapshot hard links on all live backends. Any that remain are removed when the job ends.
pub(super) async fn unlink(runner: &JobContext, task: &Task) -> Result<Fact> {
    let job = runner.id;
    let wanted: HashSet<TabletId> = task.tablets.iter().map(|(tablet, _)| *tablet).collect();
    let mut holders: BTreeMap<BackendId, Vec<u64>> = BTreeMap::new();
    runner.context.meta.view(|state| {
        let tables = state.backups.get(&job).into_iter().flat_map(|job| &job.tables);
        for (_, tablet) in tables.flat_map(Table::tablets).filter(|(_, tablet)| wanted.contains(&tablet.id)) {
            tablet.replicas.iter().for_each(|backend| holders.entry(*backend).or_default().push(tablet.id.0));
        }
    });
    holders.retain(|backend, _| runner.context.backends.alive(*backend));
    let calls = holders.into_iter().map(|(backend, tablet_ids)| {
        let work = Work::Unlink(v1::UnlinkSnapshots { job_id: job.0, tablet_ids });
        runner.context.backends.run(backend, task.key.name_of(job), work)
    });
    for error in join_all(calls).await.into_iter().filter_map(Result::err) {
        tracing::debug!(job = job.0, %error, "cannot release the hard links of an uploaded part yet");
    }
    Ok(Fact::Done)
}

/// The first tablet of a snapshot task that is not among the failures.
fn first_made(task: &Task, failures: &[(TabletId, Error)]) -> Option<TabletId> {
    let mut tablets = task.tablets.iter().map(|(tablet, _)| *tablet);
    tablets.find(|tablet| failures.iter().all(|(failed, _)| failed != tablet))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::World;
    use coffer_fe_meta::catalog::database::READ_ONLY;
    use coffer_fe_meta::catalog::migration::FOR_MIGRATION;

    #[test]
    fn only_a_migrations_backup_during_its_write_pause_is_urgent() {
        let (read_only, paused) = ((READ_ONLY, "true"), ("cofferctl.cutover", "paused 7"));
        for (is_pass, properties, expected) in [
            (true, &[read_only, paused][..], true),
            (true, &[read_only], false),
            (true, &[], false),
            (false, &[read_only, paused], false),
        ] {
            let World { mut state, job, .. } = World::backup();
            let backup = state.backups.get_mut(&job).unwrap();
            backup.db_properties.extend(is_pass.then(|| (FOR_MIGRATION.to_owned(), "0".to_owned())));
            let db = backup.db;
            let owned = properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            state.databases.get_mut(&db).unwrap().properties.extend(owned);
            assert_eq!(is_in_write_pause(&state, job), expected, "{is_pass} {properties:?}");
        }
    }
}
