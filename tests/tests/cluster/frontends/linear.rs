//! Checks that a history of CREATE, DROP and lookups of one name is linearizable: each operation must appear to take
//! effect at one instant between its start and its end, with a result that is correct at that instant.
//!
//! The search is Wing and Gong's backtracking algorithm, with Lowe's cache of visited states. Names are independent, so
//! each is checked alone. An operation with an unknown result may take effect at any time after its start, or never.

use std::collections::HashSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Act {
    /// CREATE; `done` is false if the name already existed.
    Create { done: bool },
    /// DROP; `done` is false if the name did not exist.
    Drop { done: bool },
    /// A lookup; `there` is whether the name existed.
    Look { there: bool },
    /// A CREATE whose response was lost.
    MaybeCreate,
    /// A DROP whose response was lost.
    MaybeDrop,
}

impl Act {
    /// Whether the name exists after the operation; `None` if its result is inconsistent with the prior state `there`.
    fn apply(self, there: bool) -> Option<bool> {
        match self {
            Act::Create { done } => (done != there).then_some(true),
            Act::Drop { done } => (done == there).then_some(false),
            Act::Look { there: seen } => (seen == there).then_some(there),
            Act::MaybeCreate => Some(true),
            Act::MaybeDrop => Some(false),
        }
    }

    fn has_known_result(self) -> bool {
        !matches!(self, Act::MaybeCreate | Act::MaybeDrop)
    }
}

/// An operation with its start and end times, on one clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Op {
    pub(crate) act: Act,
    pub(crate) start: u64,
    pub(crate) end: u64,
}

pub(crate) const MAX_OPS: usize = 128;

/// Whether the operations have a valid order, starting from a name that does not exist.
pub(crate) fn is_linearizable(ops: &[Op]) -> bool {
    assert!(ops.len() <= MAX_OPS, "{} operations of one name", ops.len());
    let sure =
        ops.iter().enumerate().filter(|(_, op)| op.act.has_known_result()).fold(0_u128, |bits, (at, _)| bits | 1 << at);
    let mut seen = HashSet::new();
    let mut open = vec![(0_u128, false)];
    while let Some((done, there)) = open.pop() {
        if done & sure == sure {
            return true;
        }
        if !seen.insert((done, there)) {
            continue;
        }
        let left = || ops.iter().enumerate().filter(|(at, _)| done & (1 << at) == 0);
        let first_end =
            left().filter(|(_, op)| op.act.has_known_result()).map(|(_, op)| op.end).min().unwrap_or(u64::MAX);
        for (at, op) in left().filter(|(_, op)| op.start <= first_end) {
            open.extend(op.act.apply(there).map(|there| (done | 1 << at, there)));
        }
    }
    false
}

fn op(act: Act, start: u64, end: u64) -> Op {
    Op { act, start, end }
}

#[test]
fn linearizable_and_invalid_histories_are_distinguished() {
    let created = Act::Create { done: true };
    let existed = Act::Create { done: false };
    let dropped = Act::Drop { done: true };
    let there = Act::Look { there: true };
    let away = Act::Look { there: false };
    let good: [&[Op]; 6] = [
        &[],
        &[op(created, 0, 1), op(there, 2, 3), op(dropped, 4, 5), op(away, 6, 7)],
        // Concurrent operations may take effect in either order.
        &[op(created, 0, 9), op(away, 1, 8), op(there, 2, 7)],
        &[op(created, 0, 9), op(existed, 1, 8), op(dropped, 10, 11)],
        // An operation with a lost response that took effect late, and one that never did.
        &[op(Act::MaybeCreate, 0, 1), op(away, 2, 3), op(there, 4, 5)],
        &[op(Act::MaybeDrop, 0, 1), op(created, 2, 3), op(there, 4, 5)],
    ];
    for history in good {
        assert!(is_linearizable(history), "{history:?}");
    }
    let bad: [&[Op]; 5] = [
        // A read that misses an acknowledged write.
        &[op(created, 0, 1), op(away, 2, 3)],
        // The same CREATE succeeds twice.
        &[op(created, 0, 1), op(created, 2, 3)],
        &[op(there, 0, 1)],
        // The name appears or disappears without an operation.
        &[op(created, 0, 1), op(dropped, 2, 3), op(there, 4, 5)],
        &[op(created, 0, 1), op(there, 2, 3), op(away, 4, 5)],
    ];
    for history in bad {
        assert!(!is_linearizable(history), "{history:?}");
    }
}
