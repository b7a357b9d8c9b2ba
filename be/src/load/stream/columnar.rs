//! Parquet files into batches of whole rows. Columns are matched by name. Values whose type differs from the column's are
//! converted, and count only when converting them back gives the same value again; other rows are left out. Times that name an
//! instant become what a clock in the zone of the load showed. Columns that are computed take the values as texts.

use super::expression::{Expression, Problem};
use super::int96::Int96Columns;
use super::options::Options;
use super::text::{Source, sources};
use crate::limits::{PARSE_BYTES, SCAN_BATCH_ROWS};
use crate::load::batches::too_long;
use crate::load::rejects::Rejects;
use crate::tablet::rowset::from_arrow;
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, RecordBatchOptions, new_null_array,
};
use arrow::compute::kernels::cmp::not_distinct;
use arrow::compute::{CastOptions, cast_with_options, filter_record_batch, take};
use arrow::datatypes::{DataType, Date32Type, Int64Type, SchemaRef, TimeUnit, TimestampMicrosecondType};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use coffer_stdx::{Error, Result};
use coffer_table::calendar::{DAY_US, FIRST_DAY, LAST_DAY};
use coffer_table::text::Misfit;
use coffer_table::{BatchBuilder, Column, ColumnType, Schema, zone};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use std::borrow::Cow;
use std::cell::Cell;
use std::collections::HashMap;
use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

const CAST: CastOptions<'static> = CastOptions { safe: true, format_options: FormatOptions::new() };
/// Fewest rows of a batch, however long they are.
const MIN_BATCH_ROWS: usize = 64;
/// How expressions see times.
const TIME: &str = "%Y-%m-%d %H:%M:%S%.f";

/// Read a whole file; batches go to `emit`. Returns all rows and those left out.
pub fn read(
    file: File,
    schema: &Arc<Schema>,
    options: &Options,
    emit: impl FnMut(RecordBatch) -> Result<()>,
) -> Result<(u64, Rejects)> {
    // The library panics on some files whose parts contradict each other. Nothing is used after that.
    let read = AssertUnwindSafe(|| read_all(file, schema, options, emit));
    let contradiction = |_| Error::invalid("not a readable Parquet file: its parts contradict each other");
    catch_unwind(read).map_err(contradiction)?
}

fn read_all(
    file: File,
    schema: &Arc<Schema>,
    options: &Options,
    mut emit: impl FnMut(RecordBatch) -> Result<()>,
) -> Result<(u64, Rejects)> {
    let broken = |error: parquet::errors::ParquetError| Error::invalid(format!("not a readable Parquet file: {error}"));
    let metadata = ArrowReaderMetadata::load(&file, ArrowReaderOptions::new()).map_err(broken)?;
    let columns = FileColumns::new(schema, metadata.schema(), options)?;
    let mask = ProjectionMask::roots(metadata.parquet_schema(), columns.wanted.iter().copied());
    let rows = batch_rows(metadata.metadata());
    let declared: i128 = metadata.metadata().row_groups().iter().map(|group| i128::from(group.num_rows())).sum();
    let mut int96 = Int96Columns::open(&file, &metadata, &columns.wanted, rows).map_err(broken)?;
    let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, metadata);
    let reader = builder.with_projection(mask).with_batch_size(rows).build().map_err(broken)?;
    let (mut total, mut rejects) = (0_u64, Rejects::default());
    for batch in reader {
        let mut batch = batch.map_err(|error| Error::invalid(format!("not a readable Parquet file: {error}")))?;
        if let Some(int96) = &mut int96 {
            batch = int96.correct(&batch).map_err(broken)?;
        }
        let first = total;
        total += batch.num_rows() as u64;
        let rows = columns.convert(schema, &batch, first, &mut rejects)?;
        if rows.num_rows() > 0 {
            emit(rows)?;
        }
    }
    if i128::from(total) != declared {
        return Err(Error::invalid(format!(
            "not a readable Parquet file: it declares {declared} rows, but {total} were read"
        )));
    }
    Ok((total, rejects))
}

