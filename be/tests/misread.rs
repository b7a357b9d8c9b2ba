//! Load files that are easy to misread: each gives the right rows, counted rejects, or an error that names the cause.
#![allow(clippy::unwrap_used, reason = "tests")]

use arrow::array::{
    ArrayRef, BinaryArray, Date32Array, NullArray, RecordBatch, TimestampMicrosecondArray, TimestampNanosecondArray,
};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use coffer_be::load::stream::columnar;
use coffer_be::load::stream::json::rows::JsonParser;
use coffer_be::load::stream::options::{Format, Options};
use coffer_be::load::stream::text::TextParser;
use coffer_stdx::Result;
use coffer_table::{Column, ColumnType, Model, Past, Schema};
use parquet::arrow::ArrowWriter;
use parquet::data_type::{Int96, Int96Type};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use std::io::Write;
use std::sync::Arc;

type Header = (&'static str, &'static str);

const TEXT: ColumnType = ColumnType::Varchar { length: 200 };
const DATETIME: ColumnType = ColumnType::DateTime { scale: 6 };
const NAMES: Header = ("format", "csv_with_names");
const TYPES: Header = ("format", "csv_with_names_and_types");
const JSON: Header = ("format", "json");
const PARQUET: Header = ("format", "parquet");
const QUOTED: Header = ("enclose", "\"");
const SKIP: Header = ("skip_lines", "1");

/// Load into a table `(k text, v kind)`. Returns the rows as `k/v`, then the number of rejected rows if there are any.
fn load(kind: ColumnType, headers: &[Header], file: &[u8]) -> Result<String> {
    let headers = [headers, &[("column_separator", ",")]].concat();
    let options =
        Options::parse(|name| headers.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_bytes()))?;
    let columns = vec![Column::new("k", TEXT), Column::new("v", kind)];
    let schema = Arc::new(Schema { columns, model: Model::Duplicate, past: Past::default() });
    let mut rows = Vec::new();
    let mut emit = |batch: RecordBatch| -> Result<()> {
        let format = FormatOptions::new().with_null("-");
        let k = ArrayFormatter::try_new(batch.column(0), &format).unwrap();
        let v = ArrayFormatter::try_new(batch.column(1), &format).unwrap();
        rows.extend((0..batch.num_rows()).map(|row| format!("{}/{}", k.value(row), v.value(row))));
        Ok(())
    };
    let (_, rejects) = match options.format {
        Format::Csv => {
            let mut parser = TextParser::new(schema, &options)?;
            file.chunks(3).try_for_each(|chunk| parser.feed(chunk, &mut emit))?;
            parser.finish(&mut emit)?
        }
        Format::Json(_) => {
            let mut parser = JsonParser::new(schema, &options)?;
            parser.feed(file, &mut emit)?;
            parser.finish(&mut emit)?
        }
        Format::Parquet => {
            let mut spooled = tempfile::tempfile()?;
            spooled.write_all(file)?;
            columnar::read(spooled, &schema, &options, &mut emit)?
        }
    };
    if rejects.count() > 0 {
        rows.push(format!("rejected:{}", rejects.count()));
    }
    Ok(rows.join(" "))
}

#[track_caller]
fn loads(headers: &[Header], file: impl AsRef<[u8]>, rows: &str) {
    assert_eq!(load(TEXT, headers, file.as_ref()).unwrap(), rows);
}

#[track_caller]
fn fails(headers: &[Header], file: impl AsRef<[u8]>, cause: &str) {
    let error = load(TEXT, headers, file.as_ref()).unwrap_err();
    assert!(error.message().contains(cause), "{cause}: {error}");
}

