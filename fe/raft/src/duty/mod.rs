//! The loop that runs a leader's background work. It plans after a log entry, after a task's end and at the time that a
//! duty asks for. It keeps one task per key, and repeats a task that fails or panics after a growing delay.

mod agenda;
#[cfg(test)]
mod tests;

pub use agenda::{Agenda, Decision, Plan};

use crate::handle::Meta;
use coffer_fe_meta::state::State;
use coffer_stdx::retry::Policy;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::Instant;

/// Timers ignore the system clock, so this bounds how late the loop notices that it was set.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// After planning, the loop rests this many times as long, so that a stream of commits cannot keep a core busy.
const REST_FACTOR: u32 = 10;
/// Shorter rests are skipped, and longer ones cut.
const RESTS: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(200)];

/// A kind of background work. Each task gets a clone of it.
pub trait Duty: Clone + Send + 'static {
    /// Identifies a task. At most one runs per key.
    type Key: Ord + Clone + Debug + Send + 'static;

    /// Starts what is due. It follows every log entry, so keep it cheap and do no I/O.
    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Self::Key>);

    /// The task, which must be safe to abort at every await and to repeat. `planned_ms` is the time of its plan.
    fn run(self, key: Self::Key, planned_ms: u64) -> impl Future<Output = Result<()>> + Send + 'static;

    /// The delays after failures. A task is repeated for as long as it is due.
    fn backoff(_key: &Self::Key) -> Policy {
        Policy { attempts: u32::MAX, first_ms: 1_000, max_ms: 60_000 }
    }
}

/// The duties of one term as leader.
#[derive(Default)]
#[must_use]
pub struct Duties(Vec<Box<dyn Scheduled>>);

impl Duties {
    pub fn with(mut self, duty: impl Duty) -> Duties {
        self.0.push(Box::new(Running { duty, agenda: Agenda::default(), tasks: BTreeMap::new() }));
        self
    }
}

/// Runs fresh `duties` in each term in which this frontend leads, until `shutdown`. The end of a term aborts their
/// tasks. A send on `signal` makes the loop plan, for inputs that are not in the log.
pub async fn run(meta: &Meta, shutdown: &Shutdown, signal: &watch::Sender<()>, mut duties: impl FnMut() -> Duties) {
    meta.while_leading(shutdown, || lead(meta, signal.subscribe(), duties())).await;
}

async fn lead(meta: &Meta, mut signal: watch::Receiver<()>, Duties(mut duties): Duties) {
    let (began, mut applied, mut tasks) = (Instant::now(), meta.applied(), JoinSet::new());
    let elapsed_ms = || began.elapsed().as_millis() as u64;
    loop {
        applied.mark_unchanged();
        signal.mark_unchanged();
        let (planned, state) = (Instant::now(), meta.view(State::clone));
        let wakes = duties.iter_mut().filter_map(|duty| duty.plan(&state, elapsed_ms(), &mut tasks));
        let wait = wakes.min().map_or(MAX_SLEEP, |at_ms| Duration::from_millis(at_ms.saturating_sub(elapsed_ms())));
        let wake = Instant::now() + wait.min(MAX_SLEEP);
        drop(state);
        tracing::trace!(running = tasks.len(), took = ?planned.elapsed(), "planned the leader's duties");
        let rest = planned.elapsed() * REST_FACTOR;
        if rest >= RESTS[0] {
            tokio::time::sleep(rest.min(RESTS[1])).await;
        }
        let mut ended = tokio::select! {
            biased;
            Some(first) = tasks.join_next_with_id() => Some(first),
            changed = applied.changed() => if changed.is_ok() { None } else { return },
            _ = signal.changed() => None,
            () = tokio::time::sleep_until(wake) => None,
        };
        while let Some(joined) = ended {
            let (id, outcome) = joined.unwrap_or_else(|error| match error.is_panic() {
                true => (error.id(), Err(Error::bug(error.to_string()))),
                false => (error.id(), Ok(())),
            });
            duties.iter_mut().for_each(|duty| duty.ended(id, &outcome, elapsed_ms()));
            ended = tasks.try_join_next_with_id();
        }
    }
}

/// A duty with its tasks, whatever its key.
trait Scheduled: Send {
    /// Returns when to plan again.
    fn plan(&mut self, state: &State, elapsed_ms: u64, tasks: &mut JoinSet<Result<()>>) -> Option<u64>;
    /// Ignores the tasks of other duties.
    fn ended(&mut self, id: Id, outcome: &Result<()>, elapsed_ms: u64);
}

struct Running<D: Duty> {
    duty: D,
    agenda: Agenda<D::Key>,
    tasks: BTreeMap<Id, (D::Key, AbortHandle)>,
}

impl<D: Duty> Scheduled for Running<D> {
    fn plan(&mut self, state: &State, elapsed_ms: u64, tasks: &mut JoinSet<Result<()>>) -> Option<u64> {
        let planned_ms = now_ms();
        let decision = self.agenda.plan(planned_ms, elapsed_ms, |plan| {
            if catch_unwind(AssertUnwindSafe(|| self.duty.plan(state, plan))).is_err() {
                tracing::error!(
                    duty = std::any::type_name::<D>().trim_end_matches('>'),
                    "planning panicked; the other duties go on"
                );
            }
        });
        self.tasks.values().filter(|(key, _)| decision.stop.contains(key)).for_each(|(_, task)| task.abort());
        for key in decision.start {
            let task = tasks.spawn(self.duty.clone().run(key.clone(), planned_ms).boxed());
            self.tasks.insert(task.id(), (key, task));
        }
        decision.wake_ms
    }

    fn ended(&mut self, id: Id, outcome: &Result<()>, elapsed_ms: u64) {
        let Some((key, _)) = self.tasks.remove(&id) else { return };
        if let Err(error) = outcome {
            let duty = std::any::type_name::<D>().trim_end_matches('>').rsplit("::").next();
            match error.kind() {
                ErrorKind::Conflict | ErrorKind::NotLeader => {
                    tracing::debug!(duty, task = ?key, %error, "a task must wait")
                }
                _ => tracing::warn!(duty, task = ?key, %error, "a task failed; it is repeated if it is still due"),
            }
        }
        self.agenda.ended(&key, outcome.is_err().then(|| D::backoff(&key)), elapsed_ms);
    }
}
