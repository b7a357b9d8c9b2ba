//! BACKUP, RESTORE, PRUNE, their EXPLAIN, CANCEL, PAUSE and RESUME forms, and statements about one snapshot.

use crate::ast::{
    AlterSnapshot, Backup, BackupStatement, Cancel, ControlJob, DropSnapshot, GlobalSnapshot, ObjectName, Objects,
    Restore, RestoreDatabase, RowOperator, Statement, TableRef,
};
use crate::cursor::Cursor;
use crate::names;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::jobs::JobKind;
use sqlparser::tokenizer::Token;
use std::collections::BTreeSet;

const DEFAULT_PAUSE_S: u64 = 3_600;
/// A paused job keeps its database's only job slot, and its files on the backends.
const MAX_PAUSE_S: u64 = 24 * 3_600;
const PAUSE_UNITS: [([&str; 2], u64); 4] =
    [(["SECOND", "SECONDS"], 1), (["MINUTE", "MINUTES"], 60), (["HOUR", "HOURS"], 3_600), (["DAY", "DAYS"], 86_400)];

/// Parses BACKUP, RESTORE or PRUNE. `explain` says whether EXPLAIN preceded the statement.
pub(super) fn parse(cursor: &mut Cursor<'_>, explain: bool) -> Result<Statement> {
    Ok(Statement::Backup(if cursor.eat("PRUNE") {
        cursor.need("REPOSITORY")?;
        let repository = cursor.name("a repository name")?;
        if explain { BackupStatement::ExplainPrune { repository } } else { BackupStatement::Prune { repository } }
    } else if cursor.eat_all(&["RESTORE", "GLOBAL"]) {
        let global = global(cursor, "FROM")?;
        if explain { BackupStatement::ExplainRestoreGlobal(global) } else { BackupStatement::RestoreGlobal(global) }
    } else if cursor.eat_all(&["BACKUP", "GLOBAL"]) {
        if explain {
            return Err(Error::not_supported(
                "EXPLAIN BACKUP GLOBAL is not supported: a global snapshot has no table data",
            ));
        }
        BackupStatement::BackupGlobal(global(cursor, "TO")?)
    } else if cursor.eat_all(&["RESTORE", "DATABASE"]) {
        let restore = restore_database(cursor)?;
        if explain {
            BackupStatement::ExplainRestoreDatabase(restore)
        } else {
            BackupStatement::RestoreDatabase(restore)
        }
    } else if cursor.is("RESTORE") {
        let restore = restore(cursor)?;
        if explain { BackupStatement::ExplainRestore(restore) } else { BackupStatement::Restore(restore) }
    } else {
        let backup = backup(cursor)?;
        if explain { BackupStatement::ExplainBackup(backup) } else { BackupStatement::Backup(backup) }
    }))
}

/// Whether the EXPLAIN at the cursor precedes BACKUP, RESTORE or PRUNE, rather than a table with such a name.
pub(super) fn follows_explain(cursor: &Cursor<'_>) -> bool {
    let names_table = cursor.nth_word(2).is_none() || (cursor.is_nth(2, "ALL") && *cursor.nth(3) == Token::EOF);
    !names_table && ["BACKUP", "RESTORE", "PRUNE"].iter().any(|word| cursor.is_nth(1, word))
}

/// `BACKUP [DATABASE db] SNAPSHOT [db.]label TO repo [{ON | EXCLUDE} (tables)] [PROPERTIES (...)]`.
fn backup(cursor: &mut Cursor<'_>) -> Result<Backup> {
    cursor.need("BACKUP")?;
    refuse_scope(cursor, "BACKUP")?;
    let database = if cursor.eat("DATABASE") { Some(cursor.name("a database name")?) } else { None };
    let label = in_database(label(cursor)?, database)?;
    cursor.need("TO")?;
    let repository = cursor.name("a repository name")?;
    let objects = objects_to_back_up(cursor)?;
    let properties = cursor.optional_properties()?;
    Ok(Backup { label, repository, objects, properties })
}

/// `SNAPSHOT label {TO | FROM} repo [PROPERTIES (...)]`, after BACKUP GLOBAL or RESTORE GLOBAL.
fn global(cursor: &mut Cursor<'_>, direction: &str) -> Result<GlobalSnapshot> {
    let ObjectName { database, name: label } = label(cursor)?;
    if let Some(database) = database {
        return Err(Error::invalid(format!("A global snapshot has no database; remove '{database}.' from its label")));
    }
    cursor.need(direction)?;
    let repository = cursor.name("a repository name")?;
    Ok(GlobalSnapshot { label, repository, properties: cursor.optional_properties()? })
}

