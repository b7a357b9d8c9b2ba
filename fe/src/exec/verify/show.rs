//! SHOW VERIFY.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::backup::show::{condition, status, time};
use crate::exec::context::Context;
use crate::exec::filter;
use coffer_fe_backup::JobProgress;
use coffer_fe_backup::job::action::Key;
use coffer_fe_backup::status::pace::timeout_warning;
use coffer_fe_meta::catalog::drill::Drill;
use coffer_fe_meta::catalog::verify::{Share, VerifyJob, VerifyMode, VerifyResult, VerifyTarget};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::RowFilter;
use coffer_repo::Layout;

const COLUMNS: [&str; 24] = [
    "JobId",
    "Repository",
    "SnapshotName",
    "Schedule",
    "Mode",
    "Sample",
    "State",
    "Status",
    "Progress",
    "BytesDone",
    "BytesTotal",
    "Snapshots",
    "Packs",
    "DamagedObjects",
    "RepairedPacks",
    "Damage",
    "CreateTime",
    "FinishedTime",
    "TaskErrMsg",
    "Warnings",
    "RowsRestored",
    "RowsCompared",
    "Activity",
    "Cause",
];

pub(in crate::exec) fn show(context: &Context, repository: Option<&str>, filter: &RowFilter) -> Result<Answer> {
    let (state, mut set) = (context.meta.view(State::clone), RowSet::new(COLUMNS));
    for job in super::jobs(&state, repository)? {
        let progress = context.jobs.progress(job.id).filter(|_| !job.is_over()).unwrap_or_default();
        let cells = row(&state, job, &progress)?;
        set.rows.push(cells.into_iter().chain(condition(&state, job.id)).collect());
    }
    filter::apply(set, filter).map(Answer::Rows)
}

fn row(state: &State, job: &VerifyJob, progress: &JobProgress) -> Result<Vec<Option<String>>> {
    let drill = state.extensions().drills.get(&job.id);
    let (done, total) = match (&job.result, &job.checkpoint) {
        (Some(result), _) => (result.bytes, result.bytes),
        (None, Some(at)) => {
            (at.checked_bytes.max(progress.downloaded + progress.moving).min(at.total_bytes), at.total_bytes)
        }
        (None, None) => (0, 0),
    };
    let percent = if job.result.is_some() { 100 } else { (u128::from(done) * 100 / u128::from(total.max(1))).min(99) };
    let result = job.result.as_ref();
    let count = |of: fn(&VerifyResult) -> u64| result.map(|result| of(result).to_string());
    // A drill that is cancelled, paused or running shows the faults that it has found so far.
    let faulty = drill.filter(|drill| drill.faults > 0);
    let damage = result.map(|result| &result.damage).or(faulty.map(|drill| &drill.damage));
    let damage = damage.map(serde_json::to_string).transpose();
    let warnings = result.map(|result| result.warnings.clone()).or_else(|| faulty.map(warnings_so_far));
    let warnings = warnings.or_else(|| Some(vec![timeout_warning(state, job.id)?]));
    let name = |key: &Key| if drill.is_some() { "drill".to_owned() } else { key.to_string() };
    let errors: Vec<String> = progress
        .tasks
        .iter()
        .filter_map(|(key, task)| Some(format!("[{}: {}]", name(key), task.error.as_ref()?)))
        .collect();
    let mode = match job.spec.mode {
        _ if drill.is_some() => "RESTORE",
        VerifyMode::Quick => "QUICK",
        VerifyMode::Full => "FULL",
        VerifyMode::Repair => "REPAIR",
    };
    Ok(vec![
        Some(job.id.to_string()),
        Some(job.repository_name.clone()),
        Some(job.label().to_owned()).filter(|label| !label.is_empty()),
        if let VerifyTarget::Schedule { name, .. } = &job.spec.target {
            Some(name.clone())
        } else {
            drill.and_then(|drill| drill.schedule.clone())
        },
        Some(mode.to_owned()),
        Some(share(drill.map_or(job.spec.share, drilled_share))),
        Some(job.state_name().to_owned()),
        Some(drill.filter(|_| result.is_some()).and_then(drill_failure).unwrap_or_else(|| verdict(job))),
        Some(format!("{percent}%")),
        Some(done.to_string()),
        Some(total.to_string()),
        count(|result| result.snapshots),
        count(|result| result.packs).filter(|_| drill.is_none()),
        count(|result| result.damaged_objects).or(faulty.map(|drill| drill.faults.to_string())),
        count(|result| result.repaired_packs),
        damage.map_err(|error| Error::bug(format!("write JSON: {error}")))?,
        time(job.times.created),
        time(job.times.finished),
        Some(errors.join(", ")),
        Some(warnings.unwrap_or_default().join("\n")),
        drill.map(|drill| drill.rows_restored.to_string()),
        drill.map(|drill| drill.rows_compared.to_string()),
    ])
}

