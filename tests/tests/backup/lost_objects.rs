//! Health reports a lost object as soon as a statement or a job has seen the loss.

use crate::incremental_support::{Database, Site, TIMEOUT};
use crate::retention_promise::{run, settle, start};
use anyhow::{Result, ensure};
use coffer_tests::{Cluster, Outcome, eventually};

async fn verify(db: &Database<'_>, subject: &str) -> Result<String> {
    db.run(&format!("VERIFY {subject}")).await?;
    Ok(db.sql().job_end("SHOW VERIFY").await?.get("Status").to_owned())
}

async fn is_damaged(db: &Database<'_>) -> Result<bool> {
    Ok(db.protection().await?.get("Cause").contains("DAMAGED"))
}

fn lose_meta(db: &Database<'_>, label: &str) -> Outcome {
    let meta = db.files(&format!("__ss_{label}")).into_iter().find(|path| path.to_string_lossy().contains("/__meta_"));
    Ok(std::fs::remove_file(meta.expect("a meta"))?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_record_of_an_old_segment_is_reported_until_it_is_back() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    start(&mut db, "'continuous' = '1 SECOND'").await?;
    let moments = db.moments(&["DELETE FROM t WHERE k < 5"]).await?;
    settle(&db).await?;
    let record = db.files("archive").into_iter().find(|path| path.ends_with("records/0000000001")).unwrap();
    let (newest, bytes) = (run(&mut db).await?, std::fs::read(&record)?);
    for is_restore in [true, false] {
        std::fs::remove_file(&record)?;
        if is_restore {
            assert!(db.sql().error(&db.restore_to(&moments[0].time)).await?.message.contains("has a gap"));
        } else {
            db.sql().query("SHOW RECOVERY POINTS ON d").await?;
        }
        assert!(is_damaged(&db).await?);
        assert_eq!(verify(&db, &format!("SNAPSHOT {newest} ON d")).await?, "[OK]");
        assert!(is_damaged(&db).await?);

        std::fs::write(&record, &bytes)?;
        db.check_moments(&site, &moments).await?;
        assert_eq!(verify(&db, "REPOSITORY d").await?, "[OK]");
        assert!(!is_damaged(&db).await?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_record_is_reported_although_the_storage_fails_when_it_is_rechecked() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    start(&mut db, "'continuous' = '1 SECOND'").await?;
    db.moments(&["DELETE FROM t WHERE k < 5"]).await?;
    settle(&db).await?;
    let record = db.files("archive").into_iter().find(|path| path.ends_with("records/0000000001")).unwrap();
    // The run's own segment is not opened until the next interval, so the damaged one is still being written.
    db.run("ALTER BACKUP SCHEDULE d SET PROPERTIES ('continuous' = '1 HOUR')").await?;
    db.run_schedule().await?;
    assert_eq!(db.files("archive").iter().filter(|path| path.ends_with("records/0000000000")).count(), 1);
    std::fs::remove_file(&record)?;
    // A listing skips the link, but reading it fails.
    std::os::unix::fs::symlink(&record, &record)?;
    db.sql().query("SHOW RECOVERY POINTS ON d").await?;
    assert!(is_damaged(&db).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_info_is_damage_whether_or_not_another_repository_has_an_older_backup() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.run(&db.create_repository.replace("REPOSITORY d ", "REPOSITORY far ")).await?;
    db.run("BACKUP SNAPSHOT d.older TO far PROPERTIES ('wait' = 'true')").await?;
    db.load_and_back_up("s").await?;
    db.wait_for_leases(0).await?;
    std::fs::remove_file(db.files("__ss_s").iter().find(|path| path.to_string_lossy().contains("__info_")).unwrap())?;
    assert!(verify(&db, "REPOSITORY d").await?.starts_with("[CORRUPT"));
    assert!(is_damaged(&db).await?);
    db.run("DROP SNAPSHOT older ON far").await?;
    assert!(is_damaged(&db).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_reports_a_lost_object_although_an_interrupted_drop_has_left_its_marker() -> Outcome {
    for lost in ["/__meta_", "/__manifest_"] {
        let site = Site::small().await?;
        let mut db = site.database("d").await?;
        db.load_and_back_up("s").await?;
        db.wait_for_leases(0).await?;
        let paths = Vec::from_iter(db.files("__ss_s").iter().map(|path| path.display().to_string()));
        let path_of = |kind: &str| paths.iter().find(|path| path.contains(kind)).unwrap();
        std::fs::write(path_of("/__info_").replace("/__info_", "/__drop_"), "")?;
        std::fs::remove_file(path_of(lost))?;
        db.sql().error("RESTORE SNAPSHOT d.s FROM d ON (t AS back)").await?;
        assert_ne!(db.show_snapshot("s").await?.get("Status"), "OK", "{lost}");
        assert!(is_damaged(&db).await?, "{lost}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_statement_that_misses_a_meta_records_the_damage() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    let mut wrong = Vec::new();
    for (label, backup, statement) in [
        ("a", "SNAPSHOT d.a", "RESTORE SNAPSHOT d.a FROM d ON (t AS back)"),
        ("b", "SNAPSHOT d.b", "CREATE DATABASE attached FROM SNAPSHOT b ON d"),
        ("g", "GLOBAL SNAPSHOT g", "RESTORE GLOBAL SNAPSHOT g FROM d"),
        ("h", "GLOBAL SNAPSHOT h", "RESTORE ALL DATABASES FROM d"),
    ] {
        let wait = if backup.starts_with("GLOBAL") { "" } else { "PROPERTIES ('wait' = 'true')" };
        db.run(&format!("BACKUP {backup} TO d {wait}")).await?;
        lose_meta(&db, label)?;
        let (error, listed) = (db.sql().error(statement).await?.message, db.show_snapshot(label).await?);
        if listed.get("Status") == "OK" || !error.contains("The snapshot is damaged") || error.contains("timestamp") {
            wrong.push(format!("{statement}: listed as {} after: {error}", listed.get("Status")));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_search_for_lost_tablets_records_a_missing_meta() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0)).await?;
    let db = site.database("d").await?;
    db.run("CREATE TABLE single (k INT) DISTRIBUTED BY HASH(k) BUCKETS 4 PROPERTIES ('replication_num' = '1')").await?;
    db.run("INSERT INTO single VALUES (1), (2), (3), (4), (5), (6), (7), (8)").await?;
    db.run("BACKUP SNAPSHOT d.s TO d PROPERTIES ('wait' = 'true')").await?;
    lose_meta(&db, "s")?;
    let backend = db.sql().query("SHOW BACKENDS").await?.remove(1);
    site.cluster.node("be-2").kill();
    db.run(&format!("ALTER SYSTEM DROPP BACKEND '{}:{}'", backend.get("Host"), backend.get("HeartbeatPort"))).await?;
    eventually("the snapshot is listed as damaged", TIMEOUT, || async {
        let plan = db.sql().query("EXPLAIN RESTORE LOST TABLETS FROM d").await;
        ensure!(db.show_snapshot("s").await?.get("Status") != "OK", "{plan:?}");
        Ok(())
    })
    .await
}
