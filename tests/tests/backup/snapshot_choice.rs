//! Which snapshot RESTORE DATABASE chooses when several clusters back up a database of the same name.

use crate::incremental_support::{Database, Site, contents};
use anyhow::Result;
use coffer_tests::Outcome;

/// Restores `d` under another name. Returns the label that was chosen, and the warnings.
async fn restore(db: &Database<'_>, name: &str) -> Result<(String, String)> {
    let mut sql = db.sql();
    sql.run(&format!("RESTORE DATABASE d AS {name} FROM d")).await?;
    let warnings = format!("{:?}", sql.table("SHOW WARNINGS").await?);
    let label = sql.job_finished(&format!("SHOW RESTORE FROM {name}")).await?.get("Label").to_owned();
    assert_eq!(contents(db.site.cluster.sql().in_database(name)).await?, db.snapshots[&label]);
    Ok((label, warnings))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_prefers_its_own_snapshots_and_a_third_one_must_choose() -> Outcome {
    let site = Site::small().await?;
    let (drill_site, third) = tokio::try_join!(site.peer(), site.peer())?;
    let mut production = site.database("d").await?;
    production.load_and_back_up("real").await?;
    let mut drill = production.copy_to(&drill_site, "real").await?;
    assert_eq!(restore(&drill, "only").await?.0, "real");
    drill.run("TRUNCATE TABLE t").await?;
    drill.load("t", 1).await?;
    drill.backup("drill", "").await?;

    let (label, warnings) = restore(&production, "back").await?;
    assert!(label == "real" && warnings.contains("'drill'"), "{label}: {warnings}");
    third.cluster.sql().run(&production.create_repository).await?;
    let refusal = third.cluster.sql().error("RESTORE DATABASE d FROM d").await?.message;
    assert!(refusal.contains("'real'") && refusal.contains("'drill'"), "{refusal}");

    // Simulate a failback: the database was replaced from the other cluster after its last backup here.
    let mirrored = |time: &str| format!("ALTER DATABASE d SET PROPERTIES ('standby_timestamp' = '{time}')");
    production.run(&mirrored("2999-01-01-00-00-00")).await?;
    assert!(production.sql().error("RESTORE DATABASE d AS stale FROM d").await?.message.contains("was copied from"));
    production.run(&mirrored("")).await?;

    // Simulate the source of a cutover, whose schedule keeps running.
    production.run("ALTER DATABASE d SET PROPERTIES ('read_only' = 'true', 'cofferctl.moved_to' = 'x')").await?;
    production.incremental("frozen").await?;
    assert_eq!(restore(&drill, "target").await?.0, "drill");
    let refusal = production.sql().error("RESTORE DATABASE d AS source FROM d").await?.message;
    assert!(refusal.contains("cut over") && refusal.contains("'drill'"), "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_another_database_took_does_not_bring_the_wrong_rows() -> Outcome {
    let site = Site::small().await?;
    let mut first = site.database("d").await?;
    let mut sql = site.cluster.sql();
    sql.run("CREATE DATABASE second").await?;
    sql.run("CREATE TABLE second.t (k INT)").await?;
    first.load_and_back_up("of_first").await?;
    for rename in ["d RENAME old", "second RENAME d"] {
        sql.run(&format!("ALTER DATABASE {rename}")).await?;
    }
    assert!(restore(&first, "warned").await?.1.contains("now called 'old'"));
    sql.run("ALTER DATABASE d RENAME second").await?;
    sql.run("BACKUP SNAPSHOT second.of_second TO d").await?;
    sql.job_finished("SHOW BACKUP FROM second").await?;
    sql.run("ALTER DATABASE second RENAME d").await?;
    let refusal = sql.error("RESTORE DATABASE d FROM d").await?.message;
    assert!(refusal.contains("'of_first'") && refusal.contains("'of_second'"), "{refusal}");
    Ok(())
}
