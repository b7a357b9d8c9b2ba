//! The options of `repository`.

use super::Output;
use super::login::ProfileArgs;
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;

pub(super) const EXAMPLES: &str = "\
These commands need no cluster, and only `copy`, `hold`, `drop`, `prune` and `verify --record` write to the storage.
Properties are those of CREATE REPOSITORY. Other users of this machine can see arguments, so pass secrets with
--property-file or --property-env; COFFER_PASSPHRASE is the default of encryption.passphrase, except for the target of a copy.

Exit codes: 0 done, no damage found; 1 failed, for example because the storage is unreachable; 2 the request is wrong, or the
repository, snapshot or table does not exist; 4 damage found; 5 the passphrase or key file is missing or wrong.

Examples:
  cofferctl repository list --location file:///mnt/backups
  cofferctl repository show --location s3://bucket/backups --property-file s3.properties --snapshot nightly
  cofferctl repository verify --location file:///mnt/backups --sample 5% --output json
  cofferctl repository copy --location file:///mnt/backups --to s3://bucket/backups --to-property-file s3.properties
  cofferctl repository hold --location file:///mnt/backups --snapshot year_end
  COFFER_PASSPHRASE=... cofferctl repository export --location file:///mnt/backups --snapshot nightly --to /tmp/rows";

#[derive(Debug, Subcommand)]
pub(crate) enum RepositoryCommand {
    /// List the snapshots.
    List(LocationArgs),
    /// List the instants and ranges to which each database can be restored.
    Points(LocationArgs),
    /// Describe a snapshot: its tables, partitions and views.
    Show(ShowArgs),
    /// Check that snapshots are intact, and name each damaged object.
    Verify(VerifyArgs),
    /// Write the rows of a snapshot's tables as Parquet files, with their CREATE statements.
    Export(ExportArgs),
    /// Copy snapshots to another repository, moving only the packs that it lacks.
    Copy(CopyArgs),
    /// Keep a snapshot from being dropped or expired, or release it.
    Hold(HoldArgs),
    /// Delete a snapshot, and the data that no other one needs.
    Drop(DropArgs),
    /// Delete what no snapshot or running job needs.
    Prune(PruneArgs),
}

/// The options that all `repository` commands share.
#[derive(Debug, Clone, Args)]
pub(crate) struct LocationArgs {
    /// As in CREATE REPOSITORY: file:///directory, s3://bucket/prefix or hdfs://host:port/folder.
    #[arg(long, value_name = "URL")]
    pub(crate) location: String,
    /// The repository's name at the location; needed only if there are several.
    #[arg(long, value_name = "NAME")]
    pub(crate) repository: Option<String>,
    // Kept as strings, because a clap parser would print a malformed value, which may be a secret, in its error.
    /// A property, such as s3.endpoint or encryption.key_file. May be repeated.
    #[arg(long = "property", value_name = "KEY=VALUE")]
    pub(crate) properties: Vec<String>,
    /// A property whose value is in an environment variable. May be repeated.
    #[arg(long = "property-env", value_name = "KEY=VARIABLE")]
    pub(crate) property_variables: Vec<String>,
    /// A file with one KEY=VALUE per line, or with text from CREATE REPOSITORY. May be repeated.
    #[arg(long = "property-file", value_name = "FILE")]
    pub(crate) property_files: Vec<PathBuf>,
    /// The directory with core-site.xml and hdfs-site.xml.
    #[arg(long, env = "HADOOP_CONF_DIR", value_name = "DIR")]
    pub(crate) hadoop_conf_dir: Option<PathBuf>,
    /// Output format: human-readable text or one JSON object.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    /// The snapshot's label.
    #[arg(long, value_name = "LABEL", visible_alias = "label")]
    pub(crate) snapshot: String,
    /// The snapshot's timestamp; needed only if several snapshots have the label.
    #[arg(long)]
    pub(crate) timestamp: Option<String>,
    /// In a vault, the Doris or StarRocks repository that it came from; needed only if several have the snapshot.
    #[arg(long, value_name = "NAME")]
    pub(crate) source: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    /// Only the snapshot with this label. May be repeated; without it, all snapshots.
    #[arg(long = "snapshot", value_name = "LABEL", visible_alias = "label")]
    pub(crate) snapshots: Vec<String>,
    /// In a vault, the snapshot's timestamp; needed only if several backups have the label.
    #[arg(long, requires = "snapshots")]
    pub(crate) timestamp: Option<String>,
    /// In a vault, the Doris or StarRocks repository that it came from; needed only if several have the snapshot.
    #[arg(long, value_name = "NAME", requires = "snapshots")]
    pub(crate) source: Option<String>,
    #[command(flatten)]
    pub(crate) to: TargetArgs,
    /// Allow creating an unencrypted target for an encrypted source.
    #[arg(long)]
    pub(crate) decrypt: bool,
    /// Only list what would be copied.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TargetArgs {
    /// The target's location.
    #[arg(long, visible_alias = "to-location", value_name = "URL")]
    to: String,
    /// The target's name; it is created if it does not exist. By default the only Coffer repository there, or the source's name.
    #[arg(long, value_name = "NAME")]
    to_repository: Option<String>,
    /// Like --property, for the target.
    #[arg(long, value_name = "KEY=VALUE")]
    to_property: Vec<String>,
    /// Like --property-env, for the target.
    #[arg(long, value_name = "KEY=VARIABLE")]
    to_property_env: Vec<String>,
    /// Like --property-file, for the target.
    #[arg(long, value_name = "FILE")]
    to_property_file: Vec<PathBuf>,
}

