//! SHOW: one function per subject.

use crate::ast::{
    AnyStatement, BackupStatement, ClusterStatement, DatabaseStatement, RecycleBinStatement, RepositoryStatement,
    RowCondition, RowFilter, RowOperator, SessionStatement, Statement, TableStatement, UndoStatement, ViewStatement,
};
use crate::cursor::Cursor;
use crate::rows::{conditions, exactly, filter, optional_like};
use crate::table::optional_partitions;
use crate::{account, broker_load, known, notification, schedule, show_empty};
use coffer_fe_meta::error::{Error, Result};

const BACKUP_WHERE: &str =
    "Where clause should like: SnapshotName = \"your_snapshot_name\",  or SnapshotName LIKE \"matcher\"";
const RESTORE_WHERE: &str = "Where clause should like: LABEL = \"your_label_name\",  or LABEL LIKE \"matcher\"";
const SNAPSHOT_WHERE: &str = "Where clause should looks like: SNAPSHOT = 'your_snapshot_name' \
                              [AND TIMESTAMP = '2018-04-18-19-19-10'] [AND SNAPSHOTTYPE = 'remote']. To search, write \
                              SNAPSHOT LIKE 'pattern' and/or DATABASE = 'name', without TIMESTAMP";

/// A SHOW statement. BACKUP SCHEDULES must be tried before BACKUP; the order of the other subjects does not matter.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.need("SHOW")?;
    if let Some(show) = account::show(cursor)? {
        Ok(Statement::Account(show))
    } else if let Some(show) = schedule::show(cursor)? {
        Ok(Statement::Schedule(show))
    } else if let Some(show) = notification::show(cursor)? {
        Ok(Statement::Notification(show))
    } else if let Some(show) = undo(cursor)? {
        Ok(Statement::Undo(show))
    } else if let Some(show) = backup(cursor)? {
        Ok(Statement::Backup(show))
    } else if let Some(show) = broker_load::show(cursor)? {
        Ok(Statement::Load(show))
    } else if let Some(show) = cluster(cursor)? {
        Ok(Statement::Cluster(show))
    } else if let Some(show) = database(cursor)? {
        Ok(Statement::Database(show))
    } else if let Some(show) = recycle_bin(cursor)? {
        Ok(Statement::RecycleBin(show))
    } else if let Some(show) = repository(cursor)? {
        Ok(Statement::Repository(show))
    } else if let Some(show) = session(cursor)? {
        Ok(Statement::Session(show))
    } else if let Some(show) = table(cursor)? {
        Ok(Statement::Table(show))
    } else if let Some(show) = view(cursor)? {
        Ok(Statement::View(show))
    } else {
        Err(known::refuse_after("SHOW", cursor))
    }
}

fn backup(cursor: &mut Cursor<'_>) -> Result<Option<BackupStatement>> {
    Ok(Some(if cursor.eat("BACKUP") {
        let database = cursor.optional_from("a database name")?;
        BackupStatement::ShowBackup { database, filter: label_filter(cursor, "SnapshotName", BACKUP_WHERE)? }
    } else if cursor.is("RESTORE") || (cursor.is("BRIEF") && cursor.is_nth(1, "RESTORE")) {
        let brief = cursor.eat("BRIEF");
        cursor.need("RESTORE")?;
        let brief = brief || cursor.eat("BRIEF");
        let database = cursor.optional_from("a database name")?;
        BackupStatement::ShowRestore { database, brief, filter: label_filter(cursor, "Label", RESTORE_WHERE)? }
    } else if cursor.eat("SNAPSHOT") {
        snapshot(cursor)?
    } else if cursor.eat("VERIFY") {
        crate::verify::show(cursor)?
    } else {
        return Ok(None);
    }))
}

