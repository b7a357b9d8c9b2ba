//! The options of `bench incremental`.

use super::{Size, StorageArgs};
use clap::{Args, ValueEnum, value_parser};
use std::path::PathBuf;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// Repository size and restore time of a table with three replicas that grows 1% between backups.
    Growth,
    /// Bytes and time of a backup with 1% new rows.
    OnePercent,
    /// Bytes added, files read and packs written by a backup when nothing changed.
    Unchanged,
    /// Repository size under retention when each run overwrites 5% of a UNIQUE KEY table.
    Overwrite,
    /// Storage requests and backup time as snapshots accumulate.
    Many,
    /// Repository bytes read by a restore with three replicas, and by a restore that undoes a 1% load.
    Restore,
    /// Repository size, backup time and restore time after many backups of 40 new rows each.
    SmallBackups,
    /// Sequential storage requests of a small incremental backup and of its restore; needs an S3 endpoint without TLS.
    RoundTrips,
    /// Requests and time of the console's first page of many snapshots.
    Console,
}

#[derive(Debug, Args)]
pub(crate) struct IncrementalArgs {
    /// Directory for each scenario's cluster; created and removed by this run.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) storage: StorageArgs,
    /// Scenarios to run, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["growth", "one-percent", "unchanged", "overwrite", "many", "restore", "small-backups", "round-trips", "console"])]
    pub(crate) scenarios: Vec<Scenario>,
    /// Also back up one backend's data directory with this tool; for local and S3 locations.
    #[arg(long, value_delimiter = ',', value_parser = ["restic"])]
    pub(crate) peers: Vec<String>,
    /// A directory to search for the --peers tool before PATH. May be repeated.
    #[arg(long)]
    pub(crate) peers_dir: Vec<PathBuf>,
    /// growth: approximate initial size of one replica of the table.
    #[arg(long, default_value = "256MiB", value_parser = table_size)]
    pub(crate) growth_size: Size,
    /// growth: number of backups.
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u32).range(2..=1_000))]
    pub(crate) growth_backups: u32,
    /// growth: loads between two backups.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u64).range(1..=100))]
    pub(crate) growth_loads: u64,
    /// one-percent: approximate size of the table.
    #[arg(long, default_value = "2GiB", value_parser = table_size)]
    pub(crate) one_percent_size: Size,
    /// unchanged: number of tablets; above 100, rounded up to a multiple of 100.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=100_000))]
    pub(crate) tablets: u32,
    /// unchanged: files per tablet.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) tablet_files: u32,
    /// overwrite: approximate size of the table.
    #[arg(long, default_value = "64MiB", value_parser = table_size)]
    pub(crate) overwrite_size: Size,
    /// overwrite: number of runs of the backup schedule.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(2..=10_000))]
    pub(crate) overwrite_runs: u64,
    /// many, small-backups: number of snapshots at the second measurement; the first is taken at a tenth of it.
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(20..=100_000))]
    pub(crate) snapshots: u32,
    /// restore: approximate size of one replica of the table.
    #[arg(long, default_value = "256MiB", value_parser = table_size)]
    pub(crate) restore_size: Size,
    /// round-trips: print the requests of the median backup and restore, and number those of the longest chain.
    #[arg(long)]
    pub(crate) print_chain: bool,
    /// console: number of snapshots.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=40_000))]
    pub(crate) console_snapshots: u32,
    /// Tablets of the table in growth, one-percent, overwrite and restore.
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u32).range(1..=1_000))]
    pub(crate) buckets: u32,
    /// Repetitions of each timed comparison; medians are reported.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// Timeout in seconds for one job or one restic command.
    #[arg(long, default_value_t = 600, value_parser = value_parser!(u64).range(1..=86_400))]
    pub(crate) limit: u64,
    /// First port of a consecutive range. Default: the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
}

pub(super) fn table_size(text: &str) -> Result<Size, String> {
    let size: Size = text.parse()?;
    if ((1_u64 << 20)..=(64_u64 << 30)).contains(&size.0) { Ok(size) } else { Err("use 1MiB to 64GiB".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::super::{BenchArgs, BenchCommand};
    use super::*;
    use clap::Parser;

    fn parse(options: &str) -> Option<IncrementalArgs> {
        let line = format!("bench incremental --dir /d --location file:///r {options}");
        let bench = BenchArgs::try_parse_from(line.split_whitespace()).ok()?;
        let BenchCommand::Incremental(args) = bench.other? else { return None };
        Some(args)
    }

    #[test]
    fn all_scenarios_run_unless_some_are_selected() {
        assert_eq!(parse("").unwrap().scenarios, Scenario::value_variants());
        assert_eq!(parse("--scenarios many,one-percent").unwrap().scenarios, [Scenario::Many, Scenario::OnePercent]);
    }

    #[test]
    fn unusable_options_are_refused() {
        for options in ["--scenarios x", "--peers rclone", "--growth-size 0", "--snapshots 19", "--growth-loads 0"] {
            assert!(parse(options).is_none(), "{options}");
        }
    }
}
