//! Measurement helpers shared by the backup benchmarks.

use coffer_ctl::cluster::state::{Home, Node, Role, State};
use coffer_ctl::screen;
use coffer_ctl::sql::{Row, Session};
use coffer_proto::v1::StorageSpec;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::{LocalAccess, Store};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::process::Command;

pub(crate) const UP_TIMEOUT_S: u64 = 120;
/// Each process's peak memory should stay under this.
pub(crate) const MEMORY_LIMIT: u64 = 256 << 20;
/// A job's poll interval is 2% of its elapsed time, within these bounds, because polling takes CPU time from the job.
const POLL_MIN: Duration = Duration::from_millis(4);
const POLL_MAX: Duration = Duration::from_millis(200);
const MAX_MEMORY_SAMPLES: u32 = 15;
const MEMORY_SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Memory is stable when it shrinks by less than this between two samples.
const STABLE_MEMORY_BYTES: u64 = 8 << 20;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Target {
    AtMost(f64),
    AtLeast(f64),
}

impl Target {
    pub(crate) fn holds(self, ratio: f64) -> bool {
        match self {
            Target::AtMost(bound) => ratio <= bound,
            Target::AtLeast(bound) => ratio >= bound,
        }
    }

    pub(crate) fn shown(self) -> String {
        match self {
            Target::AtMost(bound) => format!("at most {bound}"),
            Target::AtLeast(bound) => format!("at least {bound}"),
        }
    }
}

/// A row of a table with the columns process, during, peak, wanted and verdict.
pub(crate) fn memory_row(process: &str, during: &str, peak: u64) -> Vec<String> {
    let verdict = if (1..MEMORY_LIMIT).contains(&peak) { "ok" } else { "MISSED" };
    let wanted = format!("under {}", mebibytes(MEMORY_LIMIT));
    vec![process.to_owned(), during.to_owned(), mebibytes(peak), wanted, verdict.to_owned()]
}

/// Prints the settings that a reader needs to judge a comparison, for benchmarks whose results are tables.
pub(crate) fn print_settings(rows: &[Vec<String>]) {
    screen::line(&format!("\n{}", screen::table(&["setting", "of", "value"], rows)));
}

/// The row of [`print_settings`] for a cluster without compaction.
pub(crate) fn no_compaction_row() -> Vec<String> {
    ["changed settings", "Coffer", "compaction_workers = 0"].map(str::to_owned).to_vec()
}

/// The `local_roots` setting that `location` needs: its directory if it is a `file://` URL, otherwise empty.
pub(crate) fn local_roots(location: &str) -> Vec<PathBuf> {
    location.strip_prefix("file://").map(PathBuf::from).into_iter().collect()
}

/// Open a location without a broker.
pub(crate) fn open_store(location: &str, properties: &[(String, String)]) -> Result<Arc<dyn Store>> {
    let properties = properties.iter().cloned().collect();
    let spec = StorageSpec { location: location.to_owned(), properties, ..StorageSpec::default() };
    coffer_store::open(&spec, &LocalAccess { roots: local_roots(location), ..LocalAccess::default() })
}

pub(crate) fn first(state: &State, role: Role) -> Result<&Node> {
    state.of_role(role).next().ok_or_else(|| Error::bug(format!("the cluster has no {}", role.name())))
}

pub(crate) fn data_dir(home: &Home, state: &State) -> Result<PathBuf> {
    Ok(home.data(&first(state, Role::Backend)?.name).join("data"))
}

/// Runs a statement that starts a job, and returns the job's time and its row of `show`. It polls only if the statement does not wait.
pub(crate) async fn time_job(
    session: &mut Session,
    statement: &str,
    show: &str,
    limit: Duration,
) -> Result<(Duration, Row)> {
    let begun = Instant::now();
    let answered = tokio::time::timeout(limit, session.query_now(statement)).await;
    answered.map_err(|_| Error::timeout(format!("{statement}: no answer after {} s (--limit)", limit.as_secs())))??;
    let row = wait_for_job(session, show, &["FINISHED"], limit).await?;
    Ok((begun.elapsed(), row))
}

/// Polls the statement `show` until its last row has one of the states in `ends`, and returns that row.
pub(crate) async fn wait_for_job(session: &mut Session, show: &str, ends: &[&str], limit: Duration) -> Result<Row> {
    let begun = Instant::now();
    loop {
        let row = session.query_now(show).await?.pop();
        let row = row.ok_or_else(|| Error::not_found(format!("{show}: no job")))?;
        let state = row.get("State");
        if ends.contains(&state) {
            return Ok(row);
        }
        if state == "CANCELLED" {
            return Err(Error::cancelled(format!("{show}: the job was cancelled: {}", row.get("Status"))));
        }
        if begun.elapsed() > limit {
            let text = format!("{show}: {state} after {} s (--limit): {}", limit.as_secs(), row.get("TaskErrMsg"));
            return Err(Error::timeout(text));
        }
        tokio::time::sleep((begun.elapsed() / 50).clamp(POLL_MIN, POLL_MAX)).await;
    }
}

/// Waits until the cluster's memory use stops falling after a load, so that it inflates the next job's peak less.
pub(crate) async fn wait_for_stable_memory(state: &State) {
    let mut before = u64::MAX;
    for _ in 0..MAX_MEMORY_SAMPLES {
        let now: u64 =
            state.processes.iter().filter_map(|node| node.process).map(|process| process.memory("VmRSS")).sum();
        if now.saturating_add(STABLE_MEMORY_BYTES) > before {
            return;
        }
        before = now;
        tokio::time::sleep(MEMORY_SAMPLE_INTERVAL).await;
    }
    screen::stderr_line("warning: memory use is still falling after the load, so the next job's peak may be too high");
}

/// Runs `sync`, so that earlier writes do not slow the next measurement.
pub(crate) async fn settle() -> Result<()> {
    run("sync", &[]).await
}

pub(crate) fn reset_peak_memory(state: &State) -> Result<()> {
    state.processes.iter().filter_map(|node| node.process).try_for_each(|process| process.reset_peak_memory())
}

pub(crate) fn mebibytes(bytes: u64) -> String {
    format!("{:.0} MiB", bytes as f64 / f64::from(1 << 20))
}

pub(crate) fn median(times: &[Duration]) -> Duration {
    let mut sorted = times.to_vec();
    sorted.sort();
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

pub(crate) fn seconds(times: &[Duration]) -> String {
    times.iter().map(|time| format!("{:.2}", time.as_secs_f64())).collect::<Vec<_>>().join(" ")
}

pub(crate) async fn run(program: &str, arguments: &[&Path]) -> Result<()> {
    let status = Command::new(program).args(arguments).stdin(Stdio::null()).status().await;
    let status = status.context(|| format!("run {program}"))?;
    if status.success() { Ok(()) } else { Err(Error::unavailable(format!("{program} ended with {status}"))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_is_the_middle_value() {
        let times = [3, 1, 2].map(Duration::from_secs);
        assert_eq!(median(&times), Duration::from_secs(2));
        assert_eq!(median(&[]), Duration::ZERO);
        assert_eq!(seconds(&times[..2]), "3.00 1.00");
    }
}
