//! The cutover as a state machine, without I/O. Its inputs are both databases' properties and each step's result.
//!
//! The source stores the `Phase`. A cutover moves it from `Ready` to `Paused`, then to `Committed` or `Aborted`, each
//! time by compare-and-set. The target becomes writable only after `Committed` was read, and a committed source never
//! does. Replies can be lost, so each step is chosen from the properties that the clusters report.

use crate::migrate::database::{Properties, STANDBY, get, is_on};
use crate::migrate::live::marks::{self, BY_CUTOVER, Change, MIGRATION, MOVED_SNAPSHOT, MOVED_TO, OPENED, Phase, Role};
use coffer_stdx::{Error, ErrorKind, Result};

/// A cutover starts to roll back after this many failed steps, and abandons the rollback after as many again.
const MAX_FAILURES: u32 = 60;
/// A failed `Step::CatchUp` adds this many extra failures toward `MAX_FAILURES`.
const CATCH_UP_FAILURE_WEIGHT: u32 = 12;
const LACKS_LAST_PASS: &str = "the target lacks the last pass of this cutover, as after a metadata recovery, so it was not opened. Import newer \
    metadata there, or set the source's property read_only to false and run the command again";

/// The state observed before a step.
#[derive(Debug)]
pub(super) struct Facts {
    pub(super) source: Result<Properties>,
    pub(super) target: Result<Properties>,
    /// Whether writes to the source have been paused for longer than `--max-pause`.
    pub(super) overdue: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Take over from an earlier cutover, or roll back. Either ends any write pause on the source.
    Resume(Change),
    /// Run and verify backup-and-restore passes while the source still accepts writes.
    CatchUp,
    Pause(Change),
    /// Wait for the source's open loads, then run and verify the final backup-and-restore pass.
    LastPass,
    /// Record on the source that the standby is verified, so that any run can commit once the coordinator has.
    Prepare(Change),
    Commit(Change),
    /// Open the target for writes.
    Open(Change),
    /// Clear the target's `STANDBY_OWNER`, so that a `--follow` process can continue.
    Release(Change),
    Wait,
    Finish(Outcome),
}

impl Step {
    /// What the progress display says during the step, and after it.
    pub(super) fn states(&self) -> [&'static str; 2] {
        match self {
            Step::CatchUp => ["copying", "caught_up"],
            Step::Pause(_) => ["paused"; 2],
            Step::LastPass => ["in_the_last_pass", "verified"],
            Step::Prepare(_) => ["verified"; 2],
            Step::Commit(_) | Step::Open(_) => ["opening"; 2],
            Step::Resume(_) | Step::Release(_) | Step::Wait | Step::Finish(_) => ["waiting"; 2],
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The target was verified and accepts writes.
    Moved,
    /// The source is as it was before, and the target is still a standby.
    RolledBack(String),
    /// This process can neither finish nor undo the cutover, for the given reason.
    Unfinished(String),
}

impl Outcome {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Outcome::Moved => "cut_over",
            Outcome::RolledBack(_) => "rolled_back",
            Outcome::Unfinished(_) => "unfinished",
        }
    }

