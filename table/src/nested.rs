//! ARRAY, MAP and STRUCT values as text, in the form that Doris prints: `[1, 2]`, `{"k":1}`, `{"a":1, "b":"x"}`. Loads accept that
//! form and JSON.

#[cfg(test)]
mod tests;

pub use crate::types::container::{Container, MAX_DEPTH, MAX_FIELDS, Nested, StructField};

use crate::calendar::{format_date, format_datetime};
use arrow::array::{Array, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Date32Type, TimeUnit, TimestampMicrosecondType};
use arrow::util::display::{ArrayFormatter, FormatOptions};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Doris,
    Json,
}

/// Format one value of any Arrow type as Doris prints it inside a nested value. A load reads it back unchanged.
pub fn format(array: &dyn Array, row: usize) -> String {
    let mut out = String::new();
    write(&mut out, array, row, Style::Doris);
    out
}

/// Like [`format`], but produces valid, compact JSON: keys are strings, and booleans are `true` and `false`.
pub fn format_json(array: &dyn Array, row: usize) -> String {
    let mut out = String::new();
    write(&mut out, array, row, Style::Json);
    out
}

fn write(out: &mut String, array: &dyn Array, row: usize, style: Style) {
    if array.is_null(row) {
        return out.push_str("null");
    }
    let mut elements =
        |values: &dyn Array| items(out, "[]", values.len(), style, |out, at| write(out, values, at, style));
    match array.data_type() {
        DataType::Null => out.push_str("null"),
        DataType::List(_) => elements(&array.as_list::<i32>().value(row)),
        DataType::LargeList(_) => elements(&array.as_list::<i64>().value(row)),
        DataType::FixedSizeList(..) => elements(&array.as_fixed_size_list().value(row)),
        DataType::Map(..) => {
            let entries = array.as_map().value(row);
            items(out, "{}", entries.len(), style, |out, at| {
                let key = format(entries.column(0), at);
                if style == Style::Json && !key.starts_with('"') {
                    quote(out, &key)
                } else {
                    out.push_str(&key)
                }
                out.push(':');
                write(out, entries.column(1), at, style);
            });
        }
        DataType::Struct(fields) => items(out, "{}", fields.len(), style, |out, at| {
            quote(out, fields[at].name());
            out.push(':');
            write(out, array.as_struct().column(at), row, style);
        }),
        _ => scalar(out, array, row, style),
    }
}

fn items(out: &mut String, brackets: &str, count: usize, style: Style, mut item: impl FnMut(&mut String, usize)) {
    out.push_str(&brackets[..1]);
    for at in 0..count {
        if at > 0 {
            out.push_str(if style == Style::Json { "," } else { ", " });
        }
        item(out, at);
    }
    out.push_str(&brackets[1..]);
}

fn scalar(out: &mut String, array: &dyn Array, row: usize, style: Style) {
    let simpler = match array.data_type() {
        DataType::Utf8 => return quote(out, array.as_string::<i32>().value(row)),
        DataType::Boolean if style == Style::Json => return out.push_str(&array.as_boolean().value(row).to_string()),
        DataType::Boolean => return out.push(if array.as_boolean().value(row) { '1' } else { '0' }),
        DataType::Date32 => return quote(out, &format_date(array.as_primitive::<Date32Type>().value(row))),
        DataType::Timestamp(TimeUnit::Microsecond, None) => {
            let micros = array.as_primitive::<TimestampMicrosecondType>().value(row);
            return quote(out, &format_datetime(micros, if micros % 1_000_000 == 0 { 0 } else { 6 }));
        }
        DataType::Timestamp(_, None) => Some(DataType::Timestamp(TimeUnit::Microsecond, None)),
        DataType::Date64 => Some(DataType::Date32),
        DataType::Dictionary(_, values) => Some(values.as_ref().clone()),
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView => Some(DataType::Utf8),
        _ => None,
    };
    let converted = simpler.and_then(|kind| cast(&array.slice(row, 1), &kind).ok());
    if let Some(value) = converted.filter(|value| value.is_valid(0)) {
        return write(out, &value, 0, style);
    }
    let options = FormatOptions::new().with_display_error(true);
    let text = ArrayFormatter::try_new(array, &options)
        .map_or_else(|error| error.to_string(), |formatter| formatter.value(row).to_string());
    // JSON has no NaN or infinity, so in JSON quote any number whose text does not end with a digit.
    let is_bare =
        array.data_type().is_numeric() && (style == Style::Doris || text.ends_with(|last: char| last.is_ascii_digit()));
    if is_bare {
        out.push_str(text.strip_suffix(".0").filter(|_| array.data_type().is_floating()).unwrap_or(&text))
    } else {
        quote(out, &text)
    }
}

fn quote(out: &mut String, text: &str) {
    out.push_str(&serde_json::Value::from(text).to_string());
}
