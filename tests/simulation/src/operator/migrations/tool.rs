//! Runs the real `cofferctl migrate` as a process on the simulated network.

use crate::os::events::{self, OUTSIDE, Pid};
use crate::os::process;
use crate::sql::{Failed, protocol};
use crate::{lock, random, trace};
use coffer_ctl::simulated::{Host, Reply};
use coffer_stdx::net::Socket;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};

const QUANTUM_MS: u64 = 10;

/// What goes wrong with one process.
#[derive(Default)]
pub(super) struct Fate {
    /// The share of its changes that take effect without an answer.
    pub(super) lost_percent: u64,
    /// It is killed at its n-th change after the first statement that contains this text.
    pub(super) killed_at: Option<(&'static str, u64)>,
}

#[derive(Default)]
struct Running {
    fate: Fate,
    idle: BTreeMap<String, Vec<Socket>>,
    is_dead: bool,
}

struct Tools(Mutex<BTreeMap<Pid, Running>>);

static TOOLS: Tools = Tools(Mutex::new(BTreeMap::new()));

impl Tools {
    fn with<T>(&self, work: impl FnOnce(&mut Running) -> T) -> T {
        work(lock(&self.0).entry(events::running()).or_default())
    }

    async fn send(&self, address: &str, statement: &str) -> Result<Vec<protocol::Cells>, Failed> {
        let is_change = !statement.starts_with("SHOW") && !statement.starts_with("SELECT");
        if self.with(|tool| tool.dies_at(statement, is_change)) {
            std::future::pending::<()>().await;
        }
        is_change.then(|| trace::note(format_args!("migrate {address}> {statement}")));
        // The real client pings, too.
        let mut idle = self.with(|tool| tool.idle.get_mut(address)?.pop());
        if let Some(socket) = &mut idle
            && protocol::ping(socket).await.is_err()
        {
            idle = None;
        }
        let mut socket = if let Some(socket) = idle { socket } else { protocol::log_in(address.to_owned()).await? };
        let answer = protocol::query(&mut socket, statement).await?;
        if is_change && random::SYSTEM.percent(self.with(|tool| tool.fate.lost_percent)) {
            return Err(Failed { number: 0, message: "the connection was reset".to_owned() });
        }
        self.with(|tool| tool.idle.entry(address.to_owned()).or_default().push(socket));
        Ok(answer.cells)
    }
}

impl Running {
    fn dies_at(&mut self, statement: &str, is_change: bool) -> bool {
        if let Some((text, left)) =
            self.fate.killed_at.as_mut().filter(|(text, _)| is_change && statement.contains(text))
        {
            self.is_dead |= *left == 0;
            (*text, *left) = ("", left.saturating_sub(1));
        }
        self.is_dead
    }
}

impl Host for Tools {
    fn query<'a>(&'a self, address: &'a str, statement: &'a str) -> BoxFuture<'a, Reply> {
        self.send(address, statement).map(|sent| sent.map_err(|failed| (failed.number, failed.message))).boxed()
    }

    fn print(&self, line: &str) {
        trace::note(format_args!("migrate: {line}"));
    }
}

/// Dropping it is kill -9.
pub(super) struct Tool {
    pid: Pid,
    exit: Arc<Mutex<Option<ExitCode>>>,
}

impl Tool {
    pub(super) fn start(options: &str, fate: Fate) -> Tool {
        trace::note(format_args!("cofferctl migrate {options}"));
        let exit = Arc::new(Mutex::new(None));
        let (ended, main) = (
            Arc::clone(&exit),
            coffer_ctl::simulate_migration(&TOOLS, options.split(' ').map(str::to_owned).collect()),
        );
        let pid = process::start(OUTSIDE.machine, QUANTUM_MS, main.map(move |code| *lock(&ended) = Some(code)));
        lock(&TOOLS.0).insert(pid, Running { fate, ..Running::default() });
        Tool { pid, exit }
    }

    pub(super) fn has_ended(&self) -> bool {
        lock(&self.exit).is_some() || lock(&TOOLS.0)[&self.pid].is_dead
    }

    pub(super) fn has_succeeded(&self) -> bool {
        *lock(&self.exit) == Some(ExitCode::SUCCESS)
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        process::kill(self.pid, || ());
        lock(&TOOLS.0).remove(&self.pid);
    }
}
