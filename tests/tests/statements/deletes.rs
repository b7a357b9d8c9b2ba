//! UPDATE and DELETE change exactly the rows that they select, and scans read exactly the rows that they name.

use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome, Sql};

const SEQUENCE: &str = "PROPERTIES ('function_column.sequence_col' = 'seq')";

#[tokio::test(flavor = "multi_thread")]
async fn statements_touch_exactly_the_rows_that_they_name() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let mut sql = cluster.sql().in_database("d");
    volatile_conditions(&cluster, &mut sql).await?;
    stored_deletes(&cluster, &mut sql).await?;
    pushed_conditions(&cluster, &mut sql).await?;
    literals(&mut sql).await?;
    table_clauses(&mut sql).await?;
    warnings(&mut sql).await
}

/// The one-digit keys of `table` that meet `condition`, concatenated.
async fn keys(sql: &mut Sql, table: &str, condition: &str) -> anyhow::Result<String> {
    Ok(sql.table(&format!("SELECT k FROM {table} WHERE {condition} ORDER BY k")).await?.concat().concat())
}

async fn volatile_conditions(cluster: &Cluster, sql: &mut Sql) -> Outcome {
    sql.run(&format!("CREATE TABLE r (k INT, seq INT) UNIQUE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 3 {SEQUENCE}"))
        .await?;
    let lines: Vec<String> = (-2_000..2_000).map(|k| format!("{k}|9")).collect();
    StreamLoad::new(cluster.frontend(), "d", "r").must_succeed(lines.join("\n")).await?;
    // Few keys, many keys, and keys that come twice.
    for (seq, rows) in [
        ("3", "WHERE rand() < 0.02"),
        ("2", "WHERE rand() < 0.5"),
        ("1", "FROM (SELECT 1 n UNION ALL SELECT 2) two WHERE k > n"),
    ] {
        sql.run(&format!("UPDATE r SET seq = {seq} {rows}")).await?;
        assert_eq!(sql.table("SELECT count(*), min(seq) FROM r").await?, [["4000", seq]], "{rows}");
    }
    Ok(())
}

async fn stored_deletes(cluster: &Cluster, sql: &mut Sql) -> Outcome {
    sql.run(&format!(
        "CREATE TABLE s (a INT, b INT, seq INT, v INT NOT NULL) UNIQUE KEY(a, b) DISTRIBUTED BY HASH(a) BUCKETS 2 {SEQUENCE}"
    ))
    .await?;
    let load = StreamLoad::new(cluster.frontend(), "d", "s").header("hidden_columns", "__DORIS_DELETE_SIGN__");
    load.must_succeed(r"1|2|10|\N|1").await?;
    for rows in [2, 1_100] {
        for statement in ["DELETE FROM s WHERE v = 7", "UPDATE s SET seq = 1 WHERE v = 7"] {
            let diagonal: Vec<String> = (1..=rows).map(|k| format!("{k}|{k}|20|7|0")).collect();
            load.must_succeed(diagonal.join("\n")).await?;
            sql.run(statement).await?;
            // The delete of (1, 2) still holds, and the sequence value 20 of (1, 1) is forgotten.
            load.must_succeed("1|2|9|0|0\n1|1|9|0|0").await?;
            assert_eq!(sql.table("SELECT b, seq FROM s WHERE a = 1").await?, [["1", "9"]], "{statement}: {rows}");
        }
    }
    load.must_succeed("1|2|10|0|0").await?;
    assert_eq!(sql.scalar("SELECT count(*) FROM s").await?, "1101");
    Ok(())
}

async fn pushed_conditions(cluster: &Cluster, sql: &mut Sql) -> Outcome {
    for kind in ["FLOAT", "DOUBLE"] {
        sql.run(&format!(
            "CREATE TABLE f (k INT, x {kind}, zero {kind}, a ARRAY<INT>, b ARRAY<INT>) UNIQUE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1"
        ))
        .await?;
        let load = StreamLoad::new(cluster.frontend(), "d", "f");
        load.must_succeed("1|-1|0|[1]|[1]\n3|0|0|[1]|[2]\n4|1|0|[]|[2]\n5|nan|0|[]|[2]\n6|\\N|0|[]|[2]").await?;
        load.header("where", "x >= 0").must_succeed("2|-0.0|0|[]|[2]").await?;
        for (operator, expected) in [("=", "23"), ("!=", "145"), ("<", "1"), ("<=", "123"), (">", "45"), (">=", "2345")]
        {
            for zero in ["0", "'-0.0'", "zero"] {
                let condition = format!("x {operator} {zero}");
                assert_eq!(keys(sql, "f", &condition).await?, expected, "{kind} {condition}");
            }
        }
        for (condition, expected) in
            [("x = 'nan'", "5"), ("x IN (SELECT x FROM f WHERE k IN (3, 5))", "235"), ("a = b", "1")]
        {
            assert_eq!(keys(sql, "f", condition).await?, expected, "{kind} {condition}");
        }
        sql.run("DELETE FROM f WHERE x < 0").await?;
        assert_eq!(keys(sql, "f", "true").await?, "23456");
        sql.run("DROP TABLE f FORCE").await?;
    }
    Ok(())
}

