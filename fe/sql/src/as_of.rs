//! Parses the time in `RESTORE DATABASE ... AS OF` and `FOR TIME AS OF`.

use chrono::{NaiveDate, NaiveDateTime};
use coffer_fe_meta::duration::duration_ms;
use coffer_fe_meta::error::{Error, Result};
use coffer_table::zone::{ambiguity, to_utc_seconds, zone};

/// Formats that a time zone may follow, longest first.
const FORMATS: [&str; 4] = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%d %H:%M", "%Y-%m-%dT%H:%M"];
/// The last second of the year 9999, beyond which snapshot timestamps would no longer sort as text.
const MAX_SECONDS: u64 = 253_402_300_799;
const MAX_QUOTED_CHARS: usize = 64;
/// A time that is at most this far ahead means now: it includes its whole second, and the client has another clock.
const MAX_AHEAD_MS: u64 = 2_000;

/// Abbreviations that are also zone names. They are ambiguous: the user may mean another region, or write the standard
/// time's abbreviation for a date in daylight-saving time.
const ABBREVIATIONS: [&str; 8] = ["CST", "EST", "MST", "HST", "CET", "EET", "MET", "WET"];

/// The last millisecond since 1970 UTC that `text` includes. A time without a fraction includes its whole second.
pub fn parse(text: &str, session_zone: &str) -> Result<u64> {
    parse_at(text, session_zone, coffer_stdx::time::now_ms())
}

/// Like [`parse`], where a relative time such as `-10 MINUTE` counts back from `now_ms`.
pub fn parse_at(text: &str, session_zone: &str, now_ms: u64) -> Result<u64> {
    let invalid = |why: &str| {
        let quoted: String = text.chars().take(MAX_QUOTED_CHARS).collect();
        Error::invalid(format!("Invalid AS OF time '{quoted}': {why}"))
    };
    if let Some(age) = text.trim().strip_prefix('-') {
        let at_ms = duration_ms(age).ok().and_then(|age_ms| now_ms.checked_sub(age_ms));
        return at_ms.ok_or_else(|| {
            invalid("write a relative time as \"-10 MINUTE\", with a whole number of SECOND, MINUTE, HOUR, DAY or WEEK")
        });
    }
    if let Some(why) = split(text.trim()).and_then(|(_, suffix)| unclear_zone(suffix.trim(), session_zone)) {
        return Err(invalid(&why));
    }
    last_ms(text.trim(), session_zone).ok_or_else(|| {
        invalid(
            "write a time since 1970 as \"2026-11-22 16:18:12\" (session time zone), \"2026-11-22 16:18:12+08:00\", \
             \"2026-11-22 16:18:12 America/Chicago\" or \"2026-11-22-16-18-12\" (UTC, as in SHOW SNAPSHOT), or a relative one as \"-10 MINUTE\"",
        )
    })
}

/// Whether a valid time has a fraction of a second.
pub fn has_fraction(text: &str) -> bool {
    text.contains('.')
}

/// Says that `text`, which was parsed as `at_ms`, is in the future, and in which time zone it was read. `None` if it is not.
pub fn in_future(text: &str, session_zone: &str, at_ms: u64, now_ms: u64) -> Option<String> {
    let ahead_s = at_ms.checked_sub(now_ms).filter(|ahead_ms| *ahead_ms > MAX_AHEAD_MS)? / 1_000;
    let ahead = match ahead_s {
        0..120 => format!("{ahead_s} seconds"),
        120..7_200 => format!("{} minutes", (ahead_s + 30) / 60),
        _ => format!("{} hours", (ahead_s + 1_800) / 3_600),
    };
    let given = split(text.trim()).map(|(_, suffix)| suffix.trim()).filter(|suffix| !suffix.is_empty());
    let zone = given
        .map_or_else(|| format!("the session's time zone, {session_zone}"), |zone| format!("the time zone {zone}"));
    Some(format!("the time '{}' is {ahead} in the future when it is read in {zone}", text.trim()))
}

/// Why the time zone `suffix` (or the session's zone, if it is empty) is ambiguous; `None` if it is not.
fn unclear_zone(suffix: &str, session_zone: &str) -> Option<String> {
    if suffix.is_empty() {
        return ambiguity(session_zone).map(|why| format!("the session's {why}"));
    }
    ABBREVIATIONS.iter().any(|name| name.eq_ignore_ascii_case(suffix)).then(|| {
        format!(
            "the abbreviation {suffix} is ambiguous; use an offset such as -06:00 or a name such as America/Chicago"
        )
    })
}

