//! Which snapshots of a schedule have expired. The current time is not an input, so a clock jump cannot age them.

use super::ownership::{owns, taken_over};
use super::timing::{seconds, to_local};
use chrono::{DateTime, Datelike};
use coffer_fe_meta::catalog::ledger::Ledger;
use coffer_fe_meta::catalog::schedule::{Schedule, Success};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::{Listed, SnapshotId, SnapshotStatus, SnapshotSummary};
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
    id: SnapshotId,
    sequence: u64,
    time_ms: u64,
    held: bool,
    /// Whether a verification found damage in it.
    damaged: bool,
    has_rows: bool,
}

/// The complete, readable snapshots that the schedule owns, grouped by their database's current name, newest first.
pub fn series(state: &State, schedule: &Schedule, listed: Vec<Listed>) -> BTreeMap<String, Vec<Candidate>> {
    owned_series(state, schedule, listed, state.ledger(schedule), |summary| owns(state, schedule, summary))
}

/// Like [`series`], for the copies in `ledger`.
pub(super) fn copied_series(
    state: &State,
    schedule: &Schedule,
    listed: Vec<Listed>,
    ledger: &Ledger,
) -> BTreeMap<String, Vec<Candidate>> {
    let is_copy =
        |one: &SnapshotSummary| one.schedule.as_ref().is_some_and(|tag| ledger.has(one.id.label(), tag.sequence));
    owned_series(state, schedule, listed, Some(ledger), is_copy)
}

fn owned_series(
    state: &State,
    schedule: &Schedule,
    listed: Vec<Listed>,
    ledger: Option<&Ledger>,
    is_own: impl Fn(&SnapshotSummary) -> bool,
) -> BTreeMap<String, Vec<Candidate>> {
    let inherited = taken_over(state, schedule, &listed);
    let is_owned = |summary: &SnapshotSummary| is_own(summary) || inherited.contains(summary.id.label());
    let mut all: BTreeMap<String, Vec<Candidate>> = BTreeMap::new();
    for one in listed {
        let intact = one.entry.status == SnapshotStatus::Complete && one.damage.is_none();
        let Some(summary) = one.summary.filter(|summary| intact && is_owned(summary)) else { continue };
        let Some(tag) = summary.schedule else { continue };
        let current =
            state.databases.get(&DbId(summary.database_id)).filter(|_| summary.cluster_id == state.cluster_id);
        let current = current.map(|database| &database.name);
        let database = schedule.spec.database.as_ref().or(current).cloned().unwrap_or(summary.database);
        let all_deleted = ledger.is_some_and(|ledger| ledger.is_all_deleted(summary.id.label()));
        let has_rows = summary.new_bytes + summary.reused_bytes > 0 && !all_deleted;
        let candidate = Candidate {
            has_rows,
            id: summary.id,
            sequence: tag.sequence,
            time_ms: summary.backup_time_ms,
            held: one.held,
            damaged: one.health.damage().is_some(),
        };
        all.entry(database).or_default().push(candidate);
    }
    for candidates in all.values_mut() {
        candidates.sort_by_key(|candidate| Reverse(candidate.sequence));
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
    // Keep the newest intact snapshot with rows, in case the database was emptied.
    if let Some(last) = series.iter().position(|one| one.has_rows && !one.damaged) {
        keep[last] = true;
    }
    for &(period, count) in policy {
        let mut seen = BTreeSet::new();
        for (one, kept) in series.iter().zip(keep.iter_mut()) {
            if seen.len() as u64 >= count {
                break;
            }
            // A damaged snapshot is kept as long as an intact one would be, but does not displace an intact one.
            let is_first = |key| if one.damaged { !seen.contains(&key) } else { seen.insert(key) };
            *kept |= period_of(one, period, zone).is_none_or(is_first);
        }
    }
    Ok(series.iter().zip(keep).rev().filter(|(_, kept)| !*kept).map(|(one, _)| one.id.clone()).collect())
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
