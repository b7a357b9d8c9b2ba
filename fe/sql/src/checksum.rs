//! ADMIN CHECKSUM TABLE and ADMIN CONFIRM COMPARISON.

use crate::ast::{AnyStatement, ChecksumPartition, ChecksumTable, ConfirmComparison};
use crate::cursor::Cursor;
use coffer_fe_meta::catalog::migration::Comparison;
use coffer_stdx::{Error, Result};
use sqlparser::tokenizer::Token;

/// The most tables of ADMIN CHECKSUM TABLE, and the most partitions of ADMIN CONFIRM COMPARISON.
const MAX_ITEMS: usize = 1_000;
const MAX_KEY_BYTES: usize = 64;
/// A longer text of differences is cut.
const MAX_DIFFERENCES_CHARS: usize = 200;

/// Parses `TABLE table [(column, ...)] [PARTITION (name [VERSION n] [AFTER n], ...)], ...`.
pub(super) fn tables(cursor: &mut Cursor<'_>) -> Result<AnyStatement> {
    cursor.need("TABLE")?;
    let tables = cursor.list(|cursor| {
        let table = cursor.object_name("a table name")?;
        let columns = if *cursor.peek() == Token::LParen { cursor.column_names()? } else { Vec::new() };
        let partitions = match cursor.eat_one_of(&["PARTITION", "PARTITIONS"]) {
            true if *cursor.peek() == Token::LParen => cursor.parenthesised(partition)?,
            true => vec![partition(cursor)?],
            false => Vec::new(),
        };
        Ok(ChecksumTable { table, columns, partitions })
    })?;
    within_limit(tables, "tables").map(AnyStatement::Checksum)
}

fn partition(cursor: &mut Cursor<'_>) -> Result<ChecksumPartition> {
    let name = cursor.name("a partition name")?;
    let version = cursor.eat("VERSION").then(|| cursor.number("a version")).transpose()?;
    let after_version = if cursor.eat("AFTER") { cursor.number("a version")? } else { 0 };
    Ok(ChecksumPartition { name, version, after_version })
}

/// Parses `FOR DATABASE name (partition_id, 'key', version, 'differences'), ...`.
pub(super) fn confirm(cursor: &mut Cursor<'_>) -> Result<AnyStatement> {
    ["FOR", "DATABASE"].into_iter().try_for_each(|word| cursor.need(word))?;
    let (database, partitions) = (cursor.name("a database name")?, cursor.list(comparison)?);
    Ok(AnyStatement::ConfirmComparison(ConfirmComparison {
        database,
        partitions: within_limit(partitions, "partitions")?,
    }))
}

fn comparison(cursor: &mut Cursor<'_>) -> Result<(u64, Comparison)> {
    let mut comparison = Comparison::default();
    cursor.need_token(&Token::LParen)?;
    let partition = cursor.number("a partition id")?;
    cursor.need_token(&Token::Comma)?;
    comparison.key = cursor.string("a key")?;
    if comparison.key.len() > MAX_KEY_BYTES {
        return Err(Error::invalid(format!("Cannot record the comparison: its key has over {MAX_KEY_BYTES} bytes")));
    }
    cursor.need_token(&Token::Comma)?;
    comparison.version = cursor.number("a version")?;
    cursor.need_token(&Token::Comma)?;
    comparison.differences = cursor.string("the differences")?.chars().take(MAX_DIFFERENCES_CHARS).collect();
    cursor.need_token(&Token::RParen).map(|()| (partition, comparison))
}

fn within_limit<T>(items: Vec<T>, what: &str) -> Result<Vec<T>> {
    if items.len() > MAX_ITEMS {
        return Err(Error::limit(format!("The statement names over {MAX_ITEMS} {what}; divide it into several")));
    }
    Ok(items)
}
