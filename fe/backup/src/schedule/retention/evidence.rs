//! Makes the plans of a pass, and reads from the storage what they rely on. Deletes nothing.
//!
//! A database whose listing alone expires nothing costs no further request.

use super::plan::{self, Bases, Plan, Protected, Rules};
use super::promise::Promise;
use super::series::{self, Candidate, Integrity};
use crate::backup::{row_counts, tally};
use crate::context::Context;
use crate::dating::Dating;
use crate::repository::points::READ_TIMEOUT;
use crate::repository::prune_advice::promise_ms;
use crate::repository::removal;
use crate::schedule::destination::Destination;
use crate::schedule::{statement, timing};
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::schedule::Success;
use coffer_fe_meta::catalog::verify::UnrecordedDamage;
use coffer_repo::points::Archives;
use coffer_repo::verify::{Finding, QuickChecks};
use coffer_repo::view::Infos;
use coffer_repo::{Listed, Repository, SnapshotId, Tally};
use coffer_stdx::error::Context as _;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::{FutureExt, StreamExt, stream};
use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::OnceCell;

/// Added to the repository timeout for each label that is read.
const TIMEOUT_PER_LABEL: Duration = Duration::from_millis(100);
/// Added to the repository timeout for reading the manifests of one snapshot.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);
/// Databases whose snapshots are read at once.
const PARALLEL: usize = 16;
const REPOSITORY: &str = "the repository";

/// The snapshots in a destination's repository whose labels start with the schedule's name.
pub(crate) struct Evidence<'a> {
    destination: Destination<'a>,
    pub(super) open: Repository,
    pub(crate) listed: Vec<Listed>,
    infos: Infos,
    /// This and `checks` are read when the first database needs them.
    archives: OnceCell<Result<Archives>>,
    checks: OnceCell<Result<QuickChecks>>,
    /// The first object that could not be read, and for which the plans keep an older snapshot.
    pub(super) refusal: OnceLock<Error>,
}

fn time_for(labels: usize) -> Duration {
    TIMEOUT_PER_LABEL * u32::try_from(labels).unwrap_or(u32::MAX)
}

