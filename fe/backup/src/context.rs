//! The frontend handles that backup operations need.

use crate::job::lease::LeaseAttempts;
use crate::job::progress::ProgressBoard;
use crate::repository_state::{RepositoryState, RepositoryStates};
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_cluster::repositories::{Purpose, Repositories};
use coffer_fe_meta::catalog::cluster::{Backend, Repository};
use coffer_fe_meta::command::{Command, Extension, Outcome};
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{BackendId, RepositoryId};
use coffer_stdx::{Error, Result};
use std::sync::Arc;
use tokio::time::Instant;

/// Without a space limit, a drill uses the backends' free space divided by this.
const FREE_SPACE_DIVISOR: u64 = 4;

/// Frontend handles for statements, schedules and jobs; see [`Jobs::context`](crate::Jobs::context). Cheap to clone.
#[derive(Clone)]
pub struct Context {
    pub(crate) meta: Meta,
    pub(crate) backends: Backends,
    pub(crate) config: Arc<Config>,
    pub(crate) shared: Arc<Shared>,
}

/// The in-memory state that all statements and jobs of a frontend share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(crate) repositories: RepositoryStates,
    pub(crate) lease_attempts: LeaseAttempts,
    pub(crate) board: ProgressBoard,
    pub(crate) early_indexes: crate::manifest_index::EarlyIndexes,
    /// Makes every archive write its pending changes without waiting for its interval.
    pub(crate) flush_archives: tokio::sync::watch::Sender<()>,
}

impl Context {
    pub(crate) async fn propose(&self, change: Extension) -> Result<Outcome> {
        self.meta.propose(change.at(coffer_stdx::time::now_ms())).await
    }

    /// Proposes in a task of its own, so that the command does not take the request id of the running statement. A retry of
    /// that statement after a failover would otherwise count as done.
    pub(crate) async fn propose_apart(&self, command: Command) -> Result<Outcome> {
        let meta = self.meta.clone();
        tokio::spawn(async move { meta.propose(command).await }).await.map_err(|error| Error::bug(error.to_string()))?
    }

    pub(crate) fn repository(&self, id: RepositoryId) -> Result<Repository> {
        let found = self.meta.view(|state| state.repositories.get(&id).cloned());
        found.ok_or_else(|| Error::not_found(format!("Repository {id} does not exist")))
    }

    pub(crate) fn backend(&self, id: BackendId) -> Result<Backend> {
        let found = self.meta.view(|state| state.backends.get(&id).cloned());
        found.ok_or_else(|| Error::unavailable(format!("backend {id} was dropped")))
    }

    /// The live backends. A new leader first waits for them to connect.
    pub(crate) async fn live_backends(&self) -> Vec<BackendId> {
        let mut backends: Vec<BackendId> = self.meta.view(|state| state.backends.keys().copied().collect());
        self.backends.acquainted(&backends, self.config.heartbeat_timeout()).await;
        backends.retain(|backend| self.backends.alive(*backend));
        backends
    }

    /// The bytes that a drill with this space limit may restore at once.
    pub(crate) async fn drill_space(&self, limit: Option<u64>) -> Result<u64> {
        let backends = self.live_backends().await;
        if backends.is_empty() {
            return Err(Error::unavailable("no backend is alive; see SHOW BACKENDS"));
        }
        let free: u64 = backends.iter().filter_map(|backend| Some(self.backends.disk_space(*backend)?.1)).sum();
        Ok(limit.unwrap_or(free / FREE_SPACE_DIVISOR))
    }

    /// The live backends that reach these repositories, or all live ones if none does.
    pub(crate) async fn backends_for(&self, repositories: &[RepositoryId]) -> Vec<BackendId> {
        let live = self.live_backends().await;
        let cut_off: Vec<_> =
            self.meta.view(|state| repositories.iter().map(|id| self.backends.cut_off(state, *id)).collect());
        let (able, unable): (Vec<_>, _) =
            live.into_iter().partition(|backend| cut_off.iter().all(|all| !all.contains_key(backend)));
        if able.is_empty() { unable } else { able }
    }

    /// Waits until `look` finds something in the metadata.
    pub(crate) async fn until<T>(&self, look: impl Fn(&State) -> Option<T>) -> T {
        let mut applied = self.meta.applied();
        loop {
            if let Some(found) = self.meta.view(&look) {
                return found;
            }
            if applied.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    pub(crate) fn repositories(&self) -> Repositories<'_> {
        Repositories::new(&self.meta, &self.backends, &self.config)
    }

    /// Opens a repository for a statement or a schedule step. Callers apply a timeout.
    pub async fn open(&self, repository: &Repository) -> Result<coffer_repo::Repository> {
        self.open_for(repository, Purpose::Statement).await
    }

    /// Like [`Context::open`], for a schedule's step that only adds to the repository. Reuses a recently opened handle.
    pub(crate) async fn open_to_add(&self, repository: &Repository) -> Result<coffer_repo::Repository> {
        match self.state_of(repository.id).handle(repository, Instant::now()) {
            Some(opened) => self.repositories().reconnect(repository, &opened).await,
            None => self.open(repository).await,
        }
    }

    /// Opens the repository in the storage, and keeps the handle for reuse.
    pub(crate) async fn open_for(
        &self,
        repository: &Repository,
        purpose: Purpose<'_>,
    ) -> Result<coffer_repo::Repository> {
        let open = self.repositories().open(repository, purpose).await?;
        let open = open.with_summary_cache(&self.shared.repositories.summaries, repository.id.0);
        self.state_of(repository.id).remember(repository, &open);
        self.meta.view(|state| self.shared.repositories.forget_dropped(state));
        Ok(open)
    }

    pub(crate) fn state_of(&self, repository: RepositoryId) -> Arc<RepositoryState> {
        self.shared.repositories.of(repository)
    }
}
