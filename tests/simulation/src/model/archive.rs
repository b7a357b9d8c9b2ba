//! How far back an archive must reach, and how far it may, by the rules in `docs/undo.md`.

use super::Model;
use super::retention::Keep;
use anyhow::{Result, ensure};
use std::ops::RangeInclusive;

/// A listed range of recovery points.
#[derive(Debug)]
pub(crate) struct Range {
    /// The label of the snapshot that it starts from.
    pub(crate) label: String,
    pub(crate) times: RangeInclusive<u64>,
}

impl Model {
    /// Fails if `ranges` break the `continuous_retention` of a schedule, and else names the checks that applied. Since
    /// `calm_ms` there has been no fault, no new policy, and no interval between two runs that looks like a clock jump.
    pub(crate) fn judge_archive(
        &self,
        name: &str,
        database: usize,
        calm_ms: u64,
        ranges: &[Range],
    ) -> Result<Vec<&'static str>> {
        let schedule = &self.schedules[name];
        let policy = schedule.policy();
        let is_own = |label: &str| label.starts_with(&format!("{name}_")) && self.database_of(label) == Some(database);
        let ranges: Vec<&Range> =
            ranges.iter().filter(|range| self.database_of(&range.label) == Some(database)).collect();
        let runs: Vec<_> = self
            .snapshots
            .iter()
            .filter(|one| !one.is_copy && one.written_ms >= calm_ms && is_own(&one.label))
            .collect();
        let (Some(retention_ms), Some(newest), Some(oldest)) =
            (policy.archive_ms, runs.last(), runs.iter().find(|run| run.exists()))
        else {
            return Ok(Vec::new());
        };
        let (horizon_ms, slack_ms, mut checks) = (newest.dated_ms - retention_ms, self.tolerance_ms(), Vec::new());

        for sent_ms in self.databases[database].changes_since(oldest.written_ms.max(horizon_ms)) {
            let has_it =
                |range: &&Range| *range.times.start() <= sent_ms + slack_ms && sent_ms <= range.times.end() + slack_ms;
            ensure!(ranges.iter().any(has_it), "archive: {name} has lost the change of {sent_ms}: {ranges:?}");
            checks.push("an archive has a change within its retention");
        }

        // Without a `keep_` property, the schedule does not prune.
        // The prune after a run may come before the archive has reached that run, and then counts from the one before.
        let counted_ms = runs.iter().nth_back(1).map_or(0, |run| run.dated_ms - retention_ms);
        let base = runs.iter().rfind(|run| run.dated_ms < counted_ms && run.exists() && policy.keep != Keep::default());
        // A listed range does not say which schedule has archived it, and may be a copy from the other repository.
        let archivers = self.schedules.values().filter(|other| {
            other.cluster == schedule.cluster && other.policies.iter().any(|policy| policy.archive_ms.is_some())
        });
        if let Some(base) = base.filter(|_| archivers.count() == 1) {
            let stale = ranges.iter().find(|range| range.times.start() + slack_ms < base.dated_ms);
            ensure!(
                stale.is_none(),
                "leftovers: {name} should have expired its archive before {}: {stale:?}",
                base.label
            );
            checks.push("an archive has nothing older than its retention needs");
        }
        Ok(checks)
    }
}
