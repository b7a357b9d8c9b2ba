//! Validates the PROPERTIES of tables. Pure.
//!
//! `replication_num` takes effect. The other known keys describe storage or background work that Coffer manages itself
//! or does not do (`ignored_properties`). They are stored and shown, so that statements and backups with them work
//! unchanged. Any other key is rejected by name.

use crate::ignored_properties::{self, Shape};
use coffer_ddl::properties::{DEFAULT_TAG, ORDER_BY, allocated_replicas};
use coffer_fe_meta::catalog::history::HISTORY_RETENTION;
use coffer_fe_meta::catalog::partition_retention;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::duration::duration_or_zero_ms;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits;
use coffer_fe_sql::ast::Properties;
use coffer_table::{ColumnType, Model, Schema};

pub use coffer_ddl::properties::{AUTO_BUCKET, REPLICATION_ALLOCATION, REPLICATION_NUM, show_allocation};
/// The property that names a table's colocation group, whose tables share their replica placement.
pub use coffer_fe_meta::catalog::table::COLOCATE_WITH;
const DYNAMIC: &str = "dynamic_partition.";

/// A property valid only on UNIQUE KEY tables. Its value has no effect: rows with equal keys are always merged on read.
const MERGE_ON_WRITE: &str = "enable_unique_key_merge_on_write";
pub const BLOOM_FILTER_COLUMNS: &str = "bloom_filter_columns";

/// Maximum offset, in time units, in a dynamic partition property. `max_dynamic_partition_num` caps the partitions.
const MAX_PERIOD_OFFSET: i64 = i32::MAX as i64;
/// The dynamic partition properties that have no effect.
const INERT_DYNAMIC: [&str; 3] =
    ["dynamic_partition.hot_partition_num", "dynamic_partition.storage_medium", "dynamic_partition.storage_policy"];
const DYNAMIC_KEYS: [(&str, Shape); 17] = [
    ("buckets", Shape::Between(1, limits::MAX_BUCKETS as i64)),
    ("create_history_partition", Shape::Bool),
    ("enable", Shape::Bool),
    ("end", Shape::Between(0, MAX_PERIOD_OFFSET)),
    ("history_partition_num", Shape::Between(-1, MAX_PERIOD_OFFSET)),
    ("hot_partition_num", Shape::Between(0, MAX_PERIOD_OFFSET)),
    ("prefix", Shape::Text),
    ("replication_allocation", Shape::Text),
    ("replication_num", Shape::Between(1, limits::MAX_REPLICAS as i64)),
    ("reserved_history_periods", Shape::Text),
    ("start", Shape::Between(-MAX_PERIOD_OFFSET - 1, -1)),
    ("start_day_of_month", Shape::Between(1, 28)),
    ("start_day_of_week", Shape::Between(1, 7)),
    ("storage_medium", Shape::Text),
    ("storage_policy", Shape::Text),
    ("time_unit", Shape::TimeUnit),
    ("time_zone", Shape::Text),
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableProperties {
    /// The requested replica count; if `None`, the caller picks a default.
    pub replication_num: Option<u32>,
    /// All other properties, which are stored with the table.
    pub kept: Properties,
}

/// Check the properties of CREATE TABLE.
pub fn for_create(properties: &Properties) -> Result<TableProperties> {
    let mut kept = properties.clone();
    let number = kept.remove(REPLICATION_NUM).map(|value| replication_num(&value)).transpose()?;
    let tags = kept.remove(REPLICATION_ALLOCATION);
    let allocation = tags.as_deref().map(allocation).transpose()?;
    if number.is_some() && allocation.is_some() {
        return Err(Error::invalid(format!("only one of {REPLICATION_NUM} and {REPLICATION_ALLOCATION} may be given")));
    }
    // Treat these empty values as unset, because Doris prints unset properties as empty in SHOW CREATE TABLE.
    kept.retain(|key, value| !(value.is_empty() && (key == COLOCATE_WITH || INERT_DYNAMIC.contains(&key.as_str()))));
    check_stored(&kept)?;
    sort_bloom_filter_columns(&mut kept);
    let has_other_tags =
        |tags: &String| tags.split(',').any(|tag| tag.split(':').next().map(str::trim) != Some(DEFAULT_TAG));
    kept.extend(tags.filter(has_other_tags).map(|tags| (REPLICATION_ALLOCATION.to_owned(), tags)));
    Ok(TableProperties { replication_num: number.or(allocation), kept })
}

/// Sorts the bloom filter column list, so that it has a canonical form.
fn sort_bloom_filter_columns(properties: &mut Properties) {
    if let Some(columns) = properties.get_mut(BLOOM_FILTER_COLUMNS) {
        let mut names: Vec<&str> = columns.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
        names.sort_unstable();
        *columns = names.join(", ");
    }
}

/// Checks the properties that depend on the table's columns and keys.
pub fn fit(kept: &Properties, schema: &Schema) -> Result<()> {
    if kept.contains_key(MERGE_ON_WRITE) && schema.model != Model::Unique {
        return Err(Error::invalid(format!("{MERGE_ON_WRITE} property only support unique key table")));
    }
    let Some(columns) = kept.get(BLOOM_FILTER_COLUMNS) else { return Ok(()) };
    let mut seen = std::collections::BTreeSet::new();
    for name in columns.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        let Some(at) = schema.index_of(name) else {
            return Err(Error::invalid(format!("Bloom filter column does not exist in table. invalid column: {name}")));
        };
        if !seen.insert(at) {
            return Err(Error::invalid(format!("Reduplicated bloom filter column: {name}")));
        }
    }
    Ok(())
}

