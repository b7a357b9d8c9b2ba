//! Jobs whose lease has not reached the repository raise no false alarm.

use crate::incremental_support::Site;
use anyhow::ensure;
use coffer_tests::Outcome;
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_writes_its_missing_lease_before_its_metadata() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    // A file in the place of the folder makes the first write of the lease fail.
    fs::write(db.root().join("leases"), "")?;
    site.pause_at("SAVE_META")?;
    db.start_backup("s", "PROPERTIES ('type' = 'full')").await?;
    db.wait_for_state("SHOW BACKUP", "SAVE_META").await?;
    fs::remove_file(db.root().join("leases"))?;
    site.pause_at("UPLOAD_INFO")?;
    site.resume_from("SAVE_META")?;
    db.wait_for_state("SHOW BACKUP", "UPLOAD_INFO").await?;
    db.run("VERIFY REPOSITORY d").await?;
    assert_eq!(db.sql().job_end("SHOW VERIFY").await?.get("Status"), "[OK]");
    site.resume()?;
    db.finish_backup().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_another_cluster_drops_during_a_restore_or_a_drill_is_not_damaged() -> Outcome {
    let site = Site::small().await?;
    let peer = site.peer().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    // A restore can still finish if other snapshots share the dropped one's packs.
    for label in ["s1", "s2", "s3"] {
        db.start_backup(label, "PROPERTIES ('type' = 'full')").await?;
        db.finish_backup().await?;
    }
    let other = db.copy_to(&peer, "s3").await?;
    for (label, statement, show) in [
        ("s1", "RESTORE SNAPSHOT r.s1 FROM d PROPERTIES ('force_download' = 'true')", "SHOW RESTORE FROM r"),
        ("s2", "VERIFY SNAPSHOT s2 ON d PROPERTIES ('mode' = 'restore')", "SHOW VERIFY"),
    ] {
        db.wait_for_leases(0).await?;
        site.pause_at("DOWNLOADING")?;
        db.run(statement).await?;
        db.wait_for_leases(1).await?;
        db.files("leases").into_iter().try_for_each(fs::remove_file)?;
        other.run(&format!("DROP SNAPSHOT {label} ON d")).await?;
        site.resume()?;
        let job = db.sql().job_end(show).await?;
        ensure!(job.get("Status").starts_with("[NOT_FOUND") && !job.get("Status").contains("damaged"), "{job:?}");
        assert_eq!(db.protection().await?.get("Cause"), "", "{statement}");
    }
    Ok(())
}
