//! Computes the rows that UPDATE and DELETE write and remove.
//!
//! UPDATE loads new rows, which replace the old rows with the same keys. DELETE first finds the keys of its rows. For
//! few keys, it commits a delete predicate that lists their values per column, and reloads any unselected rows that the
//! predicate also matches. For many keys, it overwrites the affected partitions with the remaining rows.

use super::convert::texts_of;
use super::queries::Target;
use super::{Rows, Source};
use crate::load::rewrite::Removed;
use arrow::array::{Array, BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::write::WRITE_CONFLICT;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::{Assignment, Rewrite, Selection};
use coffer_proto::ids::PartitionId;
use coffer_table::size::value_bytes;
use coffer_table::{ColumnType, Comparison, Condition, Predicate, Router, Schema};
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeSet, HashMap, HashSet};

/// Maximum keys that a DELETE lists in its predicate. Every read evaluates the predicate until compaction applies it.
const MAX_LISTED_ROWS: u64 = 1_024;
/// Maximum total bytes of the keys that a DELETE lists in its predicate.
const MAX_LISTED_BYTES: usize = 64 << 10;

/// The changes that one attempt of a statement makes.
pub(super) struct Change {
    pub(super) rows: Rows,
    pub(super) removed: Removed,
    /// The affected-row count for the client, if it differs from the number of `rows`.
    pub(super) affected: Option<u64>,
}

/// Refuses UPDATE and row-level DELETE unless the table's key identifies a single row.
pub(super) fn check_model(table: &Table, statement: &Rewrite) -> Result<()> {
    let (what, instead) = match statement {
        Rewrite::Update { .. } => ("UPDATE", "use INSERT OVERWRITE ... SELECT"),
        Rewrite::Delete(_) => (
            "this DELETE",
            "compare key columns with values and join the comparisons by AND, or use INSERT OVERWRITE ... SELECT",
        ),
        Rewrite::Overwrite { .. } | Rewrite::CreateAs { .. } => return Ok(()),
    };
    if table.schema.model.replaces_rows() {
        return Ok(());
    }
    Err(Error::not_supported(format!(
        "{what} is not supported on the {} KEY table '{}', only on UNIQUE KEY and PRIMARY KEY tables: {instead}",
        table.schema.model, table.name
    )))
}

pub(super) async fn update(
    source: &Source,
    target: Target<'_>,
    selection: &Selection,
    assignments: &[Assignment],
) -> Result<Change> {
    let schema = &target.table.schema;
    let query = target.updated(selection, assignments)?;
    let rows = source.rows(schema, query.columns, query.text).await?;
    let sets = |at: usize| assignments.iter().any(|assignment| schema.index_of(&assignment.column) == Some(at));
    if !schema.sequence().is_some_and(|at| sets(at) || schema.columns[at].updates_to_now()) {
        return Ok(Change { rows, removed: Removed::Nothing, affected: None });
    }
    // Delete the old rows too, because a new row with a smaller sequence value would lose to them.
    let deletion = delete(source, target, selection).await?;
    Ok(Change { rows: rows.chain(deletion.rows).boxed(), ..deletion })
}

pub(super) async fn delete(source: &Source, target: Target<'_>, selection: &Selection) -> Result<Change> {
    let table = target.table;
    let found = find(source, target, selection).await?;
    let affected = Some(found.rows);
    if found.rows == 0 {
        return Ok(Change { rows: futures::stream::empty().boxed(), removed: Removed::Nothing, affected });
    }
    let names: Vec<String> =
        found.partitions.iter().filter_map(|id| Some(table.partitions.get(id)?.name.clone())).collect();
    let predicate =
        found.keys.as_ref().map(|keys| covering_predicate(&table.schema, keys)).transpose()?.unwrap_or(Predicate::ALL);
    let rows = match found.keys.filter(|_| predicate != Predicate::ALL) {
        Some(keys) => {
            without(source.rows(&table.schema, Vec::new(), target.matching(&names, &predicate)).await?, &keys)?
        }
        None => source.rows(&table.schema, Vec::new(), target.unselected(&names, selection)).await?,
    };
    Ok(Change { rows, removed: Removed::Matching(predicate, found.partitions), affected })
}