/// Parses `[WHERE column {= | LIKE} "x"]`. Any other WHERE clause fails with the message `shape`.
fn label_filter(cursor: &mut Cursor<'_>, column: &str, shape: &str) -> Result<RowFilter> {
    if !cursor.eat("WHERE") {
        return Ok(RowFilter::default());
    }
    let conditions = conditions(cursor).map_err(|_| Error::invalid(shape))?;
    let good = match &conditions[..] {
        [one] => {
            one.column.eq_ignore_ascii_case(column)
                && matches!(one.operator, RowOperator::Equal | RowOperator::Like)
                && !one.value.is_empty()
        }
        _ => false,
    };
    if good && cursor.at_end() {
        return Ok(RowFilter { conditions, ..RowFilter::default() });
    }
    Err(Error::invalid(shape))
}

/// `ON repo [LIKE "x"] [WHERE condition [AND ...]]`, with conditions on SNAPSHOT, DATABASE, TIMESTAMP and SNAPSHOTTYPE.
fn snapshot(cursor: &mut Cursor<'_>) -> Result<BackupStatement> {
    cursor.need("ON")?;
    let repository = cursor.name("a repository name")?;
    let shape = || Error::invalid(SNAPSHOT_WHERE);
    let like = |value| RowCondition { column: "SNAPSHOT".to_owned(), operator: RowOperator::Like, value };
    let (mut label, mut database, mut timestamp, mut kind) = (optional_like(cursor)?.map(like), None, None, None);
    if cursor.eat("WHERE") {
        for condition in conditions(cursor).map_err(|_| shape())? {
            let (slot, takes_pattern) = match condition.column.to_ascii_uppercase().as_str() {
                "SNAPSHOT" => (&mut label, true),
                "DATABASE" | "DBNAME" => (&mut database, true),
                "TIMESTAMP" => (&mut timestamp, false),
                "SNAPSHOTTYPE" => (&mut kind, false),
                _ => return Err(shape()),
            };
            let fits =
                condition.operator == RowOperator::Equal || (takes_pattern && condition.operator == RowOperator::Like);
            if slot.replace(condition).is_some() || !fits {
                return Err(shape());
            }
        }
        if (label.is_none() && database.is_none()) || !cursor.at_end() {
            return Err(shape());
        }
    }
    if let Some(kind) = kind.map(|kind| kind.value).filter(|kind| !kind.eq_ignore_ascii_case("remote")) {
        return Err(Error::not_supported(format!("snapshot type '{kind}' is not supported: snapshots are remote")));
    }
    if database.is_none() && label.as_ref().is_none_or(|label| label.operator == RowOperator::Equal) {
        let [label, timestamp] = [label, timestamp].map(|condition| condition.map(|condition| condition.value));
        return Ok(BackupStatement::ShowSnapshot { repository, label, timestamp });
    }
    if timestamp.is_some() {
        return Err(shape());
    }
    Ok(BackupStatement::FindSnapshots { repository, label, database })
}

fn cluster(cursor: &mut Cursor<'_>) -> Result<Option<ClusterStatement>> {
    Ok(Some(if cursor.eat("FRONTENDS") {
        ClusterStatement::ShowFrontends
    } else if cursor.eat("BACKENDS") {
        ClusterStatement::ShowBackends
    } else if cursor.eat_one_of(&["BROKER", "BROKERS"]) {
        ClusterStatement::ShowBrokers
    } else if cursor.eat_all(&["FRONTEND", "CONFIG"]) {
        ClusterStatement::ShowFrontendConfig { like: optional_like(cursor)? }
    } else if cursor.eat("PROC") {
        proc_path(cursor)?
    } else {
        return Ok(None);
    }))
}

/// Parses the path of SHOW PROC, which browses cluster state like a directory. Some paths map to other SHOW statements.
fn proc_path(cursor: &mut Cursor<'_>) -> Result<ClusterStatement> {
    let path = cursor.string("a quoted path")?;
    Ok(match path.trim_matches('/').to_ascii_lowercase().as_str() {
        "backends" => ClusterStatement::ShowBackends,
        "frontends" => ClusterStatement::ShowFrontends,
        "brokers" => ClusterStatement::ShowBrokers,
        _ => ClusterStatement::ShowProc(path),
    })
}

