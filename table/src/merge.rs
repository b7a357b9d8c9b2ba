//! Merges sorted runs of rows by key. Equal keys are ordered by run, then by position in the run; in AGGREGATE and
//! UNIQUE KEY tables they are combined into one row.
//!
//! Runs are iterators of batches, so this module does no I/O and holds only a few batches per run. Each run is sorted
//! by the key columns, NULL first ([`sort`]), and may contain equal keys. Merging is associative: adjacent runs may be
//! replaced by their merge. Compaction relies on this.

use crate::model::{Aggregate, Model};
use crate::schema::Schema;
use crate::sum::Sum;
use arrow::array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::compute::{SortOptions, interleave, take_record_batch};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use coffer_stdx::{Error, Result};
use std::cmp::Ordering;
use std::sync::Arc;

const BATCH_ROWS: usize = 8 << 10;
/// Number of input batches that a merge may hold, beyond two per run, before it flushes its output.
const SPARE_BATCHES: usize = 16;
/// When sorting, input that consists of more sorted runs than this is treated as unordered.
const MAX_SORTED_RUNS: usize = 16;

const ORDER: SortOptions = SortOptions { descending: false, nulls_first: true };

/// A row's location: the index of its batch in `Merge::pool`, and its index in that batch.
type RowPosition = (usize, usize);

/// The columns of a merge and their aggregation rules.
#[derive(Debug, Clone)]
pub struct Shape {
    arrow: SchemaRef,
    /// Number of leading key columns.
    keys: usize,
    /// The aggregate of each value column; `None` for DUPLICATE KEY tables, which keep all rows.
    rules: Option<Vec<Aggregate>>,
}

impl Shape {
    /// The shape of batches with all key columns, followed by the value columns at the schema positions `values`.
    pub fn new(schema: &Schema, values: &[usize]) -> Result<Shape> {
        let keys = schema.key_count();
        let columns: Vec<usize> = (0..keys).chain(values.iter().copied()).collect();
        let arrow = schema.arrow().project(&columns).map_err(arrow_bug)?;
        let sequence = schema.sequence();
        if sequence.is_some_and(|sequence| !values.contains(&sequence)) {
            return Err(Error::bug("a merge must read the sequence column"));
        }
        let rule = |column: &usize| match sequence == Some(*column) {
            true => Aggregate::Sequence,
            false => schema.aggregate(*column).unwrap_or(Aggregate::Replace),
        };
        let rules = match schema.model {
            Model::Duplicate => None,
            Model::Aggregate | Model::Unique | Model::Primary => Some(values.iter().map(rule).collect()),
        };
        Ok(Shape { arrow: Arc::new(arrow), keys, rules })
    }

    /// The shape of batches with all columns.
    pub fn whole(schema: &Schema) -> Result<Shape> {
        Shape::new(schema, &(schema.key_count()..schema.columns.len()).collect::<Vec<_>>())
    }

    /// The Arrow schema of the batches.
    pub fn arrow(&self) -> &SchemaRef {
        &self.arrow
    }
}

/// A merge of runs, ordered from oldest to newest.
pub struct Merge<R> {
    shape: Shape,
    keys: Option<RowConverter>,
    cursors: Vec<Cursor<R>>,
    /// The cursors that still have rows, sorted by their next row.
    order: Vec<usize>,
    pool: Vec<Loaded>,
    groups: Groups,
    failed: bool,
}

struct Cursor<R> {
    input: R,
    slot: usize,
    row: usize,
}

/// A batch with its comparison keys.
struct Loaded {
    columns: Vec<ArrayRef>,
    rows: usize,
    keys: Option<Rows>,
    /// Per value column, its values in a byte-comparable encoding; set only for MIN, MAX and the sequence column.
    orders: Vec<Option<Rows>>,
}

