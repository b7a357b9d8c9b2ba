//! Finds the archives whose new records could not be restored, because a snapshot or record before them is lost, and the
//! backups that a wrong clock dated.

use crate::context::Context;
use crate::repository::points::{self, READ_TIMEOUT};
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::catalog::clock::MAX_SKEW_MS;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::job::BackupJob;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::points::Scope;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// How often an archive that does not grow is checked.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(900);

/// Marks each such archive in the repository as needing a snapshot, and returns a warning for it.
pub(crate) async fn audit(context: &Context, id: RepositoryId) -> Result<Vec<String>> {
    if !context.meta.view(|state| state.archives_in(id).any(|(.., archive)| archive.has_base)) {
        return Ok(Vec::new());
    }
    Ok(points::list(context, &context.repository(id)?, None).await?.warnings)
}

/// Audits a repository after each verification that leaves it with damage, and after each correction of the clock.
pub(crate) async fn after_events(context: &Context) {
    let mut audited = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let state = context.meta.view(State::clone);
        // A backup that began before the correction commits its wrong time afterwards.
        let corrected = state.history.clock().correction.map(|step| {
            let is_misdated = |job: &&BackupJob| {
                job.times.created > now_ms() + MAX_SKEW_MS || state.history.clock().ids_while_behind.contains(&job.id.0)
            };
            (step, state.backups.values().filter(|job| !job.state.is_over()).filter(is_misdated).count())
        });
        for repository in state.repositories.values().filter(|repository| !repository.read_only) {
            let damaged = state.repository_health.get(&repository.id).filter(|health| health.damaged_snapshots > 0);
            let events = (damaged.map(|health| health.checked_ms), corrected);
            if events == (None, None) || audited.get(&repository.id) == Some(&events) {
                continue;
            }
            let outcome = match corrected {
                Some(_) => mark_misdated(context, repository).await,
                None => audit(context, repository.id).await.map(drop),
            };
            if let Err(error) = outcome {
                tracing::warn!(repository = repository.name, %error, "cannot check the recovery points");
                tokio::time::sleep(RETRY_AFTER).await;
            } else {
                audited.insert(repository.id, events);
            }
        }
    }
}

/// Unlike a listing, fails if a marker cannot be written.
async fn mark_misdated(context: &Context, repository: &Repository) -> Result<()> {
    let listing = points::list(context, repository, None).await?;
    let marking = points::mark_misdated(&listing.state, repository, &listing.open, &listing.points);
    within_more("the repository", READ_TIMEOUT, marking.boxed()).await.map(drop)
}

/// Audits a repository if a segment that this cluster writes has lost a record or its snapshot.
pub(crate) async fn watch_bases(context: &Context) {
    // When each segment was checked, by its backup's job and its last record.
    let mut checked = BTreeMap::new();
    let position = |archive: &Archive| {
        archive.segment.as_ref().filter(|_| archive.has_base).map(|open| (open.anchor.job, open.number))
    };
    loop {
        tokio::time::sleep(Duration::from_secs(context.config.repository_check_s.max(1))).await;
        checked.retain(|_, at: &mut Instant| at.elapsed() < IDLE_CHECK_INTERVAL);
        let state = context.meta.view(State::clone);
        for repository in state.repositories.values() {
            let mut due: Vec<_> = state.archives_in(repository.id).map(|(db, _, archive)| (db, archive)).collect();
            due.retain(|(_, archive)| position(archive).is_some_and(|position| !checked.contains_key(&position)));
            if due.is_empty() {
                continue;
            }
            match within_more("the repository", READ_TIMEOUT, check(context, &state, repository, &due).boxed()).await {
                Ok(()) => {
                    checked.extend(due.iter().filter_map(|(_, archive)| Some((position(archive)?, Instant::now()))))
                }
                Err(error) => tracing::warn!(repository = repository.name, %error, "cannot check the archive"),
            }
        }
    }
}

/// Reads earlier segments only for an archive whose open segment does not restore from its own snapshot.
async fn check(context: &Context, state: &State, repository: &Repository, archives: &[(DbId, &Archive)]) -> Result<()> {
    let labels =
        archives.iter().filter_map(|(_, archive)| Some(archive.segment.as_ref()?.anchor.label.clone())).collect();
    let open = context.open(repository).await?;
    let found = open.recovery_points(&open.summaries(labels).await?, Scope::Listed).await?;
    for (db, archive) in archives {
        if found.database(&state.cluster_id, db.0).is_none_or(|database| points::gap(archive, database).is_some()) {
            let name = archive.segment.as_ref().map(|open| open.anchor.database.as_str());
            points::list(context, repository, name).await?;
        }
    }
    Ok(())
}
