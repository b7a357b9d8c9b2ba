//! `import --follow` from a second cluster. Relays in front of both clusters count rows and pause statements.

use super::double::{self, Answer, Double};
use super::from_coffer::TABLES;
use super::{Importer, assert_table, run_all};
use anyhow::{Context, Result, ensure};
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use serde_json::Value;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;

const ONCE: &str = "--database d --follow --once";

struct Pair {
    from: Cluster,
    to: Cluster,
    source: Double,
    target: Double,
    importer: Importer,
}

impl Pair {
    /// The source has the table `d.t`, with ten rows in each partition.
    async fn start(partitions: usize) -> Result<Pair> {
        let (from, to) = tokio::try_join!(Cluster::builder().brokers(0).start(), Cluster::builder().start())?;
        let source = Double::start(&from.frontend().mysql, |_| Answer::Relay).await?;
        let target = Double::start(&to.frontend().mysql, |_| Answer::Relay).await?;
        let importer = Importer { to: target.address.clone(), ..Importer::new(&source.address, &to)? };
        let list: Vec<String> = (1..=partitions).map(|n| format!("PARTITION p{n} VALUES LESS THAN ('{n}0')")).collect();
        let create = format!(
            "CREATE TABLE d.t (k INT, v INT) DUPLICATE KEY(k) PARTITION BY RANGE(k) ({}) DISTRIBUTED BY HASH(k) BUCKETS 1",
            list.join(", ")
        );
        let rows: Vec<String> = (0..partitions * 10).map(|k| format!("({k}, 0)")).collect();
        let insert = format!("INSERT INTO d.t VALUES {}", rows.join(", "));
        run_all(&mut from.sql(), &["CREATE DATABASE d", &create, &insert]).await?;
        Ok(Pair { from, to, source, target, importer })
    }

    /// Changes the source, runs a pass, and checks that the copy is equal and no work table is left.
    async fn follow(&self, statements: &[&str]) -> Result<Value> {
        run_all(&mut self.from.sql(), statements).await?;
        let report = self.importer.run(ONCE, 0).await?;
        assert_eq!(content(self.to.sql(), "d").await?, content(self.from.sql(), "d").await?, "{statements:?}");
        assert!(self.to.sql().query("SHOW TABLES FROM d_cofferctl_staging").await?.is_empty());
        Ok(report)
    }

    /// Runs a pass, and `statement` at the source just before the pass's second read of rows.
    async fn interleave(&self, options: &str, statement: &str, code: i32) -> Result<Value> {
        let paused = self.source.pause_at("SELECT `k`, `v`", 1);
        let change = async {
            let paused = paused.await?;
            self.from.sql().run(statement).await.map(|()| paused.resume())
        };
        Ok(tokio::try_join!(self.importer.run(options, code), change)?.0)
    }
}

async fn rows(sql: &mut Sql, table: &str) -> Result<Vec<Vec<String>>> {
    let mut rows = sql.table(&format!("SELECT * FROM {table}")).await?;
    rows.sort();
    Ok(rows)
}

