//! Slows backups and drills down while a load waits for the disk.
//!
//! Priorities cannot protect a load: most disk schedulers ignore them, and a sync waits for all that the disk has cached. At
//! full speed, a backup to the same disk makes each sync so slow that small loads queue up for seconds.

use crate::sync;
use coffer_stdx::per_process::PerProcess;
use coffer_stdx::{background, blocking};
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The rate that all backups and drills of a backend keep together. The number of cores stands for the size of the host.
const BYTES_PER_SECOND_AND_CORE: f64 = (50 << 20) as f64;
/// How long the limit outlasts a sync. This covers the commit between a load's two syncs.
const HOLD: Duration = Duration::from_millis(50);

static THROTTLE: PerProcess<Mutex<Throttle>> = PerProcess::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Mutex::new(Throttle::new(BYTES_PER_SECOND_AND_CORE * cores as f64, Instant::now()))
});

struct Throttle {
    bytes_per_second: f64,
    running_syncs: usize,
    held_until: Instant,
    /// When the bytes that have been admitted so far are paid for.
    next: Instant,
}

impl Throttle {
    fn new(bytes_per_second: f64, now: Instant) -> Throttle {
        Throttle { bytes_per_second, running_syncs: 0, held_until: now, next: now }
    }

    fn end_sync(&mut self, now: Instant) {
        self.running_syncs -= 1;
        self.held_until = now + HOLD;
    }

    fn delay(&mut self, bytes: u64, now: Instant) -> Duration {
        if self.running_syncs == 0 && now >= self.held_until {
            return Duration::ZERO;
        }
        let turn = self.next.max(now);
        self.next = turn + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
        turn - now
    }
}

/// Applies the limit while it lives.
pub(crate) struct LoadSync(&'static Mutex<Throttle>);

impl LoadSync {
    pub(crate) fn begin() -> LoadSync {
        sync::lock(&THROTTLE).running_syncs += 1;
        LoadSync(&THROTTLE)
    }
}

impl Drop for LoadSync {
    fn drop(&mut self) {
        sync::lock(self.0).end_sync(Instant::now());
    }
}

/// Waits until a background transfer may pass on these bytes. Other transfers never wait. Blocking.
pub(crate) fn admit(bytes: u64) {
    if background::is_current() {
        let delay = sync::lock(&THROTTLE).delay(bytes, Instant::now());
        blocking::sleep(delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_share_the_rate_only_during_and_just_after_a_sync() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let delays_ms = |throttle: &mut Throttle, ms| [(); 3].map(|()| throttle.delay(250, at(ms)).as_millis());
        let mut throttle = Throttle::new(1_000.0, began);
        assert_eq!(delays_ms(&mut throttle, 0), [0, 0, 0]);
        throttle.running_syncs = 2;
        throttle.end_sync(at(0));
        // A sync that hangs does not stop the transfers, and unused time allows no burst.
        assert_eq!(delays_ms(&mut throttle, 60_000), [0, 250, 500]);
        throttle.end_sync(at(70_000));
        assert_eq!(delays_ms(&mut throttle, 70_049), [0, 250, 500]);
        assert_eq!(delays_ms(&mut throttle, 70_050), [0, 0, 0]);
    }
}
