//! Uploads an object in one request while its body arrives. The caller supplies the digests, so the request is signed
//! and verified like a buffered one.
//!
//! The service stores the object once it has the last byte. That byte is therefore withheld until the body has ended
//! without an error. An interrupted request leaves nothing behind.

use super::Inner;
use super::dialect::Headers;
use super::failure::Failure;
use super::progress::UploadProgress;
use crate::digest::{self, BodyDigests};
use crate::{ByteStream, ObjectInfo};
use aws_runtime::auth::PayloadSigningOverride;
use aws_sdk_s3::config::interceptors::BeforeTransmitInterceptorContextMut;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_s3::error::BoxError;
use aws_sdk_s3::types::ChecksumAlgorithm;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{TryFutureExt, TryStreamExt};
use std::sync::Arc;
use tokio::sync::mpsc;

/// S3's maximum size for a single PutObject.
const MAX_BYTES: u64 = 5 << 30;
/// Memory per upload: a chunk that is queued, one that is being sent, and the connection's write buffer.
const MEMORY_BYTES: u64 = 3 << 19;

impl Inner {
    /// The headers for an unbuffered put, or `None` if an object with these digests must be buffered.
    pub(super) fn unbuffered_headers(&self, digests: &BodyDigests) -> Option<Headers> {
        let headers = self.dialect.unbuffered()?;
        let has_digests = headers.digests(&self.settings) == digest::kinds_of(digests);
        (has_digests && (1..=MAX_BYTES).contains(&digests.length)).then_some(headers)
    }

    pub(super) async fn put_unbuffered(
        self: &Arc<Self>,
        path: &str,
        body: ByteStream,
        digests: &BodyDigests,
        headers: Headers,
        create_new: bool,
    ) -> Result<ObjectInfo> {
        let key = self.key(path)?;
        let _memory = self.parts.take(MEMORY_BYTES).await;
        let base64 = |digest: &Bytes| (!digest.is_empty()).then(|| BASE64_STANDARD.encode(digest));
        let put = self.put_request(&key, self.settings.storage_class.clone()).await;
        let put = put.content_length(digests.length as i64);
        let put = put.set_if_none_match(headers.if_none_match().filter(|_| create_new));
        let put = put.set_content_md5(base64(&digests.md5)).set_checksum_crc32(base64(&digests.crc32));
        let put = put.set_checksum_algorithm(self.settings.checksums.then_some(ChecksumAlgorithm::Crc32));
        let (sender, chunks) = mpsc::channel(1);
        let progress = UploadProgress::streaming(digests.length, chunks);
        let sent = put.customize().interceptor(PayloadHash(digests.sha256.clone())).interceptor(progress.clone());
        let request = self.request("put", &key);
        let response = progress.await_response(&request, self.scale.stall, sent.send());
        let response = response.map_err(|failure| self.unbuffered_error(failure, headers));
        let (is_complete, _) = futures::try_join!(forward(body, digests.length, sender), response)?;
        if !is_complete {
            return Err(Error::unavailable(format!("{}: the service answered before it had the body", request.doing)));
        }
        self.sweep_once(&key);
        Ok(ObjectInfo { path: path.to_owned(), bytes: digests.length, modified_ms: now_ms() })
    }

    /// Makes a failure transient, because a buffered put may succeed with other headers or renewed credentials.
    fn unbuffered_error(&self, failure: Failure, headers: Headers) -> Error {
        match failure.error.kind() {
            ErrorKind::AlreadyExists => return failure.error,
            ErrorKind::Invalid | ErrorKind::NotSupported => self.dialect.record_unbuffered_rejection(headers),
            _ => {}
        }
        Error::unavailable(failure.error.message())
    }
}

/// Passes exactly `length` bytes from `body` to the request. Returns false if the request ended first.
async fn forward(body: ByteStream, length: u64, request: mpsc::Sender<Bytes>) -> Result<bool> {
    let wrong_length = || Error::invalid(format!("the body does not have the announced {length} bytes"));
    let mut body = body.try_filter(|chunk| std::future::ready(!chunk.is_empty()));
    let mut left = length;
    while left > 0 {
        let Ok(slot) = request.reserve().await else { return Ok(false) };
        let chunk = body.try_next().await?.ok_or_else(wrong_length)?;
        left = left.checked_sub(chunk.len() as u64).ok_or_else(wrong_length)?;
        if left == 0 && body.try_next().await?.is_some() {
            return Err(wrong_length());
        }
        slot.send(chunk);
    }
    Ok(true)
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
    use futures::{StreamExt, stream};

    #[tokio::test]
    async fn the_last_byte_is_sent_only_after_a_clean_end_at_the_announced_length() {
        let chunk = |text| Ok(Bytes::from_static(text));
        for (rest, is_valid) in [
            (vec![chunk(b"c"), chunk(b"")], true),
            (vec![chunk(b"c"), Err(Error::cancelled("stop"))], false),
            (vec![chunk(b"c"), chunk(b"d")], false),
            (vec![chunk(b"cd")], false),
            (vec![], false),
        ] {
            let (sender, mut receiver) = mpsc::channel(8);
            let outcome = forward(stream::iter([chunk(b"ab")]).chain(stream::iter(rest)).boxed(), 3, sender).await;
            let mut sent = Vec::new();
            receiver.recv_many(&mut sent, 8).await;
            assert_eq!((outcome.is_ok(), sent.concat().len()), (is_valid, if is_valid { 3 } else { 2 }));
        }
    }
}
