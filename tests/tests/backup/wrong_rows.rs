//! What follows when a drill has found wrong rows.

use crate::drills::{DRILL, drill, forge_default};
use crate::incremental_support::{Database, Site, TIMEOUT};
use anyhow::{Result, ensure};
use coffer_tests::mysql::Sql;
use coffer_tests::{Cluster, Outcome, eventually};

/// A database whose snapshot `s` has a wrong value in the table `wrong`.
async fn forged(site: &Site) -> Result<Database<'_>> {
    let mut db = site.database("d").await?;
    db.create_table("wrong", "DUPLICATE").await?;
    db.run("INSERT INTO wrong VALUES (1, 1, 1, 1)").await?;
    db.run("ALTER TABLE wrong ADD COLUMN e INT DEFAULT '707'").await?;
    db.run("CREATE TABLE single (k INT) DISTRIBUTED BY HASH(k) BUCKETS 4 PROPERTIES ('replication_num' = '1')").await?;
    db.run("INSERT INTO single VALUES (1), (2), (3), (4), (5), (6), (7), (8)").await?;
    db.load("t", 1).await?;
    db.run("BACKUP SNAPSHOT d.older TO d PROPERTIES ('wait' = 'true')").await?;
    db.run("BACKUP SNAPSHOT d.s TO d PROPERTIES ('wait' = 'true')").await?;
    forge_default(&db).map(|()| db)
}

/// A snapshot's timestamp has whole seconds.
async fn next_second(db: &Database<'_>) -> Outcome {
    let second = db.sql().scalar("SELECT now()").await?;
    while db.sql().scalar("SELECT now()").await? == second {}
    Ok(())
}

