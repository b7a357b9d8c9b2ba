//! Makes the plans of a pass, and reads from the storage what they rely on. Deletes nothing.
//!
//! A database whose listing alone expires nothing costs no further request.

use super::chains::{self, Chain, Start};
use super::plan::{self, Bases, Decision, Plan, Protected, Reason, Rules};
use super::promise::Promise;
use super::series::{self, Candidate, Integrity};
use super::suspects::{self, Suspects};
use crate::backup::{row_counts, tally};
use crate::context::Context;
use crate::damage::InArchive;
use crate::dating::Dating;
use crate::repository::points::READ_TIMEOUT;
use crate::repository::prune_advice::promise_ms;
use crate::repository::removal;
use crate::repository::wrong_rows::Marks;
use crate::schedule::destination::Destination;
use crate::schedule::policy::Period;
use crate::schedule::{statement, timing};
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::schedule::Success;
use coffer_fe_meta::catalog::verify::UnrecordedDamage;
use coffer_repo::points::{AgedSegment, Archives};
use coffer_repo::verdict::Depth;
use coffer_repo::verify::{Finding, QuickChecks};
use coffer_repo::view::Infos;
use coffer_repo::{Listed, PackPrefix, Repository, SnapshotId, Tally};
use coffer_stdx::error::Context as _;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::{FutureExt, StreamExt, stream};
use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock, PoisonError};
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
    pub(crate) open: Repository,
    pub(crate) listed: Vec<Listed>,
    infos: Infos,
    /// This and the next two are read when the first database needs them.
    archives: OnceCell<Result<Archives>>,
    doubtful: OnceCell<Result<BTreeSet<PackPrefix>>>,
    checks: OnceCell<Result<QuickChecks>>,
    /// The snapshots that no rule keeps, and that are still under Object Lock.
    locked: OnceLock<BTreeSet<SnapshotId>>,
    /// See [`Bases::replaced`].
    replaced: Mutex<BTreeSet<SnapshotId>>,
    /// The first object that could not be read, and for which the plans keep an older snapshot.
    pub(super) refusal: OnceLock<Error>,
    /// See [`Suspects::marks`].
    pub(super) marks: OnceLock<Vec<Marks>>,
}

/// The positions in one archive that a pass has found intact.
#[derive(Default)]
struct Checked {
    bases: BTreeSet<usize>,
    segments: BTreeSet<usize>,
}

fn time_for(labels: usize) -> Duration {
    TIMEOUT_PER_LABEL * u32::try_from(labels).unwrap_or(u32::MAX)
}

