//! Hints that give the likely cause of a rejected row, and the load header that fixes it. They only affect messages.

use super::options::Shape;
use coffer_table::ColumnType;
use coffer_table::nested::Container;
use serde_json::Value;

/// Common separators, and how `column_separator` spells them.
const SEPARATORS: [(u8, &str); 5] = [(b',', ","), (b'\t', "\\t"), (b';', ";"), (b'|', "|"), (1, "\\x01")];
/// Words that other programs write for NULL.
const NULL_WORDS: [&str; 8] = ["null", "na", "n/a", "#n/a", "nan", "none", "nil", "nat"];

pub(super) const ENCODING: &str =
    "the file may be in another encoding, such as Windows-1252 or GBK; convert it to UTF-8, for example with iconv";
pub(super) const QUOTES: &str = "the fields seem to be quoted; set enclose:\"";

pub(super) fn append(reason: String, hint: Option<String>) -> String {
    match hint {
        Some(hint) => format!("{reason} Hint: {hint}"),
        None => reason,
    }
}

/// The hint for a CSV line with `found` fields instead of `wanted`.
pub(super) fn for_width(line: &[u8], shape: &Shape, found: usize, wanted: usize) -> String {
    let unquoted: Vec<u8> = line.split(|byte| *byte == b'"').step_by(2).flatten().copied().collect();
    let other = SEPARATORS.iter().filter(|(separator, _)| shape.separator != [*separator]);
    let counted = other.map(|(separator, name)| (unquoted.iter().filter(|byte| *byte == separator).count() + 1, name));
    let separator = counted.filter(|(fields, _)| *fields > 1 && (*fields == wanted || found == 1));
    let separator = separator.max_by_key(|(fields, _)| (*fields == wanted, *fields));
    let start = line.trim_ascii();
    if matches!(start, b"{" | b"[") || start.starts_with(b"{\"") || start.starts_with(b"[{") {
        "the file looks like JSON; set format:json".to_owned()
    } else if unquoted.contains(&b'\r') || unquoted.contains(&b'\n') {
        let ending = if unquoted.contains(&b'\n') { "\\n" } else { "\\r" };
        format!("the line contains a line break; if lines end that way, set line_delimiter:{ending}")
    } else if let Some((_, name)) = separator {
        format!("the file seems to use another separator; set column_separator:{name}")
    } else if shape.enclose.is_none() && line.contains(&b'"') {
        QUOTES.to_owned()
    } else if found == wanted + 1 && line.ends_with(&shape.separator) {
        "the line ends with a separator; list the fields in columns, with one extra name at the end".to_owned()
    } else if std::str::from_utf8(line).is_err() {
        ENCODING.to_owned()
    } else {
        "check column_separator and enclose; if the file has other fields than the table, list them in columns; \
         skip_lines drops title lines"
            .to_owned()
    }
}

/// The hint for a field that is not a valid value of its column's type.
pub(super) fn for_value(kind: ColumnType, field: &[u8]) -> Option<String> {
    let Ok(text) = std::str::from_utf8(field.trim_ascii()) else { return Some(ENCODING.to_owned()) };
    let is_time = matches!(kind, ColumnType::Date | ColumnType::DateTime { .. });
    let has_digits = text.contains(|c: char| c.is_ascii_digit());
    let number = text.parse::<f64>().ok();
    let hint = if NULL_WORDS.iter().any(|word| text.eq_ignore_ascii_case(word)) {
        "NULL is \\N in CSV; strict_mode:false loads every invalid value as NULL"
    } else if let Some(number) = number.filter(|_| is_time) {
        for_number_as_time(number)
    } else if matches!(kind, ColumnType::Nested(_)) {
        let name = unknown_field(kind, &serde_json::from_str(text).ok()?)?;
        return Some(format!(
            "the struct has no field '{name:.64}'; remove it from the file, or load into a JSON column"
        ));
    } else if is_time && has_digits {
        "dates are YYYY-MM-DD and zones are Z, UTC, an offset or a name like Europe/Berlin; convert other formats with \
         columns, as in \"tmp, d = str_to_date(tmp, '%d/%m/%Y')\""
    } else if kind.is_numeric() && has_digits && text.contains(',') {
        "numbers have a decimal point and no thousands separators; convert others with replace() in columns"
    } else if coffer_table::scalar::whole_range(kind).is_some() && number.is_some_and(|n| n.fract().abs() > 0.0) {
        "fractions are not dropped silently; round them with columns, as in 'tmp, n = round(tmp)'"
    } else {
        return None;
    };
    Some(hint.to_owned())
}

/// Guesses the unit of a number in a date or time column from its magnitude.
fn for_number_as_time(number: f64) -> &'static str {
    match number.abs() {
        ..1e5 => "a spreadsheet stores dates as day numbers; format the cells as YYYY-MM-DD and export them again",
        1e7..1e8 | 1e13..1e14 => {
            "dates without separators are YYYYMMDD or YYYYMMDDHHMMSS; convert others with str_to_date() in columns"
        }
        1e11..1e13 => "convert milliseconds since 1970 with columns, as in 'tmp, t = from_unixtime(tmp / 1000)'",
        1e14..1e17 => "convert microseconds since 1970 with columns, as in 'tmp, t = from_unixtime(tmp * 0.000001)'",
        1e17.. => "convert nanoseconds since 1970 with columns, as in 'tmp, t = from_unixtime(tmp * 0.000000001)'",
        _ => "convert seconds since 1970 with columns, as in 'tmp, t = from_unixtime(tmp)'",
    }
}

/// The first key in `value`, at any depth, for which a struct in `kind` has no field.
fn unknown_field(kind: ColumnType, value: &Value) -> Option<String> {
    let ColumnType::Nested(nested) = kind else { return None };
    match nested.container() {
        Container::Array(element) => value.as_array()?.iter().find_map(|item| unknown_field(*element, item)),
        Container::Map { value: kind, .. } => value.as_object()?.values().find_map(|item| unknown_field(*kind, item)),
        Container::Struct(fields) => value.as_object()?.iter().find_map(|(name, item)| {
            match fields.iter().find(|field| field.name.eq_ignore_ascii_case(name)) {
                Some(field) => unknown_field(field.kind, item),
                None => Some(name.clone()),
            }
        }),
    }
}

/// The hint for a JSON document that produced no row.
pub(super) fn for_document(document: &[u8], by_line: bool) -> Option<String> {
    let Ok(text) = std::str::from_utf8(document.trim_ascii()) else { return Some(ENCODING.to_owned()) };
    let is_invalid = || serde_json::from_str::<serde::de::IgnoredAny>(text).is_err();
    let hint = match text.as_bytes() {
        _ if ["NaN", "Infinity"].iter().any(|word| text.contains(word)) && is_invalid() => {
            "JSON has no NaN or Infinity; write null, or put the word in quotes"
        }
        [b'{', .., b'}'] if by_line && (text.contains("}\r{") || text.contains("}{")) && is_invalid() => {
            "for documents that are not separated by line feeds, set read_json_by_line:false"
        }
        [b'[', .., b']'] | [b'{', .., b'}'] => return None,
        [b'[', ..] if by_line => "for an array that spans lines, set strip_outer_array:true without read_json_by_line",
        [b'{', ..] if by_line => "for documents that span lines, set read_json_by_line:false",
        [b'[' | b'{', ..] => return None,
        _ => "if the file is CSV, set format:csv",
    };
    Some(hint.to_owned())
}
