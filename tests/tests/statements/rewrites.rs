//! UPDATE, DELETE by any condition, INSERT OVERWRITE and CREATE TABLE AS SELECT.

use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome, Sql};

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_repaired_from_a_copy_atomically() -> Outcome {
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let mut sql = cluster.sql().in_database("d");
    repairs(&mut sql).await?;
    failures(&mut sql).await?;
    awkward_keys(&mut sql).await?;
    many_rows(&cluster, &mut sql).await?;
    concurrent_updates(&cluster).await
}

async fn rows(sql: &mut Sql) -> anyhow::Result<String> {
    sql.scalar("SELECT group_concat(concat(p, k, v) ORDER BY p, k) FROM t").await
}

async fn repairs(sql: &mut Sql) -> Outcome {
    sql.run(
        "CREATE TABLE t (p INT, k INT, v VARCHAR(3) DEFAULT 'z', j JSON) PRIMARY KEY(p, k) PARTITION BY RANGE(p)
         (PARTITION one VALUES LESS THAN ('2'), PARTITION two VALUES LESS THAN ('3')) DISTRIBUTED BY HASH(k) BUCKETS 2",
    )
    .await?;
    sql.run("INSERT INTO t (p, k, v) VALUES (1, 1, 'a'), (1, 2, 'b'), (2, 1, 'c'), (2, 2, 'd')").await?;
    sql.run("CREATE TABLE copy AS SELECT * FROM t").await?;
    let types: Vec<String> = sql.query("DESC copy").await?.iter().map(|row| row.get("Type").to_owned()).collect();
    assert_eq!(types, ["int", "int", "varchar(3)", "json"]);
    sql.run("CREATE TABLE parsed AS SELECT k, CAST(p AS JSON) j FROM t").await?;
    assert_eq!(sql.query("DESC parsed").await?[1].get("Type"), "json");
    sql.run("DROP TABLE parsed FORCE").await?;
    for (statement, expected) in [
        ("UPDATE t SET v = concat(v, v) WHERE k = p -- the diagonal", "11aa,12b,21c,22dd"),
        ("UPDATE t AS x SET x.v = DEFAULT WHERE v LIKE 'd%'", "11aa,12b,21c,22z"),
        ("UPDATE t SET v = c.v FROM copy c WHERE t.p = c.p AND t.k = c.k", "11a,12b,21c,22d"),
        ("DELETE FROM t WHERE k = p", "12b,21c"),
        ("INSERT OVERWRITE TABLE t PARTITION (one) SELECT * FROM copy WHERE p = 1", "11a,12b,21c"),
        ("INSERT OVERWRITE t PARTITION (*) SELECT * FROM copy WHERE v = 'd'", "11a,12b,22d"),
        ("DELETE FROM t USING copy c WHERE c.v = t.v AND c.k = 1", "12b,22d"),
        ("DELETE FROM t PARTITION one WHERE v != 'x'", "22d"),
        ("INSERT OVERWRITE t SELECT p - 1, k, v, j FROM t", "12d"),
        ("DELETE FROM t WHERE v = NULL OR v = 'none'", "12d"),
        ("INSERT OVERWRITE t SELECT * FROM copy", "11a,12b,21c,22d"),
        ("DELETE FROM t WHERE v IN (SELECT max(v) FROM copy)", "11a,12b,21c"),
    ] {
        sql.run(statement).await?;
        assert_eq!(rows(sql).await?, expected, "{statement}");
    }
    Ok(())
}

