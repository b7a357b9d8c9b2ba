//! Submits one BACKUP and waits for it, across lost connections and changes of the cluster's leader.

use super::frontend::{Frontend, State};
use crate::native::format::info::printable;
use crate::native::source::Source;
use crate::sql::is_job_conflict;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, ErrorKind, Result};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Policy = Policy { attempts: u32::MAX, first_ms: 50, max_ms: 3_000 };
/// How long the frontend may fail to answer.
const MAX_OUTAGE: Duration = Duration::from_secs(300);
/// How long an accepted job may be missing from SHOW BACKUP, as on a follower that lags behind.
const MAX_UNLISTED: Duration = Duration::from_secs(10);
const UNKNOWN_DATABASE: &str = "Unknown database";

pub(super) struct Job<'a> {
    pub(super) frontend: Frontend,
    pub(super) label: String,
    /// Whether the cluster has rejected the statement for another reason than privileges.
    pub(super) was_refused: bool,
    source: &'a Source,
    database: &'a str,
    timeout: Duration,
    is_quiet: bool,
    said: String,
    polls: u32,
}

impl<'a> Job<'a> {
    pub(super) fn new(
        frontend: Frontend,
        source: &'a Source,
        database: &'a str,
        timeout: Duration,
        is_quiet: bool,
    ) -> Job<'a> {
        Job {
            frontend,
            label: String::new(),
            was_refused: false,
            source,
            database,
            timeout,
            is_quiet,
            said: String::new(),
            polls: 0,
        }
    }

    /// Prints the progress if it has changed.
    pub(super) fn say(&mut self, text: &str) {
        if !self.is_quiet && self.said != text {
            self.source.reader.meter.print(&printable(&format!("{}: {text}", self.database)));
            text.clone_into(&mut self.said);
        }
    }

    async fn pause(&mut self) {
        self.polls += 1;
        sleep(POLL.ceiling(self.polls)).await;
    }

    /// During an election the frontend answers with errors, so nearly all of them are retried.
    pub(super) async fn state(&mut self) -> Result<State> {
        let begun = Instant::now();
        loop {
            let is_final =
                |error: &Error| error.kind() == ErrorKind::Denied || error.message().contains(UNKNOWN_DATABASE);
            match self.frontend.state(self.database, &self.label).await {
                Err(error) if !is_final(&error) && begun.elapsed() < MAX_OUTAGE.min(self.timeout) => {
                    self.say(&format!("trying again: {error}"))
                }
                state => return state,
            }
            self.pause().await;
        }
    }

    pub(super) async fn submit(&mut self) -> Result<()> {
        let (begun, mut may_have_arrived) = (Instant::now(), false);
        while let Err(error) = self.frontend.back_up(self.database, &self.label, self.timeout).await {
            may_have_arrived |= error.kind().is_transient();
            if may_have_arrived && self.state().await? != State::NotListed {
                break;
            }
            if is_job_conflict(&error) && begun.elapsed() < self.timeout {
                self.say("waiting for another BACKUP or RESTORE of this database");
            } else if !error.kind().is_transient() || begun.elapsed() > self.timeout {
                self.was_refused = error.kind() == ErrorKind::Conflict && !is_job_conflict(&error);
                return Err(error);
            }
            self.pause().await;
        }
        Ok(())
    }

    pub(super) async fn wait(&mut self) -> Result<()> {
        let (begun, mut unlisted_since, label) = (Instant::now(), None, self.label.clone());
        self.polls = 0;
        loop {
            match self.state().await? {
                State::Finished => return Ok(()),
                State::Cancelled(cause) => {
                    return Err(Error::cancelled(format!(
                        "the cluster has cancelled job {label} ({cause}). `cofferctl native drop` removes what it has uploaded"
                    )));
                }
                State::Running(progress) if begun.elapsed() > self.timeout => {
                    return Err(Error::timeout(format!(
                        "job {label} is still running after --timeout ({progress}); run the command again to go on waiting"
                    )));
                }
                State::Running(progress) => {
                    unlisted_since = None;
                    self.say(&progress);
                }
                // A job writes its info last.
                State::NotListed if self.source.head(label.clone()).await?.info.is_some() => return Ok(()),
                State::NotListed
                    if unlisted_since.get_or_insert_with(Instant::now).elapsed() > MAX_UNLISTED.min(self.timeout) =>
                {
                    return Err(Error::not_found(format!(
                        "job {label} has disappeared from SHOW BACKUP without finishing its snapshot; see the frontend's log"
                    )));
                }
                State::NotListed => {}
            }
            self.pause().await;
        }
    }
}
