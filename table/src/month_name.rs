//! Dates with an English month name and a four-digit year, which have only one meaning in any order.

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// Longer text is no timestamp.
const MAX_BYTES: usize = 100;

/// Rewrites the date that `text` starts with, such as `14 Mar 2026` or `Sat, March 14th, 2026`, as `2026-3-14`. Keeps a time
/// after it. Does not check that the day exists, or the weekday.
pub(crate) fn to_digits(text: &[u8]) -> Option<Vec<u8>> {
    let mut rest = std::str::from_utf8(text)
        .ok()
        .filter(|text| text.len() <= MAX_BYTES && text.starts_with(char::is_alphanumeric))?;
    let first =
        word(&mut rest).and_then(|first| position(&WEEKDAYS, first).map_or(Some(first), |_| word(&mut rest)))?;
    let second = word(&mut rest)
        .and_then(|second| if second.eq_ignore_ascii_case("of") { word(&mut rest) } else { Some(second) })?;
    let (year, month, day) = match [first, second, word(&mut rest)?] {
        [year, name, day] if year.len() == 4 && month(year).is_none() && day.len() <= 2 => (year, month(name)?, day),
        [first, second, year] => {
            month(first).map(|month| (year, month, second)).or(month(second).map(|month| (year, month, first)))?
        }
    };
    let is_number = |word: &str| word.bytes().all(|byte| byte.is_ascii_digit());
    // Web servers log `14/Mar/2026:10:20:30`.
    let time = match rest.strip_prefix(", ").or_else(|| rest.strip_prefix([' ', 'T', ':'])) {
        Some(time) => format!(" {}", in_24_hours(time)?),
        None => rest.is_empty().then(String::new)?,
    };
    (year.len() == 4 && day.len() <= 2 && is_number(year) && is_number(day))
        .then(|| format!("{year}-{month}-{day}{time}").into_bytes())
}

/// Rewrites `10:20 PM` as `22:20`, and leaves other text as it is.
fn in_24_hours(time: &str) -> Option<String> {
    let (clock, after) =
        time.split_at(time.find(|next: char| !next.is_ascii_digit() && !":.".contains(next)).unwrap_or(time.len()));
    let (half, zone) = after.trim_start().split_at(after.trim_start().find(' ').unwrap_or(after.trim_start().len()));
    let Some(halves) = ["am", "pm"].iter().position(|name| half.eq_ignore_ascii_case(name)) else {
        return Some(time.to_owned());
    };
    let (hour, rest) = clock.split_once(':')?;
    let hour = hour.parse::<usize>().ok().filter(|hour| (1..=12).contains(hour))?;
    Some(format!("{:02}:{rest}{zone}", hour % 12 + 12 * halves))
}

/// Takes the next run of digits, without an ordinal's ending, or of letters.
fn word<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let text = rest.trim_start_matches([' ', '-', '/', '.', ',']);
    let is_digit = text.chars().next().filter(char::is_ascii_alphanumeric)?.is_ascii_digit();
    let end = text.find(|next: char| if is_digit { !next.is_ascii_digit() } else { !next.is_ascii_alphabetic() });
    let (word, after) = text.split_at(end.unwrap_or(text.len()));
    let ordinal = ["st", "nd", "rd", "th", "ST", "ND", "RD", "TH"].iter().find_map(|ending| after.strip_prefix(ending));
    *rest = ordinal.filter(|_| word.len() <= 2).unwrap_or(after);
    Some(word)
}

fn month(word: &str) -> Option<usize> {
    position(&MONTHS, word).map(|at| at + 1)
}

/// Which of `names` the word is, in full or abbreviated.
fn position(names: &[&str], word: &str) -> Option<usize> {
    let word = word.to_ascii_lowercase();
    names.iter().position(|name| *name == word || (word.len() == 3 || word == "sept") && name.starts_with(&word))
}

#[cfg(test)]
mod tests {
    use crate::{calendar, instant, zone};

    #[test]
    fn dates_with_one_meaning_are_read_and_others_refused() {
        let read = |text: &str| instant::parse_date(text.as_bytes(), None).map(calendar::format_date);
        for text in [
            "14 Mar 2026",
            "14-MAR-2026",
            "14Mar2026",
            "March 14th, 2026",
            "mar. 14 2026",
            "2026/Mar/14",
            "14. March 2026",
            "Saturday, March 14, 2026",
            "14TH of MARCH 2026",
        ] {
            assert_eq!(read(text).as_deref(), Some("2026-03-14"), "{text}");
        }
        assert_eq!(
            [read("June 1 2026"), read("1st Sept 2026")],
            ["2026-06-01", "2026-09-01"].map(|day| Some(day.to_owned()))
        );
        for text in [
            "14 Mar 26",
            "Mar 2026",
            "30 Feb 2026",
            "14 Mär 2026",
            "14 Marx 2026",
            "14 Mar 20261",
            "14 Mar 2026 BC",
            "-14 Mar 2026",
            "Mar 2026 14",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
        for (text, wanted) in [
            ("14 Mar 2026, 10:20:30 +02:00", Some("08:20:30")),
            ("Sat, 14 Mar 2026 10:20:30 GMT", Some("10:20:30")),
            ("14/Mar/2026:10:20:30 +0100", Some("09:20:30")),
            ("Mar 14, 2026 10:20:30 PM", Some("22:20:30")),
            ("Mar 14, 2026 12:20:30am UTC", Some("00:20:30")),
            ("Mar 14, 2026 13:20:30 PM", None),
        ] {
            let time = instant::parse_datetime(text.as_bytes(), 0, zone::zone("UTC").ok());
            assert_eq!(
                time.map(|time| calendar::format_datetime(time, 0)),
                wanted.map(|time| format!("2026-03-14 {time}")),
                "{text}"
            );
        }
    }
}
