//! What the log knows about the leaders' clocks; see `docs/design/clock.md`.
//!
//! A jump forward looks like a shutdown. Either is *in doubt* for a day, during which nothing ages by it.

use super::lags::{Lags, MIN_LAG_MS, TICK_MS};
use coffer_stdx::time::Lag;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::ops::Range;

const DAY_MS: u64 = 86_400_000;
/// Two consecutive readings that differ by more are a jump, a correction or a setback.
pub const MAX_SKEW_MS: u64 = 600_000;
/// A larger step is *long*: more likely a wrong clock than a shutdown.
pub const LONG_STEP_MS: u64 = 14 * DAY_MS;
/// How long a step is remembered, not counting long jumps.
const DOUBT_MS: u64 = DAY_MS;

/// The readings before and after a clock was set, or may have been.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Step {
    pub from_ms: u64,
    pub to_ms: u64,
}

impl Step {
    /// The step, if a clock showed `after_ms` when `elapsed_ms` had passed since it showed `before_ms`.
    pub fn between(before_ms: u64, elapsed_ms: u64, after_ms: u64) -> Option<Step> {
        // The process may have been frozen between a reading and the measurement, which must not look like a step back.
        let from_ms = if after_ms < before_ms { before_ms } else { after_ms.min(before_ms + elapsed_ms) };
        Some(Step { from_ms, to_ms: after_ms }).filter(|step| step.size_ms() > MIN_LAG_MS)
    }

    pub fn size_ms(&self) -> u64 {
        self.to_ms.abs_diff(self.from_ms)
    }

    /// Whether the two differ by no more than the time between readings and some drift.
    fn matches(&self, other: &Step) -> bool {
        self.size_ms().abs_diff(other.size_ms()) <= 2 * TICK_MS + self.size_ms() / 100
    }

    pub fn is_long(&self) -> bool {
        self.size_ms() > LONG_STEP_MS
    }
}

/// Empty before feature version 14.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Clock {
    /// The highest reading since the last step back.
    pub(crate) read_ms: u64,
    /// The highest time given to a change. A burst takes it beyond `read_ms`.
    pub issued_ms: u64,
    /// The forward steps that are in doubt, oldest first.
    pub jumps: Vec<Step>,
    /// The latest step that undid such jumps, or a setback.
    pub correction: Option<Step>,
    /// Whether it undid less than half of a jump. That may have been a shutdown, and the correction the real fault.
    pub is_partial: bool,
    /// The latest step back that no jump explains.
    pub setback: Option<Step>,
    /// The ids that were issued between the latest step back and the return from it.
    pub ids_while_behind: Range<u64>,
    /// The errors that get no markers. Empty before feature version 20.
    #[serde(default, skip_serializing_if = "Lags::is_empty")]
    lags: Lags,
}

/// What a reading means for the times recorded before it.
pub(crate) enum Verdict {
    Valid,
    /// Those since a jump were ahead.
    Corrected(Redating),
    /// The clock went back, and it is unknown since when it was ahead, if at all.
    SetBack(Redating),
    /// The clock is back where it was before a setback, so those in between were behind.
    Returned,
}

/// Moves times from before a step back to the latest that they can have been. Keeps their order.
pub(crate) struct Redating {
    undone: Vec<Step>,
    step: Step,
}

impl Redating {
    pub(crate) fn apply(&self, at_ms: u64) -> u64 {
        let valid_ms = self.undone.first().map_or(0, |jump| jump.from_ms);
        // A burst just before the jump has times a little after its last reading.
        if at_ms <= valid_ms + TICK_MS {
            return at_ms;
        }
        let skipped: u64 = self.undone.iter().map(|jump| jump.to_ms.saturating_sub(at_ms.max(jump.from_ms))).sum();
        let age_ms = self.step.from_ms.saturating_sub(at_ms + skipped);
        self.step.to_ms.saturating_sub(age_ms + 1).clamp(valid_ms + 1, at_ms)
    }
}

impl Clock {
    pub(crate) fn is_unused(&self) -> bool {
        self.read_ms == 0
    }

    /// When [`Clock::needs_tick`] becomes true, unless the clock is set.
    pub fn next_tick_ms(&self) -> u64 {
        self.read_ms + TICK_MS
    }

