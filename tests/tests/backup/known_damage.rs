//! Damage is found wherever retention relies on a snapshot, and is reported for as long as it lasts.

use crate::incremental_support::{Database, Site};
use crate::wrong_rows::run_until_idle;
use anyhow::{Context, Result};
use coffer_tests::Outcome;
use std::path::{Path, PathBuf};

const VERIFIED: &str = "CREATE BACKUP SCHEDULE d FOR ALL DATABASES TO d EVERY 1 DAY PROPERTIES ('keep_last' = '9', 'verify_every' = '1 SECOND')";

/// Flips a bit, and keeps the size and the modification time, so that only a read can tell.
fn rot(path: &Path) -> Outcome {
    let (mut bytes, modified) = (std::fs::read(path)?, path.metadata()?.modified()?);
    let at = bytes.len() / 3;
    bytes[at] ^= 1;
    std::fs::write(path, bytes)?;
    Ok(std::fs::File::open(path)?.set_modified(modified)?)
}

/// The largest object of a snapshot whose name has this part.
fn object(db: &Database<'_>, label: &str, part: &str) -> Result<PathBuf> {
    let named = db.files(&format!("__ss_{label}")).into_iter().filter(|path| path.to_string_lossy().contains(part));
    named.max_by_key(|path| path.metadata().map_or(0, |found| found.len())).context("no such object")
}

