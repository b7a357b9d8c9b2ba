//! Computes the rows that UPDATE and DELETE write and remove.
//!
//! The statement's condition runs in one query per attempt. UPDATE loads new rows, which replace the old rows with the
//! same keys. DELETE commits a predicate that covers the selected keys: a list of values per column for few keys, and
//! whole partitions for many. It reloads the other rows and tombstones that the predicate matches.

use super::keys::SelectedKeys;
use super::queries::Target;
use super::{Rows, Source, blocking};
use crate::exec::context::Context;
use crate::load::rewrite::Removed;
use arrow::array::RecordBatch;
use coffer_fe_meta::catalog::table::{Partition, Table};
use coffer_fe_meta::command::write::WRITE_CONFLICT;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_query::TabletReader;
use coffer_fe_sql::ast::{Assignment, Rewrite, Selection};
use coffer_proto::ids::TabletId;
use coffer_table::Schema;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// The changes that one attempt of a statement makes.
pub(super) struct Change<'a> {
    pub(super) rows: Rows,
    /// Must be polled together with `rows`, which are complete only if it succeeds.
    pub(super) effect: BoxFuture<'a, Result<Effect>>,
}

pub(super) struct Effect {
    pub(super) removed: Removed,
    /// The affected-row count for the client, if it differs from the number of loaded rows.
    pub(super) affected: Option<u64>,
}

impl<'a> Change<'a> {
    pub(super) fn new(rows: Rows, removed: Removed) -> Change<'a> {
        Change { rows, effect: std::future::ready(Ok(Effect { removed, affected: None })).boxed() }
    }

    /// A change whose effect is known only after `write` has sent all rows.
    pub(super) fn streamed<F: Future<Output = Result<Effect>> + Send + 'a>(
        write: impl FnOnce(Output) -> F,
    ) -> Change<'a> {
        let (sender, receiver) = mpsc::channel(1);
        Change { rows: ReceiverStream::new(receiver).map(Ok).boxed(), effect: write(Output(sender)).boxed() }
    }
}

/// Takes the rows to load.
pub(super) struct Output(mpsc::Sender<RecordBatch>);

impl Output {
    pub(super) async fn send(&self, rows: RecordBatch) -> Result<()> {
        self.0.send(rows).await.map_err(|_| Error::bug("the load ended before it had all rows"))
    }
}

/// Refuses UPDATE unless the table's key identifies a single row, and row-level DELETE in an AGGREGATE KEY table.
pub(super) fn check_model(table: &Table, statement: &Rewrite) -> Result<()> {
    let (what, also, instead) = match statement {
        Rewrite::Delete(_) if table.schema.model.is_duplicate() => return Ok(()),
        Rewrite::Update { .. } => ("UPDATE", "", "use INSERT OVERWRITE ... SELECT"),
        Rewrite::Delete(_) => (
            "this DELETE",
            "DUPLICATE KEY, ",
            "compare key columns with values and join the comparisons by AND, or use INSERT OVERWRITE ... SELECT",
        ),
        Rewrite::Overwrite { .. } | Rewrite::CreateAs { .. } => return Ok(()),
    };
    if table.schema.model.replaces_rows() {
        return Ok(());
    }
    Err(Error::not_supported(format!(
        "{what} is not supported on the {} KEY table '{}', only on {also}UNIQUE KEY and PRIMARY KEY tables: {instead}",
        table.schema.model, table.name
    )))
}

pub(super) async fn update<'a>(
    context: &'a Context,
    source: &Source,
    target: Target<'a>,
    selection: &Selection,
    assignments: &[Assignment],
) -> Result<Change<'a>> {
    let schema = &target.table.schema;
    let query = target.updated(selection, assignments)?;
    let rows = source.rechecking().rows(schema, query.columns, query.text).await?;
    let sets = |at: usize| assignments.iter().any(|assignment| schema.index_of(&assignment.column) == Some(at));
    if !schema.sequence().is_some_and(|at| sets(at) || schema.columns[at].updates_to_now()) {
        return Ok(Change::new(rows, Removed::Nothing));
    }
    // Remove the old rows too, because a new row with a smaller sequence value would lose to them.
    Ok(Change::streamed(move |output| async move {
        let keys = collect_keys(target.table, rows, Some(&output)).await?;
        remove(context, target, keys, output).await
    }))
}

pub(super) async fn delete<'a>(
    context: &'a Context,
    source: &Source,
    target: Target<'a>,
    selection: &Selection,
) -> Result<Change<'a>> {
    let schema = Schema { columns: target.keys().to_vec(), ..target.table.schema.clone() };
    let rows = source.rechecking().rows(&schema, Vec::new(), target.selected_keys(selection)).await?;
    let keys = collect_keys(target.table, rows, None).await?;
    Ok(Change::streamed(move |output| remove(context, target, keys, output)))
}

/// Collects the keys of `rows`, and passes the rows on to `output`.
async fn collect_keys(table: &Table, mut rows: Rows, output: Option<&Output>) -> Result<SelectedKeys> {
    let mut keys = SelectedKeys::new(table)?;
    while let Some(batch) = rows.try_next().await? {
        if let Some(output) = output {
            output.send(batch.clone()).await?;
        }
        keys = blocking(move || keys.add(&batch).map(|()| keys)).await?;
    }
    Ok(keys)
}

/// Chooses a predicate that removes `keys`, and sends everything else that it removes to `output`.
async fn remove(context: &Context, target: Target<'_>, keys: SelectedKeys, output: Output) -> Result<Effect> {
    let table = target.table;
    let partitions = keys.partitions(table);
    if partitions.is_empty() {
        return Ok(Effect { removed: Removed::Nothing, affected: Some(0) });
    }
    let predicate = keys.covering_predicate(&table.schema)?;
    let reader = TabletReader::new(context.backends.clone(), table, &predicate)?;
    let mut tablets = BTreeMap::new();
    for partition in table.partitions.values().filter(|partition| partitions.contains(&partition.id)) {
        tablets.extend(reader.tablets(partition).map(|tablet| (tablet.id, partition)));
    }
    let mut filter = blocking(move || keys.into_filter()).await?;
    for (tablet, partition) in tablets {
        let mut stored = read_unchanged(context, &reader, target, partition, tablet)?;
        while let Some(batch) = stored.try_next().await? {
            let kept;
            (kept, filter) = blocking(move || Ok((filter.keep(tablet, &batch)?, filter))).await?;
            output.send(kept).await?;
        }
    }
    Ok(Effect { removed: Removed::Matching(predicate, partitions), affected: Some(filter.finish()?) })
}

/// Reads a tablet from its current replicas. Fails if its partition has changed since the attempt began.
fn read_unchanged(
    context: &Context,
    reader: &TabletReader,
    target: Target<'_>,
    partition: &Partition,
    tablet: TabletId,
) -> Result<Rows> {
    let rows = context.meta.view(|state| {
        let (_, table) = state.table_by_id(state.find_database(target.database)?.id, target.table.id)?;
        let current = table.partitions.get(&partition.id)?;
        let tablet = current.tablets.iter().find(|known| known.id == tablet)?;
        let is_unchanged = current.visible_version == partition.visible_version && table.schema == target.table.schema;
        is_unchanged.then(|| reader.read(state, tablet, partition.visible_version))
    });
    rows.ok_or_else(|| {
        let text = format!("table '{}' was changed while the statement ran; run it again", target.table.name);
        Error::conflict(text).numbered(WRITE_CONFLICT)
    })
}
