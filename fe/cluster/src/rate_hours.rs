//! The hours of the day in which a repository's rate limits apply. Pure.

use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::rate::{HOURS, HOURS_ZONE, RateLimits};
use coffer_stdx::{Error, Result};
use coffer_table::zone;
use std::collections::BTreeMap;

const DAY_MINUTES: u32 = 24 * 60;
const MINUTE_US: i64 = 60_000_000;
const MAX_PERIODS: usize = 24;

/// Minutes of the day from `start` up to but excluding `end`. An `end` before `start` is on the next day.
#[derive(Debug, Clone, Copy)]
struct Period {
    start: u32,
    end: u32,
}

impl Period {
    fn contains(self, minute: u32) -> bool {
        if self.start < self.end {
            (self.start..self.end).contains(&minute)
        } else {
            !(self.end..self.start).contains(&minute)
        }
    }
}

/// Refuses malformed hours or an unknown time zone among a repository's properties. An empty value removes a property.
pub fn check(properties: &BTreeMap<String, String>) -> Result<()> {
    properties.get(HOURS_ZONE).map(|name| zone::zone(name)).transpose()?;
    properties.get(HOURS).filter(|text| !text.is_empty()).map(|text| parse(text)).transpose().map(drop)
}

/// The hours with their time zone, as SHOW REPOSITORIES prints them.
pub fn describe(repository: &Repository) -> Option<String> {
    Some(format!("{} {}", repository.properties.get(HOURS)?, zone_of(repository)))
}

/// A repository's rate limits at a time: unlimited outside its hours, and `None` if no limit was ever set.
pub fn limits_at(repository: &Repository, now_ms: u64) -> Option<RateLimits> {
    let limits = repository.limits?;
    Some(if is_within_hours(repository, now_ms).unwrap_or(true) { limits } else { RateLimits::default() })
}

fn is_within_hours(repository: &Repository, now_ms: u64) -> Option<bool> {
    let periods = parse(repository.properties.get(HOURS)?).ok()?;
    let local = zone::to_local(i64::try_from(now_ms).ok()?.checked_mul(1_000)?, zone::zone(zone_of(repository)).ok()?)?;
    let minute = u32::try_from(local.div_euclid(MINUTE_US).rem_euclid(i64::from(DAY_MINUTES))).ok()?;
    Some(periods.iter().any(|period| period.contains(minute)))
}

fn zone_of(repository: &Repository) -> &str {
    repository.properties.get(HOURS_ZONE).map_or("UTC", String::as_str)
}

fn parse(text: &str) -> Result<Vec<Period>> {
    let period = |text: &str| {
        let (start, end) = text.split_once('-')?;
        let (start, end) = (minute_of_day(start)?, minute_of_day(end)?);
        (start != end && start < DAY_MINUTES).then_some(Period { start, end })
    };
    let periods: Option<Vec<Period>> = text.split(',').map(period).collect();
    periods.filter(|periods| periods.len() <= MAX_PERIODS).ok_or_else(|| {
        Error::invalid(format!(
            "Invalid {HOURS}: '{text}'; write up to {MAX_PERIODS} periods, such as '08:00-18:00' or '06:00-12:00,22:00-02:00'"
        ))
    })
}

/// Parses `8`, `08` or `08:30`, up to `24:00`.
fn minute_of_day(text: &str) -> Option<u32> {
    let (hour, minute) = text.trim().split_once(':').unwrap_or((text.trim(), "00"));
    let (hour, minute) = (hour.parse::<u8>().ok()?, minute.parse::<u8>().ok().filter(|_| minute.len() == 2)?);
    Some(u32::from(hour) * 60 + u32::from(minute)).filter(|total| minute < 60 && *total <= DAY_MINUTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::cluster::Access;
    use coffer_proto::ids::RepositoryId;

    const LIMITS: RateLimits = RateLimits { upload: 5, download: 7 };

    fn properties(hours: &str, zone: &str) -> BTreeMap<String, String> {
        [(HOURS, hours), (HOURS_ZONE, zone)].map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// Whether the limit applies on day `day` of 1970, at `hour`:`minute` UTC.
    fn applies(hours: &str, zone: &str, day: u64, hour: u64, minute: u64) -> bool {
        let repository = Repository {
            id: RepositoryId(1),
            name: "r".to_owned(),
            remote_name: "r".to_owned(),
            read_only: false,
            access: Access::Local,
            location: String::new(),
            properties: properties(hours, zone),
            created_ms: 0,
            limits: Some(LIMITS),
        };
        check(&repository.properties).unwrap();
        limits_at(&repository, ((day * 24 + hour) * 60 + minute) * 60_000).unwrap() == LIMITS
    }

    #[test]
    fn a_limit_applies_from_the_start_of_a_period_until_its_end() {
        let at = |hours, times: [(u64, u64); 4]| times.map(|(hour, minute)| applies(hours, "UTC", 0, hour, minute));
        assert_eq!(at("8-18:30", [(7, 59), (8, 0), (18, 29), (18, 30)]), [false, true, true, false]);
        assert_eq!(at("22:00-02:00", [(21, 59), (23, 0), (1, 59), (2, 0)]), [false, true, true, false]);
        assert_eq!(at("1-2, 20:00 - 24:00", [(0, 0), (1, 0), (23, 59), (2, 0)]), [false, true, true, false]);
        assert_eq!(at("0-24", [(0, 0), (1, 0), (12, 0), (23, 59)]), [true; 4]);
    }

    #[test]
    fn hours_are_local_to_their_zone() {
        assert!(applies("08:00-09:00", "+08:00", 1, 0, 30) && !applies("08:00-09:00", "+08:00", 1, 8, 30));
        let (winter, summer) = (10, 190);
        assert!(applies("8-9", "America/New_York", winter, 13, 0) && applies("8-9", "America/New_York", summer, 12, 0));
    }

    #[test]
    fn malformed_hours_and_zones_are_refused() {
        for hours in
            ["8", "8-8", "8-25", "24-1", "8:60-9", "8:5-9", "9am-5pm", "8-18,", "-", " ", &["1-2"; 25].join(",")]
        {
            assert!(
                check(&properties(hours, "UTC")).unwrap_err().message().starts_with("Invalid rate_limit_hours"),
                "{hours}"
            );
        }
        assert!(check(&properties("8-18", "Mars/Base")).is_err());
        check(&properties("", "")).unwrap();
    }
}
