//! The fast path for `VALUES` that contains only literals: each value is parsed directly into its column's type, as in
//! a load file. Nothing is evaluated, so `0.1` next to `1e20` stays exact and thousands of rows are cheap. No I/O.
//!
//! A number is rounded half away from zero for an integer column, and is false for a BOOLEAN column if it is 0. DEFAULT
//! means the column's default.

use super::binary::{checked_binary, takes_numbers};
use super::constructors::{canonical_number, constant_text};
use super::convert::null_refused;
use arrow::array::RecordBatch;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_query::{filled, name_struct_fields};
use coffer_fe_sql::grammar::Grammar;
use coffer_fe_sql::view_text::with_escapes;
use coffer_table::text::parse_decimal;
use coffer_table::{BatchBuilder, ColumnType, Schema};
use sqlparser::ast::{Expr, Query, SetExpr, Statement, UnaryOperator, Value};
use sqlparser::parser::Parser;
use std::borrow::Cow;

const BATCH_ROWS: usize = 8_192;
const BATCH_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Literals {
    rows: Vec<Vec<Expr>>,
}

impl Literals {
    /// Parses a source if it is VALUES with only literals.
    pub(super) fn of(source: &str) -> Option<Literals> {
        let statement = Parser::parse_sql(&Grammar, source).ok()?.pop()?;
        let Statement::Query(query) = statement else { return None };
        let Query { with: None, body, order_by: None, limit_clause: None, fetch: None, .. } = *query else {
            return None;
        };
        let SetExpr::Values(values) = *body else { return None };
        let rows: Vec<Vec<Expr>> = values.rows.into_iter().map(|row| row.content).collect();
        rows.iter().flatten().all(|cell| cell_of(cell).is_some()).then_some(Literals { rows })
    }

    pub(super) fn width(&self) -> usize {
        self.rows.first().map_or(0, Vec::len)
    }

    /// Converts the rows into batches with all table columns. `origins` maps each column to its index in a row; omitted
    /// columns get their default. `before` counts the rows of earlier chunks, for error messages.
    pub(super) fn batches(&self, schema: &Schema, origins: &[Option<usize>], before: u64) -> Result<Vec<RecordBatch>> {
        // Evaluate the defaults once, so that all rows get the same current time.
        let defaults: Vec<Option<String>> = schema.columns.iter().map(super::convert::default_text).collect();
        let mut batches = Vec::new();
        let mut builder = BatchBuilder::new(schema);
        for (number, row) in (before..).zip(&self.rows) {
            let place = format!("(row {})", number + 1);
            if row.len() != self.width() {
                let text = format!("Column count doesn't match value count at row {}", number + 1);
                return Err(Error::invalid(text).numbered(super::COLUMN_COUNT));
            }
            for (position, origin) in origins.iter().enumerate() {
                let cell = origin.and_then(|source| row.get(source)).map_or(Some(Cell::Default), cell_of);
                let column = &schema.columns[position];
                let text = match cell {
                    Some(Cell::Default) | None => {
                        defaults[position].as_deref().map(|text| Cow::Borrowed(text.as_bytes()))
                    }
                    Some(Cell::Null) => None,
                    Some(Cell::Text(text)) => Some(Cow::Borrowed(text.as_bytes())),
                    Some(Cell::Nested(text)) => Some(Cow::Owned(text.into_bytes())),
                    Some(Cell::Hex(bytes)) if takes_numbers(column.kind) => {
                        Some(Cow::Owned(hex_number(column.kind, &bytes).into_bytes()))
                    }
                    Some(Cell::Hex(bytes)) => Some(Cow::Owned(bytes)),
                    Some(Cell::Binary(bytes)) => Some(Cow::Owned(checked_binary(column, bytes, &place)?)),
                    Some(Cell::Number(text)) => Some(match number_for(column.kind, text) {
                        Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
                        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
                    }),
                };

                if text.is_none() && !column.nullable {
                    return Err(null_refused(column, &place));
                }
                let bytes = text.as_deref();
                let misfit = builder.push(position, bytes);
                misfit.map_err(|misfit| {
                    Error::invalid(format!("{} {place}", misfit.describe(schema, position, bytes)))
                })?;
            }
            builder.end_row();
            if builder.rows() >= BATCH_ROWS || builder.bytes() >= BATCH_BYTES {
                batches.push(builder.finish()?);
            }
        }
        if builder.rows() > 0 {
            batches.push(builder.finish()?);
        }
        Ok(batches)
    }
}

/// Rewrites VALUES that mixes expressions and literals for the query engine. Each value becomes text for its target
/// column, because the engine would coerce a column's values to one type, which could alter them. `None` if the source
/// is not VALUES, a value is DEFAULT, or a target column is unknown.
pub(super) fn as_texts(source: &str, kinds: &[Option<ColumnType>]) -> Option<String> {
    let mut statement = Parser::parse_sql(&Grammar, source).ok()?.pop()?;
    let Statement::Query(query) = &mut statement else { return None };
    let SetExpr::Values(values) = query.body.as_mut() else { return None };
    for row in &mut values.rows {
        for (cell, kind) in row.content.iter_mut().zip(kinds) {
            *cell = text_of(cell, (*kind)?)?;
        }
    }
    Some(with_escapes(statement))
}

