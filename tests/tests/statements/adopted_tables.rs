//! Table definitions as Doris and StarRocks write them, and automatically generated column values and partitions.

use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::time::Duration;

/// A definition, and text that its SHOW CREATE TABLE must contain.
const ACCEPTED: [(&str, &str); 17] = [
    ("(a DATETIME) PARTITION BY time_slice(a, 7, 'day', 'floor')", "time_slice(`a`, INTERVAL 7 day)"),
    ("(a INT, b STRING, c INT) PRIMARY KEY(a, b)", "`a` int NOT NULL"),
    ("(a INT, b BOOLEAN) PRIMARY KEY(a, b) ORDER BY (b DESC)", "HASH(`a`, `b`)"),
    ("(a INT, b INT) UNIQUE KEY(a) CLUSTER BY (b) DISTRIBUTED BY HASH(a)", "ORDER BY (`b`)"),
    ("(a STRING, b INT)", "DUPLICATE KEY(`a`)"),
    ("(a JSON, b DOUBLE,)", "`a` json NULL"),
    ("(a INT, b INT SUM) AGGREGATE KEY(a) DISTRIBUTED BY RANDOM", "HASH(`a`)"),
    (
        "(a INT, b MAP<int(11),ARRAY<STRUCT<order:TEXT COMMENT 'c', `x y` DECIMAL32(5,1)>>>)",
        "map<int,array<struct<`order`:string,`x y`:decimal(5,1)>>>",
    ),
    (
        "(a LARGEINT(40), b VARBINARY, c VARIANT<PROPERTIES ('variant_max_subcolumns_count' = '2',)>)",
        "varbinary(1048576)",
    ),
    ("(a BIGINT NOT NULL AUTO_INCREMENT(7) COMMENT 'c')", "AUTO_INCREMENT(7) COMMENT 'c'"),
    (
        "(a INT, b DATETIME(3) DEFAULT CURRENT_TIMESTAMP(3) ON UPDATE CURRENT_TIMESTAMP(3)) UNIQUE KEY(a)",
        "ON UPDATE CURRENT_TIMESTAMP(3)",
    ),
    ("(a INT, b DATE) UNIQUE KEY(a) PROPERTIES ('function_column.sequence_col' = 'B')", "sequence_col\" = \"b\""),
    ("(a DATE NOT NULL) AUTO PARTITION BY RANGE date_trunc(a, 'WEEK') ()", "(date_trunc(`a`, 'week'))"),
    ("(a DATE, b STRING) PARTITION BY a, b", "AUTO PARTITION BY LIST (`a`, `b`)"),
    ("(a DATE) PARTITION BY RANGE(a) (START ('2024-01-01') END ('2024-01-03') EVERY (INTERVAL 1 DAY))", "`p20240102`"),
    (
        "(a INT) PROPERTIES ('replication_allocation' = 'tag.location.east: 1', 'colocate_with' = '')",
        "tag.location.east: 1",
    ),
    (
        "(a INT) PROPERTIES ('datacache.enable' = 'true', 'storage_policy' = '', 'partition_live_number' = '-1')",
        "datacache.enable",
    ),
];

/// A definition that Coffer cannot store without changing rows, and text that its error must contain.
const REFUSED: [(&str, &str); 8] = [
    ("(a INT, b BITMAP BITMAP_UNION)", "BITMAP"),
    ("(a INT, b DECIMAL(50, 2))", "50 digits"),
    ("(a INT, b ARRAY<JSON>)", "json inside"),
    ("(a INT, b INT AS a + 1)", "generated column"),
    ("(a INT, b VARIANT<'x':INT>)", "typed paths"),
    ("(a DATETIME) PARTITION BY time_slice(a, INTERVAL 7 day, ceil)", "time_slice"),
    ("(a DATE) PARTITION BY date_trunc('day', a) PROPERTIES ('partition_ttl' = '3 MONTH')", "partition_ttl"),
    ("(a INT, b INT) UNIQUE KEY(a) PROPERTIES ('function_column.sequence_type' = 'int')", "sequence_type"),
];

#[tokio::test(flavor = "multi_thread")]
async fn doris_and_starrocks_definitions_are_accepted_or_rejected_with_a_reason() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let mut sql = cluster.sql().in_database("d");
    definitions(&mut sql).await?;
    automatic_partitions(&cluster, &mut sql).await?;
    automatic_ids(&cluster, &mut sql).await?;
    retention(&mut sql).await
}

async fn show_create(sql: &mut Sql) -> anyhow::Result<String> {
    Ok(sql.table("SHOW CREATE TABLE t").await?.remove(0).remove(1))
}

async fn definitions(sql: &mut Sql) -> Outcome {
    for (definition, expected) in ACCEPTED {
        sql.run(&format!("EXPLAIN CREATE TABLE missing.t {definition}")).await?;
        sql.run(&format!("CREATE TABLE t {definition}")).await?;
        let shown = show_create(sql).await?;
        assert!(shown.contains(expected), "{shown}");
        sql.run("DROP TABLE t FORCE").await?;
        sql.run(&shown).await?;
        assert_eq!(show_create(sql).await?, shown);
        sql.run("DROP TABLE t FORCE").await?;
    }
    for (definition, name) in REFUSED {
        let error = sql.error(&format!("EXPLAIN CREATE TABLE t {definition}")).await?;
        assert!(error.code == 1235 && error.message.contains(name), "{definition}: {error}");
    }
    sql.run("CREATE TABLE t (a INT, b INT, c INT, d INT) UNIQUE KEY(a) ORDER BY (b, c) PROPERTIES ('function_column.sequence_col' = 'd')").await?;
    assert!(sql.query("SHOW WARNINGS").await?[0].get("Message").contains("ORDER BY"));
    sql.run("ALTER TABLE t DROP COLUMN b, RENAME COLUMN c x, RENAME COLUMN d y").await?;
    let shown = show_create(sql).await?;
    assert!(shown.contains("ORDER BY (`x`)") && shown.contains("sequence_col\" = \"y\""), "{shown}");
    assert!(sql.error("ALTER TABLE t DROP COLUMN y").await?.message.contains("Sequence column"));
    Ok(())
}

