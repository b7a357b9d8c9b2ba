//! What a retention pass must have removed, by `docs/sql/create-backup-schedule.md` and `docs/design/recovery-points.md`.
//!
//! The model does not see when a pass begins, only that it follows the newest snapshot of its series. So whatever has
//! protected something at any time since that snapshot was written may have kept it.

use super::history::has_rows;
use super::objects::Segment;
use super::policy::{KEEP_AFTER_LOSS_MS, Keep, Policy, Schedule};
use super::snapshots::Snapshot;
use super::statements::ANY_CLUSTER;
use super::{DAY_MS, LONG_JUMP_MS, MAX_SKEW_MS, Model};

/// A longer interval between two segments may count as an outage, which does not age the archive.
const MAX_SEGMENT_INTERVAL_MS: u64 = 8 * DAY_MS;

/// The time from the start of the first segment to that of the last.
fn age_ms(segments: &[Segment<'_>]) -> u64 {
    let intervals = segments.windows(2).map(|pair| pair[1].head.start_ms - pair[0].head.start_ms);
    intervals.filter(|ms| *ms <= MAX_SEGMENT_INTERVAL_MS).sum()
}

/// One database's snapshots by one schedule in one repository, at a time when the schedule had no work and no error.
pub(crate) struct Series<'a> {
    model: &'a Model,
    schedule: &'a Schedule,
    idle_ms: u64,
    /// Those that the schedule certainly owns, oldest first. Not empty.
    owned: Vec<&'a Snapshot>,
}

impl Model {
    /// The series in which a schedule's policy expires snapshots.
    pub(crate) fn series_of(&self, name: &str, idle_ms: u64) -> Vec<Series<'_>> {
        let (schedule, mut all) = (&self.schedules[name], Vec::<Series<'_>>::new());
        let mut stored = Vec::from_iter(self.snapshots.iter().filter(|one| {
            one.is_whole()
                && one.written_ms < idle_ms
                && one.scheduled().is_some_and(|(taker, _)| taker == name)
                && (one.is_global() || self.database_of(&one.label).is_some())
                && schedule
                    .policies_since(idle_ms)
                    .all(|policy| schedule.keep_in(one.repository, policy) != Keep::default())
                && self.certainly_owns(schedule, one)
        }));
        stored.sort_by_key(|one| one.info.taken_ms);
        for one in stored {
            let is_its = |series: &&mut Series<'_>| {
                series.newest().repository == one.repository && self.are_in_one_series(series.newest(), one)
            };
            match all.iter_mut().find(is_its) {
                Some(series) => series.owned.push(one),
                None => all.push(Series { model: self, schedule, idle_ms, owned: vec![one] }),
            }
        }
        all
    }

    /// A schedule does not own what a COPY statement has brought, or what a metadata import has made it forget.
    fn certainly_owns(&self, schedule: &Schedule, snapshot: &Snapshot) -> bool {
        if snapshot.repository == schedule.repository {
            // ADOPT SNAPSHOTS takes only the copies that are there already.
            let is_adopted = schedule.revived_ms.is_some_and(|ms| !snapshot.is_copy || snapshot.written_ms < ms);
            return is_adopted || !(snapshot.is_copy || schedule.was_rolled_back);
        }
        let taken_ms = self.original(&snapshot.label).map_or(0, |original| original.written_ms);
        let copies = [format!("COPY REPOSITORY {}", schedule.repository), format!("COPY SNAPSHOT {}", snapshot.label)];
        let may_be_manual = copies
            .iter()
            .flat_map(|part| self.sent(ANY_CLUSTER, part, 0))
            .any(|copy| copy.sent_ms < snapshot.written_ms);
        schedule.policies_since(taken_ms).all(Policy::copies)
            && (schedule.revived_ms.is_some_and(|ms| ms < taken_ms) || !(may_be_manual || schedule.was_rolled_back))
    }
}

impl std::fmt::Display for Series<'_> {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{:?} in {}", Vec::from_iter(self.owned.iter().map(|one| &one.label)), self.newest().repository)
    }
}

