//! Finds the backups and copies that lack their repository's Object Lock. Pure.

use super::cause::Cause;
use super::finding::Finding;
use super::origin::Origin;
use coffer_fe_meta::catalog::copy::GLOBAL_DB;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use std::collections::BTreeSet;

/// At most one finding for each of the repositories that the database relies on.
pub(super) fn problems(state: &State, db: DbId, repositories: BTreeSet<RepositoryId>) -> Vec<Finding> {
    let problem = |id: RepositoryId| {
        let (lock, name) = (state.extensions().locks.get(&id)?, &state.repositories.get(&id)?.name);
        if let Some(why) = &lock.shortfall {
            return Some(format!(
                "Backups in repository {name} lack its Object Lock, because {why}. Set object_lock.retention with ALTER REPOSITORY"
            ));
        }
        let (what, why) = match lock.unlocked.get(&db) {
            Some(why) => ("backup or archived change", why),
            None => ("global or foreign snapshot", lock.unlocked.get(&GLOBAL_DB)?),
        };
        Some(format!(
            "The last {what} in repository {name} was stored without its Object Lock: {why}. Repeat it once locking works"
        ))
    };
    repositories
        .into_iter()
        .filter_map(|id| Some(Finding::warning(Cause::Unlocked, Origin::Lock(id), problem(id)?)))
        .collect()
}
