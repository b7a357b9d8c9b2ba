//! Session statements: USE, SET, transactions, locks and KILL.

use crate::ast::{SessionStatement, Statement, TableLock};
use crate::cursor::Cursor;
use crate::names::{SHOW_DIALECT, UNICODE_NAMES};
use coffer_fe_meta::catalog::lost_tablets::REBUILD_LOST_TABLETS;
use coffer_fe_meta::error::{Error, Result};
use sqlparser::tokenizer::Token;

const GLOBAL: &str = "@@global.";

impl SessionStatement {
    /// The variable and value of a SET GLOBAL.
    pub fn global_assignment(&self) -> Option<(&str, &str)> {
        let SessionStatement::Set(assignments) = self else { return None };
        let (name, value) = assignments.first()?;
        Some((name.strip_prefix(GLOBAL)?, value))
    }
}

/// What a [`SessionStatement::Transaction`] asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionStep {
    /// COMMIT, or the start of a transaction, which commits the previous one.
    Commit,
    Rollback,
    RollbackToSavepoint,
}

impl TransactionStep {
    /// Classifies the text of such a statement. `None` for SYNC, SAVEPOINT and RELEASE SAVEPOINT.
    pub fn of(sql: &str) -> Option<TransactionStep> {
        let sql = coffer_mysql::hints::expand(sql);
        let mut cursor = Cursor::new(&sql).ok()?;
        if !cursor.eat("ROLLBACK") {
            return cursor.is_one_of(&["BEGIN", "START", "COMMIT"]).then_some(TransactionStep::Commit);
        }
        cursor.eat("WORK");
        Some(if cursor.is("TO") { TransactionStep::RollbackToSavepoint } else { TransactionStep::Rollback })
    }
}

pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    if cursor.eat("USE") {
        return use_database(cursor);
    }
    if cursor.eat("SET") {
        return set(cursor);
    }
    if cursor.eat("KILL") {
        let query_only = cursor.eat("QUERY");
        if !query_only {
            cursor.eat("CONNECTION");
        }
        return Ok(Statement::Session(SessionStatement::Kill {
            connection: cursor.number("the number of a connection")?,
            query_only,
        }));
    }
    transaction(cursor)
}

fn use_database(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let name = cursor.object_name("a database name")?;
    match name.database {
        None => Ok(Statement::Session(SessionStatement::Use(name.name))),
        Some(catalog) => Err(Error::not_supported(format!("catalog '{catalog}' is not supported: there is only one"))),
    }
}

/// Parses BEGIN, START TRANSACTION, COMMIT, ROLLBACK and savepoints with all their MySQL options. Also SYNC, a no-op
/// because reads already see every acknowledged write.
fn transaction(cursor: &mut Cursor<'_>) -> Result<Statement> {
    if cursor.eat_all(&["BEGIN", "WITH", "LABEL"]) {
        return Err(Error::not_supported("BEGIN WITH LABEL is not supported: every statement commits by itself"));
    }
    if cursor.eat("SYNC") {
        return Ok(Statement::Session(SessionStatement::Transaction));
    }
    if cursor.is_one_of(&["LOCK", "UNLOCK"]) {
        return locks(cursor);
    }
    if cursor.eat("SAVEPOINT") || cursor.eat_all(&["RELEASE", "SAVEPOINT"]) {
        return cursor.name("the name of a savepoint").map(|_| Statement::Session(SessionStatement::Transaction));
    }
    if cursor.eat_one_of(&["BEGIN", "COMMIT"]) || cursor.eat_all(&["START", "TRANSACTION"]) || cursor.eat("ROLLBACK") {
        if cursor.eat("TO") || cursor.eat_all(&["WORK", "TO"]) {
            cursor.eat("SAVEPOINT");
            return cursor.name("the name of a savepoint").map(|_| Statement::Session(SessionStatement::Transaction));
        }
        let fillers =
            ["WORK", "AND", "NO", "CHAIN", "RELEASE", "READ", "ONLY", "WRITE", "WITH", "CONSISTENT", "SNAPSHOT"];
        while cursor.eat_one_of(&fillers) || cursor.eat_token(&Token::Comma) {}
        return Ok(Statement::Session(SessionStatement::Transaction));
    }
    Err(cursor.expected("TRANSACTION"))
}

