//! Prepares Arrow arrays from a Parquet file for a table column. No I/O.
//!
//! An array whose values all fit the column exactly is used as it is. Any other array is formatted as CSV fields and
//! then parsed like CSV, so rounding, NULLs and rejected rows are decided in one place for all formats.

use arrow::array::timezone::Tz;
use arrow::array::{
    Array, ArrayRef, AsArray, LargeBinaryArray, LargeBinaryBuilder, TimestampMicrosecondArray, make_array,
};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int64Type, TimeUnit};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use coffer_table::calendar::{DAY_US, FIRST_DAY, LAST_DAY, format_date, format_datetime};
use coffer_table::{Column, ColumnType, nested, zone};
use std::fmt::Write;
use std::sync::Arc;

const SECOND_US: i64 = 1_000_000;
const SECOND_NS: i64 = 1_000_000_000;
const DAY_S: i64 = DAY_US / SECOND_US;

/// A cast that fails instead of producing NULL.
fn cast(array: &dyn Array, to: &DataType) -> Result<ArrayRef, ArrowError> {
    cast_with_options(array, to, &CastOptions { safe: false, format_options: FormatOptions::new() })
}

/// Convert types that occur only through a writer's embedded Arrow schema (dictionaries, list views, `Date64`) to their
/// plain forms.
pub(super) fn plain(array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    match array.data_type() {
        DataType::Dictionary(_, values) => plain(&cast(array, values)?),
        DataType::ListView(element) | DataType::LargeListView(element) => {
            cast(array, &DataType::LargeList(element.clone()))
        }
        DataType::Date64 => cast(array, &DataType::Date32),
        _ => Ok(array.clone()),
    }
}

/// The array in the column's Arrow type, if every value fits without rounding. `zone` is `None` for UTC.
pub(super) fn exact(array: &ArrayRef, column: &Column, zone: Option<Tz>) -> Option<ArrayRef> {
    if !column.nullable && array.logical_null_count() > 0 {
        return None;
    }
    let (from, to) = (array.data_type(), column.kind.arrow());
    match (column.kind, from) {
        (ColumnType::Boolean, DataType::Boolean)
        | (ColumnType::Float, DataType::Float32)
        | (ColumnType::Double, DataType::Float32 | DataType::Float64) => cast(array, &to).ok(),
        _ if from.is_integer() && to.is_integer() => cast(array, &to).ok(),
        (_, DataType::Decimal128(_, scale)) => {
            let DataType::Decimal128(precision, wanted) = to else { return None };
            let decimals = array.as_primitive::<Decimal128Type>();
            let fits = *scale == wanted && decimals.validate_decimal_precision(precision).is_ok();
            fits.then(|| Arc::new(decimals.clone().with_data_type(to)) as ArrayRef)
        }
        (ColumnType::Date, DataType::Date32) => {
            let mut days = array.as_primitive::<Date32Type>().iter().flatten();
            days.all(|day| in_calendar(day.into())).then(|| array.clone())
        }
        (ColumnType::DateTime { scale }, DataType::Timestamp(..)) => {
            let step = 10_i64.pow(9 - u32::from(scale.min(6)));
            let local = local_time(from, zone);
            let micros = |time| {
                let (seconds, nanos) = local(time);
                let fits = nanos % step == 0 && in_calendar(seconds.div_euclid(DAY_S));
                if fits { Ok(seconds * SECOND_US + nanos / 1_000) } else { Err(()) }
            };
            let times = cast(array, &DataType::Int64).ok()?;
            let times: TimestampMicrosecondArray = times.as_primitive::<Int64Type>().try_unary(micros).ok()?;
            Some(Arc::new(times))
        }
        (ColumnType::Char { .. } | ColumnType::Varchar { .. } | ColumnType::String, _) if is_bytes(from) => {
            let (texts, limit) = (cast(array, &to).ok()?, column.kind.max_bytes()? as usize);
            let fits = texts.as_string_opt::<i32>()?.offsets().lengths().all(|length| length <= limit);
            fits.then_some(texts)
        }
        (ColumnType::Binary { length }, _) if is_bytes(from) => {
            let bytes = cast(array, &to).ok()?;
            let fits = bytes.as_binary_opt::<i32>()?.offsets().lengths().all(|found| found <= length as usize);
            fits.then_some(bytes)
        }
        _ => None,
    }
}

/// Whether `array` has timestamps with digits that a DATETIME column drops, but DATETIME(6) would keep.
pub(super) fn loses_fraction(array: &ArrayRef, column: &Column) -> bool {
    let (ColumnType::DateTime { scale: scale @ ..6 }, DataType::Timestamp(..)) = (column.kind, array.data_type())
    else {
        return false;
    };
    let (step, split) = (10_i64.pow(9 - u32::from(scale)), local_time(array.data_type(), None));
    cast(array, &DataType::Int64)
        .is_ok_and(|times| times.as_primitive::<Int64Type>().iter().flatten().any(|time| split(time).1 % step != 0))
}

