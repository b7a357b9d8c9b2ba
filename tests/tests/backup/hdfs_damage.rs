//! VERIFY, REPAIR, RESTORE and encryption with damaged blocks in a real HDFS.

use crate::incremental_support::{Database, FORCE_DOWNLOAD, Site, TIMEOUT};
use crate::verify::job;
use anyhow::{Context, Result, ensure};
use coffer_test_servers::Hdfs;
use coffer_tests::{Cluster, Outcome, eventually};
use std::path::PathBuf;

/// Back up as `label`, and return the DataNode's block file of the only pack written.
async fn back_up_one_pack(hdfs: &Hdfs, db: &mut Database<'_>, label: &str) -> Result<PathBuf> {
    db.load_and_back_up(label).await?;
    let mut path = format!("/backups/{0}/__coffer_repository_{0}/packs", db.repository);
    for _ in ["job", "lane", "pack"] {
        let listed = hdfs.tell(&format!("web GET {path} op=LISTSTATUS"))?;
        let name = listed.split("\"pathSuffix\":\"").nth(1).and_then(|rest| rest.split('"').next());
        path = format!("{path}/{}", name.with_context(|| listed.clone())?);
    }
    let located = hdfs.tell(&format!("web GET {path} op=GET_BLOCK_LOCATIONS"))?;
    let id = located.split("\"blockId\":").nth(1).and_then(|rest| rest.split([',', '}']).next());
    let name = format!("blk_{}", id.with_context(|| located.clone())?);
    hdfs.block_files(b"")?.into_iter().find(|file| file.ends_with(&name)).context("no block file")
}

async fn protection(db: &Database<'_>) -> Result<String> {
    let rows = db.sql().query("SHOW PROC '/protection'").await?;
    Ok(rows.iter().find(|row| row.get("DbName") == db.name).context("no row")?.get("Status").to_owned())
}

async fn damage_is_found_and_repaired(db: &mut Database<'_>) -> Outcome {
    let repository = db.repository.clone();
    let found = job(db, &format!("VERIFY REPOSITORY {repository}")).await?;
    assert!(found.get("Status").starts_with("[CORRUPT") && found.get("Damage").contains("HDFS"), "{found:?}");
    assert!(db.show_snapshot("s1").await?.get("Status").starts_with("ERROR: Damaged"));
    assert_eq!(protection(db).await?, "DAMAGED");
    db.run(&format!("RESTORE SNAPSHOT lost.s1 FROM {repository} {FORCE_DOWNLOAD}")).await?;
    let restore = db.sql().job_end("SHOW RESTORE FROM lost").await?;
    assert!(restore.get("State") == "CANCELLED" && restore.get("Status").contains("HDFS"), "{restore:?}");
    assert_eq!(db.incremental("s2").await?.reused, 0);

    let repaired = job(db, &format!("REPAIR SNAPSHOT s1 ON {repository}")).await?;
    assert_eq!(["Status", "RepairedPacks"].map(|name| repaired.get(name)), ["[OK]", "1"], "{repaired:?}");
    db.check_all_restores().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_block_is_found_and_repaired_and_an_outage_is_waited_out() -> Outcome {
    let test = "hdfs_damage::a_damaged_block_is_found_and_repaired_and_an_outage_is_waited_out";
    let Some(hdfs) = Hdfs::start(test, "simple")? else { return Ok(()) };
    hdfs.folder("/backups")?;
    let site = Site::start(Cluster::builder()).await?;
    let (broker, encrypted) = ("BROKER local_broker", ", 'encryption.passphrase' = 'p'");
    let cases = [
        ("plain", "HDFS", ""),
        ("sealed", broker, encrypted),
        ("gone", broker, ""),
        ("sealed_gone", "HDFS", encrypted),
    ];
    for (name, with, key) in cases {
        let location = format!("hdfs://{}/backups/{name}", hdfs.fact("nn1"));
        let create =
            format!("CREATE REPOSITORY {name} WITH {with} ON LOCATION '{location}' PROPERTIES ('username' = 'a'{key})");
        let mut db = site.database_with(name, create).await?;
        let block = back_up_one_pack(&hdfs, &mut db, "s1").await?;
        if name.ends_with("gone") {
            std::fs::remove_file(block)?;
        } else {
            let mut bytes = std::fs::read(&block)?;
            bytes[100] ^= 1;
            std::fs::write(block, bytes)?;
        }
        damage_is_found_and_repaired(&mut db).await.context(name)?;
    }

    let mut sql = site.cluster.sql();
    site.pause_at("VERIFYING")?;
    sql.run("VERIFY REPOSITORY plain").await?;
    hdfs.tell("kill dn1")?;
    site.resume()?;
    eventually("the verification meets the outage", TIMEOUT, || async {
        let job = site.cluster.sql().query("SHOW VERIFY").await?.pop().context("no job")?;
        ensure!(format!("{job:?}").contains("DataNode"), "{job:?}");
        Ok(())
    })
    .await?;
    hdfs.tell("start dn1")?;
    assert_eq!(sql.job_finished("SHOW VERIFY").await?.get("Status"), "[OK]");
    Ok(())
}
