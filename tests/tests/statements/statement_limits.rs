//! No statement exhausts the frontend: each completes or is rejected with the name of a limit, and leaves no work
//! running.

use anyhow::{Result, ensure};
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::path::PathBuf;
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// A query whose single function call takes hours, in execution rather than planning, and uses little memory.
const ENDLESS: &str = "SELECT levenshtein(repeat('a', 1000000 + k), repeat('b', 1000000)) FROM n WHERE k = 1";

/// A cluster with the numbers 1 to 20,000 in `d.n`.
async fn start(query_memory_mb: usize) -> Result<(Cluster, Sql)> {
    let config = format!("query_memory_mb = {query_memory_mb}");
    let cluster = Cluster::builder().backends(1).brokers(0).config("fe", &config).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let mut sql = session(&cluster);
    sql.run("CREATE TABLE n (k INT) DISTRIBUTED BY HASH(k) BUCKETS 1").await?;
    sql.run(&format!("INSERT INTO n VALUES {}", list(20_000, ",", |k| format!("({k})")))).await?;
    Ok((cluster, sql))
}

fn session(cluster: &Cluster) -> Sql {
    cluster.sql().in_database("d")
}

fn list(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (1..=count).map(item).collect::<Vec<_>>().join(separator)
}

async fn refused(sql: &mut Sql, statement: &str, words: &str) -> Outcome {
    let message = sql.error(statement).await?.message;
    ensure!(message.contains(words), "{statement:.100}: {words:?} is not in: {message}");
    Ok(())
}

/// A query worker, seen through /proc.
struct Worker {
    pid: i32,
    spill_dir: PathBuf,
}

/// The fields of /proc/PID/stat from the third on; empty once the process is gone.
fn stat(pid: i32) -> Vec<String> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(')').next().unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

fn has_exited(state: &str) -> bool {
    matches!(state, "Z" | "X")
}

fn children(cluster: &Cluster) -> Result<Vec<i32>> {
    let parent = cluster.frontend().pid().ok_or_else(|| anyhow::anyhow!("the frontend is down"))?.to_string();
    let pids = std::fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(pids
        .filter(|pid| matches!(&stat(*pid)[..], [state, ppid, ..] if *ppid == parent && !has_exited(state)))
        .collect())
}

impl Worker {
    /// Wait for a worker that has used one second of CPU time.
    async fn busy(cluster: &Cluster) -> Result<Worker> {
        let computed = |pid: &i32| stat(*pid).get(11).and_then(|ticks| ticks.parse::<u64>().ok()) > Some(100);
        let find = || async { children(cluster)?.into_iter().find(computed).ok_or_else(|| anyhow::anyhow!("none")) };
        let pid = eventually("a busy worker", WAIT_TIMEOUT, find).await?;
        let environment = String::from_utf8_lossy(&std::fs::read(format!("/proc/{pid}/environ"))?).into_owned();
        let spill_dir: PathBuf = environment.split('\0').filter_map(|entry| entry.strip_prefix("TMPDIR=")).collect();
        ensure!(spill_dir.is_dir(), "no spill directory");
        Ok(Worker { pid, spill_dir })
    }

