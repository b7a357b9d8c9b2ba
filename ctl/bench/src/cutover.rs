//! Measures the write pause of `migrate --cutover` under a steady writer, for a small and a large database.
//!
//! The writer loads into the partition that holds all the data; the pause is the time during which its loads were
//! rejected. A missed performance target is only printed; a failed cutover or a wrong row count fails the command.

mod writer;

use crate::cli::{CutoverArgs, Size};
use crate::common::{self, Target, mebibytes};
use crate::report::Peaks;
use crate::{report, rows};
use coffer_ctl::client::progress;
use coffer_ctl::cluster::process::find_program;
use coffer_ctl::cluster::state::{Role, State};
use coffer_ctl::sql::{Login, Session, properties_clause};
use coffer_ctl::tour::load::Loader;
use coffer_ctl::{UpArgs, cluster, interrupt};
use coffer_ddl::properties::quoted;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::Store;
use serde_json::Value;
use std::process::Stdio;
use std::time::Duration;
use writer::{TABLE, Writer};

/// Number of ports reserved for each cluster.
const PORTS: u16 = 20;

#[derive(Default)]
struct Times {
    first_pass: Vec<Duration>,
    pause: Vec<Duration>,
}

pub(crate) async fn run(args: &CutoverArgs) -> Result<()> {
    let up = |name: &str, port_base| UpArgs {
        dir: args.dir.join(name),
        frontends: 1,
        backends: args.backends,
        brokers: 1,
        port_base: Some(port_base),
        repos: common::local_roots(&args.storage.location),
        timeout: common::UP_TIMEOUT_S,
    };
    let store = common::open_store(&args.storage.location, &args.storage.properties)?;
    let folder = format!("bench-cutover-{}-{}", coffer_ctl::client::seconds_now(), std::process::id());
    // Keep compaction on; otherwise the writer's many loads would hit the limit of rowsets per tablet.
    let (source_home, source) = cluster::create(&up("source", args.port_base), false).await?;
    let measured = async {
        let (target_home, target) = cluster::create(&up("target", args.port_base + PORTS), false).await?;
        let stage = Stage { args, source: &source, target: &target, store: &*store, folder: &folder };
        let measured = interrupt::run_until_signal(stage.measure()).await;
        measured.and(cluster::destroy(&target_home, &target).await)
    }
    .await;
    let destroyed = cluster::destroy(&source_home, &source).await;
    // Remove the directory only if it is empty.
    let _ = std::fs::remove_dir(&args.dir);
    measured.and(destroyed).and(store.delete(&folder, true).await)
}

struct Stage<'a> {
    args: &'a CutoverArgs,
    source: &'a State,
    target: &'a State,
    store: &'a dyn Store,
    folder: &'a str,
}

