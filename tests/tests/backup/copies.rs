//! COPY, `copy_to`, REPAIR from a copy, and `cofferctl repository copy`.

use crate::incremental_support::{Database, Site, number};
use anyhow::Result;
use coffer_tests::mysql::Row;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome};
use std::path::Path;

const ENCRYPTED: &str = "PROPERTIES ('encryption.passphrase' = 'a second key')";

async fn create_second(db: &Database<'_>, access: &str, properties: &str) -> Outcome {
    db.run(&format!("CREATE REPOSITORY b WITH {access} ON LOCATION '{}' {properties}", db.site.cluster.location("b")))
        .await
}

async fn copy(db: &Database<'_>, statement: &str) -> Result<Row> {
    db.run(statement).await?;
    db.sql().job_end("SHOW COPY").await
}

pub(crate) fn rot(pack: &Path) -> Outcome {
    let mut bytes = std::fs::read(pack)?;
    bytes[40] ^= 1;
    Ok(std::fs::write(pack, bytes)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_survives_failures_and_restores_without_the_original() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2)).await?;
    let mut db = site.database("d").await?;
    create_second(&db, "BROKER local_broker", ENCRYPTED).await?;
    db.load_and_back_up("s1").await?;
    db.check_refused("COPY SNAPSHOT s1 FROM d TO d", "the same repository").await?;
    db.check_refused("COPY SNAPSHOT nope FROM d TO b", "does not exist").await?;

    site.pause_at("COPYING")?;
    db.run("COPY SNAPSHOT s1 FROM d TO b").await?;
    db.wait_for_state("SHOW COPY", "COPYING").await?;
    db.check_drop_refused("s1", "COPY job").await?;
    db.check_refused("DROP REPOSITORY b", "CANCEL COPY").await?;
    assert_eq!(copy(&db, "CANCEL COPY ON b").await?.get("State"), "CANCELLED");
    assert!(db.labels_in("b").await?.is_empty());

    db.run("COPY SNAPSHOT s1 FROM d TO b").await?;
    site.cluster.crash("fe-1").await?;
    site.cluster.until_alive().await?;
    site.cluster.node("be-1").kill();
    site.resume()?;
    assert_eq!(db.sql().job_finished("SHOW COPY").await?.get("Status"), "[OK]");
    site.cluster.node("be-1").start()?;
    site.cluster.until_alive().await?;

    let before = db.files("packs");
    db.load_and_back_up("s2").await?;
    let new: u64 =
        (&db.files("packs") - &before).iter().map(|pack| pack.metadata().map_or(0, |found| found.len())).sum();
    assert_eq!(number(&db.sql().query("EXPLAIN COPY SNAPSHOT s2 FROM d TO b").await?[0], "Bytes")?, new);
    let job = copy(&db, "COPY REPOSITORY d TO b").await?;
    assert_eq!(["Copied", "Unchanged", "BytesDone"].map(|name| job.get(name)), ["1", "1", &new.to_string()]);

    std::fs::remove_dir_all(db.root())?;
    db.repository = "b".to_owned();
    db.check_all_restores().await
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_not_copied_and_repair_takes_blobs_from_the_copy() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    create_second(&db, "LOCAL", ENCRYPTED).await?;
    db.load_and_back_up("s1").await?;
    let first = db.files("packs");
    db.load_and_back_up("s2").await?;
    (&db.files("packs") - &first).iter().try_for_each(|pack| rot(pack))?;
    let job = copy(&db, "COPY REPOSITORY d TO b").await?;
    assert!(job.get("Status").starts_with("[CORRUPT, msg: snapshot 's2'"), "{job:?}");
    assert_eq!(db.labels_in("b").await?, ["s1".to_owned()].into());
    assert_ne!(db.show_snapshot("s2").await?.get("Status"), "OK");

    // This cluster has none of the files.
    first.iter().try_for_each(|pack| rot(pack))?;
    let other = site.peer().await?;
    let mut sql = other.cluster.sql();
    sql.run(&db.create_repository).await?;
    sql.run(&format!(
        "CREATE READ ONLY REPOSITORY b WITH LOCAL ON LOCATION '{}' {ENCRYPTED}",
        site.cluster.location("b")
    ))
    .await?;
    sql.run("REPAIR SNAPSHOT s1 ON d").await?;
    assert_eq!(sql.job_finished("SHOW VERIFY").await?.get("Status"), "[OK]");
    db.check_restore("s1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_scheduled_copy_is_restored_by_time_beside_a_manual_backup() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    create_second(&db, "LOCAL", "").await?;
    db.load("t", 1).await?;
    db.run("BACKUP SNAPSHOT d.manual TO b PROPERTIES ('wait' = 'true')").await?;
    db.load("t", 1).await?;
    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('keep_last' = '20', 'copy_to' = 'b')")
        .await?;
    db.run_schedule().await?;
    let moment = db.moment().await?;
    db.load("t", 1).await?;
    // The cluster remembers eight backups per repository, and ten jobs.
    for _ in 0..11 {
        db.run_schedule().await?;
    }
    db.repository = "b".to_owned();
    db.check_moments(&site, &[moment]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_keeps_its_copy_current_under_its_own_retention() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    let create = "CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('keep_last' = '1', 'copy_to' = 'b', 'copy_keep_last' = '2')";
    db.check_refused(create, "does not exist").await?;
    create_second(&db, "LOCAL", "").await?;
    db.run(create).await?;
    db.check_refused("DROP REPOSITORY b", "copies to it").await?;
    let mut labels = Vec::new();
    for _ in 0..3 {
        db.load("t", 1).await?;
        labels.push(db.run_schedule().await?);
    }
    assert_eq!(db.labels_in("d").await?, [labels[2].clone()].into());
    assert_eq!(db.labels_in("b").await?, labels[1..].iter().cloned().collect());
    let health = db.protection().await?;
    assert_eq!(["Status", "CopyRepository", "CopyLag"].map(|name| health.get(name)), ["OK", "b", "0"]);

    // A hold on the original keeps the copy, even if retention runs before the next COPY job.
    db.run(&format!("ALTER SNAPSHOT {} ON d SET ('hold' = 'true')", labels[2])).await?;
    db.load("t", 1).await?;
    labels.push(db.run_schedule().await?);
    db.check_refused(&format!("DROP SNAPSHOT {} ON b", labels[2]), "is on hold").await?;
    db.run(&format!("ALTER SNAPSHOT {} ON b SET ('hold' = 'false')", labels[2])).await?;
    db.run("ALTER BACKUP SCHEDULE d SET ('copy_keep_last' = '1')").await?;
    db.wait_for_schedule(|row| row.get("Activity") == "IDLE").await?;
    assert_eq!(db.labels_in("b").await?, labels[2..].iter().cloned().collect());

    db.run(&format!("DROP SNAPSHOT {} ON b", labels[3])).await?;
    assert!(db.protection().await?.get("Detail").contains("is gone"));

    let (there, away) = (site.cluster.repos().join("b"), site.cluster.repos().join("away"));
    std::fs::rename(&there, &away)?;
    db.run("RUN BACKUP SCHEDULE d").await?;
    db.wait_for_schedule(|row| row.get("LastError").contains("s behind") && row.get("CopyLag") != "0").await?;
    assert!(db.protection().await?.get("Cause").contains("STALLED"));
    std::fs::rename(&away, &there)?;
    db.wait_for_schedule(|row| (row.get("CopyLag"), row.get("LastError")) == ("0", "NULL")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cofferctl_copies_without_a_cluster_and_keeps_credentials_out_of_a_plain_target() -> Outcome {
    let site = Site::small().await?;
    let mut db = site
        .database_with(
            "d",
            format!("CREATE REPOSITORY d WITH LOCAL ON LOCATION '{}' {ENCRYPTED}", site.cluster.location("d")),
        )
        .await?;
    db.load_and_back_up("s1").await?;
    db.run("BACKUP GLOBAL SNAPSHOT g TO d").await?;
    let (from, to) = (site.cluster.location("d"), site.cluster.location("b"));
    for (options, code, exists) in
        [(&[][..], 2, false), (&["--decrypt", "--dry-run"], 0, false), (&["--decrypt"], 0, true), (&[], 0, true)]
    {
        let mut command = tokio::process::Command::new(program("cofferctl")?);
        command.args(["repository", "copy", "--location", &from, "--to", &to, "--to-repository", "b"]).args(options);
        let output = command.env("COFFER_PASSPHRASE", "a second key").output().await?;
        assert_eq!((output.status.code(), site.cluster.repos().join("b").exists()), (Some(code), exists), "{output:?}");
    }
    let other = site.peer().await?;
    other.cluster.sql().run(&format!("CREATE REPOSITORY b WITH LOCAL ON LOCATION '{to}'")).await?;
    let plan = format!("{:?}", other.cluster.sql().query("EXPLAIN RESTORE GLOBAL SNAPSHOT g FROM b").await?);
    assert!(plan.contains("ALTER REPOSITORY `d` SET PROPERTIES") && plan.contains("encryption.passphrase"), "{plan}");

    create_second(&db, "LOCAL", "").await?;
    assert_eq!(copy(&db, "COPY REPOSITORY b TO d").await?.get("Unchanged"), "2");
    db.repository = "b".to_owned();
    db.check_restore("s1").await
}
