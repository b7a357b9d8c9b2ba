//! Determines for each partition whether the target matches the snapshot, and how the source has changed since.
//!
//! A partition's id and version identify its content. If both sides are still at the snapshot's version, their rows and
//! checksums are compared. If the source has changed, the change is listed and only the target's row count is checked
//! against the snapshot's. No I/O.

use super::plan::{Partition, Partitions};
use super::snapshot::{PartitionVersion, PartitionVersions};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Placeholder partition name in the result for a view.
const VIEW: &str = "(view)";
/// Placeholder partition name in the result for a table's columns.
pub(super) const COLUMNS: &str = "(columns)";
/// The version of a partition that was never loaded.
const FIRST_VERSION: u64 = 1;

/// Column types by column name.
pub(super) type Columns = BTreeMap<String, String>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub(super) enum Outcome {
    /// Rows and checksums are the same.
    Equal,
    /// Rows or checksums differ, although nothing was loaded.
    Different {
        /// What differs: `rows` for the row count, or the names of columns.
        what: Vec<String>,
    },
    /// The source accepted loads after the snapshot.
    LoadedAfter,
    /// The source has committed a load that is not visible yet, so the snapshot does not include it.
    Unpublished,
    /// The source partition was truncated or replaced after the snapshot.
    ReplacedAfter,
    /// The partition was added to the source after the snapshot.
    AddedAfter,
    /// The partition was dropped from the source.
    Dropped,
    /// Columns of the source table were added, dropped or changed after the snapshot.
    AlteredAfter {
        what: Vec<String>,
    },
    /// The target was modified after the restore.
    TargetChanged {
        /// The change at the source, if it changed too.
        source: Option<Box<Outcome>>,
    },
    Missing,
}

impl Outcome {
    /// Whether the target is missing data or differs from the source.
    pub(super) fn is_wrong(&self) -> bool {
        matches!(self, Outcome::Different { .. } | Outcome::Missing)
    }

    /// Whether the source changed after the snapshot, so that the target needs to catch up.
    pub(super) fn source_changed(&self) -> bool {
        !matches!(self, Outcome::Equal | Outcome::TargetChanged { source: None }) && !self.is_wrong()
    }

