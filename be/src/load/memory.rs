//! A shared memory budget for the rows of all running loads.
//!
//! Loads never wait for memory, so they cannot deadlock on it. Each component that buffers rows is a *holder*
//! ([`Held`]). A holder above its share (the budget divided by the number of holders) writes its rows to files or
//! forwards them before it accepts more. Total use therefore stays below the budget plus one message per holder.
//!
//! Writing a file needs memory outside the budget, because its rows are read back, concatenated and sorted. So only a
//! few files larger than [`SMALL_FILE_BYTES`] are written at a time, however many loads run. A writer that holds a
//! permit never waits for another load.

pub use crate::compat::in_memory::*;
use crate::limits::SMALL_FILE_BYTES;
use crate::sync;
use prometheus::IntGauge;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

#[derive(Debug)]
pub struct LoadMemory {
    limit: u64,
    holders: AtomicU64,
    gauge: IntGauge,
    /// Number of free permits for writing large files.
    permits: Mutex<usize>,
    freed: Condvar,
}

impl LoadMemory {
    pub fn new(limit: u64, gauge: IntGauge) -> Arc<LoadMemory> {
        // More concurrent writers than CPUs would not be faster.
        let places = Mutex::new(std::thread::available_parallelism().map_or(1, usize::from));
        Arc::new(LoadMemory { limit, holders: AtomicU64::new(0), gauge, permits: places, freed: Condvar::new() })
    }

    /// Registers a new row buffer with the budget, starting at zero bytes.
    pub fn hold(self: &Arc<Self>) -> Held {
        self.holders.fetch_add(1, Ordering::Relaxed);
        Held { memory: self.clone(), bytes: 0 }
    }

    /// Wait for a permit to write a file with `bytes` of rows; small files need none. Blocking.
    pub fn place(&self, bytes: usize) -> Option<WritePermit<'_>> {
        (bytes > SMALL_FILE_BYTES).then(|| {
            let free = self.freed.wait_while(sync::lock(&self.permits), |free| *free == 0);
            *free.unwrap_or_else(PoisonError::into_inner) -= 1;
            WritePermit(self)
        })
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit
    }

    /// The bytes that each [`Held`] may currently use: an equal share of the budget.
    pub fn share(&self) -> usize {
        (self.limit / self.holders.load(Ordering::Relaxed).max(1)) as usize
    }
}

/// A permit to write one large file.
#[derive(Debug)]
pub struct WritePermit<'a>(&'a LoadMemory);

impl Drop for WritePermit<'_> {
    fn drop(&mut self) {
        *sync::lock(&self.0.permits) += 1;
        self.0.freed.notify_one();
    }
}

/// Accounts for the memory of one row buffer (a coordinator's or a receiver's) until dropped.
#[derive(Debug)]
pub struct Held {
    memory: Arc<LoadMemory>,
    bytes: usize,
}

impl Held {
    pub fn set(&mut self, bytes: usize) {
        self.memory.gauge.add(bytes as i64 - self.bytes as i64);
        self.bytes = bytes;
    }

    /// Whether this buffer exceeds its share of the budget.
    pub fn is_over(&self) -> bool {
        self.bytes > self.memory.share()
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.set(0);
        self.memory.holders.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_files_are_written_at_a_time() {
        let memory = LoadMemory::new(100, IntGauge::new("g", "g").unwrap());
        *sync::lock(&memory.permits) = 2;
        let (writing, most) = (AtomicU64::new(0), AtomicU64::new(0));
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..100 {
                        let _place = memory.place(SMALL_FILE_BYTES + 1);
                        most.fetch_max(writing.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                        std::thread::yield_now();
                        writing.fetch_sub(1, Ordering::SeqCst);
                    }
                });
            }
        });
        assert_eq!((most.into_inner(), *sync::lock(&memory.permits)), (2, 2));
        let _all = (memory.place(usize::MAX), memory.place(usize::MAX));
        assert!(memory.place(SMALL_FILE_BYTES).is_none());
    }

    #[test]
    fn shares_shrink_as_holders_are_added() {
        let gauge = IntGauge::new("g", "g").unwrap();
        let memory = LoadMemory::new(100, gauge.clone());
        let mut first = memory.hold();
        first.set(60);
        assert!(!first.is_over());
        let second = memory.hold();
        assert!(first.is_over());
        drop(second);
        assert!(!first.is_over());
        assert_eq!(gauge.get(), 60);
        drop(first);
        assert_eq!(gauge.get(), 0);
    }
}
