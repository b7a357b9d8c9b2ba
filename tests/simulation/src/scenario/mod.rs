//! The course of one seed: work under faults, and then the checks that need calm.

mod endings;
mod removals;

use crate::arguments::Arguments;
use crate::faults::Faults;
use crate::model::DAY_MS;
use crate::operator::{LeaderFault, Operator, Step, migrations};
use crate::os::{bucket, clock, events};
use crate::planted::thresholds;
use crate::random::Random;
use crate::trace;
use crate::world::World;
use anyhow::Result;
use endings::Ending;
use futures::future::{select, try_join_all};
use std::cell::Cell;
use std::path::Path;
use std::pin::pin;

/// 2027-01-01 00:00 UTC.
const NEW_YEAR_MS: u64 = 1_798_761_600_000;
/// The fewest and the most steps of each operator in a short seed.
const STEPS: (u64, u64) = (8, 30);
/// In one seed of this many, the first cluster has the recommended schedule.
const RECOMMENDED_EVERY: u64 = 5;
/// How long the clusters run after time was skipped, before the operators go on.
const WAKE_UP_MS: u64 = 500;
/// A day of a long run ends once nothing has been written to storage for this long, or after the longest time.
const QUIET_MS: u64 = 400;
const LONGEST_DAY_MS: u64 = 5_000;
/// With `--recommended`, the machines are suspended between runs for this long, so the hourly schedule runs six times a day.
const RUN_INTERVAL_MS: u64 = DAY_MS / 6;

struct Scenario<'a> {
    world: &'a World,
    operators: [Operator<'a>; 2],
    random: Random,
}

pub(crate) async fn run(root: &Path, arguments: &Arguments) -> Result<()> {
    let (random, seed, days) = (Random::new(), arguments.seeds.start, arguments.days);
    // Shortly before midnight, often at the end of a month or year, so that periods change during a short seed too.
    let day = random.one_of([0, 31, 59, random.between(0, 364)]);
    clock::begin_at(NEW_YEAR_MS + day * DAY_MS - random.between(5_000, 60_000));
    trace::note(format_args!("it is {}", clock::true_date()));
    if arguments.links {
        return Box::pin(crate::links::run(root, seed)).await;
    }
    if arguments.long_jobs {
        return Box::pin(crate::long_jobs::run(root, seed)).await;
    }
    let ending = if days > 0 { Ending::Year } else { Ending::of(seed) };
    // The test forges wrong rows in a `__meta_` object.
    trace::note(format_args!("the low thresholds are {:?}", thresholds::lower(seed, ending != Ending::WrongRows)));
    let world = World::new(root, days > 0, &random)?;
    if arguments.fail_overs {
        return fail_over(&world, if seed.is_multiple_of(2) { LeaderFault::Frozen } else { LeaderFault::CutOff }).await;
    }
    let faults = Faults::new(&world);
    try_join_all(world.clusters.iter().map(|cluster| cluster.form())).await?;
    if arguments.migrations {
        let operators = world.clusters.each_ref().map(|cluster| Operator::new(&world, cluster, true));
        return Box::pin(migrations::run(&operators, &mut faults.without_damage())).await;
    }
    let mut faults = ending.restrict(faults);
    let operators = world.clusters.each_ref().map(|cluster| {
        Operator::new(
            &world,
            cluster,
            cluster.name == "a" && (arguments.recommended || seed.is_multiple_of(RECOMMENDED_EVERY)),
        )
    });
    let scenario = Scenario { world: &world, operators, random };
    for operator in &scenario.operators {
        operator.set_up().await?;
    }
    let course = Box::pin(async {
        match days {
            _ if arguments.recommended => return scenario.recommended(days).await,
            0 => scenario.short(&mut faults).await?,
            _ => scenario.long(&mut faults, days).await?,
        }
        scenario.recover().await?;
        Box::pin(scenario.end_with(ending, &mut faults)).await?;
        scenario.operators.iter().try_for_each(Operator::check_alarms)?;
        removals::check(&world)
    });
    let audits = pin!(scenario.both(async |operator| operator.audit_retention().await));
    select(course, audits).await.factor_first().0
}

/// Needs only one cluster.
async fn fail_over(world: &World, fault: LeaderFault) -> Result<()> {
    let cluster = &world.clusters[0];
    std::fs::create_dir(cluster.job_hold_dir())?;
    cluster.form().await?;
    let operator = Operator::new(world, cluster, false);
    operator.set_up().await?;
    Box::pin(operator.lose_leader_in_each_state(fault)).await?;
    removals::check(world)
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
            let busy = async { while events::within(QUIET_MS, bucket::after_changes(1)).await.is_some() {} };
            events::within(LONGEST_DAY_MS, busy).await;
            if day % 30 == 0 {
                self.both(async |operator| operator.settle().await).await?;
                self.both(async |operator| operator.wait_for_replicas().await.map(drop)).await?;
                removals::check(self.world)?;
            }
        }
        Ok(())
    }

    /// The first cluster changes its tables between the runs of the recommended schedule, and the second restores them.
    async fn recommended(&self, days: u64) -> Result<()> {
        let [operator, other] = &self.operators;
        self.world.skip(RUN_INTERVAL_MS / 2);
        operator.create_daily_schedule().await?;
        operator.run_schedules().await?;
        let start_ms = clock::true_ms();
        for _ in 0..days {
            for _ in 0..DAY_MS / RUN_INTERVAL_MS {
                operator.attempt(Step::Insert).await?;
                operator
                    .attempt(self.random.one_of([Step::Insert, Step::Update, Step::Delete, Step::Overwrite]))
                    .await?;
                self.pass(RUN_INTERVAL_MS).await?;
            }
            operator.check_recommended(start_ms, RUN_INTERVAL_MS).await?;
            other.compare_surveys().await?;
            other.restore_last_week(operator, start_ms).await?;
            removals::check(self.world)?;
        }
        operator.check_vanished_database().await?;
        operator.check_alarms()
    }

    /// Every job ends, every schedule catches up, and what is listed restores.
    async fn recover(&self) -> Result<()> {
        trace::note(format_args!("the faults have stopped"));
        self.both(async |operator| operator.settle().await).await?;
        removals::check(self.world)?;
        self.both(async |operator| operator.revive_schedules().await).await?;
        self.random.any(&self.operators).expect("an operator").compare_surveys().await?;
        self.both(async |operator| operator.check_policies().await).await?;
        self.both(async |operator| operator.check_archives().await).await?;
        self.both(async |operator| operator.check_all_clear().await).await?;
        self.both(async |operator| operator.check_notifications().await).await?;
        self.both(async |operator| operator.check_logs().await).await?;
        self.random.any(&self.operators).expect("an operator").verify_everything(2).await
    }
}