/// Checks that partition expiry is set only on a table with time-range partitions.
pub fn fit_partitions(properties: &Properties, list: bool, kinds: &[ColumnType]) -> Result<()> {
    match (partition_retention::limit(properties), kinds) {
        (None, _) => Ok(()),
        (Some(_), [ColumnType::Date | ColumnType::DateTime { .. }]) if !list => Ok(()),
        (Some((key, _)), _) => Err(Error::not_supported(format!(
            "{key} is not supported on this table: it needs RANGE partitions of one DATE or DATETIME column"
        ))),
    }
}

/// The warning about properties and indexes that are stored but have no effect; `None` if there are none.
pub fn without_effect(kept: &Properties, indexes: bool) -> Option<String> {
    let idle = |key: &&str| ignored_properties::is_known(key) || INERT_DYNAMIC.contains(key);
    let names: Vec<&str> = kept.keys().map(String::as_str).filter(idle).collect();
    let properties = (!names.is_empty()).then(|| format!("properties {}", names.join(", ")));
    let others = [
        (indexes, "indexes"),
        (kept.contains_key(ORDER_BY), "ORDER BY"),
        (kept.contains_key(REPLICATION_ALLOCATION), "location tags"),
    ];
    let others = others.into_iter().filter(|(given, _)| *given).map(|(_, name)| name.to_owned());
    let parts: Vec<String> = properties.into_iter().chain(others).collect();
    (!parts.is_empty()).then(|| format!("stored, but without effect in Coffer: {}", parts.join("; ")))
}

/// Warns about new table properties that have no effect (see [`without_effect`]) or name an ambiguous time zone.
pub fn warning(kept: &Properties, indexes: bool) -> Option<String> {
    let zone = kept.get("dynamic_partition.time_zone").and_then(|name| coffer_table::zone::ambiguity(name));
    without_effect(kept, indexes).into_iter().chain(zone).reduce(|first, second| format!("{first}; {second}"))
}

