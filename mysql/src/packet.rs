//! Packet framing: a payload of any length is split into packets of at most 16 MiB - 1, each with a length and a
//! sequence number.
//!
//! The read buffer grows with the bytes received, never with the announced length, and has a limit. Output is buffered
//! and flushed every [`FLUSH_AT`] bytes, so a result set of any size needs little memory. A client that does not read
//! within the write timeout is disconnected.

use crate::link::Link;
use bytes::{Buf, Bytes, BytesMut};
use rustls::ServerConfig;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

/// Maximum payload of one packet. A packet of exactly this length is continued by another.
pub(crate) const MAX_PAYLOAD: usize = 0xff_ffff;
/// Buffered output is flushed at this size.
pub(crate) const FLUSH_AT: usize = 64 * 1024;
const READ_CHUNK: usize = 16 * 1024;
/// Maximum input buffered while a statement runs. Reading then stops, so a disconnect goes unnoticed.
const MAX_READ_AHEAD: usize = 64 * 1024;
/// Buffers larger than this are freed after use.
const MAX_RETAINED_BYTES: usize = 1024 * 1024;
/// Write timeout once the server has been asked to stop the connection.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of one socket write. The write timeouts apply to each write separately.
const WRITE_CHUNK: usize = 64 * 1024;
const HEADER: usize = 4;

#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    /// The socket failed, or ended inside a packet.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The client stopped reading.
    #[error("the client took no bytes for {0:?}")]
    WriteTimeout(Duration),
    /// A payload is longer than allowed.
    #[error("packet larger than {0} bytes")]
    TooLarge(usize),
    #[error("packets out of order")]
    OutOfOrder,
}

/// A bidirectional packet stream.
pub(crate) struct Wire<S> {
    stream: Link<S>,
    input: BytesMut,
    output: Vec<u8>,
    sequence: u8,
    limit: usize,
    timeouts: WriteTimeouts,
}

/// Applies timeouts to writes, for clients that stop reading.
struct WriteTimeouts {
    write_timeout: Duration,
    stop: watch::Receiver<bool>,
}

