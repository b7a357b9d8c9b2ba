//! ALTER TABLE for columns and indexes, and the other statements that backup scripts send, as a client sees them.

use coffer_tests::{Cluster, Outcome, Sql};

const COUNTS: &str = "(id LARGEINT NOT NULL, total LARGEINT SUM DEFAULT \"0\") AGGREGATE KEY (id) \
                      DISTRIBUTED BY HASH (id) BUCKETS 2 PROPERTIES (\"replication_num\" = \"1\")";

async fn cluster(backends: usize) -> anyhow::Result<(Cluster, Sql)> {
    let cluster = Cluster::builder().backends(backends).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run("CREATE DATABASE e").await?;
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION \"{}\"", cluster.location("r"))).await?;
    Ok((cluster, sql))
}

/// Back up `d` and return the snapshot's timestamp.
async fn backup(sql: &mut Sql, label: &str, objects: &str) -> anyhow::Result<String> {
    sql.run(&format!("BACKUP SNAPSHOT d.{label} TO r {objects}")).await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    sql.timestamp("r", label).await
}

fn restore(database: &str, label: &str, objects: &str, timestamp: &str, more: &str) -> String {
    format!(
        "RESTORE SNAPSHOT {database}.{label} FROM r {objects} PROPERTIES (\"backup_timestamp\" = \"{timestamp}\"{more})"
    )
}

