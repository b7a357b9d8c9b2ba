//! Formats and parses times with MySQL format specifiers, such as `%Y-%m-%d`. Pure.
//!
//! An unknown specifier prints as its letter when formatting, and is an error when parsing.

use crate::calendar::{DAY_US, FIRST_DAY, LAST_DAY, date_of, days_of};
use std::fmt::Write;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
/// Weekday names, starting with Monday.
const DAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// Format a time (microseconds since 1970); `None` outside the years 0000 to 9999.
pub fn format(micros: i64, form: &str) -> Option<String> {
    Moment::of(micros).map(|moment| moment.format(with_specifiers(form)))
}

/// Translates the three Java date patterns that Doris accepts into `%` specifiers; other formats are unchanged.
pub fn with_specifiers(form: &str) -> &str {
    match form {
        "yyyyMMdd" => "%Y%m%d",
        "yyyy-MM-dd" => "%Y-%m-%d",
        "yyyy-MM-dd HH:mm:ss" => "%Y-%m-%d %H:%i:%s",
        other => other,
    }
}

/// The year and week number of `days` since 1970, as MySQL's `WEEK` in `mode` 0 to 7; `None` outside years 0 to 9999.
pub fn week(days: i32, mode: u8) -> Option<(i32, i32)> {
    Moment::of(i64::from(days).checked_mul(DAY_US)?).map(|moment| moment.week(WeekRules::of(mode)))
}

/// Parse a time in the given format; `None` if the text does not match or the time is invalid. Whitespace in the format
/// matches any whitespace. The format must specify the date; the time defaults to midnight.
pub fn parse(text: &str, form: &str) -> Option<i64> {
    read(text, form, false)
}

/// Like [`parse`], but lenient like `str_to_date` in a query: the text may end early or have trailing characters, and
/// whitespace may precede any field.
pub fn parse_prefix(text: &str, form: &str) -> Option<i64> {
    read(text, form, true)
}

fn read(text: &str, form: &str, lenient: bool) -> Option<i64> {
    let mut reading = Parser { rest: text, ..Parser::default() };
    let mut letters = with_specifiers(form).chars();
    while let Some(letter) = letters.next() {
        if lenient || letter.is_whitespace() {
            reading.rest = reading.rest.trim_start();
        }
        if lenient && reading.rest.is_empty() {
            break;
        }
        if letter == '%' {
            reading.letter(letters.next()?)?;
        } else if !letter.is_whitespace() {
            reading.rest = reading.rest.strip_prefix(letter)?;
        }
    }
    if lenient || reading.rest.trim().is_empty() { reading.moment() } else { None }
}

#[derive(Default)]
struct Parser<'a> {
    rest: &'a str,
    /// Year, month, day.
    date: [Option<u32>; 3],
    /// Hour, minute, second.
    time: [u32; 3],
    /// For a 12-hour clock, whether the time is PM.
    is_pm: Option<bool>,
    day_of_year: Option<u32>,
    week: Option<(WeekRules, u32)>,
    /// The weekday; 0 is Monday.
    weekday: Option<u32>,
    micros: i64,
}

