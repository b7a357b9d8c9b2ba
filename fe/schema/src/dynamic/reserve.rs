//! Computes the periods that a table must reserve to keep partitions that would be dropped as too old. Pure.

use super::plan::too_old;
use super::spec;
use crate::periods::Moment;
use coffer_fe_meta::catalog::table::Partition;
use coffer_fe_sql::ast::StepUnit;
use coffer_proto::ids::PartitionId;
use coffer_table::{Bound, ColumnType, KeyRange, Scalar, calendar};
use std::collections::{BTreeMap, BTreeSet};

/// Partitions that would be dropped, and the `dynamic_partition.reserved_history_periods` entries that keep them.
#[derive(Debug, PartialEq, Eq)]
pub struct Reserve {
    pub names: Vec<String>,
    /// The periods to reserve, as `[2024-01-01,2024-01-31],[...]`; with times of day for HOUR.
    pub periods: String,
}

/// The periods to reserve for `partitions` of a table with these properties and partition column type. `None` if none
/// would be dropped at any of `times_ms`.
pub fn reserve<'a>(
    properties: &BTreeMap<String, String>,
    kind: ColumnType,
    partitions: impl Iterator<Item = &'a Partition> + Clone,
    times_ms: &[u64],
) -> Option<Reserve> {
    let spec = spec::read(properties).ok().flatten().filter(|spec| spec.enable)?;
    let times = times_ms.iter().filter_map(|time| spec.local(*time).ok());
    let gone: BTreeSet<PartitionId> = times.flat_map(|time| too_old(&spec, kind, partitions.clone(), time)).collect();
    let unit = if spec.unit == StepUnit::Hour { StepUnit::Hour } else { StepUnit::Day };
    let mut names = Vec::new();
    let mut periods = Vec::new();
    for partition in partitions.filter(|partition| gone.contains(&partition.id)) {
        let Some(period) = partition.range.as_ref().and_then(|range| period(range, kind, unit)) else { continue };
        names.push(partition.name.clone());
        periods.push(period);
    }
    let text = |(from, to): &(Moment, Moment)| format!("[{},{}]", written(*from, unit), written(*to, unit));
    let periods: Vec<String> = joined(periods, unit).iter().map(text).collect();
    (!periods.is_empty()).then(|| Reserve { names, periods: periods.join(",") })
}

/// Merges adjacent and overlapping periods.
fn joined(mut periods: Vec<(Moment, Moment)>, unit: StepUnit) -> Vec<(Moment, Moment)> {
    periods.sort_unstable();
    let mut joined: Vec<(Moment, Moment)> = Vec::new();
    for (from, to) in periods {
        match joined.last_mut() {
            Some((_, end)) if end.plus(unit, 1).is_none_or(|next| from <= next) => *end = to.max(*end),
            _ => joined.push((from, to)),
        }
    }
    joined
}

/// A partition's first and last day, or hour. If one end is unbounded, the other is used for both.
fn period(range: &KeyRange, kind: ColumnType, unit: StepUnit) -> Option<(Moment, Moment)> {
    let from = match range.lower.first() {
        Some(Bound::Value(lower)) => last(kind, |value| value <= lower),
        _ => None,
    };
    let to = match range.upper.first() {
        Some(Bound::Value(upper)) => last(kind, |value| value < upper),
        _ => None,
    };
    let whole = |moment: Moment| if unit == StepUnit::Hour { moment } else { Moment { hour: 0, ..moment } };
    Some((whole(from.or(to)?), whole(to.or(from)?)))
}

