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
/// Longer text is no timestamp.
const MAX_BYTES: usize = 100;

/// Rewrites the date that `text` starts with, such as `14 Mar 2026` or `March 14th, 2026`, as `2026-3-14`. Keeps a time
/// after it. Does not check that the day exists.
pub(crate) fn to_digits(text: &[u8]) -> Option<Vec<u8>> {
    let mut rest = std::str::from_utf8(text)
        .ok()
        .filter(|text| text.len() <= MAX_BYTES && text.starts_with(char::is_alphanumeric))?;
    let words = [word(&mut rest)?, word(&mut rest)?, word(&mut rest)?];
    let (year, month, day) = match words {
        [year, name, day] if year.len() == 4 && month(year).is_none() && day.len() <= 2 => (year, month(name)?, day),
        [first, second, year] => {
            month(first).map(|month| (year, month, second)).or(month(second).map(|month| (year, month, first)))?
        }
    };
    let is_number = |word: &str| word.bytes().all(|byte| byte.is_ascii_digit());
    let time = rest.strip_prefix(',').filter(|time| time.starts_with(' ')).unwrap_or(rest);
    let is_valid = year.len() == 4 && day.len() <= 2 && is_number(year) && is_number(day);
    (is_valid && (time.is_empty() || time.starts_with([' ', 'T'])))
        .then(|| format!("{year}-{month}-{day}{time}").into_bytes())
}

/// Takes the next run of digits, without an ordinal's ending, or of letters.
fn word<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let text = rest.trim_start_matches([' ', '-', '/', '.', ',']);
    let is_digit = text.chars().next().filter(char::is_ascii_alphanumeric)?.is_ascii_digit();
    let end = text.find(|next: char| if is_digit { !next.is_ascii_digit() } else { !next.is_ascii_alphabetic() });
    let (word, after) = text.split_at(end.unwrap_or(text.len()));
    let ordinal = ["st", "nd", "rd", "th"].iter().find_map(|ending| after.strip_prefix(ending));
    *rest = ordinal.filter(|_| word.len() <= 2).unwrap_or(after);
    Some(word)
}

fn month(word: &str) -> Option<usize> {
    let word = word.to_ascii_lowercase();
    let is_name = |name: &&str| *name == word || (word.len() == 3 || word == "sept") && name.starts_with(&word);
    MONTHS.iter().position(is_name).map(|at| at + 1)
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
        let time = instant::parse_datetime(b"14 Mar 2026, 10:20:30 +02:00", 0, zone::zone("UTC").ok());
        assert_eq!(time.map(|time| calendar::format_datetime(time, 0)).as_deref(), Some("2026-03-14 08:20:30"));
        assert_eq!(instant::parse_datetime(b"14 Mar 2026 10:20 PM", 0, zone::zone("UTC").ok()), None);
    }
}
