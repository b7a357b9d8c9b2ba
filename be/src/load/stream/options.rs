//! Parses the headers of a stream load. Unsupported headers fail the load if they would change its meaning, and are
//! ignored if they only tune performance.

use super::expression::{Clock, Expression};
use super::json_syntax::path::Path;
use super::words::{Words, where_clause};
use coffer_stdx::{Error, Result};
use coffer_table::{Predicate, zone};

#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// `label`; generated if absent.
    pub label: Option<String>,
    /// `comment`; echoed in the reply.
    pub comment: String,
    pub format: Format,
    pub compression: Compression,
    pub shape: Shape,
    /// `columns`: names of the file's columns in file order; absent: the table's columns.
    pub columns: Option<Vec<String>>,
    /// The `name = value` entries of `columns`: table columns that get this value instead of the file's column.
    pub assigned: Assignments,
    /// Named constants that expressions may use in addition to the file's columns; `None` is NULL.
    pub constants: Vec<(String, Option<String>)>,
    /// `partitions`: the partitions to load; empty means all.
    pub partitions: Vec<String>,
    /// `where`: only matching rows are loaded.
    pub chosen: Option<Predicate>,
    /// Indices of the `where` conditions that compare a column with an unquoted number by `<`, `<=`, `>` or `>=`.
    pub numeric_conditions: Vec<usize>,
    /// `max_filter_ratio`: the largest fraction of rows that may be rejected.
    pub max_filter_ratio: f64,
    /// `timeout`, in seconds; 0 selects the cluster option `load_timeout_s`.
    pub timeout_s: u32,
    /// `two_phase_commit`: the client commits or aborts in a separate request.
    pub two_phase: bool,
    /// `strict_mode`. False: an invalid value of a nullable column is loaded as NULL. True: its row is rejected, as is
    /// an empty number, date or time field. Unset: invalid values are rejected, and such empty fields are NULL.
    pub strict: Option<bool>,
    /// `timezone`: the zone of `now()` and similar functions, and the target zone for timestamps with a zone or offset.
    pub timezone: String,
    /// Whether the load names its `timezone`. If not, a Parquet file from Doris is read in the zone of its export.
    pub timezone_is_explicit: bool,
    /// `hidden_columns`: records have the delete sign after the table's columns.
    pub hidden_delete_sign: bool,
}

/// The headers for which [`Options`] has no field. It is a released type and cannot gain one.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Extras {
    /// `trim_space`: spaces around CSV fields are removed, but not those inside quotes.
    pub(super) trim_space: bool,
}

impl Extras {
    /// Like [`Options::parse`], which refuses these headers.
    pub(crate) fn parse_with_options<'a>(header: impl Fn(&str) -> Option<&'a [u8]>) -> Result<(Options, Extras)> {
        let trim_space = flag(TRIM_SPACE, text_of(TRIM_SPACE, header(TRIM_SPACE))?)?.unwrap_or(false);
        Ok((Options::parse(|name| header(name).filter(|_| name != TRIM_SPACE))?, Extras { trim_space }))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Format {
    Csv,
    Json(Json),
    Parquet,
}

pub type Assignments = Vec<(String, Assigned)>;

/// The value that `columns` assigns to a table column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Assigned {
    /// A column of the file, by name.
    Copy(String),
    /// A constant, as the text of a CSV field; `None` is NULL.
    Constant(Option<String>),
    Computed(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    Plain,
    Gzip,
    Lz4,
    Zstd,
}

/// Options that map JSON documents to rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Json {
    /// `read_json_by_line`: each line is a document. This is the default unless `strip_outer_array` is set.
    pub by_line: bool,
    /// `strip_outer_array`: a document is an array of rows.
    pub strip_outer_array: bool,
    /// `json_root`: the path of the row, or array of rows, within a document.
    pub root: Option<Path>,
    /// `jsonpaths`: the path of each value within a row.
    pub paths: Option<Vec<Path>>,
}

