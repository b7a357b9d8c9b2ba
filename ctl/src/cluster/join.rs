//! Joins started processes into a cluster: waits for the frontend, registers backends and brokers, and waits until all
//! are reported alive. Idempotent: nodes that are already registered are skipped.

use crate::cluster::state::{Home, Node, Role, State};
use crate::cluster::wait::{Limit, Wait};
use crate::sql::{Login, Row, Session};
use crate::{http, screen};
use coffer_stdx::{Error, ErrorKind, Result};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(50);
/// The environment variable that holds root's password, if it has one.
const PASSWORD: &str = "COFFER_PASSWORD";
/// Number of log lines to show for a dead process.
const LOG_LINES: usize = 12;

/// Wait until there is a leader and every backend and broker is reported alive.
pub async fn until_ready(home: &Home, state: &State, limit: Duration) -> Result<()> {
    until_ready_within(home, state, Limit::Total(limit)).await
}

fn begin_wait(home: &Home, state: &State, limit: Limit) -> Wait {
    Wait::new(limit, state.processes.iter().map(|node| (node.name.clone(), home.log(&node.name))), Instant::now())
}

pub(super) async fn until_ready_within(home: &Home, state: &State, limit: Limit) -> Result<()> {
    let mut wait = begin_wait(home, state, limit);
    let client = http::probe()?;
    for node in &state.processes {
        while !http::is_healthy(&client, &node.addresses.http, &home.config(&node.name)).await {
            sleep_or_fail(home, state, &mut wait, || format!("{} does not answer", node.name)).await?;
        }
    }
    let mut session = Session::new(login(home, state.mysql()?));
    loop {
        let missing = match register_and_check(&mut session, state).await {
            Ok(None) => return Ok(()),
            Ok(Some(missing)) => missing,
            Err(error) if error.kind() == ErrorKind::Denied => format!("{error} (set {PASSWORD} to root's password)"),
            Err(error) => error.to_string(),
        };
        sleep_or_fail(home, state, &mut wait, || missing).await?;
    }
}

const LEADER_QUERY_TIMEOUT: Duration = Duration::from_secs(4);
const ADD_FRONTEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The login for root, with the password from the environment, and TLS if the frontend's configuration requires it.
fn login(home: &Home, address: &str) -> Login {
    let (password, ca) = (std::env::var(PASSWORD).unwrap_or_default(), http::mysql_authority(&home.config("fe-1")));
    Login { password, ca, ..Login::root(address) }
}

/// Register a frontend before its first start.
pub(crate) async fn add_frontend(home: &Home, state: &State, node: &Node) -> Result<()> {
    let mut wait = begin_wait(home, state, Limit::Total(ADD_FRONTEND_TIMEOUT));
    let mut session = Session::new(login(home, state.mysql()?));
    loop {
        let failed = match session.query("SHOW FRONTENDS").await {
            Ok(rows) if find(&rows, node, "EditLogPort").is_some() => return Ok(()),
            Ok(_) => {
                let add = format!("ALTER SYSTEM ADD FOLLOWER \"{}\"", node.addresses.grpc);
                match session.query(&add).await {
                    Ok(_) => continue,
                    Err(error) => error.to_string(),
                }
            }
            Err(error) => error.to_string(),
        };
        sleep_or_fail(home, state, &mut wait, || failed).await?;
    }
}

