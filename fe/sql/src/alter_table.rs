//! ALTER TABLE, and the INDEX statements that are shorthand for it.

use crate::ast::{
    AddPartitions, ColumnChange, Index, ObjectName, Place, Properties, Statement, TableChange, TableStatement,
};
use crate::cursor::Cursor;
use crate::{create_table, names};
use coffer_fe_meta::error::{Error, Result};
use sqlparser::tokenizer::Token;

pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let table: ObjectName = cursor.object_name("a table name")?;
    if cursor.eat("SET") {
        let properties: Properties = cursor.properties()?;
        if properties.is_empty() {
            return Err(cursor.expected("a property"));
        }
        return Ok(Statement::Table(TableStatement::AlterTableSet { table, properties }));
    }
    let change = if let Some(change) = schema_change(cursor)? {
        change
    } else if cursor.eat_all(&["ADD", "PARTITION"]) || cursor.eat_all(&["ADD", "PARTITIONS"]) {
        add_partitions(cursor)?
    } else if cursor.eat_all(&["DROP", "PARTITION"]) {
        let if_exists = cursor.if_exists();
        let name = cursor.name("a partition name")?;
        TableChange::DropPartition { name, if_exists, force: cursor.eat("FORCE") }
    } else if cursor.eat_all(&["MODIFY", "PARTITION"]) {
        modify_partitions(cursor)?
    } else if cursor.eat_all(&["RENAME", "PARTITION"]) {
        let name = cursor.name("a partition name")?;
        let to = cursor.name("a partition name")?;
        names::check_partition(&to)?;
        TableChange::RenamePartition { name, to }
    } else if cursor.is("RENAME") && !cursor.is_nth(1, "ROLLUP") && !cursor.is_nth(1, "COLUMN") {
        cursor.skip();
        cursor.eat_one_of(&["TO", "AS"]);
        let to = cursor.name("a table name")?;
        names::check_table(&to)?;
        TableChange::Rename(to)
    } else {
        return Err(refuse(cursor));
    };
    if *cursor.peek() == Token::Comma {
        return Err(Error::not_supported("several changes in one ALTER TABLE are not supported: make them one by one"));
    }
    Ok(Statement::Table(TableStatement::AlterTable { table, change }))
}

fn refuse(cursor: &Cursor<'_>) -> Error {
    let others =
        ["ADD", "DROP", "MODIFY", "RENAME", "REPLACE", "ORDER", "ENABLE", "CHANGE", "COMMENT", "CREATE", "ALTER"];
    if cursor.is_one_of(&others) {
        let words: Vec<String> = (0..2).filter_map(|n| cursor.nth_word(n)).map(str::to_ascii_uppercase).collect();
        return Error::not_supported(format!("ALTER TABLE ... {} is not supported", words.join(" ")));
    }
    cursor.expected("SET, ADD PARTITION, DROP PARTITION or RENAME")
}

fn modify_partitions(cursor: &mut Cursor<'_>) -> Result<TableChange> {
    let all = [Token::LParen, Token::Mul, Token::RParen];
    let names = if all.iter().enumerate().all(|(at, token)| cursor.nth(at) == token) {
        all.iter().for_each(|_| cursor.skip());
        Vec::new()
    } else if *cursor.peek() == Token::LParen {
        cursor.names("a partition name")?
    } else {
        vec![cursor.name("a partition name")?]
    };
    cursor.need("SET")?;
    let properties: Properties = cursor.properties()?;
    if properties.is_empty() {
        return Err(cursor.expected("a property"));
    }
    Ok(TableChange::ModifyPartitions { names, properties })
}

fn add_partitions(cursor: &mut Cursor<'_>) -> Result<TableChange> {
    let if_not_exists = cursor.is("IF");
    let partition = crate::partition_by::partition_after_word(cursor)?;
    let (mut bucket_columns, mut buckets) = (None, None);
    if cursor.eat_all(&["DISTRIBUTED", "BY"]) {
        if cursor.need_one_of(&["HASH", "RANDOM"])? == "HASH" {
            bucket_columns = Some(cursor.column_names()?);
        } else {
            bucket_columns = Some(Vec::new());
        }
        if cursor.eat("BUCKETS") && !cursor.eat("AUTO") {
            buckets = Some(cursor.number("a number of buckets")?);
        }
    }
    Ok(TableChange::AddPartitions(AddPartitions { partition, if_not_exists, bucket_columns, buckets }))
}

