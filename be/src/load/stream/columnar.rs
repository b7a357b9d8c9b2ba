//! Reads Parquet files into batches of complete rows. Columns are matched by name, and values are converted by the CSV
//! rules (see `arrays`). Invalid rows are rejected and counted.

use super::delete_sign::Signs;
use super::footer::{self, malformed};
use super::int96::with_nested_micros;
use super::options::{DELETE_SIGN, Options};
use super::row_group::{Resources, RowGroup};
use super::text::{Rules, Source, push_row};
use super::{arrays, file_zone, hints, pages};
use crate::load::rejects::Rejects;
use crate::tablet::rowset::from_arrow;
use arrow::array::timezone::Tz;
use arrow::array::{Array, ArrayRef, BooleanArray, LargeBinaryArray, RecordBatch};
use arrow::compute::{cast, filter};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use coffer_stdx::{Error, Result};
use coffer_table::{BatchBuilder, ColumnType, Model, Past, Schema, zone};
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::basic::{ConvertedType, LogicalType};
use parquet::schema::types::Type;
use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Read a whole file, passing batches to `emit`. Returns the total row count and the rejected rows.
pub fn read(
    file: File,
    schema: &Arc<Schema>,
    options: &Options,
    emit: impl FnMut(RecordBatch) -> Result<()>,
) -> Result<(u64, Rejects)> {
    read_within(file, schema, options, &Resources { memory: pages::MEMORY_BYTES, disk: None }, emit)
}

/// Like [`read`], with the given memory and disk.
pub(super) fn read_within(
    file: File,
    schema: &Arc<Schema>,
    options: &Options,
    resources: &Resources,
    emit: impl FnMut(RecordBatch) -> Result<()>,
) -> Result<(u64, Rejects)> {
    // The Parquet library panics on some inconsistent files. No state is used after a panic.
    let read = AssertUnwindSafe(|| read_all(&Arc::new(file), schema, options, resources, emit));
    let contradiction = |_| Error::invalid("not a readable Parquet file: its parts contradict each other");
    catch_unwind(read).map_err(contradiction)?
}

fn read_all(
    file: &Arc<File>,
    schema: &Arc<Schema>,
    options: &Options,
    resources: &Resources,
    mut emit: impl FnMut(RecordBatch) -> Result<()>,
) -> Result<(u64, Rejects)> {
    let metadata = with_nested_micros(footer::read(file)?).map_err(malformed)?;
    let (mut total, mut rejects) = (0_u64, Rejects::default());
    let columns = FileColumns::new(schema, &metadata, options, &mut rejects)?;
    let budget = pages::Budget { limit: resources.memory, footer: metadata.metadata().memory_size() as u64 };
    for (number, group) in metadata.metadata().row_groups().iter().enumerate() {
        let plan = pages::plan(file, group, metadata.schema(), &columns.wanted, budget)?;
        RowGroup { file, metadata: &metadata, number }.read(&plan, resources.disk.as_deref(), |batch| {
            let rows = columns.convert(schema, &batch, total, &mut rejects)?;
            total += batch.num_rows() as u64;
            drop(batch);
            if rows.num_rows() > 0 { emit(rows) } else { Ok(()) }
        })?;
    }
    Ok((total, rejects))
}

/// The mapping from a file's columns to the table's.
struct FileColumns {
    /// Indexes of the file's columns that are read, ascending.
    wanted: Vec<usize>,
    /// The columns in `wanted` that hold UUIDs to be loaded as text.
    uuids: Vec<usize>,
    /// The columns in `wanted` that hold durations to be loaded as numbers, in the file's unit.
    durations: Vec<usize>,
    names: Vec<String>,
    rules: Rules,
    zone: Tz,
    /// `zone`, or `None` if it is UTC.
    non_utc_zone: Option<Tz>,
}

