//! Literals, names and bounds as dumps and other servers write them.

use coffer_tests::{Cluster, Outcome, Sql};
use tokio::process::Command;

async fn start() -> anyhow::Result<(Cluster, Sql)> {
    let cluster = Cluster::builder().backends(1).brokers(0).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let sql = cluster.sql().in_database("d");
    Ok((cluster, sql))
}

#[tokio::test(flavor = "multi_thread")]
async fn hexadecimal_literals_are_numbers_or_refused() -> Outcome {
    let (_cluster, mut sql) = start().await?;
    sql.run("CREATE TABLE t (k INT, n SMALLINT, s STRING) UNIQUE KEY (k)").await?;
    sql.run("INSERT INTO t VALUES (1, 0x31, 0x31), (2, x'3132', N'a'), (3, 0xA, _utf8mb4'b')").await?;
    sql.run("INSERT INTO t VALUES (2 + 2, 0x37, _binary 'c')").await?;
    for ambiguous in [
        "INSERT INTO t VALUES (5, _binary '1', '')",
        "INSERT INTO t VALUES (2 + 3, _binary '1', '')",
        "INSERT INTO t SELECT 5, 0x31, ''",
        "UPDATE t SET n = 0x31 WHERE k = 2",
    ] {
        assert!(sql.error(ambiguous).await?.message.contains("bits or digits"), "{ambiguous}");
    }
    assert!(sql.error("INSERT INTO t VALUES (5, 0xFFFF, '')").await?.message.contains("65535"));
    assert_eq!(sql.error("INSERT INTO t VALUES (5, 1, _binary x'ff')").await?.code, 1300);
    assert_eq!(
        sql.table("SELECT n, s FROM t ORDER BY k").await?,
        [["49", "1"], ["12594", "a"], ["10", "b"], ["55", "c"]]
    );
    assert_eq!(sql.table("SELECT _utf8mb4'a', N'b', hex(_binary 'c')").await?, [["a", "b", "63"]]);
    assert!(sql.error("SELECT _utf16'a'").await?.message.contains("introducer _utf16"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dumps_of_binary_columns_load_back() -> Outcome {
    if Command::new("mariadb-dump").arg("--version").output().await.is_err() {
        coffer_stdx::testing::not_installed("mariadb-client");
        return Ok(());
    }
    let (cluster, mut sql) = start().await?;
    let every_byte: String = (0..=255).map(|byte| format!("{byte:02X}")).collect();
    let values = [every_byte.repeat(4_000), every_byte, "615C25".to_owned()];
    sql.run("CREATE TABLE t (k INT, b VARBINARY)").await?;
    for (k, value) in values.iter().enumerate() {
        sql.run(&format!("INSERT INTO t VALUES ({k}, 0x{value})")).await?;
    }
    let (host, port) = cluster.frontend().mysql.split_once(':').unwrap();
    let (login, dump) = (["--no-defaults", "-u", "root", "-h", host, "-P", port], cluster.dir().join("dump.sql"));
    for option in ["--hex-blob", "--skip-hex-blob"] {
        assert!(
            Command::new("mariadb-dump").args(login).args([option, "d", "-r"]).arg(&dump).status().await?.success()
        );
        sql.run("DROP TABLE t").await?;
        assert!(
            Command::new("mariadb").args(login).arg("d").stdin(std::fs::File::open(&dump)?).status().await?.success()
        );
        assert!(sql.table("SELECT hex(b) FROM t ORDER BY k").await?.concat() == values, "{option}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn words_that_doris_does_not_reserve_name_columns() -> Outcome {
    let (_cluster, mut sql) = start().await?;
    for word in ["properties", "check", "exclude"] {
        sql.run(&format!("CREATE TABLE t (k INT, {word} INT) UNIQUE KEY (k)")).await?;
        sql.run(&format!("INSERT INTO t (k, {word}) VALUES (1, 1), (2, 2)")).await?;
        sql.run(&format!("UPDATE t SET {word} = {word} + 5 WHERE {word} = 1")).await?;
        sql.run(&format!("DELETE FROM t WHERE {word} = 2")).await?;
        assert_eq!(sql.table(&format!("SELECT k, {word} FROM t ORDER BY {word}")).await?, [["1", "6"]]);
        sql.run(&format!("ALTER TABLE t RENAME COLUMN {word} v")).await?;
        sql.run("DROP TABLE t").await?;
    }
    assert!(sql.error("CREATE TABLE t (k INT, c INT AS (k + 1))").await?.message.contains("generated column 'c'"));
    let long = format!("CREATE TABLE t (k INT) COMMENT '{}'", "x".repeat(500_000));
    assert!(sql.error(&long).await?.message.contains("the limit is"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_smallest_largeint_of_doris_is_an_open_bound() -> Outcome {
    let (_cluster, mut sql) = start().await?;
    let (bound, smallest) = (i128::MIN, format!("-{}", "9".repeat(38)));
    sql.run(&format!("CREATE TABLE t (k LARGEINT) PARTITION BY RANGE (k) (PARTITION p VALUES [('{bound}'), ('10')))"))
        .await?;
    sql.run(&format!("INSERT INTO t VALUES ({smallest})")).await?;
    assert_eq!(sql.scalar("SELECT k FROM t").await?, smallest);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cast_does_not_overflow_to_infinity() -> Outcome {
    let (_cluster, mut sql) = start().await?;
    sql.run("CREATE TABLE t (k INT, s STRING, d DOUBLE)").await?;
    sql.run("INSERT INTO t VALUES (1, '1e40', -1e40), (2, '1.5', 2.5)").await?;
    for cast in ["'1e40' AS FLOAT", "1e40 AS FLOAT", "s AS FLOAT", "d AS FLOAT", "'-1e400' AS DOUBLE"] {
        assert!(
            sql.error(&format!("INSERT INTO t (k, d) SELECT 3, CAST({cast}) FROM t"))
                .await?
                .message
                .contains("cannot cast"),
            "{cast}"
        );
        assert_eq!(sql.scalar(&format!("SELECT CAST({cast}) IS NULL FROM t WHERE k = 1")).await?, "1", "{cast}");
    }
    assert_eq!(sql.table("SELECT CAST(s AS FLOAT), CAST(d AS FLOAT) FROM t WHERE k = 2").await?, [["1.5", "2.5"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_is_not_rounded_for_comparison_with_a_datetime() -> Outcome {
    let (_cluster, mut sql) = start().await?;
    sql.run("CREATE TABLE t (k INT, d DATETIME(6), n DECIMAL(21,7))").await?;
    sql.run("INSERT INTO t VALUES (1, '2024-03-05 10:00:00', 20240305100000.0000001)").await?;
    for (number, wanted) in [
        ("n", "<"),
        ("20240305100000.0000001", "<"),
        ("240305100000.0000001", "<"),
        ("20240305095959.9999999", ">"),
        ("240305100000.0000000", "="),
        ("990305100000.5", ">"),
        ("k + 240305", "<"),
        ("k", ">"),
    ] {
        for operator in ["<", "=", ">"] {
            let found = sql.table(&format!("SELECT k FROM t WHERE d {operator} {number}")).await?;
            assert_eq!(found.len(), usize::from(operator == wanted), "d {operator} {number}");
        }
    }
    Ok(())
}
