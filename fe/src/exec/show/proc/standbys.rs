//! SHOW PROC `/standbys`: how far each standby database lags behind its source, and what was compared. Pure.

use crate::exec::answer::RowSet;
use coffer_fe_backup::status::migration::Lag;
use coffer_fe_meta::catalog::database::STANDBY_SNAPSHOT;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::feature_version::COMPARISONS;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text;

pub(super) fn show(state: &State, now_ms: u64) -> RowSet {
    let mut set = RowSet::new(["DbName", "Status", "Snapshot", "RecoveryPoint", "LagSeconds", "IntervalSeconds"]);
    for database in state.databases.values().filter(|database| database.is_standby()) {
        let lag = Lag::of_standby(state, database, now_ms);
        set.rows.push(vec![
            Some(database.name.clone()),
            Some(lag.map_or("WAITING", |lag| if lag.is_behind() { "BEHIND" } else { "CURRENT" }).to_owned()),
            database.properties.get(STANDBY_SNAPSHOT).cloned(),
            lag.map(|lag| text::time(lag.point_s * 1_000)),
            lag.map(|lag| lag.lag_s.to_string()),
            lag.and_then(|lag| lag.interval_s).map(|interval| interval.to_string()),
        ]);
    }
    set
}

/// One row for each partition of the standby `name`.
pub(super) fn comparisons(state: &State, name: &str) -> Result<RowSet> {
    if state.rules < COMPARISONS {
        return Err(Error::not_supported(
            "Comparisons are recorded once all frontends are upgraded; see SHOW FRONTENDS",
        ));
    }
    let mut set =
        RowSet::new(["TableName", "PartitionName", "PartitionId", "Version", "EqualVersion", "Differences", "Key"]);
    let database = state.database(name)?;
    let mirror = state.extensions().migrations.standbys.get(&database.id);
    for table in database.tables.values().filter(|_| database.is_standby()) {
        for partition in table.partitions.values() {
            let found = mirror.and_then(|mirror| mirror.comparison(partition));
            set.rows.push(vec![
                Some(table.name.clone()),
                Some(partition.name.clone()),
                Some(partition.id.to_string()),
                Some(partition.visible_version.to_string()),
                found.map(|found| found.version.to_string()),
                found.map(|found| found.differences.clone()),
                found.map(|found| found.key.clone()),
            ]);
        }
    }
    Ok(set)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;
    use coffer_fe_meta::catalog::database::{STANDBY, STANDBY_TIMESTAMP};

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
}
