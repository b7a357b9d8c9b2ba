//! The course of one seed: work under faults, and then the checks that need calm.

use crate::faults::Faults;
use crate::model::retention::Removal;
use crate::operator::{Operator, Step};
use crate::os::{clock, events, storage};
use crate::random::Random;
use crate::trace;
use crate::world::{DAY_MS, World};
use anyhow::{Result, bail};
use futures::future::try_join_all;
use std::cell::Cell;
use std::path::Path;

/// 2027-01-01 00:00 UTC.
const NEW_YEAR_MS: u64 = 1_798_761_600_000;
/// The fewest and the most steps of each operator in a short seed.
const STEPS: (u64, u64) = (8, 30);
/// The short seeds that also check what is left a year later, which almost doubles their cost.
const AGEING_PERCENT: u64 = 20;
/// Of those, the ones whose operators empty a database first, and load nothing more.
const ABANDONED_PERCENT: u64 = 40;
/// Of the seeds without that year, those that end with the loss and recovery of a cluster.
const DISASTER_PERCENT: u64 = 30;
/// Of the others, those that end with lost tablets.
const LOST_TABLETS_PERCENT: u64 = 50;
/// How long the clusters run after time was skipped, before the operators go on.
const WAKE_UP_MS: u64 = 500;
/// A day of a long run ends once nothing has been written to storage for this long, or after the longest time.
const QUIET_MS: u64 = 400;
const LONGEST_DAY_MS: u64 = 5_000;

struct Scenario<'a> {
    world: &'a World,
    operators: [Operator<'a>; 2],
    random: Random,
}

/// `days` is 0 for a short seed.
pub(crate) async fn run(root: &Path, days: u64) -> Result<()> {
    let random = Random::new();
    // Shortly before midnight, often at the end of a month or year, so that periods change during a short seed too.
    let day = random.one_of([0, 31, 59, random.between(0, 364)]);
    clock::begin_at(NEW_YEAR_MS + day * DAY_MS - random.between(5_000, 60_000));
    trace::note(format_args!("it is {}", clock::true_date()));
    let world = World::new(root, days > 0, &random)?;
    let mut faults = Faults::new(&world);
    try_join_all(world.clusters.iter().map(|cluster| cluster.form())).await?;
    let operators = world.clusters.each_ref().map(|cluster| Operator::new(&world, cluster));
    let scenario = Scenario { world: &world, operators, random };
    for operator in &scenario.operators {
        operator.set_up().await?;
    }
    match days {
        0 => scenario.short(&mut faults).await?,
        _ => scenario.long(&mut faults, days).await?,
    }
    scenario.recover().await?;
    if days > 0 || scenario.random.percent(AGEING_PERCENT) {
        scenario.check_a_year_later().await?;
    } else if scenario.random.percent(DISASTER_PERCENT) {
        scenario.operators[1].recover_cluster(&scenario.operators[0]).await?;
    } else if scenario.random.percent(LOST_TABLETS_PERCENT) {
        scenario.lose_tablets(&mut faults).await?;
    }
    scenario.check_removals()
}

