//! DROP TABLE and TRUNCATE TABLE.

use crate::ast::{Statement, TableStatement, UndoStatement};
use crate::cursor::Cursor;
use coffer_fe_meta::error::{Error, Result};
use sqlparser::tokenizer::Token;

pub(super) fn drop_table(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let if_exists = cursor.if_exists();
    let table = cursor.object_name("a table name")?;
    if *cursor.peek() == Token::Comma {
        return Err(Error::not_supported("several tables in one DROP TABLE are not supported: drop them one by one"));
    }
    Ok(Statement::Table(TableStatement::DropTable { table, if_exists, force: cursor.eat("FORCE") }))
}

pub(super) fn truncate(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.eat("TABLE");
    let table = cursor.object_name("a table name")?;
    let partitions = optional_partitions(cursor)?;
    if cursor.eat("FORCE") {
        return Ok(Statement::Undo(UndoStatement::ForceTruncate { table, partitions }));
    }
    Ok(Statement::Table(TableStatement::TruncateTable { table, partitions }))
}

/// `[PARTITION[S] (name [, ...])]`. An empty result means all partitions.
pub(super) fn optional_partitions(cursor: &mut Cursor<'_>) -> Result<Vec<String>> {
    if !cursor.eat_one_of(&["PARTITION", "PARTITIONS"]) {
        return Ok(Vec::new());
    }
    if *cursor.peek() == Token::LParen {
        cursor.names("a partition name")
    } else {
        Ok(vec![cursor.name("a partition name")?])
    }
}
