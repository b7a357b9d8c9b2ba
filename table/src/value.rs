//! Converts single column values from and to their text form in load files.

use crate::calendar::{format_date, format_datetime};
use crate::model::Model;
use crate::schema::{Column, Past, Schema};
use crate::text::BatchBuilder;
use crate::types::ColumnType;
use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{Date32Type, Decimal128Type, DecimalType, Float32Type, TimestampMicrosecondType};
use coffer_stdx::{Error, Result};

/// Parse one value into a one-element array; fails with `Invalid` if the text is not valid for the column.
pub fn read_value(column: &Column, text: &str) -> Result<ArrayRef> {
    let one = Schema { columns: vec![column.clone()], model: Model::Duplicate, past: Past::default() };
    let mut builder = BatchBuilder::new(&one);
    let pushed = builder.push(0, Some(text.as_bytes()));
    pushed.map_err(|misfit| Error::invalid(misfit.describe(&one, 0, Some(text.as_bytes()))))?;
    builder.end_row();
    Ok(builder.finish()?.column(0).clone())
}

/// The value that the column stores for `text`, printed so that every wider type parses it as the same value.
/// DECIMAL(5, 1) stores `1.25` as 1.3, and FLOAT stores `0.1` as 0.10000000149011612.
pub fn kept_text(column: &Column, text: &str) -> Result<String> {
    let value = read_value(column, text)?;
    Ok(match column.kind {
        ColumnType::Decimal { precision, scale } => {
            Decimal128Type::format_decimal(value.as_primitive::<Decimal128Type>().value(0), precision, scale as i8)
        }
        ColumnType::Date => format_date(value.as_primitive::<Date32Type>().value(0)),
        ColumnType::DateTime { scale } => {
            format_datetime(value.as_primitive::<TimestampMicrosecondType>().value(0), scale)
        }
        ColumnType::Float => f64::from(value.as_primitive::<Float32Type>().value(0)).to_string(),
        _ => text.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ColumnType::{Char, Date, DateTime, Decimal, Double, Float, Int, LargeInt, String};

    #[test]
    fn kept_text_parses_to_the_same_value_in_a_wider_type() {
        let decimal = |precision, scale| Decimal { precision, scale };
        for (kind, text, kept, wider) in [
            (decimal(5, 1), "1.25", "1.3", decimal(9, 4)),
            (decimal(5, 0), "-25e-1", "-3", decimal(9, 4)),
            (decimal(5, 2), "-0.05", "-0.05", decimal(9, 4)),
            (Date, "2024/1/31 10:20:30", "2024-01-31", DateTime { scale: 0 }),
            (DateTime { scale: 0 }, "2024-01-31 10:20:30.6", "2024-01-31 10:20:31", DateTime { scale: 6 }),
            (Float, "0.1", "0.10000000149011612", Double),
            (Float, "-inf", "-inf", Double),
            (Int, " 7 ", " 7 ", LargeInt),
            (Char { length: 3 }, " a ", " a ", String),
        ] {
            let column = |kind| Column::new("c", kind);
            assert_eq!(kept_text(&column(kind), text).unwrap(), kept);
            let (narrow, wide) = (read_value(&column(kind), text).unwrap(), read_value(&column(wider), kept).unwrap());
            let widened = arrow::compute::cast(&narrow, wide.data_type()).unwrap();
            assert_eq!(&widened, &wide, "{kind} {text}");
        }
        let error = read_value(&Column::new("c", Int), "x").unwrap_err();
        assert!(error.message().contains("'x' is not a value of type int"), "{error}");
    }
}
