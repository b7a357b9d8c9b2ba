//! Parses a table's `dynamic_partition.*` properties. Pure.

use crate::periods::Moment;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::StepUnit;
use coffer_table::{ColumnType, calendar, zone};
use std::collections::BTreeMap;

const PREFIX: &str = "dynamic_partition.";
/// The value of [`Spec::reserved_text`] when nothing is reserved.
const NOTHING_RESERVED: &str = "NULL";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spec {
    /// Whether partitions are created and dropped automatically.
    pub enable: bool,
    /// The period of one partition.
    pub unit: StepUnit,
    /// The oldest period to keep, counted from the current one (0); `None` keeps all.
    pub start: Option<i64>,
    /// The last period to create, counted from the current one (0).
    pub end: i64,
    pub prefix: String,
    /// Buckets of a new partition, if not the table's default.
    pub buckets: Option<u32>,
    /// Replicas of a new partition, if not the table's default.
    pub replicas: Option<u32>,
    pub zone: String,
    /// The first day of a week, from 1 (Monday) to 7.
    pub week_start: i32,
    /// The first day of a monthly period, from 1 to 28.
    pub month_start: u32,
    /// The first period to create, counted from the current one (0).
    pub first: i64,
    /// Inclusive periods whose partitions are never dropped.
    pub reserved: Vec<(Moment, Moment)>,
    /// `reserved` as the property spells it.
    pub reserved_text: String,
}

/// Whether dynamic partitioning is validly configured and enabled.
pub fn is_on(properties: &BTreeMap<String, String>) -> bool {
    matches!(read(properties), Ok(Some(spec)) if spec.enable)
}

/// Whether the properties request dynamic partitioning, even if incompletely.
pub fn is_wanted(properties: &BTreeMap<String, String>) -> bool {
    let off =
        properties.get(&format!("{PREFIX}enable")).is_some_and(|value| value.trim().eq_ignore_ascii_case("false"));
    !off && properties.keys().any(|key| key.starts_with(PREFIX))
}

/// Parses a table's dynamic partition properties; `None` if it has none. Each value's format was validated earlier.
pub fn read(properties: &BTreeMap<String, String>) -> Result<Option<Spec>> {
    let get = |name: &str| properties.get(&format!("{PREFIX}{name}")).map(|value| value.trim());
    if !properties.keys().any(|key| key.starts_with(PREFIX)) {
        return Ok(None);
    }
    let needed = |name: &str| {
        get(name).ok_or_else(|| Error::invalid(format!("Must assign dynamic_partition.{name} properties")))
    };
    // Clamp, because older versions stored any number. A clamped value still triggers the partition limit error.
    let in_reach = |value: i64| value.clamp(i64::from(i32::MIN), i64::from(i32::MAX));
    let number = |name: &str| get(name).and_then(|value| value.parse::<i64>().ok()).map(in_reach);
    let small = |name: &str| number(name).and_then(|value| u32::try_from(value).ok());
    let flag = |name: &str, default: bool| get(name).map_or(default, |value| value.eq_ignore_ascii_case("true"));
    let unit = match needed("time_unit")?.to_ascii_uppercase().as_str() {
        "HOUR" => StepUnit::Hour,
        "DAY" => StepUnit::Day,
        "WEEK" => StepUnit::Week,
        "MONTH" => StepUnit::Month,
        "YEAR" => StepUnit::Year,
        other => {
            return Err(Error::invalid(format!("Unsupported time unit {other}. Expect HOUR/DAY/WEEK/MONTH/YEAR.")));
        }
    };
    needed("end")?;
    let prefix = get("prefix").unwrap_or("p").to_owned();
    let end = number("end").filter(|end| *end >= 0);
    let end = end.ok_or_else(|| Error::invalid("Dynamic partition end must not be negative"))?;
    let start = number("start").filter(|start| *start > i64::from(i32::MIN));
    let history = number("history_partition_num").filter(|number| *number >= 0);
    let first = match (flag("create_history_partition", false), start, history) {
        (false, _, _) => 0,
        (true, None, None) => {
            return Err(Error::invalid(
                "Provide start or history_partition_num property when creating history partition",
            ));
        }
        (true, Some(start), None) => start,
        (true, None, Some(history)) => -history,
        (true, Some(start), Some(history)) => start.max(-history),
    };
    let reserved_text = get("reserved_history_periods").unwrap_or(NOTHING_RESERVED).to_owned();
    let allocated = get("replication_allocation").and_then(coffer_ddl::properties::allocated_replicas);
    let spec = Spec {
        enable: flag("enable", true),
        unit,
        start,
        end,
        prefix,
        buckets: small("buckets"),
        replicas: small("replication_num").or(allocated),
        zone: get("time_zone").unwrap_or("UTC").to_owned(),
        week_start: small("start_day_of_week").map_or(1, |day| day as i32),
        month_start: small("start_day_of_month").unwrap_or(1),
        first,
        reserved: periods(&reserved_text, unit)?,
        reserved_text,
    };
    spec.local(0)?;
    Ok(Some(spec))
}

