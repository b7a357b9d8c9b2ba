//! Timestamps that state their time zone, converted to the local time of another zone.
//!
//! After the time, with or without a space: `Z`, `UTC`, `GMT`, an offset (`+02`, `+0200`, `+02:00`, `UTC+2`), or a zone
//! name (`Europe/Berlin`). A label after an offset is ignored (`+0100 CET`, `+01:00[Europe/Berlin]`). Abbreviations
//! alone, such as `CST`, are ambiguous and refused. The date may have an English month name, as in `14 Mar 2026`.

use crate::calendar::{self, DAY_US, FIRST_DAY, LAST_DAY};
use crate::{month_name, zone};
use arrow::array::timezone::Tz;

const SECOND_US: i64 = 1_000_000;
const MAX_OFFSET_HOURS: i64 = 18;

/// Like [`calendar::parse_datetime`], but a timestamp with a zone is converted to `target`, or rejected if that is
/// `None`.
pub fn parse_datetime(text: &[u8], scale: u8, target: Option<Tz>) -> Option<i64> {
    datetime_in_digits(text, scale, target).or_else(|| datetime_in_digits(&month_name::to_digits(text)?, scale, target))
}

fn datetime_in_digits(text: &[u8], scale: u8, target: Option<Tz>) -> Option<i64> {
    calendar::parse_datetime(text, scale).or_else(|| {
        let (written, suffix) = split(text)?;
        convert(calendar::parse_datetime(written, scale)?, suffix, target?)
    })
}

/// Like [`calendar::parse_date`], but a timestamp with a zone gives its date in `target`, or is rejected if that is
/// `None`.
pub fn parse_date(text: &[u8], target: Option<Tz>) -> Option<i32> {
    date_in_digits(text, target).or_else(|| date_in_digits(&month_name::to_digits(text)?, target))
}

fn date_in_digits(text: &[u8], target: Option<Tz>) -> Option<i32> {
    calendar::parse_date(text).or_else(|| {
        let (written, suffix) = split(text)?;
        calendar::parse_date(written)?;
        // Drop the fractional seconds, so that they cannot round up into the next day.
        let seconds = calendar::parse_datetime(written.split(|byte| *byte == b'.').next()?, 0)?;
        i32::try_from(convert(seconds, suffix, target?)?.div_euclid(DAY_US)).ok()
    })
}

/// Split a timestamp into its date and time, and its zone suffix.
fn split(text: &[u8]) -> Option<(&[u8], &str)> {
    let colon = text.iter().position(|byte| *byte == b':')?;
    let end = colon + text[colon..].iter().position(|byte| !matches!(byte, b'0'..=b'9' | b':' | b'.'))?;
    Some((&text[..end], std::str::from_utf8(&text[end..]).ok()?.trim_ascii()))
}

fn convert(written: i64, suffix: &str, target: Tz) -> Option<i64> {
    let utc = match offset_seconds(suffix) {
        Some(offset) => written - offset * SECOND_US,
        None if suffix.contains('/') => {
            zone::to_utc_seconds(written, suffix.parse().ok()?)? * SECOND_US + written.rem_euclid(SECOND_US)
        }
        None => return None,
    };
    let days = i64::from(FIRST_DAY)..=i64::from(LAST_DAY);
    zone::to_local(utc, target).filter(|local| days.contains(&local.div_euclid(DAY_US)))
}