async fn state(db: &Database<'_>, label: &str) -> Result<String> {
    Ok(db.show_snapshot(label).await?.get("State").to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_verifies_the_snapshots_that_it_has_taken_over_or_adopted() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    db.load("t", 1).await?;
    db.run(VERIFIED).await?;
    let (old, packs) = (db.run_schedule().await?, db.files("packs"));
    db.moments(&["TRUNCATE TABLE t", "DROP BACKUP SCHEDULE d", VERIFIED, "ALTER BACKUP SCHEDULE d ADOPT SNAPSHOTS"])
        .await?;
    db.load("t", 1).await?;
    packs.iter().try_for_each(|pack| rot(pack))?;
    let adopted = db.files("packs");
    let newer = db.run_schedule().await?;
    let is_found = async |db: &Database<'_>, label: &str| {
        // With this `verify_every`, each second completes a pass.
        coffer_tests::eventually("a pass finds the damage", crate::incremental_support::TIMEOUT, || async {
            run_until_idle(&db.site.cluster, "RUN BACKUP SCHEDULE d").await?;
            anyhow::ensure!(state(db, label).await? == "DAMAGED");
            Ok(())
        })
        .await
    };
    is_found(&db, &old).await?;

    db.run("PAUSE BACKUP SCHEDULE d").await?;
    let mut there = db.clone();
    there.site = &other;
    other.cluster.sql().run(&db.create_repository).await?;
    other.cluster.sql().run("RESTORE ALL DATABASES FROM d PROPERTIES ('wait' = 'true')").await?;
    db.files("packs").difference(&adopted).try_for_each(|pack| rot(pack))?;
    there.moments(&["TRUNCATE TABLE t", "RESUME BACKUP SCHEDULE d"]).await?;
    is_found(&there, &newer).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_is_checked_although_no_later_backup_has_uploaded_anything() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('keep_last' = '3')").await?;
    let (intact, last) = (db.run_schedule().await?, db.run_schedule().await?);
    db.run("DELETE FROM t WHERE k >= 0").await?;
    db.run_schedule().await?;
    rot(&object(&db, &last, "/__manifest_")?)?;
    db.run_schedule().await?;
    assert!(db.labels_in("d").await?.contains(&intact));
    assert_eq!(state(&db, &last).await?, "DAMAGED");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_snapshot_is_checked_when_retention_finds_an_older_one_damaged() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('keep_last' = '3')").await?;
    db.run_schedule().await?;
    db.run_schedule().await?;
    let (newest, shared) = (db.run_schedule().await?, db.files("packs"));
    shared.iter().try_for_each(std::fs::remove_file)?;
    db.run("ALTER BACKUP SCHEDULE d SET ('keep_last' = '2')").await?;
    db.wait_for_schedule(|row| row.get("LastError").contains(&newest)).await?;
    assert_eq!(state(&db, &newest).await?, "DAMAGED");
    assert_eq!(db.labels_in("d").await?.len(), 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_prune_or_a_listing_has_found_stays_in_the_verdict_until_the_snapshot_is_dropped() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    for (label, part) in [("no_pack", "packs"), ("no_info", "/__info_")] {
        let before = db.files("packs");
        db.load("t", 1).await?;
        db.backup(label, "").await?;
        let lost = if part == "packs" { &db.files(part) - &before } else { [object(&db, label, part)?].into() };
        lost.iter().try_for_each(std::fs::remove_file)?;
        db.backup(&format!("after_{label}"), "").await?;
        assert!(!db.protection().await?.get("Cause").contains("DAMAGED"));
        db.run("PRUNE REPOSITORY d").await?;
        let row = db.protection().await?;
        assert_eq!((row.get("Verdict"), row.get("Cause")), ("AT_RISK", "DAMAGED"), "{row:?}");
        db.drop_snapshot(label).await?;
    }
    assert!(!db.protection().await?.get("Cause").contains("DAMAGED"));

    // A listing is the first to read the info of an older snapshot.
    rot(&object(&db, "after_no_pack", "/__info_")?)?;
    assert!(db.labels_in("d").await?.contains("after_no_pack"));
    assert_eq!(db.protection().await?.get("Cause"), "DAMAGED");
    db.drop_snapshot("after_no_pack").await?;
    assert!(!db.protection().await?.get("Cause").contains("DAMAGED"));

    db.files("verification").iter().try_for_each(|results| std::fs::write(results, "rot"))?;
    let timestamp = db.sql().query("SHOW SNAPSHOT ON d").await?[0].get("Timestamp").to_owned();
    let of_label = "WHERE SNAPSHOT = 'after_no_info'";
    for filter in ["", of_label, &format!("{of_label} AND TIMESTAMP = '{timestamp}'"), "WHERE SNAPSHOT LIKE 'after%'"] {
        let rows = db.sql().query(&format!("SHOW SNAPSHOT ON d {filter}")).await?;
        let states = Vec::from_iter(rows.iter().map(|row| (row.get("Snapshot"), row.get("State"))));
        assert_eq!(states, [("after_no_info", "OK"), ("(verification results)", "UNREADABLE")], "{filter}");
    }
    db.check_all_restores().await
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_a_read_only_repository_is_remembered_until_a_verification_finds_it_gone() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    for label in ["one", "shares", "meta"] {
        db.backup(label, if label == "meta" { "" } else { "PROPERTIES ('type' = 'incremental')" }).await?;
        if label == "one" {
            db.files("packs").iter().try_for_each(|pack| rot(pack))?;
        }
    }
    let meta = object(&db, "meta", "/__meta_")?;
    rot(&meta)?;
    db.run("DROP REPOSITORY d").await?;
    db.run(&db.create_repository.replace("CREATE", "CREATE READ ONLY")).await?;
    let stored = db.files("");
    let states = async || {
        Ok::<_, anyhow::Error>([state(&db, "one").await?, state(&db, "shares").await?, state(&db, "meta").await?])
    };
    for label in ["one", "meta"] {
        db.sql()
            .error(&format!("RESTORE SNAPSHOT {label} FROM d PROPERTIES ('force_download' = 'true', 'wait' = 'true')"))
            .await?;
    }
    assert_eq!(states().await?, ["DAMAGED"; 3]);
    rot(&meta)?;
    db.run("VERIFY REPOSITORY d").await?;
    db.sql().job_end("SHOW VERIFY").await?;
    assert_eq!((states().await?, db.files("")), (["DAMAGED", "DAMAGED", "OK"].map(str::to_owned), stored));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_warns_of_each_later_global_snapshot_that_it_cannot_read() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("rows").await?;
    db.run("BACKUP GLOBAL SNAPSHOT earlier TO d").await?;
    let then = db.moment().await?.time;
    // Without an info, only the second in a snapshot's name dates it.
    while db.moment().await?.time[..19] == then[..19] {}
    for label in ["intact", "no_meta", "bad_info", "no_info"] {
        db.run(&format!("BACKUP GLOBAL SNAPSHOT {label} TO d")).await?;
    }
    rot(&object(&db, "no_meta", "/__meta_")?)?;
    std::fs::write(object(&db, "bad_info", "/__info_")?, "rot")?;
    std::fs::remove_file(object(&db, "no_info", "/__info_")?)?;
    let plan = db.sql().query(&format!("EXPLAIN RESTORE ALL DATABASES FROM d AS OF '{then}'")).await?;
    let warned = plan.iter().filter(|row| (row.get("Action"), row.get("Type")) == ("WARNING", "SNAPSHOT"));
    assert_eq!(Vec::from_iter(warned.map(|row| row.get("Name"))), ["no_meta", "bad_info", "no_info"], "{plan:?}");
    Ok(())
}