impl Parser<'_> {
    fn letter(&mut self, letter: char) -> Option<()> {
        match letter {
            'Y' | 'X' | 'x' if self.rest.bytes().take(3).take_while(u8::is_ascii_digit).count() > 2 => {
                self.date[0] = Some(self.number(4)?)
            }
            'Y' | 'y' => {
                let year = self.number(2)?;
                self.date[0] = Some(if year < 70 { 2000 + year } else { 1900 + year });
            }
            'm' | 'c' => self.date[1] = Some(self.number(2)?),
            'b' => self.date[1] = Some(self.name(&MONTHS, 3)? + 1),
            'M' => self.date[1] = Some(self.name(&MONTHS, usize::MAX)? + 1),
            'd' | 'e' => self.date[2] = Some(self.number(2)?),
            'D' => {
                self.date[2] = Some(self.number(2)?);
                self.name(&["st", "nd", "rd", "th"], 2)?;
            }
            'j' => self.day_of_year = Some(self.number(3).filter(|day| (1..=366).contains(day))?),
            'a' => self.weekday = Some(self.name(&DAYS, 3)?),
            'W' => self.weekday = Some(self.name(&DAYS, usize::MAX)?),
            'w' => self.weekday = Some((self.number(1).filter(|day| *day < 7)? + 6) % 7),
            'U' | 'u' | 'V' | 'v' => {
                self.week =
                    Some((WeekRules::of(letter.is_lowercase().into()), self.number(2).filter(|week| *week <= 53)?))
            }
            'H' | 'k' => self.time[0] = self.number(2)?,
            'h' | 'I' | 'l' => {
                self.time[0] = self.number(2).filter(|hour| (1..=12).contains(hour))? % 12;
                self.is_pm.get_or_insert(false);
            }
            'i' => self.time[1] = self.number(2)?,
            's' | 'S' => self.time[2] = self.number(2)?,
            'f' => {
                let digits = self.rest.bytes().take(6).take_while(u8::is_ascii_digit).count();
                self.micros = i64::from(self.number(6)?) * 10_i64.pow(6 - digits as u32);
            }
            'p' => {
                let half = self.rest.get(..2)?;
                let after_noon = half.eq_ignore_ascii_case("PM");
                self.is_pm = Some(after_noon).filter(|after_noon| *after_noon || half.eq_ignore_ascii_case("AM"));
                self.is_pm?;
                self.rest = &self.rest[2..];
            }
            'T' => "%H:%i:%S".split('%').skip(1).try_for_each(|part| self.part(part))?,
            'r' => "%h:%i:%S %p".split('%').skip(1).try_for_each(|part| self.part(part))?,
            '%' => self.rest = self.rest.strip_prefix('%')?,
            _ => return None,
        }
        Some(())
    }

    /// Parse one specifier letter and the literal text after it.
    fn part(&mut self, part: &str) -> Option<()> {
        let mut letters = part.chars();
        self.letter(letters.next()?)?;
        self.rest = self.rest.strip_prefix(letters.as_str())?;
        Some(())
    }

    fn number(&mut self, most: usize) -> Option<u32> {
        let digits = self.rest.bytes().take(most).take_while(u8::is_ascii_digit).count();
        let (number, rest) = self.rest.split_at(digits);
        self.rest = rest;
        number.parse().ok()
    }

    /// Consume one of `names`, cut to `letters` characters, from the input. Returns its index in `names`.
    fn name(&mut self, names: &[&'static str], letters: usize) -> Option<u32> {
        let short = |name: &'static str| name.get(..letters).unwrap_or(name);
        let named = |name: &&str| self.rest.get(..name.len()).is_some_and(|text| text.eq_ignore_ascii_case(name));
        let (at, name) = names.iter().map(|name| short(name)).enumerate().find(|(_, name)| named(name))?;
        self.rest = &self.rest[name.len()..];
        Some(at as u32)
    }

    fn day(&self) -> Option<i32> {
        let year = self.date[0]?;
        let day = match (self.week, self.weekday, self.day_of_year) {
            (Some((weeks, week)), Some(weekday), _) => {
                weeks.start(year as i32) + (week as i32 - 1) * 7 + weeks.position(weekday as i32)
            }
            (_, _, Some(day)) => first_day(year as i32) + day as i32 - 1,
            _ => days_of(year, self.date[1]?, self.date[2]?)?,
        };
        (FIRST_DAY..=LAST_DAY).contains(&day).then_some(day)
    }

    fn moment(&self) -> Option<i64> {
        let [mut hour, minute, second] = self.time;
        hour += if self.is_pm == Some(true) { 12 } else { 0 };
        if hour > 23 || minute > 59 || second > 59 {
            return None;
        }
        let seconds = i64::from(hour * 3_600 + minute * 60 + second);
        Some(i64::from(self.day()?) * DAY_US + seconds * 1_000_000 + self.micros)
    }
}

/// A time broken down into the fields that specifiers print.
#[derive(Debug, Clone, Copy)]
struct Moment {
    days: i32,
    year: i32,
    month: u32,
    day: u32,
    hour: i64,
    minute: i64,
    second: i64,
    micros: i64,
}

impl Moment {
    fn of(micros: i64) -> Option<Moment> {
        let days =
            i32::try_from(micros.div_euclid(DAY_US)).ok().filter(|days| (FIRST_DAY..=LAST_DAY).contains(days))?;
        let (year, month, day) = date_of(days);
        let within = micros.rem_euclid(DAY_US);
        let seconds = within / 1_000_000;
        let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
        Some(Moment { days, year, month, day, hour, minute, second, micros: within % 1_000_000 })
    }

    fn format(&self, format: &str) -> String {
        let mut out = String::with_capacity(format.len() * 2);
        let mut letters = format.chars();
        while let Some(letter) = letters.next() {
            if letter == '%' {
                self.letter(letters.next().unwrap_or('%'), &mut out);
            } else {
                out.push(letter);
            }
        }
        out
    }