impl TargetArgs {
    /// The target, with the options that it shares with the `source`.
    pub(crate) fn with(&self, source: &LocationArgs) -> LocationArgs {
        LocationArgs {
            location: self.to.clone(),
            repository: self.to_repository.clone(),
            properties: self.to_property.clone(),
            property_variables: self.to_property_env.clone(),
            property_files: self.to_property_file.clone(),
            hadoop_conf_dir: source.hadoop_conf_dir.clone(),
            output: source.output,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct HoldArgs {
    #[command(flatten)]
    pub(crate) of: ShowArgs,
    /// Release the hold.
    #[arg(long)]
    pub(crate) release: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DropArgs {
    #[command(flatten)]
    pub(crate) of: ShowArgs,
    /// Only say which snapshots would be dropped.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) profile: ProfileArgs,
    /// Do not ask, even if the profile has confirm = true.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    /// Only list what would be deleted.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// How much `verify` reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum VerifyMode {
    /// Read the metadata, and check that every pack exists with the right size.
    Quick,
    /// Also check every byte of the packs.
    Full,
}

impl VerifyMode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            VerifyMode::Quick => "quick",
            VerifyMode::Full => "full",
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    pub(crate) at: LocationArgs,
    /// Only the snapshot with this label; without it the whole repository.
    #[arg(long, value_name = "LABEL", visible_alias = "label")]
    pub(crate) snapshot: Option<String>,
    /// The snapshot's timestamp; needed only if several snapshots have the label.
    #[arg(long, requires = "snapshot")]
    pub(crate) timestamp: Option<String>,
    /// In a vault, the Doris or StarRocks repository that it came from; needed only if several have the snapshot.
    #[arg(long, value_name = "NAME", requires = "snapshot")]
    pub(crate) source: Option<String>,
    /// Whether to check only metadata and pack sizes, or every byte.
    #[arg(long, value_enum, default_value_t = VerifyMode::Full)]
    pub(crate) mode: VerifyMode,
    /// In full mode, read only a random share of the packs, such as 5%.
    #[arg(long, value_name = "PERCENT", value_parser = parts_per_million)]
    pub(crate) sample: Option<u32>,
    /// Store the result in the repository, so that listings show it and later backups avoid damaged packs.
    #[arg(long)]
    pub(crate) record: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    pub(crate) of: ShowArgs,
    /// The output directory. Each table and view gets a new subdirectory.
    #[arg(long, value_name = "DIR")]
    pub(crate) to: PathBuf,
    /// Only this table or view. May be repeated.
    #[arg(long = "table", value_name = "NAME")]
    pub(crate) tables: Vec<String>,
}

fn parts_per_million(text: &str) -> Result<u32, String> {
    let percent = text.strip_suffix('%').and_then(|number| number.parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0001..=100.0).contains(percent));
    percent.map(|percent| (percent * 1e4).round() as u32).ok_or_else(|| "use 0.0001% to 100%".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_a_percentage() {
        assert_eq!(["5%", "0.0001%", "100%"].map(parts_per_million), [Ok(50_000), Ok(1), Ok(1_000_000)]);
        for wrong in ["5", "0%", "101%", "nan%", "-1%", "%"] {
            assert!(parts_per_million(wrong).is_err(), "{wrong}");
        }
    }
}
