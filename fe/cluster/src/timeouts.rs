//! Timeouts that environment variables can override, mainly so that tests need not wait for the defaults.

use coffer_stdx::{Error, Result};
use std::sync::LazyLock;

/// The upper limit of each timeout. A job gives up on a backend after this long, so work must move off it earlier.
const MAX_MS: u32 = 120_000;

static FROM_ENVIRONMENT: LazyLock<Result<Timeouts>> =
    LazyLock::new(|| Timeouts::parse(|name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())));

/// The timeouts of a frontend process, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timeouts {
    /// How long a backend may be down before a job moves its work to other backends.
    pub move_after_ms: u64,
    /// How long a restore waits for committed loads to become visible in the partitions that it replaces.
    pub settle_ms: u64,
    /// How long a job may fail without progress before it counts as stalled.
    pub stall_ms: u64,
    /// How long a statement waits for a repository's next answer.
    pub repository_ms: u64,
    /// How long a statement waits for one call through a broker.
    pub broker_call_ms: u32,
    /// The least time for which a restore with `purge_replaced` keeps what it has replaced.
    pub purge_after_ms: u64,
}

impl Default for Timeouts {
    fn default() -> Timeouts {
        Timeouts::DEFAULT
    }
}

impl Timeouts {
    pub const DEFAULT: Timeouts = Timeouts {
        move_after_ms: 15_000,
        settle_ms: 10_000,
        stall_ms: 30_000,
        repository_ms: 18_000,
        broker_call_ms: 12_000,
        purge_after_ms: 60_000,
    };

    /// The timeouts of this process; the defaults if [`Timeouts::check`] fails.
    pub fn current() -> Timeouts {
        FROM_ENVIRONMENT.as_ref().copied().unwrap_or_default()
    }

    /// Fails if an environment variable has an invalid value.
    pub fn check() -> Result<()> {
        FROM_ENVIRONMENT.clone().map(drop)
    }

    fn parse(variable: impl Fn(&str) -> Option<String>) -> Result<Timeouts> {
        let read = |name: &str| {
            let Some(text) = variable(name).filter(|text| !text.is_empty()) else { return Ok(None) };
            text.parse::<u32>().ok().filter(|ms| (1..=MAX_MS).contains(ms)).map(Some).ok_or_else(|| {
                Error::invalid(format!(
                    "environment variable {name} is '{text}'; set it to 1 to {MAX_MS} milliseconds, or unset it"
                ))
            })
        };
        let default = Timeouts::DEFAULT;
        Ok(Timeouts {
            move_after_ms: read("COFFER_MOVE_AFTER_MS")?.map_or(default.move_after_ms, u64::from),
            settle_ms: read("COFFER_SETTLE_TIMEOUT_MS")?.map_or(default.settle_ms, u64::from),
            stall_ms: read("COFFER_STALL_AFTER_MS")?.map_or(default.stall_ms, u64::from),
            repository_ms: read("COFFER_REPOSITORY_TIMEOUT_MS")?.map_or(default.repository_ms, u64::from),
            broker_call_ms: read("COFFER_BROKER_CALL_TIMEOUT_MS")?.unwrap_or(default.broker_call_ms),
            purge_after_ms: read("COFFER_PURGE_AFTER_MS")?.map_or(default.purge_after_ms, u64::from),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_overrides_one_timeout_and_an_invalid_value_is_named() {
        let with = |value: &str| Timeouts::parse(|name| (name == "COFFER_SETTLE_TIMEOUT_MS").then(|| value.to_owned()));
        assert_eq!(with(""), Ok(Timeouts::DEFAULT));
        assert_eq!(with("250"), Ok(Timeouts { settle_ms: 250, ..Timeouts::DEFAULT }));
        for invalid in ["0", "-1", "2s", "120001"] {
            assert!(with(invalid).unwrap_err().message().contains("COFFER_SETTLE_TIMEOUT_MS"), "{invalid}");
        }
    }
}
