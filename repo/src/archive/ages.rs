//! How old the segments of one archive are. Reads no clock. Pure.

use crate::delays::MIN_JUMP_MS;

/// The time from each segment's start to that of the newest, without jumps. No segment is older than one before it.
pub(crate) fn ages(starts: &[u64]) -> Vec<u64> {
    let mut intervals: Vec<u64> = starts.windows(2).map(|pair| pair[0].abs_diff(pair[1])).collect();
    intervals.sort_unstable();
    // A jump and its correction are two intervals, and must not be taken for the usual one.
    let usual_ms = intervals.len().checked_sub(3).map_or(0, |last| intervals[last / 2]);
    let longest_ms = MIN_JUMP_MS.max(usual_ms.saturating_mul(2));
    let mut ages = vec![0i128; starts.len()];
    for (at, pair) in starts.windows(2).enumerate().rev() {
        let is_jump = pair[0].abs_diff(pair[1]) > longest_ms;
        ages[at] = ages[at + 1] + if is_jump { 0 } else { i128::from(pair[1]) - i128::from(pair[0]) };
    }
    let least_so_far = |least: &mut i128, age: i128| {
        *least = age.min(*least);
        Some(u64::try_from(*least).unwrap_or(0))
    };
    ages.into_iter().scan(i128::MAX, least_so_far).collect()
}
