//! Rows that a load deleted stay deleted in every way of reading, copying and restoring a table.

use crate::incremental_support::{COMPACTION_ROWSETS, Database, Site, contents};
use crate::rescue::python;
use crate::undo_support::sorted;
use anyhow::ensure;
use coffer_tests::http::StreamLoad;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome};
use tokio::process::Command;

fn load(db: &Database<'_>, table: &str) -> StreamLoad {
    StreamLoad::new(db.site.cluster.frontend(), "d", table).header("hidden_columns", "__DORIS_DELETE_SIGN__")
}

async fn assert_rows(db: &Database<'_>, table: &str, expected: &[&str]) -> Outcome {
    let rows = sorted(&mut db.sql(), &format!("SELECT concat(k, ':', v) FROM {table}")).await?;
    assert_eq!(rows.concat(), expected, "{table}");
    assert_eq!(db.sql().scalar(&format!("SELECT count(*) FROM {table}")).await?, expected.len().to_string());
    Ok(())
}

async fn check_exports(db: &Database<'_>, python: Option<String>, expected: &[&str]) -> Outcome {
    let cluster = &db.site.cluster;
    let mut export = Command::new(program("cofferctl")?);
    export.args(["repository", "export", "--snapshot", "last", "--location", &cluster.location("d")]);
    let mut readers = vec![(export, "t/part-00000.parquet")];
    if let Some(python) = python {
        let mut rescue = Command::new(python);
        rescue.arg(coffer_tests::crate_dir().join("clients/read_repository.py")).arg(db.root()).arg("last");
        readers.push((rescue, "t.parquet"));
    }
    for (number, (mut reader, file)) in readers.into_iter().enumerate() {
        let name = format!("exported{number}");
        let output = reader.arg("--to").arg(cluster.dir().join(&name)).output().await?;
        ensure!(output.status.success(), "{output:?}");
        db.run(&format!("CREATE TABLE {name} (k BIGINT, v INT) PROPERTIES ('replication_num' = '1')")).await?;
        load(db, &name)
            .header("format", "parquet")
            .must_succeed(std::fs::read(cluster.dir().join(&name).join(file))?)
            .await?;
        assert_rows(db, &name, expected).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_rows_never_come_back() -> Outcome {
    let python = python("delete_sign::deleted_rows_never_come_back").await?;
    let site = Site::start(Cluster::builder().backends(2).brokers(0)).await?;
    let mut db = site.database("d").await?;
    let layout = "DISTRIBUTED BY HASH (k) BUCKETS 1 PROPERTIES ('replication_num' = '2'";
    db.run("DROP TABLE t FORCE").await?;
    db.run(&format!("CREATE TABLE t (k BIGINT NOT NULL AUTO_INCREMENT, v INT NOT NULL) PRIMARY KEY (k) {layout})"))
        .await?;
    db.run(&format!("CREATE TABLE s (k INT, v INT) UNIQUE KEY (k) {layout}, 'function_column.sequence_col' = 'v')"))
        .await?;
    db.run("INSERT INTO t VALUES (1, 1), (2, 2), (3, 3), (4, 4)").await?;
    db.start_archive("1 SECOND").await?;
    let mut moments = vec![db.moment().await?];

    assert_eq!(load(&db, "t").send("4|4|1\nx|1|0").await?["Status"], "Fail");
    load(&db, "t").header("where", "k != 3").must_succeed("1|\\N|1\n2|2|1\n2|20|0\n3|3|1\n5|5|0\n5|5|1").await?;
    assert_rows(&db, "t", &["2:20", "3:3", "4:4"]).await?;
    load(&db, "s").must_succeed("1|5|1\n1|4|0\n2|5|0\n2|4|1").await?;
    assert_eq!(db.sql().table("SELECT min(k), count(*) FROM s").await?, [["2", "1"]]);
    moments.push(db.moment().await?);
    db.incremental("first").await?;

    for _ in 0..COMPACTION_ROWSETS + 2 {
        load(&db, "t").must_succeed("3|3|1\n6|6|0").await?;
        load(&db, "s").must_succeed("1|4|0").await?;
    }
    db.wait_for_compaction().await?;
    moments.extend(db.moments(&["ALTER TABLE t ADD COLUMN e INT", "DELETE FROM t WHERE k = 6"]).await?.pop());
    load(&db, "t").header("columns", "k, v, __op").must_succeed("4|4|1\n1|10|0").await?;
    db.incremental("last").await?;
    db.wait_for_archive().await?;
    let expected = ["1:10", "2:20"];
    assert_rows(&db, "t", &expected).await?;
    assert_rows(&db, "s", &["2:5"]).await?;
    assert_rows(&db, &format!("t FOR TIME AS OF '{}'", moments[1].time), &["2:20", "3:3", "4:4"]).await?;

    db.check_all_restores().await?;
    db.run("DROP BACKUP SCHEDULE d").await?;
    db.run("CREATE DATABASE attached FROM SNAPSHOT last ON d").await?;
    assert_eq!(contents(site.cluster.sql().in_database("attached")).await?, db.snapshots["last"]);
    db.check_moments(&site, &moments).await?;
    // With another column history, the restore rewrites the files.
    db.moments(&["ALTER TABLE t DROP COLUMN e", "ALTER TABLE t ADD COLUMN e INT", "INSERT INTO s VALUES (1, 5)"])
        .await?;
    assert_rows(&db, "s", &["1:5", "2:5"]).await?;
    db.run("RESTORE SNAPSHOT last FROM d").await?;
    db.sql().job_finished("SHOW RESTORE").await?;
    assert_eq!(contents(db.sql()).await?, db.snapshots["last"]);
    check_exports(&db, python, &expected).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_delete_fails_the_load_and_time_travel_undoes_a_complete_one() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.run(
        "CREATE TABLE u (k BIGINT NOT NULL AUTO_INCREMENT, v INT NOT NULL, s INT) UNIQUE KEY (k) \
         DISTRIBUTED BY HASH (k) BUCKETS 1 PROPERTIES ('function_column.sequence_col' = 's')",
    )
    .await?;
    db.run("INSERT INTO u VALUES (1, 20, 5)").await?;
    assert_eq!(load(&db, "u").send("\\N|20|9|1").await?["Status"], "Fail");
    assert_eq!(load(&db, "u").header("columns", "k, v, __op").send("1|20|1").await?["Status"], "Fail");
    assert_eq!(load(&db, "u").header("where", "v < 15").send("1|\\N|9|1").await?["Status"], "Fail");
    assert_rows(&db, "u", &["1:20"]).await?;
    let past = format!("SELECT * FROM u FOR TIME AS OF '{}'", db.moment().await?.time);
    let insert = format!("INSERT INTO u {past} WHERE k IN (1, 2)");
    for undo in [vec!["DELETE FROM u WHERE k IN (1, 2)", &insert], vec![&*format!("INSERT OVERWRITE TABLE u {past}")]] {
        load(&db, "u").must_succeed("1|\\N|9|1").await?;
        // The stored delete has the larger sequence value.
        db.run(&insert).await?;
        assert_rows(&db, "u", &[]).await?;
        db.moments(&undo).await?;
        assert_rows(&db, "u", &["1:20"]).await?;
    }
    Ok(())
}
