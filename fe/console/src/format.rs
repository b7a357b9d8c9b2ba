//! Human-readable sizes, durations and times.

use chrono::{DateTime, NaiveDateTime};

/// How SHOW SNAPSHOT prints a timestamp.
const TIMESTAMP: &str = "%Y-%m-%d-%H-%M-%S";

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

/// Parses a size as SHOW prints it, such as `1.500 KB`.
pub(crate) fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_once(' ')?;
    let power =
        (0..).zip(["B", "KB", "MB", "GB", "TB", "PB"]).find(|(_, name)| *name == unit).map_or(0, |(power, _)| power);
    Some((number.parse::<f64>().ok()? * 1_024_f64.powi(power)) as u64)
}

pub(crate) fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..172_800 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// A number with its pluralized noun: `3 snapshots`, `1 snapshot`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A snapshot's timestamp in seconds since the epoch.
pub(crate) fn parse_timestamp(text: &str) -> Option<i64> {
    NaiveDateTime::parse_and_remainder(text, TIMESTAMP).ok().map(|(time, _)| time.and_utc().timestamp())
}

pub(crate) fn time(seconds: i64) -> String {
    DateTime::from_timestamp(seconds, 0).map(|time| time.format("%Y-%m-%d %H:%M:%S").to_string()).unwrap_or_default()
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
        assert_eq!(["0.000 ", "1.500 KB", "NULL"].map(parse_size), [Some(0), Some(1_536), None]);
        assert_eq!(parse_timestamp("2024-02-29-01-02-03").map(time).as_deref(), Some("2024-02-29 01:02:03"));
    }
}
