//! Decrypts a range of an object. No byte is returned before its chunk is authenticated.

use super::chunk::{BATCH_BYTES, HEADER_BYTES, MAGIC, PLAIN_BYTES, SALT_BYTES, STORED_BYTES, TAG_BYTES, nonce};
use super::master::MasterKey;
use bytes::{Buf, Bytes};
use coffer_stdx::{Error, Result};
use coffer_store::buffers::CHUNKS;
use coffer_store::{ByteStream, Store};
use futures::{StreamExt, TryStreamExt, stream};
use ring::aead::{Aad, LessSafeKey};
use std::ops::Range;
use std::sync::Arc;

const EMPTY_CHUNK_BYTES: usize = HEADER_BYTES + TAG_BYTES;

pub(super) struct Object {
    pub(super) store: Arc<dyn Store>,
    pub(super) master: MasterKey,
    pub(super) path: String,
    /// The part of `path` from which the object's key is derived.
    pub(super) bound_path: String,
}

/// Decrypts the non-empty plaintext `range`. If the object ends before the range does, also checks for truncation.
pub(super) async fn decrypt(object: Object, range: Range<u64>) -> Result<ByteStream> {
    let index = range.start / PLAIN_BYTES;
    let peek = if range.end.is_multiple_of(PLAIN_BYTES) { EMPTY_CHUNK_BYTES as u64 + 1 } else { 0 };
    let end = range.end.div_ceil(PLAIN_BYTES).saturating_mul(STORED_BYTES).saturating_add(peek);
    let stored = index.saturating_mul(STORED_BYTES)..end;
    let body =
        object.store.get(&object.path, Some(stored).filter(|stored| *stored != (0..u64::MAX))).await?.fuse().boxed();
    let reading = Decryptor { object, body, input: Bytes::new(), key: None, index, range, ended: false, failed: None };
    Ok(stream::try_unfold(reading, Decryptor::next).boxed())
}

struct Decryptor {
    object: Object,
    body: ByteStream,
    /// Ciphertext read from `body` that is not yet decrypted.
    input: Bytes,
    /// The key derived from the first chunk read. All other chunks must come from the same write.
    key: Option<LessSafeKey>,
    /// The index of the next chunk.
    index: u64,
    range: Range<u64>,
    ended: bool,
    /// A deferred error, reported after the intact bytes that precede it.
    failed: Option<Error>,
}

impl Decryptor {
    async fn next(mut self) -> Result<Option<(Bytes, Decryptor)>> {
        while !self.ended {
            let at = self.index * PLAIN_BYTES;
            let capacity = (self.range.end - at).div_ceil(PLAIN_BYTES).saturating_mul(STORED_BYTES);
            let mut batch = CHUNKS.take(capacity.min(BATCH_BYTES as u64) as usize);
            while !self.ended && batch.len() + STORED_BYTES as usize <= BATCH_BYTES {
                let intact = batch.len();
                if let Err(error) = self.append_chunk(&mut batch).await {
                    batch.truncate(intact);
                    (self.ended, self.failed) = (true, Some(error));
                }
            }
            let within = |offset: u64| offset.saturating_sub(at).min(batch.len() as u64) as usize;
            let wanted = within(self.range.start)..within(self.range.end);
            if !wanted.is_empty() {
                // Copy a short result, because a slice would keep the whole buffer allocated.
                let is_short = wanted.len() < batch.capacity() / 8;
                let bytes =
                    if is_short { Bytes::copy_from_slice(&batch[wanted]) } else { Bytes::from(batch).slice(wanted) };
                return Ok(Some((bytes, self)));
            }
        }
        self.failed.map_or(Ok(None), Err)
    }

    async fn append_chunk(&mut self, batch: &mut Vec<u8>) -> Result<()> {
        if self.key.is_none() && self.index > 0 && !self.has_more().await? {
            self.ended = true;
            return self.check_ends_before_range(batch).await;
        }
        let length = self.open_chunk(batch).await?;
        let end = self.index * PLAIN_BYTES + length;
        self.index += 1;
        self.ended = length < PLAIN_BYTES || end >= self.range.end;
        if length == PLAIN_BYTES && end == self.range.end {
            return self.check_empty_last_chunk(batch).await;
        }
        // `has_more` also polls the body to its end, which lets the transport reuse the connection.
        if self.ended && self.has_more().await? && end < self.range.end {
            return Err(self.damaged("has bytes after its last chunk"));
        }
        Ok(())
    }

    /// Authenticates an empty last chunk, if one follows, so that reading all the plaintext checks every stored byte.
    async fn check_empty_last_chunk(&mut self, batch: &mut Vec<u8>) -> Result<()> {
        let mut rest = Vec::new();
        while self.has_more().await? && rest.len() <= EMPTY_CHUNK_BYTES {
            self.take(1, &mut rest).await?;
        }
        if rest.len() == EMPTY_CHUNK_BYTES {
            self.input = rest.into();
            self.open_chunk(batch).await?;
        }
        Ok(())
    }

    /// Handles a range that starts past the stored data: the result is empty only if the object ends with a valid last
    /// chunk.
    async fn check_ends_before_range(&mut self, batch: &mut Vec<u8>) -> Result<()> {
        let Object { store, path, .. } = &self.object;
        let index = store.stat(path).await?.bytes / STORED_BYTES;
        self.body = store.get(path, Some(index * STORED_BYTES..(index + 1) * STORED_BYTES)).await?;
        self.index = index;
        let length = self.open_chunk(batch).await?;
        batch.clear();
        if length < PLAIN_BYTES { Ok(()) } else { Err(self.damaged("is truncated")) }
    }

    /// Appends the plaintext of the next chunk and returns its length.
    async fn open_chunk(&mut self, batch: &mut Vec<u8>) -> Result<u64> {
        let start = batch.len();
        self.take(HEADER_BYTES, batch).await?;
        let mut header = [0; HEADER_BYTES];
        header.copy_from_slice(&batch[start..]);
        batch.truncate(start);
        let length = u64::from(u32::from_le_bytes([header[4], header[5], header[6], header[7]]));
        if !header.starts_with(MAGIC) || length > PLAIN_BYTES {
            return Err(self.damaged("has a damaged chunk header, or is not encrypted"));
        }
        self.take(length as usize + TAG_BYTES, batch).await?;
        let key = match self.key.take() {
            Some(key) => key,
            None => self.object.master.object_key(&header[HEADER_BYTES - SALT_BYTES..], &self.object.bound_path)?,
        };
        if key.open_in_place(nonce(self.index), Aad::from(header), &mut batch[start..]).is_err() {
            return Err(self.damaged("fails authentication: it was changed, or belongs to another path or repository"));
        }
        self.key = Some(key);
        batch.truncate(start + length as usize);
        Ok(length)
    }

    async fn take(&mut self, mut count: usize, into: &mut Vec<u8>) -> Result<()> {
        while count > 0 {
            if !self.has_more().await? {
                return Err(self.damaged("is truncated"));
            }
            let some = self.input.len().min(count);
            into.extend_from_slice(&self.input[..some]);
            self.input.advance(some);
            count -= some;
        }
        Ok(())
    }

    async fn has_more(&mut self) -> Result<bool> {
        while self.input.is_empty() {
            let Some(more) = self.body.try_next().await? else { return Ok(false) };
            self.input = more;
        }
        Ok(true)
    }

    fn damaged(&self, what: &str) -> Error {
        Error::corrupt(format!("encrypted object '{}' {what} (chunk {})", self.object.path, self.index))
    }
}