/// The CSV dialect: how text is split into rows and fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shape {
    pub separator: Vec<u8>,
    pub delimiter: Vec<u8>,
    /// The quote character around fields that may contain separators and delimiters.
    pub enclose: Option<u8>,
    /// Makes the next byte literal inside enclosed fields.
    pub escape: Option<u8>,
    /// Strip `"` from both ends of fields.
    pub trim_double_quotes: bool,
    /// Number of leading lines that are not data.
    pub skip_lines: u64,
    /// How many of the last `skip_lines` lines are the header: 1 for names, 2 for names and types.
    pub header_lines: u64,
}

impl Default for Shape {
    fn default() -> Shape {
        Shape {
            separator: b"\t".to_vec(),
            delimiter: b"\n".to_vec(),
            enclose: None,
            escape: None,
            trim_double_quotes: false,
            skip_lines: 0,
            header_lines: 0,
        }
    }
}

/// The field with which Doris marks a row as a delete.
pub(super) const DELETE_SIGN: &str = "__DORIS_DELETE_SIGN__";
const TRIM_SPACE: &str = "trim_space";
const MAX_TIMEOUT_S: u32 = 259_200;
/// Unsupported headers. Each is accepted only if it is empty or has one of the listed values, which change nothing.
const UNSUPPORTED: &[(&str, &[&str])] = &[
    ("temporary_partitions", &[]),
    ("merge_type", &["append"]),
    ("delete", &[]),
    ("function_column.sequence_col", &[]),
    ("hidden_columns", &[DELETE_SIGN]),
    ("group_commit", &["off_mode"]),
    ("partial_columns", &["false"]),
    ("unique_key_update_mode", &["upsert"]),
    ("empty_field_as_null", &["false"]),
    ("partial_update", &["false"]),
    ("merge_condition", &[]),
    (TRIM_SPACE, &["false"]),
    ("envelope", &[]),
];
/// Header names and their StarRocks aliases.
const ALIASES: [(&str, &str); 3] =
    [("line_delimiter", "row_delimiter"), ("skip_lines", "skip_header"), ("compress_type", "compression")];

impl Options {
    /// Read the headers; `header` finds a value by lower-case name.
    pub fn parse<'a>(header: impl Fn(&str) -> Option<&'a [u8]>) -> Result<Options> {
        let alias = |name: &str| ALIASES.iter().find(|(known, _)| *known == name).and_then(|(_, alias)| header(alias));
        let header = |name: &str| header(name).or_else(|| alias(name));
        let text = |name: &str| text_of(name, header(name));
        for (name, harmless) in UNSUPPORTED {
            let value = text(name)?.unwrap_or_default();
            if !value.is_empty() && !harmless.iter().any(|harmless| value.eq_ignore_ascii_case(harmless)) {
                return Err(Error::not_supported(format!("header '{name}: {value}' is not supported")));
            }
        }
        let (mut format, names) = parse_format(text("format")?.as_deref().unwrap_or("csv"))?;
        if let Format::Json(json) = &mut format {
            *json = parse_json(text)?;
        }
        let compression = parse_compression(text("compress_type")?.as_deref().unwrap_or_default(), &format)?;
        let compression = with_encoding(compression, &text("content-encoding")?.unwrap_or_default(), &format)?;
        let mut shape = Shape::default();
        if let Some(value) = header("column_separator").filter(|value| !value.is_empty()) {
            shape.separator = unescape("column_separator", value)?;
        }
        if let Some(value) = header("line_delimiter").filter(|value| !value.is_empty()) {
            shape.delimiter = unescape("line_delimiter", value)?;
        }
        shape.enclose = one_byte("enclose", header("enclose"))?;
        shape.escape = one_byte("escape", header("escape"))?;
        shape.trim_double_quotes = flag("trim_double_quotes", text("trim_double_quotes")?)?.unwrap_or(false);
        shape.skip_lines = number("skip_lines", text("skip_lines")?)?.unwrap_or(0).saturating_add(names);
        shape.header_lines = names;
        if shape.separator == shape.delimiter {
            return Err(Error::invalid("column_separator and line_delimiter are the same"));
        }
        let timeout = number("timeout", text("timeout")?)?;
        let (columns, assigned) = match text("columns")?.filter(|list| !list.is_empty()) {
            Some(list) => parse_columns(&list).map(|(names, assigned)| (Some(names), assigned))?,
            None => (None, Vec::new()),
        };
        let condition = text("where")?.filter(|text| !text.is_empty());
        let (chosen, numeric_conditions) = condition.map(|text| where_clause(&text)).transpose()?.unzip();
        let timezone = text("timezone")?.unwrap_or_default();
        zone::zone(&timezone).map_err(|error| Error::invalid(format!("timezone: {error}")))?;
        Ok(Options {
            timezone: zone::standard(&timezone).to_owned(),
            timezone_is_explicit: !timezone.is_empty(),
            hidden_delete_sign: text("hidden_columns")?.is_some_and(|names| !names.is_empty()),
            label: text("label")?.filter(|label| !label.is_empty()),
            comment: text("comment")?.unwrap_or_default(),
            format,
            compression,
            shape,
            columns,
            assigned,
            constants: Vec::new(),
            partitions: text("partitions")?
                .filter(|list| !list.is_empty())
                .map(|list| parse_names("partitions", &list))
                .transpose()?
                .unwrap_or_default(),
            chosen,
            numeric_conditions: numeric_conditions.unwrap_or_default(),
            max_filter_ratio: ratio(text("max_filter_ratio")?)?,
            timeout_s: timeout.map_or(Ok(0), seconds)?,
            two_phase: flag("two_phase_commit", text("two_phase_commit")?)?.unwrap_or(false),
            strict: flag("strict_mode", text("strict_mode")?)?,
        })
    }
}

