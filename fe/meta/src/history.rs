//! Reads the journal: a table's past state, and the versions that backends must keep.

use crate::catalog::archive::Archive;
use crate::catalog::database::Database;
use crate::catalog::history::{Entry, Journal, Previous, retention_ms, retention_or_default_ms};
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::schedule::Schedule;
use crate::catalog::table::{FIRST_VERSION, Partition, Table};
use crate::error::{Error, Result};
use crate::feature_version;
use crate::state::State;
use coffer_proto::ids::{DbId, PartitionId, RepositoryId, TableId};
use coffer_stdx::time::Lag;
use std::collections::{BTreeMap, BTreeSet};

/// How far ahead of this frontend's clock a time may be. A time without a fraction includes its whole second.
const MAX_AHEAD_MS: u64 = 5_000;

/// Formats a time in UTC with milliseconds, in a form that AS OF accepts in any session.
pub fn exact_time(ms: u64) -> String {
    let micros = i64::try_from(ms.saturating_mul(1_000)).unwrap_or(i64::MAX);
    format!("{} UTC", coffer_table::calendar::format_datetime(micros, 3))
}

impl State {
    /// Whether a new snapshot needs a [`LOG_ID`](coffer_stdx::snapshot_keys::LOG_ID). Once the clock has gone back, dates no
    /// longer give the order of snapshots. Recovered metadata may have lost such a step, although the repositories know of it.
    pub fn needs_log_ids(&self) -> bool {
        let may_have_stepped_back = self.history.clock.ids_while_behind.start > 0 || self.recovery.epoch() > 0;
        self.rules >= feature_version::COMPARISONS && may_have_stepped_back
    }

    /// The table with the partitions and versions that it had at `at_ms`, and its current columns and replicas.
    pub fn table_at(&self, database: &Database, table: &Table, at_ms: u64, now_ms: u64) -> Result<Table> {
        let refuse = |why: &str| {
            Err(Error::invalid(format!("Cannot read table '{}' as of {}: {why}", table.name, exact_time(at_ms))))
        };
        if self.attachments.contains_key(&database.id) {
            return refuse("an attached snapshot has no history; leave out FOR TIME AS OF");
        }
        if self.rules < feature_version::UNDO {
            return refuse("history begins once all frontends are upgraded; see SHOW FRONTENDS");
        }
        if at_ms > now_ms.max(self.history.clock_ms).max(self.history.clock.issued_ms) + MAX_AHEAD_MS {
            return refuse(&format!("it is only {}; check the time zone", exact_time(now_ms)));
        }
        let at_ms = self.log_time(database.id, table.id, at_ms, now_ms);
        let earliest_ms = self.earliest_ms(database, table, now_ms);
        if at_ms < earliest_ms {
            return refuse(&format!(
                "the earliest time in its history is {}; for an earlier one, use RESTORE DATABASE ... AS OF",
                exact_time(earliest_ms)
            ));
        }
        let mut past = table.clone();
        for entry in self.changes_of(database.id, table.id).take_while(|entry| entry.at_ms > at_ms) {
            entry.of_table(table.id).for_each(|previous| previous.revert_partition(&mut past.partitions));
        }
        for partition in past.partitions.values_mut() {
            if let Some(current) = self.partition_of(table, partition.id) {
                partition.tablets.clone_from(&current.tablets);
            }
        }
        Ok(past)
    }

    /// While the clock is behind the log, changes carry future times. A time on that clock includes those made until
    /// then, unless SHOW HISTORY prints it for some change.
    pub fn log_time(&self, db: DbId, table: TableId, at_ms: u64, now_ms: u64) -> u64 {
        let later = || self.changes_of(db, table).take_while(|entry| entry.at_ms >= at_ms);
        if at_ms > now_ms + 1_000 || later().any(|entry| entry.at_ms <= at_ms + 1) {
            return at_ms;
        }
        let made = later().find(|entry| entry.at_ms > now_ms && entry.at_ms.saturating_sub(entry.ahead_ms) <= at_ms);
        made.map_or(at_ms, |entry| entry.at_ms)
    }

