//! Broker Load from directories and S3: clauses, errors and privileges. Crashes are in `cluster/broker_load.rs`.

use anyhow::{Context, ensure};
use coffer_tests::cluster::BROKER;
use coffer_tests::http::{StreamLoad, client};
use coffer_tests::mysql::Row;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, Sql, data};
use std::path::{Path, PathBuf};

const CSV: &str = "COLUMNS TERMINATED BY ','";

struct Fixture {
    cluster: Cluster,
    sql: Sql,
}

impl Fixture {
    async fn start(backends: usize) -> anyhow::Result<Fixture> {
        let cluster = Cluster::builder().backends(backends).start().await?;
        cluster.sql().run("CREATE DATABASE d").await?;
        Ok(Fixture { sql: cluster.sql().in_database("d"), cluster })
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) -> Outcome {
        let path = self.cluster.repos().join(path);
        std::fs::create_dir_all(path.parent().context("a directory")?)?;
        Ok(std::fs::write(path, content)?)
    }

    fn infile(&self, pattern: &str) -> String {
        format!("DATA INFILE ('{}')", self.cluster.location(pattern))
    }

    /// Run a job and return its last row of SHOW LOAD.
    async fn load(&mut self, label: &str, description: &str, with: &str) -> anyhow::Result<Row> {
        self.sql.run(&format!("LOAD LABEL {label} ({description}) WITH {with}")).await?;
        self.sql.job_end(&format!("SHOW LOAD WHERE LABEL = '{label}'")).await
    }

    async fn must_load(&mut self, label: &str, description: &str, with: &str) -> anyhow::Result<Row> {
        let job = self.load(label, description, with).await?;
        ensure!(job.get("State") == "FINISHED", "{job:?}");
        Ok(job)
    }

    /// Fill the table `source`, and return its Parquet files. No other table may have rows yet.
    async fn parquet_files(&mut self) -> anyhow::Result<Vec<PathBuf>> {
        self.sql.run(&data::create("d.source", 5, 1)).await?;
        let load = StreamLoad::new(self.cluster.frontend(), "d", "source").header("column_separator", "|");
        load.must_succeed(data::csv(1, 0, 5_000)).await?;
        let mut files = Vec::new();
        self.cluster.of("be-").try_for_each(|backend| find_parquet(&backend.data.join("data"), &mut files))?;
        ensure!(files.len() >= 5, "{files:?}");
        Ok(files)
    }

    async fn assert_copy_of_source(&mut self, table: &str) -> Outcome {
        assert_eq!(data::fingerprint(&mut self.sql, table).await?, data::fingerprint(&mut self.sql, "d.source").await?);
        Ok(())
    }
}

