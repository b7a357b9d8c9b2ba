//! Which snapshots may share the wrong rows that a drill found in another, by the metadata and by a repository's marks.

use super::points::READ_TIMEOUT;
use crate::context::Context;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::drill::WRONG_ROWS;
use coffer_fe_meta::command::{EvidenceChange, Extension};
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::state::State;
use coffer_fe_raft::preparatory;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::{Repository, SnapshotInfo, SnapshotSummary};
use coffer_stdx::Result;
use coffer_stdx::error::Context as _;
use futures::FutureExt;

/// The ids of a snapshot's cluster and database.
pub(crate) type Source<'a> = (&'a String, u64);

pub(crate) fn source_of(snapshot: &SnapshotSummary) -> Source<'_> {
    (&snapshot.cluster_id, snapshot.database_id)
}

/// Whether the metadata has a finding, even a cleared one, that covers this snapshot.
fn is_known(state: &State, source: Source<'_>, label: &str, timestamp: &str) -> bool {
    match *source.0 == state.cluster_id {
        true => state.may_have_wrong_rows(DbId(source.1), label, timestamp),
        false => state.extensions().sources_with_wrong_rows().any(|one| one == source),
    }
}

/// The marked snapshots whose finding `state` lacks, because another cluster drilled them or older metadata was imported.
pub(crate) async fn unknown_marks(state: &State, open: &Repository) -> Result<Vec<SnapshotSummary>> {
    let marked = within_more("the repository", READ_TIMEOUT, open.snapshots_with_wrong_rows().boxed()).await;
    let mut marked = marked.context(|| "read in which snapshots a drill has found wrong rows")?;
    marked.retain(|one| !is_known(state, source_of(one), one.id.label(), one.id.timestamp()));
    Ok(marked)
}

/// Adds the findings of these marked snapshots to the metadata, so that retention obeys them after the snapshots are gone.
/// Returns false if the feature version does not allow that.
pub(crate) async fn remember(context: &Context, repository: RepositoryId, marked: &[SnapshotSummary]) -> Result<bool> {
    if context.meta.view(|state| state.rules < CLAIMS) {
        return Ok(false);
    }
    for one in marked {
        let (label, timestamp) = (one.id.label().to_owned(), one.id.timestamp().to_owned());
        let (cluster_id, db) = (one.cluster_id.clone(), DbId(one.database_id));
        let change = EvidenceChange::WrongRows { repository, cluster_id, db, label, timestamp };
        preparatory(context.propose(Extension::Evidence(change))).await?;
    }
    Ok(true)
}

/// Warns about the findings in the metadata.
pub(crate) fn warn_if_known(state: &State, info: &SnapshotInfo, warnings: &mut Vec<String>) {
    if is_known(state, (&info.cluster_id, info.database_id), &info.label, &info.timestamp) {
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