fn text_of(cell: &Expr, kind: ColumnType) -> Option<Expr> {
    use ColumnType::{BigInt, Decimal, Double, Float, Int, LargeInt, SmallInt, TinyInt};
    let text = |text: &str| Expr::Value(Value::SingleQuotedString(text.to_owned()).into());
    match cell_of(cell) {
        Some(Cell::Null) => Some(cell.clone()),
        Some(Cell::Default) => None,
        Some(Cell::Text(given)) if matches!(kind, ColumnType::Binary { .. }) => {
            Some(Expr::Value(Value::HexStringLiteral(given.bytes().map(|byte| format!("{byte:02x}")).collect()).into()))
        }
        _ if matches!(kind, ColumnType::Binary { .. }) => Some(cell.clone()),
        Some(Cell::Text(given)) => Some(text(given)),
        Some(Cell::Nested(given)) => Some(text(&given)),
        Some(Cell::Number(given)) => Some(text(&number_for(kind, given))),
        Some(Cell::Hex(bytes)) if takes_numbers(kind) => Some(text(&hex_number(kind, &bytes))),
        Some(Cell::Binary(_)) => Some(cell.clone()),
        Some(Cell::Hex(_)) | None => {
            let made = match kind {
                TinyInt | SmallInt | Int | BigInt | LargeInt => "concat(CAST(_1 AS DECIMAL(38, 0)))".to_owned(),
                Decimal { precision, scale } => format!("concat(CAST(_1 AS DECIMAL({precision}, {scale})))"),
                Float | Double => "concat(CAST(_1 AS DOUBLE))".to_owned(),
                _ => "concat(_1)".to_owned(),
            };
            let mut cell = cell.clone();
            name_struct_fields(&mut cell, kind);
            filled(&made, &[cell])
        }
    }
}

enum Cell<'a> {
    Null,
    Default,
    Text(&'a str),
    /// `0x31` or `X'31'`: a number in a numeric column, otherwise a string.
    Hex(Vec<u8>),
    /// `_binary '...'`.
    Binary(Vec<u8>),
    /// An array, map or struct of literals, as text.
    Nested(String),
    Number(Cow<'a, str>),
}

fn cell_of(expr: &Expr) -> Option<Cell<'_>> {
    match expr {
        Expr::Value(value) => match &value.value {
            Value::Null => Some(Cell::Null),
            Value::Boolean(truth) => Some(Cell::Number(Cow::Borrowed(if *truth { "1" } else { "0" }))),
            Value::Number(text, _) => Some(Cell::Number(Cow::Borrowed(text))),
            Value::SingleQuotedString(text) | Value::DoubleQuotedString(text) => Some(Cell::Text(text)),
            Value::HexStringLiteral(digits) => {
                let digits = if digits.len() % 2 == 1 { &format!("0{digits}") } else { digits };
                let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
                (0..digits.len()).step_by(2).map(byte).collect::<Option<_>>().map(Cell::Hex)
            }
            _ => None,
        },
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => match cell_of(expr)? {
            Cell::Number(text) if !text.starts_with('-') => Some(Cell::Number(Cow::Owned(format!("-{text}")))),
            _ => None,
        },
        Expr::UnaryOp { op: UnaryOperator::Plus, expr } => match cell_of(expr)? {
            number @ Cell::Number(_) => Some(number),
            _ => None,
        },
        Expr::Identifier(name) if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default") => {
            Some(Cell::Default)
        }
        Expr::Prefixed { prefix, value } if prefix.value.eq_ignore_ascii_case("_binary") => match cell_of(value)? {
            Cell::Hex(bytes) => Some(Cell::Binary(bytes)),
            _ => None,
        },
        Expr::Array(_) | Expr::Function(_) => constant_text(expr).map(Cell::Nested),
        _ => None,
    }
}

/// The bytes as an unsigned big-endian number. If no type holds it, a text that every numeric column refuses.
fn hex_number(kind: ColumnType, bytes: &[u8]) -> String {
    match bytes.iter().try_fold(0_u128, |number, byte| Some(number.checked_mul(256)? | u128::from(*byte))) {
        Some(number) => number_for(kind, number.to_string().into()).into_owned(),
        None => format!("0x... ({} bytes)", bytes.len()),
    }
}

