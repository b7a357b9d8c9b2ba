//! Reads native files, and hashes them on the way.

use super::listing::Listing;
use crate::native::format::layout::Md5;
use crate::native::format::tablet::SEGMENT_MAGIC;
use crate::native::meter::Meter;
use bytes::Bytes;
use coffer_repo::Checksum;
use coffer_stdx::error::Context;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use coffer_store::{ByteStream, Store};
use futures::TryStreamExt;
use md5::Digest;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) const WRONG_MD5: &str = "its content does not match the MD5 in its name";

/// What reading a file to its end showed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hashes {
    md5: Md5,
    pub(crate) blake3: Checksum,
    /// Whether it ends as a segment does.
    pub(crate) has_footer: bool,
}

impl Hashes {
    /// Whether the content has the MD5 that its name promises, if any.
    pub(crate) fn matches(&self, named: Option<Md5>) -> bool {
        named.is_none_or(|named| named == self.md5)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Reader {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) meter: Meter,
}

/// A file that is being read.
pub(crate) struct Reading {
    body: ByteStream,
    path: String,
    meter: Meter,
    unread: u64,
    md5: md5::Md5,
    blake3: blake3::Hasher,
    tail: [u8; SEGMENT_MAGIC.len()],
}

impl Reader {
    /// Opens a file that was listed with this many bytes.
    pub(crate) async fn open(&self, path: String, bytes: u64) -> Result<Reading> {
        let body = self.store.get(&path, None).await.context(|| format!("read '{path}'"))?;
        let (md5, blake3) = (md5::Md5::new(), blake3::Hasher::new());
        Ok(Reading { body, path, meter: self.meter.clone(), unread: bytes, md5, blake3, tail: [0; _] })
    }

    pub(crate) async fn open_listed(&self, listing: &Listing, file: usize) -> Result<Reading> {
        self.open(listing.full_path(file), listing.files[file].bytes).await
    }

    /// Reads a file into memory, and outlasts a short outage. The caller has checked its size.
    pub(crate) async fn content(&self, path: &str, bytes: u64) -> Result<(Bytes, Hashes)> {
        Policy::STORE.run(|| async { self.open(path.to_owned(), bytes).await?.content().await }).await
    }

    /// Reads a file without keeping it, and outlasts a short outage.
    pub(crate) async fn hashes(&self, listing: &Listing, file: usize) -> Result<Hashes> {
        Policy::STORE.run(|| async { self.open_listed(listing, file).await?.hashes().await }).await
    }
}

impl Reading {
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>> {
        let path = &self.path;
        let changed = || Error::conflict(format!("read '{path}': its size differs from the listing; try again"));
        let Some(chunk) = self.body.try_next().await.context(|| format!("read '{path}'"))? else {
            return if self.unread == 0 { Ok(None) } else { Err(changed()) };
        };
        self.unread = self.unread.checked_sub(chunk.len() as u64).ok_or_else(changed)?;
        self.meter.read_from_source(chunk.len() as u64);
        self.md5.update(&chunk);
        self.blake3.update(&chunk);
        let new = chunk.len().min(self.tail.len());
        self.tail.rotate_left(new);
        self.tail[SEGMENT_MAGIC.len() - new..].copy_from_slice(&chunk[chunk.len() - new..]);
        Ok(Some(chunk))
    }

    /// Reads the rest without keeping it.
    pub(crate) async fn hashes(mut self) -> Result<Hashes> {
        while self.next().await?.is_some() {}
        let md5 = Md5::from_be_bytes(self.md5.finalize().into());
        Ok(Hashes { md5, blake3: Checksum::finish(&self.blake3), has_footer: self.tail == SEGMENT_MAGIC })
    }

    /// Reads the file into memory. The caller has checked its size.
    pub(crate) async fn content(mut self) -> Result<(Bytes, Hashes)> {
        let mut content = Vec::with_capacity(self.unread as usize);
        while let Some(chunk) = self.next().await? {
            content.extend_from_slice(&chunk);
        }
        Ok((content.into(), self.hashes().await?))
    }
}

/// Limits the bytes that concurrent reads hold in memory.
#[derive(Debug, Clone)]
pub(crate) struct Memory {
    free: Arc<Semaphore>,
    total: u32,
}

impl Memory {
    pub(crate) fn new(total: u32) -> Memory {
        Memory { free: Arc::new(Semaphore::new(total as usize)), total }
    }

    /// Waits for `bytes`, or for all the memory if that is less.
    pub(crate) async fn take(self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.free.acquire_many_owned(bytes.min(self.total.into()) as u32).await.ok()
    }
}
