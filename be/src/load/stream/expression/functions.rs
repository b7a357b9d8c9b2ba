//! The built-in functions of load expressions. Pure.
//!
//! A NULL argument makes the result NULL without calling the function. Positions and lengths count characters, starting
//! at 1.

use super::number::{Number, Operation};
use super::{Clock, Problem, Value};
use crate::limits::LINE_BYTES;
use coffer_table::calendar::{DAY_US, FIRST_DAY, LAST_DAY, date_of, format_date, format_datetime};
use coffer_table::{date_format, instant, zone};

const SECOND_US: i64 = 1_000_000;
/// Maximum length of a UTF-8 character in bytes.
const CHARACTER_BYTES: usize = 4;

type Answer = Result<Value, Problem>;

#[derive(Debug)]
pub(super) struct Function {
    /// The name, in lower case.
    pub(super) name: &'static str,
    /// Minimum and maximum number of arguments.
    pub(super) arguments: (usize, usize),
    pub(super) work: fn(&[Value], &Clock) -> Answer,
}

const fn function(name: &'static str, least: usize, most: usize, work: fn(&[Value], &Clock) -> Answer) -> Function {
    Function { name, arguments: (least, most), work }
}

pub(super) static FUNCTIONS: &[Function] = &[
    function("abs", 1, 1, |args, _| Ok(Value::Number(number(&args[0])?.absolute()))),
    function("ceil", 1, 1, |args, _| Ok(Value::Number(number(&args[0])?.ceil_or_floor(true)))),
    function("char_length", 1, 1, |args, _| Ok(count(text(&args[0]).chars().count()))),
    function("concat", 1, usize::MAX, concat),
    function("curdate", 0, 0, |_, clock| Ok(day(clock.now()))),
    function("current_date", 0, 0, |_, clock| Ok(day(clock.now()))),
    function("current_timestamp", 0, 0, |_, clock| Ok(datetime_value(clock.now()))),
    function("date", 1, 1, |args, clock| time(&args[0], clock).map(day)),
    function("date_format", 2, 2, |args, clock| {
        Ok(text_or_null(date_format::format(time(&args[0], clock)?, &text(&args[1]))))
    }),
    function("day", 1, 1, |args, clock| part(&args[0], clock, |date, _| i64::from(date.2))),
    function("floor", 1, 1, |args, _| Ok(Value::Number(number(&args[0])?.ceil_or_floor(false)))),
    function("from_unixtime", 1, 2, from_unixtime),
    function("hour", 1, 1, |args, clock| part(&args[0], clock, |_, seconds| seconds / 3_600)),
    function("left", 2, 2, |args, _| Ok(Value::Text(text(&args[0]).chars().take(length(&args[1])?).collect()))),
    function("length", 1, 1, |args, _| Ok(count(text(&args[0]).len()))),
    function("lower", 1, 1, |args, _| Ok(Value::Text(text(&args[0]).to_lowercase()))),
    function("lpad", 3, 3, |args, _| padded(args, true)),
    function("ltrim", 1, 1, |args, _| Ok(Value::Text(text(&args[0]).trim_start_matches(' ').to_owned()))),
    function("minute", 1, 1, |args, clock| part(&args[0], clock, |_, seconds| seconds / 60 % 60)),
    function("mod", 2, 2, |args, _| calculated(args, Operation::Remainder)),
    function("month", 1, 1, |args, clock| part(&args[0], clock, |date, _| i64::from(date.1))),
    function("now", 0, 0, |_, clock| Ok(datetime_value(clock.now()))),
    function("replace", 3, 3, replaced),
    function("right", 2, 2, right),
    function("round", 1, 2, rounded),
    function("rpad", 3, 3, |args, _| padded(args, false)),
    function("rtrim", 1, 1, |args, _| Ok(Value::Text(text(&args[0]).trim_end_matches(' ').to_owned()))),
    function("second", 1, 1, |args, clock| part(&args[0], clock, |_, seconds| seconds % 60)),
    function("split_part", 3, 3, split_part),
    function("str_to_date", 2, 2, str_to_date),
    function("substr", 2, 3, substring),
    function("substring", 2, 3, substring),
    function("to_date", 1, 1, |args, clock| time(&args[0], clock).map(day)),
    function("trim", 1, 1, |args, _| Ok(Value::Text(text(&args[0]).trim_matches(' ').to_owned()))),
    function("unix_timestamp", 0, 1, unix_timestamp),
    function("upper", 1, 1, |args, _| Ok(Value::Text(text(&args[0]).to_uppercase()))),
    function("year", 1, 1, |args, clock| part(&args[0], clock, |date, _| i64::from(date.0))),
];

