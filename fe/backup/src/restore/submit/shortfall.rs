//! Decides whether a point that ends before the requested time is refused, or restored with a warning. Pure.

use crate::dating::{Dating, Doubt};
use coffer_fe_meta::catalog::archive::Archive;
use coffer_fe_meta::catalog::history::{Entry, Previous};
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Table};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::Objects;
use coffer_proto::ids::{DbId, RepositoryId, TableId};
use coffer_repo::PackPrefix;
use coffer_repo::archive::{Ending, Located};
use coffer_repo::points::{DatabasePoints, RecoveryPoint};
use coffer_stdx::time::Lag;
use std::collections::BTreeSet;

/// A commit that is dated further ahead of the clock shows that the clock went back.
const MAX_AHEAD_MS: u64 = 2_000;

/// The warning of a restore that takes the whole archive, when no later change is known.
pub(crate) fn ends_at_last_record(at_ms: u64) -> String {
    format!("restores up to {}, the archive's last record", exact_time(at_ms))
}

pub(super) struct Shortfall<'a> {
    /// The metadata when the statement began. Later commits are not owed to it.
    pub(super) asked: &'a State,
    pub(super) repository: RepositoryId,
    pub(super) database: &'a DatabasePoints,
    pub(super) point: &'a RecoveryPoint,
    /// See [`coffer_repo::points::RecoveryPoints::later_but_dated_earlier`].
    pub(super) later: Option<&'a RecoveryPoint>,
    pub(super) archived: Option<&'a Located>,
    pub(super) objects: &'a Objects,
    pub(super) until_ms: Option<u64>,
    pub(super) has_fraction: bool,
    /// Whether the statement has named the point's snapshot.
    pub(super) is_named: bool,
    pub(super) now_ms: u64,
}

fn went_back(carry: &str, dated_ms: u64) -> String {
    format!(
        "the clock went back, so commits made by that time {carry} later ones. Use AS OF \"{}\" to include them",
        exact_time(dated_ms)
    )
}

/// The warning for a time that lies in one of the `lags`.
pub(crate) fn lag_warning(lags: &[Lag], until_ms: u64) -> Option<String> {
    let missing = Lag::including_time(lags, until_ms)
        .map(|ms| format!("{}, together with all others made up to that later time", went_back("may carry", ms)));
    let surplus = Lag::excluding_time(lags, until_ms).map(|ms| {
            format!(
                "the clock may have been behind, so later commits may carry earlier times. Use AS OF \"{}\" to leave them out",
                exact_time(ms)
            )
        });
    let why = missing.into_iter().chain(surplus).reduce(|one, other| format!("{one}; and {other}"))?;
    Some(format!("{why} (ignore this warning if that time gets it too)"))
}