/// Validates a database's properties and returns its default replica count. Other keys are free-form.
pub fn for_database(properties: &Properties) -> Result<Option<u32>> {
    if properties.len() > limits::MAX_PROPERTIES {
        return Err(Error::limit(format!("a database has at most {} properties", limits::MAX_PROPERTIES)));
    }
    if let Some((key, _)) = properties.iter().find(|(key, value)| key.len().max(value.len()) > limits::MAX_TEXT_BYTES) {
        let key: String = key.chars().take(40).collect();
        return Err(Error::limit(format!("property {key} is too long: the limit is {} bytes", limits::MAX_TEXT_BYTES)));
    }
    let given = |key: &str| properties.get(key).filter(|value| !value.is_empty());
    let number = given(REPLICATION_NUM).map(|value| replication_num(value)).transpose()?;
    let allocation = given(REPLICATION_ALLOCATION).map(|value| allocation(value)).transpose()?;
    Ok(number.or(allocation))
}

/// Validates a partition's properties and returns its replica count. Other properties have no effect and are dropped.
pub fn for_partition(properties: &Properties) -> Result<Option<u32>> {
    let checked = for_create(properties)?;
    match checked.kept.keys().find(|key| key.starts_with(DYNAMIC) || key.as_str() == COLOCATE_WITH) {
        Some(key) => Err(Error::invalid(format!("{key} is not a partition property"))),
        None => Ok(checked.replication_num),
    }
}

/// The replica count that ALTER TABLE ... SET requests, if any. Fails with other properties or a partitioned table.
pub fn replicas_to_set(properties: &Properties, table: &Table) -> Result<Option<u32>> {
    let Some(key) = [REPLICATION_NUM, REPLICATION_ALLOCATION].into_iter().find(|key| properties.contains_key(*key))
    else {
        return Ok(None);
    };
    if properties.len() > 1 {
        return Err(Error::not_supported(format!("{key} and other properties in one ALTER TABLE are not supported")));
    }
    if !table.partition_columns.is_empty() {
        return Err(Error::invalid(format!(
            "table '{}' has partitions: use MODIFY PARTITION (*) SET (\"{key}\" = ...) for existing ones, and \
             default.{key} for new ones",
            table.name
        )));
    }
    Ok(for_create(properties)?.replication_num)
}

/// Checks the properties of ALTER TABLE ... SET. Only `colocate_with` may be empty, which removes it.
pub fn for_alter(properties: &Properties) -> Result<()> {
    if properties.is_empty() {
        return Err(Error::invalid("ALTER TABLE SET needs at least one property"));
    }
    if properties.contains_key(MERGE_ON_WRITE) {
        return Err(Error::invalid("Can not change UNIQUE KEY to Merge-On-Write mode"));
    }
    let mut properties = properties.clone();
    if let Some(value) = properties.remove("default.replication_num") {
        replication_num(&value)?;
    }
    if let Some(value) = properties.remove("default.replication_allocation") {
        allocation(&value)?;
    }
    let properties = &properties;
    if let Some((key, _)) = properties.iter().find(|(key, value)| value.is_empty() && key.as_str() != COLOCATE_WITH) {
        return Err(Error::invalid(format!("the value of property {key} must not be empty")));
    }
    let set: Properties = properties.iter().filter(|(_, value)| !value.is_empty()).map(clone_pair).collect();
    check_stored(&set)
}

/// The stored form of ALTER properties. `default.replication_num` and `default.replication_allocation` set the replica
/// count of new partitions.
pub fn stored(properties: &Properties) -> Result<Properties> {
    let mut stored = properties.clone();
    sort_bloom_filter_columns(&mut stored);
    if let Some(value) = stored.remove("default.replication_num") {
        stored.insert(REPLICATION_NUM.to_owned(), replication_num(&value)?.to_string());
    }
    if let Some(value) = stored.remove("default.replication_allocation") {
        stored.insert(REPLICATION_NUM.to_owned(), allocation(&value)?.to_string());
    }
    Ok(stored)
}

pub fn check_history_retention(value: &str) -> Result<()> {
    duration_or_zero_ms(value)
        .map(drop)
        .map_err(|error| Error::invalid(format!("Invalid {HISTORY_RETENTION} '{value}': {error}")))
}

