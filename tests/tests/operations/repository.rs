//! `cofferctl repository`: list, show, verify and export, on repositories that a cluster wrote.

use anyhow::{Context, ensure};
use coffer_tests::node::program;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, Sql};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tokio::process::Command;

const PASSPHRASE: &str = "correct horse=battery #staple";
const ONE_REPLICA: &str = "PROPERTIES ('replication_num' = '1')";

const TABLES: [&str; 5] = [
    "log (day DATE NOT NULL, id INT, flag BOOLEAN, huge LARGEINT, price DECIMAL(10, 2), at DATETIME, note VARCHAR(9), gone INT,
     INDEX i (note) USING INVERTED) DUPLICATE KEY(day, id) COMMENT 'it''s a log' PARTITION BY RANGE(day) (
     PARTITION p1 VALUES LESS THAN ('2026-02-01'), PARTITION p2 VALUES LESS THAN ('2026-03-01'),
     PARTITION unused VALUES LESS THAN ('2026-04-01')) DISTRIBUTED BY HASH(id) BUCKETS 3",
    "users (id INT, a VARCHAR(9), b VARCHAR(9)) UNIQUE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 2",
    "sums (region VARCHAR(9) NOT NULL, k INT, s TINYINT SUM, least INT MIN, most DOUBLE MAX, last VARCHAR(9) REPLACE,
     known VARCHAR(9) REPLACE_IF_NOT_NULL) AGGREGATE KEY(region, k) PARTITION BY LIST(region) (
     PARTITION north VALUES IN ('oslo', 'turku'), PARTITION south VALUES IN ('lima')) DISTRIBUTED BY HASH(k) BUCKETS 2",
    "empty (id INT, v STRING) DUPLICATE KEY(id) DISTRIBUTED BY RANDOM BUCKETS 2",
    "`订单` (id INT) DUPLICATE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 1",
];

const BEFORE_THE_BASE: [&str; 7] = [
    "INSERT INTO log VALUES ('2026-01-01', 1, true, -99999999999999999999999999999999999999, 1.25, '2026-01-01 10:20:30', 'é', 1),
     ('2026-01-01', 1, false, 7, NULL, NULL, '', 2), ('2026-01-02', 2, NULL, NULL, -0.5, NULL, NULL, 3),
     ('2026-02-02', 3, true, 0, 3, NULL, 'c', 4), ('2026-02-02', NULL, true, 0, 3, NULL, 'null key', 4)",
    "INSERT INTO users VALUES (1, 'a1', 'b1'), (2, 'a2', 'b2'), (3, 'a3', 'b3'), (4, 'a4', 'b4')",
    "INSERT INTO users VALUES (2, NULL, 'newer')",
    "INSERT INTO sums VALUES ('oslo', 1, 100, 5, 1.5, 'x', 'kept'), ('lima', 2, 1, 1, 0.5, 'y', NULL), ('turku', 3, 3, 3, 3.5, 'z', 'z')",
    "INSERT INTO sums VALUES ('oslo', 1, 100, 3, 0.5, NULL, NULL)",
    "INSERT INTO `订单` VALUES (1)",
    "CREATE VIEW ids (id COMMENT 'of users') AS SELECT id FROM users",
];

const AFTER_THE_BASE: [&str; 9] = [
    "DELETE FROM log WHERE id = 2",
    "DELETE FROM users WHERE id >= 3",
    "DELETE FROM sums WHERE k = 3",
    "ALTER TABLE log DROP COLUMN gone, ADD COLUMN added INT DEFAULT '7', MODIFY COLUMN price DECIMAL(14, 3)",
    "ALTER TABLE users RENAME COLUMN a x, RENAME COLUMN b a, RENAME COLUMN x b",
    "ALTER TABLE sums MODIFY COLUMN s BIGINT SUM",
    "INSERT INTO log VALUES ('2026-01-02', 2, true, 1, 1.125, NULL, 'again', 8)",
    "INSERT INTO users VALUES (4, 'back', 'again')",
    "INSERT INTO sums VALUES ('oslo', 1, 1000, 9, 9.5, 'new', NULL), ('turku', 3, 1, 9, NULL, NULL, NULL)",
];

