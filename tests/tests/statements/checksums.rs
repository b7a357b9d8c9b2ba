//! ADMIN CHECKSUM TABLE gives the numbers that a query computes from the rows. `backup/round_trip.rs` has the nested types.

use anyhow::Result;
use coffer_tests::mysql::Sql;
use coffer_tests::{Cluster, Outcome};
use std::collections::BTreeMap;

/// Each type with two values.
const TYPES: [(&str, [&str; 2]); 15] = [
    ("BOOLEAN", ["true", "false"]),
    ("TINYINT", ["-128", "0"]),
    ("SMALLINT", ["32767", "1"]),
    ("INT", ["-1", "70000"]),
    ("BIGINT", ["9223372036854775807", "10"]),
    ("LARGEINT", ["'-99999999999999999999999999999999999999'", "100"]),
    ("FLOAT", ["0.1", "-0.0"]),
    ("DOUBLE", ["1e300", "0"]),
    ("DECIMAL(15, 2)", ["1.50", "-100"]),
    ("DECIMAL(38, 10)", ["1234567890123456789012.5", "0"]),
    ("DATE", ["'0000-01-01'", "'2024-02-29'"]),
    ("DATETIME(6)", ["'2024-01-02 03:04:05.000006'", "'1970-01-01'"]),
    ("CHAR(3)", ["''", "'a'"]),
    ("VARCHAR(9)", ["'NULL'", "'é'"]),
    ("STRING", ["''", "' '"]),
];

/// Twelve rows in both partitions, whose keys overlap with those of other loads.
fn insert(load: usize) -> String {
    let row = |number: usize| {
        let value = |(column, (_, values)): (usize, &(&str, [&'static str; 2]))| {
            *values.get((number * (column + 2) + load * column) / 2 % 3).unwrap_or(&"NULL")
        };
        format!(
            "({}, {load}, {})",
            (number * 3 + load) % 20,
            Vec::from_iter(TYPES.iter().enumerate().map(value)).join(", ")
        )
    };
    format!("INSERT INTO t VALUES {}", Vec::from_iter((0..12).map(row)).join(", "))
}

/// Asserts that the statement's only row has what a query computes, and returns the row count.
async fn compare(sql: &mut Sql, clause: &str, from: &str) -> Result<String> {
    let found = sql.query(&format!("ADMIN CHECKSUM TABLE t {clause}")).await?.remove(0);
    let by_column: BTreeMap<String, String> = serde_json::from_str(found.get("ColumnChecksums"))?;
    let names = Vec::from_iter(sql.table("DESCRIBE t").await?.into_iter().map(|mut row| row.remove(0)));
    let sums: String = names.iter().map(|name| format!(", checksum({name})")).collect();
    let expected =
        sql.table(&format!("SELECT count(*), checksum({}){sums} FROM t {from}", names.join(", "))).await?.remove(0);
    let all = [found.get("RowCount"), found.get("Checksum")]
        .into_iter()
        .chain(names.iter().map(|name| by_column[name].as_str()));
    assert_eq!(Vec::from_iter(all), expected, "{clause}");
    Ok(found.get("RowCount").to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn backends_compute_what_a_query_does_for_every_model_type_and_version() -> Outcome {
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let sql = &mut cluster.sql().in_database("d");
    for (model, sum, replace) in
        [("DUPLICATE", "", ""), ("UNIQUE", "", ""), ("PRIMARY", "", ""), ("AGGREGATE", "SUM", "REPLACE")]
    {
        let columns: String =
            TYPES.iter().enumerate().map(|(at, (kind, _))| format!(", c{at} {kind} {replace}")).collect();
        sql.run("DROP TABLE IF EXISTS t FORCE").await?;
        sql.run(&format!(
            "CREATE TABLE t (k INT NOT NULL, n INT {sum}{columns}) {model} KEY (k) PARTITION BY RANGE (k) (PARTITION low VALUES \
             LESS THAN ('10'), PARTITION high VALUES LESS THAN ('99')) DISTRIBUTED BY HASH (k) BUCKETS 3 PROPERTIES ('replication_num' = '2')"
        ))
        .await?;
        assert_eq!(compare(sql, "", "").await?, "0");
        for load in 0..3 {
            sql.run(&insert(load)).await?;
        }
        assert_eq!(compare(sql, "", "").await?, if model == "DUPLICATE" { "36" } else { "20" });
        compare(sql, "PARTITION (low VERSION 3 AFTER 2)", "PARTITION (low) WITH (version = 3, after_version = 2)")
            .await?;
        sql.run("DELETE FROM t WHERE k = 3").await?;
        sql.run(&format!("ALTER TABLE t ADD COLUMN added INT {replace} DEFAULT '7'")).await?;
        sql.run(&format!("ALTER TABLE t MODIFY COLUMN c3 BIGINT {replace}")).await?;
        compare(sql, "PARTITION low", "PARTITION (low)").await?;
        let before = sql.table("ADMIN CHECKSUM TABLE t").await?;
        sql.run("ADMIN COMPACT TABLE t").await?;
        assert_eq!(sql.table("ADMIN CHECKSUM TABLE t").await?, before, "{model}");
    }
    for (clause, error) in [
        ("(missing)", "Unknown column"),
        ("PARTITION (missing)", "Unknown partition"),
        ("PARTITION (low VERSION 99)", "has no version 99"),
        ("PARTITION (low AFTER 2)", "no replica of tablet"),
    ] {
        let refusal = sql.error(&format!("ADMIN CHECKSUM TABLE t {clause}")).await?;
        assert!(refusal.message.contains(error), "{refusal}");
    }
    sql.run("CREATE VIEW seen AS SELECT 1 AS one").await?;
    assert!(sql.error("ADMIN CHECKSUM TABLE seen").await?.message.contains("it is a view"));
    sql.run("CREATE USER guest").await?;
    assert_eq!(cluster.sql().as_user("guest", "").error("ADMIN CHECKSUM TABLE d.t").await?.code, 1142);

    let before = sql.table("ADMIN CHECKSUM TABLE t").await?;
    cluster.node("be-1").kill();
    assert_eq!(sql.table("ADMIN CHECKSUM TABLE t").await?, before);
    Ok(())
}
