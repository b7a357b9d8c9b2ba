//! Table properties that are accepted, stored and shown but have no effect, and their valid values. Pure.
//!
//! Values are validated as if the property took effect. A property that would change a table's rows is rejected as
//! unsupported, unless its value turns it off.

use coffer_fe_meta::error::{Error, Result};

/// The ignored keys and their valid values, sorted by key.
const CHECKED: [(&str, Shape); 43] = [
    ("_auto_bucket", Shape::Bool),
    ("binlog.enable", Shape::Bool),
    ("binlog.max_bytes", Shape::AtLeast(0)),
    ("binlog.max_history_nums", Shape::AtLeast(0)),
    ("binlog.ttl_seconds", Shape::AtLeast(0)),
    ("bloom_filter_columns", Shape::Any),
    ("bloom_filter_fpp", Shape::Fpp),
    ("compaction_policy", Shape::OneOf("compaction policy", &["size_based", "time_series"])),
    ("compression", Shape::Compression),
    ("disable_auto_compaction", Shape::Bool),
    ("enable_duplicate_without_keys_by_default", Shape::Bool),
    ("enable_mow_light_delete", Shape::Bool),
    ("enable_persistent_index", Shape::Bool),
    ("enable_single_replica_compaction", Shape::Bool),
    ("enable_unique_key_merge_on_write", Shape::Bool),
    ("estimate_partition_size", Shape::Any),
    ("fast_schema_evolution", Shape::Bool),
    ("file_cache_ttl_seconds", Shape::AtLeast(0)),
    ("group_commit_data_bytes", Shape::AtLeast(0)),
    ("group_commit_interval_ms", Shape::AtLeast(0)),
    ("in_memory", Shape::Bool),
    ("inverted_index_storage_format", Shape::OneOf("inverted index storage format", &["V1", "V2", "V3", "DEFAULT"])),
    ("is_being_synced", Shape::Bool),
    ("light_schema_change", Shape::Bool),
    ("min_load_replica_num", Shape::AtLeast(-1)),
    ("persistent_index_type", Shape::OneOf("persistent index type", &["LOCAL", "CLOUD_NATIVE"])),
    ("replicated_storage", Shape::Bool),
    ("row_store_columns", Shape::Any),
    ("row_store_page_size", Shape::AtLeast(0)),
    ("skip_write_index_on_load", Shape::Bool),
    ("storage_cooldown_time", Shape::Any),
    ("storage_format", Shape::OneOf("storage format", &["V1", "V2", "V3", "DEFAULT"])),
    ("storage_medium", Shape::OneOf("storage medium", &["HDD", "SSD"])),
    ("storage_page_size", Shape::AtLeast(0)),
    ("storage_type", Shape::OneOf("storage type", &["COLUMN", "COLUMN_WITH_ROW"])),
    ("store_row_column", Shape::Bool),
    ("time_series_compaction_empty_rowsets_threshold", Shape::AtLeast(0)),
    ("time_series_compaction_file_count_threshold", Shape::AtLeast(0)),
    ("time_series_compaction_goal_size_mbytes", Shape::AtLeast(0)),
    ("time_series_compaction_level_threshold", Shape::AtLeast(0)),
    ("time_series_compaction_time_threshold_seconds", Shape::AtLeast(0)),
    ("variant_enable_flatten_nested", Shape::Bool),
    ("write_quorum", Shape::OneOf("write quorum", &["MAJORITY", "ONE", "ALL"])),
];
const UNCHECKED: [&str; 43] = [
    "allow_async_write_back",
    "auto_analyze_policy",
    "base_compaction_forbidden_time_ranges",
    "binlog_enable",
    "binlog_max_size",
    "binlog_ttl_second",
    "binlog_version",
    "bucket_size",
    "cloud_native_fast_schema_evolution_v2",
    "compaction_strategy",
    "deprecated_variant_enable_flatten_nested",
    "enable_async_write_back",
    "enable_load_profile",
    "enable_low_card_dict",
    "enable_statistic_collect_on_first_load",
    "enable_storage_cache",
    "enable_unique_key_skip_bitmap_column",
    "file_bundling",
    "float_type_default_use_plain_encoding",
    "foreign_key_constraints",
    "group_commit_mode",
    "labels.location",
    "lake_compaction_max_parallel",
    "mutable_bucket_num",
    "partition.inverted_index_storage_format",
    "primary_index_cache_expire_sec",
    "short_key",
    "storage_cache_ttl",
    "storage_cooldown_ttl",
    "storage_dict_page_size",
    "storage_policy",
    "storage_vault_id",
    "storage_vault_name",
    "storage_volume",
    "table_query_timeout",
    "tablet_reshard_target_size",
    "tablet_type",
    "tde_algorithm",
    "time_drift_constraint",
    "unique_constraints",
    "version_info",
    "vertical_compaction_num_columns_per_group",
    "warehouse",
];
const UNCHECKED_PREFIXES: [&str; 4] = ["changelog.", "data_sort.", "datacache.", "flat_json."];
/// Property keys or prefixes that would change a table's rows, each with the values that disable it and error advice.
const UNSUPPORTED: [(&str, &[&str], &str); 6] = [
    ("function_column.enable_row_ttl", &["false"], EXPIRY),
    ("function_column.", &[], "name a column of the table with function_column.sequence_col in CREATE TABLE"),
    ("mutable", &["true"], "make the database read-only"),
    ("partition_retention_condition", &[], EXPIRY),
    ("partition_ttl", &["-1"], EXPIRY),
    ("sequence_mapping.", &[], "use one sequence column, function_column.sequence_col"),
];
const EXPIRY: &str = "remove it to keep all rows, or let partition_live_number drop old partitions";
/// The compression names that Doris and StarRocks accept.
const COMPRESSIONS: [&str; 10] =
    ["DEFAULT_COMPRESSION", "GZIP", "LZ4", "LZ4F", "LZ4HC", "LZ4_FRAME", "NO_COMPRESSION", "SNAPPY", "ZLIB", "ZSTD"];
