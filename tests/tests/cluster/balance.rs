//! New backends get their share of the replicas, while loads go on.

use anyhow::{Context, ensure};
use coffer_tests::cluster::{BROKER, READY_LIMIT};
use coffer_tests::data::create;
use coffer_tests::loads::{compare, load};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(240);

async fn until_state(cluster: &Cluster, state: &str, limit: Duration) -> anyhow::Result<Row> {
    eventually(&format!("balancing is {state}"), limit, || async {
        let row = cluster.sql().query("SHOW PROC '/cluster_balance'").await?.pop().context("a row")?;
        ensure!(row.get("State") == state, "{row:?}");
        Ok(row)
    })
    .await
}

/// Takes an incremental backup, and returns the bytes that it reused.
async fn back_up(sql: &mut Sql, label: &str) -> anyhow::Result<u64> {
    sql.run(&format!("BACKUP SNAPSHOT d.{label} TO r PROPERTIES ('type' = 'incremental')")).await?;
    Ok(sql.job_finished("SHOW BACKUP FROM d").await?.get("ReusedBytes").parse()?)
}

/// The backends of each tablet of a table.
async fn placement(sql: &mut Sql, table: &str) -> anyhow::Result<Vec<String>> {
    Ok(sql
        .query(&format!("SHOW TABLETS FROM {table}"))
        .await?
        .iter()
        .map(|row| row.get("BackendId").to_owned())
        .collect())
}

/// Creates and loads tables with one, two and three replicas, and a colocation group.
async fn create_tables(cluster: &Cluster, sql: &mut Sql) -> Outcome {
    sql.run("CREATE DATABASE d").await?;
    for (table, buckets, replicas) in [("single", 8, 1), ("triple", 5, 3), ("busy", 4, 2)] {
        sql.run(&create(&format!("d.{table}"), buckets, replicas)).await?;
        load(cluster, table, 0).await?;
    }
    for table in ["left_side", "right_side"] {
        sql.run(&create(&format!("d.{table}"), 3, 1).replace("PROPERTIES (", "PROPERTIES ('colocate_with' = 'g', "))
            .await?;
        load(cluster, table, 0).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn two_new_backends_get_their_share_under_a_writer() -> Outcome {
    let options = "storage_high_watermark_usage_percent = 100";
    let cluster = Cluster::builder().backends(5).config("fe", options).start().await?;
    let mut sql = cluster.sql();
    let late = format!("'{}', '{}'", cluster.node("be-4").grpc, cluster.node("be-5").grpc);
    sql.run(&format!("ALTER SYSTEM DROPP BACKEND {late}")).await?;
    create_tables(&cluster, &mut sql).await?;
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER {BROKER} ON LOCATION '{}'", cluster.location("r"))).await?;
    back_up(&mut sql, "first").await?;
    let unchanged = back_up(&mut sql, "unchanged").await?;
    sql.run(&format!("ALTER SYSTEM ADD BACKEND {late}")).await?;
    cluster.until_alive().await?;
    ensure!(until_state(&cluster, "DISABLED", READY_LIMIT).await?.get("MovedReplicas") == "0");

    let done = AtomicBool::new(false);
    let write = async {
        let mut loads = 1;
        while !done.load(Ordering::Relaxed) {
            load(&cluster, "busy", loads).await?;
            loads += 1;
        }
        anyhow::Ok(loads)
    };
    let balance = async {
        sql.run("ADMIN SET FRONTEND CONFIG ('disable_balance' = 'false')").await?;
        let row = until_state(&cluster, "BALANCED", TIMEOUT).await?;
        done.store(true, Ordering::Relaxed);
        anyhow::Ok(row)
    };
    let (loads, row) = tokio::try_join!(write, balance)?;

    let backends = sql.query("SHOW BACKENDS").await?;
    let counts = backends.iter().map(|row| row.get("TabletNum").parse()).collect::<Result<Vec<f64>, _>>()?;
    let mean = counts.iter().sum::<f64>() / 5.0;
    ensure!(counts.len() == 5 && counts.iter().all(|count| (count - mean).abs() <= mean / 10.0), "{counts:?}");
    ensure!(row.get("MovedReplicas").parse::<f64>()? <= mean * 3.0, "too many moves: {row:?}");
    ensure!(placement(&mut sql, "d.left_side").await? == placement(&mut sql, "d.right_side").await?);
    let reused = back_up(&mut sql, "balanced").await?;
    ensure!(unchanged > 0 && reused >= unchanged, "reused {reused} of the {unchanged} bytes from before the moves");
    eventually("every load is visible", READY_LIMIT, || compare(&cluster, "d.busy", loads)).await?;
    for table in ["d.single", "d.triple", "d.left_side", "d.right_side"] {
        compare(&cluster, table, 1).await?;
    }
    Ok(())
}
