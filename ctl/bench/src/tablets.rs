//! Two benchmarks. A backend with many tablets: restart time and idle memory. A tablet with many small loads: how far
//! compaction falls behind, and the effect on scan time.

use crate::cli::TabletsArgs;
use crate::common::median;
use crate::load::run_all;
use crate::report;
use coffer_ctl::client::progress;
use coffer_ctl::cluster::state::{Home, Node, Role, State};
use coffer_ctl::sql::{Login, Session};
use coffer_ctl::{UpArgs, cluster, interrupt, screen};
use coffer_stdx::{Error, Result};
use rustix::process::Signal;
use std::time::{Duration, Instant};

const UP_TIMEOUT_S: u64 = 120;
/// Partitions and buckets of each table.
const TABLE: (u64, u64) = (10, 100);
const FILL_CLIENTS: usize = 4;
/// Timeout for a restart, and for compaction after the last load.
const TIMEOUT: Duration = Duration::from_secs(600);
const RETRY: Duration = Duration::from_millis(20);
/// Idle time before memory is measured.
const IDLE: Duration = Duration::from_secs(20);
/// Rows per small load.
const ROWS: u64 = 100;
const LOADS_PER_SAMPLE: u64 = 20;
/// Number of scans per table.
const SCANS: usize = 15;

pub(crate) async fn run(args: &TabletsArgs) -> Result<()> {
    let up = UpArgs {
        dir: args.dir.clone(),
        frontends: 1,
        backends: 1,
        brokers: 0,
        port_base: args.port_base,
        repos: Vec::new(),
        timeout: UP_TIMEOUT_S,
    };
    let (home, mut state) = cluster::create(&up, false).await?;
    let measured = interrupt::run_until_signal(measure(args, &home, &mut state)).await;
    let state = home.load()?;
    cluster::destroy(&home, &state).await?;
    measured
}

async fn measure(args: &TabletsArgs, home: &Home, state: &mut State) -> Result<()> {
    let mut session = Session::new(Login::root(state.mysql()?));
    session.query("CREATE DATABASE bench").await?;
    if args.loads > 0 {
        small_loads(&mut session, args.loads).await?;
    }
    let tables = args.tablets.div_ceil(TABLE.0 * TABLE.1);
    if tables == 0 {
        return Ok(());
    }
    progress::chapter(&format!("{tables} tables of {} tablets on one backend", TABLE.0 * TABLE.1));
    let begun = Instant::now();
    run_all(state.mysql()?, FILL_CLIENTS, (0..tables).map(create_table).collect()).await?;
    let rows: Vec<String> = (0..TABLE.0).map(|partition| format!("({partition}, 1, NULL, 2.5)")).collect();
    let rows = rows.join(", ");
    run_all(
        state.mysql()?,
        FILL_CLIENTS,
        (0..tables).map(|table| format!("INSERT INTO bench.t{table} VALUES {rows}")).collect(),
    )
    .await?;
    screen::line(&format!("created and loaded: {:.1} s", begun.elapsed().as_secs_f64()));
    for (signal, how) in [(Signal::TERM, "stop and start"), (Signal::KILL, "kill -9 and start")] {
        restart(home, state, signal, how, &mut session, tables).await?;
    }
    tokio::time::sleep(IDLE).await;
    report::memory(backend(state)?, "idle");
    Ok(())
}

fn backend(state: &State) -> Result<&Node> {
    state.of_role(Role::Backend).next().ok_or_else(|| Error::bug("a cluster without a backend"))
}

fn create_table(table: u64) -> String {
    let partitions: Vec<String> =
        (0..TABLE.0).map(|p| format!("PARTITION p{p} VALUES LESS THAN (\"{}\")", p + 1)).collect();
    format!(
        "CREATE TABLE bench.t{table} (day INT, id BIGINT, name VARCHAR(64), amount DECIMAL(18, 2)) DUPLICATE KEY(day, id) \
         PARTITION BY RANGE(day) ({}) DISTRIBUTED BY HASH(id) BUCKETS {} PROPERTIES (\"replication_num\" = \"1\")",
        partitions.join(", "),
        TABLE.1
    )
}

