//! CREATE TABLE AS SELECT: the table is created together with its load, and dropped if that load aborts.

use super::send::Failures;
use super::{Guard, Source, append, new_label, timeout_s};
use crate::exec::answer::Answer;
use crate::exec::context::Context;
use crate::exec::ddl::{as_warning, new_table, resolve_new_table};
use crate::exec::query::caller;
use crate::exec::session::Session;
use coffer_fe_meta::error::{self, Error, Result};
use coffer_fe_query::Described;
use coffer_fe_sql::ast::CreateTable;
use coffer_fe_sql::names::check_column;
use coffer_table::Column;

pub(super) async fn create_as(
    context: &Context,
    session: &Session,
    mut create: CreateTable,
    names: &[String],
    query: String,
) -> Result<Answer> {
    let name = create.table.name.clone();
    let (db, exists) = resolve_new_table(context, session, &create.table)?;
    if exists {
        let known = error::table_exists(&name);
        return if create.if_not_exists { Ok(as_warning(&known)) } else { Err(known) };
    }
    create.columns = named(context.engine.describe(&caller(session), &query).await?, names)?;
    let (table, warnings) = new_table(context, db, &create)?;
    let schema = table.schema.clone();
    let rows = Source::new(context, session, &name).rows(&schema, Vec::new(), query).await?;
    let label = new_label("create");
    let (owned, timeout_s) = (label.clone(), timeout_s(session));
    let open = move |loads: crate::load::Loads| async move { loads.begin_with_table(table, owned, timeout_s).await };
    let (plan, guard) = Guard::begin(&context.loads, open).await?;
    let mut answer = append(context, plan, guard, rows, &schema, &mut Failures::default()).await?.answer(&label);
    if let Answer::Done(done) = &mut answer {
        done.warnings = warnings;
    }
    Ok(answer)
}

/// The query's columns under the statement's names. An expression without a usable name becomes `_col0` and so on.
fn named(described: Described, names: &[String]) -> Result<Vec<Column>> {
    let Described { mut columns, declared, .. } = described;
    if !names.is_empty() && names.len() != columns.len() {
        let text = format!("Column count doesn't match value count: {} columns, {} values", names.len(), columns.len());
        return Err(Error::invalid(text).numbered(super::COLUMN_COUNT));
    }
    for (at, column) in columns.iter_mut().enumerate() {
        column.kind = declared[at].unwrap_or(column.kind);
        match names.get(at) {
            Some(name) => check_column(name).map(|()| name.clone_into(&mut column.name))?,
            None if check_column(&column.name).is_err() => column.name = format!("_col{at}"),
            None => {}
        }
    }
    Ok(columns)
}
