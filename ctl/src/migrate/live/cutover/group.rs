//! Makes the cutovers of several databases one: they pause together, and are all committed or all rolled back. No I/O.
//!
//! This is a two-phase commit. Each paused source names the *coordinator*, which is the first of them. The others are
//! *prepared* once they are verified, by recording the standby's snapshot. Only then is the coordinator committed. The
//! others leave their pause only after the coordinator has, and in the same direction, whichever run gets there.

use super::machine::{Cutover, Facts, Outcome, Step, unfinished};
use crate::migrate::live::marks::{self, MOVED_SNAPSHOT, MOVED_WITH, Phase};
use coffer_stdx::Result;
use std::collections::BTreeMap;

pub(super) type Steps = BTreeMap<String, Step>;

#[derive(Debug, Default)]
pub(super) struct Group {
    running: BTreeMap<String, Cutover>,
    pub(super) outcomes: BTreeMap<String, Outcome>,
    /// Chosen when the write pause begins.
    coordinator: Option<String>,
    /// Why the databases that are not committed are rolled back.
    pub(super) failure: Option<String>,
}

/// What a database does in this round.
enum Turn {
    Take(Step),
    /// Wait until the coordinator has been rolled back.
    Hold,
    /// Wait until the coordinator has been committed.
    Prepared,
}

impl Group {
    /// Call this before the write pause.
    pub(super) fn add(&mut self, name: &str, run: &str) {
        self.running.insert(name.to_owned(), Cutover::new(run.to_owned()));
    }

    pub(super) fn is_over(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn fail(&mut self, reason: &str) {
        let reason = self.failure.get_or_insert_with(|| reason.to_owned());
        self.running.values_mut().for_each(|machine| machine.fail(reason));
    }

    pub(super) fn record(&mut self, name: &str, step: &Step, result: &Result<()>) {
        self.running.get_mut(name).into_iter().for_each(|machine| machine.record(step, result));
    }

    /// The steps that may run side by side now. `facts` has every database that was added.
    pub(super) fn next(&mut self, facts: &BTreeMap<String, Facts>) -> Steps {
        let (mut steps, mut prepared) = (Steps::new(), 0);
        self.share_failure();
        for (name, mut machine) in std::mem::take(&mut self.running) {
            match self.turn(&name, &mut machine, facts) {
                Turn::Take(Step::Finish(outcome)) => {
                    self.outcomes.insert(name, outcome);
                    continue;
                }
                Turn::Take(step) => drop(steps.insert(name.clone(), step)),
                Turn::Prepared => prepared += 1,
                Turn::Hold => {}
            }
            self.running.insert(name, machine);
        }
        self.share_failure();
        let are_all = |is: fn(&Step) -> bool| steps.values().filter(|step| is(step)).count() == self.running.len();
        let (are_caught_up, are_ready) = (
            are_all(|step| matches!(step, Step::Pause(_))),
            are_all(|step| matches!(step, Step::Pause(_) | Step::CatchUp)),
        );
        let goes_on = self.failure.is_none();
        if are_caught_up && self.coordinator.is_none() {
            self.coordinator = steps.keys().next().cloned();
        }
        steps.retain(|name, step| match (&mut *step, &self.coordinator) {
            (Step::Pause(change), Some(coordinator)) => {
                change.set.insert(MOVED_WITH.to_owned(), coordinator.clone());
                goes_on
            }
            // A database that has caught up would fall behind while it waits for the others.
            (Step::Pause(_) | Step::CatchUp, _) => {
                *step = Step::CatchUp;
                goes_on && are_ready
            }
            (Step::LastPass, _) => goes_on,
            (Step::Commit(_), Some(coordinator)) if coordinator == name => {
                goes_on && prepared + 1 == self.running.len()
            }
            _ => true,
        });
        steps
    }

    fn share_failure(&mut self) {
        let failed = self.running.iter().filter_map(|(name, machine)| Some((name, machine.failure()?)));
        let ended = self.outcomes.iter().filter_map(|(name, outcome)| Some((name, outcome.reason()?)));
        if let Some(reason) = ended.chain(failed).next().map(|(name, reason)| format!("{name}: {reason}")) {
            self.fail(&reason);
        }
    }

    fn turn(&self, name: &String, machine: &mut Cutover, all: &BTreeMap<String, Facts>) -> Turn {
        let facts = &all[name];
        let Some(source) = facts.source.as_ref().ok().filter(|source| marks::phase(source).0 == Phase::Paused) else {
            return Turn::Take(machine.next(facts));
        };
        let (run, named) = (marks::phase(source).1, source.get(MOVED_WITH));
        if named == Some(name) {
            return Turn::Take(machine.next(facts));
        }
        let decision = match named.map(|coordinator| (coordinator, all.get(coordinator).map(|found| &found.source))) {
            // The cluster has removed the name when the source took writes, or `cofferctl` 0.3.0 has paused it.
            None => Phase::Aborted,
            Some((coordinator, None)) => {
                return Turn::Take(unfinished(&format!(
                    "it was paused together with database {coordinator}. Repeat that command with all its databases"
                )));
            }
            Some((_, Some(Err(error)))) => return Turn::Take(machine.wait(error.message())),
            Some((_, Some(Ok(other)))) => {
                Some(marks::phase(other)).filter(|(_, by)| *by == run).map_or(Phase::Aborted, |(phase, _)| phase)
            }
        };
        if decision == Phase::Committed {
            return Turn::Take(machine.follow_commit(source, facts));
        }
        match (machine.next(facts), decision) {
            (Step::Commit(_), Phase::Aborted) => {
                machine.fail("a source was made writable during the pause");
                Turn::Hold
            }
            (step, Phase::Aborted) => Turn::Take(step),
            _ if named.is_some_and(|coordinator| self.outcomes.contains_key(coordinator)) => Turn::Take(unfinished(
                "the cutover that paused it is neither committed nor rolled back. The source is read-only; run the same command again",
            )),
            (Step::Resume(_), _) => Turn::Hold,
            (Step::Commit(_), _) if source.contains_key(MOVED_SNAPSHOT) => Turn::Prepared,
            (Step::Commit(mut change), _) => {
                change.set.retain(|key, _| key == MOVED_SNAPSHOT);
                Turn::Take(Step::Prepare(change))
            }
            (step, _) => Turn::Take(step),
        }
    }
}
