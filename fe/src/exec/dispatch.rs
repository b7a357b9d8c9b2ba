//! Routes each statement to its executor, with one exhaustive match per subject.

use super::answer::{Answer, RowSet};
use super::context::Context;
use super::session::Session;
use super::show::{alterations, dynamic, frontends, nodes, server, sizes, tables, tablets, transactions};
use super::{
    account, attachment, backup, backup_log, broker_load, checksum, cluster, cluster_recovery, copy, ddl, delete,
    erasure, filter, global, help, history, insert, job_control, lost_tablets, metadata_export, names, node_config,
    notification, privilege, query, recovery_points, recycle_bin, repository, restore, schedule, set, set_aside,
    settings, show, variables, verify, view,
};
use coffer_fe_meta::account::Rights;
use coffer_fe_meta::catalog::history::Author;
use coffer_fe_meta::error::{Error, Result, database_denied};
use coffer_fe_meta::job_summary::Kind;
use coffer_fe_meta::state::State;
use coffer_fe_raft::authored_by;
use coffer_fe_sql::ast::{
    AnyStatement, BackupStatement, ClusterStatement, DatabaseStatement, ObjectName, RecycleBinStatement,
    RepositoryStatement, ResilienceStatement, Rewrite, SessionStatement, Statement, TableLock, TableStatement,
    UndoStatement, ViewStatement,
};
use futures::future::BoxFuture;

/// Checks the session's privileges and runs one statement.
pub async fn execute(context: &Context, session: &mut Session, statement: Statement) -> Result<Answer> {
    execute_any(context, session, AnyStatement::Base(statement)).await
}

/// The future is boxed for the build time: the compiler would otherwise prove that every executor is `Send` again in each
/// `async_trait` method that awaits it.
pub(crate) fn execute_any<'a>(
    context: &'a Context,
    session: &'a mut Session,
    statement: AnyStatement,
) -> BoxFuture<'a, Result<Answer>> {
    Box::pin(async move {
        privilege::check_any(context, session, &statement)?;
        let kind = if let AnyStatement::Base(statement) = &statement { load_kind(statement) } else { "" };
        let author = Author { user: session.user.clone(), kind: kind.to_owned() };
        authored_by(author, Box::pin(run_any(context, session, statement))).await
    })
}

async fn run_any(context: &Context, session: &mut Session, statement: AnyStatement) -> Result<Answer> {
    match statement {
        AnyStatement::Base(statement) => Box::pin(run(context, session, statement)).await,
        AnyStatement::ShowRecoveryPoints { repository, database, filter, .. } => {
            let rows = recovery_points::show(context, &repository, database.as_deref()).await?;
            filter::apply(rows, &filter).map(Answer::Rows)
        }
        AnyStatement::PauseJobs(statement) => job_control::pause_or_resume(context, &statement).await,
        AnyStatement::AlterJob { job, properties, .. } => job_control::alter(context, job, &properties).await,
        AnyStatement::ShowBackupLog { repository, filter, .. } => {
            backup_log::show(context, &repository, &filter).await.map(Answer::Rows)
        }
        AnyStatement::RestoreLostTablets(statement) => {
            lost_tablets::restore(context, &statement).await.map(Answer::Rows)
        }
        AnyStatement::CompactTable(scope) => erasure::compact(context, session, &scope).await,
        AnyStatement::ShowDeletedRows(scope) => erasure::show(context, session, &scope).await.map(Answer::Rows),
        AnyStatement::ExplainSchedule { name, properties, filter, .. } => {
            schedule::explain(context, &name, &properties, &filter).await.map(Answer::Rows)
        }
        AnyStatement::RecoverSetAside { scope, into, .. } => set_aside::recover(context, session, scope, into).await,
        AnyStatement::DismissSetAside(scope) => set_aside::dismiss(context, session, scope).await,
        AnyStatement::SwapPartition(recover) => recycle_bin::swap_partition(context, session, &recover).await,
        AnyStatement::DismissMisdated { repository, label, .. } => {
            recovery_points::dismiss_misdated(context, &repository, label.as_deref()).await
        }
        AnyStatement::ExpireSnapshot(drop) => backup::expire_snapshot(context, drop).await,
        AnyStatement::TransferLeader { to, .. } => cluster::frontends::transfer_leader(context, to.as_deref()).await,
        // The frontend that has the client's connection does the waiting.
        AnyStatement::Wait(statement) => execute_any(context, session, AnyStatement::Base(statement)).await,
        AnyStatement::ExportMetadata => metadata_export::export(context),
        AnyStatement::ConfirmMetadataExport => metadata_export::confirm(context).await,
        AnyStatement::Checksum(tables) => checksum::tables(context, session, &tables).await,
        AnyStatement::ConfirmComparison(statement) => checksum::confirm(context, statement).await,
        AnyStatement::SetAccountDialect { account, dialect, .. } => {
            account::set_dialect(context, session, account, &dialect).await
        }
        _ => Err(Error::bug("a statement has no executor")),
    }
}