    pub(super) fn describe(&self) -> String {
        match self {
            Outcome::Equal => "equal".to_owned(),
            Outcome::Different { what } => format!("DIFFERENT: {}", what.join(", ")),
            Outcome::LoadedAfter => "loaded after the snapshot".to_owned(),
            Outcome::Unpublished => "a committed load is not visible yet, and not in the snapshot".to_owned(),
            Outcome::ReplacedAfter => "emptied or replaced after the snapshot".to_owned(),
            Outcome::AddedAfter => "added after the snapshot".to_owned(),
            Outcome::Dropped => "dropped at the source after the snapshot".to_owned(),
            Outcome::AlteredAfter { what } => format!("altered after the snapshot: {}", what.join(", ")),
            Outcome::TargetChanged { source: None } => "CHANGED at the target after the restore".to_owned(),
            Outcome::TargetChanged { source: Some(source) } => {
                format!("{}, and CHANGED at the target", source.describe())
            }
            Outcome::Missing => "MISSING at the target".to_owned(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Compared {
    pub(super) table: String,
    pub(super) partition: String,
    pub(super) snapshot_version: Option<u64>,
    /// The partition's current version at the source.
    pub(super) source_version: Option<u64>,
    /// Row count of the snapshot's files, if the snapshot lists it.
    pub(super) snapshot_rows: Option<u64>,
    /// Row count at the target, if it was counted.
    pub(super) rows: Option<u64>,
    #[serde(flatten)]
    pub(super) outcome: Outcome,
}

impl Compared {
    fn new(table: &str, partition: &str, outcome: Outcome) -> Compared {
        let (table, partition) = (table.to_owned(), partition.to_owned());
        Compared {
            table,
            partition,
            snapshot_version: None,
            source_version: None,
            snapshot_rows: None,
            rows: None,
            outcome,
        }
    }

    /// Whether the target partition is unmodified, but only its row count could be checked because the source changed.
    pub(super) fn is_only_counted(&self) -> bool {
        self.rows.is_some()
            && matches!(
                self.outcome,
                Outcome::LoadedAfter | Outcome::Unpublished | Outcome::ReplacedAfter | Outcome::Dropped
            )
    }

    /// Flags a target with more rows than the snapshot's files. Fewer is valid, as DELETE and key merging hide rows.
    pub(super) fn check_snapshot_row_count(&mut self) {
        if self.is_only_counted() && self.snapshot_rows.is_some() && self.rows > self.snapshot_rows {
            self.outcome = Outcome::Different { what: vec!["more rows than the snapshot".to_owned()] };
        }
    }
}

/// Classify a table's partitions by ids and versions only. `Equal` here means that the rows still need comparing.
pub(super) fn by_versions(
    table: &str,
    snapshot: &PartitionVersions,
    source: &Partitions,
    target: &Partitions,
) -> Vec<Compared> {
    // Ignore empty partitions that exist only at the target; dynamic partitioning may have created them.
    let loaded = |name: &String| target.get(name).is_some_and(|there| there.version > FIRST_VERSION);
    let names: BTreeSet<&String> =
        snapshot.keys().chain(source.keys()).chain(target.keys().filter(|name| loaded(name))).collect();
    let one = |name: &String| {
        let (mark, now) = (snapshot.get(name), source.get(name));
        let outcome = match (mark, target.get(name)) {
            (None, _) => combine_changes(now.map(|_| Outcome::AddedAfter), loaded(name)),
            (Some(_), None) => Outcome::Missing,
            (Some(mark), Some(there)) => {
                let changed = there.version != mark.version || mark.target_id.is_some_and(|id| id != there.id);
                combine_changes(source_change(mark, now), changed)
            }
        };
        Compared {
            snapshot_version: mark.map(|mark| mark.version),
            source_version: now.map(|now| now.version),
            snapshot_rows: mark.and_then(|mark| mark.rows),
            ..Compared::new(table, name, outcome)
        }
    };
    names.into_iter().map(one).collect()
}

/// How a source partition changed after the snapshot, if it did.
fn source_change(mark: &PartitionVersion, now: Option<&Partition>) -> Option<Outcome> {
    let Some(now) = now else { return Some(Outcome::Dropped) };
    if now.version < mark.version || mark.source_id.is_some_and(|id| id != now.id) {
        return Some(Outcome::ReplacedAfter);
    }
    (now.version > mark.version).then_some(Outcome::LoadedAfter).or(now.unpublished.then_some(Outcome::Unpublished))
}

fn combine_changes(source: Option<Outcome>, target_changed: bool) -> Outcome {
    if target_changed {
        Outcome::TargetChanged { source: source.map(Box::new) }
    } else {
        source.unwrap_or(Outcome::Equal)
    }
}

/// The columns that can be compared: those on both sides with the same type.
pub(super) fn shared(source: &Columns, target: &Columns) -> Vec<String> {
    source.keys().filter(|name| source.get(*name) == target.get(*name)).cloned().collect()
}

/// Report which side changed a table's columns, if the table exists on both sides and its columns differ.
pub(super) fn columns(table: &str, before: Option<&Columns>, source: &Columns, target: &Columns) -> Option<Compared> {
    if source == target || source.is_empty() || target.is_empty() {
        return None;
    }
    let unlike = |other: &Columns| differing_keys(source, other);
    let outcome = match before {
        Some(before) => combine_changes(
            (source != before).then(|| Outcome::AlteredAfter { what: unlike(before) }),
            target != before,
        ),
        None => Outcome::Different { what: unlike(target) },
    };
    Some(Compared::new(table, COLUMNS, outcome))
}

/// Compare a view, given its definition before the backup and its current definition, if any, on each side.
pub(super) fn view(name: &str, before: &str, source: Option<&str>, target: Option<&str>) -> Compared {
    let outcome = match (source, target) {
        (_, None) => Outcome::Missing,
        (None, _) => Outcome::Dropped,
        (Some(now), Some(there)) if now == there => Outcome::Equal,
        (Some(now), _) if now != before => Outcome::ReplacedAfter,
        _ => Outcome::Different { what: vec!["definition".to_owned()] },
    };
    Compared::new(name, VIEW, outcome)
}

/// Entries for a table or view that was created at the source after planning. A view has no partitions.
pub(super) fn added_after_plan(table: &str, source: &Partitions) -> Vec<Compared> {
    if source.is_empty() {
        return vec![Compared::new(table, VIEW, Outcome::AddedAfter)];
    }
    by_versions(table, &BTreeMap::new(), source, &Partitions::new())
}

/// What is compared of a partition.
#[derive(Debug, Default)]
pub(super) struct Fingerprint {
    /// The partition that was read, if the cluster tells. It is not compared.
    pub(super) partition_id: Option<u64>,
    pub(super) rows: u64,
    /// The checksum of whole rows.
    pub(super) of_rows: String,
    /// By column.
    pub(super) checksums: BTreeMap<String, String>,
}

/// `rows` if the row counts differ, and the columns whose checksums do.
pub(super) fn differences(source: &Fingerprint, target: &Fingerprint) -> Vec<String> {
    let rows = (source.rows != target.rows).then(|| "rows".to_owned());
    let mut found = Vec::from_iter(rows.into_iter().chain(differing_keys(&source.checksums, &target.checksums)));
    if found.is_empty() && source.of_rows != target.of_rows {
        found.push("the rows that the values are in".to_owned());
    }
    found
}

fn differing_keys(source: &BTreeMap<String, String>, target: &BTreeMap<String, String>) -> Vec<String> {
    let changed = source.keys().filter(|name| source.get(*name) != target.get(*name));
    changed.chain(target.keys().filter(|name| !source.contains_key(*name))).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::plan::tests::partitions;

    const MARK: PartitionVersion =
        PartitionVersion { version: 3, source_id: Some(1), target_id: Some(1), rows: Some(10) };

    #[test]
    fn versions_decide_which_partitions_are_compared() {
        let snapshot: PartitionVersions = ["a", "b", "c", "d", "e", "f"].map(|name| (name.to_owned(), MARK)).into();
        let source = partitions(&[("a", 3), ("b", 5), ("c", 1), ("e", 3), ("f", 3), ("g", 2)]);
        let target = partitions(&[("a", 3), ("b", 3), ("c", 3), ("d", 3), ("e", 4), ("h", 2), ("i", 1)]);
        let found = by_versions("t", &snapshot, &source, &target);
        let outcomes: Vec<(&str, &Outcome)> = found.iter().map(|c| (c.partition.as_str(), &c.outcome)).collect();
        assert_eq!(
            outcomes,
            [
                ("a", &Outcome::Equal),
                ("b", &Outcome::LoadedAfter),
                ("c", &Outcome::ReplacedAfter),
                ("d", &Outcome::Dropped),
                ("e", &Outcome::TargetChanged { source: None }),
                ("f", &Outcome::Missing),
                ("g", &Outcome::AddedAfter),
                ("h", &Outcome::TargetChanged { source: None }),
            ]
        );
        assert_eq!((found[1].snapshot_version, found[1].source_version), (Some(3), Some(5)));
        assert!(found.iter().filter(|c| c.outcome.is_wrong()).all(|c| c.partition == "f"));
        assert_eq!(found.iter().filter(|c| c.outcome.source_changed()).count(), 4);
        assert!(found.iter().all(|c| !c.outcome.describe().is_empty()));
    }

    #[test]
    fn views_are_compared_by_definition() {
        let different = Outcome::Different { what: vec!["definition".to_owned()] };
        for (source, target, outcome) in [
            (Some("a"), Some("a"), Outcome::Equal),
            // The view was replaced between the plan and the backup.
            (Some("b"), Some("b"), Outcome::Equal),
            (Some("b"), Some("a"), Outcome::ReplacedAfter),
            (Some("a"), Some("b"), different),
            (None, Some("a"), Outcome::Dropped),
            (Some("a"), None, Outcome::Missing),
        ] {
            assert_eq!(view("v", "a", source, target).outcome, outcome, "{source:?} {target:?}");
        }
    }

    #[test]
    fn a_table_added_later_is_listed_with_its_partitions() {
        let found = added_after_plan("t", &partitions(&[("a", 1), ("b", 4)]));
        let said: Vec<_> = found.iter().map(|one| (one.partition.as_str(), one.source_version)).collect();
        assert_eq!(said, [("a", Some(1)), ("b", Some(4))]);
        assert_eq!(added_after_plan("v", &Partitions::new())[0].partition, VIEW);
        assert!(found.iter().all(|one| one.outcome == Outcome::AddedAfter && one.outcome.source_changed()));
    }

    #[test]
    fn differences_are_named() {
        let print = |rows, column: &str, sum: &str| Fingerprint {
            rows,
            checksums: [(column.to_owned(), sum.to_owned())].into(),
            ..Fingerprint::default()
        };
        let swapped = Fingerprint { of_rows: "7".to_owned(), ..print(1, "c", "2") };
        assert_eq!(differences(&print(1, "c", "2"), &swapped), ["the rows that the values are in"]);
        assert_eq!(differences(&print(1, "rows", "2"), &print(1, "rows", "2")), Vec::<String>::new());
        assert_eq!(differences(&print(1, "rows", "1"), &print(1, "rows", "2")), ["rows"]);
        assert_eq!(differences(&print(1, "c", "2"), &print(2, "c", "3")), ["rows", "c"]);
        assert_eq!(differences(&print(1, "c", "2"), &print(1, "d", "2")), ["c", "d"]);
    }

    /// Compare the partition of `MARK`, given its current (id, version) on each side.
    fn now(source: (u64, u64), target: (u64, u64)) -> Compared {
        let side = |(id, version)| {
            [("p".to_owned(), Partition { id, version, unpublished: false, rows: 0, bytes: 0, replicas: 1 })].into()
        };
        by_versions("t", &[("p".to_owned(), MARK)].into(), &side(source), &side(target)).remove(0)
    }

    #[test]
    fn a_truncated_partition_counts_as_replaced_at_any_version() {
        for version in 2..=4 {
            assert_eq!(now((2, version), (1, 3)).outcome, Outcome::ReplacedAfter);
            assert_eq!(now((1, 3), (2, version)).outcome, Outcome::TargetChanged { source: None });
        }
    }

    #[test]
    fn a_change_at_the_target_hides_no_load_at_the_source() {
        let outcome = now((1, 4), (1, 4)).outcome;
        assert!(outcome.source_changed());
        assert_eq!(outcome.describe(), "loaded after the snapshot, and CHANGED at the target");
    }

    #[test]
    fn the_target_cannot_have_more_rows_than_the_snapshot() {
        for (rows, snapshot_rows, wrong) in
            [(9, Some(10), false), (10, Some(10), false), (11, Some(10), true), (11, None, false)]
        {
            let mut one = Compared { rows: Some(rows), snapshot_rows, ..now((1, 4), (1, 3)) };
            one.check_snapshot_row_count();
            assert_eq!(one.outcome.is_wrong(), wrong, "{one:?}");
        }
    }

    #[test]
    fn differing_columns_are_reported_and_not_compared() {
        let of = |all: [(&str, &str); 3]| Columns::from(all.map(|(name, kind)| (name.to_owned(), kind.to_owned())));
        let old = of([("k", "int"), ("n", "int"), ("s", "text")]);
        let new = of([("k", "int"), ("n", "bigint"), ("z", "int")]);
        assert_eq!(shared(&new, &old), ["k"]);
        let outcome = |before, source, target| columns("t", before, source, target).map(|one| one.outcome);
        assert_eq!(outcome(Some(&old), &new, &old).unwrap().describe(), "altered after the snapshot: n, z, s");
        assert_eq!(outcome(Some(&old), &old, &new), Some(Outcome::TargetChanged { source: None }));
        assert_eq!(outcome(Some(&old), &new, &new), None);
        assert!(outcome(None, &new, &old).unwrap().is_wrong());
    }

    #[test]
    fn a_committed_load_that_is_not_visible_is_not_equal() {
        for version in [FIRST_VERSION, 2] {
            let side = |unpublished| {
                [("p".to_owned(), Partition { id: 1, version, unpublished, rows: 0, bytes: 0, replicas: 1 })].into()
            };
            let marks = crate::migrate::snapshot::inferred(&side(false), &side(false), &side(false));
            let outcome = |unpublished| by_versions("t", &marks, &side(unpublished), &side(false)).remove(0).outcome;
            assert_eq!((outcome(false), outcome(true)), (Outcome::Equal, Outcome::Unpublished));
            assert!(outcome(true).source_changed());
        }
    }
}
