//! Tests of the agenda, and of the loop on a state without a log.

use super::*;
use coffer_fe_meta::command::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::mpsc;

const BACKOFF: Policy = Policy { attempts: u32::MAX, first_ms: 1_000, max_ms: 4_000 };
/// The wall clock is far from the monotonic one.
const WALL_MS: u64 = 5_000_000;

fn plan(agenda: &mut Agenda<u8>, at_ms: u64, decide: impl FnOnce(&mut Plan<'_, u8>)) -> (Vec<u8>, Option<u64>) {
    let decision = agenda.plan(WALL_MS + at_ms, at_ms, decide);
    (decision.start, decision.wake_ms)
}

#[test]
fn a_key_has_one_task_and_failures_double_its_delay_until_a_success() {
    let (mut agenda, mut at_ms) = (Agenda::default(), 0);
    for delay_ms in [1_000, 2_000, 4_000, 4_000] {
        assert_eq!(
            plan(&mut agenda, at_ms, |plan| [1, 1].into_iter().for_each(|key| plan.start(key))),
            (vec![1], None)
        );
        agenda.ended(&1, Some(BACKOFF), at_ms);
        assert_eq!(plan(&mut agenda, at_ms, |_| ()), (vec![], None), "a plan without the key keeps its backoff");
        at_ms += delay_ms;
        assert_eq!(plan(&mut agenda, at_ms - 1, |plan| plan.start(1)), (vec![], Some(at_ms)));
    }
    plan(&mut agenda, at_ms, |plan| plan.start(1));
    agenda.ended(&1, None, at_ms);
    assert_eq!(plan(&mut agenda, at_ms, |plan| plan.start(1)), (vec![], Some(at_ms + 100)), "it must not spin");
    plan(&mut agenda, at_ms + 100, |plan| plan.start(1));
    agenda.ended(&1, Some(BACKOFF), at_ms + 100);
    assert_eq!(plan(&mut agenda, at_ms + 100, |plan| plan.start(1)), (vec![], Some(at_ms + 1_100)));
}

#[test]
fn an_interval_counts_from_the_last_start_unless_that_failed_or_was_forgotten() {
    let mut agenda = Agenda::default();
    let mut step = |at_ms, has_failed: bool, before: fn(&mut Plan<'_, u8>)| {
        let planned = plan(&mut agenda, at_ms, |plan| {
            before(plan);
            plan.start_every(1, Duration::from_secs(10));
        });
        planned.0.iter().for_each(|key| agenda.ended(key, has_failed.then_some(BACKOFF), at_ms));
        planned
    };
    assert_eq!(step(0, false, |_| ()), (vec![1], None));
    assert_eq!(step(9_999, false, |_| ()), (vec![], Some(10_000)));
    assert_eq!(step(10_000, true, |_| ()), (vec![1], None));
    assert_eq!(step(11_000, false, |_| ()), (vec![1], None));
    assert_eq!(step(12_000, false, |plan| plan.forget_starts()), (vec![1], None));
    plan(&mut agenda, 13_000, |_| ());
    assert_eq!(plan(&mut agenda, 13_000, |plan| plan.start_every(1, Duration::MAX)), (vec![1], None));
}

#[test]
fn the_earliest_wall_clock_time_sets_the_wake_up() {
    let times = [WALL_MS - 1, WALL_MS + 50, WALL_MS + 900, WALL_MS + 70, u64::MAX];
    let ask =
        |plan: &mut Plan<'_, u8>| assert_eq!(times.map(|at| plan.has_reached(at)), [true, true, false, false, false]);
    assert_eq!(plan(&mut Agenda::default(), 50, ask), (vec![], Some(70)));
}

/// Has a task for each database. The task of `panics` does so, and the others never end.
#[derive(Clone)]
struct Databases {
    plans: Arc<AtomicU32>,
    events: mpsc::UnboundedSender<String>,
}

/// Reports the end of a task.
struct Guard(mpsc::UnboundedSender<String>, String);

impl Drop for Guard {
    fn drop(&mut self) {
        let _ = self.0.send(format!("{} ended", self.1));
    }
}

impl Duty for Databases {
    type Key = String;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, String>) {
        self.plans.fetch_add(1, Ordering::Relaxed);
        plan.stop(|name| state.find_database(name).is_none());
        state.databases.values().for_each(|database| plan.start(database.name.clone()));
    }

    async fn run(self, name: String, _: u64) -> Result<()> {
        self.events.send(format!("{name} started")).unwrap();
        let guard = Guard(self.events, name);
        assert_ne!(guard.1, "panics");
        std::future::pending().await
    }

    fn backoff(_: &String) -> Policy {
        Policy { first_ms: 1, ..BACKOFF }
    }
}

#[derive(Clone)]
struct Broken;

impl Duty for Broken {
    type Key = ();

    fn plan(&mut self, _: &State, _: &mut Plan<'_, ()>) {
        panic!("a fault in one duty");
    }

    async fn run(self, (): (), _: u64) -> Result<()> {
        unreachable!("nothing is started")
    }
}

#[tokio::test]
async fn the_loop_follows_the_log_survives_panics_and_sleeps_when_idle() {
    let (meta, shutdown, plans) = (Meta::in_memory(), Shutdown::new(), Arc::new(AtomicU32::new(0)));
    let (events, mut seen) = mpsc::unbounded_channel();
    let duties = || Duties::default().with(Broken).with(Databases { plans: plans.clone(), events: events.clone() });
    let mut expect = async |wanted: &[&str]| {
        for event in wanted {
            assert_eq!(tokio::time::timeout(Duration::from_secs(20), seen.recv()).await.unwrap().unwrap(), *event);
        }
    };
    let create = async |name: &str| meta.propose(Command::CreateDatabase { name: name.to_owned() }).await.unwrap();
    let script = async {
        create("a").await;
        expect(&["a started"]).await;
        let db = meta.view(|state| state.database("a").unwrap().id);
        create("b").await;
        expect(&["b started"]).await;
        // Nothing is due, so any plan in this time would be a poll.
        let before = plans.load(Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        assert_eq!(plans.load(Ordering::Relaxed), before);
        meta.propose(Command::DropDatabase { db }).await.unwrap();
        expect(&["a ended"]).await;
        create("panics").await;
        expect(&["panics started", "panics ended", "panics started"]).await;
        shutdown.begin();
    };
    let signal = watch::Sender::new(());
    tokio::join!(run(&meta, &shutdown, &signal, duties), script);
    while seen.recv().await.unwrap() != "b ended" {}
}