/// How SHOW HISTORY names the statement's load, if it has one.
fn load_kind(statement: &Statement) -> &'static str {
    match statement {
        Statement::Insert(_) => "INSERT",
        Statement::Delete(_) => "DELETE",
        Statement::Rewrite(rewrite) | Statement::Undo(UndoStatement::ForceOverwrite(rewrite)) => match **rewrite {
            Rewrite::Update { .. } => "UPDATE",
            Rewrite::Delete(_) => "DELETE",
            Rewrite::Overwrite { .. } => "INSERT OVERWRITE",
            Rewrite::CreateAs { .. } => "CREATE TABLE",
        },
        Statement::Load(_) => "BROKER LOAD",
        _ => "",
    }
}

async fn run(context: &Context, session: &mut Session, statement: Statement) -> Result<Answer> {
    match statement {
        Statement::Query(sql) => query::query(context, session, &sql).await,
        Statement::Insert(insert) => insert::insert(context, session, *insert).await,
        Statement::Delete(delete) => delete::delete(context, session, *delete).await,
        Statement::Rewrite(statement) => insert::rewrite(context, session, *statement).await,
        Statement::Account(statement) => account::run(context, session, statement).await,
        Statement::Backup(statement) => run_backup(context, session, statement).await,
        Statement::Cluster(statement) => run_cluster(context, session, statement).await,
        Statement::Database(statement) => run_database(context, session, statement).await,
        Statement::Load(statement) => broker_load::run(context, session, statement).await,
        Statement::Notification(statement) => notification::execute(context, statement).await,
        Statement::RecycleBin(statement) => run_recycle_bin(context, session, statement).await,
        Statement::Repository(statement) => run_repository(context, session, statement).await,
        Statement::Schedule(statement) => schedule::execute(context, session, statement).await,
        Statement::Session(statement) => match statement.global_assignment() {
            Some((name, value)) => {
                settings::set_global(context, name, variables::global_value(session, name, value)?).await
            }
            None => run_session(context, session, statement).await,
        },
        Statement::Table(statement) => run_table(context, session, statement).await,
        Statement::Undo(statement) => run_undo(context, session, statement).await,
        Statement::Resilience(statement) => Box::pin(run_resilience(context, session, statement)).await,
        Statement::View(statement) => run_view(context, session, statement).await,
    }
}

