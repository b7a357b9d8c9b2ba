//! Benchmarks BACKUP and RESTORE of TPC-H in a few large tablets, against other tools copying the same files.

use super::stage::{DATABASE, Stage};
use super::tree::Tree;
use crate::common::{self, Target, median};
use coffer_ctl::client::progress;
use coffer_ctl::screen;
use coffer_ctl::tour::load::Part;
use coffer_ctl::tour::tables::Table;
use coffer_stdx::{Result, fsx};
use std::time::Duration;

/// Approximate size of the tablet files at scale factor 1.
const BYTES_PER_SCALE_FACTOR: f64 = 136_000_000.0;
const LOAD_BYTES: u64 = 512 << 20;

#[derive(Debug, Default)]
struct Times {
    up: Vec<Duration>,
    down: Vec<Duration>,
    /// Downloads without the final sync. RESTORE has none.
    down_unsynced: Vec<Duration>,
}

type TimesSelector = fn(&Times) -> &Vec<Duration>;

pub(super) async fn measure(stage: &mut Stage<'_>) -> Result<()> {
    let tree = load(stage).await?;
    let mut ours = Times::default();
    let mut theirs: Vec<Times> = stage.peers.iter().map(|_| Times::default()).collect();
    for round in 1..=stage.args.rounds {
        let label = format!("big_{round}");
        ours.up.push(stage.backup(&label, Table::LineItem.name(), &tree).await?);
        for (peer, times) in stage.peers.iter().zip(&mut theirs) {
            let folder = format!("{}-{round}", peer.name);
            times.up.push(stage.peer_up(peer, &tree, &folder, stage.args.streams).await?);
        }
        ours.down.push(stage.restore(&label, Table::LineItem.name(), "big_back", &tree).await?);
        for (peer, times) in stage.peers.iter().zip(&mut theirs) {
            let folder = format!("{}-{round}", peer.name);
            let took = stage.peer_down(peer, &tree, &folder, stage.args.streams).await?;
            times.down.push(took.synced);
            times.down_unsynced.push(took.unsynced);
        }
        // Compare only one column: the restore verified every file hash, and all columns take minutes in a debug build.
        stage.compare(Table::LineItem.name(), "big_back", &["l_orderkey"]).await?;
        stage.drop_table("big_back").await?;
        stage.drop_snapshot(&label).await?;
    }
    report(stage, &ours, &theirs, &tree);
    fsx::remove(&tree.dir)?;
    stage.drop_table(Table::LineItem.name()).await
}

async fn load(stage: &mut Stage<'_>) -> Result<Tree> {
    let table = Table::LineItem;
    let scale = stage.args.big.0 as f64 / BYTES_PER_SCALE_FACTOR;
    progress::chapter(&format!("load TPC-H {} scale factor {scale:.3}", table.name()));
    stage.session.query(&table.create_unpartitioned(DATABASE, stage.args.buckets, 1)).await?;
    let text = table.text_bytes(scale);
    let parts = u32::try_from(text.div_ceil(LOAD_BYTES)).unwrap_or(u32::MAX).max(1);
    let bar = progress::of_bytes(table.name(), text);
    for part in 1..=parts {
        let label = format!("big_{part}");
        stage.loader.load(Part { table, scale, part, parts, label: &label }, &bar).await?;
    }
    bar.finish_and_clear();
    common::wait_for_stable_memory(stage.state).await;
    let (data, dir) = (stage.data(), stage.dir("big"));
    let tree = Tree::link(&mut stage.session, &format!("{DATABASE}.{}", table.name()), &data, &dir).await?;
    screen::line(&format!(
        "table {}: {} tablets, {} files, {:.1} MB",
        table.name(),
        stage.args.buckets,
        tree.files,
        tree.bytes as f64 / 1e6
    ));
    Ok(tree)
}

fn report(stage: &mut Stage<'_>, ours: &Times, theirs: &[Times], tree: &Tree) {
    let size = (tree.bytes, tree.files);
    let names: Vec<String> = stage.peers.iter().map(|peer| peer.name.clone()).collect();
    let ways: [(&str, TimesSelector, &str); 2] =
        [("up", |times| &times.up, "BACKUP"), ("down", |times| &times.down, "RESTORE")];
    for (way, of, statement) in ways {
        stage.report.time(&format!("{statement}, big tablets"), of(ours), size);
        for (name, times) in names.iter().zip(theirs) {
            stage.report.time(&format!("{name}, {way}"), of(times), size);
        }
        let best = names.iter().zip(theirs).min_by_key(|(_, times)| median(of(times)));
        if let Some((name, times)) = best {
            let what = format!("{name} {way} (the fastest) / {statement} of big tablets");
            stage.report.ratio(&what, of(times), of(ours), Target::AtLeast(1.0));
        }
    }
    for (name, times) in names.iter().zip(theirs) {
        stage.report.time(&format!("{name}, unsynced download"), &times.down_unsynced, size);
    }
    if let Some((name, times)) = names.iter().zip(theirs).min_by_key(|(_, times)| median(&times.down_unsynced)) {
        let what = format!("best unsynced download ({name}) / synced restore, large files");
        stage.report.ratio_without_target(&what, &times.down_unsynced, &ours.down);
    }
}
