//! LOAD LABEL, CANCEL LOAD and SHOW LOAD, in the forms of Doris and StarRocks.

use crate::ast::{BrokerLoad, FileGroup, LoadStatement, Properties, RepositoryAccess, RowOperator, Statement};
use crate::cursor::Cursor;
use crate::repository::qualified;
use crate::rows::{conditions, filter};
use crate::table::optional_partitions;
use coffer_fe_meta::error::{Error, Result};
use sqlparser::tokenizer::Token;
use std::collections::BTreeSet;

/// Unsupported clauses that would change which rows are loaded, each with the alternative to suggest.
const UNSUPPORTED: [(&[&str], &str); 8] = [
    (&["MERGE"], "load the rows, then use DELETE"),
    (&["DELETE", "ON"], "load the rows, then use DELETE"),
    (&["DELETE"], "use the DELETE statement"),
    (&["DATA", "FROM", "TABLE"], "use INSERT ... SELECT"),
    (&["NEGATIVE"], "negate the columns in SET"),
    (&["TEMPORARY"], "there are no temporary partitions"),
    (&["PRECEDING", "FILTER"], "use WHERE, which sees the columns of the table"),
    (&["ORDER", "BY"], "assign the table's sequence column in SET"),
];
/// Clauses that take one string, and the stream load option that each sets.
const OPTIONS: [(&[&str], &str); 5] = [
    (&["COLUMNS", "TERMINATED", "BY"], "column_separator"),
    (&["LINES", "TERMINATED", "BY"], "line_delimiter"),
    (&["ROWS", "TERMINATED", "BY"], "line_delimiter"),
    (&["FORMAT", "AS"], "format"),
    (&["COMPRESS_TYPE", "AS"], "compress_type"),
];
/// Keywords that end an expression, even inside parentheses, so that it never includes the credentials after WITH.
const EXPRESSION_ENDS: [&str; 6] = ["WITH", "PROPERTIES", "WHERE", "SET", "DELETE", "ORDER"];

/// After LOAD LABEL: `[db.]label (DATA INFILE ... [, ...]) WITH ... [PROPERTIES (...)] [COMMENT "..."]`.
pub(super) fn submit(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let label = cursor.object_name("a label")?;
    let (mut tables, mut groups): (BTreeSet<String>, Vec<FileGroup>) = cursor.parenthesised(group)?.into_iter().unzip();
    let table = tables.pop_first().unwrap_or_default();
    if let Some(other) = tables.first() {
        return Err(Error::not_supported(format!(
            "loading several tables ('{table}', '{other}') in one job is not supported: submit one LOAD for each table"
        )));
    }
    let access = access(cursor)?;
    let storage = if *cursor.peek() == Token::LParen { cursor.properties()? } else { Properties::new() };
    let properties = cursor.optional_properties()?;
    let comment = if cursor.eat("COMMENT") { cursor.string("a quoted comment")? } else { String::new() };
    for path in groups.iter_mut().flat_map(|group| &mut group.paths) {
        *path = qualified(path.trim().to_owned(), access.as_ref(), &storage);
    }
    let load = BrokerLoad { label, table, groups, access, storage, properties, comment };
    Ok(Statement::Load(LoadStatement::Submit(Box::new(load))))
}

fn access(cursor: &mut Cursor<'_>) -> Result<Option<RepositoryAccess>> {
    cursor.need("WITH")?;
    if cursor.is("RESOURCE") {
        return Err(Error::not_supported("WITH RESOURCE is not supported: use WITH S3, WITH HDFS or WITH BROKER"));
    }
    Ok(match cursor.need_one_of(&["BROKER", "S3", "HDFS", "LOCAL"])? {
        "BROKER" if cursor.at_end() || *cursor.peek() == Token::LParen => None,
        "BROKER" if cursor.is_one_of(&["PROPERTIES", "COMMENT"]) => None,
        "BROKER" => Some(RepositoryAccess::Broker(cursor.name("a broker name")?)),
        "S3" => Some(RepositoryAccess::S3),
        "HDFS" => Some(RepositoryAccess::Hdfs),
        _ => Some(RepositoryAccess::Local),
    })
}

/// One DATA INFILE clause and its table. The optional parts may come in any order.
fn group(cursor: &mut Cursor<'_>) -> Result<(String, FileGroup)> {
    refuse_unsupported(cursor)?;
    cursor.eat("APPEND");
    cursor.need("DATA")?;
    cursor.need("INFILE")?;
    let paths = cursor.parenthesised(|cursor| cursor.string("a quoted path"))?;
    refuse_unsupported(cursor)?;
    cursor.need("INTO")?;
    cursor.need("TABLE")?;
    let table = cursor.name("a table name")?;
    let mut group = FileGroup { paths, ..FileGroup::default() };
    while clause(cursor, &mut group)? {}
    Ok((table, group))
}

