//! The options of `bench protection`.

use super::incremental::table_size;
use super::{Size, StorageArgs};
use clap::{Args, value_parser};
use std::path::PathBuf;

/// `bench protection`.
#[derive(Debug, Args)]
pub(crate) struct ProtectionArgs {
    /// Directory for the cluster; created and removed by this run. It needs three times --size.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) storage: StorageArgs,
    /// Also back up and check the same files with this tool; for local and S3 locations.
    #[arg(long, value_delimiter = ',', value_parser = ["restic"])]
    pub(crate) peers: Vec<String>,
    /// A directory to search for it before PATH. May be repeated.
    #[arg(long)]
    pub(crate) peers_dir: Vec<PathBuf>,
    /// Approximate size of the table.
    #[arg(long, default_value = "1GiB", value_parser = table_size)]
    pub(crate) size: Size,
    /// Its tablets.
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u32).range(1..=1_000))]
    pub(crate) buckets: u32,
    /// Repetitions, each with new repositories and another contender first; medians count.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// Seconds that one job or one call of restic may take.
    #[arg(long, default_value_t = 600, value_parser = value_parser!(u64).range(1..=86_400))]
    pub(crate) limit: u64,
    /// First of a run of consecutive ports; without it the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
}
