//! BACKUP, DROP SNAPSHOT, and CANCEL, PAUSE and RESUME of a job. BACKUP returns once the job is recorded, and the job runs in the
//! background.

pub(in crate::exec) mod coverage;
mod explain;
pub(in crate::exec) mod problems;
mod prune_report;
pub(in crate::exec) mod show;
mod snapshots;

pub use crate::compat::in_backup::*;
pub(in crate::exec) use explain::explain_backup;
pub(crate) use prune_report::{PRUNE_COLUMNS, prune_repository};
pub(in crate::exec) use snapshots::find as find_snapshots;

use crate::exec::answer::{Answer, Done};
use crate::exec::context::Context;
use crate::exec::filter::like_exactly;
use crate::exec::privilege::need_admin;
use crate::exec::session::Session;
use coffer_fe_backup::backup::submit::{self, BackupRequest};
use coffer_fe_backup::repository::{hold, removal};
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::job_condition::{ConditionChange, Pause};
use coffer_fe_meta::catalog::long_jobs::Leftover;
use coffer_fe_meta::command::{Command, Extension, JobChange};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::lookup::{JobKind, RunningJob};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{
    AlterSnapshot, Backup, Cancel, ControlJob, DropSnapshot, RowCondition, RowFilter, RowOperator,
};
use coffer_proto::ids::JobId;
use coffer_stdx::time::now_ms;

pub async fn backup(context: &Context, session: &Session, statement: Backup) -> Result<Answer> {
    submit::submit(&context.backup(), &request(context, session, &statement)?).await.map(accepted)
}

fn request(context: &Context, session: &Session, statement: &Backup) -> Result<BackupRequest> {
    BackupRequest::from_statement(statement, session.database.as_deref(), context.config.job_timeout_s.get())
}

pub async fn drop_snapshot(context: &Context, statement: DropSnapshot) -> Result<Answer> {
    removal::drop_snapshot(&context.backup(), statement).await.map(accepted)
}

pub(in crate::exec) async fn expire_snapshot(context: &Context, statement: DropSnapshot) -> Result<Answer> {
    removal::expire_snapshot(&context.backup(), statement).await.map(accepted)
}

pub(in crate::exec) async fn alter_snapshot(context: &Context, statement: &AlterSnapshot) -> Result<Answer> {
    Ok(Answer::affected(hold::alter_snapshot(&context.backup(), statement).await?, ""))
}

/// `Query OK` with warnings.
pub(in crate::exec) fn accepted(warnings: Vec<String>) -> Answer {
    Answer::Done(Done { warnings, ..Done::default() })
}

pub fn show(context: &Context, session: &Session, database: Option<&str>, filter: &RowFilter) -> Result<Answer> {
    need_admin(context, session)?;
    show::rows(context, session, database, filter).map(Answer::Rows)
}

pub async fn show_snapshots(
    context: &Context,
    session: &Session,
    repository: &str,
    label: Option<&str>,
    timestamp: Option<&str>,
) -> Result<Answer> {
    need_admin(context, session)?;
    snapshots::rows(context, session, repository, label, timestamp).await.map(Answer::Rows)
}

pub async fn cancel(context: &Context, session: &Session, what: &Cancel) -> Result<Answer> {
    cancel_job(context, session, what, JobKind::Backup).await
}

/// CANCEL BACKUP or CANCEL RESTORE: cancels the database's running job if it is of this kind. If there is none, discards
/// what interrupted jobs of this kind have left.
pub async fn cancel_job(context: &Context, session: &Session, what: &Cancel, kind: JobKind) -> Result<Answer> {
    let job = match context.meta.view(|state| running_job(state, session.database.as_deref(), what, kind)) {
        Ok(job) => job,
        Err(none) => {
            let jobs = context.meta.view(|state| interrupted_jobs(state, session.database.as_deref(), what, kind))?;
            for job in jobs.iter().copied() {
                context.meta.propose(Extension::Job { job, change: JobChange::Abandon }.at(now_ms())).await?;
            }
            let info = format!("No job is running. The work of {} interrupted job(s) is removed", jobs.len());
            return if jobs.is_empty() { Err(none) } else { Ok(Answer::affected(0, &info)) };
        }
    };
    let message = context.meta.view(|state| cancel_text(state, job));
    let error = JobError { kind: ErrorKind::Cancelled.name().to_owned(), message };
    context.meta.propose(Command::CancelJob { job, error, now_ms: now_ms() }).await?;
    Ok(Answer::ok())
}

/// PAUSE or RESUME.
pub(in crate::exec) async fn control_job(context: &Context, session: &Session, control: &ControlJob) -> Result<Answer> {
    let job = context.meta.view(|state| running_job(state, session.database.as_deref(), &control.job, control.kind))?;
    let (change, done) = condition_change(context, job, control.pause_s);
    context.meta.propose(Command::JobCondition { job, change }).await?;
    Ok(Answer::Done(done))
}

