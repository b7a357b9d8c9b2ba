//! The options of `report`.

use super::Output;
use super::login::ClusterArgs;
use clap::Args;
use jiff::civil::Date;

const HELP: &str = "\
The report is made from the logs in the repositories, which SHOW BACKUP LOG lists. It needs ADMIN.

Exit codes: 0 the logs were read in full, 1 a log could not be read or has a gap, 2 the request is malformed.

Examples:
  cofferctl report --mysql fe1:9030 --from 2026-04-01 --to 2026-04-30
  cofferctl report --mysql fe1:9030 --from 2026-04-01 --to 2026-04-30 --repository safe --output json";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// The first day, in UTC, such as 2026-04-01.
    #[arg(long, value_name = "DATE")]
    pub(crate) from: Date,
    /// The last day, which is included.
    #[arg(long, value_name = "DATE")]
    pub(crate) to: Date,
    /// A repository whose log to read. May be repeated. Default: all of the cluster's.
    #[arg(long = "repository")]
    pub(crate) repositories: Vec<String>,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}