fn parquet_file(values: ArrayRef) -> Vec<u8> {
    let batch = RecordBatch::try_from_iter_with_nullable([("v", values, true)]).unwrap();
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

#[test]
fn a_header_is_not_confused_with_data() {
    loads(&[NAMES], "\n \r\nk,v\n1,a\n", "1/a");
    loads(&[TYPES], "\nk,v\n\nint,text\n1,a\n", "1/a");
    loads(&[NAMES], "other,names\n1,a", "1/a");
    loads(&[NAMES], "k,v", "");
    loads(&[NAMES], "", "");
    loads(&[SKIP], "\n1,a\n", "1/a");
    loads(&[NAMES, SKIP], "title\nother,names\n1,a\n", "1/a");
    loads(&[NAMES, SKIP], "title,\nK,V\n1,a\n", "1/a");
    fails(&[NAMES, SKIP], "k,v\n1,a\n2,b\n", "skip_lines");
    fails(&[NAMES, ("skip_lines", "5")], "k,v\n1,a\n", "skip_lines");
    fails(&[TYPES, SKIP], "k,v\nint,text\n1,a\n", "skip_lines");
    fails(&[TYPES], "k,v\nx,y\nz,w\n", "not types");
    loads(&[TYPES], "k,v\ndecimal(9,2),text\n1,a\n", "1/a");
    fails(&[NAMES], r#"[{"k":1},{"k":2}]"#, "check format");
    fails(&[TYPES], "k,v\n1,a\n2,b\n", "not types");
    loads(&[NAMES], "v,k\na,1\n", "a/1");
    loads(&[NAMES, ("columns", "v,k")], "v,k\na,1\n", "1/a");
    loads(&[NAMES, ("columns", "k,v")], "v,k\na,1\n", "a/1");
}

#[test]
fn a_wrong_line_delimiter_fails_the_load() {
    for header in [NAMES, TYPES, SKIP] {
        fails(&[header], "k,v\r1,a\r", "line_delimiter");
        fails(&[header], "k,v\r1,a\n2,b\n", "line_delimiter");
        fails(&[header], "k,v;1,a;2,b", "line_delimiter");
        fails(&[header, QUOTED], "\"k\",\"v\"\r\"1\",\"a\"\r", "line_delimiter");
        fails(&[header, ("line_delimiter", "\\r\\n")], "k,v\n1,a\n", "line_delimiter");
    }
    fails(&[("columns", "k")], "1\r2\r", "line_delimiter");
    fails(&[("line_delimiter", "\\r")], "1,a\r\n2,b", "line_delimiter");
    loads(&[NAMES, ("line_delimiter", "\\r")], "k,v\r1,a\r", "1/a");
    loads(&[NAMES, QUOTED], "k,\"two\nlines\"\n1,a\rb\n", "1/a\rb");
}

#[test]
fn a_stray_quote_swallows_no_rows() {
    fails(&[QUOTED], "0,z\n1,\"a\n2,b\n3,\"c\"\n", "record 2");
    fails(&[QUOTED, NAMES], "k,\"v\n1,\"a\"\n2,b\n", "quote");
    loads(&[QUOTED], "1,\"a \"b\" c\"\n2,\"d\ne\"\n3,5\"\n", "2/d\ne 3/5\" rejected:1");
}

#[test]
fn other_encodings_and_formats_are_not_read_as_csv() {
    for text in ["k,v\n1,a", "\u{feff}k,v\n1,a", "ключ,город\nодин,Москва", "编号,城市\n甲,上海"]
    {
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            fails(&[NAMES], text.encode_utf16().flat_map(encode).collect::<Vec<u8>>(), "UTF-16");
        }
        for encode in [u32::to_le_bytes, u32::to_be_bytes] {
            fails(&[NAMES], text.chars().map(u32::from).flat_map(encode).collect::<Vec<u8>>(), "UTF-32");
        }
    }
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"k,v\n1,a\n").unwrap();
    fails(&[NAMES], gzip.finish().unwrap(), "compress_type:gz");
    fails(&[NAMES], zstd::stream::encode_all(&b"k,v\n1,a\n"[..], 1).unwrap(), "compress_type:zstd");
    fails(&[NAMES], parquet_file(Arc::new(Date32Array::from(vec![1]))), "format:parquet");
    fails(&[SKIP], b"\xcb\xd6\x29\xe3", "compress_type");
    loads(&[], "PAR1,a\0\n2,b\0\0\0\n", "PAR1/a\0 2/b\0\0\0");
    loads(&[("column_separator", "\\x00")], "a\0b\nc\0d\n", "a/b c/d");
}

