//! Uploads one object: a single request if the body fits in one part, otherwise a parallel multipart upload.
//!
//! Memory for the part being filled is reserved before the body is first polled, and held to the end. Further parts are
//! sent concurrently while spare memory exists; otherwise the put waits for its own parts, down to one at a time. The
//! part size grows only when both memory and data are available. So a started put never waits for another put, which
//! could deadlock: its unread bytes would fill a connection that the other put needs.
//!
//! Bytes that the service reports as corrupted in transit are resent. Each put stores a unique id in the object's
//! metadata, so that a retry can recognise its own object after a lost response.
//!
//! Nothing is visible until the upload completes. Dropping an unfinished upload aborts it in the background.

use super::dialect::{Headers, Write};
use super::failure::{Failure, Request};
use super::parts::{MAX_OBJECT_BYTES, MAX_PARTS, MIB, Sizes};
use super::progress::UploadProgress;
use super::splitter::{PartMemory, PartSplitter};
use super::{Inner, RESPONSE_TIMEOUT, RETRY_DEADLINE, S3Store, SLOW_REQUEST_TIMEOUT, await_response};
use crate::budget::Permit;
use crate::{ByteStream, ObjectInfo, PutOptions};
use aws_sdk_s3::operation::upload_part::UploadPartOutput;
use aws_sdk_s3::primitives::ByteStream as Payload;
use aws_sdk_s3::types::{ChecksumAlgorithm, CompletedMultipartUpload, CompletedPart, StorageClass};
use bytes::Bytes;
use coffer_stdx::retry::Policy;
use coffer_stdx::retry::carried;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use uuid::Uuid;

/// Maximum concurrent part uploads per object.
pub(crate) const MAX_CONCURRENT_PARTS: usize = 8;
/// Minimum memory reserved for a put, however small its length hint.
pub(crate) const MIN_RESERVED_BYTES: u64 = 64 << 10;
/// Puts up to this size use the retry policy of small requests. The stall timeout of a larger put is too long to allow
/// a second attempt within [`RETRY_DEADLINE`].
const SMALL_PUT_BYTES: usize = 8 << 10;
/// The minimum ratio of a broker's memory budget to the part size: half of the budget is reserved for parts, and a
/// single part may use half of that reserve.
const BROKER_BUDGET_PER_PART: u64 = 4;
/// The object metadata key that holds the put's unique id.
const PUT_ID_KEY: &str = "coffer-put";

pub(super) type Parts = JoinSet<Result<CompletedPart>>;

pub(super) struct Upload {
    inner: Arc<Inner>,
    path: String,
    key: String,
    options: PutOptions,
    class: Option<StorageClass>,
    sizes: Sizes,
    /// This put's unique id, stored in the object's metadata.
    put_id: String,
}

impl Upload {
    pub(super) fn new(
        inner: Arc<Inner>,
        path: &str,
        key: String,
        options: PutOptions,
        class: Option<StorageClass>,
    ) -> Upload {
        let sizes = Sizes::new(options.length_hint, inner.scale.smallest_part, inner.parts.total());
        Upload { inner, path: path.to_owned(), key, options, class, sizes, put_id: Uuid::new_v4().simple().to_string() }
    }

    pub(super) async fn run(&self, body: ByteStream) -> Result<ObjectInfo> {
        self.check_length()?;
        let size = self.sizes.of(1);
        let expected =
            self.options.length_hint.map_or(size as u64, |hint| hint.clamp(MIN_RESERVED_BYTES, size as u64)) as usize;
        let mut room = PartMemory::take(&self.inner.parts, expected).await;
        let mut cut = PartSplitter::new(body);
        let first = cut.part(size, expected).await?;
        if first.len() > expected {
            // The body is longer than its hint. Do not wait for memory; the budget is exceeded by at most one part.
            room.grow(&self.inner.parts, size);
        }
        let bytes = if first.len() < size {
            let bytes = first.len() as u64;
            self.put_single(first).await?;
            bytes
        } else {
            self.put_multipart(first, cut, room).await?
        };
        Ok(ObjectInfo { path: self.path.clone(), bytes, modified_ms: now_ms() })
    }

