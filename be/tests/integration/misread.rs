//! Tests loads of easily misread files: each must give the right rows, a count of rejected rows, or a clear error.

use arrow::array::{
    ArrayRef, AsArray, BinaryArray, BooleanArray, Date32Array, Decimal128Array, DictionaryArray,
    DurationMicrosecondArray, FixedSizeBinaryArray, Float64Array, Int32Array, Int64Array, Int64Builder, ListArray,
    MapBuilder, NullArray, RecordBatch, StringArray, StringBuilder, StructArray, TimestampMicrosecondArray,
    TimestampNanosecondArray, TimestampSecondArray, UInt64Array,
};
use arrow::datatypes::Int64Type;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use coffer_be::load::stream::columnar;
use coffer_be::load::stream::json::rows::JsonParser;
use coffer_be::load::stream::options::{Format, Options};
use coffer_be::load::stream::text::TextParser;
use coffer_stdx::Result;
use coffer_table::nested::{Container, Nested, StructField};
use coffer_table::{Column, ColumnType, Model, Past, Schema};
use parquet::arrow::ArrowWriter;
use parquet::data_type::{FixedLenByteArrayType, Int96, Int96Type};
use parquet::file::properties::WriterProperties;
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
    load_with_reasons(kind, headers, file).map(|(rows, _)| rows)
}

/// Like [`load`], but also returns why rows were rejected.
fn load_with_reasons(kind: ColumnType, headers: &[Header], file: &[u8]) -> Result<(String, String)> {
    load_into(Model::Duplicate, kind, headers, file)
}

