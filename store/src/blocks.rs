//! Pools of aligned buffers for direct I/O. They use transparent huge pages where the kernel offers them: a disk then
//! gets 1 MiB as one contiguous range, instead of 256 scattered pages.

use memmap2::{Advice, MmapMut};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

/// The alignment of addresses, offsets and lengths in direct I/O.
pub const ALIGNMENT: usize = 4 << 10;
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// A block on the heap is kept only while fewer blocks than this are unused.
const MIN_IDLE: usize = 4;

enum Memory {
    Mapped(&'static mut [u8]),
    /// Has [`ALIGNMENT`] extra bytes.
    Heap(Vec<u8>),
}

struct State {
    /// Mapped blocks are at the back, and are used first.
    idle: VecDeque<Memory>,
    mapped: usize,
}

/// A pool of blocks with one capacity. Idle blocks do not count against any memory budget.
#[non_exhaustive]
pub struct BlockPool {
    capacity: usize,
    max_mapped: usize,
    state: Mutex<State>,
}

impl BlockPool {
    /// Creates a pool that maps up to `max_mapped` blocks as they are needed, and keeps them until the process ends.
    /// Further blocks come from the heap. `capacity` must be a power of two from 4 KiB to 2 MiB.
    pub const fn new(capacity: usize, max_mapped: usize) -> BlockPool {
        assert!(capacity.is_multiple_of(ALIGNMENT) && HUGE_PAGE_BYTES.is_multiple_of(capacity));
        BlockPool { capacity, max_mapped, state: Mutex::new(State { idle: VecDeque::new(), mapped: 0 }) }
    }

    /// Returns an empty block.
    pub fn take(&'static self) -> Block {
        let mut state = self.state();
        if state.idle.is_empty()
            && state.mapped < self.max_mapped
            && let Ok(page) = map_huge_page()
        {
            state.idle.extend(page.chunks_mut(self.capacity).map(Memory::Mapped));
            state.mapped += state.idle.len();
        }
        let reused = state.idle.pop_back();
        drop(state);
        let memory = reused.unwrap_or_else(|| Memory::Heap(vec![0; self.capacity + ALIGNMENT]));
        Block { memory, filled: 0, pool: self }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for BlockPool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("BlockPool").field("capacity", &self.capacity).finish_non_exhaustive()
    }
}

/// Maps twice the size, to find an aligned range. The rest is never touched, so it takes no memory.
fn map_huge_page() -> io::Result<&'static mut [u8]> {
    let mapping = Box::leak(Box::new(MmapMut::map_anon(2 * HUGE_PAGE_BYTES)?));
    // A kernel without huge pages refuses, and uses small ones.
    let _ = mapping.advise(Advice::HugePage);
    let start = padding(mapping, HUGE_PAGE_BYTES);
    Ok(&mut mapping[start..start + HUGE_PAGE_BYTES])
}

fn padding(memory: &[u8], alignment: usize) -> usize {
    memory.as_ptr().addr().wrapping_neg() % alignment
}

/// An aligned buffer that returns to its [`BlockPool`] when it is dropped, and is reused without being zeroed.
#[non_exhaustive]
pub struct Block {
    memory: Memory,
    filled: usize,
    pool: &'static BlockPool,
}

impl Block {
    /// Appends `bytes`. Each time the block is full, passes its content to `write` and empties it.
    pub fn feed<E>(&mut self, mut bytes: &[u8], mut write: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(self.room().len()));
            self.room()[..now.len()].copy_from_slice(now);
            (self.filled, bytes) = (self.filled + now.len(), later);
            if self.filled == self.pool.capacity {
                write(self.as_ref())?;
                self.filled = 0;
            }
        }
        Ok(())
    }

    /// Lets `read` append to the block. It gets the unused part, and returns how many bytes it has put there.
    pub(crate) fn read_with(&mut self, read: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> io::Result<usize> {
        read(self.room()).inspect(|bytes| self.filled += bytes)
    }

    fn room(&mut self) -> &mut [u8] {
        let memory: &mut [u8] = match &mut self.memory {
            Memory::Mapped(bytes) => bytes,
            Memory::Heap(bytes) => bytes,
        };
        let start = padding(memory, ALIGNMENT);
        &mut memory[start + self.filled..start + self.pool.capacity]
    }
}

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        let memory: &[u8] = match &self.memory {
            Memory::Mapped(bytes) => bytes,
            Memory::Heap(bytes) => bytes,
        };
        &memory[padding(memory, ALIGNMENT)..][..self.filled]
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Block").field("filled", &self.filled).finish_non_exhaustive()
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        let memory = std::mem::replace(&mut self.memory, Memory::Heap(Vec::new()));
        let idle = &mut self.pool.state().idle;
        match memory {
            Memory::Mapped(_) => idle.push_back(memory),
            Memory::Heap(_) if idle.len() < MIN_IDLE => idle.push_front(memory),
            Memory::Heap(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_aligned_and_separate_and_a_limited_number_is_kept() {
        const BYTES: usize = 1 << 20;
        static POOL: BlockPool = BlockPool::new(BYTES, 4);
        for _ in 0..2 {
            let mut blocks = Vec::from_iter((0..12).map(|number: u8| (number, POOL.take())));
            for (number, block) in &mut blocks {
                block.feed(&vec![*number; BYTES - 1], |_| Err("the block was not empty")).unwrap();
            }
            for (number, block) in blocks.into_iter().rev() {
                assert!(block.as_ref() == vec![number; BYTES - 1], "{number}");
                assert!(block.as_ref().as_ptr().addr().is_multiple_of(ALIGNMENT));
                assert_eq!(matches!(block.memory, Memory::Mapped(_)), number < 4);
            }
            assert_eq!(POOL.state().idle.len(), 4 + MIN_IDLE);
        }
    }
}
