//! Decides which snapshots of one database stay, and why. Pure.
//!
//! [`Reason`] lists the grounds for keeping a snapshot, and each has a function below. A snapshot to which none applies
//! expires. Snapshots do not age by the current time, so a jump of the clock cannot expire them. Only an *intact* snapshot
//! takes the place of another: one without known damage, and not a copy whose job was interrupted.
//!
//! A snapshot also stays if no plan covers it: it is incomplete or was listed as unreadable, the schedule neither took nor
//! adopted it, its database no longer gets backups, or a metadata recovery has paused the schedule. And the deletion of an
//! expiring snapshot is put off while a job uses it.

use super::series::{Candidate, Integrity};
use crate::dating::{Date, EXPLANATIONS};
use crate::schedule::destination::Destination;
use crate::schedule::policy::Period;
use crate::schedule::timing::{seconds, to_local};
use coffer_fe_meta::catalog::schedule::Success;
use coffer_fe_meta::error::Error;
use coffer_repo::archive::MAX_REPLAYED_ITEMS;
use coffer_repo::verify::Finding;
use coffer_repo::{SnapshotId, Tally};
use coffer_stdx::simulation::is_planted;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    Keep(Reason),
    Expire,
}

/// Why a snapshot stays. If several reasons apply, the plan names the first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reason {
    /// Its `__info_` object was listed from the cache, and has since proved unreadable.
    Unreadable,
    /// Its run is later than the backup that started this pass. The next pass decides.
    LaterRun,
    /// The schedule has no `keep_` rules for this repository.
    NoRules,
    /// A rule such as `keep_daily` selects it.
    Rule(Period),
    /// It is the database's newest backup.
    Newest,
    /// ALTER SNAPSHOT has put it on hold.
    Held,
    /// A table lost most of its rows after it, within `keep_after_loss`.
    BeforeLoss,
    /// Later runs could not count their rows, so a loss after it would not have been noticed yet.
    LastCounted,
    /// All later snapshots are empty or damaged.
    LastWithRows,
    /// It has a partition that all later snapshots lack because tablets were lost.
    LastWithPartition,
    /// All later snapshots lack partitions because tablets were lost.
    LastWhole,
    /// The schedule has `verify_every`, and no later snapshot has been read back in full.
    LastVerified,
    /// `continuous_retention` is set, and the archived changes after it have not reached this repository yet.
    AwaitsSegment,
    /// `continuous_retention` is set, and archived changes of that period are restored from it.
    StartsArchive,
    /// Nothing of this database expires until the problem is solved; see [`Plan::suspend`].
    Suspended(Error),
    /// A drill found wrong rows in the backups of its database, and no drill of this cluster has cleared that finding.
    MayHaveLastRightRows,
    /// It is a copy of a snapshot that is on hold. The next COPY job brings that hold.
    OriginalHeld,
    /// It is under S3 Object Lock. A pass after the lock has ended expires it.
    Locked,
    /// It is attached as a database. A pass after the attachment has ended expires it.
    Attached,
    /// It expires with the next batch, because the changes that lead to it are many; see [`super::chains`].
    AwaitsBatch,
}

/// What a plan depends on, apart from the snapshots.
#[derive(Clone, Copy)]
pub(crate) struct Rules<'a> {
    /// The newest backup that is known to have arrived in the repository.
    pub(crate) newest: &'a Success,
    pub(crate) policy: &'a [(Period, u64)],
    pub(crate) zone: &'a str,
    /// The row counts and losses that the newest snapshot records.
    pub(crate) tally: &'a Tally,
    pub(crate) keep_after_loss_ms: u64,
}

/// The changes that an archive has between one run and the next.
pub(crate) struct ArchivedRun {
    /// The run's snapshot, which may be gone.
    pub(crate) snapshot: SnapshotId,
    /// The position of the run whose changes lead to these without a gap.
    pub(crate) previous: Option<usize>,
    /// Whether the changes of that run are damaged.
    pub(crate) follows_damage: bool,
    /// The time from this run to the archive's newest.
    pub(crate) age_ms: u64,
    /// The files and DELETEs in its changes. May be 0 if no expiry affects the snapshot that they are restored from.
    pub(crate) items: u64,
}

/// An explicit `continuous_retention`.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub(crate) retention_ms: u64,
    /// The same, plus the jumps of the clock that are in doubt.
    pub(crate) with_jumps_ms: u64,
}

