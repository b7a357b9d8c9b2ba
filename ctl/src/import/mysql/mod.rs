//! Reads the definition of a MariaDB or MySQL table, and scans it for values that decide a column's type.

mod column;
mod defaults;
mod translate;

use super::lexer::tokens;
use super::server::{ListedTable, Server};
use super::table::Table;
use crate::sql::{Row, Session};
use coffer_mysql::{quote, quote_identifier};
use coffer_stdx::{Error, Result};
use column::SourceColumn;
use std::collections::BTreeSet;
use translate::{Index, SourceTable};

/// The columns to read from `information_schema.columns`. MySQL 8 returns upper-case names; [`Row::get`] ignores case.
const COLUMNS: &str = "column_name, data_type, column_type, is_nullable, character_maximum_length, numeric_precision, \
                       coalesce(numeric_scale, datetime_precision) AS scale, character_set_name, collation_name, \
                       column_default, column_default IS NULL AS no_default, extra, column_comment";

pub(super) async fn describe(source: &Server, listed: &ListedTable, backends: Option<u32>) -> Result<Table> {
    let (mut session, name) = (source.session(), source.qualified(&listed.name));
    let (database, table) = (quote(&source.database), quote(&listed.name));
    let create = super::server::show_create(&mut session, &name).await?;
    let columns = format!(
        "SELECT {COLUMNS} FROM information_schema.columns WHERE table_schema = {database} AND table_name = {table} \
         ORDER BY ordinal_position"
    );
    let columns = session.query(&columns).await?;
    let triggers = format!(
        "SELECT trigger_name FROM information_schema.triggers WHERE event_object_schema = {database} \
         AND event_object_table = {table}"
    );
    let triggers = session.query(&triggers).await?;
    let collations = columns.iter().map(|row| row.get("collation_name"));
    let collations: BTreeSet<&str> = collations.filter(|name| !name.is_empty() && !name.ends_with("bin")).collect();
    let mut table = SourceTable {
        name: listed.name.clone(),
        comment: listed.comment.clone(),
        bytes: listed.bytes,
        columns: columns.iter().map(|row| column(row, &create)).collect(),
        indexes: indexes(&session.query(&format!("SHOW INDEX FROM {name}")).await?),
        triggers: triggers.iter().map(|row| row.get("trigger_name").to_owned()).collect(),
        collations: collations.into_iter().map(str::to_owned).collect(),
        create,
    };
    let rows = scan(&mut session, &name, &mut table.columns).await?;
    let notes = defaults::correct(&mut session, source.dialect, &name, &table.create, &mut table.columns).await?;
    let mut table = table.translate(source.dialect, backends)?;
    table.notes.extend(notes);
    Ok(Table { rows, ..table })
}

fn column(row: &Row, create: &str) -> SourceColumn {
    let number = |name: &str| row.get(name).parse().unwrap_or(0);
    let name = row.get("column_name");
    // MariaDB reports a JSON column as LONGTEXT with a `json_valid` constraint.
    let is_json = create.contains(&format!("CHECK (json_valid({}))", quote_identifier(name)));
    let data_type = row.get("data_type");
    let extra = row.get("extra").to_lowercase();
    SourceColumn {
        name: name.to_owned(),
        data_type: if is_json && data_type == "longtext" { "json" } else { data_type }.to_lowercase(),
        unsigned: row.get("column_type").contains(" unsigned"),
        nullable: row.get("is_nullable") == "YES",
        length: number("character_maximum_length"),
        precision: number("numeric_precision"),
        scale: number("scale"),
        charset: row.get("character_set_name").to_owned(),
        default: (row.get("no_default") == "0").then(|| row.get("column_default").to_owned()),
        next_id: extra.contains("auto_increment").then(|| next_id(create)),
        extra,
        comment: row.get("column_comment").to_owned(),
        ..SourceColumn::default()
    }
}

/// The next AUTO_INCREMENT id, from the table option `AUTO_INCREMENT=n`. Unlike max(id), it accounts for deleted rows.
fn next_id(create: &str) -> u64 {
    let all = tokens(create);
    let option = all.windows(3).find(|run| run[0].is("AUTO_INCREMENT") && run[1].is("="));
    option.and_then(|run| run[2].text.parse().ok()).unwrap_or(1)
}

/// Groups the rows of SHOW INDEX, which lists each index's columns in order, one per row.
fn indexes(rows: &[Row]) -> Vec<Index> {
    let of_one_index = rows.chunk_by(|one, next| one.get("Key_name") == next.get("Key_name"));
    let index = |rows: &[Row]| Index {
        name: rows[0].get("Key_name").to_owned(),
        columns: rows.iter().map(|row| row.get("Column_name").to_owned()).collect(),
        ordered: rows[0].get("Index_type") == "BTREE",
    };
    of_one_index.map(index).collect()
}

/// Count the rows and find each column's unrepresentable values and longest value, in one pass over the table.
async fn scan(session: &mut Session, table: &str, columns: &mut [SourceColumn]) -> Result<u64> {
    let mut select = vec!["count(*) AS n".to_owned()];
    for (at, column) in columns.iter().enumerate() {
        select.extend(column.misfits_query().map(|query| format!("{query} AS misfits_{at}")));
        select.extend(column.longest_query().map(|query| format!("{query} AS longest_{at}")));
    }
    let found = session.query(&format!("SELECT {} FROM {table}", select.join(", "))).await?.pop();
    let found = found.ok_or_else(|| Error::bug("a count without a row"))?;
    for (at, column) in columns.iter_mut().enumerate() {
        column.misfits = found.get(&format!("misfits_{at}")).parse().unwrap_or(0);
        column.longest_bytes = found.get(&format!("longest_{at}")).parse().unwrap_or(0);
    }
    found.number("n")
}