/// As many rows as parsed text has in a batch, by what the file says of its size.
fn batch_rows(metadata: &ParquetMetaData) -> usize {
    let sum = |of: fn(&RowGroupMetaData) -> i64| {
        let all = metadata.row_groups().iter().map(of);
        usize::try_from(all.fold(0_i64, i64::saturating_add)).unwrap_or(0)
    };
    let row_bytes = sum(RowGroupMetaData::total_byte_size) / sum(RowGroupMetaData::num_rows).max(1);
    (PARSE_BYTES / row_bytes.max(1)).clamp(MIN_BATCH_ROWS, SCAN_BATCH_ROWS)
}

struct FileColumns {
    /// Columns of the file that are read, ascending.
    wanted: Vec<usize>,
    /// For each table column.
    sources: Vec<Taken>,
    /// The zone of the load.
    timezone: String,
}

/// Where the values of a column come from.
enum Taken {
    /// A position in `wanted`.
    Column(usize),
    /// The one value that all rows have.
    Constant(ArrayRef),
    Computed(Expression),
}

impl FileColumns {
    fn new(schema: &Schema, file: &SchemaRef, options: &Options) -> Result<FileColumns> {
        let names: Vec<String> = file.fields().iter().map(|field| field.name().clone()).collect();
        let listed = options.columns.as_ref();
        if let Some(missing) = listed
            .and_then(|listed| listed.iter().find(|name| !names.iter().any(|known| known.eq_ignore_ascii_case(name))))
        {
            return Err(Error::invalid(format!("the file has no column '{missing}'; it has {}", names.join(", "))));
        }
        let usable = |name: &String| listed.is_none_or(|l| l.iter().any(|wanted| wanted.eq_ignore_ascii_case(name)));
        // Columns that are not listed must not match by name.
        let names: Vec<String> =
            names.into_iter().map(|name| if usable(&name) { name } else { String::new() }).collect();
        let found = sources(schema, &names, options)?;
        let read = |source: &Source| match source {
            Source::Field(at) => vec![*at],
            Source::Default(_) => Vec::new(),
            Source::Computed(expression) => expression.columns(),
        };
        let mut wanted: Vec<usize> = found.iter().flat_map(read).collect();
        wanted.sort_unstable();
        wanted.dedup();
        let defaults = defaults(schema, &found)?;
        let mut positions = Vec::with_capacity(found.len());
        for ((column, source), default) in schema.columns.iter().zip(found).zip(defaults.columns()) {
            positions.push(match source {
                Source::Field(at) => {
                    check_family(column, file.field(at).data_type())?;
                    // It was collected from the same list.
                    Taken::Column(wanted.binary_search(&at).unwrap_or_default())
                }
                Source::Default(_) => Taken::Constant(default.clone()),
                Source::Computed(expression) => Taken::Computed(expression),
            });
        }
        Ok(FileColumns { wanted, sources: positions, timezone: options.timezone.clone() })
    }

