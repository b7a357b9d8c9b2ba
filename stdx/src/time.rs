//! The wall clock, read in one place, and the periods in which it was wrong. Durations are measured with `tokio::time::Instant`.

use crate::simulation::simulator;
use serde::{Deserialize, Serialize};
use std::time::{SystemTime, UNIX_EPOCH};

/// Milliseconds since the Unix epoch; 0 if the clock is set earlier than that.
pub fn now_ms() -> u64 {
    match simulator() {
        Some(simulator) => simulator.now_ms(),
        None => SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64),
    }
}

/// A period whose commits may carry other times than those at which they were made, because a clock went back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lag {
    /// The first time that may be affected.
    pub start_ms: u64,
    /// The first time after that which is not.
    pub end_ms: u64,
    /// How much later a commit may be dated, but not beyond `end_ms`.
    pub late_ms: u64,
    /// How much earlier a commit may be dated, but not before `start_ms`.
    pub early_ms: u64,
}

impl Lag {
    /// A commit gets its time after the clock was read, and a millisecond more for each commit before it in a burst.
    const MARGIN_MS: u64 = 1_000;

    /// A period whose commits may be dated too late.
    pub fn late(start_ms: u64, end_ms: u64, late_ms: u64) -> Lag {
        Lag { start_ms, end_ms, late_ms, early_ms: 0 }
    }

    /// A period whose commits may be dated too early.
    pub fn early(start_ms: u64, end_ms: u64, early_ms: u64) -> Lag {
        Lag { start_ms, end_ms, late_ms: 0, early_ms }
    }

    /// Whether the two share a time, and err in the same direction.
    pub fn overlaps(&self, other: &Lag) -> bool {
        self.start_ms <= other.end_ms && other.start_ms <= self.end_ms && (self.late_ms > 0) == (other.late_ms > 0)
    }

    /// A lag that covers both, and the time between them.
    #[must_use]
    pub fn merge(self, other: Lag) -> Lag {
        Lag {
            start_ms: self.start_ms.min(other.start_ms),
            end_ms: self.end_ms.max(other.end_ms),
            late_ms: self.late_ms.max(other.late_ms),
            early_ms: self.early_ms.max(other.early_ms),
        }
    }

    /// If commits that were made by `at_ms` may be dated later, a time that includes them all.
    pub fn including_time<'a>(lags: impl IntoIterator<Item = &'a Lag>, at_ms: u64) -> Option<u64> {
        let covering = lags.into_iter().filter(|lag| lag.late_ms > 0 && lag.contains(at_ms));
        covering.map(|lag| at_ms.saturating_add(lag.late_ms).min(lag.end_ms).saturating_add(Lag::MARGIN_MS)).max()
    }

    /// If commits that were made after `at_ms` may be dated earlier, a time that excludes them all.
    pub fn excluding_time<'a>(lags: impl IntoIterator<Item = &'a Lag>, at_ms: u64) -> Option<u64> {
        let covering = lags.into_iter().filter(|lag| lag.early_ms > 0 && lag.contains(at_ms));
        covering.map(|lag| at_ms.saturating_sub(lag.early_ms).max(lag.start_ms).saturating_sub(1)).min()
    }

    fn contains(&self, at_ms: u64) -> bool {
        (self.start_ms..self.end_ms).contains(&at_ms)
    }
}
