//! The options of `backup`, `restore` and `verify`.

use super::login::ClusterArgs;
use super::{Output, VerifyMode, key_value};
use clap::Args;

const HELP: &str = "\
The command waits for the job and reports progress on standard error. Interrupting it leaves the job running; stop that with
CANCEL BACKUP, CANCEL RESTORE or CANCEL VERIFY.

Exit codes: 0 the job succeeded, 1 it failed or was refused, 2 the request is malformed, 4 verify found damage.

Examples:
  cofferctl backup --mysql fe1:9030 --repository safe --database shop --incremental
  cofferctl restore --mysql fe1:9030 --repository safe --database shop --into shop_copy --tables sales
  cofferctl verify --mysql fe1:9030 --repository safe --output json";

fn table(text: &str) -> Result<String, &'static str> {
    if text.split('=').any(str::is_empty) { Err("a table name is empty") } else { Ok(text.to_owned()) }
}

/// Options shared by `backup`, `restore` and `verify`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct JobArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// The repository's name in the cluster.
    #[arg(long)]
    pub(crate) repository: String,
    /// A property of the statement, key=value, such as timeout=3600. May be repeated.
    #[arg(long = "property", value_parser = key_value)]
    pub(crate) properties: Vec<(String, String)>,
    /// Output format: a text summary, or JSON with the job's SHOW row or an error.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct BackupJobArgs {
    #[command(flatten)]
    pub(crate) job: JobArgs,
    /// The database to back up.
    #[arg(long)]
    pub(crate) database: String,
    /// The snapshot's label. Default: the database's name and the time in UTC.
    #[arg(long, visible_alias = "snapshot")]
    pub(crate) label: Option<String>,
    /// Only these tables and views, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = table)]
    pub(crate) tables: Vec<String>,
    /// Upload only what the repository lacks.
    #[arg(long)]
    pub(crate) incremental: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreJobArgs {
    #[command(flatten)]
    pub(crate) job: JobArgs,
    /// The database that was backed up. Its existing tables are overwritten, unless --into names another database.
    #[arg(long)]
    pub(crate) database: String,
    /// Restore into this database, which is created if it is missing.
    #[arg(long, visible_alias = "to-database")]
    pub(crate) into: Option<String>,
    /// The label of a snapshot of --database. Default: the database's newest state, including its continuous backup.
    #[arg(long, visible_alias = "snapshot")]
    pub(crate) label: Option<String>,
    /// Restore the newest state at or before this time, such as "2026-11-22 16:00:00Z" or "-10 MINUTE". A time without a zone is UTC.
    #[arg(long, allow_hyphen_values = true, conflicts_with = "label")]
    pub(crate) as_of: Option<String>,
    /// Only these tables and views, separated by commas. NAME=OTHER restores one under another name.
    #[arg(long, value_delimiter = ',', value_parser = table)]
    pub(crate) tables: Vec<String>,
    /// Print what would be created, replaced and dropped, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask, even if the profile has confirm = true.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyJobArgs {
    #[command(flatten)]
    pub(crate) job: JobArgs,
    /// Only this snapshot. Default: the whole repository.
    #[arg(long, visible_alias = "snapshot")]
    pub(crate) label: Option<String>,
    /// Whether to check only metadata and pack sizes, or every byte.
    #[arg(long, value_enum, default_value_t = VerifyMode::Full)]
    pub(crate) mode: VerifyMode,
}
