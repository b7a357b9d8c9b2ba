//! Repositories without a broker, read-only, under other names and damaged, and with endpoints and brokers that reject
//! requests or do not respond.

use anyhow::Context;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

const LIMIT: Duration = Duration::from_secs(60);
/// CREATE REPOSITORY must return within this time if the storage does not respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Time limit for DDL that runs while another statement waits for the storage, allowing for a busy machine.
const CONCURRENT_DDL_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of snapshot labels that simulates a repository used by many databases for years.
const LABELS: usize = 10_000;
/// Timeout for SHOW SNAPSHOT. It exceeds the frontend's own listing timeout, so it only catches a hang.
const SHOW_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum memory growth of a process during SHOW SNAPSHOT, in KiB.
const SHOW_KIB: u64 = 64 << 10;

async fn loaded(cluster: &Cluster, rows: u64) -> anyhow::Result<(Sql, Vec<String>)> {
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(3, 0, rows)).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    Ok((sql, before))
}

/// Every file below a directory, with its size and modification time, to detect writes.
fn files(dir: &Path) -> anyhow::Result<Vec<(PathBuf, u64, std::time::SystemTime)>> {
    let describe = |path: PathBuf| Ok((path.clone(), path.metadata()?.len(), path.metadata()?.modified()?));
    crate::incremental_support::files(dir).into_iter().map(describe).collect()
}

fn info_file(repos: &Path) -> anyhow::Result<PathBuf> {
    let mut all = files(repos)?.into_iter().map(|(path, _, _)| path);
    let is_info = |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("__info_"));
    all.find(is_info).context("no info file")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_without_a_broker_saves_and_restores() -> Outcome {
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    let (mut sql, before) = loaded(&cluster, 2_000).await?;
    let location = cluster.location("r");
    let local = |words: &str, name: &str| format!("CREATE {words} {name} WITH LOCAL ON LOCATION \"{location}\"");
    let missing = sql.error(&local("READ ONLY REPOSITORY", "r")).await?;
    assert!(missing.message.contains("is not at its location"), "{}", missing.message);
    assert!(!cluster.repos().join("r").exists(), "READ ONLY wrote something");
    let outside = sql.error("CREATE REPOSITORY r WITH LOCAL ON LOCATION \"file:///etc/coffer\"").await?;
    assert!(outside.message.contains("local_roots"), "{}", outside.message);

    sql.run(&local("REPOSITORY", "r")).await?;
    let twice = sql.error(&local("REPOSITORY", "r")).await?;
    assert!(twice.message.contains("repository with same name already exist: r"), "{}", twice.message);
    sql.run(&local("REPOSITORY IF NOT EXISTS", "r")).await?;
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;

    // Attach the same repository read-only under another name: restores work and write nothing.
    let untouched = files(&cluster.repos())?;
    sql.run(&local("READ ONLY REPOSITORY", "archive")).await?;
    let rows = sql.query("SHOW REPOSITORIES").await?;
    let archive = rows.iter().find(|row| row.get("RepoName") == "archive").context("archive is shown")?;
    let shown = ["IsReadOnly", "Broker", "Type", "ErrMsg", "RemoteName"].map(|column| archive.get(column));
    assert_eq!(shown, ["true", "-", "LOCAL", "NULL", "r"]);
    let statement = sql.query("SHOW CREATE REPOSITORY FOR archive").await?;
    assert!(statement[0].get("CreateStmt").contains("\"remote_name\" = \"r\""), "{statement:?}");
    let refused = sql.error("BACKUP SNAPSHOT d.s2 TO archive ON (t)").await?;
    assert!(refused.message.contains("Repository archive is read only"), "{}", refused.message);
    sql.run("DROP TABLE d.t").await?;
    sql.run(&format!("RESTORE SNAPSHOT d.s FROM archive PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")")).await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.t").await?, before);
    assert_eq!(files(&cluster.repos())?, untouched);

    // DROP REPOSITORY only unregisters it; the data stays and can be attached again.
    sql.run("DROP REPOSITORY r").await?;
    sql.run("DROP REPOSITORY IF EXISTS r").await?;
    let gone = sql.error("DROP REPOSITORY r").await?;
    assert!(gone.message.contains("Repository does not exist"), "{}", gone.message);
    assert_eq!(files(&cluster.repos())?, untouched);
    sql.run(&local("REPOSITORY", "r")).await?;
    assert_eq!(sql.timestamp("r", "s").await?, timestamp);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_or_missing_repository_is_detected() -> Outcome {
    let cluster = Cluster::builder().brokers(0).config("fe", "repository_check_s = 1").start().await?;
    let (mut sql, _) = loaded(&cluster, 100).await?;
    let location = cluster.location("r");
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION \"{location}\"")).await?;
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    sql.timestamp("r", "s").await?;

    let info = info_file(&cluster.repos())?;
    let mut bytes = std::fs::read(&info)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&info, &bytes)?;
    for show in ["SHOW SNAPSHOT ON r", "SHOW SNAPSHOT ON r WHERE SNAPSHOT = \"s\""] {
        let rows = sql.query(show).await?;
        assert!(rows[0].get("Status").starts_with("ERROR: Failed to get info"), "{show}: {rows:?}");
        assert!(rows[0].get("Status").contains("BLAKE3"), "{show}: {rows:?}");
    }

    let message = |rows: &[coffer_tests::mysql::Row]| rows[0].get("ErrMsg").to_owned();
    let (here, away) = (cluster.repos().join("r"), cluster.repos().join("moved"));
    std::fs::rename(&here, &away)?;
    eventually("SHOW REPOSITORIES says that it is gone", LIMIT, || async {
        let said = message(&cluster.sql().query("SHOW REPOSITORIES").await?);
        anyhow::ensure!(said.contains("is not at its location"), "{said}");
        Ok(())
    })
    .await?;
    std::fs::rename(&away, &here)?;
    eventually("SHOW REPOSITORIES says that it is back", LIMIT, || async {
        let said = message(&cluster.sql().query("SHOW REPOSITORIES").await?);
        anyhow::ensure!(said == "NULL", "{said}");
        Ok(())
    })
    .await
}

