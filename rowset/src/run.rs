//! Reads selected columns of one data file in batches, optionally with a condition. Row groups that cannot match are
//! skipped, and in the others only matching rows are decoded.
//!
//! A file has the columns that its table had when it was written. A column added later is read as a constant; a column
//! of another type is checked and converted. A condition on such a column is applied after reading.

use crate::columns::{absent_value, position};
use crate::condition::{Condition, Extent};
use crate::limits::SCAN_BATCH_ROWS;
use crate::meta::DataFile;
use crate::origin::Origin;
use crate::tombstone;
use crate::write::{from_arrow, from_parquet};
use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::compute::{CastOptions, cast_with_options, filter_record_batch, take};
use arrow::datatypes::{DataType, Field, Schema as ArrowSchema, SchemaRef};
use arrow::error::ArrowError;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_table::condition::Filter;
use coffer_table::stored_type::Fit;
use coffer_table::widened_sum::WidenedSums;
use coffer_table::{Column, Schema};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowPredicateFn, ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
    ParquetRecordBatchReaderBuilder, RowFilter,
};
use std::collections::VecDeque;
use std::fs::File;
use std::sync::Arc;

/// A batch has at least this many rows or this many bytes, however many files a merge reads.
const MIN_BATCH_ROWS: usize = 64;
const MIN_BATCH_BYTES: usize = 256 << 10;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// The number of rows that the caller needs, if limited. The limit is applied to each row group.
    pub(crate) rows: Option<usize>,
    /// Approximate bytes per batch.
    pub(crate) batch_bytes: usize,
}

/// A reader of one file, which is opened when the first batch is requested.
pub(crate) struct Run {
    origin: Arc<dyn Origin>,
    file: DataFile,
    table: Arc<Schema>,
    schema: SchemaRef,
    /// DELETE filters. If there are any, the key columns come first in `schema`.
    filters: Vec<Arc<Filter>>,
    sums: Option<Arc<WidenedSums>>,
    condition: Option<Arc<Condition>>,
    bounds: Bounds,
    open: Option<OpenFile>,
    rows_read: u64,
    ended: bool,
}

/// An open file, read one row group at a time.
struct OpenFile {
    file: File,
    metadata: ArrowReaderMetadata,
    /// Row groups still to read.
    groups: VecDeque<usize>,
    reader: Option<ParquetRecordBatchReader>,
    /// The file columns to read; `sources` maps them to the output columns.
    mask: ProjectionMask,
    sources: Vec<Source>,
    /// The condition to apply while reading, and the file columns that it needs.
    condition: Option<(Arc<Condition>, Columns)>,
    /// A condition that must be applied after conversion; its columns are the last entries of `sources`.
    deferred: Option<DeferredCondition>,
    batch_rows: usize,
    rows: Option<usize>,
}

/// A condition on columns that the file lacks or stores in another type.
struct DeferredCondition {
    condition: Arc<Condition>,
    fields: Vec<Arc<Field>>,
}

enum Source {
    /// The column's position in the reader's batches.
    File(usize),
    /// The column's position in the reader's batches, and the table column to convert it to.
    Converted(usize, Box<Column>),
    /// The file is older than the column: one value for all rows.
    Constant(ArrayRef),
}

#[derive(Debug, Clone)]
struct Columns {
    mask: ProjectionMask,
    /// Each column's index in the file. `positions` has the same columns' indices in the reader's batches.
    roots: Vec<usize>,
    positions: Vec<usize>,
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Run").field("file", &self.file).finish_non_exhaustive()
    }
}

impl Run {
    /// Read the columns of `schema`, in its order. They must be columns of `table`.
    pub(crate) fn new(
        origin: &Arc<dyn Origin>,
        file: DataFile,
        table: &Arc<Schema>,
        schema: SchemaRef,
        bounds: Bounds,
    ) -> Run {
        Run {
            origin: origin.clone(),
            file,
            table: table.clone(),
            schema,
            filters: Vec::new(),
            sums: None,
            condition: None,
            bounds,
            open: None,
            rows_read: 0,
            ended: false,
        }
    }

