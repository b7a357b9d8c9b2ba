//! An upload body that can be rewound for a retry while the bytes read so far fit in a small buffer.

use crate::budget::Permit;
use crate::{Budget, ByteStream};
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use futures::TryStreamExt;

/// Size of the retry buffer. `MIN_BUFFER_BYTES` is used instead when the memory budget is exhausted.
const BUFFER_BYTES: usize = 4 << 20;
const MIN_BUFFER_BYTES: usize = 512 << 10;

/// An upload body that buffers its prefix for a retry.
pub(super) struct Replay {
    body: ByteStream,
    kept: Vec<Bytes>,
    max_kept_bytes: usize,
    memory: Option<Permit>,
    kept_bytes: usize,
    // Index of the next buffered chunk; `None` once the buffer has overflowed.
    next: Option<usize>,
    failed: Option<Error>,
}

impl Replay {
    pub(super) fn new(body: ByteStream, memory: &Budget) -> Replay {
        let memory = memory.try_take(BUFFER_BYTES as u64);
        let most = if memory.is_some() { BUFFER_BYTES } else { MIN_BUFFER_BYTES };
        Replay { body, kept: Vec::new(), max_kept_bytes: most, memory, kept_bytes: 0, next: Some(0), failed: None }
    }

    pub(super) async fn chunk(&mut self) -> Result<Option<Bytes>> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        if let Some(next) = &mut self.next
            && let Some(chunk) = self.kept.get(*next)
        {
            *next += 1;
            return Ok(Some(chunk.clone()));
        }
        let chunk = match self.body.try_next().await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => return Ok(None),
            Err(error) => {
                self.failed = Some(error.clone());
                return Err(error);
            }
        };
        if let Some(next) = &mut self.next {
            self.kept_bytes += chunk.len();
            if self.kept_bytes <= self.max_kept_bytes {
                self.kept.push(chunk.clone());
                *next += 1;
            } else {
                self.next = None;
                self.kept.clear();
                self.memory.take();
            }
        }
        Ok(Some(chunk))
    }

    /// The error that the underlying body returned, if any.
    pub(super) fn failed(&self) -> Option<&Error> {
        self.failed.as_ref()
    }

    /// Rewinds to the start. Returns false if the buffer overflowed or the body failed.
    pub(super) fn rewind(&mut self) -> bool {
        self.next = self.next.map(|_| 0);
        self.next.is_some() && self.failed.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{StreamExt, stream};

    async fn read(replay: &mut Replay) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        while let Some(chunk) = replay.chunk().await? {
            all.extend_from_slice(&chunk);
        }
        Ok(all)
    }

    #[tokio::test]
    async fn a_small_body_can_be_read_again_and_a_large_one_cannot() {
        let small = stream::iter(["ab", "c"].map(|text| Ok(Bytes::from(text)))).boxed();
        let mut small = Replay::new(small, &Budget::new(64 << 20));
        assert_eq!(small.chunk().await.unwrap().unwrap(), "ab");
        for _ in 0..2 {
            assert!(small.rewind());
            assert_eq!(read(&mut small).await.unwrap(), b"abc");
        }
        let chunk = Bytes::from(vec![1; BUFFER_BYTES]);
        let large = stream::iter([Ok(chunk), Ok(Bytes::from("x"))]).boxed();
        let budget = Budget::new(64 << 20);
        let mut large = Replay::new(large, &budget);
        large.chunk().await.unwrap();
        assert!(large.rewind());
        assert_eq!(read(&mut large).await.unwrap().len(), BUFFER_BYTES + 1);
        assert!(!large.rewind());
        assert_eq!(budget.used(), 0, "other uploads can use the buffer's memory");
    }

    #[tokio::test]
    async fn a_body_error_is_sticky() {
        let body = stream::iter([Ok(Bytes::from("a")), Err(Error::conflict("cause"))]).boxed();
        let mut replay = Replay::new(body, &Budget::new(1 << 10));
        assert_eq!(read(&mut replay).await.unwrap_err().message(), "cause");
        assert!(!replay.rewind());
        assert_eq!(replay.failed().unwrap().message(), "cause");
    }
}
