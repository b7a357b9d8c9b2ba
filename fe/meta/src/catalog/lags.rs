//! Notes the periods in which the leader's clock may have been wrong, and no marker says so; see `docs/design/clock.md`.
//!
//! The log sees only readings. A step back is certain, but does not tell whether the clock was wrong before or after it.
//! A step forward looks like an outage. So the times between a step back and a *gap*, in either order, are in doubt.

use coffer_stdx::time::Lag;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// An idle leader logs its time at this interval.
pub(super) const TICK_MS: u64 = 60_000;
/// A reading that is further behind the highest one shows that the clock went back.
pub(super) const MIN_LAG_MS: u64 = 2_000;
/// For how long a gap or a step back can be paired with the other.
const PAIRING_MS: u64 = 86_400_000;
/// With more lags, the two oldest are merged.
const MAX_LAGS: usize = 256;
/// How many gaps are remembered. The longest stay.
const MAX_GAPS: usize = 16;
/// With more steps back, the two oldest are merged.
const MAX_STEPS_BACK: usize = 16;
/// A commit may show a step before the leader reports it. Steps to times that differ by no more are the same one.
const SAME_STEP_MS: u64 = 5_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Gap {
    /// The reading that showed it.
    at_ms: u64,
    /// How far the clock may have been set.
    size_ms: u64,
}

/// A step back, with any others that came before the clock had caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct StepBack {
    /// The highest reading before it.
    from_ms: u64,
    /// The lowest reading after it.
    to_ms: u64,
    /// How far the clock may have been set.
    size_ms: u64,
    /// The sum of the gaps since.
    gaps_ms: u64,
    /// The sum of the steps that the leader has seen. A clock that is set back to one time again and again shows only one in its readings.
    #[serde(default)]
    seen_ms: u64,
}

/// Steps back of over ten minutes, each within a day of the one before, after which the clock may be behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Setbacks {
    /// The lowest reading after them.
    start_ms: u64,
    /// The reading after the last one.
    last_ms: u64,
    size_ms: u64,
    /// The sum of the jumps since.
    jumps_ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lags {
    /// Oldest first.
    periods: Vec<Lag>,
    /// The steps forward, and the intervals between readings that were too long for an idle leader.
    gaps: Vec<Gap>,
    /// The steps back that can still be paired, oldest first. They are paired once they add up to over a minute.
    steps_back: Vec<StepBack>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    setbacks: Option<Setbacks>,
    /// The periods whose times a large step back has moved or removed in the journals, but not in the repositories. Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    redated: Vec<Lag>,
}

impl Lags {
    pub(super) fn is_empty(&self) -> bool {
        *self == Lags::default()
    }

    pub(super) fn periods(&self) -> &[Lag] {
        &self.periods
    }

    pub(super) fn in_repositories(&self) -> Vec<Lag> {
        [&self.redated[..], &self.periods].concat()
    }

    pub(super) fn note_redated(&mut self, lag: Lag) {
        add_to(&mut self.redated, lag);
    }

    /// Whether `now_ms` is behind the highest reading, and no lag covers it yet.
    pub(super) fn lacks(&self, highest_ms: u64, now_ms: u64) -> bool {
        now_ms + MIN_LAG_MS < highest_ms && Lag::including_time(&self.periods, now_ms).is_none()
    }

    /// Notes a reading that is not a step back of over ten minutes. No change is dated later than `issued_ms`.
    pub(super) fn note(&mut self, highest_ms: u64, issued_ms: u64, now_ms: u64) {
        self.gaps.retain(|gap| now_ms < gap.at_ms + PAIRING_MS);
        self.steps_back.retain(|step| now_ms < step.from_ms + PAIRING_MS);
        if now_ms >= highest_ms + TICK_MS + MIN_LAG_MS {
            self.note_gap(highest_ms, now_ms);
        } else if now_ms + MIN_LAG_MS < highest_ms {
            self.note_step_back(highest_ms, highest_ms.max(issued_ms), now_ms);
        }
    }

    /// If the gap has corrected a clock that was behind, the commits since its step back are dated too early.
    pub(super) fn note_gap(&mut self, from_ms: u64, to_ms: u64) {
        let same = self.gaps.extract_if(.., |gap| from_ms < gap.at_ms && gap.at_ms.abs_diff(to_ms) <= SAME_STEP_MS);
        let known_ms = same.map(|gap| gap.size_ms).max().unwrap_or(0);
        let size_ms = known_ms.max(to_ms - from_ms);
        self.gaps.push(Gap { at_ms: to_ms, size_ms });
        self.gaps.sort_by_key(|gap| Reverse(gap.size_ms));
        self.gaps.truncate(MAX_GAPS);
        self.steps_back.iter_mut().for_each(|step| step.gaps_ms += size_ms - known_ms);
        if let Some(start_ms) = self.steps_back.iter().map(|step| step.to_ms).min()
            && self.steps_back_ms() > TICK_MS
        {
            let early_ms = self.steps_back[0].gaps_ms.min(self.steps_back_ms());
            self.add(Lag::early(start_ms, to_ms.max(start_ms), early_ms));
        }
    }

    /// The clock had reached `from_ms` when it went back, but the log has only `highest_ms`. A commit that came between the
    /// step and its report is dated before the times in between, although it was made after them.
    pub(super) fn note_unlogged(&mut self, highest_ms: u64, from_ms: u64) {
        if from_ms > highest_ms + MIN_LAG_MS {
            let start_ms = highest_ms.saturating_sub(MIN_LAG_MS);
            self.add(Lag::early(start_ms, from_ms, from_ms - start_ms));
        }
    }