/// Parse a zone suffix as seconds ahead of UTC.
fn offset_seconds(suffix: &str) -> Option<i64> {
    if ["Z", "UTC", "GMT"].iter().any(|name| suffix.eq_ignore_ascii_case(name)) {
        return Some(0);
    }
    let offset = suffix.strip_prefix("UTC").or_else(|| suffix.strip_prefix("GMT")).unwrap_or(suffix);
    let (offset, label) = offset.split_at(offset.find([' ', '[']).unwrap_or(offset.len()));
    // Require three or more letters, so that `PM` and PostgreSQL's `BC` are not taken for zone abbreviations.
    let is_abbreviation = |name: &str| name.len() >= 3 && name.bytes().all(|byte| byte.is_ascii_uppercase());
    if !(label.is_empty() || is_abbreviation(&label[1..]) || (label.starts_with('[') && label.ends_with(']'))) {
        return None;
    }
    let (sign, digits) = match offset.split_at_checked(1)? {
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        ("Z", "") => return Some(0),
        _ => return None,
    };
    let number = |part: &str, most: i64| {
        let is_number = part.len() <= 2 && part.bytes().all(|byte| byte.is_ascii_digit());
        part.parse::<i64>().ok().filter(|value| is_number && *value <= most)
    };
    let sixtieths = |part: &str| number(part, 59).filter(|_| part.len() == 2);
    let (hours, rest) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "00"),
    };
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "00"));
    Some(sign * (number(hours, MAX_OFFSET_HOURS)? * 3_600 + sixtieths(minutes)? * 60 + sixtieths(seconds)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn in_zone(text: &str, name: &str) -> Option<String> {
        parse_datetime(text.as_bytes(), 3, zone::zone(name).ok()).map(|micros| calendar::format_datetime(micros, 3))
    }

    #[test]
    fn every_spelling_of_an_instant_gives_the_same_local_time() {
        for text in [
            "2024-01-05T10:20:30.12Z",
            "2024-01-05 10:20:30.12 UTC",
            "2024-01-05 10:20:30.12+00",
            "2024-01-05T12:20:30.1199+02:00",
            "2024-01-05 15:50:30.12 +0530",
            "2024-01-04 23:20:30.12-11",
            "2024-01-05 18:20:30.12 GMT+8",
            "2024-01-05 11:13:58.12+00:53:28",
            "2024-01-05 11:20:30.12 +0100 CET",
            "2024-01-05T11:20:30.12+01:00[Europe/Berlin]",
            "2024-01-05 11:20:30.12 Europe/Berlin",
            "2024-01-05 18:20:30.12",
        ] {
            assert_eq!(in_zone(text, "+08:00").as_deref(), Some("2024-01-05 18:20:30.120"), "{text}");
        }
        assert_eq!(in_zone("2024-07-01T00:00Z", "Europe/Berlin").as_deref(), Some("2024-07-01 02:00:00.000"));
    }

    #[test]
    fn unclear_zones_and_results_outside_the_calendar_are_refused() {
        for suffix in [" CST", " PM", "+", "+2:0", "+530", "+19", "+02:60", "+02:", "+00 BC", " Mars/Base", "ZZ", "+-1"]
        {
            assert_eq!(in_zone(&format!("2024-01-05 10:20:30{suffix}"), "UTC"), None, "{suffix}");
        }
        assert_eq!(in_zone("9999-12-31T23:00:00Z", "+02:00"), None);
        assert_eq!(parse_datetime(b"2024-01-05T10:20:30Z", 0, None), None);
    }

    #[test]
    fn a_date_is_that_of_the_target_zone() {
        let date = |text: &str, name| parse_date(text.as_bytes(), zone::zone(name).ok()).map(calendar::format_date);
        assert_eq!(date("2024-01-05T23:30:00Z", "+08:00").as_deref(), Some("2024-01-06"));
        assert_eq!(date("2024-01-05T23:59:59.9999999Z", "UTC").as_deref(), Some("2024-01-05"));
        assert_eq!(date("2024-01-05T23:59:59.1.2Z", "UTC"), None);
    }

    proptest! {
        #[test]
        fn arbitrary_suffixes_do_not_panic(suffix in "[-+ 0-9:ZUTC/\\[\\]é]{0,12}") {
            let _ = in_zone(&format!("2024-01-05 10:20:30{suffix}"), "UTC");
        }
    }
}
