//! Which encodings files get, and that Coffer, pyarrow and DuckDB read every type back from them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use coffer_rowset::FileWriter;
use coffer_table::nested::{Container, Nested, StructField};
use coffer_table::{BatchBuilder, Column, ColumnType, Model, Past, Schema};
use parquet::arrow::arrow_reader::{ParquetRecordBatchReaderBuilder, RowSelection, RowSelectionPolicy};
use parquet::basic::Encoding;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

fn random(row: usize) -> i64 {
    twox_hash::XxHash64::oneshot(1, &row.to_le_bytes()).cast_signed()
}

/// A table whose values are given as text by `cell(row, column)`.
fn table(kinds: &[ColumnType], rows: usize, cell: impl Fn(usize, usize) -> Option<String>) -> (Schema, RecordBatch) {
    let columns = kinds.iter().enumerate().map(|(at, kind)| Column::new(&format!("c.{at}"), *kind)).collect();
    let schema = Schema { model: Model::Duplicate, columns, past: Past::default() };
    let mut builder = BatchBuilder::new(&schema);
    for row in 0..rows {
        for (column, kind) in kinds.iter().enumerate() {
            let text = cell(row, column);
            assert!(builder.push(column, text.as_deref().map(str::as_bytes)).is_ok(), "{kind}: {text:?}");
        }
        builder.end_row();
    }
    let batch = builder.finish().unwrap();
    (schema, batch)
}

fn write(mut writer: FileWriter, rows: &RecordBatch) -> PathBuf {
    for first in (0..rows.num_rows()).step_by(1_000) {
        writer.write(&rows.slice(first, 1_000.min(rows.num_rows() - first))).unwrap();
    }
    let path = writer.path().to_owned();
    assert_eq!(writer.finish().unwrap().rows, rows.num_rows() as u64);
    path
}

/// The same rows as a tablet's file and as a portable one.
fn write_both(dir: &Path, (schema, rows): &(Schema, RecordBatch)) -> [PathBuf; 2] {
    [FileWriter::create(dir, schema), FileWriter::create_portable(dir, schema)].map(|new| write(new.unwrap(), rows))
}

fn open(path: &Path) -> ParquetRecordBatchReaderBuilder<File> {
    ParquetRecordBatchReaderBuilder::try_new(File::open(path).unwrap()).unwrap()
}

fn uses(path: &Path, column: usize, encoding: Encoding) -> bool {
    open(path).metadata().row_group(0).column(column).encodings().any(|used| used == encoding)
}

fn every_type() -> Vec<ColumnType> {
    use ColumnType::*;
    let mut kinds = vec![Boolean, TinyInt, SmallInt, Int, BigInt, LargeInt, Float, Double, Date, String, Json, Variant];
    kinds.extend([DateTime { scale: 6 }, Char { length: 60 }, Varchar { length: 60 }, Binary { length: 60 }]);
    kinds.extend([1, 9, 10, 18, 19, 38].map(|precision| Decimal { precision, scale: 1 }));
    let fields = vec![StructField { name: "a".to_owned(), kind: BigInt }];
    let containers =
        [Container::Array(BigInt), Container::Map { key: String, value: BigInt }, Container::Struct(fields)];
    kinds.extend(containers.map(|container| Nested(self::Nested::new(container).unwrap())));
    kinds
}

/// Maps the range of `i64` to the range of `kind`, so that the extremes of one give those of the other.
fn value(kind: ColumnType, n: i64) -> String {
    let pick = |least: &str, greatest: &str, other: String| match n {
        i64::MIN => least.to_owned(),
        i64::MAX => greatest.to_owned(),
        _ => other,
    };
    let digits = |count: u8| {
        let most = 10_i128.pow(count.into()) - 1;
        pick(&format!("-{most}"), &most.to_string(), (i128::from(n) % most).to_string())
    };
    let day = || format!("{:04}-03-{:02}", n.rem_euclid(9_973), 1 + n.rem_euclid(31));
    match kind {
        ColumnType::Boolean => (n & 1).to_string(),
        ColumnType::TinyInt => (n >> 56).to_string(),
        ColumnType::SmallInt => (n >> 48).to_string(),
        ColumnType::Int => (n >> 32).to_string(),
        ColumnType::BigInt | ColumnType::Json | ColumnType::Variant => n.to_string(),
        ColumnType::LargeInt => digits(38),
        ColumnType::Decimal { precision, .. } => format!("{}e-1", digits(precision)),
        ColumnType::Float | ColumnType::Double => pick("-inf", "nan", format!("-{}e-40", n.unsigned_abs())),
        ColumnType::Date => pick("0000-01-01", "9999-12-31", day()),
        ColumnType::DateTime { .. } => pick("0000-01-01", "9999-12-31 23:59:59.999999", day()),
        ColumnType::Nested(nested) if matches!(nested.container(), Container::Array(_)) => format!("[{n}, null]"),
        ColumnType::Nested(_) => format!("{{\"a\":{n}}}"),
        ColumnType::Char { .. } | ColumnType::Varchar { .. } | ColumnType::String | ColumnType::Binary { .. } => {
            pick("", &"\u{10ffff}".repeat(9), format!("grüß€\0{n}"))
        }
    }
}