    /// Fails if the table's rows at `at_ms` depend on whether the clock was wrong. `has_fraction` says that the time was given
    /// with milliseconds, so that it may be one from SHOW HISTORY.
    pub fn check_no_lag(&self, db: DbId, table: &Table, at_ms: u64, has_fraction: bool) -> Result<()> {
        let lags = self.history.clock.lags();
        let (later_ms, earlier_ms) = (Lag::including_time(lags, at_ms), Lag::excluding_time(lags, at_ms));
        if later_ms.or(earlier_ms).is_none() || has_fraction && self.names_change(db, at_ms) {
            return Ok(());
        }
        let between = |from_ms: u64, to_ms: u64| {
            let times = self.changes_of(db, table.id).map(|entry| entry.at_ms);
            times.skip_while(move |ms| *ms > to_ms).take_while(move |ms| *ms > from_ms)
        };
        let missing = later_ms.and_then(|later_ms| between(at_ms, later_ms).next()).map(|last_ms| {
            format!(
                "the clock went back, so changes made by that time may carry later ones. Use AS OF \"{}\" to include them",
                exact_time(last_ms)
            )
        });
        let surplus = earlier_ms.and_then(|earlier_ms| between(earlier_ms, at_ms).last()).map(|first_ms| {
            format!(
                "the clock may have been behind, so later changes may carry earlier times. Use AS OF \"{}\" to leave them out",
                exact_time(first_ms - 1)
            )
        });
        let Some(why) = missing.into_iter().chain(surplus).reduce(|one, other| format!("{one}; and {other}")) else {
            return Ok(());
        };
        Err(Error::invalid(format!(
            "Cannot read table '{}' as of {}: {why}. Any time from SHOW HISTORY works too",
            table.name,
            exact_time(at_ms)
        )))
    }

    /// Whether SHOW HISTORY prints `at_ms` as the time of one of the database's changes, or as the moment before it. Such
    /// a time means a place in the log, whatever the clock showed.
    pub fn names_change(&self, db: DbId, at_ms: u64) -> bool {
        let entries = self.history.journal(db).into_iter().flat_map(|journal| journal.entries.values().rev());
        entries.take_while(|entry| entry.at_ms >= at_ms).any(|entry| entry.at_ms <= at_ms + 1)
    }

    /// The earliest time at which the table can be read.
    pub fn earliest_ms(&self, database: &Database, table: &Table, now_ms: u64) -> u64 {
        let is_erased = |(id, version)| {
            version > FIRST_VERSION
                && (self.partition_of(table, id).is_none() || self.history.renamed_keys(table, id).is_some())
        };
        let mut changes = self.changes_of(database.id, table.id);
        let erasure = changes.find(|entry| entry.of_table(table.id).filter_map(Previous::version).any(is_erased));
        self.window_start_ms(database.id, table.id, now_ms).max(erasure.map_or(0, |entry| entry.at_ms))
    }

    /// The journaled loads and TRUNCATEs after `at_ms` that changed a partition whose name `counts`.
    pub fn commits_after(&self, db: DbId, table: &Table, at_ms: u64, counts: impl Fn(&str) -> bool) -> u64 {
        let (mut counted, mut commits) =
            (BTreeSet::from_iter(table.partitions.values().filter(|one| counts(&one.name)).map(|one| one.id)), 0);
        for entry in self.changes_of(db, table.id).take_while(|entry| entry.at_ms > at_ms) {
            let mut is_commit = false;
            for previous in entry.of_table(table.id) {
                match previous {
                    Previous::Version { partition, .. } => is_commit |= counted.contains(partition),
                    Previous::Partition { definition: Some(old), .. }
                        if entry.author.kind == "TRUNCATE" && counts(&old.name) =>
                    {
                        counted.insert(old.id);
                        is_commit = true;
                    }
                    _ => {}
                }
            }
            commits += u64::from(is_commit);
        }
        commits
    }

    /// The journal entries of a table, newest first.
    pub fn changes_of(&self, db: DbId, table: TableId) -> impl Iterator<Item = &Entry> {
        let entries = self.history.journal(db).into_iter().flat_map(|journal| journal.entries.values().rev());
        entries.filter(move |entry| entry.of_table(table).next().is_some())
    }

    /// A partition of `table`, in the catalog or the recycle bin.
    pub fn partition_of<'a>(&'a self, table: &'a Table, id: PartitionId) -> Option<&'a Partition> {
        table.partitions.get(&id).or_else(|| match &self.bin.get(&id.0)?.what {
            Dropped::Partition { partition, .. } => Some(partition),
            Dropped::Database(_) | Dropped::Table { .. } | Dropped::View { .. } => None,
        })
    }

    /// Time travel needs the table's entries after this time.
    pub fn window_start_ms(&self, db: DbId, id: TableId, now_ms: u64) -> u64 {
        let Some((database, table)) = self.table_by_id(db, id) else { return u64::MAX };
        let began_ms = Some(self.history.began_ms).filter(|ms| *ms > 0).unwrap_or(now_ms);
        let start_ms = self.history.journal(db).and_then(|journal| journal.starts.get(&id)).copied().unwrap_or(0);
        self.history.clock.cutoff_ms(now_ms, retention_ms(database, table)).max(began_ms).max(start_ms)
    }

    /// Whether time travel, the archives and the list of recent statements can do without the oldest entry of a journal.
    pub(crate) fn is_oldest_expired(&self, db: DbId, journal: &Journal, now_ms: u64) -> bool {
        journal.entries_from(0).next().is_some_and(|(position, entry)| {
            position < journal.archived()
                && entry.tables().into_iter().all(|table| entry.at_ms < self.window_start_ms(db, table, now_ms))
                && !self.is_recent_drop(db, entry, now_ms)
        })
    }