/// The groups of rows with equal keys: the completed groups, and the one that is still open.
#[derive(Default)]
struct Groups {
    first: Vec<RowPosition>,
    last: Vec<RowPosition>,
    /// Per value column, each group's selected row; used for MIN, MAX and REPLACE_IF_NOT_NULL.
    chosen: Vec<Vec<RowPosition>>,
    /// Per value column, each group's sum; used for SUM.
    sums: Vec<Vec<Option<Sum>>>,
    open: Option<Group>,
    /// The last closed group, whose buffers the next one reuses.
    spare: Group,
}

#[derive(Default)]
struct Group {
    first: RowPosition,
    last: RowPosition,
    chosen: Vec<RowPosition>,
    sums: Vec<Option<Sum>>,
}

impl<R> std::fmt::Debug for Merge<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Merge").field("shape", &self.shape).field("runs", &self.cursors.len()).finish_non_exhaustive()
    }
}

impl<R: Iterator<Item = Result<RecordBatch>>> Merge<R> {
    /// Start a merge. Reads the first batch of each run.
    pub fn new(shape: Shape, runs: impl IntoIterator<Item = R>) -> Result<Merge<R>> {
        let keys = shape.arrow.fields()[..shape.keys].iter();
        let fields: Vec<SortField> =
            keys.map(|field| SortField::new_with_options(field.data_type().clone(), ORDER)).collect();
        let keys = if fields.is_empty() { None } else { Some(RowConverter::new(fields).map_err(arrow_bug)?) };
        let rules = shape.rules.as_ref().map_or(0, Vec::len);
        let groups = Groups { chosen: vec![Vec::new(); rules], sums: vec![Vec::new(); rules], ..Groups::default() };
        let cursors: Vec<Cursor<R>> = runs.into_iter().map(|input| Cursor { input, slot: 0, row: 0 }).collect();
        let count = cursors.len();
        let mut merge = Merge { shape, keys, cursors, order: Vec::new(), pool: Vec::new(), groups, failed: false };
        for cursor in 0..count {
            if merge.load(cursor)? {
                merge.place(cursor);
            }
        }
        Ok(merge)
    }

    /// Load the next non-empty batch of the run at `cursor` into `pool`. Returns false at the end of the run.
    fn load(&mut self, cursor: usize) -> Result<bool> {
        for batch in self.cursors[cursor].input.by_ref() {
            let batch = batch?;
            if batch.num_rows() == 0 {
                continue;
            }
            let loaded = Loaded::new(batch, &self.shape, self.keys.as_ref())?;
            let cursor = &mut self.cursors[cursor];
            (cursor.slot, cursor.row) = (self.pool.len(), 0);
            self.pool.push(loaded);
            return Ok(true);
        }
        Ok(false)
    }

    fn place(&mut self, cursor: usize) {
        let at = self.order.partition_point(|other| self.compare(*other, cursor) == Ordering::Less);
        self.order.insert(at, cursor);
    }

    fn compare(&self, a: usize, b: usize) -> Ordering {
        let next = |cursor: usize| (self.cursors[cursor].slot, self.cursors[cursor].row);
        compare_keys(&self.pool, next(a), next(b)).then(a.cmp(&b))
    }

