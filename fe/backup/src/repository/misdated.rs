//! Marks the backups that a wrong clock dated in every writable repository, however long that takes.
//!
//! A repository is listed when the clock is corrected, and again whenever a backup from before the correction has ended. It
//! stays due until the log stops treating the correction as recent, so that a listing sees every write that was in flight.
//! From then on it is rechecked daily, because the log knows nothing of what `cofferctl` copies into it.

use super::markers;
use super::points::{self, READ_TIMEOUT};
use crate::context::Context;
use crate::dating::Dating;
use crate::repository_state::ClockMarkers;
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::command::{Command, UndoChange};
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
const RECHECK_INTERVAL_MS: u64 = 86_400_000;
/// A failed recheck is not a problem of the repository, so its retries need no hurry.
const RECHECK_BACKOFF: Policy = Policy { attempts: u32::MAX, first_ms: 60_000, max_ms: 3_600_000 };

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
    /// It changes with each correction, and whenever a copy may have brought misdated backups.
    round: u64,
    /// The current day, unless the repository is due.
    recheck_day: Option<u64>,
}

impl Occasion {
    fn of(state: &State, repository: &Repository, now_ms: u64) -> Option<Occasion> {
        let is_due = Dating::by_log(state).may_lack_markers(repository);
        if !is_due && (repository.read_only || state.history.corrections().is_empty()) {
            return None;
        }
        let (dating, recent_ms) = (Dating::at(state, now_ms), state.history.clock().correction.map(|step| step.to_ms));
        let running = state.backups.values().filter(|job| job.repository == repository.id && !job.state.is_over());
        let misdated_backups = running.filter(|job| dating.of_running_backup(job).is_wrong).count();
        let round = state.history.corrections().round(repository.id);
        let recheck_day = (!is_due).then_some(now_ms / RECHECK_INTERVAL_MS);
        Some(Occasion { repository: repository.id, recent_ms, misdated_backups, round, recheck_day })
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
                // A snapshot that may not be read is intact, so its date will count again.
                let mut unread = listing.snapshots.iter().flat_map(|one| &one.damage);
                unread.find(|error| error.kind() == ErrorKind::Denied).cloned().map_or(Ok(()), Err)?;
                // The findings include the markers, but their failure may be that of another write.
                if recorded.is_ok_and(|recorded| recorded.unstored.is_none()) {
                    return Ok(());
                }
                (Instant::now(), listing.points.new_markers().clone())
            }
        };
        let storing = async {
            markers::store_misdated(context, repository.id, &context.open(&repository).await?, &markers).await
        };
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
        let (Occasion { repository, round, .. }, stored) = (occasion, self.store(occasion).await);
        if occasion.recheck_day.is_some() {
            // If it found markers missing, the repository is due now.
            return stored;
        }
        self.context.state_of(repository).record_markers(ClockMarkers::Misdated, stored.as_ref().err());
        if stored.is_err() {
            // The next listing may find nothing missing, because a copy has brought the markers or the backups were dropped.
            return markers::log_missing(&self.context, repository).await.and(stored);
        }
        let is_remembered = self.context.meta.view(|state| !state.history.corrections().is_empty());
        if is_remembered && occasion.misdated_backups == 0 {
            let is_final = occasion.recent_ms.is_none();
            let stored = UndoChange::MarkersStored { repository, round, is_final };
            self.context.meta.propose(Command::Undo(stored)).await?;
        }
        Ok(())
    }

    fn backoff(occasion: &Occasion) -> Policy {
        if occasion.recheck_day.is_some() { RECHECK_BACKOFF } else { markers::BACKOFF }
    }
}
