//! Writes a pack range or a peer stream to files. A blocking thread, fed by the network through a short queue,
//! extracts, hashes and writes the blobs.
//!
//! A blob whose BLAKE3 differs from the manifest's fails with `Corrupt`, naming the pack and offset. Its file is in a
//! `.tmp` directory, whose files the next attempt checks again.

use crate::task::context::ProgressSink;
use crate::transfer::blob_writer::{BlobWriter, Destination};
use crate::transfer::limits::FETCH_QUEUE;
use crate::transfer::piece::Piece;
use crate::transfer::plan::{Fetch, Want};
use bytes::Bytes;
use coffer_repo::{Checksum, PackId, Repository};
use coffer_stdx::error::{Context, Damaged};
use coffer_stdx::{Error, Result};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{SemaphorePermit, mpsc};

#[derive(Debug, Default)]
pub(super) struct Targets {
    pub(super) dirs: Vec<PathBuf>,
    /// Each destination file's index in `dirs` and its name. `Want::file` is an index into this list.
    pub(super) files: Vec<(u32, Box<str>)>,
}

impl Targets {
    fn path(&self, file: usize) -> PathBuf {
        let (dir, name) = &self.files[file];
        self.dirs[*dir as usize].join(&**name)
    }
}

/// Reads `fetch` into its files. Releases `pending` once the store has admitted the request.
pub(super) async fn receive(
    repository: &Repository,
    fetch: Fetch,
    piece: Option<Piece>,
    pending: Option<SemaphorePermit<'_>>,
    targets: Arc<Targets>,
    progress: ProgressSink,
) -> Result<()> {
    let Fetch { pack, range, wants } = fetch;
    let name = format!("pack '{}'", repository.layout().pack(&pack));
    let sink = Sink { piece, pack: Some(pack), ..Sink::new(name.clone(), range.start, wants, targets, progress) };
    if range.is_empty() {
        return sink.fill(stream::empty()).await;
    }
    let body = repository.read_pack(&pack, range).await?;
    drop(pending);
    sink.fill(body.map(|chunk| chunk.context(|| format!("read {name}")))).await
}

/// Splits a byte stream into files.
pub(super) struct Sink {
    /// Where the bytes come from, for errors.
    source: String,
    /// Set if the bytes come from a pack.
    pack: Option<PackId>,
    targets: Arc<Targets>,
    progress: ProgressSink,
    /// Offset of the next incoming byte, on the same scale as `Want::offset`.
    at: u64,
    wants: VecDeque<Want>,
    open: Option<Blob>,
    /// Set if the stream is only a piece of one blob.
    piece: Option<Piece>,
}

/// A blob being written. It is written to several files if they all have the same content.
struct Blob {
    wants: Vec<Want>,
    writer: BlobWriter,
    left: u64,
}

impl Sink {
    /// Create a sink for a stream that starts at offset `at`.
    pub(super) fn new(
        source: String,
        at: u64,
        wants: Vec<Want>,
        targets: Arc<Targets>,
        progress: ProgressSink,
    ) -> Sink {
        Sink { source, pack: None, targets, progress, at, wants: wants.into(), open: None, piece: None }
    }

    /// Write and verify all blobs. The writer thread has finished when this returns.
    pub(super) async fn fill(self, body: impl Stream<Item = Result<Bytes>>) -> Result<()> {
        let (sender, receiver) = mpsc::channel(FETCH_QUEUE);
        let source = self.source.clone();
        let writing = tokio::task::spawn_blocking(move || self.run(receiver));
        let sent = async {
            let mut body = std::pin::pin!(body);
            while let Some(chunk) = body.try_next().await? {
                if sender.send(chunk).await.is_err() {
                    // The writer failed early; its result holds the error.
                    break;
                }
            }
            Ok(())
        }
        .await;
        drop(sender);
        let written = writing.await.map_err(|error| Error::bug(format!("write blobs of {source}: {error}")))?;
        // Prefer the network error, because after one the writer only reports a truncated stream.
        sent.and(written)
    }

