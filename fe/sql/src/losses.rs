//! RESTORE LOST TABLETS, RECOVER, DISMISS,
//! SHOW BACKUP LOG, EXPLAIN BACKUP SCHEDULE, ADMIN COMPACT TABLE and SHOW DELETED ROWS.

use crate::ast::{AnyStatement, RestoreLostTablets, SetAsideScope, TablePartitions};
use crate::cursor::Cursor;
use crate::table::optional_partitions;
use crate::{backup, recycle_bin, rows};
use coffer_stdx::Result;
use sqlparser::tokenizer::Token;

/// `None`, with the cursor unmoved, for any other statement.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Option<AnyStatement>> {
    Ok(Some(if let Some(explain) = backup::eat_explain_of(cursor, &["RESTORE", "LOST", "TABLETS"]) {
        ["RESTORE", "LOST", "TABLETS", "FROM"].into_iter().try_for_each(|word| cursor.need(word))?;
        let repository = cursor.name("a repository name")?;
        let database = cursor.eat_all(&["FOR", "DATABASE"]).then(|| cursor.name("a database name")).transpose()?;
        let properties = cursor.optional_properties()?;
        AnyStatement::RestoreLostTablets(RestoreLostTablets { explain, repository, database, properties })
    } else if cursor.eat_all(&["SHOW", "BACKUP", "LOG"]) {
        cursor.check_cost()?;
        cursor.need_one_of(&["ON", "FROM"])?;
        AnyStatement::ShowBackupLog { repository: cursor.name("a repository name")?, filter: rows::filter(cursor)? }
    } else if ["EXPLAIN", "DESC", "DESCRIBE"].into_iter().any(|word| cursor.eat_all(&[word, "BACKUP", "SCHEDULE"])) {
        cursor.check_cost()?;
        let (name, properties) = (cursor.name("a backup schedule name")?, cursor.optional_properties()?);
        AnyStatement::ExplainSchedule { name, properties, filter: rows::filter(cursor)? }
    } else if cursor.eat_all(&["SHOW", "DELETED", "ROWS"]) {
        cursor.need_one_of(&["FROM", "IN"])?;
        AnyStatement::ShowDeletedRows(table_partitions(cursor)?)
    } else if cursor.eat_all(&["ADMIN", "COMPACT"]) {
        cursor.need("TABLE")?;
        let scope = table_partitions(cursor)?;
        compaction_type(cursor)?;
        AnyStatement::CompactTable(scope)
    } else if cursor.eat_all(&["RECOVER", "SET"]) {
        let scope = set_aside_scope(cursor)?;
        let into = cursor.eat_all(&["INTO", "DATABASE"]).then(|| cursor.name("a database name")).transpose()?;
        AnyStatement::RecoverSetAside { scope, into }
    } else if cursor.is("RECOVER") {
        recycle_bin::recover_or_swap(cursor)?
    } else if cursor.eat("DISMISS") {
        dismiss(cursor)?
    } else {
        return Ok(None);
    }))
}

fn dismiss(cursor: &mut Cursor<'_>) -> Result<AnyStatement> {
    if cursor.need_one_of(&["SET", "MISDATED"])? == "SET" {
        return set_aside_scope(cursor).map(AnyStatement::DismissSetAside);
    }
    ["MARKERS", "ON"].into_iter().try_for_each(|word| cursor.need(word))?;
    let repository = cursor.name("a repository name")?;
    let label = cursor.eat_all(&["FOR", "SNAPSHOT"]).then(|| cursor.name("a snapshot label")).transpose()?;
    Ok(AnyStatement::DismissMisdated { repository, label })
}

fn set_aside_scope(cursor: &mut Cursor<'_>) -> Result<SetAsideScope> {
    ["ASIDE", "ROWS"].into_iter().try_for_each(|word| cursor.need(word))?;
    let kind = cursor.eat("FOR").then(|| cursor.need_one_of(&["DATABASE", "TABLE"])).transpose()?;
    Ok(SetAsideScope {
        database: (kind == Some("DATABASE")).then(|| cursor.name("a database name")).transpose()?,
        table: (kind == Some("TABLE")).then(|| cursor.object_name("a table name")).transpose()?,
    })
}

fn table_partitions(cursor: &mut Cursor<'_>) -> Result<TablePartitions> {
    cursor.check_cost()?;
    Ok(TablePartitions { table: cursor.object_name("a table name")?, partitions: optional_partitions(cursor)? })
}

/// Doris' `WHERE type = '...'`. Every type merges all rowsets.
fn compaction_type(cursor: &mut Cursor<'_>) -> Result<()> {
    if !cursor.eat("WHERE") {
        return Ok(());
    }
    cursor.need("TYPE")?;
    cursor.need_token(&Token::Eq)?;
    let is_known = |name: &String| ["base", "cumulative", "full"].iter().any(|known| name.eq_ignore_ascii_case(known));
    let given = cursor.attempt(|cursor| cursor.string("a type").ok().filter(is_known));
    given.map(drop).ok_or_else(|| cursor.expected("'BASE', 'CUMULATIVE' or 'FULL'"))
}
