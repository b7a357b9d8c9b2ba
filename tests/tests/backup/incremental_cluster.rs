//! Incremental backups while the cluster changes: fail-over, lost and moved replicas, a rollback, a second cluster.

use crate::incremental_support::{Database, Site, TIMEOUT};
use anyhow::{Context, Result, ensure};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Node, Outcome, eventually};
use std::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn reuse_survives_a_frontend_failover() -> Outcome {
    let site = Site::start(Cluster::builder().frontends(3).brokers(0)).await?;
    let mut db = site.database("d").await?;
    db.back_up_and_compact().await?;
    let base = db.last;
    db.start_paused("interrupted", "UPLOADING").await?;
    let old = site.cluster.leader().await?;
    old.kill();
    eventually("another frontend leads", TIMEOUT, || async {
        ensure!(site.cluster.leader().await?.name != old.name, "{} is still the leader", old.name);
        Ok(())
    })
    .await?;
    site.resume()?;
    db.finish_backup().await?.assert_extends(base);
    db.load_and_back_up("new_leader").await?;
    db.check_all_restores().await
}

async fn show_backend(cluster: &Cluster, backend: &Node) -> Result<Option<Row>> {
    let rows = cluster.sql().query("SHOW BACKENDS").await?;
    Ok(rows.into_iter().find(|row| format!("{}:{}", row.get("Host"), row.get("HeartbeatPort")) == backend.grpc))
}

/// Waits until the backend's `Alive` column equals `alive`, or, if `alive` is `None`, until it has left the cluster.
async fn wait_for_backend(cluster: &Cluster, backend: &Node, alive: Option<bool>) -> Outcome {
    eventually(&format!("Alive of {} is {alive:?}", backend.name), TIMEOUT, || async {
        let row = show_backend(cluster, backend).await?;
        ensure!(row.as_ref().map(|row| row.get("Alive") == "true") == alive, "{row:?}");
        Ok(())
    })
    .await
}

/// Loads rows, kills `backend` and backs up, so that its tablets are uploaded from their other replicas.
async fn back_up_without(db: &mut Database<'_>, backend: &Node, label: &str) -> Outcome {
    db.load("t", 1).await?;
    backend.kill();
    wait_for_backend(&db.site.cluster, backend, Some(false)).await?;
    db.back_up_new_rows(label).await.map(drop)
}

async fn restart(cluster: &Cluster, backend: &Node) -> Outcome {
    backend.start()?;
    wait_for_backend(cluster, backend, Some(true)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn reuse_survives_uploads_by_other_repaired_and_moved_replicas() -> Outcome {
    let site = Site::start(Cluster::builder().backends(3).brokers(0)).await?;
    let cluster = &site.cluster;
    let mut db = site.database("d").await?;
    db.back_up_and_compact().await?;
    let tablet = db.sql().scalar("SHOW TABLETS FROM t PARTITION (p1)").await?;
    let replica = |backend: &Node| backend.data.join("data").join(&tablet);
    let mut holders = cluster.of("be-").filter(|backend| replica(backend).exists());
    let (first, second) = holders.next().zip(holders.next()).context("the tablet needs two replicas")?;

    back_up_without(&mut db, second, "first_replica").await?;

    std::fs::remove_dir_all(replica(second))?;
    restart(cluster, second).await?;
    eventually("the replica is repaired", TIMEOUT, || async {
        ensure!(replica(second).join("meta").exists(), "it is missing");
        Ok(())
    })
    .await?;
    db.wait_for_compaction().await?;
    back_up_without(&mut db, first, "repaired_replica").await?;
    restart(cluster, first).await?;

    db.run(&format!("ALTER SYSTEM DECOMMISSION BACKEND '{}'", first.grpc)).await?;
    wait_for_backend(cluster, first, None).await?;
    back_up_without(&mut db, second, "moved_replica").await?;
    restart(cluster, second).await?;
    db.check_all_restores().await
}

/// Stops every node, applies `change` to each, and starts them again.
async fn while_stopped(cluster: &Cluster, change: impl Fn(&Node) -> Outcome) -> Outcome {
    cluster.nodes().iter().for_each(Node::kill);
    cluster.nodes().iter().try_for_each(change)?;
    cluster.nodes().iter().try_for_each(Node::start)?;
    cluster.until_alive().await
}

async fn partition_versions(db: &Database<'_>) -> Result<Vec<[String; 2]>> {
    let rows = db.sql().query("SHOW PARTITIONS FROM t").await?;
    Ok(rows.iter().map(|row| ["PartitionId", "VisibleVersion"].map(|column| row.get(column).to_owned())).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_cluster_does_not_reuse_other_rows_with_the_same_versions() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    let common = db.load_and_back_up("common").await?;
    while_stopped(&site.cluster, |node| {
        let status = Command::new("cp").arg("-a").arg(&node.data).arg(node.data.with_extension("copy")).status()?;
        ensure!(status.success(), "cannot copy the directory of {}", node.name);
        Ok(())
    })
    .await?;
    db.load_and_back_up("abandoned").await?;
    let versions = partition_versions(&db).await?;

    while_stopped(&site.cluster, |node| {
        std::fs::remove_dir_all(&node.data)?;
        Ok(std::fs::rename(node.data.with_extension("copy"), &node.data)?)
    })
    .await?;
    db.load("t", 1).await?;
    assert_eq!(partition_versions(&db).await?, versions);
    db.incremental("rolled_back").await?.assert_extends(common);
    assert_ne!(db.snapshots["rolled_back"], db.snapshots["abandoned"]);
    db.check_all_restores().await?;

    // Leave only the snapshot `abandoned`, from the discarded history, as a base.
    db.drop_snapshot("common").await?;
    db.drop_snapshot("rolled_back").await?;
    db.incremental("by_hash").await?.assert_extends(common);
    db.check_all_restores().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_cluster_reuses_the_files_that_it_restored() -> Outcome {
    let site = Site::small().await?;
    let peer = site.peer().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("s1").await?;
    db.load_and_back_up("s2").await?;

    let mut copy = db.copy_to(&peer, "s2").await?;
    copy.back_up_without_upload("s3").await?;
    copy.load_and_back_up("s4").await?;
    db.drop_snapshot("s1").await?;
    db.drop_snapshot("s2").await?;
    copy.check_restore("s3").await?;
    copy.check_restore("s4").await
}
