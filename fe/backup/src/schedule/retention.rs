//! Which snapshots of a schedule have expired. They do not age by the current time, so a clock jump cannot expire them.

use super::ownership::{owns, taken_over};
use super::timing::{seconds, to_local};
use chrono::{DateTime, Datelike};
use coffer_fe_meta::catalog::clock::{Clock, MAX_SKEW_MS};
use coffer_fe_meta::catalog::ledger::Ledger;
use coffer_fe_meta::catalog::schedule::{KEEP_AFTER_LOSS, Schedule, Success};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::points::RecoveryPoints;
use coffer_repo::{Listed, LostPartitions, SnapshotId, SnapshotSummary, Tally};
use coffer_stdx::simulation::is_planted;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// What a retention rule counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Period {
    /// Every snapshot.
    Run,
    /// Hours. An hour that a daylight-saving change repeats counts as two.
    Hour,
    Day,
    /// Weeks from Monday.
    Week,
    Month,
    Year,
}

/// Retention rules. Each keeps the newest snapshot of each of the last N periods that have one. No rules: keep all.
pub type Policy = Vec<(Period, u64)>;

/// A complete snapshot of the schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub(super) id: SnapshotId,
    pub(super) sequence: u64,
    time_ms: u64,
    /// Whether its recovery point is misdated.
    misdated: bool,
    /// Whether it follows a long clock jump that is in doubt, or is dated after a later run.
    ahead: bool,
    /// Whether it is the first after one that is `ahead`. The correction of the clock may have caused its run.
    follows_ahead: bool,
    /// Whether it is dated after the last time that the log trusts. After a correction, no later run may show that yet.
    in_future: bool,
    /// Whether a hold or a later loss keeps it.
    held: bool,
    /// Whether a verification found damage in it.
    pub(super) damaged: bool,
    /// `None` if unknown. A listing cannot tell whether DELETEs left any rows, so a pass checks before it deletes.
    pub(super) has_rows: Option<bool>,
    lost: LostPartitions,
}

/// The complete, readable snapshots that the schedule owns, grouped by their database's current name, newest first.
pub fn series(state: &State, schedule: &Schedule, listed: Vec<Listed>) -> BTreeMap<String, Vec<Candidate>> {
    // A schedule that has moved may be in the lost cluster's second repository, whose snapshots had other rules.
    let has_moved = state.extensions().moved.contains_key(&schedule.id);
    let inherited = if has_moved { BTreeSet::new() } else { taken_over(state, schedule, &listed) };
    let is_owned = |one: &SnapshotSummary| owns(state, schedule, one) || inherited.contains(one.id.label());
    owned_series(state, schedule, &listed, state.ledger(schedule), is_owned)
}

/// If the schedule has moved to its second repository: like [`series`], together with the copies from before that.
pub(super) fn series_with_former_copies(
    state: &State,
    schedule: &Schedule,
    listed: &[Listed],
) -> BTreeMap<String, Vec<Candidate>> {
    let former = state.extensions().moved.get(&schedule.id).and_then(|moved| moved.copies.as_ref());
    let Some(former) = former else { return BTreeMap::new() };
    let inherited = taken_over(state, schedule, listed);
    let is_member =
        |one: &SnapshotSummary| owns(state, schedule, one) || is_in(former, one) || inherited.contains(one.id.label());
    owned_series(state, schedule, listed, Some(former), is_member)
}

fn is_in(ledger: &Ledger, snapshot: &SnapshotSummary) -> bool {
    snapshot.schedule.as_ref().is_some_and(|tag| ledger.has(snapshot.id.label(), tag.sequence))
}

/// Like [`series`], for the copies in `ledger`.
pub(super) fn copied_series(
    state: &State,
    schedule: &Schedule,
    listed: &[Listed],
    ledger: &Ledger,
) -> BTreeMap<String, Vec<Candidate>> {
    let inherited = taken_over(state, schedule, listed);
    owned_series(state, schedule, listed, Some(ledger), |one| is_in(ledger, one) || inherited.contains(one.id.label()))
}

