//! HEAD and GET, with checks that an answer is the storage's own and has the bytes that were asked for.

use super::failure::{Failure, Request};
use super::{Inner, RESPONSE_TIMEOUT, await_response};
use crate::{ByteStream, body, gateway};
use aws_sdk_s3::config::interceptors::BeforeDeserializationInterceptorContextRef;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_s3::operation::RequestId;
use aws_sdk_s3::operation::get_object::GetObjectOutput;
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_smithy_runtime_api::box_error::BoxError;
use coffer_stdx::{ErrorKind, Result};
use futures::{StreamExt, stream};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The part of an object that an answer holds.
struct Delivered {
    bytes: Range<u64>,
    object_bytes: u64,
}

impl Inner {
    /// A HEAD request. Its 404 never has an error code, so a GET must confirm it.
    pub(super) async fn head(&self, key: &str) -> Result<HeadObjectOutput, Failure> {
        match self.unconfirmed_head(key).await {
            Err(failure) if failure.is_bare_404() => Err(self.rejection_reason(key).await.unwrap_or(failure)),
            other => other,
        }
    }

    /// The object's headers, or `None` after any 404. For callers that come to no harm if the object exists after all.
    pub(super) async fn head_if_seen(&self, key: &str) -> Result<Option<HeadObjectOutput>> {
        match self.unconfirmed_head(key).await {
            Err(failure) if failure.is_bare_404() || failure.error.kind() == ErrorKind::NotFound => Ok(None),
            other => Ok(Some(other?)),
        }
    }

    async fn unconfirmed_head(&self, key: &str) -> Result<HeadObjectOutput, Failure> {
        let send = || async {
            let sent = self.client().await.head_object().bucket(&self.settings.bucket).key(key).send();
            match await_response(&self.request("look at", key), RESPONSE_TIMEOUT, sent).await {
                Err(failure) if failure.lacks_reason => Err(self.rejection_reason(key).await.unwrap_or(failure)),
                other => other,
            }
        };
        self.client.send(send).await
    }

    /// Finds out why a HEAD failed by sending a one-byte GET, whose errors have a body. `None` if the GET succeeds.
    async fn rejection_reason(&self, key: &str) -> Option<Failure> {
        let get = self.client().await.get_object().bucket(&self.settings.bucket).key(key).range("bytes=0-0");
        let failure = await_response(&self.request("look at", key), RESPONSE_TIMEOUT, get.send()).await.err()?;
        // `InvalidRange` means that the GET was allowed, but the object is empty.
        if failure.code == "InvalidRange" { None } else { Some(self.confirmed(key, failure).await) }
    }

    /// Makes a 404 without an error code `NotFound` if a listing does not show the object either.
    pub(super) async fn confirmed(&self, key: &str, failure: Failure) -> Failure {
        if !failure.is_bare_404() {
            return failure;
        }
        // The key itself is the first of all that begin with it.
        let list = self.client().await.list_objects_v2().bucket(&self.settings.bucket).prefix(key).max_keys(1);
        let request = self.request("look for", key);
        match await_response(&request, RESPONSE_TIMEOUT, list.send()).await {
            Ok(page) if page.contents().iter().any(|object| object.key() == Some(key)) => failure,
            Ok(page) if page.contents().is_empty() && page.is_truncated() == Some(true) => failure,
            Ok(_) => request.not_listed(),
            Err(other) => other,
        }
    }

