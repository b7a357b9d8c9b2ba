//! Keeps this cluster in step with the Object Lock policy that a repository stores, and records what lacks its lock.

use crate::context::Context;
use crate::log;
use crate::repository::folder;
use coffer_fe_cluster::protection::object_lock;
use coffer_fe_meta::catalog::backup_log::{Entry, kind};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::command::{Extension, LogChange};
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_raft::preparatory;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::{LockCheck, ObjectLock};
use coffer_stdx::Result;
use coffer_store::{azure, s3};
use futures::FutureExt;

/// Whether this cluster writes to the repository, and its storage may have locks.
pub(crate) fn may_lock(record: &Repository) -> bool {
    let is_s3 = record.location.split_once("://").is_some_and(|(scheme, _)| s3::SCHEMES.contains(&scheme));
    is_s3 && !record.read_only && !azure::serves(&record.location, &record.properties)
}

/// The lock that this cluster has adopted, and why new snapshots get less than the policy asks for.
pub(crate) fn known(context: &Context, id: RepositoryId) -> (Option<ObjectLock>, Option<String>) {
    context.meta.view(|state| {
        let Some(lock) = state.extensions().locks.get(&id) else { return (None, None) };
        (
            lock.adopted.map(|(period_ms, is_compliance)| ObjectLock::new(period_ms, is_compliance)),
            lock.shortfall.clone(),
        )
    })
}

/// Adopts or raises the stored policy, and returns `open` with the lock that applies now. See
/// [`coffer_repo::Repository::check_lock_policy`] for `is_thorough`.
pub(crate) async fn refresh(
    context: &Context,
    id: RepositoryId,
    open: &coffer_repo::Repository,
    is_thorough: bool,
) -> Result<coffer_repo::Repository> {
    let record = context.repository(id)?;
    if !may_lock(&record) || context.meta.view(|state| state.rules) < CLAIMS {
        return Ok(open.clone());
    }
    let current = || context.repositories().with_lock(&context.repository(id)?, open.clone());
    let is_new = |check: &LockCheck| (check.adopted, check.shortfall.clone()) != known(context, id);
    let (mut first, has_shortfall) = (current()?, known(context, id).1.is_some());
    if has_shortfall && !is_thorough && first.object_lock().is_none() {
        // Spare every commit the search that has failed.
        first = first.with_adopted_lock(None);
    }
    let is_thorough = is_thorough || has_shortfall;
    let check = first.check_lock_policy(is_thorough).boxed().await?;
    if check.raises_policy || is_new(&check) {
        // Check again, or this could undo a concurrent ALTER REPOSITORY.
        let _location_lock = folder::lock(&record.location).await;
        let open = current()?;
        let check = open.check_lock_policy(is_thorough).boxed().await?;
        if check.raises_policy
            && let Err(error) = open.store_lock_policy(open.object_lock()).await
        {
            tracing::warn!(repository = %record.name, %error, "cannot store the Object Lock policy");
        }
        if is_new(&check) {
            let new = object_lock(&context.repository(id)?.properties)?.or(check.adopted);
            if let Some(old) = known(context, id).0.filter(|old| !new.is_some_and(|new| new.covers(*old))) {
                let mut entry = weakening(&record, Some(old), new);
                "unknown".clone_into(&mut entry.user);
                log::note(context, id, entry).await;
            }
            let adopted = check.adopted.map(|lock| (lock.period_ms, lock.is_compliance()));
            propose(
                context,
                LogChange::LockPolicy { repository: id, adopted, shortfall: check.shortfall, is_off: false },
            )
            .await?;
        }
    }
    current()
}

/// Records whether what a handle from [`refresh`] has written is locked. Call this before the job ends.
pub(crate) async fn record_write(
    context: &Context,
    repository: RepositoryId,
    db: DbId,
    open: &coffer_repo::Repository,
) -> Result<()> {
    let problem = open.lock_refusal().map(str::to_owned).or(known(context, repository).1);
    let was_unlocked = context
        .meta
        .view(|state| state.extensions().locks.get(&repository).is_some_and(|lock| lock.unlocked.contains_key(&db)));
    if was_unlocked != problem.is_some() {
        propose(context, LogChange::Locked { repository, db, problem }).await?;
    }
    Ok(())
}

/// Like [`record_write`] for a record of the archive, whose lock says nothing about the last snapshot's.
pub(crate) async fn record_refusal(
    context: &Context,
    repository: RepositoryId,
    db: DbId,
    open: &coffer_repo::Repository,
) -> Result<()> {
    if open.lock_refusal().is_some() {
        record_write(context, repository, db, open).await?;
    }
    Ok(())
}

/// Makes the properties that ALTER REPOSITORY has set the policy. `open` has them, and `old` the earlier ones. The caller
/// holds the location's lock.
pub(crate) async fn replace(context: &Context, old: &Repository, open: &coffer_repo::Repository) -> Result<()> {
    let (own, new, (adopted, shortfall)) = (object_lock(&old.properties)?, open.object_lock(), known(context, old.id));
    let stored = open.check_lock_policy(true).boxed().await?;
    let (policy, is_unknown) = (stored.policy.or(adopted), stored.policy.is_none() && stored.shortfall.is_some());
    let weakens = |old: Option<ObjectLock>| old.is_some_and(|old| !new.is_some_and(|new| new.covers(old)));
    // The state machine has logged a weakening of the properties.
    if (weakens(policy) || is_unknown) && !weakens(own) {
        let entry = weakening(old, policy, new);
        log::note(context, old.id, entry).await;
    }
    if own.or(new).or(policy).is_some() || is_unknown || shortfall.is_some() {
        open.store_lock_policy(new).await?;
    }
    if context.meta.view(|state| state.extensions().locks.contains_key(&old.id)) {
        propose(
            context,
            LogChange::LockPolicy { repository: old.id, adopted: None, shortfall: None, is_off: new.is_none() },
        )
        .await?;
    }
    Ok(())
}

fn weakening(record: &Repository, policy: Option<ObjectLock>, new: Option<ObjectLock>) -> Entry {
    let text = |lock: Option<ObjectLock>, none: &str| lock.map_or(none.to_owned(), |lock| format!("({lock})"));
    let mut entry = log::by_user(kind::POLICY, &record.name);
    entry.detail = format!("object_lock policy from {} to {}", text(policy, "unknown"), text(new, "none"));
    entry.weakens = true;
    entry
}

async fn propose(context: &Context, change: LogChange) -> Result<()> {
    preparatory(context.propose(Extension::Log(change)).boxed()).await.map(drop)
}
