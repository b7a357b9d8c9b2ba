//! Streams the body of a pack: files are read, hashed and sent in one pass, without a copy.
//!
//! A blocking task reads [`READ_AHEAD`] chunks ahead of the network, so that disk reads, hashing and sending overlap.
//! Memory per pack is `(READ_AHEAD + 2) * CHUNK_BYTES`. Each file must match the BLAKE3 that its tablet recorded. A
//! corrupt file ends the body with a `Corrupt` error, which aborts the put, so it never enters a repository. Dropping
//! the body stops the reader.

use crate::format::checksum::Checksum;
use crate::format::pack::{self, BlobEntry, HEADER_BYTES};
use bytes::Bytes;
use coffer_stdx::blocking;
use coffer_stdx::error::Context as _;
use coffer_stdx::{Error, Result, fsx};
use coffer_store::ByteStream;
use coffer_store::buffers::{Buffer, CHUNKS};
use futures::{Stream, StreamExt, TryStreamExt};
use std::io::Read;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use tokio::sync::mpsc;

/// The size of a chunk, which is the payload of one network message.
pub const CHUNK_BYTES: usize = 512 << 10;
/// Number of chunks to read ahead of the network.
pub const READ_AHEAD: usize = 1;

/// A local file that becomes a blob.
#[derive(Debug, Clone)]
pub struct PackFile {
    /// The file's path.
    pub path: PathBuf,
    /// The file's recorded size.
    pub bytes: u64,
    /// The file's recorded BLAKE3.
    pub checksum: Checksum,
}

/// The location of each of `files` in their pack, in order.
pub fn entries(files: &[PackFile]) -> Vec<BlobEntry> {
    let mut offset = HEADER_BYTES;
    let place = |file: &PackFile| {
        let entry = BlobEntry { checksum: file.checksum, offset, length: file.bytes };
        offset += file.bytes;
        entry
    };
    files.iter().map(place).collect()
}

/// The size of the pack of these files.
pub fn packed_bytes(files: &[PackFile]) -> u64 {
    pack::pack_bytes(files.len(), files.iter().map(|file| file.bytes).sum())
}

/// The error that ended a body. It is saved separately because a store may wrap or replace a body's error.
#[derive(Debug, Clone, Default)]
pub struct Failure(Arc<Mutex<Option<Error>>>);

impl Failure {
    /// Wraps a body, and returns it with a handle to the error that ends it.
    pub(crate) fn watch(body: ByteStream) -> (ByteStream, Failure) {
        let failure = Failure::default();
        let kept = failure.clone();
        (body.inspect_err(move |error| kept.set(error)).boxed(), failure)
    }

    /// The error the body ended with.
    pub fn get(&self) -> Option<Error> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, error: &Error) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(error.clone());
    }
}

/// A pack as a stream of chunks.
#[derive(Debug)]
pub struct PackBody {
    files: Arc<[PackFile]>,
    /// Starts the reader; taken by the first poll.
    start: Option<mpsc::Sender<()>>,
    chunks: mpsc::Receiver<Result<Bytes>>,
    failure: Failure,
}

impl PackBody {
    /// Creates a body that starts reading `files` when it is first polled. `on_file_bytes` is called with the number of
    /// file bytes sent, on a blocking thread. Must be called inside a tokio runtime.
    pub fn new(files: Vec<PackFile>, on_file_bytes: impl Fn(u64) + Send + 'static) -> PackBody {
        PackBody::spawn(files.into(), true, Failure::default(), on_file_bytes)
    }

    /// The same bytes without the BLAKE3 check, for computing digests. Errors are reported to this body's [`Failure`].
    pub(crate) fn unverified_copy(&self) -> PackBody {
        PackBody::spawn(Arc::clone(&self.files), false, self.failure(), |_| {})
    }

    fn spawn(
        files: Arc<[PackFile]>,
        verifies: bool,
        failure: Failure,
        on_file_bytes: impl Fn(u64) + Send + 'static,
    ) -> PackBody {
        let (sender, chunks) = mpsc::channel(READ_AHEAD);
        let (start, mut started) = mpsc::channel(1);
        let body = PackBody { files: Arc::clone(&files), start: Some(start), chunks, failure: failure.clone() };
        tokio::task::spawn_blocking(move || {
            let Some(()) = blocking::recv(&mut started) else { return };
            let mut producer = Producer { sender, verifies, on_file_bytes, chunk: CHUNKS.take(CHUNK_BYTES) };
            match producer.run(&files) {
                Ok(()) | Err(Stop::Abandoned) => {}
                Err(Stop::Failed(error)) => {
                    failure.set(&error);
                    // The receiver may already have been dropped.
                    let _ = blocking::send(&producer.sender, Err(error));
                }
            }
        });
        body
    }

    /// A handle to the error that ends the body, if any.
    pub fn failure(&self) -> Failure {
        self.failure.clone()
    }
}

impl Stream for PackBody {
    type Item = Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        if let Some(start) = self.start.take() {
            // The reader is gone only if the runtime is shutting down.
            let _ = start.try_send(());
        }
        self.chunks.poll_recv(context)
    }
}

enum Stop {
    /// The receiver of the body was dropped.
    Abandoned,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error)
    }
}

/// Reads files into chunks and sends them. Fills each chunk completely, so that many small files produce few chunks.
struct Producer<F> {
    sender: mpsc::Sender<Result<Bytes>>,
    on_file_bytes: F,
    verifies: bool,
    chunk: Buffer,
}