/// The snapshots from which promised changes are restored, as far as the pass must check them.
#[derive(Default)]
pub(crate) struct Bases {
    /// Those on which the changes after an expiring snapshot now depend.
    pub(crate) relied_on: BTreeSet<SnapshotId>,
    /// Those that take over from an older base, which expires.
    pub(crate) new: BTreeSet<SnapshotId>,
    /// The expiring snapshots with promised changes after them, whose place a base takes.
    pub(crate) replaced: BTreeSet<SnapshotId>,
}

/// The snapshots that something other than the schedule protects.
#[derive(Default)]
pub(crate) struct Protected {
    pub(crate) held_originals: BTreeSet<SnapshotId>,
    pub(crate) attached: BTreeSet<SnapshotId>,
    pub(crate) locked: BTreeSet<SnapshotId>,
}

#[derive(Debug)]
pub(crate) struct Plan {
    /// Newest first.
    pub(crate) decisions: Vec<(Candidate, Decision)>,
    /// Why retention is suspended for this database.
    pub(crate) problem: Option<Error>,
}

/// A ground for keeping snapshots. It gets the readable snapshots from the newest backup to the oldest, and returns those
/// that it keeps.
type Ground = for<'a> fn(&[&'a Candidate], Rules<'_>) -> Vec<&'a Candidate>;

const GROUNDS: [(Reason, Ground); 9] = [
    (Reason::NoRules, no_rules),
    (Reason::Newest, newest),
    (Reason::Held, held),
    (Reason::BeforeLoss, before_loss),
    (Reason::LastCounted, last_counted),
    (Reason::LastWithRows, last_with_rows),
    (Reason::LastWithPartition, last_with_partition),
    (Reason::LastWhole, last_whole),
    (Reason::LastVerified, last_verified),
];

impl Plan {
    /// `all` is newest first. The pass then applies the next four methods, each with what it has read.
    pub(crate) fn new(all: &[Candidate], rules: Rules<'_>) -> Plan {
        let mut plan =
            Plan { decisions: all.iter().map(|one| (one.clone(), Decision::Expire)).collect(), problem: None };
        let (unreadable, readable): (Vec<_>, Vec<_>) = all.iter().partition(|one| is_unreadable(one));
        plan.keep(&Reason::Unreadable, &unreadable);
        let Some((later_runs, series)) = split_off_later_runs(&readable, rules) else {
            plan.suspend(newest_is_missing(rules.newest));
            return plan;
        };
        plan.keep(&Reason::LaterRun, later_runs);
        for series in [Some(series), order_by_date(series).as_deref()].into_iter().flatten() {
            for (period, count) in rules.policy {
                plan.keep(&Reason::Rule(*period), &selected_by_rule(series, *period, *count, rules.zone));
            }
            for (reason, ground) in GROUNDS {
                plan.keep(&reason, &ground(series, rules));
            }
        }
        plan
    }

    /// Keeps the snapshots whose segments are pending, back to the last one at or before `horizon_ms`.
    pub(crate) fn keep_for_pending_segments(&mut self, horizon_ms: u64, is_pending: impl Fn(&Candidate) -> bool) {
        let pending = self.decisions.iter().map(|(one, _)| one).filter(|one| is_pending(one));
        let before = pending.filter(|one| one.is_intact() && one.time_ms <= horizon_ms);
        let (sequence, time_ms) = before.map(|one| (one.sequence, one.time_ms)).max().unwrap_or_default();
        let may_follow = |one: &Candidate| one.sequence >= sequence || one.may_be_misnumbered && one.time_ms > time_ms;
        self.keep_if(&Reason::AwaitsSegment, |one| is_pending(one) && may_follow(one));
    }

