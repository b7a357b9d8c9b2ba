//! Which snapshots may disappear, by the rules in `docs/sql/create-backup-schedule.md`.

use super::history::Tables;
use super::snapshots::Snapshot;
use super::{FAR_AHEAD_MS, MAX_SKEW_MS, Model};
use std::collections::BTreeSet;

/// Each `keep_` property, and a format that is equal for two times in one of its periods.
pub(crate) const RULES: [(&str, Option<&str>); 6] = [
    ("last", None),
    ("hourly", Some("%F %H")),
    ("daily", Some("%F")),
    ("weekly", Some("%G %V")),
    ("monthly", Some("%Y %m")),
    ("yearly", Some("%Y")),
];

const KEEP_AFTER_LOSS_MS: u64 = 7 * 86_400_000;

/// The count for each of the [`RULES`], or 0. Without any, everything stays.
pub(crate) type Keep = [u64; 6];

#[derive(Debug, Clone)]
pub(crate) struct Policy {
    pub(crate) keep: Keep,
    /// `copy_to` is set.
    pub(crate) copies: bool,
    pub(crate) copy_keep: Keep,
    /// `keep_after_loss` has its default.
    pub(crate) keeps_after_loss: bool,
    /// `continuous_retention`, if the schedule has an archive.
    pub(crate) archive_ms: Option<u64>,
    pub(crate) sent_ms: u64,
    /// When a later policy was acknowledged.
    pub(crate) replaced_ms: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Schedule {
    pub(crate) cluster: &'static str,
    pub(crate) repository: &'static str,
    pub(crate) zone_hours: i8,
    pub(crate) policies: Vec<Policy>,
    /// A metadata import has made it forget some of its runs.
    pub(crate) was_rolled_back: bool,
}

/// Why a snapshot may be gone.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    Dropped,
    Expired,
    Excused(&'static str),
    Forbidden(&'static str),
}

fn has_rows(tables: &Tables) -> bool {
    tables.values().any(|rows| !rows.is_empty())
}

impl Schedule {
    /// The policy that was sent last.
    pub(crate) fn policy(&self) -> &Policy {
        self.policies.last().expect("a schedule gets its first policy before its CREATE is sent")
    }

    /// Whether `keep` selects a snapshot, given the dates of the later ones in its series.
    pub(crate) fn keeps(&self, keep: &Keep, dated_ms: u64, later: &[u64]) -> bool {
        let zone = jiff::tz::TimeZone::fixed(jiff::tz::offset(self.zone_hours));
        let period = |format: &str, ms: u64| {
            let time = jiff::Timestamp::from_millisecond(ms.cast_signed()).expect("a date");
            time.to_zoned(zone.clone()).strftime(format).to_string()
        };
        let selects = |((_, format), count): (&(&str, Option<&str>), &u64)| match format {
            None => (later.len() as u64) < *count,
            Some(format) => {
                let periods: BTreeSet<String> = later.iter().map(|ms| period(format, *ms)).collect();
                (periods.len() as u64) < *count && !periods.contains(&period(format, dated_ms))
            }
        };
        later.is_empty() || *keep == Keep::default() || RULES.iter().zip(keep).any(selects)
    }

    pub(crate) fn keep_in(&self, repository: &str, policy: &Policy) -> Keep {
        if repository == self.repository { policy.keep } else { policy.copy_keep }
    }
}

impl Model {
    fn schedule_of(&self, snapshot: &Snapshot) -> Option<&Schedule> {
        self.schedules.get(snapshot.scheduled()?.0)
    }

    /// Whether one schedule took both, of one database.
    fn are_in_one_series(&self, one: &Snapshot, other: &Snapshot) -> bool {
        one.scheduled().map(|(schedule, _)| schedule) == other.scheduled().map(|(schedule, _)| schedule)
            && one.is_global() == other.is_global()
            && self.database_of(&one.label) == self.database_of(&other.label)
    }

    /// The snapshots of its series that followed this one, in its repository.
    fn later_in_series(&self, snapshot: &Snapshot) -> Vec<&Snapshot> {
        let taken_ms = |one: &Snapshot| self.original(&one.label).map(|original| original.written_ms);
        let beside = self.snapshots.iter().filter(|other| other.repository == snapshot.repository);
        beside.filter(|other| self.are_in_one_series(snapshot, other) && taken_ms(other) > taken_ms(snapshot)).collect()
    }

    /// The snapshots of a schedule that nothing keeps any more: not its last policy, a hold, or being the newest with rows.
    /// A copy counts only if the backup was taken under that policy, because others may have come by a COPY statement.
    pub(crate) fn surplus(&self, name: &str) -> Vec<&str> {
        let schedule = &self.schedules[name];
        let policy = schedule.policy();
        let is_owned = |one: &Snapshot| {
            one.repository == schedule.repository
                || self.original(&one.label).is_some_and(|original| original.dated_ms > policy.sent_ms + MAX_SKEW_MS)
        };
        let is_surplus = |snapshot: &Snapshot| {
            let keep = schedule.keep_in(snapshot.repository, policy);
            let mut later = self.later_in_series(snapshot);
            later.retain(|other| other.exists());
            let is_empty = self.contents_of(&snapshot.label).is_some_and(|contents| !contents.iter().any(has_rows));
            let has_rows = |one: &&Snapshot| self.contents_of(&one.label).iter().flatten().all(has_rows);
            let dates: Vec<u64> = later.iter().map(|other| other.dated_ms).collect();
            !schedule.keeps(&keep, snapshot.dated_ms, &dates) && (is_empty || later.iter().any(has_rows))
        };
        let own = self.snapshots.iter().filter(|one| one.scheduled().is_some_and(|(schedule, _)| schedule == name));
        own.filter(|one| is_owned(one) && one.exists() && !one.has_hold_object)
            .filter(|one| self.knows_series_of(one) && is_surplus(one))
            .map(|one| one.label.as_str())
            .collect()
    }

    /// Whether this is certainly the snapshot before the first sudden loss of a table's rows in its series. Later losses
    /// may be ignored, so the model requires nothing for them.
    fn precedes_first_loss(&self, snapshot: &Snapshot, at_ms: u64) -> bool {
        let originals = self.snapshots.iter().filter(|one| !one.is_copy);
        let series: Vec<&Snapshot> = originals.filter(|one| self.are_in_one_series(one, snapshot)).collect();
        let Some(at) = series.iter().position(|one| one.label == snapshot.label) else { return false };
        let Some(next) = series.get(at + 1).filter(|next| at_ms < next.written_ms + KEEP_AFTER_LOSS_MS / 2) else {
            return false;
        };
        let counts = |one: &Snapshot, kind: &str| -> Vec<usize> {
            let rows = |tables: &Tables| {
                tables.iter().find(|(name, _)| name.starts_with(kind)).map_or(0, |(_, rows)| rows.len())
            };
            self.contents_of(&one.label).iter().flatten().map(rows).collect()
        };
        let is_first_loss = |kind: &str| {
            let grew = |pair: &[&Snapshot]| counts(pair[0], kind).iter().max() <= counts(pair[1], kind).iter().min();
            let left = counts(next, kind).into_iter().max().map(|rows| 2 * rows);
            series[..=at].windows(2).all(grew) && left < counts(snapshot, kind).into_iter().min()
        };
        series[..=at + 1].iter().all(|one| one.finished && !one.drop_sent)
            && ["events", "stock"].into_iter().any(is_first_loss)
    }

    /// Why a schedule had to keep a snapshot that it removed, if it had to.
    fn reason_to_keep(&self, schedule: &Schedule, snapshot: &Snapshot, at_ms: u64) -> Option<Removal> {
        // A pass that has begun may still count a snapshot that is gone, and follow a policy that is replaced.
        let lingers = |ended_ms: Option<u64>| ended_ms.is_none_or(|ended| self.storms.may_linger(ended, at_ms));
        let mut later = self.later_in_series(snapshot);
        later.retain(|other| other.written_ms <= at_ms && lingers(other.removed_ms));
        let contents = |one: &Snapshot| self.contents_of(&one.label).unwrap_or_default();
        let is_ahead = |one: &Snapshot| one.dated_ms > one.written_ms + FAR_AHEAD_MS;
        let dates: Vec<u64> = later.iter().filter(|other| !is_ahead(other)).map(|other| other.dated_ms).collect();
        let policies = schedule.policies.iter().filter(|policy| policy.sent_ms <= at_ms && lingers(policy.replaced_ms));
        let keeps: Vec<Keep> = policies.map(|policy| schedule.keep_in(snapshot.repository, policy)).collect();
        let by_count = |keep: &Keep| *keep == Keep::default() || (later.len() as u64) < keep[0].max(1);
        let dates_are_right = !self.dates_may_mislead && !is_ahead(snapshot);
        let watches_losses =
            schedule.policies.iter().all(|policy| policy.keeps_after_loss) && !schedule.was_rolled_back;
        if keeps.iter().all(|keep| schedule.keeps(keep, snapshot.dated_ms, &dates)) {
            return Some(match dates_are_right || keeps.iter().all(by_count) {
                true => Removal::Forbidden("its policy keeps it"),
                false => Removal::Excused("a snapshot has expired early under a wrong clock"),
            });
        }
        if snapshot.is_global() {
            return None;
        }
        if contents(snapshot).iter().all(has_rows) && !later.iter().any(|other| contents(other).iter().any(has_rows)) {
            return Some(Removal::Forbidden("it was the newest with rows"));
        }
        let is_before_loss = watches_losses
            && self.clock_error_ms <= MAX_SKEW_MS
            && !snapshot.is_copy
            && self.precedes_first_loss(snapshot, at_ms);
        is_before_loss.then_some(Removal::Forbidden("it was the last before a sudden loss"))
    }

    pub(crate) fn judge_removal(&self, snapshot: &Snapshot, at_ms: u64) -> Removal {
        // A backup that does not finish withdraws its snapshot; a copy stays. The model does not see a scheduled global
        // snapshot finish, but a withdrawal comes soon, and without a later run.
        let has_stayed = !self.storms.may_linger(snapshot.written_ms, at_ms)
            || self.later_in_series(snapshot).iter().any(|later| later.written_ms <= at_ms);
        let is_owed = snapshot.finished || snapshot.is_copy || (snapshot.is_global() && snapshot.marked && has_stayed);
        let removal = match self.schedule_of(snapshot) {
            _ if is_owed && snapshot.was_held_at(at_ms) => return Removal::Forbidden("it was held"),
            _ if snapshot.drop_sent => Removal::Dropped,
            None => Removal::Forbidden("no schedule took it"),
            Some(_) if !self.knows_series_of(snapshot) => {
                Removal::Excused("a snapshot has expired whose database the model does not know")
            }
            Some(schedule) => match self.reason_to_keep(schedule, snapshot, at_ms) {
                None => Removal::Expired,
                Some(_) if self.has_rot(snapshot.repository) => {
                    Removal::Excused("a snapshot that may be damaged has expired early")
                }
                Some(removal) => removal,
            },
        };
        match removal {
            Removal::Forbidden(_) if !is_owed => {
                Removal::Excused("a snapshot is gone whose job was not seen to finish")
            }
            removal => removal,
        }
    }

    fn knows_series_of(&self, snapshot: &Snapshot) -> bool {
        snapshot.is_global() || (self.database_of(&snapshot.label).is_some() && !self.has_unknown_neighbour(snapshot))
    }

    /// Whether a rename leaves it open which database another snapshot of the schedule belongs to.
    fn has_unknown_neighbour(&self, snapshot: &Snapshot) -> bool {
        let Some((schedule, _)) = snapshot.scheduled() else { return false };
        let is_open = |other: &Snapshot| {
            let is_live =
                |name| self.databases.iter().flat_map(|one| one.during(0, u64::MAX)).any(|state| state.name == name);
            other.scheduled().is_some_and(|(taker, name)| {
                taker == schedule && self.database_of(&other.label).is_none() && is_live(name)
            })
        };
        self.snapshots.iter().any(is_open)
    }
}
