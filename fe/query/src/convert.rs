//! Value conversions where MySQL and Arrow differ. As a number, a date is 20240305 rather than a count of days; as
//! text, any value is formatted as a client sees it. No I/O.

use crate::encode;
use crate::errors::to_engine;
use coffer_mysql::Value;
use coffer_table::calendar::{DAY_US, FIRST_DAY, LAST_DAY, date_of, format_datetime, parse_datetime};
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Decimal256Array, Float64Array, RecordBatch, StringArray,
    TimestampMicrosecondArray,
};
use datafusion::arrow::compute::cast;
use datafusion::arrow::compute::kernels::cast_utils::{parse_decimal, string_to_datetime};
use datafusion::arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Decimal256Type, Float32Type, Float64Type, Int64Type, TimeUnit,
    TimestampMicrosecondType, i256,
};
use datafusion::common::{Result, exec_err};
use std::sync::Arc;

pub(super) const DATETIME: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);
/// Maximum fractional digits of a DATETIME.
pub const MAX_FRACTION: u8 = 6;
/// Decimal scale used to compare text with an integer that DOUBLE cannot hold exactly.
pub(super) const EXACT_SCALE: i8 = 18;
/// Digits of `YYYYMMDDhhmmss`.
const DATETIME_DIGITS: u8 = 14;
const SECOND_US: i64 = 1_000_000;

pub fn has_date(kind: &DataType) -> bool {
    matches!(kind, DataType::Date32 | DataType::Date64 | DataType::Timestamp(..))
}

/// Formats values as a client sees them. A DATETIME gets `fraction` digits; if that is `None`, six digits, or none for
/// a whole second.
pub fn to_text(values: &ArrayRef, fraction: Option<u8>) -> Result<StringArray> {
    let kind = values.data_type();
    if matches!(kind, DataType::Timestamp(..)) {
        let digits = |micros: i64| fraction.unwrap_or(if micros % SECOND_US == 0 { 0 } else { MAX_FRACTION });
        let times = to_datetime(values, MAX_FRACTION)?;
        return Ok(times.iter().map(|time| time.map(|micros| format_datetime(micros, digits(micros)))).collect());
    }
    if kind.is_temporal() || kind.is_floating() || kind.is_decimal() || kind.is_nested() || *kind == DataType::Boolean {
        let rows = encode::rows(&RecordBatch::try_from_iter([("value", Arc::clone(values))])?).map_err(to_engine)?;
        return Ok(rows.iter().flatten().map(|value| (*value != Value::Null).then(|| value.to_string())).collect());
    }
    let texts = cast(values, &DataType::Utf8)?;
    if kind.is_binary() && texts.null_count() > values.null_count() {
        return exec_err!("a binary value that is not valid UTF-8 cannot be used as text: encode it with hex()");
    }
    Ok(texts.as_string::<i32>().clone())
}

/// The type in which a value takes part in arithmetic.
pub(super) fn number_type(kind: &DataType, fraction: u8) -> DataType {
    match kind {
        DataType::Timestamp(..) if fraction > 0 => {
            DataType::Decimal128(DATETIME_DIGITS + fraction, fraction.cast_signed())
        }
        DataType::UInt64 => DataType::Decimal128(20, 0),
        DataType::Boolean | DataType::Null => DataType::Int64,
        _ if kind.is_integer() || has_date(kind) => DataType::Int64,
        _ if kind.is_string() => DataType::Float64,
        _ => kind.clone(),
    }
}

/// Converts values to numbers for use in arithmetic. A DATETIME keeps `fraction` fractional digits.
pub fn to_number(values: &ArrayRef, fraction: u8) -> Result<ArrayRef> {
    let target = number_type(values.data_type(), fraction);
    Ok(match values.data_type() {
        DataType::Date32 => Arc::new(values.as_primitive::<Date32Type>().unary::<_, Int64Type>(date_number)),
        DataType::Timestamp(..) if fraction > 0 => {
            let numbers = to_datetime(values, MAX_FRACTION)?.unary::<_, Decimal128Type>(|micros| {
                let whole = i128::from(datetime_number(micros)) * i128::from(SECOND_US);
                (whole + i128::from(micros.rem_euclid(SECOND_US))) / i128::from(resolution(fraction))
            });
            Arc::new(numbers.with_data_type(target))
        }
        kind if has_date(kind) => Arc::new(to_datetime(values, MAX_FRACTION)?.unary::<_, Int64Type>(datetime_number)),
        kind if kind.is_string() => {
            Arc::new(to_text(values, None)?.iter().map(|text| text.map(leading_number)).collect::<Float64Array>())
        }
        _ => cast(values, &target)?,
    })
}

