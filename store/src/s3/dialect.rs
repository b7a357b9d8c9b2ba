//! Adapts write requests to the headers that a service rejects or requires.
//!
//! Some services reject `If-None-Match`, and some require `Content-MD5` under Object Lock. A request that fails for
//! either reason is sent again with other headers. The change is remembered only if that request succeeds, so an
//! unrelated `NotImplemented` cannot turn conditional writes off.
//!
//! Without TLS, the service must be able to verify a request's body. One digest is enough: the signature covers either
//! the body's SHA-256 or a `Content-MD5` header. The service computes MD5 anyway for the ETag, so MD5 is cheaper unless
//! the CPU has SHA instructions.

use super::failure::Failure;
use super::settings::Settings;
use crate::digest::DigestKinds;
use aws_sdk_s3::config::http::HttpRequest;
use base64::Engine as _;
use coffer_stdx::ErrorKind;
use md5::{Digest as _, Md5};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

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
    tls: bool,
}

impl Headers {
    pub(super) fn if_none_match(self) -> Option<String> {
        self.conditional.then(|| "*".to_owned())
    }

    pub(super) fn content_md5(self, body: &[u8]) -> Option<String> {
        self.md5.then(|| md5_of(body))
    }

    /// Whether the signature must cover the body, because neither TLS nor `Content-MD5` protects it.
    pub(super) fn signs_payload(self) -> bool {
        !self.tls && !self.md5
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
    tls: bool,
    /// The headers with which the service last rejected an unbuffered put.
    rejected: Mutex<Option<Headers>>,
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
        let tls = settings.uses_tls();
        Dialect {
            conditional_puts: AtomicBool::new(settings.conditional_writes),
            conditional_completions: AtomicBool::new(settings.conditional_writes),
            md5: AtomicBool::new(settings.content_md5.unwrap_or(!tls && !has_sha_instructions())),
            tls,
            rejected: Mutex::default(),
        }
    }

    /// The headers for an unbuffered put. Such a put cannot be repeated with other headers, so after a rejection this
    /// returns `None` until a buffered put has changed them.
    pub(super) fn unbuffered(&self) -> Option<Headers> {
        let (conditional, md5) = (self.conditional_puts.load(Ordering::Relaxed), self.md5.load(Ordering::Relaxed));
        let headers = Headers { conditional, md5, tls: self.tls };
        (*self.rejected.lock().unwrap_or_else(PoisonError::into_inner) != Some(headers)).then_some(headers)
    }

    pub(super) fn record_unbuffered_rejection(&self, headers: Headers) {
        *self.rejected.lock().unwrap_or_else(PoisonError::into_inner) = Some(headers);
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
        let mut headers = Headers { conditional, md5: self.md5.load(Ordering::Relaxed), tls: self.tls };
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