fn rules_of<'a>(
    destination: Destination<'a>,
    newest: &'a Success,
    policy: &'a [(Period, u64)],
    tally: &'a Tally,
) -> Rules<'a> {
    let schedule = destination.schedule;
    Rules {
        newest,
        policy,
        zone: timing::zone_of(schedule),
        tally,
        keep_after_loss_ms: schedule.spec.keep_after_loss_ms(),
    }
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
            doubtful: OnceCell::new(),
            checks: OnceCell::new(),
            locked: OnceLock::new(),
            replaced: Mutex::default(),
            refusal: OnceLock::new(),
            marks: OnceLock::new(),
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
        drop(points);
        let (mut planning, mut unruled) = (Vec::new(), Vec::new());
        for (database, newest) in databases {
            let series =
                all.iter_mut().map(|(one, by_database)| (*one, by_database.remove(database).unwrap_or_default()));
            let series = Vec::from_iter(series);
            for (destination, series) in series.iter().filter(|_| self.open.object_lock().is_some()) {
                let (policy, tally) = (destination.policy().unwrap_or_default(), Tally::default());
                let draft = Plan::new(series, rules_of(*destination, newest, &policy, &tally));
                unruled.extend(draft.expiring().map(|one| one.id.clone()));
            }
            planning.push(self.plan_database(database, newest, series).boxed());
        }
        // A lock of 30 days keeps 700 hourly snapshots, and nothing needs checking for their sake. If the locks cannot be read,
        // `protected` reports that.
        let locked = within_more(REPOSITORY, time_for(unruled.len()), self.infos.locked(&unruled).boxed()).await;
        self.locked.get_or_init(|| locked.unwrap_or_default());
        let mut plans: Vec<Plan> = stream::iter(planning).buffered(PARALLEL).boxed().collect().await;
        match suspects::keep(context, self.destination, &self.open, &self.listed, &mut plans).boxed().await {
            Ok(Suspects { marks, doubt }) => {
                self.marks.get_or_init(|| marks);
                doubt.into_iter().for_each(|error| _ = self.refusal.set(error));
            }
            Err(error) => plans.iter_mut().for_each(|plan| plan.suspend(error.clone())),
        }
        let expiring = Vec::from_iter(plans.iter().flat_map(Plan::expiring).map(|one| one.id.clone()));
        match self.protected(context, expiring).await {
            Ok(protected) => plans.iter_mut().for_each(|plan| plan.protect(&protected)),
            Err(error) => plans.iter_mut().for_each(|plan| plan.suspend(error.clone())),
        }
        let check = |mut plan: Plan| {
            async move {
                self.check_replacements(&mut plan).await.unwrap_or_else(|error| plan.suspend(error));
                plan
            }
            .boxed()
        };
        Ok(stream::iter(plans).map(check).buffered(PARALLEL).boxed().collect().await)
    }

    /// Joins the plans of the destinations that share the repository, and checks the newest snapshot if any other expires. It
    /// does so too if another has turned out to be damaged, because the two may share the damaged pack.
    async fn plan_database(
        &self,
        database: &str,
        newest: &Success,
        all: Vec<(Destination<'_>, Vec<Candidate>)>,
    ) -> Plan {
        let (mut decisions, mut problem) = (Vec::new(), plan::drill_found_wrong_rows(self.destination, database));
        let newest_id = all
            .iter()
            .flat_map(|(_, series)| series)
            .find(|one| plan::is_of_run(one, newest))
            .map(|one| one.id.clone());
        for (destination, series) in all {
            let plan = self.plan_series(destination, newest, series).await;
            decisions.splice(..0, plan.decisions.into_iter().filter(|(one, _)| !one.is_guest));
            problem = problem.or(plan.problem);
        }
        let mut plan = Plan { decisions, problem: None };
        if problem.is_none() && (plan.expiring().next().is_some() || self.has_found_damage_in(&plan)) {
            problem = match newest_id {
                Some(id) => {
                    self.check(&id).await.map_or_else(Some, |found| Some(plan::check_found_damage(newest, &found?)))
                }
                None => Some(plan::newest_is_missing(newest)),
            };
        }
        problem.into_iter().for_each(|problem| plan.suspend(problem));
        plan
    }

    fn has_found_damage_in(&self, plan: &Plan) -> bool {
        let mut damaged = plan.decisions.iter().filter(|(one, _)| one.integrity == Integrity::Damaged).peekable();
        let found = damaged.peek().and(self.checks.get()).into_iter().flatten().flat_map(QuickChecks::unrecorded);
        let labels = BTreeSet::from_iter(found.flat_map(|finding| finding.snapshots));
        damaged.any(|(one, _)| labels.contains(one.id.label()))
    }

    /// The segments that may be damaged. `None` if the cluster knows of damage, but not where it is.
    async fn doubtful_segments(&self) -> Result<Option<&BTreeSet<PackPrefix>>> {
        let known = InArchive::of(self.destination.state, self.destination.repository()?.id);
        if known == InArchive::Anywhere {
            return Ok(None);
        }
        let listing = async || match known == InArchive::Listed {
            true => within_more(REPOSITORY, READ_TIMEOUT, self.open.doubtful_segments(self.archives().await?)).await,
            false => Ok(BTreeSet::new()),
        };
        self.doubtful.get_or_init(listing).await.as_ref().map(Some).map_err(Clone::clone)
    }

    /// Whether a snapshot's info, meta and manifests are readable, and its packs are there. If not, the damage is noted.
    async fn has_files(&self, id: &SnapshotId) -> Result<bool> {
        let examining = self.checks().await?.examine(id, Depth::Objects, &self.infos);
        let verdict = within_more(REPOSITORY, CHECK_TIMEOUT, examining).await;
        self.unless_refused(id, verdict.map(|verdict| verdict.is_reliable()))
    }

    async fn checks(&self) -> Result<&QuickChecks> {
        let reading = || within_more(REPOSITORY, READ_TIMEOUT, self.open.quick_checks());
        self.checks.get_or_init(reading).await.as_ref().map_err(Clone::clone)
    }

    /// The snapshot's commit has checked it, but that may be long ago, and it read none of the packs.
    async fn check(&self, id: &SnapshotId) -> Result<Option<Finding>> {
        within_more(REPOSITORY, CHECK_TIMEOUT, self.checks().await?.check(id, &self.infos, self.archives().await?))
            .await
    }

    /// Keeps each expiring snapshot whose [chain](chains) has unreadable metadata or records, or lacks a pack.
    async fn check_replacements(&self, plan: &mut Plan) -> Result<()> {
        let if_replaced = |id: &SnapshotId| self.replaced.lock().unwrap_or_else(PoisonError::into_inner).take(id);
        let replaced = BTreeSet::from_iter(plan.expiring().filter_map(|one| if_replaced(&one.id)));
        let newest = plan.decisions.iter().map(|(one, _)| (one.time_ms, one.id.clone())).max();
        let Some((newest_ms, newest)) = newest.filter(|_| !replaced.is_empty()) else { return Ok(()) };
        let intact = || plan.decisions.iter().filter(|(one, _)| one.is_intact());
        let staying = intact().filter(|(_, decision)| *decision != Decision::Expire).map(|(one, _)| one.id.clone());
        let (staying, intact) =
            (BTreeSet::from_iter(staying), BTreeSet::from_iter(intact().map(|(one, _)| one.id.clone())));
        let describe = |one: &AgedSegment| chains::Segment {
            start: match &one.head().snapshot {
                id if staying.contains(id) => Start::Stays,
                id if replaced.contains(id) => Start::Replaced,
                _ => Start::Unusable,
            },
            previous: one.previous,
            records: one.records(),
        };
        for archive in self.archives().await?.of(&replaced) {
            let (mut all, mut checked) = (Vec::from_iter(archive.iter().map(describe)), Checked::default());
            let previous_run = archive
                .iter()
                .map(AgedSegment::head)
                .rfind(|head| head.start_ms < newest_ms && head.snapshot != newest);
            let waits = chains::may_wait(&all)
                && previous_run.is_some_and(|head| !chains::is_batch_due(head.database_id, head.start_ms, newest_ms));
            for at in Vec::from_iter((0..all.len()).filter(|at| all[*at].start == Start::Replaced)) {
                let id = &archive[at].head().snapshot;
                if waits {
                    plan.keep_if(&Reason::AwaitsBatch, |one| one.id == *id);
                } else if !self.is_chain_intact(archive, chains::chain(&all, at), &mut checked).boxed().await? {
                    plan.keep_if(&Reason::StartsArchive, |one| one.id == *id);
                    all[at].start = if intact.contains(id) { Start::Stays } else { Start::Unusable };
                }
            }
        }
        Ok(())
    }

    async fn is_chain_intact(
        &self,
        archive: &[AgedSegment],
        chain: Option<Chain>,
        checked: &mut Checked,
    ) -> Result<bool> {
        let Some(Chain { base, mut segments }) = chain else { return Ok(false) };
        if let Some(base) = base.filter(|base| !checked.bases.contains(base)) {
            if !self.has_files(&archive[base].head().snapshot).await? {
                return Ok(false);
            }
            checked.bases.insert(base);
        }
        segments.retain(|at| !checked.segments.contains(at));
        for at in segments {
            let reading = self.open.check_segment(&archive[at]);
            match within_more(REPOSITORY, CHECK_TIMEOUT, reading).await {
                Ok(()) => checked.segments.insert(at),
                Err(error) if error.kind().is_transient() => return Err(error),
                Err(error) => {
                    let doing = format!(
                        "read the archived changes of database '{}', so a later snapshot was kept",
                        archive[at].head().database
                    );
                    self.refusal.get_or_init(|| error.while_doing(&doing));
                    return Ok(false);
                }
            };
        }
        Ok(true)
    }

    async fn is_usable(&self, id: &SnapshotId) -> Result<bool> {
        self.unless_refused(id, self.check(id).await.map(|damage| damage.is_none()))
    }

    /// A snapshot of which the storage refuses to deliver a part has failed its check.
    fn unless_refused(&self, id: &SnapshotId, has_passed: Result<bool>) -> Result<bool> {
        match has_passed {
            Err(error) if !error.kind().is_transient() => {
                self.refusal
                    .get_or_init(|| error.while_doing(&format!("check snapshot {id}, so an older one was kept")));
                Ok(false)
            }
            has_passed => has_passed,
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

    fn new_plan(&self, series: &[Candidate], rules: Rules<'_>) -> Plan {
        let mut plan = Plan::new(series, rules);
        plan.keep_if(&Reason::Locked, |one| self.locked.get().is_some_and(|all| all.contains(&one.id)));
        plan
    }

    async fn plan_series(&self, destination: Destination<'_>, newest: &Success, series: Vec<Candidate>) -> Plan {
        let (policy, tally) = (destination.policy(), Tally::default());
        let rules = rules_of(destination, newest, policy.as_deref().unwrap_or_default(), &tally);
        let mut draft = self.new_plan(&series, rules);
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
            let (mut plan, mut bases) = (self.new_plan(&series, Rules { tally, ..rules }), Bases::default());
            let successors = Vec::from_iter(plan.successors().into_iter().cloned());
            if let Some(retention_ms) = promise_ms(self.destination.schedule) {
                let (destination, open, archives) = (self.destination, &self.open, self.archives().await?);
                bases = Promise {
                    destination,
                    open,
                    archives,
                    doubtful: self.doubtful_segments().await?,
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
            // A successor is checked even if nothing was uploaded since. A DELETE or a changed view uploads nothing either.
            for id in bases.new.iter().chain(&successors) {
                let is_sound = match bases.new.contains(id) {
                    true => !checked.insert(id.clone()) || self.is_usable(id).boxed().await?,
                    false => checked.contains(id) || self.has_files(id).boxed().await?,
                };
                if !is_sound {
                    series.iter_mut().filter(|one| one.id == *id).for_each(|one| one.integrity = Integrity::Damaged);
                    continue 'plan;
                }
            }
            self.replaced.lock().unwrap_or_else(PoisonError::into_inner).extend(bases.replaced);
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
