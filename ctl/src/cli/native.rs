//! The options of `native`.

use super::login::LoginArgs;
use super::repository::{LocationArgs, TargetArgs, VerifyMode};
use clap::{ArgGroup, Args, Subcommand, value_parser};
use coffer_stdx::units::short_duration_ms;
use std::path::PathBuf;

pub(super) const EXAMPLES: &str = "\
These commands need no Coffer cluster. They work on --location, and copy to --to. A native location is the one in the
CREATE REPOSITORY of Doris or StarRocks, and a vault is a Coffer repository, on which `cofferctl repository` works too.
Pass secrets with --property-file or --property-env. COFFER_PASSPHRASE is the default passphrase of the vault.

Exit codes: 0 done; 1 failed, a backup is older than --max-age, or a snapshot's status is unknown; 2 the request is wrong, or the
repository or snapshot does not exist; 4 damage found; 5 the passphrase or key file is missing or wrong.

Examples:
  cofferctl native list --location s3://bucket/doris --property-file s3.properties
  cofferctl native verify --location hdfs://namenode:8020/backups --snapshot monday --output json
  cofferctl native vault --location s3://bucket/doris --property-file s3.properties --to file:///mnt/vault --keep-daily 30
  cofferctl native vault --location file:///mnt/doris --to file:///mnt/vault --delete-source --min-age 7d --dry-run
  cofferctl native backup --mysql fe1 --repository repo --all-databases --property-file s3.properties --to file:///mnt/vault
  cofferctl native restore --location file:///mnt/vault --database shop --to s3://bucket/back --to-property-file s3.properties
  cofferctl native drop --location s3://bucket/doris --property-file s3.properties --snapshot failed_one";

#[derive(Debug, Subcommand)]
pub(crate) enum NativeCommand {
    /// List the snapshots of a Doris or StarRocks repository, and the space that a vault would save.
    List(NativeArgs),
    /// Name each missing, damaged or foreign file of a Doris or StarRocks repository.
    Verify(NativeVerifyArgs),
    /// Store its finished snapshots in a Coffer repository, checked and deduplicated.
    Vault(Box<VaultArgs>),
    /// Run BACKUP on a Doris or StarRocks cluster, wait for it, and then do what `vault` does.
    Backup(Box<NativeBackupArgs>),
    /// Write a database or a snapshot from a vault back, and print the SQL that restores it.
    Restore(Box<WriteBackArgs>),
    /// Delete a snapshot in a Doris or StarRocks repository, also a failed or damaged one.
    Drop(NativeDropArgs),
    /// Check a vault, and repair it from a second vault or from a Doris or StarRocks repository.
    Repair(Box<NativeRepairArgs>),
    /// Confirm that a vault which --delete-source had to create is on the intended disk.
    Confirm(LocationArgs),
}