impl Scenario<'_> {
    /// Lets both operators do something at the same time.
    async fn both(&self, work: impl AsyncFn(&Operator<'_>) -> Result<()>) -> Result<()> {
        try_join_all(self.operators.iter().map(|operator| work(operator))).await.map(drop)
    }

    async fn short(&self, faults: &mut Faults<'_>) -> Result<()> {
        let (is_over, steps) = (Cell::new(false), self.random.scaled(STEPS.0, STEPS.1));
        let work = async {
            self.both(async |operator| operator.attempt(Step::CreateSchedule).await).await?;
            self.both(async |operator| operator.work(steps).await).await?;
            is_over.set(true);
            Ok(())
        };
        futures::try_join!(work, faults.run_storms(|| is_over.get())).map(drop)
    }

    /// Each day has a scheduled backup and a load in both clusters. Some have other steps, and a storm.
    async fn long(&self, faults: &mut Faults<'_>, days: u64) -> Result<()> {
        self.both(async |operator| operator.create_daily_schedule().await).await?;
        for day in 1..=days {
            self.world.skip(DAY_MS - events::now() % DAY_MS);
            let is_stormy = self.random.percent(6);
            let work = self.both(async |operator| {
                events::sleep(WAKE_UP_MS).await;
                operator.attempt(Step::Insert).await?;
                operator.work(if is_stormy { 4 } else { u64::from(self.random.percent(40)) }).await?;
                if day % 5 == 0 {
                    operator.attempt(Step::ReadJobs).await?;
                    operator.tend_schedules().await?;
                }
                Ok(())
            });
            futures::try_join!(work, async { if is_stormy { faults.storm().await } else { Ok(()) } })?;
            let busy = async { while events::within(QUIET_MS, storage::after_changes(1)).await.is_some() {} };
            events::within(LONGEST_DAY_MS, busy).await;
            if day % 30 == 0 {
                self.both(async |operator| operator.settle().await).await?;
                self.both(async |operator| operator.wait_for_replicas().await.map(drop)).await?;
                self.check_removals()?;
            }
        }
        Ok(())
    }

    /// Every job ends, every schedule catches up, and what is listed restores.
    async fn recover(&self) -> Result<()> {
        trace::note(format_args!("the faults have stopped"));
        self.both(async |operator| operator.settle().await).await?;
        self.both(async |operator| operator.revive_schedules().await).await?;
        self.both(async |operator| operator.check_policies().await).await?;
        self.both(async |operator| operator.check_archives().await).await?;
        self.both(async |operator| operator.check_notifications().await).await?;
        self.both(async |operator| operator.check_logs().await).await?;
        self.random.any(&self.operators).expect("an operator").verify_everything(2).await
    }

    /// The remedy begins during a storm.
    async fn lose_tablets(&self, faults: &mut Faults<'_>) -> Result<()> {
        let operator = &self.operators[0];
        let Some(loss) = operator.lose_tablets().await? else { return Ok(()) };
        events::sleep(self.random.scaled(500, 12_000)).await;
        futures::join!(operator.try_remedy(&loss), faults.storm()).1?;
        operator.check_remedy(&loss).await
    }

    async fn pass_days(&self, days: u64) -> Result<()> {
        self.world.skip(days * DAY_MS);
        events::sleep(WAKE_UP_MS).await;
        self.both(async |operator| operator.wait_for_schedules().await).await?;
        self.both(async |operator| operator.wait_for_jobs().await).await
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
            self.pass_days(days).await?;
            if !is_abandoned {
                self.both(async |operator| operator.attempt(Step::Insert).await).await?;
            }
            self.both(async |operator| operator.wait_for_schedules().await).await?;
        }
        self.both(async |operator| operator.check_retention(calm_ms).await).await?;
        self.both(async |operator| operator.drop_schedules().await).await?;
        self.operators[0].drop_snapshots().await?;
        for days in [8, 8] {
            self.pass_days(days).await?;
        }
        self.both(async |operator| operator.check_disks().await).await?;
        self.both(async |operator| operator.check_metadata().await).await?;
        self.operators[0].check_emptied_repositories().await
    }

    /// The invariant `retention`: no snapshot has gone that had to stay.
    fn check_removals(&self) -> Result<()> {
        let mut model = self.world.model();
        for at in 0..model.snapshots.len() {
            let snapshot = &model.snapshots[at];
            let Some(removed_ms) = snapshot.removed_ms.filter(|_| !snapshot.judged) else { continue };
            match model.judge_removal(snapshot, removed_ms) {
                Removal::Dropped => trace::count("checked: a snapshot was dropped"),
                Removal::Expired => trace::count("checked: a snapshot has expired"),
                Removal::Excused(why) => trace::excuse(why),
                Removal::Forbidden(why) => bail!("retention: a snapshot is gone although {why}: {snapshot:?}"),
            }
            model.snapshots[at].judged = true;
        }
        Ok(())
    }
}
