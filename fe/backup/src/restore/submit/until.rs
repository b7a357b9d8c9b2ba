//! The time of a restore's AS OF.

use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::as_of;
use coffer_stdx::time::now_ms;

const ADVICE: &str = "If you meant another time zone, add it to the time, as in \"2026-11-22 16:18:12+08:00\"";

/// The time, and a warning if it is in the future. An exact restore refuses such a time.
pub(crate) fn read(text: Option<&str>, zone: &str, is_exact: bool) -> Result<(Option<u64>, Option<String>)> {
    let Some(text) = text else { return Ok((None, None)) };
    let until_ms = as_of::parse(text, zone)?;
    match as_of::in_future(text, zone, until_ms, now_ms()) {
        Some(future) if is_exact => {
            Err(Error::conflict(format!("Cannot restore exactly to that time: {future}. {ADVICE}")))
        }
        future => {
            let warning = future
                .map(|future| format!("{future}, so the latest state is restored, with any mistake in it. {ADVICE}"));
            Ok((Some(until_ms), warning))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_in_the_future_names_its_zone_and_cannot_be_exact() {
        for (text, zone) in [
            ("2200-01-01 10:00", "the session's time zone, +08:00"),
            ("2200-01-01 10:00 America/Chicago", "the time zone America/Chicago"),
            ("2200-01-01-10-00-00", "the time zone UTC"),
        ] {
            let warning = read(Some(text), "+08:00", false).unwrap().1.unwrap();
            assert!(warning.contains("in the future") && warning.contains(zone), "{warning}");
            assert!(read(Some(text), "+08:00", true).unwrap_err().message().contains(zone));
        }
        assert_eq!(read(Some("-1 SECOND"), "UTC", true).unwrap().1, None);
    }
}