/// Binary-searches the last hour whose partition column value satisfies `within`. A search is needed because an integer
/// bound may not be a valid date, such as 20240199.
fn last(kind: ColumnType, within: impl Fn(&Scalar) -> bool) -> Option<Moment> {
    let hour = |hours: i64| Moment { days: hours.div_euclid(24) as i32, hour: hours.rem_euclid(24) as u32 };
    let (mut low, mut high) = (i64::from(calendar::FIRST_DAY) * 24, (i64::from(calendar::LAST_DAY) + 1) * 24);
    while low < high {
        let middle = low + (high - low) / 2;
        if within(&hour(middle).scalar(kind)?) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    (low > i64::from(calendar::FIRST_DAY) * 24).then(|| hour(low - 1))
}

fn written(moment: Moment, unit: StepUnit) -> String {
    let date = calendar::format_date(moment.days);
    if unit == StepUnit::Hour { format!("{date} {:02}:00:00", moment.hour) } else { date }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::table::{RESERVED_PERIODS, reserve_periods};

    fn partition(id: u64, kind: ColumnType, from: &str, to: &str) -> Partition {
        let bound = |text: &str, none: Bound| match text {
            "" => vec![none],
            text => vec![Bound::Value(Scalar::parse(kind, text).unwrap())],
        };
        Partition {
            id: PartitionId(id),
            name: format!("p{id}"),
            range: Some(KeyRange::new(bound(from, Bound::Min), bound(to, Bound::Max))),
            replication_num: 1,
            visible_version: 2,
            visible_ms: 0,
            committed_version: 2,
            tablets: Vec::new(),
        }
    }

    fn properties(unit: &str, more: &[(&str, &str)]) -> BTreeMap<String, String> {
        let all = [("time_unit", unit), ("start", "-2"), ("end", "1"), ("prefix", "p")];
        all.iter().chain(more).map(|(key, value)| (format!("dynamic_partition.{key}"), (*value).to_owned())).collect()
    }

    fn at(text: &str) -> u64 {
        u64::try_from(calendar::parse_datetime(text.as_bytes(), 0).unwrap() / 1_000).unwrap()
    }

    #[test]
    fn reserving_keeps_partitions_that_would_be_dropped() {
        let (date, time, int) = (ColumnType::Date, ColumnType::DateTime { scale: 0 }, ColumnType::Int);
        for (unit, kind, ranges, expected) in [
            ("DAY", date, vec![("2024-01-01", "2024-01-02"), ("2024-01-02", "2024-01-03")], "[2024-01-01,2024-01-02]"),
            (
                "DAY",
                date,
                vec![("", "2023-01-01"), ("2024-01-05", "2024-01-06")],
                "[2022-12-31,2022-12-31],[2024-01-05,2024-01-05]",
            ),
            ("MONTH", time, vec![("2023-02-01 00:00:00", "2023-03-01 00:00:00")], "[2023-02-01,2023-02-28]"),
            (
                "MONTH",
                int,
                vec![("20230201", "20230299"), ("20230401", "20230501")],
                "[2023-02-01,2023-02-28],[2023-04-01,2023-04-30]",
            ),
            (
                "HOUR",
                time,
                vec![("2024-01-01 05:00:00", "2024-01-01 07:00:00")],
                "[2024-01-01 05:00:00,2024-01-01 06:00:00]",
            ),
            ("DAY", date, vec![("2999-01-01", "")], "[2999-01-01,2999-01-01]"),
        ] {
            let mut ranges: Vec<(&str, &str)> = ranges;
            // Add today's partition, which is kept without being reserved.
            let today = if kind == int { ("20240229", "20240301") } else { ("2024-02-29", "2024-03-01") };
            ranges.push(today);
            let all: Vec<Partition> =
                (1..).zip(&ranges).map(|(id, (from, to))| partition(id, kind, from, to)).collect();
            let now = [at("2024-02-29 10:00:00")];
            let mut table = properties(unit, &[]);
            let found = reserve(&table, kind, all.iter(), &now).unwrap();
            assert_eq!((found.names.len(), found.periods.as_str()), (all.len() - 1, expected), "{unit} {kind}");
            reserve_periods(&mut table, &found.periods);
            assert_eq!(reserve(&table, kind, all.iter(), &now), None, "{table:?}");
        }
    }

    #[test]
    fn reserved_periods_add_up() {
        let old = |id, day: u32| {
            partition(id, ColumnType::Date, &format!("2024-01-{day:02}"), &format!("2024-01-{:02}", day + 1))
        };
        let mut table = properties("DAY", &[("reserved_history_periods", "NULL")]);
        let all = [old(1, 3), old(2, 7)];
        for (some, reserved) in
            [(&all[..1], "[2024-01-03,2024-01-03]"), (&all, "[2024-01-03,2024-01-03],[2024-01-07,2024-01-07]")]
        {
            let found = reserve(&table, ColumnType::Date, some.iter(), &[at("2024-02-29")]).unwrap();
            assert_eq!(found.names.len(), 1);
            reserve_periods(&mut table, &found.periods);
            assert_eq!(table[RESERVED_PERIODS], reserved);
        }
    }

    #[test]
    fn only_tables_that_drop_partitions_reserve_periods_and_the_time_of_the_restore_counts() {
        let edge = [partition(1, ColumnType::Date, "2024-02-27", "2024-02-28")];
        let now = at("2024-02-29 10:00:00");
        let of = |table: &BTreeMap<String, String>, times: &[u64]| reserve(table, ColumnType::Date, edge.iter(), times);
        let table = properties("DAY", &[]);
        assert_eq!(of(&table, &[now]), None);
        assert!(of(&table, &[now, now + 86_400_000]).is_some(), "it would be dropped at midnight");
        let later = [now + 86_400_000];
        assert_eq!(of(&properties("DAY", &[("enable", "false")]), &later), None);
        assert_eq!(of(&properties("DAY", &[("start", "-2147483648")]), &later), None);
        assert_eq!(of(&BTreeMap::new(), &later), None);
    }
}
