//! A scenario's cluster and its two repositories. Runs and times jobs, and records their memory.

use crate::cli::IncrementalArgs;
use crate::common::{self, reset_peak_memory};
use crate::report::Peaks;
use crate::rows::WIDE_PAYLOAD_CHARS;
use coffer_ctl::client;
use coffer_ctl::cluster::state::{Home, Role, State};
use coffer_ctl::sql::{Login, Row, Session, properties_clause};
use coffer_ctl::tour::load::Loader;
use coffer_ddl::properties::quoted;
use coffer_stdx::{Error, Result};
use coffer_store::Store;
use std::time::Duration;

pub(super) const DATABASE: &str = "bench";
pub(super) const TABLE: &str = "measured";
/// The repository of incremental backups.
pub(super) const CHAIN: &str = "bench_chain";
/// The repository of full backups, the baseline for the incremental ones.
pub(super) const BASELINE: &str = "bench_baseline";
/// The name under which the table is restored.
const COPY: &str = "restored";
/// The settings that [`Stage::turn_off_history`] changes.
pub(super) const NO_HISTORY: &str = "history_retention = 0, replaced_keep_s = 1";

pub(super) struct Stage<'a> {
    pub(super) args: &'a IncrementalArgs,
    pub(super) home: &'a Home,
    pub(super) state: &'a State,
    /// Direct access to the storage location, bypassing the broker.
    pub(super) store: &'a dyn Store,
    /// This scenario's folder in the location; it has one subfolder per repository.
    pub(super) folder: &'a str,
    pub(super) session: Session,
    pub(super) loader: Loader,
    /// Number of loads so far; used for labels and seeds.
    pub(super) loads: u64,
    /// Payload length of the rows that are loaded.
    pub(super) payload_chars: usize,
    pub(super) peaks: Peaks,
}

impl<'a> Stage<'a> {
    /// Create the database and the repositories.
    pub(super) async fn prepare(
        args: &'a IncrementalArgs,
        home: &'a Home,
        state: &'a State,
        store: &'a dyn Store,
        folder: &'a str,
        properties: &[(String, String)],
    ) -> Result<Stage<'a>> {
        let login = Login::root(state.mysql()?);
        let loader =
            Loader::new(&common::first(state, Role::Frontend)?.addresses.http, &login.user, &login.password, DATABASE)?;
        let mut session = Session::new(login);
        session.query(&format!("CREATE DATABASE {DATABASE}")).await?;
        for name in [CHAIN, BASELINE] {
            let location = quoted(&format!("{}/{folder}/{name}", args.storage.location.trim_end_matches('/')));
            let (broker, tail) = (&state.broker_name, properties_clause(properties));
            let create = format!("CREATE REPOSITORY {name} WITH BROKER {broker} ON LOCATION {location}{tail}");
            session.query(&create).await?;
        }
        Ok(Stage {
            args,
            home,
            state,
            store,
            folder,
            session,
            loader,
            loads: 0,
            payload_chars: WIDE_PAYLOAD_CHARS,
            peaks: Peaks::default(),
        })
    }

    /// Makes backends delete compaction's input files after 1 s.
    pub(super) async fn turn_off_history(&mut self) -> Result<()> {
        self.session.query("ADMIN SET BACKEND CONFIG (\"replaced_keep_s\" = \"1\")").await?;
        let alter = format!("ALTER DATABASE {DATABASE} SET PROPERTIES (\"history_retention\" = \"0\")");
        self.session.query(&alter).await.map(drop)
    }

    pub(super) fn limit(&self) -> Duration {
        Duration::from_secs(self.args.limit)
    }

    /// Back up to [`CHAIN`]. The first backup has no base and uploads everything.
    pub(super) async fn incremental(&mut self, label: &str) -> Result<Duration> {
        self.backup(CHAIN, label, "incremental").await
    }

    pub(super) async fn full(&mut self, label: &str) -> Result<Duration> {
        self.backup(BASELINE, label, "full").await
    }

    async fn backup(&mut self, repository: &str, label: &str, kind: &str) -> Result<Duration> {
        let statement = format!(
            "BACKUP SNAPSHOT {DATABASE}.{label} TO {repository} ON ({TABLE}) PROPERTIES (\"type\" = \"{kind}\", \"wait\" = \"true\")"
        );
        let show = client::show_backup(DATABASE, label);
        self.job(&statement, &show, &format!("BACKUP {label}")).await
    }

    /// Times a restore of the table under another name, checks the copy against `expected` if given, and drops it.
    pub(super) async fn restore(&mut self, repository: &str, label: &str, expected: Option<&Row>) -> Result<Duration> {
        let replicas = self.state.of_role(Role::Backend).count();
        let statement = format!(
            "RESTORE SNAPSHOT {DATABASE}.`{label}` FROM {repository} ON ({TABLE} AS {COPY}) \
             PROPERTIES (\"replication_num\" = \"{replicas}\", \"force_download\" = \"true\", \"wait\" = \"true\")"
        );
        common::settle().await?;
        let took = self.job(&statement, &format!("SHOW RESTORE FROM {DATABASE}"), "RESTORE").await?;
        if let Some(expected) = expected {
            let found = self.fingerprint(COPY).await?;
            if found != *expected {
                return Err(Error::corrupt(format!("snapshot {label} restored {found:?} instead of {expected:?}")));
            }
        }
        self.session.query(&format!("DROP TABLE {DATABASE}.{COPY} FORCE")).await?;
        Ok(took)
    }

    /// The row count and a checksum over whole rows.
    pub(super) async fn fingerprint(&mut self, table: &str) -> Result<Row> {
        self.last_row(&format!("SELECT count(*) AS n, checksum(k, id, payload) AS c FROM {DATABASE}.{table}")).await
    }

    pub(super) async fn last_row(&mut self, statement: &str) -> Result<Row> {
        let row = self.session.query_now(statement).await?.pop();
        row.ok_or_else(|| Error::not_found(format!("{statement} returned no row")))
    }

    pub(super) async fn job(&mut self, statement: &str, show: &str, name: &str) -> Result<Duration> {
        reset_peak_memory(self.state)?;
        let limit = self.limit();
        let (took, _) = common::time_job(&mut self.session, statement, show, limit).await?;
        self.peaks.record(self.state, name);
        Ok(took)
    }
}
