//! Reads both clusters and runs the steps that the [`Group`] decides on, until every database has an outcome.

use super::group::{Group, Steps};
use super::machine::{Facts, Outcome, Step};
use super::member::Member;
use crate::migrate::board::Board;
use crate::migrate::command::{Command, at_a_time, in_parallel};
use crate::migrate::database::Properties;
use crate::migrate::live::admission::{self, Admission};
use crate::migrate::live::cleanup::Sweeper;
use crate::migrate::live::link::{Link, inspect};
use crate::migrate::side::Cluster;
use crate::{interrupt, screen};
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Catching up ends when a round of passes takes more than this fraction of the previous round's time.
const CONVERGED_RATIO: f64 = 0.75;
const MAX_CATCH_UP_ROUNDS: usize = 10;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The results of the steps that were started, by database.
type Results = Vec<(String, Result<()>)>;

pub(super) struct Driver<'a> {
    command: &'a Command<'a>,
    board: &'a Board<'a>,
    pub(super) admission: Admission<'a>,
    pub(super) group: Group,
    pub(super) members: Vec<Member>,
    /// With `--accounts`: the accounts that could not be copied.
    pub(super) accounts: Option<Vec<String>>,
    /// When the first statement that may have made a source read-only was sent.
    pub(super) paused_at: Option<Instant>,
}