/// Tables of every type, with values that lead to each encoding and to its edge cases.
fn cases() -> Vec<(Schema, RecordBatch)> {
    fn extreme(row: usize) -> Option<i64> {
        [Some(i64::MIN), Some(i64::MAX), None, Some(0), Some(i64::MIN)][row % 5]
    }
    let mixed = |row| if row % 200 < 5 { extreme(row) } else { Some(random(row)) };
    let case = |copies: usize, rows: usize, number: &dyn Fn(usize) -> Option<i64>| {
        let kinds = every_type().repeat(copies);
        table(&kinds, rows, |row, column| number(row).map(|n| value(kinds[column], n)))
    };
    let mut all = Vec::from([0, 1, 5, 127, 128, 130, 258].map(|rows| case(1, rows, &mixed)));
    all.extend([
        case(1, 5, &|_| None),
        case(1, 300, &|_| None),
        case(1, 300, &extreme),
        case(1, 300, &|row| (row == 7).then_some(i64::MIN)),
        // Equal deltas that overflow.
        case(1, 300, &|row| Some((row as i64).wrapping_mul(1_000_000_007 << 32))),
        // More columns than may use delta encodings.
        case(4, 300, &mixed),
        // The second page has only NULLs.
        case(1, 44_000, &|row| if (300..43_900).contains(&row) { None } else { mixed(row) }),
    ]);
    all
}

#[test]
fn every_type_reads_back_whole_and_with_skipped_rows() {
    let dir = tempfile::tempdir().unwrap();
    for (number, (schema, rows)) in cases().into_iter().enumerate() {
        let path = write(FileWriter::create(dir.path(), &schema).unwrap(), &rows);
        assert_eq!(open(&path).schema().fields(), rows.schema().fields());
        for step in [1, 3, 97] {
            let keep = BooleanArray::from_iter((1..=rows.num_rows()).map(|row| Some(row % step == 0)));
            let expected = filter_record_batch(&rows, &keep).unwrap();
            let reader = open(&path).with_row_selection(RowSelection::from_filters(&[keep]));
            let reader = reader.with_row_selection_policy(RowSelectionPolicy::Selectors).build().unwrap();
            let read: Vec<RecordBatch> = reader.map(Result::unwrap).collect();
            assert!(concat_batches(&rows.schema(), &read).unwrap() == expected, "case {number}, step {step}");
        }
    }
}

#[test]
fn pyarrow_and_duckdb_read_the_same_as_from_portable_files() {
    let python = || Command::new(coffer_stdx::testing::python());
    if !python().args(["-c", "import duckdb, pyarrow"]).output().is_ok_and(|output| output.status.success()) {
        return coffer_stdx::testing::not_installed("duckdb or pyarrow");
    }
    let dir = tempfile::tempdir().unwrap();
    let pairs = cases().into_iter().flat_map(|case| write_both(dir.path(), &case));
    let output = python().args(["-c", include_str!("compare_files.py")]).args(pairs).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn encodings_follow_the_type_and_the_repeats() {
    type Values = fn(usize) -> i64;
    let columns: [(ColumnType, Values, Encoding); 9] = [
        (ColumnType::BigInt, |row| row as i64 / 4, Encoding::DELTA_BINARY_PACKED),
        (ColumnType::BigInt, |row| random(row) % 500_000, Encoding::DELTA_BINARY_PACKED),
        (ColumnType::BigInt, |row| random(row) % 1_000, Encoding::RLE_DICTIONARY),
        (ColumnType::BigInt, |_| 7, Encoding::RLE_DICTIONARY),
        (ColumnType::Int, |row| row as i64, Encoding::BYTE_STREAM_SPLIT),
        (ColumnType::Double, random, Encoding::PLAIN),
        (ColumnType::String, random, Encoding::DELTA_LENGTH_BYTE_ARRAY),
        (ColumnType::String, |row| row as i64 / 4, Encoding::RLE_DICTIONARY),
        // Most values of the sample are distinct, but a row group repeats them.
        (ColumnType::String, |row| random(row) % 10_000, Encoding::RLE_DICTIONARY),
    ];
    let dir = tempfile::tempdir().unwrap();
    let rows = table(&columns.map(|column| column.0), 10_000, |row, at| Some(columns[at].1(row).to_string()));
    let [chosen, portable] = write_both(dir.path(), &rows);
    for (at, (.., encoding)) in columns.into_iter().enumerate() {
        assert!(uses(&chosen, at, encoding) && uses(&portable, at, Encoding::RLE_DICTIONARY), "column {at}");
        assert_eq!(uses(&chosen, at, Encoding::RLE_DICTIONARY), encoding == Encoding::RLE_DICTIONARY, "column {at}");
    }
}

#[test]
fn encoder_buffers_do_not_split_the_row_groups_of_a_wide_table() {
    let dir = tempfile::tempdir().unwrap();
    let (schema, rows) = table(&[ColumnType::BigInt; 100], 2_000, |row, _| Some(row.to_string()));
    let path = write(FileWriter::create(dir.path(), &schema).unwrap(), &rows);
    assert_eq!(open(&path).metadata().num_row_groups(), 1);
}

#[test]
fn a_tiny_file_has_little_overhead() {
    let payload = |row: usize| (0..63).map(|at| format!("{:016x}", random(row * 63 + at))).collect();
    let kinds = [ColumnType::Int, ColumnType::BigInt, ColumnType::String];
    let rows = table(&kinds, 5, |row, at| Some([0.to_string(), random(row).to_string(), payload(row)][at].clone()));
    let dir = tempfile::tempdir().unwrap();
    let overhead = write_both(dir.path(), &rows).map(|path| path.metadata().unwrap().len() - 5 * 64 * 8);
    assert!(overhead[0] + 250 < overhead[1], "{overhead:?}");
}
