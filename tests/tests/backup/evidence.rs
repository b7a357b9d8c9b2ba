//! The log and the report when repositories are copied, dropped and lost; holds in copies; and a drop without a cluster.

use crate::incremental_support::{Database, Site};
use anyhow::{Context, Result};
use coffer_tests::Outcome;
use coffer_tests::node::program;
use serde_json::Value;
use tokio::process::Command;

/// The exit code and the JSON output.
async fn ctl(words: &str, last: &str) -> Result<(i32, Value)> {
    let output =
        Command::new(program("cofferctl")?).args(words.split(' ')).args([last, "--output", "json"]).output().await?;
    Ok((
        output.status.code().context("killed")?,
        serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?,
    ))
}

/// Checks that the report has no gap, or only one with this text.
async fn report(site: &Site, gap: Option<&str>) -> Result<Value> {
    let today = site.cluster.sql().query("SHOW REPOSITORIES").await?.remove(0);
    let year: u32 = today.get("CreateTime")[..4].parse()?;
    let (from, to) = (format!("{}-12-31", year - 1), format!("{}-01-01", year + 1));
    let (code, report) =
        ctl(&format!("report --from {from} --to {to} --mysql"), &site.cluster.frontend().mysql).await?;
    assert_eq!(
        (code, report["gaps"].as_array().map(Vec::len)),
        (gap.is_some().into(), Some(gap.iter().len())),
        "{report}"
    );
    assert!(report["gaps"].to_string().contains(gap.unwrap_or("")), "{report}");
    Ok(report)
}

/// Database `d` with the snapshots `one` and `two`, and the empty repository `far`.
async fn backed_up(site: &Site) -> Result<Database<'_>> {
    let mut db = site.database("d").await?;
    db.run(&format!("CREATE REPOSITORY far WITH LOCAL ON LOCATION '{}'", site.cluster.location("far"))).await?;
    db.load("t", 1).await?;
    for label in ["one", "two"] {
        db.incremental(label).await?;
    }
    Ok(db)
}