    fn convert(&self, schema: &Schema, batch: &RecordBatch, first: u64, rejects: &mut Rejects) -> Result<RecordBatch> {
        let batch = &self.localized(batch)?;
        let rows = batch.num_rows();
        // Why a value could not be computed, by row.
        let mut problems: HashMap<usize, Problem> = HashMap::new();
        // The first column that refuses each row, and why.
        let mut refused: Vec<Option<(usize, Misfit)>> = vec![None; rows];
        let mut arrays = Vec::with_capacity(schema.columns.len());
        for (number, (column, source)) in schema.columns.iter().zip(&self.sources).enumerate() {
            let array = match source {
                Taken::Column(at) => {
                    let (array, exact) = convert(batch.column(*at), column)?;
                    for row in (0..rows).filter(|row| !exact.value(*row)) {
                        refused[row].get_or_insert((number, Misfit::Value));
                    }
                    array
                }
                Taken::Computed(expression) => {
                    let (array, refusals) = self.compute(expression, batch, column)?;
                    for (row, problem) in refusals {
                        refused[row].get_or_insert((number, Misfit::Value));
                        problems.entry(row).or_insert(problem);
                    }
                    array
                }
                Taken::Constant(default) => {
                    let zeros = arrow::array::UInt32Array::from(vec![0; rows]);
                    take(default, &zeros, None).map_err(from_arrow)?
                }
            };
            if !column.nullable {
                for row in (0..rows).filter(|row| array.is_null(*row)) {
                    refused[row].get_or_insert((number, Misfit::Null));
                }
            }
            arrays.push(array);
        }
        let fields = schema.arrow();
        let nullable: Vec<_> = fields.fields().iter().map(|field| field.as_ref().clone().with_nullable(true)).collect();
        let whole =
            RecordBatch::try_new(Arc::new(arrow::datatypes::Schema::new(nullable)), arrays).map_err(from_arrow)?;
        for (row, column) in too_long(&whole, schema) {
            refused[row].get_or_insert((column, Misfit::TooLong));
        }
        for (row, refusal) in refused.iter().enumerate() {
            if let Some((column, misfit)) = refusal {
                let place = |why: &str| format!("Reason: {why}. row {} of the file;", first + row as u64 + 1);
                rejects.add(|| match (problems.get(&row), &self.sources[*column]) {
                    (Some(Problem(why)), _) => place(why),
                    (None, source) => {
                        let at = if let Taken::Column(at) = source { Some(*at) } else { None };
                        place(&reason(schema, batch, at, row, (*column, *misfit)))
                    }
                });
            }
        }
        let kept = BooleanArray::from(refused.iter().map(Option::is_none).collect::<Vec<bool>>());
        let kept = filter_record_batch(&whole, &kept).map_err(from_arrow)?;
        let (_, columns, _) = kept.into_parts();
        RecordBatch::try_new(fields, columns).map_err(from_arrow)
    }

    /// Instants as the times that a clock in the zone of the load shows.
    fn localized(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let zone = zone::zone(&self.timezone)?;
        let (mut columns, mut fields) = (batch.columns().to_vec(), batch.schema().fields().to_vec());
        // No column keeps more than microseconds; they are rounded as those of texts are.
        for (column, field) in columns.iter_mut().zip(&mut fields) {
            if let DataType::Timestamp(TimeUnit::Nanosecond, timezone) = column.data_type().clone() {
                let times = cast_with_options(column, &DataType::Int64, &CAST).map_err(from_arrow)?;
                let round = |time: i64| time.div_euclid(1_000) + i64::from(time.rem_euclid(1_000) >= 500);
                let micros: Int64Array = times.as_primitive::<Int64Type>().unary(round);
                let kind = DataType::Timestamp(TimeUnit::Microsecond, timezone);
                *column = cast_with_options(&micros, &kind, &CAST).map_err(from_arrow)?;
                *field = Arc::new(field.as_ref().clone().with_data_type(kind));
            }
        }
        for (column, field) in columns.iter_mut().zip(&mut fields) {
            if let DataType::Timestamp(unit, Some(_)) = *column.data_type() {
                let second = match unit {
                    TimeUnit::Second => 1,
                    TimeUnit::Millisecond => 1_000,
                    TimeUnit::Microsecond => 1_000_000,
                    TimeUnit::Nanosecond => 1_000_000_000,
                };
                // Clocks differ by whole seconds, so that no digit is lost.
                let local = |time: i64| {
                    let utc = time.div_euclid(second).checked_mul(1_000_000)?;
                    let ahead = (zone::to_local(utc, zone)? - utc) / 1_000_000;
                    time.checked_add(ahead * second)
                };
                let times = cast_with_options(column, &DataType::Int64, &CAST).map_err(from_arrow)?;
                // A time too large to convert stays as it is, and its row is rejected as out of range.
                let times: Int64Array = times.as_primitive::<Int64Type>().unary(|time| local(time).unwrap_or(time));
                *column = cast_with_options(&times, &DataType::Timestamp(unit, None), &CAST).map_err(from_arrow)?;
                *field =
                    Arc::new(field.as_ref().clone().with_data_type(column.data_type().clone()).with_nullable(true));
            }
        }
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let schema = Arc::new(arrow::datatypes::Schema::new(fields));
        RecordBatch::try_new_with_options(schema, columns, &options).map_err(from_arrow)
    }

