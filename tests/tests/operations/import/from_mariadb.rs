//! MariaDB's types and values are imported unchanged, and those that cannot be are reported.

use super::{Importer, assert_table, interrupted, run_all};
use crate::mariadb::MariaDb;
use coffer_tests::node::program;
use coffer_tests::ports::PortBlock;
use coffer_tests::{Cluster, Outcome, Sql};

/// A column's type, two values, and how Coffer prints them. `*` means the same as the input, without its quotes.
const VALUES: &[(&str, [&str; 2], [&str; 2])] = &[
    ("TINYINT UNSIGNED", ["255", "0"], ["*", "*"]),
    ("MEDIUMINT", ["-8388608", "8388607"], ["*", "*"]),
    ("INT UNSIGNED ZEROFILL", ["4294967295", "7"], ["*", "*"]),
    ("BIGINT UNSIGNED", ["18446744073709551615", "0"], ["*", "*"]),
    ("DECIMAL(38, 10) DEFAULT 1.5", ["-9999999999999999999999999999.9999999999", "0.0000000001"], ["*", "*"]),
    ("DECIMAL(45, 2)", ["-1234567890123456789012345678901234567890123.45", "0.00"], ["*", "*"]),
    ("FLOAT", ["16777215", "1.2345678"], ["*", "*"]),
    ("DOUBLE", ["0.30000000000000004", "-1.5"], ["*", "*"]),
    ("BIT(1) DEFAULT b'1'", ["1", "0"], ["*", "*"]),
    ("BIT(64)", ["18446744073709551615", "10"], ["*", "*"]),
    ("YEAR", ["2155", "0"], ["*", "*"]),
    ("TIME(6)", ["'-838:59:58.999999'", "'00:00:00.000000'"], ["*", "*"]),
    ("DATE", ["'1000-01-01'", "'9999-12-31'"], ["*", "*"]),
    ("DATE DEFAULT '0000-00-00'", ["'0000-00-00'", "'2024-02-29'"], ["*", "*"]),
    ("DATETIME", ["'2023-02-31 01:02:03'", "'2024-00-01 00:00:00'"], ["*", "*"]),
    ("DATETIME(3) DEFAULT now(3)", ["'2024-02-29 23:59:59.120'", "'1970-01-01 00:00:00.000'"], ["*", "*"]),
    ("TIMESTAMP NULL", ["'2024-01-01 02:00:00'", "NULL"], ["2024-01-01 00:00:00", "*"]),
    ("ENUM('a,b', 'größer') DEFAULT 'a,b'", ["'a,b'", "'größer'"], ["*", "*"]),
    ("SET('x', 'y')", ["'x,y'", "''"], ["*", "*"]),
    ("CHAR(2) CHARSET latin1", ["'€€'", "''"], ["*", "*"]),
    ("VARCHAR(2) DEFAULT ''''", ["'😀😀'", "' '"], ["*", "*"]),
    ("VARCHAR(9)", [r"'\\N'", "'NULL'"], [r"\N", "*"]),
    ("LONGTEXT", [r#"'",\r\n\t\0\\"'"#, r"'\n'"], ["\",\r\n\t\0\\\"", "\n"]),
    ("JSON", [r#"'{"a":[1,null,"é"]}'"#, "'12345678901234567890'"], ["*", "*"]),
    ("UUID", ["'123e4567-e89b-12d3-a456-426614174000'", "NULL"], ["*", "*"]),
    ("INET6", ["'2001:db8::1'", "'::'"], ["*", "*"]),
];

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_is_imported() -> Outcome {
    let Some(server) = coffer_stdx::testing::server("COFFER_TEST_MARIADBD", "mariadb_is_imported") else {
        return Ok(());
    };
    let (mut mariadb, cluster) = tokio::try_join!(MariaDb::start(&server), Cluster::builder().brokers(0).start())?;
    let address = format!("127.0.0.1:{}", mariadb.sql.scalar("SELECT @@port").await?);
    let (importer, source, target) = (Importer::new(&address, &cluster)?, &mut mariadb.sql, &mut cluster.sql());
    // Set server defaults that would change the values read by a client that does not override them.
    source.run("SET GLOBAL time_zone = '+05:00', sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'").await?;
    source.run("SET NAMES utf8mb4, sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+02:00'").await?;
    values_survive(&importer, source, target).await?;
    every_kind_of_key_splits_a_table(&importer, source).await?;
    refused_tables_and_differences_are_reported(&importer, source, target).await?;
    names_are_mapped_and_defaults_kept(&importer, source, target).await?;
    interrupted::an_import_resumes(&importer, source, target).await
}

async fn values_survive(importer: &Importer, source: &mut Sql, target: &mut Sql) -> Outcome {
    let columns: String = VALUES.iter().enumerate().map(|(at, (kind, ..))| format!("c{at} {kind}, ")).collect();
    let row = |id: usize| VALUES.iter().map(|(_, values, _)| values.get(id).map_or("NULL", |value| value)).collect();
    let rows: Vec<Vec<&str>> = (0..3).map(row).collect();
    let rows: Vec<String> = rows.iter().enumerate().map(|(id, row)| format!("({}, {id})", row.join(", "))).collect();
    let all_bytes: String = (0..=255).map(|byte| format!("{byte:02X}")).collect();
    let statements = [
        "CREATE DATABASE types CHARSET utf8mb4",
        &format!("CREATE TABLE types.t ({columns} id INT PRIMARY KEY, UNIQUE KEY u (c0)) COMMENT 'it''s'"),
        &format!("INSERT INTO types.t VALUES {}", rows.join(", ")),
        "CREATE TABLE types.`données` (b BLOB, `a b` VARCHAR(4) CHARSET cp1250, p POINT)",
        // The first value makes the start of the load look like UTF-16.
        &format!(
            "INSERT INTO types.`données` VALUES (repeat(x'6100', 4000), NULL, NULL), \
             (x'{all_bytes}', _cp1250 x'81', point(1, 2)), ('', 'a', NULL), ('', 'a', NULL)"
        ),
        "CREATE TABLE types.empty (x DOUBLE)",
        "CREATE TABLE types.ids (id INT AUTO_INCREMENT PRIMARY KEY, at DATETIME(3) DEFAULT now(3) ON UPDATE now(3))",
        "INSERT INTO types.ids (id) VALUES (5), (70)",
        "DELETE FROM types.ids WHERE id = 70",
        "CREATE VIEW types.v AS SELECT 1",
    ];
    run_all(source, &statements).await?;

    let plan = importer.run("--database types --dry-run", 0).await?;
    let notes = ["move to the front", "c13: stored as text", "in UTC", "dropped: u", "utf8mb4_general_ci"];
    assert_table(&plan["t"], "planned", &notes);
    assert_table(&plan["v"], "ignored", &["view"]);
    assert!(target.query("SHOW DATABASES LIKE 'types'").await?.is_empty());
    assert_eq!(std::fs::read_dir(importer.dir.path())?.count(), 0);

    let report = importer.run("--database types", 0).await?;
    assert_table(&report["données"], "equal", &["stored as cp1250 bytes", "WKB"]);
    assert_table(&report["empty"], "equal", &[]);
    let copied = target.table("SELECT * FROM types.t ORDER BY id").await?;
    for (at, (kind, values, printed)) in VALUES.iter().enumerate() {
        let expected = [0, 1].map(|id| if printed[id] == "*" { values[id].trim_matches('\'') } else { printed[id] });
        let found: Vec<&str> = copied.iter().map(|row| row[at + 1].as_str()).collect();
        assert_eq!(found, [expected[0], expected[1], "NULL"], "{kind}");
    }
    assert_eq!(target.scalar("SELECT count(c21) FROM types.t").await?, "2");
    target.run("INSERT INTO types.ids (id) VALUES (NULL)").await?;
    assert_eq!(target.table("SELECT id > 70, at IS NULL FROM types.ids ORDER BY id").await?, [["0", "0"], ["1", "0"]]);
    let bytes = "SELECT hex(b), hex(`a b`), hex(p) FROM types.`données` ORDER BY 1";
    assert_eq!(target.table(bytes).await?, source.table(bytes).await?);
    Ok(())
}

async fn names_are_mapped_and_defaults_kept(importer: &Importer, source: &mut Sql, target: &mut Sql) -> Outcome {
    let statements = [
        "CREATE DATABASE odd CHARSET utf8mb4",
        "CREATE TABLE odd._prisma_migrations (`x=y` INT PRIMARY KEY, `% done` INT, mood VARCHAR(9) DEFAULT '😀?')",
        "INSERT INTO odd._prisma_migrations SELECT seq, 1, '' FROM odd.seq_1_to_9",
        "CREATE TABLE odd.`2024 sales` (`Price (EUR)` INT, mood VARCHAR(9) DEFAULT '?')",
    ];
    run_all(source, &statements).await?;
    for _ in 0..2 {
        let report = importer.run("--database odd --chunk-rows 3", 0).await?;
        assert_table(&report["_prisma_migrations"], "equal", &["renamed to t_prisma_migrations", "`c_% done`"]);
        assert_table(&report["2024 sales"], "equal", &["t_2024_sales", "`Price _EUR_`", "a ? in its DEFAULT"]);
    }
    target.run("INSERT INTO odd.t_prisma_migrations (x_y) VALUES (0)").await?;
    assert_eq!(target.scalar("SELECT mood FROM odd.t_prisma_migrations WHERE x_y = 0").await?, "😀?");
    importer.run("--database odd --follow", 2).await.map(drop)
}

async fn every_kind_of_key_splits_a_table(importer: &Importer, source: &mut Sql) -> Outcome {
    source.run("CREATE DATABASE split CHARSET utf8mb4").await?;
    let tables = [
        ("sparse", "k BIGINT UNSIGNED PRIMARY KEY", "seq * seq * seq * seq * seq * seq"),
        // Text keys, which the source sorts differently from the target.
        ("words", "k VARCHAR(40) PRIMARY KEY", r"concat(elt(seq % 5 + 1, 'a', 'B', 'É', '''', '\\'), md5(seq))"),
        ("bytes", "k BINARY(16) PRIMARY KEY", "unhex(md5(seq))"),
        ("days", "k DATE, KEY (k)", "if(seq % 7 = 0, NULL, '2020-01-01' + INTERVAL seq DIV 3 DAY)"),
    ];
    for (name, column, value) in tables {
        source.run(&format!("CREATE TABLE split.{name} ({column})")).await?;
        source.run(&format!("INSERT INTO split.{name} SELECT {value} FROM split.seq_1_to_600")).await?;
    }
    let report = importer.run("--database split --chunk-rows 200", 0).await?;
    let journal = std::fs::read_to_string(importer.dir.path().join("coffer-import-split/journal.jsonl"))?;
    for (name, ..) in tables {
        assert_eq!(report[name]["target_rows"], 600, "{name}");
        assert_eq!(journal.matches(&format!("\"table\":\"{name}\"")).count(), 3, "{journal}");
    }
    Ok(())
}

async fn refused_tables_and_differences_are_reported(
    importer: &Importer,
    source: &mut Sql,
    target: &mut Sql,
) -> Outcome {
    source.run("CREATE DATABASE mixed").await?;
    for name in ["good", "occupied", "rounded"] {
        source
            .run(&format!("CREATE TABLE mixed.{name} (id INT PRIMARY KEY, v DECIMAL(5, 2)) SELECT 1 id, 1.25 v"))
            .await?;
    }
    source.run("CREATE TABLE mixed.huge (v LONGBLOB) SELECT repeat('x', 1048577) v").await?;
    let existing = [
        "CREATE DATABASE mixed",
        "CREATE TABLE mixed.occupied (id INT, v DECIMAL(5, 2)) DISTRIBUTED BY HASH(id) BUCKETS 1",
        "INSERT INTO mixed.occupied VALUES (7, 7)",
        "CREATE TABLE mixed.rounded (id INT, v DECIMAL(5, 1)) DISTRIBUTED BY HASH(id) BUCKETS 1",
    ];
    run_all(target, &existing).await?;
    importer.run("--database mixed --tables nothing", 2).await?;
    importer.run("--database mixed --tables huge,occupied", 2).await?;
    let report = importer.run("--database mixed --tables good,huge,occupied", 3).await?;
    assert_table(&report["good"], "equal", &[]);
    assert_table(&report["huge"], "refused", &["1048577 bytes"]);
    assert_table(&report["occupied"], "refused", &["already has 1 rows"]);
    assert_eq!(target.table("SELECT * FROM mixed.occupied").await?, [["7", "7.00"]]);

    source.run("UPDATE mixed.good SET v = 2").await?;
    let report = importer.run("--database mixed", 1).await?;
    assert_table(&report["good"], "different", &["differ: v"]);
    assert_table(&report["rounded"], "different", &["definition is kept", "differ: v"]);
    target.run("DROP TABLE mixed.good").await?;
    importer.run("--database mixed --tables good", 0).await?;
    assert_eq!(target.table("SELECT * FROM mixed.good").await?, [["1", "2.00"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_benchmark_runs_both_contenders() -> Outcome {
    if coffer_stdx::testing::server("COFFER_TEST_MARIADBD", "the_benchmark_runs_both_contenders").is_none() {
        return Ok(());
    }
    let (dir, mut ports) = (tempfile::tempdir()?, PortBlock::take()?);
    let mut command = tokio::process::Command::new(program("cofferctl")?);
    command.args(["bench", "import", "--rows", "500", "--rounds", "1", "--dir"]).arg(dir.path().join("b"));
    let output = command.arg(ports.address()?.replace("127.0.0.1:", "--port-base=")).output().await?;
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("times as fast") && text.contains("peak memory"), "{output:?}");
    assert!(text.contains("export rate") && text.contains("memory of the export"), "{text}");
    assert!(!dir.path().join("b").exists());
    Ok(())
}
