//! Admission control. Each stream reserves its maximum memory before it touches the storage, or queues in FIFO order.
//!
//! A client that has other brokers sets a queue timeout, and gets a busy response when it expires.

use crate::limits::{MIN_FREE_PART_BYTES, RESERVE_BYTES};
use coffer_store::Budget;
use coffer_store::budget::Permit;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Admission control for one kind of request (reads or writes): its part of the memory budget, and its wait queue.
#[derive(Debug, Clone)]
pub struct Admission {
    budget: Budget,
    reserve: Budget,
    waiting: Arc<AtomicU32>,
}

/// Lends up to half of the memory for upload parts to writes that need no parts.
#[derive(Debug, Clone)]
pub(crate) struct Loans {
    limit: Budget,
    parts: Budget,
}

impl Loans {
    /// `None` if the rest would be too small for a part.
    pub(crate) fn of(parts: &Budget) -> Option<Loans> {
        let half = parts.total() / 2;
        (half >= MIN_FREE_PART_BYTES).then(|| Loans { limit: Budget::new(half), parts: parts.clone() })
    }
}

/// Counts a request as waiting until dropped.
struct Waiting(Arc<AtomicU32>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Admission {
    pub fn new(budget: Budget) -> Admission {
        Admission { budget, reserve: Budget::new(RESERVE_BYTES), waiting: Arc::default() }
    }

    /// Reserves `bytes`, queueing for at most `wait_ms` (0: no limit). The error is a message for the client. If
    /// `is_awaited`, the request serves a SQL statement and may also use the extra [`RESERVE_BYTES`].
    pub async fn enter(&self, bytes: u64, wait_ms: u32, is_awaited: bool) -> Result<Permit, String> {
        if let Some(permit) = self.budget.try_take(bytes) {
            return Ok(permit);
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _counted = Waiting(Arc::clone(&self.waiting));
        let turn = async {
            tokio::select! {
                permit = self.budget.take(bytes) => permit,
                permit = self.reserve.take(bytes), if is_awaited => permit,
            }
        };
        if wait_ms == 0 {
            return Ok(turn.await);
        }
        let wait = Duration::from_millis(u64::from(wait_ms));
        tokio::time::timeout(wait, turn).await.map_err(|_| {
            format!(
                "busy: other transfers are using all {} MiB that memory_budget_mib allows for this kind of request",
                self.budget.total() >> 20
            )
        })
    }

    /// Reserves `bytes` without waiting, if necessary from `parts`, where it leaves room for the largest upload part.
    pub(crate) fn try_enter_or_borrow(&self, bytes: u64, parts: &Budget) -> Option<Permit> {
        let leaves_room = |_: &Permit| parts.total() - parts.used() >= MIN_FREE_PART_BYTES.max(parts.total() / 2);
        self.budget.try_take(bytes).or_else(|| parts.try_take(bytes).filter(leaves_room))
    }

    /// Like [`Admission::enter`], but also takes its turn at `loans`.
    pub(crate) async fn enter_or_borrow(
        &self,
        bytes: u64,
        wait_ms: u32,
        is_awaited: bool,
        loans: &Loans,
    ) -> Result<Vec<Permit>, String> {
        tokio::select! {
            biased;
            permit = self.enter(bytes, wait_ms, is_awaited) => Ok(vec![permit?]),
            permits = async { vec![loans.limit.take(bytes).await, loans.parts.take(bytes).await] } => Ok(permits),
        }
    }

    pub fn waiting(&self) -> u32 {
        self.waiting.load(Ordering::Relaxed)
    }

    pub fn budget(&self) -> &Budget {
        &self.budget
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn requests_over_the_budget_queue_or_are_rejected_as_busy() {
        let admission = Admission::new(Budget::new(4 << 20));
        let held = admission.enter(4 << 20, 0, false).await.unwrap();
        let mut waits = Box::pin(admission.enter(1 << 20, 0, false));
        assert!(waits.as_mut().now_or_never().is_none());
        assert_eq!(admission.waiting(), 1);
        let error = admission.enter(1 << 20, 1, false).await.unwrap_err();
        assert!(error.contains("4 MiB"), "{error}");
        assert_eq!(admission.waiting(), 1);
        drop(held);
        assert!(waits.as_mut().now_or_never().is_some_and(|entered| entered.is_ok()));
        drop(waits);
        assert_eq!(admission.waiting(), 0);
    }

    #[tokio::test]
    async fn a_queued_write_borrows_part_memory_when_that_becomes_free() {
        let (admission, parts) = (Admission::new(Budget::new(32 << 20)), Budget::new(64 << 20));
        let loans = Loans::of(&parts).unwrap();
        let enter = || Box::pin(admission.enter_or_borrow(4 << 20, 0, false, &loans));
        let busy = parts.take(64 << 20).await;
        let mut held = Vec::from_iter(std::iter::from_fn(|| enter().now_or_never()));
        let mut queued = enter();
        assert!(held.len() == 8 && queued.as_mut().now_or_never().is_none());
        drop(busy);
        held.push(queued.await);
        held.extend(std::iter::from_fn(|| enter().now_or_never()));
        assert_eq!((held.len(), parts.used(), admission.waiting()), (16, 32 << 20, 0));
        assert!(Loans::of(&Budget::new(8 << 20)).is_none());
    }

    #[test]
    fn borrowing_leaves_room_for_an_upload_part() {
        for (parts_mib, admitted) in [(64, 2 + 16), (8, 2)] {
            let (admission, parts) = (Admission::new(Budget::new(4 << 20)), Budget::new(parts_mib << 20));
            let held: Vec<_> = std::iter::from_fn(|| admission.try_enter_or_borrow(2 << 20, &parts)).collect();
            assert_eq!(held.len(), admitted);
        }
    }
}