async fn automatic_partitions(cluster: &Cluster, sql: &mut Sql) -> Outcome {
    sql.run(
        "CREATE TABLE days (at DATETIME, n INT) PARTITION BY date_trunc('month', at) DISTRIBUTED BY HASH(n) BUCKETS 1",
    )
    .await?;
    let load = StreamLoad::new(cluster.frontend(), "d", "days");
    // Two concurrent loads both need the same automatic partitions to be created.
    let rows = "2024-01-31 23:59:59|1\n2024-02-01 00:00:00|2\n\\N|3";
    tokio::try_join!(load.must_succeed(rows), load.must_succeed(rows))?;
    let partitions = sql.query("SHOW PARTITIONS FROM days").await?;
    let mut names: Vec<&str> = partitions.iter().map(|row| row.get("PartitionName")).collect();
    names.sort_unstable();
    assert_eq!(names, ["p00000101000000", "p20240101000000", "p20240201000000"]);
    assert_eq!(sql.table("SELECT count(*), count(at), sum(n) FROM days").await?, [["6", "4", "12"]]);
    let error = sql.error("INSERT OVERWRITE days PARTITION (p20240101000000) VALUES ('2024-03-01', 4)").await?;
    assert!(error.message.contains("no partition"), "{error}");

    sql.run("CREATE TABLE cities (city STRING, n INT) PARTITION BY (city) DISTRIBUTED BY HASH(n) BUCKETS 1").await?;
    sql.run("INSERT INTO cities VALUES ('oslo', 1), ('Oslo', 2), (NULL, 3), ('NULL', 4), ('oslo', 5)").await?;
    assert_eq!(sql.query("SHOW PARTITIONS FROM cities").await?.len(), 4);
    assert_eq!(sql.scalar("SELECT sum(n) FROM cities WHERE city = 'oslo'").await?, "6");
    Ok(())
}

async fn automatic_ids(cluster: &Cluster, sql: &mut Sql) -> Outcome {
    sql.run("CREATE TABLE ids (id BIGINT AUTO_INCREMENT(10), v STRING) PRIMARY KEY(id)").await?;
    sql.run("INSERT INTO ids (v) VALUES ('a'), ('b')").await?;
    sql.run("INSERT INTO ids VALUES (100, 'c')").await?;
    StreamLoad::new(cluster.frontend(), "d", "ids").header("columns", "v").must_succeed("d").await?;
    sql.run("INSERT INTO ids VALUES (NULL, 'e'), (102, 'f')").await?;
    let all = "SELECT group_concat(concat(id, v) ORDER BY id) FROM ids";
    assert_eq!(sql.scalar(all).await?, "10a,11b,100c,101d,102f,103e");
    sql.run("CREATE TABLE mixed (id BIGINT AUTO_INCREMENT, v INT) PRIMARY KEY(id)").await?;
    let error = sql.error(&format!("INSERT INTO mixed VALUES {}(1, 2)", "(NULL, 1), ".repeat(10_000))).await?;
    assert!(error.message.contains("load the rows that have ids first"), "{error}");
    assert_eq!(sql.scalar("SELECT count(*) FROM mixed").await?, "0");

    // A restore keeps the snapshot's AUTO_INCREMENT counter, even over a table whose own counter is lower.
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION '{}'", cluster.location("r"))).await?;
    sql.run("BACKUP SNAPSHOT s TO r ON (ids)").await?;
    sql.job_finished("SHOW BACKUP").await?;
    sql.run("CREATE TABLE existing LIKE ids").await?;
    for table in ["existing", "fresh"] {
        sql.run(&format!("RESTORE SNAPSHOT s FROM r ON (ids AS {table})")).await?;
        sql.job_finished("SHOW RESTORE").await?;
        sql.run(&format!("INSERT INTO {table} (v) VALUES ('g')")).await?;
        assert_eq!(sql.table(&format!("SELECT count(*), max(id) FROM {table}")).await?, [["7", "104"]]);
    }
    Ok(())
}

async fn retention(sql: &mut Sql) -> Outcome {
    sql.run("BACKUP SNAPSHOT days TO r ON (days)").await?;
    sql.job_finished("SHOW BACKUP").await?;
    sql.run("ALTER TABLE days SET ('partition_live_number' = '1')").await?;
    let sum = tokio::sync::Mutex::new(&mut *sql);
    eventually("the older partitions expire", Duration::from_secs(60), || async {
        let sum = sum.lock().await.scalar("SELECT sum(n) FROM days").await?;
        anyhow::ensure!(sum == "4", "{sum}");
        Ok(())
    })
    .await?;
    sql.run("RESTORE SNAPSHOT days FROM r").await?;
    let job = sql.job_finished("SHOW RESTORE").await?;
    assert!(job.texts().concat().contains("partition_live_number was removed"), "{job:?}");
    assert!(!sql.table("SHOW CREATE TABLE days").await?[0][1].contains("partition_live_number"));
    assert_eq!(sql.scalar("SELECT sum(n) FROM days").await?, "12");
    Ok(())
}
