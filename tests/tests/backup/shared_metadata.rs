//! Snapshots that are large enough to share their metadata, and to carry over unchanged partitions.

use crate::incremental_support::{Database, INCREMENTAL, Site, Sizes, TIMEOUT};
use crate::verify::job;
use anyhow::{Context, Result, ensure};
use coffer_tests::{Outcome, eventually};
use tokio::process::Command;

/// Adds a table of 300 tablets, with enough partitions for a shared meta.
async fn add_large_table(db: &Database<'_>) -> Outcome {
    db.run(
        "CREATE TABLE large (k INT, v SMALLINT) DUPLICATE KEY(k) PARTITION BY RANGE(k) (FROM (0) TO (1000) INTERVAL 10)
         DISTRIBUTED BY HASH(k) BUCKETS 3 PROPERTIES ('replication_num' = '1')",
    )
    .await?;
    let rows: Vec<String> = (0..500).map(|row| format!("({}, {row})", 2 * row)).collect();
    db.run(&format!("INSERT INTO large VALUES {}", rows.join(", "))).await
}

async fn back_up(db: &mut Database<'_>, label: &str) -> Result<Sizes> {
    db.start_backup(label, INCREMENTAL).await?;
    db.finish_backup().await
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_metadata_survives_ddl_damage_and_dropped_bases() -> Outcome {
    let test = "shared_metadata::shared_metadata_survives_ddl_damage_and_dropped_bases";
    let Some(python) = crate::rescue::python(test).await? else { return Ok(()) };
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    add_large_table(&db).await?;
    back_up(&mut db, "s1").await?;
    db.back_up_without_upload("s2").await?;
    let added: u64 = db.files("__ss_s2").iter().flat_map(|path| path.metadata()).map(|found| found.len()).sum();
    assert!(added < 8 << 10, "{added}");

    db.run("ALTER TABLE large MODIFY COLUMN v INT, ADD COLUMN w INT DEFAULT '7'").await?;
    db.run("INSERT INTO large VALUES (5, 100000, 1)").await?;
    db.load("t", 1).await?;
    let base = db.last;
    back_up(&mut db, "s3").await?.assert_extends(base);
    db.drop_snapshot("s1").await?;
    db.drop_snapshot("s2").await?;
    db.prune(&[]).await?;

    let layers = db.files("packs").into_iter().find(|path| path.parent().is_some_and(|folder| folder.ends_with("fe")));
    std::fs::remove_file(layers.context("no metadata pack")?)?;
    db.check_restore("s3").await?;
    assert!(job(&db, "VERIFY SNAPSHOT s3 ON d").await?.get("Status").starts_with("[CORRUPT"));
    let repaired = job(&db, "REPAIR SNAPSHOT s3 ON d").await?;
    assert_eq!(["Status", "RepairedPacks"].map(|name| repaired.get(name)), ["[OK]", "1"]);

    let (reader, to) = (coffer_tests::crate_dir().join("clients/read_repository.py"), site.cluster.dir().join("out"));
    let output = Command::new(python).arg(reader).arg(db.root()).args(["s3", "--to"]).arg(to).output().await?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && printed.contains("large: whole, 501 rows"), "{output:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn carried_partitions_survive_a_new_leader_and_need_no_backend() -> Outcome {
    let site = Site::small().await?;
    let (mut db, frontend) = (site.database("d").await?, site.cluster.frontend());
    add_large_table(&db).await?;
    back_up(&mut db, "first").await?;
    for state in ["UPLOAD_SNAPSHOT", "UPLOADING", "UPLOAD_INFO.begun"] {
        let (base, label) = (db.last, state.trim_end_matches(".begun"));
        db.load("t", 1).await?;
        db.start_paused(label, state).await?;
        if label != state {
            db.wait_for_leases(0).await?;
        }
        frontend.kill();
        site.resume()?;
        frontend.start()?;
        site.cluster.until_alive().await?;
        db.finish_backup().await?.assert_extends(base);
    }

    let backend = site.cluster.of("be-").next().context("no backend")?;
    db.start_paused("last", "PENDING").await?;
    backend.kill();
    site.resume()?;
    assert_eq!(db.finish_backup().await?.new, 0);
    eventually("the leader knows that the backend is down", TIMEOUT, || async {
        ensure!(db.sql().query("SHOW BACKENDS").await?[0].get("Alive") == "false");
        Ok(())
    })
    .await?;
    backend.start()?;
    site.cluster.until_alive().await?;
    db.check_restore("last").await
}
