//! Measures fail-over time: from kill -9 of the leading frontend until the next catalog change is acknowledged. The
//! client tries all frontends in turn, like a driver with several addresses. Between rounds the killed frontend is
//! restarted and the cluster recovers fully.

use crate::cli::FailoverArgs;
use crate::common;
use coffer_ctl::cluster::state::{Home, Node, Role, State};
use coffer_ctl::cluster::{self, join};
use coffer_ctl::sql::{DATABASE_EXISTS, Login, Session};
use coffer_ctl::{UpArgs, interrupt, screen};
use coffer_stdx::{Error, Result};
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// Delay before retrying a statement that found no leader.
const RETRY_DELAY: Duration = Duration::from_millis(10);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for all nodes to be ready again after a round.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const ROUND_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn run(args: &FailoverArgs) -> Result<()> {
    let up = UpArgs {
        dir: args.dir.clone(),
        frontends: args.frontends,
        backends: 1,
        brokers: 0,
        port_base: args.port_base,
        repos: Vec::new(),
        timeout: READY_TIMEOUT.as_secs(),
    };
    let (home, mut state) = cluster::create(&up, false).await?;
    let measured = interrupt::run_until_signal(measure(args, &home, &mut state)).await;
    let peak = |node: &Node| node.process.map_or(0, |process| process.memory("VmHWM"));
    let memory = Vec::from_iter(
        state.processes.iter().map(|node| common::memory_row(&node.name, "since its last start", peak(node))),
    );
    cluster::destroy(&home, &state).await?;
    let mut times = measured?;
    times.sort();
    let ms = |time: &Duration| format!("{} ms", time.as_millis());
    let (median, worst) = (&times[times.len() / 2], times.iter().max().unwrap_or(&Duration::ZERO));
    let rows = vec![vec![
        args.frontends.to_string(),
        times.len().to_string(),
        times.first().map(ms).unwrap_or_default(),
        ms(median),
        ms(worst),
    ]];
    screen::line(&screen::table(&["frontends", "rounds", "best", "median", "worst"], &rows));
    screen::line(&format!("\n{}", screen::table(&["process", "during", "peak", "wanted", ""], &memory)));
    Ok(())
}

async fn measure(args: &FailoverArgs, home: &Home, state: &mut State) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    for round in 1..=args.rounds {
        let address = join::leader(home, state).await.ok_or_else(|| Error::unavailable("no frontend leads"))?;
        let leader = state.of_role(Role::Frontend).find(|node| node.addresses.mysql.as_deref() == Some(&address));
        let leader = leader.ok_or_else(|| Error::bug(format!("the leader {address} is not ours")))?;
        let (name, process) = (leader.name.clone(), leader.process);
        let others: Vec<String> = state
            .of_role(Role::Frontend)
            .filter(|node| node.name != name)
            .filter_map(|node| node.addresses.mysql.clone())
            .collect();
        let mut sessions: Vec<Session> = others.iter().map(|address| Session::new(Login::root(address))).collect();
        for session in &mut sessions {
            session.query("SHOW DATABASES").await?;
        }
        let process = process.ok_or_else(|| Error::bug(format!("{name} never ran")))?;
        let killed = Instant::now();
        process.signal(Signal::KILL)?;
        retry_until_accepted(&mut sessions, &format!("CREATE DATABASE round_{round}"), killed).await?;
        times.push(killed.elapsed());
        screen::line(&format!("round {round}: {name} killed, next change after {} ms", killed.elapsed().as_millis()));
        cluster::restart(home, state, &name)?;
        join::until_ready(home, state, READY_TIMEOUT).await?;
    }
    Ok(times)
}

async fn retry_until_accepted(sessions: &mut [Session], statement: &str, since: Instant) -> Result<()> {
    let mut last = Error::unavailable("nobody was asked");
    while since.elapsed() < ROUND_TIMEOUT {
        for session in sessions.iter_mut() {
            match tokio::time::timeout(ATTEMPT_TIMEOUT, session.query(statement)).await {
                Ok(Ok(_)) => return Ok(()),
                // An earlier attempt succeeded, but its response was lost.
                Ok(Err(error)) if error.number() == DATABASE_EXISTS => return Ok(()),
                Ok(Err(error)) => last = error,
                Err(_) => last = Error::timeout(format!("no answer to: {statement}")),
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Err(last)
}
