//! Which snapshots may disappear, by the rules in `docs/sql/create-backup-schedule.md`.

use super::damage::Damage;
use super::history::{Database, Tables, has_rows};
use super::objects::Segment;
use super::policy::{KEEP_AFTER_LOSS_MS, Keep, Policy, Schedule};
use super::snapshots::Snapshot;
use super::{FAR_AHEAD_MS, MAX_SKEW_MS, Model};

/// Why a snapshot may be gone.
#[derive(Debug)]
pub(crate) enum Removal {
    Dropped,
    Expired,
    /// It would have had to stay, were it not for this damage in it.
    Damaged(Damage),
    Excused(&'static str),
    Forbidden(&'static str),
}

impl Model {
    fn schedule_of(&self, snapshot: &Snapshot) -> Option<&Schedule> {
        self.schedules.get(snapshot.scheduled()?.0)
    }

    /// Whether one schedule took both, of one database.
    pub(super) fn are_in_one_series(&self, one: &Snapshot, other: &Snapshot) -> bool {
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

    /// Whether a snapshot may have less than half of a table's rows in an earlier one of its series.
    pub(crate) fn may_have_lost_rows(&self, label: &str) -> bool {
        self.original(label).is_some_and(|snapshot| {
            let mut earlier = self
                .snapshots
                .iter()
                .filter(|one| one.written_ms < snapshot.written_ms && self.are_in_one_series(one, snapshot));
            !self.knows_series_of(snapshot) || earlier.any(|one| self.may_have_shrunk(one, snapshot))
        })
    }

    /// Whether a table of `before` may be gone in `after`, or have less than half of its rows there.
    pub(crate) fn may_have_shrunk(&self, before: &Snapshot, after: &Snapshot) -> bool {
        let contents = |one: &Snapshot| self.contents_of(&one.label).unwrap_or_default();
        let (before, after) = (contents(before), contents(after));
        before.iter().flatten().any(|(table, rows)| {
            after.iter().any(|later| later.get(table).is_none_or(|left| 2 * left.len() < rows.len()))
        })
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
        series[..=at + 1].iter().all(|one| one.finished && !one.drop_sent() && !one.info.is_partial)
            && ["events", "stock"].into_iter().any(is_first_loss)
    }

    /// Whether this or an earlier copy of the snapshot in its repository was verified by then.
    pub(super) fn may_be_verified(&self, snapshot: &Snapshot, at_ms: u64) -> bool {
        self.verified_ms.get(&(snapshot.repository, snapshot.label.clone())).is_some_and(|ms| *ms <= at_ms)
    }

    /// Whether the snapshot was verified by then, and nothing has ever put it in doubt.
    pub(super) fn is_verified(&self, snapshot: &Snapshot, at_ms: u64) -> bool {
        let may_be_unconfirmed =
            snapshot.is_copy && self.storms.disturbed(snapshot.written_ms, snapshot.written_ms + 1_000);
        self.may_be_verified(snapshot, at_ms)
            && !self.may_be_verified(snapshot, snapshot.written_ms)
            && !snapshot.info.is_partial
            && !self.has_other_damage
            && self.damage_of(snapshot, 0).is_none()
            && !may_be_unconfirmed
    }

    /// When a deleter began to remove a snapshot that was gone at `at_ms`.
    fn doomed_ms(&self, snapshot: &Snapshot, at_ms: u64) -> u64 {
        let marked_ms = self.first_written_ms(snapshot.repository, &format!("__ss_{}/__drop_", snapshot.label));
        marked_ms.map_or(at_ms, |marked_ms| marked_ms.min(at_ms))
    }

    /// How many of the `later` snapshots, oldest first, a pass had to find damaged before it expired one at `at_ms`.
    /// It reads the metadata of each successor and lists its packs, unless the newest has the same partition versions.
    fn damaged_successors(&self, later: &[&Snapshot], at_ms: u64) -> usize {
        let fails_check = |at: &usize| {
            let (successor, newer) = (later[*at], &later[at + 1..]);
            let is_evident = |damage: &Damage| {
                let is_in_layers = successor.sharing.layer_packs.contains(&damage.path);
                // In a storm, a pass that began before the damage may outlast the next run.
                let precedes_pass =
                    self.storms.calm_for_ms(damage.from_ms) > 0 || !self.storms.may_linger(damage.from_ms, at_ms);
                successor.needs.contains(&damage.path)
                    && (!damage.is_in_pack() || (damage.is_lost && !is_in_layers))
                    && precedes_pass
                    && newer.iter().any(|one| damage.from_ms < one.written_ms)
            };
            newer.iter().all(|one| one.info.versions != successor.info.versions)
                && self.damage_in(successor.repository, at_ms).any(is_evident)
        };
        (0..later.len()).take_while(fails_check).count()
    }

    /// Why a schedule had to keep a snapshot that it removed, if it had to.
    fn reason_to_keep(&self, schedule: &Schedule, snapshot: &Snapshot, at_ms: u64) -> Option<Removal> {
        // A pass that has begun may still count a snapshot that is gone, and follow a policy that is replaced.
        let lingers = |ended_ms: Option<u64>| ended_ms.is_none_or(|ended| self.storms.may_linger(ended, at_ms));
        let mut later = self.later_in_series(snapshot);
        later.retain(|other| other.written_ms <= at_ms && lingers(other.removed_ms));
        // A snapshot with known damage does not count.
        later.retain(|other| {
            let known = self.known_damage_of(other, schedule.cluster, at_ms);
            known.is_none_or(|damage| damage.reports.iter().any(|report| lingers(Some(report.seen_ms))))
        });
        later.sort_by_key(|other| self.original(&other.label).map(|original| original.written_ms));
        // After a metadata import, the numbers of the runs may give another order.
        let damaged = match schedule.was_rolled_back {
            true => 0,
            false => self.damaged_successors(&later, self.doomed_ms(snapshot, at_ms)),
        };
        later.drain(..damaged);
        let contents = |one: &Snapshot| self.contents_of(&one.label).unwrap_or_default();
        let is_ahead = |one: &Snapshot| one.dated_ms > one.written_ms + FAR_AHEAD_MS;
        let dates: Vec<u64> = later.iter().filter(|other| !is_ahead(other)).map(|other| other.info.taken_ms).collect();
        let policies = schedule.policies.iter().filter(|policy| policy.sent_ms <= at_ms && lingers(policy.replaced_ms));
        let keeps: Vec<Keep> = policies.map(|policy| schedule.keep_in(snapshot.repository, policy)).collect();
        let by_count = |keep: &Keep| *keep == Keep::default() || (later.len() as u64) < keep[0].max(1);
        let dates_are_right = !self.dates_may_mislead && !is_ahead(snapshot);
        let watches_losses = schedule.policies.iter().all(Policy::keeps_after_loss) && !schedule.was_rolled_back;
        if keeps.iter().all(|keep| schedule.keeps(keep, snapshot.info.taken_ms, &dates)) {
            return Some(match dates_are_right || keeps.iter().all(by_count) {
                true if damaged > 0 => Removal::Forbidden("its successor is damaged"),
                true => Removal::Forbidden("its policy keeps it"),
                false => Removal::Excused("a snapshot has expired early under a wrong clock"),
            });
        }
        // A pass that expires it has listed the repository after the next snapshot arrived.
        let next_ms = later.iter().map(|other| other.written_ms).min().unwrap_or(0);
        let mut in_force =
            schedule.policies.iter().filter(|policy| policy.sent_ms <= at_ms && lingers(policy.replaced_ms));
        if in_force.all(Policy::verifies)
            && self.is_verified(snapshot, next_ms)
            && !later.iter().any(|other| self.may_be_verified(other, at_ms))
        {
            return Some(Removal::Forbidden("it was the last that was verified"));
        }
        if snapshot.is_global() {
            return None;
        }
        if contents(snapshot).iter().all(has_rows) && !later.iter().any(|other| contents(other).iter().any(has_rows)) {
            return Some(Removal::Forbidden("it was the newest with rows"));
        }
        if !snapshot.info.is_partial && later.iter().all(|other| other.info.is_partial) {
            return Some(Removal::Forbidden("it was the last with all tablets"));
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
            _ if snapshot.drop_sent() => Removal::Dropped,
            None => Removal::Forbidden("no schedule took it"),
            Some(_) if self.had_damaged_results(snapshot.repository, self.doomed_ms(snapshot, at_ms)) => {
                Removal::Forbidden("the verification results were unreadable")
            }
            Some(_) if !self.knows_rivals_of(snapshot) => {
                Removal::Excused("a snapshot has expired whose database the model does not know")
            }
            Some(schedule) => match self.reason_to_keep(schedule, snapshot, at_ms) {
                None => Removal::Expired,
                Some(removal) => {
                    let damage = self.damage_of(snapshot, at_ms).filter(|damage| damage.from_ms <= at_ms);
                    damage.map_or(removal, Removal::Damaged)
                }
            },
        };
        match removal {
            Removal::Forbidden(_) if !is_owed => {
                Removal::Excused("a snapshot is gone whose job was not seen to finish")
            }
            removal => removal,
        }
    }

    /// The folder of a segment that began to expire while its repository's verification results were unreadable.
    pub(crate) fn expired_without_results(&self, repository: &str) -> Option<&str> {
        let is_forbidden = |segment: &Segment<'_>| {
            let marked_ms = self.first_written_ms(repository, &format!("{}expired", segment.folder));
            marked_ms.or(segment.object.removed_ms).is_some_and(|at_ms| self.had_damaged_results(repository, at_ms))
        };
        self.segments(repository).into_iter().find(is_forbidden).map(|segment| segment.folder)
    }

    /// Whether the model knows exactly which snapshots retention compares with this one.
    pub(super) fn knows_series_of(&self, snapshot: &Snapshot) -> bool {
        let own = self.database_of(&snapshot.label);
        self.knows_rivals_of(snapshot) && !self.scattered_databases(snapshot).any(|at| Some(at) == own)
    }

    /// Whether only snapshots of its own database can displace this one.
    fn knows_rivals_of(&self, snapshot: &Snapshot) -> bool {
        let Some(own) = self.database_of(&snapshot.label) else { return snapshot.is_global() };
        let shares_name =
            |one: usize, other: usize| one != other && self.databases[one].has_shared_name(&self.databases[other]);
        let mixes = |scattered: usize| {
            let mut others = 0..self.databases.len();
            shares_name(scattered, own) || (scattered == own && others.any(|other| shares_name(own, other)))
        };
        !self.scattered_databases(snapshot).any(mixes) && !self.has_unknown_neighbour(snapshot)
    }

    /// The databases that were both renamed and dropped, if the snapshot's schedule is FOR ALL DATABASES. It gives each
    /// snapshot of a dropped database to the one that has the snapshot's name by then.
    fn scattered_databases(&self, snapshot: &Snapshot) -> impl Iterator<Item = usize> {
        let cluster = self.schedule_of(snapshot).filter(|one| one.is_for_all).map(|one| one.cluster);
        let is_scattered = move |one: &Database| Some(one.cluster) == cluster && one.was_dropped() && one.was_renamed();
        (0..self.databases.len()).filter(move |at| is_scattered(&self.databases[*at]))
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
