//! Checks that no attached repository has a lost tablet, before `allow_empty` gives up its rows.

use super::search::{self, Lost, Searched};
use crate::context::Context;
use crate::repository::findings::Findings;
use crate::repository::flush::flush;
use crate::repository::points::{self, Listing, READ_TIMEOUT};
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_proto::ids::TabletId;
use coffer_repo::SnapshotId;
use coffer_repo::archive::Ending;
use coffer_repo::points::RecoveryPoint;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::OnceCell;

/// Why each tablet must not be emptied.
pub(super) type Objections = BTreeMap<TabletId, String>;

/// The other repositories by name, listed at most once per statement.
#[derive(Default)]
pub(super) struct Elsewhere(OnceCell<Vec<(String, Result<Listing>)>>);

impl Elsewhere {
    /// `named` is the statement's repository, which has no intact backup of the `lost` tablets.
    pub(super) async fn objections(
        &self,
        context: &Context,
        named: &Listing,
        database: &Database,
        lost: &[Lost<'_>],
    ) -> Objections {
        let others = self.0.get_or_init(|| list_others(context, named).boxed()).await;
        let mut all = Vec::from_iter(others.iter().map(|(name, listing)| (name, listing.as_ref())));
        all.push((&named.repository.name, Ok(named)));
        let mut objections = Objections::new();
        for (name, listing) in all {
            let searched = match listing {
                Ok(listing) => search_in(context, listing, database, lost, &mut objections).boxed().await,
                Err(error) => Err(error.clone()),
            };
            let Err(error) = searched else { continue };
            let text = format!(
                "Repository {name} may have them, but cannot be read: {error}. Correct that, or DROP REPOSITORY if it is gone"
            );
            lost.iter().for_each(|(.., tablet)| _ = objections.entry(tablet.id).or_insert_with(|| text.clone()));
        }
        objections
    }
}

async fn list_others(context: &Context, named: &Listing) -> Vec<(String, Result<Listing>)> {
    let scope =
        &context.meta.view(|state| points::own_databases(state, state.extensions().lost.tablets.keys().copied()));
    let mut listings = Vec::new();
    for repository in named.later_state.repositories.values().filter(|one| one.id != named.repository.id) {
        listings.push(
            async move {
                flush(context, repository.id, None).await;
                (repository.name.clone(), points::list_in(context, repository, scope).await)
            }
            .boxed(),
        );
    }
    futures::future::join_all(listings).await
}

async fn search_in(
    context: &Context,
    listing: &Listing,
    database: &Database,
    lost: &[Lost<'_>],
    objections: &mut Objections,
) -> Result<()> {
    let name = &listing.repository.name;
    let Searched { sources, points, abandoned } = search::sources(context, listing, database, lost, true).await?;
    for source in sources {
        let text = format!("Repository {name} has them; repeat the statement with FROM {name}");
        let found = source.versions.iter().filter(|(_, version)| **version > Some(FIRST_VERSION));
        objections.extend(found.map(|(tablet, _)| (*tablet, text.clone())));
    }
    for (tablet, snapshot) in abandoned.into_iter().chain(before_recovery(context, listing, database, lost).await?) {
        let text = format!(
            "Repository {name} has their table from before a recovery, as in snapshot {}; RESTORE the table",
            snapshot.label()
        );
        objections.entry(tablet).or_insert(text);
    }
    let unreadable = listing.snapshots.iter().find(|one| one.damage.is_some()).map(|one| &one.entry.label);
    if let Some(entry) = unreadable.or(listing.strays.first().map(|stray| &stray.path)) {
        let text = format!("Repository {name} may have them in '{entry}', which cannot be read; repair or remove it");
        lost.iter().for_each(|(.., tablet)| _ = objections.entry(tablet.id).or_insert_with(|| text.clone()));
    }
    let is_damaged = |point: &&RecoveryPoint| point.damage.is_some() || matches!(point.ending, Some(Ending::Damage(_)));
    let damaged = Vec::from_iter(points.points().iter().filter(is_damaged));
    for point in damaged {
        let info = within("the repository", listing.open.read_info(&point.snapshot)).await?;
        let partitions = BTreeSet::from_iter(info.tables.iter().flat_map(|table| &table.partitions).map(|one| one.id));
        let text = format!(
            "Snapshot {} in repository {name} may have them, but it or its archive is damaged; use REPAIR SNAPSHOT, RESTORE the table if the damage is in another, or drop the snapshot",
            point.snapshot.label()
        );
        for (.., tablet) in
            lost.iter().filter(|(_, partition, _)| point.is_range() || partitions.contains(&partition.id.0))
        {
            objections.entry(tablet.id).or_insert_with(|| text.clone());
        }
    }
    Ok(())
}

/// The tablets whose partitions are in the last backup of the cluster from which RESTORE ALL DATABASES took the database.
/// Their ids differ there, so they are matched by name.
async fn before_recovery(
    context: &Context,
    listing: &Listing,
    database: &Database,
    lost: &[Lost<'_>],
) -> Result<Vec<(TabletId, SnapshotId)>> {
    let from = listing.state.extensions().recovered.get(&database.id);
    let mut points =
        from.and_then(|from| listing.points.database(&from.cluster_id, from.database_id)).cloned().unwrap_or_default();
    let (open, mut findings) = (&listing.open, Findings::default());
    let reading = async {
        let Some((point, located)) = open.best_state(&mut points, u64::MAX, &|_| true).await? else { return Ok(None) };
        let meta = match located {
            Some(located) => located.meta,
            None => findings.read_meta(open, &open.read_info(&point.snapshot).await?).await?,
        };
        Ok(Some((point, meta)))
    };
    let newest = within_more("the repository", READ_TIMEOUT, reading.boxed()).await;
    findings.add_replay(&listing.state, listing.repository.id, points);
    let Some((point, meta)) = listing.record(context, findings).await.and(newest)? else { return Ok(Vec::new()) };
    let is_there = |(table, partition, _): &&Lost<'_>| {
        let mut stored = meta.tables.iter().filter(|one| one.name == table.name).flat_map(|one| &one.partitions);
        stored.any(|one| one.name == partition.name && one.visible_version > FIRST_VERSION)
    };
    Ok(lost.iter().filter(is_there).map(|(.., tablet)| (tablet.id, point.snapshot.clone())).collect())
}
