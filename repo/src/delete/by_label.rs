//! Drops the snapshots of a label, for DROP SNAPSHOT and `cofferctl repository drop`.
//!
//! An unfinished backup with the same label as a complete one is hidden from listings. It is dropped too, unless a job may
//! still be writing it.

use crate::format::layout::{SnapshotId, timestamp_text};
use crate::format::summary::SnapshotSummary;
use crate::points::{self, RecoveryPoint};
use crate::protect::lease::Remover;
use crate::read::snapshots::{SnapshotEntry, SnapshotStatus};
use crate::repository::Repository;
use crate::view;
use coffer_stdx::error::Context;
use coffer_stdx::{ErrorKind, Result};
use futures::FutureExt;
use futures::future::BoxFuture;

/// What a drop of a label removes.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DropPlan {
    /// Empty if nothing matches.
    pub targets: Vec<SnapshotId>,
    /// Unfinished backups with the same label.
    pub unfinished: Vec<SnapshotId>,
    /// Whether the targets are unfinished backups too.
    pub are_unfinished: bool,
    /// Whether the objects are left to a prune, which saves reading the whole repository.
    pub leaves_objects: bool,
}

/// The cluster or tool that runs a drop.
pub trait Dropper: Sync {
    /// Its name for the repository.
    fn repository_name(&self) -> &str;

    /// Its clock and its ended jobs.
    fn remover(&self) -> Remover;

    /// Fails if one of its jobs uses the snapshot.
    fn check_unused(&self, id: &SnapshotId) -> Result<()>;

    /// Logs the drop, and then runs `work`, which returns warnings. `summary` is `None` if the info is unreadable.
    fn logged<'a>(
        &'a self,
        id: &'a SnapshotId,
        summary: Option<&SnapshotSummary>,
        work: BoxFuture<'a, Result<Vec<String>>>,
    ) -> BoxFuture<'a, Result<Vec<String>>>;
}

impl DropPlan {
    /// Selects among the snapshots of a label. Unfinished ones become the targets if there are no others.
    pub fn of(all: &[SnapshotEntry], timestamp: Option<&str>) -> Result<DropPlan> {
        let mut plan = DropPlan::default();
        for entry in all.iter().filter(|entry| timestamp.is_none_or(|wanted| wanted == entry.timestamp)) {
            let list =
                if entry.status == SnapshotStatus::Incomplete { &mut plan.unfinished } else { &mut plan.targets };
            list.push(SnapshotId::new(&entry.label, &entry.timestamp)?);
        }
        if plan.targets.is_empty() && !plan.unfinished.is_empty() {
            (plan.targets, plan.are_unfinished) = (std::mem::take(&mut plan.unfinished), true);
        }
        Ok(plan)
    }
}

impl Repository {
    /// Carries out `plan`. The warnings name what was kept, and the periods of the archive that ended with the snapshots.
    pub async fn drop_planned(&self, plan: &DropPlan, by: &dyn Dropper) -> Result<Vec<String>> {
        let Some(label) = plan.targets.first().map(SnapshotId::label) else { return Ok(Vec::new()) };
        plan.targets.iter().try_for_each(|id| by.check_unused(id))?;
        let listed = self.summaries(vec![label.to_owned()]).await.unwrap_or_default();
        let summaries = Vec::from_iter(listed.into_iter().filter_map(|one| one.summary));
        // Only a scheduled snapshot is the base of an archive.
        let scheduled = summaries.iter().filter(|one| one.schedule.is_some());
        let databases = Vec::from_iter(scheduled.map(|one| one.database.as_str()));
        let before = self.ranges_of(&databases).boxed().await;
        let (mut warnings, mut unexplained) = (Vec::new(), Vec::new());
        for id in &plan.targets {
            let given =
                by.logged(id, summaries.iter().find(|one| one.id == *id), self.drop_one(id, plan, by).boxed()).await?;
            unexplained.extend((given.is_empty() && !plan.leaves_objects).then_some(id));
            warnings.extend(given);
        }
        for id in &plan.unfinished {
            match self.drop_one(id, plan, by).boxed().await {
                Err(error) if error.kind() == ErrorKind::Conflict => {
                    tracing::info!(snapshot = %id, %error, "an unfinished backup stays in its repository");
                }
                removed => warnings.extend(removed?),
            }
        }
        let left = self.snapshots_of(label).await?;
        unexplained.retain(|id| left.iter().any(|entry| entry.timestamp == id.timestamp()));
        warnings.extend(unexplained.into_iter().map(|id| {
            format!(
                "Some objects of snapshot {id} were kept because they may belong to another cluster's backup with the same label \
                 and timestamp. See SHOW SNAPSHOT; an incomplete snapshot can be dropped 7 days after its timestamp"
            )
        }));
        if !before.as_ref().is_ok_and(Vec::is_empty) {
            match (before, self.ranges_of(&databases).boxed().await) {
                (Ok(before), Ok(after)) => warnings.extend(before.iter().filter_map(|range| ended(range, &after))),
                (Err(error), _) | (_, Err(error)) => {
                    warnings.push(format!("Cannot tell what remains of the archive: {error}; list the recovery points"))
                }
            }
        }
        Ok(warnings)
    }

