//! Checks the manual: the examples in `docs/sql` and in the how-to pages run against a cluster, and `docs/metrics.md`
//! lists exactly the metrics that the frontend, backend and broker export.

use anyhow::Context;
use coffer_tests::cluster::{BROKER, READY_LIMIT};
use coffer_tests::http::get;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::collections::BTreeMap;
use std::path::PathBuf;

const LABEL: &str = "sunday";
/// Placeholders that the examples use for the backup's timestamp and for a connection id.
const TIMESTAMP: &str = "2026-11-22-16-18-12";
const CONNECTION: &str = "42";

fn docs() -> PathBuf {
    coffer_tests::crate_dir().join("../docs")
}

/// Create the fixture of every example: `shop.sales` with rows, its backup `sunday` in `safe`, a user and a role.
async fn create_fixture(cluster: &Cluster, root: &mut Sql) -> anyhow::Result<String> {
    root.run("CREATE DATABASE IF NOT EXISTS shop").await?;
    // Drop the schedules of the previous page, so that their backups do not block this page's jobs.
    for schedule in root.query("SHOW BACKUP SCHEDULES").await? {
        root.run(&format!("DROP BACKUP SCHEDULE `{}`", schedule.get("Name"))).await?;
    }
    if !root.query("SHOW BACKUP FROM shop").await?.is_empty() {
        root.job_end("SHOW BACKUP FROM shop").await?;
    }
    for gone in [
        "DROP USER IF EXISTS eve",
        "DROP USER IF EXISTS 'bob'@'10.%'",
        "DROP USER IF EXISTS guest",
        "DROP ROLE IF EXISTS loaders",
        "DROP ROLE IF EXISTS readers",
        "DROP DATABASE IF EXISTS archive",
        "DROP TABLE IF EXISTS shop.sales_of_sunday",
        "DROP TABLE IF EXISTS shop.visits",
        "DROP TABLE IF EXISTS shop.sales",
    ] {
        root.run(gone).await?;
    }
    let stranger = |row: &&coffer_tests::mysql::Row| row.get("Host") != "127.0.0.1";
    // Skip backends that are being decommissioned, because the cluster removes them itself.
    let stays = |row: &&coffer_tests::mysql::Row| row.get("SystemDecommissioned") == "false";
    for backend in root.query("SHOW BACKENDS").await?.iter().filter(stranger).filter(stays) {
        let (host, port) = (backend.get("Host"), backend.get("HeartbeatPort"));
        root.run(&format!("ALTER SYSTEM DROPP BACKEND \"{host}:{port}\"")).await?;
    }
    root.run("CREATE USER eve IDENTIFIED BY 'x'").await?;
    root.run("CREATE ROLE loaders").await?;
    root.run(
        "CREATE TABLE shop.sales (day DATE NOT NULL, id BIGINT NOT NULL, city VARCHAR(40) DEFAULT \"unknown\",
         amount DECIMAL(10, 2)) DUPLICATE KEY(day, id) PARTITION BY RANGE(day) (
         PARTITION january VALUES LESS THAN (\"2026-02-01\"),
         PARTITION february VALUES [(\"2026-02-01\"), (\"2026-03-01\")))
         DISTRIBUTED BY HASH(id) BUCKETS 2 PROPERTIES (\"replication_num\" = \"1\")",
    )
    .await?;
    root.run("INSERT INTO shop.sales VALUES ('2026-01-15', 1, 'Oslo', 19.9), ('2026-02-03', 3, NULL, 7.25)").await?;
    for (name, fresh) in [("safe", false), ("spare", true)] {
        let known = root.query("SHOW REPOSITORIES").await?.iter().any(|row| row.get("RepoName") == name);
        if known && fresh {
            root.run(&format!("DROP REPOSITORY {name}")).await?;
        } else if !known && !fresh {
            let location = cluster.location(name);
            root.run(&format!("CREATE REPOSITORY {name} WITH BROKER {BROKER} ON LOCATION \"{location}\"")).await?;
        }
    }
    if root.query("SHOW SNAPSHOT ON safe").await?.iter().all(|row| row.get("Snapshot") != LABEL) {
        root.run(&format!("BACKUP SNAPSHOT shop.{LABEL} TO safe ON (sales)")).await?;
        let end = root.job_end("SHOW BACKUP FROM shop").await?;
        anyhow::ensure!(end.get("State") == "FINISHED", "{end:?}");
    }
    let rows = root.query("SHOW SNAPSHOT ON safe").await?;
    let row = rows.iter().find(|row| row.get("Snapshot") == LABEL).context("the backup is listed")?;
    Ok(row.get("Timestamp").split('\n').next().unwrap_or_default().to_owned())
}

/// The language and body of each code block in the Example section.
fn blocks(text: &str) -> Vec<(String, String)> {
    fenced(text.split_once("\n## Example\n").map_or("", |(_, section)| section))
}

/// The language and body of every code block.
fn fenced(text: &str) -> Vec<(String, String)> {
    let parts: Vec<&str> = text.split("```").collect();
    let blocks = parts.chunks(2).filter_map(|pair| pair.get(1)?.split_once('\n'));
    blocks.map(|(fence, body)| (fence.trim().to_owned(), body.to_owned())).collect()
}

/// Whether a block needs more than the fixture, or cannot be run. `tests/manual/examples/elsewhere.py` lists the blocks
/// that this file runs, and `tests/manual/test_examples.py` accounts for all others.
fn is_left_out(fence: &str) -> bool {
    fence.contains(" needs: ") || fence.contains(" not-run: ")
}

async fn run(cluster: &Cluster, root: &mut Sql, fence: &str, statement: &str, timestamp: &str) -> Outcome {
    let mut other = cluster.sql();
    let connection = other.scalar("SELECT connection_id()").await?;
    let statement = statement
        .replace(TIMESTAMP, timestamp)
        .replace(&format!("QUERY {CONNECTION}"), &format!("QUERY {connection}"))
        .replace("file:///backups", &format!("file://{}", cluster.repos().display()));
    match fence.strip_prefix("sql fails: ") {
        Some(text) => {
            let error = root.error(&statement).await?;
            anyhow::ensure!(error.message.contains(text), "{statement}: {}", error.message);
        }
        None => root.run(&statement).await?,
    }
    if statement.starts_with("VERIFY") || statement.starts_with("REPAIR") {
        let end = root.job_finished("SHOW VERIFY").await?;
        anyhow::ensure!(end.get("Status") == "[OK]", "{statement}: {end:?}");
    }
    // The fixture has no lost tablets.
    let starts_job = !statement.contains(" GLOBAL ") && !statement.contains(" LOST TABLETS ");
    for kind in ["BACKUP", "RESTORE"].iter().filter(|kind| statement.starts_with(*kind) && starts_job) {
        let end = root.job_end(&format!("SHOW {kind} FROM shop")).await?;
        anyhow::ensure!(end.get("State") == "FINISHED", "{statement}: {end:?}");
    }
    Ok(())
}

/// Run a shell example with the cluster's address, in a directory that has a file to load.
async fn shell(cluster: &Cluster, text: &str) -> Outcome {
    std::fs::write(cluster.dir().join("sales.csv"), "2026-01-15|1|Oslo|19.90\n2026-02-03|3|\\N|7.25\n")?;
    let text = text.replace("127.0.0.1:8030", &cluster.frontend().http);
    let output = tokio::process::Command::new("sh").args(["-ec", &text]).current_dir(cluster.dir()).output().await?;
    let shown = String::from_utf8_lossy(&output.stdout);
    anyhow::ensure!(output.status.success() && shown.contains("\"Success\""), "{text}: {output:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_example_of_the_reference_works() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut files: Vec<PathBuf> = std::fs::read_dir(docs().join("sql"))?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.sort();
    assert!(files.len() > 50, "{}", files.len());
    let (mut faults, mut count) = (Vec::new(), 0);
    for file in files {
        let mut root = cluster.sql();
        let timestamp =
            create_fixture(&cluster, &mut root).await.with_context(|| format!("before {}", file.display()))?;
        let text = std::fs::read_to_string(&file)?;
        let name = text.lines().next().unwrap_or_default().trim_start_matches("# ");
        let help = root.query(&format!("HELP '{name}'")).await?;
        if help.len() != 1 || help[0].get("name") != name || help[0].get("example").is_empty() {
            faults.push(format!("{}: HELP says {help:?}", file.display()));
        }
        for (fence, body) in blocks(&text) {
            let outcome = match fence.as_str() {
                "sh" => shell(&cluster, &body).await,
                other if is_left_out(other) => continue,
                _ => {
                    let mut outcome = Ok(());
                    for statement in body.split(";\n").map(str::trim).filter(|statement| !statement.is_empty()) {
                        outcome = run(&cluster, &mut root, &fence, statement, &timestamp).await;
                        count += 1;
                        if outcome.is_err() {
                            break;
                        }
                    }
                    outcome
                }
            };
            if let Err(error) = outcome {
                faults.push(format!("{}: {error:#}", file.display()));
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
    assert!(count > 70, "{count}");
    Ok(())
}

/// The examples of the how-to pages run from top to bottom, and each page builds on the previous one.
#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_the_task_pages_work() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut root = cluster.sql();
    let timestamp = create_fixture(&cluster, &mut root).await?;
    let mut count = 0;
    for page in ["backup-and-restore.md", "incremental-backups.md", "verification.md"] {
        // The schedule must not fire during the test.
        let text = std::fs::read_to_string(docs().join(page))?.replace("0 * * * *", "0 0 29 2 *");
        count += run_script(&cluster, &statements(&text), &timestamp).await.context(page)?;
    }
    assert!(count > 25, "{count}");
    Ok(())
}

/// The SQL statements of a page, each with its code block's language tag. Skips the blocks that are left out.
fn statements(text: &str) -> Vec<(String, String)> {
    let blocks = fenced(text).into_iter().filter(|(fence, _)| fence.starts_with("sql") && !is_left_out(fence));
    let split = |(fence, body): (String, String)| {
        let lines: Vec<&str> = body.lines().filter_map(|line| line.split(" -- ").next()).collect();
        let script = lines.join("\n").replace("\\G", ";");
        let statements = script.split(';').map(str::trim).filter(|statement| !statement.is_empty());
        statements.map(|statement| (fence.clone(), statement.to_owned())).collect::<Vec<_>>()
    };
    blocks.flat_map(split).collect()
}

/// Runs the statements in one session, waiting for each one's job. Returns the number of statements.
async fn run_script(cluster: &Cluster, script: &[(String, String)], timestamp: &str) -> anyhow::Result<usize> {
    anyhow::ensure!(!script.is_empty(), "no examples");
    let mut root = cluster.sql();
    for (fence, statement) in script {
        run(cluster, &mut root, fence, statement, timestamp).await?;
        wait_for_other_jobs(cluster).await.with_context(|| statement.clone())?;
    }
    Ok(script.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tour_prints_what_it_shows() -> Outcome {
    let cluster = Cluster::builder().backends(2).start().await?;
    let text = std::fs::read_to_string(docs().join("tour.md"))?;
    let text = text.replace("/home/you/.local/share/coffer-quickstart/repos", "/backups");
    let (create, rest) = text.split_once("\n## Back it up\n").context("the section on backups")?;
    let (back_up, restore) = rest.split_once("\n## Drop and restore it\n").context("the section on restores")?;
    let (restore, undo) = restore.split_once("\n## Undo a wrong DELETE\n").context("the section on undo")?;

    run_script(&cluster, &statements(create), TIMESTAMP).await?;
    let (_, load) = fenced(create).into_iter().find(|(fence, _)| fence == "sh").context("the stream load")?;
    shell(&cluster, &load).await?;

    let (_, session) = fenced(restore).into_iter().find(|(fence, _)| fence == "console").context("the query")?;
    let query = session.lines().find_map(|line| line.strip_prefix("mysql> ")).context("the prompt")?;
    let rows = session.lines().filter(|line| line.starts_with('|')).skip(1);
    let shown: Vec<Vec<&str>> = rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect();
    for section in [back_up, restore] {
        run_script(&cluster, &statements(section), TIMESTAMP).await?;
        assert_eq!(cluster.sql().table(query).await?, shown);
    }

    let mut mistake = statements(undo);
    let (_, insert) = mistake.pop().context("the INSERT")?;
    run_script(&cluster, &mistake, TIMESTAMP).await?;
    assert_ne!(cluster.sql().table(query).await?, shown);
    let history = cluster.sql().query("SHOW HISTORY FROM shop.sales").await?;
    cluster.sql().run(&insert.replace("2026-11-22 14:07:31.249 UTC", history[0].get("Before"))).await?;
    assert_eq!(cluster.sql().table(query).await?, shown);
    Ok(())
}

/// The statements of a page, with the test server's endpoint, buckets and keys. Each `page` gets its own prefix.
fn on_test_server(s3: &S3, page: &str, text: &str) -> anyhow::Result<Vec<(String, String)>> {
    let keys = format!(r#""s3.access_key" = "{}", "s3.secret_key" = "{}""#, s3.key, s3.secret);
    let server = format!(r#""s3.endpoint" = "{}", "s3.region" = "us-east-1", "use_path_style" = "true""#, s3.endpoint);
    let place = |bucket: &str| format!("s3://{}", s3.place(bucket, &format!("-docs-{page}")));
    let text = text
        .replace("s3://bucket/prefix", &place(&s3.bucket))
        .replace("s3://locked-bucket/prefix", &place(&format!("{}-locked", s3.bucket)))
        .replace(r#""s3.access_key" = "...", "s3.secret_key" = "...""#, &keys);
    let mut script = statements(&text);
    for (_, statement) in script.iter_mut().filter(|(_, statement)| statement.contains("s3://")) {
        let properties = if statement.contains(&keys) { server.clone() } else { format!("{server}, {keys}") };
        *statement = statement.replace(r#""s3.region" = "eu-central-1""#, &properties);
        anyhow::ensure!(statement.contains(&server), "this example would not use the test server: {statement}");
    }
    Ok(script)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_on_repositories_and_disaster_recovery_work() -> Outcome {
    let Some(s3) = S3::of("docs::the_pages_on_repositories_and_disaster_recovery_work") else { return Ok(()) };
    let cluster = Cluster::builder().start().await?;
    let mut root = cluster.sql();
    create_fixture(&cluster, &mut root).await?;
    for (page, repository) in [("repositories.md", "cloud"), ("encryption.md", "vault"), ("object-lock.md", "worm")] {
        // The test's snapshot must not stay locked for a month.
        let text = std::fs::read_to_string(docs().join(page))?.replace(r#""30d""#, r#""10s""#);
        run_script(&cluster, &on_test_server(&s3, page, &text)?, TIMESTAMP).await.context(page)?;
        root.run(&format!("BACKUP SNAPSHOT shop.to_{repository} TO {repository}")).await?;
        root.job_finished("SHOW BACKUP FROM shop").await.context(page)?;
    }
    root.run("DROP REPOSITORY safe").await?;
    recover_from_the_loss_of(cluster, &s3).await
}

/// Follows `disaster-recovery.md`: its preparation on `lost`, and its recovery on a new cluster.
async fn recover_from_the_loss_of(lost: Cluster, s3: &S3) -> Outcome {
    const PAGE: &str = "disaster-recovery.md";
    const ROWS: &str = "SELECT * FROM shop.sales ORDER BY id";
    // The schedule must not fire during the test.
    let text = std::fs::read_to_string(docs().join(PAGE))?.replace("EVERY 1 HOUR", r#"CRON "0 0 29 2 *""#);
    let (prepare, recover) = text.split_once("\n## Recover\n").context("the section on recovery")?;
    let prepare = on_test_server(s3, PAGE, prepare)?;
    lost.sql().run("GRANT SELECT_PRIV ON shop.* TO eve").await?;
    run_script(&lost, &prepare, TIMESTAMP).await?;
    let rows = lost.sql().table(ROWS).await?;
    drop(lost);

    let cluster = Cluster::builder().start().await?;
    // The page says to reattach the repository with the same CREATE REPOSITORY, which is `prepare[0]`.
    run_script(&cluster, &prepare[..1], TIMESTAMP).await?;
    let snapshots = cluster.sql().query("SHOW SNAPSHOT ON safe").await?;
    let global = snapshots.iter().find(|row| row.get("Type") == "GLOBAL").context("no global snapshot")?;
    let recover = recover.replace("hourly__global_20261122T160000Z_5c0ffee5", global.get("Snapshot"));
    let recover = statements(&recover);
    let resume = recover.iter().position(|(_, statement)| statement.contains("RESUME BACKUP")).context("no RESUME")?;
    run_script(&cluster, &recover[..resume], TIMESTAMP).await?;
    // `encryption.md` keeps these keys out of the global snapshots, so step 3 asks for their passphrases.
    for (name, passphrase) in [("vault", "the new one"), ("fresh", "...")] {
        let unlock = format!("ALTER REPOSITORY {name} SET PROPERTIES ('encryption.passphrase' = '{passphrase}')");
        cluster.sql().run(&unlock).await?;
    }
    run_script(&cluster, &recover[resume..], TIMESTAMP).await?;
    assert_eq!(cluster.sql().as_user("eve", "x").table(ROWS).await?, rows);
    assert_eq!(cluster.sql().query("SHOW BACKUP SCHEDULES").await?[0].get("State"), "ACTIVE");
    Ok(())
}

/// Waits for the jobs that `run` does not follow: restores into copies of `shop`, and scheduled backups.
async fn wait_for_other_jobs(cluster: &Cluster) -> Outcome {
    let mut root = cluster.sql();
    for database in root.query("SHOW DATABASES LIKE 'shop_%'").await? {
        root.job_finished(&format!("SHOW RESTORE FROM {}", database.get("Database"))).await?;
    }
    eventually("every schedule is idle", READY_LIMIT, || async {
        for row in cluster.sql().query("SHOW BACKUP SCHEDULES").await? {
            anyhow::ensure!(row.get("Activity") == "IDLE" && row.get("LastError") == "NULL", "{row:?}");
        }
        Ok(())
    })
    .await
}

/// Runs the S3 examples with the address, bucket and keys of the server that `tests/run` starts.
#[tokio::test(flavor = "multi_thread")]
async fn the_examples_for_s3_work() -> Outcome {
    let Some(s3) = S3::of("docs::the_examples_for_s3_work") else { return Ok(()) };
    let cluster = Cluster::builder().brokers(0).start().await?;
    let (place, mut count) = (s3.place(&s3.bucket, "-docs"), 0);
    for page in ["create-repository.md", "alter-repository.md"] {
        let text = std::fs::read_to_string(docs().join("sql").join(page))?;
        let far = blocks(&text).into_iter().filter(|(fence, _)| fence.starts_with("sql needs: "));
        for statement in far.flat_map(|(_, body)| body.split(";\n").map(str::to_owned).collect::<Vec<_>>()) {
            if statement.contains("s3.") {
                let statement = statement
                    .replace("bucket/prefix", &place)
                    .replace("https://s3.eu-central-1.amazonaws.com", &s3.endpoint)
                    .replace("\"eu-central-1\"", "\"us-east-1\", \"use_path_style\" = \"true\"")
                    .replace("access_key\" = \"...", &format!("access_key\" = \"{}", s3.key))
                    .replace("secret_key\" = \"...", &format!("secret_key\" = \"{}", s3.secret));
                cluster.sql().run(&statement).await?;
                count += 1;
            }
        }
    }
    assert_eq!(count, 2);
    Ok(())
}

/// The type and help text of each metric in a `/metrics` response, by name.
fn exported(page: &str) -> BTreeMap<String, (String, String)> {
    let mut found: BTreeMap<String, (String, String)> = BTreeMap::new();
    for line in page.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) {
            found.entry(name.to_owned()).or_default().1 = help.to_owned();
        }
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            found.entry(name.to_owned()).or_default().0 = kind.to_owned();
        }
    }
    found
}

/// Check a metrics page with promtool. Reported as skipped if `tests/servers/promtool` does not find it.
fn promtool(name: &str, page: &str) -> Outcome {
    use std::io::Write;
    use std::process::{Command, Stdio};
    let script = coffer_tests::crate_dir().join("servers/promtool");
    let found = Command::new(script).arg("path").output()?;
    if !found.status.success() {
        coffer_stdx::testing::skip(
            "docs::documented_metrics_match_the_exported_ones",
            "no promtool: its check is left out",
        );
        return Ok(());
    }
    let mut check = Command::new(String::from_utf8(found.stdout)?.trim());
    let check = check.args(["check", "metrics"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = check.spawn()?;
    running.stdin.take().context("standard input")?.write_all(page.as_bytes())?;
    let output = running.wait_with_output()?;
    let said = [output.stdout, output.stderr].concat();
    anyhow::ensure!(output.status.success() && said.is_empty(), "{name}: {}", String::from_utf8_lossy(&said));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_metrics_match_the_exported_ones() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut root = cluster.sql();
    // Metrics with labels appear only after some activity.
    create_fixture(&cluster, &mut root).await?;
    root.run("SELECT * FROM shop.sales").await?;
    root.run("CREATE BACKUP SCHEDULE weekly FOR DATABASE shop TO safe EVERY 1 WEEK").await?;
    root.run("VERIFY REPOSITORY safe").await?;
    root.job_finished("SHOW VERIFY").await?;
    shell(
        &cluster,
        "curl -sS --location-trusted -u root: -T sales.csv -H 'column_separator:|' http://127.0.0.1:8030/api/shop/sales/_stream_load",
    )
    .await?;
    let text = std::fs::read_to_string(docs().join("metrics.md"))?;
    let mut listed: BTreeMap<String, (String, String)> = BTreeMap::new();
    for line in text.lines().filter(|line| line.starts_with("| `coffer_")) {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        listed.insert(cells[0].trim_matches('`').to_owned(), (cells[1].to_owned(), cells[2].to_owned()));
    }
    // Every metric that the page's alerts and prose mention must be in its table.
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    for word in words.filter(|word| word.starts_with("coffer_")) {
        anyhow::ensure!(listed.contains_key(word), "docs/metrics.md speaks of {word}, which is not in its list");
    }
    let mut found = BTreeMap::new();
    for name in ["fe-1", "be-1", "broker-1"] {
        let page = get(cluster.node(name), "/metrics").await?.1;
        promtool(name, &page)?;
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            let (series, value) = line.rsplit_once(' ').with_context(|| line.to_owned())?;
            anyhow::ensure!(value.parse::<f64>().is_ok() && series.starts_with("coffer_"), "{name}: {line}");
        }
        found.extend(exported(&page));
    }
    // A healthy cluster has no series of this one. `frontends::partitions` tests it.
    assert!(listed.remove("coffer_fe_link_failing").is_some());
    let table = |metrics: &BTreeMap<String, (String, String)>| {
        let rows = metrics.iter().map(|(name, (kind, help))| format!("| `{name}` | {kind} | {help} |"));
        rows.collect::<Vec<_>>().join("\n")
    };
    assert!(listed == found, "docs/metrics.md is\n{}\nand should be\n{}", table(&listed), table(&found));
    Ok(())
}

/// Runs Prometheus with the shipped alert rules and the documented configuration, changing only addresses and paths.
#[tokio::test(flavor = "multi_thread")]
async fn prometheus_reaches_all_three_processes_with_the_token() -> Outcome {
    let test = "docs::prometheus_reaches_all_three_processes_with_the_token";
    let found =
        std::process::Command::new(coffer_tests::crate_dir().join("servers/promtool")).arg("server").output()?;
    if !found.status.success() {
        coffer_stdx::testing::skip(test, "no prometheus here (tests/servers/promtool install)");
        return Ok(());
    }
    let cluster = Cluster::builder().config("be", "metrics_public = false").config("broker", "metrics_public = false");
    let cluster = cluster.start().await?;
    let dir = tempfile::tempdir()?;
    let (token, config) = (dir.path().join("coffer.token"), dir.path().join("prometheus.yml"));
    let cofferctl = coffer_tests::node::program("cofferctl")?;
    let made = std::process::Command::new(cofferctl)
        .args(["secret", "metrics-token", "--of"])
        .arg(cluster.dir().join("cluster.secret"))
        .output()?;
    std::fs::write(&token, made.stdout)?;
    let page = std::fs::read_to_string(docs().join("metrics.md"))?;
    let yaml = |at: usize| page.split("```yaml\n").nth(at).and_then(|rest| rest.split("```").next()).context("yaml");
    let (mut text, alarms) = (yaml(1)?.to_owned(), docs().join("../deploy/monitoring/alerts.yml"));
    let names = [("fe1:8030", "fe-1"), ("be1:8040", "be-1"), ("broker1:8001", "broker-1")];
    let token = token.display().to_string();
    let changes = names.map(|(said, name)| (said, cluster.node(name).http.as_str()));
    for (said, is) in changes.into_iter().chain([("/etc/prometheus/coffer.token", token.as_str())]) {
        anyhow::ensure!(text.contains(said), "{said}: {text}");
        text = text.replace(said, is);
    }
    let begin = format!("global: {{ scrape_interval: 1s, evaluation_interval: 1s }}\nrule_files: [{alarms:?}]\n");
    std::fs::write(&config, begin + &text)?;
    let address = coffer_tests::ports::PortBlock::take()?.address()?;
    let mut prometheus = tokio::process::Command::new(String::from_utf8(found.stdout)?.trim())
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.tsdb.path={}", dir.path().join("data").display()))
        .arg(format!("--web.listen-address={address}"))
        .stdout(std::process::Stdio::null())
        .stderr(std::fs::File::create(dir.path().join("log"))?)
        .kill_on_drop(true)
        .spawn()?;
    let ask = async |what: &str| -> anyhow::Result<serde_json::Value> {
        let url = format!("http://{address}/api/v1/{what}");
        let text = coffer_tests::http::client()?.get(url).send().await?.text().await?;
        serde_json::from_str(&text).with_context(|| text.clone())
    };
    let reached = eventually("all three are up and every alarm is looked at", READY_LIMIT, || async {
        let answer = ask("query?query=up").await?;
        let all = answer["data"]["result"].as_array().context("result")?;
        anyhow::ensure!(all.iter().filter(|one| one["value"][1] == "1").count() == names.len(), "{answer}");
        let answer = ask("rules").await?;
        let rules = answer["data"]["groups"][0]["rules"].as_array().context("rules")?;
        anyhow::ensure!(rules.len() > 5 && rules.iter().all(|rule| rule["health"] == "ok"), "{answer}");
        Ok(())
    })
    .await;
    prometheus.kill().await?;
    reached.with_context(|| std::fs::read_to_string(dir.path().join("log")).unwrap_or_default())
}

/// Every file that `tests/COVERAGE.md` names must exist and contain the tests listed for it.
#[test]
fn tests_that_pages_name_exist() -> Outcome {
    let root = coffer_tests::crate_dir().join("..");
    let read = |path: &str| std::fs::read_to_string(root.join(path)).with_context(|| path.to_owned());
    let legend = read("tests/COVERAGE.md")?;
    // Parse the legend entries, which have the form "`path` (*name*)".
    let mut short: BTreeMap<&str, &str> = BTreeMap::new();
    for (before, name) in legend.split("(*").zip(legend.split("(*").skip(1)) {
        let path = before.trim_end().trim_end_matches('`').rsplit('`').next().unwrap_or_default();
        short.insert(name.split("*)").next().unwrap_or_default(), path);
    }
    anyhow::ensure!(short.len() >= 7, "{:?}", short.keys());
    let mut named = 0;
    for (page, text) in [("tests/COVERAGE.md", &legend)] {
        let pieces: Vec<&str> = text.split('`').collect();
        // The text of the Rust file that the page named last, in which the following test names must appear.
        let mut code: Option<String> = None;
        for &[between, quoted] in pieces.as_chunks().0 {
            if !matches!(between.trim(), "" | ",") {
                let last = between.split_whitespace().next_back().unwrap_or_default();
                code = short.get(last.trim_matches(['(', '*'])).map(|path| read(path)).transpose()?;
            }
            if quoted.contains('/') && quoted.ends_with(".rs") {
                code = Some(read(quoted)?);
                continue;
            }
            let Some(code) = &code else { continue };
            let wanted = match (quoted.strip_suffix("..."), quoted.strip_prefix("...")) {
                (Some(begun), _) => format!("fn {begun}"),
                (None, Some(end)) => format!("{end}("),
                (None, None) => format!("fn {quoted}("),
            };
            anyhow::ensure!(code.contains(&wanted), "{page}: there is no test `{quoted}` where it should be");
            named += 1;
        }
    }
    anyhow::ensure!(named > 150, "only {named} tests are named");
    Ok(())
}
