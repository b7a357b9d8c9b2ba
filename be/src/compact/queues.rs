//! Separate queues for small and large merges, so that neither kind blocks the other. No I/O.
//!
//! Up to `workers + 1` merges run at once, of which at most `workers` are large, so a small merge can always run.

use super::policy::Size;
use std::collections::{HashSet, VecDeque};

#[derive(Debug, Default)]
pub(super) struct MergeQueues {
    small: MergeQueue,
    large: MergeQueue,
}

/// One merge queue. A tablet appears at most once, waiting or running.
#[derive(Debug, Default)]
struct MergeQueue {
    waiting: VecDeque<u64>,
    known: HashSet<u64>,
    running: usize,
}

impl MergeQueues {
    fn of(&mut self, size: Size) -> &mut MergeQueue {
        match size {
            Size::Small => &mut self.small,
            Size::Large => &mut self.large,
        }
    }

    /// Queues a tablet for a merge, unless it is already queued or running.
    pub(super) fn add(&mut self, tablet: u64, size: Size) {
        let line = self.of(size);
        if line.known.insert(tablet) {
            line.waiting.push_back(tablet);
        }
    }

    /// The next merge that may begin now.
    pub(super) fn next(&mut self, workers: usize) -> Option<(u64, Size)> {
        if self.small.running + self.large.running > workers {
            return None;
        }
        let large = if self.large.running < workers { self.large.begin() } else { None };
        let small = || self.small.begin().map(|tablet| (tablet, Size::Small));
        large.map(|tablet| (tablet, Size::Large)).or_else(small)
    }

    pub(super) fn ended(&mut self, tablet: u64, size: Size) {
        let line = self.of(size);
        line.known.remove(&tablet);
        line.running -= 1;
    }
}

impl MergeQueue {
    fn begin(&mut self) -> Option<u64> {
        let tablet = self.waiting.pop_front()?;
        self.running += 1;
        Some(tablet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_queue_blocks_the_other() {
        let mut lines = MergeQueues::default();
        for tablet in [1, 2, 3, 1] {
            lines.add(tablet, Size::Small);
            lines.add(tablet, Size::Large);
        }
        let begun = |lines: &mut MergeQueues| std::iter::from_fn(|| lines.next(1)).collect::<Vec<_>>();
        assert_eq!(begun(&mut lines), [(1, Size::Large), (1, Size::Small)]);
        // When a merge ends, the next one in its queue takes the slot.
        lines.ended(1, Size::Small);
        assert_eq!(begun(&mut lines), [(2, Size::Small)]);
        lines.ended(1, Size::Large);
        assert_eq!(begun(&mut lines), [(2, Size::Large)]);
        lines.add(1, Size::Small);
        lines.ended(2, Size::Small);
        lines.ended(2, Size::Large);
        assert_eq!(begun(&mut lines), [(3, Size::Large), (3, Size::Small)]);
        lines.ended(3, Size::Large);
        assert_eq!(begun(&mut lines), [(1, Size::Small)]);
        assert_eq!(MergeQueues::default().next(1), None);
    }
}
