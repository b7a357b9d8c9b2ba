//! Follows the runbooks for a lost first repository, a leaked second copy and lost frontends.

use crate::every_day::cofferctl;
use crate::incremental_support::{Database, Site, TIMEOUT, contents, files};
use anyhow::{Context, Result, ensure};
use coffer_tests::{Outcome, eventually};
use std::os::unix::fs::PermissionsExt;

/// Runs the first block of SQL in a section.
async fn follow(site: &Site, page: &str, heading: &str) -> Outcome {
    let text = std::fs::read_to_string(coffer_tests::crate_dir().join("../docs").join(page))?;
    let block = text.split_once(&format!("## {heading}\n")).and_then(|(_, section)| section.split("```").nth(1));
    for statement in block.context("no such section")?.lines().skip(1) {
        site.cluster.sql().run(statement).await.with_context(|| statement.to_owned())?;
    }
    Ok(())
}

fn repository(storage: &Site, name: &str) -> String {
    let location = storage.cluster.location(name);
    format!(
        "CREATE REPOSITORY {name} WITH LOCAL ON LOCATION '{location}' PROPERTIES ('encryption.passphrase' = 'the phrase of {name}')"
    )
}

async fn is_safe(site: &Site) -> Outcome {
    eventually("the database is safe and copied", TIMEOUT, || async {
        let rows = site
            .cluster
            .sql()
            .table("SELECT verdict, loss_seconds, copy_status, copy_lag FROM information_schema.protection")
            .await?;
        ensure!(rows == [["SAFE", "0", "OK", "0"]], "{rows:?}");
        Ok(())
    })
    .await
}

async fn protected(site: &Site) -> Result<Database<'_>> {
    let mut db = site.database_with("shop", repository(site, "safe")).await?;
    db.load("t", 1).await?;
    db.run(&repository(site, "offsite")).await?;
    db.run(
        "CREATE BACKUP SCHEDULE hourly FOR ALL DATABASES TO safe EVERY 1 DAY PROPERTIES ('continuous' = '1 SECOND',
        'continuous_retention' = '7 DAY', 'keep_last' = '24', 'keep_daily' = '14', 'copy_to' = 'offsite',
        'copy_keep_daily' = '30', 'verify_every' = '7 DAY', 'drill_every' = '1 DAY')",
    )
    .await?;
    db.run("RUN BACKUP SCHEDULE hourly PROPERTIES ('wait' = 'true')").await?;
    is_safe(site).await.map(|()| db)
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_loss_of_a_cluster_and_its_first_repository_there_are_two_copies_again() -> Outcome {
    let lost = Site::small().await?;
    let rows = contents(protected(&lost).await?.sql()).await?;
    lost.cluster.nodes().iter().for_each(|node| node.kill());
    std::fs::remove_dir_all(lost.cluster.repos().join("safe"))?;
    let site = lost.peer().await?;
    let mut sql = site.cluster.sql();
    sql.run(&repository(&lost, "offsite")).await?;
    let advice =
        sql.table("RESTORE ALL DATABASES FROM offsite PROPERTIES ('wait' = 'true')").await?.concat().join("\n");
    assert_eq!(contents(site.cluster.sql().in_database("shop")).await?, rows);
    assert!(advice.contains("CREATE NOTIFICATION") && advice.contains("1 database(s) restored"), "{advice}");
    assert!(advice.contains("RESTORE\nDATABASE\nshop\nas of "), "{advice}");
    let alter = &advice[advice.find("ALTER BACKUP").context("no ALTER")?..];
    sql.run(alter.split_inclusive(')').next().unwrap()).await?;
    sql.run("RESUME BACKUP SCHEDULE hourly").await?;
    sql.run(&repository(&lost, "fresh")).await?;
    follow(&site, "disaster-recovery.md", "Make a new second copy").await?;
    is_safe(&site).await?;
    let clusters =
        "SELECT count(DISTINCT cluster_id) FROM information_schema.recovery_points WHERE repository = 'fresh'";
    assert_eq!(sql.scalar(clusters).await?, "2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leaked_second_copy_is_replaced_without_a_gap() -> Outcome {
    let site = Site::small().await?;
    let mut db = protected(&site).await?;
    db.run(&repository(&site, "fresh")).await?;
    tokio::try_join!(follow(&site, "encryption.md", "Replace a leaked second copy"), db.load("t", 20))?;
    is_safe(&site).await?;
    let ranges = db.sql().query("SHOW ARCHIVE ON fresh").await?;
    assert!(ranges.iter().map(|row| row.get("State")).eq(["RESTORABLE"]), "{ranges:?}");
    db.run("RESTORE DATABASE shop AS back FROM fresh PROPERTIES ('wait' = 'true')").await?;
    assert_eq!(contents(db.sql().in_database("back")).await?, contents(db.sql()).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_frontends_come_back_from_a_live_export() -> Outcome {
    let site = Site::small().await?;
    let (mut db, cluster, dir) = (site.database("d").await?, &site.cluster, site.cluster.dir().join("exports"));
    std::fs::create_dir(&dir)?;
    std::fs::write(dir.join("metadata-~other-0-20200101T000000.000Z.image"), "of another cluster")?;
    assert_eq!(cofferctl(cluster, "metadata export --dir exports --user admin").await?.0, Some(1), "admin lacks NODE");
    db.load("t", 1).await?;
    for _ in 0..3 {
        let (code, text) = cofferctl(cluster, "metadata export --dir exports --keep 2").await?;
        assert_eq!(code, Some(0), "{text}");
    }
    assert!(cofferctl(cluster, "doctor").await?.1.contains("last exported at"));
    let (kept, exported) = (Vec::from_iter(files(&dir)), contents(db.sql()).await?);
    assert_eq!((kept.len(), kept[1].metadata()?.permissions().mode() & 0o777), (3, 0o600));
    db.load("t", 1).await?;
    let all = contents(db.sql()).await?;
    cluster.metadata_tool("import", kept[1].to_str().unwrap()).await?;
    cluster.until_alive().await?;
    assert_eq!(contents(db.sql()).await?, exported);
    db.run("RECOVER SET ASIDE ROWS FOR TABLE d.t").await?;
    db.run("INSERT INTO t SELECT k, a, b, c FROM t_set_aside").await?;
    assert_eq!(contents(db.sql()).await?["t"], all["t"]);
    Ok(())
}
