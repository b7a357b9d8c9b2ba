//! VERIFY, REPAIR SNAPSHOT and CANCEL VERIFY. A statement returns once the job is recorded.

mod show;

pub(super) use show::show;

use crate::exec::answer::{Answer, Done};
use crate::exec::context::Context;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::verify::VerifyJob;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::state::State;
use coffer_fe_raft::preparatory;
use coffer_fe_sql::ast::Verify;
use coffer_proto::ids::JobId;
use coffer_stdx::time::now_ms;

pub(super) async fn submit(context: &Context, statement: &Verify) -> Result<Answer> {
    let job = coffer_fe_backup::verify::submit(&context.backup(), statement).await?;
    let info = job.map(|job| format!("Started job {job}; see SHOW VERIFY")).unwrap_or_default();
    Ok(Answer::Done(Done { info, ..Done::default() }))
}

/// CANCEL VERIFY: cancels every matching running job.
pub(super) async fn cancel(context: &Context, repository: Option<&str>, job: Option<u64>) -> Result<Answer> {
    let running = context.meta.view(|state| {
        let matching = jobs(state, repository)?.filter(|one| !one.is_over() && job.is_none_or(|job| job == one.id.0));
        Ok::<Vec<JobId>, Error>(matching.map(|one| one.id).collect())
    })?;
    if running.is_empty() {
        return Err(Error::not_found("No matching verify job is currently running; see SHOW VERIFY"));
    }
    let error = JobError { kind: ErrorKind::Cancelled.name().to_owned(), message: "user cancelled".to_owned() };
    let mut cancelled = 0;
    for job in running {
        match preparatory(context.meta.propose(Command::CancelJob { job, error: error.clone(), now_ms: now_ms() }))
            .await
        {
            Ok(_) => cancelled += 1,
            // The job has already ended.
            Err(error) if error.kind() == ErrorKind::Conflict => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Answer::affected(cancelled, ""))
}

/// The verification jobs of `repository`, or of all repositories if it is `None`, oldest first.
fn jobs<'a>(state: &'a State, repository: Option<&str>) -> Result<impl Iterator<Item = &'a VerifyJob> + use<'a>> {
    let id = repository.map(|name| state.repository(name).map(|found| found.id)).transpose()?;
    Ok(state.verifications.values().filter(move |job| id.is_none_or(|id| id == job.spec.repository)))
}
