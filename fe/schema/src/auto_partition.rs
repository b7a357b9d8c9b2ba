//! AUTO PARTITION: which partition a row needs, and its name. Pure.
//!
//! Names depend on the values alone, so two tables with the same rule can exchange partitions through a backup.

use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits::MAX_TEXT_BYTES;
use coffer_table::calendar::{self, DAY_US, FIRST_DAY, LAST_DAY};
use coffer_table::{Bound, ColumnType, KeyRange, ListValue, Scalar};
use std::collections::{BTreeSet, HashSet};
use std::fmt::Write;

pub use coffer_ddl::properties::AUTO_PARTITION;

const SECOND_US: i64 = 1_000_000;
/// Maximum characters of a LIST partition's name that show its values.
const READABLE_CHARS: usize = 40;

/// How loads create partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// One partition per key.
    List,
    /// Periods of this many microseconds, counted from 0001-01-01 (a Monday).
    Fixed(i64),
    /// Periods of this many months.
    Months(i32),
}

impl Rule {
    /// Reads the value of [`AUTO_PARTITION`] for partition columns of these types.
    pub fn parse(text: &str, kinds: &[ColumnType]) -> Result<Rule> {
        let (count, unit) = text.split_once(' ').unwrap_or(("1", text));
        let count = count.parse::<u16>().ok().filter(|count| *count > 0);
        let count =
            count.ok_or_else(|| Error::invalid(format!("the interval of time_slice is 1 to {} units", u16::MAX)))?;
        let (fixed, months) =
            (|us| Rule::Fixed(us * i64::from(count)), |months| Rule::Months(months * i32::from(count)));
        let rule = match unit {
            "list" => return Ok(Rule::List),
            "second" => fixed(SECOND_US),
            "minute" => fixed(60 * SECOND_US),
            "hour" => fixed(3_600 * SECOND_US),
            "day" => fixed(DAY_US),
            "week" => fixed(7 * DAY_US),
            "month" => months(1),
            "quarter" => months(3),
            "year" => months(12),
            _ => {
                return Err(Error::invalid(format!(
                    "'{unit}' is not a unit of partitions: use year, quarter, month, week, day, hour, minute or second"
                )));
            }
        };
        match (kinds, rule) {
            ([ColumnType::Date], Rule::Fixed(length)) if length % DAY_US != 0 => {
                Err(Error::invalid("partitions of a DATE column cannot be shorter than a day"))
            }
            ([ColumnType::Date | ColumnType::DateTime { .. }], _) => Ok(rule),
            _ => Err(Error::invalid("date_trunc or time_slice in PARTITION BY needs a DATE or DATETIME column")),
        }
    }

    fn partition(self, key: &[ListValue], kinds: &[ColumnType]) -> Option<(String, KeyRange)> {
        if self == Rule::List {
            let is_whole = key.len() == kinds.len();
            return is_whole.then(|| (list_name(key, kinds), KeyRange::of_list(vec![key.to_vec()])));
        }
        let (first, end) = (i64::from(FIRST_DAY) * DAY_US, (i64::from(LAST_DAY) + 1) * DAY_US);
        let time = match key {
            [ListValue::Value(Scalar::Date(days))] => i64::from(*days).checked_mul(DAY_US)?,
            [ListValue::Value(Scalar::DateTime(micros))] => *micros,
            // A NULL key goes into the partition of the earliest date, as in StarRocks.
            [ListValue::Null] => first,
            _ => return None,
        };
        let (lower, upper) = self.period(Some(time).filter(|time| (first..end).contains(time))?)?;
        let bound = |micros: i64| match kinds {
            _ if micros <= first => Bound::Min,
            _ if micros >= end => Bound::Max,
            [ColumnType::Date] => Bound::Value(Scalar::Date(micros.div_euclid(DAY_US) as i32)),
            _ => Bound::Value(Scalar::DateTime(micros)),
        };
        let digits: String =
            calendar::format_datetime(lower.max(first), 0).chars().filter(char::is_ascii_digit).collect();
        Some((format!("p{digits}"), KeyRange::new(vec![bound(lower)], vec![bound(upper)])))
    }

    /// The start and end of the period that contains `time`, in microseconds.
    fn period(self, time: i64) -> Option<(i64, i64)> {
        match self {
            Rule::List => None,
            Rule::Fixed(length) => {
                let lower = time - (time - i64::from(calendar::days_of(1, 1, 1)?) * DAY_US).rem_euclid(length);
                Some((lower, lower + length))
            }
            Rule::Months(length) => {
                let (year, month, _) = calendar::date_of(time.div_euclid(DAY_US) as i32);
                let lower = 12 + ((year - 1) * 12 + month as i32 - 1).div_euclid(length) * length;
                let start = |months: i32| {
                    let months = u32::try_from(months).ok()?;
                    calendar::days_of(months / 12, months % 12 + 1, 1).map(|days| i64::from(days) * DAY_US)
                };
                Some((start(lower).unwrap_or(i64::MIN), start(lower + length).unwrap_or(i64::MAX)))
            }
        }
    }
}