#[derive(Debug, Args)]
pub(crate) struct NativeArgs {
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    /// Only the snapshot with this label. May be repeated; without it, all snapshots.
    #[arg(long = "snapshot", value_name = "LABEL", visible_alias = "label")]
    pub(crate) snapshots: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct NativeVerifyArgs {
    #[command(flatten)]
    pub(crate) of: NativeArgs,
    /// quick compares the listing with the info, the manifests and the tablet headers; full also checks every MD5.
    #[arg(long, value_enum, default_value_t = VerifyMode::Full, hide_possible_values = true)]
    pub(crate) mode: VerifyMode,
    /// The cluster has turned encryption on, so a segment without a visible footer is sound.
    #[arg(long)]
    pub(crate) encrypted_segments: bool,
}

#[derive(Debug, Args)]
#[command(mut_arg("snapshots", |arg| arg.conflicts_with("keep")))]
pub(crate) struct VaultArgs {
    #[command(flatten)]
    pub(crate) of: NativeArgs,
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// Only list what would be stored, deleted and expired.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
#[command(mut_arg("repository", |arg| arg.required(true).help("The repository's name in the cluster")))]
#[command(mut_arg("location", |arg| arg.required(false).default_value("").hide_default_value(true)))]
#[command(mut_arg("location", |arg| arg.help("The repository's location; by default the one in SHOW REPOSITORIES")))]
#[command(mut_arg("user", |arg| arg.help("A user who may run BACKUP")))]
pub(crate) struct NativeBackupArgs {
    /// A frontend of the Doris or StarRocks cluster: host[:port], or mysql://user@host[:port].
    #[arg(long, value_name = "HOST")]
    pub(crate) mysql: String,
    #[command(flatten)]
    pub(crate) login: LoginArgs,
    /// The databases to back up. May be repeated.
    #[arg(long = "database", value_name = "DB", num_args = 1.., required_unless_present = "all_databases")]
    pub(crate) databases: Vec<String>,
    /// Back up every database that the user can see, except the product's own.
    #[arg(long, conflicts_with = "databases")]
    pub(crate) all_databases: bool,
    /// Leave out a table or view, such as one for which the product refuses the whole BACKUP. May be repeated.
    #[arg(long = "exclude-table", value_name = "DB.TABLE", num_args = 1..)]
    pub(crate) excluded_tables: Vec<String>,
    /// How many databases are backed up at once.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = value_parser!(u8).range(1..=64))]
    pub(crate) parallel: u8,
    /// The timeout of each BACKUP, and the longest wait for another job of its database.
    #[arg(long, value_name = "AGE", default_value = "1d", value_parser = age_ms)]
    pub(crate) timeout: u64,
    /// full checks the MD5 of every file of the new backups; quick only of those that the vault lacks.
    #[arg(long, value_enum, default_value_t = VerifyMode::Full, hide_possible_values = true)]
    pub(crate) mode: VerifyMode,
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    #[command(flatten)]
    pub(crate) run: RunArgs,
}

// The options that `vault` and `backup` share.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("keep").multiple(true)))]
#[command(group(ArgGroup::new("deletes").multiple(true)))]
pub(crate) struct RunArgs {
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
    /// Stop keeping snapshots for a partition that was last backed up this long ago, if a later backup is known to have
    /// the whole table without it.
    #[arg(long, value_name = "AGE", value_parser = age_ms, requires = "deletes")]
    pub(crate) release_dropped_after: Option<u64>,
    #[command(flatten)]
    pub(crate) declared: DeclarationArgs,
    /// Read back the whole vault once in this period, a share in each run; or never.
    #[arg(long, value_name = "PERIOD", default_value = "30d", value_parser = period_ms)]
    pub(crate) read_back_every: u64,
    /// Exit with 1 if a database's newest sound backup in the vault is older.
    #[arg(long, value_name = "AGE", value_parser = age_ms)]
    pub(crate) max_age: Option<u64>,
    /// Leave this database out of --max-age and the metrics, as after it was dropped. NAME:ID chooses among databases of one name. May be repeated.
    #[arg(long, value_name = "DB")]
    pub(crate) ignore_database: Vec<String>,
    /// Write the result to this file, in Prometheus' text format.
    #[arg(long, value_name = "FILE")]
    pub(crate) metrics_file: Option<PathBuf>,
    /// Print only problems.
    #[arg(long, short)]
    pub(crate) quiet: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DeclarationArgs {
    /// Declare that your backups have no PARTITION clause: all, or those whose label starts with PREFIX. May be repeated.
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "")]
    pub(crate) whole_tables: Vec<String>,
    /// Likewise, that they have no ON or EXCLUDE clause at all.
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "")]
    pub(crate) whole_databases: Vec<String>,
    /// The cluster has turned encryption on, so a segment without a visible footer is sound.
    #[arg(long)]
    pub(crate) encrypted_segments: bool,
}

