//! The driver's clock: it starts at the wall-clock time and then advances monotonically.
//!
//! A forward jump of the system clock thus does not time out running jobs, and a backward jump does not delay retries.

use coffer_stdx::time::now_ms;
use tokio::time::Instant;

/// A monotonic clock in Unix milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    began: Instant,
    base_ms: u64,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock::at(now_ms())
    }

    pub(crate) fn at(base_ms: u64) -> Clock {
        Clock { began: Instant::now(), base_ms }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        let passed = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.base_ms.saturating_add(passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advances_from_its_base_independently_of_the_system_clock() {
        let clock = Clock::at(1_000);
        let first = clock.now_ms();
        assert!((1_000..1_000 + 60_000).contains(&first));
        assert!(clock.now_ms() >= first);
        assert!(Clock::start().now_ms() > 1_000_000);
    }
}