/// LOCK TABLES and UNLOCK TABLES, which dump tools send and dump files contain.
fn locks(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let unlock = cursor.need_one_of(&["LOCK", "UNLOCK"])? == "UNLOCK";
    cursor.need_one_of(&["TABLES", "TABLE"])?;
    if unlock {
        Ok(Statement::Session(SessionStatement::UnlockTables))
    } else {
        cursor.list(lock).map(SessionStatement::LockTables).map(Statement::Session)
    }
}

fn lock(cursor: &mut Cursor<'_>) -> Result<TableLock> {
    let table = cursor.object_name("a table name")?;
    if !cursor.is_one_of(&["READ", "WRITE", "LOW_PRIORITY"]) {
        cursor.eat("AS");
        cursor.name("READ or WRITE")?;
    }
    if cursor.eat("READ") {
        cursor.eat("LOCAL");
        return Ok(TableLock { table, write: false });
    }
    cursor.eat("LOW_PRIORITY");
    cursor.need("WRITE")?;
    Ok(TableLock { table, write: true })
}

/// `SET assignment [, ...]`. Names are lowercased and stripped of any scope but [`GLOBAL`].
fn set(cursor: &mut Cursor<'_>) -> Result<Statement> {
    set_with(cursor, setting)
}

/// SET, with the value of each user variable as written.
pub(super) fn set_as_written(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.check_cost()?;
    cursor.skip();
    set_with(cursor, expression)
}

fn set_with(cursor: &mut Cursor<'_>, user_value: fn(&mut Cursor<'_>) -> Result<String>) -> Result<Statement> {
    if cursor.eat("PASSWORD") {
        return crate::account::set_password(cursor);
    }
    if cursor.is_one_of(&["ROLE", "PROPERTY", "RESOURCE", "LDAP_ADMIN_PASSWORD"]) || cursor.is_nth(1, "ROLE") {
        let word = cursor.peek_word().unwrap_or_default().to_ascii_uppercase();
        return Err(Error::not_supported(format!("SET {word} is not supported")));
    }
    let scoped = usize::from(cursor.is_one_of(&["SESSION", "LOCAL", "GLOBAL"]));
    if cursor.is_nth(scoped, "TRANSACTION") {
        return set_transaction(cursor);
    }
    let assignments = cursor.list(|cursor| assignment(cursor, user_value))?;
    if assignments.len() > 1 && assignments.iter().any(|(name, _)| name.starts_with(GLOBAL)) {
        return Err(Error::not_supported(
            "SET GLOBAL cannot be combined with other assignments: use separate statements",
        ));
    }
    Ok(Statement::Session(SessionStatement::Set(assignments)))
}

/// `SET [SESSION] TRANSACTION ...`. Stored as text without effect, because every statement autocommits.
fn set_transaction(cursor: &mut Cursor<'_>) -> Result<Statement> {
    while !cursor.eat("TRANSACTION") {
        cursor.skip();
    }
    if cursor.at_end() {
        return Err(cursor.expected("ISOLATION LEVEL or READ"));
    }
    let text = cursor.rest().to_owned();
    cursor.skip_rest();
    Ok(Statement::Session(SessionStatement::Set(vec![("transaction".to_owned(), text)])))
}