    fn run(mut self, mut chunks: mpsc::Receiver<Bytes>) -> Result<()> {
        self.next_blob()?;
        while let Some(chunk) = coffer_stdx::blocking::recv(&mut chunks) {
            self.push(&chunk)?;
        }
        let finished = self.finish();
        finished.and(self.open.map_or(Ok(()), |blob| blob.writer.abandon()))
    }

    fn damage(&self, message: String) -> Error {
        Error::corrupt(message).with_damaged(self.pack.map(|pack| Damaged::Pack(pack.to_string())))
    }

    fn finish(&self) -> Result<()> {
        match self.open.as_ref().map(|blob| &blob.wants[0]).or(self.wants.front()) {
            None => Ok(()),
            Some(want) => Err(self.damage(format!(
                "{} ends at offset {}, within or before the blob at offset {}: it was cut",
                self.source, self.at, want.offset
            ))),
        }
    }

    fn push(&mut self, mut chunk: &[u8]) -> Result<()> {
        while !chunk.is_empty() {
            let Some(blob) = &mut self.open else {
                // Skip unwanted bytes before the next blob or after the last one.
                let next = self.wants.front().map_or(u64::MAX, |want| want.offset);
                let skip = (next - self.at).min(chunk.len() as u64);
                chunk = &chunk[skip as usize..];
                self.at += skip;
                self.next_blob()?;
                continue;
            };
            let (now, later) = chunk.split_at(blob.left.min(chunk.len() as u64) as usize);
            blob.writer.push(now)?;
            blob.left -= now.len() as u64;
            self.at += now.len() as u64;
            self.progress.add(now.len() as u64 * blob.wants.len() as u64, 0);
            chunk = later;
            if blob.left == 0 {
                self.close()?;
                self.next_blob()?;
            }
        }
        Ok(())
    }

    /// Open the blob that starts at the current offset, if any. Empty blobs are completed immediately.
    fn next_blob(&mut self) -> Result<()> {
        while let Some(first) = self.wants.front().filter(|want| want.offset == self.at).copied() {
            let mut wants = Vec::new();
            let same = |want: &Want| (want.offset, want.length) == (first.offset, first.length);
            while let Some(want) = self.wants.pop_front_if(|want| same(want)) {
                wants.push(want);
            }
            let paths = wants.iter().map(|want| self.targets.path(want.file));
            let writer = match &self.piece {
                Some(piece) => piece.writer(paths)?,
                None => {
                    let files = paths.map(|path| Destination::create(path, first.length));
                    BlobWriter::new(files.collect::<Result<_>>()?, 0..first.length)
                }
            };
            self.open = Some(Blob { wants, writer, left: first.length });
            if first.length > 0 {
                return Ok(());
            }
            self.close()?;
        }
        Ok(())
    }

