//! PRUNE and DROP SNAPSHOT with another cluster's holds and jobs, after that cluster dies, and in a damaged repository.

use crate::incremental_support::{Database, Site, contents, number};
use anyhow::{Context, Result};
use coffer_tests::Outcome;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(86_400);

fn set_age(files: &BTreeSet<PathBuf>, age: Duration) -> Outcome {
    Ok(files.iter().try_for_each(|path| File::open(path)?.set_modified(SystemTime::now() - age))?)
}

/// The snapshot's object whose name starts with `prefix`, skipping the empty manifest part 4294967295 (the "guard").
fn object(db: &Database<'_>, label: &str, prefix: &str) -> Result<PathBuf> {
    let is_wanted = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with(prefix) && !name.contains(".4294967295.")
    };
    db.files(&format!("__ss_{label}")).into_iter().find(is_wanted).with_context(|| format!("{label} has no {prefix}"))
}

/// DROP SNAPSHOT must be refused for `reason`, PRUNE must report `actions`, and neither may add or remove a file.
async fn check_protected(db: &Database<'_>, label: &str, reason: &str, actions: &[&str]) -> Outcome {
    let before = db.files("");
    db.check_drop_refused(label, reason).await?;
    db.prune(actions).await?;
    assert_eq!(db.files(""), before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_and_leases_protect_snapshots_from_another_cluster() -> Outcome {
    let site = Site::small().await?;
    let peer = site.peer().await?;
    held_snapshot(site.database("held").await?, &peer).await?;
    running_backup(site.database("running_backup").await?, &peer).await?;
    running_restore(site.database("running_restore").await?, &peer).await?;
    dead_cluster(site.database("dead_cluster").await?, &peer).await
}

async fn held_snapshot(mut db: Database<'_>, peer: &Site) -> Outcome {
    db.load_and_back_up("s1").await?;
    let other = db.copy_to(peer, "s1").await?;
    other.set_hold("s1", true).await?;
    assert_eq!(db.show_snapshot("s1").await?.get("Hold"), "true");
    check_protected(&db, "s1", "on hold", &[]).await?;
    db.check_restore("s1").await?;

    db.set_hold("s1", false).await?;
    assert_eq!(other.show_snapshot("s1").await?.get("Hold"), "false");
    db.drop_snapshot("s1").await?;
    assert_eq!(db.files(""), BTreeSet::from([db.root().join("__repo_info")]));
    Ok(())
}

async fn running_backup(mut db: Database<'_>, peer: &Site) -> Outcome {
    let base = db.load_and_back_up("s1").await?;
    let mut other = db.copy_to(peer, "s1").await?;
    other.load("t", 1).await?;
    other.start_paused("s2", "SAVE_META").await?;
    // Make all objects except the leases old enough for PRUNE, so that only the lease protects the uploads.
    set_age(&(&db.files("") - &db.files("leases")), DAY * 8)?;
    check_protected(&db, "s1", "in use", &["KEEP"]).await?;

    peer.resume()?;
    other.finish_backup().await?.assert_extends(base);
    db.drop_snapshot("s1").await?;
    db.prune(&[]).await?;
    other.check_restore("s2").await
}

async fn running_restore(mut db: Database<'_>, peer: &Site) -> Outcome {
    db.load_and_back_up("s1").await?;
    db.load_and_back_up("s2").await?;
    let other = db.copy_to(peer, "s1").await?;
    peer.pause_at("COMMIT")?;
    other.run(&format!("RESTORE SNAPSHOT s2 FROM {}", other.repository)).await?;
    other.wait_for_state("SHOW RESTORE", "COMMIT").await?;
    db.wait_for_leases(1).await?;
    // The restore needs the packs of s1, but not the snapshot itself.
    let packs = db.files("packs");
    db.drop_snapshot("s1").await?;
    assert_eq!(db.files("packs"), packs);
    check_protected(&db, "s2", "in use", &[]).await?;

    peer.resume()?;
    other.sql().job_finished("SHOW RESTORE").await?;
    assert_eq!(contents(other.sql()).await?, db.snapshots["s2"]);
    db.drop_snapshot("s2").await
}

async fn dead_cluster(mut db: Database<'_>, peer: &Site) -> Outcome {
    db.load_and_back_up("s1").await?;
    let packs = db.files("packs");
    let mut other = db.copy_to(peer, "s1").await?;
    other.load("t", 1).await?;
    other.start_paused("s2", "SAVE_META").await?;
    peer.cluster.frontend().kill();
    check_protected(&db, "s1", "in use", &["KEEP"]).await?;

    set_age(&db.files("leases"), DAY)?;
    let before = db.files("");
    let leftovers = &(&db.files("packs") - &packs) | &db.files("__ss_s2");
    let sizes = leftovers.iter().map(|path| path.metadata().map(|file| file.len()));
    let expected = (leftovers.len() as u64, sizes.sum::<std::io::Result<u64>>()?);
    let explained = db.sql().query(&format!("EXPLAIN PRUNE REPOSITORY {}", db.repository)).await?;
    assert_eq!(db.files(""), before);
    for report in [explained, db.prune(&["DELETE"]).await?] {
        let total = report.last().context("no TOTAL row")?;
        assert_eq!((number(total, "Objects")?, number(total, "Bytes")?), expected, "{report:?}");
    }
    assert_eq!(db.files("packs"), packs);
    assert!(db.files("__ss_s2").is_empty() && db.files("leases").is_empty(), "{:?}", db.files(""));

    peer.resume()?;
    peer.cluster.frontend().start()?;
    peer.cluster.until_alive().await?;
    let job = other.sql().job_end("SHOW BACKUP").await?;
    assert_eq!(job.get("State"), "CANCELLED", "{job:?}");
    assert!(object(&db, "s2", "__info_").is_err());
    other.back_up_new_rows("s3").await?;
    other.check_restore("s3").await?;
    db.check_restore("s1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_keeps_what_may_still_be_needed() -> Outcome {
    let site = Site::small().await?;
    damaged_snapshot(site.database("damaged").await?).await?;
    leftovers_without_a_lease(site.database("unleased").await?).await
}

async fn damaged_snapshot(mut db: Database<'_>) -> Outcome {
    db.load_and_back_up("s1").await?;
    db.load_and_back_up("s2").await?;
    db.drop_snapshot("s1").await?;
    let before = db.files("");
    for prefix in ["__manifest_", "__info_"] {
        let path = object(&db, "s2", prefix)?;
        let intact = std::fs::read(&path)?;
        std::fs::write(&path, &intact[..intact.len() / 2])?;
        set_age(&before, DAY * 8)?;
        let report = db.prune(&["BLOCKED"]).await?;
        let reason = report[0].get("Reason");
        assert!(reason.contains("s2") && reason.contains(prefix), "{reason}");
        assert_eq!(&db.files("") - &db.files("verification"), before, "{prefix}");
        std::fs::write(&path, intact)?;
    }
    db.prune(&[]).await?;
    db.check_restore("s2").await
}

async fn leftovers_without_a_lease(mut db: Database<'_>) -> Outcome {
    db.load_and_back_up("s1").await?;
    let needed = db.files("");
    // Without its info and its meta, s2 looks like an unfinished backup by a release that takes no leases.
    db.backup("s2", "").await?;
    for prefix in ["__info_", "__meta_"] {
        std::fs::remove_file(object(&db, "s2", prefix)?)?;
    }

    let all = db.files("");
    set_age(&all, DAY * 6)?;
    db.prune(&["KEEP"]).await?;
    assert_eq!(db.files(""), all);
    set_age(&all, DAY * 8)?;
    db.prune(&["DELETE"]).await?;
    assert_eq!(db.files(""), needed);
    db.check_restore("s1").await
}
