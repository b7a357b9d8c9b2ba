//! Stall detection. Slow progress on a shared link or disk is acceptable; no progress at all is a failure.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Tracks the time of the last progress.
#[derive(Debug)]
pub(crate) struct StallTimer {
    begun: Instant,
    last_ms: AtomicU64,
}

impl StallTimer {
    /// Creates a timer whose last progress is now.
    pub(crate) fn new() -> StallTimer {
        StallTimer { begun: Instant::now(), last_ms: AtomicU64::new(0) }
    }

    pub(crate) fn record_progress(&self) {
        self.last_ms.fetch_max(self.begun.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    /// Completes once there has been no progress for `limit`. Time before this call does not count.
    pub(crate) async fn stalled(&self, limit: Duration) {
        let mut since = Instant::now();
        loop {
            tokio::time::sleep_until(since + limit).await;
            let last = self.begun + Duration::from_millis(self.last_ms.load(Ordering::Relaxed));
            if last <= since {
                return;
            }
            since = last;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_timer_fires_only_on_a_stall() {
        const LIMIT: Duration = Duration::from_millis(400);
        let stall_timer = StallTimer::new();
        let begun = Instant::now();
        let slow = async {
            for _ in 0..20 {
                tokio::time::sleep(LIMIT / 8).await;
                stall_timer.record_progress();
            }
            Instant::now()
        };
        let stopped = async {
            stall_timer.stalled(LIMIT).await;
            Instant::now()
        };
        let (last, stopped) = tokio::join!(slow, stopped);
        assert!(last - begun > LIMIT * 2 && stopped > last, "{:?} {:?}", last - begun, stopped - begun);
    }
}
