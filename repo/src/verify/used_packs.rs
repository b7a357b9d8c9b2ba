//! Which packs a repository's snapshots use, whether or not it still has them. Manifests are read only when needed.

use super::metadata::SnapshotHead;
use super::request::Scope;
use crate::format::layout::{PackId, PackPrefix};
use crate::repository::{Repository, shelf};
use coffer_stdx::Result;
use futures::TryStreamExt;
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct UsedPacks {
    /// `None` until the snapshots have been listed.
    unread: Option<Vec<SnapshotHead>>,
    packs: BTreeSet<PackId>,
}

impl UsedPacks {
    /// Adds the packs of the snapshots that may use a pack of these jobs. The first call lists all snapshots.
    pub(crate) async fn read(&mut self, repository: &Repository, jobs: &BTreeSet<PackPrefix>) -> Result<()> {
        let unread = match &mut self.unread {
            Some(unread) => unread,
            None => self.unread.insert(repository.heads(&Scope::Repository, shelf::Source::Known).await?.0),
        };
        let users = Vec::from_iter(unread.extract_if(.., |head| head.may_use(jobs)));
        let mut parts = repository.parts(&users);
        while let Some((.., part)) = parts.try_next().await? {
            self.packs.extend(part.unwrap_or_default().files.iter().map(|file| file.pack));
        }
        Ok(())
    }

    pub(crate) fn contains(&self, pack: &PackId) -> bool {
        self.packs.contains(pack)
    }
}