/// Start a listener that accepts connections and never responds; returns its address.
async fn silent_listener() -> anyhow::Result<(String, tokio::task::JoinHandle<()>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let held = tokio::spawn(async move {
        let mut connections = Vec::new();
        while let Ok((connection, _)) = listener.accept().await {
            connections.push(connection);
        }
    });
    Ok((address, held))
}

/// An address that drops connection attempts, like a firewall: the listener never accepts and its backlog is full.
async fn blackhole_listener() -> anyhow::Result<(String, impl Send)> {
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let listener = socket.listen(1)?;
    let address = listener.local_addr()?;
    let mut waiting = Vec::new();
    while let Ok(connection) = tokio::time::timeout(Duration::from_millis(500), TcpStream::connect(address)).await {
        waiting.push(connection?);
    }
    Ok((address.to_string(), (listener, waiting)))
}

fn s3(access: &str, endpoint: &str) -> String {
    format!(
        "CREATE REPOSITORY r WITH {access} ON LOCATION \"s3://bucket/p\" PROPERTIES (\"s3.endpoint\" = \"{endpoint}\", \
         \"s3.region\" = \"x\", \"s3.access_key\" = \"a\", \"s3.secret_key\" = \"hunter2\", \"use_path_style\" = \"true\")"
    )
}

fn hdfs(access: &str, namenode: &str) -> String {
    format!("CREATE REPOSITORY r WITH {access} ON LOCATION \"hdfs://{namenode}/p\"")
}

