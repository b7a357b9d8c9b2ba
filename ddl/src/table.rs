//! Prints CREATE TABLE statements.

use crate::properties::{
    AUTO_BUCKET, AUTO_PARTITION, INTERNAL, ORDER_BY, REPLICATION_ALLOCATION, REPLICATION_NUM, SEQUENCE_COLUMN,
    allocated_replicas, index_definitions, quoted, show_allocation,
};
use coffer_mysql::{quote, quote_identifier};
use coffer_table::{Aggregate, Bound, Column, ColumnType, KeyRange, ListValue, Schema};
use std::collections::BTreeMap;
use std::fmt::Write;

/// The definition of a table, borrowed from the catalog or from a snapshot.
#[derive(Debug)]
pub struct Table<'a> {
    pub name: &'a str,
    pub schema: &'a Schema,
    pub comment: &'a str,
    /// RANGE or LIST columns; empty when unpartitioned.
    pub partition_columns: &'a [String],
    /// Whether the table has LIST instead of RANGE partitions.
    pub list: bool,
    /// The name and range of each partition; empty when unpartitioned.
    pub partitions: Vec<(&'a str, &'a KeyRange)>,
    /// HASH columns; empty for RANDOM.
    pub bucket_columns: &'a [String],
    /// Buckets of a new partition, if known.
    pub buckets: Option<u32>,
    /// Properties as stored, including index definitions.
    pub properties: &'a BTreeMap<String, String>,
}

pub fn create_table(table: &Table<'_>) -> String {
    let mut out = format!("CREATE TABLE {} (\n", quote_identifier(table.name));
    let (indexes, properties) = index_definitions(table.properties);
    let mut lines: Vec<String> = table.schema.columns.iter().map(column_line).collect();
    lines.extend(indexes.into_iter().map(|index| format!("  {index}")));
    out.push_str(&lines.join(",\n"));
    out.push_str("\n) ENGINE=OLAP");
    let keys: Vec<&str> =
        table.schema.columns.iter().filter(|column| column.key).map(|column| column.name.as_str()).collect();
    if !keys.is_empty() {
        let _ = write!(out, "\n{} KEY({})", table.schema.model, identifiers(&keys));
    }
    if !table.comment.is_empty() {
        let _ = write!(out, "\nCOMMENT {}", quote(table.comment));
    }
    if !table.partition_columns.is_empty() {
        out.push_str(&partitions(table));
    }
    match table.bucket_columns {
        [] => out.push_str("\nDISTRIBUTED BY RANDOM"),
        columns => {
            let _ = write!(out, "\nDISTRIBUTED BY HASH({})", identifiers(columns));
        }
    }
    if table.properties.get(AUTO_BUCKET).is_some_and(|auto| auto == "true") {
        out.push_str(" BUCKETS AUTO");
    } else if let Some(buckets) = table.buckets {
        let _ = write!(out, " BUCKETS {buckets}");
    }
    if let Some(columns) = table.properties.get(ORDER_BY) {
        let _ = write!(
            out,
            "
ORDER BY ({columns})"
        );
    }
    // Print `replication_allocation` first. Use its stored value only if the counts add up to `replication_num`.
    let replicas = table.properties.get(REPLICATION_NUM).and_then(|count| count.trim().parse().ok()).map(|replicas| {
        let tagged =
            table.properties.get(REPLICATION_ALLOCATION).filter(|tags| allocated_replicas(tags) == Some(replicas));
        (REPLICATION_ALLOCATION.to_owned(), tagged.cloned().unwrap_or_else(|| show_allocation(replicas)))
    });
    let sequence =
        table.schema.sequence().map(|at| (SEQUENCE_COLUMN.to_owned(), table.schema.columns[at].name.clone()));
    let is_shown_elsewhere =
        |key: &str| INTERNAL.contains(&key) || [REPLICATION_NUM, REPLICATION_ALLOCATION, AUTO_BUCKET].contains(&key);
    let others = properties.into_iter().filter(|(key, _)| !is_shown_elsewhere(key));
    let all = replicas.into_iter().chain(sequence).chain(others.map(|(key, value)| (key.clone(), value.clone())));
    let properties: Vec<String> = all.map(|(key, value)| format!("{} = {}", quoted(&key), quoted(&value))).collect();
    let _ = write!(out, "\nPROPERTIES (\n{}\n);", properties.join(",\n"));
    out
}