/// The name and rows of every table.
async fn content(mut sql: Sql, database: &str) -> Result<Vec<Vec<String>>> {
    let mut all = Vec::new();
    for name in sql.table(&format!("SHOW TABLES FROM {database}")).await? {
        all.extend(rows(&mut sql, &format!("{database}.{}", name[0])).await?);
        all.push(name);
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_reads_only_the_partition_that_changed() -> Outcome {
    let pair = Pair::start(20).await?;
    assert_eq!(pair.follow(&[]).await?["t"]["rows_read"], 200);
    pair.source.take_rows_selected();
    pair.target.take_rows_selected();
    assert_eq!(pair.follow(&[]).await?["t"]["rows_read"], 0);
    assert_eq!(pair.source.take_rows_selected() + pair.target.take_rows_selected(), 0);
    assert_eq!(pair.follow(&["INSERT INTO d.t VALUES (155, 1)"]).await?["t"]["rows_read"], 11);
    // The partition's rows and one count.
    assert_eq!(pair.source.take_rows_selected(), 12);
    assert!(pair.to.sql().query("SHOW CATALOG RECYCLE BIN").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_is_followed_and_other_tables_are_left_alone() -> Outcome {
    let pair = Pair::start(3).await?;
    pair.follow(&[]).await?;
    let add = "ALTER TABLE d.t ADD PARTITION p4 VALUES LESS THAN ('40')";
    let report = pair.follow(&[add, "INSERT INTO d.t VALUES (35, 1)", "TRUNCATE TABLE d.t PARTITION (p2)"]).await?;
    assert_eq!(report["t"]["rows_read"], 1);
    assert_eq!(pair.follow(&["ALTER TABLE d.t DROP PARTITION p1"]).await?["t"]["partitions_dropped"], 1);
    pair.to.sql().run("INSERT INTO d.t VALUES (25, 9)").await?;
    assert_eq!(pair.follow(&[]).await?["t"]["partitions_copied"], 1);
    pair.follow(&["ALTER TABLE d.t RENAME PARTITION p3 q3"]).await?;
    pair.follow(&["ALTER TABLE d.t DROP PARTITION p4", &add.replace("40", "50"), "INSERT INTO d.t VALUES (45, 1)"])
        .await?;
    pair.follow(&["ALTER TABLE d.t ADD COLUMN w INT DEFAULT '7'"]).await?;
    assert_table(&pair.follow(&["ALTER TABLE d.t RENAME u"]).await?["t"], "dropped", &[]);

    let mut target = pair.to.sql();
    target.run("RECOVER TABLE d.t").await?;
    let before = content(pair.to.sql(), "d").await?;
    pair.from.sql().run("CREATE TABLE d.t (k INT)").await?;
    assert_table(&pair.importer.run(ONCE, 3).await?["t"], "refused", &["did not create"]);
    pair.from.sql().run("DROP TABLE d.t").await?;
    pair.importer.run(ONCE, 0).await?;
    pair.importer.run(&format!("{ONCE} --dir another"), 2).await?;
    pair.from.sql().run("DROP TABLE d.u").await?;
    pair.importer.run(ONCE, 1).await?;
    assert_eq!(content(pair.to.sql(), "d").await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_table_model_is_followed() -> Outcome {
    let mut pair = Pair::start(1).await?;
    // The relays carry only text.
    pair.importer = Importer::new(&pair.from.frontend().mysql, &pair.to)?;
    let dynamic = "CREATE TABLE d.daily (day DATE) PARTITION BY RANGE(day) () DISTRIBUTED BY HASH(day) BUCKETS 1 \
        PROPERTIES ('dynamic_partition.time_unit' = 'YEAR', 'dynamic_partition.end' = '1', 'colocate_with' = 'g')";
    let list = "CREATE TABLE d.cities (c VARCHAR(9)) AUTO PARTITION BY LIST (c) () DISTRIBUTED BY HASH(c) BUCKETS 1";
    for (name, definition, _) in TABLES {
        pair.from.sql().run(&format!("CREATE TABLE d.{name} {definition}")).await?;
    }
    assert_table(&pair.follow(&[dynamic, list]).await?["daily"], "current", &["disabled", "colocate_with"]);
    for _ in 0..2 {
        for (name, _, rows) in TABLES {
            pair.from.sql().run(&format!("INSERT INTO d.{name} VALUES {rows}")).await?;
        }
        pair.follow(&["INSERT INTO d.cities VALUES ('a\"), ('), (NULL)"]).await?;
    }
    pair.follow(&["UPDATE d.latest SET version = 0 WHERE k = 1", "TRUNCATE TABLE d.totals"]).await?;
    assert!(pair.to.sql().query("SHOW CATALOG RECYCLE BIN").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_during_a_pass_never_give_a_mixed_state() -> Outcome {
    let pair = Pair::start(1).await?;
    let options = format!("{ONCE} --chunk-rows 4 --parallel 1");
    // One row is in the key range that was already read, and one in a later range.
    let report = pair.interleave(&options, "INSERT INTO d.t VALUES (0, 1), (9, 1)", 0).await?;
    assert_table(&report["t"], "unsettled", &[]);
    assert_eq!(report["t"]["unsettled_partitions"]["p1"], 1);
    let before = content(pair.to.sql(), "d").await?;
    assert_eq!(before, content(pair.from.sql(), "d").await?);
    assert_table(&pair.follow(&[]).await?["t"], "current", &[]);

    pair.from.sql().run("INSERT INTO d.t VALUES (5, 2)").await?;
    let report = pair.interleave(&options, "ALTER TABLE d.t ADD COLUMN w INT DEFAULT '7'", 1).await?;
    assert_table(&report["t"], "failed", &["definition changed"]);
    assert_eq!(content(pair.to.sql(), "d").await?, before);
    pair.follow(&[]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_at_any_step_leaves_a_whole_table_to_back_up() -> Outcome {
    let pair = Pair::start(2).await?;
    let mut target = pair.to.sql();
    let location = pair.to.location("r");
    target.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION '{location}'")).await?;
    pair.follow(&[]).await?;
    // The statement before which the follower dies, and the partitions that the next pass reads again.
    let steps = [
        ("ADD PARTITION `p1`", 2),
        ("PARTITION (`p2`)", 1),
        ("INSERT OVERWRITE", 0),
        ("FROM `d`.`t` PARTITION", 0),
        ("DROP TABLE `d_cofferctl_staging`", 0),
        ("INSERT OVERWRITE TABLE `d`.`cofferctl_incoming`", 0),
        ("WITH TABLE cofferctl_incoming", 0),
    ];
    for (number, (step, reread)) in steps.into_iter().enumerate() {
        let (mut source, is_rebuild) = (pair.from.sql(), step.contains("incoming"));
        let old = content(pair.from.sql(), "d").await?;
        source.run("INSERT INTO d.t VALUES (1, 1), (11, 1)").await?;
        if is_rebuild {
            source.run(&format!("ALTER TABLE d.t MODIFY COMMENT '{number}'")).await?;
        }
        let paused = pair.target.pause_at(step, 0);
        let mut child = pair.importer.command(ONCE)?.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let _paused = paused.await.context(step)?;
        child.kill().await?;

        let exclude = if is_rebuild { "EXCLUDE (cofferctl_incoming)" } else { "" };
        target.run(&format!("BACKUP SNAPSHOT d.s{number} TO r {exclude}")).await?;
        target.job_finished("SHOW BACKUP FROM d").await?;
        target.run(&format!("CREATE DATABASE s{number} FROM SNAPSHOT s{number} ON r")).await?;
        let saved = content(pair.to.sql(), &format!("s{number}")).await?;
        assert!(saved == old || saved == content(source, "d").await?, "{step}: {saved:?}");
        assert_eq!(pair.follow(&[]).await?["t"]["rows_read"], reread * (11 + number), "{step}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_reports_and_outlasts_the_loss_of_either_frontend() -> Outcome {
    let pair = Pair::start(1).await?;
    let importer = Importer::new(&pair.from.frontend().mysql, &pair.to)?;
    let mut command = importer.command("--database d --follow --interval 200ms")?;
    let _child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let file = &importer.dir.path().join("coffer-import-d/status.json");
    let until = |ok: bool| {
        let since = coffer_stdx::time::now_ms();
        eventually("the follower's status", Duration::from_secs(60), move || async move {
            let status: Value = serde_json::from_slice(&std::fs::read(file)?)?;
            let is_fresh = status["tables"]["t"]["synced_ms"].as_u64() > Some(since);
            ensure!(status["ok"] == ok && is_fresh == ok && status["lag_seconds"].is_number(), "{status}");
            Ok(())
        })
    };
    until(true).await?;
    for cluster in [&pair.from, &pair.to] {
        cluster.frontend().kill();
        until(false).await?;
        cluster.frontend().start()?;
        cluster.until_alive().await?;
        pair.from.sql().run("INSERT INTO d.t VALUES (1, 1)").await?;
        until(true).await?;
        assert_eq!(content(pair.to.sql(), "d").await?, content(pair.from.sql(), "d").await?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_took_the_name_of_a_copy_is_left_alone() -> Outcome {
    let pair = Pair::start(1).await?;
    pair.follow(&[]).await?;
    run_all(&mut pair.to.sql(), &["DROP TABLE d.t", "CREATE TABLE d.t AS SELECT 99 AS k"]).await?;
    pair.from.sql().run("CREATE TABLE d.cofferctl_incoming (k INT)").await?;
    let report = pair.importer.run(ONCE, 2).await?;
    assert_table(&report["t"], "refused", &["did not create"]);
    assert_table(&report["cofferctl_incoming"], "refused", &["reserves"]);
    pair.from.sql().run("DROP TABLE d.t").await?;
    pair.importer.run(ONCE, 2).await?;
    assert_eq!(pair.to.sql().scalar("SELECT k FROM d.t").await?, "99");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_a_rolled_back_source_issues_again_is_copied() -> Outcome {
    static TIME: Mutex<&str> = Mutex::new("2026-01-01 00:00:00");
    let mut pair = Pair::start(1).await?;
    let answer = |sql: &str| match sql.starts_with("SHOW PARTITIONS") {
        true => double::rows(
            "PartitionId PartitionName VisibleVersion VisibleVersionTime",
            &[&["1", "p1", "2", *TIME.lock().unwrap()]],
        ),
        false => Answer::Relay,
    };
    pair.source = Double::start(&pair.from.frontend().mysql, answer).await?;
    pair.importer = Importer::new(&pair.source.address, &pair.to)?;
    pair.follow(&[]).await?;
    *TIME.lock().unwrap() = "2026-01-01 00:00:09";
    assert_eq!(pair.follow(&["INSERT INTO d.t VALUES (1, 1)"]).await?["t"]["rows_read"], 11);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_was_dropped_and_added_again_loses_its_values() -> Outcome {
    let pair = Pair::start(2).await?;
    pair.follow(&[]).await?;
    for _ in 0..2 {
        pair.follow(&["ALTER TABLE d.t DROP COLUMN v", "ALTER TABLE d.t ADD COLUMN v INT"]).await?;
        assert_eq!(pair.follow(&["INSERT INTO d.t VALUES (1, 1)"]).await?["t"]["partitions_copied"], 1);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn materialized_views_are_ignored() -> Outcome {
    let mut pair = Pair::start(1).await?;
    run_all(&mut pair.from.sql(), &["CREATE TABLE d.m1 (k INT)", "CREATE TABLE d.m2 (k INT)"]).await?;
    let answer = |sql: &str| match sql {
        "SHOW CREATE TABLE `d`.`m1`" => Answer::Error("not support async materialized view"),
        "SHOW CREATE TABLE `d`.`m2`" => double::rows("View Create", &[&["m2", "CREATE MATERIALIZED VIEW m2 (k)"]]),
        _ => Answer::Relay,
    };
    pair.source = Double::start(&pair.from.frontend().mysql, answer).await?;
    pair.importer = Importer::new(&pair.source.address, &pair.to)?;
    // A view that stands in for one at the target stays.
    for statement in ["CREATE VIEW d.m1 AS SELECT k FROM d.t", "SELECT * FROM d.m1"] {
        let report = pair.importer.run(ONCE, 0).await?;
        assert_eq!(["m1", "m2", "t"].map(|name| report[name]["status"].clone()), ["ignored", "ignored", "current"]);
        pair.to.sql().run(statement).await?;
    }
    Ok(())
}
