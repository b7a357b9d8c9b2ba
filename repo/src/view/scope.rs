//! The databases and times that a listing is about. Pure.

use crate::format::kind::Kind;
use crate::format::layout::SnapshotId;
use crate::format::summary::SnapshotSummary;
use coffer_stdx::simulation::is_planted;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// How many snapshots up to the first wanted time are in scope. A restore falls back on them if the newest is unusable.
const EARLIER_SNAPSHOTS: usize = 32;

/// The snapshots whose state a caller relies on.
///
/// A listing names the other snapshots too, but may describe them from an old read or from the index. It then does not
/// show whether their `__info_` objects are still intact.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scope {
    /// `None` for all databases.
    pub(crate) databases: Option<BTreeSet<String>>,
    times: RangeInclusive<u64>,
    /// The cluster and database ids of further databases.
    pub(crate) sources: BTreeSet<(String, u64)>,
    /// See [`Scope::best_at`].
    pub(crate) best_at_ms: Option<u64>,
}

impl Scope {
    /// All databases at all times.
    pub const ALL: Scope = Scope { databases: None, times: 0..=u64::MAX, sources: BTreeSet::new(), best_at_ms: None };

    /// The databases that ever had one of these names, at all times.
    pub fn databases<'a>(names: impl IntoIterator<Item = &'a str>) -> Scope {
        Scope { databases: Some(names.into_iter().map(str::to_owned).collect()), ..Scope::ALL }
    }

    /// Narrows the scope to what a restore to one of these times may use, in milliseconds since 1970 UTC.
    #[must_use]
    pub fn during(self, times: RangeInclusive<u64>) -> Scope {
        Scope { times, ..self }
    }

    /// Adds a database, whatever names it had.
    #[must_use]
    pub fn and_database(mut self, cluster_id: &str, database_id: u64) -> Scope {
        self.sources.insert((cluster_id.to_owned(), database_id));
        self
    }

    /// Narrows the scope to what decides each database's best point for this time, and where its timelines end. The other
    /// snapshots and segments of a database are taken to be intact, unless something in its history is irregular.
    #[must_use]
    pub fn best_at(self, at_ms: u64) -> Scope {
        // The simulation runs statements both ways, and compares their results.
        Scope { best_at_ms: (!is_planted("full-survey")).then_some(at_ms), ..self }
    }

    /// The same scope without [`Scope::best_at`].
    pub(super) fn widened(&self) -> Scope {
        Scope { best_at_ms: None, ..self.clone() }
    }

    pub(crate) fn has_name(&self, database: &str) -> bool {
        self.databases.as_ref().is_none_or(|names| names.contains(database))
    }

    /// The `known` snapshots that are in scope. `archived` has the cluster and database ids of the databases that had a
    /// wanted name only in the archive.
    pub(super) fn select(
        &self,
        mut known: Vec<&SnapshotSummary>,
        archived: &BTreeSet<(String, u64)>,
    ) -> BTreeSet<SnapshotId> {
        fn source(one: &SnapshotSummary) -> (&str, u64) {
            (&one.cluster_id, one.database_id)
        }
        let named = known.iter().copied().filter(|one| self.has_name(&one.database)).map(source);
        let sources: BTreeSet<_> =
            named.chain(archived.iter().chain(&self.sources).map(|(cluster, id)| (cluster.as_str(), *id))).collect();
        known.retain(|one| sources.contains(&source(one)) && one.backup_time_ms <= *self.times.end());
        known.sort_by_key(|one| (source(one), Reverse(one.backup_time_ms)));
        let of_databases = known.chunk_by(|left, right| source(left) == source(right)).flat_map(|all| {
            let all = self.best_at_ms.and_then(|at_ms| best(all, at_ms)).unwrap_or(all);
            all.iter().take(all.partition_point(|one| one.backup_time_ms > *self.times.start()) + EARLIER_SNAPSHOTS)
        });
        of_databases.map(|one| one.id.clone()).collect()
    }
}

/// Of one database's snapshots, newest first, those that a restore to `at_ms` chooses from if they are intact: back to the
/// last whole one of a schedule, which may start a segment. `None` if the order of the runs contradicts their dates.
fn best<'a, 'b>(all: &'a [&'b SnapshotSummary], at_ms: u64) -> Option<&'a [&'b SnapshotSummary]> {
    let mut later = BTreeMap::new();
    let is_ordered = all
        .iter()
        .flat_map(|one| &one.schedule)
        .all(|tag| later.insert(&tag.id, tag.sequence).is_none_or(|next| tag.sequence < next));
    let earlier = &all[all.partition_point(|one| one.backup_time_ms > at_ms)..];
    let is_whole = |one: &&SnapshotSummary| !one.partial && matches!(one.kind(), Kind::Tables | Kind::Global);
    let last =
        earlier.iter().position(|one| is_whole(one) && one.schedule.is_some()).or(earlier.iter().position(is_whole));
    is_ordered.then(|| &earlier[..last.map_or(earlier.len(), |at| at + 1)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::info::Content;

    /// Database 1 is called `old` until time 50 and then `new`. Database 2 is called `other`.
    fn snapshot(database_id: u64, backup_time_ms: u64) -> SnapshotSummary {
        let name = if database_id == 2 {
            "other"
        } else if backup_time_ms <= 50 {
            "old"
        } else {
            "new"
        };
        SnapshotSummary {
            id: SnapshotId::new(&format!("s{database_id}_{backup_time_ms}"), "2022-04-08-15-52-29").unwrap(),
            database: name.to_owned(),
            database_properties: Default::default(),
            database_id,
            cluster_id: "c".to_owned(),
            backup_time_ms,
            content: Content::All,
            incremental: false,
            partial: false,
            new_bytes: 0,
            reused_bytes: 0,
            schedule: None,
        }
    }

    #[test]
    fn a_scope_follows_renames_and_includes_the_snapshots_that_lead_to_its_times() {
        let all = Vec::from_iter((1..=100).flat_map(|ms| [snapshot(1, ms), snapshot(2, ms)]));
        for (scope, archived, databases, times) in [
            (Scope::databases(["old"]), None, &[1][..], 1..=100),
            (Scope::databases(["new"]).during(60..=60), None, &[1], 29..=60),
            (Scope::databases(["new", "other"]).during(60..=70), None, &[1, 2], 29..=70),
            (Scope::ALL.during(u64::MAX..=u64::MAX), None, &[1, 2], 69..=100),
            (Scope::databases(["briefly"]), Some(("c".to_owned(), 2)), &[2], 1..=100),
            (Scope::databases([]), None, &[], 1..=100),
        ] {
            let expected = times.flat_map(|ms| databases.iter().map(move |id| snapshot(*id, ms).id));
            assert_eq!(
                scope.select(all.iter().collect(), &BTreeSet::from_iter(archived)),
                expected.collect(),
                "{scope:?}"
            );
        }
    }
}
