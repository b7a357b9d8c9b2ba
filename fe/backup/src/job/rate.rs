//! A sliding-window transfer rate, from samples of a byte counter. Pure.
//!
//! An average since the start would show a stopped transfer as fast for hours, and a recovered one as slow.

use std::collections::VecDeque;
use std::time::Duration;

/// Length of the sliding window. A small pack counts only once it is stored, so a shorter window would fluctuate.
pub(crate) const WINDOW: Duration = Duration::from_secs(15);
/// Minimum interval between samples, which limits a `WINDOW` to about thirty.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Recent samples: the time since the start, and the bytes transferred by then.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rate {
    samples: VecDeque<(Duration, u64)>,
}

impl Rate {
    pub(crate) fn is_due(&self, at: Duration) -> bool {
        self.samples.back().is_none_or(|(last, _)| at.saturating_sub(*last) >= SAMPLE_INTERVAL)
    }

    /// Adds a sample. Of the samples older than the window, only the newest is kept.
    pub(crate) fn add_sample(&mut self, at: Duration, bytes: u64) {
        if self.samples.back().is_some_and(|(_, before)| bytes < *before) {
            // The total went down, so a task restarted; discard the samples.
            self.samples.clear();
        }
        self.samples.push_back((at, bytes));
        let start = at.saturating_sub(WINDOW);
        while self.samples.get(1).is_some_and(|(second, _)| *second <= start) {
            self.samples.pop_front();
        }
    }

    /// Bytes per second over the window ending at `now`, given the current total; `None` without progress.
    pub(crate) fn per_second(&self, now: Duration, bytes: u64) -> Option<f64> {
        let start = now.saturating_sub(WINDOW);
        let outside = self.samples.iter().rev().find(|(at, _)| *at <= start);
        let (from, before) = outside.or(self.samples.front())?;
        let (seconds, moved) = (now.saturating_sub(*from).as_secs_f64(), bytes.saturating_sub(*before));
        (seconds > 0.0 && moved > 0).then(|| moved as f64 / seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_new_transfer_is_averaged_from_its_start() {
        let mut rate = Rate::default();
        assert_eq!(rate.per_second(at(1), 10), None);
        rate.add_sample(at(0), 100);
        assert_eq!(rate.per_second(at(0), 200), None);
        assert_eq!(rate.per_second(at(4), 300), Some(50.0));
        assert_eq!(rate.per_second(at(4), 100), None);
        assert_eq!(rate.per_second(at(4), 50), None, "what must be done again is no rate");
        rate.add_sample(at(5), 50);
        assert_eq!(rate.per_second(at(7), 150), Some(50.0), "and what is done again is one from there on");
        let mut rate = Rate::default();
        rate.add_sample(at(0), 100);
        assert!(!rate.is_due(Duration::from_millis(499)) && rate.is_due(Duration::from_millis(500)));
    }

    #[test]
    fn a_long_transfer_is_averaged_over_the_window_only() {
        let mut rate = Rate::default();
        for second in 0..=100 {
            rate.add_sample(at(second), 1_000 * second);
        }
        assert_eq!(rate.per_second(at(100), 100_000), Some(1_000.0));
        assert!(rate.samples.len() <= 17, "{}", rate.samples.len());
        // The transfer stalls.
        for second in 101..=115 {
            rate.add_sample(at(second), 100_000);
        }
        assert_eq!(rate.per_second(at(115), 100_000), None);
        // The transfer resumes at three times the rate.
        for second in 116..=130 {
            rate.add_sample(at(second), 100_000 + 3_000 * (second - 115));
        }
        assert_eq!(rate.per_second(at(130), 145_000), Some(3_000.0));
    }

    #[test]
    fn samples_that_came_long_ago_still_give_a_rate() {
        let mut rate = Rate::default();
        rate.add_sample(at(0), 0);
        rate.add_sample(at(1), 1_000);
        assert_eq!(rate.per_second(at(101), 11_000), Some(100.0));
    }
}
