//! Many backups of a few new rows each, without retention: repository size, backup time and restore time.

use super::data;
use super::growth::{FULL_LABEL, restores};
use super::observe::{self, usage};
use super::stage::{BASELINE, CHAIN, Stage};
use crate::common::{Target, median};
use crate::report;
use coffer_ctl::client::progress;
use coffer_stdx::Result;
use std::time::Duration;

const BUCKETS: u32 = 8;
/// The table starts with as many rows as all backups add.
const ROWS_PER_BACKUP: u64 = 40;
/// 500 random bytes, at six bits per character.
const PAYLOAD_CHARS: usize = 667;
/// A backup's time is the median of itself and up to this many backups on each side.
const NEIGHBOURS: usize = 10;

pub(super) async fn measure(stage: &mut Stage<'_>) -> Result<()> {
    let (early, last) = (stage.args.snapshots / 10, stage.args.snapshots);
    let rows = ROWS_PER_BACKUP * u64::from(last);
    progress::chapter(&format!(
        "small-backups: {rows} rows of 500 random bytes in {BUCKETS} tablets, then {last} backups of {ROWS_PER_BACKUP} new rows each"
    ));
    stage.payload_chars = PAYLOAD_CHARS;
    data::create(stage, "DUPLICATE", 1, BUCKETS).await?;
    data::append(stage, 1, rows).await?;
    let mut times = Vec::new();
    for number in 1..=last {
        data::append(stage, 1, ROWS_PER_BACKUP).await?;
        times.push(stage.incremental(&format!("run_{number}")).await?);
    }
    stage.full(FULL_LABEL).await?;
    let (chain, full) = (usage(stage, CHAIN).await?, usage(stage, BASELINE).await?.bytes);
    observe::print_compactions(stage).await?;
    report::size("full backup of the final state", full);
    report::size("repository", chain.bytes);
    report::size("repository, packs only", chain.pack_bytes);
    report::target("repository / full backup", report::ratio(chain.bytes, full), Target::AtMost(2.0));
    for number in [early, last] {
        report::times(&format!("BACKUP {number}, median with its neighbours"), &[median(around(&times, number))]);
    }
    let growth = report::time_ratio(around(&times, last), around(&times, early));
    report::target(&format!("time of BACKUP {last} / BACKUP {early}"), growth, Target::AtMost(1.5));
    restores(stage, &format!("run_{last}")).await
}

/// The times of backup `number`, counted from 1, and of its neighbours. Omits the first backup, which is a full one.
fn around(times: &[Duration], number: u32) -> &[Duration] {
    let number = number as usize;
    &times[number.saturating_sub(NEIGHBOURS + 1).max(1)..times.len().min(number + NEIGHBOURS)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_surround_a_backup_where_they_exist() {
        let times: Vec<Duration> = (1..=1_000).map(Duration::from_secs).collect();
        assert_eq!([2, 100, 1_000].map(|number| median(around(&times, number)).as_secs()), [7, 100, 995]);
    }
}
