//! What statements and `cofferctl repository` report for misplaced repository files, a wrong location and a stale
//! lease.

use crate::incremental_support::{Database, Site, TIMEOUT};
use crate::verify::job;
use anyhow::{Result, ensure};
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome, eventually};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// A database whose repository is behind the broker, and the repository's folder.
async fn brokered(site: &Site) -> Result<(Database<'_>, PathBuf)> {
    let location = site.cluster.location("d");
    let create = format!("CREATE REPOSITORY d WITH BROKER local_broker ON LOCATION '{location}'");
    Ok((site.database_with("d", create).await?, site.cluster.repos().join("d/__coffer_repository_d")))
}

/// The exit code and all output of `cofferctl repository list`.
async fn list(location: &Path) -> Result<(Option<i32>, String)> {
    let mut command = tokio::process::Command::new(program("cofferctl")?);
    let output = command.args(["repository", "list", "--location"]).arg(location).output().await?;
    Ok((output.status.code(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_snapshot_is_reported_everywhere_and_keeps_its_packs() -> Outcome {
    let site = Site::start(Cluster::builder()).await?;
    let (mut db, root) = brokered(&site).await?;
    db.load_and_back_up("s1").await?;
    db.load_and_back_up("s2").await?;
    let (link, other_disk) = (root.join("__ss_s1"), site.cluster.repos().join("disk"));
    fs::rename(&link, site.cluster.repos().join("unmounted"))?;
    symlink(&other_disk, &link)?;

    let rows = db.sql().query("SHOW SNAPSHOT ON d").await?;
    assert!(rows.iter().any(|row| row.get("Snapshot") == "s1" && row.get("Status").starts_with("ERROR")), "{rows:?}");
    assert!(db.show_snapshot("s1").await?.get("Status").contains("the link cannot be followed"));
    for statement in ["VERIFY REPOSITORY d", "VERIFY SNAPSHOT s1 ON d"] {
        assert!(job(&db, statement).await?.get("Damage").contains("__ss_s1"), "{statement}");
    }
    db.check_drop_refused("s2", "__ss_s1").await?;
    assert!(db.prune(&["BLOCKED"]).await?[0].get("Reason").contains("__ss_s1"));
    let (code, text) = list(&site.cluster.repos().join("d")).await?;
    assert!(code == Some(4) && text.contains("__ss_s1"), "{code:?}: {text}");

    fs::rename(site.cluster.repos().join("unmounted"), other_disk)?;
    fs::create_dir_all(root.join("leases"))?;
    fs::write(root.join("leases/.DS_Store"), "litter")?;
    db.drop_snapshot("s2").await?;
    db.prune(&[]).await?;
    db.check_restore("s1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_location_inside_a_repository_is_refused() -> Outcome {
    let site = Site::start(Cluster::builder().backends(0).brokers(0)).await?;
    let (mut sql, repos) = (site.cluster.sql(), site.cluster.repos());
    let create =
        |name: &str, at: &Path| format!("CREATE REPOSITORY {name} WITH LOCAL ON LOCATION 'file://{}'", at.display());
    sql.run(&create("r", &repos.join("at"))).await?;
    let root = repos.join("at/__coffer_repository_r");
    symlink(&root, repos.join("link"))?;
    for location in [root.clone(), root.join("packs/deeper"), repos.join("link")] {
        let refusal = sql.error(&create("again", &location)).await?.message;
        assert!(refusal.contains("give the folder that contains"), "{refusal}");
        let (code, text) = list(&location).await?;
        assert!(code == Some(2) && text.contains("give the folder that contains"), "{code:?}: {text}");
    }
    assert_eq!(fs::read_dir(&root)?.count(), 1);

    // A nested repository created by an earlier release can still be attached.
    sql.run(&create("inner", &repos.join("away"))).await?;
    sql.run("DROP REPOSITORY inner").await?;
    fs::rename(repos.join("away/__coffer_repository_inner"), root.join("__coffer_repository_inner"))?;
    sql.run(&create("inner", &root)).await?;
    assert!(sql.table("SHOW WARNINGS").await?.concat().concat().contains("inside another"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreleased_lease_blocks_nothing_and_is_removed_later() -> Outcome {
    let site = Site::start(Cluster::builder()).await?;
    let (mut db, root) = brokered(&site).await?;
    db.load_and_back_up("s").await?;
    site.pause_at("COMMIT")?;
    db.run("RESTORE SNAPSHOT drill.s FROM d").await?;
    db.wait_for_state("SHOW RESTORE FROM drill", "COMMIT").await?;
    site.cluster.node("broker-1").kill();
    site.resume()?;
    db.sql().job_finished("SHOW RESTORE FROM drill").await?;
    eventually("the job has ended", TIMEOUT, || db.run("DROP DATABASE drill FORCE")).await?;
    assert_eq!(fs::read_dir(root.join("leases"))?.count(), 1);
    site.cluster.node("broker-1").start()?;
    site.cluster.until_alive().await?;
    db.drop_snapshot("s").await?;
    eventually("the lease is released", TIMEOUT, || async {
        ensure!(!root.join("leases").exists(), "it is still there");
        Ok(())
    })
    .await
}