/// Converts 128-bit decimals with a fraction to the nearest DOUBLE.
pub fn to_nearest_double(values: &ArrayRef) -> Float64Array {
    /// A DOUBLE holds the powers of ten up to this one exactly.
    const MAX_EXACT_POWER: i32 = 22;
    let values = values.as_primitive::<Decimal128Type>();
    let scale = i32::from(values.scale());
    let divisor = 10_i128.pow(scale.unsigned_abs()) as f64;
    values.unary(|digits| match i64::try_from(digits) {
        // Both operands are exact, so the division rounds only once.
        Ok(small) if small.unsigned_abs() < 1 << f64::MANTISSA_DIGITS && scale <= MAX_EXACT_POWER => {
            small as f64 / divisor
        }
        _ => format!("{digits}e-{scale}").parse().unwrap_or(f64::NAN),
    })
}

/// Converts text to decimals of this `precision` and scale [`EXACT_SCALE`]. Integers keep all their digits, other text
/// is parsed as in arithmetic, and out-of-range values saturate.
pub(super) fn to_exact(values: &ArrayRef, precision: u8) -> Result<Decimal256Array> {
    let largest = i256::from_i128(10).wrapping_pow(precision.into()) - i256::ONE;
    let exact = |text: &str| {
        let digits = text.trim().parse::<i128>().map_or_else(|_| leading_number(text).to_string(), |n| n.to_string());
        let fits = digits.split('.').next().is_some_and(|whole| {
            whole.trim_start_matches('-').len() <= usize::from(precision - EXACT_SCALE.cast_unsigned())
        });
        let parsed = fits.then(|| parse_decimal::<Decimal256Type>(&digits, precision, EXACT_SCALE).ok()).flatten();
        parsed.unwrap_or(if digits.starts_with('-') { -largest } else { largest })
    };
    let numbers: Decimal256Array = to_text(values, None)?.iter().map(|text| text.map(exact)).collect();
    Ok(numbers.with_precision_and_scale(precision, EXACT_SCALE)?)
}

/// Narrows DOUBLE values to FLOAT. One that is out of range is an error if `strict`, else NULL.
pub(super) fn to_float(values: &ArrayRef, strict: bool) -> Result<ArrayRef> {
    let values = values.as_primitive::<Float64Type>();
    let narrow = |value: f64| Some(value as f32).filter(|narrow| narrow.is_finite() || !value.is_finite());
    if strict && let Some(value) = values.iter().flatten().find(|value| narrow(*value).is_none()) {
        return exec_err!("cannot cast {value:e} to FLOAT: it is out of range; use DOUBLE, or TRY_CAST to get NULL");
    }
    Ok(Arc::new(values.unary_opt::<_, Float32Type>(narrow)))
}

/// Converts values to booleans: true for the text `true` and for any value that is non-zero as a number.
pub(super) fn to_condition(values: &ArrayRef) -> Result<ArrayRef> {
    if values.data_type().is_string() {
        let truth = |text: &str| text.eq_ignore_ascii_case("true") || leading_number(text) != 0.0;
        return Ok(Arc::new(to_text(values, None)?.iter().map(|text| text.map(truth)).collect::<BooleanArray>()));
    }
    Ok(cast(&cast(&to_number(values, 0)?, &DataType::Float64)?, &DataType::Boolean)?)
}

/// Values as DATETIME, rounded half up to `fraction` digits. An invalid date becomes NULL.
pub(super) fn to_datetime(values: &ArrayRef, fraction: u8) -> Result<TimestampMicrosecondArray> {
    let times = if has_date(values.data_type()) {
        cast(values, &DATETIME)?.as_primitive::<TimestampMicrosecondType>().clone()
    } else {
        let parse = if values.data_type().is_numeric() { datetime_of_number } else { datetime_of_text };
        to_text(values, None)?.iter().map(|text| parse(text?)).collect()
    };
    let unit = resolution(fraction);
    let calendar = i64::from(FIRST_DAY) * DAY_US..(i64::from(LAST_DAY) + 1) * DAY_US;
    Ok(times.unary_opt(|micros| {
        micros.checked_add(unit / 2)?.div_euclid(unit).checked_mul(unit).filter(|rounded| calendar.contains(rounded))
    }))
}

/// The resolution of DATETIME(`fraction`), in microseconds.
pub(super) fn resolution(fraction: u8) -> i64 {
    10_i64.pow(u32::from(MAX_FRACTION.saturating_sub(fraction)))
}

