//! Collects the keys of the rows that a statement selects, and drops exactly those keys from the stored rows. Blocking.
//!
//! The keys are sorted by tablet id and key, which is the order in which the stored rows are read.

use super::convert::texts_of;
use super::sorter::{Sorted, Sorter};
use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use arrow::row::{Row, RowConverter, SortField};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::write::WRITE_CONFLICT;
use coffer_fe_meta::error::{Error, Result};
use coffer_proto::ids::{PartitionId, TabletId};
use coffer_table::size::value_bytes;
use coffer_table::{ColumnType, Comparison, Condition, Predicate, Router, Schema};
use std::collections::BTreeSet;

/// Maximum keys that a DELETE lists in its predicate. Every read evaluates the predicate until compaction applies it.
const MAX_LISTED_ROWS: usize = 1_024;
/// Maximum total bytes of the keys that a DELETE lists in its predicate.
const MAX_LISTED_BYTES: usize = 64 << 10;
/// Memory for the keys of one statement. More are sorted in a temporary file.
const SORT_BYTES: usize = 32 << 20;

pub(super) struct SelectedKeys {
    router: Router,
    converter: RowConverter,
    width: usize,
    sorter: Sorter,
    tablets: BTreeSet<u64>,
    /// The encoded keys; `None` once they exceed `MAX_LISTED_ROWS` or `MAX_LISTED_BYTES`.
    listed: Option<BTreeSet<Vec<u8>>>,
    listed_bytes: usize,
}

impl SelectedKeys {
    pub(super) fn new(table: &Table) -> Result<SelectedKeys> {
        let width = table.schema.key_count();
        let fields = table.schema.columns[..width].iter().map(|key| SortField::new(key.kind.arrow()));
        Ok(SelectedKeys {
            router: Router::new(&table.schema, &table.layout())?,
            converter: RowConverter::new(fields.collect()).map_err(defect)?,
            width,
            sorter: Sorter::new(SORT_BYTES),
            tablets: BTreeSet::new(),
            listed: Some(BTreeSet::new()),
            listed_bytes: 0,
        })
    }

    /// Adds the keys of rows that begin with the key columns. A key may come several times.
    pub(super) fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        let routed = self.router.route(rows)?;
        if !routed.unroutable.is_empty() {
            let text = "a partition was added to the table while the statement ran; run it again";
            return Err(Error::conflict(text).numbered(WRITE_CONFLICT));
        }
        let columns = &rows.columns()[..self.width];
        let keys = self.converter.convert_columns(columns).map_err(defect)?;
        for (tablet, rows) in routed.tablets {
            self.tablets.insert(tablet);
            rows.into_iter().try_for_each(|row| self.sorter.add(entry(tablet, keys.row(row as usize))))?;
        }
        for (row, key) in keys.iter().enumerate() {
            let Some(listed) = &mut self.listed else { break };
            if listed.insert(key.as_ref().to_vec()) {
                self.listed_bytes += columns.iter().map(|column| value_bytes(&column.slice(row, 1))).sum::<usize>();
            }
            if listed.len() > MAX_LISTED_ROWS || self.listed_bytes > MAX_LISTED_BYTES {
                self.listed = None;
            }
        }
        Ok(())
    }

    /// The partitions that hold the keys.
    pub(super) fn partitions(&self, table: &Table) -> BTreeSet<PartitionId> {
        let holders = table.tablets().filter(|(_, tablet)| self.tablets.contains(&tablet.id.0));
        holders.map(|(partition, _)| partition.id).collect()
    }

    /// A predicate that matches at least these keys.
    pub(super) fn covering_predicate(&self, schema: &Schema) -> Result<Predicate> {
        let Some(listed) = &self.listed else { return Ok(Predicate::ALL) };
        let parser = self.converter.parser();
        in_lists(schema, &self.converter.convert_rows(listed.iter().map(|key| parser.parse(key))).map_err(defect)?)
    }

    pub(super) fn into_filter(self) -> Result<KeyFilter> {
        Ok(KeyFilter { converter: self.converter, width: self.width, unseen: self.sorter.finish()?, dropped: 0 })
    }
}

/// Drops the selected keys from rows that come in the order of tablet id and key.
pub(super) struct KeyFilter {
    converter: RowConverter,
    width: usize,
    unseen: Sorted,
    dropped: u64,
}

impl KeyFilter {
    /// The rows that were not selected.
    pub(super) fn keep(&mut self, tablet: TabletId, rows: &RecordBatch) -> Result<RecordBatch> {
        let keys = self.converter.convert_columns(&rows.columns()[..self.width]).map_err(defect)?;
        let keep = keys.iter().map(|key| self.unseen.take_if_next(&entry(tablet.0, key)).map(|selected| !selected));
        let keep = BooleanArray::from(keep.collect::<Result<Vec<bool>>>()?);
        self.dropped += keep.false_count() as u64;
        filter_record_batch(rows, &keep).map_err(defect)
    }

    /// The number of dropped rows. Fails unless every key was found: the read may then have missed rows to keep too.
    pub(super) fn finish(self) -> Result<u64> {
        if self.unseen.is_empty() {
            return Ok(self.dropped);
        }
        let text = "nothing was changed, because a selected row is not among the stored rows; run the statement again";
        Err(Error::conflict(text).numbered(WRITE_CONFLICT))
    }
}

fn entry(tablet: u64, key: Row<'_>) -> Vec<u8> {
    [tablet.to_be_bytes().as_slice(), key.as_ref()].concat()
}

/// Lists the values of each key column. Omits binary columns and columns with a NULL, which IN cannot list.
fn in_lists(schema: &Schema, keys: &[ArrayRef]) -> Result<Predicate> {
    let mut conditions = Vec::new();
    for (column, values) in schema.columns.iter().zip(keys) {
        if values.null_count() == 0 && !matches!(column.kind, ColumnType::Binary { .. }) {
            let distinct: BTreeSet<String> = texts_of(values)?.iter().flatten().map(str::to_owned).collect();
            let values = distinct.into_iter().collect();
            conditions.push(Condition { column: column.name.clone(), comparison: Comparison::In, values });
        }
    }
    Ok(Predicate { conditions })
}

fn defect(error: ArrowError) -> Error {
    Error::bug(format!("keys of selected rows: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::Int32Array;
    use arrow::datatypes::DataType;
    use std::sync::Arc;

    fn rows(keys: &[i32]) -> RecordBatch {
        RecordBatch::try_from_iter([("k", Arc::new(Int32Array::from(keys.to_vec())) as ArrayRef)]).unwrap()
    }

    #[test]
    fn a_selected_key_that_the_read_misses_is_an_error() {
        for (tablet, stored, dropped) in
            [(7, [-1, 2, 3], Some(2)), (7, [-1, 2, 4], None), (7, [3, 2, -1], None), (8, [-1, 2, 3], None)]
        {
            let converter = RowConverter::new(vec![SortField::new(DataType::Int32)]).unwrap();
            let mut sorter = Sorter::new(SORT_BYTES);
            for key in &converter.convert_columns(rows(&[3, -1]).columns()).unwrap() {
                sorter.add(entry(7, key)).unwrap();
            }
            let mut filter = KeyFilter { converter, width: 1, unseen: sorter.finish().unwrap(), dropped: 0 };
            filter.keep(TabletId(tablet), &rows(&stored)).unwrap();
            assert_eq!(filter.finish().ok(), dropped, "{stored:?} in tablet {tablet}");
        }
    }
}
