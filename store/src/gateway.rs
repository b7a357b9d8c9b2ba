//! Proxies and gateways in front of S3 and Azure. Their own answers say nothing about an object, so none is `NotFound` or
//! `Corrupt`: callers take those for damage, or for permission to delete.

use crate::ByteStream;
use bytes::Buf;
use coffer_stdx::Error;
use futures::{StreamExt, TryStreamExt, stream};
use std::ops::Range;

const PROXY_LOGIN: &str = "a proxy asks for a login: put it into HTTPS_PROXY or HTTP_PROXY of this process, as in \
                           http://user:password@host:port, or list the endpoint in NO_PROXY";

/// What to do about a status that comes without an error code of the storage service.
pub(crate) fn advice(status: u16) -> Option<&'static str> {
    match status {
        404 => Some("the answer 404 did not come from the storage: check the endpoint, and any proxy in front of it"),
        407 => Some(PROXY_LOGIN),
        413 => Some(
            "the request is too large for a proxy or gateway: raise its limit on the size of a body, which is \
             client_max_body_size in nginx",
        ),
        _ => None,
    }
}

/// What to do about a connection error with this text, if it comes from a proxy.
pub(crate) fn connection_advice(error: &str) -> Option<&'static str> {
    error.contains("proxy authentication required").then_some(PROXY_LOGIN)
}

/// Whether this value of `Content-Encoding` says that the body is compressed.
pub(crate) fn is_compression(encoding: &str) -> bool {
    ["gzip", "deflate", "br", "zstd"].iter().any(|name| encoding.contains(name))
}

/// Cuts `wanted` out of a `body` that starts at the object's offset `first`, which is not after it. If the body ends before
/// `wanted` does, so does the result, with the error `short`.
pub(crate) fn slice(body: ByteStream, first: u64, wanted: Range<u64>, short: Error) -> ByteStream {
    let next = move |(mut body, mut at): (ByteStream, u64)| {
        let (wanted, short) = (wanted.clone(), short.clone());
        async move {
            while at < wanted.end {
                let mut chunk = body.try_next().await?.ok_or_else(|| short.clone())?;
                let length = chunk.len() as u64;
                chunk.truncate((wanted.end - at).min(length) as usize);
                chunk.advance(wanted.start.saturating_sub(at).min(chunk.len() as u64) as usize);
                at += length;
                if !chunk.is_empty() {
                    return Ok(Some((chunk, (body, at))));
                }
            }
            Ok(None)
        }
    };
    stream::try_unfold((body, first), next).boxed()
}
