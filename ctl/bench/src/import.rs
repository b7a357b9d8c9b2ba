//! Compares `cofferctl import` with `mariadb-dump | mariadb`, copying the same rows from one MariaDB server into the
//! same Coffer table. Then `cofferctl export` copies the imported table to another database of that cluster.
//!
//! The import's time includes planning, creating the table and comparing both sides. The dump's time covers only the
//! rows. A missed performance target is only printed; a copy with wrong rows fails the command.

use crate::cli::ImportBenchArgs;
use crate::common::{self, Target, mebibytes};
use crate::report;
use coffer_ctl::client::progress;
use coffer_ctl::cluster::process::find_program;
use coffer_ctl::sql::{Login, Row, Session};
use coffer_ctl::{UpArgs, cluster, interrupt};
use coffer_stdx::error::Context;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

/// MariaDB's port, as an offset from `--port-base`.
const MARIADB_PORT: u16 = 19;
const MARIADB_START: Policy = Policy { attempts: 120, first_ms: 100, max_ms: 1_000 };
const ROWS_PER_INSERT: u64 = 500_000;
const MAX_MEMORY_MIB: f64 = 256.0;

const CREATE: &str = "CREATE TABLE bench.orders (id BIGINT NOT NULL PRIMARY KEY, customer INT NOT NULL, \
                      placed DATETIME NOT NULL, status VARCHAR(10) NOT NULL, amount DECIMAL(12, 2) NOT NULL, \
                      weight DOUBLE, reference CHAR(32) NOT NULL, note VARCHAR(100)) ENGINE=InnoDB CHARSET=utf8mb4";
const VALUES: &str = "seq, crc32(seq) % 1000000, '2020-01-01' + INTERVAL seq * 7 SECOND, \
                      elt(seq % 3 + 1, 'open', 'shipped', 'returned'), crc32(seq) % 10000000 / 100, seq % 9973 / 8e0, \
                      md5(seq), if(seq % 5 = 0, NULL, concat('order ', seq, ' for ', left(sha1(seq), seq % 40)))";
const FINGERPRINT: &str =
    "count(*) AS n, checksum(id), checksum(placed), checksum(amount), checksum(weight), checksum(note)";

pub(crate) async fn run(args: &ImportBenchArgs) -> Result<()> {
    let up = UpArgs {
        dir: args.dir.join("coffer"),
        frontends: 1,
        backends: 1,
        brokers: 1,
        port_base: Some(args.port_base),
        repos: Vec::new(),
        timeout: common::UP_TIMEOUT_S,
    };
    let server = program("mariadbd")?;
    let (home, state) = cluster::create(&up, false).await?;
    let measured = async {
        let scratch =
            tempfile::tempdir_in(&args.dir).context(|| format!("create a folder in {}", args.dir.display()))?;
        let source = format!("127.0.0.1:{}", args.port_base + MARIADB_PORT);
        let stage = Stage { args, source: &source, target: state.mysql()?, scratch: scratch.path() };
        let mut mariadb = stage.start_mariadb(&server)?;
        let measured = interrupt::run_until_signal(stage.measure()).await;
        measured.and(mariadb.kill().await.context(|| "stop mariadbd"))
    }
    .await;
    let destroyed = cluster::destroy(&home, &state).await;
    // Remove the directory only if it is empty.
    let _ = std::fs::remove_dir(&args.dir);
    measured.and(destroyed)
}

/// The measurements of one cofferctl command.
#[derive(Default)]
struct Runs {
    times: Vec<Duration>,
    peak_bytes: u64,
}

impl Runs {
    async fn measure(&mut self, command: impl Future<Output = Result<Value>>) -> Result<()> {
        common::settle().await?;
        let begun = Instant::now();
        let report = command.await?;
        self.times.push(begun.elapsed());
        self.peak_bytes = self.peak_bytes.max(report["peak_memory_bytes"].as_u64().unwrap_or(0));
        Ok(())
    }

