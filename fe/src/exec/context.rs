//! The services that statements use.

use crate::audit::Audit;
use crate::exec::dynamic::Dynamics;
use crate::exec::processes::Processes;
use crate::load::Loads;
use crate::login::Login;
use coffer_fe_backup::Jobs;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_query::Engine;
use coffer_fe_raft::Meta;
use std::sync::Arc;

/// Handles to the frontend's services. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// The replicated state.
    pub meta: Meta,
    /// Backends and brokers.
    pub backends: Backends,
    /// Load transactions.
    pub loads: Loads,
    pub engine: Engine,
    pub jobs: Jobs,
    pub login: Login,
    pub audit: Audit,
    pub config: Arc<Config>,
    /// The result of the latest dynamic partitioning run for each table.
    pub dynamics: Dynamics,
    /// Open connections.
    pub processes: Processes,
    pub started_ms: u64,
}

impl Context {
    /// The handles that `coffer_fe_backup` works with.
    pub(crate) fn backup(&self) -> coffer_fe_backup::Context {
        self.jobs.context(self.meta.clone(), self.backends.clone(), Arc::clone(&self.config))
    }
}
