//! Backups and restores that continue an interrupted one. The simulation's `--long-jobs` interrupts them in mid-transfer.

use crate::incremental_support::{Database, FORCE_DOWNLOAD, Site, TIMEOUT, contents, files, number};
use anyhow::ensure;
use coffer_tests::{Outcome, eventually};
use std::time::Duration;

/// Long enough for a tiny job to transfer everything on a busy machine.
const JOB_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a job of each database up to `failpoint`, and holds it there until its timeout is over.
async fn time_out(databases: &[&Database<'_>], statement: impl Fn(&str) -> String, failpoint: &str) -> Outcome {
    let (site, show) = (databases[0].site, format!("SHOW {}", statement("").split(' ').next().unwrap_or_default()));
    let set_timeout = |seconds: u64| format!("ADMIN SET FRONTEND CONFIG ('job_timeout_s' = '{seconds}')");
    site.cluster.sql().run(&set_timeout(JOB_TIMEOUT.as_secs())).await?;
    site.pause_at(failpoint)?;
    for db in databases {
        db.run(&statement(&db.repository)).await?;
    }
    let timeout = tokio::time::sleep(JOB_TIMEOUT + Duration::from_millis(500));
    for db in databases {
        db.wait_for_state(&show, failpoint).await?;
    }
    timeout.await;
    site.resume()?;
    for db in databases {
        let job = db.sql().job_end(&show).await?;
        ensure!(job.get("Status").starts_with("[TIMEOUT"), "{job:?}");
    }
    site.cluster.sql().run(&set_timeout(600)).await
}

async fn wait_until_empty(db: &Database<'_>) -> Outcome {
    eventually("the uploads are removed", TIMEOUT, || async {
        let left = &db.files("packs") | &db.files("leases");
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_backup_reuses_the_uploads_of_one_that_timed_out_unless_they_were_changed_or_their_rows_erased() -> Outcome {
    let site = Site::small().await?;
    let (mut kept, mut erased) = (site.database("kept").await?, site.database("erased").await?);
    let (mut changed, mut unwanted) = (site.database("changed").await?, site.database("unwanted").await?);
    for db in [&mut kept, &mut erased, &mut changed, &mut unwanted] {
        db.load("t", 3).await?;
    }
    time_out(&[&kept, &erased, &changed, &unwanted], |to| format!("BACKUP SNAPSHOT first TO {to}"), "SAVE_META")
        .await?;

    assert_eq!(kept.sql().query("SHOW SNAPSHOT ON kept").await?.len(), 0);
    eventually("PRUNE names the interrupted job", TIMEOUT, || async {
        let rows = kept.sql().query("PRUNE REPOSITORY kept").await?;
        ensure!(rows.iter().any(|row| row.get("Reason").contains("interrupted backup")), "{rows:?}");
        Ok(())
    })
    .await?;
    let uploaded = kept.files("packs");
    kept.run("ADMIN COMPACT TABLE t").await?;
    kept.load("t", 1).await?;
    let sizes = kept.backup("first", "").await?;
    assert!(sizes.reused > sizes.new && sizes.new > 0, "{sizes:?}");
    kept.wait_for_leases(0).await?;
    assert!(kept.files("packs").is_superset(&uploaded));
    kept.check_restore("first").await?;

    let with_erased_row = erased.files("packs");
    erased.run("DELETE FROM t WHERE k = 1").await?;
    erased.run("ADMIN COMPACT TABLE t").await?;
    erased.start_backup("second", "").await?;
    assert_eq!(erased.finish_backup().await?.reused, 0);
    erased.wait_for_leases(0).await?;
    assert!(erased.files("packs").is_disjoint(&with_erased_row));
    erased.check_restore("second").await?;

    for pack in changed.files("packs") {
        let mut bytes = std::fs::read(&pack)?;
        bytes[100] ^= 1;
        std::fs::write(pack, bytes)?;
    }
    assert_eq!(changed.backup("second", "").await?.reused, 0);
    changed.check_restore("second").await?;

    unwanted.run("CANCEL BACKUP").await?;
    wait_until_empty(&unwanted).await?;
    assert!(unwanted.sql().error("CANCEL BACKUP").await?.message.contains("No backup job"));
    Ok(())
}

#[tokio::test]
async fn a_restore_reuses_only_the_intact_downloads_of_one_that_timed_out() -> Outcome {
    let site = Site::small().await?;
    let mut source = site.database("source").await?;
    source.load("t", 3).await?;
    source.backup("s", "").await?;
    source.run("DROP TABLE t FORCE").await?;
    let [again, forced, unwanted] = ["again", "forced", "unwanted"].map(|name| {
        let mut target = source.clone();
        name.clone_into(&mut target.name);
        target
    });
    for db in [&again, &forced, &unwanted] {
        source.run(&format!("CREATE DATABASE {}", db.name)).await?;
    }
    let restore = |from: &str| format!("RESTORE SNAPSHOT s FROM {from}");
    time_out(&[&again, &forced, &unwanted], restore, "COMMIT").await?;
    let downloads = |job: Option<&str>| {
        let folder = format!("/restore/{}", job.map(|job| format!("{job}/")).unwrap_or_default());
        let is_kept = |path: &str| path.contains(&folder) && path.contains(".kept/") && path.ends_with(".parquet");
        Vec::from_iter(files(site.cluster.dir()).into_iter().filter(|path| is_kept(&path.to_string_lossy())))
    };
    eventually("the downloads are kept", TIMEOUT, || async {
        ensure!(downloads(None).len() == 3 * 6, "{:?}", downloads(None));
        Ok(())
    })
    .await?;

    let rotten = downloads(Some(again.sql().job_end("SHOW RESTORE").await?.get("JobId"))).remove(0);
    let rotten_bytes = rotten.metadata()?.len();
    std::fs::write(&rotten, vec![7; rotten_bytes as usize])?;
    for (db, properties, downloaded) in [(&again, "", rotten_bytes), (&forced, FORCE_DOWNLOAD, source.last.total())] {
        db.run(&format!("{} {properties}", restore("source"))).await?;
        let job = db.sql().job_finished("SHOW RESTORE").await?;
        assert_eq!(number(&job, "DownloadedBytes")?, downloaded, "{job:?}");
        assert_eq!(contents(db.sql()).await?, source.snapshots["s"]);
    }
    unwanted.run("CANCEL RESTORE").await?;
    eventually("the downloads are removed", TIMEOUT, || async {
        ensure!(downloads(None).is_empty(), "{:?}", downloads(None));
        Ok(())
    })
    .await
}

#[tokio::test]
async fn the_timeout_of_a_running_job_can_be_raised() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.start_paused("s", "UPLOADING").await?;
    let job = db.sql().query("SHOW BACKUP").await?.remove(0);
    let alter = |pair: &str| format!("ALTER JOB {} SET ({pair})", job.get("JobId"));
    for (pair, reason) in [
        ("'timeout' = '600'", "only be raised"),
        ("'timeout' = '2 DAY'", "in seconds"),
        ("'a' = '1'", "only its timeout"),
    ] {
        let error = db.sql().error(&alter(pair)).await?;
        assert!(error.message.contains(reason), "{}", error.message);
    }
    db.run(&alter("'timeout' = '604800'")).await?;
    site.resume()?;
    assert_eq!(db.sql().job_finished("SHOW BACKUP").await?.get("Timeout"), "604800");
    Ok(())
}