/// Check the cluster once and register unknown nodes. Returns what is not ready yet, or `None` if all is ready.
async fn register_and_check(session: &mut Session, state: &State) -> Result<Option<String>> {
    let frontends = session.query("SHOW FRONTENDS").await?;
    if !frontends.iter().any(|row| is_true(row.get("IsMaster")) && is_true(row.get("Alive"))) {
        return Ok(Some("no frontend leads".to_owned()));
    }
    let mut missing = Vec::new();
    for node in state.of_role(Role::Frontend) {
        match find(&frontends, node, "EditLogPort") {
            Some(row) if is_true(row.get("Alive")) && row.get("Votes") == "Yes" => {}
            Some(row) => missing.push(format!("{} ({})", node.name, row.get("ErrMsg"))),
            None => missing.push(node.name.clone()),
        }
    }
    let backends = session.query("SHOW BACKENDS").await?;
    for node in state.of_role(Role::Backend) {
        match find(&backends, node, "HeartbeatPort") {
            None => {
                session.query(&format!("ALTER SYSTEM ADD BACKEND \"{}\"", node.addresses.grpc)).await?;
                missing.push(node.name.clone());
            }
            Some(row) if is_true(row.get("Alive")) => {}
            Some(row) => missing.push(format!("{} ({})", node.name, row.get("ErrMsg"))),
        }
    }
    let brokers =
        if state.of_role(Role::Broker).next().is_some() { session.query("SHOW BROKER").await? } else { vec![] };
    for node in state.of_role(Role::Broker) {
        match find(&brokers, node, "Port") {
            None => {
                let (name, address) = (&state.broker_name, &node.addresses.grpc);
                session.query(&format!("ALTER SYSTEM ADD BROKER {name} \"{address}\"")).await?;
                missing.push(node.name.clone());
            }
            Some(row) if is_true(row.get("Alive")) => {}
            Some(row) => missing.push(format!("{} ({})", node.name, row.get("ErrMsg"))),
        }
    }
    Ok((!missing.is_empty())
        .then(|| format!("the frontend does not report these nodes as alive: {}", missing.join(", "))))
}

fn find<'a>(rows: &'a [Row], node: &Node, port: &str) -> Option<&'a Row> {
    rows.iter().find(|row| format!("{}:{}", row.get("Host"), row.get(port)) == node.addresses.grpc)
}

fn is_true(text: &str) -> bool {
    text.eq_ignore_ascii_case("true")
}

/// Sleep for one poll interval. Fails if a process has exited or the deadline has passed.
async fn sleep_or_fail(home: &Home, state: &State, wait: &mut Wait, missing: impl FnOnce() -> String) -> Result<()> {
    if let Some(dead) = state.processes.iter().find(|node| node.process.is_some() && !node.is_running()) {
        let log = home.log(&dead.name);
        let tail = tail(&std::fs::read_to_string(&log).unwrap_or_default());
        return Err(Error::unavailable(format!("{} ended; its log {} ends with:\n{tail}", dead.name, log.display())));
    }
    wait.progress(Instant::now()).iter().for_each(|line| screen::stderr_line(line));
    if Instant::now() >= wait.deadline {
        let logs = home.dir().join("logs");
        return Err(Error::timeout(format!(
            "the cluster is not ready in time: {}; logs in {}",
            missing(),
            logs.display()
        )));
    }
    tokio::time::sleep(POLL).await;
    Ok(())
}

fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
}

/// The leader's MySQL address as `host:port`, if any frontend reports a leader.
pub async fn leader(home: &Home, state: &State) -> Option<String> {
    for node in state.of_role(Role::Frontend).filter(|node| node.is_running()) {
        let Some(address) = &node.addresses.mysql else { continue };
        let mut session = Session::new(login(home, address));
        let asked = tokio::time::timeout(LEADER_QUERY_TIMEOUT, session.query("SHOW FRONTENDS")).await;
        let Ok(Ok(rows)) = asked else { continue };
        let leads = |row: &&Row| is_true(row.get("IsMaster")) && is_true(row.get("Alive"));
        if let Some(row) = rows.iter().find(leads) {
            return Some(format!("{}:{}", row.get("Host"), row.get("QueryPort")));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_the_last_lines() {
        let log: String = (0..30).map(|n| format!("{n}\n")).collect();
        assert!(tail(&log).starts_with("18\n") && tail(&log).ends_with("29"));
        assert_eq!(tail("one"), "one");
    }
}
