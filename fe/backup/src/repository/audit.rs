//! Finds the archives whose new records could not be restored, because a snapshot or record before them is lost.

use crate::context::Context;
use crate::repository::findings;
use crate::repository::points::{self, READ_TIMEOUT};
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_cluster::segments;
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_repo::view;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How often an archive that does not grow is checked.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(900);

/// Marks each archive in the repository that has a gap as needing a snapshot, and returns a warning for it.
pub(crate) async fn audit(context: &Context, id: RepositoryId) -> Result<Vec<String>> {
    if !context.meta.view(|state| state.archives_in(id).any(|(.., archive)| archive.has_base)) {
        return Ok(Vec::new());
    }
    let (listing, findings) =
        points::read(context, &context.repository(id)?, &view::Scope::ALL.best_at(u64::MAX)).await?;
    Ok(listing.record(context, findings).await?.warnings)
}

/// Audits a repository after each verification that leaves it with damage.
#[derive(Clone)]
pub(crate) struct AfterDamage(pub(crate) Context);

impl Duty for AfterDamage {
    /// A repository, and when it was checked.
    type Key = (RepositoryId, u64);

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Self::Key>) {
        for id in state.repositories.values().filter(|one| !one.read_only).map(|one| one.id) {
            if let Some(health) = state.repository_health.get(&id).filter(|health| health.damaged_snapshots > 0)
                && plan.has_waited(&(id, health.checked_ms), Duration::MAX)
                && plan.running().all(|(other, _)| *other != id)
            {
                plan.start((id, health.checked_ms));
            }
        }
    }

    async fn run(self, (id, _): Self::Key, _: u64) -> Result<()> {
        audit(&self.0, id).await.map(drop)
    }
}

/// Audits a repository if a segment that this cluster writes has lost a record or its snapshot.
#[derive(Clone)]
pub(crate) struct Bases {
    pub(crate) context: Context,
    /// When each [`position`] was checked.
    pub(crate) checked: Arc<Mutex<BTreeMap<Position, Instant>>>,
}

/// The backup job that started a timeline, and the journal position after its last record.
type Position = (Option<JobId>, u64);

/// How far an archive has come. The new segments of an idle database do not move it.
fn position(archive: &Archive) -> Option<Position> {
    archive.segment.as_ref().filter(|_| archive.has_base).map(|open| (archive.first_job, open.position))
}

impl Duty for Bases {
    type Key = RepositoryId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, RepositoryId>) {
        for schedule in state.schedules.values().filter(|schedule| schedule.spec.is_continuous()) {
            plan.start_every(schedule.spec.repository, Duration::from_secs(self.context.config.repository_check_s));
        }
    }

    async fn run(self, id: RepositoryId, _: u64) -> Result<()> {
        let (repository, state) = (self.context.repository(id)?, self.context.meta.view(State::clone));
        let mut due: Vec<_> = state.archives_in(id).collect();
        let checked = || self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        checked().retain(|_, at| at.elapsed() < IDLE_CHECK_INTERVAL);
        due.retain(|(.., archive)| position(archive).is_some_and(|position| !checked().contains_key(&position)));
        if !due.is_empty() {
            within_more("the repository", READ_TIMEOUT, check(&self.context, &state, &repository, &due).boxed())
                .await?;
            checked().extend(due.iter().filter_map(|(.., archive)| Some((position(archive)?, Instant::now()))));
            self.context.state_of(id).record_audit(&state, due.iter().map(|(db, ..)| *db));
        }
        Ok(())
    }
}

/// Lists the repository only for the archives whose last records do not restore from one of their last snapshots.
async fn check(
    context: &Context,
    state: &State,
    repository: &Repository,
    archives: &[(DbId, &Schedule, &Archive)],
) -> Result<()> {
    let mut ends = Vec::new();
    for (db, schedule, archive) in archives {
        let Some(open) = &archive.segment else { continue };
        ends.push((segments::head(state, schedule, *db, &open.anchor)?, segments::last_record(open)?));
    }
    let found = context.open(repository).await?.points_leading_to(ends).await?;
    let mut doubtful = archives.to_vec();
    doubtful.retain(|(db, _, archive)| {
        found.database(&state.cluster_id, db.0).is_none_or(|database| findings::gap(archive, database).is_some())
    });
    if !doubtful.is_empty() {
        let scope = points::own_databases(state, doubtful.iter().map(|(db, ..)| *db)).best_at(u64::MAX);
        points::list_in(context, repository, &scope).await?;
    }
    Ok(())
}