    /// Whether the leader should log its time.
    pub fn needs_tick(&self, now_ms: u64) -> bool {
        now_ms >= self.read_ms + TICK_MS || self.is_step_back(now_ms)
    }

    /// The clock as it will be once `now_ms` is logged.
    pub fn at(&self, now_ms: u64) -> Clock {
        let mut clock = self.clone();
        clock.read(now_ms);
        clock
    }

    /// The time that lies `age_ms` before `now_ms`, not counting the jumps in doubt. Every expiry must use this.
    pub fn cutoff_ms(&self, now_ms: u64, age_ms: u64) -> u64 {
        let (mut end_ms, mut left_ms) = (now_ms, age_ms);
        for jump in self.jumps.iter().copied().chain(self.jump_to(now_ms)).rev() {
            // A reading may be slightly behind the one that revealed the jump.
            let since_ms = end_ms.saturating_sub(jump.to_ms);
            if jump.from_ms < end_ms && since_ms < left_ms {
                (end_ms, left_ms) = (jump.from_ms, left_ms - since_ms);
            }
        }
        end_ms.saturating_sub(left_ms)
    }

    /// What the time would be without the steps in doubt.
    pub fn undisturbed_ms(&self, now_ms: u64) -> u64 {
        let Clock { jumps, setback, .. } = self.at(now_ms);
        (now_ms + setback.map_or(0, |step| step.size_ms())).saturating_sub(jumps.iter().map(Step::size_ms).sum())
    }

    /// Replaces a time that stems from before a step back with the current one.
    pub(crate) fn limit(&self, at_ms: u64) -> u64 {
        let has_stepped_back = self.correction.or(self.setback).is_some();
        if has_stepped_back && at_ms > self.read_ms + MAX_SKEW_MS { self.read_ms } else { at_ms }
    }

    /// The periods whose commits may carry wrong times.
    pub fn lags(&self) -> &[Lag] {
        self.lags.periods()
    }

    /// The same for the times in repositories, which a correction cannot move.
    pub fn repository_lags(&self) -> Vec<Lag> {
        self.lags.in_repositories()
    }

    /// Markers cover only the wrong times that lie in the future at a correction, and a partial one gets none. The others
    /// are a lag. It begins at the oldest jump in doubt, because the later ones may be shutdowns, whatever their size.
    pub(crate) fn note_unmarked_times(&mut self, Redating { undone, step }: &Redating) {
        let cause = self.jumps.iter().chain(undone).min_by_key(|jump| (jump.from_ms, Reverse(jump.to_ms)));
        let end_ms = if self.is_partial { step.from_ms + TICK_MS } else { step.to_ms };
        if let Some(jump) = cause.filter(|jump| jump.to_ms < end_ms) {
            // The time since the reading before hides part of the step.
            let late_ms = step.size_ms() + 2 * TICK_MS;
            let start_ms = jump.from_ms.max(jump.to_ms.saturating_sub(late_ms));
            self.lags.note_redated(Lag::late(start_ms, end_ms, late_ms));
        }
    }

    /// Whether the leader should log its time, because it shows a lag that the log does not know.
    pub fn has_unknown_lag(&self, now_ms: u64) -> bool {
        self.lags.lacks(self.read_ms, now_ms)
    }

    /// Notes what the leader has seen of a step, beyond the readings.
    pub(crate) fn note_step(&mut self, Step { from_ms, to_ms }: Step) {
        if from_ms < to_ms {
            self.lags.note_gap(from_ms, to_ms);
        } else {
            self.lags.note_unlogged(self.read_ms, from_ms);
        }
    }

    /// Call it after both readings of a step back that the leader has seen.
    pub(crate) fn count_step_back(&mut self, step: Step) {
        self.lags.count_step_back(step.from_ms, step.to_ms, self.read_ms.max(self.issued_ms));
    }

    /// Call it before [`Clock::read`].
    pub(crate) fn note_lag(&mut self, now_ms: u64) {
        if self.is_step_back(now_ms) {
            self.lags.undo_after(now_ms);
        } else if !self.is_unused() {
            self.lags.note(self.read_ms, self.issued_ms, now_ms);
        }
    }