    /// Return only the rows that match `condition`.
    pub(crate) fn with_condition(self, condition: Option<Arc<Condition>>) -> Run {
        Run { condition, ..self }
    }

    /// Omit the rows that these DELETE filters match. The key columns must come first in the schema.
    pub(crate) fn with_deletes(self, filters: Vec<Arc<Filter>>) -> Run {
        Run { filters, ..self }
    }

    /// For a merge: split each widened SUM column into one column per type that it has had (see `WidenedSums`).
    pub(crate) fn with_widened_sums(self, sums: Option<Arc<WidenedSums>>) -> Run {
        Run { sums, ..self }
    }

    fn read(&mut self) -> Result<Option<RecordBatch>> {
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let condition = self.condition.as_ref();
                let opened =
                    OpenFile::new(&*self.origin, &self.file, &self.table, &self.schema, condition, self.bounds);
                self.open.insert(opened.context(|| format!("file {}", self.file.name))?)
            }
        };
        // The Parquet reader loses the error kind, so `Origin::failed` rechecks the file for corruption.
        let next =
            open.next_batch().map_err(|error| Error::unavailable(format!("file {}: {error}", self.file.name)))?;
        let Some(batch) = next else { return Ok(None) };
        self.rows_read += batch.num_rows() as u64;
        let told = open.deferred.iter().flat_map(|late| &late.fields);
        let fields = self.schema.fields().iter().chain(told);
        let columns = open.sources.iter().zip(fields).map(|(source, field)| source.read(&batch, field));
        let columns = columns.collect::<Result<Vec<ArrayRef>>>();
        let mut columns = columns.context(|| format!("file {}", self.file.name))?;
        let told = columns.split_off(self.schema.fields().len());
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let fits = RecordBatch::try_new_with_options(self.schema.clone(), columns, &options);
        let mut batch =
            fits.map_err(|error| Error::corrupt(format!("file {} does not fit the schema: {error}", self.file.name)))?;
        if let Some(late) = &open.deferred {
            let chosen = late.condition.choose(&told, batch.num_rows()).map_err(from_arrow)?;
            batch = filter_record_batch(&batch, &chosen).map_err(from_arrow)?;
        }
        if let Some(sums) = &self.sums {
            batch = sums.split(&batch, open.metadata.schema())?;
        }
        self.filters.iter().try_fold(batch, |batch, filter| filter.keep(batch)).map(Some)
    }
}

impl Iterator for Run {
    type Item = Result<RecordBatch>;

    /// Blocking.
    fn next(&mut self) -> Option<Result<RecordBatch>> {
        if self.ended {
            return None;
        }
        let next = self.read().map_err(|error| self.origin.failed(&self.file, error)).transpose();
        // Close the file with its last row, because a merge may hold the batches of thousands of small files.
        if !matches!(next, Some(Ok(_))) || self.rows_read == self.file.rows {
            self.ended = true;
            self.open = None;
        }
        next
    }
}

impl Source {
    fn read(&self, batch: &RecordBatch, field: &Field) -> Result<ArrayRef> {
        let values = match self {
            Source::File(at) => batch.column(*at).clone(),
            Source::Converted(at, column) => column.convert_stored(batch.column(*at))?,
            Source::Constant(one) => {
                take(one, &UInt32Array::from(vec![0; batch.num_rows()]), None).map_err(from_arrow)?
            }
        };
        if values.data_type() == field.data_type() {
            return Ok(values);
        }
        // Only the representation differs: 64-bit decimals, or the member names of a nested type.
        let cast =
            cast_with_options(&values, field.data_type(), &CastOptions { safe: false, ..CastOptions::default() });
        cast.map_err(|error| Error::corrupt(format!("column '{}': {error}", field.name())))
    }
}

