//! Finds partition columns in conditions, and converts literals to the i128 values that order partition keys. No I/O.

use coffer_table::{ColumnType, Scalar};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Expr;

pub(crate) type KeyColumn<'a> = (&'a str, ColumnType);

pub(crate) fn column_of(columns: &[KeyColumn<'_>], expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Column(column) => columns.iter().position(|(name, _)| name.eq_ignore_ascii_case(&column.name)),
        _ => None,
    }
}

/// Converts a literal to the i128 that orders keys of type `kind` (see `Scalar::order`). The result is far from the
/// i128 limits, so adding or subtracting 1 cannot overflow.
pub(crate) fn number_of(kind: ColumnType, expr: &Expr) -> Option<i128> {
    let Expr::Literal(value, _) = expr else { return None };
    let whole = !matches!(kind, ColumnType::Date | ColumnType::DateTime { .. });
    match value {
        ScalarValue::Utf8(Some(text)) | ScalarValue::Utf8View(Some(text)) | ScalarValue::LargeUtf8(Some(text)) => {
            // Integers compare with text by special rules, so do not prune on such comparisons.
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
