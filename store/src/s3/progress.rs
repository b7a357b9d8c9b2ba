//! Detects stalled uploads by tracking the progress of a request body.
//!
//! Many uploads may share a slow link, so a request fails only when its bytes stop moving, not when it takes long. The
//! SDK hands over an in-memory body as one piece, which shows no progress. Here the signed body is replaced with small
//! pieces, each of which records progress when the connection drops it. Bytes in the kernel's socket buffer, a few
//! round trips' worth, are not tracked.

use super::failure::{Failure, Request};
use super::{HttpResponse, RESPONSE_TIMEOUT};
use crate::stall_timer::StallTimer;
use aws_sdk_s3::config::interceptors::BeforeTransmitInterceptorContextMut;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_s3::error::{BoxError, ProvideErrorMetadata, SdkError};
use aws_sdk_s3::primitives::SdkBody;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::mpsc;

/// Bytes passed to the connection at a time.
const PIECE_BYTES: usize = 64 << 10;
/// Bodies of at least this size get the full stall timeout. Smaller ones get proportionally less, so that tiny ones
/// fail about as fast as requests without a body.
const FULL_TIMEOUT_BYTES: usize = 1 << 20;

/// An interceptor that tracks the progress of one request's body.
#[derive(Clone)]
pub(super) struct UploadProgress {
    length: u64,
    /// The body, until the request takes it.
    body: Arc<Mutex<Option<Pieces>>>,
    stall_timer: Arc<StallTimer>,
}

/// Omits the bytes, because the SDK may log interceptors.
impl fmt::Debug for UploadProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UploadProgress").field("bytes", &self.length).finish_non_exhaustive()
    }
}

impl UploadProgress {
    /// Tracks `bytes`, which must be the request's body.
    pub(super) fn new(bytes: &Bytes) -> UploadProgress {
        UploadProgress::with_body(bytes.len() as u64, bytes.clone(), None)
    }

    /// Makes `chunks` the request's body. The request is aborted if they end before `length` bytes.
    pub(super) fn streaming(length: u64, chunks: mpsc::Receiver<Bytes>) -> UploadProgress {
        UploadProgress::with_body(length, Bytes::new(), Some(chunks))
    }

    fn with_body(length: u64, chunk: Bytes, more: Option<mpsc::Receiver<Bytes>>) -> UploadProgress {
        let stall_timer = Arc::new(StallTimer::new());
        let body = (length > 0).then(|| Pieces { left: length, chunk, more, stall_timer: Arc::clone(&stall_timer) });
        UploadProgress { length, body: Arc::new(Mutex::new(body)), stall_timer }
    }

    /// The body, for a request that encodes it and therefore does not use this interceptor.
    pub(super) fn take_body(&self) -> SdkBody {
        self.take_pieces().map_or_else(SdkBody::empty, SdkBody::from_body_1_x)
    }

    fn take_pieces(&self) -> Option<Pieces> {
        self.body.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Waits for the response for as long as the body makes progress. `stall` is the stall timeout for a large body.
    pub(super) async fn await_response<T, E>(
        &self,
        request: &Request,
        stall: Duration,
        sent: impl Future<Output = Result<T, SdkError<E, HttpResponse>>>,
    ) -> Result<T, Failure>
    where
        E: ProvideErrorMetadata + std::error::Error + Send + Sync + 'static,
    {
        let limit = stall_timeout(self.length as usize, stall);
        tokio::select! {
            biased;
            answer = sent => answer.map_err(|error| request.failed(error)),
            () = self.stall_timer.stalled(limit) => Err(request.stalled(limit)),
        }
    }
}

/// A request body for use without the SDK, and the timer that records its progress.
pub(crate) fn tracked(chunk: Bytes) -> (SdkBody, Arc<StallTimer>) {
    let stall_timer = Arc::new(StallTimer::new());
    let pieces = Pieces { left: chunk.len() as u64, chunk, more: None, stall_timer: Arc::clone(&stall_timer) };
    (if pieces.left == 0 { SdkBody::empty() } else { SdkBody::from_body_1_x(pieces) }, stall_timer)
}

/// Stall timeout for a request with a body of `bytes`, including the wait for its response.
pub(crate) fn stall_timeout(bytes: usize, stall: Duration) -> Duration {
    let part = bytes.min(FULL_TIMEOUT_BYTES) as f64 / FULL_TIMEOUT_BYTES as f64;
    coffer_stdx::retry::time_limit(RESPONSE_TIMEOUT.min(stall) + stall.mul_f64(part))
}

impl Intercept for UploadProgress {
    fn name(&self) -> &'static str {
        "UploadProgress"
    }

    fn modify_before_transmit(
        &self,
        context: &mut BeforeTransmitInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        if let Some(pieces) = self.take_pieces() {
            *context.request_mut().body_mut() = SdkBody::from_body_1_x(pieces);
        }
        Ok(())
    }
}

struct Pieces {
    /// Bytes not yet passed to the connection.
    left: u64,
    chunk: Bytes,
    more: Option<mpsc::Receiver<Bytes>>,
    stall_timer: Arc<StallTimer>,
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        while self.chunk.is_empty() && self.left > 0 {
            let next = ready!(self.more.as_mut().map_or(Poll::Ready(None), |more| more.poll_recv(context)));
            self.chunk = next.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        }
        let length = self.chunk.len().min(PIECE_BYTES);
        self.left -= length as u64;
        let piece = Piece { bytes: self.chunk.split_to(length), stall_timer: Arc::clone(&self.stall_timer) };
        Poll::Ready((length > 0).then(|| Ok(Frame::data(Bytes::from_owner(piece)))))
    }

    fn is_end_stream(&self) -> bool {
        self.left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}

/// A buffer that records progress when it is dropped.
struct Piece {
    bytes: Bytes,
    stall_timer: Arc<StallTimer>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.stall_timer.record_progress();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_bodies_time_out_as_fast_as_empty_requests() {
        const STALL: Duration = Duration::from_secs(60);
        let limits = [0, 512 << 10, 1 << 20, 1 << 30].map(|bytes| stall_timeout(bytes, STALL));
        assert_eq!(limits, [8, 38, 68, 68].map(Duration::from_secs));
        assert_eq!(stall_timeout(1 << 30, Duration::from_secs(1)), Duration::from_secs(2));
    }
}
