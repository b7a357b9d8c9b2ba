//! Tracks the staged rows that backends could not publish, so that they are discarded in the end. Pure.
//!
//! Such rows stay as long as their transaction is known, because a replica that catches up may still publish them.

use coffer_proto::ids::{BackendId, TransactionId};
use coffer_stdx::simulation::is_planted;
use std::collections::{BTreeMap, BTreeSet};

/// Has at most one entry for each backend and known transaction.
#[derive(Debug, Default)]
pub(super) struct Leftovers(BTreeSet<(BackendId, TransactionId)>);

impl Leftovers {
    /// Records whether a backend may still have staged rows of a committed load.
    pub(super) fn set(&mut self, backend: BackendId, id: TransactionId, is_staged: bool) {
        if is_staged && !is_planted("replica-keeps-staged-rows") {
            self.0.insert((backend, id));
        } else {
            self.0.remove(&(backend, id));
        }
    }

    /// Removes and returns the loads whose transactions have expired.
    pub(super) fn take_expired(
        &mut self,
        is_known: impl Fn(TransactionId) -> bool,
    ) -> BTreeMap<BackendId, Vec<TransactionId>> {
        let mut expired = BTreeMap::<_, Vec<_>>::new();
        for (backend, id) in self.0.extract_if(.., |(_, id)| !is_known(*id)) {
            expired.entry(backend).or_default().push(id);
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unpublished_rows_are_discarded_once_when_their_transaction_expires() {
        let (mut leftovers, backend, [failed, retried, recent]) =
            (Leftovers::default(), BackendId(1), [1, 2, 3].map(TransactionId));
        for id in [failed, retried, recent] {
            leftovers.set(backend, id, true);
        }
        leftovers.set(backend, retried, false);
        assert_eq!(leftovers.take_expired(|id| id == recent), [(backend, vec![failed])].into());
        assert_eq!(leftovers.take_expired(|_| false), [(backend, vec![recent])].into());
    }
}
