//! Tries the requests that a restore and a prune will send, so that a new repository's faults show before a backup relies
//! on it. What the store works around, such as a refused bulk delete, passes.

use super::Repository;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{PutOptions, from_bytes};
use futures::{StreamExt, TryStreamExt, stream};
use std::ops::Range;
use std::sync::Arc;

const CONTENT: &str = "0123456789";
const RANGE: Range<u64> = 2..6;
/// Maximum bytes that are read of an object.
const MAX_BYTES: usize = 64 << 10;

impl Repository {
    /// Returns a warning for each kind of request that does not work. Unless `may_write`, only reads.
    pub async fn try_storage(&self, may_write: bool) -> Vec<String> {
        let mut trials = Vec::new();
        if self.info_is_stored {
            let info = self.layout.repo_info();
            let (range, listing) = futures::join!(self.try_range(&info), self.try_listing(&info));
            trials.push(("Reading a part of an object does not work, so restores will fail", range));
            trials.push(("Listing does not work, so snapshots will not be found and PRUNE is not safe", listing));
        }
        if may_write {
            let paths = [(); 2].map(|()| self.layout.probe(&uuid::Uuid::new_v4().simple().to_string()));
            let written = self.try_conditional_write(&paths[0]).await;
            let deleted = self.try_bulk_delete(&paths).await;
            let conditional =
                "Conditional writes do not work, so two clusters must not create a repository here at once";
            trials.push((conditional, written));
            trials
                .push(("Deleting many objects does not work, so DROP SNAPSHOT and PRUNE will free no space", deleted));
        }
        // A full repository is attached to free space in it.
        let failed = trials.into_iter().filter_map(|(what, outcome)| Some((what, outcome.err()?)));
        failed
            .filter(|(_, error)| error.kind() != ErrorKind::NoSpace)
            .map(|(what, error)| format!("{what}: {error}"))
            .collect()
    }

    async fn first_bytes(&self, path: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        let (mut body, mut bytes) = (self.raw.get(path, range).await?, Vec::new());
        while let Some(chunk) = body.try_next().await?.filter(|_| bytes.len() < MAX_BYTES) {
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }

    async fn try_range(&self, path: &str) -> Result<()> {
        let (whole, part) = futures::try_join!(self.first_bytes(path, None), self.first_bytes(path, Some(RANGE)))?;
        ensure(whole.get(RANGE.start as usize..RANGE.end as usize) == Some(&part), "the storage sent other bytes")
    }

    async fn try_listing(&self, path: &str) -> Result<()> {
        let has_path = |entry: coffer_store::Entry| std::future::ready(entry.path() == path);
        let is_listed = match async { self.raw.scan(&[path.to_owned()]).await?.try_any(has_path).await }.await {
            // An older broker lists only whole folders, and so does a directory bucket of Amazon S3.
            Err(error) if !error.kind().is_transient() => {
                self.raw.entries(self.layout.root(), false).await?.try_any(has_path).await?
            }
            found => found?,
        };
        ensure(is_listed, "the storage does not list an object that it has just returned")
    }

    /// Lets another writer create the object after this one has found it absent, and before it sends the bytes.
    async fn try_conditional_write(&self, path: &str) -> Result<()> {
        let (store, rival) = (Arc::clone(&self.raw), path.to_owned());
        let body = stream::once(async move {
            store.put_metadata(&rival, from_bytes(CONTENT), options(false)).await.map(|_| CONTENT.into())
        });
        match self.raw.put_metadata(path, body.boxed(), options(true)).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            put => put
                .and_then(|_| ensure(false, "the storage ignores or refuses If-None-Match, so an object was replaced")),
        }
    }

    async fn try_bulk_delete(&self, paths: &[String; 2]) -> Result<()> {
        let put = self.raw.put_metadata(&paths[1], from_bytes(CONTENT), options(false)).await;
        let deleted = async {
            self.raw.delete_many(paths).await?;
            match self.raw.stat(&paths[1]).await {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                found => found.and_then(|_| ensure(false, "the storage kept an object that it reported as deleted")),
            }
        };
        let deleted = deleted.await;
        for path in paths.iter().filter(|_| deleted.is_err()) {
            self.raw.delete(path, false).await?;
        }
        put.and(deleted)
    }
}

fn options(create_new: bool) -> PutOptions {
    PutOptions { create_new, length_hint: Some(CONTENT.len() as u64) }
}

fn ensure(holds: bool, otherwise: &str) -> Result<()> {
    let advice = "check the service's settings, and any proxy or gateway in front of it";
    if holds { Ok(()) } else { Err(Error::not_supported(format!("{otherwise}; {advice}"))) }
}