/// Stop and restart the backend, then wait until the first and the last table can be queried.
async fn restart(
    home: &Home,
    state: &mut State,
    signal: Signal,
    how: &str,
    session: &mut Session,
    tables: u64,
) -> Result<()> {
    progress::chapter(how);
    cluster::end(backend(state)?, signal, TIMEOUT).await?;
    let begun = Instant::now();
    cluster::start_missing(home, state).await?;
    for table in [0, tables - 1] {
        let count = format!("SELECT count(*) AS found FROM bench.t{table} WHERE id = 1");
        loop {
            let failure = match session.query(&count).await {
                Ok(rows) if rows.first().is_some_and(|row| row.get("found") == TABLE.0.to_string()) => break,
                Ok(rows) => format!("{rows:?}"),
                Err(error) => error.to_string(),
            };
            if begun.elapsed() > TIMEOUT || !backend(state)?.is_running() {
                return Err(Error::timeout(format!("the backend does not come back: {failure}")));
            }
            tokio::time::sleep(RETRY).await;
        }
    }
    screen::line(&format!("{how}: all tablets answer after {:.2} s", begun.elapsed().as_secs_f64()));
    report::memory(backend(state)?, "restarted");
    Ok(())
}

async fn small_loads(session: &mut Session, loads: u64) -> Result<()> {
    progress::chapter(&format!("{loads} loads of {ROWS} rows into one tablet"));
    for table in ["small", "fresh"] {
        let create = format!(
            "CREATE TABLE bench.{table} (k BIGINT, v BIGINT, s VARCHAR(40)) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1 \
             PROPERTIES (\"replication_num\" = \"1\")"
        );
        session.query(&create).await?;
    }
    let (begun, mut most) = (Instant::now(), 0);
    for load in 0..loads {
        let first = load * ROWS;
        let rows: Vec<String> = (first..first + ROWS).map(|k| format!("({k}, {}, 'text of {k}')", k % 1_000)).collect();
        session.query(&format!("INSERT INTO bench.small VALUES {}", rows.join(", "))).await?;
        if load % LOADS_PER_SAMPLE == 0 || load + 1 == loads {
            most = rowsets(session).await?.max(most);
        }
    }
    screen::line(&format!(
        "small loads: {:.0} loads/s; at most {most} rowsets",
        loads as f64 / begun.elapsed().as_secs_f64()
    ));
    let at_once = scan(session, "small").await?;
    let settled = Instant::now();
    let (mut now, mut same_since) = (rowsets(session).await?, Instant::now());
    while same_since.elapsed() < IDLE {
        if settled.elapsed() > TIMEOUT {
            return Err(Error::timeout(format!(
                "cannot time the scans: compaction still runs after {} s",
                TIMEOUT.as_secs()
            )));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let found = rowsets(session).await?;
        if found != now {
            (now, same_since) = (found, Instant::now());
        }
    }
    session.query("INSERT INTO bench.fresh SELECT * FROM bench.small").await?;
    // Alternate the scans, so that background load affects both tables equally.
    let (mut small, mut fresh) = (Vec::new(), Vec::new());
    for _ in 0..SCANS {
        small.push(scan(session, "small").await?);
        fresh.push(scan(session, "fresh").await?);
    }
    let (small, fresh) = (median(&small), median(&fresh));
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    screen::line(&format!(
        "scan: {:.1} ms right after the last load; {:.1} ms with the {now} rowsets that stay, {:.1} ms of a table loaded at once: \
         {:.2} times as long",
        ms(at_once),
        ms(small),
        ms(fresh),
        small.as_secs_f64() / fresh.as_secs_f64().max(1e-9)
    ));
    Ok(())
}

/// The rowset count of the single tablet, as last reported by its backend.
async fn rowsets(session: &mut Session) -> Result<u64> {
    let rows = session.query("SHOW TABLETS FROM bench.small").await?;
    Ok(rows.iter().filter_map(|row| row.get("VersionCount").parse().ok()).max().unwrap_or(0))
}

async fn scan(session: &mut Session, table: &str) -> Result<Duration> {
    let begun = Instant::now();
    session.query(&format!("SELECT sum(k), sum(v), max(s) FROM bench.{table}")).await?;
    Ok(begun.elapsed())
}