async fn literals(sql: &mut Sql) -> Outcome {
    sql.run(
        "CREATE TABLE l (k INT, p DECIMAL(5, 2), wide DECIMAL(38, 20), day DATE, c CHAR(3), f FLOAT, n INT)
         UNIQUE KEY(k, p, wide, day, c) DISTRIBUTED BY HASH(k) BUCKETS 1",
    )
    .await?;
    let insert = "INSERT INTO l VALUES (1, 1.25, 1, '2024-01-01', 'a', 0.1, 0), (2, 1.26, 2, '2024-01-02', 'a ', 1, 1)";
    sql.run(insert).await?;
    for (condition, reason) in [
        ("k > 1.5", "1.5"),
        ("k < 3000000000", "3000000000"),
        ("k = 'true'", "not a number"),
        ("k IN ('true', 5)", "mixes"),
        ("wide > 1e0", "DOUBLE"),
        ("p != 1.2500000000000000001e0", "DOUBLE"),
        ("day > '2024-01-01 23:59:59.9999999'", "fractional digits"),
        ("f NOT IN ('0.1', 1)", "quote all values"),
    ] {
        let error = sql.error(&format!("DELETE FROM l WHERE {condition}")).await?;
        assert!(error.message.contains(reason), "{condition}: {error}");
    }
    for (condition, selected, left) in [
        ("p > 1.255", "2", "1"),
        ("p = 125e-2", "1", "2"),
        ("day < '2024-01-01 10:00:00'", "1", "2"),
        ("c = 'a '", "2", "1"),
        ("k NOT IN (1, NULL)", "", "12"),
        ("f > '0.1'", "2", "1"),
        ("f = 0.1", "", "12"),
        ("n > 0.5", "2", "1"),
        ("n = 'true'", "1", "2"),
    ] {
        assert_eq!(keys(sql, "l", condition).await?, selected, "{condition}");
        sql.run(&format!("DELETE FROM l WHERE {condition}")).await?;
        assert_eq!(keys(sql, "l", "true").await?, left, "{condition}");
        sql.run(insert).await?;
    }
    Ok(())
}

async fn table_clauses(sql: &mut Sql) -> Outcome {
    sql.run(
        "CREATE TABLE h (k INT, v INT) PARTITION BY RANGE(k) (PARTITION low VALUES LESS THAN ('5'),
         PARTITION high VALUES LESS THAN ('9')) DISTRIBUTED BY HASH(k) BUCKETS 1",
    )
    .await?;
    sql.run("INSERT INTO h VALUES (1, 1), (7, 1)").await?;
    sql.run("INSERT INTO h VALUES (2, 2)").await?;
    // This condition prunes partitions, but backends cannot evaluate it.
    assert_eq!(keys(sql, "h", "k = 7 OR (k < 3 AND abs(v) = 2)").await?, "27");
    sql.run("CREATE VIEW early AS SELECT k AS old FROM h PARTITION (low) WITH (version = 2)").await?;
    let now = sql.scalar("SELECT now(3)").await?;
    for (table, expected) in [
        ("h PARTITION (high)", "7"),
        ("h PARTITION (low) WITH (version = 3), early", "12"),
        (&format!("h FOR TIME AS OF '{now}'"), "127"),
    ] {
        let tables = format!("{table}, information_schema.tables");
        assert_eq!(keys(sql, &tables, "table_name = 'h'").await?, expected, "{table}");
    }
    Ok(())
}

async fn warnings(sql: &mut Sql) -> Outcome {
    sql.run("CREATE TABLE p (k BIGINT NOT NULL AUTO_INCREMENT, a INT, b INT) PRIMARY KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1")
        .await?;
    for (statement, expected) in [
        ("INSERT INTO r (k) VALUES (1)", Some("sequence column 'seq'")),
        ("INSERT INTO r (SEQ, k) VALUES (1, 1)", None),
        ("INSERT OVERWRITE r (k) SELECT 1", Some("sequence column 'seq'")),
        ("INSERT INTO p (k, a) SELECT 1, 1", Some("such as 'b'")),
        ("INSERT INTO p (b, a, k) VALUES (1, 1, 1)", None),
        ("INSERT INTO p VALUES (1, 1, 1)", None),
        ("INSERT INTO p (a) VALUES (1)", None),
        ("DELETE FROM l WHERE c = 1", Some("as text")),
    ] {
        sql.run(statement).await?;
        let found = sql.table("SHOW WARNINGS").await?.concat().concat();
        assert!(expected.map_or(found.is_empty(), |text| found.contains(text)), "{statement}: {found}");
    }
    Ok(())
}
