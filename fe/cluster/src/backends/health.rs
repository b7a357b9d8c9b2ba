//! Repository health checks. Each repository is opened periodically, by the same path that statements use.
//!
//! All are checked when the list of repositories changes, when a backend or broker goes up or down, and every
//! `repository_check_s`. SHOW REPOSITORIES and the job planners read the results without waiting for a check.

use super::Backends;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_raft::Meta;
use coffer_proto::ids::RepositoryId;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result, retry};
use coffer_store::LocalAccess;
use coffer_store::requests::Activity;
use futures::{FutureExt, StreamExt, stream};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_CONCURRENT_CHECKS: usize = 8;
/// Debounce delay that merges a burst of changes into one round of checks.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// The repositories that failed their last check.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// The time and the error of that check.
    faults: Mutex<BTreeMap<RepositoryId, (u64, Error)>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub at_ms: u64,
    pub message: String,
}

impl Health {
    fn faults(&self) -> MutexGuard<'_, BTreeMap<RepositoryId, (u64, Error)>> {
        // Poisoning is harmless: nothing panics under the lock.
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn fault(&self, repository: RepositoryId) -> Option<Fault> {
        self.faults()
            .get(&repository)
            .map(|(at_ms, error)| Fault { at_ms: *at_ms, message: error.message().to_owned() })
    }

    pub(super) fn found(&self, repository: RepositoryId, outcome: Result<()>, now_ms: u64) {
        let mut faults = self.faults();
        match outcome {
            Ok(()) => drop(faults.remove(&repository)),
            Err(error) => drop(faults.insert(repository, (now_ms, error))),
        }
    }

    fn keep(&self, repositories: &[Repository]) {
        self.faults().retain(|id, _| repositories.iter().any(|repository| repository.id == *id));
    }
}

impl Backends {
    /// Like [`Backends::repository_fault`], with the error's kind.
    pub fn repository_error(&self, repository: RepositoryId) -> Option<Error> {
        self.hub.health.faults().get(&repository).map(|(_, error)| error.clone())
    }

    /// Checks these repositories now. A check that is dropped leaves the earlier result.
    pub async fn check_repositories(&self, meta: &Meta, repositories: &[Repository]) {
        let checks =
            Vec::from_iter(repositories.iter().map(|repository| check_repository(meta, self, repository).boxed()));
        stream::iter(checks).buffer_unordered(MAX_CONCURRENT_CHECKS).count().await;
    }
}

/// Checks all repositories periodically, until shutdown.
pub(super) async fn follow(meta: Meta, backends: Backends, shutdown: Shutdown) {
    let every = Duration::from_secs(backends.hub.config.repository_check_s);
    let (mut applied, mut changes) = (meta.applied(), backends.changes());
    loop {
        changes.borrow_and_update();
        let known: Vec<Repository> = meta.view(|state| state.repositories.values().cloned().collect());
        backends.hub.health.keep(&known);
        let round = backends.check_repositories(&meta, &known);
        tokio::select! {
            () = round => (),
            () = shutdown.begun() => return,
        }
        let due = tokio::time::sleep(every);
        tokio::pin!(due);
        let something = async {
            loop {
                tokio::select! {
                    changed = applied.changed() => if changed.is_err() { return },
                    changed = changes.changed() => { if changed.is_ok() { tokio::time::sleep(DEBOUNCE).await } return }
                    () = &mut due => return,
                }
                if meta.view(|state| !state.repositories.values().eq(known.iter())) {
                    return;
                }
            }
        };
        tokio::select! {
            () = something => (),
            () = shutdown.begun() => return,
        }
    }
}

async fn check_repository(meta: &Meta, backends: &Backends, repository: &Repository) {
    let config = &backends.hub.config;
    let opening = async {
        let mut spec = meta.view(|state| backends.storage_spec(state, repository, &config.host, 0))?;
        spec.patience_ms = u32::try_from(CHECK_TIMEOUT.as_millis()).unwrap_or(u32::MAX) / 2;
        let access = LocalAccess { roots: config.local_roots.clone(), conf_dir: config.conf_dir.clone() };
        let (store, credential) = crate::protection::connect(&spec, &access).await?;
        let store = coffer_store::metered::wrap(store, &repository.remote_name, Activity::Health);
        let open = coffer_repo::Repository::open_with(store, &repository.remote_name, &credential).await?;
        // Jobs use the catalog's copy of the key, so a lost key object would otherwise go unnoticed until it is needed.
        open.check_keys().await?.into_iter().next().map_or(Ok(()), |(_, problem)| Err(problem))
    };
    let late = || Error::timeout(format!("no answer within {} s", CHECK_TIMEOUT.as_secs()));
    let outcome = retry::within(CHECK_TIMEOUT, late, opening).await;
    if let Err(error) = &outcome {
        tracing::debug!(repository = repository.name, %error, "a repository does not answer");
    }
    backends.hub.health.found(repository.id, outcome, now_ms());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_stays_until_the_repository_answers_or_is_dropped() {
        let health = Health::default();
        let (one, two) = (RepositoryId(1), RepositoryId(2));
        health.found(one, Err(Error::unavailable("refused")), 7);
        health.found(two, Err(Error::unavailable("refused")), 8);
        assert_eq!(health.fault(one), Some(Fault { at_ms: 7, message: "refused".to_owned() }));
        health.found(one, Ok(()), 9);
        assert_eq!(health.fault(one), None);
        health.keep(&[]);
        assert_eq!(health.fault(two), None);
    }
}
