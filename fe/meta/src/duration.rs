//! Durations in properties, such as `7 DAY`.

use crate::error::{Error, Result};
use coffer_stdx::units::seconds_in;

const DAY_S: u64 = 86_400;
const MAX_INTERVAL_DAYS: u64 = 3_660;

/// The seconds in `count` units; at least one.
pub fn interval_s(count: u64, unit: &str) -> Result<u64> {
    let unit_s = seconds_in(&unit.to_ascii_lowercase())
        .ok_or_else(|| Error::invalid(format!("unknown unit '{unit}'; use SECOND, MINUTE, HOUR, DAY or WEEK")))?;
    count.checked_mul(unit_s).filter(|total| (1..=MAX_INTERVAL_DAYS * DAY_S).contains(total)).ok_or_else(|| {
        Error::invalid(format!("the interval {count} {unit} is out of range; use 1 SECOND to {MAX_INTERVAL_DAYS} DAY"))
    })
}

/// A duration of at least one second.
pub fn duration_ms(value: &str) -> Result<u64> {
    let (number, unit) = split(value)?;
    Ok(interval_s(number, unit)? * 1_000)
}

/// Like [`duration_ms`], but also accepts zero, with or without a unit.
pub fn duration_or_zero_ms(value: &str) -> Result<u64> {
    match split(value) {
        _ if value.trim() == "0" => Ok(0),
        Ok((0, unit)) => interval_s(1, unit).map(|_| 0),
        _ => duration_ms(value),
    }
}

fn split(value: &str) -> Result<(u64, &str)> {
    let value = value.trim();
    let parts = value.find(|c: char| !c.is_ascii_digit()).map(|at| value.split_at(at));
    let parts = parts.and_then(|(number, unit)| Some((number.parse::<u64>().ok()?, unit.trim())));
    let (number, unit) = parts.ok_or_else(|| Error::invalid("use a duration such as 7 DAY"))?;
    if unit.eq_ignore_ascii_case("m") {
        return Err(Error::invalid("this unit could mean minutes or months; use MINUTE, or 30 DAY"));
    }
    Ok((number, unit))
}
