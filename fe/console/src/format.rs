//! Human-readable sizes, durations and times.

use chrono::{DateTime, NaiveDateTime};

/// How SHOW SNAPSHOT prints a timestamp.
const TIMESTAMP: &str = "%Y-%m-%d-%H-%M-%S";
/// The end of the year 9999.
const MAX_TIME_MS: i64 = 253_402_300_800_000;
const MAX_NAME_CHARS: usize = 64;
const MAX_NAMES: usize = 5;

pub(crate) fn bytes(count: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    match count.checked_ilog(1_024).unwrap_or(0) {
        0 => format!("{count} B"),
        power => format!("{:.1} {}", count as f64 / 1_024_f64.powi(power.cast_signed()), UNITS[power as usize]),
    }
}

pub(crate) fn rate(bytes_per_second: u64) -> String {
    format!("{}/s", bytes(bytes_per_second))
}

/// A rate as ALTER REPOSITORY accepts it, without rounding. Empty for no limit.
pub(crate) fn rate_property(bytes_per_second: u64) -> String {
    match bytes_per_second.trailing_zeros() {
        u64::BITS => String::new(),
        30.. => format!("{}G", bytes_per_second >> 30),
        20.. => format!("{}M", bytes_per_second >> 20),
        10.. => format!("{}K", bytes_per_second >> 10),
        _ => bytes_per_second.to_string(),
    }
}

pub(crate) fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..172_800 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Like [`duration`], but rounded up, for a limit.
pub(crate) fn duration_at_most(seconds: u64) -> String {
    let unit = match seconds {
        0..60 => 1,
        60..172_800 => 60,
        _ => 86_400,
    };
    duration(seconds.max(1).div_ceil(unit).saturating_mul(unit))
}

/// A number with its pluralized noun: `3 snapshots`, `1 snapshot`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// The first few of `names`, and the number of the others.
pub(crate) fn list(names: &[impl AsRef<str>]) -> String {
    let shown = Vec::from_iter(names.iter().take(MAX_NAMES).map(AsRef::as_ref)).join(", ");
    if names.len() > MAX_NAMES { format!("{shown} and {} more", names.len() - MAX_NAMES) } else { shown }
}

/// A snapshot's timestamp in seconds since the epoch.
pub(crate) fn parse_timestamp(text: &str) -> Option<i64> {
    NaiveDateTime::parse_and_remainder(text, TIMESTAMP).ok().map(|(time, _)| time.and_utc().timestamp())
}

pub(crate) fn time(seconds: i64) -> String {
    DateTime::from_timestamp(seconds, 0).map(|time| time.format("%Y-%m-%d %H:%M:%S").to_string()).unwrap_or_default()
}

pub(crate) fn now_ms() -> i64 {
    coffer_stdx::time::now_ms().cast_signed()
}

/// Parses a time in UTC, as SHOW prints it or as people type it, to milliseconds since the epoch. As in AS OF, a time
/// without a fraction includes its whole second.
pub(crate) fn parse_time_ms(text: &str) -> Option<i64> {
    let text = text.trim().trim_end_matches("UTC").trim_end_matches(['Z', ' ']).replace('T', " ");
    let parse = |layout| NaiveDateTime::parse_from_str(&text, layout).ok();
    let time = parse("%Y-%m-%d %H:%M:%S%.f").or_else(|| parse("%Y-%m-%d %H:%M"))?;
    let ms = time.and_utc().timestamp_millis() + if text.contains('.') { 0 } else { 999 };
    (0..MAX_TIME_MS).contains(&ms).then_some(ms)
}

fn format_ms(ms: i64, layout: &str) -> String {
    DateTime::from_timestamp_millis(ms).unwrap_or_default().format(layout).to_string()
}

/// A time with its milliseconds, without the zone.
pub(crate) fn exact_time(ms: i64) -> String {
    format_ms(ms, "%Y-%m-%d %H:%M:%S%.3f")
}

pub(crate) fn day(ms: i64) -> String {
    format_ms(ms, "%Y-%m-%d")
}

/// The timestamp of a snapshot that was taken at this time.
pub(crate) fn timestamp(ms: i64) -> String {
    format_ms(ms, TIMESTAMP)
}

/// The ending that marks the name of a table or database as a state of this time.
pub(crate) fn name_suffix(ms: i64) -> String {
    format_ms(ms, "_%Y%m%d_%H%M%S")
}

/// `name` with `suffix`, shortened to the longest name that a table or database can have.
pub(crate) fn suffixed(name: &str, suffix: &str) -> String {
    name.chars().take(MAX_NAME_CHARS.saturating_sub(suffix.chars().count())).chain(suffix.chars()).collect()
}

/// A whole number with its thousands separated: `1,200,000`.
pub(crate) fn number(value: u64) -> String {
    let digits = value.to_string();
    let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
    groups.join(",")
}

/// The default label of a manual backup, which includes its start time.
pub(crate) fn default_label(now_ms: u64) -> String {
    let now = DateTime::from_timestamp_millis(now_ms.cast_signed()).unwrap_or_default();
    now.format("manual_%Y%m%d_%H%M%S").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_take_the_unit_that_fits() {
        assert_eq!([0, 1_023, 1_536, u64::MAX].map(bytes), ["0 B", "1023 B", "1.5 KiB", "16.0 EiB"]);
        assert_eq!([59, 60, 5_400, 200_000].map(duration), ["59 s", "1 min", "1 h 30 min", "2 days"]);
        assert_eq!([0, 1_000, 1_536 << 10, 3 << 20, 1 << 40].map(rate_property), ["", "1000", "1536K", "3M", "1024G"]);
        assert_eq!(parse_timestamp("2024-02-29-01-02-03").map(time).as_deref(), Some("2024-02-29 01:02:03"));
        assert_eq!([0, 999, 1_000, 12_345_678].map(number), ["0", "999", "1,000", "12,345,678"]);
    }

    #[test]
    fn a_time_is_read_in_utc_or_refused() {
        let read = ["1970-01-01 00:01:02.030 UTC", " 1970-01-01T00:01:02Z", "1970-01-01 00:01"].map(parse_time_ms);
        assert_eq!(read, [Some(62_030), Some(62_999), Some(60_999)]);
        assert_eq!(
            ["", "1970-01-01 00:01:02+08:00", "1970-02-30 00:00", "1969-01-01 00:00"].map(parse_time_ms),
            [None; 4]
        );
    }
}
