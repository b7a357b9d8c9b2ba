//! Which snapshots may share the wrong rows that a drill found in another, by the metadata and by a repository's marks.

use crate::context::Context;
use coffer_fe_cluster::repositories::{within, wrong_rows};
use coffer_fe_meta::catalog::drill::WRONG_ROWS;
use coffer_fe_meta::command::{EvidenceChange, Extension};
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::state::State;
use coffer_fe_raft::preparatory;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::verify::{Mark, StoredMarks};
use coffer_repo::{Repository, SnapshotInfo, SnapshotSummary};
use coffer_stdx::error::Context as _;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::BTreeSet;

/// The ids of a snapshot's cluster and database.
pub(crate) type Source<'a> = (&'a String, u64);

pub(crate) fn source_of(snapshot: &SnapshotSummary) -> Source<'_> {
    (&snapshot.cluster_id, snapshot.database_id)
}

pub(crate) fn marked_source(mark: &Mark) -> Source<'_> {
    (&mark.cluster_id, mark.database_id)
}

/// Whether the metadata has a finding, even a cleared one, that covers this snapshot.
fn is_known(state: &State, source: Source<'_>, label: &str, timestamp: &str) -> bool {
    match *source.0 == state.cluster_id {
        true => state.may_have_wrong_rows(DbId(source.1), label, timestamp),
        false => state.extensions().sources_with_wrong_rows().any(|one| one == source),
    }
}

pub(crate) async fn all_marks(open: &Repository) -> Result<StoredMarks> {
    let marks = within("the repository", open.marks_of_wrong_rows().boxed()).await;
    marks.context(|| "read in which snapshots a drill has found wrong rows")
}

/// Fails if only an unreadable health record could tell.
pub(crate) fn has_source(marks: &StoredMarks, source: Source<'_>) -> Result<bool> {
    match marks.found.iter().any(|mark| marked_source(mark) == source) {
        true => Ok(true),
        false => marks.unreadable.clone().map_or(Ok(false), Err),
    }
}

/// The marks in one repository whose finding the metadata lacks, because another cluster ran the drill or older metadata was
/// imported.
pub(crate) struct Marks {
    repository: RepositoryId,
    pub(crate) snapshots: Vec<Mark>,
    /// Why there may be further marks.
    unreadable: Option<Error>,
}

impl Marks {
    pub(crate) async fn read(state: &State, repository: RepositoryId, open: &Repository) -> Result<Marks> {
        let StoredMarks { found, unreadable, .. } = all_marks(open).await?;
        Ok(Marks { unreadable, ..Marks::among(state, repository, found) })
    }

    /// An error that begins with `effect`, if the repository `name` may have further marks.
    pub(crate) fn doubt(&self, effect: &str, name: &str) -> Option<Error> {
        let error = self.unreadable.as_ref()?;
        let advice = match error.kind() {
            ErrorKind::Corrupt => format!(
                "hold the snapshots that you need, then run VERIFY REPOSITORY `{name}` on a writable attachment"
            ),
            _ => "make them readable".to_owned(),
        };
        let message = format!(
            "{effect}, because unreadable verification results in repository {name} may record that a drill found wrong \
             rows; {advice}. {error}"
        );
        Some(Error::new(error.kind(), message))
    }

    pub(crate) fn among(state: &State, repository: RepositoryId, mut snapshots: Vec<Mark>) -> Marks {
        let logged =
            Vec::from_iter(state.extensions().wrong_snapshots.iter().filter_map(|one| wrong_rows(one).ok()?.mark()));
        snapshots.retain(|mark| {
            let is_logged = mark.cluster_id == state.cluster_id && logged.contains(mark);
            !is_logged && !is_known(state, marked_source(mark), mark.id.label(), mark.id.timestamp())
        });
        Marks { repository, snapshots, unreadable: None }
    }

