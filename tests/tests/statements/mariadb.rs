//! A real MariaDB server, for comparisons with it and imports from it.

use anyhow::Result;
use coffer_tests::ports::PortBlock;
use coffer_tests::{Sql, eventually};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

/// A MariaDB server in a temporary directory, killed when dropped.
pub(crate) struct MariaDb {
    pub(crate) sql: Sql,
    _process: Child,
    _dir: tempfile::TempDir,
    _ports: PortBlock,
}

impl MariaDb {
    pub(crate) async fn start(program: &str) -> Result<MariaDb> {
        let (dir, mut ports) = (tempfile::tempdir()?, PortBlock::take()?);
        let (address, log) = (ports.address()?, dir.path().join("log"));
        let process = Command::new(program)
            .args(["--no-defaults", "--skip-grant-tables", "--skip-innodb", "--default-storage-engine=MyISAM"])
            .args(["--user=root", "--bind-address=127.0.0.1", "--socket=socket", "--default-time-zone=+00:00"])
            .arg(address.replace("127.0.0.1:", "--port="))
            // A starting server deletes the temporary tables in its tmpdir, including those of other servers.
            .args(
                ["datadir", "secure-file-priv", "tmpdir"].map(|option| format!("--{option}={}", dir.path().display())),
            )
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log)?)
            .kill_on_drop(true)
            .spawn()?;
        eventually("MariaDB answers", Duration::from_secs(60), || async { Sql::new(&address).run("SELECT 1").await })
            .await
            .map_err(|error| error.context(std::fs::read_to_string(&log).unwrap_or_default()))?;
        Ok(MariaDb { sql: Sql::new(&address), _process: process, _dir: dir, _ports: ports })
    }
}
