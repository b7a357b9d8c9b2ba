//! An explicit `continuous_retention`, and EXPLAIN BACKUP SCHEDULE.

use crate::incremental_support::{Database, Site, TIMEOUT, number};
use anyhow::{Context, Result, ensure};
use coffer_tests::{Outcome, eventually};
use std::time::Duration;

const PROMISE: &str = "'continuous' = '1 SECOND', 'continuous_retention' = '7 DAY', 'keep_last' = '1'";

/// Creates schedule `d` and repository `far`, and returns the first snapshot.
pub(crate) async fn start(db: &mut Database<'_>, properties: &str) -> Result<String> {
    db.load("t", 1).await?;
    db.run(&db.create_repository.replace("REPOSITORY d ", "REPOSITORY far ")).await?;
    db.run(&format!("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ({properties})")).await?;
    settle(db).await?;
    Ok(db.sql().job_finished("SHOW BACKUP").await?.get("SnapshotName").to_owned())
}

pub(crate) async fn settle(db: &Database<'_>) -> Outcome {
    db.wait_for_schedule(|row| {
        (row.get("ArchiveLag"), row.get("Activity")) == ("0", "IDLE") && ["0", "NULL"].contains(&row.get("CopyLag"))
    })
    .await
}

pub(crate) async fn run(db: &mut Database<'_>) -> Result<String> {
    db.load("t", 1).await?;
    let label = db.run_schedule().await?;
    settle(db).await.map(|()| label)
}

/// "KIND label ACTION reason" for each row of a repository, with the reason up to its first colon.
pub(crate) async fn explain(db: &Database<'_>, properties: &str, repository: &str) -> Result<Vec<String>> {
    let rows =
        db.sql().query(&format!("EXPLAIN BACKUP SCHEDULE d {properties} WHERE Repository = '{repository}'")).await?;
    let lines = rows.iter().map(|row| ["Kind", "Snapshot", "Action", "Reason"].map(|column| row.get(column)).join(" "));
    Ok(lines.map(|line| line.split(':').next().unwrap_or_default().to_owned()).collect())
}

