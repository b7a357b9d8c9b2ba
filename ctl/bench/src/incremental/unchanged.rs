//! A backup of many unchanged tablets must read no data file, write no pack and add little metadata.
//!
//! The first backup reads every file, and so shows whether reads are detected.

use super::data;
use super::observe::{requests, usage};
use super::reads::ReadWatch;
use super::stage::{CHAIN, Stage};
use crate::common::{self, Target};
use crate::files::Files;
use crate::restic::{RESTIC, Restic};
use crate::rows::ROWS_PER_TABLET;
use crate::{idle, report};
use coffer_ctl::client::progress;
use coffer_stdx::Result;

const MAX_BUCKETS: u32 = 100;

pub(super) async fn measure(stage: &mut Stage<'_>, restic: Option<&Restic<'_>>) -> Result<()> {
    let buckets = stage.args.tablets.min(MAX_BUCKETS);
    let partitions = stage.args.tablets.div_ceil(buckets);
    progress::chapter(&format!("unchanged: {} tablets, 1 replica", partitions * buckets));
    data::create(stage, "DUPLICATE", partitions, buckets).await?;
    for _ in 0..stage.args.tablet_files {
        data::append(stage, partitions, ROWS_PER_TABLET * u64::from(buckets)).await?;
    }
    idle::wait_for_compaction(stage.state, stage.args.limit).await?;
    common::wait_for_stable_memory(stage.state).await;
    // Link once: restic would store new directories again.
    let (data, links) = (common::data_dir(stage.home, stage.state)?, stage.home.repos().join("files"));
    let files = Files::link_current(&[data], &links)?.paths;

    let watch = ReadWatch::start(&files)?;
    common::settle().await?;
    report::times("first BACKUP", &[stage.incremental("run_1").await?]);
    // Wait until the job has removed its lease.
    requests(stage).await?;
    let (read, before) = (watch.count()?, usage(stage, CHAIN).await?);
    report::figure("first BACKUP, data files read", &format!("{read} of {}", files.len()));
    report::figure("first BACKUP, packs written", &before.packs.to_string());

    let watch = ReadWatch::start(&files)?;
    common::settle().await?;
    report::times("second BACKUP", &[stage.incremental("run_2").await?]);
    requests(stage).await?;
    let after = usage(stage, CHAIN).await?;
    let added = after.bytes.saturating_sub(before.bytes);
    report::target("second BACKUP, bytes added to the repository", added as f64, Target::AtMost(65_536.0));
    report::target("second BACKUP, packs written", after.packs.abs_diff(before.packs) as f64, Target::AtMost(0.0));
    if read > 0 && read == files.len() {
        report::target("second BACKUP, data files read", watch.count()? as f64, Target::AtMost(0.0));
    } else {
        report::figure("second BACKUP, data files read", "NOT MEASURED: inotify did not report all reads of the first");
    }

    if let Some(restic) = restic {
        report::times("restic, first backup", &[restic.backup_of(&links).await?]);
        let before = usage(stage, RESTIC).await?.bytes;
        report::times("restic, second backup", &[restic.backup_of(&links).await?]);
        report::size("restic, added to the repository", usage(stage, RESTIC).await?.bytes.saturating_sub(before));
    }
    Ok(())
}