impl<'a> Evidence<'a> {
    pub(crate) async fn list(context: &Context, destination: Destination<'a>) -> Result<Evidence<'a>> {
        let open = within(REPOSITORY, context.open(destination.repository()?)).await?;
        let labels = within(REPOSITORY, open.begin_listing()).await?;
        let prefix = statement::label_part(&destination.schedule.spec.name);
        let (listed, infos) = within_more(REPOSITORY, time_for(labels.count()), labels.starting_with(&prefix)).await?;
        // An unmounted file system lists as empty.
        within(REPOSITORY, open.check_there()).await?;
        Ok(Evidence {
            destination,
            open,
            listed,
            infos,
            archives: OnceCell::new(),
            checks: OnceCell::new(),
            refusal: OnceLock::new(),
        })
    }

    pub(super) async fn archives(&self) -> Result<&Archives> {
        let listing = || within_more(REPOSITORY, READ_TIMEOUT, self.open.archives());
        self.archives.get_or_init(listing).await.as_ref().map_err(Clone::clone)
    }

    /// One plan for each database, given its newest backup. One database's problem does not affect the others.
    pub(super) async fn plans(&self, context: &Context, databases: Vec<(&str, &Success)>) -> Result<Vec<Plan>> {
        let correction = Dating::at(self.destination.state, now_ms()).correction(self.destination.repository()?);
        let points = within(REPOSITORY, self.open.snapshot_points(&self.listed, correction)).await?;
        let series_of = |one| (one, series::of(one, &self.listed, &points));
        let mut all = Vec::from_iter(self.destination.in_same_repository().into_iter().map(series_of));
        let mut planning = Vec::new();
        for (database, newest) in databases {
            let series =
                all.iter_mut().map(|(one, by_database)| (*one, by_database.remove(database).unwrap_or_default()));
            planning.push(self.plan_database(database, newest, series.collect()).boxed());
        }
        let mut plans: Vec<Plan> = stream::iter(planning).buffered(PARALLEL).boxed().collect().await;
        let expiring = Vec::from_iter(plans.iter().flat_map(Plan::expiring).map(|one| one.id.clone()));
        match self.protected(context, expiring).await {
            Ok(protected) => plans.iter_mut().for_each(|plan| plan.protect(&protected)),
            Err(error) => plans.iter_mut().for_each(|plan| plan.suspend(error.clone())),
        }
        Ok(plans)
    }

    /// Joins the plans of the destinations that share the repository, and checks the newest snapshot if any other expires.
    async fn plan_database(
        &self,
        database: &str,
        newest: &Success,
        all: Vec<(Destination<'_>, Vec<Candidate>)>,
    ) -> Plan {
        let (mut decisions, mut problem) = (Vec::new(), plan::drill_found_wrong_rows(self.destination, database));
        for (destination, series) in all {
            let plan = self.plan_series(destination, newest, series).await;
            decisions.splice(..0, plan.decisions.into_iter().filter(|(one, _)| !one.is_guest));
            problem = problem.or(plan.problem);
        }
        let mut plan = Plan { decisions, problem: None };
        if problem.is_none() && plan.expiring().next().is_some() {
            problem = self
                .check(&newest.label)
                .await
                .map_or_else(Some, |found| Some(plan::check_found_damage(newest, &found?)));
        }
        problem.into_iter().for_each(|problem| plan.suspend(problem));
        plan
    }

    /// The snapshot's commit has checked it, but that may be long ago, and it read none of the packs.
    async fn check(&self, label: &str) -> Result<Option<Finding>> {
        let checks = self.checks.get_or_init(|| within_more(REPOSITORY, READ_TIMEOUT, self.open.quick_checks())).await;
        let has_progressed = AtomicBool::new(false);
        let progress = |_| has_progressed.store(true, Ordering::Relaxed);
        let mut checking =
            checks.as_ref().map_err(Clone::clone)?.first_damage(label, self.archives().await?, &progress).map(Ok);
        // A large snapshot may take any time, as long as packs are being read.
        loop {
            match within_more(REPOSITORY, CHECK_TIMEOUT, &mut checking).await {
                Err(_) if has_progressed.swap(false, Ordering::Relaxed) => {}
                checked => return checked?,
            }
        }
    }

    /// False if the snapshot is damaged, or the storage refuses to deliver a part of it.
    async fn is_usable(&self, id: &SnapshotId) -> Result<bool> {
        match self.check(id.label()).await {
            Err(error) if error.kind().is_transient() => Err(error),
            Err(error) => {
                self.refusal
                    .get_or_init(|| error.while_doing(&format!("check snapshot {id}, so an older one was kept")));
                Ok(false)
            }
            Ok(damage) => Ok(damage.is_none()),
        }
    }

    /// The damage that the checks have found, and that the repository does not record.
    pub(super) fn damage(&self) -> Vec<UnrecordedDamage> {
        let entry = |found: Finding| {
            let listed = self
                .listed
                .iter()
                .filter(|one| found.snapshots.is_empty() || found.snapshots.contains(&one.entry.label));
            UnrecordedDamage {
                pack: self.open.layout().parse_pack(&found.object).map(|pack| pack.to_string()),
                timestamp: listed.map(|one| one.entry.timestamp.clone()).max().unwrap_or_default(),
                labels: found.snapshots.into_iter().collect(),
            }
        };
        self.checks.get().into_iter().flatten().flat_map(QuickChecks::unrecorded).map(entry).collect()
    }

    async fn plan_series(&self, destination: Destination<'_>, newest: &Success, series: Vec<Candidate>) -> Plan {
        let (schedule, policy) = (destination.schedule, destination.policy());
        let rules = Rules {
            newest,
            policy: policy.as_deref().unwrap_or_default(),
            zone: timing::zone_of(schedule),
            tally: &Tally::default(),
            keep_after_loss_ms: schedule.spec.keep_after_loss_ms(),
        };
        let mut draft = Plan::new(&series, rules);
        let newest = series.iter().find(|one| plan::is_of_run(one, newest)).cloned();
        let confirmed = match (&policy, newest) {
            (Err(error), _) => Err(error.clone()),
            (Ok(_), Some(newest)) if draft.expiring().next().is_some() => self.confirm(newest, series, rules).await,
            (Ok(_), _) => return draft,
        };
        confirmed.unwrap_or_else(|error| {
            draft.suspend(error);
            draft
        })
    }

    /// Plans again with what a listing lacks: the recent losses, the row counts, the archive, and whether the snapshots
    /// that take the place of the expiring ones are still readable.
    async fn confirm(&self, newest: Candidate, mut series: Vec<Candidate>, rules: Rules<'_>) -> Result<Plan> {
        let (_, tally) = &within(REPOSITORY, self.infos.read(&newest.id)).await?;
        let mut read = BTreeSet::from([newest.id]);
        let mut checked = read.clone();
        'plan: loop {
            if tally.rows.iter().all(|rows| *rows <= Some(0)) {
                let later_runs = series.partition_point(|one| one.sequence > rules.newest.sequence);
                self.find_rows(&mut series[later_runs..]).await?;
            }
            let (mut plan, mut bases) = (Plan::new(&series, Rules { tally, ..rules }), Bases::default());
            let successors = Vec::from_iter(plan.successors().into_iter().cloned());
            if let Some(retention_ms) = promise_ms(self.destination.schedule) {
                let (destination, open, archives) = (self.destination, &self.open, self.archives().await?);
                bases = Promise {
                    destination,
                    open,
                    archives,
                    retention_ms,
                    newest_ms: newest.time_ms,
                    refusal: &self.refusal,
                }
                .keep(&mut plan)
                .boxed()
                .await?;
            }
            for id in successors.iter().chain(&bases.relied_on) {
                if read.insert(id.clone()) && tally::readable(within(REPOSITORY, self.infos.read(id)).await)?.is_none()
                {
                    series.iter_mut().filter(|one| one.id == *id).for_each(|one| one.integrity = Integrity::Unreadable);
                    continue 'plan;
                }
            }
            for id in &bases.new {
                if checked.insert(id.clone()) && !self.is_usable(id).boxed().await? {
                    series.iter_mut().filter(|one| one.id == *id).for_each(|one| one.integrity = Integrity::Damaged);
                    continue 'plan;
                }
            }
            return Ok(plan);
        }
    }

    /// Finds out which snapshots have rows, up to the newest that has.
    async fn find_rows(&self, series: &mut [Candidate]) -> Result<()> {
        for one in Vec::from_iter(series.iter_mut().filter(|one| one.is_intact() && one.has_rows != Some(false))) {
            let reading = row_counts::has_rows(&self.open, &one.id).boxed();
            one.has_rows = tally::readable(within_more(REPOSITORY, CHECK_TIMEOUT, reading).await)?.flatten();
            if one.has_rows == Some(true) {
                break;
            }
        }
        Ok(())
    }

    async fn protected(&self, context: &Context, ids: Vec<SnapshotId>) -> Result<Protected> {
        let (mut protected, record) = (Protected::default(), self.destination.repository()?);
        if ids.is_empty() {
            return Ok(protected);
        }
        if let Some(originals) = self.destination.originals() {
            let holds = holds_in(context, originals, &ids).await;
            protected.held_originals =
                holds.context(|| "all copies were kept, because the holds of their originals cannot be read")?;
        }
        let locks = within_more(REPOSITORY, time_for(ids.len()), self.open.snapshot_locks(&ids).boxed()).await?;
        protected.locked = ids.iter().zip(locks).filter_map(|(id, lock)| lock.map(|_| id.clone())).collect();
        let is_attached =
            |id: &SnapshotId| context.meta.view(|state| removal::attached_as(state, record, id).is_some());
        protected.attached = ids.into_iter().filter(is_attached).collect();
        Ok(protected)
    }
}

async fn holds_in(context: &Context, destination: Destination<'_>, ids: &[SnapshotId]) -> Result<BTreeSet<SnapshotId>> {
    let open = within(REPOSITORY, context.open(destination.repository()?)).await?;
    within(REPOSITORY, open.possibly_held(ids).boxed()).await
}
