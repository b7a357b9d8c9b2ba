//! Maps query result types to column types, and parses text as a load into such a column would. No I/O.

use crate::errors::to_engine;
use coffer_table::nested::{Container, Nested, StructField};
use coffer_table::types::MAX_STRING_BYTES;
use coffer_table::{BatchBuilder, Column, ColumnType, Model, Past, Schema};
use datafusion::arrow::array::{ArrayRef, StringArray};
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, exec_err};
use std::sync::Arc;

/// Maximum characters of a value shown in an error message.
const SHOWN_CHARS: usize = 64;
/// Fractional digits of a DATETIME inside a nested type. Arrow's nested types do not record them, so all six are kept.
const NESTED_FRACTION: u8 = 6;

/// The column type for this Arrow type; STRING if no other fits. A DATETIME gets `fraction` digits.
pub(crate) fn column_type(kind: &DataType, fraction: u8) -> ColumnType {
    match kind {
        DataType::Boolean => ColumnType::Boolean,
        DataType::Int8 => ColumnType::TinyInt,
        DataType::Int16 | DataType::UInt8 => ColumnType::SmallInt,
        DataType::Int32 | DataType::UInt16 => ColumnType::Int,
        DataType::Int64 | DataType::UInt32 => ColumnType::BigInt,
        DataType::UInt64 | DataType::Decimal128(38, 0) => ColumnType::LargeInt,
        DataType::Float16 | DataType::Float32 => ColumnType::Float,
        DataType::Float64 => ColumnType::Double,
        DataType::Decimal128(_, ..0) => ColumnType::LargeInt,
        DataType::Decimal128(precision, scale) => {
            ColumnType::Decimal { precision: *precision, scale: scale.cast_unsigned() }
        }
        DataType::Date32 | DataType::Date64 => ColumnType::Date,
        DataType::Timestamp(..) => ColumnType::DateTime { scale: fraction },
        _ if kind.is_binary() => ColumnType::Binary { length: MAX_STRING_BYTES },
        _ => nested_type(kind).unwrap_or(ColumnType::String),
    }
}

/// The ARRAY, MAP or STRUCT column type for this Arrow type, if it is valid for a column.
pub(crate) fn nested_type(kind: &DataType) -> Option<ColumnType> {
    let member = |field: &FieldRef| column_type(field.data_type(), NESTED_FRACTION);
    let container = match kind {
        DataType::List(element) => Container::Array(member(element)),
        DataType::Map(entries, _) => {
            let DataType::Struct(pair) = entries.data_type() else { return None };
            Container::Map { key: member(pair.first()?), value: member(pair.get(1)?) }
        }
        DataType::Struct(fields) => Container::Struct(
            fields.iter().map(|field| StructField { name: field.name().clone(), kind: member(field) }).collect(),
        ),
        _ => return None,
    };
    Nested::new(container).ok().map(ColumnType::Nested)
}

/// A column without default, comment or key.
pub(crate) fn plain_column(name: &str, kind: ColumnType, nullable: bool) -> Column {
    Column { name: name.to_owned(), kind, nullable, default: None, key: false, comment: String::new(), aggregate: None }
}

/// Parses texts as values of `kind`. An invalid one is an error if `strict`, else NULL.
pub(crate) fn parse(texts: &StringArray, kind: ColumnType, strict: bool) -> Result<ArrayRef> {
    let columns = vec![plain_column("value", kind, true)];
    let mut builder = BatchBuilder::new(&Schema { columns, model: Model::Duplicate, past: Past::default() });
    for text in texts {
        if builder.push(0, text.map(|text| text.trim_ascii().as_bytes())).is_err() {
            builder.abandon_row();
            if strict || builder.push(0, None).is_err() {
                let shown: String = text.unwrap_or_default().chars().take(SHOWN_CHARS).collect();
                return exec_err!("cannot cast '{shown}' to {kind}: correct the value, or use TRY_CAST to get NULL");
            }
        }
        builder.end_row();
    }
    Ok(Arc::clone(builder.finish().map_err(to_engine)?.column(0)))
}
