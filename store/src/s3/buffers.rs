//! A pool of upload part buffers. Without it, the allocator would return these large blocks to the kernel, which zeroes
//! them page by page for the next part.

use super::parts::MIN_PART_BYTES;
use bytes::Bytes;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Maximum idle buffers per process. They do not count against any memory budget.
const MAX_IDLE: usize = 2;

static IDLE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

fn idle() -> MutexGuard<'static, Vec<Vec<u8>>> {
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns an empty buffer for `capacity` bytes, from the pool if possible.
pub(super) fn take(capacity: usize) -> Vec<u8> {
    let reused = if capacity == MIN_PART_BYTES { idle().pop() } else { None };
    reused.unwrap_or_else(|| Vec::with_capacity(capacity))
}

/// Converts a buffer to `Bytes`. The buffer may return to the pool when the last reference is dropped.
pub(super) fn freeze(buffer: Vec<u8>) -> Bytes {
    Bytes::from_owner(Reusable(buffer))
}

struct Reusable(Vec<u8>);

impl AsRef<[u8]> for Reusable {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Reusable {
    fn drop(&mut self) {
        let mut idle = idle();
        if self.0.capacity() == MIN_PART_BYTES && idle.len() < MAX_IDLE {
            self.0.clear();
            idle.push(std::mem::take(&mut self.0));
        }
    }
}