    /// The values of a computed column, NULL where there is none, and why.
    fn compute(
        &self,
        expression: &Expression,
        batch: &RecordBatch,
        column: &Column,
    ) -> Result<(ArrayRef, Vec<(usize, Problem)>)> {
        let options = FormatOptions::new().with_timestamp_format(Some(TIME)).with_datetime_format(Some(TIME));
        let texts = batch.columns().iter().map(|array| ArrayFormatter::try_new(array, &options));
        let texts = texts.collect::<std::result::Result<Vec<_>, _>>().map_err(from_arrow)?;
        let nulls: Vec<_> = batch.columns().iter().map(|array| array.logical_nulls()).collect();
        let bytes = batch.columns().iter().map(text_bytes).collect::<Result<Vec<_>>>()?;
        let one = Schema {
            columns: vec![Column { nullable: true, ..column.clone() }],
            model: coffer_table::Model::Duplicate,
            past: coffer_table::Past::default(),
        };
        let (mut builder, mut refusals) = (BatchBuilder::new(&one), Vec::new());
        for row in 0..batch.num_rows() {
            let unreadable = Cell::new(None);
            let field = |at: usize| {
                let at = self.wanted.binary_search(&at).unwrap_or_default();
                if nulls[at].as_ref().is_some_and(|nulls| nulls.is_null(row)) {
                    return None;
                }
                if let Some(bytes) = &bytes[at] {
                    return Some(Cow::Owned(bytes.as_binary::<i64>().value(row).to_vec()));
                }
                let text = texts[at].value(row).try_to_string();
                let text = text.inspect_err(|error| unreadable.set(Some(Problem(error.to_string())))).ok()?;
                Some(Cow::Owned(text.into_bytes()))
            };
            let made = expression.value(&field);
            let made = unreadable.take().map_or(made, Err);
            let made = made.map_err(|Problem(why)| Problem(format!("column '{}': {why}", column.name)));
            let made = made.and_then(|made| {
                let text = made.as_deref().map(str::as_bytes);
                builder.push(0, text).map_err(|misfit| Problem(misfit.describe(&one, 0, text)))
            });
            if let Err(problem) = made {
                refusals.push((row, problem));
                // The column takes NULL.
                let _ = builder.push(0, None);
            }
            builder.end_row();
        }
        Ok((builder.finish()?.column(0).clone(), refusals))
    }
}

/// Why the value of a row does not fit its column.
fn reason(
    schema: &Schema,
    batch: &RecordBatch,
    source: Option<usize>,
    row: usize,
    (column, misfit): (usize, Misfit),
) -> String {
    let shown = source.map(|at| arrow::util::display::array_value_to_string(batch.column(at), row).unwrap_or_default());
    misfit.describe(schema, column, shown.as_deref().map(str::as_bytes))
}

/// One row with the defaults of the columns that the file does not have; NULL elsewhere.
fn defaults(schema: &Schema, sources: &[Source]) -> Result<RecordBatch> {
    let columns = schema.columns.iter().map(|column| Column { nullable: true, ..column.clone() }).collect();
    let open = Schema { columns, model: coffer_table::Model::Duplicate, past: coffer_table::Past::default() };
    let mut builder = BatchBuilder::new(&open);
    for (number, source) in sources.iter().enumerate() {
        let text = if let Source::Default(text) = source { text.as_deref() } else { None };
        builder.push(number, text.map(str::as_bytes)).map_err(|misfit| {
            Error::invalid(format!("default of {}", misfit.describe(schema, number, text.map(str::as_bytes))))
        })?;
    }
    builder.end_row();
    builder.finish()
}

fn check_family(column: &Column, found: &DataType) -> Result<()> {
    let fits = match column.kind {
        ColumnType::Boolean => *found == DataType::Boolean,
        kind if kind.is_numeric() => found.is_numeric(),
        ColumnType::Date | ColumnType::DateTime { .. } => {
            matches!(found, DataType::Date32 | DataType::Date64 | DataType::Timestamp(_, _))
        }
        // Text.
        _ => is_text(found),
    };
    if fits || *found == DataType::Null {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "column '{}' is {}, the file's column of that name is {found}",
        column.name, column.kind
    )))
}

/// The bytes of a text or binary column, which Arrow's formatter would print in hexadecimal; `None` for other types.
fn text_bytes(array: &ArrayRef) -> Result<Option<ArrayRef>> {
    let bytes = is_text(array.data_type()).then(|| cast_with_options(array, &DataType::LargeBinary, &CAST));
    bytes.transpose().map_err(from_arrow)
}