impl Options {
    /// The current time in the load's time zone.
    pub fn clock(&self) -> Result<Clock> {
        zone::zone(&self.timezone).map(Clock::of)
    }
}

fn seconds(timeout: u64) -> Result<u32> {
    let seconds = u32::try_from(timeout).ok().filter(|seconds| (1..=MAX_TIMEOUT_S).contains(seconds));
    seconds.ok_or_else(|| Error::invalid(format!("timeout: {timeout} is not from 1 to {MAX_TIMEOUT_S} seconds")))
}

fn text_of(name: &str, value: Option<&[u8]>) -> Result<Option<String>> {
    let not_text = |_| Error::invalid(format!("header '{name}' is not UTF-8"));
    value.map(|value| std::str::from_utf8(value).map(|text| text.trim().to_owned()).map_err(not_text)).transpose()
}

fn parse_format(name: &str) -> Result<(Format, u64)> {
    match name.to_ascii_lowercase().as_str() {
        "csv" | "" => Ok((Format::Csv, 0)),
        "csv_with_names" => Ok((Format::Csv, 1)),
        "csv_with_names_and_types" => Ok((Format::Csv, 2)),
        "json" => Ok((Format::Json(Json::default()), 0)),
        "parquet" => Ok((Format::Parquet, 0)),
        _ => Err(Error::not_supported(format!(
            "format '{name}' is not supported; use csv, csv_with_names, csv_with_names_and_types, json or parquet"
        ))),
    }
}

fn parse_compression(name: &str, format: &Format) -> Result<Compression> {
    match (name.to_ascii_lowercase().as_str(), format) {
        ("" | "plain", _) => Ok(Compression::Plain),
        ("gz" | "gzip" | "lz4" | "lz4frame" | "lz4_frame" | "zstd" | "zst", Format::Parquet) => {
            Err(Error::invalid("compress_type with format parquet: such files compress themselves"))
        }
        ("gz" | "gzip", _) => Ok(Compression::Gzip),
        ("lz4" | "lz4frame" | "lz4_frame", _) => Ok(Compression::Lz4),
        ("zstd" | "zst", _) => Ok(Compression::Zstd),
        _ => Err(Error::not_supported(format!("compress_type '{name}' is not supported; use gz, lz4 or zstd"))),
    }
}

