//! Parses durations and sizes that are written with a unit.

/// Each unit of time: its letter, its name and its seconds.
const TIME_UNITS: [(&str, &str, u64); 5] =
    [("s", "second", 1), ("m", "minute", 60), ("h", "hour", 3_600), ("d", "day", 86_400), ("w", "week", 604_800)];
const SIZE_UNITS: [&str; 6] = ["B", "KB", "MB", "GB", "TB", "PB"];

/// The seconds in a unit of time, which is written in lower case as `d`, `day` or `days`.
pub fn seconds_in(unit: &str) -> Option<u64> {
    let singular = unit.strip_suffix('s').unwrap_or(unit);
    TIME_UNITS.iter().find(|(letter, name, _)| *letter == unit || *name == singular).map(|(.., seconds)| *seconds)
}

/// The milliseconds in a whole number that one of `letters` follows, such as `30d`. `None` if they overflow.
pub fn short_duration_ms(text: &str, letters: &[char]) -> Option<u64> {
    let number = text.strip_suffix(letters)?;
    number.parse::<u64>().ok()?.checked_mul(seconds_in(&text[number.len()..])? * 1_000)
}

/// The bytes in a size as SHOW statements print it, such as `1.500 KB`. A number without a known unit counts bytes.
pub fn shown_bytes(text: &str) -> Option<u64> {
    let (number, unit) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
    let power = (0..).zip(SIZE_UNITS).find(|(_, name)| *name == unit).map_or(0, |(power, _)| power);
    Some((number.parse::<f64>().ok()? * 1_024_f64.powi(power)) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_of_time_has_three_spellings() {
        assert_eq!(["s", "second", "seconds"].map(seconds_in), [Some(1); 3]);
        assert_eq!(["w", "week", "weeks"].map(seconds_in), [Some(604_800); 3]);
        assert_eq!(["", "ms", "ss", "dayss", "month"].map(seconds_in), [None; 5]);
    }

    #[test]
    fn a_short_duration_needs_one_of_the_allowed_letters() {
        let parse = |text| short_duration_ms(text, &['m', 'd']);
        assert_eq!(["0m", "2m", "30d"].map(parse), [Some(0), Some(120_000), Some(2_592_000_000)]);
        assert_eq!(["7", "d", "1w", "1 d", "1D", "1.5d", "1md", "999999999999999d"].map(parse), [None; 8]);
    }

    #[test]
    fn shown_sizes_are_parsed() {
        let shown = ["0.000 ", "17.000 B", "1.500 KB", "5.000 GB", "NULL"];
        assert_eq!(shown.map(shown_bytes), [Some(0), Some(17), Some(1_536), Some(5 << 30), None]);
    }
}