    pub(super) fn reason(&self) -> Option<&str> {
        match self {
            Outcome::Moved => None,
            Outcome::RolledBack(reason) | Outcome::Unfinished(reason) => Some(reason),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Starting,
    CatchingUp,
    CaughtUp,
    Verified,
}

/// The state of one cutover run. A new run needs no local state from an earlier one.
#[derive(Debug)]
pub(super) struct Cutover {
    run: String,
    stage: Stage,
    /// The reason for the rollback, once one has started.
    failure: Option<String>,
    failed_steps: u32,
    /// The error of the last step. `next` clears it and waits before the retry.
    last_error: Option<String>,
    released: bool,
}

impl Cutover {
    pub(super) fn new(run: String) -> Cutover {
        Cutover { run, stage: Stage::Starting, failure: None, failed_steps: 0, last_error: None, released: false }
    }

    /// Starts a rollback, unless the cutover is committed.
    pub(super) fn fail(&mut self, reason: &str) {
        if self.failure.is_none() {
            (self.failure, self.failed_steps) = (Some(reason.to_owned()), 0);
        }
    }

    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Like [`Cutover::next`], for a paused source whose coordinator is committed.
    pub(super) fn follow_commit(&mut self, source: &Properties, facts: &Facts) -> Step {
        match (self.last_error.take(), &facts.target) {
            (Some(error), _) => self.wait(&error),
            (None, Err(error)) => self.wait(error.message()),
            // The source was read before it was prepared.
            _ if !source.contains_key(MOVED_SNAPSHOT) => self.wait("its cutover was committed without it"),
            (None, Ok(target)) if marks::lacks_last_pass(source, target) => unfinished(LACKS_LAST_PASS),
            (None, Ok(target)) => Step::Commit(marks::commit(source, target, marks::phase(source).1)),
        }
    }

    pub(super) fn record(&mut self, step: &Step, result: &Result<()>) {
        let is_final =
            |error: &Error| matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Invalid | ErrorKind::Denied);
        match (step, result) {
            (Step::CatchUp, Ok(())) => self.stage = Stage::CaughtUp,
            (Step::LastPass, Ok(())) => self.stage = Stage::Verified,
            (Step::Release(_), _) => self.released = true,
            (_, Ok(())) => {}
            (Step::LastPass, Err(error)) => self.fail(error.message()),
            (Step::CatchUp, Err(error)) if is_final(error) => self.fail(error.message()),
            (_, Err(error)) => {
                self.failed_steps += if *step == Step::CatchUp { CATCH_UP_FAILURE_WEIGHT } else { 0 };
                self.stage = if *step == Step::CatchUp { Stage::CatchingUp } else { self.stage };
                self.last_error = Some(error.message().to_owned());
            }
        }
    }

    pub(super) fn next(&mut self, facts: &Facts) -> Step {
        if let Some(error) = self.last_error.take() {
            return self.wait(&error);
        }
        let opened = facts.target.as_ref().ok().filter(|target| marks::is_opened(target));
        let source = match &facts.source {
            Ok(source) => source,
            Err(_) if opened.is_some_and(|target| get(target, OPENED) == BY_CUTOVER) => {
                return Step::Finish(Outcome::Moved);
            }
            Err(error) => return self.wait(error.message()),
        };
        match marks::phase(source) {
            (Phase::Committed, _) => self.roll_forward(source, facts),
            _ if opened.is_some() => unfinished(
                "the target was opened for writes by something else. The source was left as it is; make sure that it takes no writes",
            ),
            (phase, run) if run == self.run => self.advance(phase, source, facts),
            _ if self.stage > Stage::Starting && source.is_empty() => {
                self.fail("the source database was dropped or renamed");
                self.finish_rollback(facts)
            }
            _ if self.stage > Stage::Starting => unfinished("another run of --cutover has taken over"),
            (phase, _) => match &facts.target {
                // The target may have been promoted since an earlier run paused the source.
                Err(error) if phase == Phase::Paused => self.wait(error.message()),
                _ => Step::Resume(marks::resume(source, Phase::Ready, &self.run)),
            },
        }
    }

    /// Chooses the next step when the source's `CUTOVER` property holds this run's id.
    fn advance(&mut self, phase: Phase, source: &Properties, facts: &Facts) -> Step {
        self.stage = self.stage.max(Stage::CatchingUp);
        if facts.overdue {
            self.fail("the pause exceeded --max-pause");
        }
        match (phase, self.stage) {
            (Phase::Aborted, _) => self.finish_rollback(facts),
            _ if self.failure.is_some() => Step::Resume(marks::resume(source, Phase::Aborted, &self.run)),
            (Phase::Ready, Stage::CatchingUp) => Step::CatchUp,
            (_, stage) => match &facts.target {
                Err(error) => self.wait(error.message()),
                Ok(_) if phase == Phase::Ready => Step::Pause(marks::pause(source, &self.run)),
                Ok(target) if stage == Stage::Verified => Step::Commit(marks::commit(source, target, &self.run)),
                Ok(_) => Step::LastPass,
            },
        }
    }

    fn roll_forward(&mut self, source: &Properties, facts: &Facts) -> Step {
        match &facts.target {
            Err(error) => self.wait(error.message()),
            Ok(target) if get(target, MIGRATION) != get(source, MOVED_TO) => {
                let address = marks::moved_elsewhere(source, target).unwrap_or("an unknown address");
                unfinished(&format!(
                    "the source has been cut over to another target, at {address}. To move it on, use --from {address}. \
                     If the database was dropped there, set the source's property read_only to false, and migrate it again"
                ))
            }
            Ok(target) if is_on(target, STANDBY) && marks::lacks_last_pass(source, target) => {
                unfinished(LACKS_LAST_PASS)
            }
            Ok(target) if is_on(target, STANDBY) => Step::Open(marks::open(target, BY_CUTOVER)),
            Ok(_) => Step::Finish(Outcome::Moved),
        }
    }

    fn finish_rollback(&self, facts: &Facts) -> Step {
        match &facts.target {
            Ok(target) if !self.released && Role::of_owner(target) == Some(Role::Cutover) => {
                Step::Release(marks::set_owner(target, ""))
            }
            _ => {
                let reason = self.failure.as_deref().unwrap_or("the source was made writable during the pause");
                Step::Finish(Outcome::RolledBack(reason.to_owned()))
            }
        }
    }

    pub(super) fn wait(&mut self, error: &str) -> Step {
        self.failed_steps += 1;
        if self.failed_steps >= MAX_FAILURES {
            if self.failure.is_some() {
                return unfinished(&format!("{error}. The source may be read-only; run the same command again"));
            }
            self.fail(error);
        }
        Step::Wait
    }
}

pub(super) fn unfinished(reason: &str) -> Step {
    Step::Finish(Outcome::Unfinished(reason.to_owned()))
}

#[cfg(test)]
mod tests;
