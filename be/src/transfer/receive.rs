//! Writes a pack range or a peer stream to files. A blocking thread, fed by the network through a short queue,
//! extracts, hashes and writes the blobs.
//!
//! A blob whose BLAKE3 differs from the manifest's fails with `Corrupt`, naming the pack and offset. Its file is in a
//! `.tmp` directory, which is removed.

use crate::task::context::ProgressSink;
use crate::transfer::limits::{FETCH_QUEUE, WRITE_BACK_BYTES, WRITE_BACK_TAIL_BYTES};
use crate::transfer::plan::{Fetch, Want};
use bytes::Bytes;
use coffer_repo::{Checksum, Repository};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc;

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

pub(super) async fn receive(
    repository: &Repository,
    fetch: Fetch,
    targets: Arc<Targets>,
    progress: ProgressSink,
) -> Result<()> {
    let Fetch { pack, range, wants } = fetch;
    let name = format!("pack '{}'", repository.layout().pack(&pack));
    let sink = Sink::new(name.clone(), range.start, wants, targets, progress);
    if range.is_empty() {
        return sink.fill(stream::empty()).await;
    }
    let body = repository.read_pack(&pack, range).await?;
    sink.fill(body.map(|chunk| chunk.context(|| format!("read {name}")))).await
}

/// Splits a byte stream into files.
pub(super) struct Sink {
    /// Where the bytes come from, for errors.
    source: String,
    targets: Arc<Targets>,
    progress: ProgressSink,
    /// Offset of the next incoming byte, on the same scale as `Want::offset`.
    at: u64,
    wants: VecDeque<Want>,
    open: Option<Blob>,
}

/// A blob being written. It is written to several files if they all have the same content.
struct Blob {
    wants: Vec<Want>,
    files: Vec<(File, PathBuf)>,
    hasher: blake3::Hasher,
    left: u64,
    /// Bytes whose write-back has been started.
    written_back: u64,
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
        Sink { source, targets, progress, at, wants: wants.into(), open: None }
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
        while let Some(chunk) = chunks.blocking_recv() {
            self.push(&chunk)?;
        }
        self.finish()
    }

    fn finish(&self) -> Result<()> {
        match self.open.as_ref().map(|blob| &blob.wants[0]).or(self.wants.front()) {
            None => Ok(()),
            Some(want) => Err(Error::corrupt(format!(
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
            blob.write(now)?;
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
            let create = |want: &Want| {
                let path = self.targets.path(want.file);
                let file = recreate_file(&path).context(|| format!("create {}", path.display()))?;
                Ok((file, path))
            };
            let files = wants.iter().map(create).collect::<Result<_>>()?;
            self.open = Some(Blob { wants, files, hasher: blake3::Hasher::new(), left: first.length, written_back: 0 });
            if first.length > 0 {
                return Ok(());
            }
            self.close()?;
        }
        Ok(())
    }

    fn close(&mut self) -> Result<()> {
        let Some(mut blob) = self.open.take() else { return Ok(()) };
        blob.start_write_back(WRITE_BACK_TAIL_BYTES);
        let found = Checksum::finish(&blob.hasher);
        for want in &blob.wants {
            if want.checksum != found {
                return Err(Error::corrupt(format!(
                    "{}: the blob of {} bytes at offset {} has BLAKE3 {found}, but the manifest says {}",
                    self.source, want.length, want.offset, want.checksum
                )));
            }
        }
        self.progress.add(0, blob.wants.len() as u64);
        Ok(())
    }
}

/// Create a file, unlinking any existing one. Truncating it could damage another tablet through a hard link.
fn recreate_file(path: &Path) -> std::io::Result<File> {
    match File::create_new(path) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            std::fs::remove_file(path)?;
            File::create_new(path)
        }
        created => created,
    }
}

impl Blob {
    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.hasher.update(bytes);
        self.left -= bytes.len() as u64;
        for (file, path) in &mut self.files {
            file.write_all(bytes).context(|| format!("write {}", path.display()))?;
        }
        self.start_write_back(WRITE_BACK_BYTES);
        Ok(())
    }

    /// Start write-back once `at_least` new bytes are written. The hint to the kernel covers the whole file, so it also
    /// evicts pages that are already on disk, and a restore does not fill the page cache.
    fn start_write_back(&mut self, at_least: u64) {
        let written = self.wants[0].length - self.left;
        if written - self.written_back >= at_least {
            for (file, _) in &self.files {
                fsx::begin_write_back(file, 0, written);
            }
            self.written_back = written;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::plan::fetches;
    use coffer_repo::{PackId, PackPrefix};
    use proptest::prelude::*;

    /// The test pack's byte at an offset.
    fn byte(offset: u64) -> u8 {
        (offset * 31 % 251) as u8
    }

    fn bytes(offset: u64, length: u64) -> Vec<u8> {
        (offset..offset + length).map(byte).collect()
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
