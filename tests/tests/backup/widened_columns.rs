//! Column changes during a backup, and 0.1.0 snapshots whose files have wider column types than the snapshot's schema.

use crate::rescue::python;
use anyhow::{Context, ensure};
use coffer_tests::http::StreamLoad;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::path::PathBuf;
use std::time::Duration;
use tokio::process::Command;

const TABLES: [&str; 3] = ["t", "u", "a"];
/// Together these queries cover 64-bit decimals, file-level filters and footer statistics.
const QUERIES: [&str; 6] = [
    "SELECT * FROM {} ORDER BY k, n",
    "SELECT sum(price) FROM {}",
    "SELECT k FROM {} WHERE price = 3.25",
    "SELECT k FROM {} WHERE price < 5 AND n > 12 ORDER BY k",
    "SELECT k FROM {} WHERE day = '2024-01-03'",
    "SELECT min(price), max(price), max(day) FROM {}",
];

fn fixture(name: &str) -> PathBuf {
    coffer_tests::crate_dir().join("golden/widened-during-backup").join(name)
}

async fn create_tables(sql: &mut Sql, database: &str) -> Outcome {
    sql.run(&format!("CREATE DATABASE {database}")).await?;
    for statement in std::fs::read_to_string(fixture("tables.sql"))?.lines() {
        sql.run(&statement.replace(" d.", &format!(" {database}."))).await?;
    }
    Ok(())
}

/// One load per row and table. Some keys repeat, and a sum overflows.
async fn load(sql: &mut Sql, rows: std::ops::RangeInclusive<u32>) -> Outcome {
    for (row, table) in rows.flat_map(|row| TABLES.map(|table| (row, table))) {
        let values = format!("{}, {row}.25, {}, '2024-01-{row:02}', {row}.5, {row}", row % 8, row * 12);
        sql.run(&format!("INSERT INTO d.{table} VALUES ({values})")).await?;
    }
    Ok(())
}

async fn answers(sql: &mut Sql, database: &str) -> anyhow::Result<Vec<Vec<Vec<String>>>> {
    let mut found = Vec::new();
    for (table, query) in TABLES.into_iter().flat_map(|table| QUERIES.map(|query| (table, query))) {
        found.push(sql.table(&query.replace("{}", &format!("{database}.{table}"))).await?);
    }
    Ok(found)
}

