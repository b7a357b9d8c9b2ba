//! Benchmarks Broker Load against stream loads of the same Parquet files.
//!
//! The files come from a one-tablet source table with TPC-H lineitem, and are in a local directory and the page cache.
//! Each method loads them into a new table, whose checksums must match the source table's. A missed performance target
//! is only printed; wrong rows fail the command.

use crate::cli::BrokerLoadArgs;
use crate::common::{self, Target, median};
use crate::files::Files;
use crate::report::{self, Peaks};
use coffer_ctl::cluster::state::{Home, Role, State};
use coffer_ctl::sql::{Login, Row, Session};
use coffer_ctl::tour::load::{Loader, Part};
use coffer_ctl::tour::tables::Table;
use coffer_ctl::{UpArgs, cluster, interrupt};
use coffer_ddl::properties::quoted;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use futures::{StreamExt, TryStreamExt};
use indicatif::ProgressBar;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const TABLE: Table = Table::LineItem;
/// Number of loads that fill the source table, so that even a small scale factor yields several files.
const PARTS: u32 = 8;
/// Concurrent stream loads per backend; matches the number of readers in a Broker Load.
const CLIENTS_PER_BACKEND: usize = 2;
const JOB_LIMIT: Duration = Duration::from_secs(14_400);

#[derive(Clone, Copy)]
enum Contender {
    Broker,
    Stream { clients: usize },
}

pub(crate) async fn run(args: &BrokerLoadArgs) -> Result<()> {
    if !(0.001..=1_000.0).contains(&args.scale) {
        return Err(Error::invalid("--scale must be from 0.001 to 1000"));
    }
    let up = UpArgs {
        dir: args.dir.clone(),
        frontends: 1,
        backends: args.backends,
        brokers: 1,
        port_base: args.port_base,
        repos: Vec::new(),
        timeout: common::UP_TIMEOUT_S,
    };
    let (home, state) = cluster::create(&up, false).await?;
    let measured = interrupt::run_until_signal(measure(args, &home, &state)).await;
    measured.and(cluster::destroy(&home, &state).await)
}

async fn measure(args: &BrokerLoadArgs, home: &Home, state: &State) -> Result<()> {
    let mut stage = Stage {
        session: Session::new(Login::root(state.mysql()?)),
        http: common::first(state, Role::Frontend)?.addresses.http.clone(),
        directory: home.repos().join("files"),
        files: Vec::new(),
        buckets: args.buckets,
    };
    let bytes = stage.make_files(args.scale, home, state).await?;
    stage.fill("original", args.scale, 1..=PARTS).await?;
    let expected = stage.session.query(&TABLE.fingerprint("original")).await?;
    stage.session.query("DROP DATABASE original FORCE").await?;
    let clients = CLIENTS_PER_BACKEND * usize::from(args.backends);
    let contenders = [Contender::Broker, Contender::Stream { clients: 1 }, Contender::Stream { clients }];
    let mut times: [Vec<Duration>; 3] = Default::default();
    let mut peaks = Peaks::default();
    for round in 0..args.rounds as usize {
        for at in (0..contenders.len()).map(|turn| (turn + round) % contenders.len()) {
            common::reset_peak_memory(state)?;
            times[at].push(stage.timed(contenders[at], &expected).await?);
            peaks.record(state, "a load and its check");
        }
    }
    let [broker, serial, parallel] = &times;
    report::size(&format!("{} Parquet files", stage.files.len()), bytes);
    report::times("Broker Load", broker);
    report::times("stream loads, one at a time", serial);
    report::times(&format!("stream loads, {clients} at a time"), parallel);
    let faster = if median(serial) < median(parallel) { serial } else { parallel };
    report::target(
        "speed of Broker Load / faster stream loads",
        report::time_ratio(faster, broker),
        Target::AtLeast(1.0),
    );
    peaks.print();
    Ok(())
}

struct Stage {
    session: Session,
    http: String,
    directory: PathBuf,
    files: Vec<PathBuf>,
    buckets: u32,
}

impl Stage {
    async fn fill(&mut self, database: &str, scale: f64, parts: RangeInclusive<u32>) -> Result<()> {
        self.session.query(&format!("CREATE DATABASE {database}")).await?;
        self.session.query(&TABLE.create_unpartitioned(database, 1, 1)).await?;
        let loader = Loader::new(&self.http, "root", "", database)?;
        for part in parts {
            let label = format!("part_{part}");
            loader
                .load(Part { table: TABLE, scale, part, parts: PARTS, label: &label }, &ProgressBar::hidden())
                .await?;
        }
        Ok(())
    }

    /// Loads the rows and copies their Parquet files. Returns their size.
    async fn make_files(&mut self, scale: f64, home: &Home, state: &State) -> Result<u64> {
        // Each load has its own table, because a compaction would leave the same rows in two files.
        for part in 1..=PARTS {
            self.fill(&format!("part_{part}"), scale, part..=part).await?;
        }
        let data: Vec<PathBuf> = state.of_role(Role::Backend).map(|node| home.data(&node.name).join("data")).collect();
        fsx::create_dir(&self.directory)?;
        let mut bytes = 0;
        for path in Files::find(&data)?.paths.iter().filter(|path| path.extension().is_some_and(|end| end == "parquet"))
        {
            let copy = self.directory.join(format!("{}.parquet", self.files.len()));
            bytes += std::fs::copy(path, &copy).context(|| format!("copy {}", path.display()))?;
            self.files.push(copy);
        }
        Ok(bytes)
    }

    /// Times a load from the first request until all rows are visible.
    async fn timed(&mut self, contender: Contender, expected: &[Row]) -> Result<Duration> {
        self.session.query("CREATE DATABASE bench").await?;
        self.session.query(&TABLE.create_unpartitioned("bench", self.buckets, 1)).await?;
        common::settle().await?;
        let begun = Instant::now();
        match contender {
            Contender::Broker => self.broker_load().await?,
            Contender::Stream { clients } => self.stream_loads(clients).await?,
        }
        let took = begun.elapsed();
        let found = self.session.query(&TABLE.fingerprint("bench")).await?;
        if !found.iter().map(Row::cells).eq(expected.iter().map(Row::cells)) {
            return Err(Error::corrupt("the loaded table has other rows than the files"));
        }
        self.session.query("DROP DATABASE bench FORCE").await?;
        Ok(took)
    }

    async fn broker_load(&mut self) -> Result<()> {
        let (path, table) = (quoted(&format!("file://{}/*.parquet", self.directory.display())), TABLE.name());
        self.session
            .query(&format!("LOAD LABEL bench.files (DATA INFILE ({path}) INTO TABLE {table}) WITH BROKER"))
            .await?;
        let ends = ["FINISHED", "CANCELLED"];
        let job = common::wait_for_job(&mut self.session, "SHOW LOAD FROM bench", &ends, JOB_LIMIT).await?;
        match job.get("State") {
            "FINISHED" => Ok(()),
            _ => Err(Error::cancelled(format!("the Broker Load was cancelled: {}", job.get("ErrorMsg")))),
        }
    }

    async fn stream_loads(&self, clients: usize) -> Result<()> {
        let loader = &Loader::new(&self.http, "root", "", "bench")?;
        let loads = futures::stream::iter(self.files.iter().enumerate()).map(|(number, path)| async move {
            let file = tokio::fs::read(path).await.context(|| format!("read {}", path.display()))?;
            loader.load_parquet(TABLE.name(), &format!("file_{number}"), file).await.map(drop)
        });
        loads.buffer_unordered(clients).try_collect().await
    }
}
