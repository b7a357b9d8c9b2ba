//! Checks single snapshots before retention deletes older ones. What concerns the whole repository is read only once.

use super::check::PackContents;
use super::inventory::{Purpose, Surroundings};
use super::report::{Finding, MAX_FINDINGS};
use super::request::{Depth, Request, Scope, Selection};
use crate::archive::segment::Segments;
use crate::format::layout::{PackId, PackPrefix, SnapshotId, checksum_in};
use crate::format::pack::{BlobEntry, FOOTER_BYTES};
use crate::points::Archives;
use crate::read::health::Health;
use crate::repository::Repository;
use crate::repository::objects::{Packs, unless_transient};
use crate::repository::shelf::Source;
use crate::view::Infos;
use coffer_stdx::{Error, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

/// This many checks list their own packs, and the rest share a listing of all.
const OWN_LISTINGS: usize = 2;
/// Manifest parts of one snapshot that are in memory at once.
const PARTS_AT_ONCE: usize = 4;

/// Quick verifications of several snapshots of one repository. They write nothing.
#[non_exhaustive]
pub struct QuickChecks {
    repository: Repository,
    health: Health,
    /// Damage that leaves every snapshot in doubt, such as that of a key object.
    common_damage: Option<Finding>,
    news: Mutex<Vec<Finding>>,
    /// The number of checks so far, and the listing of all packs that the later ones share.
    packs: futures::lock::Mutex<(usize, Option<Arc<Packs>>)>,
}

impl Repository {
    /// Reads one pack in full, and compares it with the manifests of the snapshots with this label.
    pub fn has_intact_pack<'a>(&'a self, label: &'a str, id: PackId) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let (heads, _) =
                self.heads(&Scope::Label { label: label.to_owned(), timestamp: None }, Source::Storage).await?;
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
            let mut health = self.health().await?;
            health.snapshots.clear();
            let own = self.damaged_keys().await?.into_iter().chain(self.missing_repo_info().await?);
            let common_damage = own.chain(self.corrupt_health_records(&health)).next();
            Ok(QuickChecks {
                repository: self.clone(),
                health,
                common_damage,
                news: Mutex::default(),
                packs: Default::default(),
            })
        })
    }
}

impl QuickChecks {
    /// Like [`QuickChecks::first_damage`], for a snapshot that `infos` lists. An intact one takes fewer requests.
    pub fn check<'a>(
        &'a self,
        id: &'a SnapshotId,
        infos: &'a Infos,
        archives: &'a Archives,
    ) -> BoxFuture<'a, Result<Option<Finding>>> {
        Box::pin(async move {
            if self.common_damage.is_none()
                && unless_transient(self.is_intact(id, infos, archives).await)?.unwrap_or(false)
            {
                return Ok(None);
            }
            self.first_damage(id.label(), archives).await
        })
    }

    /// Whether the info, the meta and the manifests of a snapshot that `infos` lists can be read from the storage, and its
    /// packs are long enough. May also be false because the shared listing of packs is outdated.
    pub fn has_files<'a>(&'a self, id: &'a SnapshotId, infos: &'a Infos) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let Ok(packs) = unless_transient(self.last_blobs(id, infos).await)? else { return Ok(false) };
            let stored = self.stored(packs.keys().map(PackId::prefix).collect()).await?;
            Ok(packs.iter().all(|(pack, blob)| {
                let end = blob.offset.saturating_add(blob.length).saturating_add(FOOTER_BYTES);
                stored.get(pack).is_some_and(|stat| stat.bytes > end)
            }))
        })
    }

    /// Reads a snapshot's metadata, and returns the last blob that it needs of each pack.
    async fn last_blobs(&self, id: &SnapshotId, infos: &Infos) -> Result<BTreeMap<PackId, BlobEntry>> {
        let (repository, root, mut found) = (&self.repository, infos.root(id).await?, BTreeMap::new());
        let meta = checksum_in(&root.meta, "the meta of a snapshot")?;
        repository.check_hash(&repository.layout.path_of(id, &meta), meta.checksum).await?;
        let read = |name: String| async move { repository.read_part(id, &name).await }.boxed();
        let mut parts = stream::iter(root.parts.to_vec()).map(read).buffered(PARTS_AT_ONCE).boxed();
        while let Some(part) = parts.try_next().await? {
            part.lost.map_or(Ok(()), |problem| Err(Error::corrupt(problem)))?;
            for file in part.files {
                let last = found.entry(file.pack).or_insert(file.blob);
                *last = std::cmp::max_by_key(*last, file.blob, |blob| (blob.offset, blob.length));
            }
        }
        Ok(found)
    }

    /// May also be false because the shared listing of packs is outdated.
    async fn is_intact(&self, id: &SnapshotId, infos: &Infos, archives: &Archives) -> Result<bool> {
        let packs = self.last_blobs(id, infos).await?;
        let stored = self.stored(packs.keys().map(PackId::prefix).collect()).await?;
        let is_sound = packs.keys().all(|pack| !self.health.packs.contains_key(pack));
        let packs = packs.into_iter().map(|(pack, blob)| (pack, vec![blob])).collect();
        let mut is_intact = is_sound && self.repository.have_footers(packs, &stored).await?;
        for segment in archives.starting_at(id.label()) {
            is_intact = is_intact && self.repository.is_segment_intact(&segment).await?;
        }
        Ok(is_intact)
    }

    async fn stored(&self, jobs: BTreeSet<PackPrefix>) -> Result<Arc<Packs>> {
        let mut shared = self.packs.lock().await;
        shared.0 += 1;
        if shared.0 == OWN_LISTINGS + 1 && !self.repository.lists_by_folder {
            shared.1 = Some(Arc::new(self.repository.all_packs().await?));
        }
        let all = shared.1.clone();
        drop(shared);
        if let Some(all) = all { Ok(all) } else { self.repository.packs_of(&jobs).await.map(Arc::new) }
    }

    /// Reads a snapshot's metadata, the footers of its packs and its own segment from the storage. Returns one object
    /// that is missing or damaged, unless a mirror stands in for it.
    pub fn first_damage<'a>(
        &'a self,
        label: &'a str,
        archives: &'a Archives,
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
                let failed = repository.check_packs(packs, Depth::Quick, &|_| ()).await?;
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
                for id in &inventory.archive.doubtful {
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