/// `[{ON | EXCLUDE} (tables)]`, without aliases.
pub(super) fn objects_to_back_up(cursor: &mut Cursor<'_>) -> Result<Objects> {
    let objects = objects(cursor)?;
    if let Some(table) = refs(&objects).iter().find(|table| table.alias.is_some()) {
        return Err(Error::invalid(format!("Can not set alias for table in Backup Command: {}", table.table)));
    }
    Ok(objects)
}

/// `RESTORE SNAPSHOT [db.]label FROM repo [DATABASE db [AS other]] [{ON | EXCLUDE} (tables)] [PROPERTIES (...)]`.
fn restore(cursor: &mut Cursor<'_>) -> Result<Restore> {
    cursor.need("RESTORE")?;
    refuse_scope(cursor, "RESTORE")?;
    let mut label = label(cursor)?;
    cursor.need("FROM")?;
    let repository = cursor.name("a repository name")?;
    let mut source = None;
    if cursor.eat("DATABASE") {
        let mut database = cursor.name("a database name")?;
        if cursor.eat("AS") {
            source = Some(std::mem::replace(&mut database, cursor.name("a database name")?));
        }
        label = in_database(label, Some(database))?;
    }
    let objects = objects(cursor)?;
    check_aliases(&objects)?;
    let properties = cursor.optional_properties()?;
    Ok(Restore { label, source, repository, objects, properties })
}

/// `db [AS other] FROM repo [AS OF "time"] [{ON | EXCLUDE} (tables)] [PROPERTIES (...)]`, after RESTORE DATABASE.
fn restore_database(cursor: &mut Cursor<'_>) -> Result<RestoreDatabase> {
    let source = cursor.name("a database name")?;
    let target = if cursor.eat("AS") { cursor.name("a database name")? } else { source.clone() };
    names::check_database(&target)?;
    cursor.need("FROM")?;
    let repository = cursor.name("a repository name")?;
    let as_of = as_of(cursor)?;
    let objects = objects(cursor)?;
    check_aliases(&objects)?;
    let properties = cursor.optional_properties()?;
    Ok(RestoreDatabase { source, target, repository, as_of, objects, properties })
}

/// `[AS OF "time"]`
pub(super) fn as_of(cursor: &mut Cursor<'_>) -> Result<Option<String>> {
    cursor.eat("AS").then(|| cursor.need("OF").and_then(|()| cursor.string("a quoted time"))).transpose()
}

/// Qualifies a label with the database of the DATABASE clause. Naming the database twice is an error.
fn in_database(label: ObjectName, database: Option<String>) -> Result<ObjectName> {
    match (&label.database, database) {
        (Some(twice), Some(database)) => Err(Error::invalid(format!(
            "the database is named twice: '{database}' after DATABASE and '{twice}' before the label"
        ))),
        (None, Some(database)) => Ok(ObjectName { database: Some(database), name: label.name }),
        (_, None) => Ok(label),
    }
}

/// Refuses BACKUP and RESTORE of external catalogs.
fn refuse_scope(cursor: &Cursor<'_>, statement: &str) -> Result<()> {
    let scope = if cursor.is("ALL") { "EXTERNAL" } else { cursor.peek_word().unwrap_or_default() };
    if scope.eq_ignore_ascii_case("EXTERNAL") {
        return Err(Error::not_supported(format!(
            "{statement} EXTERNAL is not supported: write {statement} SNAPSHOT [db.]label ..."
        )));
    }
    Ok(())
}

/// `CANCEL {BACKUP | RESTORE} [{FROM | IN} db] [WHERE LABEL {= | LIKE} "x"]`.
pub(super) fn cancel(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let kind = if cursor.eat_all(&["CANCEL", "BACKUP"]) {
        BackupStatement::CancelBackup
    } else if cursor.eat_all(&["CANCEL", "RESTORE"]) {
        BackupStatement::CancelRestore
    } else {
        return Err(crate::known::refuse(cursor));
    };
    Ok(Statement::Backup(kind(running_job(cursor)?)))
}

/// `{PAUSE | RESUME} {BACKUP | RESTORE} [{FROM | IN} db] [WHERE LABEL {= | LIKE} "x"]`; PAUSE also takes `[FOR count unit]`.
pub(super) fn control(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let pauses = cursor.need_one_of(&["PAUSE", "RESUME"])? == "PAUSE";
    let kind = if cursor.need_one_of(&["BACKUP", "RESTORE"])? == "BACKUP" { JobKind::Backup } else { JobKind::Restore };
    let job = running_job(cursor)?;
    let pause_s = if pauses { Some(pause_length(cursor)?) } else { None };
    Ok(Statement::Backup(BackupStatement::ControlJob(ControlJob { kind, job, pause_s })))
}