    async fn drop_one(&self, id: &SnapshotId, plan: &DropPlan, by: &dyn Dropper) -> Result<Vec<String>> {
        let (remover, in_use) = (by.remover(), || by.check_unused(id));
        let removed = match plan.leaves_objects {
            true => self.expire_snapshot(id, &remover, &in_use).boxed().await.map(|()| Default::default()),
            false => self.drop_snapshot(id, &remover, &in_use).await,
        };
        // The snapshot was dropped concurrently.
        if removed.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(Vec::new());
        }
        let repository = by.repository_name();
        let (removed, warnings) = removed.context(|| format!("drop snapshot {id} from repository {repository}"))?;
        tracing::info!(%repository, snapshot = %id, ?removed, "snapshot dropped");
        Ok(warnings)
    }

    /// The ranges of the databases that ever had these names, earliest first.
    async fn ranges_of(&self, databases: &[&str]) -> Result<Vec<RecoveryPoint>> {
        if databases.is_empty() || self.entries_in(&self.layout.archive(), false).await?.is_empty() {
            return Ok(Vec::new());
        }
        let scope = view::Scope::databases(databases.iter().copied());
        let (listed, _) = self.begin_listing().await?.in_scope(&scope).await?;
        let all = self.recovery_points(&listed, points::Scope::Of(&scope)).await?;
        let mut ranges = Vec::from_iter(all.iter().filter(|point| point.is_range()).cloned());
        ranges.sort_by_key(|range| range.start_ms);
        Ok(ranges)
    }
}

/// A warning if the start of `range` is in none of the ranges that are `left`. A drop takes no later part alone, because
/// earlier snapshots still lead there.
fn ended(range: &RecoveryPoint, left: &[RecoveryPoint]) -> Option<String> {
    let segments = std::collections::BTreeSet::from_iter(range.segments());
    let rest =
        left.iter().find(|other| other.end_ms >= range.start_ms && other.segments().any(|id| segments.contains(&id)));
    if rest.is_some_and(|rest| rest.start_ms <= range.start_ms) {
        return None;
    }
    Some(format!(
        "The archive of database '{}' from {} to {} UTC can no longer be restored, because this snapshot was its base",
        range.database,
        timestamp_text(range.start_ms),
        timestamp_text(rest.map_or(range.end_ms, |rest| rest.start_ms.min(range.end_ms)))
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_backup_is_the_target_only_without_a_complete_one() {
        let (old, new) = ("2022-04-08-15-52-10", "2022-04-08-15-52-20");
        let entry =
            |timestamp: &str, status| SnapshotEntry { label: "l".to_owned(), timestamp: timestamp.to_owned(), status };
        let all = [entry(old, SnapshotStatus::Incomplete), entry(new, SnapshotStatus::Complete)];
        let ids = |timestamps: &[&str]| timestamps.iter().map(|at| SnapshotId::new("l", at).unwrap()).collect();
        let chosen = |meant: &[&str], unfinished: &[&str]| DropPlan {
            targets: ids(meant),
            unfinished: ids(unfinished),
            are_unfinished: meant == [old],
            leaves_objects: false,
        };
        assert_eq!(DropPlan::of(&all, None).unwrap(), chosen(&[new], &[old]));
        assert_eq!(DropPlan::of(&all[..1], None).unwrap(), chosen(&[old], &[]));
        assert_eq!(DropPlan::of(&all, Some(old)).unwrap(), chosen(&[old], &[]));
        assert_eq!(DropPlan::of(&all, Some(new)).unwrap(), chosen(&[new], &[]));
        assert_eq!(DropPlan::of(&all, Some("2000-01-01-00-00-00")).unwrap(), DropPlan::default());
    }
}