/// Parses a schema change after `ALTER TABLE name`; `None` for any other clause.
fn schema_change(cursor: &mut Cursor<'_>) -> Result<Option<TableChange>> {
    if cursor.is_one_of(&["ADD", "DROP", "MODIFY", "RENAME"]) && cursor.is_nth(1, "COLUMN") {
        let changes = cursor.list(column_changes)?;
        return Ok(Some(TableChange::Columns(changes.into_iter().flatten().collect())));
    }
    Ok(Some(if cursor.is("ADD") && cursor.is_nth(1, "INDEX") {
        cursor.skip();
        let if_not_exists = cursor.is_nth(1, "IF");
        TableChange::AddIndex { index: create_table::index(cursor)?, if_not_exists }
    } else if cursor.eat_all(&["DROP", "INDEX"]) {
        let if_exists = cursor.if_exists();
        TableChange::DropIndex { name: cursor.name("an index name")?, if_exists }
    } else if cursor.eat_all(&["REPLACE", "WITH", "TABLE"]) {
        replace(cursor)?
    } else if cursor.is_one_of(&["DISABLE", "ENABLE"]) && cursor.is_nth(1, "KEYS") {
        let enable = cursor.is("ENABLE");
        cursor.skip();
        cursor.skip();
        TableChange::Keys { enable }
    } else if cursor.eat_all(&["MODIFY", "COMMENT"]) {
        TableChange::Comment(cursor.string("a quoted comment")?)
    } else {
        return Ok(None);
    }))
}

/// Parses one ADD, DROP, MODIFY or RENAME COLUMN clause. ADD COLUMN may list several columns in parentheses.
fn column_changes(cursor: &mut Cursor<'_>) -> Result<Vec<ColumnChange>> {
    let word = cursor.need_one_of(&["ADD", "DROP", "MODIFY", "RENAME"])?;
    cursor.need("COLUMN")?;
    let column = |cursor: &mut Cursor<'_>| {
        create_table::column(cursor).map_err(|error| {
            let text = error.message().replace("CREATE TABLE", "ALTER TABLE");
            Error::new(error.kind(), text).numbered(error.number())
        })
    };
    let changes = match word {
        "ADD" if *cursor.peek() == Token::LParen => {
            let columns = cursor.parenthesised(column)?;
            columns.into_iter().map(|column| ColumnChange::Add { column, place: Place::Same }).collect()
        }
        "ADD" => vec![ColumnChange::Add { column: column(cursor)?, place: place(cursor)? }],
        "DROP" => vec![ColumnChange::Drop(cursor.column_name()?)],
        "MODIFY" if cursor.is_nth(1, "COMMENT") => {
            let name = cursor.column_name()?;
            cursor.skip();
            vec![ColumnChange::Comment { name, comment: cursor.string("a quoted comment")? }]
        }
        "MODIFY" => vec![ColumnChange::Modify { column: column(cursor)?, place: place(cursor)? }],
        _ => {
            let name = cursor.column_name()?;
            cursor.eat("TO");
            let to = cursor.column_name()?;
            names::check_column(&to)?;
            vec![ColumnChange::Rename { name, to }]
        }
    };
    if cursor.is_one_of(&["TO", "FROM", "IN"]) {
        return Err(Error::not_supported("columns of rollups in ALTER TABLE are not supported: there are none"));
    }
    // Some clients send PROPERTIES with the change; they are ignored.
    cursor.optional_properties()?;
    Ok(changes)
}

/// `[FIRST | AFTER column]`.
fn place(cursor: &mut Cursor<'_>) -> Result<Place> {
    if cursor.eat("FIRST") {
        return Ok(Place::First);
    }
    if cursor.eat("AFTER") { cursor.column_name().map(Place::After) } else { Ok(Place::Same) }
}

fn replace(cursor: &mut Cursor<'_>) -> Result<TableChange> {
    let with = cursor.name("a table name")?;
    let mut swap = true;
    for (key, value) in cursor.optional_properties()? {
        swap = match (key.to_ascii_lowercase().as_str(), value.to_ascii_lowercase().as_str()) {
            ("swap", "true") => true,
            ("swap", "false") => false,
            _ => return Err(Error::invalid(format!("Unknown properties: {{{key}={value}}}; swap is true or false"))),
        };
    }
    cursor.eat("FORCE");
    Ok(TableChange::Replace { with, swap })
}

/// Parses `CREATE INDEX [IF NOT EXISTS] name ON table (columns) ...`, `DROP INDEX [IF EXISTS] name ON table` and `BUILD
/// INDEX name ON table` as ALTER TABLE; `None` for any other statement.
pub(super) fn index_statement(cursor: &mut Cursor<'_>) -> Result<Option<Statement>> {
    let on = |cursor: &mut Cursor<'_>| -> Result<(String, ObjectName)> {
        let name = cursor.name("an index name")?;
        cursor.need("ON")?;
        Ok((name, cursor.object_name("a table name")?))
    };
    let (table, change) = if cursor.eat_all(&["CREATE", "INDEX"]) {
        let if_not_exists = cursor.if_not_exists();
        let (name, table) = on(cursor)?;
        let index: Index = create_table::index_after_name(cursor, name)?;
        (table, TableChange::AddIndex { index, if_not_exists })
    } else if cursor.eat_all(&["DROP", "INDEX"]) {
        let if_exists = cursor.if_exists();
        let (name, table) = on(cursor)?;
        (table, TableChange::DropIndex { name, if_exists })
    } else if cursor.eat_all(&["BUILD", "INDEX"]) {
        let (name, table) = on(cursor)?;
        crate::table::optional_partitions(cursor)?;
        (table, TableChange::BuildIndex(name))
    } else {
        return Ok(None);
    };
    Ok(Some(Statement::Table(TableStatement::AlterTable { table, change })))
}
