//! MySQL's `convert_tz(time, from, to)`, `timediff(one, other)` and `time_to_sec(time)`. A duration is a TIME, limited
//! to 838:59:59 in either direction. No I/O.

use super::scalar::{Definition, Parameter};
use super::times::shaped;
use crate::convert::{DATETIME, datetime_of_text};
use crate::zone::{to_local, to_utc_seconds, zone};
use coffer_table::calendar::{DAY_US, parse_datetime};
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, DurationMicrosecondArray, Int64Array, StringArray, Time64MicrosecondArray,
    TimestampMicrosecondArray,
};
use datafusion::arrow::datatypes::{
    DataType, DurationMicrosecondType, Float64Type, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use std::ops::RangeInclusive;
use std::sync::Arc;

const SECOND_US: i64 = 1_000_000;
/// The longest TIME: 838:59:59.
const LONGEST_US: i64 = ((838 * 60 + 59) * 60 + 59) * SECOND_US;
/// Range of UTC seconds, up to 3001-01-18, that `convert_tz` converts. Other times are returned unchanged.
const CONVERTED_S: RangeInclusive<i64> = 1..=32_536_771_199;
/// Valid range of UTC offsets, in minutes.
const OFFSET_MINUTES: RangeInclusive<i32> = -(13 * 60 + 59)..=14 * 60;
/// The type of a TIME that may be longer than a day.
pub(crate) const SPAN: DataType = DataType::Duration(TimeUnit::Microsecond);

/// The functions that return a TIME.
pub(crate) static FUNCTIONS: [Definition; 2] = [
    Definition {
        name: "sec_to_time",
        parameters: &[Parameter::Double],
        arity: 1..=1,
        returns: |_| SPAN,
        kernel: sec_to_time,
    },
    Definition { name: "time", parameters: &[Parameter::Text], arity: 1..=1, returns: |_| SPAN, kernel: time },
];

fn sec_to_time(args: &[ArrayRef]) -> Result<ArrayRef> {
    let micros = |seconds: f64| ((seconds * SECOND_US as f64).round() as i64).clamp(-LONGEST_US, LONGEST_US);
    Ok(Arc::new(args[0].as_primitive::<Float64Type>().unary::<_, DurationMicrosecondType>(micros)))
}

fn time(args: &[ArrayRef]) -> Result<ArrayRef> {
    let times = moments(&args[0])?.into_iter().map(|moment| match moment? {
        Moment::Date(micros) => Some(micros.rem_euclid(DAY_US)),
        Moment::Time(micros) => Some(micros),
    });
    Ok(Arc::new(times.collect::<DurationMicrosecondArray>()))
}

pub(crate) fn functions() -> impl Iterator<Item = ScalarUDF> {
    let signature = || Signature::user_defined(Volatility::Immutable);
    let all = [Operation::ConvertTz, Operation::TimeDiff, Operation::TimeToSec];
    all.into_iter().map(move |what| ScalarUDF::from(Clock { what, signature: signature() }))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Operation {
    ConvertTz,
    TimeDiff,
    TimeToSec,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Clock {
    what: Operation,
    signature: Signature,
}

impl ScalarUDFImpl for Clock {
    fn name(&self) -> &'static str {
        match self.what {
            Operation::ConvertTz => "convert_tz",
            Operation::TimeDiff => "timediff",
            Operation::TimeToSec => "time_to_sec",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(match self.what {
            Operation::ConvertTz => DATETIME,
            Operation::TimeDiff => SPAN,
            Operation::TimeToSec => DataType::Int64,
        })
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let name = self.name();
        let moment = |kind: &DataType| match kind {
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Null => Ok(DataType::Utf8),
            DataType::Date32 | DataType::Date64 | DataType::Timestamp(_, _) => Ok(DATETIME),
            DataType::Time32(_) | DataType::Time64(_) => Ok(DataType::Time64(TimeUnit::Microsecond)),
            DataType::Duration(_) => Ok(SPAN),
            _ => plan_err!("{name}() of {kind}: no time"),
        };
        match (self.what, types) {
            (Operation::ConvertTz, [time, _, _]) => match moment(time)? {
                DataType::Utf8 | DATETIME => Ok(vec![moment(time)?, DataType::Utf8, DataType::Utf8]),
                _ => plan_err!("{name}() of {time}: no date"),
            },
            (Operation::TimeDiff, [one, other]) => Ok(vec![moment(one)?, moment(other)?]),
            (Operation::TimeToSec, [one]) => Ok(vec![moment(one)?]),
            _ => plan_err!("{name}() does not take {} arguments", types.len()),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let array: ArrayRef = match (self.what, &arrays[..]) {
            (Operation::ConvertTz, [times, from, to]) => {
                let zones = from.as_string::<i32>().iter().zip(to.as_string::<i32>());
                let rows = moments(times)?.into_iter().zip(zones);
                let local = rows.map(|(time, (from, to))| match time? {
                    Moment::Date(micros) => converted(micros, from?, to?),
                    Moment::Time(_) => None,
                });
                Arc::new(local.collect::<TimestampMicrosecondArray>())
            }
            (Operation::TimeDiff, [one, other]) => {
                let rows = moments(one)?.into_iter().zip(moments(other)?);
                Arc::new(rows.map(|(one, other)| between(one?, other?)).collect::<DurationMicrosecondArray>())
            }
            (Operation::TimeToSec, [one]) => {
                let seconds = moments(one)?.into_iter().map(|moment| {
                    Some(match moment? {
                        Moment::Date(micros) => micros.rem_euclid(DAY_US) / SECOND_US,
                        Moment::Time(micros) => micros / SECOND_US,
                    })
                });
                Arc::new(seconds.collect::<Int64Array>())
            }
            _ => return internal_err!("{}() with {} arguments", self.name(), arrays.len()),
        };
        shaped(&args.args, array)
    }
}

/// A date or time value, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    /// A date and time. A DATE counts as its midnight.
    Date(i64),
    /// A TIME, without a date.
    Time(i64),
}

/// Reads an array of dates, times or their text forms.
pub(crate) fn moments(array: &ArrayRef) -> Result<Vec<Option<Moment>>> {
    Ok(match array.data_type() {
        DataType::Utf8 => array.as_string::<i32>().iter().map(|text| moment(text?)).collect(),
        DataType::Date32 => moments(&datafusion::arrow::compute::cast(array, &DATETIME)?)?,
        DataType::Timestamp(_, _) => {
            array.as_primitive::<TimestampMicrosecondType>().iter().map(|micros| micros.map(Moment::Date)).collect()
        }
        _ => {
            let array = datafusion::arrow::compute::cast(array, &DataType::Int64)?;
            let array = datafusion::arrow::compute::cast(&array, &SPAN)?;
            array.as_primitive::<DurationMicrosecondType>().iter().map(|micros| micros.map(Moment::Time)).collect()
        }
    })
}

/// Parses each text, such as `140709`, as a TIME. As in MySQL, it may be negative or longer than a day.
pub(crate) fn times_of_day(texts: &StringArray) -> Time64MicrosecondArray {
    let time = |text: Option<&str>| match moment(text?)? {
        Moment::Date(micros) => Some(micros.rem_euclid(DAY_US)),
        Moment::Time(micros) => Some(micros),
    };
    texts.iter().map(time).collect()
}

fn moment(text: &str) -> Option<Moment> {
    let date = parse_datetime(text.trim().as_bytes(), 6).map(Moment::Date);
    date.or_else(|| span(text).map(Moment::Time)).or_else(|| datetime_of_text(text).map(Moment::Date))
}

/// Parses `[-][days ]hours:minutes[:seconds[.fraction]]`, or digits without separators, as microseconds.
pub(crate) fn span(text: &str) -> Option<i64> {
    let text = text.trim();
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let number = |digits: &str| digits.parse::<u32>().ok().map(i64::from).filter(|_| !digits.starts_with('+'));
    let (clock, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let (days, clock) = match clock.split_once(' ') {
        Some((days, clock)) => (Some(number(days)?), clock),
        None => (None, clock),
    };
    let parts = clock.split(':').map(number).collect::<Option<Vec<i64>>>()?;
    let (hours, minutes, seconds) = match (&parts[..], days) {
        ([hours], Some(_)) => (*hours, 0, 0),
        ([digits], None) => (digits / 10_000, digits / 100 % 100, digits % 100),
        ([hours, minutes], _) => (*hours, *minutes, 0),
        ([hours, minutes, seconds], _) => (*hours, *minutes, *seconds),
        _ => return None,
    };
    let micros = number(&format!("{fraction:0<6}").chars().take(6).collect::<String>())?;
    let whole = ((days.unwrap_or(0) * 24 + hours) * 60 + minutes) * 60 + seconds;
    (minutes < 60 && seconds < 60)
        .then(|| sign * whole.saturating_mul(SECOND_US).saturating_add(micros).min(LONGEST_US))
}

/// `one - other`, or `None` unless both are dates or both are times.
fn between(one: Moment, other: Moment) -> Option<i64> {
    let (one, other) = match (one, other) {
        (Moment::Date(one), Moment::Date(other)) | (Moment::Time(one), Moment::Time(other)) => (one, other),
        _ => return None,
    };
    Some(one.checked_sub(other)?.clamp(-LONGEST_US, LONGEST_US))
}

/// Converts a local time from zone `from` to zone `to`.
fn converted(micros: i64, from: &str, to: &str) -> Option<i64> {
    let (from, to) = (zone(&normalize_offset(from)?).ok()?, zone(&normalize_offset(to)?).ok()?);
    match to_utc_seconds(micros, from).filter(|seconds| CONVERTED_S.contains(seconds)) {
        Some(seconds) => to_local(seconds * SECOND_US + micros.rem_euclid(SECOND_US), to),
        None => Some(micros),
    }
}

/// Normalizes an offset such as `+5:30` to `+05:30`. Zone names are unchanged, and an invalid offset gives `None`.
fn normalize_offset(name: &str) -> Option<String> {
    let name = name.trim();
    if !name.starts_with(['+', '-']) {
        return (!name.is_empty()).then(|| name.to_owned());
    }
    let (hours, minutes) = name.split_at(1).1.split_once(':')?;
    let (hours, minutes): (i32, i32) = (hours.parse().ok()?, minutes.parse().ok()?);
    let ahead = hours * 60 + minutes;
    let ahead = if name.starts_with('-') { -ahead } else { ahead };
    (minutes < 60 && OFFSET_MINUTES.contains(&ahead)).then(|| format!("{}{hours:02}:{minutes:02}", &name[..1]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_table::calendar::format_datetime;

    /// Expected values come from a MariaDB server, except for years after 2038 and the zone +14:00, which follow MySQL.
    #[test]
    fn times_are_converted_between_zones() {
        for (time, from, to, expected) in [
            ("2004-01-01 12:00:00", "GMT", "MET", "2004-01-01 13:00:00"),
            ("2004-01-01 12:00:00", "+00:00", "+10:00", "2004-01-01 22:00:00"),
            ("2004-01-01 12:00:00", "UTC", "+5:30", "2004-01-01 17:30:00"),
            ("2004-01-01 12:00:00", "UTC", "+14:00", "2004-01-02 02:00:00"),
            ("2003-03-30 02:30:00", "MET", "UTC", "2003-03-30 01:00:00"),
            ("2003-03-30 02:30:00", "MET", "MET", "2003-03-30 03:00:00"),
            ("2003-10-26 02:30:00", "MET", "UTC", "2003-10-26 00:30:00"),
            ("1960-01-01 00:00:00", "UTC", "+02:00", "1960-01-01 00:00:00"),
            ("1970-01-01 01:00:00", "+01:00", "+02:00", "1970-01-01 01:00:00"),
            ("1970-01-01 01:00:01", "+01:00", "+02:00", "1970-01-01 02:00:01"),
            ("2040-01-01 00:00:00", "UTC", "+01:00", "2040-01-01 01:00:00"),
            ("9999-01-01 00:00:00", "UTC", "+02:00", "9999-01-01 00:00:00"),
        ] {
            let Some(Moment::Date(micros)) = moment(time) else { panic!("{time}") };
            let shown = converted(micros, from, to).map(|micros| format_datetime(micros, 0));
            assert_eq!(shown.as_deref(), Some(expected), "{time} {from} {to}");
        }
        for wrong in ["Mars", "", "+15:00", "-14:00", "+0530", "05:00", "+1:60", "+x:00"] {
            assert_eq!(converted(1_000_000_000_000_000, "UTC", wrong), None, "{wrong}");
        }
    }

    /// Expected values come from a MariaDB server, except for dates.
    #[test]
    fn differences_between_times() {
        const SECOND: i64 = SECOND_US;
        for (one, other, expected) in [
            ("10:00:00", "09:00:00", Some(3_600 * SECOND)),
            ("2000-01-01 00:00:00", "2000-01-01 00:00:00.000001", Some(-1)),
            ("2024-01-01 10:00:00", "09:00:00", None),
            ("09:00", "10:00:30", Some(-3_630 * SECOND)),
            ("-10:00:00", "05:00:00", Some(-15 * 3_600 * SECOND)),
            ("-10:00:00", "-15:00:00", Some(5 * 3_600 * SECOND)),
            ("1 02:00:00", "1:00:00", Some(25 * 3_600 * SECOND)),
            ("1 2", "1:00:00", Some(25 * 3_600 * SECOND)),
            ("101010", "101009.5", Some(SECOND / 2)),
            ("900:00:00", "1:00:00", Some(LONGEST_US - 3_600 * SECOND)),
            ("2024-06-01 00:00:00", "2024-01-01 00:00:00", Some(LONGEST_US)),
            ("2024-01-01 00:00:00", "2024-06-01 00:00:00", Some(-LONGEST_US)),
            ("12:60:00", "1:00:00", None),
            ("x", "1:00:00", None),
            ("2024-01-02", "2024-01-01 10:00:00", Some(14 * 3_600 * SECOND)),
        ] {
            let found = moment(one).zip(moment(other)).and_then(|(one, other)| between(one, other));
            assert_eq!(found, expected, "{one} {other}");
        }
        for wrong in ["", "-", ":", "1:2:3:4", "1 2 3", "+1:00:00", "1:00:00.x", "4294967296:00:00", "é:00"] {
            assert_eq!(moment(wrong), None, "{wrong}");
        }
        for (text, micros) in [("-838:59:59", -LONGEST_US), ("-00:00:00.000001", -1), ("00:00:09.500000", 9_500_000)] {
            assert_eq!(span(text), Some(micros));
        }
        assert_eq!(span("4294967295 4294967295:59:59.9999999"), Some(LONGEST_US));
    }
}