#[derive(Debug)]
struct Run {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Run {
    #[track_caller]
    fn json(&self, code: i32) -> Value {
        assert_eq!(self.code, code, "{self:#?}");
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:#?}"))
    }

    #[track_caller]
    fn says(&self, code: i32, text: &str) {
        assert!(self.code == code && (self.stdout.contains(text) || self.stderr.contains(text)), "{text}: {self:#?}");
    }
}

/// Runs `cofferctl repository` with the options and environment for one location.
#[derive(Debug, Clone)]
struct Tool {
    options: Vec<String>,
    environment: Vec<(&'static str, String)>,
}

impl Tool {
    fn at(location: &str) -> Tool {
        Tool { options: vec!["--location".to_owned(), location.to_owned()], environment: Vec::new() }
    }

    fn with(&self, option: &str, value: &str) -> Tool {
        let mut tool = self.clone();
        tool.options.extend([option.to_owned(), value.to_owned()]);
        tool
    }

    fn env(&self, name: &'static str, value: &str) -> Tool {
        let mut tool = self.clone();
        tool.environment.push((name, value.to_owned()));
        tool
    }

    /// Run the tool; `words` are separated by spaces.
    async fn run(&self, words: &str) -> anyhow::Result<Run> {
        let mut command = Command::new(program("cofferctl")?);
        command.arg("repository").args(words.split(' ')).args(&self.options).kill_on_drop(true);
        let output = command.env_remove("COFFER_PASSPHRASE").envs(self.environment.clone()).output().await?;
        let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
        ensure!(!stdout.contains("horse") && !stderr.contains("horse"), "a passphrase is printed: {stdout}{stderr}");
        Ok(Run { code: output.status.code().with_context(|| format!("killed: {stderr}"))?, stdout, stderr })
    }

    async fn export(&self, snapshot: &str, to: &Path) -> anyhow::Result<Run> {
        self.with("--to", &to.to_string_lossy()).run(&format!("export --snapshot {snapshot} --output json")).await
    }
}

/// A cluster, and a session in its empty database `d`.
async fn start() -> anyhow::Result<(Cluster, Sql)> {
    let cluster = Cluster::builder().start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let sql = cluster.sql().in_database("d");
    Ok((cluster, sql))
}

async fn create_repository(sql: &mut Sql, name: &str, location: &str, properties: &str) -> Outcome {
    sql.run(&format!("CREATE REPOSITORY {name} WITH BROKER local_broker ON LOCATION '{location}' {properties}")).await
}

async fn backup(sql: &mut Sql, label: &str, tail: &str) -> Outcome {
    sql.run(&format!("BACKUP SNAPSHOT d.{label} TO {tail}")).await?;
    sql.job_finished("SHOW BACKUP FROM d").await.map(drop)
}

async fn small_table(sql: &mut Sql, name: &str) -> Outcome {
    sql.run(&format!("CREATE TABLE {name} (id INT) DUPLICATE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 1 {ONE_REPLICA}"))
        .await?;
    sql.run(&format!("INSERT INTO {name} VALUES (1), (2)")).await
}

/// Every file below a directory, by relative path. A running cluster writes the log, so that is left out.
fn files(root: &Path) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
    let (mut found, mut dirs) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            if path.is_dir() {
                dirs.extend(Some(path).filter(|path| !path.ends_with("__coffer_repository_.log")));
            } else {
                found.insert(path.strip_prefix(root)?.to_string_lossy().into_owned(), std::fs::read(&path)?);
            }
        }
    }
    Ok(found)
}

fn entries(dir: &Path) -> anyhow::Result<Vec<String>> {
    let names = std::fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<anyhow::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// One field of each object in a list.
fn each<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    list.as_array().into_iter().flatten().map(|item| item[field].as_str().unwrap_or("null")).collect()
}

