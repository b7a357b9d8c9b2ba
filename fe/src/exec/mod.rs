//! Statement to executor: one exhaustive match, and a file per family.
//!
//! A statement that changes something checks what it can against a view of the state, proposes one command, and answers
//! when that is durable. Nothing of it lives outside the log, so a crash at any point leaves it done or not begun.
//!
//! Modules, bottom to top: `answer`, `session`, `processes`, `names`, `variables`, `placement`, `text`, `periods` |
//! `filter`, `dynamic` | `context` | `privilege` | `account`, `settings`, `help`, `ddl`, `cluster`, `delete`, `insert`,
//! `query`, `repository`, `backup`, `restore`, `view`, `bin` | `show`, `define` | this file. The scheduler of `dynamic`
//! stands above `ddl`.

mod account;
pub mod answer;
pub mod backup;
mod bin;
mod cluster;
pub mod context;
pub mod ddl;
mod define;
mod delete;
pub mod dynamic;
pub mod filter;
pub mod help;
mod help_topics;
pub mod insert;
pub mod names;
mod node_config;
mod periods;
pub mod placement;
pub mod privilege;
pub mod processes;
pub mod query;
pub mod repository;
pub mod restore;
#[cfg(test)]
mod sample;
pub mod session;
pub mod settings;
pub mod show;
pub mod text;
pub mod variables;
mod view;

pub use answer::{Answer, Done, RowSet};
pub use context::Context;
pub use query::columns;
pub use session::{Session, Unclear};

use crate::error::{Error, Result, database_denied};
use crate::meta::state::State;
use crate::sql::ast::{ObjectName, Show, Statement, TableLock};
use crate::sql::define_ast::Define;

/// Run one statement, if the user of the session may.
pub async fn execute(context: &Context, session: &mut Session, statement: Statement) -> Result<Answer> {
    privilege::check(context, session, &statement)?;
    match statement {
        Statement::Use(name) => use_database(context, session, name),
        Statement::Set(assignments) => {
            variables::set(session, &assignments)?;
            Ok(Answer::Done(Done { warnings: variables::warnings(session, &assignments), ..Done::default() }))
        }
        Statement::Transaction => Ok(Answer::ok()),
        Statement::LockTables(locks) => lock_tables(context, session, &locks),
        Statement::UnlockTables => Ok(Answer::warned("UNLOCK TABLES does nothing: no statement locks tables")),
        Statement::Kill { connection, query_only } => {
            show::kill(context, session, connection, query_only)?;
            Ok(Answer::ok())
        }
        Statement::Show(what) => show::show(context, session, what).await,
        Statement::Describe(table) => show::describe(context, session, &table),
        Statement::Query(sql) => query::query(context, session, &sql).await,
        Statement::Delete(delete) => delete::delete(context, session, *delete).await,
        Statement::Insert(insert) => insert::insert(context, session, *insert).await,
        Statement::Help(topic) => Ok(Answer::Rows(help::help(&topic))),
        Statement::SetFrontendConfig { options, all } => settings::set(context, &options, all),
        Statement::NodeConfig(asked) => node_config::run(context, asked).await,
        changing => change(context, session, changing).await,
    }
}

/// Statements that change the catalog or the cluster.
async fn change(context: &Context, session: &mut Session, statement: Statement) -> Result<Answer> {
    match statement {
        Statement::CreateDatabase { name, if_not_exists, properties } => {
            ddl::create_database(context, &name, if_not_exists, &properties).await
        }
        Statement::DropDatabase { name, if_exists, force } => {
            ddl::drop_database(context, session, &name, (if_exists, force)).await
        }
        Statement::CreateTable(table) => ddl::create_table(context, session, &table).await,
        Statement::DropTable { table, if_exists, force } => {
            ddl::drop_table(context, session, &table, (if_exists, force)).await
        }
        Statement::TruncateTable { table, partitions } => {
            ddl::truncate_table(context, session, &table, &partitions).await
        }
        Statement::AlterTableSet { table, properties } => {
            ddl::alter_table_set(context, session, &table, &properties).await
        }
        Statement::Define(Define::CreateLike { table, if_not_exists, like }) => {
            privilege::check(context, session, &Statement::Show(Show::CreateTable(like.clone())))?;
            let create = show::like(context, session, &like, table, if_not_exists)?;
            ddl::create_table(context, session, &create).await
        }
        Statement::Define(define) => define::change(context, session, define).await,
        Statement::AlterSystem(system) => cluster::alter_system(context, system).await,
        Statement::CleanTrash(named) => cluster::trash::clean(context, &named).await,
        Statement::CreateRepository(create) => repository::create(context, create).await,
        Statement::AlterRepository { name, properties } => repository::alter(context, &name, properties).await,
        Statement::DropRepository { name, if_exists } => repository::drop(context, &name, if_exists).await,
        Statement::Backup(backup) => backup::backup(context, session, backup).await,
        Statement::Restore(restore) => restore::restore(context, session, restore).await,
        Statement::DropSnapshot(drop) => backup::drop_snapshot(context, drop).await,
        Statement::CancelBackup(what) => backup::cancel(context, session, &what).await,
        Statement::CancelRestore(what) => restore::cancel(context, session, &what).await,
        Statement::Account(statement) => account::change(context, session, statement).await,
        other @ (Statement::Use(_)
        | Statement::Set(_)
        | Statement::Transaction
        | Statement::LockTables(_)
        | Statement::UnlockTables
        | Statement::Kill { .. }
        | Statement::Show(_)
        | Statement::Describe(_)
        | Statement::Query(_)
        | Statement::Help(_)
        | Statement::SetFrontendConfig { .. }
        | Statement::NodeConfig(_)
        | Statement::Delete(_)
        | Statement::Insert(_)) => Err(Error::bug(format!("{other:?} changes nothing"))),
    }
}

/// USE, also as a command of the protocol.
pub fn use_database(context: &Context, session: &mut Session, name: String) -> Result<Answer> {
    privilege::check(context, session, &Statement::Use(name.clone()))?;
    if names::is_system_database(&name) {
        session.database = Some(names::INFORMATION_SCHEMA.to_owned());
    } else {
        context.meta.view(|state| state.database(&name).map(|_| ()))?;
        session.database = Some(name);
    }
    Ok(Answer::ok())
}

/// LOCK TABLES: dump programs and their dumps send it. Names are looked up, so that typing errors show.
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