/// Checks that a table with these partition columns supports the spec.
pub fn fits(spec: &Spec, list: bool, kinds: &[ColumnType]) -> Result<()> {
    let [kind] = kinds else {
        return Err(Error::invalid("Dynamic partition only support single-column range partition"));
    };
    if list {
        return Err(Error::invalid("Dynamic partition only support single-column range partition"));
    }
    let hours = matches!(kind, ColumnType::DateTime { .. });
    if spec.unit == StepUnit::Hour && !hours {
        return Err(Error::invalid(format!(
            "HOUR could not be applied to dynamic_partition.time_unit when the partition column is of type {kind}"
        )));
    }
    match kind {
        ColumnType::Date
        | ColumnType::DateTime { .. }
        | ColumnType::Int
        | ColumnType::BigInt
        | ColumnType::LargeInt => coffer_fe_sql::names::check_partition(&format!("{}20240101", spec.prefix)),
        _ => Err(Error::invalid(format!("a partition column of type {kind} holds no dates: it cannot be dynamic"))),
    }
}

/// Parses periods such as `[2020-06-01,2020-06-20],[2020-10-25,2020-11-15]`; with times of day for HOUR.
fn periods(text: &str, unit: StepUnit) -> Result<Vec<(Moment, Moment)>> {
    if text.eq_ignore_ascii_case(NOTHING_RESERVED) {
        return Ok(Vec::new());
    }
    let wrong = || {
        let form = if unit == StepUnit::Hour { "yyyy-MM-dd HH:mm:ss" } else { "yyyy-MM-dd" };
        Error::invalid(format!(
            "Invalid \"dynamic_partition.reserved_history_periods\" value: {text}. It must be like \
             \"[{form},{form}],[...,...]\""
        ))
    };
    let inner = text.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).ok_or_else(wrong)?;
    let mut found = Vec::new();
    for pair in inner.split("],") {
        let pair = pair.trim().trim_start_matches('[');
        let (from, to) = pair.split_once(',').ok_or_else(wrong)?;
        let moment = |text: &str| calendar::parse_datetime(text.trim().as_bytes(), 0).map(Moment::at);
        let (from, to) = (moment(from).ok_or_else(wrong)?, moment(to).ok_or_else(wrong)?);
        if from > to {
            return Err(Error::invalid(format!(
                "the first date of a reserved period is larger than the second: [{pair}]"
            )));
        }
        let to = if unit == StepUnit::Hour { to } else { Moment { hour: 23, ..to } };
        found.push((from, to));
    }
    Ok(found)
}

impl Spec {
    /// The local time in the spec's zone, rounded down to the hour.
    pub fn local(&self, now_ms: u64) -> Result<Moment> {
        let unknown = |_| Error::invalid(format!("Unknown or incorrect time zone: '{}'", self.zone));
        let rules = zone::zone(&self.zone).map_err(unknown)?;
        let micros = i64::try_from(now_ms / 1_000).unwrap_or(i64::MAX).saturating_mul(1_000_000);
        zone::to_local(micros, rules).map(Moment::at).ok_or_else(|| Error::invalid("the clock is not set"))
    }

