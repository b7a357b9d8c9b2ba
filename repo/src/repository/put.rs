//! Writes one object, and checks that the storage is mounted and took all of it.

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

    /// Put an object whose body tells in `failure` why it ended early. The error says which side failed: where the bytes
    /// came from, whose kind it keeps, or the storage.
    pub(crate) async fn put(
        &self,
        path: &str,
        body: ByteStream,
        options: PutOptions,
        failure: impl FnOnce() -> Option<Error>,
    ) -> Result<()> {
        // An unmounted mount point would accept the bytes and hide them once its file system is back.
        if self.raw.may_be_mount_point() {
            self.check_there().await.context(|| format!("write '{path}'"))?;
        }
        let put = match self.layout.parse_pack(path) {
            Some(_) => self.store.put(path, body, options).await,
            None => self.store.put_metadata(path, body, options).await,
        };
        if put.as_ref().is_err_and(|error| !error.kind().is_transient())
            && let Err(away) = self.check_there().await
            && away.kind().is_transient()
        {
            return Err(away).context(|| format!("write '{path}'"));
        }
        let stored = match failure() {
            // The store may have wrapped it; the cause is what people need.
            Some(cause) => return Err(cause).context(|| format!("read the bytes for '{path}'")),
            None => put.map_err(of_storage).context(|| format!("write '{path}'"))?.bytes,
        };
        match options.length_hint.filter(|bytes| *bytes != stored) {
            // The sender's bytes are intact, so another attempt may succeed.
            Some(bytes) => Err(Error::unavailable(format!(
                "'{path}' has {stored} bytes in the storage after {bytes} were written"
            ))),
            None => Ok(()),
        }
    }
}

/// What a storage misses while it is written to is missing there: a bucket, the parts of an upload, an object that it had
/// just taken. Callers take `NotFound` and `Corrupt` for their own files, and would look for others that are whole.
fn of_storage(error: Error) -> Error {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::Corrupt => Error::unavailable(error.message()),
        _ => error,
    }
}
