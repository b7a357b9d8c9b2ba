//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

use crate::submit::restore::properties::Overwrite;
use crate::submit::restore::select::SelectedView;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::RestoreView;
use coffer_fe_meta::catalog::name::ObjectName;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{Backup, Properties};

#[deprecated(note = "moved to `backup`")]
pub use crate::backup::{boundaries, estimate, snapshot};
#[deprecated(note = "moved to `job`")]
pub use crate::job::{action, cluster_status, runtime_state, verify_state};
#[deprecated(note = "use `job::cluster_status` and `job::runtime_state`")]
pub use crate::job::{cluster_status as facts, runtime_state as memory};
#[deprecated(note = "moved to `status`")]
pub use crate::status::{coverage, progress};

pub(crate) mod in_statement {
    use super::*;

    /// The BACKUP statement equivalent to a schedule's run, or `None` if the database is skipped.
    #[deprecated(note = "schedules submit a `submit::backup::BackupRequest`")]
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

    #[deprecated(note = "moved to `submit::restore::sizes`")]
    pub use crate::submit::restore::sizes::replicas_with_files;
    #[deprecated(note = "use `plan_views`")]
    pub fn views(
        selected: Vec<SelectedView>,
        (from, database): (&str, &Database),
        overwrite: Overwrite,
    ) -> Result<Vec<RestoreView>> {
        crate::submit::restore::plan::plan_views(selected, from, database, overwrite)
    }
}
