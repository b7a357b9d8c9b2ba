//! Rows of the `information_schema` tables that StarRocks' tools read.

use coffer_ddl::properties::{INDEX_PREFIX, INTERNAL, ORDER_BY};
use coffer_fe_meta::catalog::table::{Partition, Table};
use coffer_mysql::quote_identifier;
use coffer_table::{Model, calendar};

pub(crate) fn partitions_meta(database: &str, table: &Table) -> Vec<Vec<Option<String>>> {
    let kinds = table.partition_kinds();
    let row = |partition: &Partition| {
        let visible_us = i64::try_from(partition.visible_ms / 1_000 * 1_000_000).unwrap_or_default();
        vec![
            Some(database.to_owned()),
            Some(table.name.clone()),
            Some(partition.name.clone()),
            Some(partition.id.to_string()),
            None,
            Some(partition.visible_version.to_string()),
            Some(calendar::format_datetime(visible_us, 0)),
            Some((partition.committed_version + 1).to_string()),
            Some(table.partition_columns.join(", ")),
            partition.range.as_ref().map(|range| range.format(&kinds)),
            Some(table.bucket_columns.join(", ")),
            Some(partition.tablets.len().to_string()),
            Some(partition.replication_num.to_string()),
        ]
    };
    table.partitions.values().map(row).collect()
}

pub(crate) fn tables_config(database: &str, table: &Table) -> Vec<Option<String>> {
    let model = match table.schema.model {
        Model::Duplicate => "DUP_KEYS",
        Model::Aggregate => "AGG_KEYS",
        Model::Unique => "UNIQUE_KEYS",
        Model::Primary => "PRIMARY_KEYS",
    };
    let keys = quoted(table.schema.columns.iter().filter(|column| column.key).map(|column| &column.name));
    let is_property = |key: &str| !INTERNAL.contains(&key) && !key.starts_with(INDEX_PREFIX);
    let properties = table.properties.iter().filter(|(key, _)| is_property(key));
    vec![
        Some(database.to_owned()),
        Some(table.name.clone()),
        Some("OLAP".to_owned()),
        Some(model.to_owned()),
        Some(if table.schema.model.replaces_rows() { keys.clone() } else { String::new() }),
        Some(quoted(&table.partition_columns)),
        Some(quoted(&table.bucket_columns)),
        Some(if table.bucket_columns.is_empty() { "RANDOM" } else { "HASH" }.to_owned()),
        table.new_buckets().map(|buckets| buckets.to_string()),
        Some(table.properties.get(ORDER_BY).cloned().unwrap_or(keys)),
        Some(properties.map(|(key, value)| (key, value.as_str())).collect::<serde_json::Value>().to_string()),
        Some(table.id.to_string()),
    ]
}

fn quoted<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(", ")
}
