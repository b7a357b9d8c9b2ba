//! The options of `bench protection`.

use super::incremental::table_size;
use super::{Size, StorageArgs};
use clap::{Args, value_parser};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct ProtectionArgs {
    /// Directory for the cluster; created and removed by this run. It needs free space of 3 x --size.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) storage: StorageArgs,
    /// Also back up and check the same files with this tool; for local and S3 locations.
    #[arg(long, value_delimiter = ',', value_parser = ["restic"])]
    pub(crate) peers: Vec<String>,
    /// A directory to search for the --peers tool before PATH. May be repeated.
    #[arg(long)]
    pub(crate) peers_dir: Vec<PathBuf>,
    /// Approximate size of the table.
    #[arg(long, default_value = "1GiB", value_parser = table_size)]
    pub(crate) size: Size,
    /// Number of tablets in the table.
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u32).range(1..=1_000))]
    pub(crate) buckets: u32,
    /// Number of rounds, each with new repositories and a different method first; medians are reported.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// Timeout in seconds for one job or one restic command.
    #[arg(long, default_value_t = 600, value_parser = value_parser!(u64).range(1..=86_400))]
    pub(crate) limit: u64,
    /// First port of a consecutive range. Default: the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
}