    fn close(&mut self) -> Result<()> {
        let Some(blob) = self.open.take() else { return Ok(()) };
        let hasher = blob.writer.finish()?;
        let complete = match &self.piece {
            Some(piece) => piece.finish(&hasher),
            None => Some((Checksum::finish(&hasher), &*blob.wants)),
        };
        let Some((found, wants)) = complete else { return Ok(()) };
        for want in wants {
            if want.checksum != found {
                return Err(self.damage(format!(
                    "{}: the blob of {} bytes at offset {} has BLAKE3 {found}, but the manifest says {}",
                    self.source, want.length, want.offset, want.checksum
                )));
            }
        }
        self.progress.add(0, blob.wants.len() as u64);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::plan::fetches;
    use coffer_repo::PackPrefix;
    use proptest::prelude::*;

    /// The test pack's byte at an offset.
    fn byte(offset: u64) -> u8 {
        (offset * 31 % 251) as u8
    }

    fn bytes(offset: u64, length: u64) -> Vec<u8> {
        (offset..offset + length).map(byte).collect()
    }

    #[tokio::test]
    async fn a_split_blob_is_verified_by_whichever_piece_finishes_last() {
        for (length, is_damaged) in
            [4_096, 4_097, 10_000, 14_336, 17_000].into_iter().flat_map(|n| [(n, false), (n, true)])
        {
            let dir = tempfile::tempdir().unwrap();
            let files = vec![(0, "a".into()), (0, "b".into())];
            let targets = Arc::new(Targets { dirs: vec![dir.path().to_owned()], files });
            let (pack, checksum) = (PackId::random(PackPrefix::random(), 0), Checksum::of(&bytes(16, length)));
            let whole = fetches([0, 1].map(|file| (pack, Want { offset: 16, length, checksum, file }))).remove(0);
            let (progress, mut outcomes) = (ProgressSink::default(), Vec::new());
            for (fetch, piece) in crate::transfer::piece::split(whole, 2_048).into_iter().rev() {
                let mut content = bytes(fetch.range.start, fetch.bytes());
                content[0] ^= u8::from(is_damaged && outcomes.is_empty());
                let sink = Sink::new("p".into(), fetch.range.start, fetch.wants, targets.clone(), progress.clone());
                outcomes.push(Sink { piece, pack: Some(pack), ..sink }.fill(stream::iter([Ok(content.into())])).await);
            }
            assert_eq!(outcomes.len() as u64, length.div_ceil(2_048));
            let last = outcomes.pop().unwrap().err().map(|error| (error.kind(), error.damaged().cloned()));
            let expected = (coffer_stdx::ErrorKind::Corrupt, Some(Damaged::Pack(pack.to_string())));
            assert_eq!(last, is_damaged.then_some(expected));
            assert!(outcomes.iter().all(Result::is_ok));
            if !is_damaged {
                assert!((0..2).all(|file| std::fs::read(targets.path(file)).unwrap() == bytes(16, length)));
                assert_eq!((progress.get().files_done, progress.get().bytes_done), (2, 2 * length));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn blobs_are_cut_out_of_chunks_of_any_size(
            gaps in proptest::collection::vec((0_u64..20, 0_u64..30, 1_usize..3), 1..12), chunk in 1_usize..50,
        ) {
            let dir = tempfile::tempdir().unwrap();
            let (mut at, mut wants) = (16, Vec::new());
            let mut targets = Targets { dirs: vec![dir.path().to_owned()], files: Vec::new() };
            for (gap, length, times) in gaps {
                at += gap;
                for _ in 0..times {
                    let file = targets.files.len();
                    targets.files.push((0, file.to_string().into()));
                    wants.push(Want { offset: at, length, checksum: Checksum::of(&bytes(at, length)), file });
                }
                at += length;
            }
            let pack = PackId::random(PackPrefix::random(), 0);
            let plan = fetches(wants.iter().map(|want| (pack, *want)));
            prop_assert_eq!(plan.len(), 1);
            let fetch = plan[0].clone();
            let content = bytes(fetch.range.start, fetch.range.end - fetch.range.start);
            let (targets, progress) = (Arc::new(targets), ProgressSink::default());
            let mut sink = Sink::new("p".to_owned(), fetch.range.start, fetch.wants, targets, progress.clone());
            sink.next_blob().unwrap();
            for part in content.chunks(chunk) {
                sink.push(part).unwrap();
            }
            sink.finish().unwrap();
            for want in &wants {
                let found = std::fs::read(dir.path().join(want.file.to_string())).unwrap();
                prop_assert_eq!(found, bytes(want.offset, want.length));
            }
            let done = progress.get();
            prop_assert_eq!(done.files_done, wants.len() as u64);
            prop_assert_eq!(done.bytes_done, wants.iter().map(|want| want.length).sum::<u64>());
        }
    }
}