impl Stage<'_> {
    async fn measure(&self) -> Result<()> {
        let mut peaks = Peaks::default();
        let small = self.measure_size("small", self.args.small, &mut peaks).await?;
        let large = self.measure_size("large", self.args.large, &mut peaks).await?;
        progress::chapter("result");
        for (size, times) in [(self.args.small, &small), (self.args.large, &large)] {
            report::times(&format!("first pass, {}", mebibytes(size.0)), &times.first_pass);
            report::times(&format!("write pause, {}", mebibytes(size.0)), &times.pause);
        }
        report::target(
            "pause / first pass, large",
            report::time_ratio(&large.pause, &large.first_pass),
            Target::AtMost(0.1),
        );
        report::target("pause, large / small", report::time_ratio(&large.pause, &small.pause), Target::AtMost(2.0));
        peaks.print();
        Ok(())
    }

    async fn measure_size(&self, database: &str, size: Size, peaks: &mut Peaks) -> Result<Times> {
        progress::chapter(&format!("{database} database, {}", mebibytes(size.0)));
        let (mut source, mut target) = (session(self.source)?, session(self.target)?);
        source.query(&format!("CREATE DATABASE {database}")).await?;
        let replicas = self.args.backends.into();
        source
            .query(&rows::create_with(&format!("{database}.{TABLE}"), 1, self.args.buckets, "DUPLICATE", replicas))
            .await?;
        let mut writer = Writer::new([loader(self.source, database)?, loader(self.target, database)?]);
        writer.fill(size.0 / rows::WIDE_ROW_BYTES).await?;
        let mut times = Times::default();
        for round in 1..=self.args.rounds {
            let repository = format!("{database}_{round}");
            self.attach(&repository).await?;
            common::settle().await?;
            let before = count(&mut source, database).await?;
            common::wait_for_stable_memory(self.source).await;
            [self.source, self.target].into_iter().try_for_each(common::reset_peak_memory)?;
            let (report, written) = writer.write_during(self.cut_over(database, &repository)).await?;
            peaks.record(self.source, "source");
            peaks.record(self.target, "target");
            let (found, expected) = (count(&mut target, database).await?, before + written.rows);
            if found != expected {
                return Err(Error::corrupt(format!("the target has {found} rows, but {expected} were acknowledged")));
            }
            let seconds =
                |value: &Value| value.as_f64().ok_or_else(|| Error::bug(format!("a report without times: {report}")));
            let (first_pass, read_only) =
                (seconds(&report["passes"][0]["seconds"])?, seconds(&report["pause_seconds"])?);
            let pause = written.pause.as_secs_f64();
            let figures =
                format!("first pass {first_pass:.3} s, writer paused {pause:.3} s, both closed {read_only:.3} s");
            report::figure(&format!("round {round}"), &figures);
            times.first_pass.push(Duration::from_secs_f64(first_pass));
            times.pause.push(written.pause);
            target.query(&format!("DROP DATABASE {database} FORCE")).await?;
            source.query(&format!("ALTER DATABASE {database} SET PROPERTIES (\"read_only\" = \"false\")")).await?;
            for side in [&mut source, &mut target] {
                side.query(&format!("DROP REPOSITORY {repository}")).await?;
                side.query("ADMIN CLEAN TRASH").await?;
            }
            self.store.delete(self.folder, true).await?;
        }
        source.query(&format!("DROP DATABASE {database} FORCE")).await?;
        Ok(times)
    }

    async fn attach(&self, repository: &str) -> Result<()> {
        let location =
            quoted(&format!("{}/{}/{repository}", self.args.storage.location.trim_end_matches('/'), self.folder));
        for state in [self.source, self.target] {
            let (broker, tail) = (&state.broker_name, properties_clause(&self.args.storage.properties));
            let create = format!("CREATE REPOSITORY {repository} WITH BROKER {broker} ON LOCATION {location}{tail}");
            session(state)?.query(&create).await?;
        }
        Ok(())
    }

    /// Runs `cofferctl migrate --cutover` as a child process and returns its report.
    async fn cut_over(&self, database: &str, repository: &str) -> Result<Value> {
        let dir = tempfile::tempdir()?;
        let url = |state: &State| state.mysql().map(|address| format!("mysql://root:@{address}"));
        let mut command = tokio::process::Command::new(find_program("cofferctl")?);
        command.args([
            "migrate",
            "--cutover",
            "--output",
            "json",
            "--from",
            &url(self.source)?,
            "--to",
            &url(self.target)?,
        ]);
        command.args(["--repository", repository, "--database", database, "--dir"]).arg(dir.path());
        let output =
            command.stdin(Stdio::null()).kill_on_drop(true).output().await.context(|| "run cofferctl migrate")?;
        let report = serde_json::from_slice(&output.stdout).ok().filter(|_| output.status.success());
        report.ok_or_else(|| {
            Error::unavailable(format!("the cutover failed: {}", String::from_utf8_lossy(&output.stderr)))
        })
    }
}

fn session(state: &State) -> Result<Session> {
    Ok(Session::new(Login::root(state.mysql()?)))
}

fn loader(state: &State, database: &str) -> Result<Loader> {
    Loader::new(&common::first(state, Role::Frontend)?.addresses.http, "root", "", database)
}

async fn count(session: &mut Session, database: &str) -> Result<u64> {
    let row = session.query(&format!("SELECT count(*) AS n FROM {database}.{TABLE}")).await?.pop();
    row.ok_or_else(|| Error::bug("a count without a row"))?.number("n")
}
