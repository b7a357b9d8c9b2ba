//! The partition versions in the snapshot. Both clusters may have changed since, so each is compared against these.

use super::plan::{Partition, Partitions};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// A partition in the snapshot. TRUNCATE assigns a new id and restarts versions, so compare versions only if ids match.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartitionVersion {
    pub(super) version: u64,
    pub(super) source_id: Option<u64>,
    /// The partition id at the target, as first seen after the restore.
    pub(super) target_id: Option<u64>,
    /// Rows in the partition's files, including deleted rows and rows that are merged by key when read.
    pub(super) rows: Option<u64>,
}

pub(super) type PartitionVersions = BTreeMap<String, PartitionVersion>;

/// Parses each table's partition versions from the `Details` column of SHOW SNAPSHOT. `None` if the column has no table
/// list, as for large snapshots on older frontends.
pub(super) fn from_details(details: &str) -> Option<BTreeMap<String, PartitionVersions>> {
    let name = |of: &Value| of["name"].as_str().map(str::to_owned);
    let partition = |of: &Value| {
        let rows = of["tablets"].as_array().and_then(|all| all.iter().map(|tablet| tablet["rows"].as_u64()).sum());
        Some((
            name(of)?,
            PartitionVersion { version: of["version"].as_u64()?, source_id: of["id"].as_u64(), target_id: None, rows },
        ))
    };
    let table =
        |of: &Value| Some((name(of)?, of["partitions"].as_array()?.iter().map(partition).collect::<Option<_>>()?));
    let details: Value = serde_json::from_str(details).ok()?;
    details["directory"]["tables"].as_array()?.iter().map(table).collect()
}

/// Fallback for `from_details`: takes each version from `target`, clamped to the range from `before` to `source`.
pub(super) fn inferred(before: &Partitions, source: &Partitions, target: &Partitions) -> PartitionVersions {
    let kept = |name: &String| before.get(name).zip(source.get(name)).filter(|(then, now)| then.id == now.id);
    let mark = |(name, seen): (&String, &Partition)| {
        let version = kept(name).map_or(seen.version, |(then, now)| seen.version.max(then.version).min(now.version));
        (
            name.clone(),
            PartitionVersion {
                version,
                source_id: before.get(name).map(|then| then.id),
                ..PartitionVersion::default()
            },
        )
    };
    let lost = before.iter().filter(|(name, _)| kept(name).is_some() && !target.contains_key(*name));
    target.iter().chain(lost).map(mark).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::plan::tests::partitions;

    #[test]
    fn details_yield_ids_versions_and_rows() {
        let details = r#"{"directory": {"tables": [{"name": "t", "id": 5, "partitions": [
            {"name": "p", "id": 6, "version": 3, "tablets": [{"id": 7, "rows": 2}, {"id": 8, "rows": 5}]},
            {"name": "q", "id": 9, "version": 1, "tablets": []}, {"name": "large", "id": 10, "version": 4}]}]}}"#;
        let found = from_details(details).unwrap();
        assert_eq!(
            found["t"]["p"],
            PartitionVersion { version: 3, source_id: Some(6), target_id: None, rows: Some(7) }
        );
        assert_eq!(found["t"]["q"].rows, Some(0));
        assert_eq!((found["t"]["large"].version, found["t"]["large"].rows), (4, None));
        assert_eq!((from_details(r#"{"directory": {"left_out": "much"}}"#), from_details("")), (None, None));
    }

    #[test]
    fn inferred_versions_are_clamped_to_the_source_range() {
        let before = partitions(&[("a", 2), ("b", 2), ("c", 2), ("d", 2)]);
        let source = partitions(&[("a", 2), ("b", 5), ("c", 2), ("d", 2)]);
        let found = inferred(&before, &source, &partitions(&[("a", 3), ("b", 4), ("c", 1)]));
        assert_eq!(found.values().map(|mark| mark.version).collect::<Vec<_>>(), [2, 4, 2, 2]);
        assert!(found.values().all(|mark| mark.source_id == Some(1) && mark.rows.is_none()));
    }
}
