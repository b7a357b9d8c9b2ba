//! Maps each statement to the privileges that it requires.
//!
//! The receiving frontend checks a statement before running or forwarding it, and the leader checks it again.
//! Privileges are looked up per statement, so GRANT, REVOKE and DROP USER affect open sessions. The query engine checks
//! SELECT on the tables that it reads (`scan::pin`), and listings omit objects that the user may not see.

use crate::exec::broker_load::server_access;
use crate::exec::context::Context;
use crate::exec::names::is_system_database;
use crate::exec::session::Session;
use Privilege::{Admin, Alter, Create, Drop, Grant, Load, Node, Select};
use coffer_fe_meta::account::{AccountName, Grantee, Privilege, Rights, Scope, Who};
use coffer_fe_meta::error::{self, Error, Result, database_denied, privilege_needed, table_denied};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{
    AccountStatement, AnyStatement, BackupStatement, BinKind, ClusterStatement, DatabaseStatement, GrantOn, Granted,
    GrantsOf, LoadStatement, ObjectName, RecycleBinStatement, RepositoryStatement, SessionStatement, Statement,
    TableChange, TableLock, TableStatement, UndoStatement, ViewStatement,
};
use std::collections::BTreeSet;
use std::iter;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Need<'a> {
    /// No privilege is needed. Statements that read tables or list objects check privileges during execution.
    Nothing,
    /// Any one of these privileges on `*.*`; error 1227.
    Global(&'static [Privilege]),
    /// ADMIN, with the reason for the error message; error 1227.
    AdminBecause(&'static str),
    /// A privilege on a database; error 1044.
    OnDatabase(Privilege, Option<&'a str>),
    /// A privilege on a table; error 1142.
    OnTable(Privilege, &'a ObjectName),
    /// Like `OnTable`, for a table name that the statement does not qualify with its database.
    OnName(Privilege, Option<&'a str>, &'a str),
    /// SELECT on both tables or on neither, because a swap would expose one table under the other's name; error 1142.
    SelectBothOrNeither(&'a ObjectName, &'a str),
    /// Like `OnTable`, but only if the table exists and has no partition columns.
    IfUnpartitioned(Privilege, &'a ObjectName),
    All(Vec<Need<'a>>),
    /// The database must be visible to the user; error 1044.
    SeeDatabase(Option<&'a str>),
    /// The table must be visible to the user; error 1142.
    SeeTable(&'a ObjectName),
    Account(&'a AccountStatement),
}

fn need(statement: &Statement) -> Need<'_> {
    match statement {
        // The query engine checks SELECT on each referenced table.
        Statement::Query(_) => Need::Nothing,
        // The query engine also checks SELECT on each source table.
        Statement::Insert(insert) => Need::OnTable(Load, &insert.table),
        Statement::Delete(delete) => Need::OnTable(Load, &delete.table),
        Statement::Rewrite(rewrite) => match &**rewrite {
            coffer_fe_sql::ast::Rewrite::CreateAs { create, .. } => Need::OnTable(Create, &create.table),
            other => Need::OnTable(Load, other.table()),
        },
        Statement::Account(statement) => Need::Account(statement),
        Statement::Backup(statement) => need_of_backup(statement),
        Statement::Cluster(statement) => need_of_cluster(statement),
        Statement::Database(statement) => need_of_database(statement),
        Statement::Load(statement) => need_of_load(statement),
        Statement::RecycleBin(statement) => need_of_recycle_bin(statement),
        Statement::Repository(statement) => need_of_repository(statement),
        Statement::Notification(_) | Statement::Schedule(_) => Need::Global(&[Admin]),
        Statement::Session(statement) => need_of_session(statement),
        Statement::Table(statement) => need_of_table(statement),
        Statement::Undo(UndoStatement::ForceTruncate { table, .. }) => Need::OnTable(Load, table),
        Statement::Undo(UndoStatement::ForceOverwrite(rewrite)) => Need::OnTable(Load, rewrite.table()),
        Statement::Undo(UndoStatement::ShowHistory { table, .. }) => Need::OnTable(Select, table),
        Statement::Undo(UndoStatement::Attach(_) | UndoStatement::ShowArchive { .. }) => Need::Global(&[Admin]),
        Statement::Resilience(_) => Need::Global(&[Admin]),
        Statement::View(statement) => need_of_view(statement),
    }
}

fn need_of_backup(statement: &BackupStatement) -> Need<'_> {
    match statement {
        BackupStatement::Backup(_)
        | BackupStatement::Restore(_)
        | BackupStatement::RestoreDatabase(_)
        | BackupStatement::CancelBackup(_)
        | BackupStatement::CancelRestore(_)
        | BackupStatement::ControlJob(_)
        | BackupStatement::FindSnapshots { .. }
        | BackupStatement::DropSnapshot(_)
        | BackupStatement::AlterSnapshot(_)
        | BackupStatement::Prune { .. }
        | BackupStatement::ExplainBackup(_)
        | BackupStatement::ExplainRestore(_)
        | BackupStatement::ExplainRestoreDatabase(_)
        | BackupStatement::ExplainPrune { .. }
        | BackupStatement::BackupGlobal(_)
        | BackupStatement::RestoreGlobal(_)
        | BackupStatement::ExplainRestoreGlobal(_)
        | BackupStatement::Verify(_)
        | BackupStatement::CancelVerify { .. }
        | BackupStatement::ShowVerify { .. }
        | BackupStatement::ShowBackup { .. }
        | BackupStatement::ShowRestore { .. }
        | BackupStatement::ShowSnapshot { .. } => Need::Global(&[Admin]),
    }
}

fn need_of_cluster(statement: &ClusterStatement) -> Need<'_> {
    match statement {
        ClusterStatement::AlterSystem(_) => Need::Global(&[Node]),
        ClusterStatement::SetFrontendConfig { .. }
        | ClusterStatement::NodeConfig(_)
        | ClusterStatement::CleanTrash(_)
        | ClusterStatement::ShowFrontendConfig { .. }
        | ClusterStatement::ShowReplicaStatus { .. }
        | ClusterStatement::ShowReplicaDistribution { .. } => Need::Global(&[Admin]),
        ClusterStatement::ShowFrontends
        | ClusterStatement::ShowBackends
        | ClusterStatement::ShowBrokers
        | ClusterStatement::ShowProc(_) => Need::Global(&[Admin, Node]),
    }
}

fn need_of_database(statement: &DatabaseStatement) -> Need<'_> {
    match statement {
        DatabaseStatement::CreateDatabase { name, .. } => Need::OnDatabase(Create, Some(name)),
        DatabaseStatement::DropDatabase { name, .. } => Need::OnDatabase(Drop, Some(name)),
        DatabaseStatement::RenameDatabase { name, to } => renamed_database(name, to),
        DatabaseStatement::SetDatabase { name, .. } | DatabaseStatement::AlterDatabaseIf { name, .. } => {
            Need::OnDatabase(Alter, Some(name))
        }
        // No privilege is needed, because the result lists only the databases that the user may see.
        DatabaseStatement::ShowDatabases { .. } => Need::Nothing,
        DatabaseStatement::ShowCreateDatabase(name) => Need::SeeDatabase(Some(name)),
        DatabaseStatement::ShowTransactions { database, .. } => Need::SeeDatabase(database.as_deref()),
    }
}

fn need_of_load(statement: &LoadStatement) -> Need<'_> {
    match statement {
        LoadStatement::Submit(load) => {
            let on_table = Need::OnName(Load, load.label.database.as_deref(), &load.table);
            Need::All(iter::once(on_table).chain(server_access(load).map(Need::AdminBecause)).collect())
        }
        // CANCEL LOAD and SHOW LOAD find only the jobs on tables where the user has LOAD.
        LoadStatement::Cancel { database, .. } | LoadStatement::Show { database, .. } => {
            Need::SeeDatabase(database.as_deref())
        }
    }
}

fn need_of_recycle_bin(statement: &RecycleBinStatement) -> Need<'_> {
    match statement {
        RecycleBinStatement::Recover(recover) => match (&recover.kind, &recover.table) {
            // An unpartitioned table loses its current rows, as by TRUNCATE.
            (BinKind::Partition, Some(table)) => {
                Need::All(vec![Need::OnTable(Create, table), Need::IfUnpartitioned(Load, table)])
            }
            (BinKind::Table, _) => {
                let database = recover.database.as_deref();
                let renamed = recover.as_name.iter().map(|to| renamed_table(database, &recover.name, to));
                Need::All(iter::once(Need::OnDatabase(Create, database)).chain(renamed).collect())
            }
            (BinKind::Database | BinKind::Partition, _) => {
                let renamed = recover.as_name.iter().map(|to| renamed_database(&recover.name, to));
                Need::All(iter::once(Need::OnDatabase(Create, Some(&recover.name))).chain(renamed).collect())
            }
        },
        RecycleBinStatement::EraseBin { .. } | RecycleBinStatement::ShowRecycleBin(_) => Need::Global(&[Admin]),
    }
}

fn need_of_repository(statement: &RepositoryStatement) -> Need<'_> {
    match statement {
        RepositoryStatement::CreateRepository(_)
        | RepositoryStatement::AlterRepository { .. }
        | RepositoryStatement::DropRepository { .. }
        | RepositoryStatement::ShowRepositories
        | RepositoryStatement::ShowCreateRepository(_) => Need::Global(&[Admin]),
    }
}

fn need_of_session<'a>(statement: &'a SessionStatement) -> Need<'a> {
    match statement {
        SessionStatement::Use(name) => Need::SeeDatabase(Some(name)),
        SessionStatement::Set(_) if statement.global_assignment().is_some() => Need::Global(&[Admin]),
        SessionStatement::Set(_)
        | SessionStatement::Transaction
        | SessionStatement::UnlockTables
        | SessionStatement::Help(_)
        | SessionStatement::ShowVariables { .. }
        | SessionStatement::ShowStatus { .. }
        | SessionStatement::ShowWarnings
        | SessionStatement::ShowErrors
        | SessionStatement::ShowEngines
        | SessionStatement::ShowCollation
        | SessionStatement::ShowCharacterSet
        | SessionStatement::ShowEmpty { .. } => Need::Nothing,
        // A write lock needs LOAD and a read lock needs SELECT, matching what MySQL uses these locks for.
        SessionStatement::LockTables(locks) => {
            let need = |lock: &'a TableLock| Need::OnTable(if lock.write { Load } else { Select }, &lock.table);
            Need::All(locks.iter().map(need).collect())
        }
        // `Processes::kill` checks ownership: killing another account's connection needs ADMIN.
        SessionStatement::Kill { .. } => Need::Nothing,
        // No privilege is needed, because without ADMIN the result lists only the account's own connections.
        SessionStatement::ShowProcessList { .. } => Need::Nothing,
    }
}

