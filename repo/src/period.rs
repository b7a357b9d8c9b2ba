//! The calendar periods that retention rules count, for backup schedules and for `cofferctl native`. Pure.

use chrono::{DateTime, Datelike};

/// What a retention rule counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Period {
    /// Every snapshot.
    Snapshot,
    /// Hours. An hour that a daylight-saving change repeats counts as two.
    Hour,
    /// Days.
    Day,
    /// Weeks from Monday.
    Week,
    /// Months.
    Month,
    /// Years.
    Year,
}

impl Period {
    /// The last word of the rule's name, such as `daily` in `keep_daily`.
    pub fn rule_suffix(self) -> &'static str {
        match self {
            Period::Snapshot => "last",
            Period::Hour => "hourly",
            Period::Day => "daily",
            Period::Week => "weekly",
            Period::Month => "monthly",
            Period::Year => "yearly",
        }
    }

    /// A number that is equal for times in the same period. `offset_s` is the time zone's offset at the Unix time `utc_s`.
    /// `None` for [`Period::Snapshot`], and for a time outside the calendar.
    pub fn number(self, utc_s: i64, offset_s: i64) -> Option<i64> {
        let local_s = utc_s.checked_add(offset_s)?;
        let date = DateTime::from_timestamp(local_s, 0)?.date_naive();
        let day = i64::from(date.num_days_from_ce());
        match self {
            Period::Snapshot => None,
            Period::Hour => Some(utc_s - local_s.rem_euclid(3_600)),
            Period::Day => Some(day),
            Period::Week => Some(day - i64::from(date.weekday().num_days_from_monday())),
            Period::Month => Some(i64::from(date.year()) * 12 + i64::from(date.month0())),
            Period::Year => Some(i64::from(date.year())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Period::*;
    use super::*;

    #[test]
    fn periods_end_at_local_boundaries() {
        for (period, first, second, is_same) in [
            (Hour, "2025-10-26T02:30:00+02:00", "2025-10-26T02:30:00+01:00", false),
            (Hour, "2025-01-01T10:00:00+05:30", "2025-01-01T10:59:59+05:30", true),
            (Day, "2025-10-26T00:00:00+02:00", "2025-10-26T23:59:59+01:00", true),
            (Day, "2025-01-01T23:59:59+08:00", "2025-01-02T00:00:00+08:00", false),
            (Week, "2024-12-30T00:00:00Z", "2025-01-05T23:59:59Z", true),
            (Week, "2025-01-05T23:59:59Z", "2025-01-06T00:00:00Z", false),
            (Month, "2024-02-01T00:00:00Z", "2024-02-29T23:59:59Z", true),
            (Month, "2024-02-01T00:00:00Z", "2025-02-01T00:00:00Z", false),
            (Year, "2024-12-31T23:59:59-05:00", "2025-01-01T00:00:00-05:00", false),
        ] {
            let [left, right] = [first, second].map(|text| {
                let time = DateTime::parse_from_rfc3339(text).unwrap();
                period.number(time.timestamp(), time.offset().local_minus_utc().into()).unwrap()
            });
            assert_eq!(left == right, is_same, "{period:?} {first} {second}");
        }
    }
}