    fn report_memory(&self, verb: &str) -> Result<()> {
        if self.peak_bytes == 0 {
            return Err(Error::unavailable(format!("the {verb} did not report its memory; /proc is needed")));
        }
        let what = format!("peak memory of the {verb} in MiB ({})", mebibytes(self.peak_bytes));
        report::target(&what, report::ratio(self.peak_bytes, 1 << 20), Target::AtMost(MAX_MEMORY_MIB));
        Ok(())
    }
}

struct Stage<'a> {
    args: &'a ImportBenchArgs,
    source: &'a str,
    target: &'a str,
    scratch: &'a Path,
}

impl Stage<'_> {
    fn start_mariadb(&self, program: &Path) -> Result<Child> {
        let scratch = std::path::absolute(self.scratch)?;
        let mut command = Command::new(program);
        command.args(["--no-defaults", "--skip-grant-tables", "--bind-address=127.0.0.1", "--socket=socket"]);
        command.args(["--user=root", "--innodb-buffer-pool-size=2G", "--innodb-flush-log-at-trx-commit=0"]);
        command.arg(format!("--port={}", self.args.port_base + MARIADB_PORT));
        command
            .args(["datadir", "secure-file-priv", "tmpdir"].map(|option| format!("--{option}={}", scratch.display())));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(std::fs::File::create(scratch.join("log"))?);
        command.kill_on_drop(true).spawn().context(|| "start mariadbd")
    }

    async fn measure(&self) -> Result<()> {
        let started = MARIADB_START.run(|| async { session(self.source).query("SELECT @@datadir AS dir").await }).await;
        let log = || {
            format!("mariadbd did not start: {}", std::fs::read_to_string(self.scratch.join("log")).unwrap_or_default())
        };
        let dir = started.context(log)?.pop().map(|row| PathBuf::from(row.get("dir")));
        if dir.and_then(|dir| dir.canonicalize().ok()) != Some(self.scratch.canonicalize()?) {
            return Err(Error::invalid(format!("another server listens at {}; change --port-base", self.source)));
        }
        for rows in &self.args.rows {
            progress::chapter(&format!("{rows} rows"));
            self.generate(*rows).await?;
            self.measure_size(*rows).await?;
            session(self.source).query("DROP DATABASE bench").await?;
        }
        Ok(())
    }

    async fn generate(&self, rows: u64) -> Result<()> {
        let mut source = session(self.source);
        source.query("CREATE DATABASE bench").await?;
        source.query(CREATE).await?;
        for first in (1..=rows).step_by(ROWS_PER_INSERT as usize) {
            let last = rows.min(first + ROWS_PER_INSERT - 1);
            source.query(&format!("INSERT INTO bench.orders SELECT {VALUES} FROM bench.seq_{first}_to_{last}")).await?;
        }
        source.query("ANALYZE TABLE bench.orders").await.map(drop)
    }

    async fn measure_size(&self, rows: u64) -> Result<()> {
        let mut imports = Runs::default();
        let mut exports = Runs::default();
        let mut dumps = Vec::new();
        for round in 0..self.args.rounds {
            let mut copies = Vec::new();
            for is_peer in [round % 2 == 1, round % 2 == 0] {
                if !is_peer {
                    imports.measure(self.cofferctl("import", self.source, &[])).await?;
                    exports.measure(self.cofferctl("export", self.target, &["--to-database", "exported"])).await?;
                    copies.push(self.fingerprint_and_drop("exported").await?);
                } else if self.args.no_peer {
                    continue;
                } else {
                    dumps.push(self.dump().await?);
                }
                copies.push(self.fingerprint_and_drop("bench").await?);
            }
            if copies.iter().any(|copy| *copy != copies[0] || copy.number("n").ok() != Some(rows)) {
                return Err(Error::corrupt(format!("the copies of {rows} rows differ: {copies:?}")));
            }
        }
        report::times("cofferctl import, with its comparison", &imports.times);
        if !dumps.is_empty() {
            report::times("mariadb-dump | mariadb", &dumps);
            report::target("times as fast", report::time_ratio(&dumps, &imports.times), Target::AtLeast(3.0));
        }
        imports.report_memory("import")?;
        report::times("cofferctl export, with its comparison", &exports.times);
        report::target(
            "export rate over import rate",
            report::time_ratio(&imports.times, &exports.times),
            Target::AtLeast(1.0),
        );
        exports.report_memory("export")
    }

    async fn cofferctl(&self, verb: &str, source: &str, more: &[&str]) -> Result<Value> {
        let dir = tempfile::tempdir_in(self.scratch)?;
        let [from, to] = [source, self.target].map(|address| format!("mysql://root:@{address}"));
        let mut command = Command::new(find_program("cofferctl")?);
        command.args([verb, "--output", "json", "--database", "bench", "--from", &from, "--to", &to]);
        command.args(more).arg("--dir").arg(dir.path()).stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await.context(|| format!("run cofferctl {verb}"))?;
        let report = serde_json::from_slice(&output.stdout).ok().filter(|_| output.status.success());
        report.ok_or_else(|| {
            Error::unavailable(format!("the {verb} failed: {}", String::from_utf8_lossy(&output.stderr)))
        })
    }

    /// Times `mariadb-dump | mariadb`. Creates the table from the import's plan, because Coffer rejects MariaDB's DDL.
    async fn dump(&self) -> Result<Duration> {
        let plan = self.cofferctl("import", self.source, &["--dry-run"]).await?;
        let create = plan["tables"]["orders"]["definition"].as_str();
        let mut target = session(self.target);
        target.query("CREATE DATABASE bench").await?;
        target.query(create.ok_or_else(|| Error::bug(format!("a plan without a definition: {plan}")))?).await?;
        let (mut dump, mut client) = (client("mariadb-dump", self.source)?, client("mariadb", self.target)?);
        dump.args(["--no-create-info", "--single-transaction", "--skip-triggers", "--compact", "bench", "orders"]);
        common::settle().await?;
        let begun = Instant::now();
        let mut dump = dump.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context(|| "run mariadb-dump")?;
        let pipe: Stdio = dump.stdout.take().ok_or_else(|| Error::bug("mariadb-dump has no pipe"))?.try_into()?;
        let loaded = client.arg("bench").stdin(pipe).status().await.context(|| "run mariadb")?;
        // Close our copy of the pipe's read end; otherwise `mariadb-dump` would block forever if `mariadb` failed.
        drop(client);
        let dumped = dump.wait().await.context(|| "run mariadb-dump")?;
        if !(dumped.success() && loaded.success()) {
            return Err(Error::unavailable(format!("mariadb-dump ended with {dumped}, and mariadb with {loaded}")));
        }
        Ok(begun.elapsed())
    }

    async fn fingerprint_and_drop(&self, database: &str) -> Result<Row> {
        let mut target = session(self.target);
        let row = target.query(&format!("SELECT {FINGERPRINT} FROM {database}.orders")).await?.pop();
        target.query(&format!("DROP DATABASE {database} FORCE")).await?;
        target.query("ADMIN CLEAN TRASH").await?;
        row.ok_or_else(|| Error::bug("a count without a row"))
    }
}

fn session(address: &str) -> Session {
    Session::new(Login::root(address))
}

fn client(name: &str, address: &str) -> Result<Command> {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let mut command = Command::new(program(name)?);
    command.args(["--no-defaults", "--default-character-set=utf8mb4", "--user=root", "--host", host, "--port", port]);
    command.kill_on_drop(true);
    Ok(command)
}

/// Find a program on PATH or in /usr/sbin, where Debian installs the MariaDB server.
fn program(name: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut files = std::env::split_paths(&path).chain(["/usr/sbin".into()]).map(|dir| dir.join(name));
    let missing = || Error::not_found(format!("{name} is not on PATH; install MariaDB's server and client"));
    files.find(|file| file.is_file()).ok_or_else(missing)
}