fn owned_series(
    state: &State,
    schedule: &Schedule,
    listed: &[Listed],
    ledger: Option<&Ledger>,
    is_owned: impl Fn(&SnapshotSummary) -> bool,
) -> BTreeMap<String, Vec<Candidate>> {
    let mut all: BTreeMap<String, Vec<Candidate>> = BTreeMap::new();
    let readable = listed.iter().filter(|one| one.damage.is_none()).filter_map(|one| one.summary.as_ref());
    let owned: BTreeMap<_, _> =
        readable.filter(|summary| is_owned(summary)).map(|summary| (&summary.id, summary)).collect();
    let clock = state.history.clock();
    let jump = clock.jumps.iter().find(|jump| jump.is_long());
    let logged_ms = if *clock == Clock::default() { u64::MAX } else { clock.next_tick_ms() };
    let trusted_ms = jump.map_or(logged_ms, |jump| jump.from_ms);
    for point in RecoveryPoints::of_snapshots(listed).iter() {
        let Some((summary, tag)) = owned.get(&point.snapshot).zip(point.schedule.as_ref()) else { continue };
        let current =
            state.databases.get(&DbId(summary.database_id)).filter(|_| summary.cluster_id == state.cluster_id);
        let current = schedule.spec.database.as_ref().or(current.map(|database| &database.name));
        let database = current.filter(|_| !is_planted("retention-ignores-rename")).unwrap_or(&point.database).clone();
        let all_deleted = ledger.is_some_and(|ledger| ledger.is_all_deleted(summary.id.label()));
        let has_rows = summary.new_bytes + summary.reused_bytes > 0 && !all_deleted;
        let candidate = Candidate {
            has_rows: Some(has_rows),
            id: point.snapshot.clone(),
            sequence: tag.sequence,
            time_ms: point.start_ms,
            misdated: point.misdated,
            ahead: jump.is_some_and(|jump| point.start_ms >= jump.to_ms),
            follows_ahead: false,
            in_future: point.start_ms.saturating_sub(trusted_ms) > MAX_SKEW_MS,
            held: point.held,
            damaged: point.damage.is_some() || ledger.is_some_and(|ledger| ledger.is_unconfirmed(summary.id.label())),
            lost: point.lost.clone(),
        };
        all.entry(database).or_default().push(candidate);
    }
    for candidates in all.values_mut() {
        candidates.sort_by_key(|candidate| Reverse(candidate.sequence));
        let mut next_ms = u64::MAX;
        for one in candidates.iter_mut() {
            one.ahead |= one.time_ms.saturating_sub(next_ms) > MAX_SKEW_MS;
            next_ms = next_ms.min(one.time_ms);
        }
        for at in 1..candidates.len() {
            candidates[at - 1].follows_ahead = candidates[at].ahead;
        }
    }
    all
}

/// Holds the snapshots before the losses in `tally`. For one that is damaged or absent, also the next older intact one.
pub(super) fn hold_before_losses(series: &mut [Candidate], tally: &Tally, keep_ms: u64) {
    let recent = tally.losses.iter().filter(|loss| loss.age_ms < keep_ms).map(|loss| &loss.before);
    for run in recent.chain(tally.baseline.iter().filter(|_| keep_ms > 0)) {
        let newer = series.partition_point(|one| one.sequence > run.sequence);
        for one in &mut series[newer..] {
            one.held = true;
            if !one.damaged {
                break;
            }
        }
    }
}

/// Why `keep_after_loss` keeps snapshots and their copies, by label.
pub fn reasons(state: &State) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for (schedule, ledger) in state.schedules.values().filter_map(|one| Some((one, state.ledger(one)?))) {
        let keep_ms = schedule.spec.keep_after_loss_ms();
        let recent = ledger.kept().filter(|(_, kept)| kept.age_ms < keep_ms);
        all.extend(recent.map(|(_, kept)| (kept.label.clone(), format!("{KEEP_AFTER_LOSS}: {}", kept.reason))));
    }
    all
}

