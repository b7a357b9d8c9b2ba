//! Gives each backup that a wrong clock dated a marker of its own. Coffer 0.4.0 reads no others, and before feature version
//! 20 a correction has no [marker](super::wrong_times).
//!
//! Each leader lists a writable repository once for each correction, and again when a backup from before it has ended.

use super::markers;
use super::points::{self, READ_TIMEOUT};
use crate::context::Context;
use crate::dating::Dating;
use crate::repository_state::ClockMarkers;
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::RepositoryId;
use coffer_repo::points::Markers;
use coffer_repo::view::Scope;
use coffer_stdx::retry::Policy;
use coffer_stdx::{ErrorKind, Result};
use futures::FutureExt;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// For this long, a retry writes the markers from the last listing. A new one notices if their snapshots were dropped.
const LISTING_LIFETIME: Duration = Duration::from_secs(900);

#[derive(Clone)]
pub(crate) struct MisdatedMarkers {
    context: Context,
    /// The markers that could not be written, and when they were listed.
    unstored: Arc<Mutex<BTreeMap<Occasion, (Instant, Markers)>>>,
}

/// A repository is listed once for each value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Occasion {
    repository: RepositoryId,
    /// The time of the correction while it is recent.
    recent_ms: Option<u64>,
    /// The running backups to the repository that began under a wrong clock.
    misdated_backups: usize,
    /// The first id after the last correction.
    corrected_at: Option<u64>,
}

impl Occasion {
    fn of(state: &State, repository: &Repository, now_ms: u64) -> Option<Occasion> {
        if !Dating::by_log(state).needs_markers(repository) {
            return None;
        }
        let (dating, recent_ms) = (Dating::at(state, now_ms), state.history.clock().correction.map(|step| step.to_ms));
        let running = state.backups.values().filter(|job| job.repository == repository.id && !job.state.is_over());
        let misdated_backups = running.filter(|job| dating.of_running_backup(job).is_wrong).count();
        let corrected_at = state.history.corrections().last().map(|one| one.ids.end);
        Some(Occasion { repository: repository.id, recent_ms, misdated_backups, corrected_at })
    }
}

impl MisdatedMarkers {
    pub(crate) fn new(context: Context) -> MisdatedMarkers {
        MisdatedMarkers { context, unstored: Arc::default() }
    }

    fn unstored(&self) -> MutexGuard<'_, BTreeMap<Occasion, (Instant, Markers)>> {
        self.unstored.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn store(&self, occasion: Occasion) -> Result<()> {
        let (context, repository) = (&self.context, self.context.repository(occasion.repository)?);
        let known = self.unstored().remove(&occasion).filter(|(listed, _)| listed.elapsed() < LISTING_LIFETIME);
        let (listed, markers) = match known {
            Some(known) => known,
            None => {
                let (listing, findings) = points::read(context, &repository, &Scope::ALL.best_at(u64::MAX)).await?;
                let recorded = listing.record(context, findings).await;
                // A snapshot that may not be read is intact, so its date will count again, unless the correction has a marker.
                let mut unread =
                    listing.snapshots.iter().flat_map(|one| &one.damage).filter(|_| occasion.corrected_at.is_none());
                unread.find(|error| error.kind() == ErrorKind::Denied).cloned().map_or(Ok(()), Err)?;
                // The findings include the markers, but their failure may be that of another write.
                if recorded.is_ok_and(|recorded| recorded.unstored.is_none()) {
                    return Ok(());
                }
                (Instant::now(), listing.points.new_markers().clone())
            }
        };
        let storing = async { context.open(&repository).await?.store_markers(&markers).await };
        let stored = within_more("the repository", READ_TIMEOUT, storing.boxed()).await;
        stored.inspect_err(|_| _ = self.unstored().insert(occasion, (listed, markers)))
    }
}

impl Duty for MisdatedMarkers {
    type Key = Occasion;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Occasion>) {
        let due = Vec::from_iter(state.repositories.values().filter_map(|one| Occasion::of(state, one, plan.now_ms())));
        self.unstored().retain(|occasion, _| due.contains(occasion));
        for occasion in due {
            if plan.has_waited(&occasion, Duration::MAX)
                && plan.running().all(|other| other.repository != occasion.repository)
            {
                plan.start(occasion);
            }
        }
    }

    async fn run(self, occasion: Occasion, _: u64) -> Result<()> {
        let stored = self.store(occasion).await;
        self.context.state_of(occasion.repository).record_markers(ClockMarkers::Misdated, stored.as_ref().err());
        stored
    }

    fn backoff(_: &Occasion) -> Policy {
        markers::BACKOFF
    }
}