async fn run_backup(context: &Context, session: &Session, statement: BackupStatement) -> Result<Answer> {
    match statement {
        BackupStatement::Backup(backup) => backup::backup(context, session, backup).await,
        BackupStatement::Restore(restore) => restore::restore(context, session, restore).await,
        BackupStatement::RestoreDatabase(restore) => restore::restore_database(context, session, &restore).await,
        BackupStatement::CancelBackup(what) => backup::cancel(context, session, &what).await,
        BackupStatement::CancelRestore(what) => restore::cancel(context, session, &what).await,
        BackupStatement::ControlJob(control) => backup::control_job(context, session, &control).await,
        BackupStatement::DropSnapshot(drop) => backup::drop_snapshot(context, drop).await,
        BackupStatement::AlterSnapshot(alter) => backup::alter_snapshot(context, &alter).await,
        BackupStatement::Prune { repository } => backup::prune_repository(context, &repository, false).await,
        BackupStatement::BackupGlobal(backup) => global::backup(context, &backup).await,
        BackupStatement::RestoreGlobal(restore) => global::restore(context, session, &restore, false).await,
        BackupStatement::ExplainRestoreGlobal(restore) => global::restore(context, session, &restore, true).await,
        BackupStatement::Verify(job) => verify::submit(context, &job).await,
        BackupStatement::CancelVerify { repository, job } => {
            job_control::cancel(context, Kind::Verify, repository.as_deref(), job).await
        }
        BackupStatement::ShowVerify { repository, filter } => verify::show(context, repository.as_deref(), &filter),
        BackupStatement::ExplainBackup(backup) => backup::explain_backup(context, session, &backup).await,
        BackupStatement::ExplainRestore(restore) => restore::explain_snapshot(context, session, &restore).await,
        BackupStatement::ExplainRestoreDatabase(restore) => restore::explain_database(context, session, &restore).await,
        BackupStatement::ExplainPrune { repository } => backup::prune_repository(context, &repository, true).await,
        BackupStatement::ShowBackup { database, filter } => {
            backup::show(context, session, database.as_deref(), &filter)
        }
        BackupStatement::ShowRestore { database, brief, filter } => {
            restore::show_restores(context, session, database.as_deref(), brief, &filter)
        }
        BackupStatement::FindSnapshots { repository, label, database } => {
            backup::find_snapshots(context, session, &repository, label.as_ref(), database.as_ref())
                .await
                .map(Answer::Rows)
        }
        BackupStatement::ShowSnapshot { repository, label, timestamp } => {
            backup::show_snapshots(context, session, &repository, label.as_deref(), timestamp.as_deref()).await
        }
    }
}

async fn run_undo(context: &Context, session: &Session, statement: UndoStatement) -> Result<Answer> {
    match statement {
        UndoStatement::ForceTruncate { table, partitions } => {
            ddl::truncate(context, session, &table, &partitions, false).await
        }
        UndoStatement::ForceOverwrite(statement) => insert::rewrite_with(context, session, *statement, false).await,
        UndoStatement::Attach(statement) => attachment::attach(context, &statement).await,
        UndoStatement::ShowHistory { table, filter } => {
            from_catalog(context, session, |state, _| filter::apply(history::show(state, session, &table)?, &filter))
        }
        UndoStatement::ShowArchive { repository, filter } => {
            filter::apply(recovery_points::show_archive(context, &repository).await?, &filter).map(Answer::Rows)
        }
    }
}

async fn run_resilience(context: &Context, session: &Session, statement: ResilienceStatement) -> Result<Answer> {
    match statement {
        ResilienceStatement::Copy(statement) if statement.explain => copy::explain(context, &statement).await,
        ResilienceStatement::Copy(statement) => copy::submit(context, &statement).await,
        ResilienceStatement::ShowCopy { repository, filter } => {
            filter::apply(copy::rows(context, repository.as_deref())?, &filter).map(Answer::Rows)
        }
        ResilienceStatement::CancelCopy { repository, job } => {
            job_control::cancel(context, Kind::Copy, repository.as_deref(), job).await
        }
        ResilienceStatement::RestoreAll(statement) => cluster_recovery::restore_all(context, session, statement).await,
    }
}

