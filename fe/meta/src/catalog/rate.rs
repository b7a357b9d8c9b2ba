//! Bandwidth limits set by an operator.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The repository property that restricts its rate limits to hours of the day.
pub const HOURS: &str = "rate_limit_hours";
/// The time zone of [`HOURS`].
pub const HOURS_ZONE: &str = "rate_limit_time_zone";

/// Whether a repository property concerns the hours of its rate limits, and not the storage.
pub fn is_hours_property(name: &str) -> bool {
    name == HOURS || name == HOURS_ZONE
}

pub(crate) fn has_hours(properties: &BTreeMap<String, String>) -> bool {
    properties.keys().any(|name| is_hours_property(name))
}

/// Limits in bytes per second for all processes together; 0 means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimits {
    #[serde(default)]
    pub upload: u64,
    #[serde(default)]
    pub download: u64,
}

/// A change to [`RateLimits`]. `None` leaves a limit unchanged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateChange {
    #[serde(default)]
    pub upload: Option<u64>,
    #[serde(default)]
    pub download: Option<u64>,
}

impl RateChange {
    pub fn is_empty(self) -> bool {
        self == RateChange::default()
    }

    pub fn applied_to(self, before: RateLimits) -> RateLimits {
        RateLimits { upload: self.upload.unwrap_or(before.upload), download: self.download.unwrap_or(before.download) }
    }
}

impl RateLimits {
    /// An equal share for one of `carriers` processes, rounded up so that a limit never becomes 0 (unlimited).
    pub fn share(self, carriers: u64) -> RateLimits {
        let share = |limit: u64| limit.div_ceil(carriers.max(1));
        RateLimits { upload: share(self.upload), download: share(self.download) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_unset_limits_and_shares_never_become_unlimited() {
        let before = RateLimits { upload: 10, download: 20 };
        let change = RateChange { upload: Some(0), download: None };
        assert!(!change.is_empty() && RateChange::default().is_empty());
        assert_eq!(change.applied_to(before), RateLimits { upload: 0, download: 20 });
        assert_eq!(before.share(3), RateLimits { upload: 4, download: 7 });
        assert_eq!(RateLimits { upload: 1, download: 0 }.share(9), RateLimits { upload: 1, download: 0 });
        assert_eq!(before.share(0), before);
    }
}