fn database(cursor: &mut Cursor<'_>) -> Result<Option<DatabaseStatement>> {
    Ok(Some(if cursor.eat_one_of(&["DATABASES", "SCHEMAS"]) {
        DatabaseStatement::ShowDatabases { like: like_or_where(cursor, &["Database", "SchemaName", "schema_name"])? }
    } else if cursor.eat_all(&["CREATE", "DATABASE"]) || cursor.eat_all(&["CREATE", "SCHEMA"]) {
        cursor.if_not_exists();
        DatabaseStatement::ShowCreateDatabase(cursor.name("a database name")?)
    } else if cursor.eat("TRANSACTION") {
        let database = cursor.optional_from("a database name")?;
        DatabaseStatement::ShowTransactions { database, filter: filter(cursor)? }
    } else {
        return Ok(None);
    }))
}

fn recycle_bin(cursor: &mut Cursor<'_>) -> Result<Option<RecycleBinStatement>> {
    Ok(Some(if cursor.eat_all(&["CATALOG", "RECYCLE", "BIN"]) {
        RecycleBinStatement::ShowRecycleBin(filter(cursor)?)
    } else {
        return Ok(None);
    }))
}

fn repository(cursor: &mut Cursor<'_>) -> Result<Option<RepositoryStatement>> {
    Ok(Some(if cursor.eat_all(&["CREATE", "REPOSITORY"]) {
        cursor.need("FOR")?;
        RepositoryStatement::ShowCreateRepository(cursor.name("a repository name")?)
    } else if cursor.eat("REPOSITORIES") {
        RepositoryStatement::ShowRepositories
    } else {
        return Ok(None);
    }))
}

fn table(cursor: &mut Cursor<'_>) -> Result<Option<TableStatement>> {
    let full_at = usize::from(cursor.is("FULL"));
    Ok(Some(if cursor.is_nth(full_at, "TABLES") {
        tables(cursor, full_at == 1)?
    } else if cursor.eat_all(&["CREATE", "TABLE"]) {
        TableStatement::ShowCreateTable(cursor.object_name("a table name")?)
    } else if cursor.is_nth(full_at, "COLUMNS") || cursor.is_nth(full_at, "FIELDS") {
        columns(cursor, full_at == 1)?
    } else if cursor.eat("PARTITIONS") {
        cursor.need("FROM")?;
        TableStatement::ShowPartitions { table: cursor.object_name("a table name")?, filter: filter(cursor)? }
    } else if cursor.eat_all(&["TEMPORARY", "PARTITIONS"]) {
        // There are no temporary partitions, so the result is empty.
        cursor.need("FROM")?;
        let (table, filter) = (cursor.object_name("a table name")?, filter(cursor)?);
        TableStatement::ShowPartitions { table, filter: RowFilter { limit: Some(0), ..filter } }
    } else if cursor.eat("TABLETS") {
        cursor.need("FROM")?;
        let table = cursor.object_name("a table name")?;
        TableStatement::ShowTablets { table, partitions: optional_partitions(cursor)?, filter: filter(cursor)? }
    } else if cursor.eat("TABLET") {
        TableStatement::ShowTablet(cursor.number("a tablet id")?)
    } else if cursor.eat_all(&["DYNAMIC", "PARTITION", "TABLES"]) {
        TableStatement::ShowDynamicPartitions(cursor.optional_from("a database name")?)
    } else if cursor.is("DATA") && !cursor.is_nth(1, "SKEW") && !cursor.is_nth(1, "TYPES") {
        cursor.skip();
        let table = if cursor.eat_one_of(&["FROM", "IN"]) { Some(cursor.object_name("a table name")?) } else { None };
        TableStatement::ShowData { table, filter: filter(cursor)? }
    } else if cursor.eat_all(&["TABLE", "STATUS"]) {
        let database = cursor.optional_from("a database name")?;
        let like = optional_like(cursor)?;
        let conditions = if cursor.eat("WHERE") { conditions(cursor)? } else { Vec::new() };
        TableStatement::ShowTableStatus { database, like, conditions }
    } else if cursor.eat_one_of(&["INDEX", "INDEXES", "KEYS"]) {
        cursor.need_one_of(&["FROM", "IN"])?;
        let mut table = cursor.object_name("a table name")?;
        if let Some(database) = cursor.optional_from("a database name")? {
            table.database = Some(database);
        }
        TableStatement::ShowIndexes { table, filter: filter(cursor)? }
    } else if cursor.eat_all(&["ALTER", "TABLE", "COLUMN"]) {
        let database = cursor.optional_from("a database name")?;
        TableStatement::ShowColumnChanges { database, filter: filter(cursor)? }
    } else {
        return Ok(None);
    }))
}

