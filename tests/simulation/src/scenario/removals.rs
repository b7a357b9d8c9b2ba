//! Judges what has gone from the repositories: the invariants `retention`, `deletion` and `locks`.

use crate::checks::Check;
use crate::model::Model;
use crate::model::retention::Removal;
use crate::os::clock;
use crate::world::{ObjectLock, REPOSITORIES, World};
use anyhow::{Result, bail, ensure};

/// Call this when the ended jobs have been read, because only a finished backup is owed its snapshot.
pub(super) fn check(world: &World) -> Result<()> {
    let mut model = world.model();
    for at in 0..model.snapshots.len() {
        let snapshot = &model.snapshots[at];
        if let Some(path) = snapshot.deleted_need.as_ref().filter(|_| snapshot.finished) {
            bail!("deletion: {path} was deleted while {snapshot} needed it");
        }
        let Some(removed_ms) = snapshot.removed_ms.filter(|_| !snapshot.judged) else { continue };
        match model.judge_removal(snapshot, removed_ms) {
            Removal::Dropped => Check::Dropped.passed(),
            Removal::Expired => Check::Expired.passed(),
            Removal::Damaged(damage) => Check::Expired.excuse_for(damage),
            Removal::Excused(why) => Check::Expired.excuse(why),
            Removal::Forbidden(why) => bail!("retention: {snapshot} is gone although {why}"),
        }
        model.snapshots[at].judged = true;
    }
    for repository in REPOSITORIES {
        if let Some(folder) = model.expired_without_results(repository) {
            bail!("retention: {folder} has expired in {repository} although the verification results were unreadable");
        }
    }
    world.object_lock.map_or(Ok(()), |lock| check_locks(&model, lock))
}

/// Everything that a finished snapshot needs is locked for the whole period, also after a repair.
fn check_locks(model: &Model, lock: ObjectLock) -> Result<()> {
    ensure!(
        model.deleted_under_lock.is_none(),
        "locks: {:?} was deleted while it was locked",
        model.deleted_under_lock
    );
    for snapshot in
        model.snapshots.iter().filter(|one| one.repository == lock.repository && one.finished && one.exists())
    {
        let until_ms = snapshot.info.taken_ms.saturating_sub(model.tolerance_ms()) + lock.period_ms;
        if until_ms > clock::true_ms() {
            let is_open =
                |path: &&String| model.object(lock.repository, path).is_none_or(|one| one.locked_until_ms < until_ms);
            let open = snapshot.needs.iter().find(is_open);
            ensure!(open.is_none(), "locks: {snapshot} needs {open:?}, which is not locked for its period");
            Check::Locked.passed();
        }
    }
    Ok(())
}
