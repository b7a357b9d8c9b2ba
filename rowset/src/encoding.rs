//! Chooses each column's Parquet encoding from a file's first rows. `docs/design/tablets.md` gives the reasons.

use crate::limits::{MAX_DELTA_COLUMNS, PAGE_BYTES, ROW_GROUP_ROWS, SAMPLE_ROWS};
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Schema};
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::schema::types::ColumnPath;
use twox_hash::XxHash64;

/// A file with fewer rows does not fill one block of the delta encodings.
const TINY_FILE_ROWS: usize = 128;
/// Length of the minimum and maximum of a string column in a tiny file.
const TINY_STATISTICS_BYTES: usize = 8;
/// A smaller column is not compressed, because a zstd frame would make it larger.
const MIN_COMPRESSED_BYTES: usize = 64;
/// A column whose sampled values occur this often on average gets a dictionary, even if it is sorted.
const FREQUENT_OCCURRENCES: usize = 32;
/// The zstd level of mostly distinct strings, the only columns where a level above 1 saves much.
const STRING_LEVEL: i32 = 3;

fn zstd(level: i32) -> Compression {
    // The levels are valid, so the default is never used.
    Compression::ZSTD(ZstdLevel::try_new(level).unwrap_or_default())
}

/// Dictionary and plain encoding only, which every Parquet reader supports.
pub(crate) fn portable() -> WriterPropertiesBuilder {
    WriterProperties::builder()
        .set_compression(zstd(1))
        .set_max_row_group_row_count(Some(ROW_GROUP_ROWS))
        .set_data_page_size_limit(PAGE_BYTES)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_created_by("coffer".to_owned())
}

/// The properties of a tablet's file that starts with the batches `first` and is expected to have `rows` rows.
pub(crate) fn choose(schema: &Schema, first: &[RecordBatch], rows: usize) -> WriterProperties {
    let is_tiny = rows < TINY_FILE_ROWS;
    let mut properties = portable().set_offset_index_disabled(true);
    if is_tiny {
        properties = properties.set_statistics_truncate_length(Some(TINY_STATISTICS_BYTES));
    }
    let mut delta_columns = 0;
    for (at, field) in schema.fields().iter().enumerate().filter(|(_, field)| !field.data_type().is_nested()) {
        let (path, kind) = (ColumnPath::new(vec![field.name().clone()]), field.data_type());
        let sample = Sample::of(first, at);
        if is_tiny && sample.bytes < MIN_COMPRESSED_BYTES {
            properties = properties.set_column_compression(path.clone(), Compression::UNCOMPRESSED);
        }
        // Within one page of a tiny file, zstd removes repeats for less than a dictionary page costs.
        let encoding = if is_tiny && sample.bytes < PAGE_BYTES {
            Encoding::PLAIN
        } else if sample.favours_dictionary(kind, rows.min(ROW_GROUP_ROWS)) {
            continue;
        } else {
            without_dictionary(kind, delta_columns < MAX_DELTA_COLUMNS)
        };
        if encoding == Encoding::DELTA_LENGTH_BYTE_ARRAY {
            properties = properties.set_column_compression(path.clone(), zstd(STRING_LEVEL));
        }
        delta_columns +=
            usize::from(matches!(encoding, Encoding::DELTA_BINARY_PACKED | Encoding::DELTA_LENGTH_BYTE_ARRAY));
        properties = properties.set_column_dictionary_enabled(path.clone(), false).set_column_encoding(path, encoding);
    }
    properties.build()
}

fn without_dictionary(kind: &DataType, allow_delta: bool) -> Encoding {
    use DataType::{Binary, Date32, Decimal128, Int8, Int16, Int32, Int64, Timestamp, Utf8};
    match kind {
        // Not `Int32`: the Parquet reader fails when it skips equal deltas whose sum overflows 32 bits.
        Int8 | Int16 | Int64 | Date32 | Timestamp(..) | Decimal128(..=18, _) if allow_delta => {
            Encoding::DELTA_BINARY_PACKED
        }
        Int8 | Int16 | Int32 | Int64 | Date32 | Timestamp(..) | Decimal128(..=18, _) => Encoding::BYTE_STREAM_SPLIT,
        Utf8 | Binary if allow_delta => Encoding::DELTA_LENGTH_BYTE_ARRAY,
        _ => Encoding::PLAIN,
    }
}

/// Counts over the first [`SAMPLE_ROWS`] rows of a column. All but `rows` ignore NULLs.
#[derive(Debug)]
struct Sample {
    rows: usize,
    values: usize,
    bytes: usize,
    /// Sequences of equal adjacent values.
    runs: usize,
    distinct: usize,
}

impl Sample {
    fn of(batches: &[RecordBatch], column: usize) -> Sample {
        let (mut hashes, mut rows, mut bytes) = (Vec::new(), 0, 0);
        for array in batches.iter().filter_map(|batch| batch.columns().get(column)) {
            let array = array.slice(0, array.len().min(SAMPLE_ROWS - rows));
            rows += array.len();
            for_each_value(&array, |value| {
                bytes += value.len();
                hashes.push(XxHash64::oneshot(0, value));
            });
        }
        let values = hashes.len();
        hashes.dedup();
        let runs = hashes.len();
        hashes.sort_unstable();
        hashes.dedup();
        Sample { rows, values, bytes, runs, distinct: hashes.len() }
    }

    /// Whether a row group of `group_rows` rows would use each dictionary entry often enough.
    fn favours_dictionary(&self, kind: &DataType, group_rows: usize) -> bool {
        if self.distinct * FREQUENT_OCCURRENCES <= self.values {
            return true;
        }
        // A run of equal numbers counts once, because it is cheap in every encoding.
        let (draws, min_uses) = if kind.is_primitive() { (self.runs, 4) } else { (self.values, 2) };
        // As in the birthday problem, n draws from p values give about n² / 2p repeats.
        let population = (draws * self.distinct).checked_div(2 * (draws - self.distinct));
        population.is_some_and(|population| population.max(self.distinct) * min_uses <= draws * group_rows / self.rows)
    }
}

/// Visits the bytes of each value that is not NULL. Skips booleans, for which there is no choice of encoding.
fn for_each_value(array: &dyn Array, mut visit: impl FnMut(&[u8])) {
    if let Some(strings) = array.as_string_opt::<i32>() {
        strings.iter().flatten().for_each(|value| visit(value.as_bytes()));
    } else if let Some(binaries) = array.as_binary_opt::<i32>() {
        binaries.iter().flatten().for_each(visit);
    } else if let Some(width) = array.data_type().primitive_width() {
        let data = array.to_data();
        let values = data.buffers()[0].chunks_exact(width).skip(data.offset()).take(data.len());
        values.enumerate().filter(|(row, _)| data.is_valid(*row)).for_each(|(_, value)| visit(value));
    }
}
