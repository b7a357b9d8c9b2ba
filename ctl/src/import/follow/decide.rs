//! Decides what a pass must do to a table. No I/O.

use super::catalog::Observed;
use super::state::{PartitionCopy, TableCopy};
use crate::import::definition::Definition;
use std::collections::{BTreeMap, BTreeSet};

const DYNAMIC_ENABLE: &str = "dynamic_partition.enable";
/// Properties that would drop partitions of the copy, or tie its buckets to those of the table that it replaces.
const OMITTED_PROPERTIES: [&str; 3] = ["partition_live_number", "partition.retention_count", "colocate_with"];

/// Whether nothing has written to the copy of a partition since it was verified.
pub(super) fn is_intact(copy: &PartitionCopy, target: &Observed) -> bool {
    copy.targets.iter().all(|(name, version)| target.versions.get(name) == Some(version))
}

/// Whether `target` is the table that `copy` describes, and neither definition has changed.
pub(super) fn can_update(copy: &TableCopy, source: &Observed, target: &Observed) -> bool {
    let mut recorded = copy.partitions.values().flat_map(|partition| &partition.targets);
    let is_same_table = target.versions.is_empty()
        || recorded.any(|(name, version)| target.versions.get(name).is_some_and(|now| now.keys().eq(version.keys())));
    is_same_table
        && copy.source_schema == source.schema
        && copy.target_schema == target.schema
        && !has_new_column_change(copy.column_change.as_deref(), source)
}

fn has_new_column_change(known: Option<&str>, source: &Observed) -> bool {
    source.column_change.as_deref().is_some_and(|last| known != Some(last))
}

/// Whether the schema changed, or a partition kept its name but not its bounds.
pub(super) fn is_redefined(before: &Observed, now: &Observed) -> bool {
    let clauses: BTreeMap<_, _> =
        before.definition.partitions.iter().flatten().map(|old| (&old.name, &old.clause)).collect();
    let mut partitions = now.definition.partitions.iter().flatten();
    before.schema != now.schema
        || has_new_column_change(before.column_change.as_deref(), now)
        || partitions.any(|new| clauses.get(&new.name).is_some_and(|old| **old != new.clause))
}

/// The source partitions that are new, or that changed on either side.
pub(super) fn outdated(copy: &TableCopy, source: &Observed, target: &Observed) -> BTreeSet<String> {
    let changed = source.versions.iter().filter(|(name, version)| {
        !copy.partitions.get(*name).is_some_and(|known| known.source == **version && is_intact(known, target))
    });
    changed.map(|(name, _)| name.clone()).collect()
}

/// The partitions of `target` that hold no recorded copy of a source partition.
pub(super) fn unrecorded(copy: &TableCopy, target: &Observed) -> Vec<String> {
    let recorded: BTreeSet<&String> = copy.partitions.values().flat_map(|known| known.targets.keys()).collect();
    target.versions.keys().filter(|name| !recorded.contains(name)).cloned().collect()
}

/// Whether overwriting the staged partitions would remove rows of a source partition that was not staged.
pub(super) fn would_lose_rows(published: &TableCopy, staged: &TableCopy, source: &Observed) -> bool {
    let written: BTreeSet<&String> = staged.partitions.values().flat_map(|known| known.targets.keys()).collect();
    published.partitions.iter().any(|(name, known)| {
        let is_kept = source.versions.contains_key(name) && !staged.partitions.contains_key(name);
        is_kept && known.targets.keys().any(|target| written.contains(target))
    })
}

/// Changes a definition so that only the follower adds and drops partitions. Returns a note for each change.
pub(super) fn make_passive(definition: &mut Definition) -> Vec<String> {
    let properties = &mut definition.properties;
    let omitted = properties.extract_if(.., |(key, _)| OMITTED_PROPERTIES.contains(&key.as_str()));
    let mut notes: Vec<String> = omitted.map(|(key, _)| format!("property {key} is dropped")).collect();
    if properties.iter().any(|(key, _)| key.starts_with("dynamic_partition.")) {
        properties.retain(|(key, _)| key != DYNAMIC_ENABLE);
        properties.push((DYNAMIC_ENABLE.to_owned(), "false".to_owned()));
        notes.push("dynamic partitioning is disabled in the copy".to_owned());
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observed(name: &str, id: u64, version: u64) -> Observed {
        Observed { versions: [(name.to_owned(), [(id, version.to_string())].into())].into(), ..Observed::default() }
    }

    fn copy_of(name: &str) -> TableCopy {
        let targets = observed("q", 7, 2).versions;
        let partition = PartitionCopy { source: [(1, 5.to_string())].into(), targets, ..PartitionCopy::default() };
        TableCopy { partitions: [(name.to_owned(), partition)].into(), ..TableCopy::default() }
    }

    #[test]
    fn a_new_id_or_version_on_either_side_is_a_change() {
        let (copy, source, target) = (copy_of("p"), observed("p", 1, 5), observed("q", 7, 2));
        assert!(can_update(&copy, &source, &target) && outdated(&copy, &source, &target).is_empty());
        for changed in [observed("p", 2, 5), observed("p", 1, 4), observed("r", 1, 5)] {
            assert_eq!(outdated(&copy, &changed, &target).len(), 1);
        }
        assert_eq!(outdated(&copy, &source, &observed("q", 7, 3)).len(), 1);
        assert!(!can_update(&copy, &source, &observed("q", 8, 2)));
    }

    #[test]
    fn a_new_column_change_redefines_the_table_but_an_expired_one_does_not() {
        let source = |job: Option<&str>| Observed { column_change: job.map(String::from), ..observed("p", 1, 5) };
        for (known, now, is_new) in [
            (None, Some("8"), true),
            (Some("8"), Some("9"), true),
            (Some("8"), Some("8"), false),
            (Some("8"), None, false),
        ] {
            let copy = TableCopy { column_change: known.map(String::from), ..copy_of("p") };
            assert_eq!(can_update(&copy, &source(now), &observed("q", 7, 2)), !is_new);
            assert_eq!(is_redefined(&source(known), &source(now)), is_new);
        }
    }

    #[test]
    fn two_source_partitions_never_share_a_target() {
        assert!(would_lose_rows(&copy_of("p"), &copy_of("r"), &observed("p", 1, 5)));
        assert!(!would_lose_rows(&copy_of("p"), &copy_of("p"), &observed("p", 1, 5)));
        assert!(!would_lose_rows(&copy_of("p"), &copy_of("r"), &observed("r", 1, 5)));
    }
}
