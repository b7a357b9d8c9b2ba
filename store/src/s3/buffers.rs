//! Reuses the buffers of upload parts. The allocator returns such large blocks to the kernel, which clears them page by page
//! for the next part.

use super::parts::SMALLEST;
use bytes::Bytes;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Idle buffers per process. They are outside every memory budget.
const MAX_IDLE: usize = 2;

static IDLE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

fn idle() -> MutexGuard<'static, Vec<Vec<u8>>> {
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An empty buffer for `capacity` bytes.
pub(super) fn take(capacity: usize) -> Vec<u8> {
    let reused = if capacity == SMALLEST { idle().pop() } else { None };
    reused.unwrap_or_else(|| Vec::with_capacity(capacity))
}

/// The buffer can be taken again once the last reference to these bytes is gone.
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
        if self.0.capacity() == SMALLEST && idle.len() < MAX_IDLE {
            self.0.clear();
            idle.push(std::mem::take(&mut self.0));
        }
    }
}
