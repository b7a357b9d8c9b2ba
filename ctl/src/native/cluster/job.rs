//! Submits one BACKUP and waits for it, across lost connections and changes of the cluster's leader.

use super::frontend::{Frontend, State};
use super::refusal::{Refusal, with_advice};
use crate::native::format::info::printable;
use crate::native::source::Source;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::BTreeSet;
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
    /// Why the statement has failed for good, if it has.
    pub(super) refusal: Option<Refusal>,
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
            refusal: None,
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

    pub(super) async fn state(&mut self) -> Result<State> {
        let begun = Instant::now();
        loop {
            match self.frontend.state(self.database, &self.label).await {
                Err(error) if self.retries(&error, begun) => self.pause().await,
                state => return state,
            }
        }
    }

    pub(super) async fn tables(&mut self) -> Result<BTreeSet<String>> {
        let begun = Instant::now();
        loop {
            match self.frontend.tables(self.database).await {
                Err(error) if self.retries(&error, begun) => self.pause().await,
                tables => return tables,
            }
        }
    }

    /// During an election the frontend answers SHOW with errors, so nearly all of them are retried.
    fn retries(&mut self, error: &Error, begun: Instant) -> bool {
        let is_final = error.kind() == ErrorKind::Denied || error.message().contains(UNKNOWN_DATABASE);
        let retries = !is_final && begun.elapsed() < MAX_OUTAGE.min(self.timeout);
        if retries {
            self.say(&format!("trying again: {error}"));
        }
        retries
    }

    /// Backs up `tables`, or the whole database if there are none.
    pub(super) async fn submit(&mut self, tables: &[String]) -> Result<()> {
        let (begun, mut may_have_arrived, mut cut_off_since) = (Instant::now(), false, None);
        while let Err(error) = self.frontend.back_up(self.database, &self.label, tables, self.timeout).await {
            let refusal = Refusal::of(&error, self.database);
            may_have_arrived |= matches!(refusal, Refusal::NoAnswer | Refusal::NotForwarded);
            if may_have_arrived && self.state().await? != State::NotListed {
                break;
            }
            cut_off_since = (refusal == Refusal::NotForwarded).then(|| cut_off_since.unwrap_or_else(Instant::now));
            let is_late =
                begun.elapsed() > self.timeout || cut_off_since.is_some_and(|since| since.elapsed() > MAX_OUTAGE);
            match refusal {
                Refusal::OtherJob if !is_late => self.say("waiting for another BACKUP or RESTORE of this database"),
                Refusal::TemporaryPartitions if !is_late => {
                    self.say("waiting until no table has temporary partitions, as during INSERT OVERWRITE");
                }
                Refusal::NoAnswer | Refusal::NotForwarded if !is_late => self.say(&format!("trying again: {error}")),
                _ => {
                    self.refusal = Some(refusal);
                    return Err(with_advice(error));
                }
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
                State::Running { progress, errors } => {
                    let progress = if errors.is_empty() { progress } else { format!("{progress}; {errors}") };
                    if begun.elapsed() > self.timeout {
                        return Err(Error::timeout(format!(
                            "job {label} has not finished within --timeout ({progress}). The cluster cancels it after that time, \
                             or after ten minutes if that is later. Remove the cause or raise --timeout, and run the command again"
                        )));
                    }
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