impl<'a> Series<'a> {
    fn newest(&self) -> &'a Snapshot {
        self.owned.last().expect("a series has a snapshot")
    }

    /// The last pass began after this time.
    fn since_ms(&self) -> u64 {
        self.newest().written_ms
    }

    /// Why the model cannot tell what the pass had to remove.
    pub(crate) fn doubt(&self) -> Option<&'static str> {
        let (model, newest) = (self.model, self.newest());
        let doubts = [
            (model.clock_error_ms > MAX_SKEW_MS, "a clock was wrong"),
            (model.clock_error_ms > 0 && self.has_dates_out_of_order(), "a clock went back between two runs"),
            (
                model.storms.skipped_since(newest.info.taken_ms - DAY_MS - MAX_SKEW_MS) > LONG_JUMP_MS,
                "a long jump of the clock is in doubt",
            ),
            (!model.knows_series_of(newest), "a rename leaves open which snapshots compete"),
            (self.schedule.revived_ms > Some(self.since_ms()), "no run has followed ADOPT SNAPSHOTS"),
            (self.may_be_dropped(), "the database may have been dropped before its last pass"),
            (newest.info.is_partial, "the newest snapshot lacks tablets"),
        ];
        doubts.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }

    /// FOR ALL DATABASES expires no snapshot of a dropped database.
    fn may_be_dropped(&self) -> bool {
        let was_dropped =
            |(_, name)| self.model.was_sent(self.schedule.cluster, &format!("DROP DATABASE {name}"), self.since_ms());
        self.schedule.is_for_all && self.newest().scheduled().is_some_and(was_dropped)
    }

    /// Retention then keeps what its rules select under either clock.
    fn has_dates_out_of_order(&self) -> bool {
        !self.owned.iter().filter_map(|one| self.model.original(&one.label)).is_sorted_by_key(|one| one.written_ms)
    }

    /// Whether the model knows why the last run or pass may have failed. Damage in older packs is no reason.
    pub(crate) fn may_have_failed(&self) -> bool {
        let (model, newest, since_ms) = (self.model, self.newest(), self.since_ms());
        let is_gone = |one: &Snapshot| {
            !one.is_whole() && one.info.taken_ms > newest.info.taken_ms && model.are_in_one_series(one, newest)
        };
        model.storms.disturbed(since_ms, u64::MAX)
            || model.damage_of(newest, 0).is_some()
            || model.damage_in(newest.repository, since_ms).any(|damage| !damage.is_in_pack())
            || model.was_sent(self.schedule.cluster, "CANCEL ", since_ms)
            || model.snapshots.iter().any(is_gone)
    }

    /// Whether the series has ever lost a snapshot. Otherwise its passes may have had nothing to do.
    pub(crate) fn has_shrunk(&self) -> bool {
        let mut gone =
            self.model.snapshots.iter().filter(|one| !one.exists() && one.repository == self.newest().repository);
        gone.any(|one| self.model.are_in_one_series(one, self.newest()))
    }

    /// The labels of the snapshots that nothing keeps.
    pub(crate) fn surplus_snapshots(&self) -> Vec<&'a str> {
        let (model, schedule) = (self.model, self.schedule);
        let is_surplus = |at: usize, snapshot: &Snapshot| {
            // A snapshot with known damage displaces no other, and the record of its damage may outlast a repair.
            let mut later = Vec::from_iter(self.owned[at + 1..].iter().filter(|one| model.damage_of(one, 0).is_none()));
            // Nor does one that was copied back after the last run, because no pass follows that.
            later.retain(|one| one.repository != schedule.repository || one.written_ms <= self.since_ms());
            let dates: Vec<u64> = later.iter().map(|one| one.info.taken_ms).collect();
            let selects =
                |policy| schedule.keeps(&schedule.keep_in(snapshot.repository, policy), snapshot.info.taken_ms, &dates);
            let contents = |one: &Snapshot| model.contents_of(&one.label).unwrap_or_default();
            !schedule.policies_since(self.idle_ms).any(selects)
                && (!contents(snapshot).iter().any(has_rows)
                    || later.iter().any(|one| contents(one).iter().all(has_rows)))
                && !self.may_be_protected(snapshot)
                && !self.may_be_base(snapshot)
                && !(schedule.policies_since(self.since_ms()).any(Policy::verifies)
                    && model.may_be_verified(snapshot, u64::MAX)
                    && !later.iter().any(|one| model.is_verified(one, self.since_ms())))
                && !later.first().is_some_and(|next| self.may_precede_loss(snapshot, next))
        };
        self.owned
            .iter()
            .enumerate()
            .filter(|(at, one)| is_surplus(*at, one))
            .map(|(_, one)| one.label.as_str())
            .collect()
    }

    fn may_be_protected(&self, snapshot: &Snapshot) -> bool {
        let (model, Snapshot { repository, label, .. }, since_ms) = (self.model, snapshot, self.since_ms());
        let is_held = |repository| model.has_had(repository, &format!("holds/{label}/"), since_ms);
        let attachment = format!("FROM SNAPSHOT {label} ");
        snapshot.written_ms >= since_ms
            || is_held(repository)
            || is_held(self.schedule.repository)
            || self.is_locked(&format!("__ss_{label}/"))
            || model.was_sent(self.schedule.cluster, &attachment, since_ms - DAY_MS - MAX_SKEW_MS)
            || model.damage_of(snapshot, since_ms).is_some_and(|damage| !damage.is_in_pack())
    }

    /// Whether an explicit `continuous_retention` may keep a snapshot, by the rules in `docs/retention.md`.
    fn may_be_base(&self, snapshot: &Snapshot) -> bool {
        let (model, repository) = (self.model, snapshot.repository);
        let promises = Vec::from_iter(self.schedule.policies_since(self.since_ms()).filter_map(Policy::promise_ms));
        let Some((shortest_ms, longest_ms)) = promises.iter().min().zip(promises.iter().max()) else { return false };
        let segments = self.segments_of(snapshot);
        let Some(at) = segments.iter().position(|one| one.head.label == snapshot.label) else {
            // Its segment may have been on its way. Or a prune has deleted it since, having seen a newer segment than the plan.
            let was_just_pruned =
                |one: &Segment<'_>| one.head.label == snapshot.label && one.object.removed_ms >= Some(self.since_ms());
            return model.segments(repository).iter().any(was_just_pruned)
                || segments.last().is_none_or(|last| last.head.start_ms < snapshot.written_ms);
        };
        let is_stored = |at: usize| self.owned.iter().any(|one| one.label == segments[at].head.label);
        let continues = |at: &usize| segments[*at].head.previous.as_deref() == Some(segments[at - 1].folder);
        let is_old = |at: usize, retention_ms: u64| age_ms(&segments[at..]) >= retention_ms;
        let is_replaced =
            (at + 1..segments.len()).any(|next| is_stored(next) && is_old(next, longest_ms + self.doubtful_ms()));
        // The pass may also have seen the segment of the newest run, which makes this snapshot older.
        let is_inside = self.newest().info.taken_ms.saturating_sub(snapshot.info.taken_ms) < *shortest_ms
            && !is_old(at, *shortest_ms);
        let mut earlier = (1..=at).rev().take_while(continues).map(|later| later - 1);
        let has_recent_base = earlier.any(|base| is_stored(base) && age_ms(&segments[base..=at]) < *shortest_ms);
        let has_damage =
            model.database_of(&snapshot.label).is_some_and(|db| model.damage_of_points(repository, db, 0).is_some());
        // If the answer to its write was lost, the cluster still takes the last segment to be on its way.
        let written_ms = segments[at].object.written_ms;
        let may_be_pending = at + 1 == segments.len() && model.storms.disturbed(written_ms, written_ms);
        has_damage || may_be_pending || !(is_replaced || is_inside && has_recent_base)
    }

    /// The skipped time that may still be in doubt. A promised period does not count it (`docs/design/clock.md`).
    fn doubtful_ms(&self) -> u64 {
        match self.model.storms.skipped_since(self.newest().info.taken_ms - DAY_MS - MAX_SKEW_MS) {
            0 => 0,
            skipped_ms => skipped_ms + MAX_SKEW_MS,
        }
    }

    fn is_locked(&self, folder: &str) -> bool {
        self.model.objects_in(self.newest().repository, folder).any(|(_, one)| one.locked_until_ms >= self.since_ms())
    }

    /// Whether `keep_after_loss` may keep a snapshot, for a loss between it and the `next` one that stays.
    fn may_precede_loss(&self, snapshot: &Snapshot, next: &Snapshot) -> bool {
        let (model, dates) = (self.model, snapshot.info.taken_ms..=self.newest().info.taken_ms);
        let mut runs = Vec::from_iter(model.snapshots.iter().filter(|one| {
            !one.is_copy && dates.contains(&one.info.taken_ms) && model.are_in_one_series(one, snapshot)
        }));
        runs.sort_by_key(|one| one.info.taken_ms);
        let (before, after) = runs.split_at(runs.partition_point(|one| one.info.taken_ms < next.info.taken_ms));
        // A loss does not age while the snapshot that records its age is gone.
        let intervals = after
            .windows(2)
            .filter(|pair| !pair[0].drop_sent())
            .map(|pair| pair[1].info.taken_ms.saturating_sub(pair[0].written_ms));
        let is_recent = intervals.filter(|ms| *ms < LONG_JUMP_MS).sum::<u64>() < KEEP_AFTER_LOSS_MS + MAX_SKEW_MS;
        // The run that found the loss may be a later one, if those between failed or could not count their rows.
        let compared = after
            .iter()
            .position(|one| one.finished && one.info.baseline.is_none())
            .map_or(runs.len(), |at| before.len() + at + 1);
        self.schedule.policies_since(self.since_ms()).any(Policy::keeps_after_loss)
            && before.iter().enumerate().any(|(at, one)| {
                self.newest().info.baseline.as_ref() == Some(&one.label)
                    || (is_recent && runs[at + 1..compared].iter().any(|later| model.may_have_shrunk(one, later)))
            })
    }

    /// The segments of a snapshot's archive that the last pass has seen and left, oldest first.
    fn segments_of(&self, snapshot: &Snapshot) -> Vec<Segment<'a>> {
        let mut segments = self.model.segments(snapshot.repository);
        segments.retain(|one| {
            one.head.source == snapshot.info.source
                && one.head.label.split('_').next() == snapshot.label.split('_').next()
                && one.object.removed_ms.is_none()
                && one.object.written_ms < self.since_ms()
        });
        segments
    }

    /// Under a promise, a base that no rule keeps gets a successor after one period, and is replaced by it after another.
    /// The model requires that only of finished runs under `keep_last` alone.
    fn is_replacement_overdue(&self, segments: &[Segment<'_>]) -> bool {
        let Some(second) = segments.get(1) else { return false };
        let (model, repository, since_ms) = (self.model, self.newest().repository, second.head.start_ms);
        let [policy] = Vec::from_iter(self.schedule.policies_since(since_ms))[..] else { return false };
        let is_ordinary = |segment: &Segment<'_>| {
            let mut stored =
                model.snapshots.iter().filter(|one| one.repository == repository && one.label == segment.head.label);
            stored.any(|one| one.finished && !one.drop_sent())
                && !model.has_had(repository, &format!("holds/{}/", segment.head.label), 0)
                && !model.was_sent(ANY_CLUSTER, &format!("FROM SNAPSHOT {} ", segment.head.label), 0)
        };
        let is_due = |retention_ms| {
            (1..segments.len()).any(|at| {
                age_ms(&segments[..=at]).min(age_ms(&segments[at..]).saturating_sub(self.doubtful_ms())) >= retention_ms
            })
        };
        self.schedule.keep_in(repository, policy)[1..] == [0; 5]
            && self.owned.iter().any(|one| one.label == segments[0].head.label)
            && segments[1..].iter().all(is_ordinary)
            && policy.promise_ms().is_some_and(is_due)
    }

    /// The folders of the segments that nothing keeps. `None` if the series has no archive, or a damaged one.
    pub(crate) fn surplus_segments(&self) -> Option<Vec<&'a str>> {
        let (model, repository, since_ms, mut segments) =
            (self.model, self.newest().repository, self.since_ms(), self.segments_of(self.newest()));
        // If the answer to its write was lost, the cluster still takes the segment before it to be open.
        segments.pop_if(|last| model.storms.disturbed(last.object.written_ms, last.object.written_ms));
        if model.damage_of_points(repository, model.database_of(&self.newest().label)?, 0).is_some() {
            return None;
        }
        let policies =
            Vec::from_iter(self.schedule.policies_since(segments.last()?.head.start_ms - model.tolerance_ms()));
        let retention_ms = policies.iter().filter_map(|policy| policy.archive_ms()).max()?;
        let may_promise = policies.iter().any(|policy| policy.promise_ms().is_some());
        let retention_ms = retention_ms + if may_promise { self.doubtful_ms() } else { 0 };
        let age_ms = |at: usize| age_ms(&segments[at..]);
        let snapshot = |at: usize| {
            self.owned.iter().find(|one| one.label == segments[at].head.label && one.written_ms <= since_ms)
        };
        // A snapshot that is in use may stay only for that reason, so it replaces no older changes unless it is the newest.
        let replaces = |at: usize| {
            let is_last = || {
                model.segments(repository).iter().all(|one| {
                    one.head.source != segments[at].head.source || one.head.start_ms <= segments[at].head.start_ms
                })
            };
            snapshot(at).is_some_and(|one| !model.was_leased(repository, &one.label, since_ms) || is_last())
        };
        let is_surplus = |at: usize| {
            let mut later = at + 1..segments.len();
            let is_replaced = later.clone().any(|next| replaces(next) && age_ms(next) >= retention_ms);
            // Even the remains of a snapshot keep the changes after it.
            let has_remains =
                |base: &usize| model.has_had(repository, &format!("__ss_{}/", segments[*base].head.label), since_ms);
            let is_outlived = |base: usize| {
                let is_held = snapshot(base).is_some_and(|one| one.was_held_during(since_ms, u64::MAX));
                base < at && is_held && !may_promise && age_ms(base) >= 2 * retention_ms
            };
            let is_continued = later
                .by_ref()
                .take_while(|next| segments[*next].head.previous.as_deref() == Some(segments[next - 1].folder))
                .any(replaces);
            is_replaced
                || self.is_replacement_overdue(&segments[at..])
                || (is_continued && (0..=at).rfind(has_remains).is_none_or(is_outlived))
        };
        // A lease keeps all later segments too.
        let unleased =
            (0..segments.len()).take_while(|at| !model.was_leased(repository, &segments[*at].head.label, since_ms));
        Some(
            unleased
                .filter(|at| is_surplus(*at))
                .map(|at| segments[at].folder)
                .take_while(|folder| !self.is_locked(folder))
                .collect(),
        )
    }
}