/// If `words` follow, with or without EXPLAIN before them: consumes that EXPLAIN and says whether there was one.
pub(super) fn eat_explain_of(cursor: &mut Cursor<'_>, words: &[&str]) -> Option<bool> {
    let explain = cursor.is_one_of(&["EXPLAIN", "DESC", "DESCRIBE"]);
    let follows = (usize::from(explain)..).zip(words).all(|(at, word)| cursor.is_nth(at, word));
    if follows && explain {
        cursor.skip();
    }
    follows.then_some(explain)
}

pub(super) fn pause_length(cursor: &mut Cursor<'_>) -> Result<u64> {
    if !cursor.eat("FOR") {
        return Ok(DEFAULT_PAUSE_S);
    }
    let count: u64 = cursor.number("a positive whole number")?;
    let unit = PAUSE_UNITS.into_iter().find(|(words, _)| cursor.eat_one_of(words));
    let (_, unit_s) = unit.ok_or_else(|| cursor.expected("SECOND, MINUTE, HOUR or DAY"))?;
    count.checked_mul(unit_s).filter(|seconds| (1..=MAX_PAUSE_S).contains(seconds)).ok_or_else(|| {
        Error::invalid(
            "Cannot pause for that time: a pause lasts from 1 second to 24 hours; run PAUSE again to extend it",
        )
    })
}

/// `[{FROM | IN} db] [WHERE LABEL {= | LIKE} "x"]`.
fn running_job(cursor: &mut Cursor<'_>) -> Result<Cancel> {
    let database = cursor.optional_from("a database name")?;
    let mut label = None;
    if cursor.eat("WHERE") {
        let place = cursor.expected("LABEL = \"label\" or LABEL LIKE \"pattern\"");
        let condition = crate::rows::conditions(cursor)?.pop().filter(|condition| {
            condition.column.eq_ignore_ascii_case("LABEL")
                && matches!(condition.operator, RowOperator::Equal | RowOperator::Like)
        });
        label = Some(condition.ok_or(place)?);
    }
    Ok(Cancel { database, label })
}

/// `SNAPSHOT label {ON | FROM} repo [WHERE TIMESTAMP = "..."]`, after DROP.
pub(super) fn drop_snapshot(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let (label, repository, timestamp) = stored_snapshot(cursor, "DROP")?;
    Ok(Statement::Backup(BackupStatement::DropSnapshot(DropSnapshot { label, repository, timestamp })))
}

/// `SNAPSHOT label ON repo [WHERE TIMESTAMP = "..."] SET [PROPERTIES] (...)`, after ALTER.
pub(super) fn alter_snapshot(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let (label, repository, timestamp) = stored_snapshot(cursor, "ALTER")?;
    cursor.need("SET")?;
    cursor.eat("PROPERTIES");
    let properties = cursor.properties()?;
    Ok(Statement::Backup(BackupStatement::AlterSnapshot(AlterSnapshot { label, repository, timestamp, properties })))
}

/// The label, repository and timestamp of `SNAPSHOT label {ON | FROM} repo [WHERE TIMESTAMP = "..."]`.
pub(super) fn stored_snapshot(cursor: &mut Cursor<'_>, verb: &str) -> Result<(String, String, Option<String>)> {
    let ((label, repository), mut timestamp) = (label_in_repository(cursor, verb)?, None);
    if cursor.eat("WHERE") {
        cursor.need("TIMESTAMP")?;
        cursor.need_token(&Token::Eq)?;
        timestamp = Some(cursor.string("a quoted timestamp")?);
    }
    Ok((label, repository, timestamp))
}

/// `SNAPSHOT label {ON | FROM} repository`
pub(super) fn label_in_repository(cursor: &mut Cursor<'_>, verb: &str) -> Result<(String, String)> {
    let label = label(cursor)?;
    if let Some(database) = label.database {
        return Err(Error::invalid(format!(
            "Cannot specify database name in {verb} SNAPSHOT: {database}.{}. A label belongs to a repository",
            label.name
        )));
    }
    cursor.need_one_of(&["ON", "FROM"])?;
    let repository = cursor.name("a repository name")?;
    Ok((label.name, repository))
}

fn label(cursor: &mut Cursor<'_>) -> Result<ObjectName> {
    cursor.need("SNAPSHOT")?;
    let label = cursor.object_name("a label")?;
    names::check_label(&label.name)?;
    Ok(label)
}