    /// Reads the bytes of `wanted`, which is not empty, even from a gateway that sends more of the object.
    pub(super) async fn get(&self, key: &str, wanted: Range<u64>) -> Result<ByteStream> {
        let header = match wanted {
            Range { start: 0, end: u64::MAX } => None,
            Range { start, end: u64::MAX } => Some(format!("bytes={start}-")),
            Range { start, end } => Some(format!("bytes={start}-{}", end - 1)),
        };
        let (request, is_partial) = (self.request("get", key), IsPartial::default());
        let send = || async {
            let get = self.client().await.get_object().bucket(&self.settings.bucket).key(key).set_range(header.clone());
            await_response(&request, RESPONSE_TIMEOUT, get.customize().interceptor(is_partial.clone()).send()).await
        };
        let answer = match self.client.send(send).await {
            Ok(answer) => answer,
            // A range that starts at or past the end is empty.
            Err(failure) if failure.code == "InvalidRange" => return Ok(stream::empty().boxed()),
            Err(failure) => return Err(self.confirmed(key, failure).await.into()),
        };
        if is_foreign(&answer) {
            return Err(request.foreign_answer("a page of its own instead of the object"));
        }
        let delivered = self.delivered(key, &answer, &wanted, is_partial.0.load(Ordering::Relaxed)).await?;
        let chunks = chunks(answer, request.clone());
        let Some(Delivered { bytes, object_bytes }) = delivered else { return Ok(chunks) };
        match body::clamp(Some(wanted), object_bytes) {
            wanted if wanted == bytes => Ok(chunks),
            wanted if wanted.is_empty() => Ok(stream::empty().boxed()),
            wanted if bytes.contains(&wanted.start) => {
                let short = request.foreign_answer("a shorter range than was asked for");
                Ok(gateway::slice(chunks, bytes.start, wanted, short))
            }
            _ => Err(request.foreign_answer("another range than was asked for")),
        }
    }

    /// What `answer` holds; `None` if it claims to be the `wanted` bytes without saying more.
    async fn delivered(
        &self,
        key: &str,
        answer: &GetObjectOutput,
        wanted: &Range<u64>,
        is_partial: bool,
    ) -> Result<Option<Delivered>> {
        let stated = answer.content_range().and_then(parse_content_range);
        if stated.is_some() || is_partial || *wanted == (0..u64::MAX) {
            return Ok(stated);
        }
        // HTTP lets a server ignore the range. Some send only the range, but also with status 200.
        let length = answer.content_length().and_then(|bytes| u64::try_from(bytes).ok());
        let object_bytes = match length.filter(|length| wanted.start == 0 || *length > wanted.end - wanted.start) {
            Some(length) => length,
            None => self.head(key).await?.content_length().and_then(|bytes| bytes.try_into().ok()).unwrap_or(u64::MAX),
        };
        let is_whole = length.is_none_or(|length| length == object_bytes);
        Ok(is_whole.then_some(Delivered { bytes: 0..object_bytes, object_bytes }))
    }
}

fn chunks(answer: GetObjectOutput, request: Request) -> ByteStream {
    let chunks = stream::try_unfold((answer.body, request), |(mut body, request)| async move {
        match body.try_next().await {
            Ok(chunk) => Ok(chunk.map(|chunk| (chunk, (body, request)))),
            Err(error) => Err(request.body_truncated(&error)),
        }
    });
    chunks.boxed()
}

/// Whether a successful answer is a proxy's login or maintenance page. S3 sends an ETag and a request id with each object.
fn is_foreign(answer: &GetObjectOutput) -> bool {
    let kind = answer.content_type().unwrap_or_default();
    let is_message = kind.starts_with("text/") || kind.contains("json") || answer.content_length() == Some(0);
    answer.request_id().is_none() && (kind.starts_with("text/html") || is_message && answer.e_tag().is_none())
}

/// Parses `bytes 10-19/100`, in which the size may be `*`.
fn parse_content_range(header: &str) -> Option<Delivered> {
    let (range, size) = header.strip_prefix("bytes")?.trim_start_matches([' ', '=']).split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let bytes = first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?;
    Some(Delivered { object_bytes: size.parse().unwrap_or(bytes.end), bytes })
}

/// Records whether the status is 206, which the SDK does not pass on.
#[derive(Debug, Clone, Default)]
struct IsPartial(Arc<AtomicBool>);

impl Intercept for IsPartial {
    fn name(&self) -> &'static str {
        "IsPartial"
    }

    fn read_after_transmit(
        &self,
        context: &BeforeDeserializationInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        self.0.store(context.response().status().as_u16() == 206, Ordering::Relaxed);
        Ok(())
    }
}
