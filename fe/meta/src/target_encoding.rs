//! The compact log encoding of restore targets: a few bytes per tablet instead of a JSON object.
//!
//! A restore of 300,000 tablets is one log entry. Before ids are assigned, tablets differ only in their replica
//! placement and their source tablet. Placements repeat, so they are dictionary-encoded; sources are consecutive, so
//! they are run-length encoded. Targets with real ids and older log entries use plain JSON, which is also read.

use crate::catalog::job::RestoreTarget;
use crate::catalog::table::{Partition, Table, Tablet};
use coffer_proto::ids::{BackendId, TableId, TabletId};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::HashMap;

#[derive(Serialize, Deserialize)]
struct EncodedTarget {
    table: Table,
    into: Option<TableId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    sources: Vec<(TabletId, TabletId)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaces: Option<TableId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    packed: Option<Packed>,
}

#[derive(Default, Serialize, Deserialize)]
struct Packed {
    /// The bucket count of each partition, in order.
    buckets: Vec<usize>,
    /// The distinct replica placements.
    places: Vec<Vec<BackendId>>,
    /// Each tablet's index into `places`.
    at: Vec<usize>,
    /// Runs of consecutive source tablets, as first id and length.
    runs: Vec<(u64, u64)>,
}

/// Writes the targets, in compact form where possible. For `#[serde(with)]`.
pub(super) fn serialize<S: Serializer>(targets: &[RestoreTarget], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(targets.iter().map(write))
}

/// Reads targets in compact or plain form. For `#[serde(with)]`.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<RestoreTarget>, D::Error> {
    let written = Vec::<EncodedTarget>::deserialize(deserializer)?;
    written
        .into_iter()
        .map(|one| read(one).ok_or_else(|| D::Error::custom("tablets of a restore do not add up")))
        .collect()
}

/// Whether the target has placeholder ids (0, 1, ... in order), as the compact encoding requires.
fn has_placeholder_ids(target: &RestoreTarget) -> bool {
    let tablets = target.table.tablets().map(|(_, tablet)| tablet.id.0);
    tablets.eq(0..target.sources.len() as u64)
        && target.sources.iter().map(|(at, _)| at.0).eq(0..target.sources.len() as u64)
}

fn write(target: &RestoreTarget) -> EncodedTarget {
    let RestoreTarget { table, into, sources, replaces } = target;
    if !has_placeholder_ids(target) {
        let (table, sources) = (table.clone(), sources.clone());
        return EncodedTarget { table, into: *into, sources, replaces: *replaces, packed: None };
    }
    let mut packed = Packed::default();
    let mut known: HashMap<&[BackendId], usize> = HashMap::new();
    for (_, tablet) in table.tablets() {
        let next = known.len();
        let at = *known.entry(&tablet.replicas).or_insert(next);
        if at == next {
            packed.places.push(tablet.replicas.clone());
        }
        packed.at.push(at);
    }
    for (_, source) in sources {
        match packed.runs.last_mut() {
            Some((first, count)) if *first + *count == source.0 => *count += 1,
            _ => packed.runs.push((source.0, 1)),
        }
    }
    packed.buckets = table.partitions.values().map(|partition| partition.tablets.len()).collect();
    let bare = |partition: &Partition| Partition {
        name: partition.name.clone(),
        range: partition.range.clone(),
        tablets: Vec::new(),
        ..*partition
    };
    let table = Table {
        name: table.name.clone(),
        schema: table.schema.clone(),
        partition_columns: table.partition_columns.clone(),
        partitioning: table.partitioning,
        bucket_columns: table.bucket_columns.clone(),
        properties: table.properties.clone(),
        comment: table.comment.clone(),
        partitions: table.partitions.iter().map(|(id, partition)| (*id, bare(partition))).collect(),
        ..*table
    };
    EncodedTarget { table, into: *into, sources: Vec::new(), replaces: *replaces, packed: Some(packed) }
}

/// Decodes a target; `None` if its counts are inconsistent.
fn read(written: EncodedTarget) -> Option<RestoreTarget> {
    let EncodedTarget { mut table, into, mut sources, replaces, packed } = written;
    if let Some(packed) = packed {
        let count = packed.runs.iter().try_fold(0u64, |sum, (_, count)| sum.checked_add(*count))?;
        if count != packed.at.len() as u64 || packed.buckets.len() != table.partitions.len() {
            return None;
        }
        let mut at = packed.at.iter();
        let mut next = 0;
        for (partition, buckets) in table.partitions.values_mut().zip(packed.buckets) {
            for _ in 0..buckets {
                let replicas = packed.places.get(*at.next()?)?.clone();
                partition.tablets.push(Tablet { id: TabletId(next), replicas });
                next += 1;
            }
        }
        at.next().is_none().then_some(())?;
        let all = packed.runs.iter().flat_map(|(first, count)| *first..first.saturating_add(*count));
        sources = (0..).map(TabletId).zip(all.map(TabletId)).collect();
    }
    Some(RestoreTarget { table, into, sources, replaces })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::table;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Wrapped {
        #[serde(with = "super")]
        targets: Vec<RestoreTarget>,
    }

    /// A target as the RESTORE planner produces it.
    fn planned() -> RestoreTarget {
        let mut table = table("b", &["p1", "p2", "p3"]);
        let mut sources = Vec::new();
        for partition in table.partitions.values_mut() {
            for tablet in &mut partition.tablets {
                let at = sources.len() as u64;
                sources.push((TabletId(at), TabletId(if at < 4 { 700 + at } else { 90 - at })));
                *tablet = Tablet { id: TabletId(at), replicas: vec![BackendId(1 + at % 2), BackendId(3)] };
            }
        }
        RestoreTarget { table, into: Some(TableId(7)), sources, replaces: None }
    }

    #[test]
    fn packed_and_plain_targets_round_trip() {
        let plan = planned();
        let mut other = plan.clone();
        other.sources.swap(0, 1);
        let targets = vec![plan, RestoreTarget { into: None, replaces: Some(TableId(9)), ..other }];
        let text = serde_json::to_string(&Wrapped { targets: targets.clone() }).unwrap();
        assert_eq!(text.matches("\"packed\"").count(), 1);
        assert_eq!(serde_json::from_str::<Wrapped>(&text).unwrap().targets, targets);
        // The plain form of older logs is still readable.
        let old = format!("{{\"targets\":{}}}", serde_json::to_string(&targets).unwrap());
        assert_eq!(serde_json::from_str::<Wrapped>(&old).unwrap().targets, targets);
    }

    #[test]
    fn inconsistent_counts_are_refused() {
        let text = serde_json::to_string(&Wrapped { targets: vec![planned()] }).unwrap();
        for (good, bad) in [
            ("\"runs\":[[700,4]", "\"runs\":[[700,5]"),
            ("\"runs\":[[700,4]", "\"runs\":[[700,18446744073709551615]"),
            ("\"buckets\":[2,2,2]", "\"buckets\":[2,2,1]"),
            ("\"buckets\":[2,2,2]", "\"buckets\":[2,2]"),
            ("\"at\":[0,1", "\"at\":[0,9"),
        ] {
            assert!(text.contains(good), "{text}");
            assert!(serde_json::from_str::<Wrapped>(&text.replace(good, bad)).is_err(), "{bad}");
        }
    }
}
