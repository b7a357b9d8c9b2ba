//! The memory pool of sorts, joins and aggregates. It makes them spill to disk well before the memory limit, to leave
//! room for memory that they do not report, but fails a query only at the limit itself.

use datafusion::common::Result;
use datafusion::execution::memory_pool::{FairSpillPool, MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation};
use std::fmt;

/// The part of a memory limit that operators may reserve before they spill.
pub(super) fn spill_threshold(limit: usize) -> usize {
    limit / 3 * 2
}

/// A fair memory pool that spills early and fails only at the limit.
#[derive(Debug)]
pub(super) struct OperatorPool {
    fair: FairSpillPool,
    limit: usize,
}

impl OperatorPool {
    pub(super) fn new(limit: usize) -> OperatorPool {
        OperatorPool { fair: FairSpillPool::new(spill_threshold(limit)), limit }
    }
}

impl fmt::Display for OperatorPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "query_memory_mb = {}", self.limit >> 20)
    }
}

impl MemoryPool for OperatorPool {
    fn name(&self) -> &str {
        "operators"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.fair.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.fair.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.fair.grow(reservation, additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.fair.shrink(reservation, shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let Err(refusal) = self.fair.try_grow(reservation, additional) else { return Ok(()) };
        let spilling_helps = reservation.consumer().can_spill() && reservation.size() > 0;
        if spilling_helps || self.reserved().saturating_add(additional) > self.limit {
            return Err(refusal);
        }
        self.fair.grow(reservation, additional);
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.fair.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.fair.memory_limit()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn operators_spill_at_the_threshold_and_fail_at_the_limit() {
        let pool: Arc<dyn MemoryPool> = Arc::new(OperatorPool::new(900));
        let sort = MemoryConsumer::new("sort").with_can_spill(true).register(&pool);
        let join = MemoryConsumer::new("join").register(&pool);
        sort.try_grow(600).unwrap();
        assert!(sort.try_grow(1).is_err());
        sort.free();
        join.try_grow(800).unwrap();
        sort.try_grow(100).unwrap();
        assert!(join.try_grow(1).is_err());
    }
}
