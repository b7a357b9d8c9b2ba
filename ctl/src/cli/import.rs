//! The options of `import` and `export`.

use super::Output;
use super::migrate::duration;
use clap::{Args, value_parser};
use std::path::PathBuf;
use std::time::Duration;

const IMPORT: &str = "\
Every table is checked first, and those that Coffer cannot hold are reported with the reason. The others are created, copied in
parallel chunks, read back, and compared by row counts and checksums. A target table that has other rows is never written to.

Stop writing to the source first: chunks are read at different times. After an interruption the same command resumes; after
the end it compares both sides again. Progress is kept in DIR/journal.jsonl, which has no passwords.

With --follow, a Doris, StarRocks or Coffer source may keep taking writes. Each pass replaces the partitions that changed, and
writes the lag to DIR/status.json. Partitions and tables are read at different times, so the copy has no common moment.

Exit codes: 0 every table is equal, or with --dry-run can be imported; 1 failed, or a table differs; 2 the request is wrong or
every table was refused; 3 some tables were refused, and the others are equal or can be imported.

Examples:
  cofferctl import --from mysql://root@doris:9030 --to mysql://root@coffer:9030 --database shop --dry-run
  COFFER_FROM_PASSWORD=... COFFER_TO_PASSWORD=... cofferctl import \\
      --from mysql://reader@mariadb:3306 --to mysql://admin@coffer:9030 --database shop --tables sales,stock";

pub(super) const EXPORT: &str = "\
Tables are created at the target, filled with stream loads, read back, and compared by row counts and checksums. A target table
that has other rows is never written to. Stop writing to the source first. After an interruption the same command resumes.

Exit codes: 0 every table is equal, or with --dry-run can be exported; 1 failed, or a table differs; 2 the request is wrong or
every table was refused; 3 some tables were refused, and the others are equal or can be exported.

Examples:
  cofferctl export --from mysql://root@coffer:9030 --to mysql://root@doris:9030 --database shop --dry-run
  cofferctl export --from mysql://root@coffer:9030 --to mysql://root@doris:9030 --database shop --tables sales,stock";

#[derive(Debug, Args)]
#[command(after_help = IMPORT)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    pub(crate) transfer: TransferArgs,
    /// Keep the copy current until stopped.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) follow: bool,
    /// Time between the starts of two passes of --follow, such as 30s or 5m.
    #[arg(long, default_value = "60s", value_parser = duration, requires = "follow")]
    pub(crate) interval: Duration,
    /// Exit after one pass of --follow.
    #[arg(long, requires = "follow", conflicts_with = "interval")]
    pub(crate) once: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// The source server: host[:port] or mysql://user[:password]@host[:port]. The default port is 9030.
    #[arg(long)]
    pub(crate) from: String,
    /// A frontend of the target cluster, in the same form as --from.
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
    /// Accept any certificate of --from-ca, whatever host it names. The certificates that MySQL generates name none.
    #[arg(long, requires = "from_ca")]
    pub(crate) from_skip_host_check: bool,
    /// Connect to the target over TLS and HTTPS, and trust this CA certificate (PEM).
    #[arg(long)]
    pub(crate) to_ca: Option<PathBuf>,
    /// The frontend's HTTP address, such as http://fe1:8030. Default: the host of --to, with the port from SHOW FRONTENDS.
    #[arg(long)]
    pub(crate) to_http: Option<String>,
    /// The database at the source.
    #[arg(long)]
    pub(crate) database: String,
    /// The database at the target, which is created if needed. Default: the same as --database.
    #[arg(long, visible_alias = "into")]
    pub(crate) to_database: Option<String>,
    /// Only these tables, separated by commas. Default: the whole database.
    #[arg(long, value_delimiter = ',')]
    pub(crate) tables: Vec<String>,
    /// Chunks that are copied or compared at the same time.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u16).range(1..=32))]
    pub(crate) parallel: u16,
    /// Split tables and partitions into key ranges of about this many rows.
    #[arg(long, default_value_t = 250_000, value_parser = value_parser!(u64).range(1..))]
    pub(crate) chunk_rows: u64,
    /// Directory for the progress journal. Default: `coffer-<command>-<target database>` in the current directory.
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// Check every table and print the plan; change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Output format. With JSON, stdout gets one report with the table definitions, and the text goes to stderr.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}
