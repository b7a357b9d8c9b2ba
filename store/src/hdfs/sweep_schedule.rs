//! Schedules the temporary file sweeps of each location and tracks their progress. No I/O.
//!
//! A location may have millions of files, so a sweep stops after a fixed number of entries and resumes there later.

use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between complete sweeps of a location.
const SWEEP_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Delay before an incomplete sweep resumes.
const RESUME_DELAY: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct SweepSchedule(BTreeMap<String, SweepState>);

#[derive(Debug)]
struct SweepState {
    last_sweep: Instant,
    /// The folder to resume at; `None` if the last sweep finished.
    next: Option<String>,
}

impl SweepState {
    fn is_due(&self, now: Instant) -> bool {
        let pause = if self.next.is_some() { RESUME_DELAY } else { SWEEP_INTERVAL };
        now.saturating_duration_since(self.last_sweep) >= pause
    }
}

impl SweepSchedule {
    /// Returns the folder to start at if a sweep of `location` is due. The sweep counts as complete unless
    /// [`SweepSchedule::resume_at`] is called.
    pub(super) fn due(&mut self, location: &str, now: Instant) -> Option<String> {
        if self.0.get(location).is_some_and(|round| !round.is_due(now)) {
            return None;
        }
        let next = self.0.remove(location).and_then(|round| round.next);
        // Drop entries that are due and have no resume point; they are equivalent to absent ones.
        self.0.retain(|_, round| round.next.is_some() || !round.is_due(now));
        self.0.insert(location.to_owned(), SweepState { last_sweep: now, next: None });
        Some(next.unwrap_or_else(|| location.to_owned()))
    }

    /// Records that the last sweep stopped early and must resume at the folder `next`.
    pub(super) fn resume_at(&mut self, location: &str, next: String) {
        if let Some(round) = self.0.get_mut(location) {
            round.next = Some(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_swept_daily_and_large_ones_in_steps() {
        let start = Instant::now();
        let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
        let mut rounds = SweepSchedule::default();
        let begins = |folder: &str| Some(folder.to_owned());
        assert_eq!(rounds.due("/a", at(0)), begins("/a"));
        assert_eq!(rounds.due("/a", at(1_439)), None);
        assert_eq!(rounds.due("/b", at(1_439)), begins("/b"));
        assert_eq!(rounds.due("/a", at(1_440)), begins("/a"));
        rounds.resume_at("/a", "/a/m".to_owned());
        assert_eq!(rounds.due("/a", at(1_449)), None);
        assert_eq!(rounds.due("/a", at(1_450)), begins("/a/m"));
        assert_eq!(rounds.due("/a", at(1_460)), None, "it got to the end");
        assert_eq!(rounds.due("/c", at(9_999)), begins("/c"));
        assert_eq!(rounds.0.len(), 1, "what is due again is not remembered");
    }
}