/// Change the catalog repeatedly while `call` runs. Returns its result and the duration of the slowest change.
async fn with_concurrent_ddl<T>(other: &mut Sql, call: impl Future<Output = T>) -> anyhow::Result<(T, Duration)> {
    let over = Cell::new(false);
    let call = async {
        let answer = call.await;
        over.set(true);
        answer
    };
    let changes = async {
        let (mut pace, mut slowest) = (tokio::time::interval(Duration::from_millis(100)), Duration::ZERO);
        while !over.get() {
            pace.tick().await;
            let begun = Instant::now();
            other.run("CREATE DATABASE beside").await?;
            other.run("DROP DATABASE beside FORCE").await?;
            slowest = slowest.max(begun.elapsed());
        }
        anyhow::Ok(slowest)
    };
    let (answer, slowest) = tokio::join!(call, changes);
    Ok((answer, slowest?))
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::print_stdout, reason = "the figure is for people")]
async fn an_endpoint_that_is_wrong_or_silent_fails_in_time_with_the_cause() -> Outcome {
    let cluster = Cluster::builder()
        .backends(0)
        .brokers(1)
        .timeout_ms("COFFER_REPOSITORY_TIMEOUT_MS", 12_000)
        .timeout_ms("COFFER_BROKER_CALL_TIMEOUT_MS", 6_000)
        .start()
        .await?;
    let (mut sql, mut other) = (cluster.sql(), cluster.sql());
    let broker = cluster.node("broker-1").grpc.clone();
    let (quiet, held) = silent_listener().await?;
    let (dropping, _waiting) = blackhole_listener().await?;
    let nobody = TcpListener::bind("127.0.0.1:0").await?.local_addr()?.to_string();
    let s3 = |access: &str, endpoint: &str| s3(access, &format!("http://{endpoint}"));
    let through = "BROKER local_broker";
    for (statement, endpoint, says) in [
        (s3("S3", &quiet), &quiet, vec!["check s3.endpoint", "firewall"]),
        (s3(through, &quiet), &quiet, vec![broker.as_str(), "firewall"]),
        (s3("S3", &nobody), &nobody, vec!["refused"]),
        (s3(through, &nobody), &nobody, vec!["refused", broker.as_str()]),
        (s3("S3", &dropping), &dropping, vec!["check s3.endpoint"]),
        (s3(through, &dropping), &dropping, vec!["check s3.endpoint", broker.as_str()]),
        (hdfs("HDFS", &dropping), &dropping, vec!["check host and RPC port", "firewall"]),
        (hdfs(through, &dropping), &dropping, vec![broker.as_str(), "firewall"]),
        (hdfs("HDFS", &quiet), &quiet, vec!["check host and RPC port", "firewall"]),
        (hdfs(through, &quiet), &quiet, vec![broker.as_str(), "firewall"]),
    ] {
        let begun = Instant::now();
        let (error, slowest) = with_concurrent_ddl(&mut other, sql.error(&statement)).await?;
        let error = error?;
        assert!(slowest < CONCURRENT_DDL_TIMEOUT, "another statement waited for {slowest:?}");
        println!("{:.1} s: {}", begun.elapsed().as_secs_f32(), error.message);
        assert!(begun.elapsed() < RESPONSE_TIMEOUT, "{:?}", begun.elapsed());
        for part in says.into_iter().chain(["Failed to create repository", endpoint.as_str()]) {
            assert!(error.message.contains(part), "{part}: {}", error.message);
        }
        assert!(!error.message.contains("hunter2"), "{}", error.message);
    }
    assert!(sql.query("SHOW REPOSITORIES").await?.is_empty());
    held.abort();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::print_stdout, reason = "the figure is for people")]
async fn a_frozen_broker_is_reported_and_recovers() -> Outcome {
    let cluster = Cluster::builder().backends(0).brokers(1).start().await?;
    let mut sql = cluster.sql();
    let node = cluster.node("broker-1");
    let statement = format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{}\"", cluster.location("r"));
    node.pause()?;
    // Run the statement immediately, before the frontend notices the frozen broker.
    let begun = Instant::now();
    let error = sql.error(&statement).await?;
    println!("frozen broker: {:.1} s: {}", begun.elapsed().as_secs_f32(), error.message);
    assert!(begun.elapsed() < RESPONSE_TIMEOUT, "{:?}", begun.elapsed());
    assert!(error.message.contains(&node.grpc) && error.message.contains("SHOW BROKER"), "{}", error.message);
    eventually("SHOW BROKER says that it is dead", LIMIT, || async {
        let rows = cluster.sql().query("SHOW BROKER").await?;
        let (alive, said) = (rows[0].get("Alive"), rows[0].get("ErrMsg"));
        anyhow::ensure!(alive == "false" && said.contains(&node.grpc), "{rows:?}");
        anyhow::ensure!(rows[0].get("LastUpdateTime") != "NULL", "{rows:?}");
        Ok(())
    })
    .await?;
    let error = sql.error(&statement).await?;
    assert!(error.message.contains("failed to find alive broker: local_broker"), "{}", error.message);
    assert!(error.message.contains(&node.grpc), "{}", error.message);
    node.resume()?;
    cluster.until_alive().await?;
    sql.run(&statement).await
}

