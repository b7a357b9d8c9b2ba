//! Incremental backups on one cluster: which data they reuse as tables and the repository change, and what they
//! restore.

use crate::incremental_support::{COMPACTION_ROWSETS, Database, INCREMENTAL, Site, Sizes, TIMEOUT, contents};
use anyhow::{Context, ensure};
use coffer_tests::http::StreamLoad;
use coffer_tests::{Outcome, eventually};
use std::collections::BTreeSet;
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn an_incremental_backup_finds_its_base() -> Outcome {
    let site = Site::small().await?;
    backup_types(site.database("backup_types").await?).await?;
    alternating_tables(site.database("alternating").await?).await?;
    renames_and_truncation(site.database("renames").await?).await
}

async fn backup_types(mut db: Database<'_>) -> Outcome {
    assert_eq!(db.load_and_back_up("s1").await?.reused, 0);
    db.back_up_without_upload("s2").await?;
    assert_eq!(db.show_snapshot("s2").await?.get("Type"), "INCREMENTAL");
    let everything = Sizes { new: db.last.total(), reused: 0 };
    for (label, clauses) in [("by_default", ""), ("by_request", "PROPERTIES ('type' = 'full')")] {
        assert_eq!(db.backup(label, clauses).await?, everything, "{label}");
        assert_eq!(db.show_snapshot(label).await?.get("Type"), "FULL");
    }
    // A full backup can also serve as a base.
    db.load("t", 1).await?;
    db.backup("s3", "").await?;
    db.load_and_back_up("s4").await?;
    db.check_all_restores().await
}

async fn alternating_tables(mut db: Database<'_>) -> Outcome {
    db.create_table("u", "UNIQUE").await?;
    let mut bases = [("t", Sizes::default()), ("u", Sizes::default())];
    for round in 1..=2 {
        for (table, base) in &mut bases {
            let label = format!("{table}{round}");
            db.load(table, 1).await?;
            let sizes = db.backup(&label, &format!("ON ({table}) {INCREMENTAL}")).await?;
            sizes.assert_extends(*base);
            *base = sizes;
            db.snapshots.get_mut(&label).context("no snapshot")?.retain(|name, _| name.as_str() == *table);
        }
    }
    let reused = bases.iter().map(|(_, base)| base.total()).sum();
    assert_eq!(db.incremental("two_bases").await?, Sizes { new: 0, reused });
    db.check_all_restores().await
}

async fn renames_and_truncation(mut db: Database<'_>) -> Outcome {
    db.back_up_and_compact().await?;
    db.run("ALTER TABLE t RENAME u").await?;
    db.back_up_new_rows("table_renamed").await?;
    db.run("ALTER TABLE u RENAME PARTITION p1 p0").await?;
    db.back_up_without_upload("partition_renamed").await?;
    db.run(&format!("ALTER DATABASE {} RENAME renamed", db.name)).await?;
    db.name = "renamed".to_owned();
    db.back_up_without_upload("database_renamed").await?;

    let before = db.last.total();
    db.run("TRUNCATE TABLE u PARTITION (p0)").await?;
    db.load("u", 1).await?;
    let sizes = db.incremental("partition_truncated").await?;
    assert!(sizes.new > 0 && (1..before).contains(&sizes.reused), "{sizes:?} after {before} bytes");
    // Partition p0 gets the same name and version as in the base, but different rows.
    db.run("TRUNCATE TABLE u").await?;
    db.load("u", 1).await?;
    assert_eq!(db.incremental("table_truncated").await?.reused, 0);
    db.check_all_restores().await
}

#[tokio::test(flavor = "multi_thread")]
async fn reuse_survives_compaction_deletes_and_column_changes_in_every_key_model() -> Outcome {
    let site = Site::small().await?;
    for model in ["DUPLICATE", "UNIQUE", "AGGREGATE"] {
        let mut db = site.database(&format!("{}_keys", model.to_lowercase())).await?;
        back_up_a_changing_table(&mut db, model).await?;
        db.check_all_restores().await?;
    }
    Ok(())
}

