//! The options of `metadata`.

use super::Output;
use super::login::ClusterArgs;
use clap::{ArgGroup, Args, Subcommand};
use std::path::PathBuf;

pub(super) const HELP: &str = "\
An export needs the ADMIN and NODE privileges, and `coffer-fe import` reads it. It has no table data. Its repository
credentials need the frontends' metadata.key, so keep a copy of that elsewhere.

Examples:
  cofferctl metadata export --mysql fe1:9030 --to metadata.image
  cofferctl metadata export --mysql fe1:9030 --dir /var/backups/coffer --keep 8";

#[derive(Debug, Subcommand)]
pub(crate) enum MetadataCommand {
    /// Write a consistent, checksummed copy of the metadata to a file that only you can read.
    Export(MetadataExportArgs),
}

#[derive(Debug, Args)]
#[command(after_help = HELP, group(ArgGroup::new("place").required(true)))]
pub(crate) struct MetadataExportArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// The file to write; it must not exist.
    #[arg(long, value_name = "FILE", group = "place")]
    pub(crate) to: Option<PathBuf>,
    /// Write to a new file in this existing folder, named after the cluster and the time.
    #[arg(long, group = "place")]
    pub(crate) dir: Option<PathBuf>,
    /// Then delete all but this cluster's newest N exports in --dir. Those from before a metadata recovery stay.
    #[arg(long, value_name = "N", conflicts_with = "to", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) keep: Option<u16>,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}
