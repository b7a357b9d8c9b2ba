//! Pools of large buffers. Without one, the allocator returns each freed buffer to the kernel, which then faults in and
//! zeroes every page of the next.

use bytes::Bytes;
use coffer_proto::channel::MESSAGE_BYTES;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Buffers for chunks of a body that fill one broker message.
pub static CHUNKS: Pool = Pool::new(MESSAGE_BYTES, 16);

/// A pool of buffers with one capacity. Idle buffers do not count against any memory budget.
#[derive(Debug)]
pub struct Pool {
    capacity: usize,
    max_idle: usize,
    idle: Mutex<Vec<Vec<u8>>>,
}

impl Pool {
    /// Creates a pool that keeps at most `max_idle` unused buffers of `capacity` bytes.
    pub const fn new(capacity: usize, max_idle: usize) -> Pool {
        Pool { capacity, max_idle, idle: Mutex::new(Vec::new()) }
    }

    /// Returns an empty buffer for `capacity` bytes. Only buffers with the pool's capacity are reused.
    pub fn take(&'static self, capacity: usize) -> Buffer {
        let reused = if capacity == self.capacity { self.idle().pop() } else { None };
        Buffer { bytes: reused.unwrap_or_else(|| Vec::with_capacity(capacity)), pool: self }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A vector that returns to its [`Pool`] when it, or the last `Bytes` made from it, is dropped.
#[derive(Debug)]
pub struct Buffer {
    bytes: Vec<u8>,
    pool: &'static Pool,
}

impl Deref for Buffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.bytes
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl From<Buffer> for Bytes {
    fn from(buffer: Buffer) -> Bytes {
        Bytes::from_owner(buffer)
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut idle = self.pool.idle();
        if self.bytes.capacity() == self.pool.capacity && idle.len() < self.pool.max_idle {
            self.bytes.clear();
            idle.push(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limited_number_of_buffers_is_reused_empty() {
        static POOL: Pool = Pool::new(8, 2);
        drop(POOL.take(9));
        assert!(POOL.idle().is_empty());
        let mut buffers = [8; 3].map(|capacity| POOL.take(capacity));
        buffers.iter_mut().for_each(|buffer| buffer.push(1));
        drop(buffers.map(Bytes::from));
        let reused = POOL.take(8);
        assert!(reused.is_empty() && POOL.idle().len() == 1);
    }
}
