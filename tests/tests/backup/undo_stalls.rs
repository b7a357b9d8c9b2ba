//! A continuous backup keeps up with restores, silent backends and a decommission.

use crate::incremental_support::{Database, Site, TIMEOUT};
use anyhow::{Result, ensure};
use coffer_tests::{Cluster, Outcome, eventually};
use std::time::Duration;

/// Longer than it takes for a silent backend to count as dead, and shorter than for its connection to break.
const SILENCE_LIMIT: Duration = Duration::from_secs(15);

async fn archived_bytes(db: &Database<'_>) -> Result<u64> {
    db.wait_for_archive().await?;
    db.files("archive").iter().map(|path| Ok(path.metadata()?.len())).sum()
}

async fn restore(db: &Database<'_>, time: &str, tables: &str) -> Outcome {
    db.run(&format!("RESTORE DATABASE d FROM d AS OF '{time}' ON ({tables})")).await?;
    db.sql().job_finished("SHOW RESTORE").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_and_recovered_rows_are_not_uploaded_again_and_need_no_particular_snapshot() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.run("CREATE TABLE big (k INT, v STRING) UNIQUE KEY (k) DISTRIBUTED BY HASH (k) BUCKETS 2").await?;
    db.start_archive("1 SECOND").await?;
    let noise =
        |seed: u64| format!("{:016x}", seed.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29).wrapping_pow(3));
    let row = |key: u64| format!("({key}, '{}')", (key * 500..key * 500 + 500).map(noise).collect::<String>());
    db.run(&format!("INSERT INTO big VALUES {}", (0..120).map(row).collect::<Vec<_>>().join(", "))).await?;
    let early = db.moment().await?;
    db.run("DELETE FROM big WHERE k = 1").await?;
    let second = db.run_schedule().await?;
    let before = archived_bytes(&db).await?;

    let good = db.moments(&["INSERT INTO big VALUES (2, 'new')", "DELETE FROM big WHERE k < 9"]).await?.remove(0);
    restore(&db, &good.time, "big AS beside").await?;
    let changes = [
        "INSERT INTO beside VALUES (3, 'newer')",
        "DROP TABLE beside",
        "RECOVER TABLE beside",
        "INSERT OVERWRITE TABLE beside VALUES (4, 'only')",
        "RECOVER PARTITION beside FROM beside",
    ];
    db.moments(&changes).await?;
    restore(&db, &good.time, "big").await?;
    let after = archived_bytes(&db).await?;
    assert!(after - before < before / 4, "{before} bytes, then {after}");
    // The segment has no version from before its snapshot.
    restore(&db, &early.time, "big AS earlier").await?;
    assert!(archived_bytes(&db).await? - after > before / 2);

    let moments = [db.moment().await?];
    db.check_moments(&site, &moments).await?;
    db.wait_for_leases(0).await?;
    db.run(&format!("DROP SNAPSHOT `{second}` ON d")).await?;
    db.run("PRUNE REPOSITORY d").await?;
    db.check_moments(&site, &moments).await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_replica_uploads_for_a_silent_backend() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0)).await?;
    let mut db = site.database("d").await?;
    db.run("CREATE TABLE u (k INT, v INT) DISTRIBUTED BY HASH (k) BUCKETS 4 PROPERTIES ('replication_num' = '2')")
        .await?;
    db.start_archive("1 SECOND").await?;
    db.run("PAUSE BACKUP SCHEDULE d").await?;
    db.load("u", 1).await?;
    site.cluster.node("be-1").pause()?;
    db.run("RESUME BACKUP SCHEDULE d").await?;
    let archived = tokio::time::timeout(SILENCE_LIMIT, db.wait_for_archive()).await;
    site.cluster.node("be-1").resume()?;
    archived?
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decommission_waits_until_dropped_tablets_are_archived() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0)).await?;
    let mut db = site.database("d").await?;
    db.run("DROP TABLE t FORCE").await?;
    db.run("CREATE TABLE u (k INT, v INT) DISTRIBUTED BY HASH (k) BUCKETS 4 PROPERTIES ('replication_num' = '1')")
        .await?;
    db.start_archive("1 SECOND").await?;
    db.run("PAUSE BACKUP SCHEDULE d").await?;
    db.load("u", 1).await?;
    let moments = [db.moment().await?];
    db.run("DROP TABLE u FORCE").await?;
    let backends = async || db.sql().query("SHOW BACKENDS").await;
    db.run(&format!("ALTER SYSTEM DECOMMISSION BACKEND '{}'", backends().await?[0].get("BackendId"))).await?;
    let leaving = backends().await?.remove(0);
    assert!(leaving.get("ErrMsg").contains("2 dropped tablets until a continuous backup"), "{leaving:?}");
    db.run("RESUME BACKUP SCHEDULE d").await?;
    eventually("the backend is removed", TIMEOUT, || async {
        ensure!(backends().await?.len() == 1);
        Ok(())
    })
    .await?;
    db.check_moments(&site, &moments).await
}
