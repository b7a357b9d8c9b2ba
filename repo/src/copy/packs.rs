//! Moves packs from one repository to another.

use crate::format::layout::PackId;
use crate::repository::Repository;
use crate::verify::PackContents;
use crate::write::body::Failure;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::PutOptions;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// Maximum packs that one [`LocalMover`] copies concurrently.
const STREAMS: usize = 8;

/// A pack that the target lacks, or has in a doubtful state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PackCopy {
    /// The pack, with its size in the source.
    pub contents: PackContents,
    pub(super) is_metadata: bool,
    /// If the target has or repairs it under a governance lock, it needs a new version that can be locked in compliance mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) needs_new_version: bool,
    /// A snapshot or archive record in the target may use it already, so its lock must not wait for this copy's commit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_in_use: bool,
}

/// The packs that are damaged in the source, each with its problem.
pub type Damaged = Vec<(PackId, String)>;

/// Copies packs, in this process or elsewhere.
pub trait Mover: Sync {
    /// Afterwards the target has the listed blobs of all packs that are not returned. Idempotent.
    fn transfer(&self, packs: Vec<PackCopy>) -> BoxFuture<'_, Result<Damaged>>;
}

/// Copies packs through this process.
pub struct LocalMover {
    source: Repository,
    target: Repository,
    scratch: PathBuf,
    progress: Arc<dyn Fn(u64) + Send + Sync>,
}

impl Mover for LocalMover {
    fn transfer(&self, packs: Vec<PackCopy>) -> BoxFuture<'_, Result<Damaged>> {
        let copy = move |pack: PackCopy| {
            async move { Ok::<_, Error>(Vec::from_iter(self.copy(&pack).await?.map(|problem| (pack.contents.id, problem)))) }.boxed()
        };
        stream::iter(packs).map(copy).buffer_unordered(STREAMS).try_concat().boxed()
    }
}

impl LocalMover {
    /// The directory `scratch` is used only to repair a pack of the target. `progress` receives further bytes done.
    pub fn new(
        source: Repository,
        target: Repository,
        scratch: PathBuf,
        progress: impl Fn(u64) + Send + Sync + 'static,
    ) -> LocalMover {
        LocalMover { source, target, scratch, progress: Arc::new(progress) }
    }

    /// Returns the problem if the source cannot provide the pack.
    async fn copy(&self, pack: &PackCopy) -> Result<Option<String>> {
        let problem = self.send_or_repair(pack).await?;
        if problem.is_none() && pack.needs_new_version {
            self.store_again(pack, &self.target.layout.pack(&pack.contents.id)).await?;
        }
        Ok(problem)
    }

    async fn send_or_repair(&self, pack: &PackCopy) -> Result<Option<String>> {
        let (target, contents) = (&self.target, &pack.contents);
        let path = target.layout.pack(&contents.id);
        if !target.exists(&path).await? {
            match self.send(pack, &path).await {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                sent => return sent,
            }
        }
        // Never overwrite the pack: it may have blobs that the source has lost.
        let remaining = match target.diagnosis(contents).await? {
            None => None,
            Some(found) if found.is_missing => {
                return Err(Error::unavailable(format!("'{path}' was deleted during the copy")));
            }
            Some(found) => target.repair_from(&self.source, contents, found.damage, &self.scratch).boxed().await?,
        };
        (self.progress)(contents.bytes);
        Ok(remaining.map(|damage| format!("neither repository has an intact copy ({})", damage.problem)))
    }

    async fn send(&self, pack: &PackCopy, path: &str) -> Result<Option<String>> {
        let progress = Arc::clone(&self.progress);
        let (body, failure) = match self.source.read_checked(&pack.contents).await {
            Ok(body) => Failure::watch(body.inspect_ok(move |chunk| progress(chunk.len() as u64)).boxed()),
            Err(error) => return self.damage(error).await,
        };
        let options = PutOptions { create_new: true, length_hint: Some(pack.contents.bytes) };
        let write = self.target.put_as(path, body, options, pack.is_metadata, || failure.get()).boxed();
        let sent = if pack.is_in_use { self.target.rewrite(path, write).await } else { write.await };
        match failure.get() {
            Some(error) => self.damage(error).await,
            None => sent.map(|()| None),
        }
    }

    /// Writes the target's own bytes as a new version without a lock. The old version keeps its lock.
    async fn store_again(&self, pack: &PackCopy, path: &str) -> Result<()> {
        if self.target.governance_lock(path).await?.is_none() {
            return Ok(());
        }
        // A repair may have changed the size.
        let contents = PackContents { bytes: self.target.store.stat(path).await?.bytes, ..pack.contents.clone() };
        let (body, failure) = Failure::watch(self.target.read_checked(&contents).await?);
        let options = PutOptions { create_new: false, length_hint: Some(contents.bytes) };
        self.target.put_as(path, body, options, pack.is_metadata, || failure.get()).await
    }

    async fn damage(&self, error: Error) -> Result<Option<String>> {
        match error.kind() {
            ErrorKind::NotFound => self.source.check_there().await.map(|()| Some(crate::verify::MISSING.to_owned())),
            ErrorKind::Corrupt => Ok(Some(error.message().to_owned())),
            _ => Err(error),
        }
    }
}
