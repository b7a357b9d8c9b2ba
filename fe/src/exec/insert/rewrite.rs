//! Runs UPDATE, DELETE and INSERT OVERWRITE as one transaction each, and retries on a conflict with a concurrent load.

use super::change::{self, Change};
use super::create_as::create_as;
use super::queries::Target;
use super::send::Failures;
use super::{Committed, Guard, Source, duplicates, load, new_label, timeout_s, warnings};
use crate::exec::answer::Answer;
use crate::exec::context::Context;
use crate::exec::ddl::{chosen_partitions, recycling_warning, table_not_view};
use crate::exec::session::Session;
use crate::load::Begin;
use crate::load::rewrite::Removed;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::write::WRITE_CONFLICT;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::{Insert, OverwriteScope, Rewrite};
use coffer_proto::ids::{PartitionId, TransactionId};
use coffer_proto::v1;
use coffer_table::Predicate;
use std::collections::BTreeSet;

/// Maximum attempts when a statement conflicts with a concurrent load. Each retry delays new loads into the table.
const ATTEMPTS: u32 = 4;

pub(in crate::exec) async fn rewrite(context: &Context, session: &Session, statement: Rewrite) -> Result<Answer> {
    let is_overwrite = matches!(statement, Rewrite::Overwrite { .. });
    let warning = recycling_warning(context).filter(|_| is_overwrite);
    let answer = rewrite_with(context, session, statement, is_overwrite && warning.is_none()).await?;
    Ok(warnings::attach(answer, warning.map(str::to_owned)))
}

/// With `recycles`, the overwritten partitions are copied to the recycle bin.
pub(in crate::exec) async fn rewrite_with(
    context: &Context,
    session: &Session,
    statement: Rewrite,
    recycles: bool,
) -> Result<Answer> {
    let label = match statement {
        Rewrite::CreateAs { create, columns, query } => {
            return create_as(context, session, create, &columns, query).await;
        }
        Rewrite::Overwrite { ref insert, .. } => insert.label.clone().unwrap_or_else(|| new_label("insert")),
        Rewrite::Update { .. } => new_label("update"),
        Rewrite::Delete(_) => new_label("delete"),
    };
    let (database, table, warning) = context.meta.view(|state| {
        let (database, table) = table_not_view(state, statement.table(), session.database.as_deref())?;
        change::check_model(table, &statement)?;
        let warning = match &statement {
            Rewrite::Overwrite { insert, .. } => warnings::omitted_sequence(&table.schema, &insert.columns),
            _ => None,
        };
        Ok::<_, Error>((database.name.clone(), table.name.clone(), warning))
    })?;
    let source = Source::new(context, session, &table);
    let (mut attempt, mut failures) = (1, Failures::default());
    loop {
        let (database, table) = (database.clone(), table.clone());
        let begin = Begin { database: database.clone(), table, label: label.clone(), timeout_s: timeout_s(session) };
        let (plan, guard) = Guard::begin(&context.loads, move |loads| async move { loads.begin(&begin).await }).await?;
        let outcome = async {
            let _hold = if attempt > 1 { Some(context.loads.hold_table(guard.id).await?) } else { None };
            run(context, &source, (&database, &statement), plan, recycles, &mut failures).await
        };
        let outcome = outcome.await;
        match guard.settle(outcome).await {
            Err(error) if error.number() == WRITE_CONFLICT && attempt < ATTEMPTS => attempt += 1,
            Err(error) if failures.should_repeat(context) => {
                tracing::warn!(label, %error, "repeating a statement on another backend")
            }
            outcome => return outcome.map(|done| warnings::attach(done.answer(&label), warning)),
        }
    }
}

async fn run(
    context: &Context,
    source: &Source,
    (database, statement): (&str, &Rewrite),
    mut plan: v1::LoadPlan,
    recycles: bool,
    failures: &mut Failures,
) -> Result<Committed> {
    if let Rewrite::Update { rows, .. } | Rewrite::Delete(rows) = statement {
        context.loads.note_condition(TransactionId(plan.transaction_id), &rows.condition).await?;
    }
    let table = context.loads.table_of(TransactionId(plan.transaction_id))?;
    let target = Target { database, table: &table };
    let change = match statement {
        Rewrite::Update { rows, assignments } => change::update(context, source, target, rows, assignments).await?,
        Rewrite::Delete(rows) if table.schema.model.is_duplicate() => duplicates::delete(source, target, rows).await?,
        Rewrite::Delete(rows) => change::delete(context, source, target, rows).await?,
        Rewrite::Overwrite { insert, scope } => overwrite(source, &table, insert, scope, &mut plan).await?,
        Rewrite::CreateAs { .. } => return Err(Error::bug("CREATE TABLE AS SELECT rewrites no table")),
    };
    let (request, effect) =
        futures::future::try_join(load(context, plan, change.rows, &table.schema, failures), change.effect).await?;
    if let (Rewrite::Delete(_), Some(rows)) = (statement, effect.affected) {
        context.loads.note_deleted(TransactionId(request.transaction_id), rows).await?;
    }
    let visible = context.loads.finish_rewrite(&request, &table, effect.removed, recycles).await?;
    Ok(Committed { transaction: request.transaction_id, rows: effect.affected.unwrap_or(request.rows), visible })
}

async fn overwrite(
    source: &Source,
    table: &Table,
    insert: &Insert,
    scope: &OverwriteScope,
    plan: &mut v1::LoadPlan,
) -> Result<Change<'static>> {
    let removed = match scope {
        OverwriteScope::Table => Removed::Everything,
        OverwriteScope::Written if table.partition_columns.is_empty() => Removed::Everything,
        OverwriteScope::Written => Removed::Matching(Predicate::ALL, BTreeSet::new()),
        OverwriteScope::Named(names) => {
            let chosen: BTreeSet<PartitionId> = chosen_partitions(table, names)?.iter().map(|found| found.id).collect();
            // Restrict the layout to the chosen partitions, so that a row for any other partition fails the statement.
            let mut layout = table.layout();
            layout.partitions.retain(|partition| chosen.contains(&PartitionId(partition.id)));
            plan.layout = serde_json::to_string(&layout).map_err(|error| Error::bug(format!("layout: {error}")))?;
            plan.auto_partition = false;
            Removed::Matching(Predicate::ALL, chosen)
        }
    };
    let rows = source.rows(&table.schema, insert.columns.clone(), insert.source.clone()).await?;
    Ok(Change::new(rows, removed))
}