/// Formats the values as CSV fields, nested ones as JSON. Zoned timestamps become local times in `zone` (`None`: UTC).
pub(super) fn to_fields(array: &ArrayRef, zone: Option<Tz>) -> Result<LargeBinaryArray, ArrowError> {
    match array.data_type() {
        kind if is_bytes(kind) || matches!(kind, DataType::FixedSizeBinary(_)) => {
            Ok(cast(array, &DataType::LargeBinary)?.as_binary().clone())
        }
        DataType::Date32 => {
            let days = array.as_primitive::<Date32Type>();
            print(array, |row, out| Ok(out.write_str(&format_date(days.value(row)))?))
        }
        kind @ DataType::Timestamp(..) => {
            let (times, local) = (cast(array, &DataType::Int64)?, local_time(kind, zone));
            let times = times.as_primitive::<Int64Type>();
            print(array, |row, out| Ok(write_time(local(times.value(row)), out)?))
        }
        kind if kind.is_nested() => {
            check_members(array)?;
            print(array, |row, out| Ok(out.write_str(&nested::format_json(array, row))?))
        }
        _ => {
            let formatter = ArrayFormatter::try_new(array, &FormatOptions::new().with_display_error(false))?;
            print(array, |row, out| match large_integer(array, row) {
                Some(integer) => Ok(write!(out, "{integer}")?),
                None => Ok(formatter.value(row).write(out)?),
            })
        }
    }
}

/// Fails if a nested array has elements that JSON output would garble, such as bytes that are not UTF-8.
fn check_members(array: &ArrayRef) -> Result<(), ArrowError> {
    match array.data_type() {
        DataType::FixedSizeBinary(_) => Err(ArrowError::CastError(
            "UUIDs and fixed-length binary inside a list, map or struct are not supported; export them as text"
                .to_owned(),
        )),
        DataType::ListView(_) | DataType::LargeListView(_) => {
            Err(ArrowError::CastError("nested list views are not supported; export them as lists".to_owned()))
        }
        kind if is_bytes(kind) => cast(array, &DataType::LargeUtf8).map(drop),
        _ => array.to_data().child_data().iter().try_for_each(|member| check_members(&make_array(member.clone()))),
    }
}

pub(super) fn uuids_to_text(array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let bytes = to_fields(array, None)?;
    let texts = print(array, |row, out| Ok(write!(out, "{}", uuid::Uuid::from_slice(bytes.value(row))?)?))?;
    Ok(Arc::new(texts))
}

type Printed = Result<(), Box<dyn std::error::Error + Send + Sync>>;

fn print(array: &ArrayRef, write: impl Fn(usize, &mut String) -> Printed) -> Result<LargeBinaryArray, ArrowError> {
    let (mut fields, mut text) = (LargeBinaryBuilder::with_capacity(array.len(), 0), String::new());
    let nulls = array.logical_nulls();
    for row in 0..array.len() {
        if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
            fields.append_null();
        } else {
            text.clear();
            write(row, &mut text).map_err(ArrowError::ExternalError)?;
            fields.append_value(&text);
        }
    }
    Ok(fields.finish())
}

/// The exact value of a float so large that its shortest decimal form is a different integer: 2^60 prints as
/// 1.152921504606847e18.
fn large_integer(array: &ArrayRef, row: usize) -> Option<i128> {
    let (value, digits) = match array.data_type() {
        DataType::Float32 => (array.as_primitive::<Float32Type>().value(row).into(), f32::MANTISSA_DIGITS),
        DataType::Float64 => (array.as_primitive::<Float64Type>().value(row), f64::MANTISSA_DIGITS),
        _ => return None,
    };
    ((1_u64 << digits) as f64..1e38).contains(&f64::abs(value)).then_some(value as i128)
}

/// Returns a function that converts a timestamp of type `kind` to the seconds and nanoseconds of local time in `zone`.
fn local_time(kind: &DataType, zone: Option<Tz>) -> impl Fn(i64) -> (i64, i64) + use<> {
    let per_second = match kind {
        DataType::Timestamp(TimeUnit::Second, _) => 1,
        DataType::Timestamp(TimeUnit::Millisecond, _) => 1_000,
        DataType::Timestamp(TimeUnit::Microsecond, _) => SECOND_US,
        _ => SECOND_NS,
    };
    let zone = zone.filter(|_| matches!(kind, DataType::Timestamp(_, Some(_))));
    move |time| {
        let seconds = time.div_euclid(per_second);
        // Skip the zone conversion, which could overflow, for a time that is out of the date range in every zone.
        let near = seconds.abs_diff(0) < 2 * u64::from(LAST_DAY.unsigned_abs()) * DAY_S.unsigned_abs();
        let local = zone.filter(|_| near).and_then(|zone| zone::to_local(seconds * SECOND_US, zone));
        (local.map_or(seconds, |micros| micros / SECOND_US), time.rem_euclid(per_second) * (SECOND_NS / per_second))
    }
}

/// Write a time with 0, 3, 6 or 9 fractional digits, as needed.
fn write_time((seconds, nanos): (i64, i64), out: &mut String) -> std::fmt::Result {
    out.push_str(&format_datetime(seconds.saturating_mul(SECOND_US), 0));
    match nanos {
        0 => Ok(()),
        _ if nanos % 1_000_000 == 0 => write!(out, ".{:03}", nanos / 1_000_000),
        _ if nanos % 1_000 == 0 => write!(out, ".{:06}", nanos / 1_000),
        _ => write!(out, ".{nanos:09}"),
    }
}

fn in_calendar(day: i64) -> bool {
    (i64::from(FIRST_DAY)..=i64::from(LAST_DAY)).contains(&day)
}

fn is_bytes(kind: &DataType) -> bool {
    use DataType::{Binary, BinaryView, LargeBinary, LargeUtf8, Utf8, Utf8View};
    matches!(kind, Utf8 | LargeUtf8 | Utf8View | Binary | LargeBinary | BinaryView)
}
