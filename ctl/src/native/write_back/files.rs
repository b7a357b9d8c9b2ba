//! Copies files from the vault's packs to a native repository, each checked against its BLAKE3 before it becomes visible.

use crate::native::meter::Meter;
use crate::native::task;
use crate::native::vault::missing_as_damage;
use bytes::{Bytes, BytesMut};
use coffer_repo::{Checksum, FileRecord, PackPrefix, Repository};
use coffer_stdx::error::Context;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use coffer_store::{ByteStream, PutOptions, Store, from_bytes, path};
use futures::stream::{self, Stream};
use futures::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;

/// Neighbouring files are fetched together, in requests of up to this size. A larger file is streamed.
const RUN_BYTES: u64 = 4 << 20;
const MAX_GAP_BYTES: u64 = 64 << 10;
const RUNS_AHEAD: usize = 8;
const CONCURRENT_PUTS: usize = 16;

#[derive(Debug, Clone)]
pub(super) struct Writer {
    pub(super) vault: Repository,
    pub(super) store: Arc<dyn Store>,
    /// The label's folder.
    pub(super) folder: String,
    /// On a file system, the folder in which files are written before they are renamed. A crash would otherwise leave a
    /// temporary file in a tablet's folder, on which RESTORE fails.
    pub(super) staging: Option<String>,
    pub(super) meter: Meter,
}

fn range_of(file: &FileRecord) -> Range<u64> {
    file.offset..file.offset.saturating_add(file.length)
}

/// Groups files into requests.
fn runs(mut files: Vec<FileRecord>) -> Vec<Vec<FileRecord>> {
    files.sort_by(|a, b| (&a.pack, a.offset, a.length).cmp(&(&b.pack, b.offset, b.length)));
    let mut runs: Vec<Vec<FileRecord>> = Vec::new();
    for file in files {
        let continues = |run: &&mut Vec<FileRecord>| {
            let (first, last) = (&run[0], &run[run.len() - 1]);
            first.pack == file.pack
                && file.offset.saturating_sub(range_of(last).end) <= MAX_GAP_BYTES
                && range_of(&file).end.max(range_of(last).end) - first.offset <= RUN_BYTES
        };
        match runs.last_mut().filter(continues) {
            Some(run) => run.push(file),
            None => runs.push(vec![file]),
        }
    }
    runs
}

fn damaged(file: &FileRecord) -> Error {
    Error::corrupt(format!("the vault's copy of '{}' does not match its BLAKE3", file.name))
}

impl Writer {
    pub(super) async fn write_all(&self, batches: impl Stream<Item = Result<Vec<FileRecord>>>) -> Result<()> {
        let runs = batches.map_ok(|files| stream::iter(runs(files)).map(Ok)).try_flatten();
        let fetched = runs.map_ok(|run| task::spawn(self.clone().fetch(run))).try_buffered(RUNS_AHEAD);
        let files = fetched.map_ok(|files| stream::iter(files).map(Ok::<_, Error>)).try_flatten();
        let put = |(file, content): (FileRecord, Option<Bytes>)| {
            let writer = self.clone();
            task::spawn(async move { Policy::STORE.run(|| writer.put(&file, content.clone())).await })
        };
        files.map_ok(put).try_buffer_unordered(CONCURRENT_PUTS).try_collect().await
    }

    /// The files of a run with their checked content, or a large file without it.
    async fn fetch(self, run: Vec<FileRecord>) -> Result<Vec<(FileRecord, Option<Bytes>)>> {
        let (start, end) = (run[0].offset, run.iter().map(|file| range_of(file).end).max().unwrap_or(0));
        if end - start > RUN_BYTES {
            return Ok(run.into_iter().map(|file| (file, None)).collect());
        }
        let mut bytes = BytesMut::with_capacity((end - start) as usize);
        if start < end {
            let mut body = self.vault.read_pack(&run[0].pack_id()?, start..end).await.map_err(missing_as_damage)?;
            while bytes.len() as u64 <= end - start
                && let Some(chunk) = body.try_next().await.map_err(missing_as_damage)?
            {
                bytes.extend_from_slice(&chunk);
            }
        }
        let bytes = bytes.freeze();
        let cut = |file: FileRecord| {
            let range = (file.offset - start) as usize..(range_of(&file).end - start) as usize;
            if bytes.get(range.clone()).map(Checksum::of) != Some(file.checksum()?) {
                return Err(damaged(&file));
            }
            Ok((file, Some(bytes.slice(range))))
        };
        run.into_iter().map(cut).collect()
    }

    /// A body that opens its pack when it is first polled, and ends with an error unless it has the file's BLAKE3.
    fn stream(&self, file: &FileRecord) -> ByteStream {
        let (vault, record, meter) = (self.vault.clone(), file.clone(), self.meter.clone());
        let open = async move { vault.read_pack(&record.pack_id()?, range_of(&record)).await };
        let body = stream::once(open)
            .try_flatten()
            .map_err(missing_as_damage)
            .inspect_ok(move |chunk| meter.advance(chunk.len() as u64));
        let next =
            async |(mut body, mut hasher, file): (ByteStream, blake3::Hasher, FileRecord)| match body.try_next().await?
            {
                Some(chunk) => {
                    hasher.update(&chunk);
                    Ok(Some((chunk, (body, hasher, file))))
                }
                None if Checksum::finish(&hasher) == file.checksum()? => Ok(None),
                None => Err(damaged(&file)),
            };
        stream::try_unfold((body.boxed(), blake3::Hasher::new(), file.clone()), next).boxed()
    }

    async fn put(&self, file: &FileRecord, content: Option<Bytes>) -> Result<()> {
        // The name comes from the vault, and must not lead out of the folder.
        path::check(&file.name).map_err(|error| Error::corrupt(error.message()))?;
        let target = path::join(&self.folder, &file.name);
        let staged = self.staging.as_ref().map(|staging| format!("{staging}/{}", PackPrefix::random()));
        let is_counted = content.is_none();
        let body = content.map_or_else(|| self.stream(file), from_bytes);
        let options = PutOptions { create_new: false, length_hint: Some(file.length) };
        let write = async {
            self.store.put(staged.as_ref().unwrap_or(&target), body, options).await?;
            let Some(staged) = &staged else { return Ok(()) };
            self.store.rename(staged, &target).await
        };
        write.await.context(|| format!("write '{target}'"))?;
        self.meter.advance(if is_counted { 0 } else { file.length });
        Ok(())
    }
}