    /// A dropped table has no history, but a restore to the moment before the DROP needs its time.
    fn is_recent_drop(&self, db: DbId, entry: &Entry, now_ms: u64) -> bool {
        let Some(database) = self.databases.get(&db).filter(|_| self.rules >= feature_version::LOSSES) else {
            return false;
        };
        let is_gone = |previous: &Previous| match previous {
            Previous::Table { table, definition: Some(_) } => !database.tables.contains_key(table),
            _ => false,
        };
        let retention_ms = retention_or_default_ms(database, None);
        retention_ms > 0
            && entry.at_ms >= self.history.clock.cutoff_ms(now_ms, retention_ms)
            && entry.previous.iter().any(is_gone)
    }

    /// Whether `UndoChange::Expire` would change anything.
    pub fn needs_expiry(&self, now_ms: u64) -> bool {
        let has_expired = |(db, journal): (&DbId, &Journal)| self.is_oldest_expired(*db, journal, now_ms);
        self.rules >= feature_version::UNDO
            && (self.history.began_ms == 0 || self.history.journals.iter().any(has_expired))
    }

    /// The oldest version of each `wanted` partition that may still be read. Unknown partitions are left out.
    pub fn floors(&self, wanted: &BTreeSet<PartitionId>, now_ms: u64) -> BTreeMap<PartitionId, u64> {
        let current = self.all_partitions().map(|placed| (placed.partition.id, placed.partition.visible_version));
        let mut floors: BTreeMap<PartitionId, u64> = current.filter(|(id, _)| wanted.contains(id)).collect();
        // A scheduled backup counts its rows when it commits.
        let running = self.backups.values().filter(|job| job.schedule.is_some() && !job.state.is_over());
        for (_, pinned) in running.flat_map(|job| job.loaded_partitions()) {
            floors.entry(pinned.id).and_modify(|floor| *floor = pinned.visible_version.min(*floor));
        }
        for (partition, version) in self.drilled_versions() {
            floors.entry(partition).and_modify(|floor| *floor = version.min(*floor));
        }
        let mut starts = BTreeMap::new();
        for (db, journal) in &self.history.journals {
            let archived = journal.archived();
            for (position, entry) in journal.entries_from(0) {
                let versions = entry.previous.iter().filter_map(|previous| previous.table().zip(previous.version()));
                for (table, (partition, version)) in versions.filter(|(_, (partition, _))| wanted.contains(partition)) {
                    let start_ms = *starts.entry(table).or_insert_with(|| self.window_start_ms(*db, table, now_ms));
                    if position >= archived || entry.at_ms > start_ms {
                        let floor = floors.entry(partition).or_insert(version);
                        *floor = version.min(*floor);
                    }
                }
            }
        }
        floors
    }

    /// The versions that running drills have yet to compare. One that has not read its snapshot yet may need any of its database.
    fn drilled_versions(&self) -> Vec<(PartitionId, u64)> {
        let mut found = Vec::new();
        for (id, drill) in &self.resilience.drills {
            let Some(job) = self.verifications.get(id).filter(|job| !job.is_over()) else { continue };
            found.extend(drill.pinned.iter().map(|(partition, version)| (*partition, *version)));
            let is_drilled = |db: DbId| match drill.db {
                Some(drilled) => drilled == db,
                None => self.recent_backups(db).any(|past| past.label == job.label()),
            };
            let databases = self.databases.values().filter(|one| drill.snapshot_partitions == 0 && is_drilled(one.id));
            let partitions = databases.flat_map(|one| one.tables.values()).flat_map(|table| table.partitions.keys());
            found.extend(partitions.map(|partition| (*partition, FIRST_VERSION)));
        }
        found
    }

    /// The archives that this cluster writes to a repository.
    pub fn archives_in(&self, repository: RepositoryId) -> impl Iterator<Item = (DbId, &Schedule, &Archive)> {
        let all = self.history.archives().filter_map(|(db, id, archive)| Some((db, self.schedules.get(id)?, archive)));
        all.filter(move |(_, schedule, _)| schedule.spec.repository == repository)
    }

    /// Partitions that were dropped or redefined while an archive lacked some of their rows.
    pub fn unarchived_partitions(&self) -> Vec<&Partition> {
        let (mut loaded, mut found) = (BTreeSet::new(), Vec::new());
        let entries = self.history.journals.values().flat_map(|journal| journal.entries_from(journal.archived()));
        for previous in entries.flat_map(|(_, entry)| &entry.previous) {
            match previous {
                Previous::Version { partition, .. } | Previous::Partition { partition, definition: None, .. } => {
                    loaded.insert(*partition);
                }
                Previous::Partition { definition: Some(old), .. } if loaded.contains(&old.id) => found.push(&**old),
                _ => {}
            }
        }
        found
    }
}
