//! Adapts write requests to the headers that a service rejects or requires.
//!
//! Some services reject `If-None-Match`, and some require `Content-MD5` under Object Lock. A request that fails for
//! either reason is sent again with other headers. The change is remembered only if that request succeeds, so an
//! unrelated `NotImplemented` cannot turn conditional writes off.
//!
//! The service must be able to verify every request's body, and one digest is enough. Over TLS that is the CRC32, if the
//! service takes one. Otherwise the signature covers either the body's SHA-256 or a `Content-MD5` header. The service
//! computes MD5 anyway for the ETag, so MD5 is cheaper unless the CPU has SHA instructions.

use super::failure::Failure;
use super::settings::Settings;
use crate::digest::DigestKinds;
use aws_sdk_s3::config::http::HttpRequest;
use base64::Engine as _;
use coffer_stdx::{Error, ErrorKind};
use md5::{Digest as _, Md5};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How long no `aws-chunked` request is sent after the service seems to have refused one.
const CHUNKS_PAUSE: Duration = Duration::from_secs(3_600);

#[derive(Debug, Clone, Copy)]
pub(super) enum Write {
    Object { create_new: bool },
    Part,
    Completion { create_new: bool },
}

/// The optional headers of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Headers {
    conditional: bool,
    md5: bool,
    crc32_suffices: bool,
}

impl Headers {
    pub(super) fn if_none_match(self) -> Option<String> {
        self.conditional.then(|| "*".to_owned())
    }

    pub(super) fn content_md5(self, body: &[u8]) -> Option<String> {
        self.md5.then(|| md5_of(body))
    }

    /// Whether the signature must cover the body, because no other digest protects it.
    pub(super) fn signs_payload(self) -> bool {
        !self.crc32_suffices && !self.md5
    }

    /// The digests of the body that a request with these headers carries.
    pub(super) fn digests(self, settings: &Settings) -> DigestKinds {
        DigestKinds { sha256: self.signs_payload(), md5: self.md5, crc32: settings.checksums }
    }

    /// The headers to retry with, if the current headers may have caused `failure`. Each header changes at most once.
    fn after(self, failure: &Failure) -> Option<Headers> {
        let (kind, message) = (failure.error.kind(), failure.error.message().to_ascii_lowercase().replace('-', ""));
        let blames = |header: &str| kind == ErrorKind::Invalid && message.contains(header);
        if self.conditional && (kind == ErrorKind::NotSupported || blames("ifnonematch")) {
            return Some(Headers { conditional: false, ..self });
        }
        (!self.md5 && blames("contentmd5")).then_some(Headers { md5: true, ..self })
    }
}

fn md5_of(body: &[u8]) -> String {
    base64::engine::general_purpose::STANDARD.encode(Md5::digest(body))
}

/// Adds `Content-MD5` to a request with an XML body, because some services accept no other digest for such requests.
pub(super) fn add_md5(request: &mut HttpRequest) {
    if let Some(digest) = request.body().bytes().map(md5_of) {
        request.headers_mut().insert("content-md5", digest);
    }
}

/// The headers that one store's service is known to accept or require.
#[derive(Debug)]
pub(super) struct Dialect {
    conditional_puts: AtomicBool,
    /// Whether multipart completions accept `If-None-Match`. A service may support it on single puts only.
    conditional_completions: AtomicBool,
    md5: AtomicBool,
    crc32_suffices: bool,
    /// Whether the service is known to decode `aws-chunked` requests.
    decodes_chunks: AtomicBool,
    chunks_paused_until: Mutex<Option<Instant>>,
}

fn has_sha_instructions() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("sha");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("sha2");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    return false;
}

impl Dialect {
    pub(super) fn new(settings: &Settings) -> Dialect {
        let crc32_suffices = settings.uses_tls() && settings.checksums;
        Dialect {
            conditional_puts: AtomicBool::new(settings.conditional_writes),
            conditional_completions: AtomicBool::new(settings.conditional_writes),
            md5: AtomicBool::new(settings.content_md5.unwrap_or(!crc32_suffices && !has_sha_instructions())),
            crc32_suffices,
            decodes_chunks: AtomicBool::new(settings.is_amazon()),
            chunks_paused_until: Mutex::default(),
        }
    }

    /// The headers for a request that cannot be repeated with others.
    pub(super) fn current(&self) -> Headers {
        let (conditional, md5) = (self.conditional_puts.load(Ordering::Relaxed), self.md5.load(Ordering::Relaxed));
        Headers { conditional, md5, crc32_suffices: self.crc32_suffices }
    }

    /// The headers for an `aws-chunked` put, or `None` if the service should not get one. Such a put cannot carry an MD5.
    pub(super) fn chunked(&self) -> Option<Headers> {
        let paused_until = *self.chunks_paused_until.lock().unwrap_or_else(PoisonError::into_inner);
        Some(self.current()).filter(|headers| !headers.md5 && paused_until.is_none_or(|until| until <= Instant::now()))
    }

    pub(super) fn decodes_chunks(&self) -> bool {
        self.decodes_chunks.load(Ordering::Relaxed)
    }

    pub(super) fn record_decoded_chunks(&self) {
        self.decodes_chunks.store(true, Ordering::Relaxed);
    }

    pub(super) fn pause_chunks(&self, error: &Error) {
        if self.chunked().is_some() {
            tracing::info!(%error, "an aws-chunked upload failed, so packs are sent in parts for the next hour");
        }
        *self.chunks_paused_until.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now() + CHUNKS_PAUSE);
    }

    /// Send a request, at most three times, until the service accepts its headers.
    pub(super) async fn send<T, F>(&self, write: Write, request: impl Fn(Headers) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let condition = match write {
            Write::Object { create_new } => create_new.then_some(&self.conditional_puts),
            Write::Completion { create_new } => create_new.then_some(&self.conditional_completions),
            Write::Part => None,
        };
        let conditional = condition.is_some_and(|supported| supported.load(Ordering::Relaxed));
        let mut headers = Headers { conditional, ..self.current() };
        let answer = loop {
            match request(headers).await {
                Ok(answer) => break answer,
                Err(failure) => headers = headers.after(&failure).ok_or(failure)?,
            }
        };
        self.md5.fetch_or(headers.md5, Ordering::Relaxed);
        if !headers.conditional && condition.is_some_and(|supported| supported.swap(false, Ordering::Relaxed)) {
            tracing::info!("the S3 service rejects If-None-Match; existing objects are detected by HEAD only");
        }
        Ok(answer)
    }
}