    /// Leaves out the databases of other clusters, except those of `snapshots`.
    pub(crate) fn concerning(mut self, state: &State, snapshots: &[&SnapshotSummary]) -> Marks {
        let sources = BTreeSet::from_iter(snapshots.iter().copied().map(source_of));
        self.snapshots.retain(|one| one.cluster_id == state.cluster_id || sources.contains(&marked_source(one)));
        self
    }

    /// Adds the findings to the metadata, so that retention obeys them after the marked snapshots are gone. Returns false
    /// if the feature version does not allow that.
    pub(crate) async fn remember(&self, context: &Context) -> Result<bool> {
        if context.meta.view(|state| state.rules < CLAIMS) {
            return Ok(false);
        }
        for one in &self.snapshots {
            let (label, timestamp) = (one.id.label().to_owned(), one.id.timestamp().to_owned());
            let (repository, cluster_id, db) = (self.repository, one.cluster_id.clone(), DbId(one.database_id));
            let change = EvidenceChange::WrongRows { repository, cluster_id, db, label, timestamp };
            preparatory(context.propose(Extension::Evidence(change))).await?;
        }
        Ok(true)
    }
}

/// Adds to the metadata the findings that a recovery may have lost: those about this cluster and the clusters that it replaces.
pub(crate) async fn learn_lost(context: &Context, repository: RepositoryId, open: &Repository) -> Result<()> {
    let state = context.meta.view(State::clone);
    let predecessors = &state.extensions().predecessors;
    if state.recovery.epoch() == 0 && predecessors.is_empty() {
        return Ok(());
    }
    let mut marks = Marks::read(&state, repository, open).await?;
    marks.snapshots.retain(|mark| mark.cluster_id == state.cluster_id || predecessors.contains_key(&mark.cluster_id));
    marks.remember(context).await.map(drop)
}

/// Warns about the findings in the metadata.
pub(crate) fn warn_if_known(state: &State, info: &SnapshotInfo, warnings: &mut Vec<String>) {
    if is_known(state, (&info.cluster_id, info.database_id), &info.label, &info.timestamp) {
        warn(warnings);
    }
}

/// Warns about what the repository has recorded. Only the database's own cluster knows whether a finding was cleared before its
/// snapshot was dropped, so in any other cluster the mark counts without the snapshot.
pub(crate) async fn warn_if_marked(
    context: &Context,
    open: &Repository,
    info: &SnapshotInfo,
    warnings: &mut Vec<String>,
) -> Result<()> {
    let is_marked = match context.meta.view(|state| state.cluster_id == info.cluster_id) {
        true => within("the repository", open.has_wrong_rows_in_database(info).boxed()).await,
        false => all_marks(open).await.and_then(|marks| has_source(&marks, (&info.cluster_id, info.database_id))),
    };
    warn_unless_clear(is_marked, warnings)
}

/// Warns if the database is marked, or if a lasting error hides whether it is.
pub(crate) fn warn_unless_clear(is_marked: Result<bool>, warnings: &mut Vec<String>) -> Result<()> {
    match is_marked {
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

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::drill::WrongSnapshot;

    #[test]
    fn a_logged_finding_does_not_hide_a_mark_of_another_database_with_the_same_label_and_timestamp() {
        let findings = [1, 2].map(|database| {
            let mut found = WrongSnapshot::default();
            (found.label, found.timestamp) = ("nightly".to_owned(), "2026-01-01-00-00-00".to_owned());
            found.problem = format!("a drill found wrong rows (database {database} of cluster c)");
            found
        });
        let mut state = State { cluster_id: "c".to_owned(), ..State::default() };
        state.resilience.wrong_snapshots.push(findings[0].clone());
        let marks = findings.iter().map(|found| wrong_rows(found).unwrap().mark().unwrap());
        let unknown = Marks::among(&state, RepositoryId(1), marks.collect()).snapshots;
        assert_eq!(Vec::from_iter(unknown.iter().map(|mark| mark.database_id)), [2]);
    }
}