/// Takes snapshots `s1` to `s5`, each of which reuses all of the one before.
async fn back_up_a_changing_table(db: &mut Database<'_>, model: &str) -> Outcome {
    db.run("DROP TABLE t FORCE").await?;
    db.create_table("t", model).await?;
    db.load("t", COMPACTION_ROWSETS / 2).await?;
    db.back_up_new_rows("s1").await?;

    // The next load inserts some of the deleted keys again.
    db.run("DELETE FROM t WHERE k >= 35 AND k < 1005").await?;
    let aggregation = if model == "AGGREGATE" { "MAX" } else { "" };
    db.run(&format!("ALTER TABLE t DROP COLUMN b, RENAME COLUMN c d, ADD COLUMN b INT {aggregation} DEFAULT '7'"))
        .await?;
    db.back_up_without_upload("s2").await?;
    db.load("t", COMPACTION_ROWSETS / 2).await?;
    db.back_up_new_rows("s3").await?;

    // Compaction merges the rowsets from before and after s3, and applies the first DELETE to the replica. The files
    // that s4 reuses still contain the deleted rows, so s4 must record that DELETE.
    db.run("DELETE FROM t WHERE k IN (3, 15, 85, 1015, 1085)").await?;
    db.load("t", COMPACTION_ROWSETS + 1).await?;
    db.wait_for_compaction().await?;
    db.back_up_new_rows("s4").await?;

    db.run("ALTER TABLE t MODIFY COLUMN a BIGINT").await?;
    db.load_and_back_up("s5").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_do_not_depend_on_each_other() -> Outcome {
    let site = Site::small().await?;
    shuffled_drops(site.database("shuffled").await?).await?;
    dropped_base_and_repository(site.database("dropped_base").await?).await?;
    lost_pack(site.database("lost_pack").await?).await?;
    cancelled_backup(site.database("cancelled_backup").await?).await
}

async fn shuffled_drops(mut db: Database<'_>) -> Outcome {
    db.load_and_back_up("s1").await?;
    db.load_and_back_up("s2").await?;
    db.back_up_without_upload("s3").await?;
    db.load_and_back_up("s4").await?;
    db.load_and_back_up("s5").await?;
    for (label, frees_packs) in [("s2", false), ("s5", true), ("s1", false), ("s4", true), ("s3", true)] {
        let before = db.files("packs");
        db.drop_snapshot(label).await?;
        assert_eq!(db.files("packs") != before, frees_packs, "{label}");
        db.check_all_restores().await?;
    }
    assert_eq!(db.files(""), BTreeSet::from([db.root().join("__repo_info")]));
    assert_eq!(db.incremental("s1").await?.reused, 0);
    db.check_all_restores().await
}

async fn dropped_base_and_repository(mut db: Database<'_>) -> Outcome {
    db.back_up_and_compact().await?;
    let dropped = db.back_up_new_rows("s1").await?;
    db.drop_snapshot("s1").await?;
    assert_eq!(db.incremental("s2").await?, dropped, "the next older snapshot is the base");

    db.run(&format!("DROP REPOSITORY {}", db.repository)).await?;
    db.run(&db.create_repository).await?;
    db.load_and_back_up("s3").await?;
    db.check_all_restores().await
}

async fn lost_pack(mut db: Database<'_>) -> Outcome {
    let first = db.load_and_back_up("s1").await?;
    let lost = db.files("packs");
    let second = db.load_and_back_up("s2").await?;
    lost.iter().try_for_each(std::fs::remove_file)?;
    assert_eq!(db.incremental("s3").await?, Sizes { new: first.new, reused: second.new });
    db.check_restore("s3").await
}

async fn cancelled_backup(mut db: Database<'_>) -> Outcome {
    db.load_and_back_up("s1").await?;
    let packs = db.files("packs");
    db.load("t", 1).await?;
    db.start_paused("s2", "UPLOAD_INFO").await?;
    assert_ne!(db.files("packs"), packs);
    db.run("CANCEL BACKUP").await?;
    db.site.resume()?;
    eventually("only the cancelled backup's objects are removed", TIMEOUT, || async {
        ensure!(db.files("packs") == packs && db.files("__ss_s2").is_empty(), "{:?}", db.files(""));
        Ok(())
    })
    .await?;
    db.wait_for_leases(0).await?;
    db.back_up_new_rows("s2").await?;
    db.check_all_restores().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_reader_reads_a_snapshot_whose_bases_were_dropped() -> Outcome {
    let test = "incremental::the_python_reader_reads_a_snapshot_whose_bases_were_dropped";
    let Some(python) = crate::rescue::python(test).await? else { return Ok(()) };
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    back_up_a_changing_table(&mut db, "AGGREGATE").await?;
    db.set_hold("s5", true).await?;
    for label in ["s1", "s2", "s3", "s4"] {
        db.drop_snapshot(label).await?;
    }

    let reader = coffer_tests::crate_dir().join("clients/read_repository.py");
    let target = site.cluster.dir().join("rescued");
    let output = Command::new(python).arg(reader).arg(db.root()).args(["s5", "--to"]).arg(&target).output().await?;
    ensure!(output.status.success(), "{output:?}");
    db.run("TRUNCATE TABLE t").await?;
    let load = StreamLoad::new(site.cluster.frontend(), "d", "t").header("format", "parquet");
    let answer = load.must_succeed(std::fs::read(target.join("t.parquet"))?).await?;
    assert_eq!(answer["NumberLoadedRows"], db.snapshots["s5"]["t"].len());
    assert_eq!(contents(db.sql()).await?, db.snapshots["s5"]);
    Ok(())
}
