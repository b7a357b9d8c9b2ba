//! Follows the advice of `cofferctl status` as an operator would. Every cause of health needs a test that does so.

use crate::node::program;
use crate::{Cluster, Outcome, eventually};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const SCREEN_COLUMNS: usize = 100;
const SCREEN_LINES: usize = 30;

async fn status(cluster: &Cluster, format: &str) -> Result<String> {
    let mut command = tokio::process::Command::new(program("cofferctl")?);
    let output = command.args(["status", "--output", format, "--mysql", &cluster.frontend().mysql]).output().await?;
    Ok(String::from_utf8(output.stdout)?)
}

/// The problems of `cofferctl status --output json`.
pub async fn problems(cluster: &Cluster) -> Result<Vec<Value>> {
    // Unlike status, this notices at once what was deleted behind the cluster's back.
    cluster.sql().query("SHOW PROC '/protection'").await?;
    let report: Value = serde_json::from_str(&status(cluster, "json").await?)?;
    Ok(serde_json::from_value(report["problems"].clone())?)
}

/// Whether a problem explains this cause of health.
pub fn explains(problem: &Value, cause: &str) -> bool {
    problem["causes"].as_array().is_some_and(|all| all.iter().any(|one| one == cause))
}

/// The text of `cofferctl status`, which must fit a terminal.
pub async fn screen(cluster: &Cluster) -> Result<String> {
    let screen = status(cluster, "text").await?;
    let lines: usize = screen.lines().map(|line| line.chars().count().div_ceil(SCREEN_COLUMNS).max(1)).sum();
    ensure!(lines <= SCREEN_LINES, "{screen}");
    Ok(screen)
}

/// Waits until a problem explains `cause`, and returns the screen.
pub async fn reported(cluster: &Cluster, cause: &str) -> Result<String> {
    wait_for(cluster, cause, true).await?;
    screen(cluster).await
}

/// Runs the statements on the screen once, as they stand.
pub async fn run_steps(cluster: &Cluster, screen: &str) -> Outcome {
    for step in screen.lines().filter(|line| line.starts_with("        ") && line.ends_with(';')) {
        cluster.sql().query(step).await?;
    }
    Ok(())
}

/// Runs the statements on the screen, and waits until no problem explains `cause`.
pub async fn clears(cluster: &Cluster, screen: &str, cause: &str) -> Outcome {
    run_steps(cluster, screen).await?;
    wait_for(cluster, cause, false).await.map_err(|error| error.context(format!("after the steps of\n{screen}")))
}

async fn wait_for(cluster: &Cluster, cause: &str, is_wanted: bool) -> Outcome {
    eventually(&format!("{cause} {}", if is_wanted { "is reported" } else { "is gone" }), TIMEOUT, || async {
        let all = problems(cluster).await?;
        ensure!(all.iter().any(|problem| explains(problem, cause)) == is_wanted, "{all:?}");
        Ok(())
    })
    .await
}