async fn copy(db: &Database<'_>, what: &str) -> Outcome {
    db.run(&format!("COPY {what} TO far")).await?;
    db.sql().job_finished("SHOW COPY").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_log_is_a_gap_until_it_is_attached_or_copied() -> Outcome {
    let site = Site::small().await?;
    let mut db = backed_up(&site).await?;
    db.drop_snapshot("one").await?;
    db.run("DROP REPOSITORY d").await?;
    report(&site, Some("repository d: It was dropped")).await?;
    db.run(&db.create_repository).await?;
    report(&site, None).await?;
    copy(&db, "REPOSITORY d").await?;
    let both = report(&site, None).await?;
    db.run("DROP REPOSITORY d").await?;
    let left = report(&site, None).await?;
    assert_eq!(both["databases"], left["databases"]);
    assert!(left["databases"]["d"]["backups"]["ok"] == 2 && left["databases"]["d"]["dropped"] == 1, "{left}");
    assert_eq!(left["dropped_repositories"].as_array().map(Vec::len), Some(2));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_log_is_a_gap_also_on_another_cluster() -> Outcome {
    let site = Site::small().await?;
    let db = backed_up(&site).await?;
    report(&site, None).await?;
    std::fs::remove_dir_all(db.root().join("__coffer_repository_.log"))?;
    report(&site, Some("although snapshot 'one'")).await?;
    std::fs::remove_dir_all(db.root())?;
    db.run("DROP REPOSITORY d").await?;
    db.run(&db.create_repository).await?;
    report(&site, Some("It was dropped")).await?;
    let other = site.peer().await?;
    other
        .cluster
        .sql()
        .run(&format!("CREATE READ ONLY REPOSITORY far WITH LOCAL ON LOCATION '{}'", site.cluster.location("far")))
        .await?;
    report(&other, Some("It was dropped")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn verifications_and_restores_count_for_their_databases() -> Outcome {
    let site = Site::small().await?;
    let db = backed_up(&site).await?;
    for repository in ["d", "far"] {
        db.run(&format!("VERIFY REPOSITORY {repository}")).await?;
        db.sql().job_finished(&format!("SHOW VERIFY ON {repository}")).await?;
    }
    db.check_restore("one").await?;
    db.run("DROP REPOSITORY d").await?;
    db.run("DROP REPOSITORY far").await?;
    db.run(&db.create_repository.replace("CREATE", "CREATE READ ONLY")).await?;
    db.check_restore("two").await?;
    db.run(&format!("CREATE REPOSITORY far WITH LOCAL ON LOCATION '{}'", site.cluster.location("far"))).await?;
    let report = report(&site, None).await?;
    assert!(
        report["databases"]["d"]["verifications"]["ok"] == 1 && report["databases"]["(repository)"].is_null(),
        "{report}"
    );
    assert_eq!(report["restored"].to_string().matches("root").count(), 2, "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_hold_reaches_the_copy() -> Outcome {
    let site = Site::small().await?;
    let db = backed_up(&site).await?;
    db.set_hold("one", true).await?;
    std::fs::rename(db.root().join("holds"), db.root().join("holds (1)"))?;
    copy(&db, "SNAPSHOT one FROM d").await?;
    db.check_refused("DROP SNAPSHOT one ON far", "on hold").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_copies_the_log_and_the_tool_names_the_range_that_it_ends() -> Outcome {
    let site = Site::small().await?;
    let mut db = backed_up(&site).await?;
    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('continuous' = '1 SECOND', 'copy_to' = 'far')").await?;
    for _ in 0..2 {
        db.load("t", 1).await?;
        db.wait_for_schedule(|row| {
            ["ArchiveLag", "CopyLag", "Activity"].map(|column| row.get(column)) == ["0", "0", "IDLE"]
        })
        .await?;
    }
    let base = db.sql().job_finished("SHOW BACKUP").await?.get("SnapshotName").to_owned();
    db.run_schedule().await?;
    db.wait_for_leases(0).await?;
    let (code, said) =
        ctl(&format!("repository drop --snapshot {base} --location"), &site.cluster.location("d")).await?;
    assert!(code == 0 && said["warnings"].to_string().contains("The archive of database 'd' from"), "{said}");
    let drops = db.sql().query("SHOW BACKUP LOG ON d WHERE Kind = 'DROP'").await?;
    assert!(drops.iter().map(|row| [row.get("Database"), row.get("Outcome")]).eq([["d", "OK"]]), "{drops:?}");
    assert_eq!(db.sql().query("SHOW BACKUP LOG ON far WHERE Snapshot = 'one'").await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_snapshot_without_the_log_of_its_source_is_a_gap() -> Outcome {
    let site = Site::small().await?;
    let db = backed_up(&site).await?;
    copy(&db, "SNAPSHOT one FROM d").await?;
    report(&site, None).await?;
    let other = site.peer().await?;
    other
        .cluster
        .sql()
        .run(&format!("CREATE REPOSITORY far WITH LOCAL ON LOCATION '{}'", site.cluster.location("far")))
        .await?;
    report(&other, Some("although snapshot 'one'")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_batch_and_an_unattached_source_are_gaps() -> Outcome {
    let site = Site::small().await?;
    let mut db = backed_up(&site).await?;
    copy(&db, "REPOSITORY d").await?;
    report(&site, None).await?;
    let earlier = db.files("__coffer_repository_.log");
    db.drop_snapshot("one").await?;
    report(&site, None).await?;

    let other = site.peer().await?;
    other
        .cluster
        .sql()
        .run(&format!("CREATE REPOSITORY far WITH LOCAL ON LOCATION '{}'", site.cluster.location("far")))
        .await?;
    report(&other, Some("It is not attached")).await?;
    other.cluster.sql().run(&db.create_repository).await?;
    report(&other, None).await?;

    db.files("__coffer_repository_.log").difference(&earlier).try_for_each(std::fs::remove_file)?;
    db.incremental("three").await?;
    report(&site, Some("that were stored up to")).await.map(drop)
}
