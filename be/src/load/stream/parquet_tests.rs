//! Parquet files that decode to far more than their size, or whose metadata is wrong.

use super::columnar;
use super::options::Options;
use super::row_group::Resources;
use crate::limits::PARSE_BYTES;
use crate::load::batches::batch_bytes;
use arrow::array::{ArrayRef, DictionaryArray, Int32Array, ListArray, RecordBatch, StringArray};
use arrow::buffer::OffsetBuffer;
use arrow::compute::concat_batches;
use arrow::datatypes::Field;
use coffer_stdx::Result;
use coffer_table::{Column, ColumnType, Model, Past, Schema};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, Encoding};
use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder, WriterVersion};
use std::io::Write;
use std::sync::Arc;

fn write(values: ArrayRef, properties: WriterPropertiesBuilder) -> Vec<u8> {
    let batch = RecordBatch::try_from_iter([("v", values)]).unwrap();
    let options = ArrowWriterOptions::new().with_properties(properties.build()).with_skip_arrow_metadata(true);
    let mut writer = ArrowWriter::try_new_with_options(Vec::new(), batch.schema(), options).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

fn read(bytes: &[u8]) -> Result<Vec<RecordBatch>> {
    let (mut file, mut batches) = (tempfile::tempfile()?, Vec::new());
    file.write_all(bytes)?;
    let table =
        Schema { columns: vec![Column::new("v", ColumnType::String)], model: Model::Duplicate, past: Past::default() };
    columnar::read(file, &Arc::new(table), &Options::parse(|_| None)?, |batch| {
        batches.push(batch);
        Ok(())
    })?;
    Ok(batches)
}

fn rows(batches: &[RecordBatch]) -> usize {
    batches.iter().map(RecordBatch::num_rows).sum()
}

/// `short` values that are short or NULL, then `long` copies of a text of 100 kB.
fn texts(short: usize, long: usize) -> ArrayRef {
    let keys: Int32Array = (0..short).map(|at| (at % 3 > 0).then_some(0)).chain(vec![Some(1); long]).collect();
    Arc::new(DictionaryArray::new(keys, Arc::new(StringArray::from(vec!["a".to_owned(), "b".repeat(100_000)]))))
}

fn lists(values: ArrayRef, length: usize) -> ArrayRef {
    let offsets = OffsetBuffer::from_lengths(vec![length; values.len() / length]);
    Arc::new(ListArray::new(Arc::new(Field::new("element", values.data_type().clone(), true)), offsets, values, None))
}

fn encoded(encoding: Encoding) -> WriterPropertiesBuilder {
    WriterProperties::builder().set_dictionary_enabled(false).set_encoding(encoding)
}

fn replace(file: &mut [u8], old: &[u8], new: &[u8]) {
    let at = file.windows(old.len()).position(|bytes| bytes == old).unwrap();
    file[at..at + new.len()].copy_from_slice(new);
}

#[track_caller]
fn assert_refused(file: &[u8], cause: &str) {
    let error = read(file).map(drop).unwrap_err();
    assert!(error.message().contains(cause), "{error}");
}

#[test]
fn batches_are_sized_by_their_decoded_bytes() {
    let version_2 = encoded(Encoding::DELTA_BYTE_ARRAY).set_writer_version(WriterVersion::PARQUET_2_0);
    let one_page = encoded(Encoding::PLAIN).set_data_page_size_limit(1 << 30);
    for properties in [WriterProperties::builder(), version_2, one_page] {
        for values in [texts(9_000, 200), lists(texts(9_000, 200), 4)] {
            let batches = read(&write(values.clone(), properties.clone())).unwrap();
            assert_eq!(rows(&batches), values.len());
            let largest = batches.iter().map(batch_bytes).max().unwrap();
            assert!((PARSE_BYTES / 2..=PARSE_BYTES).contains(&largest), "{largest}");
        }
    }
    assert_eq!(read(&write(texts(9_000, 0), WriterProperties::builder())).unwrap().len(), 2);
}

#[test]
fn an_oversized_row_or_page_is_refused_before_it_is_decoded() {
    assert_refused(&write(lists(texts(0, 400), 400), WriterProperties::builder()), "at most 1 MiB");
    // Overwrite the first page header with one that declares 1 GiB and covers the whole chunk.
    let mut file = write(Arc::new(StringArray::from(vec!["some text"])), encoded(Encoding::PLAIN));
    let end = file.windows(9).position(|bytes| bytes == b"some text").unwrap() + 9;
    file[4..15].copy_from_slice(&[0x15, 0, 0x15, 0x80, 0x80, 0x80, 0x80, 0x08, 0x15, 2 * (end as u8 - 15), 0]);
    assert_refused(&file, "at most 1 MiB");
}

#[test]
fn sizes_that_the_library_trusts_are_checked() {
    for codec in [Compression::GZIP(Default::default()), Compression::BROTLI(Default::default())] {
        let mut file = write(texts(0, 1), encoded(Encoding::PLAIN).set_compression(codec));
        assert_eq!(rows(&read(&file).unwrap()), 1);
        // The most significant byte of the first page's uncompressed size.
        file[9] = 1;
        assert_refused(&file, "larger than its header declares");
    }
    // Blocks of 128 values in 4 miniblocks, then the number of values.
    let mut file = write(texts(0, 1), encoded(Encoding::DELTA_LENGTH_BYTE_ARRAY));
    replace(&mut file, &[0x80, 1, 4, 1], &[0x80, 1, 4, 0xff]);
    assert_refused(&file, "invalid delta encoding");
}

#[test]
fn footer_faults_are_tolerated_or_named() {
    // The file's row count, followed by its list of one row group.
    let mut file = write(texts(7, 0), WriterProperties::builder());
    replace(&mut file, &[0x16, 14, 0x19, 0x1c], &[0x16, 0]);
    assert_eq!(rows(&read(&file).unwrap()), 7);
    assert_refused(&file[..file.len() - 1], "truncated");
    assert_refused(b"PARE\0\0\0\0PARE", "it is encrypted");
    assert_refused(b"PAR1\xff\x01\0\0\0PAR1", "deviates from the format");
    assert_refused(&[&vec![0; 17 << 20][..], b"\x01\0\0\x01PAR1"].concat(), "the limit is 16 MiB");
}

#[test]
fn columns_whose_pages_do_not_fit_together_are_read_in_passes() {
    let columns = (0..12).map(|at| Column::new(&format!("c{at}"), ColumnType::Int)).collect();
    let table = Arc::new(Schema { columns, model: Model::Duplicate, past: Past::default() });
    let values = (0..12).map(|at| Arc::new(Int32Array::from_iter_values(at..at + 20_000)) as ArrayRef);
    let all = RecordBatch::try_new(table.arrow(), values.collect()).unwrap();
    let properties = encoded(Encoding::PLAIN).set_max_row_group_row_count(Some(15_000)).build();
    let mut writer = ArrowWriter::try_new(tempfile::tempfile().unwrap(), all.schema(), Some(properties)).unwrap();
    writer.write(&all).unwrap();
    let (options, mut batches) = (Options::parse(|_| None).unwrap(), Vec::new());
    let keep = |batch| {
        batches.push(batch);
        Ok(())
    };
    columnar::read_within(
        writer.into_inner().unwrap(),
        &table,
        &options,
        &Resources { memory: 1 << 20, disk: None },
        keep,
    )
    .unwrap();
    assert_eq!(concat_batches(&all.schema(), &batches).unwrap(), all);
}
