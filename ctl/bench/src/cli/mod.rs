//! The command line of the benchmarks.

mod broker_load;
mod cutover;
mod incremental;
mod protection;

pub(crate) use broker_load::BrokerLoadArgs;
pub(crate) use cutover::CutoverArgs;
pub(crate) use incremental::{IncrementalArgs, Scenario};
pub(crate) use protection::ProtectionArgs;

use clap::{Args, Parser, Subcommand, value_parser};
use coffer_ctl::{Output, key_value};
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  cofferctl bench --dir /tmp/b                       TPC-H scale factor 1, compared with `cp -r`
  cofferctl bench --dir /tmp/b --only-small --frontends 3 --output json
  cofferctl bench backup --dir /tmp/b --location file:///mnt/backups --big 1GiB --tablets 0 --peers cp
  cofferctl bench incremental --dir /tmp/b --location file:///mnt/backups --peers restic --scenarios growth,many
  cofferctl bench protection --dir /tmp/b --location file:///mnt/backups --peers restic
  cofferctl bench import --dir /tmp/b --rows 1000000,10000000
  cofferctl bench ddl --dir /tmp/b --frontends 3     changes of the catalog per second";

/// Benchmark backup and restore against `cp -r` of the same files, on a temporary cluster.
#[derive(Debug, Parser)]
#[command(name = "cofferctl-bench", bin_name = "cofferctl bench", version, propagate_version = true)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, after_help = EXAMPLES)]
pub(crate) struct BenchArgs {
    /// A benchmark to run instead of the default one.
    #[command(subcommand)]
    pub(crate) other: Option<BenchCommand>,
    /// Directory for the cluster; created and removed by this run.
    #[arg(long, required = true)]
    pub(crate) dir: Option<PathBuf>,
    /// TPC-H scale factor.
    #[arg(long, default_value_t = 1.0)]
    pub(crate) scale: f64,
    /// Hash buckets per partition.
    #[arg(long, default_value_t = 2)]
    pub(crate) buckets: u32,
    /// Number of backends.
    #[arg(long, default_value_t = 3)]
    pub(crate) backends: u16,
    /// First port of a consecutive range. Default: the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
    /// Repetitions of the copy, backup and restore; medians are reported.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// Concurrent streams to the broker's null sink.
    #[arg(long, default_value_t = 2)]
    pub(crate) streams: usize,
    /// Number of frontends.
    #[arg(long, default_value_t = 1)]
    pub(crate) frontends: u16,
    /// Measure only backups of an empty table, and backup and restore of a table with three rows.
    #[arg(long)]
    pub(crate) only_small: bool,
    /// Output format: tables, or one JSON object with times in seconds. With JSON, all other output goes to standard
    /// error.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Catalog changes per second, compared with the fsync rate of this machine.
    Ddl(DdlArgs),
    /// A catalog of many tablets: memory of the frontend, snapshots, restarts.
    Catalog(CatalogArgs),
    /// A backend with many tablets, and a tablet with many small loads: restarts, memory, merges, scans.
    Tablets(TabletsArgs),
    /// Time from kill -9 of the leading frontend to the next committed catalog change.
    Failover(FailoverArgs),
    /// Storage uploads and downloads, directly and through a broker, compared with other tools.
    Store(StoreBenchArgs),
    /// Backups and restores of many small and of few big tablets, compared with other tools.
    Backup(BackupBenchArgs),
    /// Size, time, requests and memory of incremental backups, compared with full backups and restic.
    Incremental(IncrementalArgs),
    /// Rates of encrypted backups, restores and full verification, compared with plain ones and restic.
    Protection(ProtectionArgs),
    /// The write pause of `migrate --cutover` under a steady writer, for a small and a large database.
    Cutover(CutoverArgs),
    /// Time and memory of `import` from MariaDB, compared with `mariadb-dump | mariadb`, and of `export`.
    Import(ImportBenchArgs),
    /// Broker Load, compared with stream loads of the same Parquet files.
    BrokerLoad(BrokerLoadArgs),
}

/// The storage that a benchmark measures.
#[derive(Debug, Args)]
pub(crate) struct StorageArgs {
    /// Storage, such as s3://bucket/prefix or an existing file:///directory; a folder is created there and removed.
    #[arg(long)]
    pub(crate) location: String,
    /// A property of the location, key=value. May be repeated.
    #[arg(long = "property", value_parser = key_value)]
    pub(crate) properties: Vec<(String, String)>,
}

