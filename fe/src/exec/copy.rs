//! COPY, EXPLAIN COPY and SHOW COPY.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::backup::show::{condition, status, time};
use crate::exec::context::Context;
use coffer_fe_backup::copy;
use coffer_fe_backup::status::pace::timeout_warning;
use coffer_fe_meta::catalog::copy::{CopyJob, CopyResult};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::CopySnapshots;

const COLUMNS: [&str; 20] = [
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
    "Activity",
    "Cause",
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
    if let Some(action) = report.archive.action() {
        let archive = &report.archive;
        let records = || format!("{} record(s) of the archive", archive.records);
        let detail = archive.error.as_ref().map_or_else(records, ToString::to_string);
        set.push([action, "", "", &archive.packs.to_string(), &archive.pack_bytes.to_string(), &detail]);
    }
    report.warnings.iter().for_each(|warning| set.push(["WARNING", "", "", "0", "0", warning]));
    Ok(Answer::Rows(set))
}

/// The jobs from or to this repository, or all.
pub(super) fn rows(context: &Context, repository: Option<&str>) -> Result<RowSet> {
    let state = context.meta.view(State::clone);
    let id = repository.map(|name| state.repository(name).map(|found| found.id)).transpose()?;
    let jobs = state.extensions().copies.values().filter(|job| id.is_none_or(|id| job.uses(id)));
    let rows = jobs.map(|job| row(&state, job).into_iter().chain(condition(&state, job.id)).collect()).collect();
    Ok(RowSet { rows, ..RowSet::new(COLUMNS) })
}

fn row(state: &State, job: &CopyJob) -> Vec<Option<String>> {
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
        Some(
            job.result
                .as_ref()
                .map(|result| result.warnings.join("\n"))
                .or_else(|| timeout_warning(state, job.id))
                .unwrap_or_default(),
        ),
    ]
}
