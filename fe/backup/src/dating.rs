//! Answers "is this date right?" for recovery points, retention, health and restores. Pure.
//!
//! A date is *wrong* if the log or the repository proves it, *doubtful* if a [`Doubt`] applies, and otherwise trusted.
//! The repository's proof is a marker, or the order of its segments and runs (`repo/src/points/clock.rs`).
//! What the log knows reaches the repository through [`Dating::correction`], and comes back as
//! [`RecoveryPoint::misdated`], so that other clusters and `cofferctl` get the same answer.
//! `docs/design/clock.md` defines jumps and corrections.

use coffer_fe_meta::catalog::backup_history::PastBackup;
use coffer_fe_meta::catalog::clock::{Clock, MAX_SKEW_MS, Step};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::job::BackupJob;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_repo::SnapshotId;
use coffer_repo::layout::timestamp_text;
use coffer_repo::points::{Correction, RecoveryPoint, WrongClock};
use std::ops::Range;

/// How far a right time may be ahead of a clock that was just corrected.
const MAX_AHEAD_MS: u64 = 60_000;

/// A sign that a date may be wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The date is later than the present.
    InFuture,
    /// The date follows a long jump of the clock, which may also have been a shutdown.
    AfterJump,
    /// The date lies in the time that such a jump has skipped.
    WithinJump,
    /// The range includes the time at which the clock was corrected. A clock that was ahead may have written its end.
    SpansCorrection,
    /// A later run of the same schedule has an earlier date.
    AfterLaterRun,
    /// The dates of all runs of the schedule fit their order best if this date is wrong.
    OutOfOrder,
    /// The run before was dated ahead. This date may be right, but the correction of the clock may have started the run.
    AfterRunAhead,
}

/// The answer for one date. The default is a trusted date.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Date {
    pub(crate) is_wrong: bool,
    doubts: Vec<Doubt>,
}

/// The ways to explain the dates of a schedule's runs. Each tells which runs a right clock would not have produced. Dates
/// alone cannot prove which explanation is true.
pub(crate) const EXPLANATIONS: [fn(&Date) -> bool; 5] = [
    |date| date.is_wrong,
    |date| date.has(Doubt::OutOfOrder),
    |date| date.seems_ahead(),
    |date| date.seems_ahead() || date.has(Doubt::InFuture) || date.has(Doubt::WithinJump),
    |date| date.seems_ahead() || date.has(Doubt::AfterRunAhead),
];

impl Date {
    pub(crate) fn has(&self, doubt: Doubt) -> bool {
        self.doubts.contains(&doubt)
    }

    /// Whether `doubt` applies, and no proof has settled it.
    pub(crate) fn is_doubtful(&self, doubt: Doubt) -> bool {
        !self.is_wrong && self.has(doubt)
    }

    fn seems_ahead(&self) -> bool {
        self.has(Doubt::AfterJump) || self.has(Doubt::AfterLaterRun)
    }

    fn with(mut self, doubt: Doubt, applies: bool) -> Date {
        self.doubts.extend(applies.then_some(doubt));
        self
    }
}

/// A scheduled snapshot to be dated.
pub(crate) struct Run<'a> {
    pub(crate) point: &'a RecoveryPoint,
    /// Whether the order of the runs alone, without the repository's markers, makes it misdated.
    pub(crate) is_out_of_order: bool,
}

/// Judges dates by what the log knows about the leaders' clocks.
#[derive(Clone, Copy)]
pub(crate) struct Dating<'a> {
    state: &'a State,
    clock: &'a Clock,
    now_ms: u64,
}

fn is_well_after(time_ms: u64, other_ms: u64) -> bool {
    time_ms.saturating_sub(other_ms) > MAX_SKEW_MS
}

