//! One file of rows being read: some columns of it, batch by batch, of all rows or of those that meet a condition. Parts of
//! the file that hold no such row are passed over, and of the others only the rows that are wanted become arrays.
//!
//! Files have the columns that their table had when they were written. A column that came later is constant in them; one
//! of another type is checked and converted as it is read. A condition on such a column is applied afterwards.

use crate::columns::{absent_value, position};
use crate::condition::{Condition, Extent};
use crate::limits::SCAN_BATCH_ROWS;
use crate::meta::DataFile;
use crate::origin::Origin;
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

/// Fewest rows of a batch, however long they are.
const MIN_BATCH_ROWS: usize = 64;

/// How much is read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// Rows in all.
    pub(crate) rows: Option<usize>,
    /// Bytes of a batch, about.
    pub(crate) batch_bytes: usize,
}

/// A file, opened when the first batch is wanted.
pub(crate) struct Run {
    origin: Arc<dyn Origin>,
    file: DataFile,
    table: Arc<Schema>,
    schema: SchemaRef,
    /// What is left out; the key columns are the first ones then.
    filters: Vec<Arc<Filter>>,
    sums: Option<Arc<WidenedSums>>,
    condition: Option<Arc<Condition>>,
    bounds: Bounds,
    open: Option<OpenFile>,
    ended: bool,
}

/// A file, read one row group after the other.
struct OpenFile {
    file: File,
    metadata: ArrowReaderMetadata,
    /// Row groups left.
    groups: VecDeque<usize>,
    reader: Option<ParquetRecordBatchReader>,
    /// The columns that are read, and for each wanted one where it comes from.
    mask: ProjectionMask,
    sources: Vec<Source>,
    /// Which rows are wanted, and what tells.
    condition: Option<(Arc<Condition>, Columns)>,
    /// The same where the file's own columns do not tell: what does is the last of `sources`.
    late: Option<Late>,
    batch_rows: usize,
    /// Rows wanted at most.
    rows: Option<usize>,
}

/// A condition on columns that the file has otherwise than the table.
struct Late {
    condition: Arc<Condition>,
    fields: Vec<Arc<Field>>,
}

enum Source {
    /// Its position in what the reader gives.
    File(usize),
    /// The same, where the file has another type than this column of the table.
    Converted(usize, Box<Column>),
    /// The file is older than the column: one value for all rows.
    Constant(ArrayRef),
}

/// Some columns of a file.
#[derive(Debug, Clone)]
struct Columns {
    mask: ProjectionMask,
    /// For each its position in the file, and in what a reader gives.
    roots: Vec<usize>,
    positions: Vec<usize>,
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Run").field("file", &self.file).finish_non_exhaustive()
    }
}

impl Run {
    /// The columns of `schema`, in its order. They are columns of `table`.
    pub(crate) fn new(
        origin: &Arc<dyn Origin>,
        file: DataFile,
        (table, schema): (&Arc<Schema>, SchemaRef),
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
            ended: false,
        }
    }

    /// Only rows that meet a condition.
    pub(crate) fn only(self, condition: Option<Arc<Condition>>) -> Run {
        Run { condition, ..self }
    }

    /// Leave out rows of files whose first columns are those of the key.
    pub(crate) fn without(self, filters: Vec<Arc<Filter>>) -> Run {
        Run { filters, ..self }
    }

    /// Splits widened SUM columns by stage, for a merge.
    pub(crate) fn splitting(self, sums: Option<Arc<WidenedSums>>) -> Run {
        Run { sums, ..self }
    }

    fn read(&mut self) -> Result<Option<RecordBatch>> {
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let wanted = (&*self.table, &self.schema, self.condition.as_ref());
                let opened = OpenFile::new(&*self.origin, &self.file, wanted, self.bounds);
                self.open.insert(opened.context(|| format!("file {}", self.file.name))?)
            }
        };
        // The reader does not keep the kind of an error: whether the bytes are to blame is found out by checking them.
        let next =
            open.next_batch().map_err(|error| Error::unavailable(format!("file {}: {error}", self.file.name)))?;
        let Some(batch) = next else { return Ok(None) };
        let told = open.late.iter().flat_map(|late| &late.fields);
        let fields = self.schema.fields().iter().chain(told);
        let columns = open.sources.iter().zip(fields).map(|(source, field)| source.read(&batch, field));
        let columns = columns.collect::<Result<Vec<ArrayRef>>>();
        let mut columns = columns.context(|| format!("file {}", self.file.name))?;
        let told = columns.split_off(self.schema.fields().len());
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let fits = RecordBatch::try_new_with_options(self.schema.clone(), columns, &options);
        let mut batch =
            fits.map_err(|error| Error::corrupt(format!("file {} does not fit the schema: {error}", self.file.name)))?;
        if let Some(late) = &open.late {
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
        if !matches!(next, Some(Ok(_))) {
            self.ended = true;
            self.open = None;
        }
        next
    }
}

impl Source {
    /// The values of a column in a batch of the file.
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

/// The columns of a file that are read, and where each field of `schema` comes from.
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
        (table, schema, condition): (&Schema, &SchemaRef, Option<&Arc<Condition>>),
        bounds: Bounds,
    ) -> Result<OpenFile> {
        let file = origin.open(data)?;
        let metadata = ArrowReaderMetadata::load(&file, ArrowReaderOptions::new()).map_err(from_parquet)?;
        let mut condition = condition.cloned();
        let late = condition.take_if(|condition| !has_as_it_is(&metadata, table, condition));
        let metadata = narrowed(metadata, schema)?;
        let late = late.map(|condition| {
            let whole = table.arrow();
            let fields = condition.columns().iter().map(|column| whole.fields()[*column].clone()).collect();
            Late { condition, fields }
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
        let bytes: i64 = groups.iter().map(|group| group.total_byte_size()).sum();
        let row_bytes = usize::try_from(bytes).unwrap_or(0) / (data.rows.max(1) as usize);
        let batch_rows = (bounds.batch_bytes / row_bytes.max(1)).clamp(MIN_BATCH_ROWS, SCAN_BATCH_ROWS);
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
        Ok(OpenFile { file, groups: left, reader: None, mask, sources, condition, late, batch_rows, rows, metadata })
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
    /// By name. A restored tablet may have been written when a column was spelled with other capitals.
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

/// Whether a file has all columns of a condition, with the types that they have now.
fn has_as_it_is(metadata: &ArrowReaderMetadata, table: &Schema, condition: &Condition) -> bool {
    let there = metadata.schema();
    condition.columns().iter().map(|column| &table.columns[*column]).all(|column| {
        position(there, table, &column.name).is_some_and(|at| *there.field(at).data_type() == column.kind.arrow())
    })
}

/// The file's columns as they are to be read: decimals with 64 bits where the wanted schema has them so. The reader
/// does not rescale, so the file must have the same digits.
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