/// The valid range of a bloom filter's false positive rate.
const FPP: std::ops::RangeInclusive<f64> = 0.0001..=0.05;

#[derive(Clone, Copy)]
pub(crate) enum Shape {
    Any,
    Bool,
    Text,
    TimeUnit,
    AtLeast(i64),
    Between(i64, i64),
    /// One of a list of words: the setting's name for error messages, and the words.
    OneOf(&'static str, &'static [&'static str]),
    Compression,
    Fpp,
}

impl Shape {
    pub(crate) fn check(self, key: &str, value: &str) -> Result<()> {
        let given = value.trim();
        let number = given.parse::<i64>().ok();
        let is_in = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(given));
        let (fits, wanted) = match self {
            Shape::Any => return Ok(()),
            Shape::OneOf(what, words) => {
                let wrong = || Err(Error::invalid(format!("Invalid {key}: '{value}': {what} is {}", words.join(", "))));
                return if is_in(words) { Ok(()) } else { wrong() };
            }
            Shape::Compression => (is_compression(given), COMPRESSIONS.join(", ")),
            Shape::Fpp => {
                let fits = given.parse::<f64>().is_ok_and(|fpp| FPP.contains(&fpp));
                (fits, format!("a number from {} to {}", FPP.start(), FPP.end()))
            }
            Shape::Text => (!value.is_empty(), "a text".to_owned()),
            Shape::Bool => (is_in(&["true", "false"]), "true or false".to_owned()),
            Shape::TimeUnit => {
                (is_in(&["HOUR", "DAY", "WEEK", "MONTH", "YEAR"]), "HOUR, DAY, WEEK, MONTH or YEAR".to_owned())
            }
            Shape::AtLeast(least) => {
                (number.is_some_and(|number| number >= least), format!("a number from {least} on"))
            }
            Shape::Between(least, most) => (
                number.is_some_and(|number| (least..=most).contains(&number)),
                format!("a number from {least} to {most}"),
            ),
        };
        if fits { Ok(()) } else { Err(Error::invalid(format!("Invalid {key}: '{value}' is not {wanted}"))) }
    }
}

/// Whether the value is in [`COMPRESSIONS`], optionally with a level as in `zstd(3)`.
fn is_compression(given: &str) -> bool {
    let (name, level) = match given.strip_suffix(')').and_then(|rest| rest.split_once('(')) {
        Some((name, level)) => (name.trim(), level.trim().parse::<u8>().is_ok()),
        None => (given, true),
    };
    level && COMPRESSIONS.iter().any(|known| known.eq_ignore_ascii_case(name))
}

pub(crate) fn is_known(key: &str) -> bool {
    find(key).is_some()
}

fn find(key: &str) -> Option<Shape> {
    let is_unchecked = UNCHECKED.contains(&key) || UNCHECKED_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
    let checked = CHECKED.binary_search_by_key(&key, |(known, _)| *known).ok().map(|at| CHECKED[at].1);
    checked.or(is_unchecked.then_some(Shape::Any))
}

/// Validates an ignored property's value, and rejects unsupported and unknown keys.
pub(crate) fn check(key: &str, value: &str) -> Result<()> {
    if let Some((_, off, instead)) = UNSUPPORTED.iter().find(|(name, ..)| key.starts_with(name) && !is_known(key)) {
        let is_off = value.is_empty() || off.iter().any(|off| off.eq_ignore_ascii_case(value.trim()));
        let refusal = || Error::not_supported(format!("property {key} = '{value}' is not supported: {instead}"));
        return if is_off { Ok(()) } else { Err(refusal()) };
    }
    match find(key) {
        Some(_) if value.is_empty() => Ok(()),
        Some(shape) => shape.check(key, value),
        None => Err(Error::invalid(format!("Unknown properties: {{{key}={value}}}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::error::ErrorKind;

    #[test]
    fn valid_values_are_accepted() {
        for (key, value) in [
            ("storage_medium", "ssd"),
            ("storage_format", "default"),
            ("compression", "zstd(3)"),
            ("compression", "LZ4"),
            ("light_schema_change", "True"),
            ("bloom_filter_fpp", "0.05"),
            ("bloom_filter_fpp", "0.0001"),
            ("binlog.enable", "false"),
            ("binlog.ttl_seconds", "86400"),
            ("_auto_bucket", "true"),
            ("enable_persistent_index", "true"),
            ("replicated_storage", "false"),
            ("fast_schema_evolution", "true"),
            ("estimate_partition_size", "10G"),
        ] {
            assert_eq!(check(key, value), Ok(()), "{key}");
        }
    }

    #[test]
    fn wrong_values_are_named() {
        for (key, value, says) in [
            ("storage_medium", "floppy", "HDD, SSD"),
            ("storage_format", "V0", "V2, V3"),
            ("compression", "rar", "ZSTD"),
            ("compression", "zstd(x)", "ZSTD"),
            ("light_schema_change", "1", "true or false"),
            ("bloom_filter_fpp", "0.5", "0.0001 to 0.05"),
            ("bloom_filter_fpp", "x", "0.0001 to 0.05"),
            ("binlog.ttl_seconds", "-1", "from 0 on"),
            ("min_load_replica_num", "x", "from -1 on"),
        ] {
            let error = check(key, value).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid);
            assert!(error.message().starts_with(&format!("Invalid {key}: '{value}'")), "{error}");
            assert!(error.message().contains(says), "{error}");
        }
        assert_eq!(check("partition_ttl", "3 MONTH").unwrap_err().kind(), ErrorKind::NotSupported);
        assert!(check("binlog.enable", "1").unwrap_err().message().contains("true or false"));
        assert_eq!(check("binlog.x", "1").unwrap_err().message(), "Unknown properties: {binlog.x=1}");
    }

    #[test]
    fn the_lists_are_sorted() {
        assert!(CHECKED.is_sorted_by_key(|(key, _)| *key));
        assert!(COMPRESSIONS.is_sorted());
    }
}
