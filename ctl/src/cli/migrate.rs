//! The options of `migrate`.

use super::{Output, key_value};
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

/// Upper limit of --interval and --max-pause.
const MAX_DURATION: Duration = Duration::from_secs(30 * 86_400);

const MIGRATE: &str = "\
Both clusters need the repository at the same location, under any name; READ ONLY is enough on the target.

Without a mode, the database is copied once: BACKUP, RESTORE, then a comparison of row counts and column checksums, partition
by partition. What the source took after the snapshot is listed, not copied. Dynamic partitions are switched off on the target
unless you pass --restore-property reserve_dynamic_partition_enable=true. Progress is kept in DIR/state.json (no passwords):
the same command resumes, and after the end it only compares again. --restore-property may change until the restore is accepted.

--follow, --cutover and --promote move a database that is taking writes. They keep their state in the two clusters, so any of
them can be run again, from any machine. Reports go to DIR/report.txt and DIR/report.json, the lag to DIR/status.json.

Exit codes: 0 both sides are equal, --follow was stopped, or --promote opened the standby; 1 failed, not equal, the target was
changed, or the cutover was rolled back; 2 the checks refuse, nothing was done; 3 a single copy found no difference, but the
source has changed since, so not everything could be compared, or a database was created during the pause of --all-databases,
or --promote --all-databases found standbys that have nothing to open.

Examples:
  cofferctl migrate --from mysql://root@old:9030 --to mysql://root@new:9030 --repository safe --database shop --dry-run
  COFFER_FROM_PASSWORD=... COFFER_TO_PASSWORD=... cofferctl migrate \\
      --from mysql://admin@old:9030 --to mysql://admin@new:9030 --repository safe --database shop --tables sales,stock
  cofferctl migrate --from mysql://old --to mysql://new --repository safe --database shop --accounts --follow --interval 10s
  cofferctl migrate --from mysql://old --to mysql://new --repository safe --all-databases --accounts --cutover --max-pause 30s
  cofferctl migrate --to mysql://new --database shop --promote";

