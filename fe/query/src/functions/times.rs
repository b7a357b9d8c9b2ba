//! MySQL date and time functions, in microseconds for the years 0 to 9999: `date`, `datediff`, `date_trunc`, `date_add`
//! and `time_add` (into which `date_sub` and `+ INTERVAL` are rewritten), `timestampdiff`, `unix_timestamp` and
//! `from_unixtime`. Results outside that range are NULL. No I/O.

use crate::convert::DATETIME;
use crate::errors::to_engine;
use crate::zone::{to_local, to_utc_seconds, zone};
use coffer_table::calendar::{DAY_US, FIRST_DAY, LAST_DAY, date_of, days_of};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Date32Array, Int64Array, TimestampMicrosecondArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Float64Type, TimestampMicrosecondType};
use datafusion::common::{Result, ScalarValue, exec_err, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use std::sync::Arc;

const SECOND_US: i64 = 1_000_000;
/// Microseconds from Monday 1969-12-29 to the Unix epoch, used to align weeks to Mondays.
const MONDAY_US: i64 = 3 * DAY_US;

/// The date and time functions for a session in `zone`.
pub(crate) fn functions(zone: &str) -> impl Iterator<Item = ScalarUDF> {
    let all = [
        Operation::Date,
        Operation::DateDiff,
        Operation::DateTrunc,
        Operation::DateAdd,
        Operation::TimeAdd,
        Operation::TimestampDiff,
        Operation::UnixTimestamp,
        Operation::FromUnixTime,
    ];
    let zone = zone.to_owned();
    all.into_iter().map(move |what| {
        let signature = Signature::user_defined(Volatility::Immutable);
        ScalarUDF::from(Time { what, zone: zone.clone(), signature })
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Operation {
    Date,
    DateDiff,
    DateTrunc,
    /// `date_add(time, number, unit)` with a unit of a day or longer. A DATE stays a DATE.
    DateAdd,
    /// Like `DateAdd` with any unit. Always returns a DATETIME.
    TimeAdd,
    /// `timestampdiff(unit, from, to)`: the number of whole units between two times.
    TimestampDiff,
    UnixTimestamp,
    FromUnixTime,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Time {
    what: Operation,
    zone: String,
    signature: Signature,
}

pub(crate) fn is_time_unit(name: &str) -> bool {
    Unit::of(name).is_ok()
}

fn is_text(kind: &DataType) -> bool {
    matches!(kind, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Null)
}

impl ScalarUDFImpl for Time {
    fn name(&self) -> &'static str {
        match self.what {
            Operation::Date => "date",
            Operation::DateDiff => "datediff",
            Operation::DateTrunc => "date_trunc",
            Operation::DateAdd => "date_add",
            Operation::TimeAdd => "time_add",
            Operation::TimestampDiff => "timestampdiff",
            Operation::UnixTimestamp => "unix_timestamp",
            Operation::FromUnixTime => "from_unixtime",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(match self.what {
            Operation::Date => DataType::Date32,
            Operation::DateDiff | Operation::TimestampDiff | Operation::UnixTimestamp => DataType::Int64,
            Operation::DateAdd if types.first() == Some(&DataType::Date32) => DataType::Date32,
            Operation::DateTrunc if types.contains(&DataType::Date32) => DataType::Date32,
            Operation::DateTrunc | Operation::DateAdd | Operation::TimeAdd | Operation::FromUnixTime => DATETIME,
        })
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let name = self.name();
        let time = |kind: &DataType| {
            if is_text(kind) || kind.is_primitive() { Ok(DATETIME) } else { plan_err!("{name}() of {kind}: no time") }
        };
        match (self.what, types) {
            (Operation::Date | Operation::UnixTimestamp, [one]) => Ok(vec![time(one)?]),
            (Operation::DateDiff, [one, two]) => Ok(vec![time(one)?, time(two)?]),
            (Operation::DateTrunc, [unit, DataType::Date32]) if is_text(unit) => {
                Ok(vec![DataType::Utf8, DataType::Date32])
            }
            // Accept the unit as either argument, because SQL dialects differ.
            (Operation::DateTrunc, [one, unit]) if one.is_temporal() && is_text(unit) => {
                Ok(vec![DATETIME, DataType::Utf8])
            }
            (Operation::DateTrunc, [unit, one]) if is_text(unit) => Ok(vec![DataType::Utf8, time(one)?]),
            (Operation::DateAdd, [DataType::Date32, _, _]) => {
                Ok(vec![DataType::Date32, DataType::Int64, DataType::Utf8])
            }
            (Operation::DateAdd, [one, _, _]) => Ok(vec![time(one)?, DataType::Int64, DataType::Utf8]),
            (Operation::TimeAdd, [one, _, _]) => Ok(vec![time(one)?, DataType::Float64, DataType::Utf8]),
            (Operation::TimestampDiff, [_, one, two]) => Ok(vec![DataType::Utf8, time(one)?, time(two)?]),
            (Operation::FromUnixTime, [seconds]) if seconds.is_decimal() => Ok(vec![seconds.clone()]),
            (Operation::FromUnixTime, [_]) => Ok(vec![DataType::Int64]),
            _ => plan_err!("{name}() does not take these {} arguments", types.len()),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let zone = zone(&self.zone).map_err(to_engine)?;
        let array: ArrayRef = match (self.what, &arrays[..]) {
            (Operation::Date, [times]) => Arc::new(micros(times).map(|time| days(time?)).collect::<Date32Array>()),
            (Operation::DateDiff, [left, right]) => {
                let pairs = micros(left).zip(micros(right));
                Arc::new(
                    pairs.map(|(left, right)| Some(i64::from(days(left?)? - days(right?)?))).collect::<Int64Array>(),
                )
            }
            (Operation::UnixTimestamp, [times]) => {
                Arc::new(micros(times).map(|time| to_utc_seconds(time?, zone)).collect::<Int64Array>())
            }
            (Operation::FromUnixTime, [seconds]) => {
                let micros = cast(seconds, &DataType::Decimal128(18, 6))?;
                let micros = micros.as_primitive::<Decimal128Type>().iter();
                let local =
                    micros.map(|micros| to_local(i64::try_from(micros?).ok().filter(|micros| *micros >= 0)?, zone));
                Arc::new(local.map(|time| valid(time?)).collect::<TimestampMicrosecondArray>())
            }
            (Operation::DateTrunc, [one, two]) => {
                let (units, times) = if is_text(one.data_type()) { (one, two) } else { (two, one) };
                cast(&truncated(units, &cast(times, &DATETIME)?)?, args.return_type())?
            }
            (Operation::TimestampDiff, [units, from, to]) => {
                let rows = units.as_string::<i32>().iter().zip(micros(from)).zip(micros(to));
                let between = rows.map(|((unit, from), to)| match (unit, from, to) {
                    (Some(unit), Some(from), Some(to)) => Ok(Unit::of(unit)?.between(from, to)),
                    _ => Ok(None),
                });
                Arc::new(between.collect::<Result<Int64Array>>()?)
            }
            (Operation::DateAdd | Operation::TimeAdd, [times, numbers, units]) => added(times, numbers, units)?,
            _ => return internal_err!("{}() with {} arguments", self.name(), arrays.len()),
        };
        shaped(&args.args, array)
    }
}

/// Returns `array` as a scalar if all arguments are scalars, otherwise as an array.
pub(crate) fn shaped(args: &[ColumnarValue], array: ArrayRef) -> Result<ColumnarValue> {
    if args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_))) {
        return ScalarValue::try_from_array(&array, 0).map(ColumnarValue::Scalar);
    }
    Ok(ColumnarValue::Array(array))
}

fn micros(array: &ArrayRef) -> impl Iterator<Item = Option<i64>> + '_ {
    array.as_primitive::<TimestampMicrosecondType>().iter()
}

fn truncated(units: &ArrayRef, times: &ArrayRef) -> Result<ArrayRef> {
    let units = units.as_string::<i32>().iter();
    let pairs = units.zip(micros(times)).map(|(unit, time)| match (unit, time) {
        (Some(unit), Some(time)) => Ok(Unit::of(unit)?.truncate(time)),
        _ => Ok(None),
    });
    Ok(Arc::new(pairs.collect::<Result<TimestampMicrosecondArray>>()?))
}

fn added(times: &ArrayRef, numbers: &ArrayRef, units: &ArrayRef) -> Result<ArrayRef> {
    let dates = *times.data_type() == DataType::Date32;
    let times = if dates { cast(times, &DATETIME)? } else { Arc::clone(times) };
    let numbers = cast(numbers, &DataType::Float64)?;
    let numbers = numbers.as_primitive::<Float64Type>().iter();
    let rows = micros(&times).zip(numbers).zip(units.as_string::<i32>().iter());
    let sums = rows.map(|((time, number), unit)| match (time, number, unit) {
        (Some(time), Some(number), Some(unit)) => Ok(Unit::of(unit)?.add(time, number)),
        _ => Ok(None),
    });
    let sums: TimestampMicrosecondArray = sums.collect::<Result<_>>()?;
    if dates {
        return Ok(Arc::new(sums.iter().map(|time| days(time?)).collect::<Date32Array>()));
    }
    Ok(Arc::new(sums))
}

/// Days since 1970-01-01 of a time, or `None` outside the years 0 to 9999.
fn days(micros: i64) -> Option<i32> {
    i32::try_from(micros.div_euclid(DAY_US)).ok().filter(|day| (FIRST_DAY..=LAST_DAY).contains(day))
}

fn valid(micros: i64) -> Option<i64> {
    days(micros).map(|_| micros)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Micros(i64),
    Months(i32),
}

impl Unit {
    fn of(name: &str) -> Result<Unit> {
        let lower = name.to_ascii_lowercase();
        Ok(match lower.strip_suffix('s').unwrap_or(&lower) {
            "microsecond" => Unit::Micros(1),
            "millisecond" => Unit::Micros(1_000),
            "second" => Unit::Micros(SECOND_US),
            "minute" => Unit::Micros(60 * SECOND_US),
            "hour" => Unit::Micros(3_600 * SECOND_US),
            "day" => Unit::Micros(DAY_US),
            "week" => Unit::Micros(7 * DAY_US),
            "month" => Unit::Months(1),
            "quarter" => Unit::Months(3),
            "year" => Unit::Months(12),
            _ => return exec_err!("'{name}' is not a unit of time: use year, quarter, month, week, day, hour, ..."),
        })
    }

    /// Truncates a time to the start of its unit. Weeks start on Monday.
    fn truncate(self, micros: i64) -> Option<i64> {
        let start = match self {
            Unit::Micros(width) => {
                let since = micros.checked_add(MONDAY_US)?;
                since.div_euclid(width) * width - MONDAY_US
            }
            Unit::Months(months) => {
                let (year, month, _) = date_of(days(micros)?);
                let month = (month as i32 - 1) / months * months + 1;
                i64::from(days_of(u32::try_from(year).ok()?, month as u32, 1)?) * DAY_US
            }
        };
        valid(start)
    }

    /// The number of whole units between two times; negative if `to` is earlier.
    fn between(self, from: i64, to: i64) -> Option<i64> {
        let months = match self {
            Unit::Micros(width) => return Some(to.checked_sub(from)? / width),
            Unit::Months(months) => months,
        };
        // Split a time into its month number and its offset within that month.
        let place = |micros: i64| {
            let (year, month, day) = date_of(days(micros)?);
            Some((i64::from(year) * 12 + i64::from(month), i64::from(day) * DAY_US + micros.rem_euclid(DAY_US)))
        };
        let ((first, into_first), (last, into_last)) = (place(from)?, place(to)?);
        let whole = last - first;
        let short = (whole > 0 && into_last < into_first) || (whole < 0 && into_last > into_first);
        Some((if short { whole - whole.signum() } else { whole }) / i64::from(months))
    }

    /// Adds `number` units. A day beyond the end of the month is clamped to the last day.
    fn add(self, micros: i64, number: f64) -> Option<i64> {
        let day = days(micros)?;
        let sum = match self {
            Unit::Micros(width) => {
                let whole = if width == SECOND_US { number } else { number.round() };
                // The cast saturates only far outside the supported years; values in range are exact.
                micros.checked_add((whole * width as f64).round() as i64)?
            }
            Unit::Months(months) => {
                let (year, month, day) = date_of(day);
                let number = number.round().clamp(-200_000.0, 200_000.0) as i32;
                let total = year * 12 + month as i32 - 1 + number * months;
                let (year, month) = (u32::try_from(total.div_euclid(12)).ok()?, total.rem_euclid(12) as u32 + 1);
                let there = (1..=day).rev().find_map(|day| days_of(year, month, day))?;
                i64::from(there) * DAY_US + micros.rem_euclid(DAY_US)
            }
        };
        valid(sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_table::calendar::{format_datetime, parse_datetime};

    fn at(text: &str) -> i64 {
        parse_datetime(text.as_bytes(), 6).unwrap()
    }

    fn shown(micros: Option<i64>) -> String {
        micros.map_or("NULL".to_owned(), |micros| format_datetime(micros, 0))
    }

    #[test]
    fn times_are_truncated_to_units() {
        for (unit, time, expected) in [
            ("month", "9999-12-31 23:59:59", "9999-12-01 00:00:00"),
            ("YEAR", "0001-05-06 00:00:01", "0001-01-01 00:00:00"),
            ("quarter", "2024-08-31", "2024-07-01 00:00:00"),
            ("week", "2024-03-03 12:00:00", "2024-02-26 00:00:00"),
            ("week", "1969-12-30", "1969-12-29 00:00:00"),
            ("day", "1969-12-31 23:59:59", "1969-12-31 00:00:00"),
            ("hour", "2500-01-01 05:06:07", "2500-01-01 05:00:00"),
        ] {
            assert_eq!(shown(Unit::of(unit).unwrap().truncate(at(time))), expected, "{unit} {time}");
        }
        assert!(Unit::of("fortnight").is_err());
    }

    #[test]
    fn whole_units_between_times_are_counted() {
        for (unit, from, to, expected) in [
            ("month", "2024-01-31", "2024-02-29", 0),
            ("month", "2024-01-15 12:00:00", "2024-03-15 12:00:00", 2),
            ("month", "2024-03-15", "2024-01-16", -1),
            ("year", "2020-02-29", "2024-02-28", 3),
            ("quarter", "2024-01-01", "2024-12-31", 3),
            ("day", "2024-01-01 12:00:00", "2024-01-03 11:00:00", 1),
            ("hour", "2024-01-02", "2024-01-01", -24),
        ] {
            assert_eq!(Unit::of(unit).unwrap().between(at(from), at(to)), Some(expected), "{unit} {from} {to}");
        }
    }

    #[test]
    fn units_are_added() {
        for (time, number, unit, expected) in [
            ("2024-01-31", 1.0, "month", "2024-02-29 00:00:00"),
            ("2024-03-31", -1.0, "month", "2024-02-29 00:00:00"),
            ("2024-02-29", 1.0, "year", "2025-02-28 00:00:00"),
            ("2024-02-29", 1.5, "second", "2024-02-29 00:00:01"),
            ("2024-02-29", -1.0, "week", "2024-02-22 00:00:00"),
            ("9999-12-31", 1.0, "day", "NULL"),
            ("9999-12-31", 1e300, "day", "NULL"),
            ("9999-12-31", 1e9, "year", "NULL"),
            ("0000-01-01", -1.0, "month", "NULL"),
        ] {
            assert_eq!(shown(Unit::of(unit).unwrap().add(at(time), number)), expected, "{time} {number} {unit}");
        }
    }
}
