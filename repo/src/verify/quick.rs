//! Checks single snapshots before retention deletes older ones. What concerns the whole repository is read only once.

use super::check::PackContents;
use super::report::{Finding, MAX_FINDINGS};
use super::request::Scope;
use crate::examine::{FirstUses, Prior, Shared};
use crate::format::layout::{PackId, SnapshotId};
use crate::points::Archives;
use crate::read::health::Health;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use crate::repository::shelf::Source;
use crate::verdict::{Damage, DamageKind, Depth, Verdict};
use crate::view::Infos;
use coffer_stdx::{Error, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt, TryStreamExt};
use std::sync::{Mutex, PoisonError};
use tokio::sync::OnceCell;

/// Examinations of several snapshots of one repository. They write nothing.
#[non_exhaustive]
pub struct QuickChecks {
    repository: Repository,
    health: Health,
    /// Damage that leaves every snapshot in doubt, such as that of a key object.
    common_damage: Option<Finding>,
    news: Mutex<Vec<Finding>>,
    shared: Shared,
    /// From the listing that the first [`QuickChecks::check`] was given.
    first_uses: OnceCell<FirstUses>,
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
            health.snapshots.retain(|_, known| known.damage().is_some());
            let own = self.damaged_keys().await?.into_iter().chain(self.missing_repo_info().await?);
            let unreadable = health.unreadable.as_ref().map(|error| Finding {
                object: self.layout.health_records(),
                problem: format!("the verification results cannot be read, so known damage is hidden: {error}"),
                ..Finding::default()
            });
            let common_damage = own.chain(self.corrupt_health_records(&health)).chain(unreadable).next();
            Ok(QuickChecks {
                repository: self.clone(),
                health,
                common_damage,
                news: Mutex::default(),
                shared: Shared::default(),
                first_uses: OnceCell::new(),
            })
        })
    }
}

impl QuickChecks {
    /// [`Repository::verdict`] for a snapshot that `infos` lists, with fewer requests. New damage is added to
    /// [`QuickChecks::unrecorded`].
    pub fn examine<'a>(&'a self, id: &'a SnapshotId, depth: Depth, infos: &'a Infos) -> BoxFuture<'a, Result<Verdict>> {
        Box::pin(self.examine_with(id, depth, infos.prior(id)))
    }

    /// Why nothing may expire in favour of this snapshot, which `infos` lists: the repository's own objects are damaged, the
    /// snapshot is not [reliable](Verdict::is_reliable) at [`Depth::Footers`], one of its packs was overwritten with other
    /// data, or its own segment is damaged.
    pub fn check<'a>(
        &'a self,
        id: &'a SnapshotId,
        infos: &'a Infos,
        archives: &'a Archives,
    ) -> BoxFuture<'a, Result<Option<Finding>>> {
        Box::pin(async move {
            let first_uses = self.first_uses.get_or_try_init(|| infos.commits().map_ok(FirstUses::of).boxed()).await?;
            self.check_with(id, Prior { first_uses: Some(first_uses), ..infos.prior(id) }, archives).await
        })
    }

    /// Whether a snapshot that `infos` lists is whole at [`Depth::Objects`].
    pub fn has_files<'a>(&'a self, id: &'a SnapshotId, infos: &'a Infos) -> BoxFuture<'a, Result<bool>> {
        Box::pin(
            async move { Ok(unless_transient(self.examine(id, Depth::Objects, infos).await)? == Ok(Verdict::Whole)) },
        )
    }

    /// [`QuickChecks::check`] for the snapshots with this label.
    pub fn first_damage<'a>(
        &'a self,
        label: &'a str,
        archives: &'a Archives,
    ) -> BoxFuture<'a, Result<Option<Finding>>> {
        Box::pin(async move {
            let scope = Scope::Label { label: label.to_owned(), timestamp: None };
            let (heads, _) = self.repository.heads(&scope, Source::Known).await?;
            for head in &heads {
                if let Some(found) = self.check_with(&head.id, Prior::default(), archives).await? {
                    return Ok(Some(found));
                }
            }
            if heads.is_empty() { Err(absent(label)) } else { Ok(None) }
        })
    }

    async fn check_with(&self, id: &SnapshotId, prior: Prior<'_>, archives: &Archives) -> Result<Option<Finding>> {
        if self.common_damage.is_some() {
            return Ok(self.common_damage.clone());
        }
        match self.examine_with(id, Depth::Footers, prior).await? {
            verdict if verdict.is_reliable() => {}
            verdict if verdict.is_removed() => return Err(absent(id.label())),
            Verdict::Damaged(damage) => return Ok(Some(finding(id, damage))),
            _ => {
                let problem = "a drop of it has begun; if that was interrupted, run DROP SNAPSHOT again".to_owned();
                return Ok(Some(Finding { object: id.label().to_owned(), problem, ..Finding::default() }));
            }
        }
        for segment in archives.starting_at(id.label()) {
            let fault =
                |object| Finding { object, problem: "it is missing or damaged".to_owned(), ..Finding::default() };
            let faults = Vec::from_iter(self.repository.faults_in_segment(&segment).await?.into_iter().map(fault));
            let Some(first) = faults.first().cloned() else { continue };
            // A concurrent prune deletes the segment of a dropped snapshot.
            if self.repository.segment_damage(segment.head.id).await?.is_none()
                && !self.repository.verdict(id, Depth::Folder).await?.is_removed()
            {
                self.add_news(faults);
            }
            return Ok(Some(first));
        }
        Ok(None)
    }

    async fn examine_with(&self, id: &SnapshotId, depth: Depth, prior: Prior<'_>) -> Result<Verdict> {
        let prior = Prior { shared: Some(&self.shared), health: Some(&self.health), ..prior };
        let (verdict, mut found) = self.repository.examine_with(id, depth, prior).await?;
        let pack_of = |damage: &Damage| self.repository.layout.parse_pack(damage.object.as_ref()?);
        found.retain(|damage| {
            matches!(damage.kind, DamageKind::Missing | DamageKind::Corrupt)
                && pack_of(damage).is_none_or(|pack| !self.health.packs.contains_key(&pack))
        });
        self.add_news(found.into_iter().map(|damage| finding(id, damage)));
        Ok(verdict)
    }

    fn add_news(&self, found: impl IntoIterator<Item = Finding>) {
        let mut all = self.news.lock().unwrap_or_else(PoisonError::into_inner);
        all.extend(found);
        all.truncate(MAX_FINDINGS);
    }

    /// The damage that the checks have found so far, and that the repository does not record.
    pub fn unrecorded(&self) -> Vec<Finding> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn finding(id: &SnapshotId, damage: Damage) -> Finding {
    let snapshots = (!damage.has_mirror).then(|| id.label().to_owned()).into_iter().collect();
    let object = damage.object.unwrap_or_else(|| id.label().to_owned());
    Finding { object, problem: damage.problem, snapshots, ..Finding::default() }
}

fn absent(label: &str) -> Error {
    Error::not_found(format!("snapshot '{label}' does not exist, or is not complete: see SHOW SNAPSHOT"))
}
