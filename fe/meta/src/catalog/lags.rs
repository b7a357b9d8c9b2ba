//! Notes the periods in which the leader's clock may have been wrong by under ten minutes; see `docs/design/clock.md`.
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

/// A gap or a step back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Move {
    /// The reading that showed it.
    at_ms: u64,
    /// How far the clock may have been set.
    size_ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lags {
    /// Oldest first.
    periods: Vec<Lag>,
    /// The intervals between readings that were too long for an idle leader.
    gaps: Vec<Move>,
    /// The first step back that can still be paired, with the size of the largest one since.
    back: Option<Move>,
}

impl Lags {
    pub(super) fn is_empty(&self) -> bool {
        *self == Lags::default()
    }

    pub(super) fn periods(&self) -> &[Lag] {
        &self.periods
    }

    /// Whether `now_ms` is behind the highest reading, and no lag covers it yet.
    pub(super) fn lacks(&self, highest_ms: u64, now_ms: u64) -> bool {
        now_ms + MIN_LAG_MS < highest_ms && Lag::including_time(&self.periods, now_ms).is_none()
    }

    /// Notes a reading that is not a step back of over ten minutes. No change is dated later than `issued_ms`.
    /// Returns the earliest time that this newly puts in doubt.
    pub(super) fn note(&mut self, highest_ms: u64, issued_ms: u64, now_ms: u64) -> Option<u64> {
        self.gaps.retain(|gap| now_ms < gap.at_ms + PAIRING_MS);
        self.back.take_if(|back| now_ms >= back.at_ms + PAIRING_MS);
        let found = if now_ms >= highest_ms + TICK_MS + MIN_LAG_MS {
            Vec::from_iter(self.note_gap(Move { at_ms: now_ms, size_ms: now_ms - highest_ms }))
        } else if now_ms + MIN_LAG_MS < highest_ms {
            self.note_step_back(highest_ms - now_ms, highest_ms.max(issued_ms), now_ms)
        } else {
            return None;
        };
        let start_ms = found.iter().filter(|lag| !self.knows(lag)).map(|lag| lag.start_ms).min();
        found.into_iter().for_each(|lag| self.add(lag));
        start_ms
    }

    /// Forgets the times that a step back of over ten minutes to `now_ms` has undone.
    pub(super) fn forget_after(&mut self, now_ms: u64) {
        self.periods.retain(|lag| lag.start_ms <= now_ms);
        (self.gaps, self.back) = (Vec::new(), None);
    }

    /// If the gap has corrected a clock that was behind, the commits since its step back are dated too early.
    fn note_gap(&mut self, gap: Move) -> Option<Lag> {
        self.gaps.push(gap);
        self.gaps.sort_by_key(|gap| Reverse(gap.size_ms));
        self.gaps.truncate(MAX_GAPS);
        self.back.map(|back| Lag::early(back.at_ms, gap.at_ms, gap.size_ms.min(back.size_ms)))
    }

    fn note_step_back(&mut self, seen_ms: u64, end_ms: u64, now_ms: u64) -> Vec<Lag> {
        // The first reading may come well after the step, for example from a new leader.
        let start_ms = now_ms.saturating_sub(TICK_MS);
        let mut found = vec![Lag::late(start_ms, end_ms, end_ms - start_ms)];
        // Frontends whose clocks differ by seconds would otherwise put a day in doubt after each restart.
        if seen_ms <= TICK_MS {
            return found;
        }
        // The time since the reading before, which may include a fail-over, hides part of the step.
        let size_ms = seen_ms + 2 * TICK_MS;
        // If the step has corrected a clock that was ahead, the commits since its gap are dated too late.
        for gap in &self.gaps {
            let size_ms = size_ms.min(gap.size_ms);
            found.push(Lag::late(gap.at_ms - size_ms, end_ms, size_ms));
        }
        let back = self.back.get_or_insert(Move { at_ms: now_ms, size_ms });
        back.size_ms = back.size_ms.max(size_ms);
        found
    }

    /// Each commit during a lag moves its end by a millisecond, which does not make it a new one.
    fn knows(&self, lag: &Lag) -> bool {
        self.periods.iter().any(|known| {
            known.start_ms <= lag.start_ms
                && lag.end_ms <= known.end_ms + MIN_LAG_MS
                && known.overlaps(lag)
                && lag.late_ms.max(lag.early_ms) <= known.late_ms.max(known.early_ms) + MIN_LAG_MS
        })
    }

    fn add(&mut self, lag: Lag) {
        let joined = self.periods.extract_if(.., |other| other.overlaps(&lag)).fold(lag, Lag::merge);
        self.periods.push(joined);
        if self.periods.len() > MAX_LAGS {
            let oldest = self.periods.remove(0);
            self.periods[0] = self.periods[0].merge(oldest);
        }
    }
}