async fn restore(sql: &mut Sql, database: &str, properties: &str) -> Outcome {
    sql.run(&format!("RESTORE SNAPSHOT {database}.s FROM r {properties}")).await?;
    sql.job_finished(&format!("SHOW RESTORE FROM {database}")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn column_changes_and_compaction_during_a_backup_do_not_reach_its_snapshot() -> Outcome {
    let holds = tempfile::tempdir()?;
    let config = format!("job_hold_dir = '{}'", holds.path().display());
    let cluster = Cluster::builder().backends(1).brokers(0).config("fe", &config).start().await?;
    let mut sql = cluster.sql();
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION '{}'", cluster.location("r"))).await?;
    create_tables(&mut sql, "d").await?;
    // Compaction does not cross the last backed-up version, so the ten rowsets stay unmerged until the next load.
    for (label, rows) in [("first", 1..=5), ("second", 6..=10)] {
        load(&mut sql, rows).await?;
        sql.run(&format!("BACKUP SNAPSHOT d.{label} TO r")).await?;
        sql.job_finished("SHOW BACKUP FROM d").await?;
    }
    let expected = answers(&mut sql, "d").await?;
    let hold = holds.path().join("SNAPSHOTING");
    std::fs::write(&hold, "")?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    for table in TABLES {
        let added = if table == "a" { "f INT MAX" } else { "f INT" };
        sql.run(&format!(
            "ALTER TABLE d.{table} MODIFY COLUMN k BIGINT, MODIFY COLUMN price DECIMAL(10, 4), MODIFY COLUMN n BIGINT,
             MODIFY COLUMN day DATETIME, MODIFY COLUMN f DOUBLE, RENAME COLUMN f g, ADD COLUMN {added} DEFAULT '7'"
        ))
        .await?;
        assert!(sql.error(&format!("ALTER TABLE d.{table} DROP COLUMN gone")).await?.message.contains("backed up"));
        sql.run(&format!("INSERT INTO d.{table} VALUES (99, 1.0001, 1, '2024-02-01 10:00:00', 0.1, 1, 1)")).await?;
        eventually("the pinned versions are merged", Duration::from_secs(60), || async {
            let tablet = cluster.sql().query(&format!("SHOW TABLETS FROM d.{table}")).await?.remove(0);
            ensure!(tablet.get("VersionCount").parse::<u32>()? <= 3, "{tablet:?}");
            Ok(())
        })
        .await?;
    }
    // The job continues from its record, after the frontend and the backend have restarted.
    cluster.crash("be-1").await?;
    cluster.crash("fe-1").await?;
    cluster.until_alive().await?;
    std::fs::remove_file(hold)?;
    let mut sql = cluster.sql();
    let bytes = sql.job_finished("SHOW BACKUP FROM d").await?.get("BytesTotal").to_owned();
    for (database, properties) in [("e", "PROPERTIES ('force_download' = 'true')"), ("f", "")] {
        restore(&mut sql, database, properties).await?;
        assert_eq!(answers(&mut sql, database).await?, expected, "{database}");
    }
    // Full reuse shows that the files have the snapshot's column types; otherwise they would be rewritten.
    restore(&mut sql, "e", "").await?;
    assert_eq!(sql.job_finished("SHOW RESTORE FROM e").await?.get("ReusedBytes"), bytes);
    Ok(())
}

/// A cluster with the fixture as repository `r`, and with its rows freshly loaded in database `d`.
async fn with_old_snapshot() -> anyhow::Result<(Cluster, Sql)> {
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    let mut tar = Command::new("tar");
    run(tar.arg("-C").arg(cluster.repos()).args(["--no-same-owner", "-xzmf"]).arg(fixture("repository.tar.gz")))
        .await?;
    let mut sql = cluster.sql();
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION '{}'", cluster.location("r"))).await?;
    create_tables(&mut sql, "d").await?;
    load(&mut sql, 1..=10).await?;
    Ok((cluster, sql))
}

async fn run(command: &mut Command) -> Outcome {
    let output = command.output().await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Loads one Parquet file per table into a new database, and compares it with `d`.
async fn compare_files(cluster: &Cluster, database: &str, file_of: impl Fn(&str) -> PathBuf) -> Outcome {
    let mut sql = cluster.sql();
    create_tables(&mut sql, database).await?;
    for table in TABLES {
        let rows = std::fs::read(file_of(table)).with_context(|| table)?;
        StreamLoad::new(cluster.frontend(), database, table).header("format", "parquet").must_succeed(rows).await?;
    }
    assert_eq!(answers(&mut sql, database).await?, answers(&mut sql, "d").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_snapshot_with_wider_files_is_verified_restored_and_exported_with_its_rows() -> Outcome {
    let (cluster, mut sql) = with_old_snapshot().await?;
    sql.run("VERIFY SNAPSHOT s ON r").await?;
    assert_eq!(sql.job_finished("SHOW VERIFY ON r").await?.get("Status"), "[OK]");
    let expected = answers(&mut sql, "d").await?;
    // Restore into new tables, then over them. With two replicas, one copies from its peer.
    for _ in 0..2 {
        restore(&mut sql, "e", "PROPERTIES ('replication_num' = '2')").await?;
        assert_eq!(answers(&mut sql, "e").await?, expected);
    }
    let to = cluster.dir().join("export");
    let mut export = Command::new(program("cofferctl")?);
    export.args(["repository", "export", "--snapshot", "s", "--location", &cluster.location("r"), "--to"]).arg(&to);
    run(&mut export).await?;
    compare_files(&cluster, "exported", |table| to.join(table).join("part-00000.parquet")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_reader_narrows_wider_files_and_refuses_other_types() -> Outcome {
    let test = "widened_columns::the_python_reader_narrows_wider_files_and_refuses_other_types";
    let Some(python) = python(test).await? else { return Ok(()) };
    let (cluster, _) = with_old_snapshot().await?;
    let (clients, to) = (coffer_tests::crate_dir().join("clients"), cluster.dir().join("rescued"));
    let repository = cluster.repos().join("r/__coffer_repository_r");
    run(Command::new(&python).arg(clients.join("read_repository.py")).arg(repository).args(["s", "--to"]).arg(&to))
        .await?;
    compare_files(&cluster, "rescued", |table| to.join(format!("{table}.parquet"))).await?;
    run(Command::new(&python).arg("-B").arg(clients.join("check_reader.py"))).await
}
