//! The benchmark's cluster and table. Runs and times jobs.

use crate::cli::ProtectionArgs;
use crate::common::{self, reset_peak_memory};
use crate::files::Files;
use crate::idle;
use crate::report::{self, Peaks};
use crate::rows::{self, Rows};
use coffer_ctl::client::{self, progress};
use coffer_ctl::cluster::state::{Home, Role, State};
use coffer_ctl::sql::{Login, Row, Session, properties_clause};
use coffer_ctl::tour::load::Loader;
use coffer_ddl::properties::quoted;
use coffer_stdx::{Error, Result};
use indicatif::ProgressBar;
use std::path::PathBuf;
use std::time::Duration;

/// The repository's encryption passphrase. It is not a secret, because it protects only generated rows.
const PASSPHRASE: &str = "measured, not secret";

pub(super) struct Stage<'a> {
    pub(super) args: &'a ProtectionArgs,
    pub(super) home: &'a Home,
    pub(super) state: &'a State,
    session: Session,
    /// A directory of hard links to the table's files. Unlike the data directory, it never holds a restored copy.
    pub(super) files: PathBuf,
    /// Size of the table's files.
    pub(super) bytes: u64,
    /// Peak memory during VERIFY.
    pub(super) peaks: Peaks,
}

impl<'a> Stage<'a> {
    /// Create the table `bench.measured` and fill it with random rows.
    pub(super) async fn load(args: &'a ProtectionArgs, home: &'a Home, state: &'a State) -> Result<Stage<'a>> {
        progress::chapter(&format!("loading {} tablets, 1 replica", args.buckets));
        let login = Login::root(state.mysql()?);
        let http = &common::first(state, Role::Frontend)?.addresses.http;
        let loader = Loader::new(http, &login.user, &login.password, "bench")?;
        let mut session = Session::new(login);
        session.query("CREATE DATABASE bench").await?;
        session.query(&rows::create_with("bench.measured", 1, args.buckets, "DUPLICATE", 1)).await?;
        let count = args.size.0 / rows::WIDE_ROW_BYTES;
        for (seed, first) in (1..).zip((0..count).step_by(rows::MAX_WIDE_ROWS_PER_LOAD as usize)) {
            let ids = first..count.min(first + rows::MAX_WIDE_ROWS_PER_LOAD);
            let rows =
                Rows { partitions: 1, per_partition: ids.end - ids.start, payload: rows::WIDE_PAYLOAD_CHARS, seed };
            let (label, bar) = (format!("load_{seed}"), ProgressBar::hidden());
            loader.load_rows("measured", &label, &bar, move |give| Ok(rows.write_with_ids(ids, give))).await?;
        }
        idle::wait_for_compaction(state, args.limit).await?;
        common::wait_for_stable_memory(state).await;
        let (data, files) = (common::data_dir(home, state)?, home.repos().join("files"));
        let bytes = Files::link_current(&[data], &files)?.bytes;
        report::size("the table's files", bytes);
        Ok(Stage { args, home, state, session, files, bytes, peaks: Peaks::default() })
    }

    pub(super) fn limit(&self) -> Duration {
        Duration::from_secs(self.args.limit)
    }

    pub(super) async fn create_repository(&mut self, folder: &str, name: &str, encrypted: bool) -> Result<()> {
        let location = quoted(&format!("{}/{folder}/{name}", self.args.storage.location.trim_end_matches('/')));
        let mut properties = self.args.storage.properties.clone();
        properties.extend(encrypted.then(|| ("encryption.passphrase".to_owned(), PASSPHRASE.to_owned())));
        let (broker, tail) = (&self.state.broker_name, properties_clause(&properties));
        let create = format!("CREATE REPOSITORY {name} WITH BROKER {broker} ON LOCATION {location}{tail}");
        self.session.query(&create).await.map(drop)
    }

    pub(super) async fn drop_repository(&mut self, name: &str) -> Result<()> {
        self.session.query(&format!("DROP REPOSITORY {name}")).await.map(drop)
    }

    /// Takes a full backup, with the repository's name as its label.
    pub(super) async fn backup(&mut self, repository: &str) -> Result<Duration> {
        let statement = format!(
            "BACKUP SNAPSHOT bench.{repository} TO {repository} ON (measured) PROPERTIES (\"type\" = \"full\", \"wait\" = \"true\")"
        );
        let show = client::show_backup("bench", repository);
        Ok(self.job(&statement, &show).await?.0)
    }

    pub(super) async fn restore(&mut self, repository: &str) -> Result<Duration> {
        let statement = format!(
            "RESTORE SNAPSHOT bench.{repository} FROM {repository} ON (measured AS restored) \
             PROPERTIES (\"replication_num\" = \"1\", \"force_download\" = \"true\", \"wait\" = \"true\")"
        );
        Ok(self.job(&statement, "SHOW RESTORE FROM bench").await?.0)
    }

    pub(super) async fn drop_restored(&mut self, repository: &str, compare: bool) -> Result<()> {
        if compare && self.fingerprint("restored").await? != self.fingerprint("measured").await? {
            return Err(Error::corrupt(format!(
                "the rows restored from repository {repository} differ from the table's"
            )));
        }
        self.session.query("DROP TABLE bench.restored FORCE").await.map(drop)
    }

    pub(super) async fn verify(&mut self, repository: &str) -> Result<Duration> {
        reset_peak_memory(self.state)?;
        let statement = format!("VERIFY REPOSITORY {repository} PROPERTIES (\"mode\" = \"full\", \"wait\" = \"true\")");
        let (took, row) = self.job(&statement, "SHOW VERIFY").await?;
        if row.get("Status") != "[OK]" {
            return Err(Error::corrupt(format!("{statement}: {}", row.get("Status"))));
        }
        self.peaks.record(self.state, &format!("VERIFY {repository}"));
        Ok(took)
    }

    async fn fingerprint(&mut self, table: &str) -> Result<Vec<Row>> {
        self.session.query_now(&format!("SELECT count(*) AS n, checksum(k, id, payload) AS c FROM bench.{table}")).await
    }

    async fn job(&mut self, statement: &str, show: &str) -> Result<(Duration, Row)> {
        let limit = self.limit();
        common::time_job(&mut self.session, statement, show, limit).await
    }
}
