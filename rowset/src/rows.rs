//! Reads a tablet's rows in an order that is the same on every replica.
//!
//! AGGREGATE and UNIQUE KEY tables merge all files in key order. DUPLICATE KEY tables are read file by file, so their
//! order depends on the progress of compaction. A scan that resumes after a failure on another replica therefore passes
//! that replica's rowset version ranges. A range that is one rowset here is read file by file; a range that is still
//! several rowsets is merged, as compaction would have done.
//!
//! Only the requested columns are read, plus the key for a merge. The scan's condition is applied while reading. A
//! merge needs all rows of a key, so a condition that involves value columns is applied only after the merge.

use crate::columns::schema_of;
use crate::condition::Condition;
use crate::limits::MERGE_BYTES;
use crate::meta::{DataFile, Deletion, Rowset};
use crate::origin::Origin;
use crate::run::{Bounds, Run};
use crate::tombstone;
use crate::write::from_arrow;
use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use arrow::compute::{cast, filter_record_batch, not};
use arrow::datatypes::SchemaRef;
use coffer_stdx::Result;
use coffer_table::Schema;
use coffer_table::condition::{Filter, TOMBSTONE_COLUMN};
use coffer_table::merge::{Merge, Shape};
use coffer_table::widened_sum::WidenedSums;
use std::collections::VecDeque;
use std::sync::Arc;

/// First and last version of a rowset.
pub type Range = (u64, u64);

/// Approximate batch size in bytes for a read without a merge. A scan holds up to nine batches.
const BATCH_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub struct RowReader {
    plan: ReadPlan,
    parts: VecDeque<Part>,
    open: Option<Open>,
}

#[derive(Debug, Clone)]
pub struct ReadPlan {
    origin: Arc<dyn Origin>,
    table: Arc<Schema>,
    wanted: SchemaRef,
    /// The columns that a merge reads. `positions` has the index of each output column among them.
    shape: Shape,
    positions: Vec<usize>,
    sums: Option<Arc<WidenedSums>>,
    /// The scan's condition, and the positions of its columns in a merged batch.
    condition: Option<(Arc<Condition>, Vec<usize>)>,
    /// Each DELETE's version and filter.
    deletes: Vec<(u64, Arc<Filter>)>,
    /// The position of the tombstone column in a merged batch, if tombstones are dropped.
    tombstones: Option<usize>,
    rows: Option<usize>,
}

/// A file, and the last version of its rowset.
type VersionedFile = (DataFile, u64);

#[derive(Debug)]
enum Part {
    File(VersionedFile),
    Merge(Vec<VersionedFile>),
}

#[derive(Debug)]
enum Open {
    Run(Box<Run>),
    Merge(Box<Merge<Run>>),
}

impl ReadPlan {
    /// Plan a read of `columns`, given as schema positions in output order; the list may be empty.
    pub fn build(
        origin: Arc<dyn Origin>,
        schema: &Schema,
        deletes: &[Deletion],
        columns: &[usize],
        wanted: SchemaRef,
        condition: Option<Arc<Condition>>,
    ) -> Result<ReadPlan> {
        let drops_tombstones = deletes.iter().any(tombstone::is_marker) && schema.index_of(TOMBSTONE_COLUMN).is_none();
        let hidden = drops_tombstones.then_some(schema.columns.len());
        let table = Arc::new(if drops_tombstones { tombstone::extend(schema) } else { schema.clone() });
        let schema = &*table;
        let keys = schema.key_count();
        let told = condition.iter().flat_map(|condition| condition.columns());
        let read = columns.iter().chain(told).copied().chain(schema.sequence()).chain(hidden);
        let mut values: Vec<usize> = read.filter(|column| *column >= keys).collect();
        values.sort_unstable();
        values.dedup();
        let place = |column: &usize| match values.binary_search(column) {
            Ok(at) if *column >= keys => keys + at,
            _ => *column,
        };
        let tombstones = hidden.as_ref().map(place);
        let positions = columns.iter().map(place).collect();
        let condition = condition.map(|condition| {
            let places = condition.columns().iter().map(place).collect();
            (condition, places)
        });
        let compile = |delete: &Deletion| Ok((delete.version, Arc::new(delete.predicate.compile(schema)?)));
        let deletes =
            deletes.iter().filter(|delete| !tombstone::is_marker(delete)).map(compile).collect::<Result<_>>()?;
        let shape = Shape::new(schema, &values)?;
        let sums = WidenedSums::new(schema, &values)?.map(Arc::new);
        Ok(ReadPlan { origin, table, wanted, shape, positions, sums, condition, deletes, tombstones, rows: None })
    }

    pub fn limited(self, rows: Option<usize>) -> ReadPlan {
        ReadPlan { rows, ..self }
    }

    /// Read all rowsets of the tablet, as if they were compacted into `ranges`.
    pub fn read(self, rowsets: &[Rowset], ranges: Option<&[Range]>) -> RowReader {
        let parts = parts(&self.table, rowsets, ranges);
        RowReader { plan: self, parts, open: None }
    }

    /// Merge rowsets for rewriting: complete rows in key order, with the DELETEs within their versions applied. Later
    /// DELETEs are left to reads, so that the output depends only on its version range.
    pub fn merge(mut self, rowsets: &[Rowset]) -> Result<RowReader> {
        let last = rowsets.last().map_or(0, |rowset| rowset.to);
        self.deletes.retain(|(version, _)| *version <= last);
        let open = self.open(Part::Merge(rowsets.iter().flat_map(pieces).collect()))?;
        Ok(RowReader { plan: self, parts: VecDeque::new(), open: Some(open) })
    }

