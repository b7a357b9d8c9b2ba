//! What a seed does after its faults have stopped. Each ending leads to a state that random steps rarely reach.

use super::{Scenario, WAKE_UP_MS, removals};
use crate::checks::Check;
use crate::cluster::{Node, Role};
use crate::faults::Faults;
use crate::model::DAY_MS;
use crate::operator::{Decay, Step};
use crate::os::{bucket, clock, events};
use crate::trace;
use crate::world::{MINUTE_MS, REPOSITORIES};
use anyhow::Result;

/// Of the seeds that age a year, the ones whose operators empty a database first, and load nothing more.
const ABANDONED_PERCENT: u64 = 40;
/// The runs that are a day or two apart while weeks pass.
const DAILY_RUNS: u64 = 10;
/// After this many more, `keep_daily` decides about the oldest snapshots of the recommended schedule.
const HOURLY_RUNS: u64 = 22;

/// What operators do between two runs while weeks pass.
const CHORES: [Step; 11] = [
    Step::Hold,
    Step::RenameDatabase,
    Step::TimeTravel,
    Step::DropDatabase,
    Step::AddPartition,
    Step::DropPartition,
    Step::Truncate,
    Step::RestoreToTime,
    Step::RestoreInPlace,
    Step::ReadHealth,
    Step::Attach,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Year,
    Weeks,
    /// Like `Weeks`, but the recommended schedule also runs hourly for a day.
    ManyRuns,
    Damage,
    /// With the position of the first of [`Decay::ALL`], so that each kind also meets a repository without the others.
    Decay(usize),
    WrongRows,
    Overdue,
    Disaster,
    Index,
    LostTablets,
    LaggingReplica,
}

impl Ending {
    /// Any eleven consecutive seeds have all endings, and those with the recommended schedule get each in turn.
    pub(super) fn of(seed: u64) -> Ending {
        use Ending::{Damage, Disaster, Index, LaggingReplica, LostTablets, ManyRuns, Overdue, Weeks, WrongRows, Year};
        const ENDINGS: usize = 11;
        let decay = Ending::Decay(seed as usize / ENDINGS % Decay::ALL.len());
        let order: [Ending; ENDINGS] =
            [Weeks, Damage, Disaster, Overdue, Year, LostTablets, WrongRows, LaggingReplica, decay, ManyRuns, Index];
        order[seed as usize % ENDINGS]
    }

    /// Leaves out the faults that would excuse the ending's checks.
    pub(super) fn restrict(self, faults: Faults<'_>) -> Faults<'_> {
        match self {
            Ending::LostTablets => faults.without_clock_steps(),
            Ending::Decay(_) => faults.without_clock_steps().without_damage(),
            _ => faults,
        }
    }
}

impl Scenario<'_> {
    pub(super) async fn end_with(&self, ending: Ending, faults: &mut Faults<'_>) -> Result<()> {
        trace::note(format_args!("the seed ends with {ending:?}"));
        let [first, second] = &self.operators;
        match ending {
            Ending::Year => self.check_a_year_later().await,
            Ending::Weeks => self.pass_weeks(false).await,
            Ending::ManyRuns => self.pass_weeks(first.is_recommended).await,
            Ending::Damage => {
                first.repair_damage().await?;
                if first.is_recommended { first.lose_verified_pack().await } else { Ok(()) }
            }
            Ending::Decay(start) => self.let_backups_decay(start).await,
            Ending::WrongRows => first.drill_wrong_rows().await,
            Ending::Overdue => self.miss_backups().await,
            Ending::Disaster => match second.recover_cluster(first).await? {
                true => second.verify_inherited(first).await,
                false => Ok(()),
            },
            Ending::Index => self.damage_index().await,
            Ending::LostTablets => self.lose_tablets(faults).await,
            Ending::LaggingReplica => {
                self.world.clusters[1].nodes.iter().for_each(Node::stop);
                first.check_lagging_replica().await
            }
        }
    }

    /// Only the second cluster runs, because the first may have the recommended schedule.
    async fn let_backups_decay(&self, start: usize) -> Result<()> {
        self.operators[0].drop_schedules().await?;
        self.world.clusters[0].nodes.iter().for_each(Node::stop);
        for decay in Decay::ALL.into_iter().cycle().skip(start).take(Decay::ALL.len()) {
            self.operators[1].meet_decay(decay).await?;
            removals::check(self.world)?;
        }
        Ok(())
    }

    /// The remedy begins during a storm.
    async fn lose_tablets(&self, faults: &mut Faults<'_>) -> Result<()> {
        let operator = &self.operators[0];
        let Some(loss) = operator.lose_tablets().await? else { return Ok(()) };
        let expected = operator.expect_remedy(&loss);
        events::sleep(self.random.scaled(10, 5_000)).await;
        futures::join!(operator.try_remedy(&loss), faults.storm()).1?;
        operator.check_remedy(&loss, &expected).await
    }