fn assignment(cursor: &mut Cursor<'_>, user_value: fn(&mut Cursor<'_>) -> Result<String>) -> Result<(String, String)> {
    if cursor.eat("NAMES") {
        let charset = cursor.value("a character set")?;
        if cursor.eat("COLLATE") {
            cursor.value("a collation")?;
        }
        return Ok(("names".to_owned(), charset));
    }
    if cursor.eat_all(&["CHARACTER", "SET"]) || cursor.eat("CHARSET") {
        return Ok(("character_set".to_owned(), cursor.value("a character set")?));
    }
    let global = cursor.eat_one_of(&["GLOBAL", "PERSIST"]);
    let written = variable(cursor)?;
    let mut name = written.trim_start_matches(GLOBAL).to_owned();
    // Non-ASCII names are always enabled, so the scope of `UNICODE_NAMES` is irrelevant.
    let global = (global || name != written) && name != UNICODE_NAMES;
    if !global && name == REBUILD_LOST_TABLETS {
        return Err(Error::invalid(format!("Variable '{name}' applies to the whole cluster; use SET GLOBAL")));
    } else if global && [SHOW_DIALECT, REBUILD_LOST_TABLETS].contains(&name.as_str()) {
        name.insert_str(0, GLOBAL);
    } else if global {
        let option = match name.as_str() {
            "wait_timeout" | "interactive_timeout" => ", or wait_timeout_s in the configuration of the frontends",
            "max_connections" => {
                return Err(Error::not_supported(
                    "SET GLOBAL is not supported: set max_connections in the configuration of the frontends",
                ));
            }
            "time_zone" => ". A backup schedule has its own property time_zone",
            _ => "",
        };
        return Err(Error::not_supported(format!("SET GLOBAL is not supported: set '{name}' in each session{option}")));
    }
    if !cursor.eat_token(&Token::Eq) {
        cursor.need_token(&Token::Assignment)?;
    }
    let is_user_variable = name.starts_with('@') && !global;
    Ok((name, if is_user_variable { user_value(cursor)? } else { setting(cursor)? }))
}

/// `[SESSION | LOCAL] name`, `@@[session.]name`, `@user_variable`.
fn variable(cursor: &mut Cursor<'_>) -> Result<String> {
    cursor.eat_one_of(&["SESSION", "LOCAL"]);
    let mut name = cursor.name("a variable")?.to_ascii_lowercase();
    while cursor.eat_token(&Token::Period) {
        name = format!("{name}.{}", cursor.name("a variable")?.to_ascii_lowercase());
    }
    if name.starts_with(GLOBAL) {
        return Ok(name);
    }
    let plain =
        name.strip_prefix("@@session.").or_else(|| name.strip_prefix("@@local.")).or_else(|| name.strip_prefix("@@"));
    Ok(plain.map_or_else(|| name.clone(), str::to_owned))
}

/// Parses an assigned value: a literal without its quotes, or the text of an expression.
fn setting(cursor: &mut Cursor<'_>) -> Result<String> {
    let simple = matches!(cursor.nth(1), Token::EOF | Token::Comma);
    if simple && cursor.is("ON") {
        cursor.skip();
        return Ok("ON".to_owned());
    }
    if simple && cursor.is("NULL") {
        cursor.skip();
        return Ok("NULL".to_owned());
    }
    if simple || matches!((cursor.peek(), cursor.nth(2)), (Token::Minus, Token::EOF | Token::Comma)) {
        return cursor.value("a value");
    }
    expression(cursor)
}

/// The text of an expression, up to the next comma outside brackets.
fn expression(cursor: &mut Cursor<'_>) -> Result<String> {
    let text = cursor.rest();
    let (mut depth, mut length) = (0_usize, 0);
    loop {
        match cursor.peek() {
            Token::Comma | Token::RParen if depth == 0 => break,
            Token::LParen | Token::LBracket | Token::LBrace => depth += 1,
            Token::RParen | Token::RBracket | Token::RBrace => depth = depth.saturating_sub(1),
            _ => {}
        }
        if cursor.at_end() {
            break;
        }
        cursor.skip();
        length = text.len() - cursor.rest().len();
    }
    let text = text[..length].trim();
    if text.is_empty() { Err(cursor.expected("a value")) } else { Ok(text.to_owned()) }
}
