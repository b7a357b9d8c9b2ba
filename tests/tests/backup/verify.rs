//! VERIFY, REPAIR SNAPSHOT and continuous verification with real processes.

use crate::incremental_support::{Database, Site, TIMEOUT, contents, number};
use anyhow::{Context, Result, ensure};
use coffer_tests::http::get;
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, eventually};
use std::path::{Path, PathBuf};

/// Runs a VERIFY or REPAIR to its end.
pub(crate) async fn job(db: &Database<'_>, statement: &str) -> Result<Row> {
    db.run(statement).await?;
    db.sql().job_finished("SHOW VERIFY").await
}

fn flip(path: &Path, at: usize) -> Outcome {
    let mut bytes = std::fs::read(path)?;
    bytes[at] ^= 1;
    Ok(std::fs::write(path, bytes)?)
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

async fn metric(cluster: &Cluster, series: &str) -> Result<u64> {
    let page = get(cluster.frontend(), "/metrics").await?.1;
    Ok(page.lines().find_map(|line| line.strip_prefix(series)).with_context(|| page.clone())?.trim().parse()?)
}

/// Takes two snapshots, and returns a pack of the first that the second shares.
async fn two_snapshots(db: &mut Database<'_>) -> Result<PathBuf> {
    db.load_and_back_up("s1").await?;
    let pack = db.files("packs").pop_first().context("no pack")?;
    db.load_and_back_up("s2").await?;
    Ok(pack)
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_found_shown_and_repaired_for_every_snapshot() -> Outcome {
    let site = Site::start(Cluster::builder().backends(3).brokers(0)).await?;
    let mut db = site.database("d").await?;
    let pack = two_snapshots(&mut db).await?;
    assert_eq!(db.show_snapshot("s1").await?.get("LastVerified"), "");
    let intact = job(&db, "VERIFY REPOSITORY d").await?;
    assert_eq!(["Status", "Progress", "Snapshots", "Damage"].map(|name| intact.get(name)), ["[OK]", "100%", "2", "[]"]);
    let stored: u64 = db.files("packs").iter().map(|pack| pack.metadata().map_or(0, |found| found.len())).sum();
    assert_eq!(number(&intact, "BytesTotal")?, stored);
    assert_eq!(db.show_snapshot("s2").await?.get("LastVerified"), intact.get("CreateTime"));

    flip(&pack, 40)?;
    assert_eq!(job(&db, "VERIFY SNAPSHOT s1 ON d PROPERTIES ('mode' = 'quick')").await?.get("Status"), "[OK]");
    let found = job(&db, "VERIFY SNAPSHOT s1 ON d").await?;
    assert!(found.get("Status").starts_with("[CORRUPT") && found.get("Status").contains(name(&pack)), "{found:?}");
    assert!(found.get("Damage").contains(r#""snapshots":["s1","s2"],"partitions":["d.t.p"#), "{found:?}");
    assert!(db.show_snapshot("s2").await?.get("Status").starts_with("ERROR: Damaged"));
    assert_eq!(metric(&site.cluster, "coffer_fe_damaged_snapshots{repository=\"d\"}").await?, 2);
    let plan = db.sql().query("EXPLAIN RESTORE SNAPSHOT other.s2 FROM d").await?;
    assert!(plan.iter().any(|row| row.get("Detail").contains("known damage")), "{plan:?}");

    assert!(db.incremental("s3").await?.new > 0);
    db.check_restore("s3").await?;
    std::fs::remove_file(&pack)?;
    let repaired = job(&db, "REPAIR SNAPSHOT s2 ON d").await?;
    assert_eq!(["Status", "Mode", "RepairedPacks"].map(|name| repaired.get(name)), ["[OK]", "REPAIR", "1"]);
    assert_eq!(db.show_snapshot("s1").await?.get("Status"), "OK");
    assert_eq!(metric(&site.cluster, "coffer_fe_damaged_snapshots{repository=\"d\"}").await?, 0);
    db.check_all_restores().await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_repaired_is_listed_and_other_tables_restore() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.create_table("u", "UNIQUE").await?;
    db.load("u", 1).await?;
    db.load_and_back_up("s1").await?;
    db.run("DROP TABLE t FORCE").await?;
    let pack = db.files("packs").pop_first().context("no pack")?;
    // REPAIR succeeds while the dropped table's tablets are still on the backend, so repeat it until it fails.
    let left = eventually("a repair finds no replica", TIMEOUT, || async {
        flip(&pack, 40)?;
        let left = job(&db, "REPAIR SNAPSHOT s1 ON d").await?;
        ensure!(left.get("Status").contains("could not be repaired"), "{left:?}");
        Ok(left)
    });
    assert!(left.await?.get("Damage").contains(r#"["d.t.p1"]"#));
    db.run("RESTORE SNAPSHOT copy.s1 FROM d ON (u)").await?;
    db.sql().job_finished("SHOW RESTORE FROM copy").await?;
    assert_eq!(contents(site.cluster.sql().in_database("copy")).await?["u"], db.snapshots["s1"]["u"]);
    db.run("RESTORE SNAPSHOT copy.s1 FROM d ON (t)").await?;
    assert_eq!(db.sql().job_end("SHOW RESTORE FROM copy").await?.get("State"), "CANCELLED");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_outside_a_damaged_manifest_part_restore() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0)).await?;
    let mut db = site.database("d").await?;
    for table in ["a", "b"] {
        let create = "(k INT) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('replication_num' = '1')";
        db.run(&format!("CREATE TABLE {table} {create}")).await?;
        db.run(&format!("INSERT INTO {table} VALUES (1)")).await?;
    }
    db.backup("s", "").await?;
    let parts: Vec<PathBuf> =
        db.files("__ss_s").into_iter().filter(|path| name(path).starts_with("__manifest_")).collect();
    assert_eq!(parts.len(), 2);
    for (round, part) in parts.iter().enumerate() {
        flip(part, 30)?;
        let found = job(&db, "VERIFY SNAPSHOT s ON d PROPERTIES ('mode' = 'quick')").await?;
        let spared: Vec<&str> =
            ["a", "b"].into_iter().filter(|t| !found.get("Damage").contains(&format!("d.{t}.{t}"))).collect();
        assert!(spared.len() == 1 && found.get("Damage").contains(name(part)), "{found:?}");
        db.run(&format!("RESTORE SNAPSHOT copy{round}.s FROM d ON ({})", spared[0])).await?;
        db.sql().job_finished(&format!("SHOW RESTORE FROM copy{round}")).await?;
        assert_eq!(db.sql().scalar(&format!("SELECT k FROM copy{round}.{}", spared[0])).await?, "1");
        flip(part, 30)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_cancelled_or_survives_a_crash_and_bad_statements_are_refused() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    let pack = two_snapshots(&mut db).await?;
    db.run("CREATE USER eve").await?;
    for (statement, text) in [
        ("VERIFY SNAPSHOT nope ON d", "does not exist"),
        ("VERIFY REPOSITORY nope", "does not exist"),
        ("VERIFY REPOSITORY d PROPERTIES ('sample' = '5')", "such as 5%"),
        ("CANCEL VERIFY", "No matching verify job"),
    ] {
        assert!(db.sql().error(statement).await?.message.contains(text), "{statement}");
        assert!(site.cluster.sql().as_user("eve", "").error(statement).await?.message.contains("ADMIN"), "{statement}");
    }
    site.pause_at("VERIFYING")?;
    db.run("VERIFY REPOSITORY d").await?;
    db.wait_for_state("SHOW VERIFY", "VERIFYING").await?;
    assert_eq!(db.sql().query("SHOW VERIFY ON d").await?[0].get("Status"), "[RUNNING]");
    assert!(db.sql().error("DROP REPOSITORY d").await?.message.contains("CANCEL VERIFY"));
    db.run("CANCEL VERIFY").await?;
    assert!(db.sql().job_end("SHOW VERIFY").await?.get("Status").contains("user cancelled"));

    flip(&pack, 40)?;
    db.run("VERIFY REPOSITORY d").await?;
    db.wait_for_state("SHOW VERIFY", "VERIFYING").await?;
    site.cluster.crash("fe-1").await?;
    site.resume()?;
    assert_eq!(db.sql().job_finished("SHOW VERIFY").await?.get("DamagedObjects"), "1");
    Ok(())
}

async fn run_schedule(db: &Database<'_>) -> Result<Row> {
    db.run("RUN BACKUP SCHEDULE s").await?;
    eventually("the schedule is idle", TIMEOUT, || async {
        let row = db.sql().query("SHOW BACKUP SCHEDULES").await?.remove(0);
        ensure!(row.get("Activity") == "IDLE", "{row:?}");
        Ok(row)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_verifies_in_turns_and_its_next_run_replaces_what_is_damaged() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.run("CREATE BACKUP SCHEDULE s FOR DATABASE d TO d EVERY 1 WEEK PROPERTIES ('verify_every' = '52 WEEK')").await?;
    let first = run_schedule(&db).await?.get("LastSnapshot").to_owned();
    let (turn, listed) = (db.sql().query("SHOW VERIFY").await?.remove(0), db.show_snapshot(&first).await?);
    assert!(
        turn.get("Schedule") == "s" && turn.get("Sample").starts_with('0') && turn.get("Status") == "[OK]",
        "{turn:?}"
    );
    assert!(!listed.get("LastChecked").is_empty() && listed.get("LastVerified").is_empty(), "{listed:?}");

    flip(&db.files("packs").pop_first().context("no pack")?, 40)?;
    db.run("ALTER BACKUP SCHEDULE s SET ('verify_every' = '1 SECOND')").await?;
    let found = eventually("a turn finds the damage", TIMEOUT, || async {
        let row = run_schedule(&db).await?;
        ensure!(row.get("LastError").contains("1 damaged object"), "{row:?}");
        Ok(row)
    });
    let damaged = found.await?.get("LastSnapshot").to_owned();
    assert!(db.show_snapshot(&damaged).await?.get("Status").starts_with("ERROR: Damaged"));
    assert_eq!(metric(&site.cluster, "coffer_fe_backup_schedule_failed{schedule=\"s\"}").await?, 1);

    db.run("ALTER BACKUP SCHEDULE s SET ('keep_last' = '1', 'verify_every' = '1 SECOND')").await?;
    let healthy = eventually("a new snapshot is verified", TIMEOUT, || async {
        let row = run_schedule(&db).await?;
        let listed = db.show_snapshot(row.get("LastSnapshot")).await?;
        ensure!(row.get("LastError") == "NULL" && !listed.get("LastVerified").is_empty(), "{row:?} {listed:?}");
        Ok(row.get("LastSnapshot").to_owned())
    });
    let healthy = healthy.await?;
    db.snapshots.insert(healthy.clone(), contents(db.sql()).await?);
    metric(&site.cluster, "coffer_fe_last_verification_age_seconds{coverage=\"full\",repository=\"d\"}").await?;
    db.check_restore(&healthy).await
}

/// Checks that damage to `s1` is known, and that it is recorded for `s2` too after a quick verification.
async fn check_damage_is_remembered(db: &mut Database<'_>) -> Outcome {
    assert!(db.show_snapshot("s1").await?.get("Status").starts_with("ERROR: Damaged"));
    let protection = db.sql().query("SHOW PROC '/protection'").await?;
    assert!(protection.iter().any(|row| row.get("Cause").contains("DAMAGED")), "{protection:?}");
    assert!(db.incremental("s3").await?.new > 0);
    db.check_restore("s3").await?;
    assert_eq!(job(db, "VERIFY SNAPSHOT s3 ON d PROPERTIES ('mode' = 'quick')").await?.get("Status"), "[OK]");
    assert!(db.show_snapshot("s2").await?.get("Status").contains("cannot be restored"));
    assert_eq!(job(db, "REPAIR SNAPSHOT s1 ON d").await?.get("Status"), "[OK]");
    assert_eq!(db.show_snapshot("s1").await?.get("Status"), "OK");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_a_restore_finds_is_remembered() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    flip(&two_snapshots(&mut db).await?, 40)?;
    assert!(db.check_restore("s1").await.is_err());
    assert!(!db.files("verification").is_empty());
    check_damage_is_remembered(&mut db).await
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_a_verification_cannot_store_is_remembered() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    flip(&two_snapshots(&mut db).await?, 40)?;
    // A file in place of the folder refuses the record, as full storage would.
    std::fs::write(db.root().join("verification"), "")?;
    let found = job(&db, "VERIFY REPOSITORY d").await?;
    assert!(found.get("Warnings").contains("could not be stored"), "{found:?}");
    std::fs::remove_file(db.root().join("verification"))?;
    check_damage_is_remembered(&mut db).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_manifest_that_a_restore_or_backup_finds_is_remembered() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    two_snapshots(&mut db).await?;
    db.files("").iter().filter(|path| name(path).starts_with("__manifest_")).try_for_each(std::fs::remove_file)?;
    assert!(db.check_restore("s1").await.is_err());
    assert_eq!(db.incremental("s3").await?.reused, 0);
    for label in ["s1", "s2"] {
        assert!(db.show_snapshot(label).await?.get("Status").starts_with("ERROR: Damaged"), "{label}");
    }
    db.check_restore("s3").await
}
