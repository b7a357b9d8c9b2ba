//! Parses SQL text into an [`ast::Statement`]. Administrative statements have a hand-written parser on top of
//! sqlparser's tokenizer; queries go to sqlparser.
//!
//! There is one file per family of statements. Each takes a [`cursor::Cursor`] positioned after the keywords that
//! selected it and consumes its statement; leftover tokens are a syntax error. The parser never reads the catalog.
//! Names stay as written, and their form is checked only when an object is created.
//!
//! There are three kinds of error: a syntax error (number 1064) that quotes the position, a violated grammar rule (with
//! the message that operators expect), and a recognized but unsupported statement (`not supported`).
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod account;
mod admin;
mod alter_table;
pub mod as_of;
pub mod ast;
mod backup;
mod broker_load;
mod checksum;
mod cluster;
mod cluster_recovery;
mod collections;
mod compat;
mod copy;
mod create_table;
mod cursor;
mod database;
mod delete;
mod depth;
mod escapes;
pub mod grammar;
mod insert;
mod job;
mod known;
mod losses;
pub mod mask;
pub mod names;
mod notification;
mod partition_by;
mod query;
mod recycle_bin;
mod repository;
mod rows;
mod schedule;
mod session;
mod show;
mod show_empty;
mod table;
pub mod time_travel;
mod types;
mod update;
mod verify;
mod view;
pub mod view_text;
mod wait;
mod walk;

pub use coffer_mysql::quote_identifier;
pub use compat::*;
pub use session::TransactionStep;
pub use walk::walk;

use ast::{AnyStatement, BackupStatement, Statement, TableStatement};
use coffer_fe_meta::error::{Error, Result, number, syntax};
use coffer_stdx::secret::MASK;
use cursor::Cursor;
use sqlparser::tokenizer::{Token, Tokenizer};

/// Maximum bytes of a statement other than INSERT. Each token takes about 100 bytes of memory.
const MAX_STATEMENT_BYTES: usize = 1024 * 1024;

/// Parses exactly one statement, with an optional trailing `;`.
pub fn parse(sql: &str) -> Result<Statement> {
    with_one_statement(sql, dispatch)
}

/// Parses every statement that the frontend runs. Unlike in [`parse`], the value of a user variable keeps its quotes, so
/// that `SET @a = '007'` differs from `= 007`.
pub fn parse_to_run(sql: &str) -> Result<AnyStatement> {
    with_one_statement(sql, |cursor| {
        if cursor.eat_all(&["SHOW", "RECOVERY", "POINTS"]) {
            show::recovery_points(cursor)
        } else if let Some(statement) = losses::parse(cursor)? {
            Ok(statement)
        } else if cursor.eat_all(&["ALTER", "SYSTEM", "TRANSFER"]) {
            cluster::transfer_leader(cursor)
        } else if cursor.eat_all(&["ADMIN", "EXPORT", "METADATA"]) {
            Ok(AnyStatement::ExportMetadata)
        } else if cursor.eat_all(&["ADMIN", "CONFIRM", "METADATA", "EXPORT"]) {
            Ok(AnyStatement::ConfirmMetadataExport)
        } else if cursor.eat_all(&["ADMIN", "CHECKSUM"]) {
            checksum::tables(cursor)
        } else if cursor.eat_all(&["ADMIN", "CONFIRM", "COMPARISON"]) {
            checksum::confirm(cursor)
        } else if job::starts_alter(cursor) {
            job::alter(cursor)
        } else if job::starts(cursor) {
            job::parse(cursor).map(AnyStatement::PauseJobs)
        } else if cursor.eat_all(&["SET", "PROPERTY"]) {
            account::set_property(cursor)
        } else if cursor.is("SET") {
            session::set_as_written(cursor).map(AnyStatement::Base)
        } else {
            Ok(match dispatch(cursor)? {
                Statement::Backup(BackupStatement::DropSnapshot(drop)) if cursor.eat_all(&["WITHOUT", "PRUNE"]) => {
                    AnyStatement::ExpireSnapshot(drop)
                }
                statement => wait::extract(statement, cursor)?,
            })
        }
    })
}

