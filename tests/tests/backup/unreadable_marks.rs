//! The only record of wrong rows is in verification results that cannot be read.

use crate::drills::{DRILL, drill};
use crate::incremental_support::Site;
use crate::wrong_rows::{KEEP_ONE, forged, lose_finding, move_far, run_until_idle};
use coffer_tests::Outcome;

#[tokio::test(flavor = "multi_thread")]
async fn after_an_import_retention_waits_until_the_operator_replaces_damaged_results() -> Outcome {
    for repository in ["far", "d"] {
        let site = Site::small().await?;
        let db = forged(&site).await?;
        if repository == "far" {
            move_far(&db).await?;
        }
        db.run(KEEP_ONE).await?;
        let right = db.run_schedule().await?;
        db.run("ALTER BACKUP SCHEDULE d SET ('verify_every' = '1 SECOND')").await?;
        lose_finding(&site, &db, &DRILL.replace("ON d", &format!("ON {repository}"))).await?;
        for path in db.files(&format!("../__coffer_repository_{repository}/verification")) {
            std::fs::write(path, "damaged")?;
        }
        db.run("RESUME BACKUP SCHEDULE d").await?;
        for _ in 0..3 {
            run_until_idle(&site.cluster, "RUN BACKUP SCHEDULE d").await?;
        }
        assert!(db.labels_in("d").await?.contains(&right), "{repository}");
        let plan = format!("{:?}", db.sql().table("EXPLAIN BACKUP SCHEDULE d").await?);
        assert!(plan.contains("hold the snapshots"), "{plan}");
        let schedule = db.sql().query("SHOW BACKUP SCHEDULES").await?.remove(0);
        assert!(schedule.get("LastError").contains("hold the snapshots"), "{schedule:?}");

        let job = drill(&db, &format!("VERIFY REPOSITORY {repository}")).await?;
        assert!(job.get("Warnings").contains("wrong rows"), "{job:?}");
        run_until_idle(&site.cluster, "RUN BACKUP SCHEDULE d").await?;
        assert!(!db.labels_in("d").await?.contains(&right), "{repository}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_restores_with_a_warning_and_adopts_nothing_while_results_are_damaged() -> Outcome {
    let site = Site::small().await?;
    let (db, other) = (forged(&site).await?, site.peer().await?);
    db.run(KEEP_ONE).await?;
    db.run_schedule().await?;
    db.run("BACKUP GLOBAL SNAPSHOT accounts TO d").await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    for path in db.files("verification") {
        std::fs::write(path, "damaged")?;
    }
    let mut sql = other.cluster.sql();
    sql.run(&db.create_repository).await?;
    let plan = format!("{:?}", sql.table("EXPLAIN RESTORE ALL DATABASES FROM d").await?);
    assert!(plan.contains("Cannot tell whether a drill"), "{plan}");
    sql.run("RESTORE SNAPSHOT d.s FROM d").await?;
    assert!(sql.job_finished("SHOW RESTORE FROM d").await?.get("Warnings").contains("Cannot tell whether a drill"));
    sql.run(KEEP_ONE).await?;
    let adopted = format!("{:?}", sql.run("ALTER BACKUP SCHEDULE d ADOPT SNAPSHOTS LIKE '%'").await);
    assert!(adopted.contains("no snapshot was adopted"), "{adopted}");
    Ok(())
}