fn last_ms(text: &str, session_zone: &str) -> Option<u64> {
    let (local, suffix) = split(text)?;
    let name = match suffix.trim() {
        "" => session_zone,
        "Z" | "z" => "UTC",
        given => given,
    };
    let local = local.and_utc();
    let seconds = to_utc_seconds(local.timestamp().checked_mul(1_000_000)?, zone(name).ok()?)?;
    let millis = if has_fraction(text) { local.timestamp_subsec_millis().min(999) } else { 999 };
    Some(u64::try_from(seconds).ok()?.min(MAX_SECONDS) * 1_000 + u64::from(millis))
}

/// The wall-clock time and the name of its zone, which may be empty.
fn split(text: &str) -> Option<(NaiveDateTime, &str)> {
    if let Ok(time) = NaiveDateTime::parse_from_str(text, "%Y-%m-%d-%H-%M-%S") {
        return Some((time, "UTC"));
    }
    if let Ok(date) = NaiveDate::parse_from_str(text, "%Y-%m-%d") {
        return Some((date.and_hms_opt(0, 0, 0)?, ""));
    }
    FORMATS.iter().find_map(|format| NaiveDateTime::parse_and_remainder(text, format).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timestamp_text(ms: u64) -> String {
        chrono::DateTime::from_timestamp_millis(ms as i64).unwrap().format("%Y-%m-%d-%H-%M-%S").to_string()
    }

    #[test]
    fn a_time_is_in_the_session_zone_unless_it_names_another() {
        for (text, utc, millis) in [
            ("2026-11-22 16:18:12", "2026-11-22-15-18-12", 999),
            ("2026-11-22 16:18:12.25", "2026-11-22-15-18-12", 250),
            ("2026-11-22 16:18:12.000", "2026-11-22-15-18-12", 0),
            ("2026-11-22 16:18", "2026-11-22-15-18-00", 999),
            (" 2026-11-22 ", "2026-11-21-23-00-00", 999),
            ("2026-11-22-16-18-12", "2026-11-22-16-18-12", 999),
            ("2026-11-22T16:18:12Z", "2026-11-22-16-18-12", 999),
            ("2026-11-22 16:18:12-05:30", "2026-11-22-21-48-12", 999),
            ("2026-11-22 16:18:12 Asia/Shanghai", "2026-11-22-08-18-12", 999),
            ("9999-12-31 23:59:59 -08:00", "9999-12-31-23-59-59", 999),
            // Times that a daylight-saving change skips and repeats.
            ("2026-03-29 02:30:00", "2026-03-29-01-00-00", 999),
            ("2026-10-25 02:30:00", "2026-10-25-00-30-00", 999),
        ] {
            let ms = parse(text, "Europe/Berlin").unwrap();
            assert_eq!((timestamp_text(ms).as_str(), ms % 1_000), (utc, millis), "{text}");
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for text in [
            "",
            "昨天",
            "2026-02-30",
            "2026-11-22-16",
            "26-11-22",
            "1969-12-31 23:59:59",
            "2026-11-22 16:18:61",
            "2026-11-22 04:18:12 PM",
        ] {
            assert!(parse(text, "UTC").unwrap_err().message().starts_with("Invalid AS OF time"), "{text}");
        }
    }

    #[test]
    fn no_abbreviation_but_utc_and_gmt_chooses_a_snapshot() {
        for name in ABBREVIATIONS.into_iter().chain(["cst", "CDT", "IST", "BST", "PST", "AST", "CEST", "ist"]) {
            for text in [format!("2026-07-22 16:18:12 {name}"), format!("2026-07-22T16:18{name}")] {
                assert!(parse(&text, "America/Chicago").unwrap_err().message().contains("America/Chicago"), "{text}");
            }
        }
        assert!(parse("2026-07-22", "CST").unwrap_err().message().contains("session's time zone 'CST' is ambiguous"));
        for text in ["2026-07-22 16:18:12 UTC", "2026-07-22 16:18:12 GMT", "2026-07-22-16-18-12"] {
            assert_eq!(timestamp_text(parse(text, "CST").unwrap()), "2026-07-22-16-18-12");
        }
    }

    #[test]
    fn a_relative_time_counts_back_from_now() {
        assert_eq!(parse_at(" -10 minute", "CST", 1_000_000).unwrap(), 400_000);
        for text in ["-1 HOUR", "10 MINUTE", "-10", "--1 SECOND", "-1.5 SECOND"] {
            assert!(parse_at(text, "UTC", 1_000_000).is_err(), "{text}");
        }
    }
}