pub(super) fn number(value: &Value) -> Result<Number, Problem> {
    match value {
        Value::Number(number) => Ok(*number),
        Value::Text(text) => Number::parse(text).ok_or_else(|| Problem(format!("'{text}' is no number"))),
        Value::Null => Err(Problem("NULL is no number".to_owned())),
    }
}

/// Apply a binary arithmetic operation to the first two arguments.
pub(super) fn calculated(args: &[Value], operation: Operation) -> Answer {
    let (left, right) = (number(&args[0])?, number(&args[1])?);
    Ok(left.apply(operation, right).map_or(Value::Null, Value::Number))
}

fn text(value: &Value) -> String {
    value.as_text().unwrap_or_default()
}

/// A number that spells a date must not end in `.0`.
fn date_text(value: &Value) -> String {
    if let Value::Number(number) = value { number.trim_zeros().to_string() } else { text(value) }
}

fn text_or_null(text: Option<String>) -> Value {
    text.map_or(Value::Null, Value::Text)
}

fn count(count: usize) -> Value {
    Value::Number(Number::whole(i64::try_from(count).unwrap_or(i64::MAX)))
}

/// Convert to a count of characters or digits; negative values become 0.
fn length(value: &Value) -> Result<usize, Problem> {
    Ok(usize::try_from(number(value)?.to_whole().unwrap_or(i64::MAX)).unwrap_or(0))
}

/// Reject a string that is too long for any column, before allocating it.
fn check_length(bytes: usize) -> Result<(), Problem> {
    if bytes <= LINE_BYTES { Ok(()) } else { Err(Problem(format!("a text of more than {LINE_BYTES} bytes"))) }
}

fn concat(args: &[Value], _: &Clock) -> Answer {
    let mut all = String::new();
    for part in args.iter().map(text) {
        check_length(all.len() + part.len())?;
        all.push_str(&part);
    }
    Ok(Value::Text(all))
}

fn replaced(args: &[Value], _: &Clock) -> Answer {
    let (text, from, to) = (text(&args[0]), text(&args[1]), text(&args[2]));
    if from.is_empty() {
        return Ok(Value::Text(text));
    }
    let found = text.matches(&from).count();
    check_length((text.len() - found * from.len()).saturating_add(found.saturating_mul(to.len())))?;
    Ok(Value::Text(text.replace(&from, &to)))
}

fn is_negative(value: &Value) -> Result<bool, Problem> {
    Ok(number(value)?.compare(Number::whole(0)).is_lt())
}

/// The absolute value as a count.
fn magnitude(value: &Value) -> Result<usize, Problem> {
    length(&Value::Number(number(value)?.absolute()))
}

fn padded(args: &[Value], before: bool) -> Answer {
    if is_negative(&args[1])? {
        return Ok(Value::Null);
    }
    let (text, wanted, with) = (text(&args[0]), length(&args[1])?, text(&args[2]));
    let missing = wanted.saturating_sub(text.chars().count());
    if missing == 0 {
        return Ok(Value::Text(text.chars().take(wanted).collect()));
    }
    if with.is_empty() {
        return Ok(Value::Null);
    }
    check_length(text.len().saturating_add(missing.saturating_mul(CHARACTER_BYTES)))?;
    let padding: String = with.chars().cycle().take(missing).collect();
    Ok(Value::Text(if before { padding + &text } else { text + &padding }))
}

fn right(args: &[Value], _: &Clock) -> Answer {
    let (text, wanted) = (text(&args[0]), length(&args[1])?);
    Ok(Value::Text(text.chars().skip(text.chars().count().saturating_sub(wanted)).collect()))
}

