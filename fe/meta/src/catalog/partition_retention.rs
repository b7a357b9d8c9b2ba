//! Partition retention: the StarRocks and Doris properties that keep only a table's newest partitions. No I/O.

use super::table::{Partition, Table};
use coffer_proto::ids::PartitionId;
use coffer_table::calendar::DAY_US;
use coffer_table::{Bound, Scalar};
use std::collections::BTreeMap;

/// StarRocks: the number of partitions to keep, counting only those whose range has begun.
pub const LIVE_NUMBER: &str = "partition_live_number";
/// Doris: the number of partitions to keep, counting only those whose range has ended.
pub const RETENTION_COUNT: &str = "partition.retention_count";
pub const KEYS: [&str; 2] = [LIVE_NUMBER, RETENTION_COUNT];

/// The retention property that is set, and its count. `None` if unset or below 1, which keeps every partition.
pub fn limit(properties: &BTreeMap<String, String>) -> Option<(&'static str, usize)> {
    KEYS.into_iter().find_map(|key| Some((key, properties.get(key)?.trim().parse().ok().filter(|count| *count > 0)?)))
}

/// The partitions that have expired at `now_ms`, in UTC.
pub fn expired(table: &Table, now_ms: u64) -> Vec<PartitionId> {
    let Some((key, count)) = limit(&table.properties) else { return Vec::new() };
    let now_us = i64::try_from(now_ms.saturating_mul(1_000)).unwrap_or(i64::MAX);
    let counts = |partition: &&Partition| {
        let bound = partition
            .range
            .as_ref()
            .and_then(|range| if key == LIVE_NUMBER { range.lower.first() } else { range.upper.first() });
        match bound {
            Some(Bound::Min) => true,
            Some(Bound::Value(Scalar::Date(days))) => i64::from(*days) * DAY_US <= now_us,
            Some(Bound::Value(Scalar::DateTime(micros))) => *micros <= now_us,
            Some(Bound::Value(Scalar::Int(_)) | Bound::Max) | None => false,
        }
    };
    let mut past: Vec<&Partition> = table.partitions.values().filter(counts).collect();
    past.sort_by_key(|partition| partition.range.as_ref().map(|range| &range.lower));
    past.iter().rev().skip(count).map(|partition| partition.id).collect()
}

/// Turns retention off if it would drop one of the `restored` partitions, and then returns a warning.
pub(crate) fn disable_if_restored_expire(table: &mut Table, restored: &[PartitionId], now_ms: u64) -> Option<String> {
    let (key, count) = limit(&table.properties)?;
    expired(table, now_ms).iter().find(|id| restored.contains(id))?;
    table.properties.retain(|key, _| !KEYS.contains(&key.as_str()));
    Some(format!(
        "table '{0}': {key} was removed, because it would drop restored partitions; ALTER TABLE {0} SET (\"{key}\" = \
         \"{count}\") sets it again",
        table.name
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_table::KeyRange;

    #[test]
    fn only_the_newest_past_partitions_stay_and_a_restore_is_spared() {
        let mut table = crate::fixtures::table("t", &["d0", "d1", "d2", "d3", "d4"]);
        let day = |days| vec![Bound::Value(Scalar::Date(days))];
        for (partition, days) in table.partitions.values_mut().zip(0..) {
            partition.range = Some(KeyRange::new(day(days), day(days + 1)));
        }
        let ids: Vec<PartitionId> = table.partitions.keys().copied().collect();
        let during_day_3 = 3 * 86_400_000 + 1;
        for (key, count, gone) in
            [(LIVE_NUMBER, "-1", &[][..]), (RETENTION_COUNT, "2", &[ids[0]]), (LIVE_NUMBER, "2", &[ids[1], ids[0]])]
        {
            table.properties = BTreeMap::from([(key.to_owned(), count.to_owned())]);
            assert_eq!(expired(&table, during_day_3), gone, "{key} {count}");
        }
        assert_eq!(disable_if_restored_expire(&mut table, &ids[2..], during_day_3), None);
        assert!(disable_if_restored_expire(&mut table, &ids[1..], during_day_3).unwrap().contains(LIVE_NUMBER));
        assert_eq!(expired(&table, during_day_3), []);
    }
}
