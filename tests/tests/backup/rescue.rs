//! Backups can be read without Coffer: a program based only on `repo/FORMAT.md` finds the same rows as SELECT.

use anyhow::Context;
use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome};
use std::path::PathBuf;
use std::process::Output;
use tokio::process::Command;

const TABLES: [&str; 3] = [
    "CREATE TABLE d.kinds (
        k INT, price DECIMAL(9, 2), day DATE, code CHAR(4), flag BOOLEAN, tiny TINYINT, small SMALLINT, big BIGINT,
        huge LARGEINT, exact DECIMAL(38, 10), f FLOAT, x DOUBLE, at DATETIME, fine DATETIME(6), name VARCHAR(20),
        note STRING
    ) DUPLICATE KEY(k, price, day, code)
    PARTITION BY RANGE(k) (PARTITION few VALUES LESS THAN ('10'), PARTITION more VALUES LESS THAN (MAXVALUE))
    DISTRIBUTED BY HASH(k) BUCKETS 2",
    "CREATE TABLE d.users (region VARCHAR(9), id INT, name VARCHAR(20), score INT) UNIQUE KEY(region, id)
    PARTITION BY LIST(region) (PARTITION north VALUES IN ('oslo', 'turku'), PARTITION rest VALUES IN ('lima', NULL))
    DISTRIBUTED BY HASH(id) BUCKETS 2",
    "CREATE TABLE d.sums (
        k INT, code VARCHAR(9), s TINYINT SUM, d DECIMAL(3, 1) SUM, h LARGEINT SUM, f FLOAT SUM, lo DATE MIN,
        hi VARCHAR(9) MAX, x DOUBLE MAX, y FLOAT MIN, r INT REPLACE, n VARCHAR(9) REPLACE_IF_NOT_NULL
    ) AGGREGATE KEY(k, code) DISTRIBUTED BY HASH(k) BUCKETS 2",
];

/// Rows for `d.kinds`: the extremes of every type, NULLs, significant spaces, and rows that `HISTORY` deletes.
const KINDS: [&str; 8] = [
    "1|-9999999.99|0000-01-01||0|-128|-32768|-9223372036854775808|-99999999999999999999999999999999999999|\
     -9999999999999999999999999999.9999999999|-3.4028235e38|-1.7976931348623157e308|0000-01-01|\
     0000-01-01 00:00:00.000001||",
    "2|9999999.99|9999-12-31|abcd|1|127|32767|9223372036854775807|99999999999999999999999999999999999999|\
     9999999999999999999999999999.9999999999|3.4028235e38|5e-324|9999-12-31 23:59:59|\
     9999-12-31 23:59:59.999999|gr\u{fc}n|z",
    "3|1.25|2024-01-01|ab |1|1|1|1|1|1|0.1|0.1|2024-01-01 01:02:03|1969-12-31 23:59:59.5| a | b",
    "4|1.26|2024-01-02|ab|0|0|0|0|0|0|nan|-inf|2024-01-01 01:02:03|2024-01-01 01:02:03|x|y",
    "20|1.25|2024-01-02|x|1|1|1|1|1|1|-0|inf|2024-01-01 01:02:03|2024-01-01 01:02:03|x|y",
    "21|1.26|2024-01-03|y|1|1|1|1|1|1|1.5|1.5|2024-01-01 01:02:03|2024-01-01 01:02:03|x|y",
    "22|1.27|2024-01-02|y|1|1|1|1|1|1|1.5|1.5|2024-01-01 01:02:03|2024-01-01 01:02:03|x|y",
    "\\N|\\N|\\N|\\N|\\N|\\N|\\N|\\N|\\N|\\N|\\N|\\N|\\N|\\N|\\N|\\N",
];

/// Loads, DELETEs and column changes, ordered so that each affects the result.
const HISTORY: [&str; 16] = [
    "INSERT INTO d.users VALUES ('oslo', 1, 'a', 1), ('oslo', 2, 'b', 2), ('lima', 1, 'c', 3), (NULL, 1, 'd', 4),
        ('turku', 5, 'e', 5)",
    "INSERT INTO d.users VALUES ('oslo', 2, NULL, 20), (NULL, 1, 'dd', NULL), ('turku', 5, 'ee', 50)",
    "INSERT INTO d.sums VALUES
        (1, 'a', 100, 99.5, '99999999999999999999999999999999999999', 1.5, '2024-01-02', 'b', 'nan', 0, 1, 'x'),
        (NULL, 'a', 1, 1, 1, 1, '2024-01-02', 'B', -1, 1, 1, NULL),
        (3, 'c', 1, 1, 1, 1, '2024-01-01', 'x', 1, 1, 1, 'x'),
        (2, 'b', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 7, 'p')",
    "INSERT INTO d.sums VALUES
        (1, 'a', 100, 1.5, 2, 0.25, '2024-01-01', 'ab', 5, '-0', NULL, NULL),
        (NULL, 'a', -1, -99.9, -1, 1, NULL, 'b', -2, 'nan', 2, NULL),
        (3, 'c', 2, 2, 2, 2, '2024-01-02', 'y', 2, 2, 2, 'y'),
        (2, 'b', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)",
    "DELETE FROM d.kinds WHERE price < 1.265 AND day >= '2024-01-01 12:00' AND code NOT IN ('ab ', 'z')
        AND k IS NOT NULL",
    "DELETE FROM d.users WHERE id = 5",
    "DELETE FROM d.sums WHERE k IN (3, 9)",
    "ALTER TABLE d.kinds RENAME COLUMN name title, DROP COLUMN note, ADD COLUMN note INT DEFAULT '7',
        ADD COLUMN since DATETIME(3) DEFAULT '2024-2-3 4:05:06.0785' AFTER flag, ADD COLUMN none DATE,
        ADD COLUMN rate DECIMAL(4, 1) DEFAULT '-1.25', MODIFY COLUMN tiny LARGEINT, MODIFY COLUMN f DOUBLE,
        MODIFY COLUMN price DECIMAL(12, 4), MODIFY COLUMN day DATETIME, MODIFY COLUMN title STRING",
    "ALTER TABLE d.users ADD COLUMN rank INT DEFAULT '3', RENAME COLUMN score points, DROP COLUMN name",
    "ALTER TABLE d.sums ADD COLUMN z BIGINT SUM DEFAULT '0', ADD COLUMN top VARCHAR(9) MAX DEFAULT 'm',
        RENAME COLUMN r last, MODIFY COLUMN lo DATETIME, MODIFY COLUMN s INT, MODIFY COLUMN d DECIMAL(9, 2),
        MODIFY COLUMN f DOUBLE",
    "INSERT INTO d.kinds (k, price, day, code, tiny, f, title, note, rate) VALUES
        (3, 1.2501, '2024-01-01 10:00:00', 'new', 1000, 0.1, 'new', NULL, 5),
        (30, 1.26, '2024-01-03', 'x', 1, 1, 'y', 1, 1)",
    "INSERT INTO d.users VALUES ('turku', 5, 9, 9), ('oslo', 1, NULL, NULL)",
    "INSERT INTO d.sums (k, code, s, last, n, z, top, lo) VALUES (1, 'a', 1, 5, 'last', 4, 'a', '2023-01-01 10:00:00'),
        (3, 'c', 3, 3, NULL, 3, 'z', NULL), (1, 'b', 1, 1, '1', 1, NULL, NULL)",
    "DELETE FROM d.sums WHERE code = 'b' AND k = 1",
    "INSERT INTO d.sums (k, code, s) VALUES (3, 'c', 4)",
    "INSERT INTO d.users VALUES ('lima', 7, 7, 7)",
];

