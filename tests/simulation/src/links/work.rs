//! The work that runs under a fault, and the record of how it went.

use crate::cluster::{Cluster, Node};
use crate::os::{bucket, events};
use crate::random::Random;
use crate::sql::Client;
use anyhow::{Context, Result, ensure};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

const CONCEPTS: &str = include_str!("../../../../docs/concepts.md");
/// A statement that takes longer does not count as working.
const SLOW_MS: u64 = 8_000;
const PAUSE_MS: u64 = 2_000;
const BULK_ROWS: u64 = 24;
/// A job then transfers for several seconds.
const RATE: &str = "16K";

#[derive(Default)]
pub(super) struct Work {
    pub(super) is_over: Cell<bool>,
    /// The start of each statement that failed or was slow, and what happened.
    pub(super) bad: RefCell<Vec<(u64, String)>>,
    next_id: Cell<u64>,
    acknowledged: RefCell<BTreeSet<u64>>,
    refused: RefCell<BTreeSet<u64>>,
}

/// Text that does not compress, and is larger than a packet.
fn padding(random: &Random, words: usize) -> String {
    (0..words).map(|_| format!("{:08x}", random.between(0, u32::MAX.into()))).collect()
}

/// Creates the tables, a backup of them, and the recommended schedule. `way` leads to the repositories.
pub(super) async fn prepare(sql: &Client, way: &str, replicas: u64) -> Result<()> {
    for name in ["safe", "offsite", "manual"] {
        sql.run(&format!("CREATE REPOSITORY {name} WITH {way} ON LOCATION 's3://{name}'")).await?;
    }
    for database in ["live", "bulk"] {
        sql.run(&format!("CREATE DATABASE {database}")).await?;
        let replicas = if database == "live" { 3 } else { replicas };
        sql.run(&format!(
            "CREATE TABLE {database}.t (id BIGINT, pad STRING) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 3 \
             PROPERTIES ('replication_num' = '{replicas}')"
        ))
        .await?;
    }
    let random = Random::new();
    let rows = Vec::from_iter((0..BULK_ROWS).map(|id| format!("({id}, '{}')", padding(&random, 1_000))));
    sql.run(&format!("INSERT INTO bulk.t VALUES {}", rows.join(", "))).await?;
    back_up(sql, "before").await?;
    sql.run(&format!("ALTER REPOSITORY manual SET PROPERTIES ('max_bytes_per_second' = '{RATE}')")).await?;
    let schedule = CONCEPTS.find("CREATE BACKUP SCHEDULE hourly").and_then(|at| CONCEPTS[at..].split(';').next());
    sql.run(schedule.context("docs/concepts.md recommends no schedule")?).await?;
    Ok(())
}

async fn finish(sql: &Client, show: &str) -> Result<()> {
    loop {
        if let Some(job) = sql.rows(show).await.unwrap_or_default().pop() {
            ensure!(job["State"] != "CANCELLED", "recovery: a job has failed: {job:?}");
            if job["State"] == "FINISHED" {
                return Ok(());
            }
        }
        events::sleep(1_000).await;
    }
}

pub(super) async fn back_up(sql: &Client, label: &str) -> Result<()> {
    sql.run(&format!("BACKUP SNAPSHOT bulk.{label} TO manual PROPERTIES ('type' = 'full')")).await?;
    finish(sql, &format!("SHOW BACKUP FROM bulk WHERE SnapshotName = '{label}'")).await
}

pub(super) async fn restore(sql: &Client, what: &str, repository: &str, name: &str) -> Result<()> {
    sql.run(&format!("RESTORE DATABASE {what} AS {name} FROM {repository} PROPERTIES ('force_download' = 'true')"))
        .await?;
    finish(sql, &format!("SHOW RESTORE FROM {name}")).await
}

async fn ids(sql: &Client, database: &str) -> Result<Vec<u64>> {
    let rows = sql.rows(&format!("SELECT id FROM {database}.t ORDER BY id")).await?;
    rows.iter().map(|row| Ok(row["id"].parse()?)).collect()
}

pub(super) async fn check_bulk(sql: &Client, database: &str) -> Result<()> {
    let found = ids(sql, database).await?;
    ensure!(found.iter().copied().eq(0..BULK_ROWS), "rows: {database} has {found:?}");
    Ok(())
}

/// Waits until the archive has two more records, because one may have been under way.
pub(super) async fn await_archive() -> Result<()> {
    let records = || bucket::named("safe").list("").into_iter().filter(|one| one.path.contains("/records/")).count();
    let before = records();
    while records() < before + 2 {
        events::sleep(1_000).await;
    }
    Ok(())
}

impl Work {
    /// Writes and reads through one frontend, until the run is over.
    pub(super) async fn use_frontend(&self, cluster: &Cluster, frontend: &Node, counts: bool) -> Result<()> {
        let (sql, random) = (Client::new(cluster.name, vec![frontend.machine]), Random::new());
        let record = |what: &str, start_ms: u64, error: Option<String>| {
            let took_ms = events::now() - start_ms;
            if counts && (error.is_some() || took_ms > SLOW_MS) {
                self.bad
                    .borrow_mut()
                    .push((start_ms, format!("{what} through {} after {took_ms} ms: {error:?}", frontend.machine)));
            }
        };
        while !self.is_over.get() {
            let (id, start_ms) = (self.next_id.replace(self.next_id.get() + 1), events::now());
            let answer = sql.run(&format!("INSERT INTO live.t VALUES ({id}, '{}')", padding(&random, 200))).await;
            match &answer {
                Ok(answer) if answer.info.contains("VISIBLE") => drop(self.acknowledged.borrow_mut().insert(id)),
                Err(failed) if !failed.message.contains(" may ") => drop(self.refused.borrow_mut().insert(id)),
                _ => {}
            }
            record("INSERT", start_ms, answer.err().map(|failed| failed.message));
            let start_ms = events::now();
            match self.check_rows(&sql, "live").await {
                Err(error) if !error.is::<crate::sql::Failed>() => return Err(error),
                outcome => record("SELECT", start_ms, outcome.err().map(|failed| failed.to_string())),
            }
            events::sleep(random.between(PAUSE_MS / 2, 2 * PAUSE_MS)).await;
        }
        Ok(())
    }

    pub(super) async fn check_rows(&self, sql: &Client, database: &str) -> Result<()> {
        let expected = self.acknowledged.borrow().clone();
        let rows = ids(sql, database).await?;
        let (found, refused) = (BTreeSet::from_iter(rows.iter().copied()), self.refused.borrow());
        ensure!(
            found.len() == rows.len() && found.is_superset(&expected) && found.is_disjoint(&refused),
            "rows: {database} has {rows:?}, with {expected:?} acknowledged and {refused:?} refused"
        );
        Ok(())
    }
}
