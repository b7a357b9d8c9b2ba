//! Reads a request body with a size limit. The body of a rejected request is drained, because a client that is still
//! sending may miss an early reply.

use super::read;
use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use std::time::Duration;
use tokio::time::Instant;
use tokio_stream::StreamExt;

const DRAIN_BYTES: u64 = 256 << 20;
const DRAIN_TIME: Duration = Duration::from_secs(10);

/// A request body reader that counts bytes and enforces a size limit.
#[derive(Debug)]
pub struct Intake {
    stream: BodyDataStream,
    limit: u64,
    bytes: u64,
    waited: Duration,
    ended: bool,
    /// The client is waiting for `100 Continue`, which the first read sends.
    awaits_continue: bool,
}

impl Intake {
    /// Read at most `limit` bytes; set `waits` if the request has `Expect: 100-continue`.
    pub fn new(body: Body, limit: u64, waits: bool) -> Intake {
        Intake {
            stream: body.into_data_stream(),
            limit,
            bytes: 0,
            waited: Duration::ZERO,
            ended: false,
            awaits_continue: waits,
        }
    }

    /// The next chunk; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        self.awaits_continue = false;
        let since = Instant::now();
        let next = self.stream.next().await;
        self.waited += since.elapsed();
        match next {
            Some(Ok(chunk)) => {
                self.bytes += chunk.len() as u64;
                if self.bytes > self.limit {
                    return Err(Error::limit(format!(
                        "the body is larger than {} MiB (option stream_load_max_mib)",
                        self.limit >> 20
                    )));
                }
                Ok(Some(chunk))
            }
            Some(Err(error)) => {
                self.ended = true;
                Err(Error::unavailable(format!("the client stopped sending: {error}")))
            }
            None => {
                self.ended = true;
                Ok(None)
            }
        }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Time spent waiting for the client.
    pub fn waited(&self) -> Duration {
        self.waited
    }

    /// Discard the rest of the body, within size and time limits, unless the client still awaits `100 Continue`.
    pub async fn drain(&mut self) {
        if self.awaits_continue {
            return;
        }
        let mut left = DRAIN_BYTES;
        let drain = async {
            while !self.ended && left > 0 {
                match self.stream.next().await {
                    Some(Ok(chunk)) => left = left.saturating_sub(chunk.len() as u64),
                    Some(Err(_)) | None => self.ended = true,
                }
            }
        };
        // Anything left after the timeout is dropped with the connection.
        let _ = tokio::time::timeout(DRAIN_TIME, drain).await;
    }
}

impl read::Body for Intake {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        self.next().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;

    #[tokio::test]
    async fn a_body_is_counted_and_bounded() {
        let mut intake = Intake::new(Body::from("12345"), 5, true);
        assert_eq!(intake.next().await.unwrap().unwrap(), "12345");
        assert_eq!((intake.next().await.unwrap(), intake.bytes()), (None, 5));
        let mut intake = Intake::new(Body::from("123456"), 5, false);
        assert_eq!(intake.next().await.unwrap_err().kind(), ErrorKind::Limit);
        intake.drain().await;
        assert!(intake.ended);
        let mut intake = Intake::new(Body::from("123456"), 5, true);
        intake.drain().await;
        assert!(!intake.ended);
    }
}
