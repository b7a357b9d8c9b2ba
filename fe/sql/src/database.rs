//! CREATE, ALTER and DROP DATABASE.

use crate::ast::{AttachSnapshot, DatabaseStatement, Properties, Statement, UndoStatement};
use crate::cursor::Cursor;
use crate::{backup, names};
use coffer_fe_meta::definition::DatabaseChange;
use coffer_fe_meta::error::Result;
use sqlparser::tokenizer::Token;

/// Parses the rest of CREATE DATABASE. The character set that MySQL tools send is ignored, since all text is UTF-8.
pub(super) fn create(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let if_not_exists = cursor.if_not_exists();
    let name = cursor.name("a database name")?;
    names::check_database(&name)?;
    if cursor.eat("FROM") {
        let (label, repository, timestamp) = backup::stored_snapshot(cursor, "CREATE DATABASE ... FROM")?;
        let properties = cursor.optional_properties()?;
        let attach = AttachSnapshot { database: name, if_not_exists, label, repository, timestamp, properties };
        return Ok(Statement::Undo(UndoStatement::Attach(attach)));
    }
    loop {
        cursor.eat("DEFAULT");
        if !(cursor.eat_all(&["CHARACTER", "SET"]) || cursor.eat_one_of(&["CHARSET", "COLLATE"])) {
            break;
        }
        cursor.eat_token(&Token::Eq);
        cursor.value("a character set")?;
    }
    Ok(Statement::Database(DatabaseStatement::CreateDatabase {
        name,
        if_not_exists,
        properties: cursor.optional_properties()?,
    }))
}

pub(super) fn drop(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let if_exists = cursor.if_exists();
    let name = cursor.name("a database name")?;
    Ok(Statement::Database(DatabaseStatement::DropDatabase { name, if_exists, force: cursor.eat("FORCE") }))
}

/// `ALTER DATABASE name RENAME other`.
pub(super) fn rename(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.eat_all(&["ALTER", "DATABASE"]);
    let name = cursor.name("a database name")?;
    cursor.need("RENAME")?;
    let to = cursor.name("a database name")?;
    names::check_database(&to)?;
    Ok(Statement::Database(DatabaseStatement::RenameDatabase { name, to }))
}

/// `ALTER DATABASE name SET PROPERTIES (...) [IF PROPERTIES (...)]`.
pub(super) fn set_properties(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.eat_all(&["ALTER", "DATABASE"]);
    let name = cursor.name("a database name")?;
    cursor.need("SET")?;
    let properties = cursor.optional_properties()?;
    Ok(Statement::Database(match condition(cursor)? {
        None => DatabaseStatement::SetDatabase { name, properties },
        Some(expected) => {
            DatabaseStatement::AlterDatabaseIf { name, change: DatabaseChange::SetProperties(properties), expected }
        }
    }))
}

/// `ALTER DATABASE name ADD LOAD LABELS ("label", ...) [IF PROPERTIES (...)]`.
pub(super) fn add_labels(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.eat_all(&["ALTER", "DATABASE"]);
    let name = cursor.name("a database name")?;
    ["ADD", "LOAD", "LABELS"].into_iter().try_for_each(|word| cursor.need(word))?;
    let change = DatabaseChange::AddLabels(cursor.parenthesised(|cursor| cursor.string("a load label"))?);
    let expected = condition(cursor)?.unwrap_or_default();
    Ok(Statement::Database(DatabaseStatement::AlterDatabaseIf { name, change, expected }))
}

fn condition(cursor: &mut Cursor<'_>) -> Result<Option<Properties>> {
    cursor.eat_all(&["IF", "PROPERTIES"]).then(|| cursor.properties()).transpose()
}
