//! Finds the archives whose new records could not be restored, because a snapshot or record before them is lost.

use crate::context::Context;
use crate::repository::points::{self, READ_TIMEOUT};
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::points::Scope;
use coffer_stdx::Result;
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

/// Audits a repository after each verification that leaves it with damage.
pub(crate) async fn after_verifications(context: &Context) {
    let mut audited = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut damaged = context.meta.view(|state| state.repository_health.clone());
        damaged.retain(|id, health| health.damaged_snapshots > 0 && audited.get(id) != Some(&health.checked_ms));
        for (id, health) in damaged {
            if let Err(error) = audit(context, id).await {
                tracing::warn!(repository = %id, %error, "cannot check whether the archive is still restorable");
                tokio::time::sleep(RETRY_AFTER).await;
            } else {
                audited.insert(id, health.checked_ms);
            }
        }
    }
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
