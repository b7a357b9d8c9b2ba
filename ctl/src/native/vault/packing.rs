//! Streams native files into packs. Each byte is read once, and none touches the local disk.

use super::reuse::Place;
use crate::native::source::{Hashes, Listing, Memory, Reader};
use crate::native::task;
use bytes::Bytes;
use coffer_repo::pack::{self, BlobEntry};
use coffer_repo::plan::PackPlan;
use coffer_repo::{PackId, PackPrefix, Repository};
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;
use tokio::sync::mpsc;

const CONCURRENT_PACKS: usize = 6;
/// Files up to this size are fetched ahead of their turn, so that a pack does not wait for each request.
const SMALL_FILE_BYTES: u64 = 4 << 20;
const FILES_AHEAD: usize = 16;
const BYTES_AHEAD: u32 = 12 << 20;
const CHUNK_BYTES: usize = 1 << 20;
/// Bounds the records that the packs in flight hold in memory.
const MAX_FILES_PER_PACK: usize = 8_192;
/// Packs per folder, and the folders that hold no metadata packs.
const PACKS_PER_LANE: usize = 10_000;
const LANES: usize = 0xfe;

/// A file that was read, and where its bytes are if its pack was stored.
pub(super) struct Packed {
    pub(super) file: usize,
    pub(super) hashes: Hashes,
    pub(super) place: Place,
}

#[derive(Clone)]
pub(super) struct Packer {
    pub(super) vault: Repository,
    pub(super) reader: Reader,
    pub(super) listing: Arc<Listing>,
    pub(super) job: PackPrefix,
}

impl Packer {
    /// Stores `files`, and yields them pack by pack. A pack ends at a file with a wrong MD5, and is then not stored.
    pub(super) fn store(self, files: Vec<usize>) -> BoxStream<'static, Result<Vec<Packed>>> {
        let sizes = files.iter().map(|file| self.listing.files[*file].bytes);
        let plan = PackPlan::new(sizes, self.vault.info().pack_target_bytes);
        let put = move |(number, positions): (usize, Vec<usize>)| {
            let (packer, files) = (self.clone(), Vec::from_iter(positions.into_iter().map(|at| files[at])));
            let id = PackId::random(self.job, (number / PACKS_PER_LANE % LANES) as u8);
            task::spawn(async move { Policy::STORE.run(|| packer.put(id, &files)).await })
        };
        let packs =
            plan.packs.into_iter().flat_map(|pack| Vec::from_iter(pack.chunks(MAX_FILES_PER_PACK).map(<[_]>::to_vec)));
        stream::iter(packs).enumerate().map(put).buffer_unordered(CONCURRENT_PACKS).boxed()
    }

    async fn put(&self, id: PackId, files: &[usize]) -> Result<Vec<Packed>> {
        let bytes = pack::pack_bytes(files.len(), files.iter().map(|file| self.listing.files[*file].bytes).sum());
        let (sender, mut chunks) = mpsc::channel(2);
        let body =
            coffer_store::rechunk(stream::poll_fn(move |context| chunks.poll_recv(context)).boxed(), CHUNK_BYTES);
        let fill = async move {
            let filled = self.fill(id, files, &sender).await;
            let is_damaged = |one: &Packed| !one.hashes.matches(self.listing.files[one.file].md5());
            let has_damage = filled.as_ref().is_ok_and(|packed| packed.last().is_some_and(is_damaged));
            // An error in the body aborts the put. If it cannot be sent, the put has already failed.
            let is_aborted = (has_damage || filled.is_err())
                && sender.send(Err(Error::cancelled("a file of the source cannot be used"))).await.is_ok();
            (filled, is_aborted)
        };
        match futures::join!(fill, self.vault.put_pack_stream(&id, body, bytes)) {
            ((filled, true), _) | ((filled, false), Ok(())) => filled,
            (_, Err(error)) => Err(error),
        }
    }

    async fn fill(&self, pack: PackId, files: &[usize], sender: &mpsc::Sender<Result<Bytes>>) -> Result<Vec<Packed>> {
        let send = async |chunk| sender.send(Ok(chunk)).await.map_err(|_| Error::cancelled("the upload has ended"));
        send(pack::header()).await?;
        let (mut packed, mut entries, mut offset) = (Vec::new(), Vec::new(), pack::HEADER_BYTES);
        let mut fetched = self.fetch_ahead(files.to_vec());
        while let Some(Fetched { file, content, _memory }) = fetched.try_next().await? {
            let hashes = match content {
                Some((content, hashes)) => send(content).await.map(|()| hashes)?,
                None => {
                    let mut reading = self.reader.open_listed(&self.listing, file).await?;
                    while let Some(chunk) = reading.next().await? {
                        send(chunk).await?;
                    }
                    reading.hashes().await?
                }
            };
            let (listed, checksum) = (&self.listing.files[file], hashes.blake3);
            packed.push(Packed { file, hashes, place: Place { checksum, pack, offset } });
            if !hashes.matches(listed.md5()) {
                return Ok(packed);
            }
            entries.push(BlobEntry { checksum, offset, length: listed.bytes });
            offset += listed.bytes;
        }
        send(pack::trailer(&entries, offset)).await.map(|()| packed)
    }

    /// Yields the files in order, the small ones with their content. Memory is reserved in that order too.
    fn fetch_ahead(&self, files: Vec<usize>) -> BoxStream<'static, Result<Fetched>> {
        let (memory, packer, listing) = (Memory::new(BYTES_AHEAD), self.clone(), Arc::clone(&self.listing));
        let reserve = move |file: usize| {
            let (memory, bytes) =
                (memory.clone(), Some(listing.files[file].bytes).filter(|bytes| *bytes <= SMALL_FILE_BYTES));
            async move { (file, bytes.is_some(), memory.take(bytes.unwrap_or(0)).await) }
        };
        let fetch = move |(file, is_small, _memory)| {
            let Packer { reader, listing, .. } = packer.clone();
            task::spawn(async move {
                let content = match is_small {
                    true => Some(reader.open_listed(&listing, file).await?.content().await?),
                    false => None,
                };
                Ok(Fetched { file, content, _memory })
            })
        };
        stream::iter(files).then(reserve).map(fetch).buffered(FILES_AHEAD).boxed()
    }
}

struct Fetched {
    file: usize,
    content: Option<(Bytes, Hashes)>,
    _memory: Option<tokio::sync::OwnedSemaphorePermit>,
}
