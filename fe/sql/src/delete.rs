//! DELETE. Comparisons of columns with literals, joined by AND, become a predicate; other conditions stay text.

use crate::ast::{Delete, Rewrite, Selection, Statement};
use crate::cursor::Cursor;
use crate::table::optional_partitions;
use crate::update;
use coffer_fe_meta::error::{Error, Result};
use coffer_table::{Comparison, Condition, Predicate};
use sqlparser::tokenizer::Token;

/// `DELETE FROM table [PARTITION[S] ...] [[AS] alias] [USING tables] WHERE condition`.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.need("DELETE")?;
    cursor.need("FROM")?;
    let table = cursor.object_name("a table name")?;
    let mut partitions = optional_partitions(cursor)?;
    let alias = update::alias(cursor)?;
    if partitions.is_empty() {
        partitions = optional_partitions(cursor)?;
    }
    let joined = update::joined(cursor, "USING")?;
    if cursor.at_end() {
        return Err(Error::invalid(
            "Where clause is not set: DELETE needs a condition. TRUNCATE TABLE removes all rows permanently",
        ));
    }
    if joined.is_none()
        && let Some(found) = cursor.attempt(conditions)
    {
        let (conditions, unquoted) = found.into_iter().unzip();
        let predicate = Predicate { conditions };
        return Ok(Statement::Delete(Box::new(Delete { table, partitions, predicate, unquoted })));
    }
    let rows = Selection { table, alias, partitions, joined, condition: update::condition(cursor)? };
    Ok(Statement::Rewrite(Box::new(Rewrite::Delete(rows))))
}

fn conditions(cursor: &mut Cursor<'_>) -> Option<Vec<(Condition, bool)>> {
    cursor.need("WHERE").ok()?;
    let mut conditions = vec![condition(cursor).ok()?];
    while cursor.eat("AND") || cursor.eat_token(&Token::Overlap) {
        conditions.push(condition(cursor).ok()?);
    }
    cursor.at_end().then_some(conditions)
}

/// Parses a literal. An unquoted word other than TRUE and FALSE is a column name, and is refused.
fn literal(cursor: &mut Cursor<'_>, unquoted: &mut bool) -> Result<String> {
    if cursor.peek_word().is_some() && !cursor.is_one_of(&["TRUE", "FALSE"]) {
        return Err(cursor.expected("a value"));
    }
    *unquoted |= !matches!(cursor.peek(), Token::SingleQuotedString(_) | Token::DoubleQuotedString(_));
    cursor.value("a value")
}

/// Parses one comparison. Also returns whether any of its values is unquoted.
fn condition(cursor: &mut Cursor<'_>) -> Result<(Condition, bool)> {
    if !matches!(cursor.peek(), Token::Word(_)) || cursor.is_one_of(&["TRUE", "FALSE"]) {
        return Err(cursor.expected("a column name"));
    }
    let column = cursor.column_name()?;
    let mut unquoted = false;
    let (comparison, values) = comparison(cursor, &mut unquoted)?;
    Ok((Condition { column, comparison, values }, unquoted))
}

fn comparison(cursor: &mut Cursor<'_>, unquoted: &mut bool) -> Result<(Comparison, Vec<String>)> {
    let operator = match cursor.peek() {
        Token::Eq => Some(Comparison::Equal),
        Token::Neq => Some(Comparison::NotEqual),
        Token::Lt => Some(Comparison::Less),
        Token::LtEq => Some(Comparison::LessOrEqual),
        Token::Gt => Some(Comparison::Greater),
        Token::GtEq => Some(Comparison::GreaterOrEqual),
        _ => None,
    };
    if let Some(operator) = operator {
        cursor.skip();
        return Ok((operator, vec![literal(cursor, unquoted)?]));
    }
    if cursor.eat_all(&["IS", "NOT", "NULL"]) {
        return Ok((Comparison::IsNotNull, Vec::new()));
    }
    if cursor.eat_all(&["IS", "NULL"]) {
        return Ok((Comparison::IsNull, Vec::new()));
    }
    let comparison = if cursor.eat_all(&["NOT", "IN"]) {
        Comparison::NotIn
    } else if cursor.eat("IN") {
        Comparison::In
    } else {
        return Err(cursor.expected("a comparison"));
    };
    Ok((comparison, cursor.parenthesised(|cursor| literal(cursor, unquoted))?))
}
