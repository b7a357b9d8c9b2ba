//! Validation and meaning of a schedule's PROPERTIES. Each key is valid on its own, so concurrent ALTERs merge safely.

use super::policy::{Period, Policy};
use crate::backup::submit::properties::timeout;
use crate::repository::properties::space_limit;
use coffer_fe_meta::catalog::copy::{COPY_PREFIX, COPY_TO};
use coffer_fe_meta::catalog::drill::{DRILL_EVERY, DRILL_SPACE_LIMIT};
use coffer_fe_meta::catalog::schedule::{
    CONTINUOUS, CONTINUOUS_RETENTION, KEEP_AFTER_LOSS, REPOSITORY, TIME_ZONE, Target, VERIFY_EVERY,
};
use coffer_fe_meta::duration::{duration_ms, duration_or_zero_ms};
use coffer_fe_meta::error::{Context as _, Error, Result};
use coffer_fe_sql::ast::Properties;

/// The largest `keep_*` or `full_every` count.
const MAX_COUNT: u64 = 100_000;
const MAX_VALUE_BYTES: usize = 64;
/// A full backup is due 1% early, up to this much, so that start-time jitter does not postpone it by a whole run.
const MAX_FULL_EARLY_MS: u64 = 600_000;
const KEYS: [&str; 23] = [
    TIME_ZONE,
    "type",
    "full_every",
    VERIFY_EVERY,
    "timeout",
    "keep_last",
    "keep_hourly",
    "keep_daily",
    "keep_weekly",
    "keep_monthly",
    "keep_yearly",
    KEEP_AFTER_LOSS,
    CONTINUOUS,
    CONTINUOUS_RETENTION,
    COPY_TO,
    "copy_keep_last",
    "copy_keep_hourly",
    "copy_keep_daily",
    "copy_keep_weekly",
    "copy_keep_monthly",
    "copy_keep_yearly",
    DRILL_EVERY,
    DRILL_SPACE_LIMIT,
];

#[derive(Debug, Clone, Copy)]
enum FullEvery {
    Runs(u64),
    Millis(u64),
}

#[derive(Debug, Clone, Default)]
pub struct Options {
    pub policy: Policy,
    pub timeout_s: Option<u64>,
    /// Continuous verification reads every byte once in this period.
    pub verify_every_ms: Option<u64>,
    always_full: bool,
    /// The retention rules of the repository that `copy_to` names.
    pub(crate) copy_policy: Policy,
    pub(crate) drill_every_ms: Option<u64>,
    pub(crate) drill_space_limit: Option<u64>,
    /// A `drill_space_limit` that is a share of the database, in millionths.
    pub(crate) drill_share: Option<u32>,
    full_every: Option<FullEvery>,
}

impl Options {
    /// Parse properties with lower-case keys.
    pub fn parse(properties: &Properties) -> Result<Options> {
        let mut options = Options::default();
        for (key, value) in properties {
            options.set(key, value).context(|| format!("Invalid backup schedule property {key} = '{value}'"))?;
        }
        Ok(options)
    }