/// Applies `Content-Encoding`. Connectors send it with `compress_type` for a body that is compressed once.
fn with_encoding(compression: Compression, encoding: &str, format: &Format) -> Result<Compression> {
    match (encoding.to_ascii_lowercase().as_str(), compression) {
        ("" | "identity", _) => Ok(compression),
        ("gzip" | "x-gzip", Compression::Plain | Compression::Gzip) if *format != Format::Parquet => {
            Ok(Compression::Gzip)
        }
        _ => Err(Error::not_supported(format!(
            "header 'content-encoding: {encoding}' is not supported here; only gzip is, for CSV and JSON without another \
             compress_type"
        ))),
    }
}

fn parse_json(text: impl Fn(&str) -> Result<Option<String>>) -> Result<Json> {
    let strip_outer_array = flag("strip_outer_array", text("strip_outer_array")?)?.unwrap_or(false);
    let path = |text: &String| Path::parse(text);
    let paths = text("jsonpaths")?.filter(|list| !list.is_empty());
    let listed = |list: &String| {
        let texts: std::result::Result<Vec<String>, _> = serde_json::from_str(list);
        let texts = texts.map_err(|_| Error::invalid(format!("jsonpaths: '{list}' is no JSON array of texts")))?;
        texts.iter().map(path).collect::<Result<Vec<Path>>>()
    };
    Ok(Json {
        by_line: flag("read_json_by_line", text("read_json_by_line")?)?.unwrap_or(!strip_outer_array),
        strip_outer_array,
        root: text("json_root")?.filter(|root| !root.is_empty()).as_ref().map(path).transpose()?,
        paths: paths.as_ref().map(listed).transpose()?,
    })
}

/// Parse `a, b, c = a, d = 'x', e = a * 2` into the file's columns and the assignments to table columns.
fn parse_columns(list: &str) -> Result<(Vec<String>, Assignments)> {
    let mut words = Words::new("columns", list);
    let (mut names, mut taken): (Vec<String>, Vec<(String, &str)>) = (Vec::new(), Vec::new());
    loop {
        let name = words.name()?;
        // A name may be both a field and assigned, as in `name, name = upper(name)`.
        let (is_assigned, same) = (words.eat_sign("="), |earlier: &String| earlier.eq_ignore_ascii_case(&name));
        let repeated =
            if is_assigned { taken.iter().any(|(earlier, _)| same(earlier)) } else { names.iter().any(same) };
        if repeated {
            return Err(Error::invalid(format!("columns names '{name}' twice")));
        }
        if is_assigned {
            taken.push((name, words.up_to_comma()));
        } else {
            names.push(name);
        }
        if !words.eat_sign(",") {
            break;
        }
    }
    if !words.at_end() {
        return Err(words.unexpected("a comma"));
    }
    if names.is_empty() {
        return Err(Error::invalid(format!("columns: '{list}' names no column of the file")));
    }
    let assigned = taken.into_iter().map(|(name, text)| Ok((name, assigned(text, &names)?)));
    let assigned = assigned.collect::<Result<Assignments>>()?;
    Ok((names, assigned))
}

/// Parses the right side of `column = ...`. A single token is taken as a literal or a column name, even if it contains
/// operator characters; anything else is an expression.
pub(crate) fn assigned(text: &str, names: &[String]) -> Result<Assigned> {
    let mut words = Words::new("columns", text);
    if words.eat_word("null") && words.at_end() {
        return Ok(Assigned::Constant(None));
    }
    let mut words = Words::new("columns", text);
    if let Ok(Some(value)) = words.maybe_value()
        && words.at_end()
    {
        return Ok(Assigned::Constant(Some(value)));
    }
    let mut words = Words::new("columns", text);
    if let Ok(name) = words.name()
        && words.at_end()
        && names.iter().any(|known| known.eq_ignore_ascii_case(&name))
    {
        return Ok(Assigned::Copy(name));
    }
    Expression::parse(text, names, Clock::of(zone::zone("")?))?;
    Ok(Assigned::Computed(text.to_owned()))
}

fn parse_names(header: &'static str, list: &str) -> Result<Vec<String>> {
    let mut words = Words::new(header, list);
    let mut names = vec![words.name()?.trim_end().to_owned()];
    while words.eat_sign(",") {
        names.push(words.name()?.trim_end().to_owned());
    }
    if words.at_end() { Ok(names) } else { Err(words.unexpected("a comma")) }
}