impl<F: Fn(u64)> Producer<F> {
    fn run(&mut self, files: &[PackFile]) -> std::result::Result<(), Stop> {
        self.add(&pack::header())?;
        for file in files {
            self.add_file(file)?;
        }
        let entries = entries(files);
        let end = entries.last().map_or(HEADER_BYTES, |entry| entry.offset + entry.length);
        self.add(&pack::trailer(&entries, end))?;
        self.flush()
    }

    fn flush(&mut self) -> std::result::Result<(), Stop> {
        let chunk = std::mem::replace(&mut self.chunk, CHUNKS.take(CHUNK_BYTES));
        blocking::send(&self.sender, Ok(Bytes::from(chunk))).map_err(|_| Stop::Abandoned)
    }

    fn room(&mut self) -> std::result::Result<usize, Stop> {
        if self.chunk.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(CHUNK_BYTES - self.chunk.len())
    }

    fn add(&mut self, mut bytes: &[u8]) -> std::result::Result<(), Stop> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(self.room()?.min(bytes.len()));
            self.chunk.extend_from_slice(now);
            bytes = later;
        }
        Ok(())
    }

    fn add_file(&mut self, file: &PackFile) -> std::result::Result<(), Stop> {
        let name = file.path.display();
        let corrupt = |what: String| Stop::Failed(Error::corrupt(format!("file {name} {what}")));
        let mut reader = fsx::open_untouched(&file.path).context(|| format!("open {name}"))?;
        let mut hasher = blake3::Hasher::new();
        let mut left = file.bytes;
        while left > 0 {
            let want = left.min(self.room()? as u64);
            let start = self.chunk.len();
            let read = reader.by_ref().take(want).read_to_end(&mut self.chunk).context(|| format!("read {name}"))?;
            if read == 0 {
                return Err(corrupt(format!("is {left} bytes shorter than the {} recorded", file.bytes)));
            }
            if self.verifies {
                hasher.update(&self.chunk[start..]);
            }
            left -= read as u64;
            (self.on_file_bytes)(read as u64);
        }
        if reader.read(&mut [0]).context(|| format!("read {name}"))? != 0 {
            return Err(corrupt(format!("is longer than the {} bytes recorded", file.bytes)));
        }
        let found = Checksum::finish(&hasher);
        if self.verifies && found != file.checksum {
            return Err(corrupt(format!("has BLAKE3 {found}, but {} was recorded: it changed on disk", file.checksum)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;
    use std::path::Path;
    use std::sync::atomic::{AtomicU64, Ordering};

    fn file(dir: &Path, name: &str, content: &[u8]) -> PackFile {
        let path = dir.join(name);
        std::fs::write(&path, content).unwrap();
        PackFile { path, bytes: content.len() as u64, checksum: Checksum::of(content) }
    }

    async fn collect(body: PackBody) -> Result<Vec<u8>> {
        body.try_fold(Vec::new(), |mut all, chunk| async move {
            assert!(chunk.len() <= CHUNK_BYTES);
            all.extend_from_slice(&chunk);
            Ok(all)
        })
        .await
    }

    #[tokio::test]
    async fn a_body_is_a_pack_of_its_files() {
        let dir = tempfile::tempdir().unwrap();
        let large: Vec<u8> = (0..CHUNK_BYTES * 9 / 4).map(|at| (at % 251) as u8).collect();
        let files = vec![file(dir.path(), "a", b"abc"), file(dir.path(), "b", b""), file(dir.path(), "c", &large)];
        let sent = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&sent);
        let body = PackBody::new(files.clone(), move |bytes| {
            count.fetch_add(bytes, Ordering::Relaxed);
        });
        let copy = collect(body.unverified_copy()).await.unwrap();
        assert_eq!(sent.load(Ordering::Relaxed), 0, "nothing is read before the first poll");
        let pack = collect(body).await.unwrap();
        assert!(pack == copy);
        assert_eq!(pack.len() as u64, packed_bytes(&files));
        assert_eq!(sent.load(Ordering::Relaxed), 3 + large.len() as u64);
        for (entry, content) in entries(&files).iter().zip([&b"abc"[..], b"", &large]) {
            assert_eq!(&pack[entry.offset as usize..][..entry.length as usize], content);
        }
        let size = pack.len() as u64;
        let footer_at = pack.len() - pack::FOOTER_BYTES as usize;
        let footer = pack::parse_footer(&pack[footer_at..], size, "p").unwrap();
        let trailer = &pack[footer.trailer_offset as usize..footer_at];
        assert_eq!(pack::parse_trailer(&pack[..16], trailer, &footer, "p").unwrap(), entries(&files));
    }

    #[tokio::test]
    async fn corrupt_truncated_grown_and_missing_files_fail_the_body() {
        let dir = tempfile::tempdir().unwrap();
        let good = file(dir.path(), "good", b"abc");
        for (name, content) in [("rotten", &b"abx"[..]), ("cut", b"ab"), ("grown", b"abcd")] {
            let path = dir.path().join(name);
            std::fs::write(&path, content).unwrap();
            let body = PackBody::new(vec![good.clone(), PackFile { path, ..good.clone() }], |_| {});
            let failure = body.failure();
            let error = collect(body).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Corrupt);
            assert!(error.message().contains(name), "{error}");
            assert_eq!(failure.get(), Some(error));
        }
        let missing = PackFile { path: dir.path().join("missing"), ..good };
        let body = PackBody::new(vec![missing], |_| {});
        assert_eq!(collect(body.unverified_copy()).await.err(), body.failure().get());
        assert_eq!(collect(body).await.unwrap_err().kind(), ErrorKind::NotFound);
    }
}
