//! What follows when a drill has found wrong rows.

use crate::drills::{DRILL, drill, forge_default};
use crate::incremental_support::{Database, Site, TIMEOUT};
use anyhow::{Result, ensure};
use coffer_tests::mysql::Sql;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome, eventually};
use std::path::Path;

pub(crate) const KEEP_ONE: &str =
    "CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('keep_last' = '1')";

/// A database whose snapshot `s` has a wrong value in the table `wrong`.
pub(crate) async fn forged(site: &Site) -> Result<Database<'_>> {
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

/// Dates a snapshot as a clock that is far ahead would have.
async fn date_ahead(db: &Database<'_>, label: &str) -> Outcome {
    let old = db.show_snapshot(label).await?.get("Timestamp").to_owned();
    let mut changes = vec![(old, "2100-01-01-00-00-00".to_owned())];
    // In this order the info, which names the other objects, comes last.
    for path in db.files(&format!("__ss_{label}")).into_iter().rev() {
        let old = std::fs::read(&path)?;
        let (mut name, mut new) = (path.display().to_string(), old.clone());
        for (from, to) in &changes {
            name = name.replace(from, to);
            for (at, _) in old.windows(from.len()).enumerate().filter(|(_, bytes)| *bytes == from.as_bytes()) {
                new[at..at + to.len()].copy_from_slice(to.as_bytes());
            }
        }
        if name.contains("__info_") {
            let mut info: serde_json::Value = serde_json::from_slice(&new)?;
            info["backup_time_ms"] = 4_102_444_800_000_u64.into();
            new = serde_json::to_vec(&info)?;
        }
        let [old_hash, new_hash] = [&old, &new].map(|bytes| blake3::hash(bytes).to_string());
        std::fs::remove_file(path)?;
        std::fs::write(name.replace(&old_hash, &new_hash), new)?;
        changes.push((old_hash, new_hash));
    }
    Ok(())
}

async fn drill_new_backup(db: &Database<'_>) -> Outcome {
    db.run("BACKUP SNAPSHOT d.whole TO d PROPERTIES ('type' = 'full', 'wait' = 'true')").await?;
    assert_eq!(drill(db, &DRILL.replace(" s ", " whole ")).await?.get("Status"), "[OK]");
    db.wait_for_leases(0).await
}