async fn line(sql: &mut Sql, query: &str) -> anyhow::Result<String> {
    Ok(sql.table(query).await?.iter().map(|row| row.join(",")).collect::<Vec<_>>().join(" "))
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_are_added_and_dropped_and_backups_keep_their_schema() -> Outcome {
    let (cluster, mut sql) = cluster(2).await?;
    sql.run(&format!("CREATE TABLE d.t {COUNTS}")).await?;
    sql.run("INSERT INTO d.t VALUES (1, 1), (2, 2)").await?;
    let before = backup(&mut sql, "before", "").await?;

    // Existing rows get the default immediately; new loads supply values.
    sql.run("ALTER TABLE d.t ADD COLUMN visits INT SUM DEFAULT \"0\" AFTER total").await?;
    assert_eq!(line(&mut sql, "SELECT * FROM d.t ORDER BY id").await?, "1,1,0 2,2,0");
    sql.run("INSERT INTO d.t VALUES (1, 10, 5)").await?;
    assert_eq!(line(&mut sql, "SELECT * FROM d.t ORDER BY id").await?, "1,11,5 2,2,0");
    // Filters and min/max must be correct although older files have no statistics for the new column.
    assert_eq!(line(&mut sql, "SELECT id FROM d.t WHERE visits = 0").await?, "2");
    assert_eq!(line(&mut sql, "SELECT min(visits), max(visits), count(visits) FROM d.t").await?, "0,5,2");
    let changes =
        sql.query("SHOW ALTER TABLE COLUMN FROM d WHERE TableName = 't' ORDER BY CreateTime DESC LIMIT 1").await?;
    assert_eq!(changes[0].get("State"), "FINISHED");

    // The older backup no longer matches the table and is rejected, but it restores under another name.
    let refused = sql.error(&restore("d", "before", "ON (t)", &before, "")).await?;
    assert!(refused.message.contains("already exist but with different schema"), "{}", refused.message);
    sql.run(&restore("d", "before", "ON (t AS old)", &before, "")).await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(line(&mut sql, "SELECT * FROM d.old ORDER BY id").await?, "1,1 2,2");

    // A backup has files with and without the column; both kinds are readable after a restore, also after more loads.
    let after = backup(&mut sql, "after", "ON (t)").await?;
    sql.run(&restore("e", "after", "", &after, "")).await?;
    sql.job_finished("SHOW RESTORE FROM e").await?;
    sql.run("INSERT INTO e.t VALUES (2, 0, 7)").await?;
    assert_eq!(line(&mut sql, "SELECT * FROM e.t ORDER BY id").await?, "1,11,5 2,2,7");

    // Dropped values do not reappear in a new column of the same name.
    sql.run("ALTER TABLE d.t DROP COLUMN visits").await?;
    assert_eq!(line(&mut sql, "SELECT * FROM d.t ORDER BY id").await?, "1,11 2,2");
    sql.run("ALTER TABLE d.t ADD COLUMN visits INT SUM DEFAULT \"0\"").await?;
    assert_eq!(line(&mut sql, "SELECT sum(visits) FROM d.t").await?, "0");
    // The restore rewrites the snapshot's files for the new column.
    sql.run(&restore("d", "after", "ON (t)", &after, "")).await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(line(&mut sql, "SELECT * FROM d.t ORDER BY id").await?, "1,11,5 2,2,0");

    // The changes are durable across a crash of every process.
    for node in ["be-1", "be-2", "fe-1"] {
        cluster.crash(node).await?;
    }
    assert_eq!(line(&mut cluster.sql(), "SELECT * FROM d.t ORDER BY id").await?, "1,11,5 2,2,0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn types_widen_and_columns_are_renamed() -> Outcome {
    let (_cluster, mut sql) = cluster(1).await?;
    sql.run(
        "CREATE TABLE d.t (k INT, v VARCHAR(3), n INT, d DATE) DUPLICATE KEY (k) DISTRIBUTED BY HASH (k) BUCKETS 1",
    )
    .await?;
    sql.run("INSERT INTO d.t VALUES (1, 'abc', 7, '2024-02-29')").await?;
    sql.run("ALTER TABLE d.t MODIFY COLUMN n BIGINT, MODIFY COLUMN v VARCHAR(9), MODIFY COLUMN d DATETIME, RENAME COLUMN v w")
        .await?;
    sql.run("INSERT INTO d.t (k, w, n) VALUES (2, 'abcdefghi', 3000000000)").await?;
    let rows = "SELECT k, w, n + 1, d FROM d.t ORDER BY k";
    assert_eq!(line(&mut sql, rows).await?, "1,abc,8,2024-02-29 00:00:00 2,abcdefghi,3000000001,NULL");
    sql.run("DELETE FROM d.t WHERE k = 1").await?;
    assert_eq!(line(&mut sql, "SELECT k FROM d.t").await?, "2");
    assert!(sql.error("ALTER TABLE d.t MODIFY COLUMN n INT").await?.message.contains("Can not change bigint to int"));
    assert_eq!(sql.error("SELECT v FROM d.t").await?.code, 1054);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_used_by_backup_scripts_are_supported() -> Outcome {
    let (_cluster, mut sql) = cluster(1).await?;
    // Databases have properties, and an empty one can be backed up.
    sql.run(
        "CREATE DATABASE p PROPERTIES (\"replication_allocation\" = \"tag.location.default:1\", \"owner\" = \"me\")",
    )
    .await?;
    let shown = sql.query("SHOW CREATE DATABASE p").await?.remove(0).get("Create Database").to_owned();
    assert!(shown.contains("\"owner\" = \"me\"") && shown.contains("tag.location.default:1"), "{shown}");
    let empty = backup(&mut sql, "empty", "").await?;
    assert!(sql.query("SHOW BACKUP FROM d").await?[0].get("Warnings").contains("is empty"));
    sql.run(&restore("e", "empty", "", &empty, "")).await?;
    sql.job_finished("SHOW RESTORE FROM e").await?;

    // Indexes are stored, shown by SHOW, and compared with the snapshot's by RESTORE.
    sql.run(&format!("CREATE TABLE d.t {COUNTS}")).await?;
    sql.run(
        "CREATE TABLE d.u (k INT, v VARCHAR(9), INDEX i (v) USING NGRAM_BF PROPERTIES (\"gram_size\" = \"3\")) \
             DISTRIBUTED BY HASH (k) BUCKETS AUTO",
    )
    .await?;
    let create = sql.query("SHOW CREATE TABLE d.u").await?.remove(0).get("Create Table").to_owned();
    assert!(
        create.contains("BUCKETS AUTO") && create.contains("\"replication_allocation\" = \"tag.location.default: 1\""),
        "{create}"
    );
    let first = backup(&mut sql, "first", "ON (ALL TABLES)").await?;
    sql.run("ALTER TABLE d.u ADD INDEX j (v)").await?;
    let indexes = sql.query("SHOW INDEX FROM d.u").await?;
    assert_eq!((indexes.len(), indexes[0].get("Key_name"), indexes[0].get("Index_type")), (2, "i", "NGRAM_BF"));
    let refused = sql.error(&restore("d", "first", "ON (u)", &first, "")).await?;
    assert!(refused.message.contains("its indexes are i (v), j (v) here and i (v)"), "{}", refused.message);
    sql.run("ALTER TABLE d.u DROP INDEX j").await?;

    // The alternative syntax, with DATABASE ... AS.
    let into = format!("RESTORE SNAPSHOT first FROM r DATABASE d AS e PROPERTIES (\"backup_timestamp\" = \"{first}\")");
    assert!(
        sql.error(&into.replace("DATABASE d", "DATABASE x"))
            .await?
            .message
            .contains("is a backup of database 'd', not of 'x'")
    );
    sql.run(&into).await?;
    sql.job_finished("SHOW RESTORE FROM e").await?;
    assert_eq!(line(&mut sql, "SHOW TABLES FROM e").await?, "t u");
    for nothing in ["CANCEL BACKUP FROM d WHERE LABEL = 'x'", "CANCEL RESTORE FROM d WHERE LABEL LIKE 'x%'"] {
        assert!(sql.error(nothing).await?.message.contains("job is currently running in database 'd' under label"));
    }

    // A restored table replaces another, which moves to the recycle bin.
    sql.run("INSERT INTO e.t VALUES (1, 1)").await?;
    sql.run("CREATE TABLE e.new LIKE e.t").await?;
    sql.run("ALTER TABLE e.t REPLACE WITH TABLE new PROPERTIES (\"swap\" = \"false\")").await?;
    assert_eq!(
        (line(&mut sql, "SELECT count(*) FROM e.t").await?, line(&mut sql, "SHOW TABLES FROM e").await?),
        ("0".into(), "t u".into())
    );
    sql.run("RECOVER TABLE e.t AS old").await?;
    sql.run("ALTER TABLE e.t REPLACE WITH TABLE old").await?;
    assert_eq!(line(&mut sql, "SELECT count(*) FROM e.t").await?, "1");

    let limit = sql.query("SHOW FRONTEND CONFIG LIKE 'table_name_length_limit'").await?;
    assert_eq!(limit[0].get("Value"), "64");
    let fixed = sql.error("ADMIN SET FRONTEND CONFIG ('table_name_length_limit' = '0')").await?;
    assert!(fixed.message.contains("is always 64"), "{}", fixed.message);
    let jobs = sql.table("SHOW PROC '/jobs'").await?;
    let of_d = jobs.iter().find(|row| row[1] == "d").ok_or_else(|| anyhow::anyhow!("{jobs:?}"))?;
    assert_eq!(of_d[2..], ["2", "0", ""]);
    assert_eq!(sql.table(&format!("SHOW PROC '/jobs/{}/backup'", of_d[0])).await?.len(), 2);

    // Restoring an empty backup changes nothing, except that clean_tables drops all existing tables.
    for (more, left) in [("", "old t u"), (", \"clean_tables\" = \"true\"", "")] {
        sql.run(&restore("e", "empty", "", &empty, more)).await?;
        sql.job_finished("SHOW RESTORE FROM e").await?;
        assert_eq!(line(&mut sql, "SHOW TABLES FROM e").await?, left);
    }
    sql.run("RECOVER TABLE e.t").await?;
    assert_eq!(line(&mut sql, "SELECT count(*) FROM e.t").await?, "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_restore_between_tables_with_different_column_histories() -> Outcome {
    let (_cluster, mut sql) = cluster(1).await?;
    for statement in [
        "CREATE TABLE d.t (k INT, a INT, b INT) DUPLICATE KEY (k) PARTITION BY RANGE (k) \
         (PARTITION p1 VALUES LESS THAN ('10'), PARTITION p2 VALUES LESS THAN ('20')) DISTRIBUTED BY HASH (k) BUCKETS 2",
        "INSERT INTO d.t VALUES (1, 2, 3), (2, 0, 0)",
        "ALTER TABLE d.t RENAME COLUMN a x, RENAME COLUMN b a, RENAME COLUMN x b, ADD COLUMN c INT DEFAULT '4'",
        "DELETE FROM d.t WHERE k = 2",
        "CREATE TABLE d.twin LIKE d.t",
        "INSERT INTO d.twin VALUES (11, 12, 13, 14)",
    ] {
        sql.run(statement).await?;
    }
    let timestamp = backup(&mut sql, "s", "").await?;
    for (objects, table) in [("ON (t PARTITION (p1) AS twin)", "twin"), ("ON (twin PARTITION (p2) AS t)", "t")] {
        sql.run(&restore("d", "s", objects, &timestamp, "")).await?;
        sql.job_finished("SHOW RESTORE FROM d").await?;
        sql.run(&format!("INSERT INTO d.{table} VALUES (5, 6, 7, 8)")).await?;
        let rows = line(&mut sql, &format!("SELECT k, b, a, c FROM d.{table} WHERE a > b OR k = 2 ORDER BY k")).await?;
        assert_eq!(rows, "1,2,3,4 5,6,7,8 11,12,13,14");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn widening_a_sum_changes_no_value_in_the_table_or_its_restores() -> Outcome {
    let (_cluster, mut sql) = cluster(1).await?;
    sql.run("CREATE TABLE d.t (k INT, s INT SUM, f FLOAT SUM) AGGREGATE KEY (k) DISTRIBUTED BY HASH (k) BUCKETS 1")
        .await?;
    sql.run("INSERT INTO d.t VALUES (1, 2000000000, 16777216)").await?;
    sql.run("INSERT INTO d.t VALUES (1, 2000000000, 1)").await?;
    assert_eq!(line(&mut sql, "SELECT s FROM d.t").await?, "-294967296");
    sql.run("ALTER TABLE d.t MODIFY COLUMN s BIGINT SUM, MODIFY COLUMN f DOUBLE SUM").await?;
    assert_eq!(line(&mut sql, "SELECT s, f FROM d.t").await?, "-294967296,16777216");
    sql.run("INSERT INTO d.t VALUES (1, 4294967296, 1)").await?;
    sql.run("CREATE TABLE d.twin LIKE d.t").await?;
    let timestamp = backup(&mut sql, "s", "ON (t)").await?;
    for table in ["t", "twin", "fresh"] {
        sql.run(&restore("d", "s", &format!("ON (t AS {table})"), &timestamp, "")).await?;
        sql.job_finished("SHOW RESTORE FROM d").await?;
        assert_eq!(line(&mut sql, &format!("SELECT s, f FROM d.{table}")).await?, "4000000000,16777217");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_widened_distribution_column_finds_its_old_rows() -> Outcome {
    let (_cluster, mut sql) = cluster(1).await?;
    sql.run("CREATE TABLE d.t (k INT, v INT) UNIQUE KEY (k) DISTRIBUTED BY HASH (k) BUCKETS 8").await?;
    sql.run("INSERT INTO d.t VALUES (-1, 0), (1, 0), (2, 0), (3, 0), (NULL, 0)").await?;
    for (kind, value) in [("BIGINT", 1), ("LARGEINT", 2)] {
        sql.run(&format!("ALTER TABLE d.t MODIFY COLUMN k {kind}")).await?;
        assert_eq!(line(&mut sql, "SELECT k FROM d.t WHERE k IN (-1, 3) ORDER BY k").await?, "-1 3");
        sql.run(&format!("INSERT INTO d.t SELECT k, {value} FROM d.t")).await?;
        assert_eq!(line(&mut sql, "SELECT count(*), min(v) FROM d.t").await?, format!("5,{value}"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_column_can_be_renamed_once_no_delete_is_stored() -> Outcome {
    let (_cluster, mut sql) = cluster(1).await?;
    sql.run("CREATE TABLE d.t (k INT, g INT, v INT) UNIQUE KEY (k, g) DISTRIBUTED BY HASH (k) BUCKETS 1").await?;
    sql.run("INSERT INTO d.t VALUES (1, 1, 1), (2, 2, 2)").await?;
    sql.run("DELETE FROM d.t WHERE v = 1").await?;
    assert!(sql.error("ALTER TABLE d.t RENAME COLUMN g h").await?.message.contains("TRUNCATE"));
    sql.run("TRUNCATE TABLE d.t").await?;
    sql.run("INSERT INTO d.t VALUES (1, 1, 1)").await?;
    sql.run("ALTER TABLE d.t RENAME COLUMN g h").await?;
    assert_eq!(line(&mut sql, "SELECT h FROM d.t").await?, "1");

    let truncated = sql.query("SHOW HISTORY FROM d.t").await?.pop().unwrap();
    assert_eq!((truncated.get("Kind"), truncated.get("Before")), ("TRUNCATE", "NULL"));
    assert!(sql.error("RECOVER PARTITION t FROM d.t").await?.message.contains("(k, g); rename them back"));
    sql.run("ALTER TABLE d.t RENAME COLUMN h g").await?;
    sql.run("RECOVER PARTITION t FROM d.t").await?;
    assert_eq!(line(&mut sql, "SELECT g FROM d.t").await?, "2");
    assert!(sql.error("ALTER TABLE d.t RENAME COLUMN g h").await?.message.contains("TRUNCATE"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_undone_under_the_new_name_of_its_table() -> Outcome {
    let (_cluster, mut sql) = cluster(2).await?;
    sql.run("CREATE TABLE d.a (k INT) DISTRIBUTED BY HASH (k) BUCKETS 1 PROPERTIES ('replication_num' = '2')").await?;
    backup(&mut sql, "s", "").await?;
    sql.run("INSERT INTO d.a VALUES (1)").await?;
    let error = sql.error("RESTORE SNAPSHOT d.s FROM r PROPERTIES ('replication_num' = '1')").await?;
    assert!(error.message.contains("'2' with the requested one, which is 1"), "{error}");
    sql.run("RESTORE SNAPSHOT d.s FROM r").await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    sql.run("ALTER TABLE d.a RENAME b").await?;
    for rows in ["1", "", "1"] {
        sql.run("RECOVER PARTITION b FROM d.b").await?;
        assert_eq!(line(&mut sql, "SELECT k FROM d.b").await?, rows);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_kind_of_restore_issues_an_auto_increment_id_again() -> Outcome {
    let (_cluster, mut sql) = cluster(1).await?;
    sql.run("CREATE TABLE d.t (id BIGINT AUTO_INCREMENT, v INT) UNIQUE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1")
        .await?;
    let timestamp = backup(&mut sql, "s", "").await?;
    let ways = [
        ("SELECT 1", ""),
        ("SELECT 1", ", 'atomic_restore' = 'true'"),
        ("SELECT 1", ", 'mirror' = 'true', 'purge_replaced' = 'true'"),
        ("DROP TABLE d.t", ""),
        ("DROP DATABASE d", ""),
    ];
    for (supplied, (before, properties)) in (1..).map(|round: u64| round * 100_000_000).zip(ways) {
        sql.run(&format!("INSERT INTO d.t VALUES ({supplied}, 0)")).await?;
        sql.run(before).await?;
        sql.run(&restore("d", "s", "", &timestamp, properties)).await?;
        sql.job_finished("SHOW RESTORE FROM d").await?;
        sql.run("INSERT INTO d.t (v) VALUES (1)").await?;
        assert!(sql.scalar("SELECT id FROM d.t").await?.parse::<u64>()? > supplied, "{before}{properties}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ambiguous_zones_and_quartz_weekdays_are_not_accepted_silently() -> Outcome {
    let (_cluster, mut sql) = cluster(1).await?;
    let dynamic = "CREATE TABLE d.t (day DATE NOT NULL) PARTITION BY RANGE (day) () DISTRIBUTED BY HASH (day) BUCKETS 1 PROPERTIES (
        'dynamic_partition.time_unit' = 'YEAR', 'dynamic_partition.end' = '1', 'dynamic_partition.prefix' = 'p',
        'dynamic_partition.time_zone' = 'CST')";
    for (statement, text) in [
        (dynamic, "'CST' is ambiguous"),
        ("ALTER TABLE d.t SET ('dynamic_partition.time_zone' = 'EST')", "'EST' is ambiguous"),
        ("CREATE BACKUP SCHEDULE s FOR DATABASE d TO r CRON '0 45 2 ? 2 1'", "Quartz"),
        ("ALTER BACKUP SCHEDULE s SET ('time_zone' = 'CST')", "'CST' is ambiguous"),
        ("SET time_zone = 'cst'", "'CST' is ambiguous"),
    ] {
        sql.run(statement).await?;
        assert!(line(&mut sql, "SHOW WARNINGS").await?.contains(text), "{statement}");
    }
    for time in ["2026-01-01 10:00:00", "2026-01-01 10:00:00 CST"] {
        let error = sql.error(&format!("RESTORE DATABASE d FROM r AS OF '{time}'")).await?;
        assert!(error.message.contains("is ambiguous"), "{error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_partition_gets_the_later_changes_of_its_table_and_another_table_gets_statements() -> Outcome {
    let (cluster, mut sql) = cluster(1).await?;
    let create = |table: &str, more: &str| {
        format!(
            "CREATE TABLE {table} (k INT, n SMALLINT SUM, s VARCHAR(2) MAX, x INT MAX{more}) AGGREGATE KEY (k) PARTITION BY RANGE (k)
             (PARTITION old VALUES LESS THAN ('10'), PARTITION new VALUES LESS THAN ('20')) DISTRIBUTED BY HASH (k) BUCKETS 2"
        )
    };
    sql.run(&create("d.t", "")).await?;
    for change in [
        "INSERT INTO d.t VALUES (1, 1, 'a', 5), (2, 2, 'b', 5)",
        "DELETE FROM d.t WHERE k = 2",
        "INSERT INTO d.t VALUES (1, 2, 'c', 6)",
    ] {
        sql.run(change).await?;
    }
    let cold = backup(&mut sql, "cold", "ON (t PARTITION (old))").await?;
    for change in [
        "DROP PARTITION old FORCE",
        "DROP COLUMN x",
        "ADD COLUMN x INT MAX DEFAULT '7'",
        "MODIFY COLUMN s VARCHAR(9) MAX",
        "MODIFY COLUMN n BIGINT SUM",
        "RENAME COLUMN s text",
        "ADD INDEX by_k (k)",
    ] {
        sql.run(&format!("ALTER TABLE d.t {change}")).await?;
    }
    sql.run("INSERT INTO d.t VALUES (11, 100000, 'longer', 8)").await?;
    let done = sql.query(&restore("d", "cold", "", &cold, ", 'wait' = 'true'")).await?;
    assert!(done[0].get("Message").contains("values of the dropped x"), "{done:?}");
    sql.run("INSERT INTO d.t VALUES (1, 100000, 'bb', 1)").await?;
    assert_eq!(line(&mut sql, "SELECT * FROM d.t ORDER BY k").await?, "1,100003,c,7 11,100000,longer,8");
    backup(&mut sql, "again", "").await?;
    sql.query("VERIFY SNAPSHOT again ON r PROPERTIES ('mode' = 'restore', 'wait' = 'true')").await?;

    // The numbers of columns are those of Doris.
    sql.run("CREATE USER nightly").await?;
    sql.run("GRANT ADMIN_PRIV ON *.* TO nightly").await?;
    sql.run("SET PROPERTY FOR 'nightly' 'show_dialect' = 'doris_exact'").await?;
    let mut script = cluster.sql().as_user("nightly", "");
    let details = format!("SNAPSHOT ON r WHERE SNAPSHOT = 'cold' AND TIMESTAMP = '{cold}'");
    for (show, width) in [
        ("BACKUP FROM d", 14),
        ("RESTORE FROM d", 21),
        ("BRIEF RESTORE FROM d", 18),
        ("SNAPSHOT ON r", 3),
        (&details, 5),
        ("REPOSITORIES", 8),
    ] {
        assert_eq!(script.table(&format!("SHOW {show}")).await?[0].len(), width, "{show}");
    }

    // A table that a restore has created continues the backed-up one.
    sql.query(&restore("d", "cold", "ON (t AS twin)", &cold, ", 'wait' = 'true'")).await?;
    sql.run("ALTER TABLE d.twin ADD COLUMN y INT MAX").await?;
    sql.run("ALTER TABLE d.twin DROP PARTITION old FORCE").await?;
    sql.query(&restore("d", "cold", "ON (t PARTITION (old) AS twin)", &cold, ", 'wait' = 'true'")).await?;
    assert_eq!(line(&mut sql, "SELECT * FROM d.twin").await?, "1,3,c,6,NULL");

    // Two columns swap their names and places, so that the definition looks as it did.
    let swapped = backup(&mut sql, "swapped", "ON (twin PARTITION (old))").await?;
    for change in ["RENAME COLUMN x z", "RENAME COLUMN y x", "RENAME COLUMN z y", "MODIFY COLUMN x INT MAX AFTER s"] {
        sql.run(&format!("ALTER TABLE d.twin {change}")).await?;
    }
    sql.query(&restore("d", "swapped", "ON (twin PARTITION (old))", &swapped, ", 'wait' = 'true'")).await?;
    assert_eq!(line(&mut sql, "SELECT x, y FROM d.twin").await?, "NULL,6");

    sql.run(&create("e.t", ", y INT MAX DEFAULT '9'")).await?;
    sql.run("ALTER TABLE e.t DROP PARTITION old FORCE").await?;
    sql.run("ALTER TABLE e.t RENAME PARTITION new old").await?;
    let shortened = sql.error(&restore("e", "cold", "ON (t PARTITION (old))", &cold, "")).await?.message;
    assert!(shortened.contains("Run SHOW WARNINGS"), "{shortened}");
    let refusal = sql.query("SHOW WARNINGS").await?.remove(0).get("Message").to_owned();
    for statement in refusal.split_once("then run: ").unwrap().1.split_inclusive(';') {
        sql.query(statement).await?;
    }
    assert_eq!(line(&mut sql, "SELECT * FROM e.t").await?, "1,3,c,6,9");
    Ok(())
}
