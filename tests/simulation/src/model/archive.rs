//! How far back an archive must reach, and how far it may, by the rules in `docs/undo.md`.

use super::Model;
use super::retention::Keep;
use std::ops::RangeInclusive;

/// A listed range of recovery points.
#[derive(Debug)]
pub(crate) struct Range {
    /// The label of the snapshot that it starts from.
    pub(crate) label: String,
    pub(crate) times: RangeInclusive<u64>,
}

impl Model {
    /// Why `ranges` break the `continuous_retention` of a schedule, if they do. Since `calm_ms` there has been no fault,
    /// no new policy, and no interval between two runs that Coffer could take for a clock jump.
    pub(crate) fn judge_archive(&self, name: &str, database: usize, calm_ms: u64, ranges: &[Range]) -> Option<String> {
        let schedule = &self.schedules[name];
        let policy = schedule.policies.last()?;
        let is_own = |label: &str| label.starts_with(&format!("{name}_")) && self.database_of(label) == Some(database);
        let ranges: Vec<&Range> = ranges.iter().filter(|range| is_own(&range.label)).collect();
        let runs: Vec<_> = self
            .snapshots
            .iter()
            .filter(|one| !one.is_copy && one.written_ms >= calm_ms && is_own(&one.label))
            .collect();
        let horizon_ms = runs.last()?.dated_ms - policy.archive_ms?;

        let oldest_ms = runs.iter().find(|run| run.exists())?.written_ms;
        for sent_ms in self.databases[database].changes_since(oldest_ms.max(horizon_ms)) {
            let holds_it = |range: &&Range| {
                *range.times.start() <= sent_ms + self.tolerance_ms()
                    && sent_ms <= range.times.end() + self.tolerance_ms()
            };
            if !ranges.iter().any(holds_it) {
                return Some(format!("archive: {name} has lost the change of {sent_ms}: {ranges:?}"));
            }
        }

        // Without a `keep_` property, the schedule does not prune.
        let base = runs.iter().rfind(|run| run.dated_ms < horizon_ms).filter(|_| policy.keep != Keep::default())?;
        let stale =
            ranges.iter().find(|range| range.times.start() + self.tolerance_ms() < base.dated_ms && base.exists())?;
        Some(format!("leftovers: {name} should have expired its archive before {}: {stale:?}", base.label))
    }
}