#[derive(Debug, Args)]
pub(crate) struct BackupBenchArgs {
    /// Directory for the cluster and all files; created and removed by this run. It needs free space of 6 x --big.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) storage: StorageArgs,
    /// Access the storage directly, without a broker.
    #[arg(long)]
    pub(crate) direct: bool,
    /// Number of tablets with three small files each; 0 skips the small-tablet measurement.
    #[arg(long, default_value_t = 10_000)]
    pub(crate) tablets: u32,
    /// Approximate size of each small file, in bytes or with KiB, MiB or GiB.
    #[arg(long, default_value = "8KiB")]
    pub(crate) file: Size,
    /// Number of files for the hard-link measurement, which uses the small tablets and turns compaction off; 0 skips
    /// that measurement.
    #[arg(long, default_value_t = 100_000)]
    pub(crate) links: u64,
    /// Approximate size of the table with big tablets; 0 skips the big-tablet measurement.
    #[arg(long, default_value = "2GiB")]
    pub(crate) big: Size,
    /// Number of tablets in the table with big tablets.
    #[arg(long, default_value_t = 12)]
    pub(crate) buckets: u32,
    /// Merge each big tablet into one file. s5cmd and rclone then use their parallel transfers for the parts of a file.
    #[arg(long)]
    pub(crate) compact: bool,
    /// Milliseconds that a local proxy adds to each round trip to S3, for Coffer and the other tools alike.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u64).range(..=1_000))]
    pub(crate) latency: u64,
    /// Bytes per second that a local proxy allows on each connection to S3, such as 20MiB; 0 is unlimited.
    #[arg(long, default_value = "0")]
    pub(crate) connection_rate: Size,
    /// Parallel transfers for big tablets, in the other tools that have such a setting. Of several numbers, separated
    /// by commas, each tool gets its fastest in a warm-up; s5cmd also tries its default of 256, and cp 1, 2 and
    /// 4 processes.
    // A backend runs up to 24 downloads, and the default cluster has three backends.
    #[arg(long, value_delimiter = ',', default_values_t = [8_usize, 24, 72])]
    pub(crate) streams: Vec<usize>,
    /// Tools to compare with, separated by commas. For S3: s5cmd, rclone, awscli, restic; for HDFS: hdfs, rclone; for
    /// a directory: cp, rclone, restic.
    #[arg(long, value_delimiter = ',')]
    pub(crate) peers: Vec<String>,
    /// A directory to search for the --peers tools before PATH. May be repeated.
    #[arg(long)]
    pub(crate) peers_dir: Vec<PathBuf>,
    /// The data directory of a storage server on this machine. Its files are dropped from the page cache before each
    /// restore or download.
    #[arg(long)]
    pub(crate) server_dir: Option<PathBuf>,
    /// Number of backends.
    #[arg(long, default_value_t = 3)]
    pub(crate) backends: u16,
    /// Repetitions of everything except the loads; medians are reported.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// Timeout in seconds for one job.
    #[arg(long, default_value_t = 1_800)]
    pub(crate) limit: u64,
    /// Timeout in seconds for one run of another tool. A download that times out is stopped and reported with this
    /// time.
    #[arg(long, default_value_t = 1_800)]
    pub(crate) peer_limit: u64,
    /// First port of a consecutive range. Default: the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct StoreBenchArgs {
    #[command(flatten)]
    pub(crate) storage: StorageArgs,
    /// The broker to use, host:port. Default: start one for this run.
    #[arg(long)]
    pub(crate) broker: Option<String>,
    /// Memory budget in MiB of the broker started for this run.
    #[arg(long, default_value_t = 128)]
    pub(crate) broker_budget_mib: u64,
    /// Directory for the test files; it needs free space of twice their total size.
    #[arg(long, default_value = "/tmp")]
    pub(crate) dir: PathBuf,
    /// Number of large files; 0 for none.
    #[arg(long, default_value_t = 32)]
    pub(crate) files: usize,
    /// Size of each large file, in bytes or with KiB, MiB or GiB.
    #[arg(long, default_value = "64MiB")]
    pub(crate) size: Size,
    /// Parallel transfers of large files. Other tools get the fastest of 1, 2 and 4 times as many in a warm-up.
    #[arg(long, default_value_t = 8)]
    pub(crate) streams: usize,
    /// Number of small files; 0 for none.
    #[arg(long, default_value_t = 20_000)]
    pub(crate) small: usize,
    /// Size of each small file.
    #[arg(long, default_value = "4KiB")]
    pub(crate) small_size: Size,
    /// Parallel transfers of small files. Other tools get the fastest of 1, 2 and 4 times as many in a warm-up.
    #[arg(long, default_value_t = 32)]
    pub(crate) small_streams: usize,
    /// Concurrent streams through the broker while its memory is measured; 0 for none.
    #[arg(long, default_value_t = 200)]
    pub(crate) many_streams: usize,
    /// Tools to compare with, separated by commas. For S3: s5cmd, rclone, awscli, restic; for HDFS: hdfs, rclone; for
    /// a directory: cp, rclone, restic.
    #[arg(long, value_delimiter = ',')]
    pub(crate) peers: Vec<String>,
    /// A directory to search for the --peers tools before PATH. May be repeated.
    #[arg(long)]
    pub(crate) peers_dir: Vec<PathBuf>,
    /// Repetitions of each measurement; medians are reported.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
}