fn find_parquet(directory: &Path, found: &mut Vec<PathBuf>) -> Outcome {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            find_parquet(&path, found)?;
        } else if path.extension().is_some_and(|extension| extension == "parquet") {
            found.push(path);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn files_in_a_directory_are_loaded_all_or_nothing() -> Outcome {
    let mut site = Fixture::start(3).await?;
    parquet_is_spread_over_the_backends(&mut site).await?;
    later_files_replace_earlier_ones(&mut site).await?;
    clauses_choose_and_compute_rows(&mut site).await?;
    readers_share_new_partitions_and_get_distinct_ids(&mut site).await?;
    a_failed_job_loads_nothing_and_frees_its_label(&mut site).await?;
    mistakes_are_refused_by_the_statement(&mut site).await?;
    the_servers_access_needs_admin(&mut site).await
}

async fn parquet_is_spread_over_the_backends(site: &mut Fixture) -> Outcome {
    let files = site.parquet_files().await?;
    for (number, file) in files.iter().enumerate() {
        site.write(&format!("export/part_{number}.parquet"), std::fs::read(file)?)?;
    }
    site.write("export/_SUCCESS", "")?;
    site.sql.run(&data::create("d.copy", 4, 3)).await?;
    let description = format!("{} INTO TABLE copy", site.infile("export/*"));
    let with = format!("BROKER {BROKER} ('username' = '', 'password' = '') COMMENT 'first'");
    let job = site.must_load("export", &description, &with).await?;
    site.assert_copy_of_source("d.copy").await?;

    assert_eq!(job.get("Progress"), format!("100.00% ({0}/{0})", files.len()));
    assert_eq!(job.get("EtlInfo"), "unselected.rows=0; dpp.abnorm.ALL=0; dpp.norm.ALL=5000");
    assert_eq!(["Type", "User", "Comment"].map(|column| job.get(column)), ["BROKER", "root", "first"]);
    let details: serde_json::Value = serde_json::from_str(job.get("JobDetails"))?;
    assert_eq!(details["TaskNumber"], files.len().min(6));
    let again = site.sql.error(&format!("LOAD LABEL d.export ({description}) WITH BROKER")).await?;
    assert!(again.message.contains("has already been used"), "{again}");
    Ok(())
}

async fn later_files_replace_earlier_ones(site: &mut Fixture) -> Outcome {
    site.sql.run("CREATE TABLE latest (k INT, v INT) UNIQUE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 2").await?;
    for file in 0..9 {
        site.write(&format!("versions/{file}"), (file..9).map(|key| format!("{key},{file}\n")).collect::<String>())?;
    }
    site.must_load("versions", &format!("{} INTO TABLE latest {CSV}", site.infile("versions/?")), "BROKER").await?;
    assert_eq!(site.sql.table("SELECT count(*), sum(abs(k - v)) FROM latest").await?, [["9", "0"]]);
    Ok(())
}

async fn clauses_choose_and_compute_rows(site: &mut Fixture) -> Outcome {
    site.sql
        .run(
            "CREATE TABLE sales (day DATE, id INT, city VARCHAR(20), amount INT) DUPLICATE KEY(day) \
             PARTITION BY RANGE(day) (PARTITION jan VALUES LESS THAN ('2026-02-01'), \
             PARTITION feb VALUES LESS THAN ('2026-03-01')) DISTRIBUTED BY HASH(id) BUCKETS 2",
        )
        .await?;
    site.write("hive/day=2026-01-05/land=no/a.txt", "id;town;amount|1;'O;slo';10|2;Bergen;1|")?;
    site.write("hive/day=2026-02-05/land=se/a.txt", "id;town;amount|3;Lund;30|")?;
    site.write("more.json", r#"{"day": "2026-02-07", "id": 4, "amount": 4}"#)?;
    let description = format!(
        "{} INTO TABLE sales PARTITION (jan) COLUMNS TERMINATED BY ';' LINES TERMINATED BY '|' FORMAT AS 'csv' \
         (id, town, amount) COLUMNS FROM PATH AS (day, land) SET (city = concat(town, '/', land), amount = amount * 2) \
         WHERE amount > 2 PROPERTIES ('skip_lines' = '1', 'enclose' = \"'\"), {} INTO TABLE sales SET (city = 'none')",
        site.infile("hive/*/*/*"),
        site.infile("more.json")
    );
    let with = "BROKER PROPERTIES ('max_filter_ratio' = '0.5', 'load_parallelism' = '1')";
    let job = site.must_load("clauses", &description, with).await?;
    assert_eq!(job.get("EtlInfo"), "unselected.rows=1; dpp.abnorm.ALL=1; dpp.norm.ALL=2");
    let rows = site.sql.table("SELECT * FROM sales ORDER BY id").await?;
    assert_eq!(rows, [["2026-01-05", "1", "O;slo/no", "20"], ["2026-02-07", "4", "none", "4"]]);
    let log = client()?.get(job.get("URL")).basic_auth("root", Some("")).send().await?.text().await?;
    assert!(log.contains("land=se/a.txt") && log.contains("no partition"), "{log}");
    Ok(())
}

async fn readers_share_new_partitions_and_get_distinct_ids(site: &mut Fixture) -> Outcome {
    site.sql
        .run(
            "CREATE TABLE events (day DATE NOT NULL, id BIGINT NOT NULL AUTO_INCREMENT) DUPLICATE KEY(day) \
             AUTO PARTITION BY RANGE (date_trunc(day, 'month')) () DISTRIBUTED BY HASH(id) BUCKETS 2 \
             PROPERTIES ('replication_num' = '1')",
        )
        .await?;
    (1..=6).try_for_each(|month| site.write(&format!("events/{month}"), format!("2026-01-09\n2026-0{month}-01\n")))?;
    site.must_load("events", &format!("{} INTO TABLE events (day)", site.infile("events/*")), "BROKER").await?;
    assert_eq!(site.sql.table("SELECT count(*), count(DISTINCT id) FROM events").await?, [["12", "12"]]);
    assert_eq!(site.sql.query("SHOW PARTITIONS FROM events").await?.len(), 6);
    Ok(())
}

async fn a_failed_job_loads_nothing_and_frees_its_label(site: &mut Fixture) -> Outcome {
    site.sql.run("CREATE TABLE t (k INT, v INT) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 3").await?;
    (0..5).try_for_each(|file| site.write(&format!("in/{file}.csv"), format!("{file},1\n")))?;
    site.write("in/bad.csv", "9,nine\n")?;
    site.write("in/cut.parquet", "PAR1")?;
    for (pattern, ratio, kind, text) in [
        ("in/*.csv", 0.0, "ETL_QUALITY_UNSATISFIED", "bad.csv"),
        ("in/*.csv", 0.1, "ETL_QUALITY_UNSATISFIED", "1 of 6"),
        ("in/*", 0.9, "LOAD_RUN_FAIL", "cut.parquet"),
        ("in/*.tsv", 0.0, "ETL_RUN_FAIL", "no file matches"),
        ("../outside/*", 0.0, "ETL_RUN_FAIL", "'..'"),
    ] {
        let description = format!("{} INTO TABLE t {CSV}", site.infile(pattern));
        let job =
            site.load("retry", &description, &format!("BROKER PROPERTIES ('max_filter_ratio' = '{ratio}')")).await?;
        let error = job.get("ErrorMsg");
        assert!(error.starts_with(&format!("type:{kind}; ")) && error.contains(text), "{pattern}: {job:?}");
        assert_eq!(site.sql.scalar("SELECT count(*) FROM t").await?, "0");
    }
    site.must_load("retry", &format!("{} INTO TABLE t {CSV}", site.infile("in/{0..4}.csv")), "LOCAL").await?;
    assert_eq!(site.sql.scalar("SELECT count(*) FROM t").await?, "5");

    let cancelled = site.sql.query("SHOW LOAD WHERE LABEL LIKE 're%' AND STATE = 'cancelled'").await?;
    let newest = site.sql.query("SHOW LOAD FROM d ORDER BY JobId DESC LIMIT 1").await?;
    assert_eq!((cancelled.len(), newest.len(), newest[0].get("Label")), (5, 1, "retry"));
    Ok(())
}

async fn mistakes_are_refused_by_the_statement(site: &mut Fixture) -> Outcome {
    for (clauses, number, text) in [
        ("FORMAT AS 'orc'", 1235, "orc"),
        ("COMPRESS_TYPE AS 'lzop'", 1235, "lzop"),
        ("SET (v = to_bitmap(k))", 1235, "to_bitmap"),
        ("WHERE k = 1 OR k = 2", 1235, "OR"),
        ("PRECEDING FILTER k = 1", 1235, "PRECEDING FILTER"),
        ("PROPERTIES ('unknown' = '1')", 1235, "unknown"),
        ("PARTITION (missing)", 1105, "missing"),
    ] {
        let statement = format!("LOAD LABEL refused ({} INTO TABLE t {clauses}) WITH BROKER", site.infile("in/*"));
        let error = site.sql.error(&statement).await?;
        assert!(error.code == number && error.message.contains(text), "{clauses}: {error}");
    }
    assert!(site.sql.query("SHOW LOAD WHERE LABEL = 'refused'").await?.is_empty());
    Ok(())
}

async fn the_servers_access_needs_admin(site: &mut Fixture) -> Outcome {
    site.sql.run("CREATE USER eve").await?;
    site.sql.run("GRANT LOAD_PRIV ON d.latest TO eve").await?;
    let mut eve = site.cluster.sql().as_user("eve", "");
    let error = eve.error(&format!("LOAD LABEL d.l ({} INTO TABLE latest) WITH BROKER", site.infile("in/*"))).await?;
    assert!(error.code == 1227 && error.message.contains("the server's files"), "{error}");
    let visible = eve.query("SHOW LOAD FROM d").await?;
    assert_eq!(visible.iter().map(|job| job.get("Label")).collect::<Vec<_>>(), ["versions"]);
    Ok(())
}

async fn upload(s3: &S3, file: &Path, object: &str) -> Outcome {
    let mut curl = tokio::process::Command::new("curl");
    curl.args(["--fail-with-body", "-sS", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
    curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-u", &format!("{}:{}", s3.key, s3.secret)]);
    let output = curl.arg("-T").arg(file).arg(format!("{}/{object}", s3.endpoint)).output().await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// The harness also checks that the S3 keys leak into no response, log or metadata file.
#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_load_and_keys_loads_from_s3() -> Outcome {
    let Some(s3) = S3::of("broker_load::a_user_with_load_and_keys_loads_from_s3") else { return Ok(()) };
    let mut site = Fixture::start(2).await?;
    let place = s3.place(&s3.bucket, "-broker-load");
    for (number, file) in site.parquet_files().await?.iter().enumerate() {
        upload(&s3, file, &format!("{place}/{}/{number}.parquet", number % 2)).await?;
    }
    site.sql.run("CREATE USER eve").await?;
    site.sql.run("GRANT LOAD_PRIV, SELECT_PRIV, CREATE_PRIV ON d.* TO eve").await?;
    site.sql = site.cluster.sql().as_user("eve", "").in_database("d");
    let keys = |secret: &str| {
        format!(
            "('AWS_ENDPOINT' = '{}', 'AWS_REGION' = 'us-east-1', 'AWS_ACCESS_KEY' = '{}', 'AWS_SECRET_KEY' = '{secret}', \
             'use_path_style' = 'true', 'provider' = 'S3')",
            s3.endpoint, s3.key
        )
    };
    for (table, access) in [("direct", "S3".to_owned()), ("brokered", format!("BROKER {BROKER}"))] {
        site.sql.run(&data::create(&format!("d.{table}"), 3, 2)).await?;
        let description = format!("DATA INFILE ('s3://{place}/*/*.parquet') INTO TABLE {table} FORMAT AS 'parquet'");
        let denied = site.load(table, &description, &format!("{access} {}", keys("Hidden-wrong"))).await?;
        assert!(denied.get("ErrorMsg").contains("SignatureDoesNotMatch"), "{denied:?}");
        site.must_load(table, &description, &format!("{access} {}", keys(&s3.secret))).await?;
        site.assert_copy_of_source(&format!("d.{table}")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn long_names_fail_the_job_and_warnings_and_deletes_arrive() -> Outcome {
    let mut fixture = Fixture::start(1).await?;
    fixture.sql.run("CREATE TABLE t (k INT, v INT) UNIQUE KEY (k) DISTRIBUTED BY HASH (k) BUCKETS 1").await?;
    let long = "表".repeat(70);
    for path in ["a/1.csv".to_owned(), format!("a/{long}.csv"), "b/c=1/1.csv".to_owned(), format!("b/c={long}/1.csv")] {
        fixture.write(&path, "1,1,0\n2,2,0\n")?;
    }
    let into = format!("INTO TABLE t {CSV} (k, v, __DORIS_DELETE_SIGN__)");
    for (pattern, with) in [("a/*", ""), ("b/*/1.csv", ""), ("b/**", BROKER)] {
        let job = fixture.load("l", &format!("{} {into}", fixture.infile(pattern)), &format!("BROKER {with}")).await?;
        ensure!(job.get("State") == "CANCELLED" && job.get("ErrorMsg").contains(&long), "{job:?}");
    }
    fixture.write("a/2.csv", "1,1,1\n,,\n")?;
    let job = fixture.must_load("l", &format!("{} {into}", fixture.infile("a/?.csv")), "BROKER").await?;
    ensure!(job.get("ErrorMsg").starts_with("type:WARNING"), "{job:?}");
    let log = client()?.get(job.get("URL")).basic_auth("root", Some("")).send().await?.text().await?;
    ensure!(log.contains("2.csv\nWarning: a line of only separators"), "{log}");
    assert_eq!(fixture.sql.table("SELECT k FROM t WHERE k > 0").await?, [["2"]]);
    fixture.sql.run("CREATE TABLE u (k INT, v INT NOT NULL) UNIQUE KEY (k) DISTRIBUTED BY HASH (k) BUCKETS 1").await?;
    fixture.sql.run("INSERT INTO u VALUES (1, 1), (2, 2)").await?;
    fixture.write("keys.csv", "1\n")?;
    let deletes = format!("{} INTO TABLE u {CSV} (k) SET (__op = 'delete')", fixture.infile("keys.csv"));
    fixture.must_load("keys", &deletes, "BROKER").await?;
    assert_eq!(fixture.sql.table("SELECT k FROM u").await?, [["2"]]);
    Ok(())
}
