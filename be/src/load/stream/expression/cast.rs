//! `CAST(value AS type)` in load expressions. As in a query, a cast to an integer truncates, and a cast to DECIMAL or
//! DATETIME rounds. An invalid or out-of-range value rejects the row. Pure.

use super::number::{Number, Operation};
use super::{Clock, Problem, Value, of_truth};
use coffer_table::calendar::{DAY_US, format_date, format_datetime};
use coffer_table::scalar::whole_range;
use coffer_table::text::parse_decimal;
use coffer_table::{ColumnType, instant};

/// The type with this lower-case name and these numbers in parentheses, if it is a valid target.
pub(super) fn target(name: &str, numbers: &[u32]) -> Option<ColumnType> {
    let decimal = |precision: u32, scale: u32| {
        let valid = (1..=38).contains(&precision) && scale <= precision;
        valid.then_some(ColumnType::Decimal { precision: precision as u8, scale: scale as u8 })
    };
    Some(match (name, numbers) {
        ("boolean" | "bool", []) => ColumnType::Boolean,
        ("tinyint", [] | [_]) => ColumnType::TinyInt,
        ("smallint", [] | [_]) => ColumnType::SmallInt,
        ("int" | "integer", [] | [_]) => ColumnType::Int,
        ("bigint" | "signed", [] | [_]) => ColumnType::BigInt,
        ("largeint", [] | [_]) => ColumnType::LargeInt,
        ("float", []) => ColumnType::Float,
        ("double", []) => ColumnType::Double,
        ("decimal" | "decimalv3" | "decimal32" | "decimal64" | "decimal128" | "numeric", _) => match *numbers {
            [] => decimal(38, 10)?,
            [precision] => decimal(precision, 0)?,
            [precision, scale] => decimal(precision, scale)?,
            _ => return None,
        },
        ("date" | "datev2", []) => ColumnType::Date,
        ("datetime" | "datetimev2", []) => ColumnType::DateTime { scale: 0 },
        ("datetime" | "datetimev2", [scale @ 0..=6]) => ColumnType::DateTime { scale: *scale as u8 },
        ("char" | "varchar" | "string" | "text", []) => ColumnType::String,
        ("char" | "varchar", [length]) => ColumnType::Varchar { length: *length },
        ("json" | "jsonb" | "variant", []) => ColumnType::Json,
        _ => return None,
    })
}

pub(super) fn cast(value: &Value, kind: ColumnType, clock: &Clock) -> Result<Value, Problem> {
    let Some(text) = value.as_text() else { return Ok(Value::Null) };
    converted(&text, kind, clock).ok_or_else(|| Problem(format!("'{text:.64}' cannot be cast to {kind}")))
}

fn converted(text: &str, kind: ColumnType, clock: &Clock) -> Option<Value> {
    let trimmed = text.trim();
    let time = |scale| instant::parse_datetime(trimmed.as_bytes(), scale, Some(clock.zone));
    Some(match kind {
        ColumnType::String => Value::Text(text.to_owned()),
        ColumnType::Varchar { length } => Value::Text(text.chars().take(length as usize).collect()),
        ColumnType::Json => {
            serde_json::from_str::<serde::de::IgnoredAny>(text).ok().map(|_| Value::Text(text.to_owned()))?
        }
        ColumnType::Boolean => {
            let word = trimmed.to_ascii_lowercase().parse().ok();
            of_truth(Some(word.or_else(|| Number::parse(text).map(Number::is_true))?))
        }
        ColumnType::Float => Value::Number(Number::parse(&trimmed.parse::<f32>().ok()?.to_string())?),
        ColumnType::Double => Value::Number(Number::float(trimmed.parse().ok()?)?),
        ColumnType::Decimal { precision, scale } => {
            let units = parse_decimal(trimmed.as_bytes(), precision, scale)?;
            Value::Number(Number::Exact { units, scale: scale.into() })
        }
        ColumnType::Date => Value::Text(format_date(i32::try_from(time(6)?.div_euclid(DAY_US)).ok()?)),
        ColumnType::DateTime { scale } => Value::Text(format_datetime(time(scale)?, scale)),
        integer => {
            let truncated = || Number::parse(text)?.apply(Operation::DivideWhole, Number::whole(1));
            let units: i128 = trimmed.parse().ok().or_else(|| truncated()?.to_string().parse().ok())?;
            let (least, most) = whole_range(integer)?;
            (least..=most).contains(&units).then_some(Value::Number(Number::Exact { units, scale: 0 }))?
        }
    })
}
