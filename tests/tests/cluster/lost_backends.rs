//! Permanently lost backends: dropped by force, or dead beyond the repair delay. Their replicas are rebuilt elsewhere,
//! also across a kill -9 of the leader and during loads, and surplus replicas are removed.

use anyhow::{Context, ensure};
use coffer_tests::data::create;
use coffer_tests::loads::{compare, load};
use coffer_tests::{Cluster, Node, Outcome, Sql, eventually};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// General timeout, allowing for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);

/// Wait until all loaded rows are visible.
async fn until_equal(cluster: &Cluster, table: &str, loads: u64) -> Outcome {
    eventually(&format!("all rows of {table} are visible"), TIMEOUT, || compare(cluster, table, loads)).await
}

async fn create_and_load(cluster: &Cluster, tables: &[(&str, u32)]) -> Outcome {
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    for (table, replicas) in tables {
        sql.run(&create(&format!("d.{table}"), 4, *replicas)).await?;
        load(cluster, table, 0).await?;
    }
    Ok(())
}

/// The numbers of under-replicated tablets and of tablets without any replica.
async fn unhealthy_tablets(sql: &mut Sql) -> anyhow::Result<(u64, u64)> {
    let rows = sql.query("SHOW PROC '/cluster_health/tablet_health'").await?;
    let total = rows.iter().find(|row| row.get("DbId") == "Total").context("a total")?;
    ensure!(total.get("TabletNum") != "0", "{total:?}");
    Ok((total.get("ReplicaMissingNum").parse()?, total.get("UnrecoverableNum").parse()?))
}

async fn until_health_matches(cluster: &Cluster, what: &str, wanted: impl Fn((u64, u64)) -> bool) -> Outcome {
    eventually(what, TIMEOUT, || async {
        let found = unhealthy_tablets(&mut cluster.sql()).await?;
        ensure!(wanted(found), "{found:?}");
        Ok(())
    })
    .await
}

/// The tablets of a table that the catalog has on a backend.
async fn tablets_in_catalog(sql: &mut Sql, table: &str, backend: &str) -> anyhow::Result<BTreeSet<u64>> {
    let rows = sql.query(&format!("SHOW TABLETS FROM {table}")).await?;
    let here = rows.iter().filter(|row| row.get("BackendId") == backend);
    here.map(|row| row.get("TabletId").parse().context("a number")).collect()
}

