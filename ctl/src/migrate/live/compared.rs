//! The results of earlier comparisons, which the standby's cluster keeps.
//!
//! It carries a result over to the partition that a pass puts in place of an earlier version. It discards the result if the
//! partition is downloaded again, if the standby is opened or gets another source, and in a metadata recovery of either side.

use crate::migrate::side::{Cluster, TOO_OLD};
use crate::sql::is_unknown_proc_path;
use coffer_ddl::properties::quoted;
use coffer_stdx::Result;
use std::collections::BTreeMap;
use twox_hash::XxHash64;

/// The version of a partition that was never loaded.
pub(super) const EMPTY_VERSION: u64 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Comparison {
    /// The standby's partition.
    pub(super) partition_id: u64,
    /// `table.partition`, for people.
    pub(super) name: String,
    /// The newest version that was equal.
    pub(super) version: u64,
    /// What differed at a later version; empty if nothing did.
    pub(super) differences: String,
}

/// By [`key`].
pub(super) type Comparisons = BTreeMap<String, Comparison>;

/// Identifies what was compared. `source` has the ids of the source's cluster and database, and its recovery epoch.
pub(super) fn key(source: &str, source_partition: u64, columns: &str) -> String {
    format!("{source_partition}-{:016x}", XxHash64::oneshot(0, format!("{source} {columns}").as_bytes()))
}

/// The recovery epoch of a cluster; `None` for release 0.3.0 and earlier, which do not tell.
pub(super) async fn epoch(cluster: &mut Cluster) -> Result<Option<String>> {
    match cluster.query("SHOW PROC '/metadata_export'").await {
        Err(error) if is_unknown_proc_path(&error) => Ok(None),
        rows => Ok(rows?.first().map(|row| row.get("RecoveryEpoch").to_owned())),
    }
}

/// `None` if the cluster keeps no results, because it has release 0.4.0 or earlier.
pub(super) async fn load(target: &mut Cluster, database: &str) -> Result<Option<Comparisons>> {
    let rows = match target.query(&format!("SHOW PROC {}", quoted(&format!("/standbys/{database}")))).await {
        Err(error) if is_unknown_proc_path(&error) || TOO_OLD.contains(&error.number()) => return Ok(None),
        rows => rows?,
    };
    let mut all = Comparisons::new();
    for row in rows.iter().filter(|row| !row.get("Key").is_empty()) {
        let comparison = Comparison {
            partition_id: row.number("PartitionId")?,
            name: format!("{}.{}", row.get("TableName"), row.get("PartitionName")),
            version: row.number("EqualVersion")?,
            differences: row.get("Differences").to_owned(),
        };
        all.insert(row.get("Key").to_owned(), comparison);
    }
    Ok(Some(all))
}

pub(super) async fn save(target: &mut Cluster, database: &str, results: &Comparisons) -> Result<()> {
    let item = |(key, one): (&String, &Comparison)| {
        format!("({}, {}, {}, {})", one.partition_id, quoted(key), one.version, quoted(&one.differences))
    };
    let items = Vec::from_iter(results.iter().map(item)).join(", ");
    target.query(&format!("ADMIN CONFIRM COMPARISON FOR DATABASE `{database}` {items}")).await.map(drop)
}

/// Describes the partitions that differ, if any does.
pub(super) fn differing<'a>(all: impl IntoIterator<Item = &'a Comparison>) -> Option<String> {
    let mut differing = all.into_iter().filter(|one| !one.differences.is_empty());
    let first = differing.next()?;
    let others =
        Some(differing.count()).filter(|count| *count > 0).map(|count| format!("; so do {count} more partition(s)"));
    Some(format!(
        "partition {} differs on the target in: {}{}",
        first.name,
        first.differences,
        others.unwrap_or_default()
    ))
}
