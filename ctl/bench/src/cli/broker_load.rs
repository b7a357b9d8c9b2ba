//! The options of `bench broker-load`.

use clap::{Args, value_parser};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct BrokerLoadArgs {
    /// Directory for the cluster and the files; created and removed by this run.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// TPC-H scale factor of the table lineitem; 1 is 6 million rows.
    #[arg(long, default_value_t = 1.0)]
    pub(crate) scale: f64,
    /// Tablets of the table that is loaded.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u32).range(1..=1_000))]
    pub(crate) buckets: u32,
    /// Number of backends; the table has one replica.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=5))]
    pub(crate) backends: u16,
    /// Number of rounds, each starting with a different method; medians are reported.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// First port of a consecutive range. Default: the standard ports.
    #[arg(long)]
    pub(crate) port_base: Option<u16>,
}
