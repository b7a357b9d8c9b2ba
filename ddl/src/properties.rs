//! The table properties that CREATE TABLE prints in a form of their own.

use std::collections::BTreeMap;

/// Replicas per tablet.
pub const REPLICATION_NUM: &str = "replication_num";
/// The same in the form with tags.
pub const REPLICATION_ALLOCATION: &str = "replication_allocation";
/// The table was made with BUCKETS AUTO: its buckets are the default of that time.
pub const AUTO_BUCKET: &str = "_auto_bucket";
/// The only tag of backends.
pub const DEFAULT_TAG: &str = "tag.location.default";
/// Starts the keys of index definitions. No property that a statement may set starts with it.
pub const INDEX_PREFIX: &str = "index:";

/// The value of [`REPLICATION_ALLOCATION`] for a number of replicas.
pub fn show_allocation(replicas: u32) -> String {
    format!("{DEFAULT_TAG}: {replicas}")
}

/// The definitions in a table's properties, and its other properties.
pub fn index_definitions(properties: &BTreeMap<String, String>) -> (Vec<&str>, Vec<(&String, &String)>) {
    let (indexes, others): (Vec<_>, Vec<_>) = properties.iter().partition(|(key, _)| key.starts_with(INDEX_PREFIX));
    (indexes.into_iter().map(|(_, written)| written.as_str()).collect(), others)
}

/// A text in double quotes, as properties and partition values are written.
pub fn quoted(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}