fn objects(cursor: &mut Cursor<'_>) -> Result<Objects> {
    let objects = if cursor.eat("ON") {
        let (mut tables, mut views, mut other) = (false, false, false);
        let named = cursor.parenthesised(|cursor| match all_of(cursor) {
            Some(kind) => {
                let flag = match kind {
                    "TABLE" => &mut tables,
                    "VIEW" => &mut views,
                    _ => &mut other,
                };
                *flag = true;
                Ok(None)
            }
            None => table(cursor).map(Some),
        })?;
        let named = named.into_iter().flatten().collect();
        if tables || views || other { Objects::OnKinds { tables, views, named } } else { Objects::On(named) }
    } else if cursor.eat("EXCLUDE") {
        Objects::Exclude(cursor.parenthesised(table)?)
    } else {
        Objects::All
    };
    let mut seen = BTreeSet::new();
    for table in refs(&objects) {
        if !seen.insert(&table.table) {
            return Err(Error::invalid(format!("Duplicated table: {}", table.table)));
        }
    }
    Ok(objects)
}

/// `ALL {TABLE | VIEW | MATERIALIZED VIEW | FUNCTION}[S]`. Coffer has no materialized views or functions, so those
/// select nothing.
fn all_of(cursor: &mut Cursor<'_>) -> Option<&'static str> {
    let kinds: [(&[&str], &str); 8] = [
        (&["ALL", "TABLES"], "TABLE"),
        (&["ALL", "TABLE"], "TABLE"),
        (&["ALL", "VIEWS"], "VIEW"),
        (&["ALL", "VIEW"], "VIEW"),
        (&["ALL", "MATERIALIZED", "VIEWS"], "MATERIALIZED VIEW"),
        (&["ALL", "MATERIALIZED", "VIEW"], "MATERIALIZED VIEW"),
        (&["ALL", "FUNCTIONS"], "FUNCTION"),
        (&["ALL", "FUNCTION"], "FUNCTION"),
    ];
    kinds.into_iter().find(|(words, _)| cursor.eat_all(words)).map(|(_, kind)| kind)
}

fn refs(objects: &Objects) -> &[TableRef] {
    match objects {
        Objects::All => &[],
        Objects::On(tables) | Objects::Exclude(tables) | Objects::OnKinds { named: tables, .. } => tables,
    }
}

/// `[TABLE | VIEW] table [PARTITION (p [, ...])] [AS alias]`.
fn table(cursor: &mut Cursor<'_>) -> Result<TableRef> {
    let behind = |cursor: &Cursor<'_>| matches!(cursor.nth(1), Token::Word(_));
    if cursor.is_one_of(&["TABLE", "TABLES", "VIEW", "VIEWS"]) && behind(cursor) && !cursor.is_nth(1, "PARTITION") {
        cursor.skip();
    } else if cursor.is_one_of(&["FUNCTION", "FUNCTIONS", "MATERIALIZED"]) && behind(cursor) {
        let word = cursor.peek_word().unwrap_or_default().to_ascii_uppercase();
        return Err(Error::not_supported(format!("{word} in BACKUP and RESTORE is not supported: there are none")));
    }
    let name = cursor.object_name("a table name")?;
    if let Some(database) = name.database {
        return Err(Error::invalid(format!(
            "Cannot specify database name on backup objects: {database}.{}. Specify database name before label",
            name.name
        )));
    }
    if cursor.is("TEMPORARY") {
        return Err(Error::not_supported("temporary partitions in BACKUP and RESTORE are not supported"));
    }
    let mut partitions = Vec::new();
    if cursor.is_one_of(&["PARTITION", "PARTITIONS"]) {
        cursor.skip();
        let listed = *cursor.peek() == Token::LParen;
        partitions = if listed { cursor.names("a partition name")? } else { vec![cursor.name("a partition name")?] };
    }
    let mut seen = BTreeSet::new();
    for partition in &partitions {
        if !seen.insert(partition.to_ascii_lowercase()) {
            return Err(Error::invalid(format!("Duplicated partition: {partition} of table {}", name.name)));
        }
    }
    let alias = if cursor.eat("AS") { Some(cursor.name("an alias")?) } else { None };
    Ok(TableRef { table: name.name, partitions, alias })
}

fn check_aliases(objects: &Objects) -> Result<()> {
    let mut seen = BTreeSet::new();
    for table in refs(objects) {
        let Some(alias) = &table.alias else { continue };
        if matches!(objects, Objects::Exclude(_)) {
            return Err(Error::invalid("The table alias in exclude clause does not make sense"));
        }
        names::check_table(alias)?;
        if !seen.insert(alias) {
            return Err(Error::invalid(format!("Duplicated alias name: {alias}")));
        }
    }
    let clash = refs(objects).iter().find(|table| table.alias.is_none() && seen.contains(&table.table));
    match clash {
        Some(table) => Err(Error::invalid(format!("Duplicated alias name: {}", table.table))),
        None => Ok(()),
    }
}