    fn merged(&self, pieces: Vec<VersionedFile>) -> Result<Merge<Run>> {
        let bounds = Bounds { rows: None, batch_bytes: MERGE_BYTES / pieces.len().max(1) };
        let keys = self.table.key_count();
        let condition = self.condition.as_ref().map(|(condition, _)| condition);
        let on_keys = condition.filter(|condition| condition.columns().iter().all(|column| *column < keys));
        let runs = pieces.into_iter().map(|(file, last)| {
            let filters = self.deletes.iter().filter(|(version, _)| *version > last);
            let filters = filters.map(|(_, filter)| filter.clone()).collect();
            Run::new(&self.origin, file, &self.table, self.shape.arrow().clone(), bounds)
                .with_condition(on_keys.cloned())
                .with_deletes(filters)
                .with_widened_sums(self.sums.clone())
        });
        Merge::new(self.sums.as_ref().map_or(&self.shape, |sums| sums.shape()).clone(), runs)
    }

    /// Whether a file whose rowset ends at version `last` can be read without a merge, because no later DELETE applies.
    /// The file's equal keys were already merged when it was written.
    fn has_no_later_delete(&self, last: u64) -> bool {
        !self.deletes.iter().any(|(version, _)| *version > last)
    }

    fn must_drop_tombstones(&self, file: &DataFile) -> Result<bool> {
        Ok(self.tombstones.is_some() && tombstone::has_column(&*schema_of(&*self.origin, file)?))
    }

    fn open(&self, part: Part) -> Result<Open> {
        match part {
            Part::File((file, last)) if self.has_no_later_delete(last) && !self.must_drop_tombstones(&file)? => {
                let bounds = Bounds { rows: self.rows, batch_bytes: BATCH_BYTES };
                let only = self.condition.as_ref().map(|(condition, _)| condition.clone());
                let run = Run::new(&self.origin, file, &self.table, self.wanted.clone(), bounds);
                Ok(Open::Run(Box::new(run.with_condition(only))))
            }
            Part::File(piece) => self.merged(vec![piece]).map(|merge| Open::Merge(Box::new(merge))),
            Part::Merge(pieces) => self.merged(pieces).map(|merge| Open::Merge(Box::new(merge))),
        }
    }

    /// Apply the condition and the projection to a merged batch.
    fn project(&self, mut batch: RecordBatch) -> Result<RecordBatch> {
        if let Some(sums) = &self.sums {
            batch = sums.combine(&batch)?;
        }
        if let Some(at) = self.tombstones {
            let live = not(batch.column(at).as_boolean()).map_err(from_arrow)?;
            batch = filter_record_batch(&batch, &live).map_err(from_arrow)?;
        }
        if let Some((condition, places)) = &self.condition {
            let told: Vec<ArrayRef> = places.iter().map(|at| batch.column(*at).clone()).collect();
            let chosen = condition.choose(&told, batch.num_rows()).map_err(from_arrow)?;
            batch = filter_record_batch(&batch, &chosen).map_err(from_arrow)?;
        }
        let fields = self.wanted.fields().iter().zip(&self.positions);
        let columns = fields.map(|(field, at)| cast(batch.column(*at), field.data_type())).collect::<Result<_, _>>();
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        RecordBatch::try_new_with_options(self.wanted.clone(), columns.map_err(from_arrow)?, &options)
            .map_err(from_arrow)
    }
}

fn pieces(rowset: &Rowset) -> impl Iterator<Item = VersionedFile> + use<> {
    let last = rowset.to;
    rowset.files.clone().into_iter().map(move |file| (file, last))
}

fn parts(schema: &Schema, rowsets: &[Rowset], ranges: Option<&[Range]>) -> VecDeque<Part> {
    let files: Vec<VersionedFile> = rowsets.iter().flat_map(pieces).collect();
    if !schema.model.is_duplicate() {
        return match files.len() {
            0 => VecDeque::new(),
            1 => files.into_iter().map(Part::File).collect(),
            _ => VecDeque::from([Part::Merge(files)]),
        };
    }
    let Some(ranges) = ranges else { return files.into_iter().map(Part::File).collect() };
    let mut parts = VecDeque::new();
    for (from, to) in ranges {
        let full = rowsets.iter().filter(|rowset| !rowset.files.is_empty());
        let inside: Vec<&Rowset> = full.filter(|rowset| *from <= rowset.from && rowset.to <= *to).collect();
        let files = inside.iter().flat_map(|rowset| pieces(rowset));
        if inside.iter().any(|rowset| (rowset.from, rowset.to) == (*from, *to)) {
            parts.extend(files.map(Part::File));
        } else {
            parts.push_back(Part::Merge(files.collect()));
        }
    }
    parts
}

impl Iterator for RowReader {
    type Item = Result<RecordBatch>;

    /// Blocking.
    fn next(&mut self) -> Option<Result<RecordBatch>> {
        loop {
            let next = match &mut self.open {
                Some(Open::Run(run)) => run.next(),
                Some(Open::Merge(merge)) => merge.next().map(|batch| self.plan.project(batch?)),
                None => {
                    let part = self.parts.pop_front()?;
                    match self.plan.open(part) {
                        Ok(open) => self.open = Some(open),
                        Err(error) => return Some(Err(error)),
                    }
                    continue;
                }
            };
            match next {
                Some(batch) => return Some(batch),
                None => self.open = None,
            }
        }
    }
}
