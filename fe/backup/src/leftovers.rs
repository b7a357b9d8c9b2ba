//! Removes the work of interrupted backups and restores once no job will continue it.

use crate::context::Context;
use crate::job::lease;
use crate::job_context::with_timeout;
use coffer_fe_cluster::repositories::{JobTask, Purpose};
use coffer_fe_meta::catalog::long_jobs::{KEEP_LEFTOVERS_MS, Leftover, Uploads};
use coffer_fe_meta::command::{Extension, JobChange};
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::{JobId, RepositoryId};
use coffer_repo::SnapshotId;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use futures::future::join_all;
use std::sync::OnceLock;

/// Each removal lists a repository.
const MAX_REMOVALS: usize = 4;

#[derive(Clone)]
pub(crate) struct Leftovers(pub(crate) Context);

fn is_due(state: &State, leftover: &Leftover, plan: &mut Plan<'_, JobId>) -> bool {
    let is_orphan = !state.databases.contains_key(&leftover.db)
        || leftover.uploads().is_some() && !state.repositories.contains_key(&leftover.repository);
    // A clock that was far ahead must not keep it for years.
    let is_misdated = leftover.since_ms > plan.now_ms() + KEEP_LEFTOVERS_MS;
    leftover.is_discarded || is_orphan || is_misdated || plan.has_reached(leftover.expires_ms())
}

impl Duty for Leftovers {
    type Key = JobId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, JobId>) {
        for (job, leftover) in &state.extensions().long_jobs.leftovers {
            if is_due(state, leftover, plan)
                && state.job(*job).is_none_or(|job| job.is_cleaned())
                && !state.is_leftover_in_use(*job)
                && plan.running().count() < MAX_REMOVALS
            {
                plan.start(*job);
            }
        }
    }

    async fn run(self, job: JobId, _: u64) -> Result<()> {
        let context = &self.0;
        let Some(leftover) = context.meta.view(|state| state.leftover(job).cloned()) else { return Ok(()) };
        if !leftover.is_discarded {
            // The next plan sees whether a job has begun to reuse it in the meantime.
            return context.propose(Extension::Job { job, change: JobChange::Discard }).await.map(drop);
        }
        if let Some(uploads) = leftover.uploads() {
            match with_timeout(remove_uploads(context, job, leftover.repository, uploads).boxed()).await {
                Err(error) if !error.kind().is_transient() => {
                    tracing::warn!(job = job.0, %error, "the uploads of an interrupted backup stay until a later prune");
                }
                removed => removed?,
            }
        }
        context.propose(Extension::Job { job, change: JobChange::Forget }).await?;
        // A backend that misses this reports the job when it next registers.
        let backends = context.live_backends().await;
        let releases = backends.into_iter().map(|backend| context.backends.release_job(&context.meta, backend, job));
        join_all(releases).await.into_iter().collect()
    }
}

async fn remove_uploads(context: &Context, job: JobId, repository: RepositoryId, uploads: &Uploads) -> Result<()> {
    let Some(record) = context.repository(repository).ok().filter(|record| !record.read_only) else { return Ok(()) };
    let task = JobTask { job, name: &format!("leftovers/{job}"), turn: 0, first_handle: &OnceLock::new() };
    let repository = context.open_for(&record, Purpose::Cleanup(task)).await?;
    let (name, mut remover) =
        (lease::backup_name(&uploads.pack_prefix), context.meta.view(|state| lease::remover(state, now_ms())));
    remover.ended_leases.insert(name.clone());
    let snapshot = SnapshotId::new(&uploads.label, &uploads.timestamp)?;
    repository.discard_uploads(&snapshot, uploads.pack_prefix.parse()?, &remover).await?;
    repository.release_lease(&name).await
}