/// Parses one optional part of DATA INFILE; false if none follows.
fn clause(cursor: &mut Cursor<'_>, group: &mut FileGroup) -> Result<bool> {
    refuse_unsupported(cursor)?;
    if let Some((_, name)) = OPTIONS.iter().find(|(words, _)| cursor.eat_all(words)) {
        set_property(group, name, cursor.value("a quoted value")?)?;
    } else if group.partitions.is_empty() && cursor.is_one_of(&["PARTITION", "PARTITIONS"]) {
        group.partitions = optional_partitions(cursor)?;
    } else if *cursor.peek() == Token::LParen && *cursor.nth(2) == Token::Eq {
        format_options(cursor, group)?;
    } else if group.columns.is_empty() && *cursor.peek() == Token::LParen {
        group.columns = cursor.column_names()?;
    } else if group.path_columns.is_empty() && cursor.eat_all(&["COLUMNS", "FROM", "PATH", "AS"]) {
        group.path_columns = cursor.column_names()?;
    } else if group.mappings.is_empty() && cursor.eat("SET") {
        group.mappings = cursor.parenthesised(|cursor| {
            let column = cursor.column_name()?;
            cursor.need_token(&Token::Eq)?;
            Ok((column, expression(cursor)?))
        })?;
    } else if group.filter.is_none() && cursor.eat("WHERE") {
        group.filter = Some(expression(cursor)?);
    } else if cursor.eat("PROPERTIES") {
        cursor.properties()?.into_iter().try_for_each(|(name, value)| set_property(group, &name, value))?;
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Parses the options that StarRocks allows after FORMAT AS, such as `(skip_header = 1 enclose = "\"")`.
fn format_options(cursor: &mut Cursor<'_>, group: &mut FileGroup) -> Result<()> {
    cursor.need_token(&Token::LParen)?;
    while !cursor.eat_token(&Token::RParen) {
        let name = cursor.name("a format option")?;
        cursor.need_token(&Token::Eq)?;
        set_property(group, &name, cursor.value("a value")?)?;
        cursor.eat_token(&Token::Comma);
    }
    Ok(())
}

fn set_property(group: &mut FileGroup, name: &str, value: String) -> Result<()> {
    match group.properties.insert(name.to_ascii_lowercase(), value) {
        Some(_) => Err(Error::invalid(format!("{name} is given twice in one DATA INFILE clause"))),
        None => Ok(()),
    }
}

fn refuse_unsupported(cursor: &mut Cursor<'_>) -> Result<()> {
    match UNSUPPORTED.iter().find(|(words, _)| cursor.eat_all(words)) {
        Some((words, advice)) => {
            Err(Error::not_supported(format!("{} in LOAD is not supported: {advice}", words.join(" "))))
        }
        None => Ok(()),
    }
}

/// Returns an expression as text, without comments. The backends parse it, like the headers of a stream load.
fn expression(cursor: &mut Cursor<'_>) -> Result<String> {
    let (mut text, mut depth, mut previous_end) = (String::new(), 0_usize, None);
    while let Some(next) = cursor.tokens().first() {
        let ends = cursor.is_one_of(&EXPRESSION_ENDS) || (cursor.is("PRECEDING") && cursor.is_nth(1, "FILTER"));
        match next.token {
            _ if ends => break,
            Token::Comma | Token::RParen if depth == 0 => break,
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        if previous_end.replace(next.span.end).is_some_and(|end| end != next.span.start) {
            text.push(' ');
        }
        match &next.token {
            Token::SingleQuotedString(value) | Token::DoubleQuotedString(value) => {
                text.push_str(&format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'")));
            }
            other => text.push_str(&other.to_string()),
        }
        cursor.skip();
    }
    match (text.is_empty(), depth) {
        (true, _) => Err(cursor.expected("an expression")),
        (false, 0) => Ok(text),
        (false, _) => Err(cursor.expected("')'")),
    }
}

/// After CANCEL LOAD: `[FROM db] WHERE {LABEL {= | LIKE} "x" | STATE = "x"} [AND ...]`.
pub(super) fn cancel(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let database = cursor.optional_from("a database name")?;
    cursor.need("WHERE")?;
    let expected = cursor.expected("LABEL = \"label\", LABEL LIKE \"pattern\" or STATE = \"state\"");
    let conditions = conditions(cursor)?;
    if cursor.is("OR") {
        return Err(Error::not_supported("OR in CANCEL LOAD is not supported: use one statement for each condition"));
    }
    let valid = conditions.iter().all(|condition| match condition.column.to_ascii_uppercase().as_str() {
        "LABEL" => matches!(condition.operator, RowOperator::Equal | RowOperator::Like),
        "STATE" => condition.operator == RowOperator::Equal,
        _ => false,
    });
    if valid { Ok(Statement::Load(LoadStatement::Cancel { database, conditions })) } else { Err(expected) }
}

/// After SHOW: `LOAD [FROM db] [WHERE ...] [ORDER BY ...] [LIMIT ...]`.
pub(super) fn show(cursor: &mut Cursor<'_>) -> Result<Option<LoadStatement>> {
    if cursor.is_nth(1, "WARNINGS") || cursor.is_nth(1, "PROFILE") || !cursor.eat("LOAD") {
        return Ok(None);
    }
    let database = cursor.optional_from("a database name")?;
    Ok(Some(LoadStatement::Show { database, filter: filter(cursor)? }))
}