async fn run_cluster(context: &Context, session: &Session, statement: ClusterStatement) -> Result<Answer> {
    let current = session.database.as_deref();
    match statement {
        ClusterStatement::AlterSystem(system) => cluster::alter_system(context, system).await,
        ClusterStatement::SetFrontendConfig { options, all } => settings::set(context, &options, all),
        ClusterStatement::NodeConfig(asked) => node_config::run(context, asked).await,
        ClusterStatement::CleanTrash(named) => cluster::trash::clean(context, &named).await,
        ClusterStatement::ShowFrontends => Ok(Answer::Rows(frontends::show(context).await)),
        ClusterStatement::ShowBackends => Ok(Answer::Rows(nodes::backends(context))),
        ClusterStatement::ShowBrokers => Ok(Answer::Rows(nodes::brokers(context))),
        ClusterStatement::ShowFrontendConfig { like } => settings::show(context, like.as_deref()).map(Answer::Rows),
        ClusterStatement::ShowProc(path) => {
            let trimmed = path.trim().trim_matches('/');
            match trimmed.split_once('/').unwrap_or((trimmed, "")) {
                ("protection", database) => backup::coverage::show(context, session, database).await,
                ("problems", "") => Box::pin(backup::problems::show(context, session)).await,
                ("status", "") => Box::pin(backup::coverage::status(context, session)).await,
                ("metadata_export", "") => Ok(Answer::Rows(context.meta.view(metadata_export::show))),
                ("links", "") => Ok(Answer::Rows(Box::pin(show::links::show(context)).await)),
                ("recovery", "") => cluster::recovery::show(context).await,
                ("repositories", rest) => Box::pin(show::storage::show(context, session, rest)).await,
                ("history", rest) => Box::pin(show::statements::show(context, session, rest)).await.map(Answer::Rows),
                _ => from_catalog(context, session, |state, _| show::proc_path(context, session, state, &path)),
            }
        }
        ClusterStatement::ShowReplicaStatus { table, partitions, filter } => {
            from_catalog(context, session, |state, _| {
                sizes::replica_status(state, &context.backends, &table, current, partitions.as_slice(), &filter)
            })
        }
        ClusterStatement::ShowReplicaDistribution { table, partitions } => {
            from_catalog(context, session, |state, _| {
                sizes::replica_distribution(state, &context.backends, &table, current, &partitions)
            })
        }
    }
}

async fn run_database(context: &Context, session: &mut Session, statement: DatabaseStatement) -> Result<Answer> {
    match statement {
        DatabaseStatement::CreateDatabase { name, if_not_exists, properties } => {
            ddl::create_database(context, &name, if_not_exists, &properties).await
        }
        DatabaseStatement::DropDatabase { name, if_exists, force } => {
            ddl::execute_drop_database(context, session, &name, if_exists, force).await
        }
        DatabaseStatement::RenameDatabase { name, to } => ddl::rename_database(context, session, &name, &to).await,
        DatabaseStatement::SetDatabase { name, properties } => ddl::set_database(context, &name, &properties).await,
        DatabaseStatement::AlterDatabaseIf { name, change, expected } => {
            ddl::alter_database_if(context, &name, change, expected).await
        }
        DatabaseStatement::ShowDatabases { like } => context
            .meta
            .view(|state| Ok::<_, Error>(tables::databases(state, &state.rights(&session.who())?, like.as_deref())))
            .map(Answer::Rows),
        DatabaseStatement::ShowCreateDatabase(name) => {
            context.meta.view(|state| tables::create_database(state, &name)).map(Answer::Rows)
        }
        DatabaseStatement::ShowTransactions { database, filter } => from_catalog(context, session, |state, rights| {
            transactions::show(state, rights, session.database.as_deref(), database.as_deref(), &filter)
        }),
    }
}

async fn run_recycle_bin(context: &Context, session: &Session, statement: RecycleBinStatement) -> Result<Answer> {
    match statement {
        RecycleBinStatement::Recover(recover) => recycle_bin::recover(context, session, &recover).await,
        RecycleBinStatement::EraseBin { kind, id } => recycle_bin::erase(context, kind, id).await,
        RecycleBinStatement::ShowRecycleBin(filter) => {
            from_catalog(context, session, |state, _| recycle_bin::show(state, &context.backends, &filter))
        }
    }
}

async fn run_repository(context: &Context, session: &Session, statement: RepositoryStatement) -> Result<Answer> {
    match statement {
        RepositoryStatement::CreateRepository(create) => repository::create(context, create).await,
        RepositoryStatement::AlterRepository { name, properties } => {
            repository::alter(context, &name, properties).await
        }
        RepositoryStatement::DropRepository { name, if_exists } => repository::drop(context, &name, if_exists).await,
        RepositoryStatement::ShowRepositories => Ok(repository::show(context)),
        RepositoryStatement::ShowCreateRepository(name) => repository::show_create(context, session, &name),
    }
}