fn with_one_statement<T>(sql: &str, parse: fn(&mut Cursor<'_>) -> Result<T>) -> Result<T> {
    let sql = coffer_mysql::hints::expand(sql);
    let sql = escapes::normalize(&sql);
    let statement = match coffer_mysql::split::statements(&sql)[..] {
        [] => return Err(Error::invalid("Query was empty").numbered(number::EMPTY_QUERY)),
        [statement] => statement,
        [first, second, ..] => {
            let is_after_secret = mask::masked(first) != first;
            let near = if is_after_secret { MASK.to_owned() } else { cursor::excerpt(&mask::masked(second)) };
            return Err(syntax(format!("You have an error in your SQL syntax near '{near}': expected one statement")));
        }
    };
    let mut cursor = Cursor::new(statement)?;
    let statement = parse(&mut cursor)?;
    cursor.end()?;
    Ok(statement)
}

/// Parses an index definition as written in CREATE TABLE.
pub fn index(definition: &str) -> Result<ast::Index> {
    let mut cursor = Cursor::new(definition)?;
    let index = create_table::index(&mut cursor)?;
    cursor.end().map(|()| index)
}

pub fn column_list(text: &str) -> Result<Vec<String>> {
    let mut cursor = Cursor::new(text)?;
    let names = cursor.list(Cursor::column_name)?;
    cursor.end().map(|()| names)
}

/// The value of `expression`, if it is a single quoted string.
pub fn string_literal(expression: &str) -> Option<String> {
    let mut cursor = Cursor::new(expression).ok()?;
    cursor.string("a string").ok().filter(|_| cursor.at_end())
}

/// Whether a statement is a query without side effects, judging by its first word.
pub fn reads_only(sql: &str) -> bool {
    starts_with(sql, &["SELECT", "WITH", "VALUES"])
}

/// Whether to cancel a statement when its client disconnects. True for those that may run long and cancel cleanly.
pub fn stops_with_client(sql: &str) -> bool {
    let sql = coffer_mysql::hints::expand(sql);
    let runs_query = starts_with(&sql, &["CREATE", "SET"]) && sql.to_ascii_uppercase().contains("SELECT");
    reads_only(&sql) || runs_query || starts_with(&sql, &["EXPLAIN", "DESC", "DESCRIBE", "INSERT", "UPDATE", "DELETE"])
}

/// Refuses a query too long or too deep to parse safely. Used for the rows of a long INSERT, which [`parse`] skips.
pub fn check_cost(sql: &str) -> Result<()> {
    if coffer_mysql::split::unquoted_len(sql) > MAX_STATEMENT_BYTES {
        return Err(Error::limit(format!(
            "a row or query of the INSERT exceeds the limit of {MAX_STATEMENT_BYTES} bytes outside of strings; only a plain \
             list of rows, VALUES (...), (...), may be longer"
        )));
    }
    let tokens = Tokenizer::new(&grammar::Grammar, sql).tokenize_with_location();
    let mut tokens =
        tokens.map_err(|error| syntax(format!("You have an error in your SQL syntax: {}", error.message)))?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    depth::check(&tokens)
}

fn starts_with(sql: &str, words: &[&str]) -> bool {
    let mut rest = sql;
    loop {
        rest = rest.trim_start_matches(|letter: char| letter.is_whitespace() || letter == '(');
        let comment = if rest.starts_with("/*") {
            rest.split_once("*/")
        } else if rest.starts_with("-- ") || rest.starts_with('#') {
            rest.split_once('\n')
        } else {
            break;
        };
        let Some((_, behind)) = comment else { return false };
        rest = behind;
    }
    let word: String = rest.chars().take_while(char::is_ascii_alphabetic).collect();
    words.iter().any(|other| word.eq_ignore_ascii_case(other))
}

fn dispatch(cursor: &mut Cursor<'_>) -> Result<Statement> {
    if query::is_query(cursor) {
        return query::parse(cursor);
    }
    if notification::starts(cursor) {
        return notification::parse(cursor);
    }
    if schedule::starts(cursor) {
        return schedule::parse(cursor);
    }
    let first = cursor.peek_word().unwrap_or_default().to_ascii_uppercase();
    if matches!(first.as_str(), "SET" | "DELETE" | "UPDATE" | "SHOW") {
        cursor.check_cost()?;
    }
    for parse in [copy::parse, cluster_recovery::parse] {
        if let Some(statement) = parse(cursor)? {
            return Ok(Statement::Resilience(statement));
        }
    }
    match first.as_str() {
        "SHOW" => show::parse(cursor),
        "EXPLAIN" | "DESC" | "DESCRIBE" if backup::follows_explain(cursor) => {
            cursor.skip();
            backup::parse(cursor, true)
        }
        "EXPLAIN" if cursor.eat_all(&["EXPLAIN", "CREATE", "TABLE"]) => match create_table::parse(cursor)? {
            Statement::Table(TableStatement::CreateTable(create)) => {
                Ok(Statement::Table(TableStatement::ExplainCreate(create)))
            }
            _ => Err(Error::not_supported("EXPLAIN of CREATE TABLE LIKE or AS SELECT is not supported")),
        },
        "EXPLAIN" | "DESC" | "DESCRIBE" => query::explain(cursor),
        "INSERT" => insert::parse(cursor),
        "DELETE" => delete::parse(cursor),
        "UPDATE" => update::parse(cursor),
        "CREATE" | "DROP" | "TRUNCATE" | "ALTER" | "BUILD" => definition(cursor),
        "LOAD" if cursor.eat_all(&["LOAD", "LABEL"]) => broker_load::submit(cursor),
        "RECOVER" => recycle_bin::recover(cursor),
        "GRANT" => account::grant(cursor),
        "REVOKE" => account::revoke(cursor),
        "ADMIN" => admin::parse(cursor),
        "HELP" => admin::help(cursor),
        "BACKUP" | "RESTORE" | "PRUNE" => backup::parse(cursor, false),
        "VERIFY" => verify::parse(cursor),
        "REPAIR" if cursor.is_nth(1, "SNAPSHOT") => verify::parse(cursor),
        "CANCEL" if cursor.eat_all(&["CANCEL", "DECOMMISSION", "BACKEND"]) => cluster::cancel_decommission(cursor),
        "CANCEL" if cursor.eat_all(&["CANCEL", "VERIFY"]) => verify::cancel(cursor),
        "CANCEL" if cursor.eat_all(&["CANCEL", "LOAD"]) => broker_load::cancel(cursor),
        "CANCEL" => backup::cancel(cursor),
        "PAUSE" | "RESUME" if cursor.is_nth(1, "BACKUP") || cursor.is_nth(1, "RESTORE") => backup::control(cursor),
        "USE" | "SET" | "BEGIN" | "START" | "COMMIT" | "ROLLBACK" | "SAVEPOINT" | "SYNC" | "KILL" => {
            session::parse(cursor)
        }
        "LOCK" | "UNLOCK" if cursor.is_nth(1, "TABLES") || cursor.is_nth(1, "TABLE") => session::parse(cursor),
        "RELEASE" if cursor.is_nth(1, "SAVEPOINT") => session::parse(cursor),
        _ => Err(known::refuse(cursor)),
    }
}

/// Dispatches CREATE, DROP, TRUNCATE and ALTER on their second word.
fn definition(cursor: &mut Cursor<'_>) -> Result<Statement> {
    if cursor.eat_all(&["CREATE", "TABLE"]) {
        create_table::parse(cursor)
    } else if cursor.eat_all(&["CREATE", "DATABASE"]) || cursor.eat_all(&["CREATE", "SCHEMA"]) {
        database::create(cursor)
    } else if cursor.eat_all(&["DROP", "DATABASE"]) || cursor.eat_all(&["DROP", "SCHEMA"]) {
        database::drop(cursor)
    } else if cursor.eat_all(&["DROP", "TABLE"]) {
        table::drop_table(cursor)
    } else if cursor.is("DROP") && cursor.is_nth(1, "SNAPSHOT") {
        cursor.skip();
        backup::drop_snapshot(cursor)
    } else if cursor.is("ALTER") && cursor.is_nth(1, "SNAPSHOT") {
        cursor.skip();
        backup::alter_snapshot(cursor)
    } else if cursor.eat("TRUNCATE") {
        table::truncate(cursor)
    } else if cursor.eat_all(&["ALTER", "SYSTEM"]) {
        cluster::alter_system(cursor)
    } else if cursor.eat_all(&["CREATE", "REPOSITORY"]) {
        repository::create(cursor, false)
    } else if cursor.eat_all(&["CREATE", "READ", "ONLY", "REPOSITORY"]) {
        repository::create(cursor, true)
    } else if cursor.eat_all(&["ALTER", "REPOSITORY"]) {
        repository::alter(cursor)
    } else if cursor.eat_all(&["DROP", "REPOSITORY"]) {
        repository::drop(cursor)
    } else if let Some(statement) = account::definition(cursor)? {
        Ok(statement)
    } else if let Some(statement) = alter_table::index_statement(cursor)? {
        Ok(statement)
    } else if cursor.eat_all(&["ALTER", "TABLE"]) {
        alter_table::parse(cursor)
    } else if cursor.eat_all(&["CREATE", "VIEW"]) {
        view::create(cursor, false, false)
    } else if cursor.eat_all(&["CREATE", "OR", "REPLACE", "VIEW"]) {
        view::create(cursor, false, true)
    } else if cursor.eat_all(&["ALTER", "VIEW"]) {
        view::create(cursor, true, true)
    } else if cursor.eat_all(&["DROP", "VIEW"]) {
        view::drop(cursor)
    } else if cursor.eat_all(&["DROP", "CATALOG", "RECYCLE", "BIN"]) {
        recycle_bin::erase(cursor)
    } else if cursor.is("ALTER") && cursor.is_nth(1, "DATABASE") && cursor.is_nth(3, "RENAME") {
        database::rename(cursor)
    } else if cursor.is("ALTER") && cursor.is_nth(1, "DATABASE") && cursor.is_nth(4, "PROPERTIES") {
        database::set_properties(cursor)
    } else if cursor.is("ALTER") && cursor.is_nth(1, "DATABASE") && cursor.is_nth(4, "LOAD") {
        database::add_labels(cursor)
    } else {
        Err(known::refuse(cursor))
    }
}

#[cfg(test)]
mod tests;
