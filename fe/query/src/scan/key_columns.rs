//! Partition columns in conditions: which one an expression names, and which key number a literal is there. Pure.

use coffer_table::{ColumnType, Scalar};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Expr;

/// A partition column: name as declared and type.
pub(crate) type KeyColumn<'a> = (&'a str, ColumnType);

/// The place of a partition column.
pub(crate) fn column_of(columns: &[KeyColumn<'_>], expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Column(column) => columns.iter().position(|(name, _)| name.eq_ignore_ascii_case(&column.name)),
        _ => None,
    }
}

/// A literal as a key number of the column's type; far from the ends of i128, so that neighbours exist.
pub(crate) fn number_of(kind: ColumnType, expr: &Expr) -> Option<i128> {
    let Expr::Literal(value, _) = expr else { return None };
    let whole = !matches!(kind, ColumnType::Date | ColumnType::DateTime { .. });
    match value {
        ScalarValue::Utf8(Some(text)) | ScalarValue::Utf8View(Some(text)) | ScalarValue::LargeUtf8(Some(text)) => {
            // Whole numbers compare with text in ways of their own; leave those to the query.
            if whole { None } else { Scalar::parse(kind, text).ok().map(Scalar::order) }
        }
        ScalarValue::Date32(Some(days)) => match kind {
            ColumnType::Date => Some(i128::from(*days)),
            ColumnType::DateTime { .. } => Some(i128::from(*days) * i128::from(coffer_table::calendar::DAY_US)),
            _ => None,
        },
        ScalarValue::TimestampMicrosecond(Some(micros), None) if matches!(kind, ColumnType::DateTime { .. }) => {
            Some(i128::from(*micros))
        }
        ScalarValue::Int8(Some(value)) if whole => Some(i128::from(*value)),
        ScalarValue::Int16(Some(value)) if whole => Some(i128::from(*value)),
        ScalarValue::Int32(Some(value)) if whole => Some(i128::from(*value)),
        ScalarValue::Int64(Some(value)) if whole => Some(i128::from(*value)),
        ScalarValue::UInt8(Some(value)) if whole => Some(i128::from(*value)),
        ScalarValue::UInt16(Some(value)) if whole => Some(i128::from(*value)),
        ScalarValue::UInt32(Some(value)) if whole => Some(i128::from(*value)),
        ScalarValue::UInt64(Some(value)) if whole => Some(i128::from(*value)),
        ScalarValue::Decimal128(Some(value), _, 0) if whole => Some(*value),
        _ => None,
    }
}
