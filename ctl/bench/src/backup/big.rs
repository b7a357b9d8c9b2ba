//! Benchmarks BACKUP and RESTORE of TPC-H in a few large tablets, against other tools copying the same files.

use super::stage::{DATABASE, Stage};
use super::tree::Tree;
use crate::cli::BackupBenchArgs;
use crate::common::{self, Target, median};
use crate::cpu::Cpu;
use crate::idle;
use crate::store::peers::Direction;
use crate::store::transfers::Streams;
use crate::timing::{Timing, cpu_times, synced, unsynced};
use coffer_ctl::client::progress;
use coffer_ctl::screen;
use coffer_ctl::tour::load::Part;
use coffer_ctl::tour::tables::Table;
use coffer_stdx::{Error, Result, fsx};

/// Approximate size of the tablet files at scale factor 1.
const BYTES_PER_SCALE_FACTOR: f64 = 136_000_000.0;
const LOAD_BYTES: u64 = 512 << 20;

#[derive(Debug, Default)]
struct Rounds {
    up: Vec<Timing>,
    down: Vec<Timing>,
}

impl Rounds {
    fn of(&self, way: Direction) -> &[Timing] {
        if way == Direction::Up { &self.up } else { &self.down }
    }
}

/// A competing tool's setting and results.
#[derive(Debug)]
struct Tool {
    name: String,
    streams: Streams,
    rounds: Rounds,
}

pub(super) async fn measure(stage: &mut Stage<'_>) -> Result<()> {
    let tree = load(stage).await?;
    let (mut ours, mut tools) = (Rounds::default(), Vec::new());
    for peer in &stage.peers {
        let streams = stage.warm_up(peer, &tree, &stage.args.streams).await?;
        tools.push(Tool { name: peer.name.clone(), streams, rounds: Rounds::default() });
    }
    // The backends' periodic scan may have found more to merge during the warm-up.
    idle::wait_for_compaction(stage.state, stage.args.limit).await?;
    let tree = stage.link(Table::LineItem.name(), "big").await?;
    for round in 1..=stage.args.rounds {
        let label = format!("big_{round}");
        idle::wait(stage.state).await;
        // Each round has another order, so that nobody always follows the others' writes. `None` is Coffer.
        let mut order = Vec::from_iter((0..tools.len()).map(Some).chain([None]));
        order.rotate_right(round as usize % (tools.len() + 1));
        for way in [Direction::Up, Direction::Down] {
            for turn in &order {
                match (*turn, way) {
                    (None, Direction::Up) => ours.up.push(stage.backup(&label, Table::LineItem.name(), &tree).await?),
                    (None, Direction::Down) => {
                        ours.down.push(stage.restore(&label, Table::LineItem.name(), "big_back", &tree).await?)
                    }
                    (Some(at), _) => {
                        let (peer, Tool { name, streams, rounds }) = (&stage.peers[at], &mut tools[at]);
                        let folder = format!("{name}-{round}");
                        match way {
                            Direction::Up => rounds.up.push(stage.peer_up(peer, &tree, &folder, streams).await?),
                            Direction::Down => rounds.down.push(stage.peer_down(peer, &tree, &folder, streams).await?),
                        }
                    }
                }
            }
        }
        // Compare only one column: the restore verified every file hash, and all columns take minutes in a debug build.
        stage.compare(Table::LineItem.name(), "big_back", &["l_orderkey"]).await?;
        stage.drop_table("big_back").await?;
        stage.drop_snapshot(&label).await?;
    }
    require_same_size(stage, &tree).await?;
    report(stage, &ours, &tools, &tree);
    report_restore_cpu(stage, &ours, &tools);
    fsx::remove(&tree.dir)?;
    stage.drop_table(Table::LineItem.name()).await
}

/// Fails if a late compaction changed the bytes that Coffer had to move by more than 1%.
async fn require_same_size(stage: &mut Stage<'_>, tree: &Tree) -> Result<()> {
    let now = stage.link(Table::LineItem.name(), "big-now").await?;
    if now.bytes.abs_diff(tree.bytes) > tree.bytes / 100 {
        let change = format!("from {} to {} bytes", tree.bytes, now.bytes);
        return Err(Error::corrupt(format!("cannot compare the times: compaction changed the table {change}")));
    }
    fsx::remove(&now.dir)?;
    Ok(())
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
    if stage.args.compact {
        stage.session.query(&format!("ADMIN COMPACT TABLE {DATABASE}.{}", table.name())).await?;
    }
    idle::wait_for_compaction(stage.state, stage.args.limit).await?;
    common::wait_for_stable_memory(stage.state).await;
    let tree = stage.link(table.name(), "big").await?;
    screen::line(&format!(
        "table {}: {} tablets, {} files, {:.1} MB",
        table.name(),
        stage.args.buckets,
        tree.files,
        tree.bytes as f64 / 1e6
    ));
    Ok(tree)
}