async fn restore_warns(sql: &mut Sql, label: &str) -> Result<bool> {
    sql.run(&format!("RESTORE SNAPSHOT {label}.{label} FROM d")).await?;
    Ok(sql.job_finished(&format!("SHOW RESTORE FROM {label}")).await?.get("Warnings").contains("found wrong rows"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_of_other_tables_does_not_clear_wrong_rows() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    next_second(&db).await?;
    for (label, tables, clears) in [("part", "EXCLUDE (wrong)", false), ("whole", "", true)] {
        db.run(&format!("BACKUP SNAPSHOT d.{label} TO d {tables} PROPERTIES ('type' = 'full', 'wait' = 'true')"))
            .await?;
        let job = drill(&db, &format!("VERIFY SNAPSHOT {label} ON d PROPERTIES ('mode' = 'restore')")).await?;
        assert_eq!(job.get("Status"), "[OK]");
        assert_eq!(db.protection().await?.get("DrillStatus") == "OK", clears, "{label}");
        assert_eq!(job.get("Warnings").contains("d.wrong"), !clears, "{job:?}");
        assert_eq!(db.protection().await?.get("Advice").contains("drill it"), !clears, "{label}");
        assert!(db.protection().await?.get("Cause").contains("DAMAGED"), "{label}");
    }
    db.run("DROP SNAPSHOT s ON d").await?;
    assert_eq!(drill(&db, "VERIFY REPOSITORY d").await?.get("Status"), "[OK]");
    assert_eq!(db.protection().await?.get("Status"), "OK");
    assert!(restore_warns(&mut db.sql(), "older").await? && !restore_warns(&mut db.sql(), "whole").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_with_wrong_rows_stays_damaged_in_every_copy_and_for_every_cluster() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    let create = |name: &str| db.create_repository.replace("REPOSITORY d ", &format!("REPOSITORY {name} "));
    let copy_to = async |name: &str| {
        db.run(&create(name)).await?;
        db.run(&format!("COPY SNAPSHOT s FROM d TO {name}")).await?;
        db.sql().job_finished("SHOW COPY").await
    };
    copy_to("early").await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    assert_eq!(db.show_snapshot("s").await?.get("State"), "DAMAGED");
    copy_to("late").await?;

    db.run("TRUNCATE TABLE wrong").await?;
    for statement in [DRILL, "VERIFY SNAPSHOT s ON d", "REPAIR SNAPSHOT s ON d", "VERIFY REPOSITORY early"] {
        let job = drill(&db, statement).await?;
        assert!(job.get("Status").starts_with("[CORRUPT") && job.get("Damage").contains("wrong rows"), "{job:?}");
    }

    let other = site.peer().await?;
    let mut sql = other.cluster.sql();
    for name in ["d", "early", "late"] {
        sql.run(&create(name)).await?;
        assert_eq!(
            sql.query(&format!("SHOW SNAPSHOT ON {name} WHERE SNAPSHOT = 's'")).await?[0].get("State"),
            "DAMAGED",
            "{name}"
        );
        sql.run(&format!("RESTORE SNAPSHOT {name}.s FROM {name}")).await?;
        let job = sql.job_finished(&format!("SHOW RESTORE FROM {name}")).await?;
        assert!(job.get("Warnings").contains("wrong rows in d.wrong"), "{job:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_warns_about_the_other_snapshots_of_the_database() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    db.run("BACKUP SNAPSHOT d.later TO d PROPERTIES ('wait' = 'true')").await?;
    db.run("BACKUP GLOBAL SNAPSHOT accounts TO d").await?;
    let other = site.peer().await?;
    let mut sql = other.cluster.sql();
    sql.run(&db.create_repository).await?;
    let changes = format!("{:?}", sql.table("RESTORE ALL DATABASES FROM d").await?);
    assert!(changes.contains("snapshot later") && changes.contains("found wrong rows"), "{changes}");
    assert!(restore_warns(&mut sql, "older").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_rows_in_a_copy_stop_retention_and_outlive_its_repository() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    db.run(&db.create_repository.replace("REPOSITORY d ", "REPOSITORY far ")).await?;
    db.run("COPY SNAPSHOT s FROM d TO far").await?;
    db.sql().job_finished("SHOW COPY").await?;
    assert!(drill(&db, &DRILL.replace("ON d", "ON far")).await?.get("Status").starts_with("[CORRUPT"));
    assert!(format!("{:?}", db.protection().await?).contains("repository far may have wrong rows"));
    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('keep_last' = '1')").await?;
    db.run_schedule().await?;
    db.wait_for_schedule(|row| row.get("LastError").contains("were kept, because a drill found wrong rows")).await?;
    db.run("DROP REPOSITORY far").await?;
    assert!(format!("{:?}", db.protection().await?).contains("dropped repository had wrong rows"));

    next_second(&db).await?;
    db.run("BACKUP SNAPSHOT d.whole TO d PROPERTIES ('type' = 'full', 'wait' = 'true')").await?;
    assert_eq!(drill(&db, &DRILL.replace(" s ", " whole ")).await?.get("Status"), "[OK]");
    let health = db.protection().await?;
    assert!(health.get("DrillStatus") == "OK" && format!("{health:?}").contains("schedule d may share"), "{health:?}");
    db.run_schedule().await?;
    assert!(!format!("{:?}", db.protection().await?).contains("schedule d may share"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn attaching_the_repository_again_does_not_clear_wrong_rows() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    db.run("DROP REPOSITORY d").await?;
    db.run(&db.create_repository).await?;
    db.run("BACKUP SNAPSHOT d.later TO d PROPERTIES ('wait' = 'true')").await?;
    assert_eq!(db.protection().await?.get("Verdict"), "AT_RISK");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_tablets_from_an_older_snapshot_come_with_a_warning_after_the_finding_is_cleared() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0)).await?;
    let db = forged(&site).await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    next_second(&db).await?;
    db.run("BACKUP SNAPSHOT d.whole TO d PROPERTIES ('type' = 'full', 'wait' = 'true')").await?;
    assert_eq!(drill(&db, &DRILL.replace(" s ", " whole ")).await?.get("Status"), "[OK]");
    db.wait_for_leases(0).await?;
    for label in ["s", "whole"] {
        db.run(&format!("DROP SNAPSHOT {label} ON d")).await?;
    }
    let backend = db.sql().query("SHOW BACKENDS").await?.remove(1);
    site.cluster.node("be-2").kill();
    db.run(&format!("ALTER SYSTEM DROPP BACKEND '{}:{}'", backend.get("Host"), backend.get("HeartbeatPort"))).await?;
    eventually("the rebuild is offered with a warning", TIMEOUT, || async {
        let steps = db.sql().query("EXPLAIN RESTORE LOST TABLETS FROM d").await?;
        ensure!(steps.iter().any(|step| step.get("Detail").contains("found wrong rows")), "{steps:?}");
        Ok(())
    })
    .await?;
    assert!(db.sql().query("SHOW RESTORE").await?.is_empty());
    Ok(())
}