impl FileColumns {
    fn new(schema: &Schema, file: &ArrowReaderMetadata, options: &Options, notes: &mut Rejects) -> Result<FileColumns> {
        let stored = file.parquet_schema().root_schema().get_fields();
        let names: Vec<String> = file.schema().fields().iter().map(|field| field.name().clone()).collect();
        let listed = options.columns.as_ref();
        if let Some(missing) = listed
            .and_then(|listed| listed.iter().find(|name| !names.iter().any(|known| known.eq_ignore_ascii_case(name))))
        {
            return Err(Error::invalid(format!("the file has no column '{missing}'; it has {}", names.join(", "))));
        }
        let is_sign = |name: &String| options.hidden_delete_sign && name.eq_ignore_ascii_case(DELETE_SIGN);
        let usable = |name: &String| {
            is_sign(name) || listed.is_none_or(|l| l.iter().any(|wanted| wanted.eq_ignore_ascii_case(name)))
        };
        // Blank out the names of columns that `columns` does not list, so that they match no table column.
        let names: Vec<String> =
            names.into_iter().map(|name| if usable(&name) { name } else { String::new() }).collect();
        let rules = Rules::new(schema, options, &names)?;
        let wanted = fields_of(rules.sources.iter().chain(&rules.markers));
        for at in &wanted {
            if let Some(kind) = unsupported(&stored[*at]) {
                return Err(Error::not_supported(format!(
                    "column '{}' has the Parquet type {kind}, which is not supported; export it as text, or leave it \
                     out with columns",
                    names[*at]
                )));
            }
        }
        let is_uuid = |at: &usize| stored[*at].get_basic_info().logical_type_ref() == Some(&LogicalType::Uuid);
        let targets = schema.columns.iter().zip(&rules.sources);
        let numeric =
            fields_of(targets.clone().filter(|(column, _)| column.kind.is_numeric()).map(|(_, source)| source));
        let is_duration = |at: &usize| matches!(file.schema().field(*at).data_type(), DataType::Duration(_));
        let durations = numeric.into_iter().filter(is_duration).collect();
        let binary = targets.filter(|(column, _)| matches!(column.kind, ColumnType::Binary { .. }));
        let binary = fields_of(binary.map(|(_, source)| source));
        let uuids = wanted.iter().copied().filter(|at| is_uuid(at) && !binary.contains(at)).collect();
        let zone_name = file_zone::choose(file.metadata().file_metadata(), &wanted, options, notes)?;
        let zone = zone::zone(&zone_name)?;
        Ok(FileColumns {
            wanted,
            uuids,
            durations,
            names,
            rules,
            zone,
            non_utc_zone: (zone_name != "UTC").then_some(zone),
        })
    }

