//! SHOW and DESC, except for repositories, jobs and snapshots, which have their own modules.

pub(super) mod alterations;
pub(super) mod dynamic;
pub(super) mod frontends;
mod health;
mod jobs;
pub(super) mod links;
mod mysql_table;
pub(super) mod nodes;
mod proc;
pub(super) mod server;
pub(super) mod sizes;
pub(super) mod statements;
pub(super) mod storage;
pub(super) mod tables;
pub(super) mod tablets;
pub(super) mod transactions;
mod undo;

pub use server::kill;

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::variables::MYSQL_DEFINITIONS;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{CreateTable, ObjectName, Statement, TableStatement};

pub fn describe(context: &Context, session: &Session, table: &ObjectName) -> Result<Answer> {
    let current = session.database.as_deref();
    context.meta.view(|state| tables::columns(state, table, current, None, false)).map(Answer::Rows)
}

pub(in crate::exec) fn create_table(context: &Context, session: &Session, name: &ObjectName) -> Result<Answer> {
    let (current, as_mysql) = (session.database.as_deref(), session.variables.get(MYSQL_DEFINITIONS));
    context.meta.view(|state| match state.table(name, current) {
        Ok((_, table)) if as_mysql.is_some_and(|value| value == "1") => {
            let mut set = RowSet::new(["Table", "Create Table"]);
            set.push([table.name.clone(), mysql_table::statement(table)]);
            Ok(Answer::Rows(set))
        }
        _ => tables::create_table(state, name, current).map(Answer::Rows),
    })
}

/// Expands CREATE TABLE LIKE into a CREATE TABLE, using the source table's SHOW CREATE TABLE text.
pub(in crate::exec) fn like(
    context: &Context,
    session: &Session,
    like: &ObjectName,
    table: ObjectName,
    if_not_exists: bool,
) -> Result<CreateTable> {
    let current = session.database.as_deref();
    let text = context.meta.view(|state| state.table(like, current).map(|(_, table)| tables::statement(table)))?;
    match coffer_fe_sql::parse(&text)? {
        Statement::Table(TableStatement::CreateTable(create)) => Ok(CreateTable { table, if_not_exists, ..*create }),
        _ => Err(Error::bug(format!("this makes no table: {text}"))),
    }
}

pub(in crate::exec) fn proc_path(context: &Context, session: &Session, state: &State, path: &str) -> Result<RowSet> {
    let parts: Vec<&str> = path.split('/').map(str::trim).filter(|part| !part.is_empty()).collect();
    match parts.split_first() {
        Some((&"jobs", rest)) => jobs::show(context, session, state, rest).unwrap_or_else(|| Err(proc::no_path(path))),
        Some((&"attachments", [])) => undo::attachments(context, session, state),
        Some((&"recycle_bin", database @ ([] | [_]))) => {
            undo::recycle_bin(context, session, state, database.first().copied())
        }
        Some((&"cluster_balance", [])) => Ok(nodes::balance(context)),
        _ => proc::show(state, &context.backends, path),
    }
}
