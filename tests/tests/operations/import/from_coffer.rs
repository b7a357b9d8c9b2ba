//! Imports from another Coffer cluster keep the table definitions, except for replica counts too high for the target.

use super::{Importer, assert_table, run_all};
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome};

/// A name, a definition and rows.
pub(super) const TABLES: [(&str, &str, &str); 5] = [
    (
        "totals",
        "(k LARGEINT, flag BOOLEAN, n BIGINT SUM, f FLOAT MAX, last STRING REPLACE) AGGREGATE KEY(k, flag) \
         DISTRIBUTED BY HASH(k) BUCKETS 2",
        r#"(1, true, 2, 1.1, 'a'), (1, true, 3, 0.5, '\\N'), (NULL, false, NULL, NULL, '",\n'), (2, NULL, 0, 0, '')"#,
    ),
    (
        "nested",
        "(k STRING NOT NULL, j JSON, a ARRAY<STRING>, m MAP<INT, DATE>, s STRUCT<x:DOUBLE, y:ARRAY<INT>>, b VARBINARY) \
         PRIMARY KEY(k)",
        r#"('a', '{"b": [1.50, "\\""]}', '["x,y", null, "null", "\\"]"]', '{1:"2024-02-29"}', '{"x":0.1, "y":[]}', x'00ff22'),
           ('', 'null', '[]', '{}', NULL, ''), ('n', NULL, NULL, NULL, NULL, NULL)"#,
    ),
    (
        "monthly",
        "(day DATE NOT NULL, v INT) DUPLICATE KEY(day) AUTO PARTITION BY RANGE (date_trunc(day, 'month')) () \
         DISTRIBUTED BY HASH(day) BUCKETS 1",
        "('2024-01-31', 1), ('2024-03-01', 2)",
    ),
    (
        "latest",
        "(k INT, version INT, v STRING) UNIQUE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1 \
         PROPERTIES ('function_column.sequence_col' = 'version')",
        "(1, 2, 'new'), (1, 1, 'old')",
    ),
    ("numbered", "(id BIGINT NOT NULL AUTO_INCREMENT, v INT) PRIMARY KEY(id)", "(5, 1), (900, 2)"),
];

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_is_imported() -> Outcome {
    let builder = || Cluster::builder().brokers(0);
    let (from, to) = tokio::try_join!(builder().backends(2).start(), builder().start())?;
    let (mut importer, mut source, mut target) = (Importer::new(&from.frontend().mysql, &to)?, from.sql(), to.sql());
    run_all(&mut source, &["CREATE DATABASE shop", &create("shop.sales", 2, 2)]).await?;
    StreamLoad::new(from.frontend(), "shop", "sales").must_succeed(csv(5, 0, 3_000)).await?;
    for (name, definition, rows) in TABLES {
        source.run(&format!("CREATE TABLE shop.{name} {definition}")).await?;
        source.run(&format!("INSERT INTO shop.{name} VALUES {rows}")).await?;
    }
    let options = "--database shop --to-database copy --chunk-rows 500";
    let report = importer.run(options, 0).await?;
    assert_table(&report["sales"], "equal", &["2 replicas become 1"]);
    assert_eq!(fingerprint(&mut target, "copy.sales").await?, fingerprint(&mut source, "shop.sales").await?);
    let loads = target.query("SHOW TRANSACTION FROM copy").await?;
    let chunks = loads.iter().filter(|load| load.get("TableName") == "sales").count();
    assert!(chunks > source.query("SHOW PARTITIONS FROM shop.sales").await?.len(), "{chunks}");
    for (name, ..) in TABLES {
        let [ours, theirs] = ["copy", "shop"].map(|database| format!("{database}.{name}"));
        let rows = |table: &str| format!("SELECT * FROM {table} ORDER BY 1");
        assert_eq!(target.table(&rows(&ours)).await?, source.table(&rows(&theirs)).await?);
        let original = source.table(&format!("SHOW CREATE TABLE {theirs}")).await?.remove(0).remove(1);
        let copied = target.table(&format!("SHOW CREATE TABLE {ours}")).await?.remove(0).remove(1);
        assert_eq!(copied, original.replace("default: 2", "default: 1"));
    }

    // Add a partition at the source that is outside every chunk in the import's journal.
    source.run("INSERT INTO shop.monthly VALUES ('2025-01-01', 3)").await?;
    target.run("DELETE FROM copy.latest WHERE k = 1").await?;
    let report = importer.run(&format!("{options} --tables monthly,latest"), 1).await?;
    assert_table(&report["monthly"], "different", &["the source changed"]);
    assert_table(&report["latest"], "equal", &["empty"]);

    // Import with an account without ADMIN, which cannot list the frontends or backends and so needs `--to-http`.
    let account =
        ["CREATE USER mover IDENTIFIED BY 'p@ss'", "GRANT CREATE_PRIV, LOAD_PRIV, SELECT_PRIV ON *.* TO mover"];
    run_all(&mut target, &account).await?;
    importer.to = format!("mysql://mover:p%40ss@{}", to.frontend().mysql);
    source.run("CREATE TABLE shop.single (k INT) DISTRIBUTED BY RANDOM PROPERTIES ('replication_num' = '1')").await?;
    source.run("INSERT INTO shop.single VALUES (1)").await?;
    let options = "--database shop --tables single,sales";
    importer.run(options, 2).await?;
    let report = importer.run(&format!("{options} --to-http http://{}", to.frontend().http), 3).await?;
    assert_table(&report["single"], "equal", &[]);
    assert_table(&report["sales"], "refused", &["ERROR"]);
    Ok(())
}
