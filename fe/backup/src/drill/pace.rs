//! Sizes a drill's batches by their time, because an interruption loses the running one. Pure.

use std::time::Duration;

/// The size of a batch while the pace is unknown.
const FIRST_BYTES: u64 = 4 << 30;
/// A batch should take this long, or the timeout divided by `BATCHES_PER_TIMEOUT` if that is less.
const BATCH_TIME: Duration = Duration::from_secs(1_800);
const BATCHES_PER_TIMEOUT: u32 = 8;
/// A batch has at most this many times the bytes of the one that it was sized by.
const MAX_GROWTH: u64 = 16;

/// `known` is [`DrillDetail::batch_bytes`](coffer_fe_meta::catalog::drill::DrillDetail::batch_bytes).
pub(super) fn batch_bytes(known: u64) -> u64 {
    if known == 0 { FIRST_BYTES } else { known }
}

/// The size for the batch after one that was allowed `allowed` bytes, had `bytes`, and took `took`.
pub(super) fn after_batch(allowed: u64, bytes: u64, took: Duration, timeout: Duration) -> u64 {
    let wanted = BATCH_TIME.min(timeout / BATCHES_PER_TIMEOUT);
    let fitting = (bytes as f64 * wanted.div_duration_f64(took.max(Duration::from_millis(1)))) as u64;
    // The time of a small batch is mostly overhead, so a quick one never makes the next smaller.
    if took <= wanted { fitting.min(bytes.saturating_mul(MAX_GROWTH)).max(allowed) } else { fitting.max(1) }
}

/// Whether a further batch is likely to end within the timeout, if the last one took `took`.
pub(super) fn has_time(used: Duration, took: Duration, timeout: Duration) -> bool {
    used + took.max(BATCH_TIME.min(timeout / BATCHES_PER_TIMEOUT)) * 2 < timeout
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes and the number of batches of a drill of 50 TB with a timeout of one day, and the time that it uses.
    fn drill(bytes_per_second: u64) -> (u64, u32, Duration) {
        let (timeout, mut left, mut size) = (Duration::from_secs(86_400), 50_000_000_000_000_u64, batch_bytes(0));
        let (mut done, mut batches, mut used, mut took) = (0, 0, Duration::ZERO, Duration::ZERO);
        while left > 0 && has_time(used, took, timeout) {
            let bytes = size.min(left);
            took = Duration::from_secs(30 + bytes / bytes_per_second);
            (done, left, batches, used) = (done + bytes, left - bytes, batches + 1, used + took);
            size = after_batch(size, bytes, took, timeout);
        }
        (done, batches, used)
    }

    #[test]
    fn a_drill_uses_most_of_its_timeout_in_batches_of_half_an_hour_at_any_rate() {
        for rate in [1_250_000, 125_000_000] {
            let (bytes, batches, used) = drill(rate);
            assert!(used.as_secs() < 86_400 && bytes > rate * 86_400 * 9 / 10, "{rate}: {bytes} in {used:?}");
            assert!((40..=50).contains(&batches), "{rate}: {batches}");
        }
        assert_eq!(drill(12_500_000_000).0, 50_000_000_000_000);
    }
}
