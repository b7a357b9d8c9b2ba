//! Bytes and time of a backup with 1% new rows. Each round loads more rows, then every backup method runs on the same
//! files.

use super::data;
use super::observe::usage;
use super::stage::{BASELINE, CHAIN, Stage};
use crate::common::{Target, settle};
use crate::restic::{RESTIC, Restic};
use crate::{idle, report};
use coffer_ctl::client::progress;
use coffer_stdx::Result;
use std::time::Duration;

/// Results of one backup method, per round.
#[derive(Debug, Default)]
struct Rounds {
    times: Vec<Duration>,
    /// Bytes added to the repository in each round.
    bytes: Vec<u64>,
}

impl Rounds {
    fn push(&mut self, took: Duration, bytes_before: u64, bytes_after: u64) {
        self.times.push(took);
        self.bytes.push(bytes_after.saturating_sub(bytes_before));
    }

    fn median_bytes(&self) -> u64 {
        let mut sorted = self.bytes.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied().unwrap_or(0)
    }

    fn print(&self, name: &str) {
        report::times(&format!("{name}, time"), &self.times);
        report::size(&format!("{name}, added to the repository"), self.median_bytes());
    }
}

pub(super) async fn measure(stage: &mut Stage<'_>, restic: Option<&Restic<'_>>) -> Result<()> {
    let args = stage.args;
    progress::chapter(&format!("one-percent: 1% new rows in {} tablets, 1 replica", args.buckets));
    let mut rows = data::create_filled(stage, "DUPLICATE", args.one_percent_size).await?;
    idle::wait_for_compaction(stage.state, stage.args.limit).await?;
    stage.incremental("run_0").await?;
    if let Some(restic) = restic {
        report::times("restic, first backup", &[restic.backup_current().await?]);
    }
    let (mut incremental, mut full, mut peer) = (Rounds::default(), Rounds::default(), Rounds::default());
    for round in 1..=args.rounds {
        data::append(stage, 1, rows / 100).await?;
        rows += rows / 100;
        idle::wait_for_compaction(stage.state, stage.args.limit).await?;

        let before = settled_bytes(stage, CHAIN).await?;
        let took = stage.incremental(&format!("run_{round}")).await?;
        incremental.push(took, before, settled_bytes(stage, CHAIN).await?);
        if let Some(restic) = restic {
            let before = settled_bytes(stage, RESTIC).await?;
            let took = restic.backup_current().await?;
            peer.push(took, before, settled_bytes(stage, RESTIC).await?);
        }
        // Full backups are kept: freeing their blocks would slow the disk during the next round.
        let before = settled_bytes(stage, BASELINE).await?;
        let took = stage.full(&format!("full_{round}")).await?;
        full.push(took, before, settled_bytes(stage, BASELINE).await?);
    }
    full.print("full BACKUP");
    incremental.print("incremental BACKUP");
    let bytes = report::ratio(incremental.median_bytes(), full.median_bytes());
    report::target("bytes, % of a full backup", 100.0 * bytes, Target::AtMost(1.5));
    let time = report::time_ratio(&incremental.times, &full.times);
    report::target("time, % of a full backup", 100.0 * time, Target::AtMost(10.0));
    if restic.is_some() {
        peer.print("restic");
        let speedup = report::time_ratio(&peer.times, &incremental.times);
        report::target("time, restic / incremental BACKUP", speedup, Target::AtLeast(2.0));
    }
    Ok(())
}

async fn settled_bytes(stage: &Stage<'_>, repository: &str) -> Result<u64> {
    settle().await?;
    Ok(usage(stage, repository).await?.bytes)
}