/// Check with DuckDB that each exported table has the cluster's columns and rows.
async fn compare_rows(sql: &mut Sql, to: &Path, export: &Value) -> Outcome {
    let objects = export["objects"].as_array().context("objects")?.iter();
    let tables: Vec<&Value> = objects.filter(|item| item["kind"] == "table").collect();
    let dirs: Vec<PathBuf> = tables.iter().map(|item| to.join(item["directory"].as_str().unwrap_or("none"))).collect();
    let script = coffer_tests::crate_dir().join("clients/query_export.py");
    let output = Command::new(coffer_stdx::testing::python()).arg(script).args(dirs).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let read: Vec<Value> = serde_json::from_slice(&output.stdout)?;
    assert_eq!(read.len(), TABLES.len());
    for (item, read) in tables.iter().zip(read) {
        let name = item["name"].as_str().context("name")?;
        let mut expected = sql.table(&format!("SELECT * FROM `{name}`")).await?;
        let mut rows: Vec<Vec<String>> = serde_json::from_value(read["rows"].clone())?;
        expected.sort();
        rows.sort();
        assert_eq!((&rows, &item["rows"]), (&expected, &json!(expected.len())), "{name}");
        let columns: Vec<String> =
            sql.table(&format!("DESC `{name}`")).await?.into_iter().map(|row| row[0].clone()).collect();
        assert_eq!(read["columns"], json!(columns), "{name}");
    }
    Ok(())
}

