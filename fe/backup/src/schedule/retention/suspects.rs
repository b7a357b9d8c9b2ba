//! Keeps the snapshots of a database in whose backups a drill has found wrong rows.
//!
//! A series goes by name, so it continues after its database was dropped and restored, or the cluster was recovered.
//! A finding goes by id. For a snapshot of another cluster, or from before a metadata recovery, the metadata may lack the
//! finding, and the mark may be in any repository.

use super::plan::{Plan, Reason};
use crate::context::Context;
use crate::repository::wrong_rows::{Marks, source_of};
use crate::schedule::destination::Destination;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::copy::COPY_TO;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::{Listed, SnapshotId, SnapshotSummary};
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use futures::future::join_all;
use std::collections::BTreeSet;

const KEPT: &str = "snapshots from another cluster or from before the metadata recovery were kept";

#[derive(Default)]
pub(super) struct Suspects {
    /// The findings that the plans obey, and that the metadata lacks.
    pub(super) marks: Vec<Marks>,
    /// Why the snapshots whose findings the metadata may lack were all kept.
    pub(super) doubt: Option<Error>,
}

/// `open` is the destination's repository, and `listed` has the snapshots of `plans`.
pub(super) async fn keep(
    context: &Context,
    destination: Destination<'_>,
    open: &coffer_repo::Repository,
    listed: &[Listed],
    plans: &mut [Plan],
) -> Result<Suspects> {
    let (state, mut found) = (destination.state, Suspects::default());
    let ids = BTreeSet::from_iter(plans.iter().flat_map(Plan::expiring).map(|one| &one.id));
    let expiring = Vec::from_iter(listed.iter().flat_map(|one| &one.summary).filter(|one| ids.contains(&one.id)));
    if expiring.is_empty() && state.recovery.epoch() == 0 {
        return Ok(found);
    }
    let inherited = expiring
        .iter()
        .filter(|one| one.cluster_id != state.cluster_id || one.backup_time_ms <= state.recovery.started_ms());
    let (inherited, own) = (BTreeSet::from_iter(inherited.map(|one| &one.id)), destination.repository()?);
    let mut read = vec![(own, Ok(Marks::read(state, own.id, open).await?))];
    if !inherited.is_empty() {
        let reading = |other| async move {
            let open = within("the repository", context.open(other).boxed()).await?;
            Marks::read(state, other.id, &open).await
        };
        let others = Vec::from_iter(state.repositories.values().filter(|one| one.id != own.id));
        let outcomes = join_all(Vec::from_iter(others.iter().map(|other| reading(*other).boxed()))).await;
        read.extend(others.into_iter().zip(outcomes));
    }
    let is_imported = expiring.iter().any(|one| one.cluster_id == state.cluster_id && inherited.contains(&one.id));
    for (repository, marks) in read {
        let doubt = match &marks {
            Ok(marks) => {
                marks.unreadable.first().filter(|_| !inherited.is_empty()).map(|id| unreadable(repository, id))
            }
            Err(error) if is_imported || is_used(destination, repository) => Some(unchecked(repository, error)),
            // The repository that was lost with another cluster may stay attached for ever.
            Err(error) => {
                tracing::warn!(repository = %repository.name, %error, "cannot check a repository for drill findings");
                None
            }
        };
        found.doubt = found.doubt.or(doubt);
        found.marks.extend(marks.map(|marks| marks.concerning(state, &expiring)));
    }
    // DROP SNAPSHOT may have moved a finding from its mark to the metadata meanwhile.
    let state = context.meta.view(State::clone);
    let marked = found.marks.iter().flat_map(|marks| &marks.snapshots).map(source_of);
    let sources = BTreeSet::from_iter(marked.chain(state.extensions().sources_with_wrong_rows()));
    let stays = |one: &&&SnapshotSummary| {
        sources.contains(&source_of(one))
            || one.cluster_id == state.cluster_id && state.found_wrong_rows(DbId(one.database_id))
    };
    let staying = BTreeSet::from_iter(expiring.iter().filter(stays).map(|one| &one.id));
    for plan in plans {
        plan.keep_if(&Reason::MayHaveLastRightRows, |one| staying.contains(&one.id));
        if let Some(doubt) = &found.doubt {
            plan.keep_if(&Reason::Suspended(doubt.clone()), |one| inherited.contains(&one.id));
        }
    }
    Ok(found)
}

fn is_used(Destination { schedule, .. }: Destination<'_>, repository: &Repository) -> bool {
    repository.id == schedule.spec.repository || schedule.spec.properties.get(COPY_TO) == Some(&repository.name)
}

fn unchecked(Repository { name, .. }: &Repository, error: &Error) -> Error {
    let message = format!(
        "{KEPT}, because repository {name} could not be checked for drill findings; make it readable, or drop it if it is \
         lost. {error}"
    );
    Error::new(error.kind(), message)
}

fn unreadable(Repository { name, .. }: &Repository, id: &SnapshotId) -> Error {
    Error::corrupt(format!(
        "{KEPT}, because a drill found wrong rows in snapshot {id} of repository {name}, whose info is unreadable; hold the \
         snapshots that you need, and then drop that one"
    ))
}
