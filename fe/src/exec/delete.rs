//! A DELETE that compares columns with literals. It commits a delete predicate (`load::delete`), unless it tests a
//! value column of a UNIQUE or PRIMARY KEY table: then it runs as a query that rewrites rows.

use crate::exec::answer::Answer;
use crate::exec::context::Context;
use crate::exec::ddl::chosen_partitions;
use crate::exec::insert::{condition_sql, rewrite};
use crate::exec::session::Session;
use crate::load::Begin;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::{Delete, Rewrite, Selection};
use coffer_table::{Comparison, Schema};

pub(super) async fn delete(context: &Context, session: &Session, delete: Delete) -> Result<Answer> {
    let on_values = context.meta.view(|state| {
        let schema = &state.table(&delete.table, session.database.as_deref())?.1.schema;
        check_numbers(&delete, schema)?;
        let is_value = |name: &str| schema.index_of(name).is_some_and(|at| !schema.columns[at].key);
        let reads_values = delete.predicate.conditions.iter().any(|condition| is_value(&condition.column));
        Ok::<_, Error>((reads_values && schema.model.replaces_rows()).then(|| condition_sql(&delete.predicate, schema)))
    })?;
    if let Some(condition) = on_values {
        let rows =
            Selection { table: delete.table, alias: None, partitions: delete.partitions, joined: None, condition };
        return rewrite(context, session, Rewrite::Delete(rows)).await;
    }
    let (database, table, partitions, seen) = context.meta.view(|state| {
        let (database, table) = state.table(&delete.table, session.database.as_deref())?;
        delete.predicate.compile(&table.schema)?;
        let partitions = chosen_partitions(table, &delete.partitions)?.into_iter().map(|partition| partition.id);
        let seen = table.schema.past.seen();
        Ok::<_, Error>((database.name.clone(), table.name.clone(), partitions.collect::<Vec<_>>(), seen))
    })?;
    let label = format!("delete_{}", uuid::Uuid::new_v4().simple());
    let begin = Begin { database, table, label: label.clone(), timeout_s: 0 };
    let (id, visible) = context.loads.delete_rows(&begin, &partitions, delete.predicate, seen).await?;
    // A retried statement reuses the transaction, and thus the label, of its first attempt.
    let label = context.meta.view(|state| state.transactions.get(&id).map(|one| one.label.clone())).unwrap_or(label);
    let status = if visible { "VISIBLE" } else { "COMMITTED" };
    Ok(Answer::affected(0, format!("{{'label':'{label}', 'status':'{status}', 'txnId':'{id}'}}")))
}

/// Refuses comparing a text column with an unquoted number, except with `=` or IN. A delete predicate compares as text
/// and a query as numbers, so any other comparison could delete rows that the query would not match.
fn check_numbers(delete: &Delete, schema: &Schema) -> Result<()> {
    for (condition, _) in delete.predicate.conditions.iter().zip(&delete.unquoted).filter(|(_, unquoted)| **unquoted) {
        let kind = schema.index_of(&condition.column).map(|at| schema.columns[at].kind.arrow());
        if kind.is_some_and(|kind| kind.is_string() || kind.is_binary())
            && !matches!(condition.comparison, Comparison::Equal | Comparison::In)
        {
            return Err(Error::invalid(format!(
                "DELETE cannot compare the text column '{}' with a number, because text and numbers are ordered differently: \
                 quote the value, or CAST the column",
                condition.column
            )));
        }
    }
    Ok(())
}
