//! The warning for a snapshot that may share the wrong rows which a drill found in another.

use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::drill::WRONG_ROWS;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::{Repository, SnapshotInfo};
use coffer_stdx::Result;
use futures::FutureExt;

/// Warns about what this cluster's drills, or its recovery, have found.
pub(crate) fn warn_if_known(state: &State, info: &SnapshotInfo, warnings: &mut Vec<String>) {
    if state.cluster_id == info.cluster_id
        && state.may_have_wrong_rows(DbId(info.database_id), &info.label, &info.timestamp)
        || state.extensions().sources_with_wrong_rows().any(|one| one == (&info.cluster_id, info.database_id))
    {
        warn(warnings);
    }
}

/// Warns about what the repository has recorded.
pub(crate) async fn warn_if_marked(open: &Repository, info: &SnapshotInfo, warnings: &mut Vec<String>) -> Result<()> {
    match within("the repository", open.has_wrong_rows_in_database(info).boxed()).await {
        Ok(true) => warn(warnings),
        Ok(false) => {}
        Err(error) if error.kind().is_transient() => return Err(error),
        Err(error) => warnings.push(format!("Cannot tell whether a drill found wrong rows in this database: {error}")),
    }
    Ok(())
}

pub(crate) fn warn(warnings: &mut Vec<String>) {
    if warnings.iter().all(|text| text != WRONG_ROWS) {
        warnings.push(WRONG_ROWS.to_owned());
    }
}