fn rounded(args: &[Value], _: &Clock) -> Answer {
    if args.get(1).map_or(Ok(false), is_negative)? {
        let exponent = magnitude(&args[1])?.min(37) as u32;
        let scaled = number(&args[0])?.apply(Operation::Multiply, Number::Exact { units: 1, scale: exponent });
        let unit = Number::Exact { units: 10_i128.pow(exponent), scale: 0 };
        return Ok(scaled
            .and_then(|scaled| scaled.rounded(0).apply(Operation::Multiply, unit))
            .map_or(Value::Null, Value::Number));
    }
    let digits = args.get(1).map_or(Ok(0), length)?;
    Ok(Value::Number(number(&args[0])?.rounded(u32::try_from(digits).unwrap_or(u32::MAX).min(30))))
}

fn split_part(args: &[Value], _: &Clock) -> Answer {
    let (text, between) = (text(&args[0]), text(&args[1]));
    let Some(at) = magnitude(&args[2])?.checked_sub(1).filter(|_| !between.is_empty()) else { return Ok(Value::Null) };
    let part = if is_negative(&args[2])? { text.rsplit(&between).nth(at) } else { text.split(&between).nth(at) };
    Ok(text_or_null(part.map(str::to_owned)))
}

/// `substr(text, from [, length])`; a negative start counts from the end.
fn substring(args: &[Value], _: &Clock) -> Answer {
    let (text, from) = (text(&args[0]), number(&args[1])?.to_whole().unwrap_or(i64::MAX));
    let wanted = args.get(2).map_or(Ok(usize::MAX), length)?;
    let from_end = || text.chars().count().checked_sub(usize::try_from(from.unsigned_abs()).ok()?);
    let skip = if from > 0 { usize::try_from(from - 1).ok() } else { from_end().filter(|_| from < 0) };
    Ok(Value::Text(skip.map_or_else(String::new, |skip| text.chars().skip(skip).take(wanted).collect())))
}

fn time(value: &Value, clock: &Clock) -> Result<i64, Problem> {
    let text = date_text(value);
    instant::parse_datetime(text.trim().as_bytes(), 6, Some(clock.zone))
        .ok_or_else(|| Problem(format!("'{text}' is no date or time")))
}

/// Format a time, with six fractional digits unless it is a whole second.
fn datetime_value(micros: i64) -> Value {
    Value::Text(format_datetime(micros, if micros.rem_euclid(SECOND_US) == 0 { 0 } else { 6 }))
}

fn day(micros: i64) -> Value {
    Value::Text(format_date(days(micros)))
}

fn days(micros: i64) -> i32 {
    // Times are within the supported date range, so the cast cannot overflow.
    micros.div_euclid(DAY_US) as i32
}

/// Extract a component of a time; `of` receives (year, month, day) and the seconds since midnight.
fn part(value: &Value, clock: &Clock, of: fn((i32, u32, u32), i64) -> i64) -> Answer {
    let time = time(value, clock)?;
    Ok(Value::Number(Number::whole(of(date_of(days(time)), time.rem_euclid(DAY_US) / SECOND_US))))
}

fn str_to_date(args: &[Value], _: &Clock) -> Answer {
    let (text, form) = (date_text(&args[0]), text(&args[1]));
    let found = date_format::parse(&text, &form);
    found.map(datetime_value).ok_or_else(|| Problem(format!("'{text}' is no date in the form '{form}'")))
}

fn from_unixtime(args: &[Value], clock: &Clock) -> Answer {
    let micros = number(&args[0])?.apply(Operation::Multiply, Number::whole(SECOND_US));
    let local = micros.and_then(|micros| zone::to_local(micros.rounded(0).to_whole()?, clock.zone));
    let calendar = i64::from(FIRST_DAY) * DAY_US..(i64::from(LAST_DAY) + 1) * DAY_US;
    let Some(local) = local.filter(|local| calendar.contains(local)) else { return Ok(Value::Null) };
    Ok(args.get(1).map_or_else(|| datetime_value(local), |form| text_or_null(date_format::format(local, &text(form)))))
}

fn unix_timestamp(args: &[Value], clock: &Clock) -> Answer {
    let local = args.first().map_or_else(|| Ok(clock.now()), |value| time(value, clock))?;
    let seconds = zone::to_utc_seconds(local, clock.zone);
    Ok(seconds.map_or(Value::Null, |seconds| Value::Number(Number::whole(seconds))))
}
