//! The options of `bench cutover`.

use super::incremental::table_size;
use super::{Size, StorageArgs};
use clap::{Args, value_parser};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct CutoverArgs {
    /// Directory for the two clusters; created and removed by this run. It needs free space of 3 x --large per backend.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) storage: StorageArgs,
    /// Approximate size of the large database.
    #[arg(long, default_value = "2GiB", value_parser = table_size)]
    pub(crate) large: Size,
    /// Approximate size of the small database.
    #[arg(long, default_value = "200MiB", value_parser = table_size)]
    pub(crate) small: Size,
    /// Tablets of the table, which has one partition.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u32).range(1..=1_000))]
    pub(crate) buckets: u32,
    /// Backends of each cluster, and replicas of the table.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=5))]
    pub(crate) backends: u16,
    /// Cutovers per size, each through a new repository; medians are reported.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// First of 40 consecutive ports.
    #[arg(long, default_value_t = 21_000, value_parser = value_parser!(u16).range(1..=65_000))]
    pub(crate) port_base: u16,
}