    /// The end index of the rows of cursor `top` that sort before every other cursor's next row, up to `BATCH_ROWS`.
    fn leading_rows_end(&self, top: usize) -> usize {
        let Cursor { slot, row, .. } = self.cursors[top];
        let most = self.pool[slot].rows.min(row + BATCH_ROWS);
        let Some(second) = self.order.get(1).copied() else { return most };
        let other = (self.cursors[second].slot, self.cursors[second].row);
        let before = |row: usize| match compare_keys(&self.pool, (slot, row), other) {
            Ordering::Less => true,
            Ordering::Equal => top < second,
            Ordering::Greater => false,
        };
        // Exponential search, then binary search.
        let (mut low, mut step) = (row + 1, 1);
        while low + step <= most && before(low + step - 1) {
            low += step;
            step *= 2;
        }
        let mut high = most.min(low + step);
        while low < high {
            let middle = low + (high - low) / 2;
            if before(middle) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    fn step(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            let Some(top) = self.order.first().copied() else {
                self.groups.close(self.shape.rules.as_deref().unwrap_or_default());
                return if self.groups.first.is_empty() { Ok(None) } else { self.flush().map(Some) };
            };
            let end = self.leading_rows_end(top);
            let Cursor { slot, row, .. } = self.cursors[top];
            self.take(slot, row, end)?;
            self.order.remove(0);
            self.cursors[top].row = end;
            if end < self.pool[slot].rows || self.load(top)? {
                self.place(top);
            }
            if self.groups.first.len() >= BATCH_ROWS || self.pool.len() > 2 * self.cursors.len() + SPARE_BATCHES {
                if self.groups.first.is_empty() {
                    self.shrink_pool();
                } else {
                    return self.flush().map(Some);
                }
            }
        }
    }

    /// Add rows `from..to` of the batch in `slot` to the output.
    fn take(&mut self, slot: usize, from: usize, to: usize) -> Result<()> {
        let Some(rules) = &self.shape.rules else {
            self.groups.first.extend((from..to).map(|row| (slot, row)));
            return Ok(());
        };
        for row in from..to {
            match &mut self.groups.open {
                Some(group) if compare_keys(&self.pool, group.first, (slot, row)) == Ordering::Equal => {
                    group.add(rules, &self.pool, self.shape.keys, (slot, row))?;
                }
                _ => {
                    self.groups.close(rules);
                    let group = self.groups.open.insert(std::mem::take(&mut self.groups.spare));
                    group.start(rules, &self.pool, self.shape.keys, (slot, row))?;
                }
            }
        }
        Ok(())
    }

    /// Build a batch from the completed groups.
    fn flush(&mut self) -> Result<RecordBatch> {
        let groups = &mut self.groups;
        let rows = groups.first.len();
        let mut columns = Vec::with_capacity(self.shape.arrow.fields().len());
        for column in 0..self.shape.arrow.fields().len() {
            let rule = column.checked_sub(self.shape.keys).zip(self.shape.rules.as_ref());
            let places = match rule.map(|(at, rules)| (at, rules[at])) {
                None => &groups.first,
                Some((at, Aggregate::Sum)) => {
                    columns.push(Sum::column(&groups.sums[at], self.shape.arrow.field(column).data_type())?);
                    continue;
                }
                Some((_, Aggregate::Replace | Aggregate::Sequence)) => &groups.last,
                Some((at, Aggregate::Min | Aggregate::Max | Aggregate::ReplaceIfNotNull)) => &groups.chosen[at],
            };
            columns.push(gather(&self.pool, column, places)?);
        }
        groups.first.clear();
        groups.last.clear();
        groups.chosen.iter_mut().for_each(Vec::clear);
        groups.sums.iter_mut().for_each(Vec::clear);
        self.shrink_pool();
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        RecordBatch::try_new_with_options(self.shape.arrow.clone(), columns, &options).map_err(arrow_bug)
    }

    /// Drop unreferenced batches from the pool. Call only when no completed rows are pending.
    fn shrink_pool(&mut self) {
        let mut wanted = vec![false; self.pool.len()];
        for cursor in &self.order {
            wanted[self.cursors[*cursor].slot] = true;
        }
        if let Some(group) = &mut self.groups.open {
            group.places().for_each(|place| wanted[place.0] = true);
        }
        let mut moved = vec![0; self.pool.len()];
        let mut kept = Vec::new();
        for (slot, loaded) in std::mem::take(&mut self.pool).into_iter().enumerate() {
            if wanted[slot] {
                moved[slot] = kept.len();
                kept.push(loaded);
            }
        }
        self.pool = kept;
        for cursor in &self.order {
            let cursor = &mut self.cursors[*cursor];
            cursor.slot = moved[cursor.slot];
        }
        if let Some(group) = &mut self.groups.open {
            group.places().for_each(|place| place.0 = moved[place.0]);
        }
    }
}

impl<R: Iterator<Item = Result<RecordBatch>>> Iterator for Merge<R> {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Result<RecordBatch>> {
        if self.failed {
            return None;
        }
        let next = self.step().transpose();
        self.failed = matches!(next, Some(Err(_)));
        next
    }
}

impl Loaded {
    fn new(batch: RecordBatch, shape: &Shape, converter: Option<&RowConverter>) -> Result<Loaded> {
        let (_, columns, rows) = batch.into_parts();
        if columns.len() != shape.arrow.fields().len() {
            return Err(Error::bug(format!("a run has {} columns, not {}", columns.len(), shape.arrow.fields().len())));
        }
        let keys = converter.map(|converter| converter.convert_columns(&columns[..shape.keys])).transpose();
        let mut orders = Vec::new();
        for (rule, column) in shape.rules.iter().flatten().zip(&columns[shape.keys..]) {
            orders.push(match rule {
                Aggregate::Min | Aggregate::Max | Aggregate::Sequence => Some(comparable_rows(column)?),
                Aggregate::Sum | Aggregate::Replace | Aggregate::ReplaceIfNotNull => None,
            });
        }
        Ok(Loaded { columns, rows, keys: keys.map_err(arrow_bug)?, orders })
    }
}

fn comparable_rows(column: &ArrayRef) -> Result<Rows> {
    let field = SortField::new_with_options(column.data_type().clone(), ORDER);
    let converter = RowConverter::new(vec![field]).map_err(arrow_bug)?;
    converter.convert_columns(std::slice::from_ref(column)).map_err(arrow_bug)
}

fn compare_keys(pool: &[Loaded], a: RowPosition, b: RowPosition) -> Ordering {
    match (&pool[a.0].keys, &pool[b.0].keys) {
        (Some(left), Some(right)) => left.row(a.1).cmp(&right.row(b.1)),
        // Without key columns all keys are equal.
        _ => Ordering::Equal,
    }
}

impl Groups {
    fn close(&mut self, rules: &[Aggregate]) {
        let Some(group) = self.open.take() else { return };
        self.first.push(group.first);
        self.last.push(group.last);
        for (at, rule) in rules.iter().enumerate() {
            match rule {
                Aggregate::Sum => self.sums[at].push(group.sums[at]),
                Aggregate::Min | Aggregate::Max | Aggregate::ReplaceIfNotNull => self.chosen[at].push(group.chosen[at]),
                Aggregate::Replace | Aggregate::Sequence => {}
            }
        }
        self.spare = group;
    }
}

impl Group {
    /// Makes `place` the group's only row.
    fn start(&mut self, rules: &[Aggregate], pool: &[Loaded], keys: usize, place: RowPosition) -> Result<()> {
        self.first = place;
        self.last = place;
        self.chosen.clear();
        self.chosen.resize(rules.len(), place);
        self.sums.resize(rules.len(), None);
        for (at, sum) in self.sums.iter_mut().enumerate().filter(|(at, _)| rules[*at] == Aggregate::Sum) {
            *sum = Sum::add(None, &pool[place.0].columns[keys + at], place.1)?;
        }
        Ok(())
    }

