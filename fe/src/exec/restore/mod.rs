//! RESTORE and CANCEL RESTORE. The statement ends when the job is recorded; the job goes on by itself.
//!
//! Info and meta of the snapshot are read and everything that can be refused is refused before that: objects that the
//! snapshot does not have, a table here that differs, too few backends, too little space.

mod explain;
mod prepare;
mod request;
pub(in crate::exec) mod show;

use crate::exec::answer::{Answer, Done};
use crate::exec::backup::cancel_job;
use crate::exec::context::Context;
use crate::exec::privilege::need_admin;
use crate::exec::repository;
use crate::exec::session::Session;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::lookup::JobKind;
use coffer_fe_raft::ahead;
use coffer_fe_sql::ast::{Cancel, Restore, RestoreDatabase, RowFilter};
use coffer_proto::ids::{DbId, JobId};
use coffer_repo::SnapshotStatus;
use coffer_stdx::time::now_ms;
use request::Request;

/// RESTORE SNAPSHOT.
pub async fn restore(context: &Context, session: &Session, statement: Restore) -> Result<Answer> {
    submit(context, request::by_label(context, session, &statement).await?).await
}

/// RESTORE DATABASE.
pub(super) async fn restore_database(
    context: &Context,
    session: &Session,
    statement: &RestoreDatabase,
) -> Result<Answer> {
    submit(context, request::by_time(context, session, statement).await?).await
}

/// EXPLAIN RESTORE SNAPSHOT.
pub(super) async fn explain_snapshot(context: &Context, session: &Session, statement: &Restore) -> Result<Answer> {
    let request = request::by_label(context, session, statement).await?;
    explain::rows(&prepare::prepare(context, request).await?).map(Answer::Rows)
}

/// EXPLAIN RESTORE DATABASE.
pub(super) async fn explain_database(
    context: &Context,
    session: &Session,
    statement: &RestoreDatabase,
) -> Result<Answer> {
    let request = request::by_time(context, session, statement).await?;
    explain::rows(&prepare::prepare(context, request).await?).map(Answer::Rows)
}

/// Records the job. The answer names the snapshot unless the statement gave its timestamp.
async fn submit(context: &Context, request: Request<'_>) -> Result<Answer> {
    let snapshot = request.snapshot.clone();
    let mut done = Done::default();
    if request.options.timestamp.is_empty() {
        done.info = format!("Restoring snapshot {snapshot} UTC");
    }
    let mut prepared = prepare::prepare(context, request).await?;
    if let Some(create) = prepared.new_database.take() {
        prepared.check()?;
        let name = &prepared.catalog.databases[&prepared.new.db].name;
        done.info = format!("Restoring snapshot {snapshot} UTC into new database '{name}'");
        // Without `ahead`, a retry after a fail-over would take the new database for the completed statement.
        let Outcome::Created(db) = ahead(context.meta.propose(create)).await? else {
            return Err(Error::bug("creating a database returned no id"));
        };
        prepared.new.db = DbId(db);
    }
    done.warnings.clone_from(&prepared.new.warnings);
    let created = context.meta.propose(Command::CreateRestore(prepared.new)).await?;
    if let Outcome::Created(job) = created {
        context.jobs.wait_for_lease(JobId(job)).await;
        still_there(context, &prepared.repository, (snapshot.label(), snapshot.timestamp()), JobId(job)).await?;
    }
    Ok(Answer::Done(done))
}

/// DROP SNAPSHOT may have looked for jobs just before this one was recorded; from then on it sees it. Cancels the job when the
/// snapshot is gone; what cannot be told now is left to the job.
async fn still_there(
    context: &Context,
    repository: &Repository,
    (label, timestamp): (&str, &str),
    job: JobId,
) -> Result<()> {
    let looking = async { repository::open(context, repository).await?.snapshots_of(label).await };
    let Ok(found) = repository::within("the repository", looking).await else { return Ok(()) };
    if found.iter().any(|entry| entry.timestamp == timestamp && entry.status != SnapshotStatus::Incomplete) {
        return Ok(());
    }
    let gone = Error::conflict(format!("snapshot '{label}' of {timestamp} was dropped while its restore began"));
    let error = JobError { kind: gone.kind().name().to_owned(), message: gone.message().to_owned() };
    match context.meta.propose(Command::CancelJob { job, error, now_ms: now_ms() }).await {
        Ok(_) => Err(gone),
        // It ended meanwhile, or has all that it needs.
        Err(_) => Ok(()),
    }
}

/// SHOW RESTORE; the filter comes with whether BRIEF was said.
pub fn show(
    context: &Context,
    session: &Session,
    database: Option<&str>,
    (brief, filter): (bool, &RowFilter),
) -> Result<Answer> {
    need_admin(context, session)?;
    show::rows(context, session, database, (brief, filter)).map(Answer::Rows)
}

/// CANCEL RESTORE.
pub async fn cancel(context: &Context, session: &Session, what: &Cancel) -> Result<Answer> {
    cancel_job(context, session, what, JobKind::Restore).await
}
