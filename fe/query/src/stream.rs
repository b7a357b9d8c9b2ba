//! The result stream of a query.

use crate::encode;
use crate::scan::source::Batches;
use coffer_mysql::{Column, Row};
use coffer_stdx::Result;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

/// A running query. Dropping it ends the query.
pub struct QueryStream {
    pub columns: Vec<Column>,
    schema: SchemaRef,
    pub(super) batches: Batches,
}

impl QueryStream {
    /// `headings` replace DataFusion's column names, if there is one heading for each column.
    pub(super) fn new(schema: SchemaRef, headings: Option<Vec<String>>, batches: Batches) -> QueryStream {
        QueryStream { columns: columns(&schema, headings), schema, batches }
    }

    /// A result that is not a query's, and too large to hold in memory.
    pub fn of_batches(schema: SchemaRef, batches: BoxStream<'static, Result<RecordBatch>>) -> QueryStream {
        QueryStream::new(schema, None, batches)
    }

    pub fn schema(&self) -> SchemaRef {
        SchemaRef::clone(&self.schema)
    }

    pub fn into_batches(self) -> BoxStream<'static, Result<RecordBatch>> {
        self.batches
    }

    pub fn into_rows(self) -> BoxStream<'static, Result<Vec<Row>>> {
        self.into_slices(encode::ROWS_PER_CHUNK).and_then(|slice| std::future::ready(encode::rows(&slice))).boxed()
    }

    /// The result as batches of at most `rows` rows.
    pub fn into_slices(self, rows: usize) -> Batches {
        let slices = self.batches.map_ok(move |batch| {
            let starts = (0..batch.num_rows()).step_by(rows);
            futures::stream::iter(starts.map(move |start| Ok(batch.slice(start, rows.min(batch.num_rows() - start)))))
        });
        slices.try_flatten().boxed()
    }
}

fn columns(schema: &Schema, headings: Option<Vec<String>>) -> Vec<Column> {
    let mut columns = encode::columns(schema);
    if let Some(headings) = headings.filter(|headings| headings.len() == columns.len()) {
        columns.iter_mut().zip(headings).for_each(|(column, heading)| column.name = heading);
    }
    columns
}

impl std::fmt::Debug for QueryStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QueryStream").field("columns", &self.columns).finish_non_exhaustive()
    }
}