/// Check that each exported statement equals the cluster's and creates the same object in a new database.
async fn compare_statements(cluster: &Cluster, database: &str, to: &Path, export: &Value) -> Outcome {
    cluster.sql().run(&format!("CREATE DATABASE {database}")).await?;
    let mut sql = cluster.sql().in_database(database);
    for (name, dir) in each(&export["objects"], "name").into_iter().zip(each(&export["objects"], "directory")) {
        let statement = std::fs::read_to_string(to.join(dir).join("create.sql"))?;
        sql.run(&statement).await?;
        for database in ["d", database] {
            let shown = sql.table(&format!("SHOW CREATE TABLE {database}.`{name}`")).await?;
            assert_eq!(shown[0][1].trim_end_matches(';'), statement.trim_end_matches([';', '\n']));
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn duckdb_reads_the_rows_of_the_cluster_from_plain_and_encrypted_exports() -> Outcome {
    let probe = Command::new(coffer_stdx::testing::python()).args(["-c", "import duckdb"]).output().await;
    if !probe.is_ok_and(|output| output.status.success()) {
        coffer_stdx::testing::not_installed("duckdb");
        return Ok(());
    }
    let (cluster, mut sql) = start().await?;
    create_repository(&mut sql, "plain", &cluster.location("plain"), "").await?;
    let encryption = format!("PROPERTIES ('encryption.passphrase' = '{PASSPHRASE}')");
    create_repository(&mut sql, "sealed", &cluster.location("sealed"), &encryption).await?;
    for table in TABLES {
        sql.run(&format!("CREATE TABLE {table} {ONE_REPLICA}")).await?;
    }
    for (label, statements) in [("base", &BEFORE_THE_BASE[..]), ("next", &AFTER_THE_BASE[..])] {
        for statement in statements {
            sql.run(statement).await?;
        }
        for repository in ["plain", "sealed"] {
            backup(&mut sql, label, &format!("{repository} PROPERTIES ('type' = 'incremental')")).await?;
        }
    }
    assert_eq!(sql.scalar("SELECT s FROM sums WHERE k = 1").await?, "944", "the TINYINT stage wrapped to -56");
    let stored = files(&cluster.repos())?;
    let sealed = Tool::at(&cluster.location("sealed")).env("COFFER_PASSPHRASE", PASSPHRASE);
    for (name, tool) in [("plain", Tool::at(&cluster.location("plain"))), ("sealed", sealed)] {
        let listed = tool.run("list --output json").await?.json(0);
        assert_eq!((&listed["repository"], &listed["encrypted"]), (&json!(name), &json!(name == "sealed")));
        assert_eq!(each(&listed["snapshots"], "snapshot"), ["base", "next"]);
        assert!(listed["snapshots"][1]["reused_bytes"].as_u64() > Some(0), "{listed}");
        let shown = tool.run("show --snapshot next --output json").await?.json(0);
        assert_eq!(each(&shown["tables"], "name"), ["empty", "log", "sums", "users", "订单"]);
        assert_eq!(each(&shown["tables"][1]["partitions"], "name"), ["p1", "p2", "unused"]);
        tool.run("show --snapshot next").await?.says(0, "AGGREGATE");
        tool.run("verify").await?.says(0, "no damage");

        let parent = tempfile::tempdir()?;
        let to = parent.path().join("out");
        let export = tool.export("next", &to).await?.json(0);
        assert_eq!(entries(&to)?, ["empty", "ids", "log", "sums", "users", "订单"]);
        compare_rows(&mut sql, &to, &export).await?;
        compare_statements(&cluster, name, &to, &export).await?;
        tool.export("next", &to).await?.says(2, "overwrites nothing");
    }
    assert!(files(&cluster.repos())? == stored, "the tool wrote to a repository");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_named_and_the_other_tables_are_exported() -> Outcome {
    let (cluster, mut sql) = start().await?;
    create_repository(&mut sql, "r", &cluster.location("r"), "").await?;
    let (root, tool) = (cluster.repos().join("r"), Tool::at(&cluster.location("r")));
    // Table `a` is alone in the pack of the first backup, which the second reuses.
    small_table(&mut sql, "a").await?;
    backup(&mut sql, "one", "r PROPERTIES ('type' = 'incremental')").await?;
    let (pack, intact) = files(&root)?.into_iter().find(|(path, _)| path.contains("/packs/")).context("a pack")?;
    small_table(&mut sql, "b").await?;
    sql.run("INSERT INTO b VALUES (3)").await?;
    backup(&mut sql, "two", "r PROPERTIES ('type' = 'incremental')").await?;

    let mut flipped = intact.clone();
    flipped[20] ^= 1;
    for (damaged, quick) in [(Some(flipped), 0), (Some(intact[..30].to_vec()), 4), (None, 4)] {
        match damaged {
            Some(bytes) => std::fs::write(root.join(&pack), bytes)?,
            None => std::fs::remove_file(root.join(&pack))?,
        }
        let stored = files(&root)?;
        assert_eq!(tool.run("verify --mode quick").await?.code, quick);
        let report = tool.run("verify --output json").await?.json(4);
        assert_eq!(each(&report["findings"], "object"), [pack.as_str()]);
        assert_eq!(report["findings"][0]["snapshots"], json!(["one", "two"]));
        tool.run("verify --snapshot two --sample 100%").await?.says(4, "d.a.a");
        let to = tempfile::tempdir()?;
        let export = tool.export("two", to.path()).await?.json(4);
        assert_eq!(each(&export["objects"], "status"), ["damaged", "exported"]);
        assert!(each(&export["objects"], "error")[0].contains(&pack), "{export}");
        assert_eq!((entries(to.path())?, &export["objects"][1]["rows"]), (vec!["b".to_owned()], &json!(3)));
        assert!(files(&root)? == stored, "the tool wrote to the repository");
    }
    let to = tempfile::tempdir()?;
    tool.with("--table", "b").export("two", &to.path().join("b only")).await?.json(0);

    // A table whose manifest is missing must be reported as damaged, not exported as empty.
    let of_two = |kind: &str| -> anyhow::Result<Vec<PathBuf>> {
        let paths = files(&root)?.into_keys().filter(|path| path.contains(&format!("__ss_two/{kind}")));
        Ok(paths.map(|path| root.join(path)).collect())
    };
    of_two("__manifest_")?.iter().try_for_each(std::fs::remove_file)?;
    let export = tool.export("two", &to.path().join("none")).await?.json(4);
    assert_eq!(each(&export["objects"], "status"), ["damaged", "damaged"]);
    assert!(entries(&to.path().join("none"))?.is_empty());
    of_two("__meta_")?.iter().try_for_each(std::fs::remove_file)?;
    tool.run("show --snapshot two").await?.says(4, "__meta_");
    of_two("__info_")?.iter().try_for_each(|path| std::fs::write(path, "{}"))?;
    // Sort by label: the order of snapshots from the same second depends on their `__info_`, and one is damaged.
    let listed = &tool.run("list --output json").await?.json(4)["snapshots"];
    let mut statuses: Vec<_> = each(listed, "snapshot").into_iter().zip(each(listed, "status")).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [("one", "ok"), ("two", "damaged")]);
    Ok(())
}

/// Replace text in the object of `folder` whose name starts with `kind`, and rename the object to match its new hash.
/// Returns the old and new names.
fn forge(folder: &Path, kind: &str, from: &str, to: &str) -> anyhow::Result<(String, String)> {
    let old = entries(folder)?.into_iter().find(|name| name.starts_with(kind)).context("the object exists")?;
    let text = std::fs::read_to_string(folder.join(&old))?.replace(from, to);
    let new = format!("{}.{}", old.rsplit_once('.').context("a hash")?.0, blake3::hash(text.as_bytes()));
    std::fs::remove_file(folder.join(&old))?;
    std::fs::write(folder.join(&new), text)?;
    Ok((old, new))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_name_cannot_escape_the_output_directory() -> Outcome {
    let (cluster, mut sql) = start().await?;
    create_repository(&mut sql, "r", &cluster.location("r"), "").await?;
    small_table(&mut sql, "plain").await?;
    backup(&mut sql, "s", "r").await?;
    // CREATE TABLE refuses such a name, but anyone who can write to the repository can store it.
    let folder = cluster.repos().join("r/__coffer_repository_r/__ss_s");
    let (old, new) = forge(&folder, "__meta_", "plain", "../up")?;
    forge(&folder, "__info_", &old, &new)?;
    let parent = tempfile::tempdir()?;
    let export = Tool::at(&cluster.location("r")).export("s", &parent.path().join("out")).await?.json(0);
    assert_eq!(each(&export["objects"], "name"), ["../up"]);
    let written: Vec<String> = files(parent.path())?.into_keys().collect();
    assert_eq!(written, ["out/%2E%2E%2Fup/create.sql", "out/%2E%2E%2Fup/part-00000.parquet"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_requests_and_wrong_keys_have_their_own_exit_codes() -> Outcome {
    let (cluster, mut sql) = start().await?;
    let (location, key_file) = (cluster.location("all"), cluster.repos().join("key"));
    std::fs::write(&key_file, "0123456789abcdef".repeat(4))?;
    std::fs::set_permissions(&key_file, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    let key_file = key_file.display();
    create_repository(&mut sql, "plain", &location, "").await?;
    small_table(&mut sql, "t").await?;
    backup(&mut sql, "s", "plain PROPERTIES ('content' = 'METADATA_ONLY')").await?;
    let (tool, scratch) = (Tool::at(&location), tempfile::tempdir()?);
    tool.export("s", &scratch.path().join("out")).await?.json(0);
    assert_eq!(entries(&scratch.path().join("out/t"))?, ["create.sql"]);
    tool.run("show --snapshot other").await?.says(2, "no snapshot 'other'");
    tool.run("verify --snapshot s --timestamp 2001-01-01-00-00-00").await?.says(2, "no snapshot 's'");
    tool.run("verify --mode quick --sample 5%").await?.says(2, "--sample");
    tool.with("--table", "T").export("s", scratch.path()).await?.says(2, "no table or view 'T'");
    tool.run("list --repository other").await?.says(2, "plain");
    tool.with("--property", "horse").run("list").await?.says(2, "KEY=VALUE");
    tool.with("--property-env", "encryption.passphrase=horse").run("list").await?.says(2, "not set");
    Tool::at(&cluster.location("nothing")).run("list").await?.says(2, "no repository");

    let passphrase = format!("PROPERTIES ('encryption.passphrase' = '{PASSPHRASE}')");
    create_repository(&mut sql, "sealed", &cluster.location("sealed"), &passphrase).await?;
    let by_file = format!("PROPERTIES ('encryption.key_file' = '{key_file}')");
    create_repository(&mut sql, "keyed", &cluster.location("keyed"), &by_file).await?;
    Tool::at(&cluster.location("keyed"))
        .with("--property", &format!("encryption.key_file={key_file}"))
        .run("list --output json")
        .await?
        .json(0);
    let folder = "__coffer_repository_sealed";
    std::fs::rename(cluster.repos().join("sealed").join(folder), cluster.repos().join("all").join(folder))?;
    tool.run("list").await?.says(2, "plain, sealed");
    let sealed = tool.with("--repository", "sealed");
    assert_eq!(sealed.run("list --output json").await?.json(5)["error"]["kind"], "DENIED");
    sealed.env("COFFER_PASSPHRASE", "a wrong horse").run("verify --output json").await?.json(5);
    let file = scratch.path().join("properties");
    std::fs::write(&file, format!("# The key\nencryption.passphrase={PASSPHRASE}\n"))?;
    for tool in [
        sealed.with("--property", &format!("encryption.passphrase={PASSPHRASE}")),
        sealed.with("--property-env", "encryption.passphrase=KEY").env("KEY", PASSPHRASE),
        sealed.with("--property-file", &file.to_string_lossy()).env("COFFER_PASSPHRASE", "a wrong horse"),
    ] {
        assert_eq!(tool.run("list --output json").await?.json(0)["encrypted"], true);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_in_s3_is_read_after_the_cluster_is_gone() -> Outcome {
    let Some(s3) = S3::of("repository::a_repository_in_s3_is_read_after_the_cluster_is_gone") else { return Ok(()) };
    let (cluster, mut sql) = start().await?;
    let place = s3.place(&s3.bucket, "-tool");
    sql.run(&s3.create_repository("S3", &place)).await?;
    small_table(&mut sql, "t").await?;
    backup(&mut sql, "s", "r").await?;
    drop(cluster);
    let scratch = tempfile::tempdir()?;
    let file = scratch.path().join("properties");
    let (endpoint, key) = (&s3.endpoint, &s3.key);
    std::fs::write(
        &file,
        format!("s3.endpoint={endpoint}\ns3.region=us-east-1\ns3.access_key={key}\nuse_path_style=true"),
    )?;
    let tool = Tool::at(&format!("s3://{place}")).with("--property-file", &file.to_string_lossy());
    let tool = tool.with("--property-env", "s3.secret_key=SECRET");
    assert_eq!(tool.env("SECRET", "horse").run("list --output json").await?.json(1)["error"]["kind"], "DENIED");
    let tool = tool.env("SECRET", &s3.secret);
    assert_eq!(tool.run("verify --output json").await?.json(0)["checked_packs"], 1);
    assert_eq!(tool.export("s", &scratch.path().join("out")).await?.json(0)["objects"][0]["rows"], 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_content_of_a_global_snapshot_is_never_printed() -> Outcome {
    let (cluster, mut sql) = start().await?;
    create_repository(&mut sql, "r", &cluster.location("r"), "").await?;
    // `Tool::run` fails the test if the output contains "horse".
    sql.run("CREATE USER horse IDENTIFIED BY 'secret'").await?;
    sql.run("BACKUP GLOBAL SNAPSHOT g TO r").await?;
    let (tool, to) = (Tool::at(&cluster.location("r")), tempfile::tempdir()?);
    assert_eq!(each(&tool.run("list --output json").await?.json(0)["snapshots"], "type"), ["global"]);
    assert_eq!(tool.run("show --snapshot g --output json").await?.json(0)["tables"], json!([]));
    tool.run("show --snapshot g").await?.says(0, "RESTORE GLOBAL SNAPSHOT");
    tool.run("verify").await?.says(0, "no damage");
    tool.export("g", to.path()).await?.says(2, "no tables to export");
    assert!(entries(to.path())?.is_empty());
    Ok(())
}
