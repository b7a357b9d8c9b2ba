//! Keeps the snapshots of a database in whose backups a drill has found wrong rows.
//!
//! A series goes by name, so it continues after its database was dropped and restored, or the cluster was recovered.
//! A finding goes by id. For a snapshot of another cluster, or from before a metadata recovery, the metadata may lack the
//! finding, and the mark may be in any repository.

use super::plan::{Plan, Reason};
use crate::context::Context;
use crate::repository::wrong_rows::{Marks, marked_source, source_of};
use crate::schedule::destination::Destination;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::{Listed, SnapshotId, SnapshotSummary};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use futures::future::join_all;
use std::collections::BTreeSet;

/// How far ahead a clock is assumed to have been at most, unless a snapshot's date is still in the future.
const MAX_CLOCK_LEAD_MS: u64 = 7 * 24 * 3_600_000;
const KEPT: &str = "snapshots from another cluster, or possibly from before the metadata recovery, were kept";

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
    let is_recovered = state.recovery.epoch() != 0;
    if expiring.is_empty() && !is_recovered {
        return Ok(found);
    }
    let known = with_findings(state, &[], &expiring);
    let due = Vec::from_iter(expiring.iter().copied().filter(|one| !known.contains(&one.id)));
    let is_inherited = |one: &&&SnapshotSummary| {
        one.cluster_id != state.cluster_id
            || is_recovered && may_predate(one.backup_time_ms, state.recovery.started_ms(), now_ms())
    };
    let inherited = BTreeSet::from_iter(due.iter().filter(is_inherited).map(|one| &one.id));
    let own = destination.repository()?;
    let mut read = vec![(own, Ok(Marks::read(state, own.id, open).await?))];
    // A snapshot's date may be wrong, so it decides only whether an unreadable repository keeps the snapshot.
    if !inherited.is_empty() || is_recovered && !due.is_empty() {
        let reading = |other| async move {
            let open = within("the repository", context.open(other).boxed()).await?;
            Marks::read(state, other.id, &open).await
        };
        let others = Vec::from_iter(state.repositories.values().filter(|one| one.id != own.id));
        let outcomes = join_all(Vec::from_iter(others.iter().map(|other| reading(*other).boxed()))).await;
        read.extend(others.into_iter().zip(outcomes));
    }
    for (repository, marks) in read {
        match marks {
            Ok(marks) => {
                found.doubt = found.doubt.or(marks.doubt(KEPT, &repository.name).filter(|_| !inherited.is_empty()));
                found.marks.push(marks.concerning(state, &expiring));
            }
            Err(error) if !inherited.is_empty() => _ = found.doubt.get_or_insert(unchecked(repository, &error)),
            Err(error) => {
                tracing::warn!(repository = %repository.name, %error, "cannot check a repository for drill findings");
            }
        }
    }
    // DROP SNAPSHOT may have moved a finding from its mark to the metadata meanwhile.
    let staying = with_findings(&context.meta.view(State::clone), &found.marks, &expiring);
    for plan in plans {
        plan.keep_if(&Reason::MayHaveLastRightRows, |one| known.contains(&one.id) || staying.contains(&one.id));
        if let Some(doubt) = &found.doubt {
            plan.keep_if(&Reason::Suspended(doubt.clone()), |one| inherited.contains(&one.id));
        }
    }
    Ok(found)
}

/// Those of `snapshots` whose database has a finding in the metadata or in `marks`.
fn with_findings<'a>(state: &State, marks: &[Marks], snapshots: &[&'a SnapshotSummary]) -> BTreeSet<&'a SnapshotId> {
    let marked = marks.iter().flat_map(|marks| &marks.snapshots).map(marked_source);
    let sources = BTreeSet::from_iter(marked.chain(state.extensions().sources_with_wrong_rows()));
    let has_finding = |one: &&SnapshotSummary| {
        sources.contains(&source_of(one))
            || one.cluster_id == state.cluster_id && state.found_wrong_rows(DbId(one.database_id))
    };
    snapshots.iter().copied().filter(has_finding).map(|one| &one.id).collect()
}

/// Whether a snapshot with this date may be older than the recovery, allowing for a clock that was ahead.
fn may_predate(dated_ms: u64, recovered_ms: u64, now_ms: u64) -> bool {
    dated_ms <= recovered_ms.saturating_add(MAX_CLOCK_LEAD_MS) || dated_ms > now_ms
}

fn unchecked(Repository { name, .. }: &Repository, error: &Error) -> Error {
    let message = format!(
        "{KEPT}, because repository {name} could not be checked for drill findings; make it readable, or drop it if it is \
         lost. {error}"
    );
    Error::new(error.kind(), message)
}

#[cfg(test)]
mod tests {
    use super::may_predate;

    #[test]
    fn a_snapshot_may_predate_a_recovery_although_a_fast_clock_dated_it_later() {
        let day = |number: u64| number * 86_400_000;
        let answers = [99, 101, 107, 108, 130, 131].map(|dated| may_predate(day(dated), day(100), day(130)));
        assert_eq!(answers, [true, true, true, false, false, true]);
    }
}