fn column_line(column: &Column) -> String {
    let mut line = format!("  {} {}", quote_identifier(&column.name), column.kind);
    if let Some(aggregate) = column.aggregate.filter(|aggregate| *aggregate != Aggregate::Sequence) {
        let _ = write!(line, " {aggregate}");
    }
    line.push_str(if column.nullable { " NULL" } else { " NOT NULL" });
    if let Some(start) = column.auto_increment() {
        let _ = write!(line, " AUTO_INCREMENT({start})");
    } else if let Some(default) = &column.default {
        let shown = if column.default_is_now() { default.clone() } else { quote(default) };
        let _ = write!(line, " DEFAULT {shown}");
    }
    if !column.comment.is_empty() {
        let _ = write!(line, " COMMENT {}", quote(&column.comment));
    }
    line
}

fn partitions(table: &Table<'_>) -> String {
    let kinds: Vec<ColumnType> = table
        .partition_columns
        .iter()
        .filter_map(|name| Some(table.schema.columns[table.schema.index_of(name)?].kind))
        .collect();
    let mut parts: Vec<(&KeyRange, String)> = table
        .partitions
        .iter()
        .map(|(name, range)| {
            (*range, format!("PARTITION {} VALUES {}", quote_identifier(name), partition_values(range, &kinds)))
        })
        .collect();
    parts.sort_by(|(left, _), (right, _)| left.lower.cmp(&right.lower));
    let lines: Vec<String> = parts.into_iter().map(|(_, line)| line).collect();
    let (columns, lines) = (
        identifiers(table.partition_columns),
        lines.join(
            ",
",
        ),
    );
    match (table.properties.get(AUTO_PARTITION), table.list) {
        (Some(_), true) => format!(
            "
AUTO PARTITION BY LIST ({columns})
({lines})"
        ),
        (Some(interval), false) if interval.contains(' ') => {
            format!("\nPARTITION BY time_slice({columns}, INTERVAL {interval})\n({lines})")
        }
        (Some(unit), false) => format!(
            "
AUTO PARTITION BY RANGE (date_trunc({columns}, {}))
({lines})",
            quote(unit)
        ),
        (None, true) => format!(
            "
PARTITION BY LIST ({columns})
({lines})"
        ),
        (None, false) => format!(
            "
PARTITION BY RANGE({columns})
({lines})"
        ),
    }
}

/// The VALUES clause of a partition. A range that starts at the minimum is printed as LESS THAN. That parses back to
/// the same lower bound, because ranges do not overlap and so no other range ends below it.
pub fn partition_values(range: &KeyRange, kinds: &[ColumnType]) -> String {
    if !range.list.is_empty() {
        let value = |(value, kind): (&ListValue, &ColumnType)| match value {
            ListValue::Null => "NULL".to_owned(),
            value => quoted(&value.format(*kind)),
        };
        let keys = range.list.iter().map(|key| {
            let values: Vec<String> = key.iter().zip(kinds).map(value).collect();
            format!("({})", values.join(", "))
        });
        return format!("IN ({})", keys.collect::<Vec<_>>().join(", "));
    }
    let upper = bounds(&range.upper, kinds);
    if range.lower.iter().all(|bound| *bound == Bound::Min) {
        return format!("LESS THAN ({upper})");
    }
    format!("[({}), ({upper}))", bounds(&range.lower, kinds))
}

/// Print bounds, omitting trailing minimum values, which parse back as the minimum.
fn bounds(bounds: &[Bound], kinds: &[ColumnType]) -> String {
    let given = bounds.iter().rposition(|bound| *bound != Bound::Min).map_or(0, |last| last + 1);
    let parts: Vec<String> = bounds[..given]
        .iter()
        .zip(kinds)
        .map(|(bound, kind)| match bound {
            Bound::Max => "MAXVALUE".to_owned(),
            Bound::Min | Bound::Value(_) => quoted(&bound.format(*kind)),
        })
        .collect();
    parts.join(", ")
}

fn identifiers<S: AsRef<str>>(names: &[S]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| quote_identifier(name.as_ref())).collect();
    quoted.join(", ")
}
