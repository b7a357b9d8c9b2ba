//! Works out from SHOW SNAPSHOT and SHOW VERIFY which partitions of a damaged snapshot cannot be restored.

use crate::cluster::{Row, Table};
use serde::Deserialize;
use std::collections::BTreeSet;

/// An entry of the `Damage` column of SHOW VERIFY.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct DamagedObject {
    pub(crate) object: String,
    pub(crate) problem: String,
    pub(crate) snapshots: Vec<String>,
    /// As `database.table.partition`.
    pub(crate) partitions: Vec<String>,
    truncated: bool,
}

pub(crate) fn objects(verification: Row<'_>) -> Vec<DamagedObject> {
    serde_json::from_str(verification.get("Damage")).unwrap_or_default()
}

/// A snapshot's status without the parts that are meant for a SQL client.
pub(crate) fn describe(status: &str) -> String {
    status.replace("ERROR: ", "").replace("; see SHOW VERIFY", "")
}

/// The lost partitions of a damaged snapshot, or `None` if no complete list is known. That is so if another cluster
/// found the damage, the job's record has expired, or its list was truncated.
pub(crate) fn lost_partitions(snapshot: Row<'_>, verifications: &Table) -> Option<BTreeSet<String>> {
    let (label, status) = (snapshot.get("Snapshot"), snapshot.get("Status"));
    if status.contains("all rows can still be restored") {
        return Some(BTreeSet::new());
    }
    let only = status.split_once("; partition ").and_then(|(_, rest)| rest.split_once(" cannot be restored"));
    if let Some((partition, _)) = only {
        return Some([partition.to_owned()].into());
    }
    let count: Option<usize> =
        status.split_once(" partitions cannot").and_then(|(start, _)| start.rsplit(' ').next()?.parse().ok());
    let mut lost = BTreeSet::new();
    // A job reports all known damage in its scope. Later jobs on other snapshots may add damage in shared packs.
    for job in verifications.rows().rev().filter(|job| job.get("State") == "FINISHED") {
        let found = objects(job);
        if found.iter().any(|one| one.truncated) || job.number("DamagedObjects") != Some(found.len() as u64) {
            return None;
        }
        let own = found.into_iter().filter(|one| one.snapshots.iter().any(|name| name == label));
        lost.extend(own.flat_map(|one| one.partitions));
        let covers = job.optional("SnapshotName").is_none_or(|name| name == label)
            && job.optional("Schedule").is_none_or(|name| name == snapshot.get("Schedule"));
        if covers {
            let is_latest = job.get("FinishedTime") >= snapshot.get("LastChecked");
            return (is_latest && lost.len() >= count.unwrap_or(1)).then_some(lost);
        }
    }
    None
}
