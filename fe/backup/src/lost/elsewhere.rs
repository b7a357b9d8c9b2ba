//! Checks that no attached repository has a lost tablet, before `allow_empty` gives up its rows.

use super::search::{self, Lost};
use crate::context::Context;
use crate::repository::flush::flush;
use crate::repository::points::{self, Listing};
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_proto::ids::TabletId;
use coffer_stdx::{Error, Result};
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
    let mut listings = Vec::new();
    for repository in named.later_state.repositories.values().filter(|one| one.id != named.repository.id) {
        listings.push(
            async move {
                flush(context, repository.id, None).await;
                (repository.name.clone(), points::list(context, repository, None).await)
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
    for source in search::sources(context, listing, database, lost).await? {
        let text = format!("Repository {name} has them; use RESTORE LOST TABLETS FROM {name}");
        let found = source.versions.iter().filter(|(_, version)| **version > Some(FIRST_VERSION));
        objections.extend(found.map(|(tablet, _)| (*tablet, text.clone())));
    }
    if let Some(unreadable) = listing.snapshots.iter().find(|one| one.damage.is_some()) {
        return Err(Error::corrupt(format!("snapshot {} is unreadable", unreadable.entry.label)));
    }
    let points = listing.points.database(&listing.state.cluster_id, database.id.0);
    let damaged =
        Vec::from_iter(points.into_iter().flat_map(|one| one.points()).filter(|point| point.damage.is_some()));
    for point in damaged {
        let info = within("the repository", listing.open.read_info(&point.snapshot)).await?;
        let partitions = BTreeSet::from_iter(info.tables.iter().flat_map(|table| &table.partitions).map(|one| one.id));
        let text = format!(
            "Snapshot {} in repository {name} may have them, but it or its archive is damaged; use REPAIR SNAPSHOT, or drop it",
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