#[derive(Debug, Args)]
#[command(mut_arg("to_repository", |arg| arg.help("The repository to write; by default a new name, or with --snapshot the original")))]
pub(crate) struct WriteBackArgs {
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    /// Restore this database, each partition from its newest sound snapshot.
    #[arg(long, value_name = "DB", required_unless_present = "snapshot", conflicts_with = "snapshot")]
    pub(crate) database: Option<String>,
    /// Use only backups up to this time, such as "2026-03-01 12:00" in this machine's time zone, or 2026-03-01T12:00Z.
    #[arg(long, value_name = "TIME", value_parser = time_ms, conflicts_with = "snapshot")]
    pub(crate) as_of: Option<u64>,
    /// Restore the snapshot with this label instead.
    #[arg(long, value_name = "LABEL", visible_alias = "label")]
    pub(crate) snapshot: Option<String>,
    /// The snapshot's timestamp; needed only if several snapshots have the label.
    #[arg(long, conflicts_with = "database")]
    pub(crate) timestamp: Option<String>,
    /// The Doris or StarRocks repository that it came from; needed only if several have it.
    #[arg(long, value_name = "NAME")]
    pub(crate) source: Option<String>,
    /// Restore only these tables.
    #[arg(long, alias = "table", value_name = "TABLE", num_args = 1.., value_delimiter = ',')]
    pub(crate) tables: Vec<String>,
    /// Write only the files that the printed statements read, instead of whole snapshots.
    #[arg(long)]
    pub(crate) only_needed: bool,
    #[command(flatten)]
    pub(crate) to: TargetArgs,
    #[command(flatten)]
    pub(crate) declared: DeclarationArgs,
    /// Only list what would be written, and print the statements.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct NativeDropArgs {
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    /// The snapshot's label.
    #[arg(long, value_name = "LABEL", visible_alias = "label")]
    pub(crate) snapshot: String,
    /// Delete it only if it has this timestamp.
    #[arg(long)]
    pub(crate) timestamp: Option<String>,
    /// Refuse an unfinished snapshot that was written more recently, because it may still be uploading.
    #[arg(long, value_name = "AGE", default_value = "2d", value_parser = age_ms)]
    pub(crate) min_age: u64,
    /// Do not ask.
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Only show what would be deleted.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct NativeRepairArgs {
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    #[command(flatten)]
    pub(crate) from: DonorArgs,
    /// full reads the whole vault; quick only its metadata, and the packs that are missing or known to be damaged.
    #[arg(long, value_enum, default_value_t = VerifyMode::Full, hide_possible_values = true)]
    pub(crate) mode: VerifyMode,
}

#[derive(Debug, Args)]
pub(crate) struct DonorArgs {
    /// The location of a second vault, or of a Doris or StarRocks repository.
    #[arg(long, value_name = "URL")]
    from: String,
    /// Like --repository, for that location.
    #[arg(long, value_name = "NAME")]
    from_repository: Option<String>,
    /// Like --property, for that location.
    #[arg(long, value_name = "KEY=VALUE")]
    from_property: Vec<String>,
    /// Like --property-env, for that location.
    #[arg(long, value_name = "KEY=VARIABLE")]
    from_property_env: Vec<String>,
    /// Like --property-file, for that location.
    #[arg(long, value_name = "FILE")]
    from_property_file: Vec<PathBuf>,
}

impl DonorArgs {
    pub(crate) fn with(&self, vault: &LocationArgs) -> LocationArgs {
        LocationArgs {
            location: self.from.clone(),
            repository: self.from_repository.clone(),
            properties: self.from_property.clone(),
            property_variables: self.from_property_env.clone(),
            property_files: self.from_property_file.clone(),
            ..vault.clone()
        }
    }
}

/// A time without a fraction includes all of its second, as the listings print it.
fn time_ms(text: &str) -> Result<u64, String> {
    let as_listed = || {
        jiff::civil::DateTime::strptime("%Y-%m-%d-%H-%M-%S", text)
            .or_else(|_| jiff::civil::DateTime::strptime("%Y-%m-%d-%H-%M-%S-%f", text))
    };
    let local = |_| {
        Ok::<_, jiff::Error>(
            as_listed().or_else(|_| text.parse())?.to_zoned_datetime(jiff::tz::TimeZone::system())?.timestamp(),
        )
    };
    let time =
        text.parse::<jiff::Timestamp>().or_else(local).ok().and_then(|time| u64::try_from(time.as_millisecond()).ok());
    time.map(|ms| if ms % 1_000 == 0 { ms + 999 } else { ms })
        .ok_or_else(|| "write a time such as \"2026-03-01 12:00\" or 2026-03-01T12:00+08:00".to_owned())
}

/// `u64::MAX` stands for never.
fn period_ms(text: &str) -> Result<u64, String> {
    match text {
        "never" => Ok(u64::MAX),
        _ => {
            Some(age_ms(text)?).filter(|ms| *ms > 0).ok_or_else(|| "write a period of at least 1s, or never".to_owned())
        }
    }
}

/// The unit is required, because 7 seconds in place of 7 days would delete too much.
fn age_ms(text: &str) -> Result<u64, String> {
    let age = (text == "0").then_some(0).or_else(|| short_duration_ms(text, &['s', 'm', 'h', 'd', 'w']));
    age.ok_or_else(|| "write a whole number and one of s, m (minutes), h, d or w, such as 7d".to_owned())
}