    /// Keeps a *base* for every change of an archive within the window: an intact snapshot that leads to it. `runs`
    /// is oldest first. Adds to `found`.
    ///
    /// The first base is the last snapshot before the period. With `keep_last` 1 it would never have a successor, and the
    /// archive would grow for ever. So a base that no rule keeps is followed by another after `retention_ms`. So is a base
    /// from which a restore would replay too many files.
    pub(crate) fn keep_for_archive(&mut self, runs: &[ArchivedRun], window: Window, found: &mut Bases) {
        let own =
            BTreeMap::from_iter(self.decisions.iter().filter(|(one, _)| !one.is_guest).map(|pair| (&pair.0.id, pair)));
        let is_intact = |at: usize| own.get(&runs[at].snapshot).is_some_and(|(one, _)| one.is_intact());
        let decision = |at: usize| own.get(&runs[at].snapshot).map(|(_, decision)| decision);
        let is_too_far = |base: usize, at: usize| {
            let dependent =
                (at + 1..runs.len()).take_while(|later| runs[*later].previous.is_some() && !is_intact(*later)).count();
            runs[base..=at + dependent].iter().map(|run| run.items).fold(0, u64::saturating_add) > MAX_REPLAYED_ITEMS
        };
        let is_replaced = |base: usize, at: usize| {
            let is_due = runs[base].age_ms.saturating_sub(runs[at].age_ms) >= window.retention_ms
                && !matches!(decision(base), Some(Decision::Keep(Reason::Rule(_))))
                && !(is_planted("hold-keeps-whole-archive") && decision(base) == Some(&Decision::Keep(Reason::Held)));
            is_intact(at) && (is_due || decision(at) != Some(&Decision::Expire) || is_too_far(base, at))
        };
        let undamaged = |at: &usize| runs[*at].previous.filter(|_| !runs[*at].follows_damage);
        let back_from = |at: usize| successors(Some(at), |later| runs[*later].previous);
        let (mut bases, mut kept) = (BTreeMap::new(), BTreeSet::new());
        // Damaged snapshots on the way back to a base stay too, because they may be repaired.
        let mut keep_until_intact = |at: &usize| {
            kept.insert(&runs[*at].snapshot);
            is_intact(*at)
        };
        for at in (0..runs.len()).filter(|at| runs.get(at + 1).is_none_or(|next| next.age_ms < window.with_jumps_ms)) {
            let inherited = undamaged(&at).and_then(|before| bases.get(&before).copied());
            let base = inherited.filter(|base| !is_replaced(*base, at));
            let Some(base) = base.or_else(|| successors(Some(at), undamaged).find(&mut keep_until_intact)) else {
                // The base before the damage still restores the other tables, and all of them after a repair.
                back_from(at).find(&mut keep_until_intact);
                continue;
            };
            bases.insert(at, base);
            if base != at && decision(at) == Some(&Decision::Expire) {
                found.replaced.insert(runs[at].snapshot.clone());
            }
            if inherited.is_none() || decision(at) == Some(&Decision::Expire) {
                found.relied_on.insert(runs[base].snapshot.clone());
            }
            if inherited.is_none() && back_from(base).skip(1).any(|older| decision(older) == Some(&Decision::Expire)) {
                found.new.insert(runs[base].snapshot.clone());
            }
        }
        self.keep_if(&Reason::StartsArchive, |one| kept.contains(&one.id));
    }

    /// Keeps everything. The problem is [`newest_is_missing`], [`check_found_damage`] or [`drill_found_wrong_rows`], or the
    /// pass could not read something that the plan relies on.
    pub(crate) fn suspend(&mut self, problem: Error) {
        self.keep_if(&Reason::Suspended(problem.clone()), |_| true);
        self.problem.get_or_insert(problem);
    }

    pub(crate) fn protect(&mut self, protected: &Protected) {
        self.keep_if(&Reason::OriginalHeld, |one| original_is_held(one, protected));
        self.keep_if(&Reason::Locked, |one| is_locked(one, protected));
        self.keep_if(&Reason::Attached, |one| is_attached(one, protected));
    }

    /// Oldest first.
    pub(crate) fn expiring(&self) -> impl Iterator<Item = &Candidate> {
        self.decisions.iter().rev().filter(|(_, decision)| *decision == Decision::Expire).map(|(one, _)| one)
    }

    /// The snapshots that take the place of the expiring ones: for each, the next newer intact one that stays, and for
    /// a verified one the newest that is verified.
    pub(crate) fn successors(&self) -> Vec<&SnapshotId> {
        let intact = Vec::from_iter(self.decisions.iter().filter(|(one, _)| one.is_intact()));
        let pairs = intact.windows(2).filter(|pair| pair[0].1 != Decision::Expire && pair[1].1 == Decision::Expire);
        let verified =
            intact.iter().find(|(one, _)| one.is_verified).filter(|_| self.expiring().any(|one| one.is_verified));
        pairs.map(|pair| &pair[0]).chain(verified).map(|(one, _)| &one.id).collect()
    }

    fn keep(&mut self, reason: &Reason, kept: &[&Candidate]) {
        let ids = BTreeSet::from_iter(kept.iter().map(|one| &one.id));
        self.keep_if(reason, |one| ids.contains(&one.id));
    }