/// A number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Size(pub(crate) u64);

impl std::str::FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Size, String> {
        let (digits, shift) = ["KiB", "MiB", "GiB"]
            .iter()
            .zip([10, 20, 30])
            .find_map(|(unit, shift)| Some((text.strip_suffix(unit)?, shift)))
            .unwrap_or((text, 0));
        let number: u64 = digits.trim().parse().map_err(|_| format!("'{text}' is not a size such as 64MiB"))?;
        Some(number << shift).filter(|size| size >> shift == number).map(Size).ok_or_else(|| "too large".to_owned())
    }
}

#[derive(Debug, Args)]
pub(crate) struct DdlArgs {
    /// Directory of a running cluster. If it holds no cluster, this run creates one and removes it afterwards.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Number of frontends, if a cluster is created for this run.
    #[arg(long, default_value_t = 1)]
    pub(crate) frontends: u16,
    /// Clients that send statements at the same time, spread over the frontends.
    #[arg(long, default_value_t = 32)]
    pub(crate) clients: usize,
    /// Duration of the run.
    #[arg(long, default_value_t = 10)]
    pub(crate) seconds: u64,
    /// First port of a consecutive range. Default: the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct CatalogArgs {
    /// Directory for the cluster; created and removed by this run.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Number of tablets to create.
    #[arg(long, default_value_t = 1_000_000)]
    pub(crate) tablets: u64,
    /// Replicas per tablet; also the number of backends.
    #[arg(long, default_value_t = 3)]
    pub(crate) replicas: u16,
    /// Partitions of each table.
    #[arg(long, default_value_t = 100)]
    pub(crate) partitions: u32,
    /// Buckets of each partition.
    #[arg(long, default_value_t = 10)]
    pub(crate) buckets: u32,
    /// Number of metadata snapshots to wait for while commits continue.
    #[arg(long, default_value_t = 2)]
    pub(crate) snapshots: u32,
    /// First port of a consecutive range. Default: the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct TabletsArgs {
    /// Directory for the cluster; created and removed by this run.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Number of tablets on the backend; 0 skips the many-tablets measurement.
    #[arg(long, default_value_t = 100_000)]
    pub(crate) tablets: u64,
    /// Number of small loads into one tablet; 0 skips the many-loads measurement.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) loads: u64,
    /// First port of a consecutive range. Default: the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct FailoverArgs {
    /// Directory for the cluster; created and removed by this run.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Number of frontends.
    #[arg(long, default_value_t = 3)]
    pub(crate) frontends: u16,
    /// Number of times the leader is killed.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..=1000))]
    pub(crate) rounds: u32,
    /// First port of a consecutive range. Default: the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct ImportBenchArgs {
    /// Directory for the cluster and MariaDB; created and removed by this run. It needs about 400 bytes per row.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Rows of the table; several sizes are separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "1000000", value_parser = value_parser!(u64).range(1..))]
    pub(crate) rows: Vec<u64>,
    /// Rounds per size, each starting with a different tool; medians are reported.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// Measure only the import and the export, without `mariadb-dump | mariadb`.
    #[arg(long)]
    pub(crate) no_peer: bool,
    /// First of 20 consecutive ports.
    #[arg(long, default_value_t = 21_000, value_parser = value_parser!(u16).range(1..=65_000))]
    pub(crate) port_base: u16,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn sizes_have_units() {
        assert_eq!("64MiB".parse(), Ok(Size(64 << 20)));
        assert_eq!("5".parse(), Ok(Size(5)));
        for wrong in ["", "MiB", "1MB", "99999999999999999999", "18446744073709551615GiB"] {
            assert!(wrong.parse::<Size>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn bench_parses_with_and_without_a_subcommand() {
        let parse = |line: &str| BenchArgs::try_parse_from(line.split(' '));
        let plain = parse("bench --dir /d --scale 2").unwrap();
        assert_eq!((plain.dir, plain.scale, plain.other.is_none()), (Some(PathBuf::from("/d")), 2.0, true));
        let ddl = parse("bench ddl --dir /d --clients 8").unwrap();
        assert!(matches!(ddl.other, Some(BenchCommand::Ddl(DdlArgs { clients: 8, .. }))));
        assert!(parse("bench").is_err() && parse("bench catalog").is_err());
    }

    #[test]
    fn every_example_parses() {
        for line in EXAMPLES.lines().skip(1) {
            let command = line.trim_start().split("  ").next().unwrap();
            assert_eq!(
                BenchArgs::try_parse_from(command.split(' ').skip(1)).err().map(|error| error.kind()),
                None,
                "{line}"
            );
        }
    }

    #[test]
    fn completions_cover_the_benchmarks_and_the_other_commands() {
        let script = coffer_ctl::completion::script(clap_complete::Shell::Bash, Some(BenchArgs::command()));
        assert!(script.contains("--only-small") && script.contains("broker-load") && script.contains("--config-dir"));
    }
}