    /// Like [`Upload::run`] for a body of exactly `length` bytes, but keeps no part for a retry; see `draining`.
    pub(super) async fn run_draining(&self, body: ByteStream, length: u64) -> Result<()> {
        self.check_length()?;
        let begun = self.begin().await?;
        let sent = self.inner.drain_parts(&self.key, &begun.id, body, length, self.sizes.of(1)).await;
        self.finish(begun, sent.map(|parts| (parts, length))).await.map(drop)
    }

    /// Rejects an object whose length hint exceeds the S3 limit or the memory budget.
    fn check_length(&self) -> Result<()> {
        let bytes = self.options.length_hint.unwrap_or(0);
        if bytes > MAX_OBJECT_BYTES {
            return Err(self.too_large(&format!("has {bytes} bytes, and the S3 limit is 5 TiB")));
        }
        let Some(needed) = self.sizes.unaffordable_part_size() else { return Ok(()) };
        let (needed, there) = (needed.div_ceil(MIB), self.sizes.largest() as u64 / MIB);
        Err(self.too_large(&format!(
            "has {bytes} bytes, which needs upload parts of {needed} MiB, but there is only memory for parts of \
             {there} MiB; back up through a broker with memory_budget_mib = {} or more",
            needed * BROKER_BUDGET_PER_PART
        )))
    }

    fn too_large(&self, why: &str) -> Error {
        Error::not_supported(format!("object '{}' {why}", self.path))
    }

    fn request(&self, operation: &str) -> Request {
        self.inner.request(operation, &self.key)
    }

    fn id_metadata(&self) -> HashMap<String, String> {
        [(PUT_ID_KEY.to_owned(), self.put_id.clone())].into()
    }

    async fn put_object(&self, body: &Bytes, headers: Headers) -> Result<(), Failure> {
        self.inner.client.send(|| self.put_object_once(body, headers)).await
    }

    async fn put_object_once(&self, body: &Bytes, headers: Headers) -> Result<(), Failure> {
        let request = self.request("put");
        let put = self.inner.put_request(&self.key, self.class.clone()).await;
        let put = put.set_metadata(self.options.create_new.then(|| self.id_metadata()));
        let put = put.set_if_none_match(headers.if_none_match()).set_content_md5(headers.content_md5(body));
        let put = put.body(Payload::from(body.clone())).customize();
        let put = if headers.signs_payload() { put } else { put.disable_payload_signing() };
        let moving = UploadProgress::new(body);
        let sent = put.interceptor(moving.clone()).send();
        moving.await_response(&request, self.inner.scale.stall, sent).await.map(drop)
    }

    async fn put_single(&self, body: Bytes) -> Result<()> {
        let tried = AtomicBool::new(false);
        let attempt = || async {
            let write = Write::Object { create_new: self.options.create_new };
            let answer = self.inner.dialect.send(write, |headers| self.put_object(&body, headers)).await;
            let again = tried.swap(true, Ordering::Relaxed);
            match answer {
                Err(failure) if again && failure.error.kind() == ErrorKind::AlreadyExists => {
                    self.check_already_stored(failure).await
                }
                other => other.map_err(corruption_as_transient),
            }
        };
        let (policy, limit) = retry_policy(body.len());
        policy.run_within(limit, attempt).await
    }

    async fn put_multipart(&self, first: Bytes, mut cut: PartSplitter, mut room: PartMemory) -> Result<u64> {
        let begun = self.begin().await?;
        let sent = self.send(&begun.id, first, &mut cut, &mut room).await;
        self.finish(begun, sent).await
    }