    pub(super) async fn pass(&self, ms: u64) -> Result<()> {
        self.world.skip(ms);
        events::sleep(WAKE_UP_MS).await;
        self.both(async |operator| operator.wait_for_schedules().await).await?;
        self.both(async |operator| operator.wait_for_jobs().await).await
    }

    /// Health is read after a new interval, and after two days without a backup: first on full storage, then paused.
    async fn miss_backups(&self) -> Result<()> {
        let read_health_after = async |ms| {
            self.world.skip(ms);
            events::sleep(WAKE_UP_MS).await;
            self.both(async |operator| operator.attempt(Step::ReadHealth).await).await
        };
        let second = &self.operators[1];
        second.run_schedules().await?;
        events::sleep(1_000).await;
        second.tell_schedules("ALTER", " EVERY 4 MINUTE").await?;
        read_health_after(3 * MINUTE_MS).await?;
        self.world.model().filled_ms = Some(clock::true_ms());
        self.world.model().storms.begin(clock::true_ms());
        for repository in REPOSITORIES {
            crate::lock(&bucket::named(repository).faults).full_for =
                self.world.nodes().map(|node| node.machine).collect();
        }
        read_health_after(self.random.scaled(100 * MINUTE_MS, 2 * DAY_MS)).await?;
        self.both(async |operator| operator.tell_schedules("PAUSE", "").await).await?;
        read_health_after(MINUTE_MS).await?;
        read_health_after(2 * DAY_MS).await
    }

    /// One cluster's schedules run often enough for snapshots and archives to expire.
    async fn pass_weeks(&self, has_hourly_runs: bool) -> Result<()> {
        let [operator, other] = &self.operators;
        other.tell_schedules("PAUSE", "").await?;
        let holds_base = operator.prepare_for_weeks().await?;
        let calm_ms = clock::true_ms();
        for _ in 0..DAILY_RUNS {
            operator.attempt(if holds_base { Step::ReadHealth } else { self.random.one_of(CHORES) }).await?;
            operator.wait_for_jobs().await?;
            operator.attempt(Step::Insert).await?;
            self.pass(self.random.between(DAY_MS + MINUTE_MS, 2 * DAY_MS)).await?;
        }
        if has_hourly_runs {
            for _ in 0..HOURLY_RUNS {
                self.pass(60 * MINUTE_MS).await?;
            }
            Check::ManyRuns.passed();
        }
        other.compare_surveys().await?;
        operator.check_archive_reach(calm_ms).await?;
        if operator.is_recommended { operator.check_vanished_database().await } else { Ok(()) }
    }

    /// A repository gets an index, which is then damaged or deleted. That must change no restore.
    async fn damage_index(&self) -> Result<()> {
        let [first, second] = &self.operators;
        first.back_up_until_indexed().await?;
        self.world.damage_index();
        // Only a leader without a cache reads the index.
        self.world.model().storms.interrupt(clock::true_ms());
        for frontend in self.world.nodes().filter(|node| node.role == Role::Frontend) {
            frontend.crash();
            frontend.restart();
        }
        first.settle().await?;
        first.attempt(Step::RestoreToTime).await?;
        first.check_archives().await?;
        second.settle().await?;
        second.recover_cluster(first).await?;
        Check::Index.passed();
        Ok(())
    }

    /// A year later nothing is left that the policies do not require.
    async fn check_a_year_later(&self) -> Result<()> {
        // A repair that began only after the year would leave the old replica in the trash.
        self.both(async |operator| operator.wait_for_replicas().await.map(drop)).await?;
        trace::note(format_args!("a year passes"));
        // A leader doubts a long jump of its clock for a day, and what is dropped then stays in the trash for another.
        let (calm_ms, is_abandoned) = (clock::true_ms() + DAY_MS, self.random.percent(ABANDONED_PERCENT));
        if is_abandoned {
            self.both(async |operator| operator.attempt(Step::EmptyDatabase).await).await?;
        }
        for days in [356, 7, 2] {
            self.pass(days * DAY_MS).await?;
            if !is_abandoned {
                self.both(async |operator| operator.attempt(Step::Insert).await).await?;
            }
            self.both(async |operator| operator.wait_for_schedules().await).await?;
        }
        self.both(async |operator| operator.check_retention().await).await?;
        self.both(async |operator| operator.check_archive_reach(calm_ms).await).await?;
        self.both(async |operator| operator.drop_schedules().await).await?;
        if let Some(lock) = self.world.object_lock {
            self.pass(lock.period_ms + MINUTE_MS).await?;
        }
        self.operators[0].drop_snapshots().await?;
        for days in [8, 8] {
            self.pass(days * DAY_MS).await?;
        }
        self.both(async |operator| operator.check_disks().await).await?;
        self.both(async |operator| operator.check_metadata().await).await?;
        self.operators[0].check_emptied_repositories().await
    }
}