    fn letter(&self, letter: char, out: &mut String) {
        let Moment { year, month, day, hour, minute, second, micros, .. } = *self;
        let twelve = (hour + 11) % 12 + 1;
        let half = if hour < 12 { "AM" } else { "PM" };
        // Writing to a String cannot fail.
        let _ = match letter {
            'a' => write!(out, "{}", &self.name_of_day()[..3]),
            'b' => write!(out, "{}", &self.name_of_month()[..3]),
            'c' => write!(out, "{month}"),
            'D' => write!(out, "{day}{}", ordinal_suffix(day)),
            'd' => write!(out, "{day:02}"),
            'e' => write!(out, "{day}"),
            'f' => write!(out, "{micros:06}"),
            'H' => write!(out, "{hour:02}"),
            'h' | 'I' => write!(out, "{twelve:02}"),
            'i' => write!(out, "{minute:02}"),
            'j' => write!(out, "{:03}", self.days - first_day(year) + 1),
            'k' => write!(out, "{hour}"),
            'l' => write!(out, "{twelve}"),
            'M' => write!(out, "{}", self.name_of_month()),
            'm' => write!(out, "{month:02}"),
            'p' => write!(out, "{half}"),
            'r' => write!(out, "{twelve:02}:{minute:02}:{second:02} {half}"),
            'S' | 's' => write!(out, "{second:02}"),
            'T' => write!(out, "{hour:02}:{minute:02}:{second:02}"),
            'U' => write!(out, "{:02}", self.week(WeekRules::of(0)).1),
            'u' => write!(out, "{:02}", self.week(WeekRules::of(1)).1),
            'V' => write!(out, "{:02}", self.week(WeekRules::of(2)).1),
            'v' => write!(out, "{:02}", self.week(WeekRules::of(3)).1),
            'W' => write!(out, "{}", self.name_of_day()),
            'w' => write!(out, "{}", (weekday(self.days) + 1) % 7),
            'X' => write!(out, "{:04}", self.week(WeekRules::of(2)).0),
            'x' => write!(out, "{:04}", self.week(WeekRules::of(3)).0),
            'Y' => write!(out, "{year:04}"),
            'y' => write!(out, "{:02}", year % 100),
            other => write!(out, "{other}"),
        };
    }

    fn name_of_day(&self) -> &'static str {
        DAYS[weekday(self.days) as usize]
    }

    fn name_of_month(&self) -> &'static str {
        MONTHS[(self.month as usize - 1) % 12]
    }

    /// The week number of this date under the rules `weeks`, as `(year of that week, number)`.
    fn week(&self, weeks: WeekRules) -> (i32, i32) {
        let start = weeks.start(self.year);
        if self.days < start {
            if !weeks.no_week_zero {
                return (self.year, 0);
            }
            return (self.year - 1, (self.days - weeks.start(self.year - 1)) / 7 + 1);
        }
        if weeks.no_week_zero && self.days >= weeks.start(self.year + 1) {
            return (self.year + 1, 1);
        }
        (self.year, (self.days - start) / 7 + 1)
    }
}

/// How weeks are counted.
#[derive(Debug, Clone, Copy)]
struct WeekRules {
    /// Weeks begin on Monday instead of Sunday.
    monday_first: bool,
    /// Whether week 1 is the first week with at least four days in the year, instead of the first that begins in it.
    four_days: bool,
    /// Whether days before week 1 belong to the previous year's last week, instead of week 0.
    no_week_zero: bool,
}

impl WeekRules {
    /// The rules for a mode of MySQL's `week`.
    fn of(mode: u8) -> WeekRules {
        let monday_first = mode & 1 != 0;
        WeekRules { monday_first, four_days: monday_first == (mode & 4 == 0), no_week_zero: mode & 2 != 0 }
    }

    /// Days from the start of the week to a weekday (0 is Monday).
    fn position(self, weekday: i32) -> i32 {
        (weekday + i32::from(!self.monday_first)) % 7
    }

    /// The first day of the first week of a year.
    fn start(self, year: i32) -> i32 {
        let first = first_day(year);
        let before = self.position(weekday(first));
        if before == 0 || (self.four_days && before < 4) { first - before } else { first + 7 - before }
    }
}

/// January 1 of `year`, in days since 1970. Also handles the years -1 and 10000, which week numbering needs.
fn first_day(year: i32) -> i32 {
    match u32::try_from(year).ok().and_then(|year| days_of(year, 1, 1)) {
        Some(day) => day,
        None if year < 0 => FIRST_DAY - 365,
        None => LAST_DAY + 1,
    }
}

