//! Checks single snapshots before retention deletes older ones. What concerns the whole repository is read only once.

use super::inventory::Surroundings;
use super::report::Finding;
use super::request::{Depth, Request, Scope, Selection};
use crate::archive::segment::Segments;
use crate::points::Archives;
use crate::read::health::Health;
use crate::repository::Repository;
use coffer_stdx::Result;
use futures::future::BoxFuture;

/// Quick verifications of several snapshots of one repository. They write nothing.
#[non_exhaustive]
pub struct QuickChecks {
    repository: Repository,
    health: Health,
    /// Damage that leaves every snapshot in doubt, such as that of a key object.
    common_damage: Option<Finding>,
}

impl Repository {
    /// Checks the repository's own objects.
    pub fn quick_checks(&self) -> BoxFuture<'_, Result<QuickChecks>> {
        Box::pin(async move {
            let health = self.health().await?;
            let own = self.damaged_keys().await?.into_iter().chain(self.missing_repo_info().await?);
            let common_damage = own.chain(self.corrupt_health_records(&health)).next();
            Ok(QuickChecks { repository: self.clone(), health, common_damage })
        })
    }
}

impl QuickChecks {
    /// Reads a snapshot's metadata, the footers of its packs and its own segment from the storage. Returns one object
    /// that is missing or damaged, if there is any. Calls `progress` for each pack.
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
                let inventory = repository.take_inventory(&request, from, Some(known)).await?;
                let packs = inventory.packs.into_iter().map(|pack| pack.contents).collect();
                let failed = repository.check_packs(packs, Depth::Quick, progress).await?;
                let packs = inventory.suspects.iter().chain(&failed).map(|pack| repository.layout.pack(pack));
                let paths = packs.chain(inventory.doubtful_segments.iter().map(|id| repository.layout.segment(*id)));
                let finding =
                    |object| Finding { object, problem: "it is missing or damaged".to_owned(), ..Finding::default() };
                (next, damage) = (inventory.next, inventory.findings.into_iter().chain(paths.map(finding)).next());
            }
            Ok(damage)
        })
    }
}
