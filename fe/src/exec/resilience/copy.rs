//! COPY, EXPLAIN COPY, SHOW COPY and CANCEL COPY.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::backup::show::{status, time};
use crate::exec::context::Context;
use crate::exec::filter;
use coffer_fe_backup::copy;
use coffer_fe_meta::catalog::copy::{CopyJob, CopyResult};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_raft::preparatory;
use coffer_fe_sql::ast::{CopySnapshots, RowFilter};

const COLUMNS: [&str; 18] = [
    "JobId",
    "Source",
    "Target",
    "SnapshotName",
    "Schedule",
    "State",
    "Status",
    "Progress",
    "BytesDone",
    "BytesTotal",
    "Packs",
    "Copied",
    "Unchanged",
    "Failed",
    "CreateTime",
    "FinishedTime",
    "TaskErrMsg",
    "Warnings",
];

pub(super) async fn submit(context: &Context, statement: &CopySnapshots) -> Result<Answer> {
    let job = copy::submit(&context.backup(), statement).await?;
    Ok(Answer::affected(0, format!("Started job {job}; see SHOW COPY")))
}

pub(super) async fn explain(context: &Context, statement: &CopySnapshots) -> Result<Answer> {
    let report = copy::explain(&context.backup(), statement).await?;
    let mut set = RowSet::new(["Action", "Snapshot", "Timestamp", "Packs", "Bytes", "Detail"]);
    for entry in &report.entries {
        let detail = entry.error.as_ref().map(ToString::to_string).unwrap_or_default();
        set.push([
            entry.action(),
            &entry.label,
            &entry.timestamp,
            &entry.packs.to_string(),
            &entry.bytes.to_string(),
            &detail,
        ]);
    }
    report.warnings.iter().for_each(|warning| set.push(["WARNING", "", "", "0", "0", warning]));
    Ok(Answer::Rows(set))
}

pub(super) fn show(context: &Context, repository: Option<&str>, filter: &RowFilter) -> Result<Answer> {
    let set = RowSet { rows: jobs(context, repository)?.iter().map(row).collect(), ..RowSet::new(COLUMNS) };
    filter::apply(set, filter).map(Answer::Rows)
}

pub(super) async fn cancel(context: &Context, repository: Option<&str>, id: Option<u64>) -> Result<Answer> {
    let (mut jobs, mut cancelled) = (jobs(context, repository)?, 0);
    jobs.retain(|job| !job.is_over() && id.is_none_or(|id| id == job.id.0));
    for job in jobs {
        match preparatory(copy::cancel(&context.backup(), job.id)).await {
            Err(error) if error.kind() == ErrorKind::Conflict => {}
            outcome => cancelled += outcome.map(|()| 1)?,
        }
    }
    if cancelled == 0 {
        return Err(Error::not_found("No matching copy job is currently running; see SHOW COPY"));
    }
    Ok(Answer::affected(cancelled, ""))
}

/// The jobs from or to this repository, or all.
fn jobs(context: &Context, repository: Option<&str>) -> Result<Vec<CopyJob>> {
    context.meta.view(|state| {
        let id = repository.map(|name| state.repository(name).map(|found| found.id)).transpose()?;
        Ok(state.resilience.copies.values().filter(|job| id.is_none_or(|id| job.uses(id))).cloned().collect())
    })
}

fn row(job: &CopyJob) -> Vec<Option<String>> {
    let (progress, is_finished) = (&job.progress, job.is_over() && job.error.is_none());
    let total = if is_finished { progress.bytes } else { progress.total_bytes.max(progress.bytes) };
    let percent = if is_finished { 100 } else { (u128::from(progress.bytes) * 100 / u128::from(total.max(1))).min(99) };
    let count = |of: fn(&CopyResult) -> u64| job.result.as_ref().map(|result| of(result).to_string());
    vec![
        Some(job.id.to_string()),
        Some(job.source_name.clone()),
        Some(job.target_name.clone()),
        job.label().cloned(),
        job.schedule_name.clone(),
        Some(job.state_name().to_owned()),
        Some(if job.is_over() { status(job.error.as_ref()) } else { "[RUNNING]".to_owned() }),
        Some(format!("{percent}%")),
        Some(progress.bytes.to_string()),
        Some(total.to_string()),
        Some(progress.packs.to_string()),
        count(|result| result.copied),
        count(|result| result.unchanged),
        count(|result| result.failed),
        time(job.created_ms),
        job.finished_ms.and_then(time),
        Some(progress.retrying.clone().unwrap_or_default()),
        Some(job.result.as_ref().map(|result| result.warnings.join("\n")).unwrap_or_default()),
    ]
}