    /// Completes the multipart upload if all parts were sent, and aborts it on any error.
    async fn finish(&self, mut begun: MultipartUpload, sent: Result<(Vec<CompletedPart>, u64)>) -> Result<u64> {
        let outcome = match sent {
            Ok((parts, bytes)) => self.complete(&begun.id, parts).await.map(|()| bytes),
            Err(error) => Err(error),
        };
        match outcome {
            Ok(_) => self.inner.sweep_once(&self.key),
            Err(_) => begun.abort().await,
        }
        begun.ended = true;
        outcome
    }

    async fn begin(&self) -> Result<MultipartUpload> {
        let request = self.request("begin to put");
        let send = || async {
            let settings = &self.inner.settings;
            let create = self.inner.client().await.create_multipart_upload().bucket(&settings.bucket).key(&self.key);
            let create = create.set_server_side_encryption(settings.encryption.clone());
            let create = create.set_ssekms_key_id(settings.kms_key.clone());
            let create = create.set_storage_class(self.class.clone());
            let create = create.set_checksum_algorithm(settings.checksums.then_some(ChecksumAlgorithm::Crc32));
            let create = create.set_metadata(Some(self.id_metadata()));
            await_response(&request, RESPONSE_TIMEOUT, create.send()).await
        };
        let attempt = || async { Ok(self.inner.client.send(&send).await?) };
        let created = S3Store::RETRY.run_within(RETRY_DEADLINE, attempt).await?;
        let id = created.upload_id().map(str::to_owned);
        let id = id.ok_or_else(|| Error::unavailable(format!("{}: the answer has no upload id", request.doing)))?;
        Ok(MultipartUpload { inner: Arc::clone(&self.inner), key: self.key.clone(), id, ended: false })
    }

    /// Uploads all parts. Returns them in order, with their total size.
    async fn send(
        &self,
        id: &str,
        first: Bytes,
        cut: &mut PartSplitter,
        room: &mut PartMemory,
    ) -> Result<(Vec<CompletedPart>, u64)> {
        let mut under_way: Parts = JoinSet::new();
        let mut stored = Vec::new();
        let (mut number, mut bytes) = (1, 0);
        let mut part = first;
        loop {
            bytes += part.len() as u64;
            if bytes > MAX_OBJECT_BYTES || number as u64 > MAX_PARTS {
                let each = room.bytes();
                return Err(self.too_large(&format!(
                    "is larger than S3 takes: 5 TiB in 10,000 parts, for which there was memory up to {each} bytes each"
                )));
            }
            while under_way.len() >= MAX_CONCURRENT_PARTS {
                collect(&mut under_way, &mut stored).await?;
            }
            match self.reserve_extra_part(part.len(), &mut under_way, &mut stored).await? {
                Some(permit) => drop(under_way.spawn(carried(self.part(id, number, part, Some(permit))))),
                None => stored.push(self.part(id, number, part, None).await?),
            }
            if unless_a_part_fails(cut.ended(), &mut under_way, &mut stored).await? {
                break;
            }
            number += 1;
            let size = self.next_part_size(number as u32, room, &mut under_way, &mut stored).await?;
            part = unless_a_part_fails(cut.part(size, size), &mut under_way, &mut stored).await?;
        }
        while collect(&mut under_way, &mut stored).await? {}
        stored.sort_by_key(CompletedPart::part_number);
        Ok((stored, bytes))
    }

    /// The size of the next part: the planned size if memory allows, otherwise the size already reserved.
    async fn next_part_size(
        &self,
        number: u32,
        room: &mut PartMemory,
        under_way: &mut Parts,
        stored: &mut Vec<CompletedPart>,
    ) -> Result<usize> {
        let wanted = self.sizes.of(number);
        while !room.grow(&self.inner.parts, wanted) {
            if !collect(under_way, stored).await? {
                return Ok(room.bytes().max(self.sizes.of(1)));
            }
        }
        Ok(wanted)
    }

    /// Reserves memory for one more part in flight, waiting only for this upload's parts. `None` if no memory is free
    /// and this upload has no part in flight.
    async fn reserve_extra_part(
        &self,
        bytes: usize,
        under_way: &mut Parts,
        stored: &mut Vec<CompletedPart>,
    ) -> Result<Option<Permit>> {
        loop {
            let permit = self.inner.parts.try_take(bytes as u64);
            if permit.is_some() || !collect(under_way, stored).await? {
                return Ok(permit);
            }
        }
    }