    pub(super) fn keep_if(&mut self, reason: &Reason, applies: impl Fn(&Candidate) -> bool) {
        for (one, decision) in &mut self.decisions {
            if *decision == Decision::Expire && applies(one) {
                *decision = Decision::Keep(reason.clone());
            }
        }
    }
}

fn is_unreadable(one: &Candidate) -> bool {
    one.integrity == Integrity::Unreadable
}

/// The snapshots after the newest backup, and those from it on. `None` if that backup is missing or not intact.
fn split_off_later_runs<'a>(
    all: &'a [&'a Candidate],
    rules: Rules<'_>,
) -> Option<(&'a [&'a Candidate], &'a [&'a Candidate])> {
    Some(all.split_at(all.iter().position(|one| is_of_run(one, rules.newest) && one.is_intact())?))
}

/// The other possible order of the runs. A clock that was once ahead leaves high numbers behind. If a recovery loses them, the
/// runs until ADOPT SNAPSHOTS get lower numbers than older ones, and only their dates show that they are newer.
fn order_by_date<'a>(series: &[&'a Candidate]) -> Option<Vec<&'a Candidate>> {
    let mut dated = Vec::from_iter(series.iter().copied().filter(|one| one.time_ms <= series[0].time_ms));
    let newest_first = |one: &&Candidate| std::cmp::Reverse(one.time_ms);
    if !series.iter().any(|one| one.may_be_misnumbered) || dated.iter().is_sorted_by_key(newest_first) {
        return None;
    }
    dated.sort_by_key(newest_first);
    Some(dated)
}

pub(super) fn is_of_run(one: &Candidate, run: &Success) -> bool {
    one.sequence == run.sequence && one.id.label() == run.label
}

/// The newest snapshot of each of the last `count` periods that have one. After a step of the clock it can be unclear which
/// snapshots are misdated, so the rule is applied once for each possible answer, and keeps what any of them selects.
fn selected_by_rule<'a>(series: &[&'a Candidate], period: Period, count: u64, zone: &str) -> Vec<&'a Candidate> {
    let select = |is_misdated: fn(&Date) -> bool| {
        let (mut periods, mut misdated_periods, mut kept) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for one in series {
            if periods.len() as u64 >= count {
                break;
            }
            // Consecutive misdated snapshots compete only with each other. With `keep_last` 2, three runs under a wrong
            // clock leave two of their own, and the two snapshots before them.
            let taken = if is_misdated(&one.date) {
                &mut misdated_periods
            } else {
                misdated_periods.clear();
                &mut periods
            };
            // A damaged or unconfirmed snapshot is kept as long as an intact one would be, but uses up no period. Nor
            // does an extra one use up a place of `keep_last`, which would then cover three hours instead of a day.
            let takes_period = one.is_intact() && !(one.is_extra && period == Period::Run);
            let has_room = (taken.len() as u64) < count;
            let is_first = |number| if takes_period { taken.insert(number) } else { !taken.contains(&number) };
            kept.extend((has_room && period_of(one, period, zone).is_none_or(is_first)).then_some(*one));
        }
        kept
    };
    EXPLANATIONS.into_iter().flat_map(select).collect()
}

/// A number that is equal for snapshots of the same period; `None` for a time outside the calendar.
fn period_of(one: &Candidate, period: Period, zone: &str) -> Option<i64> {
    let utc_s = seconds(one.time_ms);
    let offset_s = to_local(utc_s, zone)? - utc_s;
    if period == Period::Run { Some(one.sequence.cast_signed()) } else { period.shared().number(utc_s, offset_s) }
}

fn no_rules<'a>(series: &[&'a Candidate], rules: Rules<'_>) -> Vec<&'a Candidate> {
    if rules.policy.is_empty() { series.to_vec() } else { Vec::new() }
}

fn newest<'a>(series: &[&'a Candidate], rules: Rules<'_>) -> Vec<&'a Candidate> {
    series.iter().copied().filter(|one| one.sequence == rules.newest.sequence).collect()
}

fn held<'a>(series: &[&'a Candidate], _: Rules<'_>) -> Vec<&'a Candidate> {
    series.iter().copied().filter(|one| one.is_held).collect()
}

fn before_loss<'a>(series: &[&'a Candidate], rules: Rules<'_>) -> Vec<&'a Candidate> {
    let recent = rules.tally.losses.iter().filter(|loss| loss.age_ms < rules.keep_after_loss_ms);
    recent.flat_map(|loss| of_run_or_earlier(series, loss.before.sequence)).collect()
}

