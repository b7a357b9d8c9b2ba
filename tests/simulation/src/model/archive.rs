//! How far back an archive must reach, by the rules in `docs/retention.md`.

use super::Model;
use std::ops::RangeInclusive;

/// A listed range of recovery points.
#[derive(Debug)]
pub(crate) struct Range {
    /// The label of the snapshot that it starts from.
    pub(crate) label: String,
    pub(crate) times: RangeInclusive<u64>,
}

/// The changes within an archive's `continuous_retention`, by the times at which they were sent.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    pub(crate) listed: Vec<u64>,
    pub(crate) lost: Vec<u64>,
}

impl Model {
    /// Compares `ranges` with the changes since a schedule's first run after `calm_ms`. Since then there has been no fault,
    /// no new policy, and no interval between two runs that looks like a clock jump.
    pub(crate) fn judge_archive(
        &self,
        name: &str,
        repository: &str,
        database: usize,
        calm_ms: u64,
        ranges: &[Range],
    ) -> Reach {
        let schedule = &self.schedules[name];
        let policy = schedule.policy();
        // After a step of the clock, a name that two databases have had leaves a label's owner open. The stored id decides.
        let known = Vec::from_iter(self.snapshots.iter().filter(|one| self.database_of(&one.label) == Some(database)));
        let is_its = |label: &str| match self.database_of(label) {
            Some(owner) => owner == database,
            None => {
                self.original(label).is_some_and(|open| known.iter().any(|one| one.info.source == open.info.source))
            }
        };
        let is_own = |label: &str| label.starts_with(&format!("{name}_")) && is_its(label);
        let ranges: Vec<&Range> = ranges.iter().filter(|range| is_its(&range.label)).collect();
        let runs: Vec<_> = self
            .snapshots
            .iter()
            .filter(|one| one.repository == repository && is_own(&one.label))
            .filter(|one| self.original(&one.label).is_some_and(|run| run.written_ms >= calm_ms))
            .collect();
        let (Some(retention_ms), Some(newest), Some(oldest)) = (policy.archive_ms(), runs.last(), runs.first()) else {
            return Reach::default();
        };
        let (horizon_ms, slack_ms, mut reach) = (newest.dated_ms - retention_ms, self.tolerance_ms(), Reach::default());
        // A held snapshot keeps the changes after it for twice the retention.
        let base =
            runs.iter().find(|run| run.exists() && !(run.has_hold_object && run.dated_ms <= horizon_ms - retention_ms));
        for sent_ms in self.databases[database].changes_since(oldest.written_ms.max(horizon_ms)) {
            let has_it =
                |range: &&Range| *range.times.start() <= sent_ms + slack_ms && sent_ms <= range.times.end() + slack_ms;
            match ranges.iter().any(has_it) {
                true => reach.listed.push(sent_ms),
                false if policy.promise_ms().is_some() || base.is_some_and(|base| base.written_ms <= sent_ms) => {
                    reach.lost.push(sent_ms)
                }
                // Without a promise, the `keep_` rules may have left no snapshot from before the change.
                false => {}
            }
        }
        reach
    }

    /// Whether a database's rows or definitions may have changed within these times of its leader's clock.
    pub(crate) fn may_have_changed(&self, database: usize, times: &std::ops::Range<u64>) -> bool {
        let (known, from_ms, to_ms) = (
            &self.databases[database],
            times.start.saturating_sub(self.tolerance_ms()),
            times.end + self.tolerance_ms(),
        );
        known.during(from_ms, to_ms).len() > 1
            || self.sent(known.cluster, "ALTER TABLE", from_ms).iter().any(|one| one.sent_ms <= to_ms)
    }

    /// Whether a database's archive may be interrupted after `at_ms`: a later segment does not continue it, or one of the
    /// causes in `docs/undo.md` has occurred.
    pub(crate) fn may_have_gap(&self, repository: &str, database: usize, at_ms: u64) -> bool {
        let (segments, is_its) =
            (self.segments(repository), |label| self.database_of(label).is_none_or(|one| one == database));
        let is_stored =
            |folder: &String| segments.iter().any(|one| one.folder == folder && one.object.removed_ms.is_none());
        let mut later = segments.iter().filter(|one| one.head.start_ms >= at_ms && is_its(&one.head.label));
        later.any(|one| !one.head.previous.as_ref().is_some_and(is_stored))
            || self.has_rolled_back
            || self
                .objects_in(repository, "archive/cuts/")
                .any(|(path, cut)| !path.contains('_') && cut.existed_since(at_ms))
            || self.damage_of_points(repository, database, 0).is_some()
            || self.snapshots.iter().any(|one| one.drop_sent() && is_its(&one.label))
    }
}
