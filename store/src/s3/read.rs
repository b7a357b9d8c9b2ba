//! HEAD and GET, with checks that an answer is the storage's own and has the bytes that were asked for.

use super::failure::{Failure, Request};
use super::{Inner, RESPONSE_TIMEOUT, await_response, pages};
use crate::{ByteStream, body, gateway};
use aws_sdk_s3::config::interceptors::BeforeDeserializationInterceptorContextRef;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_s3::operation::get_object::GetObjectOutput;
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_smithy_runtime_api::box_error::BoxError;
use coffer_stdx::{ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const WHOLE: Range<u64> = 0..u64::MAX;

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

    /// Finds out why a HEAD failed by sending a GET, whose errors have a body. `None` if the GET succeeds.
    async fn rejection_reason(&self, key: &str) -> Option<Failure> {
        let (request, mut range) = (self.request("look at", key), Some("bytes=0-0".to_owned()));
        loop {
            let get = self.client().await.get_object().bucket(&self.settings.bucket).key(key).set_range(range.clone());
            let failure = await_response(&request, RESPONSE_TIMEOUT, get.send()).await.err()?;
            if !(failure.code == "InvalidRange" || failure.may_refuse_range()) || range.take().is_none() {
                return Some(self.confirmed(key, failure).await);
            }
        }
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

    /// Reads the bytes of `wanted`, which is not empty, even from a gateway that refuses ranges or sends more of the object.
    pub(super) async fn get(&self, key: &str, wanted: Range<u64>) -> Result<ByteStream> {
        let (request, mut asked) = (self.request("get", key), wanted.clone());
        let (answer, is_partial) = loop {
            match self.send_get(&request, key, &asked).await {
                Ok(answered) => break answered,
                Err(failure) if asked == WHOLE => return Err(self.confirmed(key, failure).await.into()),
                // A range that starts at or past the end is empty.
                Err(failure) if failure.code == "InvalidRange" && wanted.start >= self.size(key).await? => {
                    return Ok(stream::empty().boxed());
                }
                Err(failure) if failure.code == "InvalidRange" || failure.may_refuse_range() => asked = WHOLE,
                Err(failure) => return Err(self.confirmed(key, failure).await.into()),
            }
        };
        let Some(Delivered { bytes, object_bytes }) = self.delivered(key, &answer, &asked, is_partial).await? else {
            return Err(
                request.foreign_answer("a body whose length is neither that of the object nor that of the range")
            );
        };
        // With a Content-Length, the HTTP client notices a body that ends early.
        let is_counted = answer.content_length().is_some();
        let chunks = chunks(answer, &request).await?;
        match body::clamp(Some(wanted), object_bytes) {
            wanted if wanted == bytes && is_counted => Ok(chunks),
            wanted if wanted.is_empty() => Ok(stream::empty().boxed()),
            wanted if bytes.contains(&wanted.start) => {
                let short = request.foreign_answer("fewer bytes than were asked for");
                Ok(gateway::slice(chunks, bytes.start, wanted, short))
            }
            _ => Err(request.foreign_answer("another range than was asked for")),
        }
    }

    /// The answer, and whether its status is 206.
    async fn send_get(
        &self,
        request: &Request,
        key: &str,
        range: &Range<u64>,
    ) -> Result<(GetObjectOutput, bool), Failure> {
        let header = match *range {
            Range { start: 0, end: u64::MAX } => None,
            Range { start, end: u64::MAX } => Some(format!("bytes={start}-")),
            Range { start, end } => Some(format!("bytes={start}-{}", end - 1)),
        };
        let is_partial = IsPartial::default();
        let send = || async {
            let get = self.client().await.get_object().bucket(&self.settings.bucket).key(key).set_range(header.clone());
            await_response(request, RESPONSE_TIMEOUT, get.customize().interceptor(is_partial.clone()).send()).await
        };
        Ok((self.client.send(send).await?, is_partial.0.load(Ordering::Relaxed)))
    }

    async fn size(&self, key: &str) -> Result<u64> {
        let size = self.head(key).await?.content_length().and_then(|bytes| bytes.try_into().ok());
        size.ok_or_else(|| self.request("look at", key).foreign_answer("no size"))
    }

    /// What the `answer` to a request for `asked` holds; `None` if its length fits nothing.
    async fn delivered(
        &self,
        key: &str,
        answer: &GetObjectOutput,
        asked: &Range<u64>,
        is_partial: bool,
    ) -> Result<Option<Delivered>> {
        let length = answer.content_length().and_then(|bytes| u64::try_from(bytes).ok());
        // Unless the object is stored that way, a proxy has compressed it. Only the length tells.
        let is_encoded = answer.content_encoding().is_some_and(gateway::is_compression);
        let fits =
            |bytes: &Range<u64>| length.map_or(!is_encoded, |length| length == bytes.end.saturating_sub(bytes.start));
        let whole = |object_bytes| Delivered { bytes: 0..object_bytes, object_bytes };
        if let Some(stated) = answer.content_range().and_then(parse_content_range) {
            return Ok(fits(&stated.bytes).then_some(stated));
        }
        // HTTP lets a server ignore the range. Some send only the range without saying so, or the whole object with 206.
        match length.filter(|_| !is_encoded) {
            Some(length) if !is_partial && (asked.start == 0 || length > asked.end - asked.start) => {
                return Ok(Some(whole(length)));
            }
            Some(_) if is_partial && fits(asked) => {
                return Ok(Some(Delivered { bytes: asked.clone(), object_bytes: asked.end }));
            }
            None if is_partial => return Ok(None),
            _ => {}
        }
        let object_bytes = self.size(key).await?;
        let part = Delivered { bytes: body::clamp(Some(asked.clone()), object_bytes), object_bytes };
        Ok([whole(object_bytes), part].into_iter().find(|one| fits(&one.bytes)))
    }
}

/// The body of `answer`, unless it is a gateway's own message.
async fn chunks(answer: GetObjectOutput, request: &Request) -> Result<ByteStream> {
    let anonymous_type = pages::is_anonymous(&answer).then(|| answer.content_type().unwrap_or_default().to_owned());
    let chunks = stream::try_unfold((answer.body, request.clone()), |(mut body, request)| async move {
        match body.try_next().await {
            Ok(chunk) => Ok(chunk.map(|chunk| (chunk, (body, request)))),
            Err(error) => Err(request.body_truncated(&error)),
        }
    });
    let mut chunks = chunks.boxed();
    let Some(content_type) = anonymous_type else { return Ok(chunks) };
    let first = chunks.try_next().await?.unwrap_or_default();
    match pages::is_message(&content_type, &first) {
        true => Err(request.foreign_answer("a page of its own instead of the object")),
        false => Ok(stream::iter([Ok(first)]).chain(chunks).boxed()),
    }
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