fn need_of_table(statement: &TableStatement) -> Need<'_> {
    match statement {
        TableStatement::CreateTable(table) | TableStatement::ExplainCreate(table) => {
            Need::OnTable(Create, &table.table)
        }
        // The source table must also be visible, which is checked during execution.
        TableStatement::CreateLike { table, .. } => Need::OnTable(Create, table),
        TableStatement::DropTable { table, .. } => Need::OnTable(Drop, table),
        TableStatement::TruncateTable { table, .. } => Need::OnTable(Load, table),
        // Privileges are granted on names, so after a rename the new name's grants apply to the rows.
        TableStatement::AlterTable { table, change: TableChange::Rename(to) } => {
            renamed_table(table.database.as_deref(), &table.name, to)
        }
        TableStatement::AlterTable { table, change: TableChange::Replace { with, .. } } => {
            let on_other = Need::OnName(Alter, table.database.as_deref(), with);
            Need::All(vec![Need::OnTable(Alter, table), on_other, Need::SelectBothOrNeither(table, with)])
        }
        TableStatement::AlterTable { table, .. } => Need::OnTable(Alter, table),
        TableStatement::AlterTableSet { table, .. } => Need::OnTable(Alter, table),
        TableStatement::Describe(table)
        | TableStatement::ShowCreateTable(table)
        | TableStatement::ShowColumns { table, .. }
        | TableStatement::ShowPartitions { table, .. }
        | TableStatement::ShowTablets { table, .. } => Need::SeeTable(table),
        TableStatement::ShowTables { database, .. }
        | TableStatement::ShowTableStatus { database, .. }
        | TableStatement::ShowDynamicPartitions(database)
        | TableStatement::ShowColumnChanges { database, .. } => Need::SeeDatabase(database.as_deref()),
        TableStatement::ShowIndexes { table: name, .. } => Need::SeeTable(name),
        TableStatement::ShowTablet(_) => Need::Global(&[Admin]),
        TableStatement::ShowData { table, .. } => match table {
            Some(table) => Need::SeeTable(table),
            None => Need::SeeDatabase(None),
        },
    }
}

