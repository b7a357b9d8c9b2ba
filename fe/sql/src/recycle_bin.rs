//! RECOVER and DROP CATALOG RECYCLE BIN.

use crate::ast::{AnyStatement, BinKind, ObjectName, Recover, RecycleBinStatement, Statement};
use crate::cursor::Cursor;
use crate::names;
use coffer_fe_meta::error::Result;
use sqlparser::tokenizer::Token;

/// `RECOVER {DATABASE | TABLE | PARTITION} name [id] [AS other] [FROM table]`.
pub(super) fn recover(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.need("RECOVER")?;
    let kind = match cursor.need_one_of(&["DATABASE", "SCHEMA", "TABLE", "PARTITION"])? {
        "TABLE" => BinKind::Table,
        "PARTITION" => BinKind::Partition,
        _ => BinKind::Database,
    };
    let named = match kind {
        BinKind::Table => cursor.object_name("a table name")?,
        BinKind::Database | BinKind::Partition => ObjectName { database: None, name: cursor.name("a name")? },
    };
    let id = if matches!(cursor.peek(), Token::Number(..)) { Some(cursor.number("an id")?) } else { None };
    let mut as_name = None;
    if cursor.eat("AS") {
        let name = cursor.name("a name")?;
        match kind {
            BinKind::Database => names::check_database(&name)?,
            BinKind::Table => names::check_table(&name)?,
            BinKind::Partition => names::check_partition(&name)?,
        }
        as_name = Some(name);
    }
    let mut table = None;
    if kind == BinKind::Partition {
        cursor.need("FROM")?;
        table = Some(cursor.object_name("a table name")?);
    }
    let ObjectName { database, name } = named;
    Ok(Statement::RecycleBin(RecycleBinStatement::Recover(Recover { kind, name, database, id, as_name, table })))
}

/// Like [`recover`], but a partition that keeps its name may be followed by REPLACE.
pub(super) fn recover_or_swap(cursor: &mut Cursor<'_>) -> Result<AnyStatement> {
    Ok(match recover(cursor)? {
        Statement::RecycleBin(RecycleBinStatement::Recover(recover))
            if recover.kind == BinKind::Partition && recover.as_name.is_none() && cursor.eat("REPLACE") =>
        {
            AnyStatement::SwapPartition(recover)
        }
        other => AnyStatement::Base(other),
    })
}

pub(super) fn erase(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.need("WHERE")?;
    let place = cursor.expected("'DbId', 'TableId' or 'PartitionId'");
    let kind = match cursor.name("'DbId', 'TableId' or 'PartitionId'")?.to_ascii_lowercase().as_str() {
        "dbid" => BinKind::Database,
        "tableid" => BinKind::Table,
        "partitionid" => BinKind::Partition,
        _ => return Err(place),
    };
    cursor.need_token(&Token::Eq)?;
    let id = cursor.value("an id")?;
    let id = id.parse().map_err(|_| cursor.expected("an id"))?;
    Ok(Statement::RecycleBin(RecycleBinStatement::EraseBin { kind, id }))
}