/// Checks the estimate for a daily schedule with an archive and a copy, and leaves it paused.
async fn check_traffic(db: &mut Database<'_>) -> Outcome {
    // Half of the shortest interval.
    tokio::time::sleep(Duration::from_millis(500)).await;
    db.load("t", 1).await?;
    db.run_schedule().await?;
    let ask = |properties: &str| format!("EXPLAIN BACKUP SCHEDULE d {properties} WHERE Kind = 'TRAFFIC'");
    let newest = db.sql().job_finished("SHOW BACKUP").await?;
    let (new, reused) = (number(&newest, "NewBytes")?, number(&newest, "ReusedBytes")?);
    let rows = db.sql().query(&ask("")).await?;
    let names = Vec::from_iter(rows.iter().map(|row| format!("{} {}", row.get("Repository"), row.get("Activity"))));
    assert_eq!(
        names.join(", "),
        "d BACKUP, d ARCHIVE, d COPY, d VERIFY, d DRILL, d TOTAL, far COPY, far VERIFY, far DRILL, far TOTAL"
    );
    assert_eq!((rows[0].get("Upload"), rows[0].get("UploadBytes")), ("unknown", "NULL"));
    assert!(rows[0].get("Assumptions").contains("not known yet"), "{rows:?}");

    assert!(db.sql().error(&ask("PROPERTIES ('copy_to' = 'd')")).await?.message.contains("same"));

    let proposed = "PROPERTIES ('type' = 'full', 'continuous' = '', 'drill_every' = '10 DAY')";
    let rows = db.sql().query(&format!("{} AND Activity = 'TOTAL'", ask(proposed))).await?;
    let totals = rows.iter().flat_map(|row| [number(row, "UploadBytes"), number(row, "DownloadBytes")]);
    assert_eq!(totals.collect::<Result<Vec<_>>>()?, [30, 33, 30, 3].map(|times| times * (new + reused)));

    // With this timing, the time between the last two runs is enough to measure the change.
    db.run("PAUSE BACKUP SCHEDULE d").await?;
    db.run("ALTER BACKUP SCHEDULE d EVERY 1 SECOND").await?;
    let rows = db.sql().query(&ask("PROPERTIES ('verify_every' = '7 DAY')")).await?;
    let uploaded = number(&rows[0], "UploadBytes")?;
    assert!((new * 30 * 24..=new * 30 * 86_400 * 2).contains(&uploaded), "{new}: {rows:?}");
    assert!(number(&rows[3], "DownloadBytes")? > uploaded, "{rows:?}");
    assert!(rows[5].get("Assumptions").contains("paused"), "{rows:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_day_stays_in_both_repositories_and_explain_foretells_its_expiry() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    let first = start(&mut db, &format!("{PROMISE}, 'copy_to' = 'far', 'copy_keep_last' = '1'")).await?;
    let mut moments = db.moments(&["DELETE FROM t WHERE k < 5"]).await?;
    run(&mut db).await?;
    moments.push(db.moment().await?);
    let last = run(&mut db).await?;
    let other_policy = "('continuous_retention' = '', 'keep_daily' = '1')";
    for (repository, rule) in [("d", "keep_"), ("far", "copy_keep_")] {
        repository.clone_into(&mut db.repository);
        db.check_moments(&site, &moments).await?;
        let now = [
            format!("SNAPSHOT {first} KEEP continuous_retention"),
            format!("RANGE {first} KEEP continuous_retention"),
            format!("SNAPSHOT {last} KEEP {rule}last"),
        ];
        assert_eq!(explain(&db, "", repository).await?, now);
        let then = [
            format!("SNAPSHOT {first} EXPIRE no {rule} rule selects it"),
            format!("RANGE {first} EXPIRE no snapshot that the rules keep leads to it"),
        ];
        assert_eq!(explain(&db, &format!("PROPERTIES {other_policy}"), repository).await?[..2], then);
        assert_eq!(db.labels_in(repository).await?, [first.clone(), last.clone()].into());
    }
    assert_eq!(db.show_snapshot(&first).await?.get("KeptBecause"), "");
    db.check_refused("EXPLAIN BACKUP SCHEDULE d PROPERTIES ('keep_last' = '0')", "keep_last").await?;

    db.run(&format!("ALTER BACKUP SCHEDULE d SET {other_policy}")).await?;
    settle(&db).await?;
    for repository in ["d", "far"] {
        assert_eq!(db.labels_in(repository).await?, [last.clone()].into());
        assert_eq!(explain(&db, "", repository).await?[1..], [format!("RANGE {last} KEEP continuous_retention")]);
    }
    let changes = db.sql().query("SHOW BACKUP LOG ON d WHERE Weakens = 'true'").await?;
    assert!(changes.iter().any(|row| row.get("Detail").contains("continuous_retention")), "{changes:?}");
    check_traffic(&mut db).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_clusters_archive_stays_until_its_last_record_is_too_old() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    let first = start(&mut db, PROMISE).await?;
    let moments = db.moments(&["DELETE FROM t WHERE k < 5"]).await?;
    run(&mut db).await?;
    db.run("BACKUP GLOBAL SNAPSHOT g TO d").await?;
    site.cluster.nodes().iter().for_each(|node| node.kill());

    db.site = &other;
    other.cluster.sql().run(&db.create_repository).await?;
    other.cluster.sql().query("RESTORE ALL DATABASES FROM d").await?;
    db.sql().job_finished("SHOW RESTORE").await?;
    db.run("RESUME BACKUP SCHEDULE d").await?;
    run(&mut db).await?;
    db.check_moments(&other, &moments).await?;

    db.run("ALTER BACKUP SCHEDULE d SET ('continuous_retention' = '1 SECOND')").await?;
    eventually("the promise ends", TIMEOUT, || async {
        db.run_schedule().await?;
        ensure!(!db.labels_in("d").await?.contains(&first));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_after_a_lost_record_stays() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    start(&mut db, PROMISE).await?;
    db.load("t", 1).await?;
    settle(&db).await?;
    let record = db.files("archive").into_iter().find(|path| path.ends_with("records/0000000001")).unwrap();
    run(&mut db).await?;
    std::fs::remove_file(record)?;
    let moments = db.moments(&["DELETE FROM t WHERE k < 5"]).await?;
    run(&mut db).await?;
    db.check_moments(&site, &moments).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attached_snapshot_does_not_keep_the_archive() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    let first = start(&mut db, &PROMISE.replace("7 DAY", "1 SECOND")).await?;
    let record = db.files("archive").pop_first().unwrap();
    db.run(&format!("CREATE DATABASE audit FROM SNAPSHOT {first} ON d PROPERTIES ('expire_after' = '365 DAY')"))
        .await?;
    eventually("the first changes expire", TIMEOUT, || async {
        db.run_schedule().await?;
        ensure!(!record.exists());
        Ok(())
    })
    .await?;
    assert_eq!(
        db.sql().scalar("SELECT count(*) FROM audit.t").await?,
        db.sql().scalar("SELECT count(*) FROM t").await?
    );
    assert_eq!(explain(&db, "", "d").await?[0], format!("SNAPSHOT {first} KEEP it is attached as a database"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_promise_applies_before_the_next_run() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    start(&mut db, "'continuous' = '1 SECOND', 'continuous_retention' = '1 SECOND'").await?;
    let moments = db.moments(&["DELETE FROM t WHERE k < 5"]).await?;
    eventually("the first changes are too old", TIMEOUT, || async {
        db.run_schedule().await?;
        ensure!(explain(&db, "", "d").await?.iter().any(|line| line.contains("PRUNE REPOSITORY would delete it")));
        Ok(())
    })
    .await?;
    settle(&db).await?;
    db.run("ALTER BACKUP SCHEDULE d SET ('continuous_retention' = '7 DAY')").await?;
    db.sql().query("PRUNE REPOSITORY d").await?;
    db.check_moments(&site, &moments).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_begins_with_several_snapshots_gets_the_changes_between_them() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    let first = start(&mut db, PROMISE).await?;
    let moments = db.moments(&["DELETE FROM t WHERE k < 5"]).await?;
    for label in [first, run(&mut db).await?] {
        db.run(&format!("COPY SNAPSHOT {label} FROM d TO far")).await?;
        db.sql().job_finished("SHOW COPY").await?;
    }
    db.run("ALTER BACKUP SCHEDULE d SET ('copy_to' = 'far')").await?;
    run(&mut db).await?;
    "far".clone_into(&mut db.repository);
    db.check_moments(&site, &moments).await
}

/// Flips a bit in a way that no listing shows.
fn rot(path: &std::path::Path) -> Outcome {
    let (mut bytes, modified) = (std::fs::read(path)?, path.metadata()?.modified()?);
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes)?;
    Ok(std::fs::File::open(path)?.set_modified(modified)?)
}

fn meta_of(db: &Database<'_>, label: &str) -> Option<std::path::PathBuf> {
    db.files(&format!("__ss_{label}")).into_iter().find(|path| path.to_string_lossy().contains("/__meta_"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_stays_if_its_changes_would_depend_on_a_rotten_record_or_base() -> Outcome {
    for is_record in [true, false] {
        let site = Site::small().await?;
        let mut db = site.database("d").await?;
        let first = start(&mut db, PROMISE).await?;
        db.load("t", 1).await?;
        settle(&db).await?;
        let record = db.files("archive").into_iter().find(|path| path.ends_with("records/0000000001")).unwrap();
        let second = run(&mut db).await?;
        rot(&if is_record { record } else { meta_of(&db, &first).unwrap() })?;
        let moments = db.moments(&["DELETE FROM t WHERE k < 5"]).await?;
        run(&mut db).await?;
        assert!(db.labels_in("d").await?.contains(&second), "{is_record}");
        db.check_moments(&site, &moments).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_with_rotten_metadata_replaces_no_older_one() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    let first = start(&mut db, "'continuous' = '1 SECOND', 'keep_last' = '2'").await?;
    let second = run(&mut db).await?;
    rot(&meta_of(&db, &second).unwrap())?;
    run(&mut db).await?;
    assert!(db.labels_in("d").await?.contains(&first));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_stays_if_anything_between_its_base_and_it_has_been_damaged_since_the_last_expiry() -> Outcome {
    let mut unnoticed = Vec::new();
    for (folder, name) in [("archive", "/records/0000000001"), ("archive", "/packs/"), ("packs", "/packs/")] {
        let site = Site::small().await?;
        let mut db = site.database("d").await?;
        let first = start(&mut db, PROMISE).await?;
        db.load("t", 1).await?;
        settle(&db).await?;
        let path = db.files(folder).into_iter().find(|path| path.to_string_lossy().contains(name)).unwrap();
        // The later snapshots share no pack with the first.
        db.run("TRUNCATE TABLE t").await?;
        db.load("t", 3).await?;
        run(&mut db).await?;
        let third = run(&mut db).await?;
        assert_eq!(db.labels_in("d").await?.len(), 2);
        if name == "/packs/" {
            std::fs::remove_file(&path)?
        } else {
            rot(&path)?
        }
        let mut moments = db.moments(&["DELETE FROM t WHERE k < 5"]).await?;
        let fourth = run(&mut db).await?;
        moments.push(db.moment().await?);
        run(&mut db).await?;
        let labels = db.labels_in("d").await?;
        if !labels.contains(&third) {
            unnoticed.push(path);
            continue;
        }
        assert!(labels.contains(&first) && !labels.contains(&fourth), "{path:?}: {labels:?}");
        db.check_moments(&site, &moments).await?;
    }
    ensure!(unnoticed.is_empty(), "{unnoticed:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_loss_of_the_newest_segment_a_restore_advises_the_time_of_its_snapshot() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    start(&mut db, "'continuous' = '1 SECOND', 'continuous_retention' = '7 DAY'").await?;
    let earlier = db.files("archive");
    run(&mut db).await?;
    // The new segment has no changes yet, so the lag is 0 before its first record is stored.
    let first_record = eventually("the new segment", TIMEOUT, || async {
        let mut new = db.files("archive").into_iter().filter(|path| !earlier.contains(path));
        new.find(|path| path.ends_with("0000000000")).context("no first record")
    })
    .await?;
    db.run("DROP BACKUP SCHEDULE d").await?;
    std::fs::remove_dir_all(first_record.ancestors().nth(2).unwrap())?;
    let (mut sql, restore) = (db.sql(), "RESTORE DATABASE d AS advised FROM d");
    let refusal = sql.error(restore).await?.to_string();
    let time = refusal.split("AS OF \"").nth(1).and_then(|rest| rest.split('"').next()).expect(&refusal);
    sql.run(&format!("{restore} AS OF '{time}'")).await?;
    sql.job_finished("SHOW RESTORE FROM advised").await?;
    let rows = sql.query("SELECT (SELECT count(*) FROM d.t) - (SELECT count(*) FROM advised.t) AS lost").await?;
    assert_eq!(rows[0].get("lost"), "0", "{refusal}");
    Ok(())
}