/// The fractional digits that a datetime literal is written with.
pub(super) fn written_fraction(text: &str) -> u8 {
    let fraction = text.get("YY-M-D h:m:s".len()..).and_then(|time| time.rsplit_once('.')).unwrap_or_default().1;
    fraction.bytes().take_while(u8::is_ascii_digit).take(MAX_FRACTION.into()).count() as u8
}

fn date_number(days: i32) -> i64 {
    let (year, month, day) = date_of(days);
    i64::from(year) * 10_000 + i64::from(month * 100 + day)
}

fn datetime_number(micros: i64) -> i64 {
    let seconds = micros.rem_euclid(DAY_US) / SECOND_US;
    let time = seconds / 3_600 * 10_000 + seconds / 60 % 60 * 100 + seconds % 60;
    date_number(micros.div_euclid(DAY_US) as i32) * 1_000_000 + time
}

/// Parses a datetime in any load format, or with a two-digit year, any date punctuation, an hour alone or a UTC offset.
pub(super) fn datetime_of_text(text: &str) -> Option<i64> {
    let text = text.trim();
    let parse = |text: &str| parse_datetime(text.as_bytes(), MAX_FRACTION);
    parse(text).or_else(|| {
        let leading = text.bytes().take_while(u8::is_ascii_digit).count();
        let century = match leading {
            2 | 6 | 12 if text < "70" => "20",
            2 | 6 | 12 => "19",
            _ => "",
        };
        let separators = if leading <= 4 { 2 } else { 0 };
        let full = format!("{century}{}", text.replacen(|sign: char| sign.is_ascii_punctuation(), "-", separators));
        let with_offset = || string_to_datetime(&chrono::Utc, &full).ok().map(|time| time.timestamp_micros());
        parse(&full)
            .or_else(|| parse(&format!("{full}:00")))
            .or_else(with_offset)
            .or_else(|| parse(&standard_clock(&full)?))
    })
}

/// Respells a datetime whose time is `hhmm[ss]` or `hh.mm.ss`, or follows several spaces.
fn standard_clock(text: &str) -> Option<String> {
    let (date, clock) = text.split_once(['T', ' '])?;
    let clock = clock.trim_start();
    Some(match clock.bytes().take_while(u8::is_ascii_digit).count() {
        4 => format!("{date} {}:{}", &clock[..2], &clock[2..]),
        6 => format!("{date} {}:{}:{}", &clock[..2], &clock[2..4], &clock[4..]),
        _ if clock.contains(':') => format!("{date} {clock}"),
        _ => format!("{date} {}", clock.replacen('.', ":", 2)),
    })
}

/// Parses a number as `[YY]YYMMDD[hhmmss[.fraction]]`, restoring the leading zeros that a number lacks.
pub(super) fn datetime_of_number(digits: &str) -> Option<i64> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, "0"));
    let whole: u64 = whole.parse().ok()?;
    datetime_of_text(&match whole.checked_ilog10()? + 1 {
        ..=8 => format!("{whole:06}"),
        _ => format!("{whole:012}.{fraction}"),
    })
}

/// The number that a text begins with: `12.5e1 apples` is 125, and `apples` 0.
pub(super) fn leading_number(text: &str) -> f64 {
    let text = text.trim_start();
    let is_part = |letter: char| letter.is_ascii_digit() || matches!(letter, '+' | '-' | '.' | 'e' | 'E');
    let end = text.find(|letter| !is_part(letter)).unwrap_or(text.len());
    (1..=end).rev().find_map(|end| text[..end].parse().ok()).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn datetimes_survive_a_round_trip_through_text_and_numbers(
            micros in -354_000 * DAY_US..i64::from(LAST_DAY) * DAY_US,
            fraction in 0..=MAX_FRACTION,
        ) {
            let times = TimestampMicrosecondArray::from(vec![micros - micros.rem_euclid(resolution(fraction))]);
            let values: ArrayRef = Arc::new(times.clone());
            let text = to_text(&values, Some(fraction)).unwrap();
            prop_assert_eq!(written_fraction(text.value(0)), fraction);
            for converted in [to_number(&values, fraction).unwrap(), Arc::new(text)] {
                prop_assert_eq!(&to_datetime(&converted, fraction).unwrap(), &times);
            }
        }
    }

    #[test]
    fn leading_numbers_are_parsed() {
        for (text, expected) in [
            ("10", 10.0),
            (" -1.5x", -1.5),
            ("12.5e1 apples", 125.0),
            ("1e", 1.0),
            ("2024-01-31", 2024.0),
            (".5.5", 0.5),
            ("apples", 0.0),
            ("", 0.0),
            ("+", 0.0),
            ("nan", 0.0),
        ] {
            assert!((leading_number(text) - expected).abs() < f64::EPSILON, "{text}");
        }
    }
}