fn is_text(kind: &DataType) -> bool {
    if let DataType::Dictionary(_, values) = kind {
        return is_text(values);
    }
    matches!(
        kind,
        DataType::Utf8
            | DataType::LargeUtf8
            | DataType::Utf8View
            | DataType::Binary
            | DataType::LargeBinary
            | DataType::BinaryView
    )
}

/// The values in the column's type, and which of them are exactly the file's.
fn convert(array: &ArrayRef, column: &Column) -> Result<(ArrayRef, BooleanArray)> {
    let (from, to) = (array.data_type(), column.kind.arrow());
    let all = || BooleanArray::from(vec![true; array.len()]);
    if *from == DataType::Null {
        return Ok((new_null_array(&to, array.len()), all()));
    }
    let converted =
        if *from == to { array.clone() } else { cast_with_options(array, &to, &CAST).map_err(from_arrow)? };
    let exact = if *from == to {
        all()
    } else if is_text(from) {
        // A text either converts as it is or, when it is not UTF-8, not at all.
        BooleanArray::from(
            (0..array.len()).map(|row| converted.is_valid(row) == array.is_valid(row)).collect::<Vec<_>>(),
        )
    } else {
        let back = cast_with_options(&converted, from, &CAST).map_err(from_arrow)?;
        not_distinct(&back, array).map_err(from_arrow)?
    };
    match valid_times(&converted, column.kind) {
        Some(valid) => Ok((converted, arrow::compute::and(&exact, &valid).map_err(from_arrow)?)),
        None => Ok((converted, exact)),
    }
}

