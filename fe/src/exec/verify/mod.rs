//! VERIFY, REPAIR SNAPSHOT and CANCEL VERIFY. The statement ends when the job is recorded.

mod show;

pub(super) use show::show;

use crate::exec::answer::{Answer, Done};
use crate::exec::context::Context;
use crate::exec::repository;
use coffer_fe_backup::verify::request;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::verify::VerifyJob;
use coffer_fe_meta::command::{Command, Outcome, VerifyChange};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::state::State;
use coffer_fe_raft::ahead;
use coffer_fe_sql::ast::Verify;
use coffer_proto::ids::JobId;
use coffer_stdx::time::now_ms;

/// VERIFY or REPAIR.
pub(super) async fn submit(context: &Context, statement: &Verify) -> Result<Answer> {
    let record = context.meta.view(|state| state.repository(&statement.repository).cloned())?;
    let salt = uuid::Uuid::new_v4().as_u64_pair().1;
    let spec = request::spec(statement, record.id, context.config.job_timeout_s.get(), salt)?;
    if context.meta.view(|state| state.backends.is_empty()) {
        return Err(Error::invalid(
            "Cannot verify: backends read the packs, and this cluster has none. Add one, or use cofferctl repository verify",
        ));
    }
    let exists = repository::within("the repository", async {
        let open = repository::open(context, &record).await?;
        let Some(label) = &statement.label else { return Ok(true) };
        let wanted = |timestamp: &String| statement.timestamp.as_ref().is_none_or(|wanted| wanted == timestamp);
        let (found, strays) = open.overview(Some(label)).await?;
        Ok(!strays.is_empty() || found.iter().any(|listed| wanted(&listed.entry.timestamp)))
    });
    if !exists.await? {
        return Err(Error::not_found(format!(
            "Snapshot '{}' does not exist in repository {}; see SHOW SNAPSHOT",
            statement.label.as_deref().unwrap_or_default(),
            record.name
        )));
    }
    let command = Command::Verify { change: VerifyChange::Create(spec), now_ms: now_ms() };
    let info = match context.meta.propose(command).await? {
        Outcome::Created(job) => format!("Started job {job}; see SHOW VERIFY"),
        _ => String::new(),
    };
    Ok(Answer::Done(Done { info, ..Done::default() }))
}

/// CANCEL VERIFY: every running job that matches.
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
        match ahead(context.meta.propose(Command::CancelJob { job, error: error.clone(), now_ms: now_ms() })).await {
            Ok(_) => cancelled += 1,
            // It ended meanwhile.
            Err(error) if error.kind() == ErrorKind::Conflict => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Answer::affected(cancelled, ""))
}

/// The jobs of one repository or of all, oldest first.
fn jobs<'a>(state: &'a State, repository: Option<&str>) -> Result<impl Iterator<Item = &'a VerifyJob> + use<'a>> {
    let id = repository.map(|name| state.repository(name).map(|found| found.id)).transpose()?;
    Ok(state.verifications.values().filter(move |job| id.is_none_or(|id| id == job.spec.repository)))
}
