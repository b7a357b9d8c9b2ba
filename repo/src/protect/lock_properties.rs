//! The repository properties that turn on Object Lock.

use crate::repository::ObjectLock;
use coffer_stdx::units::short_duration_ms;
use coffer_stdx::{Error, Result};
use coffer_store::lock::LockMode;
use std::collections::BTreeMap;

const LOCK_RETENTION: &str = ObjectLock::RETENTION_PROPERTY;
const LOCK_MODE: &str = ObjectLock::MODE_PROPERTY;
/// The longest retention that S3 accepts.
const MAX_RETENTION_DAYS: u64 = 36_500;

impl ObjectLock {
    /// The property for how long each new snapshot is locked.
    pub const RETENTION_PROPERTY: &str = "object_lock.retention";
    /// The property for the mode: `governance` or `compliance`.
    pub const MODE_PROPERTY: &str = "object_lock.mode";

    /// The settings in a repository's properties, if any.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Option<ObjectLock>> {
        let find = |name: &str| properties.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
        let mode = match find(LOCK_MODE) {
            None => LockMode::Governance,
            Some(mode) if mode.eq_ignore_ascii_case("governance") => LockMode::Governance,
            Some(mode) if mode.eq_ignore_ascii_case("compliance") => LockMode::Compliance,
            Some(mode) => {
                return Err(Error::invalid(format!("Invalid {LOCK_MODE}: '{mode}'; use governance or compliance")));
            }
        };
        match (find(LOCK_RETENTION), find(LOCK_MODE)) {
            (Some(period), _) => Ok(Some(ObjectLock { mode, period_ms: period_ms(period)? })),
            (None, None) => Ok(None),
            (None, Some(_)) => Err(Error::invalid(format!("{LOCK_MODE} needs {LOCK_RETENTION}: set or remove both"))),
        }
    }
}

/// Parses a retention period. The unit is required, because a lock that is too long by mistake cannot be shortened.
fn period_ms(text: &str) -> Result<u64> {
    let period_ms = short_duration_ms(text, &['s', 'm', 'h', 'd']);
    period_ms.filter(|ms| (1..=MAX_RETENTION_DAYS * 86_400_000).contains(ms)).ok_or_else(|| {
        Error::invalid(format!(
            "Invalid {LOCK_RETENTION}: '{text}'; write a whole number and one of s, m, h, d, such as 30d, from 1s to \
             {MAX_RETENTION_DAYS}d"
        ))
    })
}
