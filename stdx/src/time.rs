//! The wall clock, read in one place. Durations are measured with `tokio::time::Instant`.

use crate::simulation::simulator;
use std::time::{SystemTime, UNIX_EPOCH};

/// Milliseconds since the Unix epoch; 0 if the clock is set earlier than that.
pub fn now_ms() -> u64 {
    match simulator() {
        Some(simulator) => simulator.now_ms(),
        None => SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64),
    }
}
