//! What counts as verified, and what retention keeps and records for lack of that.

use crate::incremental_support::{Database, Site, TIMEOUT};
use crate::retention_promise::{explain, run, settle, start};
use anyhow::{Result, ensure};
use coffer_tests::{Outcome, eventually};

async fn verify(db: &Database<'_>, subject: &str) -> Result<String> {
    db.run(&format!("VERIFY {subject}")).await?;
    Ok(db.sql().job_end("SHOW VERIFY").await?.get("Status").to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_verified_snapshot_stays_until_a_later_one_is_verified() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    let policy = "'continuous' = '1 SECOND', 'keep_last' = '1', 'verify_every' = '3650 DAY', 'copy_to' = 'far', 'copy_keep_last' = '1'";
    let first = start(&mut db, policy).await?;
    for repository in ["d", "far"] {
        assert_eq!(verify(&db, &format!("REPOSITORY {repository}")).await?, "[OK]");
    }
    run(&mut db).await?;
    let last = run(&mut db).await?;
    for repository in ["d", "far"] {
        assert_eq!(db.labels_in(repository).await?, [first.clone(), last.clone()].into());
        assert_eq!(explain(&db, "", repository).await?[0], format!("SNAPSHOT {first} KEEP verify_every"));
    }
    let health = db.protection().await?;
    assert!(health.get("LastVerified").is_empty() && !health.get("LastReadBack").is_empty(), "{health:?}");

    assert_eq!(verify(&db, &format!("SNAPSHOT {last} ON d PROPERTIES ('mode' = 'restore')")).await?, "[OK]");
    let unchanged = db.run_schedule().await?;
    settle(&db).await?;
    assert_ne!(db.protection().await?.get("LastVerified"), "");
    assert_eq!(db.labels_in("d").await?, [unchanged.clone()].into());
    assert_eq!(db.labels_in("far").await?, [first, unchanged].into());

    db.run("ALTER BACKUP SCHEDULE d SET ('verify_every' = '')").await?;
    let last = run(&mut db).await?;
    assert_eq!(db.labels_in("d").await?, [last].into());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_retention_finds_is_listed_and_the_next_backup_avoids_it() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    start(&mut db, "'continuous' = '1 SECOND', 'keep_last' = '1'").await?;
    let pack = db.files("packs").pop_first().unwrap();
    std::fs::write(&pack, vec![0; pack.metadata()?.len().try_into()?])?;
    let damaged = db.run_schedule().await?;
    settle(&db).await?;
    assert_eq!(db.show_snapshot(&damaged).await?.get("State"), "DAMAGED");
    assert!(db.protection().await?.get("Cause").contains("DAMAGED"));
    let next = run(&mut db).await?;
    assert_eq!(verify(&db, &format!("SNAPSHOT {next} ON d")).await?, "[OK]");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn both_repositories_know_where_the_archive_of_a_dropped_schedule_ends() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    start(&mut db, "'continuous' = '1 SECOND', 'copy_to' = 'far'").await?;
    db.load("t", 1).await?;
    settle(&db).await?;
    db.run("DROP BACKUP SCHEDULE d").await?;
    for repository in ["d", "far"] {
        let archive = db.root().with_file_name(format!("__coffer_repository_{repository}")).join("archive");
        let find = |end: &str| {
            crate::incremental_support::files(&archive).into_iter().find(|path| path.to_string_lossy().ends_with(end))
        };
        eventually("the end is marked", TIMEOUT, || async {
            ensure!(find("_1").is_some());
            Ok(())
        })
        .await?;
        std::fs::remove_file(find("records/0000000001").unwrap())?;
        assert!(verify(&db, &format!("REPOSITORY {repository}")).await?.contains("CORRUPT"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn another_clusters_prune_leaves_a_promised_archive_to_its_owner() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    start(&mut db, "'continuous' = '1 SECOND', 'continuous_retention' = '1 SECOND'").await?;
    let record = db.files("archive").pop_first().unwrap();
    eventually("the first changes are old enough", TIMEOUT, || async {
        db.run_schedule().await?;
        ensure!(format!("{:?}", db.sql().table("EXPLAIN PRUNE REPOSITORY d").await?).contains("archive/"));
        Ok(())
    })
    .await?;
    other.cluster.sql().run(&db.create_repository).await?;
    for (cluster, stays) in [(&other.cluster, true), (&site.cluster, false)] {
        cluster.sql().query("PRUNE REPOSITORY d").await?;
        assert_eq!(record.exists(), stays);
    }
    Ok(())
}