/// Names a LIST partition after the letters and digits of its values. A hash is appended unless that text, ignoring
/// case, identifies the key.
fn list_name(key: &[ListValue], kinds: &[ColumnType]) -> String {
    let values: Vec<String> = key.iter().zip(kinds).map(|(value, kind)| value.format(*kind)).collect();
    let plain = |value: &String| value.chars().filter(char::is_ascii_alphanumeric).collect::<String>();
    let readable: String =
        values.iter().map(plain).collect::<Vec<_>>().join("_").chars().take(READABLE_CHARS).collect();
    let mut name = format!("p{readable}");
    let is_date = |(value, kind): (&ListValue, &ColumnType)| *kind == ColumnType::Date && *value != ListValue::Null;
    let is_exact = |value: &String| value.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let is_lossless = key.iter().zip(kinds).zip(&values).all(|(typed, value)| is_date(typed) || is_exact(value));
    if !is_lossless || readable.len() == READABLE_CHARS || name.starts_with("placeholder_") {
        // Quoting distinguishes NULL from the string "NULL".
        let marked = key.iter().zip(&values).map(|(value, text)| match value {
            ListValue::Null => text.clone(),
            _ => coffer_ddl::properties::quoted(text),
        });
        name = name.replacen("placeholder_", "placeholder", 1);
        let _ = write!(name, "_{:08x}", crc32c::crc32c(marked.collect::<String>().as_bytes()));
    }
    name
}

/// Refuses a new list partition with a value that is too long to keep in the metadata.
pub fn check_list_values(name: &str, range: &KeyRange) -> Result<()> {
    let is_long = |value: &ListValue| matches!(value, ListValue::Text(text) if text.len() > MAX_TEXT_BYTES);
    if range.list.iter().flatten().any(is_long) {
        return Err(Error::limit(format!(
            "a value of list partition {name} is too long: the limit is {MAX_TEXT_BYTES} bytes; partition by shorter values"
        )));
    }
    Ok(())
}

/// The partitions that `keys` need and the table lacks. Omits a period that overlaps an existing partition.
pub fn missing(table: &Table, keys: &[Vec<ListValue>]) -> Result<Vec<(String, KeyRange)>> {
    let Some(rule) = table.properties.get(AUTO_PARTITION) else { return Ok(Vec::new()) };
    let kinds = table.partition_kinds();
    let rule = Rule::parse(rule, &kinds)?;
    let existing = || table.partitions.values().filter_map(|partition| partition.range.as_ref());
    let listed: HashSet<&Vec<ListValue>> = existing().flat_map(|range| &range.list).collect();
    let mut names: BTreeSet<String> = table.partitions.values().map(|known| known.name.to_ascii_lowercase()).collect();
    let (mut made, mut seen) = (Vec::new(), HashSet::new());
    for (name, range) in keys.iter().filter(|key| !listed.contains(key)).filter_map(|key| rule.partition(key, &kinds)) {
        if !seen.insert(range.clone()) || (rule != Rule::List && existing().any(|other| other.overlaps(&range))) {
            continue;
        }
        check_list_values(&name, &range)?;
        let mut candidates = std::iter::once(name.clone()).chain((2..).map(|number| format!("{name}_{number}")));
        made.extend(candidates.find(|name| names.insert(name.to_ascii_lowercase())).map(|name| (name, range)));
    }
    Ok(made)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(rule: &str, kinds: &[ColumnType], key: &[&str]) -> String {
        let value = |(text, kind): (&&str, &ColumnType)| match *text {
            "\\N" => ListValue::Null,
            text => ListValue::parse(*kind, text).unwrap(),
        };
        let key: Vec<ListValue> = key.iter().zip(kinds).map(value).collect();
        let (name, range) = Rule::parse(rule, kinds).unwrap().partition(&key, kinds).unwrap();
        coffer_fe_sql::names::check_partition(&name).unwrap();
        let bounds = range.lower.iter().chain(&range.upper).map(|bound| match bound {
            Bound::Value(value) => format!(" {}", value.format(kinds[0])),
            other => format!(" {other:?}"),
        });
        name + &bounds.collect::<String>()
    }

    #[test]
    fn periods_follow_the_calendar_up_to_its_ends() {
        let (date, time) = (ColumnType::Date, ColumnType::DateTime { scale: 0 });
        for (rule, kind, value, expected) in [
            ("day", date, "2024-02-29", "p20240229000000 2024-02-29 2024-03-01"),
            ("week", date, "1969-12-28", "p19691222000000 1969-12-22 1969-12-29"),
            ("month", date, "2024-12-31", "p20241201000000 2024-12-01 2025-01-01"),
            ("quarter", date, "2024-06-30", "p20240401000000 2024-04-01 2024-07-01"),
            ("year", date, "9999-12-31", "p99990101000000 9999-01-01 Max"),
            ("week", date, "\\N", "p00000101000000 Min 0000-01-03"),
            ("7 day", date, "2023-02-26", "p20230220000000 2023-02-20 2023-02-27"),
            ("5 year", date, "0000-06-01", "p00000101000000 Min 0001-01-01"),
            ("hour", time, "1960-01-01 23:59:59", "p19600101230000 1960-01-01 23:00:00 1960-01-02 00:00:00"),
        ] {
            assert_eq!(partition(rule, &[kind], &[value]), expected);
        }
        for (rule, kind) in [("hour", date), ("day", ColumnType::Int), ("decade", date)] {
            assert!(Rule::parse(rule, &[kind]).is_err(), "{rule} {kind}");
        }
    }

    #[test]
    fn distinct_keys_get_distinct_valid_names() {
        let kinds = [ColumnType::String, ColumnType::Date];
        assert_eq!(partition("list", &kinds, &["berlin", "2024-01-02"]), "pberlin_20240102");
        let long = "x".repeat(100);
        let values =
            ["berlin", "Berlin", "ber lin", "", "NULL", "null", "\\N", "北京", "上海", "laceholder", &long, &long[1..]];
        let names = values.map(|value| partition("list", &kinds, &[value, "2024-01-02"]).to_ascii_lowercase());
        assert_eq!(names.iter().collect::<HashSet<_>>().len(), values.len(), "{names:?}");
    }
}