/// The mask of the file columns to read, and the source of the values for each of `fields`.
fn sources(
    metadata: &ArrowReaderMetadata,
    table: &Schema,
    fields: &[&Arc<Field>],
) -> Result<(ProjectionMask, Vec<Source>)> {
    let there = metadata.schema();
    let roots: Vec<Option<usize>> = fields.iter().map(|field| position(there, table, field.name())).collect();
    let mut sorted: Vec<usize> = roots.iter().flatten().copied().collect();
    sorted.sort_unstable();
    sorted.dedup();
    let source = |(root, field): (&Option<usize>, &&Arc<Field>)| {
        let unknown = || Error::corrupt(format!("its table has no column '{}'", field.name()));
        let column = &table.columns[table.index_of(field.name()).ok_or_else(unknown)?];
        let Some(root) = root else { return absent_value(table, column).map(Source::Constant) };
        let at = sorted.partition_point(|known| known < root);
        Ok(match column.fit(there.field(*root).data_type())? {
            Fit::Same => Source::File(at),
            Fit::Narrower | Fit::Wider => Source::Converted(at, Box::new(column.clone())),
        })
    };
    let sources = roots.iter().zip(fields).map(source).collect::<Result<_>>()?;
    Ok((ProjectionMask::roots(metadata.parquet_schema(), sorted), sources))
}

impl OpenFile {
    fn new(
        origin: &dyn Origin,
        data: &DataFile,
        table: &Schema,
        schema: &SchemaRef,
        condition: Option<&Arc<Condition>>,
        bounds: Bounds,
    ) -> Result<OpenFile> {
        let file = origin.open(data)?;
        let metadata = ArrowReaderMetadata::load(&file, ArrowReaderOptions::new()).map_err(from_parquet)?;
        if tombstone::has_column(metadata.schema()) && !tombstone::has_column(schema) {
            return Err(Error::corrupt("it has tombstones, but its tablet's metadata does not record any"));
        }
        let mut condition = condition.cloned();
        let late = condition.take_if(|condition| !has_condition_columns(&metadata, table, condition));
        let metadata = narrowed(metadata, schema)?;
        let late = late.map(|condition| {
            let whole = table.arrow();
            let fields = condition.columns().iter().map(|column| whole.fields()[*column].clone()).collect();
            DeferredCondition { condition, fields }
        });
        let fields: Vec<_> = schema.fields().iter().chain(late.iter().flat_map(|late| &late.fields)).collect();
        let (mask, sources) = sources(&metadata, table, &fields)?;
        let found = |condition: Arc<Condition>| {
            let names: Vec<&str> = condition.names().into_iter().map(|name| table.stored_name(name)).collect();
            let columns = Columns::new(&metadata, &names)?;
            Ok::<_, Error>((condition, columns))
        };
        let condition = condition.map(found).transpose()?;
        let groups = metadata.metadata().row_groups();
        // Dictionary-encoded strings can be far larger in a batch than in their pages.
        let chunks = groups.iter().flat_map(|group| group.columns());
        let bytes: i64 = chunks
            .map(|chunk| chunk.uncompressed_size().max(chunk.unencoded_byte_array_data_bytes().unwrap_or(0)))
            .sum();
        let row_bytes = usize::try_from(bytes).unwrap_or(0) / (data.rows.max(1) as usize);
        let min_rows = (MIN_BATCH_BYTES / row_bytes.max(1)).clamp(1, MIN_BATCH_ROWS);
        let batch_rows = (bounds.batch_bytes / row_bytes.max(1)).clamp(min_rows, SCAN_BATCH_ROWS);
        let may_hold = |group: &usize| match &condition {
            Some((condition, columns)) => {
                let extents: Vec<Extent> =
                    columns.roots.iter().map(|root| Extent::of_root(&groups[*group], *root)).collect();
                condition.may_hold(&extents)
            }
            None => true,
        };
        let left = (0..groups.len()).filter(may_hold).collect();
        let rows = bounds.rows.filter(|_| late.is_none());
        Ok(OpenFile {
            file,
            groups: left,
            reader: None,
            mask,
            sources,
            condition,
            deferred: late,
            batch_rows,
            rows,
            metadata,
        })
    }

