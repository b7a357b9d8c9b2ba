//! EXPLAIN of BACKUP, RESTORE and PRUNE, restores without a timestamp, and ALTER SNAPSHOT.

use anyhow::{Context, ensure};
use coffer_tests::cluster::READY_LIMIT;
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, Sql, eventually};

const LAYOUT: &str = "DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('replication_num' = '1')";

/// Table `d.t` with one row in partition `p1`, view `d.v`, and their snapshot `old` in repository `r`.
async fn backed_up() -> anyhow::Result<(Cluster, Sql)> {
    let cluster = Cluster::builder().backends(1).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    let partitions = "PARTITION BY RANGE(k) (PARTITION p1 VALUES LESS THAN ('10'))";
    sql.run(&format!("CREATE TABLE d.t (k INT) {partitions} {LAYOUT}")).await?;
    sql.run("CREATE VIEW d.v AS SELECT k FROM d.t").await?;
    sql.run("INSERT INTO d.t VALUES (1)").await?;
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION '{}'", cluster.location("r"))).await?;
    sql.run("BACKUP SNAPSHOT d.old TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    Ok((cluster, sql))
}

/// The first four columns of EXPLAIN RESTORE, without warnings.
fn actions(plan: &[Row]) -> Vec<String> {
    let rows = plan.iter().filter(|row| row.get("Action") != "WARNING");
    rows.map(|row| row.texts()[..4].join(" ").replace(" NULL", "")).collect()
}

/// The statement and its EXPLAIN fail with the same error, which contains `text`.
async fn both_fail(sql: &mut Sql, statement: &str, text: &str) -> Outcome {
    let explained = sql.error(&format!("EXPLAIN {statement}")).await?;
    let real = sql.error(statement).await?;
    assert!(real.message.contains(text), "{statement}: {}", real.message);
    assert_eq!((explained.code, explained.message), (real.code, real.message));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_predicts_jobs_and_changes_nothing() -> Outcome {
    let (_cluster, mut sql) = backed_up().await?;
    sql.run("INSERT INTO d.t VALUES (2)").await?;
    let backup = "BACKUP SNAPSHOT d.new TO r PROPERTIES ('type' = 'incremental')";
    let plan = sql.query(&format!("EXPLAIN {backup}")).await?;
    assert_eq!(plan[0].texts()[..3], ["BACKUP", "t", "p1"]);
    assert_eq!((plan.len(), plan[0].get("Base"), plan[1].get("Action")), (2, "old", "TOTAL"));
    assert_eq!(sql.query("SHOW BACKUP FROM d").await?.len(), 1);
    sql.run(backup).await?;
    let job = sql.job_finished("SHOW BACKUP FROM d").await?;
    let snapshot = sql.query("SHOW SNAPSHOT ON r WHERE SNAPSHOT = 'new'").await?.remove(0);
    assert_eq!([job.get("Type"), snapshot.get("Type")], ["INCREMENTAL"; 2]);
    for column in ["NewBytes", "ReusedBytes"] {
        assert!(job.get(column).parse::<u64>()? > 0, "{job:?}");
        assert_eq!([plan[1].get(column), snapshot.get(column)], [job.get(column); 2], "{column}");
    }
    both_fail(&mut sql, backup, "already exist").await?;

    sql.run("ALTER TABLE d.t ADD PARTITION p2 VALUES LESS THAN ('20')").await?;
    sql.run(&format!("CREATE TABLE d.u (k INT) {LAYOUT}")).await?;
    sql.run("CREATE VIEW d.w AS SELECT k FROM d.u").await?;
    let restore = "RESTORE SNAPSHOT d.old FROM r PROPERTIES ('clean_tables' = 'true', 'clean_partitions' = 'true')";
    let plan = sql.query(&format!("EXPLAIN {restore}")).await?;
    let expected = [
        "READ SNAPSHOT",
        "REPLACE PARTITION t p1",
        "DROP PARTITION t p2",
        "REPLACE VIEW v",
        "DROP TABLE u",
        "DROP PARTITION u u",
        "DROP VIEW w",
        "TOTAL",
    ];
    assert_eq!(actions(&plan), expected);
    assert!(sql.query("SHOW RESTORE FROM d").await?.is_empty());
    sql.run(restore).await?;
    let job = sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!([plan[1].get("Bytes"), plan.last().context("the total")?.get("Bytes")], [job.get("BytesTotal"); 2]);
    assert_eq!(sql.table("SHOW TABLES FROM d").await?, [["t"], ["v"]]);
    assert_eq!(sql.query("SHOW PARTITIONS FROM d.t").await?.len(), 1);

    for prune in ["EXPLAIN PRUNE REPOSITORY r", "PRUNE REPOSITORY r"] {
        let total = sql.query(prune).await?.pop().context("the total")?;
        assert_eq!((total.get("Action"), total.get("Bytes")), ("TOTAL", "0"), "{prune}");
    }
    both_fail(&mut sql, "PRUNE REPOSITORY nothing", "Repository nothing does not exist").await
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_database_chooses_by_time_and_creates_its_target() -> Outcome {
    let (cluster, mut sql) = backed_up().await?;
    let taken = sql.job_finished("SHOW BACKUP FROM d").await?.get("CreateTime").to_owned();
    eventually("the next second begins", READY_LIMIT, || async {
        ensure!(cluster.sql().scalar("SELECT now()").await?[..taken.len()] > taken[..], "still {taken}");
        Ok(())
    })
    .await?;
    sql.run("INSERT INTO d.t VALUES (2)").await?;
    for backup in ["d.new TO r", "d.bare TO r PROPERTIES ('content' = 'metadata_only')"] {
        sql.run(&format!("BACKUP SNAPSHOT {backup}")).await?;
        sql.job_finished("SHOW BACKUP FROM d").await?;
    }

    sql.run("SET time_zone = '+08:00'").await?;
    let restore = "RESTORE DATABASE d AS e FROM r";
    for (clause, text) in [
        (format!("AS OF '{taken}'").as_str(), "the oldest is 'old'"),
        ("AS OF 'yesterday'", "Invalid AS OF time"),
        ("ON (x)", "Table x does not exist in snapshot new"),
        ("ON (t AS v, ALL VIEWS)", "Duplicated table: v"),
        ("PROPERTIES ('replication_num' = '2')", "available backend num is 1"),
        ("PROPERTIES ('backup_timestamp' = 'x')", "use AS OF"),
    ] {
        both_fail(&mut sql, &format!("{restore} {clause}"), text).await?;
    }
    both_fail(&mut sql, "RESTORE DATABASE e FROM r", "no snapshot of database 'e'").await?;
    both_fail(&mut sql, "RESTORE DATABASE d AS information_schema FROM r", "information_schema").await?;
    let plan = sql.query(&format!("EXPLAIN {restore}")).await?;
    assert!(plan[0].get("Detail").starts_with("'new' of "), "{plan:?}");
    assert_eq!(actions(&plan)[1..5], ["CREATE DATABASE", "CREATE TABLE t", "CREATE PARTITION t p1", "CREATE VIEW v"]);
    assert_eq!(sql.error("USE e").await?.code, 1049);

    for (clause, label, sum) in [(format!("AS OF '{taken}Z'"), "old", "1"), (String::new(), "new", "3")] {
        sql.run(&format!("{restore} {clause}")).await?;
        assert_eq!(sql.job_finished("SHOW RESTORE FROM e").await?.get("Label"), label);
        assert_eq!(sql.scalar("SELECT sum(k) FROM e.v").await?, sum);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn both_forms_of_show_snapshot_report_a_hold() -> Outcome {
    let (_cluster, mut sql) = backed_up().await?;
    let timestamp = sql.timestamp("r", "old").await?;
    let details = format!("SHOW SNAPSHOT ON r WHERE SNAPSHOT = 'old' AND TIMESTAMP = '{timestamp}'");
    for hold in ["true", "true", "false", "false"] {
        sql.run(&format!("ALTER SNAPSHOT old ON r SET ('hold' = '{hold}')")).await?;
        for show in ["SHOW SNAPSHOT ON r", details.as_str()] {
            assert_eq!(sql.query(show).await?[0].get("Hold"), hold, "{show}");
        }
    }
    for missing in ["x ON r", "old ON r WHERE TIMESTAMP = '2001-01-01-00-00-00'"] {
        let error = sql.error(&format!("ALTER SNAPSHOT {missing} SET ('hold' = 'true')")).await?;
        assert!(error.message.contains("does not exist"), "{}", error.message);
    }
    Ok(())
}