/// The change for PAUSE of a job of any kind, or for RESUME if `pause_s` is `None`, and the statement's answer.
pub(in crate::exec) fn condition_change(
    context: &Context,
    job: JobId,
    pause_s: Option<u64>,
) -> (ConditionChange, Done) {
    match pause_s {
        Some(seconds) => {
            let (progress, since_ms) = (context.jobs.progress(job).unwrap_or_default(), now_ms());
            let until_ms = since_ms + seconds * 1_000;
            let pause = Pause { since_ms, until_ms, bytes: progress.moving, files: progress.moving_files() };
            let info = format!("Job {job} is paused until {} UTC", coffer_fe_schema::text::time(until_ms));
            let warnings = context.meta.view(|state| blocked_loads(state, job)).into_iter().collect();
            (ConditionChange::Pause(pause), Done { info, warnings, ..Done::default() })
        }
        None => {
            let was_running = context.meta.view(|state| state.pause(job).is_none());
            let warnings = was_running.then(|| format!("job {job} was not paused")).into_iter().collect();
            (ConditionChange::Resume, Done { warnings, ..Done::default() })
        }
    }
}

fn blocked_loads(state: &State, job: JobId) -> Option<String> {
    let job = state.restores.get(&job).filter(|job| !job.options.allow_load)?;
    job.targets.iter().any(|target| target.into.is_some()).then(|| {
        "the partitions that this restore overwrites refuse loads during the pause; CANCEL RESTORE frees them"
            .to_owned()
    })
}

fn running_job(state: &State, current: Option<&str>, what: &Cancel, kind: JobKind) -> Result<JobId> {
    let database = state.database_or_current(what.database.as_deref(), current)?;
    let word = kind.name();
    let fits =
        |job: &RunningJob| job.kind == kind && what.label.as_ref().is_none_or(|label| label_matches(label, &job.label));
    state.running_job(database.id).filter(fits).map(|job| job.id).ok_or_else(|| {
        let under = what.label.as_ref().map(|label| format!(" under label '{}'", label.value)).unwrap_or_default();
        Error::not_found(format!("No {word} job is currently running in database '{}'{under}", database.name))
    })
}

/// The jobs whose work is kept for a successor.
fn interrupted_jobs(state: &State, current: Option<&str>, what: &Cancel, kind: JobKind) -> Result<Vec<JobId>> {
    let db = state.database_or_current(what.database.as_deref(), current)?.id;
    let fits = |(job, one): &(&JobId, &Leftover)| {
        let label = one.uploads().map(|uploads| uploads.label.as_str()).or_else(|| Some(state.job(**job)?.label()));
        (one.db, one.is_discarded, one.uploads().is_some()) == (db, false, kind == JobKind::Backup)
            && what.label.as_ref().is_none_or(|wanted| label.is_some_and(|label| label_matches(wanted, label)))
    };
    Ok(state.extensions().long_jobs.leftovers.iter().filter(fits).map(|(job, _)| *job).collect())
}

/// Whether a label matches a condition. Labels compare exactly: `s1` differs from `S1`, and `7` from `007`.
fn label_matches(wanted: &RowCondition, label: &str) -> bool {
    match wanted.operator {
        RowOperator::Like => like_exactly(&wanted.value, label),
        _ => wanted.value == label,
    }
}

fn cancel_text(state: &State, job: JobId) -> String {
    match state.job(job) {
        Some(JobRef::Restore(job)) => format!("user cancelled, current state: {}", job.state.name()),
        Some(JobRef::Backup(_) | JobRef::Verify(_)) | None => "user cancelled".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancel_matches_the_job_kind_and_the_exact_label() {
        let mut state = crate::exec::sample::state();
        let job = crate::exec::sample::backup(&mut state, "s1");
        let find = |kind, label: Option<(RowOperator, &str)>| {
            let condition = |(operator, value): (RowOperator, &str)| RowCondition {
                column: "LABEL".to_owned(),
                operator,
                value: value.to_owned(),
            };
            let what = Cancel { database: None, label: label.map(condition) };
            running_job(&state, Some("db"), &what, kind).map_err(|error| error.message().to_owned())
        };
        for good in [None, Some((RowOperator::Equal, "s1")), Some((RowOperator::Like, "s_"))] {
            assert_eq!(find(JobKind::Backup, good), Ok(job), "{good:?}");
        }
        for other in [
            (RowOperator::Equal, "s2"),
            (RowOperator::Equal, "S1"),
            (RowOperator::Equal, "s_"),
            (RowOperator::Like, "S%"),
        ] {
            let text = format!("No backup job is currently running in database 'db' under label '{}'", other.1);
            assert_eq!(find(JobKind::Backup, Some(other)), Err(text));
        }
        let restore = find(JobKind::Restore, None);
        assert_eq!(restore, Err("No restore job is currently running in database 'db'".to_owned()));
    }
}