fn ratio(text: Option<String>) -> Result<f64> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(0.0) };
    let parsed = text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    parsed.ok_or_else(|| Error::invalid(format!("max_filter_ratio: '{text}' is not a number from 0 to 1")))
}

fn number(name: &str, text: Option<String>) -> Result<Option<u64>> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    text.parse().map(Some).map_err(|_| Error::invalid(format!("{name}: '{text}' is not a whole number")))
}

fn flag(name: &str, text: Option<String>) -> Result<Option<bool>> {
    match text.as_deref().map(str::to_ascii_lowercase).as_deref() {
        None | Some("") => Ok(None),
        Some("true") => Ok(Some(true)),
        Some("false") => Ok(Some(false)),
        Some(other) => Err(Error::invalid(format!("{name}: '{other}' is neither true nor false"))),
    }
}

fn one_byte(name: &str, value: Option<&[u8]>) -> Result<Option<u8>> {
    let Some(value) = value.filter(|value| !value.is_empty()) else { return Ok(None) };
    // A lone backslash is the usual escape character, not the start of an escape sequence.
    let bytes = if value == b"\\" { value.to_vec() } else { unescape(name, value)? };
    match bytes.as_slice() {
        [byte] => Ok(Some(*byte)),
        _ => Err(Error::invalid(format!("{name} must be one byte"))),
    }
}

/// `\t`, `\n`, `\r`, `\\` and `\x` with hexadecimal digits become bytes; everything else is itself.
fn unescape(name: &str, value: &[u8]) -> Result<Vec<u8>> {
    let broken =
        || Error::invalid(format!("{name}: '{}' has an unfinished escape sequence", String::from_utf8_lossy(value)));
    let mut bytes = Vec::with_capacity(value.len());
    let mut rest = value;
    while let Some((first, after)) = rest.split_first() {
        rest = after;
        if *first != b'\\' {
            bytes.push(*first);
            continue;
        }
        let (kind, after) = rest.split_first().ok_or_else(broken)?;
        rest = after;
        match kind {
            b't' => bytes.push(b'\t'),
            b'n' => bytes.push(b'\n'),
            b'r' => bytes.push(b'\r'),
            b'\\' => bytes.push(b'\\'),
            b'x' | b'X' => {
                let before = bytes.len();
                while let Some(byte) = rest.get(..2).and_then(hex) {
                    bytes.push(byte);
                    rest = &rest[2..];
                }
                if bytes.len() == before {
                    return Err(broken());
                }
            }
            other => bytes.extend([b'\\', *other]),
        }
    }
    Ok(bytes)
}