/// Converts a number to the text that a column of this type accepts.
fn number_for(kind: ColumnType, text: Cow<'_, str>) -> Cow<'_, str> {
    use ColumnType::{BigInt, Boolean, Int, LargeInt, SmallInt, TinyInt};
    match kind {
        TinyInt | SmallInt | Int | BigInt | LargeInt if text.contains(['.', 'e', 'E']) => {
            match parse_decimal(text.as_bytes(), 38, 0) {
                Some(rounded) => Cow::Owned(rounded.to_string()),
                None => text,
            }
        }
        Boolean => {
            let zero = text.parse::<f64>().is_ok_and(|value| value == 0.0);
            Cow::Borrowed(if zero { "0" } else { "1" })
        }
        _ if kind.is_text() || kind.is_json() || matches!(kind, ColumnType::Binary { .. }) => {
            let double = text.parse::<f64>().ok().filter(|value| value.is_finite() && text.contains(['e', 'E']));
            double.map_or_else(|| canonical_number(&text), |value| coffer_mysql::Value::from(value).to_string()).into()
        }
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_keep_their_values_next_to_expressions() {
        let kinds = [ColumnType::Int, ColumnType::String, ColumnType::BigInt].map(Some);
        let text =
            as_texts(r"VALUES (5, '0\\07', 9007199254740993), (5 + 1, 7, 1e0), (NULL, now(), -2)", &kinds).unwrap();
        assert_eq!(
            text,
            r"VALUES ('5', '0\\07', '9007199254740993'), (concat(CAST((5 + 1) AS DECIMAL(38,0))), '7', '1'), (NULL, concat((now())), '-2')"
        );
        assert_eq!(as_texts("VALUES (1 + 1, DEFAULT, 2)", &kinds), None);
        assert_eq!(as_texts("SELECT 1", &kinds), None);
    }
    use arrow::util::display::array_value_to_string;
    use coffer_table::Column;

    fn schema(kinds: &[ColumnType]) -> Schema {
        let column = |kind: &ColumnType| Column {
            name: "c".to_owned(),
            kind: *kind,
            nullable: true,
            default: Some("7".to_owned()),
            key: false,
            comment: String::new(),
            aggregate: None,
        };
        Schema {
            columns: kinds.iter().map(column).collect(),
            model: coffer_table::Model::Duplicate,
            past: coffer_table::Past::default(),
        }
    }

    fn one(kind: ColumnType, literal: &str) -> Result<String> {
        let literals = Literals::of(&format!("VALUES ({literal})")).unwrap();
        let batches = literals.batches(&schema(&[kind]), &[Some(0)], 0)?;
        Ok(array_value_to_string(batches[0].column(0), 0).unwrap())
    }

    #[test]
    fn literals_are_read_as_they_are() {
        let money = ColumnType::Decimal { precision: 38, scale: 2 };
        for (kind, literal, expected) in [
            (ColumnType::Int, "-5", "-5"),
            (ColumnType::Int, "+5", "5"),
            (ColumnType::Int, "2.5", "3"),
            (ColumnType::Int, "-2.5", "-3"),
            (ColumnType::BigInt, "1e3", "1000"),
            (
                ColumnType::LargeInt,
                "-99999999999999999999999999999999999999",
                "-99999999999999999999999999999999999999",
            ),
            (ColumnType::Boolean, "TRUE", "true"),
            (ColumnType::Boolean, "2", "true"),
            (ColumnType::Boolean, "0.0", "false"),
            (money, "1e20", "100000000000000000000.00"),
            (money, "'1.005'", "1.01"),
            (ColumnType::Double, "1e300", "1e300"),
            (ColumnType::Date, "20240229", "2024-02-29"),
            (ColumnType::Date, "\"2024-02-29\"", "2024-02-29"),
            (ColumnType::String, "1.10", "1.10"),
            (ColumnType::String, "'it''s'", "it's"),
            (ColumnType::String, "NULL", ""),
            (ColumnType::String, "DEFAULT", "7"),
        ] {
            assert_eq!(one(kind, literal).as_deref(), Ok(expected), "{kind} {literal}");
        }
        assert!(
            one(ColumnType::TinyInt, "127.6").unwrap_err().message().contains("'128' is not a value of type tinyint")
        );
        assert!(one(ColumnType::Int, "'x'").unwrap_err().message().contains("(row 1)"));
    }

    #[test]
    fn anything_to_evaluate_is_left_to_the_engine() {
        for source in
            ["VALUES (1 + 1)", "VALUES (now())", "SELECT 1", "VALUES (1) LIMIT 1", "VALUES (- -1)", "VALUES (a)"]
        {
            assert!(Literals::of(source).is_none(), "{source}");
        }
    }

    #[test]
    fn rows_are_whole_and_batches_bounded() {
        let text = format!("VALUES {}", vec!["(1, 'x')"; 10_000].join(", "));
        let literals = Literals::of(&text).unwrap();
        let schema = schema(&[ColumnType::String, ColumnType::Int, ColumnType::Int]);
        let batches = literals.batches(&schema, &[Some(1), None, Some(0)], 0).unwrap();
        assert_eq!(batches.iter().map(RecordBatch::num_rows).collect::<Vec<_>>(), [BATCH_ROWS, 10_000 - BATCH_ROWS]);
        assert_eq!(array_value_to_string(batches[1].column(1), 5).unwrap(), "7");
        let uneven = Literals::of("VALUES (1, 2), (3)").unwrap();
        assert_eq!(
            uneven.batches(&schema, &[Some(0), Some(1), None], 0).unwrap_err().number(),
            crate::exec::insert::COLUMN_COUNT
        );
    }
}
