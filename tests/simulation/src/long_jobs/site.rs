//! A warehouse in small: its table, its schedule, and the loads and faults that go on beside the long jobs.

use crate::cluster::{Cluster, Role};
use crate::os::{bucket, events};
use crate::random::Random;
use crate::sql::Client;
use crate::world::REPOSITORIES;
use crate::{lock, trace};
use anyhow::{Result, ensure};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// The length of a day, and so the timeout of every job. Real days would take hours to simulate.
pub(super) const DAY_MS: u64 = 180_000;
const PARTITIONS: u64 = 32;
const BUCKETS: u64 = 16;
const ROWS: u64 = 2_048;
/// Each row has this many random 32-bit words.
const WORDS: usize = 512;
const CHANGE_PERCENT_PER_DAY: u64 = 2;
const LOADS_PER_DAY: u64 = 2;

#[derive(Default)]
pub(super) struct Site {
    /// The rows whose load was acknowledged, and those whose outcome is unknown.
    rows: RefCell<BTreeMap<u64, String>>,
    uncertain: RefCell<BTreeSet<u64>>,
    pub(super) faults: Cell<u64>,
    /// For how long the faults have stopped all transfers.
    pub(super) lost_ms: Cell<u64>,
    pub(super) is_loading: Cell<bool>,
}

pub(super) async fn create_repositories(sql: &Client) -> Result<()> {
    for name in REPOSITORIES {
        sql.run(&format!("CREATE REPOSITORY {name} WITH S3 ON LOCATION 's3://{name}'")).await?;
    }
    Ok(())
}

/// The schedule of `docs/concepts.md` with its times scaled. It runs six times a day, and a drill restores one partition.
pub(super) async fn create_schedule(sql: &Client, database_bytes: u64) -> Result<()> {
    let (day_s, drill_bytes) = (DAY_MS / 1_000, database_bytes * 3 / (2 * PARTITIONS));
    sql.run(&format!(
        "CREATE BACKUP SCHEDULE hourly FOR ALL DATABASES TO safe EVERY {} SECOND PROPERTIES ('continuous' = '10 SECOND', \
         'continuous_retention' = '7 DAY', 'keep_last' = '6', 'keep_daily' = '14', 'copy_to' = 'offsite', 'copy_keep_daily' = \
         '30', 'verify_every' = '{} SECOND', 'drill_every' = '{day_s} SECOND', 'drill_space_limit' = '{drill_bytes}')",
        day_s / 6,
        7 * day_s
    ))
    .await?;
    Ok(())
}

impl Site {
    pub(super) async fn create_table(&self, sql: &Client) -> Result<()> {
        let partition = |month| format!("PARTITION p{month} VALUES LESS THAN ('{}')", month + 1);
        sql.run("CREATE DATABASE shop").await?;
        sql.run(&format!(
            "CREATE TABLE shop.t (month INT, shard INT, id BIGINT, pad STRING) DUPLICATE KEY (month, shard, id) \
             PARTITION BY RANGE (month) ({}) DISTRIBUTED BY HASH (shard) BUCKETS {BUCKETS}",
            Vec::from_iter((0..PARTITIONS).map(partition)).join(", ")
        ))
        .await?;
        let random = Random::new();
        for month in 0..PARTITIONS {
            self.load(sql, &random, month, ROWS / PARTITIONS, 1_000).await;
        }
        ensure!(self.uncertain.borrow().is_empty(), "a load has failed without a fault");
        Ok(())
    }

    async fn load(&self, sql: &Client, random: &Random, month: u64, count: u64, shards: u64) {
        let (first, mut values) = (self.rows.borrow().len() as u64, Vec::new());
        for id in first..first + count {
            let pad = String::from_iter((0..WORDS).map(|_| format!("{:08x}", random.between(0, u32::MAX.into()))));
            values.push(format!("({month}, {}, {id}, '{pad}')", id % shards));
            self.rows.borrow_mut().insert(id, pad);
        }
        if sql.run(&format!("INSERT INTO shop.t VALUES {}", values.join(", "))).await.is_err() {
            self.uncertain.borrow_mut().extend(first..first + count);
        }
    }

    /// Never returns. The loads go to two tablets of the newest partition, which compaction keeps rewriting.
    pub(super) async fn keep_loading(&self, sql: Client) -> Result<()> {
        let random = Random::new();
        loop {
            events::sleep(DAY_MS / LOADS_PER_DAY).await;
            if self.is_loading.get() {
                self.load(&sql, &random, PARTITIONS - 1, ROWS * CHANGE_PERCENT_PER_DAY / 100 / LOADS_PER_DAY, 2).await;
            }
        }
    }

    /// How much the loads have added, as a factor.
    pub(super) fn growth(&self) -> f64 {
        self.rows.borrow().len() as f64 / ROWS as f64
    }

    /// Never returns. About once a day, kills the leader or a backend, or lets the storage fail.
    pub(super) async fn keep_failing(&self, cluster: &Cluster) -> Result<()> {
        let (random, sql) = (Random::new(), cluster.client());
        loop {
            events::sleep(random.between(DAY_MS / 2, DAY_MS * 3 / 2)).await;
            let (began_ms, rows) = (events::now(), sql.rows("SHOW FRONTENDS").await.unwrap_or_default());
            let is_leader = |host: &String| rows.iter().any(|row| row["IsMaster"] == "true" && row["Host"] == *host);
            let victim = match random.between(0, 2) {
                0 => cluster.of(Role::Frontend).find(|node| is_leader(&node.host)),
                1 => random.any(cluster.of(Role::Backend)),
                _ => None,
            };
            let refuse = |percent| REPOSITORIES.map(|name| lock(&bucket::named(name).faults).refused_percent = percent);
            self.faults.set(self.faults.get() + 1);
            if let Some(node) = victim {
                node.crash();
                events::sleep(random.between(1_000, 5_000)).await;
                node.restart();
            } else {
                trace::note(format_args!("the storage fails"));
                refuse(100);
                events::sleep(random.between(2_000, 10_000)).await;
                refuse(0);
            }
            // An election or a retry's backoff follows.
            self.lost_ms.set(self.lost_ms.get() + 2 * (events::now() - began_ms) + 5_000);
        }
    }

    pub(super) async fn check_rows(&self, sql: &Client) -> Result<()> {
        let mut found = BTreeMap::new();
        for mut row in sql.rows("SELECT id, pad FROM shop.t").await? {
            let id: u64 = row["id"].parse()?;
            ensure!(found.insert(id, row.remove("pad").unwrap_or_default()).is_none(), "rows: {id} is there twice");
        }
        let (loaded, uncertain) = (self.rows.borrow(), self.uncertain.borrow());
        let missing = loaded.keys().find(|id| !found.contains_key(id) && !uncertain.contains(id));
        let wrong = found.iter().find(|(id, pad)| loaded.get(id) != Some(pad)).map(|(id, _)| id);
        ensure!(missing.or(wrong).is_none(), "rows: {missing:?} is missing, or {wrong:?} is wrong");
        Ok(())
    }
}
