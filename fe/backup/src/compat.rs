//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

use crate::restore::submit::properties::Overwrite;
use crate::restore::submit::select::SelectedView;
use crate::{Context, Jobs, duties};
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::RestoreView;
use coffer_fe_meta::catalog::name::ObjectName;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_fe_raft::duty::Duties;
use coffer_fe_sql::ast::{Backup, Properties};
use coffer_proto::ids::{BackendId, JobId};
use coffer_stdx::shutdown::Shutdown;
use std::sync::Arc;

#[deprecated(note = "moved to `backup`")]
pub use crate::backup::{boundaries, estimate, snapshot};
#[deprecated(note = "moved to `job`")]
pub use crate::job::{action, cluster_status, runtime_state, verify_state};
#[deprecated(note = "use `job::cluster_status` and `job::runtime_state`")]
pub use crate::job::{cluster_status as facts, runtime_state as memory};
#[deprecated(note = "moved to `status`")]
pub use crate::status::{coverage, progress};

/// Like [`start_duties`](crate::start_duties). Drills run no queries, so the fourth argument is not used.
pub fn start_all(meta: Meta, backends: Backends, config: Arc<Config>, _: in_drill::Query, shutdown: Shutdown) -> Jobs {
    crate::start_duties(meta, backends, config, shutdown)
}

/// Like [`start_duties`](crate::start_duties), without schedules and drills.
pub fn start(meta: Meta, backends: Backends, config: Arc<Config>, shutdown: Shutdown) -> Jobs {
    let jobs = Jobs::default();
    let monitor = jobs.monitor().clone();
    let listed = move |context: &Context| duties::jobs_and_upkeep(Duties::default(), context, &monitor);
    shutdown.spawn(duties::run(jobs.context(meta, backends, config), shutdown.clone(), listed));
    jobs
}

impl Jobs {
    /// Waits briefly for a new job to take its lease, so that other clusters see a job once it is acknowledged.
    pub async fn wait_for_lease(&self, job: JobId) {
        self.shared.lease_attempts.wait(job).await;
    }

    /// Like [`remover`](crate::remover), but also includes the leases that this frontend failed to release.
    pub fn remover(&self, state: &State, now_ms: u64) -> coffer_repo::Remover {
        self.shared.lease_attempts.remover(state, now_ms)
    }
}

impl runtime_state::Memory {
    pub fn running_on(&self, backend: BackendId) -> usize {
        self.tasks.values().filter(|task| task.running && task.backend == Some(backend)).count()
    }
}

pub(crate) mod in_snapshot {
    use coffer_repo::{Checksum, MetaRef, SnapshotMeta};

    /// A reference (name and size) to the `__meta` object `name`; `None` if the checksum in `name` does not match `meta`.
    pub fn meta_ref(meta: &SnapshotMeta, name: &str) -> Option<MetaRef> {
        let bytes = serde_json::to_vec(meta).ok()?;
        let same = name.ends_with(&Checksum::of(&bytes).to_string());
        same.then(|| MetaRef { name: name.to_owned(), bytes: bytes.len() as u64 })
    }
}

pub(crate) mod in_coverage {
    use super::*;
    use crate::status::coverage::{Newest, Observed, Status, assess};
    use std::collections::{BTreeMap, BTreeSet};

    /// The statuses and texts of a database's findings, without those that come from repository checks.
    pub fn findings(state: &State, database: &Database, newest: Option<&Newest>, now_ms: u64) -> Vec<(Status, String)> {
        let health = assess(
            state,
            database,
            Observed {
                newest: newest.cloned(),
                gone: Vec::new(),
                lost_globals: &BTreeSet::new(),
                recorded: &BTreeMap::new(),
                faults: &BTreeMap::new(),
                unreadable: Default::default(),
                now_ms,
            },
        );
        health.findings.into_iter().map(|finding| (finding.status, finding.text)).collect()
    }
}

pub(crate) mod in_drill {
    use super::*;

    /// Runs a query with all privileges, and returns its one row of whole numbers.
    pub type Query = Arc<dyn Fn(String) -> futures::future::BoxFuture<'static, Result<Vec<u64>>> + Send + Sync>;

    /// Runs the drills for [`start`], whenever this frontend is the leader and until `shutdown`.
    pub async fn run(context: Context, _: Query, shutdown: Shutdown) {
        duties::run(context, shutdown, |context| duties::drills(Duties::default(), context)).await;
    }
}

pub(crate) mod in_runner {
    use super::*;

    /// Runs the schedules for [`start`], whenever this frontend is the leader and until `shutdown`.
    pub async fn run(context: Context, shutdown: Shutdown) {
        duties::run(context, shutdown, |context| duties::schedules(Duties::default(), context)).await;
    }
}

pub(crate) mod in_submit {
    #[deprecated(note = "moved to `backup::submit`")]
    pub use crate::backup::submit as backup;
    #[deprecated(note = "moved to `restore::submit`")]
    pub use crate::restore::submit as restore;
}

pub(crate) mod in_status {
    /// Moved to `status::copies` and `status::drills`.
    pub mod resilience {
        pub use crate::status::copies::{copy_lag_ms, copy_problem};
        pub use crate::status::drills::last_drill;
    }
}

pub(crate) mod in_statement {
    use super::*;

    /// The BACKUP statement equivalent to a schedule's run, or `None` if the database is skipped.
    #[deprecated(note = "schedules submit a `backup::submit::BackupRequest`")]
    pub fn backup(
        state: &State,
        schedule: &Schedule,
        database: &str,
        now_ms: u64,
        nonce: u32,
    ) -> Result<Option<Backup>> {
        const UNSET: u64 = 0;
        let request = crate::schedule::statement::request(state, schedule, database, now_ms, nonce, UNSET)?;
        Ok(request.map(|request| {
            let kind = if request.options.incremental { "incremental" } else { "full" };
            let mut properties = Properties::from([("type".to_owned(), kind.to_owned())]);
            if request.options.timeout_s != UNSET {
                properties.insert("timeout".to_owned(), request.options.timeout_s.to_string());
            }
            let label = ObjectName { database: request.database, name: request.label };
            Backup { label, repository: request.repository, objects: request.objects, properties }
        }))
    }
}

pub(crate) mod in_plan {
    use super::*;

    #[deprecated(note = "moved to `restore::submit::sizes`")]
    pub use crate::restore::submit::sizes::replicas_with_files;
    #[deprecated(note = "use `plan_views`")]
    pub fn views(
        selected: Vec<SelectedView>,
        (from, database): (&str, &Database),
        overwrite: Overwrite,
    ) -> Result<Vec<RestoreView>> {
        crate::restore::submit::plan::plan_views(selected, from, database, overwrite)
    }
}