fn hex(pair: &[u8]) -> Option<u8> {
    let digit = |byte: &u8| (*byte as char).to_digit(16);
    let (high, low) = (digit(pair.first()?)?, digit(pair.get(1)?)?);
    Some((high * 16 + low) as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(headers: &[(&str, &str)]) -> Result<Options> {
        Options::parse(|name| headers.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_bytes()))
    }

    #[test]
    fn defaults() {
        let options = parse(&[]).unwrap();
        assert_eq!((options.format, options.timeout_s, options.max_filter_ratio), (Format::Csv, 0, 0.0));
        assert_eq!((options.shape, options.label, options.strict), (Shape::default(), None, None));
    }

    #[test]
    fn values_are_read() {
        let options = parse(&[
            ("label", " l1 "),
            ("column_separator", "\\x0102"),
            ("line_delimiter", "\\r\\n"),
            ("columns", "a, `b` ,c"),
            ("max_filter_ratio", "0.5"),
            ("format", "csv_with_names_and_types"),
            ("skip_lines", "3"),
            ("enclose", "\""),
            ("escape", "\\"),
            ("strict_mode", "false"),
            ("merge_type", "APPEND"),
            ("two_phase_commit", "true"),
            ("partitions", "p1, `p 2`"),
        ])
        .unwrap();
        assert_eq!(options.label.as_deref(), Some("l1"));
        assert!(options.two_phase && options.partitions == ["p1", "p 2"]);
        assert_eq!(
            (options.shape.separator.as_slice(), options.shape.delimiter.as_slice()),
            (&[1_u8, 2][..], &b"\r\n"[..])
        );
        assert_eq!(options.columns.unwrap(), ["a", "b", "c"]);
        assert_eq!(
            (options.shape.skip_lines, options.shape.enclose, options.shape.escape),
            (5, Some(b'"'), Some(b'\\'))
        );
        assert_eq!(options.strict, Some(false));
    }

    #[test]
    fn columns_can_be_assigned_constants_and_other_columns() {
        let options = parse(&[("columns", "a, `b x`,c = 'it, is',d=-1 , e = NULL, f = `b x`, g = true")]).unwrap();
        assert_eq!(options.columns.unwrap(), ["a", "b x"]);
        let constant = |text: &str| Assigned::Constant(Some(text.to_owned()));
        let wanted = [
            ("c", constant("it, is")),
            ("d", constant("-1")),
            ("e", Assigned::Constant(None)),
            ("f", Assigned::Copy("b x".to_owned())),
            ("g", constant("true")),
        ];
        assert_eq!(options.assigned, wanted.map(|(name, from)| (name.to_owned(), from)));
        let options = parse(&[("columns", "a-b, c = `a-b` * 2, d = a-b, e = concat('x,', `a-b`), f")]).unwrap();
        assert_eq!(options.columns.unwrap(), ["a-b", "f"]);
        let computed = |text: &str| Assigned::Computed(text.to_owned());
        let wanted = [computed("`a-b` * 2"), Assigned::Copy("a-b".to_owned()), computed("concat('x,', `a-b`)")];
        assert_eq!(options.assigned.into_iter().map(|(_, from)| from).collect::<Vec<_>>(), wanted);
        assert_eq!(parse(&[("where", "a > 1 and b is null")]).unwrap().chosen.unwrap().conditions.len(), 2);
    }

    #[test]
    fn json_headers_are_parsed() {
        let json = |headers: &[(&str, &str)]| {
            let parsed = parse(&[&[("format", "JSON")], headers].concat());
            parsed.map(|options| match options.format {
                Format::Json(json) => json,
                other => panic!("{other:?}"),
            })
        };
        assert_eq!(json(&[]).unwrap(), Json { by_line: true, ..Json::default() });
        let outer = json(&[("strip_outer_array", "true"), ("jsonpaths", "[\"$.a\"]"), ("json_root", "$.r")]).unwrap();
        assert!(outer.strip_outer_array && !outer.by_line && outer.root.is_some());
        assert_eq!(outer.paths.map(|paths| paths.len()), Some(1));
        for (name, value) in [("jsonpaths", "$.a"), ("jsonpaths", "[\"a\"]"), ("json_root", "r")] {
            assert!(json(&[(name, value)]).is_err(), "{name}: {value}");
        }
    }

    #[test]
    fn unsupported_headers_are_rejected_by_name() {
        for (name, value) in [
            ("where", "a > b"),
            ("format", "orc"),
            ("partial_columns", "true"),
            ("partial_update", "true"),
            ("merge_condition", "v"),
            ("hidden_columns", "__DORIS_SEQUENCE_COL__"),
            ("content-encoding", "br"),
            ("trim_space", "true"),
            ("columns", "a, b = a +"),
            ("columns", "a, b = to_bitmap(a)"),
            ("columns", "a, b = (a, c = 1"),
            ("timezone", "Mars/Base"),
            ("columns", "a,,b"),
            ("partitions", "p1 p2"),
            ("partitions", "p1,"),
            ("columns", "a,A"),
            ("columns", "a, b = 1, B = 2"),
            ("columns", "a, b = c"),
            ("columns", "a = 1"),
            ("columns", "a,"),
            ("max_filter_ratio", "2"),
            ("timeout", "0"),
            ("compress_type", "bz2"),
            ("enclose", "ab"),
            ("column_separator", "\\x"),
            ("column_separator", "\\n"),
            ("strict_mode", "maybe"),
            ("skip_lines", "-1"),
        ] {
            let error = parse(&[(name, value)]).unwrap_err();
            assert!(error.message().contains(name.split('_').next().unwrap()), "{name}: {error}");
        }
    }
}
