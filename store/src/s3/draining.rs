//! Uploads the parts of a body that the caller can read again, and frees each part's memory while it is being sent.
//!
//! A part is complete in memory when its request starts, so its digests go into the headers, which every service accepts.
//! A part in flight is half sent on average, and holds no memory while it waits for its response. So a budget has room for
//! over twice as many of these parts as of buffered ones. In return, a part that fails cannot be sent again.
//!
//! An upload reserves memory for two parts before it reads its body, and borrows what else is idle. Like a buffered
//! upload, it never waits for another one once it has started.

use super::Inner;
use super::progress::UploadProgress;
use super::splitter::PartSplitter;
use super::unbuffered::wrong_length;
use super::upload::{Parts, collect, unless_a_part_fails};
use crate::budget::Permit;
use crate::{Budget, ByteStream, digest};
use aws_runtime::auth::PayloadSigningOverride;
use aws_sdk_s3::config::interceptors::BeforeTransmitInterceptorContextMut;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_s3::error::BoxError;
use aws_sdk_s3::types::{ChecksumAlgorithm, CompletedPart};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use coffer_proto::channel::MESSAGE_BYTES;
use coffer_stdx::retry::carried;
use coffer_stdx::{Error, Result};
use futures::{StreamExt, stream};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Maximum parts in flight per object.
const MAX_PARTS_IN_FLIGHT: usize = 32;
/// Memory is reserved and freed in pieces of this size.
const PIECE_BYTES: usize = MESSAGE_BYTES;

/// The memory of one upload. When it is dropped, each reserved piece returns to the budget as soon as it has been sent.
struct Reservation {
    budget: Budget,
    free: mpsc::Receiver<Permit>,
    returns: mpsc::Sender<Permit>,
}

/// Room for one piece.
struct Room {
    permit: Option<Permit>,
    /// `None` for borrowed memory, which returns to the budget.
    returns: Option<mpsc::Sender<Permit>>,
}

impl Drop for Room {
    fn drop(&mut self) {
        if let Some((returns, permit)) = self.returns.take().zip(self.permit.take()) {
            // If the reservation is gone, the permit is dropped with the error.
            let _ = returns.try_send(permit);
        }
    }
}

struct Piece {
    bytes: Bytes,
    _room: Room,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Reservation {
    async fn take(budget: &Budget, part_bytes: usize) -> Reservation {
        let per_part = part_bytes.div_ceil(PIECE_BYTES);
        let pieces = (budget.total() as usize / PIECE_BYTES).clamp(per_part, 2 * per_part);
        let mut whole = budget.take((pieces * PIECE_BYTES) as u64).await;
        let (returns, free) = mpsc::channel(pieces);
        for _ in 0..pieces {
            drop(Room { permit: Some(whole.split(PIECE_BYTES as u64)), returns: Some(returns.clone()) });
        }
        Reservation { budget: budget.clone(), free, returns }
    }

    /// Waits only for this upload's parts in flight.
    async fn room(&mut self) -> Room {
        if self.free.is_empty()
            && let Some(borrowed) = self.budget.try_take(PIECE_BYTES as u64)
        {
            return Room { permit: Some(borrowed), returns: None };
        }
        Room { permit: self.free.recv().await, returns: Some(self.returns.clone()) }
    }

    /// Reads the next `bytes` of the body. `None` if it ends before.
    async fn fill(&mut self, body: &mut PartSplitter, mut bytes: usize) -> Result<Option<Vec<Bytes>>> {
        let mut pieces = Vec::new();
        while bytes > 0 {
            let (room, wanted) = (self.room().await, bytes.min(PIECE_BYTES));
            let piece = body.part(wanted, wanted).await?;
            if piece.len() < wanted {
                return Ok(None);
            }
            pieces.push(Bytes::from_owner(Piece { bytes: piece, _room: room }));
            bytes -= wanted;
        }
        Ok(Some(pieces))
    }
}

impl Inner {
    /// Sends a body of `length` bytes as the parts of the multipart upload `id`, and returns them in order.
    pub(super) async fn drain_parts(
        self: &Arc<Self>,
        key: &str,
        id: &str,
        body: ByteStream,
        length: u64,
        part_bytes: usize,
    ) -> Result<Vec<CompletedPart>> {
        let mut memory = Reservation::take(&self.parts, part_bytes).await;
        let (mut body, mut under_way, mut stored) = (PartSplitter::new(body), Parts::new(), Vec::new());
        for (number, offset) in (1..).zip((0..length).step_by(part_bytes)) {
            while under_way.len() >= MAX_PARTS_IN_FLIGHT {
                collect(&mut under_way, &mut stored).await?;
            }
            let filling = memory.fill(&mut body, (length - offset).min(part_bytes as u64) as usize);
            let pieces = unless_a_part_fails(filling, &mut under_way, &mut stored).await?;
            let pieces = pieces.ok_or_else(|| wrong_length(length))?;
            under_way.spawn(carried(Arc::clone(self).drain_part(key.to_owned(), id.to_owned(), number, pieces)));
        }
        if !unless_a_part_fails(body.ended(), &mut under_way, &mut stored).await? {
            return Err(wrong_length(length));
        }
        drop(memory);
        while collect(&mut under_way, &mut stored).await? {}
        stored.sort_by_key(CompletedPart::part_number);
        Ok(stored)
    }