async fn run_session(context: &Context, session: &mut Session, statement: SessionStatement) -> Result<Answer> {
    match statement {
        SessionStatement::Use(name) => use_database(context, session, name),
        SessionStatement::Set(assignments) => Box::pin(set::set(context, session, &assignments)).await,
        SessionStatement::Transaction => Ok(Answer::ok()),
        SessionStatement::LockTables(locks) => lock_tables(context, session, &locks),
        SessionStatement::UnlockTables => Ok(Answer::warned("UNLOCK TABLES does nothing: no statement locks tables")),
        SessionStatement::Kill { connection, query_only } => {
            show::kill(context, session, connection, query_only)?;
            Ok(Answer::ok())
        }
        SessionStatement::Help(topic) => Ok(Answer::Rows(help::help(&topic))),
        SessionStatement::ShowVariables { like } => Ok(Answer::Rows(server::variables(session, like.as_deref()))),
        SessionStatement::ShowStatus { like } => Ok(Answer::Rows(server::status(context, session, like.as_deref()))),
        SessionStatement::ShowWarnings => Ok(Answer::Rows(server::warnings(session))),
        SessionStatement::ShowErrors => Ok(Answer::Rows(server::errors(session))),
        SessionStatement::ShowProcessList { full } => server::processes(context, session, full).map(Answer::Rows),
        SessionStatement::ShowEngines => Ok(Answer::Rows(server::engines())),
        SessionStatement::ShowCollation => Ok(Answer::Rows(server::collations())),
        SessionStatement::ShowCharacterSet => Ok(Answer::Rows(server::charsets())),
        SessionStatement::ShowEmpty { columns } => Ok(Answer::Rows(RowSet::new(columns))),
    }
}

async fn run_table(context: &Context, session: &Session, statement: TableStatement) -> Result<Answer> {
    let current = session.database.as_deref();
    match statement {
        TableStatement::CreateTable(table) => ddl::create_table(context, session, &table).await,
        TableStatement::ExplainCreate(table) => ddl::explain_create(context, session, &table),
        TableStatement::CreateLike { table, if_not_exists, like } => {
            privilege::check(context, session, &Statement::Table(TableStatement::ShowCreateTable(like.clone())))?;
            let create = show::like(context, session, &like, table, if_not_exists)?;
            ddl::create_table(context, session, &create).await
        }
        TableStatement::DropTable { table, if_exists, force } => {
            ddl::execute_drop_table(context, session, &table, if_exists, force).await
        }
        TableStatement::TruncateTable { table, partitions } => {
            ddl::truncate_table(context, session, &table, &partitions).await
        }
        TableStatement::AlterTable { table, change } => ddl::alter_table(context, session, &table, &change).await,
        TableStatement::AlterTableSet { table, properties } => {
            ddl::alter_table_set(context, session, &table, &properties).await
        }
        TableStatement::Describe(table) => show::describe(context, session, &table),
        TableStatement::ShowTables { database, like, full, conditions } => {
            let name = database.as_deref().or(current);
            let all = context
                .meta
                .view(|state| tables::tables(state, &state.rights(&session.who())?, name, like.as_deref()))?;
            tables::filter_tables(all, conditions, full).map(Answer::Rows)
        }
        TableStatement::ShowCreateTable(table) => show::create_table(context, session, &table),
        TableStatement::ShowColumns { table, full, like } => {
            context.meta.view(|state| tables::columns(state, &table, current, like.as_deref(), full)).map(Answer::Rows)
        }
        TableStatement::ShowIndexes { table, filter } => {
            from_catalog(context, session, |state, _| alterations::indexes(state, &table, current, &filter))
        }
        TableStatement::ShowPartitions { table, filter } => {
            let all = context.meta.view(|state| tablets::partitions(state, &context.backends, &table, current))?;
            filter::apply(all, &filter).map(Answer::Rows)
        }
        TableStatement::ShowTablets { table, partitions, filter } => {
            let all =
                context.meta.view(|state| tablets::tablets(state, &context.backends, &table, current, &partitions))?;
            filter::apply(all, &filter).map(Answer::Rows)
        }
        TableStatement::ShowTablet(id) => Ok(Answer::Rows(context.meta.view(|state| tablets::tablet(state, id)))),
        TableStatement::ShowData { table, filter } => from_catalog(context, session, |state, rights| {
            sizes::data(state, &context.backends, rights, current, table.as_ref(), &filter)
        }),
        TableStatement::ShowTableStatus { database, like, conditions } => {
            from_catalog(context, session, |state, rights| {
                let database = database.as_deref().or(current);
                sizes::table_status(state, &context.backends, rights, database, like.as_deref(), &conditions)
            })
        }
        TableStatement::ShowDynamicPartitions(given) => from_catalog(context, session, |state, rights| {
            let sees = |database: &str, table: &str| rights.sees_table(database, table);
            dynamic::show(state, &context.dynamics, given.as_deref(), current, sees)
        }),
        TableStatement::ShowColumnChanges { database, filter } => from_catalog(context, session, |state, rights| {
            let sees = |database: &str, table: &str| rights.sees_table(database, table);
            alterations::column_changes(state, database.as_deref(), current, sees, &filter)
        }),
    }
}

