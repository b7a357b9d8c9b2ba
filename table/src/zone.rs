//! The time zone of a session or load. It determines the result of `now()` and similar functions, and how
//! `unix_timestamp` interprets a time. Stored times have no zone.

use crate::host_zones::offset;
use arrow::array::timezone::Tz;
use coffer_stdx::{Error, Result};

/// MySQL's error number for an unknown time zone.
const UNKNOWN_TIME_ZONE: u16 = 1298;
const SECOND_US: i64 = 1_000_000;
const DAY_S: i64 = 86_400;

/// Parse a zone name: `SYSTEM` (which is UTC), `+02:00` or `Europe/Berlin`.
pub fn zone(name: &str) -> Result<Tz> {
    let name = standard(name);
    let error = || Error::invalid(format!("Unknown or incorrect time zone: '{name}'")).numbered(UNKNOWN_TIME_ZONE);
    name.parse().map_err(|_| error())
}

/// Map a zone name to one that Arrow accepts.
pub fn standard(name: &str) -> &str {
    match name.trim() {
        system if system.eq_ignore_ascii_case("system") || system.is_empty() => "UTC",
        china if china.eq_ignore_ascii_case("cst") => "Asia/Shanghai",
        other => other,
    }
}

/// A warning if `name` is an accepted but ambiguous abbreviation: how Coffer reads it, and what to use instead.
pub fn ambiguity(name: &str) -> Option<String> {
    let name = name.trim().to_ascii_uppercase();
    let (meaning, others) = match name.as_str() {
        "CST" => ("China Standard Time, +08:00", "Asia/Shanghai or America/Chicago"),
        "EST" => ("-05:00 all year", "America/New_York or Australia/Sydney"),
        "MST" => ("-07:00 all year", "America/Denver or Asia/Kuala_Lumpur"),
        _ => return None,
    };
    Some(format!(
        "time zone '{name}' is ambiguous (Coffer takes it for {meaning}); use an offset or a name such as {others}"
    ))
}

/// Convert UTC microseconds to local time in `zone`.
pub fn to_local(micros: i64, zone: Tz) -> Option<i64> {
    micros.checked_add(offset(micros.div_euclid(SECOND_US), zone)? * SECOND_US)
}

/// Convert local microseconds to UTC seconds. An ambiguous time maps to its first occurrence, and a skipped time to the
/// moment of the transition.
pub fn to_utc_seconds(micros: i64, zone: Tz) -> Option<i64> {
    let local = micros.div_euclid(SECOND_US);
    // Every UTC offset is less than a day, so the result lies between these bounds.
    let (mut before, mut after) = (local - DAY_S, local + DAY_S);
    let old = offset(before, zone)?;
    let new = offset(local - old, zone)?;
    if new == old || offset(local - new, zone)? == new {
        return Some(local - new);
    }
    while after - before > 1 {
        let middle = before.midpoint(after);
        if offset(middle, zone)? == old { before = middle } else { after = middle }
    }
    Some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversions_between_utc_and_local_time() {
        let summer = 1_720_000_000_000_001;
        for (name, hours) in [("UTC", 0), ("system", 0), ("+00:00", 0), ("-03:30", -7), ("Europe/Berlin", 4)] {
            let local = to_local(summer, zone(name).unwrap()).unwrap();
            assert_eq!(local - summer, hours * 1_800 * SECOND_US, "{name}");
            assert_eq!(to_utc_seconds(local, zone(name).unwrap()), Some(summer / SECOND_US), "{name}");
        }
        // Berlin skipped from 02:00 to 03:00 at 01:00 UTC, and Samoa skipped a whole day at 10:00 UTC.
        for (name, skipped, moment) in [
            ("Europe/Berlin", [1_711_850_400, 1_711_853_999], 1_711_846_800),
            ("Pacific/Apia", [1_325_203_200, 1_325_289_599], 1_325_239_200),
        ] {
            for local in skipped {
                assert_eq!(to_utc_seconds(local * SECOND_US, zone(name).unwrap()), Some(moment), "{name} {local}");
            }
        }
        // In Berlin 02:30 occurred twice, first at 00:30 UTC, and 03:00 once.
        for (local, utc) in [(1_729_996_200, 1_729_989_000), (1_729_998_000, 1_729_994_400)] {
            assert_eq!(to_utc_seconds(local * SECOND_US, zone("Europe/Berlin").unwrap()), Some(utc));
        }
        assert_eq!(zone("Mars/Base").unwrap_err().number(), UNKNOWN_TIME_ZONE);
    }
}