/// The snapshots of one database's [`series`] that expire after the backup `success`, oldest first. Fails unless the
/// snapshot of `success` is in the series and has no known damage.
pub fn expired(
    series: &[Candidate],
    success: &Success,
    policy: &[(Period, u64)],
    zone: &str,
) -> Result<Vec<SnapshotId>> {
    let newest = series.iter().position(|one| one.sequence == success.sequence && one.id.label() == success.label);
    let newest = newest.filter(|at| !series[*at].damaged).ok_or_else(|| {
        Error::not_found(format!(
            "the newest snapshot '{}' is missing or damaged, so older ones were kept; use RUN BACKUP SCHEDULE",
            success.label
        ))
    })?;
    let series = &series[newest..];
    let mut keep: Vec<bool> =
        series.iter().map(|one| policy.is_empty() || one.held || one.sequence == success.sequence).collect();
    // Keep the newest intact snapshot with rows, in case the database was emptied, and the newer ones that may have some.
    for (one, kept) in series.iter().zip(&mut keep).filter(|(one, _)| one.has_rows != Some(false) && !one.damaged) {
        *kept = true;
        if one.has_rows.is_some() {
            break;
        }
    }
    // For each partition that the newest one lacks because of lost tablets, keep the last snapshot that has it.
    let mut lacking = series[0].lost.clone();
    for (one, kept) in series.iter().zip(&mut keep).filter(|(one, _)| !one.damaged) {
        *kept |= lacking.keep_common(&one.lost);
    }
    // Also keep the last whole one, because a rename hides which partition is meant.
    series.iter().position(|one| !one.damaged && one.lost.is_empty()).into_iter().for_each(|at| keep[at] = true);
    // Times alone cannot prove which side of a clock step was wrong, so keep what any reading keeps.
    // The last reading leaves out the runs that a right clock would not have started.
    let readings: [fn(&Candidate) -> bool; 4] =
        [|one| one.misdated, |one| one.ahead, |one| one.ahead || one.in_future, |one| one.ahead || one.follows_ahead];
    for (&(period, count), is_misdated) in policy.iter().flat_map(|rule| readings.map(|reading| (rule, reading))) {
        let (mut seen, mut misdated) = (BTreeSet::new(), BTreeSet::new());
        for (one, kept) in series.iter().zip(keep.iter_mut()) {
            if seen.len() as u64 >= count {
                break;
            }
            // Consecutive misdated snapshots compete only with each other.
            let rivals = if is_misdated(one) {
                &mut misdated
            } else {
                misdated.clear();
                &mut seen
            };
            // A damaged snapshot is kept as long as an intact one would be, but does not displace an intact one.
            let has_room = (rivals.len() as u64) < count;
            let is_first = |key| if one.damaged { !rivals.contains(&key) } else { rivals.insert(key) };
            *kept |= has_room && period_of(one, period, zone).is_none_or(is_first);
        }
    }
    Ok(series.iter().zip(keep).rev().filter(|(_, kept)| !*kept).map(|(one, _)| one.id.clone()).collect())
}

/// The snapshots that take the place of the `expired` ones: for each, the next newer one that stays and has no known damage.
pub(super) fn successors<'a>(series: &'a [Candidate], expired: &[SnapshotId]) -> Vec<&'a SnapshotId> {
    let expired: BTreeSet<&SnapshotId> = expired.iter().collect();
    let intact: Vec<&Candidate> = series.iter().filter(|one| !one.damaged).collect();
    let pairs = intact.windows(2).filter(|pair| !expired.contains(&pair[0].id) && expired.contains(&pair[1].id));
    pairs.map(|pair| &pair[0].id).collect()
}

/// A number that is equal for snapshots of the same period; `None` for a time outside the calendar.
fn period_of(candidate: &Candidate, period: Period, zone: &str) -> Option<i64> {
    let utc = seconds(candidate.time_ms);
    let local = to_local(utc, zone)?;
    let date = DateTime::from_timestamp(local, 0)?.date_naive();
    let day = i64::from(date.num_days_from_ce());
    Some(match period {
        Period::Run => candidate.sequence.cast_signed(),
        Period::Hour => utc - local.rem_euclid(3_600),
        Period::Day => day,
        Period::Week => day - i64::from(date.weekday().num_days_from_monday()),
        Period::Month => i64::from(date.year()) * 12 + i64::from(date.month0()),
        Period::Year => i64::from(date.year()),
    })
}
