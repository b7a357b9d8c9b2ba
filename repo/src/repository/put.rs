//! Writes one object, and checks that the storage is mounted and stored all its bytes.

use super::Repository;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{ByteStream, PutOptions, from_bytes};

impl Repository {
    /// Writes or replaces an object that fits in memory.
    pub(crate) async fn put_small(&self, path: &str, bytes: Vec<u8>) -> Result<()> {
        let options = PutOptions { create_new: false, length_hint: Some(bytes.len() as u64) };
        self.put(path, from_bytes(bytes), options, || None).await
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
        // Writing to an unmounted mount point would succeed, but the object would be hidden after the remount.
        if self.raw.may_be_mount_point() {
            self.check_there().await.context(|| format!("write '{path}'"))?;
        }
        let put = match self.layout.parse_pack(path) {
            // Only data packs are written with `create_new`. Manifest layers must not get their storage class.
            Some(_) if options.create_new => self.store.put(path, body, options).await,
            _ => self.store.put_metadata(path, body, options).await,
        };
        if put.as_ref().is_err_and(|error| !error.kind().is_transient())
            && let Err(away) = self.check_there().await
            && away.kind().is_transient()
        {
            return Err(away).context(|| format!("write '{path}'"));
        }
        let stored = match failure() {
            // Report the source error itself, since the store may have wrapped it.
            Some(cause) => return Err(cause).context(|| format!("read the bytes for '{path}'")),
            None => put.map_err(as_storage_error).context(|| format!("write '{path}'"))?.bytes,
        };
        match options.length_hint.filter(|bytes| *bytes != stored) {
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
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::Corrupt => Error::unavailable(error.message()),
        _ => error,
    }
}
