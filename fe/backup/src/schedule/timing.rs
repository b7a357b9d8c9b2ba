//! The times at which a schedule runs, including daylight-saving changes.

use chrono::DateTime;
use coffer_fe_meta::catalog::schedule::{Schedule, TIME_ZONE, Timing};
use coffer_fe_meta::duration::interval_s;
use coffer_fe_meta::error::{Error, Result};
use coffer_table::zone;
use croner::Cron;
use std::collections::BTreeMap;
use std::iter::successors;

const DAY_S: u64 = 86_400;
const SECOND_US: i64 = 1_000_000;
const MAX_CRON_BYTES: usize = 512;
/// The days over which a cron expression is averaged: whole weeks, and nearly four years.
const AVERAGED_DAYS: u64 = 208 * 7;

pub fn zone_of(schedule: &Schedule) -> &str {
    schedule.spec.properties.get(TIME_ZONE).map_or("UTC", String::as_str)
}

/// Refuse a timing that is malformed or never fires.
pub fn check(timing: &Timing, now_ms: u64) -> Result<()> {
    match timing {
        Timing::Every { count, unit } => interval_s(*count, unit).map(|_| ()),
        Timing::Cron(text) => match next_match(&parse_cron(text)?, seconds(now_ms)) {
            Some(_) => check_steps(text),
            None => Err(Error::invalid(format!("The cron expression '{text}' never fires; check its day and month"))),
        },
    }
}

/// Warnings for a new timing and new properties that are valid, but may not mean what their author expects.
pub fn warnings(timing: Option<&Timing>, properties: &BTreeMap<String, String>) -> Vec<String> {
    let quartz = match timing {
        Some(Timing::Cron(text)) if has_quartz_weekday(text) => Some(format!(
            "the cron expression '{text}' looks like Quartz, where weekday 1 is Sunday; here 1 is Monday and Sunday is 0 or 7. \
             Write the weekday as a name, such as SUN"
        )),
        _ => None,
    };
    quartz.into_iter().chain(properties.get(TIME_ZONE).and_then(|name| zone::ambiguity(name))).collect()
}

/// A warning if a cron schedule runs in another time zone than `session_zone`, in winter or in summer.
pub fn other_zone(schedule: &Schedule, session_zone: &str) -> Option<String> {
    let (own, now_us) = (zone_of(schedule), i64::try_from(schedule.cursor_ms).ok()?.checked_mul(1_000)?);
    let half_year_us = i64::try_from(182 * DAY_S).ok()? * SECOND_US;
    let offsets =
        |name| [now_us, now_us + half_year_us].map(|local| zone::to_utc_seconds(local, zone::zone(name).ok()?));
    (matches!(schedule.spec.timing, Timing::Cron(_)) && offsets(own) != offsets(session_zone)).then(|| {
        format!(
            "the cron expression is read in the time zone {own}, not in the session's, {session_zone}. To change that, run \
             ALTER BACKUP SCHEDULE {} SET (\"{TIME_ZONE}\" = \"{session_zone}\")",
            coffer_fe_sql::quote_identifier(&schedule.spec.name)
        )
    })
}

/// Whether `text` looks like a Quartz cron expression with a numeric weekday, which Quartz numbers differently.
fn has_quartz_weekday(text: &str) -> bool {
    let weekdays = text.split_whitespace().next_back().unwrap_or_default();
    text.contains('?') && weekdays.split([',', '-']).any(|day| day.starts_with(|first: char| first.is_ascii_digit()))
}

/// Rejects oversized steps. A step restarts with each cycle of its field, so minute `*/90` would run hourly.
fn check_steps(text: &str) -> Result<()> {
    // The number of values in each cron field, last field first: weekday, month, day of month, hour, minute, second.
    const CYCLES: [u64; 6] = [7, 12, 31, 24, 60, 60];
    for (field, cycle) in text.split_whitespace().rev().zip(CYCLES) {
        let mut steps = field.split(',').filter_map(|item| item.split_once('/')?.1.parse::<u64>().ok());
        if let Some(step) = steps.find(|step| *step > cycle) {
            return Err(Error::invalid(format!(
                "Invalid cron expression '{text}': the step {step} exceeds the {cycle} values of its field. For a fixed \
                 interval use EVERY, as in EVERY 90 MINUTE"
            )));
        }
    }
    Ok(())
}

/// The first scheduled run time after the schedule's `cursor_ms`, in Unix milliseconds.
pub fn next_slot(schedule: &Schedule) -> Option<u64> {
    slot_after(schedule, schedule.cursor_ms)
}

pub(crate) fn slot_after(schedule: &Schedule, after_ms: u64) -> Option<u64> {
    Slots::of(schedule).after(after_ms)
}

/// The mean time between two runs, without regard to daylight saving. At least a second.
pub(super) fn mean_interval_ms(timing: &Timing, now_ms: u64) -> Result<u64> {
    let cron = match timing {
        Timing::Every { count, unit } => return Ok(interval_s(*count, unit)? * 1_000),
        Timing::Cron(text) => parse_cron(text)?,
    };
    // Each day that matches has the same times, so it is enough to count the days.
    let per_day = (0..24).filter(|hour| matches!(cron.pattern.hour_match(*hour), Ok(true))).count()
        * (0..60).filter(|minute| matches!(cron.pattern.minute_match(*minute), Ok(true))).count()
        * (0..60).filter(|second| matches!(cron.pattern.second_match(*second), Ok(true))).count();
    let (day_s, today) = (DAY_S.cast_signed(), seconds(now_ms) / DAY_S.cast_signed());
    let later = successors(Some(today), |day| Some(next_match(&cron, (day + 1) * day_s - 1)? / day_s)).skip(1);
    let days = later.take_while(|day| day.abs_diff(today) <= AVERAGED_DAYS).count();
    Ok(AVERAGED_DAYS * DAY_S * 1_000 / (days * per_day).max(1) as u64)
}

