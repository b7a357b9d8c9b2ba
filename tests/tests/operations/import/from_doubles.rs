//! Imports from doubles of Doris, StarRocks and MySQL 8. Comments name the files of apache/doris and StarRocks/starrocks
//! from which the answers were derived; no real server ran.

use super::double::{Answer, Double, rows};
use super::{Importer, assert_table};
use coffer_tests::{Cluster, Outcome};

/// `qe/GlobalVariable.java` of each frontend. StarRocks does not name itself.
pub(super) const DORIS: &str = "Doris version doris-2.1.7-443e87e203";
pub(super) const STARROCKS: &str = "3.3.5-6d81f75";

/// The answers of a server with one table, `d.t`.
fn common(sql: &str, comment: &str, count: &str) -> Answer {
    match sql {
        _ if sql.contains("@@version_comment") => rows("version product", &[&["8.0.33", comment]]),
        _ if sql.starts_with("SET ") || sql.starts_with("SHOW TABLE STATUS") => rows("", &[]),
        _ if sql.starts_with("SELECT count(*)") => rows("n", &[&[count]]),
        "SHOW VARIABLES LIKE 'query_timeout'" => rows("Variable_name Value", &[&["query_timeout", "300"]]),
        // `alter/SchemaChangeHandler.java` lists no job for a table that was never altered.
        "SHOW ALTER TABLE COLUMN FROM `d` WHERE TableName = 't'" => rows("JobId TableName SchemaVersion State", &[]),
        "SHOW DATABASES" => rows("Database", &[&["d"]]),
        "SHOW FULL TABLES FROM `d`" => rows("Tables_in_d Table_type", &[&["t", "BASE TABLE"]]),
        _ => Answer::Error("the double does not know this statement"),
    }
}