/// A Python with the reader's dependencies. If there is none, reports the test as skipped and returns `None`.
pub(crate) async fn python(test: &str) -> anyhow::Result<Option<String>> {
    let python = coffer_stdx::testing::python();
    let asked = Command::new(&python).args(["-c", "import blake3, pyarrow"]).output().await;
    if asked.is_ok_and(|output| output.status.success()) {
        return Ok(Some(python));
    }
    anyhow::ensure!(std::env::var_os("CI").is_none(), "{python} has no blake3 or no pyarrow: run tests/run");
    coffer_stdx::testing::skip(test, "Python has no blake3 or no pyarrow here (tests/run installs them)");
    Ok(None)
}

/// Run the Python reader on snapshot `s`.
async fn read(python: &str, cluster: &Cluster, more: &[&str]) -> anyhow::Result<Output> {
    let program = coffer_tests::crate_dir().join("clients/read_repository.py");
    let repository = cluster.repos().join("r/__coffer_repository_r");
    Ok(Command::new(python).arg(program).arg(repository).arg("s").args(more).output().await?)
}

/// The first file below a directory.
fn first_file(mut path: PathBuf) -> anyhow::Result<PathBuf> {
    while path.is_dir() {
        path = std::fs::read_dir(&path)?.next().with_context(|| format!("nothing in {}", path.display()))??.path();
    }
    Ok(path)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_reader_finds_the_rows_and_detects_damage() -> Outcome {
    let test = "rescue::the_python_reader_finds_the_rows_and_detects_damage";
    let Some(python) = python(test).await? else { return Ok(()) };
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    for create in TABLES {
        sql.run(create).await?;
    }
    StreamLoad::new(cluster.frontend(), "d", "kinds").must_succeed(KINDS.join("\n")).await?;
    for statement in HISTORY {
        sql.run(statement).await?;
    }
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION \"{}\"", cluster.location("r"))).await?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;

    let files = cluster.dir().join("rescued");
    let output = read(&python, &cluster, &["--to", &files.display().to_string()]).await?;
    anyhow::ensure!(output.status.success(), "{output:?}");
    // Loading the reader's output reproduces the original rows.
    sql.run("CREATE DATABASE e").await?;
    for (table, rows) in [("kinds", 7), ("users", 6), ("sums", 4)] {
        sql.run(&format!("CREATE TABLE e.{table} LIKE d.{table}")).await?;
        let file = std::fs::read(files.join(format!("{table}.parquet")))?;
        let load = StreamLoad::new(cluster.frontend(), "e", table).header("format", "parquet");
        let answer = load.must_succeed(file).await?;
        assert_eq!(answer["NumberLoadedRows"], rows, "{table}: {answer}");
        let there = sql.table(&format!("SELECT * FROM d.{table} ORDER BY 1, 2, 3, 4")).await?;
        assert_eq!(there.len(), rows, "{table}: {there:?}");
        assert_eq!(sql.table(&format!("SELECT * FROM e.{table} ORDER BY 1, 2, 3, 4")).await?, there, "{table}");
    }

    // Damage the pack's first blob, which starts at byte 16.
    let pack = first_file(cluster.repos().join("r/__coffer_repository_r/packs"))?;
    let mut bytes = std::fs::read(&pack)?;
    bytes[20] ^= 1;
    std::fs::write(&pack, bytes)?;
    let output = read(&python, &cluster, &[]).await?;
    let (told, name) = (String::from_utf8_lossy(&output.stderr), pack.file_name().context("a name")?.to_string_lossy());
    let named = told.lines().any(|line| line.contains(&*name) && line.contains("damaged"));
    anyhow::ensure!(output.status.code() == Some(1) && named, "{name}: {output:?}");
    Ok(())
}
