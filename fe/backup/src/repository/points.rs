//! Lists a repository's recovery points.

use super::findings::{Findings, Recorded};
use super::{listing_time, open_for_listing};
use crate::context::Context;
use crate::dating::Dating;
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::points::{self, RecoveryPoint, RecoveryPoints};
use coffer_repo::view::{Infos, Scope};
use coffer_repo::{Listed, SnapshotId, Stray};
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use std::time::Duration;

/// Added to the repository timeout for reading the archive's records.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(600);

#[non_exhaustive]
pub struct Listing {
    pub points: RecoveryPoints,
    pub(crate) open: coffer_repo::Repository,
    pub(crate) snapshots: Vec<Listed>,
    pub(crate) strays: Vec<Stray>,
    pub(crate) infos: Infos,
    /// The metadata from just before the listing.
    pub(crate) state: State,
    /// The metadata from just after the listing.
    pub(crate) later_state: State,
    pub(crate) repository: Repository,
}

impl Listing {
    pub(crate) fn snapshot(&self, id: &SnapshotId) -> Option<&Listed> {
        self.snapshots.iter().find(|one| one.entry.label == id.label() && one.entry.timestamp == id.timestamp())
    }

    pub(crate) async fn record(&self, context: &Context, findings: Findings) -> Result<Recorded> {
        findings.record(context, &self.repository, &self.open).boxed().await
    }

    /// See [`coffer_repo::Repository::covered_tables`].
    pub async fn covered_tables(&self, points: &[&RecoveryPoint]) -> Result<Vec<Option<Vec<String>>>> {
        within_more("the repository", READ_TIMEOUT, self.open.covered_tables(points).boxed()).await
    }
}

/// The points of every database that ever had the name `database`, or of all. Records what the listing reveals.
pub async fn list(context: &Context, repository: &Repository, database: Option<&str>) -> Result<Listing> {
    list_in(context, repository, &database.map_or(Scope::ALL, |name| Scope::databases([name]))).await
}

/// Like [`list`], for any scope.
pub(crate) async fn list_in(context: &Context, repository: &Repository, scope: &Scope) -> Result<Listing> {
    let (listing, findings) = read(context, repository, scope).await?;
    listing.record(context, findings).await?;
    Ok(listing)
}

/// The points in `scope`. Recording the findings is left to the caller.
pub(crate) async fn read(context: &Context, repository: &Repository, scope: &Scope) -> Result<(Listing, Findings)> {
    let state = context.meta.view(State::clone);
    let (open, labels) = open_for_listing(context, repository).await?;
    let (snapshots, strays, infos) =
        within_more("the repository", listing_time(&labels), labels.with_infos(scope)).await?;
    // Read the clock after the archive, so that a record written meanwhile is not dated in the future.
    let correction = || Dating::at(&state, now_ms()).correction(repository);
    let reading = open.corrected_points(&snapshots, points::Scope::Of(scope), &correction);
    let points = within_more("the repository", READ_TIMEOUT, reading).await?;
    let (findings, later_state) =
        (Findings::of_listing(&state, repository.id, &points), context.meta.view(State::clone));
    Ok((
        Listing { points, open, snapshots, strays, infos, state, later_state, repository: repository.clone() },
        findings,
    ))
}

/// These databases of this cluster, and those of a lost cluster that they were recovered from.
pub(crate) fn own_databases(state: &State, databases: impl IntoIterator<Item = DbId>) -> Scope {
    databases.into_iter().fold(Scope::databases([]), |scope, db| {
        let earlier = state.extensions().recovered.get(&db).into_iter();
        earlier.fold(scope.and_database(&state.cluster_id, db.0), |scope, from| {
            scope.and_database(&from.cluster_id, from.database_id)
        })
    })
}