    async fn gone(&self) -> Outcome {
        eventually("the end of the worker", WAIT_TIMEOUT, || async {
            ensure!(stat(self.pid).first().is_none_or(|state| has_exited(state)), "it runs");
            ensure!(!self.spill_dir.exists(), "its spill directory is left");
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_limit_covers_every_operator_and_spares_other_queries() -> Outcome {
    let (cluster, mut sql) = start(64).await?;
    let mut other = session(&cluster);
    let id = other.scalar("SELECT connection_id()").await?;
    let bystander = tokio::spawn(async move { other.error(ENDLESS).await });
    Worker::busy(&cluster).await?;
    let before = cluster.frontend().memory_kib("VmHWM")?;
    for hog in [
        "SELECT max(md5(repeat('x', 500000000)))".to_owned(),
        "SELECT max(rpad(concat(k), 1000000, 'x')) FROM n".to_owned(),
        "SELECT max(repeat(concat(k % 10), 1000000)) FROM n".to_owned(),
        "SELECT a.k, b.k, count(*) OVER () FROM n a, n b".to_owned(),
        "INSERT INTO n SELECT sum(a.k - b.k) OVER () FROM n a, n b".to_owned(),
        "SELECT length(group_concat(repeat(concat(a.k, b.k), 50))) FROM n a, n b".to_owned(),
    ] {
        refused(&mut sql, &hog, "query_memory_mb").await?;
    }
    assert!(cluster.frontend().memory_kib("VmHWM")? < before + (48 << 10));
    assert_eq!(sql.scalar("SELECT count(DISTINCT k) FROM n").await?, "20000");
    sql.run(&format!("KILL QUERY {id}")).await?;
    assert_eq!(bystander.await??.code, 1317);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sorts_and_aggregates_larger_than_the_limit_spill() -> Outcome {
    let (_cluster, mut sql) = start(64).await?;
    let rows = "SELECT a.k * 20000 + b.k AS id, repeat(concat(b.k % 10), 200) AS s FROM n a, n b WHERE a.k <= 40";
    let sorted = format!("SELECT s, row_number() OVER (ORDER BY id DESC) AS place FROM ({rows}) r");
    let totals = sql.table(&format!("SELECT max(place), sum(length(s)) FROM ({sorted}) s")).await?;
    assert_eq!(totals, [["800000", "160000000"]]);
    let groups = format!("SELECT concat(id, s), count(*) FROM ({rows}) r GROUP BY 1");
    assert_eq!(sql.scalar(&format!("SELECT count(*) FROM ({groups}) g")).await?, "800000");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_and_expanding_statements_are_refused_and_long_ones_answered() -> Outcome {
    let (_cluster, mut sql) = start(256).await?;
    let deep = (0..45).fold("1".to_owned(), |inner, _| format!("({inner}{})", "+1".repeat(950)));
    let late_row = format!("INSERT INTO n VALUES {}", "(1),".repeat(20_000));
    for start in ["SELECT", "EXPLAIN SELECT", "CREATE VIEW v AS SELECT", "INSERT INTO n SELECT", &late_row] {
        refused(&mut sql, &format!("{start} {deep}"), "expression depth limit").await?;
    }
    let ctes = list(28, ",", |n| format!("c{n} AS (SELECT * FROM c{0} UNION ALL SELECT * FROM c{0})", n - 1));
    refused(&mut sql, &format!("WITH c0 AS (SELECT 1), {ctes} SELECT count(*) FROM c28"), "plan size limit").await?;
    let union = |count, table: &str| list(count, " UNION ALL ", |_| format!("SELECT k FROM {table}"));
    sql.run(&format!("CREATE VIEW wide AS {}", union(100, "n"))).await?;
    refused(&mut sql, &union(50, "wide"), "plan size limit").await?;
    refused(&mut sql, "SELECT levenshtein(repeat('a', 1000000), repeat('b', 1000000))", "planning time limit").await?;
    refused(&mut sql, &format!("SELECT {}k{} FROM n", "strcmp(".repeat(40), ", 1)".repeat(40)), " limit").await?;

    let any = list(300, " OR ", |k| format!("k = {k}"));
    assert_eq!(sql.scalar(&format!("SELECT count(*) FROM n WHERE {any}")).await?, "300");
    let listed = list(5_000, ",", |k| k.to_string());
    assert_eq!(sql.scalar(&format!("SELECT count(*) FROM n WHERE k IN ({listed})")).await?, "5000");
    assert_eq!(sql.query(&list(200, " UNION ALL ", |k| format!("SELECT {k}"))).await?.len(), 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn work_stops_with_its_statement_its_client_or_its_frontend() -> Outcome {
    let (cluster, mut sql) = start(256).await?;
    let run = |statement: String| {
        let mut client = session(&cluster);
        tokio::spawn(async move { client.error(&statement).await })
    };
    for start in ["", "EXPLAIN ANALYZE", "INSERT INTO n WITH LABEL again"] {
        // Dropping the driver's connection would wait for the result, so a proxy cuts the connection instead.
        let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let mut client = Sql::new(&proxy.local_addr()?.to_string()).in_database("d");
        tokio::spawn(async move { client.run(&format!("{start} {ENDLESS}")).await });
        let mut ends = (proxy.accept().await?.0, tokio::net::TcpStream::connect(&cluster.frontend().mysql).await?);
        let line = tokio::spawn(async move { tokio::io::copy_bidirectional(&mut ends.0, &mut ends.1).await });
        let worker = Worker::busy(&cluster).await?;
        line.abort();
        worker.gone().await?;
    }
    let reuse = || async { session(&cluster).run("INSERT INTO n WITH LABEL again VALUES (0)").await };
    eventually("the abort of the abandoned INSERT", WAIT_TIMEOUT, reuse).await?;

    let id = sql.scalar("SELECT connection_id()").await?;
    let killed = tokio::spawn(async move { sql.error(ENDLESS).await });
    let worker = Worker::busy(&cluster).await?;
    cluster.sql().run(&format!("KILL QUERY {id}")).await?;
    assert_eq!(killed.await??.code, 1317);
    worker.gone().await?;

    let crashed = run(ENDLESS.to_owned());
    let worker = Worker::busy(&cluster).await?;
    kill_process(Pid::from_raw(worker.pid).unwrap(), Signal::KILL)?;
    assert!(crashed.await??.message.contains("query worker ended unexpectedly"));
    worker.gone().await?;

    let _orphaned = run(ENDLESS.to_owned());
    let worker = Worker::busy(&cluster).await?;
    cluster.frontend().kill();
    worker.gone().await
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_are_reused_and_shared_by_more_clients_than_there_are_workers() -> Outcome {
    let (cluster, mut sql) = start(16).await?;
    sql.run("SELECT 1").await?;
    let first = children(&cluster)?;
    let ask = async |k: usize| session(&cluster).scalar(&format!("SELECT k FROM n WHERE k = {k}")).await;
    let answers = futures::future::try_join_all((1..=80).map(ask)).await?;
    assert_eq!(answers.join(","), list(80, ",", |k| k.to_string()));
    let later = children(&cluster)?;
    assert!(later.len() <= 64 && first.iter().any(|pid| later.contains(pid)), "{first:?} {later:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_insert_takes_little_memory_and_stays_one_statement() -> Outcome {
    let (cluster, mut sql) = start(64).await?;
    let columns = "k INT, given DATETIME(6), filled DATETIME DEFAULT CURRENT_TIMESTAMP";
    sql.run(&format!("CREATE TABLE t ({columns}) DISTRIBUTED BY HASH(k) BUCKETS 1")).await?;
    let rows = |count| list(count, ",", |k| format!("({k},NULL)"));
    refused(&mut sql, &format!("INSERT INTO t (k, given) VALUES {},('x',NULL)", rows(9_000)), "(row 9001)").await?;
    let before = cluster.frontend().memory_kib("VmHWM")?;
    sql.run(&format!("INSERT INTO t (k, given) VALUES (0,now()),{},(0,now())", rows(200_000))).await?;
    assert!(cluster.frontend().memory_kib("VmHWM")? < before + (128 << 10));
    let counts = sql.table("SELECT count(*), sum(k), count(DISTINCT given), count(DISTINCT filled) FROM t").await?;
    assert_eq!(counts, [["200002", "20000100000", "1", "1"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_texts_have_limits() -> Outcome {
    let (_cluster, mut sql) = start(256).await?;
    let long = "x".repeat((64 << 10) + 1);
    sql.run("CREATE USER u").await?;
    sql.run("CREATE TABLE auto (s VARCHAR(70000) NOT NULL) AUTO PARTITION BY LIST (s) ()").await?;
    for statement in [
        format!("CREATE VIEW v COMMENT '{long}' AS SELECT 1 AS a"),
        format!("CREATE VIEW v (a COMMENT '{long}') AS SELECT 1"),
        format!("CREATE TABLE t (k INT, s STRING DEFAULT '{long}')"),
        format!("ALTER TABLE n ADD COLUMN s STRING DEFAULT '{long}'"),
        format!("CREATE TABLE t (s VARCHAR(70000)) PARTITION BY LIST (s) (PARTITION p VALUES IN ('{long}'))"),
        format!("INSERT INTO auto VALUES ('{long}')"),
        format!("GRANT SELECT_PRIV ON d.{long} TO u"),
        format!("GRANT SELECT_PRIV ON {long}.* TO u"),
    ] {
        refused(&mut sql, &statement, "is too long: the limit is").await?;
    }
    Ok(())
}
