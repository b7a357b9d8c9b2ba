//! Health reports a lost object as soon as a statement or a job has seen the loss.

use crate::incremental_support::{Database, Site};
use crate::retention_promise::{run, settle, start};
use anyhow::Result;
use coffer_tests::Outcome;

async fn verify(db: &Database<'_>, subject: &str) -> Result<String> {
    db.run(&format!("VERIFY {subject}")).await?;
    Ok(db.sql().job_end("SHOW VERIFY").await?.get("Status").to_owned())
}

async fn is_damaged(db: &Database<'_>) -> Result<bool> {
    Ok(db.protection().await?.get("Cause").contains("DAMAGED"))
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
    run(&mut db).await?;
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
