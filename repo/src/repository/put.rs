//! Writes one object, and checks that the storage is mounted and stored all its bytes.

use super::Repository;
use crate::crypto::{encrypt_with_digests, plain_size};
use crate::verdict::is_damage;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::{ByteStream, PutOptions, digest, from_bytes};

/// The size that S3 bills at least for an object in the storage classes for infrequent access.
const MIN_BILLED_BYTES: u64 = 128 << 10;

impl Repository {
    /// Writes or replaces a metadata object that fits in memory. Even a pack does not get the storage class of data.
    pub(crate) async fn put_small(&self, path: &str, bytes: Vec<u8>) -> Result<()> {
        let options = PutOptions { create_new: false, length_hint: Some(bytes.len() as u64) };
        let write = async { Ok(self.store.put_metadata(path, from_bytes(bytes), options).await?.bytes) };
        self.checked_write(path, write, options.length_hint, || None).await
    }

    /// Writes an object. `failure` returns the error, if any, from reading the source of `body`. The returned error
    /// says whether the source or the storage failed; a source error keeps its kind.
    pub(crate) async fn put(
        &self,
        path: &str,
        body: ByteStream,
        options: PutOptions,
        failure: impl FnOnce() -> Option<Error>,
    ) -> Result<()> {
        self.put_as(path, body, options, self.layout.parse_pack(path).is_none(), failure).await
    }

    /// Like [`Repository::put`]. Metadata and the small packs of an archive do not get the storage class of data.
    pub(crate) async fn put_as(
        &self,
        path: &str,
        body: ByteStream,
        options: PutOptions,
        is_metadata: bool,
        failure: impl FnOnce() -> Option<Error>,
    ) -> Result<()> {
        let is_small = options.length_hint.is_some_and(|bytes| bytes < MIN_BILLED_BYTES);
        let is_archived = || self.layout.parse_pack(path).is_some_and(|pack| pack.is_archived());
        let write = async {
            let stored = match is_metadata || is_small && is_archived() {
                false => self.store.put(path, body, options).await,
                true => self.store.put_metadata(path, body, options).await,
            };
            Ok(stored?.bytes)
        };
        self.checked_write(path, write, options.length_hint, failure).await
    }

    /// Like [`Repository::put`] for a new object of `bytes` bytes, without buffering if the store allows it. `copy` has
    /// the same bytes as `body`, and is read first if the store needs digests.
    pub(crate) async fn put_unbuffered(
        &self,
        path: &str,
        body: ByteStream,
        copy: ByteStream,
        bytes: u64,
        failure: impl FnOnce() -> Option<Error>,
    ) -> Result<()> {
        let options = |bytes| PutOptions { create_new: true, length_hint: Some(bytes) };
        let write = async {
            let Some(kinds) = self.raw.required_digests().await? else {
                return Ok(self.store.put(path, body, options(bytes)).await?.bytes);
            };
            let encryption = self.master.as_ref().zip(self.layout.encrypted_path(path));
            let (body, digests) = match encryption {
                Some((master, bound_path)) => {
                    encrypt_with_digests(master, bound_path, body, copy, bytes, kinds).await?
                }
                None => (body, digest::compute(kinds, bytes, copy).await?),
            };
            let options = options(digests.length);
            let stored = self.raw.put_unbuffered(path, body, digests, options).await?.bytes;
            Ok(if encryption.is_some() { plain_size(stored) } else { stored })
        };
        self.checked_write(path, write, Some(bytes), failure).await
    }

    /// Fails if the file system was unmounted during a write.
    async fn check_landed(&self, path: &str) -> Result<()> {
        self.check_there().await?;
        // The file system may have been unmounted for the write and mounted again since. A commit would notice the missing
        // object of a snapshot, but no later step checks the archive or the log, so their objects are checked here.
        let is_final = [self.layout.archive(), self.layout.log()].iter().any(|folder| path.starts_with(folder));
        if is_final && !self.exists(path).await? {
            return Err(Error::unavailable("the object is gone after it was written; was the storage unmounted?"));
        }
        Ok(())
    }

    /// Runs `write`, which returns the number of bytes stored.
    async fn checked_write(
        &self,
        path: &str,
        write: impl Future<Output = Result<u64>>,
        expected_bytes: Option<u64>,
        failure: impl FnOnce() -> Option<Error>,
    ) -> Result<()> {
        // Writing to an unmounted mount point would succeed, but the object would be hidden after the remount.
        if self.raw.may_be_mount_point() {
            self.check_there().await.context(|| format!("write '{path}'"))?;
        }
        let put = write.await;
        if put.as_ref().is_err_and(|error| !error.kind().is_transient())
            && let Err(away) = self.check_there().await
            && away.kind().is_transient()
        {
            return Err(away).context(|| format!("write '{path}'"));
        }
        let stored = match failure() {
            // Report the source error itself, since the store may have wrapped it.
            Some(cause) => return Err(cause).context(|| format!("read the bytes for '{path}'")),
            None => put.map_err(as_storage_error).context(|| format!("write '{path}'"))?,
        };
        if self.raw.may_be_mount_point() {
            self.check_landed(path).await.context(|| format!("write '{path}'"))?;
        }
        match expected_bytes.filter(|bytes| *bytes != stored) {
            // Return a transient error: the source bytes are intact, so another attempt may succeed.
            Some(bytes) => Err(Error::unavailable(format!(
                "'{path}' has {stored} bytes in the storage after {bytes} were written"
            ))),
            None => Ok(()),
        }
    }
}

/// Maps the storage's `NotFound` and `Corrupt` write errors (a missing bucket, upload part or just-written object) to
/// `Unavailable`. Callers would otherwise blame their own files and look for intact copies.
fn as_storage_error(error: Error) -> Error {
    if is_damage(&error) { Error::unavailable(error.message()) } else { error }
}