/// Which dates or times are in the years 0000 to 9999 and within the column's precision; `None` for other types.
fn valid_times(array: &ArrayRef, kind: ColumnType) -> Option<BooleanArray> {
    let days = i64::from(FIRST_DAY)..=i64::from(LAST_DAY);
    let valid: Vec<bool> = match kind {
        ColumnType::Date => {
            let dates = array.as_primitive_opt::<Date32Type>()?;
            dates.iter().map(|day| day.is_none_or(|day| days.contains(&i64::from(day)))).collect()
        }
        ColumnType::DateTime { scale } => {
            let unit = 10_i64.pow(u32::from(6 - scale.min(6)));
            let fits = |time: i64| time % unit == 0 && days.contains(&time.div_euclid(DAY_US));
            array.as_primitive_opt::<TimestampMicrosecondType>()?.iter().map(|time| time.is_none_or(fits)).collect()
        }
        _ => return None,
    };
    Some(BooleanArray::from(valid))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::testing::schema;
    use arrow::array::{Float64Array, StringArray, TimestampMillisecondArray};
    use arrow::datatypes::Field;
    use arrow::util::pretty::pretty_format_batches;
    use parquet::arrow::ArrowWriter;

    fn load(
        schema: Schema,
        headers: &[(&str, &str)],
        columns: Vec<(&str, ArrayRef)>,
    ) -> Result<(u64, Rejects, String)> {
        let fields: Vec<Field> =
            columns.iter().map(|(name, array)| Field::new(*name, array.data_type().clone(), true)).collect();
        let arrays = columns.into_iter().map(|(_, array)| array).collect();
        let batch = RecordBatch::try_new(Arc::new(arrow::datatypes::Schema::new(fields)), arrays).unwrap();
        let file = tempfile::tempfile().unwrap();
        let mut writer = ArrowWriter::try_new(file.try_clone().unwrap(), batch.schema(), None).unwrap();
        writer.write(&batch).unwrap();
        writer.close().unwrap();
        let options =
            Options::parse(|name| headers.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_bytes()))?;
        let mut batches = Vec::new();
        let (total, rejects) = read(file, &Arc::new(schema), &options, |batch| {
            batches.push(batch);
            Ok(())
        })?;
        Ok((total, rejects, pretty_format_batches(&batches).unwrap().to_string()))
    }

    fn ids(values: Vec<Option<i64>>) -> ArrayRef {
        Arc::new(Int64Array::from(values))
    }

    fn names(values: Vec<Option<&str>>) -> ArrayRef {
        Arc::new(StringArray::from(values))
    }

    #[test]
    fn values_convert_when_they_survive_it() {
        let columns = vec![
            ("NAME", names(vec![Some("a"), None, Some("twenty characters and more"), Some("d")])),
            ("id", ids(vec![Some(1), Some(2), Some(3), Some(1 << 40)])),
        ];
        let (total, rejects, rows) = load(schema(), &[], columns).unwrap();
        assert_eq!((total, rejects.count()), (4, 2));
        assert!(rows.contains("| 1  | a") && rows.contains("| 2  |") && !rows.contains("| 3"), "{rows}");
        assert!(rejects.text().contains("'1099511627776' is not a value of type int. row 4"), "{}", rejects.text());
        assert!(rejects.text().contains("26 bytes, 20 are allowed"));
    }

    #[test]
    fn nulls_and_missing_columns() {
        let (_, rejects, _) = load(schema(), &[], vec![("id", ids(vec![None]))]).unwrap();
        assert!(rejects.first().unwrap().contains("NULL is not allowed"));
        let error = load(schema(), &[], vec![("name", names(vec![Some("a")]))]).unwrap_err();
        assert!(error.message().contains("column 'id'"), "{error}");
        let both = || vec![("id", ids(vec![Some(1)])), ("name", names(vec![Some("a")]))];
        let (_, _, rows) = load(schema(), &[("columns", "id")], both()).unwrap();
        assert!(!rows.contains('a') || !rows.contains("| a"), "{rows}");
        assert!(load(schema(), &[("columns", "id,x")], both()).unwrap_err().message().contains("no column 'x'"));
    }

    #[test]
    fn columns_are_computed_and_instants_are_times_of_a_zone() {
        let mut wide = schema();
        wide.columns[1].kind = ColumnType::DateTime { scale: 0 };
        let zoned = |values| -> ArrayRef { Arc::new(TimestampMillisecondArray::from(values).with_timezone("UTC")) };
        let columns = || vec![("n", ids(vec![Some(1), Some(2)])), ("at", zoned(vec![0_i64, 1_000]))];
        let headers = [("columns", "n, at, id = n * 3, name = at"), ("timezone", "+02:00")];
        let (total, rejects, rows) = load(wide, &headers, columns()).unwrap();
        assert_eq!((total, rejects.count()), (2, 0), "{}", rejects.text());
        assert!(rows.contains("| 3  | 1970-01-01T02:00:00") && rows.contains("| 6  | 1970-01-01T02:00:01"), "{rows}");
        let headers = [("columns", "n, at, id = if(n = 1, 1, 'x'), name = date_format(at, '%s')")];
        let (_, rejects, rows) = load(schema(), &headers, columns()).unwrap();
        assert!(rows.contains("| 1  | 00") && rejects.count() == 1, "{rows}");
        assert!(rejects.text().contains("'x' is not a value of type int. row 2"), "{}", rejects.text());
    }

    #[test]
    fn families_do_not_mix_and_digits_are_not_lost() {
        let error = load(schema(), &[], vec![("id", names(vec![Some("1")]))]).unwrap_err();
        assert!(error.message().contains("column 'id' is int"), "{error}");
        let mut wide = schema();
        wide.columns[0].kind = ColumnType::Decimal { precision: 6, scale: 2 };
        wide.columns[1].kind = ColumnType::DateTime { scale: 0 };
        let floats: ArrayRef = Arc::new(Float64Array::from(vec![1.25, 1.255, 3.0]));
        let times: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![1_000, 2_000, 3_001]));
        let (total, rejects, rows) = load(wide, &[], vec![("id", floats), ("name", times)]).unwrap();
        assert_eq!((total, rejects.count()), (3, 2), "{rows}\n{}", rejects.text());
        assert!(rows.contains("1.25") && rows.contains("1970-01-01T00:00:01"), "{rows}");
    }

    #[test]
    fn garbage_is_refused() {
        let file = tempfile::tempfile().unwrap();
        let options = Options::parse(|_| None).unwrap();
        let error = read(file, &Arc::new(schema()), &options, |_| Ok(())).unwrap_err();
        assert!(error.message().contains("not a readable Parquet file"), "{error}");
    }
}
