//! Repository bytes that restores of a table with three replicas read, as counted by the broker.

use super::data;
use super::observe::{self, usage};
use super::stage::{CHAIN, DATABASE, Stage, TABLE};
use crate::cli::Size;
use crate::common::{Target, wait_for_stable_memory};
use crate::report;
use crate::restic::{RESTIC, Restic, bytes_read_by_children};
use coffer_ctl::client::progress;
use coffer_ctl::sql::Row;
use coffer_stdx::{Error, Result};
use std::time::{Duration, Instant};

const LABEL: &str = "saved";
/// The table is filled in this many steps, with a backup after each, so that the last snapshot holds rowsets that the
/// replicas have since compacted.
const STEPS: u64 = 9;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

struct Saved {
    /// The size of the snapshot's data files.
    bytes: u64,
    fingerprint: Row,
}

pub(super) async fn measure(stage: &mut Stage<'_>, restic: Option<&Restic<'_>>) -> Result<()> {
    let args = stage.args;
    progress::chapter(&format!("restore: repository bytes read for {} tablets, 3 replicas", args.buckets));
    let per_step = data::create_filled(stage, "DUPLICATE", Size(args.restore_size.0 / STEPS)).await?;
    for step in 1..STEPS {
        stage.incremental(&format!("step_{step}")).await?;
        data::append(stage, 1, per_step).await?;
    }
    stage.incremental(LABEL).await?;
    let backup = stage.last_row(&format!("SHOW BACKUP FROM {DATABASE}")).await?;
    let saved = Saved { bytes: backup.number("BytesTotal")?, fingerprint: stage.fingerprint(TABLE).await? };
    report::size("snapshot, without its metadata", saved.bytes);
    if let Some(restic) = restic {
        restic.backup_current().await?;
    }

    let one_percent = (per_step * STEPS).div_ceil(100);
    roll_back(stage, &saved, one_percent, "rolling back a 1% load").await?;
    restore(stage, &saved, "3 replicas", true).await?;
    roll_back(stage, &saved, one_percent, "rolling back a restored table").await?;

    if let Some(restic) = restic {
        let (stored, before) = (usage(stage, RESTIC).await?.bytes, bytes_read_by_children()?);
        for _ in 0..3 {
            restic.restore().await?;
        }
        let read = bytes_read_by_children()? - before;
        report::relative_size("restic, bytes read by 3 restores into empty directories", read, stored);
    }
    Ok(())
}

/// Restores over the table, checks its rows and prints the bytes read.
async fn restore(stage: &mut Stage<'_>, saved: &Saved, what: &str, force_download: bool) -> Result<()> {
    let statement = format!(
        "RESTORE SNAPSHOT {DATABASE}.{LABEL} FROM {CHAIN} PROPERTIES (\"force_download\" = \"{force_download}\", \
         \"purge_replaced\" = \"true\")"
    );
    wait_for_stable_memory(stage.state).await;
    let (show, before) = (format!("SHOW RESTORE FROM {DATABASE}"), observe::bytes_read(stage).await?);
    let took = stage.job(&statement, &show, "RESTORE").await?;
    let read = report::ratio(observe::bytes_read(stage).await? - before, saved.bytes);
    let found = stage.fingerprint(TABLE).await?;
    if found != saved.fingerprint {
        return Err(Error::corrupt(format!("{what}: restored {found:?} instead of {:?}", saved.fingerprint)));
    }
    let most = if force_download { 1.05 } else { 0.02 };
    report::target(&format!("bytes read / snapshot, {what}"), read, Target::AtMost(most));
    let job = stage.last_row(&show).await?;
    let sources = ["DownloadedBytes", "PeerCopiedBytes", "ReusedBytes"].map(|column| job.get(column));
    report::figure("  downloaded / copied from peers / reused", &sources.join(" / "));
    report::times("  time", &[took]);
    Ok(())
}

/// Loads more rows, waits until every replica has compacted rowsets of the snapshot, and restores the snapshot.
async fn roll_back(stage: &mut Stage<'_>, saved: &Saved, rows: u64, what: &str) -> Result<()> {
    data::append(stage, 1, rows).await?;
    let begun = Instant::now();
    while begun.elapsed() < stage.limit() {
        let replicas = stage.session.query_now(&format!("SHOW TABLETS FROM {DATABASE}.{TABLE}")).await?;
        if replicas.iter().all(|replica| replica.number("VersionCount").is_ok_and(|rowsets| rowsets < STEPS)) {
            return restore(stage, saved, what, false).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Error::timeout("the table was not compacted within --limit; raise it, or lower --restore-size"))
}