fn last_counted<'a>(series: &[&'a Candidate], rules: Rules<'_>) -> Vec<&'a Candidate> {
    let baseline = rules.tally.baseline.iter().filter(|_| rules.keep_after_loss_ms > 0);
    baseline.flat_map(|run| of_run_or_earlier(series, run.sequence)).collect()
}

/// The newest intact snapshot that is known to have rows, and the newer ones that may have some.
fn last_with_rows<'a>(series: &[&'a Candidate], _: Rules<'_>) -> Vec<&'a Candidate> {
    let possible = undamaged(series).filter(|one| one.has_rows != Some(false));
    up_to_first(possible, |one| one.is_intact() && one.has_rows.is_some())
}

/// For each partition that the newest snapshot lacks, the last snapshot that has it.
fn last_with_partition<'a>(series: &[&'a Candidate], _: Rules<'_>) -> Vec<&'a Candidate> {
    let mut lacking = series[0].lost.clone();
    let has_any = |one: &&Candidate| match one.is_intact() {
        true => lacking.keep_common(&one.lost),
        false => lacking.clone().keep_common(&one.lost),
    };
    undamaged(series).filter(has_any).collect()
}

/// Partitions are matched by name, so after a rename [`last_with_partition`] may miss the right snapshot.
fn last_whole<'a>(series: &[&'a Candidate], _: Rules<'_>) -> Vec<&'a Candidate> {
    up_to_first(undamaged(series).filter(|one| one.lost.is_empty()), Candidate::is_intact)
}

/// A verified snapshot that lacks partitions does not replace a whole one.
fn last_verified<'a>(series: &[&'a Candidate], _: Rules<'_>) -> Vec<&'a Candidate> {
    let verified = || {
        series
            .iter()
            .copied()
            .filter(|one| one.is_verified && one.is_intact() && !is_planted("unverified-replaces-verified"))
    };
    verified().next().into_iter().chain(verified().find(|one| one.lost.is_empty())).collect()
}

fn original_is_held(one: &Candidate, protected: &Protected) -> bool {
    protected.held_originals.contains(&one.id)
}

fn is_attached(one: &Candidate, protected: &Protected) -> bool {
    protected.attached.contains(&one.id)
}

fn is_locked(one: &Candidate, protected: &Protected) -> bool {
    protected.locked.contains(&one.id)
}

/// The snapshot of a run. If that is gone or not intact, also the older ones up to the next intact one.
fn of_run_or_earlier<'a>(series: &[&'a Candidate], sequence: u64) -> Vec<&'a Candidate> {
    up_to_first(series.iter().copied().filter(|one| one.sequence <= sequence), Candidate::is_intact)
}

fn undamaged<'a>(series: &[&'a Candidate]) -> impl Iterator<Item = &'a Candidate> {
    series.iter().copied().filter(|one| one.integrity != Integrity::Damaged)
}

/// Includes the first snapshot that `is_enough` accepts.
fn up_to_first<'a>(
    series: impl Iterator<Item = &'a Candidate>,
    is_enough: fn(&Candidate) -> bool,
) -> Vec<&'a Candidate> {
    let mut is_done = false;
    series.take_while(|one| !std::mem::replace(&mut is_done, is_enough(one))).collect()
}

/// The listing lacks the newest backup, or shows it as damaged.
pub(super) fn newest_is_missing(newest: &Success) -> Error {
    Error::not_found(format!(
        "the newest snapshot '{}' is missing or damaged, so older ones were kept; use RUN BACKUP SCHEDULE",
        newest.label
    ))
}

/// The quick verification of the newest snapshot, which precedes every expiry, has failed.
pub(super) fn check_found_damage(newest: &Success, found: &Finding) -> Error {
    Error::corrupt(format!(
        "older snapshots were kept, because the check of the newest one, '{}', failed at '{}': {}. Use VERIFY REPOSITORY, \
         follow its advice, and then RUN BACKUP SCHEDULE; DROP SNAPSHOT frees space meanwhile",
        newest.label, found.object, found.problem
    ))
}

/// After a drill has found wrong rows, an older snapshot may be the last with the right ones.
pub(super) fn drill_found_wrong_rows(Destination { state, .. }: Destination<'_>, database: &str) -> Option<Error> {
    state.found_wrong_rows(state.find_database(database)?.id).then(|| {
        Error::corrupt(format!(
            "older snapshots of database '{database}' were kept, because a drill found wrong rows; take a full backup and drill that"
        ))
    })
}
