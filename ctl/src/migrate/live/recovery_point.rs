//! The snapshot that a standby holds, and how old it is. Does no I/O.

use crate::migrate::database::{Properties, STANDBY_SNAPSHOT, STANDBY_TIMESTAMP, get};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::Serialize;

/// How current a standby is: it has every load that was visible on the source at `time`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct RecoveryPoint {
    pub(super) snapshot: String,
    /// The snapshot's time by the source's clock, in RFC 3339 format.
    pub(super) time: String,
    pub(super) lag_seconds: i64,
}

impl RecoveryPoint {
    /// The standby's recovery point; `None` before the first pass has finished.
    pub(super) fn of(standby: &Properties, now: Timestamp) -> Option<RecoveryPoint> {
        let civil = DateTime::strptime("%Y-%m-%d-%H-%M-%S", get(standby, STANDBY_TIMESTAMP)).ok()?;
        let time = TimeZone::UTC.to_timestamp(civil).ok()?;
        Some(RecoveryPoint {
            snapshot: get(standby, STANDBY_SNAPSHOT).to_owned(),
            time: time.to_string(),
            lag_seconds: now.duration_since(time).as_secs().max(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::database::of;

    #[test]
    fn the_lag_is_the_age_of_the_snapshot() {
        let now = "2026-01-02T00:01:00Z".parse().unwrap();
        let point = RecoveryPoint::of(&of(&[(STANDBY_SNAPSHOT, "s"), (STANDBY_TIMESTAMP, "2026-01-01-23-59-30")]), now)
            .unwrap();
        assert_eq!((point.time.as_str(), point.lag_seconds), ("2026-01-01T23:59:30Z", 90));
        assert_eq!(RecoveryPoint::of(&Properties::new(), now), None);
    }
}
