//! A DELETE that compares columns with literals. It commits a delete predicate (`load::delete`), unless it tests a
//! value column: then it runs as a query that rewrites rows.

mod literals;

use crate::exec::answer::Answer;
use crate::exec::context::Context;
use crate::exec::ddl::chosen_partitions;
use crate::exec::insert::{rewrite, warnings};
use crate::exec::session::Session;
use crate::load::Begin;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::{Delete, Rewrite, Selection};

pub(super) async fn delete(context: &Context, session: &Session, delete: Delete) -> Result<Answer> {
    let (is_query, condition, warning) = context.meta.view(|state| {
        let schema = &state.table(&delete.table, session.database.as_deref())?.1.schema;
        let is_value = |name: &str| schema.index_of(name).is_some_and(|at| !schema.columns[at].key);
        let reads_values = delete.predicate.conditions.iter().any(|condition| is_value(&condition.column));
        let is_query = reads_values && (schema.model.replaces_rows() || schema.model.is_duplicate());
        let warning = literals::check(&delete, schema, is_query)?;
        Ok::<_, Error>((is_query, literals::condition_sql(&delete, schema), warning))
    })?;
    let answer = match is_query {
        true => {
            let Delete { table, partitions, .. } = delete;
            let rows = Selection { table, alias: None, partitions, joined: None, condition };
            rewrite(context, session, Rewrite::Delete(rows)).await?
        }
        false => store_predicate(context, session, delete, &condition).await?,
    };
    Ok(warnings::attach(answer, warning))
}

async fn store_predicate(context: &Context, session: &Session, delete: Delete, condition: &str) -> Result<Answer> {
    let (database, table, partitions, seen) = context.meta.view(|state| {
        let (database, table) = state.table(&delete.table, session.database.as_deref())?;
        delete.predicate.compile(&table.schema)?;
        let partitions = chosen_partitions(table, &delete.partitions)?.into_iter().map(|partition| partition.id);
        let seen = table.schema.past.seen();
        Ok::<_, Error>((database.name.clone(), table.name.clone(), partitions.collect::<Vec<_>>(), seen))
    })?;
    let label = format!("delete_{}", uuid::Uuid::new_v4().simple());
    let begin = Begin { database, table, label: label.clone(), timeout_s: 0 };
    let (id, visible) = context.loads.delete_where(&begin, &partitions, delete.predicate, seen, condition).await?;
    // A retried statement reuses the transaction, and thus the label, of its first attempt.
    let label = context.meta.view(|state| state.transactions.get(&id).map(|one| one.label.clone())).unwrap_or(label);
    let status = if visible { "VISIBLE" } else { "COMMITTED" };
    Ok(Answer::affected(0, format!("{{'label':'{label}', 'status':'{status}', 'txnId':'{id}'}}")))
}
