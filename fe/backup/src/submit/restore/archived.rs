//! Extends the snapshot that RESTORE DATABASE chose with the changes in the archive.

use super::choose::Choice;
use crate::context::Context;
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::archive::{Ending, Located};
use coffer_repo::{Listed, Repository, SnapshotSummary};
use std::time::Duration;

/// How long a restore waits for this cluster to archive its latest changes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);
/// Added to the repository timeout for reading the records.
const READ_TIMEOUT: Duration = Duration::from_secs(600);

/// Archives this cluster's pending changes to `database` now, since the mistake to undo may be seconds old.
pub(super) async fn flush(context: &Context, repository: RepositoryId, database: &str) {
    let (asked_ms, mut applied) = (coffer_stdx::time::now_ms(), context.meta.applied());
    let is_behind = |state: &State| {
        state.archives_in(repository).any(|(db, schedule, archive)| {
            let mut anchors = archive.segment.iter().map(|open| &open.anchor).chain(&archive.anchors);
            let is_pending = state.history.unarchived_since(db, archive).is_some_and(|since_ms| since_ms <= asked_ms);
            let has_failed = archive.error.as_ref().is_some_and(|error| error.at_ms > asked_ms);
            anchors.any(|anchor| anchor.database == database) && is_pending && !has_failed && !schedule.paused
        })
    };
    if context.meta.view(is_behind) {
        context.flush_archives.notify_one();
        let caught_up = async { while context.meta.view(is_behind) && applied.changed().await.is_ok() {} };
        // After a timeout, `decide` reports the missing changes.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, caught_up).await;
    }
}

/// The state to restore instead of the snapshot of `choice`, if the archive has a better one.
pub(crate) async fn find(
    context: &Context,
    repository: RepositoryId,
    open: &Repository,
    all: &[Listed],
    choice: &mut Choice,
    until_ms: Option<u64>,
) -> Result<Option<Located>> {
    let Some(chosen) = all.iter().filter_map(|one| one.summary.as_ref()).find(|one| one.id == choice.id) else {
        return Ok(None);
    };
    let locating = Box::pin(open.locate(all, chosen, until_ms.unwrap_or(u64::MAX)));
    let Some(located) = within_more("the repository", READ_TIMEOUT, locating).await? else {
        let is_archived = |state: &State| {
            chosen.cluster_id == state.cluster_id && state.history.archives().any(|(db, ..)| db.0 == chosen.database_id)
        };
        if until_ms.is_some() && context.meta.view(is_archived) {
            choice.warnings.push(format!(
                "this repository has no archive of that time, so snapshot {} is restored without later changes",
                chosen.id
            ));
        }
        return Ok(None);
    };
    let own = context.meta.view(|state| own_knowledge(state, repository, chosen, &located))?;
    let warnings = decide(&located, chosen, own, until_ms)?;
    if is_snapshot_better(&located, chosen) {
        choice.warnings.extend(warnings);
        return Ok(None);
    }
    choice.warnings.retain(|warning| !chosen.partial || !warning.starts_with(&format!("snapshot {}", chosen.id)));
    choice.warnings.extend(warnings);
    Ok(Some(located))
}

/// What the source cluster knows about the time after the last record.
#[derive(Default)]
struct Own {
    gap: Option<String>,
    unarchived_since_ms: Option<u64>,
}

fn own_knowledge(state: &State, repository: RepositoryId, chosen: &SnapshotSummary, located: &Located) -> Result<Own> {
    let db = DbId(chosen.database_id);
    let archives = state.archives_in(repository).filter(|(of, ..)| *of == db && chosen.cluster_id == state.cluster_id);
    let mut own = Own::default();
    for (_, _, archive) in archives {
        own.gap = own.gap.or(archive.gap.as_ref().map(|gap| gap.message.clone()));
        let since_ms = state.history.unarchived_since(db, archive);
        own.unarchived_since_ms = own.unarchived_since_ms.into_iter().chain(since_ms).min();
        if is_foreign(archive, since_ms.is_some(), located) {
            return Err(Error::conflict(format!(
                "Cannot restore database '{}': its archive has changes that this cluster did not make, so a copy of it \
                 wrote them, or its disks were rolled back. Use an earlier time, RESTORE SNAPSHOT, or another cluster",
                chosen.database
            )));
        }
    }
    Ok(own)
}

/// With pending changes, one more record may be stored but not yet logged.
fn is_foreign(archive: &Archive, is_pending: bool, located: &Located) -> bool {
    archive.segment.as_ref().zip(located.point).is_some_and(|(open, point)| {
        point.record.segment.to_string() == open.anchor.pack_prefix
            && point.record.number > open.number + u64::from(is_pending)
    })
}

fn is_snapshot_better(located: &Located, chosen: &SnapshotSummary) -> bool {
    let is_newer = chosen.backup_time_ms > located.at_ms && !chosen.partial;
    located.point.is_none() || located.ending != Ending::Exact && is_newer
}

/// The job's warnings. Fails if changes before the requested time are known to be lost.
fn decide(located: &Located, chosen: &SnapshotSummary, own: Own, until_ms: Option<u64>) -> Result<Vec<String>> {
    let at = exact_time(located.at_ms);
    let gap = match &located.ending {
        _ if until_ms == Some(located.at_ms) => None,
        Ending::Gap(next_ms) => Some(format!("has a gap from {at} to {}", exact_time(*next_ms))),
        Ending::Damage(why) => Some(format!("has a gap after {at} ({why})")),
        Ending::LastRecord => own.gap.map(|why| format!("has a gap after {at} ({why})")),
        _ => None,
    };
    if chosen.backup_time_ms > located.at_ms && is_snapshot_better(located, chosen) {
        return Ok(Vec::from_iter(
            gap.map(|gap| format!("the archive {gap}, so snapshot {} is restored without later changes", chosen.id)),
        ));
    }
    let mut warnings =
        Vec::from_iter(located.known_damage.as_ref().map(|damage| format!("the archive has known damage: {damage}")));
    if located.database != chosen.database {
        warnings.push(format!(
            "restores the database that was renamed from '{}' to '{}' before that time",
            chosen.database, located.database
        ));
    }
    match gap {
        Some(gap) if until_ms.is_some() || matches!(located.ending, Ending::Damage(_)) => {
            return Err(Error::conflict(format!(
                "Cannot restore database '{}' to that time: its archive {gap}. Use AS OF \"{at}\" for the last state before \
                 the gap; SHOW ARCHIVE lists the restorable ranges",
                chosen.database
            )));
        }
        Some(gap) => warnings.push(format!("restores up to {at}: the archive {gap}")),
        None if located.ending == Ending::Exact => {}
        None => warnings.push(
            match own.unarchived_since_ms.filter(|since_ms| until_ms.is_none_or(|until| *since_ms <= until)) {
                Some(_) => {
                    format!("restores up to {at}, the archive's last record; later changes are not archived yet")
                }
                None => format!("restores up to {at}, the archive's last record"),
            },
        ),
    }
    Ok(warnings)
}