impl<'a> Dating<'a> {
    pub(crate) fn at(state: &'a State, now_ms: u64) -> Dating<'a> {
        Dating { state, clock: state.history.clock(), now_ms }
    }

    /// Takes the present from the log, so that a jump which the log has not seen yet changes nothing.
    pub(crate) fn by_log(state: &'a State) -> Dating<'a> {
        let clock = state.history.clock();
        Dating::at(state, if *clock == Clock::default() { u64::MAX } else { clock.next_tick_ms() })
    }

    /// The time that lies `age_ms` before `time_ms`. A time in the future counts as the present, and jumps that are in doubt
    /// do not count.
    pub(crate) fn before(self, time_ms: u64, age_ms: u64) -> u64 {
        self.clock.cutoff_ms(time_ms.min(self.now_ms), age_ms)
    }

    /// The span of dates that the last `period_ms` covers: a day becomes three after a jump of two days that is in doubt.
    pub(crate) fn with_jumps(self, period_ms: u64) -> u64 {
        period_ms.max(self.now_ms - self.before(self.now_ms, period_ms))
    }

    /// A time about which nothing else is known.
    pub(crate) fn of_time(self, time_ms: u64) -> Date {
        let jump = self.clock.jumps.iter().find(|jump| jump.is_long());
        Date::default()
            .with(Doubt::InFuture, is_well_after(time_ms, self.now_ms))
            .with(Doubt::AfterJump, jump.is_some_and(|jump| time_ms >= jump.to_ms))
            .with(
                Doubt::WithinJump,
                jump.is_some_and(|jump| is_well_after(time_ms, jump.from_ms) && time_ms < jump.to_ms),
            )
    }

    pub(crate) fn of_point(self, point: &RecoveryPoint) -> Date {
        Date { is_wrong: point.misdated, ..self.of_time(point.start_ms) }
            .with(Doubt::SpansCorrection, self.clock.correction.is_some_and(|step| point.contains(step.to_ms)))
    }

    /// The snapshots of one database and schedule, from the latest run to the earliest.
    pub(crate) fn of_runs<'p>(self, runs: impl IntoIterator<Item = Run<'p>>) -> Vec<Date> {
        let (mut dates, mut earliest_ms) = (Vec::<Date>::new(), u64::MAX);
        for Run { point, is_out_of_order } in runs {
            let date = self.of_point(point).with(Doubt::OutOfOrder, is_out_of_order);
            let date = date.with(Doubt::AfterLaterRun, is_well_after(point.start_ms, earliest_ms));
            if let Some(next_run) = dates.last_mut().filter(|_| date.seems_ahead()) {
                next_run.doubts.push(Doubt::AfterRunAhead);
            }
            earliest_ms = earliest_ms.min(point.start_ms);
            dates.push(date);
        }
        dates
    }

    /// The snapshot that a running backup will write.
    pub(crate) fn of_running_backup(self, job: &BackupJob) -> Date {
        self.of_own_backup(job.id, &job.timestamp, self.now_ms)
    }

    /// The snapshot of one of this cluster's backups, without asking its repository.
    pub(crate) fn of_finished_backup(self, backup: &PastBackup) -> Date {
        self.of_own_backup(backup.job, &backup.timestamp, backup.finished_ms)
    }

    /// The backup had begun by `latest_ms`. When the clock steps back, the log moves its own times, but it cannot move a
    /// snapshot's `timestamp`.
    fn of_own_backup(self, job: JobId, timestamp: &str, latest_ms: u64) -> Date {
        let (behind, is_after) = (&self.clock.ids_while_behind, |ms: u64| *timestamp > *timestamp_text(ms));
        let was_ahead = job.0 < behind.start && is_after(latest_ms.saturating_add(MAX_SKEW_MS));
        let is_marked = self
            .state
            .history
            .corrections()
            .iter()
            .any(|one| one.ids.contains(&job.0) && one.right_until_ms.is_none_or(|ms| is_after(ms + MAX_AHEAD_MS)));
        Date { is_wrong: was_ahead || behind.contains(&job.0) || is_marked, ..self.of_time(latest_ms) }
    }

    /// Whether the log knows of a correction, so that the repository must have markers for the backups that it concerns.
    pub(crate) fn needs_markers(self, repository: &Repository) -> bool {
        let has_corrections = !self.state.history.corrections().is_empty() || self.unremembered_correction().is_some();
        !repository.read_only && has_corrections
    }

    /// What this cluster can prove about the dates in a repository.
    pub(crate) fn correction(self, repository: &Repository) -> Option<Correction> {
        let Dating { state, clock, now_ms } = self;
        let snapshots_of = |ids: &Range<u64>| {
            let backups = state.backup_history.keys().flat_map(|db| state.past_backups(*db, repository));
            let backups = backups.filter(|past| ids.contains(&past.job.0));
            backups.flat_map(|past| SnapshotId::new(&past.label, &past.timestamp)).collect()
        };
        let remembered = state.history.corrections().iter().map(|one| {
            // Imported metadata takes its first reading for the correction, and lacks the readings and ids since its export.
            // That counts as a correction only if less time has passed than these margins allow for.
            let wrong = match one.right_until_ms {
                Some(right_until_ms) => {
                    let end_ms = one.highest_ms.saturating_add(one.highest_ms.abs_diff(one.corrected_ms));
                    WrongClock::AheadBefore(one.ids.end, right_until_ms + MAX_AHEAD_MS + 1..end_ms)
                }
                None => {
                    let end_ms = one.highest_ms.midpoint(one.corrected_ms);
                    WrongClock::BehindUntil(one.ids.clone(), end_ms, snapshots_of(&one.ids))
                }
            };
            (wrong, one.corrected_ms)
        });
        // A further step that the log has yet to see would make right times look like future ones.
        let recent = self.unremembered_correction().filter(|step| clock.at(now_ms).correction == Some(*step));
        let recent = recent.into_iter().map(|step| match step.to_ms < step.from_ms {
            true => (WrongClock::Ahead(now_ms.max(clock.issued_ms) + MAX_AHEAD_MS), step.to_ms),
            false => {
                (WrongClock::Behind(clock.ids_while_behind.clone(), snapshots_of(&clock.ids_while_behind)), step.to_ms)
            }
        });
        let mut all = remembered.chain(recent);
        let first = all.next().map(|(wrong, corrected_ms)| Correction::new(&state.cluster_id, wrong, corrected_ms))?;
        Some(all.fold(first, |known, (wrong, corrected_ms)| known.and(wrong, corrected_ms)))
    }

    /// A recent correction from before feature version 20, which the log forgets after a day.
    fn unremembered_correction(self) -> Option<Step> {
        self.clock.correction.filter(|_| !self.clock.is_partial && self.state.history.corrections().is_empty())
    }
}