impl WriteTimeouts {
    async fn with<T>(&self, write: impl Future<Output = io::Result<T>>) -> Result<T, WireError> {
        let mut stop = self.stop.clone();
        let stopped = async {
            // If the sender is dropped, no stop can be requested, so wait forever.
            if stop.wait_for(|stopped| *stopped).await.is_err() {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(STOP_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            done = tokio::time::timeout(self.write_timeout, write) => match done {
                Ok(done) => Ok(done?),
                Err(_) => Err(WireError::WriteTimeout(self.write_timeout)),
            },
            () = stopped => Err(WireError::WriteTimeout(STOP_TIMEOUT)),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Wire<S> {
    /// Wraps `stream`. Incoming payloads may have up to `limit` bytes.
    pub(crate) fn new(stream: S, limit: usize, write_timeout: Duration) -> Wire<S> {
        let stream = Link::Plain(stream);
        let timeouts = WriteTimeouts { write_timeout, stop: watch::channel(false).1 };
        Wire { stream, input: BytesMut::new(), output: Vec::new(), sequence: 0, limit, timeouts }
    }

    /// Sets the stop signal. Once it is true, blocked writes fail after [`STOP_TIMEOUT`].
    pub(crate) fn stop_with(&mut self, stop: watch::Receiver<bool>) {
        self.timeouts.stop = stop;
    }

    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Upgrades the stream to TLS.
    pub(crate) async fn secure(&mut self, config: Arc<ServerConfig>) -> Result<(), WireError> {
        let read = std::mem::take(&mut self.input);
        Ok(self.stream.secure(config, read).await?)
    }

    /// The TLS protocol and cipher; `None` without TLS.
    pub(crate) fn tls(&self) -> Option<(String, String)> {
        self.stream.tls()
    }

    /// Starts a new command: resets the sequence number and frees large buffers.
    pub(crate) fn begin(&mut self) {
        self.sequence = 0;
        if self.output.capacity() > MAX_RETAINED_BYTES {
            self.output = Vec::new();
        }
        if self.input.is_empty() && self.input.capacity() > MAX_RETAINED_BYTES {
            self.input = BytesMut::new();
        }
    }

    /// The next payload; `None` if the client disconnected between packets.
    pub(crate) async fn read(&mut self) -> Result<Option<Bytes>, WireError> {
        let mut whole: Option<BytesMut> = None;
        loop {
            if !self.fill(HEADER).await? {
                if self.input.is_empty() && whole.is_none() {
                    return Ok(None);
                }
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            let mut header = self.input.split_to(HEADER);
            let length = header.get_uint_le(3) as usize;
            if header.get_u8() != self.sequence {
                return Err(WireError::OutOfOrder);
            }
            self.sequence = self.sequence.wrapping_add(1);
            if whole.as_ref().map_or(0, BytesMut::len) + length > self.limit {
                return Err(WireError::TooLarge(self.limit));
            }
            if !self.fill(length).await? {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            let part = self.input.split_to(length);
            let payload = match whole.take() {
                None => part,
                Some(mut start) => {
                    start.extend_from_slice(&part);
                    start
                }
            };
            if length < MAX_PAYLOAD {
                return Ok(Some(payload.freeze()));
            }
            whole = Some(payload);
        }
    }

    /// Awaits `work`. If `abandon` is set, cancels `work` when the client disconnects, and buffers any input that
    /// arrives meanwhile.
    pub(crate) async fn while_connected<T>(
        &mut self,
        abandon: bool,
        work: impl Future<Output = T>,
    ) -> Result<T, WireError> {
        if !abandon {
            return Ok(work.await);
        }
        tokio::select! {
            biased;
            done = work => Ok(done),
            gone = self.disconnected() => Err(gone),
        }
    }

    /// Waits until the client disconnects.
    async fn disconnected(&mut self) -> WireError {
        while self.input.len() < MAX_READ_AHEAD {
            self.input.reserve(READ_CHUNK);
            match self.stream.read_buf(&mut self.input).await {
                Ok(0) => return io::Error::from(io::ErrorKind::UnexpectedEof).into(),
                Ok(_) => {}
                Err(error) => return error.into(),
            }
        }
        std::future::pending().await
    }

    /// Reads until `wanted` bytes are buffered. Returns false if the stream ends first.
    async fn fill(&mut self, wanted: usize) -> Result<bool, WireError> {
        while self.input.len() < wanted {
            self.input.reserve(READ_CHUNK);
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Queue the payload that `write` appends.
    pub(crate) fn put(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let written: Result<(), !> = self.try_put(|out| {
            write(out);
            Ok(())
        });
        match written {
            Ok(()) => {}
        }
    }

    /// Queue the payload that `write` appends, or nothing when it fails.
    pub(crate) fn try_put<E>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Result<(), E> {
        let start = self.output.len();
        self.output.extend_from_slice(&[0; HEADER]);
        if let Err(error) = write(&mut self.output) {
            self.output.truncate(start);
            return Err(error);
        }
        let length = self.output.len() - start - HEADER;
        if length < MAX_PAYLOAD {
            let header = self.header(length);
            self.output[start..start + HEADER].copy_from_slice(&header);
        } else {
            let payload = self.output.split_off(start + HEADER);
            self.output.truncate(start);
            self.put_parts(&payload);
        }
        Ok(())
    }

    fn put_parts(&mut self, mut payload: &[u8]) {
        loop {
            let (part, rest) = payload.split_at(payload.len().min(MAX_PAYLOAD));
            let header = self.header(part.len());
            self.output.extend_from_slice(&header);
            self.output.extend_from_slice(part);
            if part.len() < MAX_PAYLOAD {
                return;
            }
            payload = rest;
        }
    }

    fn header(&mut self, length: usize) -> [u8; HEADER] {
        let [low, middle, high, _] = (length as u32).to_le_bytes();
        let sequence = self.sequence;
        self.sequence = sequence.wrapping_add(1);
        [low, middle, high, sequence]
    }

    /// Flushes if at least [`FLUSH_AT`] bytes are buffered.
    pub(crate) async fn flush_if_full(&mut self) -> Result<(), WireError> {
        if self.output.len() >= FLUSH_AT { self.flush().await } else { Ok(()) }
    }

    pub(crate) async fn flush(&mut self) -> Result<(), WireError> {
        for part in self.output.chunks(WRITE_CHUNK) {
            self.timeouts.with(self.stream.write_all(part)).await?;
        }
        self.output.clear();
        // The TLS layer may still have buffered data.
        self.timeouts.with(self.stream.flush()).await
    }

    pub(crate) async fn close(&mut self) {
        // Ignore errors, because the client may already have disconnected.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.stream.shutdown()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tokio::io::duplex;

    const LIMIT: usize = 64 * 1024 * 1024;
    const TEST_TIMEOUT: Duration = Duration::from_secs(5);

    fn run<T>(test: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test)
    }

    async fn there_and_back(length: usize) -> Bytes {
        let (near, far) = duplex(FLUSH_AT);
        let (mut near, mut far) = (Wire::new(near, LIMIT, TEST_TIMEOUT), Wire::new(far, LIMIT, TEST_TIMEOUT));
        let send = async {
            near.put(|out| out.resize(out.len() + length, 7));
            near.flush().await.unwrap();
        };
        let (_, got) = tokio::join!(send, far.read());
        assert_eq!(near.sequence, far.sequence);
        got.unwrap().unwrap()
    }

    #[test]
    fn payloads_of_any_length_arrive_whole() {
        for length in [0, 1, MAX_PAYLOAD - 1, MAX_PAYLOAD, MAX_PAYLOAD + 1, 2 * MAX_PAYLOAD] {
            let got = run(there_and_back(length));
            assert_eq!(got.len(), length);
            assert!(got.iter().all(|byte| *byte == 7));
        }
    }

    #[test]
    fn a_payload_above_the_limit_is_refused_before_it_is_read() {
        run(async {
            let (near, mut far) = duplex(64);
            let mut near = Wire::new(near, 10, TEST_TIMEOUT);
            far.write_all(&[11, 0, 0, 0]).await.unwrap();
            assert!(matches!(near.read().await, Err(WireError::TooLarge(10))));
        });
    }

    #[test]
    fn bad_sequence_numbers_and_truncation_are_detected() {
        run(async {
            let (near, mut far) = duplex(64);
            let mut near = Wire::new(near, 10, TEST_TIMEOUT);
            far.write_all(&[1, 0, 0, 3, 9]).await.unwrap();
            assert!(matches!(near.read().await, Err(WireError::OutOfOrder)));

            let (near, mut far) = duplex(64);
            let mut near = Wire::new(near, 10, TEST_TIMEOUT);
            far.write_all(&[1, 0, 0, 0, 9, 2, 0]).await.unwrap();
            drop(far);
            assert_eq!(near.read().await.unwrap().as_deref(), Some(&[9][..]));
            assert!(matches!(near.read().await, Err(WireError::Io(_))));

            let (near, far) = duplex(64);
            drop(far);
            assert!(Wire::new(near, 10, TEST_TIMEOUT).read().await.unwrap().is_none());
        });
    }

    #[test]
    fn a_client_that_stops_reading_times_out() {
        run(async {
            let (near, _far) = duplex(8);
            let mut near = Wire::new(near, 10, Duration::from_millis(5));
            near.put(|out| out.extend_from_slice(&[0; 100]));
            assert!(matches!(near.flush().await, Err(WireError::WriteTimeout(_))));
        });
    }

    #[test]
    fn a_payload_that_fails_leaves_no_trace() {
        let (near, _far) = duplex(8);
        let mut near = Wire::new(near, 10, TEST_TIMEOUT);
        near.put(|out| out.push(1));
        let failed = near.try_put(|out| {
            out.push(2);
            Err("no")
        });
        assert_eq!(failed, Err("no"));
        assert_eq!((near.output.as_slice(), near.sequence), (&[1, 0, 0, 0, 1][..], 1));
    }

    proptest! {
        #[test]
        fn random_bytes_do_not_panic(bytes: Vec<u8>) {
            run(async {
                let (near, mut far) = duplex(FLUSH_AT);
                far.write_all(&bytes).await.unwrap();
                drop(far);
                let mut near = Wire::new(near, 100, TEST_TIMEOUT);
                while let Ok(Some(_)) = near.read().await {
                    near.begin();
                }
            });
        }
    }
}
