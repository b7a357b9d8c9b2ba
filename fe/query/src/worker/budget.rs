//! How `query_memory_mb` is divided among query workers. All amounts are bytes. No I/O.

use crate::memory::spill_threshold;
use coffer_fe_meta::limits::QUERY_WORKER_BASE_BYTES;

/// The part of a worker's memory that counts against `query_memory_mb`.
pub(super) fn charged(memory: usize) -> usize {
    memory.saturating_sub(QUERY_WORKER_BASE_BYTES)
}

/// Bytes of its DataFusion memory pool that `worker` must leave unused because other workers use memory, so that
/// concurrent queries spill earlier. Each query that needs memory keeps at least an equal share.
pub(super) fn withheld(limit: usize, charges: &[usize], worker: usize) -> usize {
    let others = charges.iter().enumerate().filter(|(at, charge)| *at != worker && **charge > 0);
    let (count, used) = others.fold((0, 0), |(count, used), (_, charge)| (count + 1, used + charge));
    used.min(spill_threshold(limit) / (count + 1) * count)
}

/// The workers to kill so that the rest fit the limit, largest first.
pub(super) fn victims(limit: usize, charges: &[usize]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..charges.len()).collect();
    order.sort_by_key(|at| std::cmp::Reverse(charges[*at]));
    let mut total: usize = charges.iter().sum();
    order.retain(|at| {
        let over = total > limit;
        total -= charges[*at];
        over
    });
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_queries_are_killed_until_the_rest_fit() {
        assert!(victims(100, &[40, 60, 0]).is_empty());
        assert_eq!(victims(100, &[40, 61, 0]), [1]);
        assert_eq!(victims(100, &[70, 5, 90, 80]), [2, 3]);
    }

    #[test]
    fn a_query_yields_to_others_but_keeps_an_equal_share() {
        assert_eq!(withheld(900, &[500, 0], 0), 0);
        assert_eq!(withheld(900, &[500, 20], 0), 20);
        assert_eq!(withheld(900, &[800, 20], 1), 300);
        assert_eq!(withheld(900, &[300, 300, 0], 2), 400);
    }
}
