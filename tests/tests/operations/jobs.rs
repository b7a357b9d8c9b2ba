//! `cofferctl backup`, `restore` and `verify`, as a script runs them.

use anyhow::Context;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome};
use serde_json::Value;
use tokio::process::Command;

/// Run cofferctl, and return its exit code, standard output and standard error.
async fn cofferctl(cluster: &Cluster, line: &str) -> anyhow::Result<(i32, String, String)> {
    let mut command = Command::new(program("cofferctl")?);
    command.args(line.split(' ')).args(["--mysql", &cluster.frontend().mysql, "--repository", "r"]);
    let output = command.output().await?;
    Ok((output.status.code().context("killed")?, String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

/// The message of the error object that `--output json` prints.
fn error_message(out: &str) -> anyhow::Result<String> {
    let answer: Value = serde_json::from_str(out).with_context(|| format!("not JSON: {out:?}"))?;
    anyhow::ensure!(answer["error"]["kind"].is_string(), "{answer}");
    Ok(answer["error"]["message"].as_str().context("no message")?.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_waits_for_its_job_and_exits_with_its_result() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(1).start().await?;
    let (mut sql, location) = (cluster.sql(), cluster.location("r"));
    sql.run("CREATE DATABASE d").await?;
    sql.run("CREATE TABLE d.t (k INT) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('replication_num' = '1')").await?;
    sql.run("INSERT INTO d.t VALUES (1), (2)").await?;
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;

    let (code, out, err) = cofferctl(&cluster, "backup --database d --incremental --output json").await?;
    assert_eq!(code, 0, "{err}");
    let job: Value = serde_json::from_str(&out)?;
    assert!(job["State"] == "FINISHED" && job["Type"] == "INCREMENTAL", "{job}");
    let label = job["SnapshotName"].as_str().context("a label")?;
    let (code, out, err) = cofferctl(&cluster, &format!("backup --database d --label {label}")).await?;
    assert!(code == 1 && out.is_empty() && err.contains(label), "{out} {err}");

    for command in ["backup --database", "restore --database", "restore --dry-run --database", "verify --label"] {
        let (code, out, err) = cofferctl(&cluster, &format!("{command} missing --output json")).await?;
        let message = error_message(&out).with_context(|| format!("{command}: {err}"))?;
        assert!(code == 1 && message.contains("missing") && err.contains(&message), "{command}: {code} {out} {err}");
    }

    let (code, out, err) = cofferctl(&cluster, "restore --database d --dry-run").await?;
    assert!(code == 0 && out.contains("REPLACE"), "{out} {err}");
    assert!(sql.query("SHOW RESTORE FROM d").await?.is_empty());
    for (line, table) in [("--tables t=u".to_owned(), "d.u"), (format!("--label {label} --into e"), "e.t")] {
        let (code, out, err) = cofferctl(&cluster, &format!("restore --database d {line}")).await?;
        assert!(code == 0 && out.contains("State: FINISHED"), "{out} {err}");
        assert_eq!(sql.query(&format!("SELECT k FROM {table}")).await?.len(), 2);
    }
    sql.run("INSERT INTO e.t VALUES (3)").await?;
    for more in ["", " --dry-run", " --into e"] {
        let (code, out, err) = cofferctl(&cluster, &format!("restore --database e --label {label}{more}")).await?;
        assert!(code == 1 && err.contains("is a backup of database 'd', not of 'e'"), "{out} {err}");
    }
    assert_eq!(sql.query("SELECT k FROM e.t").await?.len(), 3);
    let (code, out, err) = cofferctl(&cluster, &format!("restore --database d --label {label} --tables t")).await?;
    assert!(code == 0 && out.contains("State: FINISHED"), "{out} {err}");
    let (code, out, err) = cofferctl(&cluster, "verify").await?;
    assert!(code == 0 && out.contains("[OK]"), "{out} {err}");

    let folder = location.strip_prefix("file://").context("a local repository")?;
    std::fs::remove_dir_all(format!("{folder}/__coffer_repository_r/packs"))?;
    let (code, out, err) = cofferctl(&cluster, &format!("verify --label {label} --mode quick")).await?;
    assert!(code == 4 && out.contains("d.t."), "{out} {err}");
    let line = "restore --database d --into f --property force_download=true --output json";
    let (code, out, err) = cofferctl(&cluster, line).await?;
    assert!(code == 1 && err.contains("restore was cancelled"), "{err}");
    assert!(error_message(&out)?.contains("restore was cancelled"), "{out}");
    Ok(())
}