#[derive(Debug, Args)]
#[command(after_help = MIGRATE)]
pub(crate) struct MigrateArgs {
    /// The source cluster: host[:port] or mysql://user[:password]@host[:port].
    #[arg(long, required_unless_present = "promote")]
    pub(crate) from: Option<String>,
    /// The target cluster, in the same form as --from.
    #[arg(long)]
    pub(crate) to: String,
    /// Password for the source, unless --from has one.
    #[arg(long, env = "COFFER_FROM_PASSWORD", hide_env_values = true, default_value = "")]
    pub(crate) from_password: String,
    /// Password for the target, unless --to has one.
    #[arg(long, env = "COFFER_TO_PASSWORD", hide_env_values = true, default_value = "")]
    pub(crate) to_password: String,
    /// Connect to the source over TLS and trust this CA certificate (PEM).
    #[arg(long)]
    pub(crate) from_ca: Option<PathBuf>,
    /// Connect to the target over TLS and trust this CA certificate (PEM).
    #[arg(long)]
    pub(crate) to_ca: Option<PathBuf>,
    /// The repository's name on the source.
    #[arg(long, required_unless_present = "promote")]
    pub(crate) repository: Option<String>,
    /// The repository's name on the target. Default: the same as --repository.
    #[arg(long)]
    pub(crate) to_repository: Option<String>,
    /// A database to migrate. May be repeated. `*` means --all-databases.
    #[arg(long = "database", value_name = "DATABASE", required_unless_present = "all_databases")]
    pub(crate) databases: Vec<String>,
    /// Migrate every database of the source, also those that are created during --follow.
    #[arg(long, conflicts_with_all = ["databases", "tables"])]
    pub(crate) all_databases: bool,
    /// How many databases are copied at a time. Default: 8, and 32 while a cutover pauses writes.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    parallel: Option<u8>,
    /// Only these tables, separated by commas. Default: the whole database.
    #[arg(long, value_delimiter = ',', conflicts_with = "mode")]
    pub(crate) tables: Vec<String>,
    /// The snapshot's label. Default: `migrate_<database>_<seconds>`. With --follow and --cutover, the prefix of each label.
    #[arg(long)]
    pub(crate) label: Option<String>,
    /// A property of RESTORE, key=value, such as replication_num=2. May be repeated.
    #[arg(long = "restore-property", value_parser = key_value)]
    pub(crate) restore_properties: Vec<(String, String)>,
    /// Directory for the state and reports. Default: `coffer-migrate-<database>`, or `coffer-migrate` for several.
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// Keep the target up to date as a read-only standby, until stopped or until the standby is made writable.
    #[arg(long, group = "mode")]
    pub(crate) follow: bool,
    /// Time between the starts of two backup-and-restore passes of --follow, such as 30s or 5m.
    #[arg(long, default_value = "30s", value_parser = duration, requires = "follow")]
    pub(crate) interval: Duration,
    /// Exit with this code instead of 1 when another --follow takes over, so that a service manager does not restart this one.
    #[arg(long, value_name = "CODE", value_parser = clap::value_parser!(u8).range(1..=125), requires = "follow")]
    pub(crate) superseded_exit_code: Option<u8>,
    /// Update the target, make the source read-only, copy and verify the last changes, and make the target writable.
    #[arg(long, group = "mode")]
    pub(crate) cutover: bool,
    /// The longest time that --cutover may keep the source read-only before it rolls back.
    #[arg(long, default_value = "60s", value_parser = duration, requires = "cutover")]
    pub(crate) max_pause: Duration,
    /// Make the standby writable after its source is lost, and report the recovery point.
    #[arg(long, group = "mode", conflicts_with = "accounts")]
    pub(crate) promote: bool,
    /// Also copy the source's users, roles and grants. The target's own accounts are kept.
    #[arg(long)]
    pub(crate) accounts: bool,
    /// Run the checks and print the plan; change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Format of the final report. With JSON, a dry run or a refused run prints the plan.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}

impl MigrateArgs {
    pub(crate) fn parallel(&self) -> usize {
        self.parallel.unwrap_or(8).into()
    }

    /// The last passes move few bytes, and mostly wait for the repository's answers.
    pub(crate) fn parallel_in_pause(&self) -> usize {
        self.parallel.unwrap_or(32).into()
    }

    /// Whether the output has the form for several databases, even if there is only one at the moment.
    pub(crate) fn has_many(&self) -> bool {
        self.databases.len() != 1 || self.is_for_all()
    }

    pub(crate) fn is_for_all(&self) -> bool {
        self.all_databases || self.databases == ["*"]
    }
}

/// Parse a duration with a unit, or a number of seconds.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let with_unit =
        if text.ends_with(|last: char| last.is_ascii_digit()) { format!("{text}s") } else { text.to_owned() };
    let parsed = with_unit.parse::<jiff::SignedDuration>().ok().and_then(|signed| Duration::try_from(signed).ok());
    let valid = parsed.filter(|duration| !duration.is_zero() && *duration <= MAX_DURATION);
    valid.ok_or_else(|| "write a positive duration of at most 720h, such as 500ms, 30s or 5m".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::Parser;

    #[test]
    fn durations_take_units() {
        for (text, millis) in [("30", 30_000), ("1.5", 1_500), ("500ms", 500), ("2m", 120_000)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)));
        }
        for wrong in ["", "0", "-1s", "soon", "1000h"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn options_of_another_mode_are_refused() {
        let parse = |more: &str| {
            let line = format!("cofferctl migrate --from mysql://a --to mysql://b --repository r --database d {more}");
            Cli::try_parse_from(line.split_whitespace())
        };
        parse("--cutover --max-pause 5").unwrap();
        for wrong in
            ["--follow --cutover", "--follow --tables t", "--max-pause 5", "--interval 5", "--promote --accounts"]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
