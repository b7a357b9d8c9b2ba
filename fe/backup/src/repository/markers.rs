//! Logs and reports that a repository may lack the markers for a wrong clock. Other clusters would trust the times in it.

use crate::context::Context;
use crate::dating::Dating;
use crate::repository_state::ClockMarkers;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::command::{Command, UndoChange};
use coffer_fe_meta::state::State;
use coffer_proto::ids::RepositoryId;
use coffer_repo::points::Markers;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};

/// The delays are short, because the repository counts as a problem until an attempt succeeds.
pub(super) const BACKOFF: Policy = Policy { attempts: u32::MAX, first_ms: 1_000, max_ms: 10_000 };

/// Logs that the markers are missing before it writes them. Afterwards no listing shows that, and the leader would overlook
/// the copies that were made without them.
pub(super) async fn store_misdated(
    context: &Context,
    repository: RepositoryId,
    open: &coffer_repo::Repository,
    markers: &Markers,
) -> Result<()> {
    if !markers.is_empty() {
        log_missing(context, repository).await?;
    }
    open.store_markers(markers).await
}

pub(super) async fn log_missing(context: &Context, repository: RepositoryId) -> Result<()> {
    if context.meta.view(|state| state.history.corrections().is_missing_unlogged(repository)) {
        context.propose_apart(Command::Undo(UndoChange::MarkersMissing { repository })).await?;
    }
    Ok(())
}

/// Why markers that are due could not be stored. Unlike a failed check of the repository, that stalls no job.
pub fn marker_error(context: &Context, state: &State, repository: &Repository) -> Option<Error> {
    let kinds = [
        (ClockMarkers::Misdated, Dating::by_log(state).may_lack_markers(repository)),
        (ClockMarkers::Lags, !repository.read_only && !state.history.clock().repository_lags().is_empty()),
    ];
    let known = context.state_of(repository.id);
    let error = kinds.into_iter().filter(|(_, is_due)| *is_due).find_map(|(kind, _)| known.marker_error(kind))?;
    let cause = error.message().trim_end_matches('.');
    let text = format!(
        "cannot record that the leader's clock was wrong: {cause}. Other clusters may restore the wrong time from it and its copies"
    );
    Some(Error::new(error.kind(), text))
}
