//! An operator from a seed. Each cluster has one, who sends statements in any order, keeps the model up to date and
//! checks the answers against it.
//!
//! A step that ends with a [`Failed`] statement is counted as refused. Any other error is a broken invariant, and its
//! message starts with that invariant's name.

mod attachments;
mod audit;
mod backups;
mod catching_up;
mod ddl;
mod decay;
mod disaster;
mod fail_overs;
mod health;
mod jobs;
mod leftovers;
mod listings;
mod log;
mod lost_tablets;
pub(crate) mod migrations;
mod notifications;
mod points;
mod recommended;
mod repairs;
mod repositories;
mod restores;
mod runbooks;
mod schedules;
mod steps;
mod surveys;
mod tables;
mod verifications;

use crate::checks::Check;
use crate::cluster::Cluster;
use crate::model::DAY_MS;
use crate::model::Model;
use crate::os::{bucket, clock, events};
use crate::random::Random;
use crate::sql::{Client, Failed};
use crate::trace;
use crate::world::{MINUTE_MS, REPOSITORIES, World};
use anyhow::{Result, bail};
use attachments::Attachment;
pub(crate) use decay::Decay;
pub(crate) use fail_overs::LeaderFault;
use restores::Restore;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeSet;
pub(crate) use steps::Step;

/// How long anything may take once the faults have stopped. A leader expires load labels every ten minutes.
const PATIENCE_MS: u64 = 900_000;

/// The operator pauses a job for less than this.
const LONGEST_PAUSE_MS: u64 = 70_000;
/// Background work that takes longer is probably waiting for a timer.
const BUSY_MS: u64 = 2_000;
/// For how long each of these can keep work waiting: the lease of a lost job, that of a snapshot which another cluster
/// has attached, and the intent of a killed deleter.
const OBSTACLES: [(&str, u64); 3] = [("/leases/", 30 * MINUTE_MS), ("/leases/", DAY_MS), ("/deleting/", 8 * DAY_MS)];
const NOTIFYING_PERCENT: u64 = 50;

pub(crate) struct Operator<'a> {
    world: &'a World,
    cluster: &'a Cluster,
    sql: Client,
    random: Random,
    /// The steps of this seed, each as often as its weight.
    repertoire: Vec<Step>,
    /// For names and values that are used once.
    counter: Cell<u64>,
    /// The cluster has only the recommended schedule of `docs/concepts.md`, and nobody alters it.
    pub(crate) is_recommended: bool,
    /// The cluster has a notification from the start.
    is_subscribed: bool,
    restores: RefCell<Vec<Restore>>,
    attachments: RefCell<Vec<Attachment>>,
    /// The metadata may go back to an export, so no data may be erased at once.
    has_export: Cell<bool>,
    /// The ids of the ended jobs that have been checked.
    checked_jobs: RefCell<BTreeSet<String>>,
}