    /// Convert a batch and return the rows that fit the table; `first` is the number of rows before the batch.
    fn convert(&self, schema: &Schema, batch: &RecordBatch, first: u64, rejects: &mut Rejects) -> Result<RecordBatch> {
        let unreadable = |at: usize, error: ArrowError| {
            Error::invalid(format!("column '{}' cannot be read: {error}", self.names[at]))
        };
        // Indexed by column position in the file.
        let mut read: Vec<Option<ArrayRef>> = vec![None; self.names.len()];
        for (&at, array) in self.wanted.iter().zip(batch.columns()) {
            let array = if self.uuids.contains(&at) {
                arrays::uuids_to_text(array)
            } else if self.durations.contains(&at) {
                cast(array, &DataType::Int64)
            } else {
                arrays::plain(array)
            };
            read[at] = Some(array.map_err(|error| unreadable(at, error))?);
        }
        let exact = schema.columns.iter().zip(&self.rules.sources).map(|(column, source)| match source {
            // With delete marker columns, skip this fast path, because the markers must be checked row by row.
            Source::Field(at) if self.rules.markers.is_empty() => {
                arrays::exact(read[*at].as_ref()?, column, self.non_utc_zone)
            }
            Source::Field(_) | Source::Default(_) | Source::Computed(_) => None,
        });
        let exact: Vec<Option<ArrayRef>> = exact.collect();
        let parsed: Vec<usize> = (0..exact.len()).filter(|column| exact[*column].is_none()).collect();
        if parsed.is_empty() {
            return RecordBatch::try_new(schema.arrow(), exact.into_iter().flatten().collect()).map_err(from_arrow);
        }

        self.warn_of_rounding(schema, &parsed, &read, rejects);
        let mut fields: Vec<Option<LargeBinaryArray>> = vec![None; read.len()];
        let sources = parsed.iter().map(|column| &self.rules.sources[*column]);
        for at in fields_of(sources.chain(&self.rules.markers)) {
            let printed = read[at].as_ref().map(|array| arrays::to_fields(array, self.non_utc_zone));
            fields[at] = printed.transpose().map_err(|error| unreadable(at, error))?;
        }
        let columns = parsed.iter().map(|column| schema.columns[*column].clone()).collect();
        let part = Schema { columns, model: Model::Duplicate, past: Past::default() };
        let mut builder = BatchBuilder::new(&part).in_zone(self.zone);
        let (mut kept, mut signs) = (vec![true; batch.num_rows()], Signs::default());
        for (row, keep) in kept.iter_mut().enumerate() {
            let field = |at: usize| fields[at].as_ref().filter(|all| all.is_valid(row)).map(|all| all.value(row));
            match push_row(&mut builder, &self.rules, parsed.iter().copied(), field) {
                Ok(is_delete) => signs.end_row(&mut builder, is_delete),
                Err(refusal) => {
                    builder.abandon_row();
                    *keep = false;
                    rejects.add(|| {
                        let (why, number) = (refusal.describe(schema, field), first + row as u64 + 1);
                        hints::append(format!("Reason: {why}. row {number} of the file;"), refusal.hint(schema, field))
                    });
                }
            }
        }
        let (kept, mut built) = (BooleanArray::from(kept), builder.finish()?.into_parts().1.into_iter());
        let columns = exact.iter().filter_map(|exact| match exact {
            Some(array) => Some(filter(array, &kept)),
            None => built.next().map(Ok),
        });
        let columns = columns.collect::<std::result::Result<_, _>>().map_err(from_arrow)?;
        signs.attach(RecordBatch::try_new(schema.arrow(), columns).map_err(from_arrow)?)
    }

    /// A DATETIME of StarRocks has microseconds, so its table definition would lose them unnoticed.
    fn warn_of_rounding(&self, schema: &Schema, columns: &[usize], read: &[Option<ArrayRef>], notes: &mut Rejects) {
        for at in columns {
            let column = &schema.columns[*at];
            if let Source::Field(field) = self.rules.sources[*at]
                && read[field].as_ref().is_some_and(|array| arrays::loses_fraction(array, column))
            {
                notes.warn(&format!(
                    "fractions of a second were rounded in column '{}'; make it DATETIME(6) to keep them",
                    column.name
                ));
            }
        }
    }
}

/// The columns of the file that these sources read, ascending.
fn fields_of<'s>(sources: impl Iterator<Item = &'s Source>) -> Vec<usize> {
    let read = sources.flat_map(|source| match source {
        Source::Field(at) => vec![*at],
        Source::Default(_) => Vec::new(),
        Source::Computed(expression) => expression.columns(),
    });
    let mut fields: Vec<usize> = read.collect();
    fields.sort_unstable();
    fields.dedup();
    fields
}

/// Names a type in this column that the Parquet reader misreads: INTERVAL (loses months) or VARIANT (not decoded).
fn unsupported(stored: &Type) -> Option<&'static str> {
    let info = stored.get_basic_info();
    match info.logical_type_ref() {
        Some(LogicalType::Variant(_)) => Some("VARIANT"),
        _ if info.converted_type() == ConvertedType::INTERVAL => Some("INTERVAL"),
        _ if stored.is_group() => stored.get_fields().iter().find_map(|field| unsupported(field)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::testing::schema;
    use arrow::array::{Int64Array, StringArray, TimestampMillisecondArray};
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
    fn values_are_converted_if_they_fit() {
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
    fn columns_are_computed_and_instants_use_the_time_zone() {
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
    fn garbage_is_refused() {
        let file = tempfile::tempfile().unwrap();
        let options = Options::parse(|_| None).unwrap();
        let error = read(file, &Arc::new(schema()), &options, |_| Ok(())).unwrap_err();
        assert!(error.message().contains("not a readable Parquet file"), "{error}");
    }
}