#[test]
fn json_that_matches_no_column_is_rejected() {
    loads(&[JSON], "{\"rows\": [{\"k\": 1}]}\n{}\n{\"k\": null}\n{\"v\": 2}", "-/- -/2 rejected:2");
    loads(&[JSON, ("jsonpaths", r#"["$.x", "$.y"]"#)], "{\"k\": 1}\n{\"y\": 2}", "-/2 rejected:1");
}

#[test]
fn a_lone_surrogate_does_not_consume_the_next_character() {
    loads(&[JSON], r#"{"k": "\ud83d\u0041", "v": "\ud83d\ude00"}"#, "\u{fffd}A/😀");
}

#[test]
fn int96_timestamps_do_not_wrap() {
    // Julian day and nanoseconds of that day.
    let times = [(5_373_484_u32, 86_399_000_000_000_u64), (1_721_426, 0), (2_440_588, 1_500), (215_944_571, 0)];
    let values = times.map(|(day, nanos)| Int96::from(vec![nanos as u32, (nanos >> 32) as u32, day]));
    let schema = Arc::new(parse_message_type("message m { optional int96 v; }").unwrap());
    let mut writer = SerializedFileWriter::new(Vec::new(), schema, Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<Int96Type>().write_batch(&values, Some(&[1, 0, 1, 1, 1]), None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    assert_eq!(
        load(DATETIME, &[PARQUET], &writer.into_inner().unwrap()).unwrap(),
        "-/9999-12-31T23:59:59 -/- -/0001-01-01T00:00:00 -/1970-01-01T00:00:00.000002 rejected:1"
    );
}

#[test]
fn parquet_dates_outside_the_calendar_are_rejected() {
    let days = parquet_file(Arc::new(Date32Array::from(vec![2_932_896, 2_932_897, i32::MIN])));
    assert_eq!(load(ColumnType::Date, &[PARQUET], &days).unwrap(), "-/9999-12-31 rejected:2");
    let east = [PARQUET, ("timezone", "+02:00")];
    let micros = TimestampMicrosecondArray::from(vec![0, 253_402_300_799_000_000, i64::MAX]).with_timezone("UTC");
    assert_eq!(load(DATETIME, &east, &parquet_file(Arc::new(micros))).unwrap(), "-/1970-01-01T02:00:00 rejected:2");
    let nanos = TimestampNanosecondArray::from(vec![i64::MAX]).with_timezone("UTC");
    assert_eq!(load(DATETIME, &east, &parquet_file(Arc::new(nanos))).unwrap(), "-/2262-04-12T01:47:16.854776");
}

#[test]
fn expressions_see_the_values_of_parquet_columns() {
    let headers = [PARQUET, ("columns", "v, k = upper(v)")];
    loads(&headers, parquet_file(Arc::new(BinaryArray::from_iter_values(["ab"]))), "AB/ab");
    loads(&headers, parquet_file(Arc::new(NullArray::new(1))), "-/-");
}

#[test]
fn parquet_page_checksums_are_verified() {
    // The Rust writer has no checksums. This is one uncompressed value, written by PyArrow with `write_page_checksum`.
    let mut file = include_bytes!("data/checksum.parquet").to_vec();
    loads(&[PARQUET], &file, "-/intact");
    let at = file.windows(6).position(|bytes| bytes == b"intact").unwrap();
    file[at] ^= 1;
    fails(&[PARQUET], &file, "checksum");
}
