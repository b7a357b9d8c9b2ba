//! INSERT. The target table, label and columns are parsed here, and the rows by the query engine.

use crate::ast::{Insert, OverwriteScope, Rewrite, Statement, UndoStatement};
use crate::cursor::Cursor;
use crate::names;
use crate::table::optional_partitions;
use coffer_fe_meta::error::{Error, Result};
use sqlparser::tokenizer::Token;

/// `INSERT [INTO | OVERWRITE] [TABLE] table [PARTITION (...)] [FORCE] [WITH LABEL label] [(columns)] {VALUES ... | SELECT ...}`.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.need("INSERT")?;
    if cursor.is_one_of(&["IGNORE", "DELAYED", "LOW_PRIORITY", "HIGH_PRIORITY"]) {
        let word = cursor.peek_word().unwrap_or_default().to_ascii_uppercase();
        return Err(Error::not_supported(format!("INSERT {word} is not supported")));
    }
    let mut scope = cursor.eat("OVERWRITE").then_some(OverwriteScope::Table);
    cursor.eat("INTO");
    cursor.eat("TABLE");
    let table = cursor.object_name("a table name")?;
    let (mut label, mut columns, mut force) = (None, Vec::new(), false);
    loop {
        if scope == Some(OverwriteScope::Table) && cursor.is_one_of(&["PARTITION", "PARTITIONS"]) {
            scope = Some(if *cursor.nth(2) == Token::Mul {
                cursor.skip();
                cursor.parenthesised(|cursor| cursor.need_token(&Token::Mul))?;
                OverwriteScope::Written
            } else if *cursor.nth(3) == Token::Eq {
                return Err(Error::not_supported(
                    "PARTITION (column = value) is not supported: use PARTITION (*) or a name",
                ));
            } else {
                OverwriteScope::Named(optional_partitions(cursor)?)
            });
        } else if cursor.is_one_of(&["PARTITION", "PARTITIONS", "TEMPORARY"]) {
            return Err(Error::not_supported("PARTITION in INSERT is not supported: rows find their partition"));
        } else if scope.is_some() && !force && cursor.eat("FORCE") {
            force = true;
        } else if label.is_none() && cursor.eat_all(&["WITH", "LABEL"]) {
            let name = cursor.name("a label")?;
            names::check_label(&name)?;
            label = Some(name);
        } else if columns.is_empty() && is_column_list(cursor) {
            columns = cursor.column_names()?;
        } else {
            break;
        }
    }
    let insert = Insert { table, columns, label, source: source(cursor)? };
    Ok(match scope {
        Some(scope) if force => {
            Statement::Undo(UndoStatement::ForceOverwrite(Box::new(Rewrite::Overwrite { insert, scope })))
        }
        Some(scope) => Statement::Rewrite(Box::new(Rewrite::Overwrite { insert, scope })),
        None => Statement::Insert(Box::new(insert)),
    })
}

/// Whether the parenthesis here opens a list of columns, not a query.
fn is_column_list(cursor: &Cursor<'_>) -> bool {
    let query = ["SELECT", "WITH", "VALUES"].iter().any(|word| cursor.is_nth(1, word));
    *cursor.peek() == Token::LParen && *cursor.nth(1) != Token::LParen && !query
}

/// The rest of the statement, which must be VALUES or a query.
pub(super) fn source(cursor: &mut Cursor<'_>) -> Result<String> {
    cursor.check_cost()?;
    let text = cursor.rest();
    let source = if cursor.is("VALUE") {
        format!("VALUES{}", &text["VALUE".len()..])
    } else if cursor.is_one_of(&["VALUES", "SELECT", "WITH"]) || *cursor.peek() == Token::LParen {
        text.to_owned()
    } else if cursor.is_one_of(&["SET", "DEFAULT", "TABLE"]) {
        let word = cursor.peek_word().unwrap_or_default().to_ascii_uppercase();
        return Err(Error::not_supported(format!("INSERT ... {word} is not supported, use VALUES or SELECT")));
    } else {
        return Err(cursor.expected("VALUES or SELECT"));
    };
    cursor.skip_rest();
    Ok(source)
}
