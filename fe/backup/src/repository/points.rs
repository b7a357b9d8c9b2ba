//! Lists a repository's recovery points. What a listing reveals about this cluster's archives is passed on to health.

use crate::context::Context;
use crate::repository::open_for_listing;
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::command::{ArchiveStep, Command, UndoChange};
use coffer_fe_meta::state::State;
use coffer_proto::ids::RepositoryId;
use coffer_repo::points::{DatabasePoints, RecoveryPoint, RecoveryPoints, Scope};
use coffer_repo::{Listed, Stray};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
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
    /// The metadata from just before the listing.
    pub(crate) state: State,
    /// One for each archive of this cluster that was found to have a gap.
    pub(crate) warnings: Vec<String>,
}

impl Listing {
    /// See [`coffer_repo::Repository::covered_tables`].
    pub async fn covered_tables(&self, points: &[&RecoveryPoint]) -> Result<Vec<Option<Vec<String>>>> {
        within_more("the repository", READ_TIMEOUT, self.open.covered_tables(points).boxed()).await
    }
}

/// The points of every database that ever had the name `database`, or of all.
pub async fn list(context: &Context, repository: &Repository, database: Option<&str>) -> Result<Listing> {
    let state = context.meta.view(State::clone);
    let (open, more) = open_for_listing(context, repository).await?;
    let (snapshots, strays) = within_more("the repository", more, open.cached_overview()).await?;
    let reading = open.recovery_points(&snapshots, database.map_or(Scope::All, Scope::Named)).boxed();
    let points = within_more("the repository", READ_TIMEOUT, reading).await?;
    let mut warnings = Vec::new();
    for found in points.databases() {
        warnings.extend(report_gaps(context, &state, repository.id, found).await?);
    }
    Ok(Listing { points, open, snapshots, strays, state, warnings })
}

/// Marks the database's archives whose new records could not be restored as needing a snapshot, and returns a warning
/// for each. `state` must predate `database`.
pub(crate) async fn report_gaps(
    context: &Context,
    state: &State,
    repository: RepositoryId,
    database: &DatabasePoints,
) -> Result<Vec<String>> {
    let (mut warnings, archived) = (Vec::new(), database.archived_source());
    let archives: Vec<_> =
        state.archives_in(repository).filter(|(db, ..)| archived == Some((&state.cluster_id, db.0))).collect();
    for (db, schedule, archive) in archives {
        let Some((anchor, reason)) = archive.newest_anchor().zip(gap(archive, database)) else { continue };
        let step = ArchiveStep::BaseLost { newest_job: anchor.job, reason: reason.clone() };
        let change = UndoChange::Archive { db, schedule: schedule.id.clone(), step, now_ms: now_ms() };
        // In its own task, the command does not take the request id of the statement that found the gap.
        let meta = context.meta.clone();
        let proposing = tokio::spawn(async move { meta.propose(Command::Undo(change)).await });
        match proposing.await.map_err(|error| Error::bug(error.to_string()))? {
            Err(error) if error.kind() != ErrorKind::Conflict => return Err(error),
            _ => warnings.push(format!(
                "The continuous backup of database '{}' has a gap: {reason}. Schedule '{}' takes a new snapshot unless it is paused",
                anchor.database, schedule.spec.name
            )),
        }
    }
    Ok(warnings)
}

/// Why an archive that counts as restorable is not.
pub(super) fn gap(archive: &Archive, database: &DatabasePoints) -> Option<String> {
    let open = archive.segment.as_ref().filter(|_| archive.has_base)?;
    // A segment that is yet to be opened needs only its own snapshot.
    let starts_anew = |point: &RecoveryPoint| {
        point.damage.is_none() && archive.anchors.iter().any(|anchor| anchor.label == point.snapshot.label())
    };
    if database.points().iter().any(starts_anew) {
        return None;
    }
    database.problem_at_end_of(open.anchor.pack_prefix.parse().ok()?)
}