/// The run times of a current or an earlier timing.
#[derive(Clone, Copy)]
pub(crate) struct Slots<'a> {
    pub(crate) timing: &'a Timing,
    pub(crate) zone: &'a str,
    pub(crate) origin_ms: u64,
}

impl Slots<'_> {
    pub(crate) fn of(schedule: &Schedule) -> Slots<'_> {
        Slots { timing: &schedule.spec.timing, zone: zone_of(schedule), origin_ms: schedule.origin_ms }
    }

    pub(crate) fn after(self, after_ms: u64) -> Option<u64> {
        let after = seconds(after_ms);
        let next = match self.timing {
            Timing::Cron(text) => next_in_zone(&parse_cron(text).ok()?, self.zone, after)?,
            Timing::Every { count, unit } => {
                let step = interval_s(*count, unit).ok()?.cast_signed();
                after + step - (after - seconds(self.origin_ms)).rem_euclid(step)
            }
        };
        u64::try_from(next).ok()?.checked_mul(1_000)
    }
}

pub(super) fn seconds(ms: u64) -> i64 {
    (ms / 1_000).cast_signed()
}

/// The wall-clock time in a zone, as seconds since 1970-01-01 00:00 on that clock.
pub(super) fn to_local(utc_s: i64, zone_name: &str) -> Option<i64> {
    Some(zone::to_local(utc_s.checked_mul(SECOND_US)?, zone::zone(zone_name).ok()?)? / SECOND_US)
}

fn parse_cron(text: &str) -> Result<Cron> {
    if text.len() > MAX_CRON_BYTES {
        return Err(Error::invalid(format!("A cron expression has at most {MAX_CRON_BYTES} bytes; use ranges")));
    }
    let invalid = |why: &str| {
        Error::invalid(format!(
            "Invalid cron expression '{text}': {why}. Give minute, hour, day of month, month and day of week, as in \
             \"30 2 * * *\", optionally preceded by seconds"
        ))
    };
    if !text.is_ascii() {
        return Err(invalid("it contains non-ASCII characters"));
    }
    // Reject a seventh (year) field, with which a schedule would silently stop running.
    if !text.trim().starts_with('@') && !matches!(text.split_whitespace().count(), 5 | 6) {
        return Err(invalid("it must have 5 or 6 fields"));
    }
    text.parse::<Cron>().map_err(|error| invalid(error.to_string().trim_end_matches('.')))
}

/// The first wall-clock time after `local_s` that matches `cron`, in the same unit as `to_local` returns.
fn next_match(cron: &Cron, local_s: i64) -> Option<i64> {
    let local = DateTime::from_timestamp(local_s, 0)?.naive_utc();
    Some(cron.find_next_occurrence(&local, false).ok()?.and_utc().timestamp())
}

fn next_in_zone(cron: &Cron, zone_name: &str, after: i64) -> Option<i64> {
    let rules = zone::zone(zone_name).ok()?;
    let mut local = to_local(after, zone_name)?;
    let mut next = after;
    // A local time that DST repeats maps to its first occurrence, which may be past; a skipped one, to the gap's end.
    while next <= after {
        local = next_match(cron, local)?;
        next = zone::to_utc_seconds(local.checked_mul(SECOND_US)?, rules)?;
    }
    if (0..24).all(|hour| matches!(cron.pattern.hour_match(hour), Ok(true))) {
        // A pattern that matches every hour also fires in the second occurrence of a repeated hour, which uses the
        // offset that applies after the change.
        let tomorrow = after + DAY_S.cast_signed();
        let offset = to_local(tomorrow, zone_name)? - tomorrow;
        let repeated = next_match(cron, after + offset)?;
        if to_local(repeated - offset, zone_name)? == repeated {
            next = next.min(repeated - offset);
        }
    }
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quartz_weekday_numbers_and_ambiguous_zones_get_a_warning() {
        let count = |text: &str| warnings(Some(&Timing::Cron(text.to_owned())), &BTreeMap::new()).len();
        for text in ["0 45 2 ? * 1", "45 2 ? * 2-6", "0 0 2 ? * 6L", "0 0 2 ? * 1#2", "0 0 2 ? * MON,7"] {
            assert_eq!(count(text), 1, "{text}");
        }
        for text in ["45 2 * * 1", "0 0 2 ? * SUN", "0 0 2 ? * MON#2", "0 0 2 1 * ?", "0 0 2 ? * *", "@weekly"] {
            assert_eq!(count(text), 0, "{text}");
        }
        let in_zone = |name: &str| warnings(None, &BTreeMap::from([(TIME_ZONE.to_owned(), name.to_owned())]));
        assert!(in_zone("cst")[0].contains("China") && in_zone("America/Chicago").is_empty());
    }
}
