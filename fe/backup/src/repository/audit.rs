//! Finds the archives whose new records could not be restored, because a snapshot or record before them is lost.

use crate::context::Context;
use crate::repository::list_all;
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::command::{ArchiveStep, Command, UndoChange};
use coffer_fe_meta::state::State;
use coffer_proto::ids::RepositoryId;
use coffer_stdx::time::now_ms;
use coffer_stdx::{ErrorKind, Result};
use std::collections::BTreeMap;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Added to the repository timeout for listing the archive.
const LISTING_TIMEOUT: Duration = Duration::from_secs(120);

/// Marks each such archive in the repository as needing a snapshot, and returns a warning for it.
pub(crate) async fn audit(context: &Context, id: RepositoryId) -> Result<Vec<String>> {
    let (state, mut warnings) = (context.meta.view(State::clone), Vec::new());
    let archives: Vec<_> = state.archives_in(id).filter(|(.., archive)| archive.has_base).collect();
    let Some(repository) = state.repositories.get(&id).filter(|_| !archives.is_empty()) else { return Ok(warnings) };
    let (open, (all, _)) = list_all(context, repository).await?;
    let ranges = within_more("the repository", LISTING_TIMEOUT, Box::pin(open.restorable_ranges(&all))).await?;
    for (db, schedule, archive) in archives {
        let Some(anchor) = archive.newest_anchor() else { continue };
        let is_intact = all.iter().any(|one| {
            (&one.entry.label, &one.entry.timestamp) == (&anchor.label, &anchor.timestamp)
                && one.summary.is_some()
                && one.health.damage().is_none()
        });
        let written = archive.segment.iter().map(|open| &open.anchor).chain(&archive.anchors);
        let range =
            ranges.iter().rfind(|range| written.clone().any(|one| one.pack_prefix == range.last.id.to_string()));
        let reason = match range {
            // A segment that is yet to be opened needs only its own snapshot.
            _ if is_intact && !archive.anchors.is_empty() => None,
            Some(range) => range.damage.clone(),
            None => Some("no intact snapshot leads to its latest changes".to_owned()),
        };
        let Some(reason) = reason else { continue };
        let warning = format!(
            "The continuous backup of database '{}' has a gap: {reason}. Schedule '{}' takes a new snapshot unless it is paused",
            anchor.database, schedule.spec.name
        );
        let step = ArchiveStep::BaseLost { newest_job: anchor.job, reason };
        let change = UndoChange::Archive { db, schedule: schedule.id.clone(), step, now_ms: now_ms() };
        match context.meta.propose(Command::Undo(change)).await {
            Err(error) if error.kind() != ErrorKind::Conflict => return Err(error),
            _ => warnings.push(warning),
        }
    }
    Ok(warnings)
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

/// Audits a repository if an archive is growing on a snapshot that another cluster has dropped. An idle archive causes
/// no request.
pub(crate) async fn watch_bases(context: &Context) {
    let mut checked = BTreeMap::new();
    loop {
        tokio::time::sleep(Duration::from_secs(context.config.repository_check_s.max(1))).await;
        let state = context.meta.view(State::clone);
        for repository in state.repositories.values() {
            let open = state
                .archives_in(repository.id)
                .filter_map(|(.., archive)| archive.segment.as_ref().filter(|_| archive.has_base));
            let records: BTreeMap<String, u64> =
                open.map(|segment| (segment.anchor.label.clone(), segment.number)).collect();
            if records.is_empty() || checked.get(&repository.id) == Some(&records) {
                continue;
            }
            let check = async {
                let listed = context.open(repository).await?.summaries(records.keys().cloned().collect()).await?;
                let is_running =
                    |label: &&String| state.backups.values().any(|job| job.label == **label && !job.state.is_over());
                let expected = records.len() - records.keys().filter(is_running).count();
                if listed.iter().filter(|one| one.summary.is_some()).count() < expected {
                    audit(context, repository.id).await?;
                }
                Ok(())
            };
            match within_more("the repository", LISTING_TIMEOUT, check).await {
                Ok(()) => drop(checked.insert(repository.id, records)),
                Err(error) => {
                    tracing::warn!(repository = repository.name, %error, "cannot check the snapshots of the archive")
                }
            }
        }
    }
}
