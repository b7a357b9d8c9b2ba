//! SHOW CREATE TABLE in MySQL's syntax and types, for tools that parse it, such as SQLAlchemy. The output only
//! describes the columns and cannot recreate the table. No I/O.

use coffer_fe_meta::catalog::table::Table;
use coffer_mysql::quote_identifier;
use coffer_table::{Column, ColumnType};

pub(super) fn statement(table: &Table) -> String {
    let columns: Vec<String> = table.schema.columns.iter().map(column_line).collect();
    let comment = if table.comment.is_empty() { String::new() } else { format!(" COMMENT={}", quote(&table.comment)) };
    format!("CREATE TABLE {} (\n{}\n) ENGINE=OLAP{comment}", quote_identifier(&table.name), columns.join(",\n"))
}

fn column_line(column: &Column) -> String {
    let kind = match column.kind {
        ColumnType::LargeInt => "decimal(38,0)".to_owned(),
        // Nested types are not reported as `json`, because the text of a MAP with numeric keys is not valid JSON.
        ColumnType::String | ColumnType::Nested(_) => "mediumtext".to_owned(),
        ColumnType::Variant => "json".to_owned(),
        kind => kind.to_string(),
    };
    let null = if column.nullable { "NULL" } else { "NOT NULL" };
    let default = match &column.default {
        _ if column.auto_increment().is_some() => " AUTO_INCREMENT".to_owned(),
        Some(now) if column.default_is_now() => format!(" DEFAULT {now}"),
        Some(value) => format!(" DEFAULT {}", quote(value)),
        None => String::new(),
    };
    let comment =
        if column.comment.is_empty() { String::new() } else { format!(" COMMENT {}", quote(&column.comment)) };
    format!("  {} {kind} {null}{default}{comment}", quote_identifier(&column.name))
}

/// Quotes a string as MySQL's SHOW CREATE TABLE does: on one line, with quotes doubled.
fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\\', r"\\").replace('\'', "''").replace('\n', r"\n").replace('\r', r"\r"))
}