/// `[FULL] TABLES [FROM db] [LIKE 'x' | WHERE ...]`.
fn tables(cursor: &mut Cursor<'_>, full: bool) -> Result<TableStatement> {
    cursor.eat("FULL");
    cursor.need("TABLES")?;
    let database = cursor.optional_from("a database name")?;
    if !cursor.eat("WHERE") {
        return Ok(TableStatement::ShowTables { like: optional_like(cursor)?, database, full, conditions: Vec::new() });
    }
    let place = cursor.expected("a condition on Tables_in_... or Table_type");
    let conditions = conditions(cursor)?;
    let known =
        |column: &str| column.eq_ignore_ascii_case("Table_type") || starts_with_ignoring_case(column, "Tables_in");
    if conditions.iter().all(|condition| known(&condition.column)) {
        Ok(TableStatement::ShowTables { database, like: None, full, conditions })
    } else {
        Err(place)
    }
}

/// `[FULL] COLUMNS {FROM | IN} t [{FROM | IN} db] [LIKE 'x']`.
fn columns(cursor: &mut Cursor<'_>, full: bool) -> Result<TableStatement> {
    cursor.eat("FULL");
    cursor.skip();
    cursor.need_one_of(&["FROM", "IN"])?;
    let mut table = cursor.object_name("a table name")?;
    if let Some(database) = cursor.optional_from("a database name")? {
        table.database = Some(database);
    }
    Ok(TableStatement::ShowColumns { table, full, like: like_or_where(cursor, &["Field"])? })
}

fn view(cursor: &mut Cursor<'_>) -> Result<Option<ViewStatement>> {
    Ok(Some(if cursor.eat_all(&["CREATE", "VIEW"]) {
        ViewStatement::ShowCreateView(cursor.object_name("a view name")?)
    } else if cursor.eat("VIEWS") {
        let database = cursor.optional_from("a database name")?;
        ViewStatement::ShowViews { database, like: optional_like(cursor)? }
    } else if cursor.is("VIEW") && (cursor.is_nth(1, "FROM") || cursor.is_nth(1, "IN")) {
        cursor.skip();
        cursor.skip();
        let mut table = cursor.object_name("a table name")?;
        if let Some(database) = cursor.optional_from("a database name")? {
            table.database = Some(database);
        }
        ViewStatement::ShowViewsOf(table)
    } else {
        return Ok(None);
    }))
}