    fn next_batch(&mut self) -> Result<Option<RecordBatch>, ArrowError> {
        loop {
            if let Some(batch) = self.reader.as_mut().and_then(Iterator::next) {
                return batch.map(Some);
            }
            let Some(group) = self.groups.pop_front() else { return Ok(None) };
            self.reader = Some(self.read(group)?);
        }
    }

    fn read(&self, group: usize) -> Result<ParquetRecordBatchReader, ArrowError> {
        let mut builder =
            ParquetRecordBatchReaderBuilder::new_with_metadata(self.file.try_clone()?, self.metadata.clone())
                .with_row_groups(vec![group])
                .with_projection(self.mask.clone())
                .with_batch_size(self.batch_rows);
        if let Some((condition, columns)) = &self.condition {
            let (condition, positions) = (condition.clone(), columns.positions.clone());
            let choose = move |batch: RecordBatch| {
                let arrays: Vec<ArrayRef> = positions.iter().map(|at| batch.column(*at).clone()).collect();
                condition.choose(&arrays, batch.num_rows())
            };
            let predicate = ArrowPredicateFn::new(columns.mask.clone(), choose);
            builder = builder.with_row_filter(RowFilter::new(vec![Box::new(predicate)]));
        }
        if let Some(limit) = self.rows {
            builder = builder.with_limit(limit);
        }
        Ok(builder.build()?)
    }
}

impl Columns {
    /// Look up columns by name, ignoring case: a restored file may capitalize a name differently.
    fn new(metadata: &ArrowReaderMetadata, names: &[&str]) -> Result<Columns> {
        let there = metadata.schema().fields();
        let root = |name: &&str| {
            let at = there.iter().position(|known| known.name().eq_ignore_ascii_case(name));
            at.ok_or_else(|| Error::corrupt(format!("it has no column '{name}'")))
        };
        let roots = names.iter().map(root).collect::<Result<Vec<usize>>>()?;
        let mut sorted = roots.clone();
        sorted.sort_unstable();
        sorted.dedup();
        let positions = roots.iter().map(|root| sorted.partition_point(|known| known < root)).collect();
        Ok(Columns { mask: ProjectionMask::roots(metadata.parquet_schema(), sorted), positions, roots })
    }
}

/// Whether a file has all columns of a condition in their current types.
fn has_condition_columns(metadata: &ArrowReaderMetadata, table: &Schema, condition: &Condition) -> bool {
    let there = metadata.schema();
    condition.columns().iter().map(|column| &table.columns[*column]).all(|column| {
        position(there, table, &column.name).is_some_and(|at| *there.field(at).data_type() == column.kind.arrow())
    })
}

/// Reader metadata with 64-bit decimals wherever `wanted` has them. The reader does not rescale, so the file must have
/// the same precision and scale.
fn narrowed(metadata: ArrowReaderMetadata, wanted: &SchemaRef) -> Result<ArrowReaderMetadata> {
    let is_narrow = |field: &&Arc<Field>| matches!(field.data_type(), DataType::Decimal64(..));
    let narrow: Vec<&Arc<Field>> = wanted.fields().iter().filter(is_narrow).collect();
    if narrow.is_empty() {
        return Ok(metadata);
    }
    let fields = metadata.schema().fields().iter().map(|field| {
        let DataType::Decimal128(precision, scale) = *field.data_type() else { return field.clone() };
        let kind = DataType::Decimal64(precision, scale);
        match narrow
            .iter()
            .any(|wanted| wanted.name().eq_ignore_ascii_case(field.name()) && *wanted.data_type() == kind)
        {
            true => Arc::new(field.as_ref().clone().with_data_type(kind)),
            false => field.clone(),
        }
    });
    let schema = Arc::new(ArrowSchema::new(fields.collect::<Vec<_>>()));
    let options = ArrowReaderOptions::new().with_schema(schema);
    ArrowReaderMetadata::try_new(metadata.metadata().clone(), options).map_err(from_parquet)
}