async fn run_view(context: &Context, session: &Session, statement: ViewStatement) -> Result<Answer> {
    let current = session.database.as_deref();
    match statement {
        ViewStatement::CreateView(create) => view::create(context, session, &create).await,
        ViewStatement::DropView { view, if_exists } => view::drop(context, session, &view, if_exists).await,
        ViewStatement::ShowCreateView(name) => {
            from_catalog(context, session, |state, _| view::show_create(state, &name, current))
        }
        ViewStatement::ShowViewsOf(table) => {
            from_catalog(context, session, |state, rights| view::show_of(state, rights, &table, current))
        }
        ViewStatement::ShowViews { database, like } => from_catalog(context, session, |state, rights| {
            view::show_all(state, rights, database.as_deref(), current, like.as_deref())
        }),
    }
}

/// Computes rows from a cheap clone of the catalog, so that a long computation does not block metadata changes.
fn from_catalog(
    context: &Context,
    session: &Session,
    rows: impl FnOnce(&State, &Rights<'_>) -> Result<RowSet>,
) -> Result<Answer> {
    let state = context.meta.view(State::clone);
    let who = session.who();
    let rights = state.rights(&who)?;
    rows(&state, &rights).map(Answer::Rows)
}

/// USE, as a statement or as a protocol command.
pub fn use_database(context: &Context, session: &mut Session, name: String) -> Result<Answer> {
    privilege::check(context, session, &Statement::Session(SessionStatement::Use(name.clone())))?;
    if names::is_system_database(&name) {
        session.database = Some(names::INFORMATION_SCHEMA.to_owned());
    } else {
        context.meta.view(|state| state.database(&name).map(|_| ()))?;
        session.database = Some(name);
    }
    Ok(Answer::ok())
}

/// LOCK TABLES, which dump tools send and dump files contain. Nothing is locked, but unknown names are reported.
fn lock_tables(context: &Context, session: &Session, locks: &[TableLock]) -> Result<Answer> {
    let current = session.database.as_deref();
    let find = |state: &State, name: &ObjectName| {
        if let Some(system) = name.database.as_deref().or(current).filter(|name| names::is_system_database(name)) {
            return Err(database_denied(&session.who().name(), system));
        }
        let database = state.database_or_current(name.database.as_deref(), current)?;
        if database.view(&name.name).is_some() { Ok(()) } else { state.table(name, current).map(|_| ()) }
    };
    context.meta.view(|state| locks.iter().try_for_each(|lock| find(state, &lock.table)))?;
    Ok(Answer::warned(
        "LOCK TABLES locks nothing: every statement commits by itself, and a query sees tables as they were when it began",
    ))
}

#[cfg(test)]
mod tests;
