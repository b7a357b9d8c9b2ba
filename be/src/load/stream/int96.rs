//! INT96 timestamps in Parquet files, as Hive, Spark and Doris write them. They are instants in UTC, unless the file
//! embeds an Arrow schema that gives them no zone.
//!
//! The Parquet reader returns them as 64-bit nanoseconds, which wrap outside the years 1677 to 2262. In coarser units
//! it truncates, but loads must round. So a second reader reads these columns as seconds, which cannot wrap, and the
//! main reader's nanoseconds only supply the fraction. Inside lists, maps and structs they are read as microseconds.

use arrow::array::{Array, AsArray, RecordBatch, TimestampMicrosecondArray};
use arrow::compute::binary;
use arrow::datatypes::{DataType, FieldRef, Schema, TimeUnit, TimestampNanosecondType, TimestampSecondType};
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::arrow::{ARROW_SCHEMA_META_KEY, ProjectionMask};
use parquet::basic::Type;
use parquet::errors::{ParquetError, Result};
use std::fs::File;
use std::sync::Arc;

/// The time zone for INT96 columns that have none: UTC, or `None` if the file embeds an Arrow schema.
fn default_zone(metadata: &ArrowReaderMetadata) -> Option<Arc<str>> {
    let mut entries = metadata.metadata().file_metadata().key_value_metadata().into_iter().flatten();
    (!entries.any(|entry| entry.key == ARROW_SCHEMA_META_KEY)).then(|| "UTC".into())
}

/// Changes `metadata` so that INT96 values inside lists, maps and structs are read as microseconds.
pub(super) fn with_nested_micros(metadata: ArrowReaderMetadata) -> Result<ArrowReaderMetadata> {
    let leaves = metadata.parquet_schema().columns().iter();
    let nested: Vec<bool> = leaves
        .map(|leaf| leaf.physical_type() == Type::INT96 && (leaf.path().parts().len() > 1 || leaf.max_rep_level() > 0))
        .collect();
    if !nested.contains(&true) {
        return Ok(metadata);
    }
    let (mut nested, zone) = (nested.into_iter(), default_zone(&metadata));
    let fields: Vec<FieldRef> =
        metadata.schema().fields().iter().map(|field| retype(field, &mut nested, &zone)).collect();
    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    ArrowReaderMetadata::try_new(metadata.metadata().clone(), options)
}

/// Changes the chosen leaves to microsecond timestamps. `chosen` yields one flag per leaf, depth first.
fn retype(field: &FieldRef, chosen: &mut dyn Iterator<Item = bool>, zone: &Option<Arc<str>>) -> FieldRef {
    let kind = match field.data_type() {
        DataType::List(element) => DataType::List(retype(element, chosen, zone)),
        DataType::LargeList(element) => DataType::LargeList(retype(element, chosen, zone)),
        DataType::FixedSizeList(element, size) => DataType::FixedSizeList(retype(element, chosen, zone), *size),
        DataType::Map(entries, sorted) => DataType::Map(retype(entries, chosen, zone), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(|field| retype(field, chosen, zone)).collect()),
        leaf => match (chosen.next(), leaf) {
            (Some(true), DataType::Timestamp(_, own)) => {
                DataType::Timestamp(TimeUnit::Microsecond, own.as_ref().or(zone.as_ref()).cloned())
            }
            _ => leaf.clone(),
        },
    };
    Arc::new(field.as_ref().clone().with_data_type(kind))
}

/// Reads the INT96 columns of a file as seconds, in step with the main reader.
pub(super) struct Int96Columns {
    seconds: ParquetRecordBatchReader,
    /// Positions of the INT96 columns in the main reader's batches.
    positions: Vec<usize>,
    /// The zone for INT96 columns that have none.
    zone: Option<Arc<str>>,
}

impl Int96Columns {
    /// Opens a second reader for a main reader of the `wanted` columns (ascending) of a row group, in batches of `rows`.
    /// Returns `None` if no wanted column is a top-level INT96 read as nanoseconds.
    pub(super) fn open(
        file: &File,
        metadata: &ArrowReaderMetadata,
        wanted: &[usize],
        group: usize,
        rows: usize,
    ) -> Result<Option<Int96Columns>> {
        let stored = metadata.parquet_schema().root_schema().get_fields();
        let mut fields = metadata.schema().fields().to_vec();
        let mut positions = Vec::new();
        for (position, &at) in wanted.iter().enumerate() {
            let nanos = matches!(fields[at].data_type(), DataType::Timestamp(TimeUnit::Nanosecond, _));
            if nanos && stored[at].is_primitive() && stored[at].get_physical_type() == Type::INT96 {
                let kind = DataType::Timestamp(TimeUnit::Second, None);
                fields[at] = Arc::new(fields[at].as_ref().clone().with_data_type(kind));
                positions.push(position);
            }
        }
        if positions.is_empty() {
            return Ok(None);
        }
        let zone = default_zone(metadata);
        let mask = ProjectionMask::roots(metadata.parquet_schema(), positions.iter().map(|position| wanted[*position]));
        let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
        let metadata = ArrowReaderMetadata::try_new(metadata.metadata().clone(), options)?;
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file.try_clone()?, metadata);
        Ok(Some(Int96Columns {
            seconds: builder.with_row_groups(vec![group]).with_projection(mask).with_batch_size(rows).build()?,
            positions,
            zone,
        }))
    }

    /// Converts the INT96 columns of the main reader's next `batch` to microseconds. Out-of-range values saturate.
    pub(super) fn correct(&mut self, batch: &RecordBatch) -> Result<RecordBatch> {
        let seconds =
            self.seconds.next().ok_or_else(|| ParquetError::EOF("an INT96 column ends early".to_owned()))??;
        let (mut columns, mut fields) = (batch.columns().to_vec(), batch.schema().fields().to_vec());
        for (&at, seconds) in self.positions.iter().zip(seconds.columns()) {
            let nanos = batch.column(at).as_primitive::<TimestampNanosecondType>();
            let micros: TimestampMicrosecondArray =
                binary(seconds.as_primitive::<TimestampSecondType>(), nanos, to_micros)?;
            let micros = micros.with_timezone_opt(nanos.timezone().or(self.zone.as_deref()));
            fields[at] = Arc::new(fields[at].as_ref().clone().with_data_type(micros.data_type().clone()));
            columns[at] = Arc::new(micros);
        }
        Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
    }
}

fn to_micros(seconds: i64, wrapped_nanos: i64) -> i64 {
    let fraction = wrapped_nanos.wrapping_sub(seconds.wrapping_mul(1_000_000_000));
    seconds.saturating_mul(1_000_000).saturating_add((fraction + 500).div_euclid(1_000))
}
