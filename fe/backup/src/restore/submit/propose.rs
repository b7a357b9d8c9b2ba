//! Proposes a prepared restore, creating its database first if that is missing.

use super::load::{Loaded, load};
use super::prepare;
use super::request::RestoreRequest;
use crate::context::Context;
use crate::damage;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::error::number::DATABASE_EXISTS;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::history::exact_time;
use coffer_fe_raft::preparatory;
use coffer_proto::ids::{DbId, JobId};
use coffer_repo::{Repository, SnapshotId};
use coffer_stdx::time::now_ms;

#[derive(Debug, Default)]
pub struct Accepted {
    /// A message that names the chosen snapshot and any created database; empty if there is nothing to report.
    pub info: String,
    pub warnings: Vec<String>,
}

/// Records the job. The reply names the snapshot unless the statement gave its timestamp.
pub async fn submit(context: &Context, request: RestoreRequest<'_>) -> Result<Accepted> {
    record(context, load(context, request).await?).await?.confirm(context).await
}

/// A job that is in the log, but may not have its lease yet.
#[must_use = "the snapshot may have been dropped"]
pub(crate) struct Recorded {
    job: Option<JobId>,
    open: Repository,
    snapshot: SnapshotId,
    done: Accepted,
}

impl Recorded {
    pub(crate) async fn confirm(self, context: &Context) -> Result<Accepted> {
        if let Some(job) = self.job {
            context.shared.lease_attempts.wait(job).await;
            cancel_if_snapshot_dropped(context, &self.open, &self.snapshot, job).await?;
        }
        Ok(self.done)
    }
}

/// The first half of [`submit`], which makes no request to the repository.
pub(crate) async fn record(context: &Context, loaded: Loaded<'_>) -> Result<Recorded> {
    let snapshot = loaded.request.snapshot.clone();
    let mut done = Accepted::default();
    if loaded.request.options.timestamp.is_empty() {
        done.info = format!("Restoring snapshot {snapshot} UTC");
    }
    let (is_recovery, index) = (loaded.request.is_recovery, loaded.index.clone());
    let mut prepared = loaded.plan(context)?;
    if let Some(create) = prepared.new_database.take() {
        prepared.check()?;
        let name = &prepared.catalog.databases[&prepared.new.db].name;
        done.info = format!("Restoring snapshot {snapshot} UTC into new database '{name}'");
        // Mark this as a preliminary change (`preparatory`). Otherwise a retry after a failover would see the new database
        // and treat the whole statement as done.
        prepared.new.db = match preparatory(context.meta.propose(create)).await {
            Ok(Outcome::Created(db)) => DbId(db),
            Ok(_) => return Err(Error::bug("creating a database returned no id")),
            // RESTORE ALL DATABASES fills an empty database, even one that was created just now.
            Err(error) if is_recovery && error.number() == DATABASE_EXISTS => {
                let database = context.meta.view(|state| state.database(name).cloned())?;
                if database.tables.len() + database.views.len() > 0 {
                    return Err(Error::conflict(
                        "another statement created this database during the recovery, and it is no longer empty; drop or rename it, and repeat the recovery",
                    ));
                }
                database.id
            }
            Err(error) => return Err(error),
        };
    }
    done.info
        .extend(prepared.archived_until_ms().map(|ms| format!(", with the archived changes up to {}", exact_time(ms))));
    done.warnings.clone_from(&prepared.new.warnings);
    let created = context.meta.propose(prepare::command(prepared.new, prepared.pass)).await?;
    let job = if let Outcome::Created(job) = created { Some(JobId(job)) } else { None };
    if let Some((job, index)) = job.zip(index) {
        context.shared.early_indexes.offer(job, index);
    }
    Ok(Recorded { job, open: prepared.open, snapshot, done })
}

/// Cancels the job if the snapshot is gone: DROP SNAPSHOT may have checked for jobs just before this one was recorded.
/// If the repository cannot be read now, the job detects the problem later.
async fn cancel_if_snapshot_dropped(
    context: &Context,
    open: &Repository,
    snapshot: &SnapshotId,
    job: JobId,
) -> Result<()> {
    let (label, timestamp) = (snapshot.label(), snapshot.timestamp());
    if !damage::presence(open, snapshot).await.is_ok_and(|verdict| verdict.is_removed()) {
        return Ok(());
    }
    let gone = Error::conflict(format!("snapshot '{label}' of {timestamp} was dropped while its restore began"));
    let error = JobError::from(&gone);
    match context.meta.propose(Command::CancelJob { job, error, now_ms: now_ms() }).await {
        Ok(_) => Err(gone),
        // The cancel failed, normally because the job has ended or has downloaded everything, so report success.
        Err(_) => Ok(()),
    }
}
