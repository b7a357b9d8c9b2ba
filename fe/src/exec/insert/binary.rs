//! Refuses binary literals whose meaning in a column is ambiguous. No I/O.
//!
//! Dumps write a BIT value as its bytes, so the byte 0x31 may mean the number 49 or the text `1`.

use arrow::array::RecordBatch;
use arrow::datatypes::DataType;
use coffer_fe_meta::error::{Error, Result};
use coffer_mysql::lex::{Comments, Kind, tokens};
use coffer_table::{Column, ColumnType, Schema};

const INVALID_CHARACTERS: u16 = 1300;

pub(super) fn takes_numbers(kind: ColumnType) -> bool {
    kind.is_numeric() || kind == ColumnType::Boolean
}

/// Returns the bytes of `_binary '...'` if `column` can take them.
pub(super) fn checked_binary(column: &Column, bytes: Vec<u8>, place: &str) -> Result<Vec<u8>> {
    if takes_numbers(column.kind) {
        return Err(ambiguous(column));
    }
    if !matches!(column.kind, ColumnType::Binary { .. }) && std::str::from_utf8(&bytes).is_err() {
        let text = format!(
            "Invalid utf8mb4 character string for column '{}' {place}: send UTF-8, or use VARBINARY",
            column.name
        );
        return Err(Error::invalid(text).numbered(INVALID_CHARACTERS));
    }
    Ok(bytes)
}

pub(super) fn has_binary_literal(query: &str) -> bool {
    tokens(query, Comments::Whole).filter(|(kind, _)| *kind == Kind::Word).any(|(_, range)| {
        ["0x", "x'", "X'"].iter().any(|start| query[range.start..].starts_with(start))
            || query[range].eq_ignore_ascii_case("_binary")
    })
}

/// Checks the result of a query that has a binary literal. `origins` maps table columns to those of `batch`.
pub(super) fn check_result(batch: &RecordBatch, schema: &Schema, origins: &[Option<usize>]) -> Result<()> {
    let is_binary = |at: usize| {
        matches!(batch.column(at).data_type(), DataType::Binary | DataType::LargeBinary | DataType::BinaryView)
    };
    match schema
        .columns
        .iter()
        .zip(origins)
        .find(|(column, at)| takes_numbers(column.kind) && at.is_some_and(is_binary))
    {
        Some((column, _)) => Err(ambiguous(column)),
        None => Ok(()),
    }
}

fn ambiguous(column: &Column) -> Error {
    Error::invalid(format!(
        "column '{}' of type {} cannot take a binary string, which may mean bits or digits: write a decimal number, or dump \
         with --hex-blob",
        column.name, column.kind
    ))
}