#[tokio::test(flavor = "multi_thread")]
async fn location_errors_are_reported_in_one_sentence() -> Outcome {
    let cluster = Cluster::builder().backends(0).brokers(1).start().await?;
    let mut sql = cluster.sql();
    let s3 = "\"s3.endpoint\" = \"http://127.0.0.1:1\", \"s3.access_key\" = \"a\", \"s3.secret_key\" = \"hunter2\"";
    let with = |more: &str| format!("{s3}, {more}");
    for (access, location, properties, says) in [
        ("S3", "s3://bucket/p", with("\"s3.acces_key\" = \"b\""), "'s3.acces_key' is unknown"),
        ("S3", "s3://bucket/p", with("\"use_path_style\" = \"maybe\""), "use_path_style = 'maybe' must be"),
        ("S3", "s3://bucket/p", with("\"AWS_SECRET_KEY\" = \"other\""), "s3.secret_key is given twice"),
        (
            "S3",
            "s3://bucket/p",
            "\"s3.endpoint\" = \"ftp://h\"".to_owned(),
            "must be host, host:port, http://host:port",
        ),
        ("S3", "s3://", s3.to_owned(), "bucket"),
        ("S3", "s3://host:9000/b", s3.to_owned(), "'host:9000' is not a valid bucket name"),
        ("S3", "s3://b/../c", s3.to_owned(), ".."),
        ("HDFS", "hdfs://nn:x/b", "\"username\" = \"u\"".to_owned(), "malformed port 'x'"),
        ("HDFS", "hdfs://127.0.0.1:1/b", "\"dfs_replication\" = \"1\"".to_owned(), "'dfs_replication' is unknown"),
        ("LOCAL", "file://host/dir", String::new(), "absolute path"),
    ] {
        for access in [access, "BROKER local_broker"] {
            let properties = if properties.is_empty() { String::new() } else { format!(" PROPERTIES ({properties})") };
            let error =
                sql.error(&format!("CREATE REPOSITORY r WITH {access} ON LOCATION \"{location}\"{properties}")).await?;
            assert!(error.message.contains(says), "{access} {location}: {says}: {}", error.message);
            assert!(!error.message.contains('\n') && !error.message.contains("hunter2"), "{}", error.message);
        }
    }
    assert!(sql.query("SHOW REPOSITORIES").await?.is_empty());
    Ok(())
}

/// Start a mock S3 service that returns this error for every request; returns its address.
async fn failing_s3_mock(status: &str, header: &str, code: &str) -> anyhow::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let body = format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>said so</Message></Error>");
    let head = format!("HTTP/1.1 {status}\r\nconnection: close\r\n{header}content-length: {}\r\n\r\n", body.len());
    let answer = head + &body;
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(refuse(connection, answer.clone()));
        }
    });
    Ok(address)
}

/// Read one complete request and send the response.
async fn refuse(connection: TcpStream, answer: String) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if connection.read_line(&mut head).await? == 0 {
            return Ok(());
        }
    }
    let head = head.to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    connection.read_exact(&mut body).await?;
    connection.write_all(answer.as_bytes()).await?;
    connection.shutdown().await
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_errors_are_reported_in_one_sentence_with_advice() -> Outcome {
    let cluster = Cluster::builder().backends(0).brokers(1).start().await?;
    let mut sql = cluster.sql();
    let (elsewhere, long_ago) = ("x-amz-bucket-region: eu-west-1\r\n", "date: Tue, 01 Jan 2019 00:00:00 GMT\r\n");
    for (status, header, code, says) in [
        ("400 Bad Request", "", "ExpiredToken", "the session token has expired: set a new s3.session_token"),
        ("301 Moved Permanently", elsewhere, "PermanentRedirect", "is in region eu-west-1: set s3.region"),
        ("400 Bad Request", "", "AuthorizationHeaderMalformed", "set s3.region to the region of the bucket"),
        ("403 Forbidden", long_ago, "RequestTimeTooSkewed", "ahead of that of the service: set it"),
        ("404 Not Found", "", "NoSuchBucket", "create the bucket 'bucket' first"),
        ("403 Forbidden", "", "QuotaExceeded", "raise its quota"),
    ] {
        let endpoint = failing_s3_mock(status, header, code).await?;
        for access in ["S3", "BROKER local_broker"] {
            let begun = Instant::now();
            let error = sql.error(&s3(access, &format!("http://{endpoint}"))).await?;
            assert!(begun.elapsed() < RESPONSE_TIMEOUT, "{access}: {code}: {:?}", begun.elapsed());
            for part in ["Failed to create repository", &endpoint, code, says] {
                assert!(error.message.contains(part), "{access}: {part}: {}", error.message);
            }
            assert!(!error.message.contains('\n') && !error.message.contains("hunter2"), "{}", error.message);
        }
    }
    assert!(sql.query("SHOW REPOSITORIES").await?.is_empty());
    Ok(())
}

