//! Fuzzes the load parsers with randomly damaged files. Each must yield rows or a request error, never panic, and use
//! no more memory than an intact file.
//!
//! `COFFER_MUTATIONS` sets the number of files per format (a few hundred by default), and `COFFER_MUTATION_SEED` the
//! seed.

use arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use bytes::Bytes;
use coffer_be::load::stream::columnar;
use coffer_be::load::stream::json::rows::JsonParser;
use coffer_be::load::stream::options::{Format, Options};
use coffer_be::load::stream::text::TextParser;
use coffer_be::load::stream::unpack::unpack;
use coffer_stdx::{ErrorKind, Result};
use coffer_table::{Column, ColumnType, Model, Schema};
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Memory limit of the process while it reads damaged files, in MiB.
const MEMORY_MIB: u64 = 1_024;
const FILE_TIMEOUT: Duration = Duration::from_secs(20);

fn schema() -> Arc<Schema> {
    let id = Column { nullable: false, key: true, ..Column::new("id", ColumnType::Int) };
    let columns = vec![
        id,
        Column::new("name", ColumnType::Varchar { length: 20 }),
        Column::new("price", ColumnType::Decimal { precision: 10, scale: 2 }),
        Column::new("day", ColumnType::Date),
    ];
    Arc::new(Schema { columns, model: Model::Duplicate, past: coffer_table::Past::default() })
}

fn options(headers: &[(&str, &str)]) -> Options {
    let header = |name: &str| headers.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_bytes());
    Options::parse(header).unwrap()
}

fn parquet_file() -> Vec<u8> {
    let ids: Vec<i32> = (0..500).collect();
    let names: Vec<String> = ids.iter().map(|id| format!("name {}", id % 17)).collect();
    let days: Vec<String> = ids.iter().map(|id| format!("2024-01-{:02}", id % 28 + 1)).collect();
    let columns: [(&str, ArrayRef); 3] = [
        ("id", Arc::new(Int32Array::from(ids))),
        ("name", Arc::new(StringArray::from(names))),
        ("raw", Arc::new(StringArray::from(days))),
    ];
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let properties = WriterProperties::builder().set_max_row_group_row_count(Some(200)).build();
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties)).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

/// Apply random damage, like that caused by disks, networks and manual edits.
fn damage(random: &mut StdRng, file: &[u8]) -> Vec<u8> {
    let mut bytes = file.to_vec();
    for _ in 0..random.random_range(1..4) {
        if bytes.is_empty() {
            break;
        }
        let at = random.random_range(0..bytes.len());
        // Bias the damage towards the end of the file, where the footer is.
        let at = if random.random_bool(0.3) { bytes.len() - 1 - at.min(bytes.len() / 8) } else { at };
        let end = (at + random.random_range(1..64)).min(bytes.len());
        match random.random_range(0..8) {
            0 => bytes[at] ^= 1 << random.random_range(0..8),
            1 => bytes[at] = random.random(),
            2 => bytes.truncate(at),
            3 => drop(bytes.drain(at..end)),
            4 => bytes[at..end].fill(0xff),
            5 => bytes[at..end].fill(0),
            6 => {
                let again = bytes[at..end].repeat(random.random_range(1..40));
                bytes.splice(at..at, again);
            }
            _ => {
                let signs = [&b"\""[..], b"\\", b"[", b"{", b"\n", b"|", b"\xff\xfe", b"99999999999999999999"];
                let sign = signs[random.random_range(0..signs.len())].repeat(random.random_range(1..200));
                bytes.splice(at..at, sign);
            }
        }
    }
    bytes
}

/// Parse a file as a stream load does. Returns the number of rows.
fn load(options: &Options, file: &[u8]) -> Result<u64> {
    let mut rows = 0;
    let mut emit = |batch: RecordBatch| {
        rows += batch.num_rows() as u64;
        Ok(())
    };
    let mut chunks = file.chunks(1_000).map(Bytes::copy_from_slice);
    match options.format {
        Format::Csv => {
            let mut parser = TextParser::new(schema(), options)?;
            unpack(options.compression, || chunks.next(), |plain| parser.feed(plain, &mut emit))?;
            parser.finish(&mut emit)?;
        }
        Format::Json(_) => {
            let mut parser = JsonParser::new(schema(), options)?;
            unpack(options.compression, || chunks.next(), |plain| parser.feed(plain, &mut emit))?;
            parser.finish(&mut emit)?;
        }
        Format::Parquet => {
            let mut spooled = tempfile::tempfile()?;
            spooled.write_all(file)?;
            columnar::read(spooled, &schema(), options, &mut emit)?;
        }
    }
    Ok(rows)
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

fn peak_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10
}