/// Nested strings are quoted but not escaped: `data_type_array_serde.cpp` (00f1515) and `data_type_string_serde.h`
/// (01e5e66) in `be/src/vec/data_types/serde`.
fn doris(sql: &str) -> Answer {
    const CREATE: &str = "CREATE TABLE `t` (`k` int NULL, `a` array<text> NULL, `m` map<text,array<text>> NULL, \
        `s` struct<n:int,x:varchar(9)> NULL) ENGINE=OLAP DUPLICATE KEY(`k`) DISTRIBUTED BY HASH(`k`) BUCKETS 1;";
    const EXPRESSIONS: [(&str, [&str; 2]); 8] = [
        ("`k`", ["1", "2"]),
        ("`a`", [r#"["C:\new", "a", "b", null, ""]"#, "NULL"]),
        ("array_map(__e0 -> hex(__e0), `a`)", [r#"["433A5C6E6577", "61222C202262", null, ""]"#, "NULL"]),
        ("`m`", [r#"{"\d":["]"}"], "e":null}"#, "{}"]),
        ("array_map(__e0 -> hex(__e0), map_keys(`m`))", [r#"["5C64", "65"]"#, "[]"]),
        ("array_map(__e0 -> array_map(__e1 -> hex(__e1), __e0), map_values(`m`))", [r#"[["5D227D"], null]"#, "[]"]),
        ("`s`", [r#"{"n":1, "x":"\"}"#, r#"{"n":null, "x":null}"#]),
        ("hex(struct_element(`s`, 2))", ["5C", "NULL"]),
    ];
    match sql {
        "SHOW CREATE TABLE `d`.`t`" => rows("Table Create", &[&["t", CREATE]]),
        "SHOW COLUMNS FROM `d`.`t`" => rows(
            "Field Type",
            &[
                &["k", "int"],
                &["a", "array<text>"],
                &["m", "map<text,array<text>>"],
                &["s", "struct<n:int,x:varchar(9)>"],
            ],
        ),
        "SHOW PARTITIONS FROM `d`.`t`" => rows("PartitionId PartitionName VisibleVersion", &[&["10", "t", "2"]]),
        _ if sql.starts_with("SELECT `k`") => {
            let selected = EXPRESSIONS.iter().filter(|(expression, _)| sql.contains(expression));
            let row = |at: usize| selected.clone().map(|(_, cells)| cells[at]).collect::<Vec<_>>();
            rows("a b c d e f g h", &[&row(0), &row(1)])
        }
        _ => common(sql, DORIS, "2"),
    }
}

fn starrocks(sql: &str) -> Answer {
    const CREATE: &str = "CREATE TABLE `t` (`at` datetime NOT NULL DEFAULT CURRENT_TIMESTAMP COMMENT \"datetime\", \
        `s` struct<datetime datetime, x array<varchar(9)>> NULL) ENGINE=OLAP DUPLICATE KEY(`at`) \
        PARTITION BY date_trunc('day', at) DISTRIBUTED BY RANDOM PROPERTIES (\"replication_num\" = \"3\");";
    // `be/src/util/mysql_row_buffer.cpp` (0358026) escapes backslashes and quotes, but no control characters.
    const STRUCT: &str = "{\"datetime\":\"2024-01-01 00:00:00.000001\",\"x\":[\"\\\\\n\\\"\"]}";
    match sql.trim() {
        "SELECT current_version()" => rows("v", &[&[STARROCKS]]),
        "SHOW CREATE TABLE `d`.`t`" => rows("Table Create", &[&["t", CREATE]]),
        "SHOW COLUMNS FROM `d`.`t`" => {
            rows("Field Type", &[&["at", "datetime"], &["s", "struct<datetime datetime, x array<varchar(9)>>"]])
        }
        // `common/proc/PartitionsProcDir.java` (039e00c) prints one row per physical partition.
        "SHOW PARTITIONS FROM `d`.`t`" => rows(
            "PartitionId PartitionName VisibleVersion",
            &[
                &["9", "$shadow_automatic_partition", "1"],
                &["10", "p20240101", "2"],
                &["11", "p20240101", "3"],
                &["12", "p20240102", "2"],
            ],
        ),
        "SELECT `at`, `s` FROM `d`.`t` PARTITION (`p20240101`)" => {
            rows("at s", &[&["2024-01-01 23:59:59.700000", STRUCT]])
        }
        "SELECT `at`, `s` FROM `d`.`t` PARTITION (`p20240102`)" => rows("at s", &[&["2024-01-02 00:00:00", "NULL"]]),
        _ => common(sql, STARROCKS, "2"),
    }
}

/// The defaults are those that MySQL 8.4.2 reports for a table that was created in the zone +05:30.
fn mysql(sql: &str) -> Answer {
    const CREATE: &str = "CREATE TABLE `t` (\n  `ts` timestamp NULL DEFAULT '2020-01-01 06:30:00',\n  \
        `mood` varchar(20) DEFAULT 0xF09F9880\n)";
    match sql {
        "SHOW CREATE TABLE `d`.`t`" => rows("Table Create", &[&["t", CREATE]]),
        _ if sql.contains("information_schema.columns") => rows(
            "column_name data_type character_set_name column_default no_default",
            &[&["ts", "timestamp", "NULL", "2020-01-01 12:00:00", "0"], &["mood", "varchar", "utf8mb4", "?", "0"]],
        ),
        _ if ["query_timeout", "triggers", "SHOW INDEX"].iter().any(|text| sql.contains(text)) => rows("", &[]),
        _ => common(sql, "MySQL Community Server - GPL", "0"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_strings_of_doris_arrive_unchanged() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let double = Double::start(&cluster.frontend().mysql, doris).await?;
    let (importer, mut target) = (Importer::new(&double.address, &cluster)?, cluster.sql());
    importer.run("--database d", 0).await?;
    importer.run("--database d --to-database followed --follow --once", 0).await?;
    for database in ["d", "followed"] {
        let expected = [
            [r#"["C:\\new", "a\", \"b", null, ""]"#, r#"{"\\d":["]\"}"], "e":null}"#, r#"{"n":1, "x":"\\"}"#],
            ["NULL", "{}", r#"{"n":null, "x":null}"#],
        ];
        assert_eq!(target.table(&format!("SELECT a, m, s FROM {database}.t ORDER BY k")).await?, expected);
    }
    // Store what Doris' text means as JSON. The comparison must not accept that.
    let misread = r#"SELECT k, if(k = 1, '["C:\\new", "a", "b", null, ""]', NULL), m, s FROM d.t"#;
    target.run(&format!("INSERT OVERWRITE TABLE d.t {misread}")).await?;
    assert_table(&importer.run("--database d", 1).await?["t"], "different", &["differ: a\""]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn starrocks_rows_arrive_once_with_their_microseconds() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let double = Double::start(&cluster.frontend().mysql, starrocks).await?;
    let importer = Importer::new(&double.address, &cluster)?;
    assert_table(&importer.run("--database d", 0).await?["t"], "equal", &["DATETIME(6)"]);
    for rows_read in [2, 0] {
        let report = importer.run("--database d --to-database followed --follow --once", 0).await?;
        assert_eq!(report["t"]["rows_read"], rows_read);
    }
    for database in ["d", "followed"] {
        let expected = [
            ["2024-01-01 23:59:59.700000", r#"{"datetime":"2024-01-01 00:00:00.000001", "x":["\\\n\""]}"#],
            ["2024-01-02 00:00:00.000000", "NULL"],
        ];
        assert_eq!(cluster.sql().table(&format!("SELECT * FROM {database}.t ORDER BY 1")).await?, expected);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_defaults_keep_their_values() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let double = Double::start(&cluster.frontend().mysql, mysql).await?;
    let plan = Importer::new(&double.address, &cluster)?.run("--database d --dry-run", 0).await?;
    let definition = plan["t"]["definition"].to_string();
    assert!(
        definition.contains("DEFAULT '2020-01-01 06:30:00'") && definition.contains("DEFAULT '😀'"),
        "{definition}"
    );
    Ok(())
}