    async fn drain_part(
        self: Arc<Self>,
        key: String,
        id: String,
        number: i32,
        pieces: Vec<Bytes>,
    ) -> Result<CompletedPart> {
        let length = pieces.iter().map(|piece| piece.len() as u64).sum();
        let kinds = self.dialect.current().digests(&self.settings);
        let digests = digest::compute(kinds, length, stream::iter(pieces.clone()).map(Ok).boxed()).await?;
        let (sender, chunks) = mpsc::channel(pieces.len());
        for piece in pieces {
            sender.try_send(piece).map_err(|error| Error::bug(format!("queue a part: {error}")))?;
        }
        let base64 = |digest: &Bytes| (!digest.is_empty()).then(|| BASE64_STANDARD.encode(digest));
        let part = self.client().await.upload_part().bucket(&self.settings.bucket).key(&key).upload_id(id);
        let part = part.part_number(number).content_length(length as i64);
        let part = part.set_content_md5(base64(&digests.md5)).set_checksum_crc32(base64(&digests.crc32));
        let part = part.set_checksum_algorithm(self.settings.checksums.then_some(ChecksumAlgorithm::Crc32));
        let progress = UploadProgress::streaming(length, chunks);
        let sent = part.customize().interceptor(PayloadHash(digests.sha256)).interceptor(progress.clone()).send();
        let request = self.request(&format!("put part {number} of"), &key);
        let answer = progress.await_response(&request, self.scale.stall, sent).await;
        // A buffered put may succeed with other headers or renewed credentials.
        let answer = answer.map_err(|failure| Error::unavailable(failure.error.message()))?;
        let completed = CompletedPart::builder().part_number(number).set_e_tag(answer.e_tag);
        Ok(completed.set_checksum_crc32(answer.checksum_crc32).build())
    }
}

/// An interceptor that signs a request with this SHA-256 of its body or, if it is empty, with an unsigned payload.
#[derive(Debug)]
struct PayloadHash(Bytes);

impl Intercept for PayloadHash {
    fn name(&self) -> &'static str {
        "PayloadHash"
    }

    fn modify_before_signing(
        &self,
        _: &mut BeforeTransmitInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        config: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        config.interceptor_state().store_put(match self.0.is_empty() {
            true => PayloadSigningOverride::UnsignedPayload,
            false => PayloadSigningOverride::Precomputed(format!("{:x}", self.0)),
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const PART: usize = 4 * PIECE_BYTES;

    fn endless() -> PartSplitter {
        PartSplitter::new(stream::repeat(Ok(Bytes::from(vec![7; PIECE_BYTES]))).boxed())
    }

    fn fill(memory: &mut Reservation, bytes: usize) -> Option<Vec<Bytes>> {
        memory.fill(&mut endless(), bytes).now_or_never().map(|pieces| pieces.unwrap().unwrap())
    }

    #[tokio::test]
    async fn half_sent_parts_make_room_for_another() {
        let budget = Budget::new(3 * PART as u64);
        let mut memory = Reservation::take(&budget, PART).await;
        let mut parts = Vec::from_iter(std::iter::from_fn(|| fill(&mut memory, PART)));
        assert_eq!((parts.len(), budget.used()), (3, budget.total()), "two are reserved, and one is borrowed");
        parts[0].truncate(2);
        parts[2].truncate(2);
        assert!(fill(&mut memory, PART).is_some());
    }

    #[tokio::test]
    async fn a_waiting_upload_gets_borrowed_memory_at_once_and_reserved_memory_after_the_last_part() {
        let budget = Budget::new(3 * PART as u64);
        let mut memory = Reservation::take(&budget, PART).await;
        let mut parts = Vec::from_iter(std::iter::from_fn(|| fill(&mut memory, PART)));
        let mut other = Box::pin(budget.take(2 * PART as u64));
        assert!(other.as_mut().now_or_never().is_none());
        parts.truncate(1);
        let next = fill(&mut memory, PART);
        assert!(next.is_some() && fill(&mut memory, 1).is_none() && other.as_mut().now_or_never().is_none());
        drop(memory);
        assert!(other.as_mut().now_or_never().is_none());
        drop(next);
        assert!(other.now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_budget_of_one_part_allows_one_at_a_time() {
        let mut memory = Reservation::take(&Budget::new(PART as u64), PART).await;
        for _ in 0..2 {
            let part = fill(&mut memory, PART);
            assert!(part.is_some() && fill(&mut memory, 1).is_none());
        }
    }
}