fn report(stage: &mut Stage<'_>, ours: &Rounds, tools: &[Tool], tree: &Tree) {
    let (args, report, size) = (stage.args, &mut stage.report, (tree.bytes, tree.files));
    for (way, said, statement) in [(Direction::Up, "up", "BACKUP"), (Direction::Down, "down", "RESTORE")] {
        let our_times = synced(ours.of(way));
        report.time(&format!("{statement}, big tablets"), &our_times, size);
        let what = format!("{statement}, all Coffer processes");
        report.cpu(&what, ours.of(way), Cpu::cluster, tree.bytes);
        let fastest = tools.iter().min_by_key(|tool| median(&synced(tool.rounds.of(way))));
        for tool in tools {
            let (name, rounds) = (&tool.name, tool.rounds.of(way));
            report.time(&format!("{name}, {said}"), &synced(rounds), size);
            report.cpu(&format!("{name}, {said}, including any sync"), rounds, Cpu::tools, tree.bytes);
            let is_fastest = fastest.is_some_and(|fastest| fastest.name == tool.name);
            if is_fastest {
                let what = format!("{name} {said} (the fastest) / {statement} of big tablets");
                report.ratio(&what, &synced(rounds), &our_times, Target::AtLeast(rate_target(args, way)));
            }
        }
    }
    for tool in tools {
        report.time(&format!("{}, unsynced download", tool.name), &unsynced(&tool.rounds.down), size);
        report.settings.extend(tool.streams.rows(&tool.name, "big tablets"));
    }
    if let Some(tool) = tools.iter().min_by_key(|tool| median(&unsynced(&tool.rounds.down))) {
        let what = format!("best unsynced download ({}) / synced restore, large files", tool.name);
        report.ratio_without_target(&what, &unsynced(&tool.rounds.down), &synced(&ours.down));
    }
}

fn report_restore_cpu(stage: &mut Stage<'_>, ours: &Rounds, tools: &[Tool]) {
    let Some(s5cmd) = tools.iter().find(|tool| tool.name == "s5cmd") else { return };
    let what = "CPU of RESTORE / CPU of s5cmd down";
    let (ours, theirs) = (cpu_times(&ours.down, Cpu::cluster), cpu_times(&s5cmd.rounds.down, Cpu::tools));
    if stage.args.direct {
        stage.report.ratio(what, &ours, &theirs, Target::AtMost(1.0));
    } else {
        stage.report.ratio_without_target(what, &ours, &theirs);
    }
}

/// The least ratio of Coffer's rate to that of the fastest tool.
fn rate_target(args: &BackupBenchArgs, way: Direction) -> f64 {
    match (args.storage.location.split("://").next(), way) {
        (Some("file"), _) | (Some("hdfs"), Direction::Down) => 0.9,
        (Some("s3"), Direction::Up) if args.latency > 0 => 0.95,
        (Some("s3"), Direction::Down) if args.latency > 0 => 1.3,
        (Some("s3"), Direction::Down) => 1.1,
        _ => 1.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{BenchArgs, BenchCommand};
    use clap::Parser;

    fn parse(options: &str) -> BackupBenchArgs {
        let line = format!("bench backup --dir /d --location {options}");
        match BenchArgs::try_parse_from(line.split(' ')).unwrap().other {
            Some(BenchCommand::Backup(args)) => args,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn targets_depend_on_the_storage() {
        let cases = [
            ("file:///r", [0.9, 0.9]),
            ("hdfs://n:1/r", [1.0, 0.9]),
            ("s3://b --latency 30", [0.95, 1.3]),
            ("s3://b", [1.0, 1.1]),
        ];
        for (options, wanted) in cases {
            let args = parse(options);
            assert_eq!([Direction::Up, Direction::Down].map(|way| rate_target(&args, way)), wanted, "{options}");
        }
    }
}
