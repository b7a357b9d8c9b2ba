//! UPDATE, and the clauses that it shares with DELETE.

use crate::ast::{Assignment, Rewrite, Selection, Statement};
use crate::cursor::Cursor;
use coffer_fe_meta::error::{Error, Result};
use sqlparser::tokenizer::Token;

/// Words that end an expression or a list of tables, or that cannot be an alias.
const CLAUSES: [&str; 5] = ["WHERE", "ORDER", "LIMIT", "UNION", "RETURNING"];

/// `UPDATE table [[AS] alias] SET column = value [, ...] [FROM tables] WHERE condition`.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.need("UPDATE")?;
    let table = cursor.object_name("a table name")?;
    let alias = alias(cursor)?;
    if *cursor.peek() == Token::Comma || cursor.is_one_of(&["JOIN", "INNER", "LEFT"]) {
        return Err(Error::not_supported(
            "UPDATE of a join is not supported: use UPDATE t SET ... FROM other WHERE ...",
        ));
    }
    cursor.need("SET")?;
    let assignments = cursor.list(assignment)?;
    let joined = joined(cursor, "FROM")?;
    if cursor.at_end() {
        return Err(Error::invalid("Where clause is not set: UPDATE needs a condition. WHERE true changes all rows"));
    }
    let rows = Selection { table, alias, partitions: Vec::new(), joined, condition: condition(cursor)? };
    Ok(Statement::Rewrite(Box::new(Rewrite::Update { rows, assignments })))
}

fn assignment(cursor: &mut Cursor<'_>) -> Result<Assignment> {
    let mut column = cursor.column_name()?;
    if cursor.eat_token(&Token::Period) {
        column = cursor.column_name()?;
    }
    cursor.need_token(&Token::Eq)?;
    let ends = |cursor: &Cursor<'_>| *cursor.peek() == Token::Comma || cursor.is("FROM") || cursor.is_one_of(&CLAUSES);
    let is_default =
        cursor.attempt(|cursor| (cursor.eat("DEFAULT") && (cursor.at_end() || ends(cursor))).then_some(()));
    let value = if is_default.is_some() { None } else { Some(cursor.fragment("a value", ends)?) };
    Ok(Assignment { column, value })
}

/// `[[AS] alias]`.
pub(super) fn alias(cursor: &mut Cursor<'_>) -> Result<Option<String>> {
    if cursor.eat("AS") {
        return cursor.name("an alias").map(Some);
    }
    if cursor.is_one_of(&CLAUSES) || cursor.is_one_of(&["USING", "PARTITIONS", "INNER", "LEFT"]) {
        return Ok(None);
    }
    Ok(cursor.name("an alias").ok())
}

/// Parses `[word tables]`, where `word` is FROM or USING, and returns the text of the tables.
pub(super) fn joined(cursor: &mut Cursor<'_>, word: &str) -> Result<Option<String>> {
    cursor.eat(word).then(|| cursor.fragment("a table", |cursor| cursor.is_one_of(&CLAUSES))).transpose()
}

/// `WHERE condition`, at the end of the statement.
pub(super) fn condition(cursor: &mut Cursor<'_>) -> Result<String> {
    cursor.need("WHERE")?;
    let condition = cursor.fragment("a condition", |cursor| cursor.is_one_of(&CLAUSES))?;
    if cursor.is_one_of(&["ORDER", "LIMIT"]) {
        return Err(Error::not_supported("ORDER BY and LIMIT in UPDATE and DELETE are not supported: use a subquery"));
    }
    Ok(condition)
}