    /// Whether the next backup of a database must be a full one.
    pub fn needs_full(&self, target: &Target, now_ms: u64) -> bool {
        let due = match (self.full_every, target.full_ms) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(FullEvery::Runs(runs)), Some(_)) => target.incrementals >= runs.saturating_sub(1),
            (Some(FullEvery::Millis(ms)), Some(last)) => now_ms.abs_diff(last) >= full_due_after(ms),
        };
        self.always_full || due
    }

    /// With runs this far apart, one in how many is a full backup. `None` if only the first is.
    pub(super) fn full_every_runs(&self, interval_ms: u64) -> Option<u64> {
        match self.full_every {
            _ if self.always_full => Some(1),
            Some(FullEvery::Runs(runs)) => Some(runs),
            Some(FullEvery::Millis(ms)) => Some(full_due_after(ms).div_ceil(interval_ms)),
            None => None,
        }
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        if !(1..=MAX_VALUE_BYTES).contains(&value.len()) {
            return Err(Error::invalid(format!("use a value of 1 to {MAX_VALUE_BYTES} bytes")));
        }
        match key {
            TIME_ZONE => {
                coffer_table::zone::zone(value)?;
            }
            "type" if value.eq_ignore_ascii_case("full") => self.always_full = true,
            "type" if value.eq_ignore_ascii_case("incremental") => self.always_full = false,
            "type" => return Err(Error::invalid("use incremental or full")),
            "full_every" => self.full_every = Some(full_every(value)?),
            VERIFY_EVERY => self.verify_every_ms = Some(duration_ms(value)?),
            CONTINUOUS | CONTINUOUS_RETENTION => _ = duration_ms(value)?,
            KEEP_AFTER_LOSS => _ = duration_or_zero_ms(value)?,
            "timeout" => self.timeout_s = Some(timeout(Some(value.to_owned()), 0)?),
            DRILL_EVERY => self.drill_every_ms = Some(duration_ms(value)?),
            DRILL_SPACE_LIMIT => match value.strip_suffix('%') {
                Some(percent) => self.drill_share = Some(millionths(percent)?),
                None => self.drill_space_limit = Some(space_limit(value)?),
            },
            COPY_TO => {}
            _ => match key.strip_prefix(COPY_PREFIX) {
                Some(rule) => self.copy_policy.push((period(rule)?, count(value)?)),
                None => self.policy.push((period(key)?, count(value)?)),
            },
        }
        Ok(())
    }
}

fn millionths(percent: &str) -> Result<u32> {
    let percent = percent.trim().parse::<f64>().ok().filter(|percent| (0.01..=100.0).contains(percent));
    percent
        .map(|percent| (percent * 10_000.0).round() as u32)
        .ok_or_else(|| Error::invalid("use a share from 0.01% to 100%"))
}

/// So many millionths of `bytes`, rounded up.
pub(crate) fn share_of(bytes: u64, millionths: u32) -> u64 {
    u64::try_from((u128::from(bytes) * u128::from(millionths)).div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn full_due_after(period_ms: u64) -> u64 {
    period_ms - MAX_FULL_EARLY_MS.min(period_ms / 100)
}

/// Validate the properties of CREATE and return them as they are stored.
pub fn for_create(given: &Properties) -> Result<Properties> {
    let properties = normalize(given)?;
    Options::parse(&properties)?;
    Ok(properties)
}

/// Validate the properties of ALTER, where an empty value removes a key.
pub fn for_alter(given: &Properties) -> Result<Properties> {
    let (destination, others): (Properties, Properties) =
        given.clone().into_iter().partition(|(key, _)| key.eq_ignore_ascii_case(REPOSITORY));
    let mut properties = normalize(&others)?;
    let mut set = properties.clone();
    set.retain(|_, value| !value.is_empty());
    Options::parse(&set)?;
    properties.extend(destination.into_values().map(|name| (REPOSITORY.to_owned(), name.trim().to_owned())));
    Ok(properties)
}

fn normalize(given: &Properties) -> Result<Properties> {
    let mut properties = Properties::new();
    for (key, value) in given {
        let known = KEYS.into_iter().find(|known| known.eq_ignore_ascii_case(key)).ok_or_else(|| unknown(key))?;
        if properties.insert(known.to_owned(), value.trim().to_owned()).is_some() {
            return Err(Error::invalid(format!("Duplicated property: {key}")));
        }
    }
    Ok(properties)
}

fn period(key: &str) -> Result<Period> {
    Ok(match key {
        "keep_last" => Period::Run,
        "keep_hourly" => Period::Hour,
        "keep_daily" => Period::Day,
        "keep_weekly" => Period::Week,
        "keep_monthly" => Period::Month,
        "keep_yearly" => Period::Year,
        _ => return Err(unknown(key)),
    })
}

fn unknown(key: &str) -> Error {
    Error::invalid(format!("Unknown backup schedule property '{key}'; use one of {}", KEYS.join(", ")))
}

fn count(value: &str) -> Result<u64> {
    let parsed = value.parse::<u64>().ok().filter(|count| (1..=MAX_COUNT).contains(count));
    parsed.ok_or_else(|| Error::invalid(format!("use a whole number from 1 to {MAX_COUNT}")))
}

fn full_every(value: &str) -> Result<FullEvery> {
    if value.bytes().all(|byte| byte.is_ascii_digit()) {
        return count(value).map(FullEvery::Runs);
    }
    duration_ms(value).map(FullEvery::Millis)
}
