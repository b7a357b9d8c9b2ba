//! Compares the first lines of a CSV file with the table, to catch options that would lose a row or load a wrong one. Pure.

use super::csv::Record;
use coffer_stdx::{Error, Result};
use coffer_table::{ColumnType, Schema};

pub(super) fn is_quoted(field: &[u8]) -> bool {
    matches!(field.trim_ascii(), [b'"', .., b'"'])
}

fn is_name(field: &[u8], names: &[String]) -> bool {
    let field = field.trim_ascii();
    let field = if is_quoted(field) { &field[1..field.len() - 1] } else { field };
    names.iter().any(|name| name.as_bytes().eq_ignore_ascii_case(field))
}

pub(super) fn is_names(record: &Record<'_>, names: &[String]) -> bool {
    (0..record.width()).all(|at| record.field(at).is_some_and(|field| is_name(field, names)))
}

/// Whether the header has one of `names` at another position.
pub(super) fn is_reordered(header: &[String], names: &[String]) -> bool {
    let position = |name: &String| header.iter().position(|field| field.trim_matches('"').eq_ignore_ascii_case(name));
    names.iter().enumerate().any(|(at, name)| position(name).is_some_and(|found| found != at))
}

/// Fails if the first line is JSON, whose commas could pass for separators. Allowed if the file has only one column.
pub(super) fn check_not_json(sample: &[u8], width: usize) -> Result<()> {
    let text = String::from_utf8_lossy(sample);
    let line = text.trim_start_matches('\u{feff}').lines().next().unwrap_or_default();
    let is_document = line.starts_with("{\"") || line.starts_with("[{");
    if width > 1 && is_document && serde_json::from_str::<serde::de::IgnoredAny>(line).is_ok() {
        return Err(Error::invalid("the file is JSON, not CSV; set format:json"));
    }
    Ok(())
}

/// Fail if the header is a data row: it names no column, and has a number or date for every numeric or date column.
pub(super) fn check_header(header: &[String], names: &[String], schema: &Schema) -> Result<()> {
    let takes_digits = |name: &String| {
        let kind = schema.index_of(name).map(|at| schema.columns[at].kind);
        kind.is_some_and(|kind| kind.is_numeric() || matches!(kind, ColumnType::Date | ColumnType::DateTime { .. }))
    };
    let is_value = |field: &str| {
        field.contains(|c: char| c.is_ascii_digit()) && field.bytes().all(|byte| b"0123456789.+-:/ TZ".contains(&byte))
    };
    let typed: Vec<_> = header.iter().zip(names).filter(|(_, name)| takes_digits(name)).collect();
    // Also accept the header 0, 1, 2, ..., which pandas writes for columns that have no names.
    let numbered = header.iter().enumerate().all(|(at, field)| *field == at.to_string());
    let named = numbered || header.iter().any(|field| is_name(field.as_bytes(), names));
    if !named && header.len() == names.len() && !typed.is_empty() && typed.iter().all(|(field, _)| is_value(field)) {
        return Err(Error::invalid(
            "the first line holds values, not column names, and would be lost as the header; set format:csv, with \
             skip_lines:1 to skip that line anyway",
        ));
    }
    Ok(())
}

/// Fail if a title line was mistaken for the header, so that the real header would become a row.
pub(super) fn check_first_row(record: &Record<'_>, names: &[String]) -> Result<()> {
    let has_header = record.header.iter().any(|field| is_name(field.as_bytes(), names));
    if !has_header && record.width() == names.len() && is_names(record, names) {
        return Err(Error::invalid(
            "the column names are not on the first line; set skip_lines to the number of lines above them",
        ));
    }
    Ok(())
}