/// The rows that a DELETE selects.
struct SelectedRows {
    rows: u64,
    partitions: BTreeSet<PartitionId>,
    /// The rows' keys; `None` if they exceed `MAX_LISTED_ROWS` or `MAX_LISTED_BYTES`.
    keys: Option<RecordBatch>,
}

async fn find(source: &Source, target: Target<'_>, selection: &Selection) -> Result<SelectedRows> {
    let table = target.table;
    let schema = Schema { columns: target.keys().to_vec(), ..table.schema.clone() };
    let mut router = Router::new(&schema, &table.layout())?;
    let partition_of: HashMap<u64, PartitionId> =
        table.tablets().map(|(partition, tablet)| (tablet.id.0, partition.id)).collect();
    let mut batches = source.rows(&schema, Vec::new(), target.selected_keys(selection)).await?;
    let (mut rows, mut bytes, mut partitions, mut listed) = (0, 0, BTreeSet::new(), Some(Vec::new()));
    while let Some(batch) = batches.try_next().await? {
        let routed = router.route(&batch)?;
        if !routed.unroutable.is_empty() {
            let text = format!("a partition was added to table '{}' while the statement ran; run it again", table.name);
            return Err(Error::conflict(text).numbered(WRITE_CONFLICT));
        }
        partitions.extend(routed.tablets.iter().filter_map(|(tablet, _)| partition_of.get(tablet)));
        rows += batch.num_rows() as u64;
        bytes += batch.columns().iter().map(|column| value_bytes(column)).sum::<usize>();
        listed = listed.filter(|_| rows <= MAX_LISTED_ROWS && bytes <= MAX_LISTED_BYTES);
        if let Some(listed) = &mut listed {
            listed.push(batch);
        }
    }
    let keys = listed.map(|listed| concat_batches(&schema.for_input().arrow(), &listed)).transpose().map_err(defect)?;
    Ok(SelectedRows { rows, partitions, keys })
}

/// A predicate that matches at least `keys`. It omits binary columns and columns with a NULL, which IN cannot list.
fn covering_predicate(schema: &Schema, keys: &RecordBatch) -> Result<Predicate> {
    let mut conditions = Vec::new();
    for (column, values) in schema.columns.iter().zip(keys.columns()) {
        if values.null_count() == 0 && !matches!(column.kind, ColumnType::Binary { .. }) {
            let distinct: BTreeSet<String> = texts_of(values)?.iter().flatten().map(str::to_owned).collect();
            let values = distinct.into_iter().collect();
            conditions.push(Condition { column: column.name.clone(), comparison: Comparison::In, values });
        }
    }
    let predicate = Predicate { conditions };
    // Check that the predicate compiles, because backends must apply it on every later read.
    predicate.compile_for_rows(schema).map(|_| predicate)
}

/// Removes the rows with `keys` from `rows`. Fails if a key is absent: the query may then have missed rows to keep too.
fn without(rows: Rows, keys: &RecordBatch) -> Result<Rows> {
    let fields = keys.columns().iter().map(|column| SortField::new(column.data_type().clone())).collect();
    let converter = RowConverter::new(fields).map_err(defect)?;
    let encoded = converter.convert_columns(keys.columns()).map_err(defect)?;
    let mut unseen: HashSet<Vec<u8>> = encoded.iter().map(|key| key.as_ref().to_vec()).collect();
    let width = keys.num_columns();
    let kept = rows.map_ok(Some).chain(futures::stream::iter([Ok(None)])).try_filter_map(move |batch| {
        std::future::ready(match batch {
            Some(batch) => converter
                .convert_columns(&batch.columns()[..width])
                .map(|keys| keys.iter().map(|key| Some(!unseen.remove(key.as_ref()))).collect::<BooleanArray>())
                .and_then(|keep| filter_record_batch(&batch, &keep))
                .map(Some)
                .map_err(defect),
            None if unseen.is_empty() => Ok(None),
            None => Err(Error::conflict("selected rows were removed while the statement ran; run it again")
                .numbered(WRITE_CONFLICT)),
        })
    });
    Ok(kept.boxed())
}

fn defect(error: ArrowError) -> Error {
    Error::bug(format!("keys of deleted rows: {error}"))
}
