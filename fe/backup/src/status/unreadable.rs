//! Finds the tablets that a query cannot read now, long before they count as lost.

use crate::context::Context;
use coffer_fe_cluster::backends::{Presence, Replica};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, DbId, TabletId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// A replica that is behind on a working backend counts once it has not advanced for this long. Reports lag behind loads.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// A database's tablets without a working replica.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unreadable {
    /// Not counting those that are recorded as lost.
    pub(super) tablets: u64,
    /// The table of one of them.
    table: String,
    /// The time since a scan first found one of them.
    pub(crate) lasted: Duration,
}

impl Unreadable {
    pub(super) fn describe(&self) -> Option<String> {
        (self.tablets > 0).then(|| {
            format!(
                "{} tablet(s) cannot be read, such as in table {}, because no working backend has them. Bring back the \
                 backend or its disk (see SHOW BACKENDS); if that is impossible, see EXPLAIN RESTORE LOST TABLETS",
                self.tablets, self.table
            )
        })
    }
}

/// The last scan of each database.
#[derive(Debug, Default)]
pub(super) struct Scans(BTreeMap<DbId, Scan>);

#[derive(Debug)]
struct Scan {
    at: Instant,
    /// The tablets without a current replica: the highest version on a working backend, and since when that is so.
    lacking: BTreeMap<TabletId, (Option<u64>, Instant)>,
    found: Unreadable,
}

impl Scans {
    pub(super) fn of(&self, db: DbId) -> Unreadable {
        self.0.get(&db).map(|scan| scan.found.clone()).unwrap_or_default()
    }

    /// Scans the databases, except those that had no problem within `max_age`.
    pub(super) fn refresh(&mut self, context: &Context, state: &State, databases: &[&Database], max_age: Duration) {
        let is_down = |id: &BackendId| matches!(context.backends.presence(*id), Presence::Down { .. });
        let working = BTreeSet::from_iter(state.backends.keys().copied().filter(|id| !is_down(id)));
        self.0.retain(|db, _| state.databases.contains_key(db));
        for database in databases.iter().filter(|database| !state.is_transient(database)) {
            let last = self.0.get(&database.id);
            if last.is_none_or(|last| !last.lacking.is_empty() || last.at.elapsed() >= max_age) {
                let scan = context.backends.look(|replica| {
                    let seen = |tablet, backend| {
                        if working.contains(&backend) { replica(tablet, backend) } else { Replica::Bad }
                    };
                    Scan::new(state, database, &seen, last, Instant::now())
                });
                self.0.insert(database.id, scan);
            }
        }
    }
}

impl Scan {
    fn new(
        state: &State,
        database: &Database,
        replica: &dyn Fn(TabletId, BackendId) -> Replica,
        last: Option<&Scan>,
        at: Instant,
    ) -> Scan {
        let mut scan = Scan { at, lacking: BTreeMap::new(), found: Unreadable::default() };
        let lost = state.extensions().lost.tablets.get(&database.id);
        for table in database.tables.values() {
            for (partition, tablet) in
                table.tablets().filter(|(partition, _)| partition.visible_version > FIRST_VERSION)
            {
                let version = |backend: &BackendId| match replica(tablet.id, *backend) {
                    Replica::At(version) => Some(version),
                    Replica::Missing => Some(FIRST_VERSION),
                    // The backend has only just connected.
                    Replica::Unknown => Some(u64::MAX),
                    Replica::Bad => None,
                };
                let best = tablet.replicas.iter().filter_map(version).max();
                if best >= Some(partition.visible_version) || lost.is_some_and(|ids| ids.contains(&tablet.id)) {
                    continue;
                }
                let before =
                    last.and_then(|last| last.lacking.get(&tablet.id)).filter(|(was, _)| was.is_none() || best <= *was);
                let since = before.map_or(at, |(_, since)| *since);
                scan.lacking.insert(tablet.id, (best, since));
                if best.is_none() || at - since >= STUCK_AFTER {
                    scan.found.table.clone_from(&table.name);
                    (scan.found.tablets, scan.found.lasted) =
                        (scan.found.tablets + 1, scan.found.lasted.max(at - since));
                }
            }
        }
        scan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::World;

    #[test]
    fn a_replica_that_is_behind_counts_only_if_it_does_not_advance() {
        let state = World::backup().state;
        let mut database = state.find_database("d").unwrap().clone();
        database
            .tables
            .values_mut()
            .flat_map(|table| table.partitions.values_mut())
            .for_each(|one| one.visible_version = 9);
        for (reports, expected) in [
            ([Replica::Missing, Replica::At(7), Replica::At(8)], [false; 3]),
            ([Replica::At(8), Replica::At(8), Replica::At(9)], [false, true, false]),
            ([Replica::Unknown, Replica::Bad, Replica::Missing], [false, true, true]),
        ] {
            let (mut last, mut at) = (None, Instant::now());
            let found = reports.map(|report| {
                at += Duration::from_secs(10);
                let scan = Scan::new(&state, &database, &|_, _| report, last.as_ref(), at);
                last.insert(scan).found.tablets > 0
            });
            assert_eq!(found, expected, "{reports:?}");
        }
    }
}
