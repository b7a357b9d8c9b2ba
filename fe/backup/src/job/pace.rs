//! Measures how fast a job advances, over windows that grow with its age. Pure.
//!
//! Times are milliseconds on the driver's clock.

use coffer_fe_meta::catalog::long_jobs::Pace;

/// A job that ends sooner needs no log entry for its pace.
const MIN_WINDOW_MS: u64 = 5_000;
const MAX_WINDOW_MS: u64 = 300_000;

/// The bytes that a job has transferred or reused, and those that it has in all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) done: u64,
    pub(crate) total: u64,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at_ms: u64,
    done: u64,
}

impl Sample {
    fn pace(self, extent: Extent, now_ms: u64) -> Pace {
        let moved = extent.done.saturating_sub(self.done).saturating_mul(1_000);
        Pace::new(extent.done, extent.total, moved.div_ceil(now_ms.saturating_sub(self.at_ms).max(1)))
    }
}

/// Starts at a job's first progress, which may be a jump over the bytes that it reuses.
#[derive(Debug, Default)]
pub(crate) struct PaceMeter {
    /// The first sample, and the one at the start of the current window.
    samples: Option<(Sample, Sample)>,
}

impl PaceMeter {
    /// Returns the pace of a window that has just ended. A window lasts until the job has advanced.
    pub(crate) fn observe(&mut self, extent: Extent, now_ms: u64) -> Option<Pace> {
        let now = Sample { at_ms: now_ms, done: extent.done };
        let (first, start) = match &mut self.samples {
            None if extent.done == 0 => return None,
            samples => samples.get_or_insert((now, now)),
        };
        if extent.done < start.done {
            // A task has restarted.
            *start = now;
        }
        let window_ms = (now_ms.saturating_sub(first.at_ms) / 4).clamp(MIN_WINDOW_MS, MAX_WINDOW_MS);
        let has_ended = extent.done > start.done && now_ms >= start.at_ms + window_ms;
        has_ended.then(|| std::mem::replace(start, now).pace(extent, now_ms))
    }

    /// The pace since the first sample.
    pub(crate) fn overall(&self, extent: Extent, now_ms: u64) -> Pace {
        self.samples.map_or(Pace::new(extent.done, extent.total, 0), |(first, _)| first.pace(extent, now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_of_five_days_records_its_pace_early_and_then_every_five_minutes() {
        let (mut meter, mut recorded) = (PaceMeter::default(), Vec::new());
        for second in 0..5 * 86_400 {
            // It reuses 1,000,000 bytes at once, and sends 100 per second.
            let done = if second < 3 { 0 } else { 1_000_000 + 100 * second };
            recorded.extend(meter.observe(Extent { done, total: 1 << 40 }, second * 1_000).map(|pace| (second, pace)));
        }
        assert_eq!(recorded[0].0, 8);
        assert!(recorded.iter().all(|(_, pace)| pace.bytes_per_second == 100));
        assert!((1_440..1_470).contains(&recorded.len()), "{}", recorded.len());
    }

    #[test]
    fn a_pack_that_counts_only_once_it_is_stored_does_not_look_fast() {
        let mut meter = PaceMeter::default();
        let extent = |second: u64| Extent { done: 6_000 * (1 + second / 60), total: 60_000 };
        let rates = (0..200).filter_map(|second| meter.observe(extent(second), second * 1_000));
        assert_eq!(Vec::from_iter(rates.map(|pace| pace.bytes_per_second)), [100, 100, 100]);
    }
}