impl<'a> Driver<'a> {
    pub(super) fn new(command: &'a Command<'a>, board: &'a Board<'a>, admission: Admission<'a>) -> Driver<'a> {
        let ((group, members), accounts) = (Default::default(), command.args.accounts.then(Vec::new));
        Driver { command, board, admission, group, members, accounts, paused_at: None }
    }

    pub(super) fn add(&mut self, links: Vec<Link>) {
        for link in links {
            self.group.add(&link.request.database, &self.admission.run);
            self.members.push(Member::new(link, self.command.args));
        }
    }

    pub(super) async fn drive(&mut self) {
        let mut stop = std::pin::pin!(interrupt::run_until_signal(std::future::pending::<Result<()>>()).fuse());
        while !self.group.is_over() {
            let facts = self.observe().await;
            let steps = self.group.next(&facts);
            self.group.outcomes.iter().for_each(|(name, outcome)| self.board.set(name, outcome.name()));
            if self.paused_at.is_none() && steps.values().any(|step| matches!(step, Step::Pause(_))) {
                screen::stderr_line("making the source read-only");
                self.paused_at = Some(Instant::now());
            }
            let results = tokio::select! {
                results = self.perform(&steps).boxed() => results,
                Err(signal) = &mut stop => {
                    screen::stderr_line(&format!("cutover: {signal}"));
                    self.group.fail(signal.message());
                    continue;
                }
            };
            for (name, result) in results {
                result
                    .as_ref()
                    .err()
                    .into_iter()
                    .for_each(|error| screen::stderr_line(&format!("cutover of {name}: {error}")));
                self.group.record(&name, &steps[&name], &result);
            }
        }
    }

    async fn observe(&mut self) -> BTreeMap<String, Facts> {
        let ([here, there], mut work) = (&[OnceLock::new(), OnceLock::new()], Vec::new());
        for Member { link: Link { source, target, request, .. }, .. } in &mut self.members {
            let name = &request.database;
            let both = futures::future::join(
                inspect_unless_down(source, name, here),
                inspect_unless_down(target, name, there),
            );
            work.push(both.map(|both| (name.clone(), both)).boxed());
        }
        let seen = in_parallel(self.command.args, work).await;
        let overdue = self.paused_at.is_some_and(|begun| begun.elapsed() > self.command.args.max_pause);
        seen.into_iter().map(|(name, (source, target))| (name, Facts { source, target, overdue })).collect()
    }

    async fn perform(&mut self, steps: &Steps) -> Results {
        if let Some((first, Step::CatchUp)) = steps.first_key_value() {
            return self.catch_up(steps).await.unwrap_or_else(|error| vec![(first.clone(), Err(error))]);
        }
        let results = self.perform_each(steps).await;
        if steps.values().any(|step| *step == Step::Wait) {
            sleep(RETRY_AFTER).await;
        }
        results
    }

    /// After a failure no further step starts, because the group may have to roll back.
    async fn perform_each(&mut self, steps: &Steps) -> Results {
        let (args, board, paused_at, failed, mut work) =
            (self.command.args, self.board, self.paused_at, &OnceLock::new(), Vec::new());
        for member in &mut self.members {
            let Some(step) = steps.get(member.name()) else { continue };
            let one = async move {
                if failed.get().is_some() {
                    return None;
                }
                let [during, after] = step.states();
                board.set(member.name(), during);
                let result =
                    member.perform(step, paused_at, args.max_pause).await.inspect_err(|_| *failed.get_or_init(|| ()));
                board.set(member.name(), if result.is_ok() { after } else { "failed" });
                Some((member.name().clone(), result))
            };
            work.push(one.boxed());
        }
        let limit = if paused_at.is_some() { args.parallel_in_pause() } else { args.parallel() };
        at_a_time(limit, work).await.into_iter().flatten().collect()
    }

    fn links_of(&mut self, steps: &Steps) -> Vec<&mut Link> {
        self.members.iter_mut().filter(|one| steps.contains_key(one.name())).map(|one| &mut one.link).collect()
    }

    /// Repeats rounds of verified passes until they stop getting shorter, and then lets new databases join.
    async fn catch_up(&mut self, steps: &Steps) -> Result<Results> {
        admission::prepare(self.command, self.links_of(steps)).await?;
        let (mut previous, mut results) = (f64::INFINITY, Results::new());
        for round in 0..MAX_CATCH_UP_ROUNDS {
            let begun = Instant::now();
            results = self.perform_each(steps).await;
            if results.iter().any(|(_, result)| result.is_err()) {
                results.retain(|(_, result)| result.is_err());
                return Ok(results);
            }
            if round == 0
                && self.accounts.is_some()
                && let Some(link) = self.links_of(steps).pop()
            {
                self.accounts = Some(link.copy_accounts().await?);
            }
            let took = begun.elapsed().as_secs_f64();
            if took > previous * CONVERGED_RATIO {
                break;
            }
            previous = took;
        }
        for link in self.links_of(steps) {
            link.source.wait_until_idle(&link.request.database).await?;
            link.target.wait_until_idle(&link.request.database).await?;
        }
        let new = self.admission.new_links().await?;
        self.add(new);
        Ok(results)
    }

    /// Tells the source which of its databases are open on the target. It gives up at the first failure.
    pub(super) async fn confirm(&mut self) {
        let (failure, mut work) = (&OnceLock::new(), Vec::new());
        for member in self.members.iter_mut().filter(|one| self.group.outcomes[one.name()] == Outcome::Moved) {
            let one = async move {
                if failure.get().is_none()
                    && let Err(error) = member.confirm().await
                {
                    failure.get_or_init(|| error);
                }
            };
            work.push(one.boxed());
        }
        in_parallel(self.command.args, work).await;
        if let Some(error) = failure.get() {
            screen::stderr_line(&format!(
                "warning: the source was not told that the target is open: {error}. Its status reports an unfinished \
                 cutover until you run the command again"
            ));
        }
    }

    pub(super) async fn clean_up(&mut self) {
        let sweeper = Sweeper::default();
        let work = self.members.iter_mut().map(|member| sweeper.queue(&mut member.link).boxed()).collect();
        in_parallel(self.command.args, work).await;
        sweeper.sweep(self.command).await;
    }
}

/// Waiting for a silent cluster once for each database would prolong the write pause.
async fn inspect_unless_down(cluster: &mut Cluster, database: &str, failure: &OnceLock<Error>) -> Result<Properties> {
    match failure.get() {
        Some(error) => Err(error.clone()),
        None => inspect(cluster, database).await.inspect_err(|error| _ = failure.get_or_init(|| error.clone())),
    }
}
