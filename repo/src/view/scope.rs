//! The databases and times that a listing is about. Pure.

use crate::format::layout::SnapshotId;
use crate::format::summary::SnapshotSummary;
use std::cmp::Reverse;
use std::collections::BTreeSet;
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
}

impl Scope {
    /// All databases at all times.
    pub const ALL: Scope = Scope { databases: None, times: 0..=u64::MAX };

    /// The databases that ever had one of these names, at all times.
    pub fn databases<'a>(names: impl IntoIterator<Item = &'a str>) -> Scope {
        Scope { databases: Some(names.into_iter().map(str::to_owned).collect()), ..Scope::ALL }
    }

    /// Narrows the scope to what a restore to one of these times may use, in milliseconds since 1970 UTC.
    #[must_use]
    pub fn during(self, times: RangeInclusive<u64>) -> Scope {
        Scope { times, ..self }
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
        let sources: BTreeSet<_> = named.chain(archived.iter().map(|(cluster, id)| (cluster.as_str(), *id))).collect();
        known.retain(|one| sources.contains(&source(one)) && one.backup_time_ms <= *self.times.end());
        known.sort_by_key(|one| (source(one), Reverse(one.backup_time_ms)));
        let of_databases = known.chunk_by(|left, right| source(left) == source(right)).flat_map(|all| {
            all.iter().take(all.partition_point(|one| one.backup_time_ms > *self.times.start()) + EARLIER_SNAPSHOTS)
        });
        of_databases.map(|one| one.id.clone()).collect()
    }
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