/// The weekday of a day number, with 0 for Monday. 1970-01-01 was a Thursday.
fn weekday(days: i32) -> i32 {
    (days + 3).rem_euclid(7)
}

fn ordinal_suffix(day: u32) -> &'static str {
    match day {
        11..=13 => "th",
        _ => match day % 10 {
            1 => "st",
            2 => "nd",
            3 => "rd",
            _ => "th",
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calendar::{format_datetime, parse_datetime};

    fn shown(time: &str, format: &str) -> String {
        Moment::of(parse_datetime(time.as_bytes(), 6).unwrap()).unwrap().format(format)
    }

    #[test]
    fn specifiers_match_mysql() {
        let time = "2009-10-04 22:23:00.000017";
        for (format, expected) in [
            ("%W %M %Y", "Sunday October 2009"),
            ("%H:%i:%s", "22:23:00"),
            ("%D %y %a %d %m %b %j", "4th 09 Sun 04 10 Oct 277"),
            ("%H %k %I %r %T %S %w", "22 22 10 10:23:00 PM 22:23:00 00 0"),
            ("%c %e %f %h %l %p", "10 4 000017 10 10 PM"),
            ("100%% %z %", "100% z %"),
            ("é%Y", "é2009"),
        ] {
            assert_eq!(shown(time, format), expected, "{format}");
        }
        assert_eq!(shown("1900-10-04", "%D %y %a %d %m %b %j"), "4th 00 Thu 04 10 Oct 277");
        assert_eq!(shown("2024-03-01", "%l %p %r %D %j"), "12 AM 12:00:00 AM 1st 061");
        assert_eq!([11, 12, 13, 21, 22, 23, 24].map(ordinal_suffix), ["th", "th", "th", "st", "nd", "rd", "th"]);
    }

    #[test]
    fn weeks_are_counted_in_four_ways() {
        // MySQL's output for `%U %u %V %v %X %x`.
        for (day, expected) in [
            ("1999-01-01", "00 00 52 53 1998 1998"),
            ("2000-01-01", "00 00 52 52 1999 1999"),
            ("2008-12-31", "52 53 52 01 2008 2009"),
            ("2006-01-01", "01 00 01 52 2006 2005"),
            ("2024-12-30", "52 53 52 01 2024 2025"),
            ("2023-01-02", "01 01 01 01 2023 2023"),
        ] {
            assert_eq!(shown(day, "%U %u %V %v %X %x"), expected, "{day}");
        }
        assert!(!shown("0000-01-01", "%X %x %V %v").is_empty());
        assert!(!shown("9999-12-31", "%X %x %V %v").is_empty());
    }

    #[test]
    fn text_is_parsed_by_its_format() {
        for (text, form, expected) in [
            ("31/12/2024", "%d/%m/%Y", "2024-12-31 00:00:00.000000"),
            ("20240102 030405", "%Y%m%d %H%i%s", "2024-01-02 03:04:05.000000"),
            ("Jan 5, 69 11:02:03.5 pm", "%b %e, %y %h:%i:%s.%f %p", "2069-01-05 23:02:03.500000"),
            ("5. MARCH 1970 12:00:01 AM", "%d. %M %Y %r", "1970-03-05 00:00:01.000000"),
            ("2024-02-29T23:59:59 ", "%Y-%m-%dT%T", "2024-02-29 23:59:59.000000"),
            ("100% 2024-1-2", "100%% %Y-%c-%e", "2024-01-02 00:00:00.000000"),
        ] {
            assert_eq!(parse(text, form).map(|time| format_datetime(time, 6)).as_deref(), Some(expected), "{text}");
        }
        for (text, form) in [
            ("31/12/2024", "%Y-%m-%d"),
            ("2023-02-29", "%Y-%m-%d"),
            ("2024-01-01 x", "%Y-%m-%d"),
            ("2024-01", "%Y-%m"),
            ("2024-01-01 24", "%Y-%m-%d %H"),
            ("2024-01-01 13 AM", "%Y-%m-%d %h %p"),
            ("2024-01-01 é", "%Y-%m-%d %p"),
            ("é", "%b"),
            ("", "%"),
            ("1", "%j"),
        ] {
            assert_eq!(parse(text, form), None, "{text} {form}");
        }
    }

    #[test]
    fn an_out_of_range_time_is_not_formatted() {
        assert!(Moment::of(i64::MAX).is_none() && Moment::of(i64::MIN).is_none());
    }
}