    /// Adds up the steps that the leader has seen, because a clock may be corrected in several small ones.
    pub(super) fn count_step_back(&mut self, from_ms: u64, to_ms: u64, end_ms: u64) {
        let size_ms = from_ms - to_ms;
        match self.steps_back.last_mut().filter(|last| to_ms < last.from_ms) {
            Some(last) => {
                // A large step may have come with a fail-over, so that nobody saw it whole.
                let unseen_ms = if last.size_ms > TICK_MS { 2 * TICK_MS } else { 0 };
                last.seen_ms += size_ms;
                last.size_ms = last.size_ms.max(last.seen_ms + unseen_ms);
            }
            None => self.remember(StepBack { from_ms, to_ms, size_ms, gaps_ms: 0, seen_ms: size_ms }),
        }
        if self.steps_back_ms() > TICK_MS {
            self.pair_with_gaps(end_ms);
        }
    }

    /// Notes a step back of over ten minutes that is not known to be a correction.
    pub(super) fn note_setback(&mut self, from_ms: u64, to_ms: u64) {
        let first = Setbacks { start_ms: to_ms, last_ms: to_ms, size_ms: 0, jumps_ms: 0 };
        let known = self.setbacks_before(from_ms).unwrap_or(first);
        let (start_ms, size_ms) = (known.start_ms.min(to_ms), known.size_ms + (from_ms - to_ms));
        self.setbacks = Some(Setbacks { start_ms, last_ms: to_ms, size_ms, ..known });
    }

    /// A jump after setbacks may have corrected them, even if a restart has added to its size. Unless it `is_correction`, so that
    /// markers say which times are wrong, all times between are in doubt.
    pub(super) fn note_jump(&mut self, from_ms: u64, to_ms: u64, is_correction: bool) {
        let Some(mut known) = self.setbacks_before(from_ms) else { return };
        if is_correction {
            let left_ms = known.size_ms.saturating_sub(to_ms - from_ms);
            known.size_ms = if left_ms > 2 * TICK_MS + known.size_ms / 100 { left_ms } else { 0 };
        } else {
            known.jumps_ms += to_ms - from_ms;
            let early_ms = known.jumps_ms.min(known.size_ms + 2 * TICK_MS);
            self.add(Lag::early(known.start_ms, to_ms.min(from_ms + TICK_MS + early_ms), early_ms));
        }
        self.setbacks = Some(known).filter(|known| known.size_ms > 0);
    }

    /// Takes the setbacks, if a step from the reading `from_ms` can be paired with them.
    fn setbacks_before(&mut self, from_ms: u64) -> Option<Setbacks> {
        self.setbacks.take().filter(|known| from_ms < known.last_ms + known.jumps_ms + PAIRING_MS)
    }

    /// After a step back of over ten minutes to `now_ms`, the journals have no later times, but the repositories do.
    pub(super) fn undo_after(&mut self, now_ms: u64) {
        for lag in self.periods.extract_if(.., |lag| lag.start_ms > now_ms) {
            add_to(&mut self.redated, lag);
        }
        (self.gaps, self.steps_back) = (Vec::new(), Vec::new());
    }

    fn note_step_back(&mut self, from_ms: u64, end_ms: u64, to_ms: u64) {
        // The first reading may come well after the step, for example from a new leader.
        let start_ms = to_ms.saturating_sub(TICK_MS);
        self.add(Lag::late(start_ms, end_ms, end_ms - start_ms));
        // Frontends whose clocks differ by seconds would otherwise put a day in doubt after each restart.
        if from_ms - to_ms > TICK_MS {
            // The time since the reading before, which may include a fail-over, hides part of the step.
            self.remember(StepBack { from_ms, to_ms, size_ms: from_ms - to_ms + 2 * TICK_MS, gaps_ms: 0, seen_ms: 0 });
            self.pair_with_gaps(end_ms);
        }
    }

    /// If the steps back have corrected a clock that was ahead, the commits since its gap are dated too late.
    fn pair_with_gaps(&mut self, end_ms: u64) {
        let late_ms = self.steps_back_ms().min(self.gaps.iter().map(|gap| gap.size_ms).sum());
        for gap in self.gaps.clone() {
            self.add(Lag::late(gap.at_ms - late_ms.min(gap.size_ms), end_ms, late_ms));
        }
    }

    fn remember(&mut self, step: StepBack) {
        match self.steps_back.last_mut() {
            Some(last) if last.from_ms == step.from_ms || last.to_ms.abs_diff(step.to_ms) <= SAME_STEP_MS => {
                (last.from_ms, last.to_ms) = (step.from_ms, last.to_ms.min(step.to_ms));
                last.size_ms = last.size_ms.max(step.size_ms);
            }
            _ => self.steps_back.push(step),
        }
        if self.steps_back.len() > MAX_STEPS_BACK {
            let (oldest, next) = (self.steps_back.remove(0), &mut self.steps_back[0]);
            (next.to_ms, next.gaps_ms) = (next.to_ms.min(oldest.to_ms), oldest.gaps_ms);
            next.size_ms += oldest.size_ms;
        }
    }

    /// A clock may be set, or corrected, in several steps.
    fn steps_back_ms(&self) -> u64 {
        self.steps_back.iter().map(|step| step.size_ms).sum()
    }

    fn add(&mut self, lag: Lag) {
        add_to(&mut self.periods, lag);
    }
}

fn add_to(periods: &mut Vec<Lag>, lag: Lag) {
    let joined = periods.extract_if(.., |other| other.overlaps(&lag)).fold(lag, Lag::merge);
    periods.push(joined);
    if periods.len() > MAX_LAGS {
        let oldest = periods.remove(0);
        periods[0] = periods[0].merge(oldest);
    }
}
