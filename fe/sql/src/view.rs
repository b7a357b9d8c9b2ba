//! CREATE, ALTER and DROP VIEW.

use crate::ast::{CreateView, Statement, ViewStatement};
use crate::cursor::Cursor;
use crate::names;
use coffer_fe_meta::error::{Error, Result};
use sqlparser::tokenizer::Token;

/// Parses the rest of CREATE [OR REPLACE] VIEW or ALTER VIEW.
pub(super) fn create(cursor: &mut Cursor<'_>, alter: bool, or_replace: bool) -> Result<Statement> {
    let if_not_exists = cursor.if_not_exists();
    let view = cursor.object_name("a view name")?;
    names::check_table(&view.name)?;
    let mut columns = Vec::new();
    if *cursor.peek() == Token::LParen {
        columns = cursor.parenthesised(|cursor| {
            let name = cursor.column_name()?;
            names::check_column(&name)?;
            let comment = if cursor.eat("COMMENT") { cursor.string("a quoted comment")? } else { String::new() };
            Ok((name, comment))
        })?;
    }
    let comment = if cursor.eat("COMMENT") { cursor.string("a quoted comment")? } else { String::new() };
    cursor.need("AS")?;
    if cursor.at_end() {
        return Err(cursor.expected("a query"));
    }
    // Refuse DDL before parsing the query, or `CREATE VIEW v AS CREATE VIEW v AS ...` would recurse without bound.
    if cursor.is_one_of(&["CREATE", "ALTER"]) {
        return Err(Error::invalid("a view is made of a query"));
    }
    let query = match crate::parse(cursor.rest())? {
        Statement::Query(text) if !text.trim_start().to_ascii_uppercase().starts_with("EXPLAIN") => text,
        _ => return Err(Error::invalid("a view is made of a query")),
    };
    cursor.skip_rest();
    if or_replace && if_not_exists {
        return Err(Error::invalid("[OR REPLACE] and [IF NOT EXISTS] cannot used at the same time"));
    }
    Ok(Statement::View(ViewStatement::CreateView(CreateView {
        view,
        alter,
        or_replace,
        if_not_exists,
        columns,
        comment,
        query,
    })))
}

pub(super) fn drop(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let if_exists = cursor.if_exists();
    Ok(Statement::View(ViewStatement::DropView { view: cursor.object_name("a view name")?, if_exists }))
}