fn need_of_view(statement: &ViewStatement) -> Need<'_> {
    match statement {
        // SELECT on each table that the view reads is checked during execution.
        ViewStatement::CreateView(create) if create.alter => Need::OnTable(Alter, &create.view),
        ViewStatement::CreateView(create) if create.or_replace => {
            Need::All(vec![Need::OnTable(Create, &create.view), Need::OnTable(Drop, &create.view)])
        }
        ViewStatement::CreateView(create) => Need::OnTable(Create, &create.view),
        ViewStatement::DropView { view, .. } => Need::OnTable(Drop, view),
        ViewStatement::ShowCreateView(name) | ViewStatement::ShowViewsOf(name) => Need::SeeTable(name),
        ViewStatement::ShowViews { database, .. } => Need::SeeDatabase(database.as_deref()),
    }
}

fn renamed_table<'a>(database: Option<&'a str>, name: &'a str, to: &'a str) -> Need<'a> {
    let on = |privilege, name| Need::OnName(privilege, database, name);
    Need::All(vec![on(Alter, name), on(Drop, name), on(Create, to)])
}

fn renamed_database<'a>(name: &'a str, to: &'a str) -> Need<'a> {
    let on_old = |privilege| Need::OnDatabase(privilege, Some(name));
    Need::All(vec![on_old(Alter), on_old(Drop), Need::OnDatabase(Create, Some(to))])
}

