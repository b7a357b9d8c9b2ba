//! SHOW PROC `/standbys`: how far each standby database lags behind its source. Pure.

use crate::exec::answer::RowSet;
use coffer_fe_meta::catalog::database::{STANDBY_SNAPSHOT, STANDBY_TIMESTAMP};
use coffer_fe_meta::catalog::job::RestoreState;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text;
use coffer_proto::ids::DbId;
use std::collections::BTreeMap;

/// A standby is behind once its lag exceeds this many of its usual intervals, and [`MIN_ALLOWED_LAG_S`].
const ALLOWED_INTERVALS: u64 = 3;
const MIN_ALLOWED_LAG_S: u64 = 300;
/// The allowed lag until two passes have shown the interval.
const FIRST_ALLOWED_LAG_S: u64 = 3_600;

/// A snapshot's timestamp in seconds since the epoch.
fn seconds(timestamp: &str) -> Option<u64> {
    u64::try_from(coffer_table::date_format::parse(timestamp, "%Y-%m-%d-%H-%i-%s")? / 1_000_000).ok()
}

/// The median time between consecutive passes. Only `cofferctl` knows the configured interval.
fn usual_interval(passes: &[u64]) -> Option<u64> {
    let mut gaps: Vec<u64> = passes.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
    gaps.sort_unstable();
    gaps.get(gaps.len().checked_sub(1)? / 2).copied()
}

fn status(lag: Option<u64>, interval: Option<u64>) -> &'static str {
    let allowed = interval.map_or(FIRST_ALLOWED_LAG_S, |usual| (usual * ALLOWED_INTERVALS).max(MIN_ALLOWED_LAG_S));
    match lag {
        None => "WAITING",
        Some(lag) if lag > allowed => "BEHIND",
        Some(_) => "CURRENT",
    }
}

pub(super) fn show(state: &State, now_ms: u64) -> RowSet {
    let mut passes: BTreeMap<DbId, Vec<u64>> = BTreeMap::new();
    for job in state.restores.values().filter(|job| job.state == RestoreState::Finished) {
        passes.entry(job.db).or_default().extend(seconds(&job.timestamp));
    }
    let mut set = RowSet::new(["DbName", "Status", "Snapshot", "RecoveryPoint", "LagSeconds", "IntervalSeconds"]);
    for database in state.databases.values().filter(|database| database.is_standby()) {
        let point = database.properties.get(STANDBY_TIMESTAMP).and_then(|timestamp| seconds(timestamp));
        let lag = point.map(|point| (now_ms / 1_000).saturating_sub(point));
        let interval = passes.get(&database.id).and_then(|passes| usual_interval(passes));
        set.rows.push(vec![
            Some(database.name.clone()),
            Some(status(lag, interval).to_owned()),
            database.properties.get(STANDBY_SNAPSHOT).cloned(),
            point.map(|point| text::time(point * 1_000)),
            lag.map(|lag| lag.to_string()),
            interval.map(|interval| interval.to_string()),
        ]);
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;
    use coffer_fe_meta::catalog::database::STANDBY;

    #[test]
    fn the_lag_is_the_age_of_the_snapshot_that_the_standby_holds() {
        let mut state = sample::state();
        let id = state.find_database("db").unwrap().id;
        let mut after_setting = |key: &str, value: &str| {
            state.databases.get_mut(&id).unwrap().properties.insert(key.to_owned(), value.to_owned());
            show(&state, 100_000_000).rows.concat().into_iter().flatten().collect::<Vec<_>>()
        };
        assert_eq!(after_setting(STANDBY, "true"), ["db", "WAITING"]);
        assert_eq!(
            after_setting(STANDBY_TIMESTAMP, "1970-01-02-03-45-00"),
            ["db", "CURRENT", "1970-01-02 03:45:00", "100"]
        );
        assert_eq!(after_setting(STANDBY_TIMESTAMP, "1970-01-02-00-00-00")[1], "BEHIND");
    }

    #[test]
    fn one_long_outage_does_not_raise_the_allowed_lag() {
        assert_eq!(
            [&[7][..], &[0, 600, 90_000], &[0, 600, 1_200, 90_000]].map(usual_interval),
            [None, Some(600), Some(600)]
        );
        assert_eq!([1_800, 1_801].map(|lag| status(Some(lag), Some(600))), ["CURRENT", "BEHIND"]);
        assert_eq!(status(Some(299), Some(1)), "CURRENT");
    }
}