/// SHOW statements about connections and variables, and those that drivers send.
fn session(cursor: &mut Cursor<'_>) -> Result<Option<SessionStatement>> {
    let scoped = cursor.is_nth(1, "VARIABLES") || cursor.is_nth(1, "STATUS");
    if scoped && cursor.is_one_of(&["GLOBAL", "SESSION", "LOCAL"]) {
        cursor.skip();
    }
    let full = cursor.eat_all(&["FULL", "PROCESSLIST"]);
    if full || cursor.eat("PROCESSLIST") {
        return Ok(Some(SessionStatement::ShowProcessList { full }));
    }
    if cursor.is("STORAGE") && cursor.is_nth(1, "ENGINES") {
        cursor.skip();
    }
    Ok(Some(if cursor.eat("ENGINES") {
        without_filter(cursor, SessionStatement::ShowEngines)
    } else if cursor.eat("COLLATION") {
        without_filter(cursor, SessionStatement::ShowCollation)
    } else if cursor.eat("CHARSET") || cursor.eat_all(&["CHARACTER", "SET"]) {
        without_filter(cursor, SessionStatement::ShowCharacterSet)
    } else if cursor.eat("VARIABLES") {
        SessionStatement::ShowVariables { like: variable_pattern(cursor)? }
    } else if cursor.eat("STATUS") {
        SessionStatement::ShowStatus { like: variable_pattern(cursor)? }
    } else if cursor.eat("WARNINGS") {
        filter(cursor)?;
        SessionStatement::ShowWarnings
    } else if cursor.eat("ERRORS") {
        filter(cursor)?;
        SessionStatement::ShowErrors
    } else {
        return show_empty::parse(cursor);
    }))
}

/// Ignores a LIKE or WHERE clause and returns `show`, whose few rows are always returned in full.
fn without_filter(cursor: &mut Cursor<'_>, show: SessionStatement) -> SessionStatement {
    if cursor.is_one_of(&["LIKE", "WHERE"]) {
        cursor.skip_rest();
    }
    show
}

/// `[LIKE 'x' | WHERE column {= | LIKE} 'x']`, where the column is one of `columns`.
fn like_or_where(cursor: &mut Cursor<'_>, columns: &[&str]) -> Result<Option<String>> {
    if !cursor.eat("WHERE") {
        return optional_like(cursor);
    }
    let place = cursor.expected(&format!("{} = or LIKE a quoted name", columns[0]));
    let conditions = conditions(cursor)?;
    let [condition] = &conditions[..] else { return Err(place) };
    let known = columns.iter().any(|column| starts_with_ignoring_case(&condition.column, column));
    match condition.operator {
        RowOperator::Like if known => Ok(Some(condition.value.clone())),
        RowOperator::Equal if known => Ok(Some(exactly(&condition.value))),
        _ => Err(place),
    }
}

fn starts_with_ignoring_case(text: &str, start: &str) -> bool {
    text.get(..start.len()).is_some_and(|head| head.eq_ignore_ascii_case(start))
}

/// Like [`like_or_where`], for Variable_name. Drivers that ask for several names with OR or IN get all variables.
fn variable_pattern(cursor: &mut Cursor<'_>) -> Result<Option<String>> {
    if !cursor.eat("WHERE") {
        return optional_like(cursor);
    }
    let pattern = match conditions(cursor) {
        Ok(conditions) => match &conditions[..] {
            [one] if cursor.at_end() && one.column.eq_ignore_ascii_case("variable_name") => match one.operator {
                RowOperator::Equal => Some(exactly(&one.value)),
                RowOperator::Like => Some(one.value.clone()),
                _ => None,
            },
            _ => None,
        },
        Err(_) => None,
    };
    cursor.skip_rest();
    Ok(pattern)
}

fn undo(cursor: &mut Cursor<'_>) -> Result<Option<UndoStatement>> {
    Ok(if cursor.eat("HISTORY") {
        cursor.need("FROM")?;
        Some(UndoStatement::ShowHistory { table: cursor.object_name("a table name")?, filter: filter(cursor)? })
    } else if cursor.eat("ARCHIVE") {
        cursor.need_one_of(&["ON", "FROM"])?;
        Some(UndoStatement::ShowArchive { repository: cursor.name("a repository name")?, filter: filter(cursor)? })
    } else {
        None
    })
}

pub(super) fn recovery_points(cursor: &mut Cursor<'_>) -> Result<AnyStatement> {
    cursor.check_cost()?;
    cursor.need_one_of(&["ON", "FROM"])?;
    let repository = cursor.name("a repository name")?;
    let database = cursor.eat_all(&["FOR", "DATABASE"]).then(|| cursor.name("a database name")).transpose()?;
    Ok(AnyStatement::ShowRecoveryPoints { repository, database, filter: filter(cursor)? })
}