fn on_disk(node: &Node) -> anyhow::Result<BTreeSet<u64>> {
    let entries = std::fs::read_dir(node.data.join("data"))?.collect::<Result<Vec<_>, _>>()?;
    Ok(entries.iter().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

async fn id_of(cluster: &Cluster, name: &str) -> anyhow::Result<String> {
    let address = &cluster.node(name).grpc;
    let rows = cluster.sql().query("SHOW BACKENDS").await?;
    let row = rows.iter().find(|row| format!("{}:{}", row.get("Host"), row.get("HeartbeatPort")) == *address);
    Ok(row.with_context(|| format!("{name} is not listed"))?.get("BackendId").to_owned())
}

/// The backends of each bucket of a table, in order.
async fn bucket_backends(sql: &mut Sql, table: &str) -> anyhow::Result<Vec<BTreeSet<String>>> {
    let mut places: std::collections::BTreeMap<u64, BTreeSet<String>> = Default::default();
    for row in sql.query(&format!("SHOW TABLETS FROM {table}")).await? {
        places.entry(row.get("TabletId").parse()?).or_default().insert(row.get("BackendId").to_owned());
    }
    Ok(places.into_values().collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_a_dropped_backend_are_rebuilt_across_a_failover() -> Outcome {
    let cluster = Cluster::builder().frontends(3).backends(4).brokers(0).start().await?;
    create_and_load(&cluster, &[("a", 2), ("b", 2), ("c", 3)]).await?;
    let mut sql = cluster.sql();
    for table in ["left", "right"] {
        sql.run(&format!(
            "CREATE TABLE d.g_{table} (k INT) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 4
             PROPERTIES (\"replication_num\" = \"2\", \"colocate_with\" = \"g\")"
        ))
        .await?;
        sql.run(&format!("INSERT INTO d.g_{table} VALUES (1), (2), (3), (4), (5), (6)")).await?;
    }
    until_health_matches(&cluster, "all is well", |found| found == (0, 0)).await?;
    let lost = id_of(&cluster, "be-2").await?;
    let held = tablets_in_catalog(&mut sql, "d.a", &lost).await?.len();
    cluster.node("be-2").kill();
    until_health_matches(&cluster, "the loss is seen", |(missing, none)| missing > 0 && none == 0).await?;
    let dead = sql.query("ADMIN SHOW REPLICA STATUS FROM d.a WHERE Status = \"DEAD\"").await?;
    ensure!(dead.len() == held && held > 0, "{held}: {dead:?}");
    sql.run(&format!("ALTER SYSTEM DROPP BACKEND \"{}\"", cluster.node("be-2").grpc)).await?;
    eventually("a replica has a new place", TIMEOUT, || async {
        let mut sql = cluster.sql();
        let mut left = 0;
        for table in ["d.a", "d.b", "d.c", "d.g_left", "d.g_right"] {
            left += tablets_in_catalog(&mut sql, table, &lost).await?.len();
        }
        ensure!(left < 5 * held, "{left}");
        Ok(())
    })
    .await?;
    let leader = cluster.leader().await?;
    leader.kill();
    until_health_matches(&cluster, "all is well again", |found| found == (0, 0)).await?;
    leader.start()?;
    let mut sql = cluster.sql();
    for table in ["d.a", "d.b", "d.c", "d.g_left", "d.g_right"] {
        ensure!(
            tablets_in_catalog(&mut sql, table, &lost).await?.is_empty(),
            "{table} counts on a backend that was dropped"
        );
        let wanted = if table == "d.c" { 3 } else { 2 };
        ensure!(bucket_backends(&mut sql, table).await?.iter().all(|backends| backends.len() == wanted), "{table}");
    }
    ensure!(
        bucket_backends(&mut sql, "d.g_left").await? == bucket_backends(&mut sql, "d.g_right").await?,
        "a group that is not together"
    );
    for table in ["a", "b", "c"] {
        load(&cluster, table, 1).await?;
        until_equal(&cluster, &format!("d.{table}"), 2).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_dead_backend_is_replaced_under_load_and_emptied_on_return() -> Outcome {
    let delay = "tablet_repair_delay_factor_second = 2\npublish_timeout_ms = 1000";
    let cluster = Arc::new(Cluster::builder().backends(4).brokers(0).config("fe", delay).start().await?);
    create_and_load(&cluster, &[("a", 2), ("b", 2)]).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let loaders: Vec<_> = ["a", "b"]
        .into_iter()
        .map(|table| {
            let (cluster, stop) = (Arc::clone(&cluster), Arc::clone(&stop));
            tokio::spawn(async move {
                let mut number = 1;
                while !stop.load(Ordering::Relaxed) {
                    load(&cluster, table, number).await?;
                    number += 1;
                }
                anyhow::Ok((table, number))
            })
        })
        .collect();
    let dead = id_of(&cluster, "be-3").await?;
    let held = on_disk(cluster.node("be-3"))?;
    ensure!(!held.is_empty(), "it holds something");
    // Loads in progress may commit just before the backend dies, and then still wait to be published.
    cluster.node("be-3").kill();
    until_health_matches(&cluster, "the loss is seen", |(missing, _)| missing > 0).await?;
    until_health_matches(&cluster, "it is replaced", |found| found == (0, 0)).await?;
    stop.store(true, Ordering::Relaxed);
    let mut sql = cluster.sql();
    for loader in loaders {
        let (table, loads) = loader.await??;
        load(&cluster, table, loads).await?;
        until_equal(&cluster, &format!("d.{table}"), loads + 1).await?;
        ensure!(tablets_in_catalog(&mut sql, &format!("d.{table}"), &dead).await?.is_empty(), "{table}");
    }
    ensure!(on_disk(cluster.node("be-3"))? == held, "nobody touched it");
    cluster.node("be-3").start()?;
    cluster.until_alive().await?;
    eventually("what it has too many is removed", TIMEOUT, || async {
        let mut wanted = tablets_in_catalog(&mut cluster.sql(), "d.reference", &dead).await?;
        wanted.extend(tablets_in_catalog(&mut cluster.sql(), "d.a", &dead).await?);
        let here = on_disk(cluster.node("be-3"))?;
        ensure!(here.is_subset(&wanted), "{here:?}, not {wanted:?}");
        Ok(())
    })
    .await?;
    until_health_matches(&cluster, "nothing is missed", |found| found == (0, 0)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replicas_are_found_again_when_their_backend_is_added_again() -> Outcome {
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    create_and_load(&cluster, &[("one", 1)]).await?;
    let address = cluster.node("be-1").grpc.clone();
    let old = id_of(&cluster, "be-1").await?;
    let mut sql = cluster.sql();
    sql.run(&format!("ALTER SYSTEM DROPP BACKEND \"{address}\"")).await?;
    until_health_matches(&cluster, "what was there cannot be read", |(_, none)| none > 0).await?;
    sql.run(&format!("ALTER SYSTEM ADD BACKEND \"{address}\"")).await?;
    until_health_matches(&cluster, "all is there again", |found| found == (0, 0)).await?;
    ensure!(tablets_in_catalog(&mut sql, "d.one", &old).await?.is_empty());
    load(&cluster, "one", 1).await?;
    until_equal(&cluster, "d.one", 2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_takes_the_place_of_another_only_after_its_own_address_was_dropped() -> Outcome {
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    create_and_load(&cluster, &[("two", 2)]).await?;
    // The address of the second backend now leads to the data of the first.
    let (first, second) = (cluster.node("be-1"), cluster.node("be-2"));
    first.kill();
    second.kill();
    std::fs::remove_dir_all(&second.data)?;
    std::fs::rename(&first.data, &second.data)?;
    second.start()?;
    eventually("the refusal", TIMEOUT, || async {
        let rows = cluster.sql().query("SHOW BACKENDS").await?;
        let cause = format!("has reached backend {}", first.grpc);
        ensure!(rows.iter().any(|row| row.get("Alive") == "false" && row.get("ErrMsg").contains(&cause)), "{rows:?}");
        Ok(())
    })
    .await?;
    cluster.sql().run(&format!("ALTER SYSTEM DROPP BACKEND '{}'", first.grpc)).await?;
    until_equal(&cluster, "d.two", 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_has_moved_comes_alive_before_its_old_address_is_dropped() -> Outcome {
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    let (old, new, mut sql) = (cluster.node("be-1"), cluster.node("be-2"), cluster.sql());
    sql.run(&format!("ALTER SYSTEM DROPP BACKEND '{}'", new.grpc)).await?;
    create_and_load(&cluster, &[("one", 1)]).await?;
    old.kill();
    new.kill();
    std::fs::remove_dir_all(&new.data)?;
    std::fs::rename(&old.data, &new.data)?;
    new.start()?;
    sql.run(&format!("ALTER SYSTEM ADD BACKEND '{}'", new.grpc)).await?;
    eventually("the new address", TIMEOUT, || async {
        let rows = cluster.sql().query("SHOW BACKENDS").await?;
        ensure!(rows.iter().map(|row| row.get("Alive")).eq(["false", "true"]), "{rows:?}");
        Ok(())
    })
    .await?;
    sql.run(&format!("ALTER SYSTEM DROPP BACKEND '{}'", old.grpc)).await?;
    until_equal(&cluster, "d.one", 1).await
}