    fn part(
        &self,
        id: &str,
        number: i32,
        body: Bytes,
        permit: Option<Permit>,
    ) -> impl Future<Output = Result<CompletedPart>> + Send + 'static {
        let (inner, key, id) = (Arc::clone(&self.inner), self.key.clone(), id.to_owned());
        async move {
            let _held = permit;
            let attempt = || async {
                let sent = inner.dialect.send(Write::Part, |headers| inner.put_part(&key, &id, number, &body, headers));
                sent.await.map_err(corruption_as_transient)
            };
            let answer = S3Store::UPLOAD_RETRY.run(attempt).await.map_err(parts_gone)?;
            let completed = CompletedPart::builder().part_number(number).set_e_tag(answer.e_tag);
            // AWS requires the completion to repeat each part's checksum.
            Ok(completed.set_checksum_crc32(answer.checksum_crc32).build())
        }
    }

    async fn complete(&self, id: &str, parts: Vec<CompletedPart>) -> Result<()> {
        let request = self.request("complete");
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts)).build();
        let tried = AtomicBool::new(false);
        let (request, parts) = (&request, &parts);
        let send = |headers: Headers| {
            self.inner.client.send(move || async move {
                let complete =
                    self.inner.client().await.complete_multipart_upload().bucket(&self.inner.settings.bucket);
                let complete = complete.key(&self.key).upload_id(id).multipart_upload(parts.clone());
                await_response(
                    request,
                    SLOW_REQUEST_TIMEOUT,
                    complete.set_if_none_match(headers.if_none_match()).send(),
                )
                .await
            })
        };
        let attempt = || async {
            let answer = self.inner.dialect.send(Write::Completion { create_new: self.options.create_new }, send).await;
            let again = tried.swap(true, Ordering::Relaxed);
            match answer {
                // After a lost response, the retried completion finds the upload gone and the object present.
                Err(failure) if failure.code == "NoSuchUpload" => self.check_already_stored(failure).await,
                Err(failure) if again && failure.error.kind() == ErrorKind::AlreadyExists => {
                    self.check_already_stored(failure).await
                }
                other => Ok(other.map(drop)?),
            }
        };
        S3Store::UPLOAD_RETRY.run(attempt).await.map_err(parts_gone)
    }

    /// Succeeds if an earlier attempt, whose response was lost, stored the object. Otherwise returns `failure`.
    async fn check_already_stored(&self, failure: Failure) -> Result<()> {
        let found = S3Store::RETRY.run_within(RETRY_DEADLINE, || self.inner.head_if_seen(&self.key)).await?;
        match found.as_ref().and_then(|found| found.metadata()?.get(PUT_ID_KEY)) == Some(&self.put_id) {
            true => Ok(()),
            false => Err(failure.into()),
        }
    }
}

/// The retry policy and deadline for a request with a body of `bytes`.
pub(crate) fn retry_policy(bytes: usize) -> (Policy, Duration) {
    match bytes <= SMALL_PUT_BYTES {
        true => (S3Store::RETRY, RETRY_DEADLINE),
        false => (S3Store::UPLOAD_RETRY, Duration::MAX),
    }
}

/// Makes `NotFound` transient: the parts were removed, e.g. by a lifecycle rule, so a new put may succeed.
fn parts_gone(error: Error) -> Error {
    match error.kind() {
        ErrorKind::NotFound => Error::unavailable(error.message()),
        _ => error,
    }
}

/// Waits for one part upload to finish. Returns false if none is in flight.
pub(super) async fn collect(under_way: &mut Parts, stored: &mut Vec<CompletedPart>) -> Result<bool> {
    let Some(done) = under_way.join_next().await else { return Ok(false) };
    stored.push(joined_part(done)?);
    Ok(true)
}