impl Shortfall<'_> {
    /// The job's warnings.
    pub(super) fn judge(&self) -> Result<Vec<String>> {
        let damage = self.archived.and_then(|located| located.known_damage.as_ref());
        let mut warnings = Vec::from_iter(damage.map(|damage| format!("the archive has known damage: {damage}")));
        warnings.extend(self.judge_clock()?);
        warnings.extend(self.judge_order().into_iter().chain(self.judge_lags()));
        let shortfall = match self.archived {
            _ if self.until_ms == Some(self.at_ms()) => None,
            Some(located) => self.judge_range(located)?,
            None => self.judge_snapshot()?,
        };
        let plain = || {
            format!("restores up to {}, where its recovery point ends, without later changes", exact_time(self.at_ms()))
        };
        warnings.extend(shortfall.or_else(|| self.ends_early().then(plain)));
        Ok(warnings)
    }

    fn ends_early(&self) -> bool {
        self.until_ms.is_some_and(|until_ms| !self.point.contains(until_ms))
    }

    /// Fails unless the point is known to have every change up to the requested time. After the last record, only the
    /// cluster that is writing the archive knows that.
    pub(super) fn check_exact(&self) -> Result<()> {
        if self.point.misdated {
            return Err(Error::conflict(format!(
                "Cannot restore database '{}' exactly to that time: a wrong clock dated its best recovery point. See SHOW \
                 RECOVERY POINTS, or leave out the property exact",
                self.point.database
            )));
        }
        if let Some(why) = self.judge_order().or_else(|| self.judge_lags()) {
            return Err(Error::conflict(format!(
                "Cannot restore database '{}' exactly to that time: {why}. Leave out the property exact",
                self.point.database
            )));
        }
        let is_last = self.archived.is_some_and(|located| located.ending == Ending::LastRecord);
        let is_written = |archive: &Archive| {
            let is_next = |id: PackPrefix| archive.anchors.iter().any(|anchor| anchor.pack_prefix == id.to_string());
            self.is_continued_by(archive) || self.point.segments().next_back().is_some_and(is_next)
        };
        if !self.ends_early() || is_last && self.archives(self.asked).any(is_written) && !self.has_changed() {
            return Ok(());
        }
        let at = exact_time(self.point.end_ms);
        Err(Error::conflict(format!(
            "Cannot restore database '{}' exactly to that time: its best recovery point ends at {at}, and later changes may \
             be missing. Use AS OF \"{at}\", or leave out the property exact",
            self.point.database
        )))
    }

    /// Whether the archive's open segment is the point's last one.
    fn is_continued_by(&self, archive: &Archive) -> bool {
        let last = self.point.segments().next_back().map(|id| id.to_string());
        archive.segment.as_ref().is_some_and(|open| Some(&open.anchor.pack_prefix) == last.as_ref())
    }

    /// Fails if the state has records that this cluster did not write. `state` must be newer than the listing.
    pub(super) fn check_not_foreign(&self, state: &State) -> Result<()> {
        let Some((db, point)) = self.own().zip(self.archived.and_then(|located| located.point)) else { return Ok(()) };
        let is_foreign = |archive: &Archive| {
            // With pending changes, one more record may be stored but not yet logged.
            let unlogged = u64::from(state.history.unarchived_since(db, archive).is_some());
            archive.segment.as_ref().is_some_and(|open| {
                point.record.segment.to_string() == open.anchor.pack_prefix
                    && point.record.number > open.number + unlogged
            })
        };
        if !self.archives(state).any(is_foreign) {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "Cannot restore database '{}': its archive has changes that this cluster did not make, so a copy of it wrote \
             them, or its disks were rolled back. Use an earlier time, RESTORE SNAPSHOT, or another cluster",
            self.point.database
        )))
    }

    fn judge_range(&self, located: &Located) -> Result<Option<String>> {
        let at = exact_time(located.at_ms);
        match self.gap(located.at_ms, &located.ending) {
            Some(gap) if self.until_ms.is_some() || matches!(located.ending, Ending::Damage(_)) => {
                Err(Error::conflict(format!(
                    "Cannot restore database '{}' to that time: its archive {gap}. Use AS OF \"{at}\" for the last state before \
                 the gap; SHOW RECOVERY POINTS lists what can be restored",
                    self.point.database
                )))
            }
            Some(gap) => Ok(Some(format!("restores up to {at}: the archive {gap}"))),
            None if located.ending == Ending::Exact => {
                let is_doubtful = self.dating().of_point(self.point).is_doubtful(Doubt::SpansCorrection);
                if is_doubtful { self.check_unchanged().map(|()| None) } else { Ok(None) }
            }
            None => {
                self.check_unchanged()?;
                let more = if self.own().is_some() && self.archives(self.asked).next().is_none() && !self.is_copied_to()
                {
                    "; the continuous backup has ended, so any later changes are missing"
                } else if self.has_changed() {
                    "; later changes are not archived yet"
                } else {
                    ""
                };
                Ok(Some(ends_at_last_record(located.at_ms) + more))
            }
        }
    }

    fn judge_snapshot(&self) -> Result<Option<String>> {
        let (id, until_ms) = (&self.point.snapshot, self.until_ms.unwrap_or(u64::MAX));
        let Some((end_ms, ending)) = self.database.archive_end(until_ms) else {
            return Ok(self.until_ms.is_some().then(|| {
                format!(
                    "this repository has no archive of that time, so snapshot {id} is restored without later changes"
                )
            }));
        };
        if end_ms > self.at_ms()
            && self.database.points().iter().any(|one| one.is_range() && !one.misdated && one.contains(end_ms))
        {
            return Ok(Some(format!(
                "snapshot {id} is restored without later changes, although the archive reaches {}",
                exact_time(end_ms)
            )));
        }
        let resumes =
            self.database.points().iter().any(|one| one.is_range() && !one.misdated && one.start_ms > until_ms);
        if !resumes && self.archives(self.asked).next().is_some() {
            self.check_unchanged()?;
        }
        let ended =
            || (self.until_ms.is_some() && ending != Ending::Exact).then(|| format!("ends at {}", exact_time(end_ms)));
        Ok(self
            .gap(end_ms, &ending)
            .or_else(ended)
            .map(|gap| format!("the archive {gap}, so snapshot {id} is restored without later changes")))
    }

    /// Describes the gap, if any, after a range that has reached `at_ms`.
    fn gap(&self, at_ms: u64, ending: &Ending) -> Option<String> {
        let at = exact_time(at_ms);
        // An archive keeps its gap until the next snapshot, even if the damage was undone.
        let why = match ending {
            Ending::Gap(next_ms) => return Some(format!("has a gap from {at} to {}", exact_time(*next_ms))),
            Ending::Damage(why) => why,
            _ if self.archives(self.asked).any(|archive| archive.gap.is_none() || self.is_continued_by(archive)) => {
                return None;
            }
            Ending::LastRecord => &self.archives(self.asked).next()?.gap.as_ref()?.message,
            // A range that was written while the clock was ahead seems to go on after its timeline has ended.
            _ => {
                let ended = self.archives(self.asked).find(|archive| archive.segment.is_none())?.gap.as_ref()?;
                &Some(ended).filter(|gap| at_ms < gap.at_ms && Some(gap.at_ms) <= self.until_ms)?.message
            }
        };
        Some(format!("has a gap after {at} ({why})"))
    }

    fn check_unchanged(&self) -> Result<()> {
        if self.until_ms.is_none() || !self.has_changed() && !self.was_replaced() {
            return Ok(());
        }
        let schedules = self.asked.archives_in(self.repository).filter(|(db, ..)| Some(*db) == self.own());
        let remedy = match schedules.map(|(_, schedule, _)| schedule).min_by_key(|schedule| schedule.paused) {
            _ if self.was_replaced() => ", which is of an earlier database with that name".to_owned(),
            Some(schedule) if schedule.paused => {
                format!(", or run RESUME BACKUP SCHEDULE `{}` and try again", schedule.spec.name)
            }
            Some(_) => ", or try again when SHOW BACKUP SCHEDULES shows no ArchiveLag".to_owned(),
            None => String::new(),
        };
        Err(Error::conflict(format!(
            "Cannot restore database '{}' to that time: it had changes by then that are not archived. Use AS OF \"{}\" for \
             the latest state that the repository has{remedy}",
            self.point.database,
            exact_time(self.at_ms())
        )))
    }

    /// Whether this cluster knows that a requested object changed between the restored state and the requested time.
    fn has_changed(&self) -> bool {
        let Some(db) = self.own() else { return false };
        let (current, until_ms) = (self.asked.databases.get(&db), self.until_ms.unwrap_or(u64::MAX));
        let later = || self.entries().rev().take_while(|entry| entry.at_ms > self.at_ms());
        // An object counts under every name that it has had since.
        let mut names: Vec<(TableId, &str)> = Vec::new();
        if let Some(current) = current {
            names.extend(current.tables.values().map(|table| (table.id, table.name.as_str())));
            names.extend(current.views.values().map(|view| (view.id, view.name.as_str())));
        }
        names.extend(later().flat_map(|entry| &entry.previous).filter_map(|previous| match previous {
            Previous::Table { table, definition } => Some((*table, definition.as_ref()?.name.as_str())),
            Previous::View { view, definition } => Some((*view, definition.as_ref()?.name.as_str())),
            _ => None,
        }));
        let requested: BTreeSet<TableId> =
            names.into_iter().filter(|(_, name)| self.requests(name)).map(|(id, _)| id).collect();
        let changes = later().filter(|entry| entry.at_ms <= until_ms && !entry.drops_database());
        let is_journaled = changes.flat_map(|entry| &entry.previous).any(|previous| match previous {
            Previous::Version { table, .. }
            | Previous::Table { table, .. }
            | Previous::Partition { table, .. }
            | Previous::View { view: table, .. } => requested.contains(table),
            _ => false,
        });
        // The journal forgets what no archive waits for, but the versions still tell.
        let differs = |table: &Table| {
            let stored = self.archived?.meta.tables.iter().find(|stored| stored.id == table.id.0);
            let stored =
                stored.into_iter().flat_map(|stored| &stored.partitions).map(|one| (one.id, one.visible_version));
            let then = self.asked.table_at(current?, table, until_ms.min(self.now_ms), self.now_ms).ok()?;
            Some(!then.partitions.values().map(|one| (one.id.0, one.visible_version)).eq(stored))
        };
        let mut tables =
            current.into_iter().flat_map(|found| found.tables.values()).filter(|table| requested.contains(&table.id));
        is_journaled || self.archives(self.asked).next().is_none() && tables.any(|table| differs(table) == Some(true))
    }

    /// Whether another database of this cluster had the name at the requested time, and newer rows than the restored state.
    fn was_replaced(&self) -> bool {
        let found =
            self.own().zip(self.asked.find_database(&self.point.database)).filter(|(db, other)| other.id != *db);
        let Some(((_, other), until_ms)) = found.zip(self.until_ms) else { return false };
        let period = self.at_ms() + 1..=until_ms;
        let entries = || {
            self.asked
                .history
                .journal(other.id)
                .into_iter()
                .flat_map(|journal| journal.entries_from(0))
                .map(|(_, entry)| entry)
        };
        let renames = |entry: &Entry| entry.previous.iter().any(|previous| matches!(previous, Previous::Name(_)));
        let tables = other.tables.values().filter(|table| self.requests(&table.name));
        let mut loaded =
            tables.flat_map(|table| table.partitions.values()).filter(|one| one.visible_version > FIRST_VERSION);
        // Repeating a restore of a dropped database must not fail because of the rows that the first one brought.
        let is_restored = entries().next_back().is_some_and(Entry::brings_rows);
        !is_restored
            && !entries().any(|entry| entry.at_ms > until_ms && renames(entry))
            && (loaded.any(|one| period.contains(&one.visible_ms))
                || entries().any(|entry| period.contains(&entry.at_ms) && (entry.rows > 0 || renames(entry))))
    }

    fn requests(&self, name: &str) -> bool {
        match self.objects {
            Objects::All | Objects::OnKinds { .. } => true,
            Objects::On(named) => named.iter().any(|one| one.table == name),
            Objects::Exclude(named) => !named.iter().any(|one| one.table == name && one.partitions.is_empty()),
        }
    }

    /// Fails if a wrong clock has hidden the state that was meant, and warns if it may have.
    fn judge_clock(&self) -> Result<Option<String>> {
        if self.point.misdated {
            return Ok(Some(format!("a wrong clock gave the restored state its time, {}", exact_time(self.at_ms()))));
        }
        let refuse = |why: String| {
            Err(Error::conflict(format!("Cannot choose a state of database '{}': {why}", self.point.database)))
        };
        if let Some(ms) = self.postdated_commit() {
            return refuse(went_back("carry", ms));
        }
        let is_newer = |one: &RecoveryPoint| {
            one.corrected_ms.is_some_and(|ms| self.point.end_ms < ms && self.until_ms.is_none_or(|until| ms <= until))
        };
        let (points, until_ms) = (self.database.points(), self.until_ms.unwrap_or(u64::MAX));
        let claims = |one: &RecoveryPoint| one.misdated && one.end_ms > self.at_ms() && one.start_ms <= until_ms;
        let rivals = points.iter().filter(|one| claims(one) || is_newer(one));
        let Some(rival) = rivals.max_by_key(|one| (one.contains(until_ms), one.corrected_ms, one.end_ms)) else {
            return Ok(None);
        };
        let (span, label) =
            (format!("from {} to {}", exact_time(rival.start_ms), exact_time(rival.end_ms)), rival.snapshot.label());
        let is_meant = match self.until_ms {
            Some(until_ms) => self.dating().of_time(until_ms).has(Doubt::InFuture) && rival.contains(until_ms),
            None => is_newer(rival),
        };
        let remedy = format!(
            "\"from_snapshot\" = \"{label}\" with AS OF \"{}\" restores it",
            exact_time(if rival.contains(until_ms) { until_ms } else { rival.end_ms })
        );
        if is_meant && !self.is_named {
            return refuse(format!(
                "a wrong clock dated the best point {span}; {remedy}. Use AS OF \"{}\" for the latest state with a trusted time",
                exact_time(self.at_ms())
            ));
        }
        Ok(Some(format!("skipped the point {span}, because a wrong clock gave its times; {remedy}")))
    }

    /// The warning for a snapshot that only its date makes the newest, as after a clock that was ahead for days.
    fn judge_order(&self) -> Option<String> {
        let (label, own) = (self.later?.snapshot.label(), self.point.snapshot.label());
        Some(format!(
            "snapshot {label} was taken after {own}, but has an earlier date, because the clock went back; \
             \"from_snapshot\" = \"{label}\" restores it"
        ))
    }

    /// The time of the last commit to a requested table that was made by the requested time, but is dated in the future.
    fn postdated_commit(&self) -> Option<u64> {
        let (db, until_ms) = (self.archived.and(self.own())?, self.until_ms.filter(|ms| *ms != self.at_ms())?);
        self.entries().next_back().filter(|newest| newest.at_ms > self.now_ms + MAX_AHEAD_MS)?;
        let tables = self.asked.databases.get(&db)?.tables.values().filter(|table| self.requests(&table.name));
        tables.map(|table| self.asked.log_time(db, table.id, until_ms, self.now_ms)).max().filter(|ms| *ms > until_ms)
    }

    /// The warning for a time that lies in a lag of the clock, whose commits cannot be told apart by when they were made.
    /// The repository tells other clusters of the lags. The source also knows those that it has not stored yet.
    fn judge_lags(&self) -> Option<String> {
        let names_change = |ms: u64| ms == self.at_ms() || self.own().is_some_and(|db| self.asked.names_change(db, ms));
        let until_ms = self.until_ms.filter(|ms| !(self.has_fraction && names_change(*ms)))?;
        let own = self.own().into_iter().flat_map(|_| self.asked.history.clock().repository_lags());
        lag_warning(&Vec::from_iter(self.database.lags().copied().chain(own)), until_ms)
    }

    fn dating(&self) -> Dating<'_> {
        Dating::at(self.asked, self.now_ms)
    }

    fn at_ms(&self) -> u64 {
        self.archived.map_or(self.point.start_ms, |located| located.at_ms)
    }

    /// The database's id, if it is this cluster's.
    fn own(&self) -> Option<DbId> {
        (self.point.cluster_id == self.asked.cluster_id).then_some(DbId(self.point.database_id))
    }

    /// Whether a schedule copies the database's archive to this repository.
    fn is_copied_to(&self) -> bool {
        let Some((db, repository)) = self.own().zip(self.asked.repositories.get(&self.repository)) else {
            return false;
        };
        let mut schedules = self.asked.extensions().schedule_copies.iter();
        schedules.any(|(id, copies)| copies.target == repository.name && self.asked.history.archive(db, id).is_some())
    }

    fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        let journal = self.own().and_then(|db| self.asked.history.journal(db));
        journal.into_iter().flat_map(|journal| journal.entries_from(0)).map(|(_, entry)| entry)
    }

    fn archives<'s>(&self, state: &'s State) -> impl Iterator<Item = &'s Archive> + use<'s> {
        let own = self.own();
        state.archives_in(self.repository).filter(move |(db, ..)| Some(*db) == own).map(|(.., archive)| archive)
    }
}
