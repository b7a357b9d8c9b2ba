//! `--follow`: repeatedly copies each source database to its standby and compares them, until stopped or all standbys are writable.
//!
//! Each database has its own loop, so a long first pass does not hold up the others.

use super::admission::{self, Admission};
use super::cleanup::Sweeper;
use super::display::{Display, Event};
use super::link::{Link, inspect};
use super::marks::{self, Obstacle};
use super::pass::Pass;
use super::periodic::Periodic;
use super::verify::{Before, Goal, Round, Verified};
use crate::migrate::command::Command;
use crate::migrate::left_behind::{self, CopiedExtras};
use crate::migrate::plan::Request;
use crate::migrate::side::denied_to_invalid;
use crate::{interrupt, screen};
use coffer_stdx::{ErrorKind, Result, fsx};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::time::{Instant, sleep, sleep_until};

/// Interval between status lines while a backup-and-restore pass is running.
const STATUS_INTERVAL: Duration = Duration::from_secs(30);
/// Retry interval after a skipped or failed backup-and-restore pass. `--interval` applies instead if it is shorter.
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(super) async fn run(command: &Command<'_>, admission: Admission<'_>, all: Vec<Link>) -> Result<ExitCode> {
    let (args, display, mut links) = (command.args, Display::new(command), Vec::new());
    for mut link in all {
        let standby = link.target.properties(&link.request.database).await.map_err(denied_to_invalid)?;
        if !marks::is_opened(&standby) {
            display.observe(&link.request.database, standby);
            links.push(link);
        }
    }
    if !links.is_empty() {
        let starting = links.iter_mut().filter(|link| !admission.orphans.contains(&link.request.database));
        admission::prepare(command, starting.collect()).await?;
        fsx::create_dir(command.dir)?;
        let follower = Follower {
            command,
            display,
            turns: Semaphore::new(args.parallel()),
            sweeper: Sweeper::default(),
            accounts: Periodic::new(if args.has_many() { args.interval } else { Duration::ZERO }),
            left_behind: Mutex::default(),
            untried_views: Mutex::default(),
        };
        match interrupt::run_until_signal(follower.follow_all(admission, links).map(Ok)).await {
            Err(error) if error.kind() == ErrorKind::Cancelled => {
                screen::stderr_line("stopped; the target stays a standby");
                return Ok(ExitCode::SUCCESS);
            }
            Err(error) => return Err(error),
            Ok(Obstacle::Superseded) => {
                screen::stderr_line(
                    "cofferctl: another cofferctl migrate --follow has taken over the standby; run only one",
                );
                return Ok(args.superseded_exit_code.map_or(ExitCode::FAILURE, ExitCode::from));
            }
            Ok(_) => {}
        }
    }
    screen::stderr_line("the target has been opened for writes; there is nothing left to follow");
    Ok(ExitCode::SUCCESS)
}

struct Follower<'a> {
    command: &'a Command<'a>,
    display: Display<'a>,
    /// Limits the passes that run at once.
    turns: Semaphore,
    sweeper: Sweeper,
    accounts: Periodic,
    /// The entries that have been printed.
    left_behind: Mutex<BTreeSet<String>>,
    /// The databases whose views wait for the first passes of the others, which they may read.
    untried_views: Mutex<Vec<Request>>,
}