/// Awaits `more`, a read from the possibly slow body, but fails as soon as a part upload fails.
pub(super) async fn unless_a_part_fails<T>(
    more: impl Future<Output = Result<T>>,
    under_way: &mut Parts,
    stored: &mut Vec<CompletedPart>,
) -> Result<T> {
    let mut more = pin!(more);
    loop {
        tokio::select! {
            biased;
            Some(done) = under_way.join_next() => stored.push(joined_part(done)?),
            more = &mut more => return more,
        }
    }
}

fn joined_part(done: Result<Result<CompletedPart>, JoinError>) -> Result<CompletedPart> {
    done.unwrap_or_else(|error| Err(Error::bug(format!("a part's upload ended early: {error}"))))
}

/// A started multipart upload, which must be completed or aborted.
struct MultipartUpload {
    inner: Arc<Inner>,
    key: String,
    id: String,
    ended: bool,
}

impl MultipartUpload {
    async fn abort(&mut self) {
        self.ended = true;
        abort(Arc::clone(&self.inner), self.key.clone(), self.id.clone()).await;
    }
}

impl Drop for MultipartUpload {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(abort(Arc::clone(&self.inner), self.key.clone(), std::mem::take(&mut self.id)));
        }
    }
}

async fn abort(inner: Arc<Inner>, key: String, id: String) {
    if let Err(error) = inner.abort(&key, &id).await {
        tracing::warn!(%error, "cannot abort a multipart upload; its parts are removed after a week");
    }
}

impl Inner {
    async fn put_part(
        &self,
        key: &str,
        id: &str,
        number: i32,
        body: &Bytes,
        headers: Headers,
    ) -> Result<UploadPartOutput, Failure> {
        let request = self.request(&format!("put part {number} of"), key);
        let send = || async {
            let part = self.client().await.upload_part().bucket(&self.settings.bucket).key(key).upload_id(id);
            let part = part.part_number(number).set_content_md5(headers.content_md5(body));
            let part = part.body(Payload::from(body.clone())).customize();
            let part = if headers.signs_payload() { part } else { part.disable_payload_signing() };
            let moving = UploadProgress::new(body);
            let sent = part.interceptor(moving.clone()).send();
            moving.await_response(&request, self.scale.stall, sent).await
        };
        self.client.send(send).await
    }

    /// Aborts a multipart upload. Succeeds if it no longer exists.
    pub(super) async fn abort(&self, key: &str, id: &str) -> Result<()> {
        let request = self.request("abort the put of", key);
        let attempt = || async {
            let abort =
                self.client().await.abort_multipart_upload().bucket(&self.settings.bucket).key(key).upload_id(id);
            Ok(await_response(&request, RESPONSE_TIMEOUT, abort.send()).await?)
        };
        match S3Store::RETRY.run_within(RETRY_DEADLINE, attempt).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// Makes a checksum mismatch transient: the service stored nothing, so the bytes can be resent.
fn corruption_as_transient(failure: Failure) -> Error {
    match failure.error.kind() {
        ErrorKind::Corrupt => Error::unavailable(failure.error.message()),
        _ => failure.error,
    }
}

#[cfg(test)]
mod tests {
    use super::super::STALL_TIMEOUT;
    use super::super::progress::stall_timeout;
    use super::*;

    #[test]
    fn objects_of_every_size_are_retried_after_a_stall() {
        for bytes in [0, 1, SMALL_PUT_BYTES, SMALL_PUT_BYTES + 1, 16 << 10, 300 << 10, 1 << 20, 8 << 20] {
            let (policy, limit) = retry_policy(bytes);
            let two = stall_timeout(bytes, STALL_TIMEOUT) * 2 + policy.ceiling(2);
            // Allow half a second for work other than waiting.
            assert!(
                policy.attempts > 1 && two + Duration::from_millis(500) < limit,
                "{bytes} bytes: {two:?}, {limit:?}"
            );
        }
    }
}
