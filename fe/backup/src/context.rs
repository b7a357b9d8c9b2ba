//! The frontend handles that backup operations need.

use crate::handover::Handover;
use crate::job::lease::LeaseAttempts;
use crate::prunes::Prunes;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_cluster::repositories::{Purpose, Repositories};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_raft::Meta;
use coffer_stdx::Result;
use std::sync::Arc;

/// Frontend handles for statements, schedules and jobs; see [`Jobs::context`](crate::Jobs::context). Cheap to clone.
#[derive(Clone)]
pub struct Context {
    pub(crate) meta: Meta,
    pub(crate) backends: Backends,
    pub(crate) config: Arc<Config>,
    pub(crate) lease_attempts: LeaseAttempts,
    pub(crate) prunes: Prunes,
    pub(crate) handover: Handover,
    pub(crate) summaries: coffer_repo::SummaryCache,
    /// Makes every archive write its pending changes without waiting for its interval.
    pub(crate) flush_archives: Arc<tokio::sync::Notify>,
}

impl Context {
    pub(crate) fn repositories(&self) -> Repositories<'_> {
        Repositories::new(&self.meta, &self.backends, &self.config)
    }

    /// Opens a repository for a statement or a schedule step. Callers apply a timeout.
    pub async fn open(&self, repository: &Repository) -> Result<coffer_repo::Repository> {
        let open = self.repositories().open(repository, Purpose::Statement).await?;
        Ok(open.with_summary_cache(&self.summaries, repository.id.0))
    }
}