impl Follower<'_> {
    /// Returns when every standby has been opened or taken over. The result is `Superseded` if any was taken over.
    async fn follow_all(&self, admission: Admission<'_>, links: Vec<Link>) -> Obstacle {
        let mut loops = FuturesUnordered::from_iter(links.into_iter().map(|link| self.follow(link).boxed()));
        let ((sender, mut joining), mut reason) = (mpsc::channel(1), Obstacle::Opened);
        let sweeps = self.sweeper.keep_sweeping(self.command);
        let mut background =
            futures::future::join3(self.find_new(admission, sender), self.display.refresh(), sweeps).boxed();
        while !loops.is_empty() {
            tokio::select! {
                Some(ended) = loops.next() => reason = if ended == Obstacle::Superseded { ended } else { reason },
                Some(link) = joining.recv() => loops.push(self.follow(link).boxed()),
                _ = &mut background => {}
            }
        }
        reason
    }

    /// Never returns.
    async fn find_new(&self, mut admission: Admission<'_>, found: mpsc::Sender<Link>) {
        loop {
            sleep(self.command.args.interval.min(RETRY_AFTER)).await;
            match admission.new_links().await {
                Ok(links) => {
                    for link in links {
                        found.send(link).await.ok();
                    }
                }
                Err(error) => screen::stderr_line(&format!("warning: cannot look for new databases: {error}")),
            }
        }
    }

    async fn follow(&self, mut link: Link) -> Obstacle {
        let (name, interval) = (link.request.database.clone(), self.command.args.interval);
        let mut verified = Verified::default();
        loop {
            let (turn, begun) = (self.turns.acquire().await, Instant::now());
            let obstacle = inspect(&mut link.target, &name).await.map(|standby| {
                let is_new = !link.is_prepared && !marks::is_opened(&standby);
                let obstacle = link.claim.obstacle(&standby).filter(|found| !(is_new && *found == Obstacle::Opened));
                self.display.observe(&name, standby);
                obstacle
            });
            let mut succeeded = false;
            match obstacle {
                Ok(None) => succeeded = self.attempt(&mut link, &mut verified).await,
                Ok(Some(Obstacle::Cutover)) => self.display.show(&name, Event::Waiting),
                Ok(Some(obstacle)) => {
                    self.display.remove(&name, obstacle);
                    return obstacle;
                }
                Err(error) => self.display.show(&name, Event::Failed { error: error.to_string() }),
            }
            drop(turn);
            sleep_until(begun + if succeeded { interval } else { interval.min(RETRY_AFTER) }).await;
        }
    }

    /// Runs one backup-and-restore pass, shows its status and queues old snapshots. Returns whether the pass succeeded.
    async fn attempt(&self, link: &mut Link, verified: &mut Verified) -> bool {
        let name = link.request.database.clone();
        let passed = {
            let mut work = self.compared_pass(link, verified).boxed();
            loop {
                match tokio::time::timeout(STATUS_INTERVAL, &mut work).await {
                    Ok(passed) => break passed,
                    Err(_) => self.display.show(&name, Event::Copying),
                }
            }
        };
        let mut is_cut_over = false;
        if let Ok(standby) = inspect(&mut link.target, &name).await {
            is_cut_over = link.claim.obstacle(&standby) == Some(Obstacle::Cutover);
            self.display.observe(&name, standby);
        }
        let succeeded = passed.is_ok();
        match passed {
            Ok((pass, verified, accounts)) => {
                self.display.show(&name, Event::Passed { pass, verified });
                if self.display.passes(&name) == 1 {
                    self.print_left_behind(link, CopiedExtras { accounts, labels: true }).await;
                }
            }
            Err(_) if is_cut_over => self.display.show(&name, Event::Waiting),
            Err(error) => self.display.show(&name, Event::Failed { error: error.to_string() }),
        }
        if link.claim.held {
            self.sweeper.queue(link).await;
        }
        succeeded
    }

    /// A failed comparison is a warning of the pass. With `--accounts`, also returns those that could not be copied.
    async fn compared_pass(
        &self,
        link: &mut Link,
        verified: &mut Verified,
    ) -> Result<(Pass, Option<Round>, Option<Vec<String>>)> {
        admission::prepare(self.command, vec![link]).await?;
        // The pass has the better error for a source that is gone.
        let (begun, before) = (Instant::now(), Before::read(link).boxed().await);
        let (mut pass, mut accounts) = (link.pass().await?, self.command.args.accounts.then(Vec::new));
        if accounts.is_some() && self.accounts.take_turn() {
            accounts = Some(link.copy_accounts().await?);
        }
        // Passes that take the whole interval must still leave time to compare.
        let interval = self.command.args.interval;
        let until = (begun + interval).max(Instant::now() + begun.elapsed().min(interval));
        let round = match before {
            Ok(before) => verified.round(link, &before, Goal::Follow { until }).boxed().await,
            Err(error) => Err(error),
        };
        pass.warnings
            .extend(round.as_ref().err().map(|error| format!("the comparison with the source failed: {error}")));
        Ok((pass, round.ok(), accounts))
    }

    async fn print_left_behind(&self, link: &Link, extras: CopiedExtras) {
        let mut entries = left_behind::without_views(self.command, &[&link.request], &extras).await;
        let mut untried = self.untried_views.lock().await;
        untried.push(link.request.clone());
        if self.display.have_all_passed() {
            entries.extend(left_behind::views(self.command, &Vec::from_iter(&*untried)).await);
            untried.clear();
        }
        let mut printed = self.left_behind.lock().await;
        entries.retain(|entry| printed.insert(entry.clone()));
        left_behind::lines(&entries).iter().for_each(|line| screen::stderr_line(line));
    }
}
