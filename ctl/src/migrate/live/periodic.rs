//! Work that the databases of a migration share, and that is needed only now and then.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

pub(super) struct Periodic {
    interval: Duration,
    last: Mutex<Option<Instant>>,
}

impl Periodic {
    pub(super) fn new(interval: Duration) -> Periodic {
        Periodic { interval, last: Mutex::default() }
    }

    /// True for the first caller in each interval.
    pub(super) fn take_turn(&self) -> bool {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| last.elapsed() >= self.interval);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
