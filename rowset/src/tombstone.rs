//! Tombstones: the rows with which a load deletes keys from a UNIQUE KEY or PRIMARY KEY table. No I/O.
//!
//! A batch or file with tombstones has one more column, after the table's. Tombstones merge like other rows, which gives
//! them their order and applies the sequence column; a read drops them after the merge.
//!
//! A tablet that may have tombstones lists the [`marker`] among its DELETEs, so the marker goes wherever the files go.
//! Releases that would return tombstones as rows cannot parse it.

use crate::meta::{DataFile, Deletion};
use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema as ArrowSchema, SchemaRef};
use coffer_stdx::{Error, Result};
use coffer_table::condition::{TOMBSTONE_COLUMN, with_tombstones};
use coffer_table::{Predicate, Schema};
use std::sync::Arc;

/// Part of the name of a file that has the tombstone column.
pub(crate) const FILE_TAG: &str = ".tombstones";
/// Later than every rowset, so that no reader can skip the marker as a DELETE that was already applied.
const MARKER_VERSION: u64 = u64::MAX;

pub fn marker() -> Deletion {
    Deletion { version: MARKER_VERSION, predicate: Predicate::tombstones() }
}

pub fn is_marker(delete: &Deletion) -> bool {
    delete.version == MARKER_VERSION
}

/// Whether a file that this release wrote has the tombstone column.
pub fn is_in_file(file: &DataFile) -> bool {
    file.name.contains(FILE_TAG)
}

/// `table` with the tombstone column. A read with this schema returns tombstones instead of dropping them.
pub fn extend(table: &Schema) -> Schema {
    with_tombstones(table)
}

pub(crate) fn has_column(schema: &ArrowSchema) -> bool {
    schema.fields().last().is_some_and(|field| field.name() == TOMBSTONE_COLUMN)
}

fn with_column(table: &ArrowSchema) -> SchemaRef {
    let column = Arc::new(Field::new(TOMBSTONE_COLUMN, DataType::Boolean, false));
    Arc::new(ArrowSchema::new(table.fields().iter().cloned().chain([column]).collect::<Vec<_>>()))
}

/// `table`, with the tombstone column if `batch` has it.
pub fn schema_for(batch: &RecordBatch, table: &SchemaRef) -> SchemaRef {
    if has_column(batch.schema_ref()) { with_column(table) } else { table.clone() }
}

/// Appends the tombstone column; `deleted` has one flag per row.
pub fn attach(batch: &RecordBatch, deleted: Vec<bool>) -> Result<RecordBatch> {
    let mut columns = batch.columns().to_vec();
    columns.push(Arc::new(BooleanArray::from(deleted)));
    RecordBatch::try_new(with_column(batch.schema_ref()), columns)
        .map_err(|error| Error::bug(format!("mark deleted rows: {error}")))
}

/// Removes the tombstone column if no row is a tombstone.
pub fn trim(mut batch: RecordBatch) -> RecordBatch {
    let last = batch.num_columns().saturating_sub(1);
    if has_column(batch.schema_ref()) && batch.column(last).as_boolean().true_count() == 0 {
        batch.remove_column(last);
    }
    batch
}

/// Gives all batches the tombstone column if any has it, and returns whether they have it.
pub fn align(batches: &mut [RecordBatch]) -> Result<bool> {
    let any = batches.iter().any(|batch| has_column(batch.schema_ref()));
    for batch in batches.iter_mut().filter(|batch| any && !has_column(batch.schema_ref())) {
        *batch = attach(batch, vec![false; batch.num_rows()])?;
    }
    Ok(any)
}