fn clone_pair((key, value): (&String, &String)) -> (String, String) {
    (key.clone(), value.clone())
}

fn check_stored(properties: &Properties) -> Result<()> {
    if properties.len() > limits::MAX_PROPERTIES {
        return Err(Error::limit(format!("a table has at most {} properties", limits::MAX_PROPERTIES)));
    }
    for (key, value) in properties {
        if value.len() > limits::MAX_TEXT_BYTES {
            return Err(Error::limit(format!(
                "the value of property {key} is too long: the limit is {} bytes",
                limits::MAX_TEXT_BYTES
            )));
        }
        match key.strip_prefix(DYNAMIC) {
            Some(dynamic) => check_dynamic(key, dynamic, value)?,
            None if key == COLOCATE_WITH => {}
            None if key == HISTORY_RETENTION => check_history_retention(value)?,
            None if partition_retention::KEYS.contains(&key.as_str()) => Shape::AtLeast(-1).check(key, value)?,
            None => ignored_properties::check(key, value)?,
        }
    }
    Ok(())
}

fn check_dynamic(key: &str, name: &str, value: &str) -> Result<()> {
    let Some((_, shape)) = DYNAMIC_KEYS.iter().find(|(known, _)| *known == name) else {
        return Err(Error::invalid(format!("Unknown properties: {{{key}={value}}}")));
    };
    shape.check(key, value)?;
    if name == REPLICATION_ALLOCATION { allocation(value).map(|_| ()) } else { Ok(()) }
}

fn replication_num(value: &str) -> Result<u32> {
    let number = value.trim().parse().ok().filter(|number| (1..=limits::MAX_REPLICAS).contains(number));
    number.ok_or_else(|| {
        Error::invalid(format!(
            "Invalid replication number: '{value}' is not a number from 1 to {}",
            limits::MAX_REPLICAS
        ))
    })
}

