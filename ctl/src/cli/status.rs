//! The options of `status`.

use super::Output;
use super::login::ClusterArgs;
use clap::Args;

const HELP: &str = "\
Exit codes: 0 all is well, 1 there is a problem or the cluster does not answer, 2 the request is malformed,
3 there are only warnings.

Examples:
  cofferctl status --mysql fe1:9030
  cofferctl status --mysql fe1:9030 --watch
  cofferctl status --mysql fe1:9030 --output json";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct OverviewArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// List every database, job and problem, instead of one screen.
    #[arg(long)]
    pub(crate) all: bool,
    /// Refresh until interrupted, by default every 5 seconds.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "5", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) watch: Option<u32>,
    /// Output format. JSON has every database, in one line per refresh.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}