    /// The unit as SHOW prints it.
    pub fn unit_name(&self) -> &'static str {
        match self.unit {
            StepUnit::Hour => "HOUR",
            StepUnit::Day => "DAY",
            StepUnit::Week => "WEEK",
            StepUnit::Month => "MONTH",
            StepUnit::Year => "YEAR",
        }
    }

    /// The first day of a period as SHOW prints it.
    pub fn start_of(&self) -> String {
        const DAYS: [&str; 7] = ["MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY", "SUNDAY"];
        match self.unit {
            StepUnit::Week => DAYS.get(self.week_start as usize - 1).copied().unwrap_or("MONDAY").to_owned(),
            StepUnit::Month => format!("{}th", self.month_start),
            StepUnit::Hour | StepUnit::Day | StepUnit::Year => "NULL".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| (format!("{PREFIX}{key}"), (*value).to_owned())).collect()
    }

    const LEAST: [(&str, &str); 3] = [("time_unit", "day"), ("end", "3"), ("prefix", "p")];

    #[test]
    fn required_properties_and_defaults() {
        assert_eq!(read(&BTreeMap::from([("replication_num".to_owned(), "1".to_owned())])), Ok(None));
        let spec = read(&properties(&LEAST)).unwrap().unwrap();
        assert!(spec.enable && spec.start.is_none() && spec.first == 0 && spec.reserved.is_empty());
        assert_eq!((spec.unit_name(), spec.start_of().as_str(), spec.zone.as_str()), ("DAY", "NULL", "UTC"));
        for missing in ["time_unit", "end"] {
            let mut less = properties(&LEAST);
            less.remove(&format!("{PREFIX}{missing}"));
            let error = read(&less).unwrap_err();
            assert_eq!(error.message(), format!("Must assign dynamic_partition.{missing} properties"));
            assert!(!is_on(&less) && is_wanted(&less));
        }
        let with = |key: &str, value: &str| {
            let mut more = properties(&LEAST);
            more.insert(format!("{PREFIX}{key}"), value.to_owned());
            more
        };
        assert!(!is_wanted(&with("enable", "FALSE")) && !is_wanted(&BTreeMap::new()));
        assert!(!is_on(&with("enable", "FALSE")) && is_on(&with("enable", "True")));
        for (key, value, text) in [
            ("create_history_partition", "true", "Provide start or history_partition_num"),
            ("time_zone", "Mars/Base", "Unknown or incorrect time zone"),
            ("reserved_history_periods", "2024", "reserved_history_periods"),
            ("reserved_history_periods", "[2024-02-01,2024-01-01]", "larger than the second"),
            ("end", "-1", "must not be negative"),
        ] {
            assert!(read(&with(key, value)).unwrap_err().message().contains(text), "{key}");
        }
    }

    #[test]
    fn partitions_may_differ_from_the_table() {
        let with = |pairs: &[(&str, &str)]| {
            let all: Vec<_> = LEAST.iter().chain(pairs).copied().collect();
            let spec = read(&properties(&all)).unwrap().unwrap();
            (spec.buckets, spec.replicas)
        };
        assert_eq!(with(&[]), (None, None));
        assert_eq!(with(&[("buckets", "7"), ("replication_num", "2")]), (Some(7), Some(2)));
        assert_eq!(with(&[("replication_allocation", "tag.location.default: 3")]), (None, Some(3)));
    }

    #[test]
    fn history_starts_at_the_later_of_start_and_history_partition_num() {
        let first = |pairs: &[(&str, &str)]| {
            let all: Vec<_> =
                LEAST.iter().chain(pairs).chain(&[("create_history_partition", "true")]).copied().collect();
            read(&properties(&all)).unwrap().unwrap().first
        };
        assert_eq!(first(&[("start", "-5")]), -5);
        assert_eq!(first(&[("history_partition_num", "2")]), -2);
        assert_eq!(first(&[("start", "-5"), ("history_partition_num", "2")]), -2);
        assert_eq!(first(&[("start", "-1"), ("history_partition_num", "2")]), -1);
    }

    #[test]
    fn local_time_follows_the_zone() {
        let local = |zone: &str, now_ms| {
            let all: Vec<_> = LEAST.iter().chain(&[("time_zone", zone)]).copied().collect();
            read(&properties(&all)).unwrap().unwrap().local(now_ms).unwrap()
        };
        // 2024-02-29 20:00 UTC.
        let now = 1_709_236_800_000;
        assert_eq!(local("UTC", now).hour, 20);
        assert_eq!(local("Asia/Shanghai", now), local("+08:00", now));
        assert_eq!((local("CST", now).hour, local("CST", now).days - local("UTC", now).days), (4, 1));
    }

    #[test]
    fn the_partition_column_must_hold_dates() {
        let spec = read(&properties(&LEAST)).unwrap().unwrap();
        let hours = Spec { unit: StepUnit::Hour, ..spec.clone() };
        assert_eq!(fits(&spec, false, &[ColumnType::Date]), Ok(()));
        assert_eq!(fits(&hours, false, &[ColumnType::DateTime { scale: 0 }]), Ok(()));
        assert!(fits(&hours, false, &[ColumnType::Date]).unwrap_err().message().starts_with("HOUR could not"));
        for (list, kinds) in [(true, vec![ColumnType::Date]), (false, vec![ColumnType::Date; 2]), (false, vec![])] {
            assert!(fits(&spec, list, &kinds).unwrap_err().message().contains("single-column range"));
        }
        assert!(fits(&spec, false, &[ColumnType::TinyInt]).is_err());
        assert!(fits(&Spec { prefix: "1".to_owned(), ..spec }, false, &[ColumnType::Date]).is_err());
    }
}
