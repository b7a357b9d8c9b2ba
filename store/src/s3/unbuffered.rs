//! Uploads an object in one request while its body arrives. Its digests are computed on the way and travel inside the
//! request, in S3's `aws-chunked` encoding: a CRC32 at the end if the service takes such checksums, or else a signed
//! SHA-256 with each chunk.
//!
//! The service stores the object once it has the last byte. That byte is therefore withheld until the body has ended
//! without an error. An interrupted request leaves nothing behind.

use super::Inner;
use super::dialect::Headers;
use super::failure::Failure;
use super::progress::UploadProgress;
use crate::{ByteStream, PutOptions};
use aws_runtime::auth::PayloadSigningOverride;
use aws_runtime::content_encoding::{AwsChunkedBody, AwsChunkedBodyOptions, DeferredSigner};
use aws_sdk_s3::config::interceptors::BeforeTransmitInterceptorContextMut;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_s3::error::BoxError;
use aws_sdk_s3::primitives::SdkBody;
use aws_sdk_s3::types::ChecksumAlgorithm;
use bytes::Bytes;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use std::sync::Arc;
use tokio::sync::mpsc;

/// An unbuffered put of more bytes is sent in parallel parts, because one connection would take too long.
pub const MAX_SINGLE_REQUEST_BYTES: u64 = 128 << 20;
/// Memory per upload: a chunk that is queued, one that is being sent, and the connection's write buffer.
const MEMORY_BYTES: u64 = 3 << 19;
/// The size of a signed chunk. With the SDK's 64 KiB, Ceph takes a quarter more CPU time.
const SIGNED_CHUNK_BYTES: usize = 512 << 10;

impl Inner {
    pub(super) async fn put_chunked(
        self: &Arc<Self>,
        path: &str,
        body: ByteStream,
        length: u64,
        headers: Headers,
        options: PutOptions,
    ) -> Result<()> {
        let key = self.key(path)?;
        let _memory = self.parts.take(MEMORY_BYTES).await;
        // The check runs beside the upload. The body does not end before it has passed.
        let (store, checked_path) = (Arc::clone(self), path.to_owned());
        let check = async move { store.check_may_write(&checked_path, options).await }.boxed().shared();
        let body = body.chain(stream::once(check.clone().map_ok(|()| Bytes::new()))).boxed();

        let (sender, chunks) = mpsc::channel(1);
        let progress = UploadProgress::streaming(length, chunks);
        let put = self.put_request(&key, self.settings.storage_class.clone()).await;
        let put = put.content_length(length as i64).body(progress.take_body().into());
        let put = put.set_if_none_match(headers.if_none_match().filter(|_| options.create_new));
        let put = match self.settings.checksums {
            true => put.checksum_algorithm(ChecksumAlgorithm::Crc32).customize(),
            false => put.customize().interceptor(SignedChunks { length }),
        };
        let request = self.request("put", &key);
        let response = progress.await_response(&request, self.scale.stall, put.send());
        let response = response.map_err(|failure| self.chunked_error(failure));
        let ((), is_complete, _) = futures::try_join!(check, forward(body, length, sender), response)?;
        if !is_complete {
            return Err(Error::unavailable(format!("{}: the service answered before it had the body", request.doing)));
        }
        self.check_decoded(path, length).await?;
        self.sweep_once(&key);
        Ok(())
    }

    /// A service that does not know the encoding may store it as part of the object. So the sizes are compared until one
    /// has matched.
    async fn check_decoded(&self, path: &str, length: u64) -> Result<()> {
        if self.dialect.decodes_chunks() {
            return Ok(());
        }
        let stored = self.stat(path).await.map_err(|error| Error::unavailable(error.message()))?.bytes;
        if stored == length {
            self.dialect.record_decoded_chunks();
            return Ok(());
        }
        let error = Error::unavailable(format!(
            "object '{path}' has {stored} bytes after {length} were sent, because the service does not decode \
             aws-chunked requests; further objects are sent in parts"
        ));
        self.dialect.pause_chunks(&error);
        self.delete_one(path).await.and(Err(error))
    }

    /// Makes a failure transient, because a buffered put may succeed with other headers or renewed credentials.
    fn chunked_error(&self, failure: Failure) -> Error {
        match failure.error.kind() {
            ErrorKind::AlreadyExists => return failure.error,
            ErrorKind::Invalid | ErrorKind::NotSupported => self.dialect.pause_chunks(&failure.error),
            // Services refuse the encoding with all kinds of errors, or just close the connection.
            _ if !self.dialect.decodes_chunks() => self.dialect.pause_chunks(&failure.error),
            _ => {}
        }
        Error::unavailable(failure.error.message())
    }
}

pub(super) fn wrong_length(length: u64) -> Error {
    Error::invalid(format!("the body does not have the announced {length} bytes"))
}

/// Passes exactly `length` bytes from `body` to the request. Returns false if the request ended first.
async fn forward(body: ByteStream, length: u64, request: mpsc::Sender<Bytes>) -> Result<bool> {
    let mut body = body.try_filter(|chunk| std::future::ready(!chunk.is_empty()));
    let mut left = length;
    while left > 0 {
        let Ok(slot) = request.reserve().await else { return Ok(false) };
        let chunk = body.try_next().await?.ok_or_else(|| wrong_length(length))?;
        left = left.checked_sub(chunk.len() as u64).ok_or_else(|| wrong_length(length))?;
        if left == 0 && body.try_next().await?.is_some() {
            return Err(wrong_length(length));
        }
        slot.send(chunk);
    }
    Ok(true)
}

/// An interceptor that signs each chunk of a body of `length` bytes. The SDK does so only together with a trailing checksum,
/// which far fewer services accept.
///
/// The request has no `Content-Encoding` header. S3 does not need it, and some services return it with the object.
#[derive(Debug)]
struct SignedChunks {
    length: u64,
}

impl SignedChunks {
    fn encoding(&self) -> AwsChunkedBodyOptions {
        AwsChunkedBodyOptions::new(self.length, Vec::new())
            .with_chunk_size(SIGNED_CHUNK_BYTES)
            .signed_chunked_encoding(true)
    }
}

impl Intercept for SignedChunks {
    fn name(&self) -> &'static str {
        "SignedChunks"
    }

    fn modify_before_signing(
        &self,
        context: &mut BeforeTransmitInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        config: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let headers = context.request_mut().headers_mut();
        headers.insert("x-amz-decoded-content-length", self.length.to_string());
        headers.insert("content-length", self.encoding().encoded_length().to_string());
        let (signer, signer_sender) = DeferredSigner::new();
        let payload = PayloadSigningOverride::Precomputed("STREAMING-AWS4-HMAC-SHA256-PAYLOAD".to_owned());
        config.interceptor_state().store_put(signer).store_put(signer_sender).store_put(payload);
        Ok(())
    }

    fn modify_before_transmit(
        &self,
        context: &mut BeforeTransmitInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        config: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let signer = config.load::<DeferredSigner>().ok_or("the request has no signer for its chunks")?.clone();
        let body = context.request_mut().body_mut();
        let plain = std::mem::replace(body, SdkBody::taken());
        *body = SdkBody::from_body_1_x(AwsChunkedBody::new(plain, self.encoding()).with_signer(signer));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