pub fn check(context: &Context, session: &Session, statement: &Statement) -> Result<()> {
    context.meta.view(|state| decide(state, &session.who(), session.database.as_deref(), statement))
}

/// Like [`check`], for every statement. Most of those that [`Statement`] lacks need ADMIN.
pub(crate) fn check_any(context: &Context, session: &Session, statement: &AnyStatement) -> Result<()> {
    if let AnyStatement::SwapPartition(recover) = statement
        && let Some(table) = &recover.table
    {
        // What DROP PARTITION and RECOVER PARTITION need.
        let need = Need::All(vec![
            Need::OnTable(Alter, table),
            Need::OnTable(Create, table),
            Need::IfUnpartitioned(Load, table),
        ]);
        let (who, current) = (session.who(), session.database.as_deref());
        return context.meta.view(|state| meets(state, &state.rights(&who)?, &who, current, &need));
    }
    if let AnyStatement::Checksum(tables) = statement {
        let need = Need::All(tables.iter().map(|one| Need::OnTable(Select, &one.table)).collect());
        let (who, current) = (session.who(), session.database.as_deref());
        return context.meta.view(|state| meets(state, &state.rights(&who)?, &who, current, &need));
    }
    if let AnyStatement::SetAccountDialect { account, .. } = statement {
        return context.meta.view(|state| {
            let who = session.who();
            let (rights, other) = (state.rights(&who)?, account.as_ref().filter(|name| !is_own(state, &who, name)));
            other.map_or(Ok(()), |name| check_account_change(state, &rights, name))
        });
    }
    if let AnyStatement::TransferLeader { .. } = statement {
        return context.meta.view(|state| global(&state.rights(&session.who())?, &[Node]));
    }
    if matches!(statement, AnyStatement::ExportMetadata | AnyStatement::ConfirmMetadataExport) {
        context.meta.view(|state| global(&state.rights(&session.who())?, &[Node]))?;
    }
    statement.as_base().map_or_else(|| need_admin(context, session), |base| check(context, session, base))
}

pub fn need_admin(context: &Context, session: &Session) -> Result<()> {
    context.meta.view(|state| global(&state.rights(&session.who())?, &[Admin]))
}

/// Fails unless the table is visible to the user. For protocol commands that are not SQL statements.
pub fn need_to_see(state: &State, session: &Session, database: &str, table: &str) -> Result<()> {
    let who = session.who();
    if state.rights(&who)?.sees_table(database, table) { Ok(()) } else { Err(table_denied("SHOW", &who.name(), table)) }
}

