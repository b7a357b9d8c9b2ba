//! The command-line definition: all commands, options and defaults.

mod examples;
mod import;
mod jobs;
mod login;
mod metadata;
mod migrate;
mod native;
mod operate;
mod report;
mod repository;
mod status;

use clap::{Args, Parser, Subcommand, ValueEnum};
pub(crate) use import::{ImportArgs, TransferArgs};
pub(crate) use jobs::{BackupJobArgs, JobArgs, RestoreJobArgs, VerifyJobArgs};
pub(crate) use metadata::{MetadataCommand, MetadataExportArgs};
pub(crate) use migrate::MigrateArgs;
pub(crate) use native::{
    DeclarationArgs, NativeBackupArgs, NativeCommand, NativeDropArgs, NativeRepairArgs, RunArgs, VaultArgs,
    WriteBackArgs,
};
pub(crate) use operate::{CompletionArgs, DoctorArgs};
pub(crate) use report::ReportArgs;
pub(crate) use repository::{
    CopyArgs, DropArgs, ExportArgs, HoldArgs, LocationArgs, PruneArgs, RepositoryCommand, ShowArgs, VerifyArgs,
    VerifyMode,
};
pub(crate) use status::OverviewArgs;
use std::ffi::OsString;
use std::path::PathBuf;

