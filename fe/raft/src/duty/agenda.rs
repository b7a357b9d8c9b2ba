//! Decides which of a duty's tasks start now, and when to plan again. Pure.

use coffer_stdx::retry::Policy;
use std::collections::BTreeMap;
use std::time::Duration;

/// The least time between two starts of one task, so that one which stays due cannot spin.
const MIN_INTERVAL_MS: u64 = 100;
/// A task's failures are forgotten if no plan has named it this long after its retry was due.
const FORGET_FAILURES_MS: u64 = 60_000;

/// The running tasks of one duty and the backoff of its failed ones. Times are monotonic milliseconds.
#[derive(Debug)]
pub struct Agenda<K> {
    tasks: BTreeMap<K, Task>,
}

#[derive(Debug, Default)]
struct Task {
    is_running: bool,
    /// Whether the current plan has asked about it.
    is_named: bool,
    started_ms: Option<u64>,
    failures: u32,
    ready_ms: u64,
}

impl<K> Default for Agenda<K> {
    fn default() -> Agenda<K> {
        Agenda { tasks: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> Agenda<K> {
    /// Lets `decide` start and stop tasks. `now_ms` is wall-clock time; `elapsed_ms` is monotonic.
    pub fn plan(&mut self, now_ms: u64, elapsed_ms: u64, decide: impl FnOnce(&mut Plan<'_, K>)) -> Decision<K> {
        let decision = Decision { start: Vec::new(), stop: Vec::new(), wake_ms: None };
        let mut plan = Plan { now_ms, elapsed_ms, tasks: &mut self.tasks, decision };
        decide(&mut plan);
        let decision = plan.decision;
        self.tasks.retain(|_, task| {
            let kept_ms = task.ready_ms + if task.failures > 0 { FORGET_FAILURES_MS } else { 0 };
            std::mem::take(&mut task.is_named) || task.is_running || elapsed_ms < kept_ms
        });
        decision
    }

    /// Records the end of a task. With `backoff`, it has failed and waits by that policy.
    pub fn ended(&mut self, key: &K, backoff: Option<Policy>, elapsed_ms: u64) {
        let Some(task) = self.tasks.get_mut(key) else { return };
        task.is_running = false;
        task.failures = if backoff.is_some() { task.failures.saturating_add(1) } else { 0 };
        if let Some(policy) = backoff {
            task.ready_ms = elapsed_ms + policy.ceiling(task.failures.saturating_add(1)).as_millis() as u64;
        }
    }
}

/// The result of a plan.
#[derive(Debug)]
#[non_exhaustive]
pub struct Decision<K> {
    pub start: Vec<K>,
    pub stop: Vec<K>,
    /// The monotonic time of the next plan, unless the state changes or a task ends first.
    pub wake_ms: Option<u64>,
}

/// One pass over a duty. Asking about a task that must wait also schedules the next pass.
#[derive(Debug)]
pub struct Plan<'a, K> {
    now_ms: u64,
    elapsed_ms: u64,
    tasks: &'a mut BTreeMap<K, Task>,
    decision: Decision<K>,
}

impl<K: Ord + Clone> Plan<'_, K> {
    /// The wall-clock time.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Whether the wall clock has reached `at_ms`.
    pub fn has_reached(&mut self, at_ms: u64) -> bool {
        self.is_past(self.elapsed_ms.saturating_add(at_ms.saturating_sub(self.now_ms)))
    }

    /// Whether the task is neither running nor waiting for a retry.
    pub fn is_ready(&mut self, key: &K) -> bool {
        let Some(task) = self.tasks.get_mut(key) else { return true };
        task.is_named = true;
        let ready_ms = task.ready_ms;
        !task.is_running && self.is_past(ready_ms)
    }

    /// Whether the task is ready, and last started `interval` ago or failed. A plan that does not name it resets the wait.
    pub fn has_waited(&mut self, key: &K, interval: Duration) -> bool {
        let started_ms = self.tasks.get(key).filter(|task| task.failures == 0).and_then(|task| task.started_ms);
        let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
        self.is_ready(key) && started_ms.is_none_or(|at_ms| self.is_past(at_ms.saturating_add(interval_ms)))
    }

    /// Ends the waits of [`Plan::has_waited`].
    pub fn forget_starts(&mut self) {
        self.tasks.values_mut().for_each(|task| task.started_ms = None);
    }

    /// When the task last started, for serving the longest wait first.
    pub fn started_ms(&self, key: &K) -> Option<u64> {
        self.tasks.get(key)?.started_ms
    }

    /// The running tasks, including those that this plan has started.
    pub fn running(&self) -> impl Iterator<Item = &K> {
        self.tasks.iter().filter(|(_, task)| task.is_running).map(|(key, _)| key)
    }

    /// Starts the task if it is ready.
    pub fn start(&mut self, key: K) {
        if self.is_ready(&key) {
            let task = self.tasks.entry(key.clone()).or_default();
            (task.is_running, task.started_ms) = (true, Some(self.elapsed_ms));
            task.ready_ms = self.elapsed_ms + MIN_INTERVAL_MS;
            self.decision.start.push(key);
        }
    }

    /// Starts the task if it [has waited](Plan::has_waited).
    pub fn start_every(&mut self, key: K, interval: Duration) {
        if self.has_waited(&key, interval) {
            self.start(key);
        }
    }

    /// Aborts the running tasks that match. Otherwise a task runs to its end, even if it is no longer due.
    pub fn stop(&mut self, matches: impl Fn(&K) -> bool) {
        self.decision.stop = self.running().filter(|key| matches(key)).cloned().collect();
    }

    fn is_past(&mut self, at_ms: u64) -> bool {
        if at_ms > self.elapsed_ms {
            self.decision.wake_ms = Some(self.decision.wake_ms.map_or(at_ms, |known| known.min(at_ms)));
        }
        at_ms <= self.elapsed_ms
    }
}
