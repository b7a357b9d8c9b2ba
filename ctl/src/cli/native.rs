//! The options of `native`.

use super::repository::{LocationArgs, ShowArgs, TargetArgs, VerifyMode};
use clap::{ArgGroup, Args, Subcommand, value_parser};

pub(super) const EXAMPLES: &str = "\
These commands need no cluster. --location is always the source and --to the target. A native location is the one in the
CREATE REPOSITORY of Doris or StarRocks, and a vault is a Coffer repository, on which `cofferctl repository` works too.
Pass secrets with --property-file or --property-env. COFFER_PASSPHRASE is the default passphrase of the vault.

Exit codes: 0 done; 1 failed, or a snapshot's status is unknown; 2 the request is wrong, or the repository or snapshot does not
exist; 4 damage found; 5 the passphrase or key file is missing or wrong.

Examples:
  cofferctl native list --location s3://bucket/doris --property-file s3.properties
  cofferctl native verify --location hdfs://namenode:8020/backups --snapshot monday --output json
  cofferctl native vault --location s3://bucket/doris --property-file s3.properties --to file:///mnt/vault --keep-daily 30
  cofferctl native vault --location file:///mnt/doris --to file:///mnt/vault --delete-source --min-age 7d --dry-run
  cofferctl native restore --location file:///mnt/vault --snapshot monday --to s3://bucket/back --to-property-file s3.properties";

#[derive(Debug, Subcommand)]
pub(crate) enum NativeCommand {
    /// List the snapshots of a Doris or StarRocks repository, and the space that a vault would save.
    List(NativeArgs),
    /// Name each missing, damaged or foreign file of a Doris or StarRocks repository.
    Verify(NativeVerifyArgs),
    /// Store its finished snapshots in a Coffer repository, checked and deduplicated.
    Vault(Box<VaultArgs>),
    /// Write a snapshot from a vault back, and print the SQL that restores it.
    Restore(Box<WriteBackArgs>),
}

#[derive(Debug, Args)]
pub(crate) struct NativeArgs {
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    /// Only the snapshot with this label. May be repeated; without it, all snapshots.
    #[arg(long = "snapshot", value_name = "LABEL")]
    pub(crate) snapshots: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct NativeVerifyArgs {
    #[command(flatten)]
    pub(crate) of: NativeArgs,
    /// quick compares the listing with the info, the manifests and the tablet headers; full also checks every MD5.
    #[arg(long, value_enum, default_value_t = VerifyMode::Full, hide_possible_values = true)]
    pub(crate) mode: VerifyMode,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("keep").multiple(true).conflicts_with("snapshots")))]
#[command(group(ArgGroup::new("deletes").multiple(true)))]
pub(crate) struct VaultArgs {
    #[command(flatten)]
    pub(crate) of: NativeArgs,
    #[command(flatten)]
    pub(crate) to: TargetArgs,
    /// Keep the newest N snapshots of each database in the vault. Without any --keep option, all stay.
    #[arg(long, value_name = "N", groups = ["keep", "deletes"], value_parser = value_parser!(u32).range(1..))]
    pub(crate) keep_last: Option<u32>,
    /// Keep each table's newest snapshot in each of the last N hours that have one.
    #[arg(long, value_name = "N", groups = ["keep", "deletes"], value_parser = value_parser!(u32).range(1..))]
    pub(crate) keep_hourly: Option<u32>,
    /// Likewise for days, in this machine's time zone.
    #[arg(long, value_name = "N", groups = ["keep", "deletes"], value_parser = value_parser!(u32).range(1..))]
    pub(crate) keep_daily: Option<u32>,
    /// Likewise for weeks, which start on Monday.
    #[arg(long, value_name = "N", groups = ["keep", "deletes"], value_parser = value_parser!(u32).range(1..))]
    pub(crate) keep_weekly: Option<u32>,
    /// Likewise for months.
    #[arg(long, value_name = "N", groups = ["keep", "deletes"], value_parser = value_parser!(u32).range(1..))]
    pub(crate) keep_monthly: Option<u32>,
    /// Likewise for years.
    #[arg(long, value_name = "N", groups = ["keep", "deletes"], value_parser = value_parser!(u32).range(1..))]
    pub(crate) keep_yearly: Option<u32>,
    /// Delete native snapshots that the vault holds whole, except the newest sound one of each table and partition.
    #[arg(long, group = "deletes")]
    pub(crate) delete_source: bool,
    /// Delete no native snapshot that was taken or written more recently, because a RESTORE may be reading it.
    #[arg(long, value_name = "AGE", default_value = "2d", value_parser = age_ms, requires = "delete_source")]
    pub(crate) min_age: u64,
    /// Let snapshots of this age go although they have partitions that later backups of their table lack. If you back up
    /// single partitions, choose more than the time between two backups of the whole table.
    #[arg(long, value_name = "AGE", value_parser = age_ms, requires = "deletes")]
    pub(crate) release_dropped_after: Option<u64>,
    /// Only list what would be stored, deleted and expired.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct WriteBackArgs {
    #[command(flatten)]
    pub(crate) of: ShowArgs,
    #[command(flatten)]
    pub(crate) to: TargetArgs,
}

/// The unit is required, because 7 seconds in place of 7 days would delete too much.
fn age_ms(text: &str) -> Result<u64, String> {
    let units = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400), ("w", 604_800)];
    let in_unit =
        |(unit, seconds): (&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds * 1_000);
    let age = (text == "0").then_some(0).or_else(|| units.into_iter().find_map(in_unit));
    age.ok_or_else(|| "write a whole number and one of s, m (minutes), h, d or w, such as 7d".to_owned())
}