fn warnings_so_far(drill: &Drill) -> Vec<String> {
    let unmarked = drill.wrong_snapshot.iter().filter(|found| !found.is_marked).map(|found| {
        format!(
            "Other clusters may list snapshot '{}' as OK, because the drill did not see every repository record the wrong rows; run VERIFY SNAPSHOT on each copy to be sure",
            found.label
        )
    });
    drill.warnings().into_iter().chain(unmarked).collect()
}

/// The share of the snapshot's partitions that a drill restores, or of its bytes if it divides a partition.
fn drilled_share(drill: &Drill) -> Share {
    let parts = match drill.detail.divides_partition {
        true => Some(((drill.planned_bytes as f64 * 1e6 / drill.snapshot_bytes.max(1) as f64) as u64).max(1)),
        false => (drill.planned_partitions * 1_000_000).checked_div(drill.snapshot_partitions),
    };
    parts.map_or(Share::All, |parts| Share::Sample { parts_per_million: parts as u32, salt: 0 })
}

fn drill_failure(drill: &Drill) -> Option<String> {
    let first = drill.damage.first()?;
    let advice = if first.partitions.is_empty() { "" } else { "; take a full backup and drill that" };
    Some(format!(
        "[CORRUPT, msg: the drill found {} fault(s), such as {}: {}{advice}]",
        drill.faults, first.object, first.problem
    ))
}

fn share(share: Share) -> String {
    let parts_per_million = match share {
        Share::All => 1_000_000.0,
        Share::Sample { parts_per_million, .. } => f64::from(parts_per_million),
        Share::Turn { first, last, .. } => ((last - first) as f64 / u64::MAX as f64 * 1e6).round(),
    };
    format!("{}%", parts_per_million / 10_000.0)
}

/// The job's status cell. It is `[OK]` only once the job has finished without finding damage.
fn verdict(job: &VerifyJob) -> String {
    let Some(result) = &job.result else {
        return if job.is_over() { status(job.error.as_ref()) } else { "[RUNNING]".to_owned() };
    };
    let count = result.damaged_objects;
    if count == 0 {
        return status(None);
    }
    let is_repair = job.spec.mode == VerifyMode::Repair;
    let found = if is_repair { "could not be repaired" } else { "are damaged" };
    let any = |part: &str| {
        result.damage.iter().any(|one| one.object.split('/').nth(1).is_some_and(|at| at.starts_with(part)))
    };
    let advice = if any("keys") {
        "set the passphrase again with ALTER REPOSITORY"
    } else if any("packs") && !is_repair {
        "try REPAIR SNAPSHOT"
    } else if result.damage.iter().any(|one| Layout::is_lost_info(&one.object)) {
        "put the missing info back, heal it with COPY SNAPSHOT from another repository, or drop the snapshot by its timestamp"
    } else if any("packs") || any("__ss_") {
        "take a new backup, or heal it with COPY SNAPSHOT from another repository"
    } else if any("archive") {
        "see SHOW ARCHIVE for the times that can be restored"
    } else if any("verification") {
        "after a recovery, hold the snapshots that you need; then run VERIFY REPOSITORY"
    } else {
        "run VERIFY REPOSITORY"
    };
    let example = result.damage.first().map(|first| format!(", such as '{}'", first.object)).unwrap_or_default();
    let rest = match result.damage.len() as u64 {
        listed if listed < count => format!("Damage lists {listed} of them; cofferctl repository verify lists more"),
        _ => "see Damage".to_owned(),
    };
    format!("[CORRUPT, msg: {count} object(s) {found}{example}; {rest}; {advice}]")
}