    /// Call it after [`Clock::read`], with the highest reading from before that.
    pub(crate) fn note_large_step(&mut self, from_ms: u64, to_ms: u64) {
        let is_correction = !self.is_partial && self.correction == Some(Step { from_ms, to_ms });
        if to_ms > from_ms + MAX_SKEW_MS {
            self.lags.note_jump(from_ms, to_ms, is_correction);
        } else if from_ms > to_ms + MAX_SKEW_MS && !is_correction {
            self.lags.note_setback(from_ms, to_ms);
        }
    }

    fn is_step_back(&self, now_ms: u64) -> bool {
        now_ms.saturating_add(MAX_SKEW_MS) < self.read_ms
    }

    fn jump_to(&self, now_ms: u64) -> Option<Step> {
        (!self.is_unused() && now_ms > self.read_ms + MAX_SKEW_MS)
            .then_some(Step { from_ms: self.read_ms, to_ms: now_ms })
    }

    pub(crate) fn read(&mut self, now_ms: u64) -> Verdict {
        if self.is_step_back(now_ms) {
            return self.step_back(Step { from_ms: self.read_ms, to_ms: now_ms });
        }
        let jump = self.jump_to(now_ms);
        let undone =
            self.setback.take_if(|back| jump.is_some_and(|jump| jump.size_ms() + MAX_SKEW_MS >= back.size_ms()));
        let undone =
            undone.or(self.correction.filter(|back| self.is_partial && jump.is_some_and(|jump| back.matches(&jump))));
        self.jumps.extend(jump);
        self.read_ms = self.read_ms.max(now_ms);
        while let Some((oldest, later)) = self.jumps.split_first()
            && now_ms
                >= oldest.to_ms + DOUBT_MS + later.iter().filter(|one| one.is_long()).map(Step::size_ms).sum::<u64>()
        {
            self.jumps.remove(0);
        }
        for step in [&mut self.correction, &mut self.setback] {
            step.take_if(|step| now_ms >= step.to_ms + DOUBT_MS);
        }
        if undone.zip(jump).is_some_and(|(back, jump)| back.matches(&jump)) {
            (self.correction, self.is_partial) = (jump, false);
        }
        if undone.is_some() { Verdict::Returned } else { Verdict::Valid }
    }

    fn step_back(&mut self, step: Step) -> Verdict {
        let mut explained_ms = MAX_SKEW_MS;
        let first = self.jumps.iter().rposition(|jump| {
            explained_ms += if Some(*jump) == self.correction { 0 } else { jump.size_ms() };
            explained_ms >= step.size_ms()
        });
        let Some(first) = first else {
            let lags = std::mem::take(&mut self.lags);
            *self = Clock { read_ms: step.to_ms, setback: Some(step), lags, ..Clock::default() };
            return Verdict::SetBack(Redating { undone: Vec::new(), step });
        };
        let (jump, redating) = (self.jumps[first], Redating { undone: self.jumps.split_off(first), step });
        let rest = Step { to_ms: redating.apply(jump.to_ms), ..jump };
        self.is_partial = rest.size_ms() > step.size_ms();
        self.jumps.extend(Some(rest).filter(|rest| rest.size_ms() > MAX_SKEW_MS));
        (self.read_ms, self.issued_ms, self.correction) = (step.to_ms.max(jump.from_ms), 0, Some(step));
        Verdict::Corrected(redating)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The step that counts as a full correction after these readings, in minutes.
    fn correction(minutes: &[u64]) -> Option<(u64, u64)> {
        let clock = minutes.iter().fold(Clock::default(), |clock, minute| clock.at(minute * 60_000));
        clock.correction.filter(|_| !clock.is_partial).map(|step| (step.from_ms / 60_000, step.to_ms / 60_000))
    }

    #[test]
    fn a_shutdown_or_a_repeated_fault_is_not_taken_for_a_correction() {
        assert_eq!(correction(&[100, 160, 101]), Some((160, 101)));
        assert_eq!(correction(&[100, 40, 101]), Some((40, 101)));
        assert_eq!(correction(&[100, 40, 101, 41]), None);
        assert_eq!(correction(&[100, 820, 760]), None);
        assert_eq!(correction(&[100, 820, 760, 821]), Some((760, 821)));
        assert_eq!(correction(&[115, 100, 120]), None);
    }
}
