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

/// A period whose commits may carry later times than those at which they were made, because a clock went back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lag {
    /// The first time that may be affected.
    pub start_ms: u64,
    /// The first time after that which is not. No commit of the period is dated later.
    pub end_ms: u64,
    /// How much later a commit may be dated.
    pub size_ms: u64,
}

impl Lag {
    /// A commit gets its time after the clock was read, and a millisecond more for each commit before it in a burst.
    const MARGIN_MS: u64 = 1_000;

    /// The lag of a clock that showed `start_ms`, when commits were already dated `end_ms`.
    pub fn new(start_ms: u64, end_ms: u64) -> Lag {
        Lag { start_ms, end_ms, size_ms: end_ms.saturating_sub(start_ms) }
    }

    /// A lag that covers both, and the time between them.
    #[must_use]
    pub fn merge(self, other: Lag) -> Lag {
        Lag {
            start_ms: self.start_ms.min(other.start_ms),
            end_ms: self.end_ms.max(other.end_ms),
            size_ms: self.size_ms.max(other.size_ms),
        }
    }

    /// If `at_ms` lies in any of the `lags`, a time that includes all commits that were made by then.
    pub fn including_time<'a>(lags: impl IntoIterator<Item = &'a Lag>, at_ms: u64) -> Option<u64> {
        let covering = lags.into_iter().filter(|lag| (lag.start_ms..lag.end_ms).contains(&at_ms));
        covering.map(|lag| at_ms.saturating_add(lag.size_ms).min(lag.end_ms).saturating_add(Lag::MARGIN_MS)).max()
    }
}
