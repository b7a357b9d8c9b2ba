//! A small table for tests.

use arrow::array::{Int32Array, RecordBatch, StringArray};
use coffer_table::{Column, ColumnType, Model, Past, Schema};
use std::sync::Arc;

/// Two columns: `id INT` (key) and `name VARCHAR(20)`.
pub(crate) fn schema() -> Schema {
    let id = Column { key: true, nullable: false, ..Column::new("id", ColumnType::Int) };
    let columns = vec![id, Column::new("name", ColumnType::Varchar { length: 20 })];
    Schema { model: Model::Duplicate, columns, past: Past::default() }
}

/// Rows with these ids; the name is "n<id>".
pub(crate) fn batch(ids: &[i32]) -> RecordBatch {
    let names: Vec<String> = ids.iter().map(|id| format!("n{id}")).collect();
    RecordBatch::try_new(
        schema().arrow(),
        vec![Arc::new(Int32Array::from(ids.to_vec())), Arc::new(StringArray::from(names))],
    )
    .unwrap()
}
