//! A memory budget, in bytes, shared by many streams.
//!
//! A caller acquires a permit before it allocates a buffer, and waits if the budget is exhausted. To avoid deadlock, a
//! caller must not wait for a second permit if the wait keeps it from releasing its first permit.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes per semaphore permit, so that budgets above 4 GiB fit in a semaphore.
const UNIT: u64 = 1 << 10;

/// A memory budget in bytes, shared by all its clones.
#[derive(Debug, Clone)]
pub struct Budget {
    free: Arc<Semaphore>,
    total: u32,
}

/// Bytes reserved from a [`Budget`], released on drop.
#[derive(Debug)]
pub struct Permit {
    taken: Option<OwnedSemaphorePermit>,
}

impl Permit {
    /// Moves `bytes` into a permit of their own, which is empty if this one has fewer.
    pub(crate) fn split(&mut self, bytes: u64) -> Permit {
        Permit { taken: self.taken.as_mut().and_then(|taken| taken.split(units(bytes) as usize)) }
    }
}

impl Budget {
    /// Creates a budget of `bytes`, rounded down to whole KiB and at least 1 KiB.
    pub fn new(bytes: u64) -> Budget {
        let total = units(bytes).max(1);
        Budget { free: Arc::new(Semaphore::new(total as usize)), total }
    }

    /// Reserves `bytes`, waiting in FIFO order. A request larger than the budget reserves the whole budget.
    pub async fn take(&self, bytes: u64) -> Permit {
        let wanted = units(bytes).clamp(1, self.total);
        // The semaphore is never closed, so acquiring cannot fail.
        Permit { taken: Arc::clone(&self.free).acquire_many_owned(wanted).await.ok() }
    }

    /// Reserves `bytes` if they are available without waiting.
    pub fn try_take(&self, bytes: u64) -> Option<Permit> {
        let wanted = units(bytes).clamp(1, self.total);
        Arc::clone(&self.free).try_acquire_many_owned(wanted).ok().map(|taken| Permit { taken: Some(taken) })
    }

    /// The size of the budget in bytes.
    pub fn total(&self) -> u64 {
        u64::from(self.total) * UNIT
    }

    /// Bytes currently reserved.
    pub fn used(&self) -> u64 {
        self.total().saturating_sub(self.free.available_permits() as u64 * UNIT)
    }
}

fn units(bytes: u64) -> u32 {
    // Saturate at `u32::MAX`, the most permits that tokio lets one request acquire.
    u32::try_from(bytes / UNIT).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn reserved_bytes_are_unavailable_until_released() {
        let budget = Budget::new(10 << 10);
        let first = budget.take(8 << 10).await;
        assert_eq!((budget.used(), budget.total()), (8 << 10, 10 << 10));
        assert!(budget.take(4 << 10).now_or_never().is_none());
        assert!(budget.try_take(4 << 10).is_none() && budget.try_take(1 << 10).is_some());
        drop(first);
        let all = budget.take(u64::MAX).await;
        assert_eq!(budget.used(), budget.total());
        drop(all);
        assert_eq!(budget.used(), 0);
    }
}
