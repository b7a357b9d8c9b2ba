//! Sums over files that were written before and after a SUM column was widened.
//!
//! A sum wraps or rounds in its type, and compaction makes that permanent. For the result to be independent of
//! compaction, values are always summed in the type that they were loaded under. Each type that the column had is a
//! *stage*: one stage's total is widened and added to the next, so ALTER TABLE never changes a visible value.
//!
//! A read gives each stage its own column ([`WidenedSums::split`]), merges as usual, and adds the columns up
//! ([`WidenedSums::combine`]). Compaction only merges files of the same stages, under [`schema_of_file`].

use crate::merge::Shape;
use crate::schema::{Column, Past, Schema};
use crate::sum::Sum;
use crate::types::ColumnType;
use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Schema as FileSchema, SchemaRef};
use arrow::error::ArrowError;
use coffer_stdx::{Error, Result};

/// The extra columns that a merge of widened SUM columns needs.
#[derive(Debug)]
pub struct WidenedSums {
    table: Schema,
    /// The schema of batches before `split` and after `combine`.
    plain: SchemaRef,
    /// The columns of `plain`, then one column for each earlier type of each widened column.
    shape: Shape,
    /// For each widened column, the positions in `shape` of its earlier types' columns, then of the column itself.
    stages: Vec<Vec<usize>>,
}

impl WidenedSums {
    /// Plan the extra columns for batches with the key columns and the value columns at `values`, as in [`Shape::new`].
    /// Returns `None` if no column in `values` is a widened SUM.
    pub fn new(table: &Schema, values: &[usize]) -> Result<Option<WidenedSums>> {
        if values.iter().all(|at| table.summed_as(&table.columns[*at].name).is_empty()) {
            return Ok(None);
        }
        let read = (0..table.key_count()).chain(values.iter().copied());
        let mut columns: Vec<Column> = read.map(|at| Column { nullable: true, ..table.columns[at].clone() }).collect();
        let mut stages = Vec::new();
        for (at, column) in columns.clone().into_iter().enumerate() {
            let first = columns.len();
            columns.extend(table.summed_as(&column.name).iter().map(|kind| Column { kind: *kind, ..column.clone() }));
            if columns.len() > first {
                stages.push((first..columns.len()).chain([at]).collect());
            }
        }
        let shape = Shape::whole(&Schema { columns, model: table.model, past: Past::default() })?;
        Ok(Some(WidenedSums { table: table.clone(), plain: Shape::new(table, values)?.arrow().clone(), shape, stages }))
    }

    /// The shape of the batches that [`WidenedSums::split`] returns.
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Moves each widened column's values, in a batch read from `file`, to the column for the type that `file` stores.
    pub fn split(&self, batch: &RecordBatch, file: &FileSchema) -> Result<RecordBatch> {
        let fields = self.shape.arrow().fields();
        let nulls = |at: usize| new_null_array(fields[at].data_type(), batch.num_rows());
        let mut columns = batch.columns().to_vec();
        columns.extend((columns.len()..fields.len()).map(nulls));
        for stages in &self.stages {
            let own = stages[stages.len() - 1];
            let target = stages[stage(&self.table, fields[own].name(), file)];
            let values = std::mem::replace(&mut columns[own], nulls(own));
            columns[target] = convert(&values, fields[target].data_type())?;
        }
        RecordBatch::try_new(self.shape.arrow().clone(), columns).map_err(internal)
    }

    /// Adds up the per-type columns of each widened SUM column in a merged batch, undoing [`WidenedSums::split`].
    pub fn combine(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let mut columns = batch.columns().to_vec();
        for pair in self.stages.iter().flat_map(|stages| stages.windows(2)) {
            let wide = &columns[pair[1]];
            let carried = convert(&columns[pair[0]], wide.data_type())?;
            let sums = (0..batch.num_rows()).map(|row| Sum::add(Sum::add(None, &carried, row)?, wide, row));
            columns[pair[1]] = Sum::column(&sums.collect::<Result<Vec<_>>>()?, wide.data_type())?;
        }
        columns.truncate(self.plain.fields().len());
        RecordBatch::try_new(self.plain.clone(), columns).map_err(internal)
    }
}

/// The table's schema, with each widened SUM column in the type that it had when `file` was written.
pub fn schema_of_file(table: &Schema, file: &FileSchema) -> Schema {
    let mut schema = table.clone();
    for column in &mut schema.columns {
        if let Some(kind) = table.summed_as(&column.name).get(stage(table, &column.name, file)) {
            column.kind = *kind;
        }
    }
    schema.past.columns.values_mut().for_each(|past| past.summed_as.clear());
    schema
}

/// The index of the first of a column's successive types that holds the file's values. Returns 0 if the file predates
/// the column, in which case it contributes 0 or NULL.
fn stage(table: &Schema, column: &str, file: &FileSchema) -> usize {
    let stored = table.stored_name(column);
    let Some(field) = file.fields().iter().find(|field| field.name().eq_ignore_ascii_case(stored)) else { return 0 };
    let is_narrower = |kind: &&ColumnType| width(&kind.arrow()) < width(field.data_type());
    table.summed_as(column).iter().take_while(is_narrower).count()
}

/// A sort key for the successive types of one column: every widening adds bytes or decimal digits.
fn width(kind: &DataType) -> (Option<usize>, u8) {
    (kind.primitive_width(), if let DataType::Decimal128(precision, _) = kind { *precision } else { 0 })
}

fn convert(values: &ArrayRef, kind: &DataType) -> Result<ArrayRef> {
    cast_with_options(values, kind, &CastOptions { safe: false, ..CastOptions::default() }).map_err(internal)
}

fn internal(error: ArrowError) -> Error {
    Error::bug(format!("sum a widened column: {error}"))
}
