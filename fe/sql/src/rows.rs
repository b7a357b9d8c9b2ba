//! WHERE, ORDER BY and LIMIT of SHOW statements.

use crate::ast::{RowCondition, RowFilter, RowOperator};
use crate::cursor::Cursor;
use coffer_fe_meta::error::{Result, pattern_too_long};
use coffer_fe_meta::limits;
use sqlparser::tokenizer::Token;

/// `[WHERE condition [AND ...]] [ORDER BY column [DESC] [, ...]] [LIMIT ...]`.
pub(super) fn filter(cursor: &mut Cursor<'_>) -> Result<RowFilter> {
    let mut filter = RowFilter::default();
    if cursor.eat("WHERE") {
        filter.conditions = conditions(cursor)?;
    }
    if cursor.eat("ORDER") {
        cursor.need("BY")?;
        filter.order_by = cursor.list(|cursor| {
            let column = cursor.column_name()?;
            let descending = cursor.eat("DESC");
            if !descending {
                cursor.eat("ASC");
            }
            Ok((column, descending))
        })?;
    }
    if cursor.eat("LIMIT") {
        let first = cursor.number("a number of rows")?;
        if cursor.eat_token(&Token::Comma) {
            (filter.offset, filter.limit) = (first, Some(cursor.number("a number of rows")?));
        } else {
            filter.limit = Some(first);
            if cursor.eat("OFFSET") {
                filter.offset = cursor.number("a number of rows")?;
            }
        }
    }
    Ok(filter)
}

/// `condition [AND condition ...]`.
pub(super) fn conditions(cursor: &mut Cursor<'_>) -> Result<Vec<RowCondition>> {
    let mut conditions = vec![condition(cursor)?];
    while cursor.eat("AND") || cursor.eat_token(&Token::Overlap) {
        conditions.push(condition(cursor)?);
    }
    Ok(conditions)
}

fn condition(cursor: &mut Cursor<'_>) -> Result<RowCondition> {
    let column = cursor.column_name()?;
    let operator = if cursor.is("LIKE") {
        RowOperator::Like
    } else {
        match cursor.peek() {
            Token::Eq => RowOperator::Equal,
            Token::Neq => RowOperator::NotEqual,
            Token::Lt => RowOperator::Less,
            Token::LtEq => RowOperator::LessOrEqual,
            Token::Gt => RowOperator::Greater,
            Token::GtEq => RowOperator::GreaterOrEqual,
            _ => return Err(cursor.expected("=, !=, <, <=, >, >= or LIKE")),
        }
    };
    cursor.skip();
    Ok(RowCondition { column, operator, value: check_pattern_length(cursor.value("a value")?)? })
}

/// `[LIKE 'pattern']`.
pub(super) fn optional_like(cursor: &mut Cursor<'_>) -> Result<Option<String>> {
    if cursor.eat("LIKE") {
        cursor.string("a quoted pattern").and_then(check_pattern_length).map(Some)
    } else {
        Ok(None)
    }
}

/// Refuses an overlong pattern, which would be slow to match against every name.
pub(super) fn check_pattern_length(pattern: String) -> Result<String> {
    if pattern.len() > limits::MAX_PATTERN_BYTES { Err(pattern_too_long()) } else { Ok(pattern) }
}

/// A LIKE pattern that matches only `text`.
pub(super) fn exactly(text: &str) -> String {
    text.replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_")
}
