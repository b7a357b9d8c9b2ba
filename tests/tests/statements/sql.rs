//! Statements and their results, as a client sees them.

use coffer_tests::data::create;
use coffer_tests::{Cluster, Outcome, Sql};

async fn cluster() -> anyhow::Result<(Cluster, Sql)> {
    let cluster = Cluster::builder().backends(1).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run("USE d").await?;
    Ok((cluster, sql))
}

const ALL_TYPES: &str = "CREATE TABLE types (
    c_int INT, c_boolean BOOLEAN, c_tinyint TINYINT, c_smallint SMALLINT, c_bigint BIGINT, c_largeint LARGEINT,
    c_float FLOAT, c_double DOUBLE, c_decimal DECIMAL(38, 10), c_date DATE, c_datetime DATETIME, c_datetime6 DATETIME(6),
    c_char CHAR(5), c_varchar VARCHAR(20), c_string STRING
) DISTRIBUTED BY HASH(c_int) BUCKETS 2 PROPERTIES (\"replication_num\" = \"1\")";

#[tokio::test(flavor = "multi_thread")]
async fn every_type_holds_its_extremes() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    sql.run(ALL_TYPES).await?;
    sql.run(
        "INSERT INTO types VALUES
         (2147483647, true, 127, 32767, 9223372036854775807, '99999999999999999999999999999999999999', 1.5, -2.25e300,
          '1234567890123456789012345678.0123456789', '9999-12-31', '2024-02-29 23:59:59', '2024-02-29 23:59:59.123456',
          'abcde', 'gr\u{fc}\u{df}e', 'text'),
         (-2147483648, false, -128, -32768, -9223372036854775808, '-99999999999999999999999999999999999999', -1.5, 0,
          '-0.0000000001', '0001-01-01', '1970-01-01 00:00:00', '1970-01-01 00:00:00.000001', '', '', ''),
         (0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)",
    )
    .await?;
    let rows = sql.table("SELECT * FROM types ORDER BY c_int DESC").await?;
    assert_eq!(
        rows[0],
        [
            "2147483647",
            "1",
            "127",
            "32767",
            "9223372036854775807",
            "99999999999999999999999999999999999999",
            "1.5",
            "-2.25e300",
            "1234567890123456789012345678.0123456789",
            "9999-12-31",
            "2024-02-29 23:59:59",
            "2024-02-29 23:59:59.123456",
            "abcde",
            "gr\u{fc}\u{df}e",
            "text"
        ]
    );
    assert!(rows[1][1..].iter().all(|cell| cell == "NULL"), "{rows:?}");
    assert_eq!(rows[2][5], "-99999999999999999999999999999999999999");
    assert_eq!(rows[2][12..], ["", "", ""]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_and_tables_are_created_and_dropped() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    sql.run(&create("t", 2, 1)).await?;
    assert_eq!(sql.table("SHOW TABLES").await?, [["t"]]);
    assert!(sql.table("SHOW DATABASES").await?.concat().contains(&"d".to_owned()));
    assert_eq!(sql.error(&create("t", 2, 1)).await?.code, 1050);
    assert_eq!(sql.error("CREATE DATABASE d").await?.code, 1007);
    sql.run("CREATE DATABASE IF NOT EXISTS d").await?;

    let described = sql.query("DESC t").await?;
    assert_eq!(described.len(), coffer_tests::data::COLUMNS.len());
    assert_eq!((described[0].get("Field"), described[0].get("Null")), ("id", "No"));
    let shown = sql.query("SHOW CREATE TABLE t").await?.remove(0);
    let text = shown.get("Create Table").to_owned();
    sql.run("DROP TABLE t").await?;
    assert!(sql.table("SHOW TABLES").await?.is_empty());
    sql.run("DROP TABLE IF EXISTS t").await?;
    sql.run(&text).await?;
    let again = sql.query("SHOW CREATE TABLE t").await?.remove(0);
    assert_eq!(again.get("Create Table"), text);

    let partitions = sql.query("SHOW PARTITIONS FROM t").await?;
    let names: Vec<&str> = partitions.iter().map(|row| row.get("PartitionName")).collect();
    assert_eq!(names, ["p01", "p02", "p03"]);
    assert!(partitions[2].get("Range").contains("2024-04-01"), "{:?}", partitions[2]);
    assert_eq!(sql.query("SHOW TABLETS FROM t").await?.len(), 6);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn inserts_are_validated_and_selects_return_rows() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    sql.run(
        "CREATE TABLE s (k INT NOT NULL, v VARCHAR(10) DEFAULT \"none\", n DECIMAL(8,2)) DUPLICATE KEY(k)
         DISTRIBUTED BY HASH(k) BUCKETS 3 PROPERTIES (\"replication_num\" = \"1\")",
    )
    .await?;
    sql.run("INSERT INTO s (k, n) VALUES (1, 1.25), (2, 2.5)").await?;
    sql.run("INSERT INTO s VALUES (3, 'x', NULL), (3, 'x', NULL)").await?;
    assert_eq!(
        sql.table("SELECT * FROM s WHERE k < 3 ORDER BY k").await?,
        [["1", "none", "1.25"], ["2", "none", "2.50"]]
    );
    assert_eq!(
        sql.table("SELECT v, count(*), sum(n) FROM s GROUP BY v ORDER BY v").await?,
        [["none", "2", "3.75"], ["x", "2", "NULL"]]
    );
    sql.run("INSERT INTO s SELECT k + 10, v, n FROM s").await?;
    assert_eq!(sql.scalar("SELECT count(*) FROM s").await?, "8");
    let joined = "SELECT a.k, b.k FROM s a JOIN s b ON a.k + 10 = b.k WHERE a.k = 1";
    assert_eq!(sql.table(joined).await?, [["1", "11"]]);

    assert!(sql.error("INSERT INTO s VALUES (NULL, 'a', 1)").await?.message.contains('k'));
    assert!(sql.error("INSERT INTO s VALUES (9, 'much too long a text', 1)").await?.message.contains('v'));
    assert!(!sql.error("INSERT INTO s VALUES (9, 'a')").await?.message.is_empty());
    assert!(sql.error("INSERT INTO nothing VALUES (1)").await?.message.contains("nothing"));
    assert_eq!(sql.scalar("SELECT count(*) FROM s").await?, "8");
    sql.run("TRUNCATE TABLE s").await?;
    assert_eq!(sql.scalar("SELECT count(*) FROM s").await?, "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn checksums_ignore_order_and_see_every_change() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    for table in ["a", "b"] {
        sql.run(&format!(
            "CREATE TABLE {table} (k INT, v VARCHAR(10)) DISTRIBUTED BY HASH(k) BUCKETS 2 \
             PROPERTIES (\"replication_num\" = \"1\")"
        ))
        .await?;
    }
    sql.run("INSERT INTO a VALUES (1, 'x'), (2, 'y'), (2, 'y'), (3, NULL)").await?;
    sql.run("INSERT INTO b VALUES (3, NULL), (2, 'y')").await?;
    sql.run("INSERT INTO b VALUES (2, 'y'), (1, 'x')").await?;
    let sums = |table: &str| format!("SELECT count(*), checksum(k), checksum(v) FROM {table}");
    let a = sql.table(&sums("a")).await?;
    assert_eq!(a, sql.table(&sums("b")).await?);
    sql.run("TRUNCATE TABLE b").await?;
    sql.run("INSERT INTO b VALUES (1, 'x'), (2, 'y'), (2, 'z'), (3, NULL)").await?;
    let b = sql.table(&sums("b")).await?;
    assert_eq!(a[0][..2], b[0][..2]);
    assert_ne!(a[0][2], b[0][2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_carry_the_codes_clients_know() -> Outcome {
    let (cluster, mut sql) = cluster().await?;
    for (statement, code, state) in [
        ("USE nowhere", 1049, "42000"),
        ("DROP DATABASE nowhere", 1008, "HY000"),
        ("SELECT * FROM nothing", 1051, "42S02"),
        ("DROP TABLE nothing", 1051, "42S02"),
        ("SELEC 1", 1064, "42000"),
    ] {
        let error = sql.error(statement).await?;
        assert_eq!((error.code, error.state.as_str()), (code, state), "{statement}: {}", error.message);
    }
    let error = cluster.sql().error("SHOW TABLES").await?;
    assert_eq!((error.code, error.state.as_str()), (1046, "3D000"));
    let denied = cluster.sql().as_user("root", "wrong").query("SELECT 1").await.unwrap_err();
    assert!(format!("{denied:#}").contains("1045"), "{denied:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_statements_show_real_liveness() -> Outcome {
    let cluster = Cluster::builder().backends(2).brokers(1).start().await?;
    let mut sql = cluster.sql();
    let error = sql.error("ALTER SYSTEM DROP BACKEND \"127.0.0.1:1\"").await?;
    assert!(error.message.contains("DROPP"), "{}", error.message);
    let taken =
        sql.error(&format!("ALTER SYSTEM ADD BROKER local_broker \"{}\"", cluster.node("broker-1").grpc)).await?;
    assert!(taken.message.contains(&cluster.node("broker-1").grpc), "{}", taken.message);

    cluster.node("be-2").kill();
    let limit = std::time::Duration::from_secs(30);
    let alive = |rows: &[coffer_tests::mysql::Row]| rows.iter().filter(|row| row.get("Alive") == "true").count();
    coffer_tests::eventually("the dead backend is seen", limit, || async {
        let rows = cluster.sql().query("SHOW BACKENDS").await?;
        anyhow::ensure!(rows.len() == 2 && alive(&rows) == 1, "{rows:?}");
        Ok(())
    })
    .await?;
    cluster.node("be-2").start()?;
    cluster.until_alive().await?;
    sql.run(&format!("ALTER SYSTEM DROPP BACKEND \"{}\"", cluster.node("be-2").grpc)).await?;
    assert_eq!(sql.query("SHOW BACKENDS").await?.len(), 1);
    sql.run("ALTER SYSTEM DROP ALL BROKER local_broker").await?;
    assert!(sql.query("SHOW BROKER").await?.is_empty());
    Ok(())
}

const ONE_BUCKET: &str = "DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('replication_num' = '1')";

#[tokio::test(flavor = "multi_thread")]
async fn a_column_may_have_the_name_of_a_database_or_table() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    sql.run(&format!("CREATE TABLE a (k INT) {ONE_BUCKET}")).await?;
    sql.run(&format!("CREATE TABLE b (k INT, d INT, a INT) {ONE_BUCKET}")).await?;
    sql.run("INSERT INTO a VALUES (1), (2)").await?;
    sql.run("INSERT INTO b VALUES (2, 1, 1)").await?;
    for (table, column) in [("a", "d.a.k"), ("d.a", "d.a.k"), ("a", "a.k"), ("d.a", "a.k"), ("a AS d", "d.k")] {
        let query = format!("SELECT k FROM {table} WHERE EXISTS (SELECT 1 FROM d.b WHERE d.b.k = {column})");
        assert_eq!(sql.table(&query).await?, [["2"]], "{query}");
        sql.run(&format!("CREATE OR REPLACE VIEW v AS {query}")).await?;
        assert_eq!(sql.table("SELECT * FROM v").await?, [["2"]], "{query}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn integers_do_not_wrap_around() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    sql.run(&format!("CREATE TABLE t (k INT, big BIGINT, huge LARGEINT) {ONE_BUCKET}")).await?;
    let (min, max, huge) = (i64::MIN, i64::MAX, "9".repeat(38));
    sql.run(&format!("INSERT INTO t VALUES (1, {max}, {huge}), (2, {max}, {huge}), (3, {min}, -{huge})")).await?;
    assert_eq!(sql.table("SELECT sum(big), sum(huge) FROM t").await?, [[(max - 1).to_string(), huge]]);
    for expression in ["-big", "big + 1", "sum(big) OVER (ORDER BY k)", "sum(abs(huge))", "avg(abs(huge))"] {
        assert_eq!(sql.error(&format!("SELECT {expression} FROM t")).await?.code, 1690, "{expression}");
    }
    for expression in ["abs(big)", "big DIV -1", "huge + huge", "huge * huge"] {
        let error = sql.error(&format!("SELECT {expression} FROM t")).await?;
        assert!(error.message.to_lowercase().contains("overflow"), "{expression}: {error}");
    }
    sql.run("DELETE FROM t WHERE k > 2 && k < 4").await?;
    assert_eq!(sql.error("SELECT sum(big) FROM t GROUP BY huge").await?.code, 1690);
    assert_eq!(sql.scalar("SELECT sum(CAST(big AS LARGEINT)) FROM t").await?, "18446744073709551614");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn insert_converts_between_dates_and_numbers() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    sql.run(&format!("CREATE TABLE t (k INT, big BIGINT, exact DECIMAL(17, 3), day DATE) {ONE_BUCKET}")).await?;
    let values = "DATE '2024-03-05', TIMESTAMP '2024-03-05 14:07:09', TIMESTAMP '2024-03-05 14:07:09.25', 20240304 + 1";
    sql.run(&format!("INSERT INTO t SELECT {values}")).await?;
    sql.run(&format!("INSERT INTO t VALUES ({values})")).await?;
    let row = ["20240305", "20240305140709", "20240305140709.250", "2024-03-05"];
    assert_eq!(sql.table("SELECT * FROM t").await?, [row, row]);
    sql.run(&format!("CREATE TABLE texts (k INT, at STRING) {ONE_BUCKET}")).await?;
    sql.run("INSERT INTO texts SELECT k, CAST(exact AS DATETIME(3)) FROM t").await?;
    assert_eq!(sql.scalar("SELECT at FROM texts").await?, "2024-03-05 14:07:09.250");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn conversions_keep_pruning_and_pushdown() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    sql.run(&create("t", 1, 1)).await?;
    for (condition, partitions) in [
        ("day = 20240305", "1/3"),
        ("day >= CAST(20240201 AS DATE) AND note LIKE 'a%' AND id = '5'", "2/3"),
        ("day < DATE '2024-01-31' + INTERVAL 1 DAY AND tiny > 1 + 1", "1/3"),
        ("day IN ('2024-01-05', '2024-02-05') AND at < now() - INTERVAL 1 HOUR", "2/3"),
        ("day BETWEEN '2024-03-01' AND '2024-03-09' AND at > CAST('2024-03-01' AS DATETIME)", "1/3"),
        ("year(day) = 2023", "1/3"),
    ] {
        let plan = sql.table(&format!("EXPLAIN SELECT id FROM t WHERE {condition}")).await?.concat().concat();
        assert!(plan.contains(&format!("partitions={partitions}")) && !plan.contains("FilterExec"), "{plan}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn text_joins_numbers_and_dates() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    sql.run(&format!("CREATE TABLE t (k INT, day DATE) {ONE_BUCKET}")).await?;
    sql.run(&format!("CREATE TABLE w (k VARCHAR(20), day VARCHAR(20)) {ONE_BUCKET}")).await?;
    sql.run("INSERT INTO t VALUES (7, '2024-03-05')").await?;
    sql.run("INSERT INTO w VALUES ('7', '2024-03-05')").await?;
    for (a, b, column) in [("t", "w", "k"), ("w", "t", "k"), ("t", "w", "day"), ("w", "t", "day")] {
        let equal = format!("{a}.{column} = {b}.{column}");
        for query in [
            format!("SELECT count(*) FROM {a} JOIN {b} USING ({column})"),
            format!("SELECT count({b}.k) FROM {a} LEFT JOIN {b} ON {equal}"),
            format!("SELECT count(*) FROM {a} WHERE EXISTS (SELECT 1 FROM {b} WHERE {equal})"),
            format!("SELECT count(*) FROM {a} WHERE {column} IN (SELECT {column} FROM {b})"),
            format!("SELECT (SELECT count(*) FROM {b} WHERE {equal}) FROM {a}"),
            format!("SELECT {column} IN (SELECT {column} FROM {b}) FROM {a}"),
        ] {
            assert_eq!(sql.table(&query).await?, [["1"]], "{query}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_compares_as_the_date_that_it_spells() -> Outcome {
    let (_cluster, mut sql) = cluster().await?;
    sql.run(&format!("CREATE TABLE t (k INT, big BIGINT, day DATE, ts DATETIME) {ONE_BUCKET}")).await?;
    sql.run("INSERT INTO t VALUES (20240305, 20240305000000, '2024-03-05', '2024-03-05 14:07:09')").await?;
    let query = "SELECT ts < day + 1, ts > k, day = k, day = big, day = CAST(k AS DECIMAL(10, 1)), day > 5 FROM t";
    assert_eq!(sql.table(query).await?, [["1"; 6]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_json_and_binary_columns_can_be_checked() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run("USE d").await?;
    sql.run(
        "CREATE TABLE n (k INT, a ARRAY<STRING>, m MAP<STRING, INT>, s STRUCT<x: INT, y: ARRAY<STRUCT<z: DATE>>>, v VARIANT,
         b VARBINARY(8)) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 2 PROPERTIES ('replication_num' = '1')",
    )
    .await?;
    sql.run(
        r#"INSERT INTO n VALUES (1, ['a', 'b'], {'k': 1}, {7, [{'2024-03-05'}]}, '{"n": 5, "s": "x"}', x'ff00'),
           (2, array('a, b'), {}, struct(8, NULL), parse_json('[1]'), unhex('61')), (3, NULL, NULL, NULL, NULL, NULL)"#,
    )
    .await?;
    let parts = "SELECT a[1], size(a), m['k'], S.X, n.s.y[1].z, v['n'] + 1, v['s'], hex(b) FROM n ORDER BY k";
    let rows: Vec<String> = sql.table(parts).await?.iter().map(|row| row.join("|")).collect();
    assert_eq!(rows, ["a|2|1|7|2024-03-05|6|x|FF00", "a, b|1|NULL|8|NULL|NULL|NULL|61", &["NULL"; 8].join("|")]);
    for (query, expected) in [
        (
            "SELECT concat_ws('|', a, m, s) FROM n WHERE k = 1",
            r#"["a", "b"]|{"k":1}|{"x":7, "y":[{"z":"2024-03-05"}]}"#,
        ),
        ("SELECT md5(concat_ws('|', k, b)) = md5(x'317cff00') FROM n WHERE array_contains(a, 'b')", "1"),
        ("SELECT count(DISTINCT c) FROM (SELECT checksum(a) c FROM n GROUP BY k) x", "3"),
        ("SELECT k FROM (SELECT * FROM n EXCEPT SELECT * FROM n WHERE k <> 2) x", "2"),
        ("SELECT count(*) FROM n JOIN n o ON n.m = o.m", "2"),
        ("SELECT [[1e-20, 0.1], [0.5]]", "[[1e-20, 0.1], [0.5]]"),
        ("SELECT ['01', 2]", r#"["01", "2"]"#),
        ("SELECT count(*) FROM n WHERE k * 1e-20 IN (SELECT 0.0)", "0"),
        ("SELECT character_octet_length FROM information_schema.columns WHERE data_type = 'varbinary'", "8"),
    ] {
        assert_eq!(sql.scalar(query).await?, expected, "{query}");
    }
    // Literals keep their values, whether or not the row also contains an expression.
    sql.run("CREATE TABLE l (s STRING, d MAP<INT, ARRAY<DOUBLE>>, t ARRAY<STRING>)").await?;
    for text in [r"'a\'\'b\\\''", r"concat('a\'\'b', '\\\'')"] {
        sql.run(&format!(r#"INSERT OVERWRITE l VALUES ({text}, {{1: [1e300, -0.1], 2: [1e-20]}}, ['01', 2, "\"\""])"#))
            .await?;
        let stored = [r"a''b\'", "{1:[1e300, -0.1], 2:[1e-20]}", r#"["01", "2", "\"\""]"#];
        assert_eq!(sql.table("SELECT * FROM l").await?, [stored], "{text}");
    }
    // A failed cast shows as NULL in a query, but a write must not store that NULL, even through a view.
    sql.run("CREATE VIEW w AS SELECT CAST(v['s'] AS INT) AS i FROM n WHERE k = 1").await?;
    assert_eq!(sql.scalar("SELECT i FROM w").await?, "NULL");
    for write in ["INSERT INTO n (k) SELECT i FROM w", "INSERT INTO n (k) VALUES (CAST('x' AS INT))"] {
        let error = sql.run(write).await.expect_err(write);
        assert!(format!("{error:#}").contains("Cannot cast string 'x'"), "{error:#}");
    }
    assert_eq!(sql.scalar("SELECT count(*) FROM n").await?, "3");
    Ok(())
}
