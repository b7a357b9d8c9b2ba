//! Splits a body into upload parts, and reserves memory for the part being filled.

use super::parts::MIN_PART_BYTES;
use crate::budget::Permit;
use crate::buffers::Pool;
use crate::{Budget, ByteStream};
use bytes::Bytes;
use coffer_stdx::Result;
use futures::stream::Fuse;
use futures::{StreamExt, TryStreamExt};

static BUFFERS: Pool = Pool::new(MIN_PART_BYTES, 2);

/// The memory reservation for the part being filled, held until the put ends.
pub(crate) struct PartMemory {
    taken: Vec<Permit>,
    bytes: usize,
}

impl PartMemory {
    /// Reserves `bytes`, waiting until they are available.
    pub(crate) async fn take(budget: &Budget, bytes: usize) -> PartMemory {
        PartMemory { taken: vec![budget.take(bytes as u64).await], bytes }
    }

    /// The reserved size in bytes, which is the largest part that may be buffered.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Grows the reservation to `bytes` without waiting. Returns false if that memory is not available.
    pub(crate) fn grow(&mut self, budget: &Budget, bytes: usize) -> bool {
        if bytes > self.bytes {
            let Some(more) = budget.try_take((bytes - self.bytes) as u64) else { return false };
            self.taken.push(more);
            self.bytes = bytes;
        }
        true
    }
}

pub(crate) struct PartSplitter {
    body: Fuse<ByteStream>,
    // The remainder of the last chunk, past the end of the previous part.
    rest: Bytes,
}

impl PartSplitter {
    pub(crate) fn new(body: ByteStream) -> PartSplitter {
        PartSplitter { body: body.fuse(), rest: Bytes::new() }
    }

    /// Waits for more bytes and returns whether the body has ended, to avoid reserving memory for an empty part.
    pub(super) async fn ended(&mut self) -> Result<bool> {
        while self.rest.is_empty() {
            let Some(chunk) = self.body.try_next().await? else { return Ok(true) };
            self.rest = chunk;
        }
        Ok(false)
    }

    /// Returns the next part, which has `bytes` bytes unless the body ended. A part that lies within one chunk is not
    /// copied; otherwise `expected` bytes are preallocated.
    pub(crate) async fn part(&mut self, bytes: usize, expected: usize) -> Result<Bytes> {
        let mut whole = self.rest.split_to(self.rest.len().min(bytes));
        while whole.len() < bytes {
            let Some(chunk) = self.body.try_next().await? else { return Ok(whole) };
            if whole.is_empty() {
                self.rest = chunk;
                whole = self.rest.split_to(self.rest.len().min(bytes));
            } else if !chunk.is_empty() {
                self.rest = chunk;
                return self.joined(&whole, bytes, expected).await;
            }
        }
        Ok(whole)
    }

    async fn joined(&mut self, first: &Bytes, bytes: usize, expected: usize) -> Result<Bytes> {
        let least = (first.len() + self.rest.len()).min(bytes);
        let mut part = BUFFERS.take(expected.clamp(least, bytes));
        part.extend_from_slice(first);
        loop {
            let chunk = self.rest.split_to(self.rest.len().min(bytes - part.len()));
            part.extend_from_slice(&chunk);
            if part.len() == bytes {
                return Ok(part.into());
            }
            match self.body.try_next().await? {
                Some(chunk) => self.rest = chunk,
                None => return Ok(part.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;

    fn cut(chunks: &'static [&'static str]) -> PartSplitter {
        PartSplitter::new(stream::iter(chunks.iter().map(|chunk| Ok(Bytes::from(*chunk)))).boxed())
    }

    #[tokio::test]
    async fn a_body_is_split_at_exact_sizes() {
        for chunks in [&["ab", "", "cdefgh", "i"][..], &["abcdefghi"], &["", "abc", "def", "g", "h", "i", ""]] {
            for expected in [0, 2, 3, 99] {
                let mut cut = cut(chunks);
                for part in ["abc", "def", "ghi", "", ""] {
                    assert_eq!(cut.ended().await.unwrap(), part.is_empty(), "{chunks:?}");
                    assert_eq!(cut.part(3, expected).await.unwrap(), part, "{chunks:?}");
                }
            }
        }
        assert_eq!(cut(&["ab", "c"]).part(9, 4).await.unwrap(), "abc");
        assert_eq!(cut(&[]).part(9, 4).await.unwrap(), "");
    }

    #[tokio::test]
    async fn the_reservation_grows_only_into_free_memory_and_is_fully_charged() {
        const MIB: usize = 1 << 20;
        let budget = Budget::new(32 << 20);
        let mut room = PartMemory::take(&budget, 8 * MIB).await;
        let others = budget.try_take(16 << 20);
        assert!(room.grow(&budget, 16 * MIB) && budget.used() == 32 << 20);
        assert!(!room.grow(&budget, 32 * MIB) && room.bytes() == 16 * MIB);
        drop(others);
        assert!(room.grow(&budget, 32 * MIB) && room.bytes() == 32 * MIB && budget.used() == 32 << 20);
        // The reservation never shrinks.
        assert!(room.grow(&budget, 8 * MIB) && room.bytes() == 32 * MIB);
        drop(room);
        assert_eq!(budget.used(), 0);
    }
}
