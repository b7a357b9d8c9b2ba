//! Applies a load's `where` to batches. If `<`, `<=`, `>` or `>=` compares a text column with an unquoted number, the
//! column is compared as DOUBLE. No I/O.

use super::options::Options;
use crate::tablet::rowset::from_arrow;
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, SchemaRef};
use coffer_rowset::tombstone;
use coffer_stdx::Result;
use coffer_table::condition::Filter;
use coffer_table::{Column, ColumnType, Schema};

#[derive(Debug)]
pub(super) struct RowFilter {
    filter: Filter,
    /// The text columns that are appended to each batch as DOUBLE copies for `filter`.
    as_numbers: Vec<usize>,
    extended: SchemaRef,
}

impl RowFilter {
    /// Returns `None` if the load has no `where`.
    pub(super) fn new(options: &Options, schema: &Schema) -> Result<Option<RowFilter>> {
        let Some(mut predicate) = options.chosen.clone() else { return Ok(None) };
        let (mut extended, mut as_numbers) = (schema.clone(), Vec::new());
        for position in &options.numeric_conditions {
            let name = &mut predicate.conditions[*position].column;
            if let Some(at) = schema.index_of(name).filter(|at| schema.columns[*at].kind.is_text()) {
                *name = format!("`{name}` as a number, {position}");
                extended.columns.push(Column::new(name, ColumnType::Double));
                as_numbers.push(at);
            }
        }
        Ok(Some(RowFilter { filter: predicate.compile_for_rows(&extended)?, as_numbers, extended: extended.arrow() }))
    }

    pub(super) fn choose(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let width = self.extended.fields().len() - self.as_numbers.len();
        let (table, tombstones) = batch.columns().split_at(width);
        let mut columns = table.to_vec();
        for at in &self.as_numbers {
            columns.push(arrow::compute::cast(batch.column(*at), &DataType::Float64).map_err(from_arrow)?);
        }
        columns.extend_from_slice(tombstones);
        let extended =
            RecordBatch::try_new(tombstone::schema_for(batch, &self.extended), columns).map_err(from_arrow)?;
        let mut chosen = self.filter.choose(&extended)?.columns().to_vec();
        chosen.drain(width..width + self.as_numbers.len());
        RecordBatch::try_new(batch.schema(), chosen).map_err(from_arrow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{AsArray, StringArray};
    use coffer_table::{Model, Past};
    use std::sync::Arc;

    #[test]
    fn text_is_ordered_as_a_number_only_against_an_unquoted_one() {
        let columns = vec![Column::new("a", ColumnType::String)];
        let schema = Schema { columns, model: Model::Duplicate, past: Past::default() };
        let texts = StringArray::from(vec!["10", "9", "100", "x"]);
        let batch = RecordBatch::try_new(schema.arrow(), vec![Arc::new(texts)]).unwrap();
        for (condition, expected) in
            [("a > 9", "10 100"), ("a > '9'", "x"), ("a between 9 and 10 and a != 10", "9"), ("a != 9", "10 100 x")]
        {
            let options = Options::parse(|name| (name == "where").then_some(condition.as_bytes())).unwrap();
            let chosen = RowFilter::new(&options, &schema).unwrap().unwrap().choose(&batch).unwrap();
            let chosen: Vec<&str> = chosen.column(0).as_string::<i32>().iter().flatten().collect();
            assert_eq!(chosen.join(" "), expected, "{condition}");
        }
    }
}