fn decide(state: &State, who: &Who, current: Option<&str>, statement: &Statement) -> Result<()> {
    let rights = state.rights(who)?;
    meets(state, &rights, who, current, &need(statement))
}

fn meets(state: &State, rights: &Rights<'_>, who: &Who, current: Option<&str>, need: &Need<'_>) -> Result<()> {
    match *need {
        Need::Nothing => Ok(()),
        Need::All(ref needs) => needs.iter().try_for_each(|need| meets(state, rights, who, current, need)),
        Need::Global(one_of) => global(rights, one_of),
        Need::AdminBecause(reason) => global(rights, &[Admin])
            .map_err(|error| Error::denied(format!("{}: {reason}", error.message())).numbered(error.number())),
        Need::OnDatabase(privilege, given) => match given.or(current) {
            Some(name) if !rights.holds_on_database(privilege, name) => Err(database_denied(&who.name(), name)),
            _ => Ok(()),
        },
        Need::OnTable(privilege, table) => {
            on_table(rights, who, privilege, table.database.as_deref().or(current), &table.name)
        }
        Need::OnName(privilege, database, name) => on_table(rights, who, privilege, database.or(current), name),
        Need::IfUnpartitioned(privilege, name) => match state.table(name, current) {
            Ok((_, table)) if table.partition_columns.is_empty() => {
                meets(state, rights, who, current, &Need::OnTable(privilege, name))
            }
            _ => Ok(()),
        },
        Need::SelectBothOrNeither(one, other) => {
            let Some(database) = one.database.as_deref().or(current) else { return Ok(()) };
            let lacking: Vec<&str> = [one.name.as_str(), other]
                .into_iter()
                .filter(|name| !rights.holds_on_table(Select, database, name))
                .collect();
            match lacking[..] {
                [name] => Err(table_denied(Select.name(), &who.name(), name)),
                _ => Ok(()),
            }
        }
        Need::SeeDatabase(given) => match given.or(current) {
            Some(name) if !is_system_database(name) && !rights.sees_database(name) => {
                Err(database_denied(&who.name(), name))
            }
            _ => Ok(()),
        },
        Need::SeeTable(table) => match table.database.as_deref().or(current) {
            Some(database) if !is_system_database(database) && !rights.sees_table(database, &table.name) => {
                Err(table_denied("SHOW", &who.name(), &table.name))
            }
            _ => Ok(()),
        },
        Need::Account(statement) => check_account_statement(state, rights, who, current, statement),
    }
}

fn is_own(state: &State, who: &Who, name: &AccountName) -> bool {
    state.account(who).is_some_and(|(key, _)| key == name.key())
}

fn global(rights: &Rights<'_>, one_of: &[Privilege]) -> Result<()> {
    if one_of.iter().any(|privilege| rights.holds(*privilege)) {
        return Ok(());
    }
    let names: Vec<&str> = one_of.iter().map(|privilege| privilege.name()).collect();
    Err(privilege_needed(&names.join(", ")))
}

/// Checks a table privilege. Passes if `database` is `None`, because execution then reports that none is selected.
fn on_table(rights: &Rights<'_>, who: &Who, privilege: Privilege, database: Option<&str>, table: &str) -> Result<()> {
    match database {
        Some(database) if !rights.holds_on_table(privilege, database, table) => {
            Err(table_denied(privilege.name(), &who.name(), table))
        }
        _ => Ok(()),
    }
}

