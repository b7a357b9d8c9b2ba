//! Each machine's clocks. Both drift at the same rate, and the wall clock can also be stepped.

use super::events::now;
use crate::lock;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Clone, Copy, Default)]
struct Clock {
    drift_ppm: i64,
    offset_ms: i64,
}

static START_MS: AtomicU64 = AtomicU64::new(0);
static CLOCKS: Mutex<BTreeMap<Ipv4Addr, Clock>> = Mutex::new(BTreeMap::new());

/// Sets the date at which the simulation begins, in milliseconds since the Unix epoch.
pub(crate) fn begin_at(ms: u64) {
    START_MS.store(ms, Ordering::Relaxed);
}

/// What a perfect wall clock shows.
pub(crate) fn true_ms() -> u64 {
    START_MS.load(Ordering::Relaxed) + now()
}

pub(crate) fn true_date() -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(true_ms().cast_signed()).expect("a date")
}

fn of(machine: Ipv4Addr) -> Clock {
    lock(&CLOCKS).get(&machine).copied().unwrap_or_default()
}

pub(super) fn monotonic_ms(machine: Ipv4Addr) -> u64 {
    now().saturating_add_signed(now().cast_signed() * of(machine).drift_ppm / 1_000_000)
}

pub(super) fn wall_ms(machine: Ipv4Addr) -> u64 {
    (START_MS.load(Ordering::Relaxed) + monotonic_ms(machine)).saturating_add_signed(of(machine).offset_ms)
}

/// How far the machine's wall clock is ahead.
pub(crate) fn error_ms(machine: Ipv4Addr) -> i64 {
    wall_ms(machine).cast_signed() - true_ms().cast_signed()
}

/// Steps the wall clock so that it is `ms` ahead.
pub(crate) fn set_error(machine: Ipv4Addr, ms: i64) {
    let step = ms - error_ms(machine);
    lock(&CLOCKS).entry(machine).or_default().offset_ms += step;
}

/// Call this before the machine's first process starts.
pub(crate) fn set_drift(machine: Ipv4Addr, ppm: i64) {
    lock(&CLOCKS).entry(machine).or_default().drift_ppm = ppm;
}
