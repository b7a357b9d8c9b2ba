//! Checks single snapshots before retention deletes older ones. What concerns the whole repository is read only once.

use super::check::PackContents;
use super::inventory::{Purpose, Surroundings};
use super::report::{Finding, MAX_FINDINGS};
use super::request::{Depth, Request, Scope, Selection};
use crate::archive::segment::Segments;
use crate::format::layout::PackId;
use crate::points::Archives;
use crate::read::health::Health;
use crate::repository::Repository;
use coffer_stdx::Result;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use std::sync::{Mutex, PoisonError};

/// Quick verifications of several snapshots of one repository. They write nothing.
#[non_exhaustive]
pub struct QuickChecks {
    repository: Repository,
    health: Health,
    /// Damage that leaves every snapshot in doubt, such as that of a key object.
    common_damage: Option<Finding>,
    news: Mutex<Vec<Finding>>,
}

impl Repository {
    /// Reads one pack in full, and compares it with the manifests of the snapshots with this label.
    pub fn has_intact_pack<'a>(&'a self, label: &'a str, id: PackId) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let (heads, _) = self.heads(&Scope::Label { label: label.to_owned(), timestamp: None }).await?;
            let (mut parts, mut blobs) = (self.parts(&heads), Vec::new());
            while let Some((.., part)) = parts.try_next().await? {
                blobs
                    .extend(part.unwrap_or_default().files.iter().filter(|file| file.pack == id).map(|file| file.blob));
            }
            blobs.sort_by_key(|blob| blob.offset);
            Ok(!blobs.is_empty() && self.diagnose(&PackContents { id, bytes: 0, blobs }).await?.is_none())
        })
    }

    /// Checks the repository's own objects.
    pub fn quick_checks(&self) -> BoxFuture<'_, Result<QuickChecks>> {
        Box::pin(async move {
            let health = self.health().await?;
            let own = self.damaged_keys().await?.into_iter().chain(self.missing_repo_info().await?);
            let common_damage = own.chain(self.corrupt_health_records(&health)).next();
            Ok(QuickChecks { repository: self.clone(), health, common_damage, news: Mutex::default() })
        })
    }
}

impl QuickChecks {
    /// Reads a snapshot's metadata, the footers of its packs and its own segment from the storage. Returns one object
    /// that is missing or damaged, unless a mirror stands in for it. Calls `progress` for each pack.
    pub fn first_damage<'a>(
        &'a self,
        label: &'a str,
        archives: &'a Archives,
        progress: &'a (dyn Fn(u64) + Sync),
    ) -> BoxFuture<'a, Result<Option<Finding>>> {
        Box::pin(async move {
            let (repository, scope) = (&self.repository, Scope::Label { label: label.to_owned(), timestamp: None });
            let request = Request { scope, depth: Depth::Quick, selection: Selection::All };
            let own = Segments { readable: archives.starting_at(label), ..Segments::default() };
            let (mut next, mut damage) = (Some(0), self.common_damage.clone());
            while let Some(from) = next.filter(|_| damage.is_none()) {
                let known = Surroundings { segments: &own, health: &self.health };
                let inventory = repository.take_inventory(&request, from, Purpose::Expiry(known)).await?;
                let packs = inventory.packs.into_iter().map(|pack| pack.contents).collect();
                let failed = repository.check_packs(packs, Depth::Quick, progress).await?;
                let finding = |object, is_in_snapshot: bool| Finding {
                    object,
                    problem: "it is missing or damaged".to_owned(),
                    snapshots: is_in_snapshot.then(|| label.to_owned()).into_iter().collect(),
                    ..Finding::default()
                };
                let (mut news, mut faults) = (inventory.findings.clone(), inventory.findings);
                for pack in inventory.suspects.iter().chain(&failed) {
                    let is_needed = !inventory.mirrored.contains(pack);
                    let found = finding(repository.layout.pack(pack), is_needed && !pack.is_archived());
                    news.extend((!self.health.packs.contains_key(pack)).then(|| found.clone()));
                    faults.extend(is_needed.then_some(found));
                }
                for id in &inventory.doubtful_segments {
                    let found = finding(repository.layout.segment(*id), false);
                    news.extend(repository.segment_damage(*id).await?.is_none().then(|| found.clone()));
                    faults.push(found);
                }
                // What a concurrent DROP SNAPSHOT has deleted is no damage.
                if let Some(id) = inventory.snapshots.keys().next().filter(|_| !news.is_empty())
                    && repository.has_info(id).await?
                {
                    let mut all = self.news.lock().unwrap_or_else(PoisonError::into_inner);
                    all.append(&mut news);
                    all.truncate(MAX_FINDINGS);
                }
                (next, damage) = (inventory.next, faults.into_iter().next());
            }
            Ok(damage)
        })
    }

    /// The damage that the checks have found so far, and that the repository does not record.
    pub fn unrecorded(&self) -> Vec<Finding> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