/// Creating a user needs GRANT; altering, replacing or dropping one needs ADMIN, plus NODE if the target has NODE.
/// Users can grant only privileges that they hold, and can always change their own password.
fn check_account_statement(
    state: &State,
    rights: &Rights<'_>,
    who: &Who,
    current: Option<&str>,
    statement: &AccountStatement,
) -> Result<()> {
    match statement {
        AccountStatement::CreateUser { name, roles, .. } => {
            global(rights, &[Grant])?;
            check_shadowing(state, rights, name)?;
            if roles.is_empty() { Ok(()) } else { check_role_grant(state, rights, roles) }
        }
        AccountStatement::CreateRole { .. } => global(rights, &[Grant]),
        AccountStatement::DropRole { role, .. } => {
            global(rights, &[Admin])?;
            check_role_grant(state, rights, &[role.clone()].into())
        }
        AccountStatement::SetPassword { name: None, .. } => Ok(()),
        AccountStatement::SetPassword { name: Some(name), .. } | AccountStatement::AlterUser { name, .. } => {
            if is_own(state, who, name) { Ok(()) } else { check_account_change(state, rights, name) }
        }
        AccountStatement::DropUser { name, .. } => check_account_change(state, rights, name),
        AccountStatement::Grant { what, to: to_or_from } | AccountStatement::Revoke { what, from: to_or_from } => {
            if let Grantee::User(name) = to_or_from
                && name.is_root()
            {
                global(rights, &[Node])?;
            }
            check_grant(state, rights, what, current)
        }
        AccountStatement::ShowGrants(GrantsOf::Own) => Ok(()),
        AccountStatement::ShowGrants(GrantsOf::User(name)) if is_own(state, who, name) => Ok(()),
        AccountStatement::ShowGrants(GrantsOf::User(_) | GrantsOf::All) | AccountStatement::ShowRoles => {
            global(rights, &[Grant])
        }
    }
}

/// Requires the privileges to alter every account with the same user name, because the new account could shadow them.
/// Passes if the account `name` already exists, because execution reports the duplicate.
fn check_shadowing(state: &State, rights: &Rights<'_>, name: &AccountName) -> Result<()> {
    if state.users.contains_key(&name.key()) {
        return Ok(());
    }
    let mut others = state.users.keys().map(|key| AccountName::from_key(key)).filter(|other| other.user == name.user);
    others.try_for_each(|other| check_account_change(state, rights, &other))
}

fn check_account_change(state: &State, rights: &Rights<'_>, name: &AccountName) -> Result<()> {
    global(rights, &[Admin])?;
    match state.rights_of(&Grantee::User(name.clone()), "ALTER USER") {
        Ok(theirs) if theirs.holds(Node) => global(rights, &[Node]),
        // Execution reports a missing account.
        Ok(_) | Err(_) => Ok(()),
    }
}

fn check_grant(state: &State, rights: &Rights<'_>, what: &Granted, current: Option<&str>) -> Result<()> {
    match what {
        Granted::Roles(roles) => {
            global(rights, &[Admin])?;
            check_role_grant(state, rights, roles)
        }
        Granted::Privileges(privileges, on) => {
            let scope = scope(on, current)?;
            let held = |privilege: &Privilege| *privilege == Privilege::Usage || rights.holds_on(*privilege, &scope);
            if !rights.holds_on(Grant, &scope) {
                return Err(privilege_needed("GRANT"));
            }
            match privileges.iter().find(|privilege| !held(privilege)) {
                Some(lacking) => Err(privilege_needed(lacking.name())),
                None => Ok(()),
            }
        }
    }
}

/// Checks the right to grant or revoke `roles`: a role with any privilege needs ADMIN, and one with NODE also NODE.
fn check_role_grant(state: &State, rights: &Rights<'_>, roles: &BTreeSet<String>) -> Result<()> {
    for role in roles {
        let Some(held) = Rights::of_role(role, &state.roles) else { continue };
        if held.holds(Node) {
            global(rights, &[Node])?;
        }
        if !held.parts().iter().all(|grants| grants.is_empty()) {
            global(rights, &[Admin])?;
        }
    }
    Ok(())
}

/// The scope of a grant, defaulting to the session's database.
pub(super) fn scope(on: &GrantOn, current: Option<&str>) -> Result<Scope> {
    let database = |given: Option<&String>| {
        given.map(String::as_str).or(current).map(str::to_owned).ok_or_else(error::no_database)
    };
    Ok(match on {
        GrantOn::Everything => Scope::Global,
        GrantOn::Database(given) => Scope::Database(database(given.as_ref())?),
        GrantOn::Table(table) => Scope::Table(database(table.database.as_ref())?, table.name.clone()),
        GrantOn::Resource(name) => Scope::Resource(name.clone()),
    })
}

/// Whether the session may kill other accounts' connections.
pub(super) fn may_kill(context: &Context, session: &Session) -> Result<bool> {
    context.meta.view(|state| Ok::<_, Error>(state.rights(&session.who())?.holds(Admin)))
}

#[cfg(test)]
mod tests;
