//! The table properties that CREATE TABLE prints specially.

use std::collections::BTreeMap;

/// Replicas per tablet.
pub const REPLICATION_NUM: &str = "replication_num";
/// Replicas per tablet, by location tag.
pub const REPLICATION_ALLOCATION: &str = "replication_allocation";
/// Set if the table was created with BUCKETS AUTO, which gives it the default bucket count at creation time.
pub const AUTO_BUCKET: &str = "_auto_bucket";
/// Set if loads create missing partitions. The value is `list`, a `date_trunc` unit or a `time_slice` interval.
pub const AUTO_PARTITION: &str = "_auto_partition";
/// The quoted column list of the table's ORDER BY clause, which is recorded but has no effect.
pub const ORDER_BY: &str = "_order_by";
/// The next AUTO_INCREMENT id.
pub const NEXT_ID: &str = "_next_id";
/// The property that names the sequence column. Coffer records this in the column, not among the table's properties.
pub const SEQUENCE_COLUMN: &str = "function_column.sequence_col";
/// Properties that only Coffer sets; SQL statements may not set them.
pub const INTERNAL: [&str; 3] = [AUTO_PARTITION, ORDER_BY, NEXT_ID];
/// The only location tag that backends have.
pub const DEFAULT_TAG: &str = "tag.location.default";
/// The prefix of property keys that hold index definitions. Statements cannot set properties with it.
pub const INDEX_PREFIX: &str = "index:";

/// The value of [`REPLICATION_ALLOCATION`] for a number of replicas.
pub fn show_allocation(replicas: u32) -> String {
    format!("{DEFAULT_TAG}: {replicas}")
}

/// The number of replicas that `tag.location.a: 1, tag.location.b: 2` asks for.
pub fn allocated_replicas(allocation: &str) -> Option<u32> {
    allocation.split(',').try_fold(0_u32, |total, part| {
        let (tag, count) = part.split_once(':')?;
        tag.trim().strip_prefix("tag.location.").filter(|name| !name.is_empty())?;
        total.checked_add(count.trim().parse().ok()?)
    })
}

/// Split a table's properties into index definitions and the rest.
pub fn index_definitions(properties: &BTreeMap<String, String>) -> (Vec<&str>, Vec<(&String, &String)>) {
    let (indexes, others): (Vec<_>, Vec<_>) = properties.iter().partition(|(key, _)| key.starts_with(INDEX_PREFIX));
    (indexes.into_iter().map(|(_, written)| written.as_str()).collect(), others)
}

/// Double-quote a string, as used for properties and partition values.
pub fn quoted(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}