/// Operate Coffer clusters and their backups, and run local clusters and benchmarks.
#[derive(Debug, Parser)]
#[command(name = "cofferctl", version, propagate_version = true, after_help = operate::EXAMPLES)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show on one screen whether the data is safe, what is running, and what needs attention.
    Status(OverviewArgs),
    /// Back up a database and wait for the job.
    Backup(BackupJobArgs),
    /// Restore a database or some of its tables and wait for the job.
    Restore(RestoreJobArgs),
    /// Have a cluster check a repository or one snapshot, and wait for the result.
    Verify(VerifyJobArgs),
    /// Summarise the backups, copies, checks and deletions of a period per database, for an auditor.
    Report(ReportArgs),
    /// Manage a local cluster: frontends, backends and brokers on this machine's loopback address.
    #[command(subcommand, after_help = examples::CLUSTER)]
    Cluster(ClusterCommand),
    /// Load TPC-H data, take a full and an incremental backup, drop and restore it, undo a DELETE, and compare.
    Tour(TourArgs),
    /// Benchmark backup and restore against `cp -r` of the same files, on a temporary cluster.
    #[command(disable_help_flag = true, disable_version_flag = true, after_help = examples::BENCH)]
    Bench {
        /// Passed to the program coffer-bench.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Check a deployment (ports, clocks, disks, limits, versions, brokers, replicas) and suggest fixes.
    Doctor(DoctorArgs),
    /// Move a database to another cluster through a repository, or keep a standby of it there.
    Migrate(MigrateArgs),
    /// Copy the tables of a Doris, StarRocks, Coffer, MariaDB or MySQL database into a cluster, and compare them.
    Import(ImportArgs),
    /// Copy the tables of a database to Doris, StarRocks or another cluster, and compare them.
    #[command(after_help = import::EXPORT)]
    Export(TransferArgs),
    /// Use a repository without a cluster: list, describe, verify, export, copy, hold and drop its snapshots.
    #[command(subcommand, after_help = repository::EXAMPLES)]
    Repository(RepositoryCommand),
    /// Protect the backups of a Doris or StarRocks cluster: verify, deduplicate, expire and write them back.
    #[command(subcommand, after_help = native::EXAMPLES)]
    Native(NativeCommand),
    /// Back up the metadata of a running cluster.
    #[command(subcommand, after_help = metadata::HELP)]
    Metadata(MetadataCommand),
    /// Print a shell completion script.
    Completion(CompletionArgs),
    /// Create a cluster secret or metadata key, or print the metrics token.
    #[command(subcommand, after_help = examples::SECRET)]
    Secret(SecretCommand),
    /// Create a certificate authority for a cluster, and certificates for its machines.
    Certs(CertsArgs),
    /// Call setsid and exec the program (used by `cluster` for background processes).
    #[command(name = "__run", hide = true)]
    Run {
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        program: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Write a new secret to a file, for the cluster_secret_file option of every process.
    New {
        /// The file to create; it must not exist.
        #[arg(long)]
        to: PathBuf,
    },
    /// Print the token that grants access to /metrics of every process: `Authorization: Bearer TOKEN`.
    MetricsToken {
        /// The cluster secret file.
        #[arg(long)]
        of: PathBuf,
    },
}

#[derive(Debug, Args)]
#[command(after_help = examples::CERTS)]
pub(crate) struct CertsArgs {
    /// Directory for ca.pem, ca.key, and each machine's NAME.pem and NAME.key. An existing CA is reused.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// A machine as NAME or NAME=ALIAS,ALIAS, listing all its host names and addresses. May be repeated.
    #[arg(long = "host", required = true)]
    pub(crate) hosts: Vec<String>,
    /// Validity of the machine certificates, in days.
    #[arg(long, default_value_t = 825, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    pub(crate) days: u32,
    /// Replace existing certificates.
    #[arg(long)]
    pub(crate) renew: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Create a cluster in a directory and start it; returns when every process is alive.
    Up(UpArgs),
    /// Show the state of each process.
    Status(StatusArgs),
    /// Start the stopped processes with their ports and data. If root has a password, set COFFER_PASSWORD.
    Start(StartArgs),
    /// Stop every process cleanly, and kill those that do not stop in time.
    Stop(StopArgs),
    /// Stop the cluster. With --purge, also delete its data and local backups permanently.
    Down(DownArgs),
}

/// Options of `cluster up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// The cluster's directory: configuration, data, logs, local repositories.
    #[arg(long)]
    pub dir: PathBuf,
    /// Number of frontends; three tolerate one failure, five tolerate two.
    #[arg(long, default_value_t = 1)]
    pub frontends: u16,
    /// Number of backends.
    #[arg(long, default_value_t = 3)]
    pub backends: u16,
    /// Number of brokers; they form one group named `local_broker`.
    #[arg(long, default_value_t = 1)]
    pub brokers: u16,
    /// First port of a consecutive range. Default: 9030, 8030, 9010 for the frontend, 9050+n and 8040+n for backend n,
    /// 8000+2n and 8001+2n for broker n.
    #[arg(long)]
    pub port_base: Option<u16>,
    /// A directory that may hold local repositories, in addition to DIR/repos. May be repeated.
    #[arg(long = "repos")]
    pub repos: Vec<PathBuf>,
    /// Seconds to wait until every process is alive.
    #[arg(long, default_value_t = 60)]
    pub timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// The cluster's directory.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Output format: a human-readable table or JSON.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// The cluster's directory.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Seconds to wait until every process is alive. Without it, the wait ends after 60 seconds without progress.
    #[arg(long)]
    pub(crate) timeout: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct StopArgs {
    /// The cluster's directory.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Seconds to wait for a clean stop before killing.
    #[arg(long, default_value_t = 20)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct DownArgs {
    /// The cluster's directory.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Remove data, logs, configuration and local repositories.
    #[arg(long)]
    pub(crate) purge: bool,
    /// Say what --purge would remove; stop and change nothing.
    #[arg(long, requires = "purge")]
    pub(crate) dry_run: bool,
    /// Seconds to wait for a clean stop before killing.
    #[arg(long, default_value_t = 20)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
#[command(after_help = examples::TOUR)]
pub(crate) struct TourArgs {
    /// Directory of a local cluster, which supplies the addresses and the repository location.
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// A frontend: host[:port] or mysql://user[:password]@host[:port].
    #[arg(long)]
    pub(crate) mysql: Option<String>,
    /// HTTP address of a frontend, host:port.
    #[arg(long)]
    pub(crate) http: Option<String>,
    /// User with ADMIN privilege.
    #[arg(long, default_value = "root")]
    pub(crate) user: String,
    /// The user's password.
    #[arg(long, env = "COFFER_PASSWORD", hide_env_values = true, default_value = "")]
    pub(crate) password: String,
    /// TPC-H scale factor; 1 is about 1 GB of text.
    #[arg(long, default_value_t = 0.1)]
    pub(crate) scale: f64,
    /// Hash buckets per partition.
    #[arg(long, default_value_t = 2)]
    pub(crate) buckets: u32,
    /// Database for the tables; its tables `lineitem` and `orders` are replaced.
    #[arg(long, default_value = "tour")]
    pub(crate) database: String,
    /// Broker group through which the repository is accessed.
    #[arg(long, default_value = "local_broker")]
    pub(crate) broker: String,
    /// The repository's location, such as s3://bucket/prefix. Default with --dir: a directory below DIR/repos.
    #[arg(long)]
    pub(crate) location: Option<String>,
    /// A repository property, key=value. May be repeated.
    #[arg(long = "property", value_parser = key_value)]
    pub(crate) properties: Vec<(String, String)>,
}

pub fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| "write it as key=value".to_owned())?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Text,
    /// Machine-readable JSON.
    Json,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn bench_takes_any_arguments() {
        for line in ["", "--help", "--version", "ddl --dir /d -h", "--dir /d --scale 2"] {
            let words = ["cofferctl", "bench"].into_iter().chain(line.split_whitespace());
            assert!(matches!(Cli::try_parse_from(words), Ok(Cli { command: Command::Bench { .. } })), "{line}");
        }
    }
}
