//! Reports that a repository may lack the markers for a wrong clock. Other clusters would trust the times in it.

use crate::context::Context;
use crate::dating::Dating;
use crate::repository_state::{ClockMarkers, WrongTimes};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_stdx::Error;
use coffer_stdx::retry::Policy;

/// The delays are short, because the repository counts as a problem until an attempt succeeds.
pub(super) const BACKOFF: Policy = Policy { attempts: u32::MAX, first_ms: 1_000, max_ms: 10_000 };

/// Why markers that are due could not be stored. Unlike a failed check of the repository, that stalls no job.
pub fn marker_error(context: &Context, state: &State, repository: &Repository) -> Option<Error> {
    let kinds = [
        (ClockMarkers::Misdated, Dating::by_log(state).needs_markers(repository)),
        (ClockMarkers::WrongTimes, !repository.read_only && !WrongTimes::of(state).is_empty()),
    ];
    let known = context.state_of(repository.id);
    let error = kinds.into_iter().filter(|(_, is_due)| *is_due).find_map(|(kind, _)| known.marker_error(kind))?;
    let cause = error.message().trim_end_matches('.');
    let text = format!(
        "cannot record that the leader's clock was wrong: {cause}. Other clusters may restore the wrong time from it and its copies"
    );
    Some(Error::new(error.kind(), text))
}