async fn failures(sql: &mut Sql) -> Outcome {
    let before = rows(sql).await?;
    for (statement, reason) in [
        ("UPDATE t SET v = repeat(v, p * 2) WHERE true", "3 are allowed"),
        ("UPDATE t SET k = 9 WHERE true", "key column"),
        ("UPDATE t SET v = 'x'", "Where clause"),
        ("DELETE FROM t WHERE k = 1) OR (true", "syntax"),
        ("DELETE FROM t WHERE k > 0 LIMIT 1", "LIMIT"),
        ("DELETE FROM t WHERE v <> 0", "quote the value"),
        ("DELETE FROM copy WHERE v > 5", "quote the value"),
        ("INSERT OVERWRITE t PARTITION (one) SELECT * FROM copy", "no partition"),
        ("UPDATE copy SET j = NULL WHERE true", "INSERT OVERWRITE"),
        (
            "CREATE TABLE failed PARTITION BY RANGE(p) (PARTITION a VALUES LESS THAN ('2')) AS SELECT * FROM t",
            "no partition",
        ),
    ] {
        let error = sql.error(statement).await?;
        assert!(error.message.contains(reason), "{statement}: {error}");
        assert_eq!(rows(sql).await?, before, "{statement}");
    }
    assert_eq!(sql.table("SHOW TABLES").await?, [["copy"], ["t"]]);
    Ok(())
}

/// Test nearly equal keys, which would be confused if compared as DOUBLE, as trimmed text or with fewer digits.
async fn awkward_keys(sql: &mut Sql) -> Outcome {
    for (kind, [first, second]) in [
        ("BIGINT", ["9223372036854775806", "9223372036854775807"]),
        ("LARGEINT", ["-99999999999999999999999999999999999998", "-99999999999999999999999999999999999999"]),
        ("DECIMAL(38, 20)", ["1.00000000000000000001", "1.00000000000000000002"]),
        ("DATETIME(6)", ["'0000-01-01 00:00:00.000001'", "'0000-01-01 00:00:00'"]),
        ("BOOLEAN", ["true", "false"]),
        ("STRING", [r"'a\\''%\_ '", r"'a\\''%\_'"]),
        ("VARBINARY", ["x'ff00'", "x'ff'"]),
        ("DATE", ["NULL", "'2024-01-01'"]),
    ] {
        sql.run(&format!(
            "CREATE TABLE pairs (a {kind}, b {kind}, v INT) UNIQUE KEY(a, b) DISTRIBUTED BY HASH(a) BUCKETS 1"
        ))
        .await?;
        let values =
            format!("({first}, {first}, 1), ({first}, {second}, 2), ({second}, {first}, 4), ({second}, {second}, 8)");
        sql.run(&format!("INSERT INTO pairs VALUES {values}")).await?;
        for (deleted, left) in [("1, 8", "6"), ("2", "4")] {
            sql.run(&format!("DELETE FROM pairs WHERE v IN ({deleted})")).await?;
            assert_eq!(sql.scalar("SELECT sum(v) FROM pairs").await?, left, "{kind}");
        }
        sql.run("DROP TABLE pairs FORCE").await?;
    }
    Ok(())
}

/// Check that a DELETE matching too many keys to list rewrites only the partition that contains those keys.
async fn many_rows(cluster: &Cluster, sql: &mut Sql) -> Outcome {
    sql.run("INSERT OVERWRITE t SELECT * FROM t WHERE false").await?;
    let lines: Vec<String> = (0..6_000).map(|k| format!("{}|{k}|{}|{k}", 1 + k / 4_000, k % 2)).collect();
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(lines.join("\n")).await?;
    let version = "SHOW PARTITIONS FROM t WHERE PartitionName = 'two'";
    let before = sql.query(version).await?[0].get("VisibleVersion").to_owned();
    sql.run("DELETE FROM t WHERE v = '1' AND k < 4000").await?;
    assert_eq!(sql.table("SELECT count(*), sum(k % 2) FROM t").await?, [["4000", "1000"]]);
    assert_eq!(sql.query(version).await?[0].get("VisibleVersion"), before);
    Ok(())
}

async fn concurrent_updates(cluster: &Cluster) -> Outcome {
    let mut sql = cluster.sql().in_database("d");
    sql.run("CREATE TABLE counter (k INT, n INT) UNIQUE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1").await?;
    sql.run("INSERT INTO counter VALUES (1, 0)").await?;
    let count = || async {
        for _ in 0..5 {
            cluster.sql().run("UPDATE d.counter SET n = n + 1 WHERE k = 1").await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(count(), count(), count())?;
    assert_eq!(sql.scalar("SELECT n FROM counter").await?, "15");
    Ok(())
}