pub(crate) async fn run_until_idle(cluster: &Cluster, statement: &str) -> Outcome {
    cluster.sql().run(statement).await?;
    eventually("the schedules are idle", TIMEOUT, || async {
        ensure!(cluster.sql().query("SHOW BACKUP SCHEDULES").await?.iter().all(|row| row.get("Activity") == "IDLE"));
        Ok(())
    })
    .await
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
    db.run(KEEP_ONE).await?;
    db.run_schedule().await?;
    db.wait_for_schedule(|row| row.get("LastError").contains("were kept, because a drill found wrong rows")).await?;
    db.run("DROP REPOSITORY far").await?;
    assert!(format!("{:?}", db.protection().await?).contains("dropped repository had wrong rows"));

    drill_new_backup(&db).await?;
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
    drill_new_backup(&db).await?;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_that_could_not_store_the_finding_gets_it_from_a_later_verification() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    db.wait_for_leases(0).await?;
    db.run("DROP REPOSITORY d").await?;
    db.run(&db.create_repository.replace("CREATE ", "CREATE READ ONLY ")).await?;
    assert!(drill(&db, DRILL).await?.get("Warnings").contains("did not record the wrong rows"));
    assert_eq!(db.show_snapshot("s").await?.get("State"), "DAMAGED");
    db.run("DROP REPOSITORY d").await?;
    db.run(&db.create_repository).await?;
    assert!(drill(&db, "VERIFY REPOSITORY d").await?.get("Damage").contains("wrong rows"));
    let other = site.peer().await?;
    other.cluster.sql().run(&db.create_repository).await?;
    assert_eq!(other.cluster.sql().query("SHOW SNAPSHOT ON d WHERE SNAPSHOT = 's'").await?[0].get("State"), "DAMAGED");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finding_counts_before_the_drill_has_marked_the_snapshot() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    site.pause_at("MARKING")?;
    db.run(DRILL).await?;
    eventually("health has the finding", TIMEOUT, || async {
        ensure!(db.protection().await?.get("DrillStatus") == "FAILED");
        Ok(())
    })
    .await?;
    db.run("CANCEL VERIFY").await?;
    assert_eq!(db.show_snapshot("s").await?.get("State"), "DAMAGED");
    assert!(restore_warns(&mut db.sql(), "older").await?);
    let other = site.peer().await?;
    other.cluster.sql().run(&db.create_repository).await?;
    eventually("another cluster sees the mark", TIMEOUT, || async {
        ensure!(
            other.cluster.sql().query("SHOW SNAPSHOT ON d WHERE SNAPSHOT = 's'").await?[0].get("State") == "DAMAGED"
        );
        Ok(())
    })
    .await?;
    let job = db.sql().job_end("SHOW VERIFY").await?;
    assert!(job.get("Damage").contains("d.wrong") && job.get("Warnings").contains("run VERIFY SNAPSHOT"), "{job:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_older_snapshots_after_the_database_is_restored_here_or_elsewhere() -> Outcome {
    let (drop, adopt) = ("DROP SNAPSHOT s ON d", "ALTER BACKUP SCHEDULE d ADOPT SNAPSHOTS LIKE '%'");
    for (is_cluster_lost, restore, next) in [
        (false, "RESTORE SNAPSHOT d.s FROM d", &[drop][..]),
        (true, "RESTORE ALL DATABASES FROM d", &[drop, "RESUME BACKUP SCHEDULE d"]),
        (true, "RESTORE SNAPSHOT d.s FROM d", &[drop, KEEP_ONE, adopt]),
    ] {
        let site = Site::small().await?;
        let (db, other) = (forged(&site).await?, site.peer().await?);
        db.run(KEEP_ONE).await?;
        let right = db.run_schedule().await?;
        db.run("BACKUP GLOBAL SNAPSHOT accounts TO d").await?;
        assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
        let cluster = if is_cluster_lost { &other.cluster } else { &site.cluster };
        let mut sql = cluster.sql();
        sql.run(if is_cluster_lost { &db.create_repository } else { "DROP DATABASE d" }).await?;
        sql.run(restore).await?;
        sql.job_finished("SHOW RESTORE FROM d").await?;
        db.wait_for_leases(0).await?;
        for statement in next.iter().chain(&["RUN BACKUP SCHEDULE d"; 2]) {
            run_until_idle(cluster, statement).await?;
        }
        let rows = sql.table("EXPLAIN BACKUP SCHEDULE d").await?;
        assert!(rows.iter().any(|row| row.contains(&right) && row.concat().contains("found wrong rows")), "{rows:?}");
        assert_eq!(rows.len(), 2, "the new database's snapshots expire: {rows:?}");
        assert!(restore_warns(&mut sql, "older").await?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn adopted_snapshots_stay_after_a_tool_has_dropped_the_marked_one() -> Outcome {
    let site = Site::small().await?;
    let (db, other) = (forged(&site).await?, site.peer().await?);
    db.run(KEEP_ONE).await?;
    let right = db.run_schedule().await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    let mut sql = other.cluster.sql();
    sql.run(&db.create_repository).await?;
    sql.run("RESTORE SNAPSHOT d.s FROM d").await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    db.wait_for_leases(0).await?;
    sql.run(KEEP_ONE).await?;
    run_until_idle(&other.cluster, "ALTER BACKUP SCHEDULE d ADOPT SNAPSHOTS LIKE '%'").await?;
    let mut tool = tokio::process::Command::new(program("cofferctl")?);
    tool.args(["repository", "drop", "--snapshot", "s", "--location", &site.cluster.location("d")]);
    let output = tool.output().await?;
    assert!(output.status.success(), "{output:?}");
    for _ in 0..2 {
        run_until_idle(&other.cluster, "RUN BACKUP SCHEDULE d").await?;
    }
    assert!(db.labels_in("d").await?.contains(&right));
    assert!(String::from_utf8([output.stdout, output.stderr].concat())?.contains("found wrong rows"));
    Ok(())
}

/// Runs a drill that finds wrong rows, and then imports the metadata from before it.
pub(crate) async fn lose_finding(site: &Site, db: &Database<'_>, statement: &str) -> Outcome {
    site.cluster.metadata_tool("export", "before").await?;
    site.cluster.until_alive().await?;
    assert!(drill(db, statement).await?.get("Status").starts_with("[CORRUPT"));
    db.wait_for_leases(0).await?;
    site.cluster.metadata_tool("import", "before").await?;
    site.cluster.until_alive().await
}

/// Moves the snapshot `s` to a new repository `far`.
pub(crate) async fn move_far(db: &Database<'_>) -> Outcome {
    db.run(&db.create_repository.replace("REPOSITORY d ", "REPOSITORY far ")).await?;
    db.run("COPY SNAPSHOT s FROM d TO far").await?;
    db.sql().job_finished("SHOW COPY").await?;
    db.wait_for_leases(0).await?;
    db.run("DROP SNAPSHOT s ON d").await
}

/// Runs the schedule while `far` is unmounted, and again once it is back.
async fn run_around_an_outage(cluster: &Cluster, db: &Database<'_>, statement: &str) -> Outcome {
    let far = db.root().with_file_name("__coffer_repository_far");
    let away = cluster.dir().join("unmounted");
    std::fs::rename(&far, &away)?;
    cluster.sql().run(statement).await?;
    cluster.sql().run("RUN BACKUP SCHEDULE d").await?;
    eventually("retention reports the repository", TIMEOUT, || async {
        let rows = cluster.sql().query("SHOW BACKUP SCHEDULES").await?;
        ensure!(rows[0].get("LastError").contains("repository far could not be checked"), "{rows:?}");
        Ok(())
    })
    .await?;
    std::fs::rename(&away, &far)?;
    run_until_idle(cluster, "RUN BACKUP SCHEDULE d").await
}

async fn import_with_the_mark_in_another_repository(is_dated_ahead: bool) -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    move_far(&db).await?;
    db.run(KEEP_ONE).await?;
    let right = db.run_schedule().await?;
    if is_dated_ahead {
        date_ahead(&db, &right).await?;
    }
    lose_finding(&site, &db, &DRILL.replace("ON d", "ON far")).await?;
    run_around_an_outage(&site.cluster, &db, "RESUME BACKUP SCHEDULE d").await?;
    assert!(db.labels_in("d").await?.contains(&right));
    assert!(format!("{:?}", db.protection().await?).contains("repository far may have wrong rows"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_import_retention_obeys_a_mark_in_another_repository() -> Outcome {
    import_with_the_mark_in_another_repository(false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_is_dated_after_the_import_also_waits_for_the_other_repositories() -> Outcome {
    import_with_the_mark_in_another_repository(true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn adopted_snapshots_wait_for_a_repository_that_the_schedule_does_not_use() -> Outcome {
    let site = Site::small().await?;
    let (db, other) = (forged(&site).await?, site.peer().await?);
    move_far(&db).await?;
    db.run(KEEP_ONE).await?;
    let right = db.run_schedule().await?;
    assert!(drill(&db, &DRILL.replace("ON d", "ON far")).await?.get("Status").starts_with("[CORRUPT"));
    let mut sql = other.cluster.sql();
    sql.run(&db.create_repository).await?;
    sql.run(&db.create_repository.replace("REPOSITORY d ", "REPOSITORY far ")).await?;
    sql.run("RESTORE SNAPSHOT d.older FROM d").await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    db.wait_for_leases(0).await?;
    sql.run(KEEP_ONE).await?;
    run_around_an_outage(&other.cluster, &db, "ALTER BACKUP SCHEDULE d ADOPT SNAPSHOTS LIKE '%'").await?;
    let rows = sql.table("EXPLAIN BACKUP SCHEDULE d").await?;
    assert!(rows.iter().any(|row| row.contains(&right) && row.concat().contains("found wrong rows")), "{rows:?}");
    Ok(())
}

async fn import_with_a_mark_whose_info_is_lost(lose: fn(&Path) -> std::io::Result<()>) -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    db.run(KEEP_ONE).await?;
    let right = db.run_schedule().await?;
    lose_finding(&site, &db, DRILL).await?;
    for path in db.files("__ss_s").iter().filter(|path| path.to_string_lossy().contains("__info_")) {
        lose(path)?;
    }
    db.run("PRUNE REPOSITORY d").await?;
    db.run("RESUME BACKUP SCHEDULE d").await?;
    db.run_schedule().await?;
    assert!(db.labels_in("d").await?.contains(&right));
    assert_eq!(db.protection().await?.get("DrillStatus"), "FAILED");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_import_retention_obeys_a_mark_whose_info_is_unreadable() -> Outcome {
    import_with_a_mark_whose_info_is_lost(|path| std::fs::write(path, "damaged")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_import_retention_obeys_a_mark_whose_info_is_missing() -> Outcome {
    import_with_a_mark_whose_info_is_lost(|path| std::fs::remove_file(path)).await
}

/// Recovers from `d` after the snapshot with wrong rows was dropped from `repository`.
async fn recover_after_an_early_drop(repository: &str) -> Outcome {
    let site = Site::small().await?;
    let (db, other) = (forged(&site).await?, site.peer().await?);
    if repository == "far" {
        move_far(&db).await?;
    }
    db.run(KEEP_ONE).await?;
    let right = db.run_schedule().await?;
    db.run("BACKUP GLOBAL SNAPSHOT accounts TO d").await?;
    let job = drill(&db, &DRILL.replace("ON d", &format!("ON {repository}"))).await?;
    assert!(job.get("Status").starts_with("[CORRUPT"));
    let mut first = db.sql();
    eventually("the drill has released the snapshot", TIMEOUT, || async {
        ensure!(db.files(&format!("../__coffer_repository_{repository}/leases")).is_empty());
        Ok(())
    })
    .await?;
    first.run(&format!("DROP SNAPSHOT s ON {repository}")).await?;
    let warnings = format!("{:?}", first.table("SHOW WARNINGS").await?);
    other.cluster.sql().run(&db.create_repository).await?;
    for statement in [
        "RESTORE ALL DATABASES FROM d PROPERTIES ('wait' = 'true')",
        &format!("VERIFY REPOSITORY {repository} PROPERTIES ('wait' = 'true')"),
        "RESUME BACKUP SCHEDULE d",
        "RUN BACKUP SCHEDULE d",
        "RUN BACKUP SCHEDULE d",
    ] {
        run_until_idle(&other.cluster, statement).await?;
    }
    assert!(db.labels_in("d").await?.contains(&right));
    assert!(warnings.contains("No later drill has cleared"), "{warnings}");
    assert!(restore_warns(&mut other.cluster.sql(), "older").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_cluster_learns_the_finding_although_its_snapshot_was_dropped_too_early() -> Outcome {
    recover_after_an_early_drop("d").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_cluster_learns_from_a_mark_in_another_repository_before_it_deletes_the_mark() -> Outcome {
    recover_after_an_early_drop("far").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mark_of_a_dropped_snapshot_with_a_later_date_does_not_raise_a_cleared_finding_again() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    db.run(KEEP_ONE).await?;
    db.run_schedule().await?;
    lose_finding(&site, &db, DRILL).await?;
    let timestamp = db.show_snapshot("s").await?.get("Timestamp").to_owned();
    date_ahead(&db, "s").await?;
    for path in db.files("verification") {
        let record = std::fs::read_to_string(&path)?.replace(&timestamp, "2100-01-01-00-00-00");
        std::fs::remove_file(&path)?;
        std::fs::write(path.with_file_name(blake3::hash(record.as_bytes()).to_string()), record)?;
    }
    assert_eq!(db.show_snapshot("s").await?.get("State"), "DAMAGED");
    db.run("DROP SNAPSHOT s ON d").await?;
    drill_new_backup(&db).await?;
    db.run("RESUME BACKUP SCHEDULE d").await?;
    db.run_schedule().await?;
    assert_eq!(db.protection().await?.get("DrillStatus"), "OK");
    Ok(())
}

async fn import_from_before_the_finding(has_cleared_finding: bool, drops_marked: bool) -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    if has_cleared_finding {
        assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
        drill_new_backup(&db).await?;
        db.run("DROP SNAPSHOT s ON d").await?;
        db.run("DROP SNAPSHOT whole ON d").await?;
        db.run("BACKUP SNAPSHOT d.s TO d PROPERTIES ('wait' = 'true')").await?;
        forge_default(&db)?;
    }
    db.run(KEEP_ONE).await?;
    let right = db.run_schedule().await?;
    lose_finding(&site, &db, DRILL).await?;
    if drops_marked {
        db.run("DROP SNAPSHOT s ON d").await?;
    }
    db.run("RESUME BACKUP SCHEDULE d").await?;
    db.run_schedule().await?;
    assert!(db.labels_in("d").await?.contains(&right));
    assert_eq!(db.protection().await?.get("DrillStatus"), "FAILED");

    drill_new_backup(&db).await?;
    db.run_schedule().await?;
    assert!(!db.labels_in("d").await?.contains(&right));
    assert_eq!(db.protection().await?.get("DrillStatus"), "OK");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_finds_wrong_rows_that_imported_metadata_lacks() -> Outcome {
    import_from_before_the_finding(false, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleared_finding_does_not_hide_a_later_one_that_imported_metadata_lacks() -> Outcome {
    import_from_before_the_finding(true, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_the_marked_snapshot_keeps_a_finding_that_imported_metadata_lacks() -> Outcome {
    import_from_before_the_finding(false, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_drill_is_not_cleared_by_an_older_snapshot_with_a_later_date() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    date_ahead(&db, "older").await?;
    for path in db.files("__ss_s").iter().filter(|path| path.to_string_lossy().contains("__meta_")) {
        std::fs::write(path, "damaged")?;
    }
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    let job = drill(&db, &DRILL.replace(" s ", " older ")).await?;
    assert_eq!((job.get("Status"), db.protection().await?.get("DrillStatus")), ("[OK]", "FAILED"));
    drill_new_backup(&db).await?;
    assert_eq!(db.protection().await?.get("DrillStatus"), "OK");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_snapshot_with_a_later_date_stays_suspect_and_clears_nothing() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    date_ahead(&db, "older").await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    let job = drill(&db, &DRILL.replace(" s ", " older ")).await?;
    assert_eq!((job.get("Status"), db.protection().await?.get("DrillStatus")), ("[OK]", "FAILED"));
    assert!(job.get("Warnings").contains("take a new full backup"), "{job:?}");
    drill_new_backup(&db).await?;
    db.run("DROP SNAPSHOT s ON d").await?;
    assert!(restore_warns(&mut db.sql(), "older").await? && !restore_warns(&mut db.sql(), "whole").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restoring_all_databases_warns_after_the_marked_snapshot_is_dropped() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    db.wait_for_leases(0).await?;
    db.run("DROP SNAPSHOT s ON d").await?;
    db.run("BACKUP GLOBAL SNAPSHOT accounts TO d").await?;
    let mut sql = site.cluster.sql();
    sql.run("DROP DATABASE d").await?;
    // The end of any drill tidies the records of dropped databases.
    sql.run(&DRILL.replace(" s ", " older ")).await?;
    sql.job_end("SHOW VERIFY").await?;
    let changes = format!("{:?}", sql.table("RESTORE ALL DATABASES FROM d").await?);
    assert!(changes.contains("snapshot older") && changes.contains("found wrong rows"), "{changes}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_was_detached_during_the_drill_is_damaged_after_the_finding_is_cleared() -> Outcome {
    let site = Site::small().await?;
    let db = forged(&site).await?;
    let attach = db.create_repository.replace("REPOSITORY d ", "REPOSITORY far ");
    db.run(&attach).await?;
    db.run("COPY SNAPSHOT s FROM d TO far").await?;
    db.sql().job_finished("SHOW COPY").await?;
    db.run("DROP REPOSITORY far").await?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    drill_new_backup(&db).await?;
    db.run(&attach).await?;
    assert!(drill(&db, "VERIFY REPOSITORY far").await?.get("Damage").contains("wrong rows"));
    Ok(())
}