/// Clone the repository's only snapshot, which has no data, into `labels` more, following `repo/FORMAT.md`.
fn clone_snapshot(repos: &Path, labels: usize) -> anyhow::Result<()> {
    let info = info_file(repos)?;
    let folder = info.parent().context("the folder of the label")?;
    let mut content: serde_json::Value = serde_json::from_slice(&std::fs::read(&info)?)?;
    let meta = content["meta"]["name"].as_str().context("the name of the meta")?.to_owned();
    let name = info.file_name().and_then(|name| name.to_str()).and_then(|name| name.rsplit_once('.'));
    let (begin, _) = name.context("a name with a checksum")?;
    for label in (0..labels).map(|n| format!("label_{n:05}")) {
        let copy = folder.with_file_name(format!("__ss_{label}"));
        std::fs::create_dir(&copy)?;
        std::fs::copy(folder.join(&meta), copy.join(&meta))?;
        content["label"] = label.into();
        let text = serde_json::to_vec(&content)?;
        std::fs::write(copy.join(format!("{begin}.{}", blake3::hash(&text))), text)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::print_stdout, reason = "the figures are for people")]
async fn ten_thousand_labels_are_listed_and_do_not_slow_a_backup() -> Outcome {
    let cluster = Cluster::builder().config("broker", "log.level = \"debug\"").start().await?;
    let (mut sql, _) = loaded(&cluster, 100).await?;
    let location = cluster.location("r");
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;
    let backup = async |sql: &mut Sql, label: &str| {
        let begun = Instant::now();
        let only = "PROPERTIES (\"content\" = \"metadata_only\")";
        sql.run(&format!("BACKUP SNAPSHOT d.{label} TO r ON (t) {only}")).await?;
        sql.job_finished("SHOW BACKUP FROM d").await?;
        anyhow::Ok(begun.elapsed())
    };
    let alone = backup(&mut sql, "first").await?;
    clone_snapshot(&cluster.repos(), LABELS)?;

    let nodes = ["fe-1", "broker-1"].map(|name| cluster.node(name));
    let before = nodes.map(|node| node.memory_kib("VmHWM"));
    let begun = Instant::now();
    let rows = sql.query_within(SHOW_TIMEOUT, "SHOW SNAPSHOT ON r").await?;
    let took = begun.elapsed();
    let good = rows.iter().filter(|row| row.get("Status") == "OK").count();
    assert_eq!((rows.len(), good), (LABELS + 1, LABELS + 1), "{:?}", rows.iter().find(|row| row.get("Status") != "OK"));
    println!("{LABELS} labels: shown in {:.1} s", took.as_secs_f32());
    for (node, before) in nodes.iter().zip(before) {
        let more = node.memory_kib("VmHWM")? - before?;
        println!("{}: {} MiB more", node.name, more >> 10);
        assert!(more < SHOW_KIB, "{}: {more} KiB more", node.name);
    }

    // A backup must list only its own label's folder and pack folder, the deletion intents and the verification records.
    // The leader lists the days of the repository's log whenever it stores a batch.
    let log = || std::fs::read_to_string(&cluster.node("broker-1").log);
    let so_far = log()?.len();
    let among_many = backup(&mut sql, "last").await?;
    println!("backup: {alone:.1?} alone, {among_many:.1?} among {LABELS}");
    let log = log()?;
    let lists: Vec<&str> = log[so_far..].lines().filter(|line| line.contains("operation=\"list\"")).collect();
    let folders = ["/__ss_last", "/packs/", "/deleting", "/verification", "/__coffer_repository_.log"];
    let expected = |line: &&str| folders.iter().any(|path| line.contains(path));
    assert!(!lists.is_empty() && lists.iter().all(expected), "{lists:#?}");

    // The cloned snapshots are valid and can be restored.
    let timestamp = sql.timestamp("r", "label_05000").await?;
    sql.run("DROP TABLE d.t").await?;
    sql.run(&format!("RESTORE SNAPSHOT d.label_05000 FROM r PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"))
        .await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(sql.scalar("SELECT COUNT(*) FROM d.t").await?, "0");
    Ok(())
}
