//! The size of a repository under retention, when each run overwrites 5% of a UNIQUE KEY table.

use super::data;
use super::observe::{self, usage};
use super::stage::{BASELINE, CHAIN, DATABASE, Stage, TABLE};
use crate::common::{Target, reset_peak_memory};
use crate::report;
use crate::restic::{RESTIC, Restic};
use coffer_ctl::client::progress;
use coffer_stdx::{Error, Result};
use std::time::{Duration, Instant};

const SCHEDULE: &str = "bench_schedule";
const KEEP_LAST: u64 = 7;
const PERCENT: u64 = 5;
const POLL: Duration = Duration::from_millis(20);

pub(super) async fn measure(stage: &mut Stage<'_>, restic: Option<&Restic<'_>>) -> Result<()> {
    let args = stage.args;
    let runs = args.overwrite_runs;
    progress::chapter(&format!(
        "overwrite: {runs} runs, {PERCENT}% of the keys each, keep_last {KEEP_LAST}, 1 replica"
    ));
    let rows = data::create_filled(stage, "UNIQUE", args.overwrite_size).await?;
    let create = format!(
        "CREATE BACKUP SCHEDULE {SCHEDULE} FOR DATABASE {DATABASE} TO {CHAIN} EVERY 1 WEEK \
         PROPERTIES (\"keep_last\" = \"{KEEP_LAST}\")"
    );
    stage.session.query(&create).await?;
    stage.session.query(&format!("PAUSE BACKUP SCHEDULE {SCHEDULE}")).await?;
    let (mut first, mut peak, mut label) = (0_u64, 0_u64, String::new());
    for run in 1..=runs {
        if run > 1 {
            data::load_ids(stage, data::sample(rows, PERCENT, run)).await?;
        }
        label = run_schedule(stage, run).await?;
        let bytes = usage(stage, CHAIN).await?.bytes;
        if run == 1 {
            first = bytes;
            report::size("first full backup", first);
        } else if run.is_multiple_of(10) || run == runs {
            report::relative_size(&format!("repository after run {run}"), bytes, first);
        }
        if run > runs / 2 {
            peak = peak.max(bytes);
        }
        // Back up with restic only in the last `KEEP_LAST` runs, to match `restic forget --keep-last --prune`.
        if let Some(restic) = restic.filter(|_| run + KEEP_LAST > runs) {
            restic.backup_current().await?;
        }
    }
    if restic.is_some() {
        report::relative_size("restic's repository of the retained runs", usage(stage, RESTIC).await?.bytes, first);
    }
    let retained = stage.session.query(&format!("SHOW SNAPSHOT ON {CHAIN}")).await?.len();
    report::figure("snapshots retained", &retained.to_string());
    observe::print_compactions(stage).await?;
    stage.full("full_final").await?;
    let last = usage(stage, BASELINE).await?.bytes;
    report::size("final full backup, with rows not yet compacted away", last);
    report::size("peak of the repository in the second half", peak);
    report::target("peak / first full backup", report::ratio(peak, first), Target::AtMost(2.5));
    report::target("peak / final full backup", report::ratio(peak, last), Target::AtMost(2.5));
    let fingerprint = stage.fingerprint(TABLE).await?;
    stage.restore(CHAIN, &label, Some(&fingerprint)).await?;
    report::figure("rows restored, with the table's checksum", fingerprint.get("n"));
    Ok(())
}

/// Run the schedule and wait for its backup and retention; returns the snapshot's label.
async fn run_schedule(stage: &mut Stage<'_>, run: u64) -> Result<String> {
    let show = "SHOW BACKUP SCHEDULES";
    let previous = stage.last_row(show).await?;
    reset_peak_memory(stage.state)?;
    let begun = Instant::now();
    stage.session.query(&format!("RUN BACKUP SCHEDULE {SCHEDULE}")).await?;
    loop {
        let row = stage.last_row(show).await?;
        let (activity, label, error) = (row.get("Activity"), row.get("LastSnapshot"), row.get("LastError"));
        if activity == "IDLE" && !matches!(error, "" | "NULL") {
            return Err(Error::unavailable(format!("run {run} of the schedule failed: {error}")));
        }
        if activity == "IDLE" && label != previous.get("LastSnapshot") {
            stage.peaks.record(stage.state, &format!("run {run}"));
            return Ok(label.to_owned());
        }
        if begun.elapsed() > stage.limit() {
            return Err(Error::timeout(format!("run {run} is still {activity} after --limit; last error: {error}")));
        }
        tokio::time::sleep(POLL).await;
    }
}