#[test]
fn damaged_files_of_every_format_give_rows_or_a_clear_error() {
    let text: String = (0..300).map(|id| format!("{id}|\"n|{id}\"|{id}.5|2024-01-31\n")).collect();
    let rows =
        |id: u32| format!("{{\"id\": {id}, \"name\": \"n\\u00e9{id}\", \"price\": {id}.25, \"x\": {{\"y\": [1, 2]}}}}");
    let lines: String = (0..300).map(|id| rows(id) + "\n").collect();
    let array = format!("[{}]", (0..300).map(rows).collect::<Vec<_>>().join(",\n"));
    let packed = zstd::stream::encode_all(text.as_bytes(), 1).unwrap();
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    lz4.write_all(text.as_bytes()).unwrap();
    let csv = [("column_separator", "|"), ("enclose", "\""), ("escape", "\\")];
    let computed = ("columns", "id, name, price, tmp, day = str_to_date(tmp, '%Y-%m-%d')");
    let paths = ("jsonpaths", "[\"$.id\", \"$.x.y[1]\"]");
    let kinds: [(&str, Options, Vec<u8>); 8] = [
        ("csv", options(&csv), text.clone().into_bytes()),
        ("csv computed", options(&[&csv[..], &[computed]].concat()), text.into_bytes()),
        ("zstd", options(&[&csv[..], &[("compress_type", "zstd")]].concat()), packed),
        ("lz4", options(&[&csv[..], &[("compress_type", "lz4")]].concat()), lz4.finish().unwrap()),
        ("json lines", options(&[("format", "json")]), lines.into_bytes()),
        ("json array", options(&[("format", "json"), ("strip_outer_array", "true")]), array.clone().into_bytes()),
        ("json paths", options(&[("format", "json"), ("strip_outer_array", "true"), paths]), array.into_bytes()),
        ("parquet", options(&[("format", "parquet"), ("columns", "id, name, raw, day = raw")]), parquet_file()),
    ];
    let mut random = StdRng::seed_from_u64(number("COFFER_MUTATION_SEED", 7));
    for (kind, options, file) in kinds {
        if kind != "json paths" && kind != "parquet" {
            assert_eq!(load(&options, &file).unwrap(), 300, "{kind}: the whole file");
        }
        let (mut refused, mut loaded) = (0, 0);
        for round in 0..number("COFFER_MUTATIONS", 400) {
            let damaged = damage(&mut random, &file);
            let began = Instant::now();
            match load(&options, &damaged) {
                Ok(_) => loaded += 1,
                Err(error) => {
                    let clear = matches!(error.kind(), ErrorKind::Invalid | ErrorKind::Limit | ErrorKind::NotSupported);
                    assert!(clear && !error.message().is_empty(), "{kind} {round}: {:?} {error}", error.kind());
                    refused += 1;
                }
            }
            assert!(began.elapsed() < FILE_TIMEOUT, "{kind} {round}: {:?}", began.elapsed());
        }
        assert!(refused + loaded > 0 && peak_mib() < MEMORY_MIB, "{kind}: {} MiB", peak_mib());
    }
}

#[test]
fn files_of_another_kind_and_extremes_are_refused_with_the_cause() {
    let json = options(&[("format", "json")]);
    let whole = options(&[("format", "json"), ("read_json_by_line", "false")]);
    let parquet = options(&[("format", "parquet")]);
    let file = parquet_file();
    let mut lying = file.clone();
    let length = lying.len();
    lying[length - 8..length - 4].copy_from_slice(&u32::MAX.to_le_bytes());
    let huge = vec![b'x'; 17 << 20];
    for (options, file, part) in [
        (&parquet, &b"1|a\n"[..], "not a readable Parquet file"),
        (&parquet, b"", "not a readable Parquet file"),
        (&parquet, &file[..length - 100], "not a readable Parquet file"),
        (&parquet, &lying, "not a readable Parquet file"),
        (&options(&[]), &huge, "a line is longer than"),
        (&json, &huge, "longer than"),
        (&whole, &huge, "longer than"),
    ] {
        let error = load(options, file).unwrap_err();
        assert!(error.message().contains(part), "{part}: {error}");
    }
    // Only the invalid rows are rejected: too deeply nested, not UTF-8, or in another format.
    let deep = format!("{{\"id\": 1, \"name\": {}}}\n{{\"id\": 2}}\n", "[".repeat(100_000));
    assert_eq!(load(&json, deep.as_bytes()).unwrap(), 1);
    assert_eq!(load(&json, b"{\"id\": 1, \"name\": \"\xff\"}\n{\"id\": 2}\n").unwrap(), 1);
    assert_eq!(load(&options(&[("columns", "id, name")]), b"1\t\xff\xfe\n2\tb\n").unwrap(), 1);
    assert_eq!(load(&json, &file).unwrap_or(0), 0);
}