/// Parses an allocation such as `tag.location.default: 3`. Backends have no tags, so only the total counts.
fn allocation(value: &str) -> Result<u32> {
    let total = allocated_replicas(value).filter(|_| value.len() <= limits::MAX_TEXT_BYTES);
    let total = total.ok_or_else(|| Error::invalid(format!("Invalid replication allocation property: {value}")))?;
    replication_num(&total.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> Properties {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn replicas_are_read_in_both_forms() {
        let read = |pairs: &[(&str, &str)]| for_create(&properties(pairs)).map(|read| read.replication_num);
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&[("replication_num", "2")]), Ok(Some(2)));
        assert_eq!(read(&[("replication_allocation", "tag.location.default: 3")]), Ok(Some(3)));
        for (key, value, text) in [
            ("replication_num", "0", "'0'"),
            ("replication_num", "x", "'x'"),
            ("replication_num", "17", "1 to 16"),
            ("replication_allocation", "3", "Invalid replication allocation"),
            ("replication_allocation", "tag.location.a: 9, tag.location.b: 8", "1 to 16"),
        ] {
            assert!(read(&[(key, value)]).unwrap_err().message().contains(text), "{value}");
        }
        assert!(read(&[("replication_num", "2"), ("replication_allocation", "tag.location.default: 2")]).is_err());
        assert_eq!(show_allocation(2), "tag.location.default: 2");
    }

    #[test]
    fn known_keys_are_kept_and_unknown_ones_refused() {
        let given = properties(&[
            ("storage_format", "V2"),
            ("dynamic_partition.enable", "true"),
            ("dynamic_partition.time_unit", "day"),
            ("colocate_with", "g"),
        ]);
        assert_eq!(for_create(&given).unwrap().kept, given);
        for key in ["storage_fromat", "dynamic_partition.x", "Replication_Num"] {
            let error = for_create(&properties(&[(key, "1")])).unwrap_err();
            assert_eq!(error.message(), format!("Unknown properties: {{{key}=1}}"));
        }
        for (key, value) in [
            ("dynamic_partition.enable", "yes"),
            ("dynamic_partition.end", "-1"),
            ("dynamic_partition.start", "0"),
            ("dynamic_partition.start", "-2147483649"),
            ("dynamic_partition.end", "9223372036854775807"),
            ("dynamic_partition.history_partition_num", "2147483648"),
            ("dynamic_partition.buckets", "0"),
            ("dynamic_partition.buckets", "10001"),
            ("dynamic_partition.buckets", "4000000000"),
            ("dynamic_partition.replication_num", "17"),
            ("dynamic_partition.replication_allocation", "three"),
            ("dynamic_partition.start_day_of_week", "8"),
            ("dynamic_partition.time_unit", "MINUTE"),
            ("dynamic_partition.prefix", ""),
        ] {
            assert!(for_create(&properties(&[(key, value)])).unwrap_err().message().contains(value), "{key}");
        }
        let long = "x".repeat(limits::MAX_TEXT_BYTES + 1);
        assert!(for_create(&properties(&[("colocate_with", &long)])).is_err());
    }

    #[test]
    fn alter_accepts_properties_that_do_not_affect_data() {
        assert_eq!(for_alter(&properties(&[("dynamic_partition.enable", "false")])), Ok(()));
        assert_eq!(for_alter(&properties(&[("colocate_with", "")])), Ok(()));
        assert!(for_alter(&properties(&[("in_memory", "")])).unwrap_err().message().contains("in_memory"));
        assert!(for_alter(&properties(&[])).is_err());
        assert!(for_alter(&properties(&[("x", "1")])).is_err());
    }

    #[test]
    fn some_properties_are_checked_against_the_schema() {
        let schema = |model| Schema {
            columns: ["k", "v"].map(|name| coffer_table::Column::new(name, coffer_table::ColumnType::Int)).to_vec(),
            model,
            past: coffer_table::Past::default(),
        };
        let fits =
            |model, key, value| fit(&properties(&[(key, value)]), &schema(model)).map_err(|e| e.message().to_owned());
        assert_eq!(fits(Model::Unique, MERGE_ON_WRITE, "true"), Ok(()));
        for model in [Model::Duplicate, Model::Aggregate] {
            let error = fits(model, MERGE_ON_WRITE, "false").unwrap_err();
            assert_eq!(error, "enable_unique_key_merge_on_write property only support unique key table");
        }
        assert_eq!(fits(Model::Duplicate, BLOOM_FILTER_COLUMNS, "V, k"), Ok(()));
        let error = fits(Model::Duplicate, BLOOM_FILTER_COLUMNS, "k,nocol").unwrap_err();
        assert_eq!(error, "Bloom filter column does not exist in table. invalid column: nocol");
        let error = fits(Model::Duplicate, BLOOM_FILTER_COLUMNS, "k,K").unwrap_err();
        assert_eq!(error, "Reduplicated bloom filter column: K");
        assert!(for_alter(&properties(&[(MERGE_ON_WRITE, "true")])).unwrap_err().message().contains("Can not change"));
    }

    #[test]
    fn properties_without_effect_give_a_warning() {
        let kept = properties(&[("storage_format", "V2"), ("compression", "zstd"), ("colocate_with", "g")]);
        let told = without_effect(&kept, false).unwrap();
        assert_eq!(told, "stored, but without effect in Coffer: properties compression, storage_format");
        assert_eq!(without_effect(&kept, true), Some(format!("{told}; indexes")));
        assert_eq!(without_effect(&properties(&[("dynamic_partition.enable", "true")]), false), None);
        let hot = properties(&[("dynamic_partition.hot_partition_num", "2"), ("dynamic_partition.end", "3")]);
        let told = "stored, but without effect in Coffer: properties dynamic_partition.hot_partition_num";
        assert_eq!(without_effect(&hot, false).as_deref(), Some(told));
    }

    #[test]
    fn the_lists_are_sorted() {
        assert!(DYNAMIC_KEYS.is_sorted_by_key(|(key, _)| *key));
    }
}