fn load_into(model: Model, kind: ColumnType, headers: &[Header], file: &[u8]) -> Result<(String, String)> {
    let headers = [headers, &[("column_separator", ",")]].concat();
    let options =
        Options::parse(|name| headers.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_bytes()))?;
    let columns = vec![Column { key: model.replaces_rows(), ..Column::new("k", TEXT) }, Column::new("v", kind)];
    let schema = Arc::new(Schema { columns, model, past: Past::default() });
    let mut rows = Vec::new();
    let mut emit = |batch: RecordBatch| -> Result<()> {
        let format = FormatOptions::new().with_null("-");
        let k = ArrayFormatter::try_new(batch.column(0), &format).unwrap();
        let v = ArrayFormatter::try_new(batch.column(1), &format).unwrap();
        let deleted = |row| batch.columns().get(2).is_some_and(|signs| signs.as_boolean().value(row));
        let sign = |row| if deleted(row) { "delete:" } else { "" };
        rows.extend((0..batch.num_rows()).map(|row| format!("{}{}/{}", sign(row), k.value(row), v.value(row))));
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
    Ok((rows.join(" "), rejects.text()))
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
    loads(&[NAMES], "k,v\n  \n1,a\n \n", "1/a");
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
    fails(&[NAMES], r#"[{"k":1},{"k":2}]"#, "format:json");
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
    // Each INT96 timestamp is a Julian day number and the nanoseconds within that day.
    let times = [(5_373_484_u32, 86_399_000_000_000_u64), (1_721_426, 0), (2_440_588, 1_500), (215_944_571, 0)];
    let values = times.map(|(day, nanos)| Int96::from(vec![nanos as u32, (nanos >> 32) as u32, day]));
    let schema = Arc::new(parse_message_type("message m { optional int96 v; }").unwrap());
    let mut writer = SerializedFileWriter::new(Vec::new(), schema, Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<Int96Type>().write_batch(&values, Some(&[1, 0, 1, 1, 1]), None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    let file = writer.into_inner().unwrap();
    let east = load(DATETIME, &[PARQUET, ("timezone", "+02:00")], &file).unwrap();
    assert_eq!(east, "-/- -/0001-01-01T02:00:00 -/1970-01-01T02:00:00.000002 rejected:2");
    assert_eq!(
        load(DATETIME, &[PARQUET], &file).unwrap(),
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
    // The Rust Parquet writer has no page checksums, so PyArrow wrote this file of one uncompressed value with them.
    let mut file = include_bytes!("../data/checksum.parquet").to_vec();
    loads(&[PARQUET], &file, "-/intact");
    let at = file.windows(6).position(|bytes| bytes == b"intact").unwrap();
    file[at] ^= 1;
    fails(&[PARQUET], &file, "checksum");
}

#[test]
fn parquet_converts_like_csv() {
    fn case(array: impl arrow::array::Array + 'static, fields: &[&'static str]) -> (ArrayRef, Vec<&'static str>) {
        (Arc::new(array), fields.to_vec())
    }
    let texts = ["12", "3.0", "3.5", "", "true", "2024-01-05", "2024-01-05T23:20:30.5Z", "too long for the column"];
    let decimals = |scale| Decimal128Array::from(vec![1_200, 12_345]).with_precision_and_scale(9, scale).unwrap();
    let nanos = || TimestampNanosecondArray::from(vec![86_399_499_999_600, -1_000_000_000]);
    let cases = [
        case(StringArray::from(texts.to_vec()), &texts),
        case(FixedSizeBinaryArray::try_from_iter([b"123"].into_iter()).unwrap(), &["123"]),
        case(Int64Array::from(vec![Some(0), Some(1), None]), &["0", "1", "\\N"]),
        case(Int64Array::from(vec![1, 300, 20_240_105]), &["1", "300", "20240105"]),
        case(UInt64Array::from(vec![u64::MAX]), &["18446744073709551615"]),
        case(DictionaryArray::new(Int32Array::from(vec![1, 0]), Arc::new(Int64Array::from(vec![7, 8]))), &["8", "7"]),
        case(BooleanArray::from(vec![true, false]), &["true", "false"]),
        case(
            Float64Array::from(vec![3.0, 3.5, 0.1 + 0.2, 1e300, 2_f64.powi(60), f64::NAN]),
            &["3.0", "3.5", "0.30000000000000004", "1e300", "1152921504606846976", "NaN"],
        ),
        case(decimals(2), &["12.00", "123.45"]),
        case(decimals(4), &["0.1200", "1.2345"]),
        case(Date32Array::from(vec![19_727]), &["2024-01-05"]),
        case(nanos(), &["1970-01-01 23:59:59.499999600", "1969-12-31 23:59:59"]),
        case(nanos().with_timezone("UTC"), &["1970-01-02 01:59:59.499999600", "1970-01-01 01:59:59"]),
    ];
    let kinds = [
        ColumnType::Boolean,
        ColumnType::TinyInt,
        ColumnType::BigInt,
        ColumnType::LargeInt,
        ColumnType::Float,
        ColumnType::Double,
        ColumnType::Decimal { precision: 4, scale: 2 },
        ColumnType::Date,
        ColumnType::DateTime { scale: 0 },
        DATETIME,
        ColumnType::Varchar { length: 10 },
        TEXT,
    ];
    for (array, fields) in cases {
        let csv: String = fields.iter().map(|field| format!("\\N,{field}\n")).collect();
        let file = parquet_file(array.clone());
        for (kind, strict) in kinds.iter().flat_map(|kind| ["", "true", "false"].map(|strict| (*kind, strict))) {
            let headers = [("timezone", "+02:00"), ("strict_mode", strict), PARQUET];
            let (from_csv, from_parquet) = (load(kind, &headers[..2], csv.as_bytes()), load(kind, &headers, &file));
            assert_eq!(from_parquet.unwrap(), from_csv.unwrap(), "{} into {kind}, {strict}", array.data_type());
        }
    }
}

fn fixed_length_file(kind: &str, bytes: Vec<u8>) -> Vec<u8> {
    let message = format!("message m {{ required fixed_len_byte_array({}) v ({kind}); }}", bytes.len());
    let schema = Arc::new(parse_message_type(&message).unwrap());
    let mut writer = SerializedFileWriter::new(Vec::new(), schema, Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<FixedLenByteArrayType>().write_batch(&[bytes.into()], None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.into_inner().unwrap()
}

#[test]
fn parquet_uuids_are_text_and_intervals_are_refused() {
    loads(&[PARQUET], fixed_length_file("UUID", (0..16).collect()), "-/00010203-0405-0607-0809-0a0b0c0d0e0f");
    fails(&[PARQUET], fixed_length_file("INTERVAL", vec![1; 12]), "INTERVAL");
}

#[test]
fn zoned_timestamps_are_converted_to_the_zone_of_the_load() {
    let east = ("timezone", "Asia/Tokyo");
    assert_eq!(load(DATETIME, &[east], b"a,2024-03-01T20:00:00-03:00").unwrap(), "a/2024-03-02T08:00:00");
    assert_eq!(load(ColumnType::Date, &[east, JSON], br#"{"v":"2024-03-01T20:00:00Z"}"#).unwrap(), "-/2024-03-02");
    loads(&[east, ("columns", "k, v, v = hour(v)")], "a,2024-03-01 20:00:00 UTC", "a/5");
}

#[test]
fn json_loads_with_byte_order_marks_and_over_several_lines() {
    loads(&[JSON], "\u{feff}{\"k\":1}\r\n\u{feff}{\"k\":2}", "1/- 2/-");
    loads(&[JSON, ("strip_outer_array", "true"), ("fuzzy_parse", "true")], "\u{feff}[{\"k\":1}]", "1/-");
    loads(&[JSON], "{\n  \"k\": 1\n}\n{\n  \"v\":\n  {\"k\": 2}\n}\n", "1/- -/{\"k\": 2}");
    fails(&[JSON], "{\"k\":1}".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>(), "UTF-16");
    fails(&[JSON], zstd::stream::encode_all(&b"{}"[..], 1).unwrap(), "compress_type:zstd");
}

#[test]
fn a_wrong_option_is_named() {
    let cases: [(&[Header], &[u8], &str); 23] = [
        (&[], b"a;1\n", "column_separator:;"),
        (&[], b"\"a,b,c\"\t1\n", "column_separator:\\t"),
        (&[], b"\"a, b\",1\n", "enclose"),
        (&[], b"\"a\",\"1\"\n", "enclose"),
        (&[NAMES], b"\"k\",\"v\"\n\"a\",1\n", "enclose"),
        (&[], b"a,1\rb,2\r", "line_delimiter:\\r"),
        (&[], b"a,1,\n", "ends with a separator"),
        (&[], b"k,v\na,1\n", "format:csv_with_names"),
        (&[NAMES], b"a,1\nb,2\n", "format:csv,"),
        (&[NAMES], b"a,1\n", "format:csv,"),
        (&[NAMES], b"sep=,\nk,v\na,1\n", "skip_lines"),
        (&[], b"caf\xe9,1\n", "iconv"),
        (&[], b"a,3.5\n", "round("),
        (&[], b"a,NULL\n", "strict_mode:false"),
        (&[], b"{\"k\":\"a\",\"v\":1}\n", "format:json"),
        (&[NAMES], b"v,k\n1,a\n", "list them in columns"),
        (&[NAMES], b"k,v,more\na,1,2\n", "list them in columns"),
        (&[JSON], b"{\"v\": NaN}", "no NaN"),
        (&[JSON], b"{\"v\":1}\r{\"v\":2}\r", "read_json_by_line:false"),
        (&[JSON], b"a,1\n", "format:csv"),
        (&[JSON], b"[\n{\"k\":1},\n{\"k\":2}\n]", "strip_outer_array"),
        (&[JSON], b"{\"k\":1,\n\"v\":2}", "read_json_by_line:false"),
        (&[PARQUET], b"a,1\nb,2\nc,3\n", "format:csv"),
    ];
    for (headers, file, advice) in cases {
        let said = match load_with_reasons(ColumnType::Int, headers, file) {
            Ok((_, reasons)) => reasons.lines().next().unwrap().to_owned(),
            Err(error) => error.message().to_owned(),
        };
        assert!(said.contains(advice), "{}: {said}", file.escape_ascii());
    }
    assert_eq!(load(ColumnType::Int, &[NAMES], b"0,1\na,1\n").unwrap(), "a/1");
    assert_eq!(load(ColumnType::Int, &[NAMES], b"\"k\",\"v\"\na,1\n").unwrap(), "a/1");
    loads(&[("columns", "v"), ("column_separator", "\\t")], "{\"a\":1}\n", "-/{\"a\":1}");
}

fn nested(container: Container) -> ColumnType {
    ColumnType::Nested(Nested::new(container).unwrap())
}

#[test]
fn parquet_lists_maps_and_structs_load_into_nested_json_and_text_columns() {
    let rows = [Some(vec![Some(1), None]), None, Some(vec![]), Some(vec![Some(300)])];
    let lists = ListArray::from_iter_primitive::<Int64Type, _, _>(rows);
    let views = parquet_file(Arc::new(arrow::array::ListViewArray::from(lists.clone())));
    let lists = parquet_file(Arc::new(lists));
    loads(&[PARQUET], views, "-/[1,null] -/- -/[] -/[300]");
    let tiny = nested(Container::Array(ColumnType::TinyInt));
    assert_eq!(load(tiny, &[PARQUET], &lists).unwrap(), "-/[1, -] -/- -/[] rejected:1");
    for kind in [ColumnType::Json, TEXT] {
        assert_eq!(load(kind, &[PARQUET], &lists).unwrap(), "-/[1,null] -/- -/[] -/[300]");
    }
    let mut maps = MapBuilder::new(None, Int64Builder::new(), StringBuilder::new());
    maps.keys().append_value(7);
    maps.values().append_value("a\"b");
    maps.append(true).unwrap();
    let maps = parquet_file(Arc::new(maps.finish()));
    let map = nested(Container::Map { key: ColumnType::Int, value: TEXT });
    assert_eq!(load(map, &[PARQUET], &maps).unwrap(), "-/{7: a\"b}");
    assert_eq!(load(ColumnType::Json, &[PARQUET], &maps).unwrap(), r#"-/{"7":"a\"b"}"#);

    let structs = |member: ArrayRef| parquet_file(Arc::new(StructArray::try_from(vec![("at", member)]).unwrap()));
    let times = structs(Arc::new(TimestampMicrosecondArray::from(vec![0]).with_timezone("UTC")));
    let kind = nested(Container::Struct(vec![StructField { name: "at".to_owned(), kind: DATETIME }]));
    assert_eq!(load(kind, &[PARQUET, ("timezone", "+02:00")], &times).unwrap(), "-/{at: 1970-01-01T02:00:00}");
    fails(&[PARQUET], structs(Arc::new(BinaryArray::from_iter_values([b"\xff"]))), "column 'v' cannot be read");
}

#[test]
fn nested_int96_timestamps_do_not_wrap() {
    let message = "message m { required group v { required int32 n; required int96 at; } }";
    let schema = Arc::new(parse_message_type(message).unwrap());
    let mut writer = SerializedFileWriter::new(Vec::new(), schema, Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<parquet::data_type::Int32Type>().write_batch(&[1], None, None).unwrap();
    column.close().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<Int96Type>().write_batch(&[Int96::from(vec![0, 0, 5_373_484])], None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    loads(&[PARQUET], writer.into_inner().unwrap(), r#"-/{"n":1,"at":"9999-12-31T00:00:00Z"}"#);
}

#[test]
fn binary_columns_take_the_bytes_of_parquet_values() {
    let binary = |length| ColumnType::Binary { length };
    let file = parquet_file(Arc::new(BinaryArray::from_iter_values([&b"\xff\0"[..], b" ", b"abc"])));
    assert_eq!(load(binary(3), &[PARQUET], &file).unwrap(), "-/ff00 -/20 -/616263");
    assert_eq!(load(binary(2), &[PARQUET], &file).unwrap(), "-/ff00 -/20 rejected:1");
    let uuid = fixed_length_file("UUID", vec![0xab; 16]);
    assert_eq!(load(binary(16), &[PARQUET], &uuid).unwrap(), format!("-/{}", "ab".repeat(16)));
}

#[test]
fn json_values_keep_their_type_in_json_columns() {
    let values =
        [r#"{"a": [1.10]}"#, "12", r#""12""#, r#""a\"b""#, r#""""#, "true", "null", r#""{\"a\": 1}""#, r#""[x""#];
    let file: String = values.iter().map(|value| format!("{{\"v\": {value}}}\n")).collect();
    for kind in [ColumnType::Json, ColumnType::Variant] {
        let wanted = r#"-/{"a":[1.10]} -/12 -/"12" -/"a\"b" -/"" -/true -/- -/{"a":1} -/"[x""#;
        assert_eq!(load(kind, &[JSON], file.as_bytes()).unwrap(), wanted);
    }
    assert_eq!(load(ColumnType::Json, &[JSON, ("columns", "v, k = v")], br#"{"v":"a"}"#).unwrap(), "a/\"a\"");
    let array = nested(Container::Array(ColumnType::Int));
    assert_eq!(
        load(array, &[JSON], b"{\"v\": [1.0, null]}\n{\"v\": \"[2]\"}\n{\"v\": 3}").unwrap(),
        "-/[1, -] -/[2] rejected:1"
    );
}

#[test]
fn the_header_names_of_starrocks_are_followed() {
    loads(&[("skip_header", "1"), ("row_delimiter", "|")], "name,city|1,a|2,b|", "1/a 2/b");
}

#[test]
fn a_delete_is_never_loaded_as_an_upsert() {
    let columns: [(&str, ArrayRef); 2] =
        [("k", Arc::new(StringArray::from(vec!["1", "2"]))), ("__op", Arc::new(Int32Array::from(vec![0, 1])))];
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    let parquet = writer.into_inner().unwrap();
    for (header, file) in [
        (("columns", "k, __op"), &b"1,0\n2,1"[..]),
        (("columns", "k, __doris_delete_sign__"), b"1,false\n2,true"),
        (JSON, b"{\"k\":1,\"__op\":0}\n{\"k\":2,\"__op\":1}"),
        (JSON, b"{\"k\":1}\n{\"k\":2,\"__DORIS_DELETE_SIGN__\":\"1\"}"),
        (PARQUET, &parquet),
    ] {
        let (rows, reasons) = load_into(Model::Unique, TEXT, &[header], file).unwrap();
        assert_eq!(rows, "1/- delete:2/-", "{header:?}: {reasons}");
        loads(&[header], file, "1/- 2/-");
    }
}

#[test]
fn hidden_columns_announces_the_delete_sign() {
    let hidden = ("hidden_columns", "__DORIS_DELETE_SIGN__");
    let unique = |headers: &[Header], file: &str| load_into(Model::Unique, TEXT, headers, file.as_bytes()).unwrap().0;
    assert_eq!(unique(&[hidden], "1,a,0\n2,b,1\n3,c,2\n4,d"), "1/a delete:2/b rejected:2");
    assert_eq!(unique(&[hidden, ("columns", "k, v")], "1,a"), "1/a");
    let json = r#"{"k":1,"__DORIS_DELETE_SIGN__":1}"#;
    assert_eq!(unique(&[hidden, JSON, ("columns", "k, v")], json), "delete:1/-");
    assert_eq!(unique(&[hidden, JSON, ("jsonpaths", r#"["$.k"]"#)], json), "delete:1/-");
    assert_eq!(unique(&[JSON], r#"{"other":1,"__op":1}"#), "rejected:1");
    loads(&[hidden], "1,a", "1/a");
    loads(&[hidden, JSON], json, "rejected:1");
}

#[test]
fn columns_can_assign_the_delete_sign() {
    let unique = |columns, file: &str| load_into(Model::Unique, TEXT, &[("columns", columns)], file.as_bytes());
    for (columns, file, rows) in [
        ("k, __op='delete'", "1", "delete:1/-"),
        ("k, __op, __op='upsert'", "1,1", "1/-"),
        ("k, flag, __DORIS_DELETE_SIGN__=flag", "1,0\n2,1\n3,x", "1/- delete:2/- rejected:1"),
        ("k, live, __op=1 - live", "1,1\n2,0\n3,7", "1/- delete:2/- rejected:1"),
    ] {
        assert_eq!(unique(columns, file).unwrap().0, rows, "{columns}");
    }

    assert!(load(TEXT, &[("columns", "k, __op='delete'")], b"1").is_err());
}

#[test]
fn a_delete_takes_neither_its_key_nor_a_tested_value_from_a_default() {
    for (headers, file, column) in [
        (&[("columns", "v, __op='delete'")][..], "a", "k"),
        (&[("columns", "v, __op")], "a,1", "k"),
        (&[JSON], r#"{"v":"a","__op":1}"#, "k"),
        (&[("columns", "k, __op"), ("where", "v is null")], "1,1", "v"),
        (&[JSON, ("where", "v is null")], r#"{"k":"1","__op":1}"#, "v"),
    ] {
        let (rows, reasons) = load_into(Model::Unique, TEXT, headers, file.as_bytes()).unwrap();
        assert!(rows == "rejected:1" && reasons.contains(&format!("lacks column '{column}'")), "{rows}: {reasons}");
    }
    let explicit = b"{\"k\":null,\"__op\":1}\n{\"v\":\"a\"}";
    assert_eq!(load_into(Model::Unique, TEXT, &[JSON], explicit).unwrap().0, "delete:-/- -/a");
}

#[test]
fn files_written_by_python_load() {
    loads(&[NAMES], "k,v\r\r\n1,a\r\r\n", "1/a");
    loads(&[NAMES, QUOTED], "k,v\r\r\n1,a\r\r\n2,\"b\r\"\r\r\n", "1/a 2/b\r");
    assert_eq!(load(nested(Container::Array(TEXT)), &[QUOTED], b"1,\"['None', None]\"").unwrap(), "1/[None, -]");
    let durations = parquet_file(Arc::new(DurationMicrosecondArray::from(vec![5_000_000])));
    assert_eq!(load(ColumnType::BigInt, &[PARQUET], &durations).unwrap(), "-/5000000");
    loads(&[PARQUET], durations, "-/PT5S");
}

#[test]
fn hints_and_warnings_name_the_cause() {
    let said = |kind, headers: &[Header], file: &[u8]| load_with_reasons(kind, headers, file).unwrap().1;
    for (value, hint) in [("45355", "spreadsheet"), ("1709547630", "convert seconds"), ("1709547630000", "tmp / 1000)")]
    {
        assert!(said(DATETIME, &[], format!("a,{value}").as_bytes()).contains(hint), "{value}");
    }
    let place = nested(Container::Struct(vec![StructField { name: "city".to_owned(), kind: TEXT }]));
    assert!(
        said(nested(Container::Array(place)), &[JSON], br#"{"v":[{"city":"a","zip":1}]}"#).contains("no field 'zip'")
    );
    assert!(said(TEXT, &[NAMES], b"v,k\na,1\n").contains("Warning: the header has the columns in another order"));
    assert!(said(TEXT, &[], b"a,1\n,\n").contains("Warning: a line of only separators"));
    assert_eq!(said(TEXT, &[NAMES, ("columns", "k, v")], b"v,k\na,\n"), "\n");
    let fraction = parquet_file(Arc::new(TimestampMicrosecondArray::from(vec![700_000])));
    assert!(said(ColumnType::DateTime { scale: 0 }, &[PARQUET], &fraction).contains("DATETIME(6)"));
    assert_eq!(said(ColumnType::DateTime { scale: 1 }, &[PARQUET], &fraction), "\n");
}

/// Doris names itself as the writer and embeds its zone: `be/src/vec/runtime/vparquet_transformer.cpp` in apache/doris.
#[test]
fn a_doris_export_is_read_in_the_zone_of_the_export() {
    let times: ArrayRef = Arc::new(TimestampSecondArray::from(vec![0]).with_timezone("Asia/Shanghai"));
    let export = |values: ArrayRef| {
        let batch = RecordBatch::try_from_iter([("v", values)]).unwrap();
        let properties =
            WriterProperties::builder().set_created_by("doris-3.0.5(parquet-cpp-arrow)".to_owned()).build();
        let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties)).unwrap();
        writer.write(&batch).unwrap();
        writer.into_inner().unwrap()
    };
    let file = export(times.clone());
    assert_eq!(load(DATETIME, &[PARQUET], &file).unwrap(), "-/1970-01-01T08:00:00");
    assert_eq!(load(DATETIME, &[PARQUET, ("timezone", "UTC")], &file).unwrap(), "-/1970-01-01T00:00:00");
    let inner = export(Arc::new(StructArray::try_from(vec![("at", times.clone())]).unwrap()));
    let kind = nested(Container::Struct(vec![StructField { name: "at".to_owned(), kind: DATETIME }]));
    assert_eq!(load(kind, &[PARQUET], &inner).unwrap(), "-/{at: 1970-01-01T08:00:00}");
    let (rows, said) = load_with_reasons(DATETIME, &[PARQUET], &parquet_file(times)).unwrap();
    assert!(
        rows == "-/1970-01-01T00:00:00" && said.contains("Asia/Shanghai and were converted to UTC"),
        "{rows} {said}"
    );
}