    fn add(&mut self, rules: &[Aggregate], pool: &[Loaded], keys: usize, place: RowPosition) -> Result<()> {
        let sequence = rules.iter().position(|rule| *rule == Aggregate::Sequence);
        if sequence.is_some_and(|at| order(pool, at, place, self.last) == Ordering::Less) {
            return Ok(());
        }
        self.last = place;
        for (at, rule) in rules.iter().enumerate() {
            let value = |place: RowPosition| &pool[place.0].columns[keys + at];
            let chosen = &mut self.chosen[at];
            let takes = match rule {
                Aggregate::Sum => {
                    self.sums[at] = Sum::add(self.sums[at], value(place), place.1)?;
                    continue;
                }
                Aggregate::Replace | Aggregate::Sequence => true,
                _ if value(place).is_null(place.1) => false,
                Aggregate::ReplaceIfNotNull => true,
                _ if value(*chosen).is_null(chosen.1) => true,
                Aggregate::Min => order(pool, at, place, *chosen) == Ordering::Less,
                Aggregate::Max => order(pool, at, place, *chosen) == Ordering::Greater,
            };
            if takes {
                *chosen = place;
            }
        }
        Ok(())
    }

    fn places(&mut self) -> impl Iterator<Item = &mut RowPosition> {
        [&mut self.first, &mut self.last].into_iter().chain(&mut self.chosen)
    }
}

fn order(pool: &[Loaded], rule: usize, a: RowPosition, b: RowPosition) -> Ordering {
    match (&pool[a.0].orders[rule], &pool[b.0].orders[rule]) {
        (Some(left), Some(right)) => left.row(a.1).cmp(&right.row(b.1)),
        _ => Ordering::Equal,
    }
}

fn gather(pool: &[Loaded], column: usize, places: &[RowPosition]) -> Result<ArrayRef> {
    let (slot, row) = places[0];
    if places.iter().enumerate().all(|(at, place)| *place == (slot, row + at)) {
        return Ok(pool[slot].columns[column].slice(row, places.len()));
    }
    let arrays: Vec<&dyn Array> = pool.iter().map(|loaded| loaded.columns[column].as_ref()).collect();
    interleave(&arrays, places).map_err(arrow_bug)
}

/// Stably sort complete rows by key, NULL first.
pub fn sort(schema: &Schema, rows: RecordBatch) -> Result<RecordBatch> {
    let keys = schema.key_count();
    if keys == 0 || rows.num_rows() < 2 {
        return Ok(rows);
    }
    let keys = &rows.columns()[..keys];
    let fields = keys.iter().map(|key| SortField::new_with_options(key.data_type().clone(), ORDER)).collect();
    let encoded = RowConverter::new(fields).and_then(|converter| converter.convert_columns(keys)).map_err(arrow_bug)?;
    // Most loads are already sorted. Check first, because sorting short rows can need several times their memory.
    let descents = encoded.iter().zip(encoded.iter().skip(1)).filter(|(before, row)| before > row);
    let order: Vec<u32> = match descents.take(MAX_SORTED_RUNS).count() {
        0 => return Ok(rows),
        MAX_SORTED_RUNS => {
            let mut order: Vec<(_, u32)> = encoded.iter().zip(0_u32..).collect();
            order.sort_unstable();
            order.into_iter().map(|(_, row)| row).collect()
        }
        // The input is a few sorted runs, as in concatenated export files. The stable sort merges such runs quickly.
        _ => {
            let mut order: Vec<u32> = (0_u32..).take(rows.num_rows()).collect();
            order.sort_by_key(|row| encoded.row(*row as usize));
            order
        }
    };
    drop(encoded);
    take_record_batch(&rows, &UInt32Array::from(order)).map_err(arrow_bug)
}

/// Combine sorted rows with equal keys according to the key model. DUPLICATE KEY rows are returned unchanged.
pub fn combine(schema: &Schema, sorted: RecordBatch) -> Result<Vec<RecordBatch>> {
    if schema.model.is_duplicate() {
        return Ok(vec![sorted]);
    }
    Merge::new(Shape::whole(schema)?, [std::iter::once(Ok(sorted))])?.collect()
}

/// Convert an Arrow error. Coffer built the batches, so it indicates a bug.
fn arrow_bug(error: ArrowError) -> Error {
    Error::bug(format!("merge: {error}"))
}

#[cfg(test)]
mod tests;
