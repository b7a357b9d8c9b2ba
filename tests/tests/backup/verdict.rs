//! The verdict of SHOW PROC "/protection", and the drills that it depends on.

use crate::incremental_support::{Database, Site, TIMEOUT};
use crate::retention_promise::start;
use anyhow::ensure;
use coffer_tests::{Cluster, Outcome, eventually};

async fn until_health(db: &Database<'_>, cause: &str, verdict: &str) -> Outcome {
    eventually(&format!("the cause is '{cause}'"), TIMEOUT, || async {
        let row = db.protection().await?;
        ensure!(row.get("Cause") == cause && row.get("Verdict") == verdict, "{row:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_backends_are_one_problem_of_all_their_databases_until_they_return() -> Outcome {
    let site = Site::small().await?;
    let (mut db, mut other) = (site.database("d").await?, site.database("e").await?);
    other.load("t", 1).await?;
    other.run("BACKUP SNAPSHOT e.other TO d").await?;
    other.sql().job_finished("SHOW BACKUP").await?;
    db.load_and_back_up("s").await?;
    site.cluster.of("be").for_each(|node| node.kill());
    until_health(&db, "UNAVAILABLE", "AT_RISK").await?;
    let rows = db.sql().query("SHOW PROC '/protection'").await?;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.get("SameProblemAs"))), ["", "d"]);
    assert!(rows.iter().all(|row| row.get("UnreadableTablets") != "0" && row.get("Advice").contains("backend")));
    site.cluster.of("be").try_for_each(|node| node.start())?;
    until_health(&db, "", "SAFE").await
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_manual_drills_block_no_scheduled_one_and_its_cancellation_is_reported() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    let label = start(&mut db, "'continuous' = '1 SECOND'").await?;
    let drill = format!("VERIFY SNAPSHOT {label} ON d PROPERTIES ('mode' = 'restore')");
    site.pause_at("COMPARING")?;
    for statement in [&drill, &drill, "PAUSE VERIFY", "ALTER BACKUP SCHEDULE d SET ('drill_every' = '1 DAY')"] {
        db.run(statement).await?;
    }
    db.wait_for_schedule(|row| row.get("Activity") == "VERIFYING").await?;
    db.run("CANCEL VERIFY").await?;
    until_health(&db, "CANCELLED", "CHECK").await?;
    site.resume()?;
    db.run(&drill).await?;
    until_health(&db, "", "SAFE").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_repository_does_not_delay_the_check_of_another_archive() -> Outcome {
    let site = Site::start(Cluster::builder().backends(1).brokers(1).config("fe", "repository_check_s = 1")).await?;
    let mut hung = site.database("d").await?;
    let mut db = site
        .database_with("e", format!("CREATE REPOSITORY e WITH LOCAL ON LOCATION '{}'", site.cluster.location("e")))
        .await?;
    for one in [&mut hung, &mut db] {
        one.load("t", 1).await?;
        one.start_archive("1 SECOND").await?;
    }
    hung.load("t", 1).await?;
    hung.wait_for_archive().await?;
    site.cluster.of("broker").try_for_each(|node| node.pause())?;
    for is_fresh in [false, true] {
        eventually("the age of the check changes", TIMEOUT, || async {
            let rows = db.sql().query("SHOW PROC '/protection/e'").await?;
            ensure!((rows[0].get("ArchiveCheckAge").parse::<u64>()? < 2) == is_fresh);
            Ok(())
        })
        .await?;
        db.load("t", 1).await?;
    }
    site.cluster.of("broker").try_for_each(|node| node.resume())
}
