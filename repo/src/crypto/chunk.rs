//! The chunks of an encrypted object, and the stream that writes them.
//!
//! Every chunk repeats the salt and states its length, so a range read takes one request and needs no other part of the
//! object. The nonce is the chunk's index. The last chunk, and only that one, is shorter than [`PLAIN_BYTES`].

use super::master::{MasterKey, random};
use bytes::{Buf, Bytes};
use coffer_stdx::{Error, Result};
use coffer_store::ByteStream;
use coffer_store::buffers::CHUNKS;
use coffer_store::digest::{self, BodyDigests, DigestKinds};
use futures::{StreamExt, TryStreamExt, stream};
use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};

/// The magic bytes at the start of every chunk.
pub(crate) const MAGIC: &[u8; 4] = b"CFRE";
pub(super) const SALT_BYTES: usize = 24;
/// Size of a chunk header: magic, plaintext length and salt. The header is the chunk's associated data.
pub(super) const HEADER_BYTES: usize = 8 + SALT_BYTES;
pub(super) const TAG_BYTES: usize = 16;
const OVERHEAD: u64 = (HEADER_BYTES + TAG_BYTES) as u64;
/// Stored size of a full chunk. A power of two, so that broker messages and S3 parts hold whole chunks.
pub(super) const STORED_BYTES: u64 = 64 << 10;
/// Plaintext bytes in a full chunk.
pub(crate) const PLAIN_BYTES: u64 = STORED_BYTES - OVERHEAD;
/// Chunks are emitted in buffers of up to this size, which is one broker message.
pub(super) const BATCH_BYTES: usize = 512 << 10;

pub(super) fn stored_size(plain: u64) -> u64 {
    plain.saturating_add((plain / PLAIN_BYTES + 1) * OVERHEAD)
}

/// The plaintext size for a stored size, or 0 for an impossible one. No object is empty, so 0 fails any size check.
pub(crate) fn plain_size(stored: u64) -> u64 {
    (stored % STORED_BYTES).checked_sub(OVERHEAD).map_or(0, |last| stored / STORED_BYTES * PLAIN_BYTES + last)
}

pub(super) fn nonce(index: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&index.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// Encrypts `body` under a fresh salt. Each byte is copied once, into the buffer where it is encrypted in place.
pub(super) fn encrypt(
    master: &MasterKey,
    path: &str,
    body: ByteStream,
    length_hint: Option<u64>,
) -> Result<ByteStream> {
    encrypt_with_salt(master, path, body, length_hint, random()?)
}

/// Encrypts `body` like [`encrypt`], and computes the digests of the result in advance from `copy`, which has the same
/// `length` bytes. The ciphertext of `copy` is only hashed, so no nonce is used for two stored or transmitted texts.
pub(crate) async fn encrypt_with_digests(
    master: &MasterKey,
    path: &str,
    body: ByteStream,
    copy: ByteStream,
    length: u64,
    kinds: DigestKinds,
) -> Result<(ByteStream, BodyDigests)> {
    let salt = random()?;
    let encrypt = |plain| encrypt_with_salt(master, path, plain, Some(length), salt);
    let digests = digest::compute(kinds, stored_size(length), encrypt(copy)?).await?;
    Ok((encrypt(body)?, digests))
}

fn encrypt_with_salt(
    master: &MasterKey,
    path: &str,
    body: ByteStream,
    length_hint: Option<u64>,
    salt: [u8; SALT_BYTES],
) -> Result<ByteStream> {
    let capacity = length_hint.map_or(u64::MAX, stored_size).min(BATCH_BYTES as u64) as usize;
    let key = master.object_key(&salt, path)?;
    let writing = Encryptor { key, salt, body, input: Bytes::new(), index: 0, capacity, ended: false };
    Ok(stream::try_unfold(writing, Encryptor::next).boxed())
}

struct Encryptor {
    key: LessSafeKey,
    salt: [u8; SALT_BYTES],
    body: ByteStream,
    /// Plaintext read from `body` that is not yet in a chunk.
    input: Bytes,
    index: u64,
    capacity: usize,
    ended: bool,
}

impl Encryptor {
    async fn next(mut self) -> Result<Option<(Bytes, Encryptor)>> {
        if self.ended {
            return Ok(None);
        }
        let mut batch = CHUNKS.take(self.capacity);
        while !self.ended && batch.len() < BATCH_BYTES {
            self.append_chunk(&mut batch).await?;
        }
        Ok(Some((batch.into(), self)))
    }

    async fn append_chunk(&mut self, batch: &mut Vec<u8>) -> Result<()> {
        let start = batch.len();
        batch.extend_from_slice(&[0; HEADER_BYTES]);
        let full = batch.len() + PLAIN_BYTES as usize;
        while batch.len() < full && !self.ended {
            if self.input.is_empty() {
                let more = self.body.try_next().await?;
                self.ended = more.is_none();
                self.input = more.unwrap_or_default();
            }
            let count = self.input.len().min(full - batch.len());
            batch.extend_from_slice(&self.input[..count]);
            self.input.advance(count);
        }
        let (header, text) = batch[start..].split_at_mut(HEADER_BYTES);
        header[..4].copy_from_slice(MAGIC);
        header[4..8].copy_from_slice(&(text.len() as u32).to_le_bytes());
        header[8..].copy_from_slice(&self.salt);
        let tag = self.key.seal_in_place_separate_tag(nonce(self.index), Aad::from(&*header), text);
        batch.extend_from_slice(tag.map_err(|_| Error::bug("AES-256-GCM refused a chunk"))?.as_ref());
        self.index += 1;
        Ok(())
    }
}