impl<'a> Operator<'a> {
    pub(crate) fn new(world: &'a World, cluster: &'a Cluster, is_recommended: bool) -> Operator<'a> {
        let random = Random::new();
        let (repertoire, (counter, restores, checked_jobs)) = (steps::repertoire(&random), Default::default());
        let is_subscribed = random.percent(NOTIFYING_PERCENT) || is_recommended;
        Operator {
            world,
            cluster,
            sql: cluster.client(),
            random,
            repertoire,
            counter,
            is_recommended,
            is_subscribed,
            restores,
            attachments: RefCell::default(),
            has_export: Cell::default(),
            checked_jobs,
        }
    }

    /// Attaches both repositories, directly or through the broker, and creates the databases.
    pub(crate) async fn set_up(&self) -> Result<()> {
        self.wait_until_formed().await?;
        for repository in REPOSITORIES {
            self.create_repository(repository).await?;
        }
        if self.is_subscribed {
            self.subscribe().await?;
        }
        for name in &tables::DATABASES[..self.random.between(1, 2) as usize] {
            self.create_database(name).await?;
        }
        Ok(())
    }

    /// Takes `count` random steps, and looks after the jobs in between.
    pub(crate) async fn work(&self, count: u64) -> Result<()> {
        for _ in 0..count {
            self.attempt(self.random.any(self.repertoire.iter().copied()).expect("a step")).await?;
            events::sleep(self.random.scaled(2, 3_000)).await;
            tolerate(self.follow_restores().await)?;
        }
        Ok(())
    }

    pub(crate) async fn attempt(&self, step: Step) -> Result<()> {
        self.cluster.nodes.iter().try_for_each(|node| node.check_running())?;
        let outcome = match tolerate(Box::pin(self.take(step)).await)? {
            Some(Some(())) => "done",
            Some(None) => "nothing to do",
            None => "refused",
        };
        trace::count(format!("step: {step:?}, {outcome}"));
        Ok(())
    }

    fn model(&self) -> RefMut<'a, Model> {
        self.world.model()
    }

    fn next(&self) -> u64 {
        self.counter.replace(self.counter.get() + 1) + 1
    }

    /// A name that neither cluster has used, such as `as7` for a schedule of cluster `a`.
    fn new_name(&self, kind: char) -> String {
        format!("{}{kind}{}", self.cluster.name, self.next())
    }

    /// Repeats `look` until it finds nothing missing. Otherwise fails with what was missing last.
    async fn until(&self, what: &str, mut look: impl AsyncFnMut() -> Result<Option<String>>) -> Result<()> {
        let (began, mut obstacles, mut patience_ms) = (events::awake_ms(), OBSTACLES.into_iter(), LONGEST_PAUSE_MS);
        let mut earlier_jobs = None;
        loop {
            self.cluster.nodes.iter().try_for_each(|node| node.check_running())?;
            let missing = match look().await {
                Ok(None) => {
                    Check::Progress.passed();
                    return Ok(());
                }
                Ok(Some(missing)) => missing,
                Err(error) => error.downcast::<Failed>()?.to_string(),
            };
            let waited = events::awake_ms() - began;
            if waited > PATIENCE_MS {
                bail!("liveness: cluster {} waited in vain until {what}: {missing}", self.cluster.name);
            }
            if waited > patience_ms
                && !self.has_old_job(&mut earlier_jobs).await
                && let Some((folder, lifetime_ms)) = obstacles.find(|(folder, _)| has_objects(folder))
            {
                self.outlive(folder, lifetime_ms).await;
                patience_ms = waited + 5 * BUSY_MS;
            }
            events::sleep(200 + waited / 4).await;
        }
    }

    /// Skips to the time when the objects in `folder` have expired, and prunes them.
    async fn outlive(&self, folder: &str, lifetime_ms: u64) {
        Check::Progress.excuse(&format!("work may be waiting until an object in {folder} expires"));
        self.world.skip(lifetime_ms);
        events::sleep(BUSY_MS).await;
        for repository in REPOSITORIES {
            self.sql.run(&format!("PRUNE REPOSITORY {repository}")).await.ok();
        }
    }

    /// Whether a job may have been running since the first call. Skipped time would end a hung job with a timeout.
    async fn has_old_job(&self, earlier: &mut Option<BTreeSet<String>>) -> bool {
        let Ok(jobs) = self.unfinished_jobs().await else { return true };
        let jobs: BTreeSet<String> = jobs.iter().map(|job| job["JobId"].clone()).collect();
        !earlier.get_or_insert_with(|| jobs.clone()).is_disjoint(&jobs)
    }

    /// Like [`Operator::until`], for background work after the faults. Most seeds skip the `pause_ms` before
    /// its next attempt.
    async fn until_done(
        &self,
        what: &str,
        pause_ms: u64,
        mut look: impl AsyncFnMut() -> Result<Option<String>>,
    ) -> Result<()> {
        let (began, mut may_skip) = (events::awake_ms(), self.world.skips_pauses);
        self.until(what, async || {
            let missing = look().await?;
            if missing.is_some() && events::awake_ms() > began + BUSY_MS && std::mem::take(&mut may_skip) {
                self.world.skip(pause_ms);
            }
            Ok(missing)
        })
        .await
    }

    /// Repeats `work` until none of its statements fails.
    async fn retry<T>(&self, what: &str, mut work: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        let mut output = None;
        self.until(what, async || {
            output = Some(work().await?);
            Ok(None)
        })
        .await?;
        Ok(output.expect("the work has succeeded"))
    }

    /// The message of an error that needs a reason. One that a storm explains is passed on, and only ends the step.
    fn refusal(&self, failed: Failed, sent_ms: u64) -> Result<String, Failed> {
        let has_timed_out = failed.message.contains("query_timeout") && self.model().time_has_jumped();
        if (failed.is_outage() || has_timed_out) && self.world.disturbed_since(sent_ms) {
            Err(failed)
        } else {
            Ok(failed.message)
        }
    }

    /// Repeats a statement until it succeeds. It must be harmless to repeat.
    async fn insist(&self, statement: &str) -> Result<()> {
        self.until(&format!("{statement} succeeds"), async || Ok(self.sql.run(statement).await.map(|_| None)?)).await
    }
}

fn has_objects(folder: &str) -> bool {
    REPOSITORIES.iter().flat_map(|name| bucket::named(name).list("")).any(|one| one.path.contains(folder))
}

/// `None` if a statement failed.
fn tolerate<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is::<Failed>() => Ok(None),
        other => other.map(Some),
    }
}

fn now() -> u64 {
    clock::true_ms()
}

/// Reads a time as listings print it, in UTC.
fn parse_time(text: &str) -> Result<u64> {
    let time: jiff::civil::DateTime = text.trim_end_matches(" UTC").parse()?;
    Ok(time.in_tz("UTC")?.timestamp().as_millisecond().cast_unsigned())
}

fn time_text(ms: u64) -> Result<String> {
    Ok(jiff::Timestamp::from_millisecond(ms.cast_signed())?.strftime("%F %T%.3f UTC").to_string())
}
