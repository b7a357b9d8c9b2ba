//! A MySQL client for the simulated network.

mod planted;
pub(crate) mod protocol;

use crate::os::{clock, events};
use crate::random::Random;
use crate::{lock, trace};
use coffer_stdx::net::Socket;
pub(crate) use protocol::{Answer, Failed, Row};
use std::cell::Cell;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Mutex;

pub(crate) const PORT: u16 = 9030;
const CONNECT_MS: u64 = 2_000;
/// Longer than any fault together with a statement's own timeouts.
const ANSWER_MS: u64 = 600_000;
/// The server closes a connection that is idle for hours.
const MAX_IDLE_MS: u64 = 3_600_000;
const SYNTAX_ERROR: u16 = 1064;
const IDLE_TOO_LONG: u16 = 4031;

/// What errors say when a process, a link or the storage has failed.
const OUTAGES: &[&str] = &[
    "503 Service Unavailable",
    "no answer",
    "did not answer",
    "timed out",
    "connection",
    "h2 protocol error",
    "No leader",
    "leader was lost",
    "stopped leading",
    "alive broker",
    "No broker",
    "available backend",
    "cannot be read at version",
    "the bucket is full",
];

/// A statement other than a query was sent, or has ended.
#[derive(Debug)]
pub(crate) struct Traffic {
    pub(crate) cluster: &'static str,
    pub(crate) statement: String,
    pub(crate) has_ended: bool,
    pub(crate) at_ms: u64,
}

static TRAFFIC: Mutex<Vec<Traffic>> = Mutex::new(Vec::new());

/// The traffic of all clients since the last call, oldest first.
pub(crate) fn take_traffic() -> Vec<Traffic> {
    std::mem::take(&mut lock(&TRAFFIC))
}

impl Failed {
    /// Whether it blames an outage. Any other error is a refusal, which a storm does not explain.
    pub(crate) fn is_outage(&self) -> bool {
        self.number == 0 || OUTAGES.iter().any(|words| self.message.contains(words))
    }
}

/// Connects to any frontend of a cluster, and to another one after a failure.
pub(crate) struct Client {
    name: &'static str,
    frontends: Vec<Ipv4Addr>,
    random: Random,
    /// With the time of its last statement. Days may be skipped while the answer is on its way.
    connection: Cell<Option<(Socket, u64)>>,
}

impl Client {
    pub(crate) fn new(name: &'static str, frontends: Vec<Ipv4Addr>) -> Client {
        Client { name, frontends, random: Random::new(), connection: Cell::default() }
    }

    pub(crate) async fn run(&self, statement: &str) -> Result<Answer, Failed> {
        trace::note(format_args!("{}> {statement}", self.name));
        self.record(statement, false);
        let answer = events::within(
            ANSWER_MS,
            Box::pin(async {
                match crate::planted::active() {
                    Some(plant) => planted::run(plant, statement, async |text| self.send(text).await).await,
                    None => self.send(statement).await,
                }
            }),
        )
        .await;
        self.record(statement, true);
        let answer = answer.unwrap_or_else(|| panic!("liveness: no answer to {statement}"));
        match &answer {
            Ok(answer) => trace::note(format_args!("{}< {} rows {}", self.name, answer.rows.len(), answer.info)),
            Err(failed) => trace::note(format_args!("{}< {failed}", self.name)),
        }
        if let Err(failed) = &answer {
            assert!(failed.number != SYNTAX_ERROR, "the test's statement {statement} is wrong: {failed}");
        }
        answer
    }

    pub(crate) async fn rows(&self, statement: &str) -> Result<Vec<Row>, Failed> {
        Ok(self.run(statement).await?.rows)
    }

    fn record(&self, statement: &str, has_ended: bool) {
        if !["SHOW", "SELECT", "EXPLAIN"].iter().any(|verb| statement.starts_with(verb)) {
            lock(&TRAFFIC).push(Traffic {
                cluster: self.name,
                statement: statement.to_owned(),
                has_ended,
                at_ms: clock::true_ms(),
            });
        }
    }

    async fn send(&self, statement: &str) -> Result<Answer, Failed> {
        let mut socket = match self.connection.take() {
            Some((socket, used_ms)) if events::now() - used_ms < MAX_IDLE_MS => socket,
            _ => self.connect().await?,
        };
        let sent_ms = events::now();
        let answer = match protocol::query(&mut socket, statement).await {
            // Days were skipped while the statement was on its way, so the server has not read it.
            Err(failed) if failed.number == IDLE_TOO_LONG && events::now() - sent_ms >= MAX_IDLE_MS => {
                socket = self.connect().await?;
                protocol::query(&mut socket, statement).await?
            }
            answer => answer?,
        };
        self.connection.set(Some((socket, sent_ms)));
        Ok(answer)
    }

    async fn connect(&self) -> Result<Socket, Failed> {
        let frontend = self.random.any(&self.frontends).expect("a frontend");
        let login = protocol::log_in(format!("{frontend}:{PORT}"));
        events::within(CONNECT_MS, login).await.unwrap_or_else(|| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
    }
}
