//! CANCEL, PAUSE and RESUME of copies and verifications. A statement acts on every running job that matches.
//! ALTER JOB changes one job of any kind.

use crate::exec::answer::{Answer, Done};
use crate::exec::backup::condition_change;
use crate::exec::context::Context;
use coffer_fe_backup::backup::submit::properties::lower_keys;
use coffer_fe_meta::command::{Command, Extension, JobChange};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::job_summary::Kind;
use coffer_fe_raft::preparatory;
use coffer_fe_sql::ast::{PauseJobs, Properties};
use coffer_proto::ids::JobId;
use coffer_stdx::time::now_ms;

pub(super) async fn cancel(
    context: &Context,
    family: Kind,
    repository: Option<&str>,
    id: Option<u64>,
) -> Result<Answer> {
    let (error, mut cancelled) = (Error::cancelled("user cancelled"), 0);
    for job in running(context, family, repository, id)? {
        let command = context.meta.view(|state| state.cancellation(job, (&error).into(), now_ms()));
        cancelled += u64::from(propose_unless_ended(context, command).await?);
    }
    if cancelled == 0 { Err(none_running(family)) } else { Ok(Answer::affected(cancelled, "")) }
}

pub(super) async fn pause_or_resume(context: &Context, statement: &PauseJobs) -> Result<Answer> {
    let (mut all, mut infos) = (Done::default(), Vec::new());
    for job in running(context, statement.family, statement.repository.as_deref(), statement.job)? {
        let (change, done) = condition_change(context, job, statement.pause_s);
        if propose_unless_ended(context, Command::JobCondition { job, change }).await? {
            all.affected += 1;
            all.warnings.extend(done.warnings);
            infos.extend(Some(done.info).filter(|info| !info.is_empty()));
        }
    }
    if all.affected == 0 {
        return Err(none_running(statement.family));
    }
    Ok(Answer::Done(Done { info: infos.join("; "), ..all }))
}

pub(super) async fn alter(context: &Context, job: u64, properties: &Properties) -> Result<Answer> {
    let refusal = |why: &str| {
        Error::invalid(format!("Cannot alter job {job}: {why}. Write ALTER JOB {job} SET (\"timeout\" = \"604800\")"))
    };
    let mut left = lower_keys(properties);
    let text =
        left.remove("timeout").filter(|_| left.is_empty()).ok_or_else(|| refusal("only its timeout can be set"))?;
    let timeout_s = text.trim().parse().map_err(|_| refusal(&format!("'{text}' is not a time in seconds")))?;
    let change = JobChange::RaiseTimeout { timeout_s };
    context.meta.propose(Extension::Job { job: JobId(job), change }.at(now_ms())).await?;
    Ok(Answer::affected(1, ""))
}

fn running(context: &Context, family: Kind, repository: Option<&str>, id: Option<u64>) -> Result<Vec<JobId>> {
    context.meta.view(|state| {
        let repository = repository.map(|name| state.repository(name).map(|found| found.id)).transpose()?;
        let jobs = state.all_jobs().filter(|job| job.is_active && job.kind.family() == family);
        let jobs = jobs.filter(|job| repository.is_none_or(|id| job.uses(id)) && id.is_none_or(|id| id == job.id.0));
        Ok(jobs.map(|job| job.id).collect())
    })
}

/// Returns false if the job has ended in the meantime.
async fn propose_unless_ended(context: &Context, command: Command) -> Result<bool> {
    match preparatory(context.meta.propose(command)).await {
        Err(error) if error.kind() == ErrorKind::Conflict => Ok(false),
        outcome => outcome.map(|_| true),
    }
}

fn none_running(family: Kind) -> Error {
    let name = family.name();
    Error::not_found(format!("No matching {name} job is currently running; see SHOW {}", name.to_uppercase()))
}
