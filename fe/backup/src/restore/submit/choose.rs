//! Finds the snapshot of a label or the points of a name, and checks that nothing unreadable might be better. Pure.

pub use super::compat::{check_dates, newest};

use crate::dating::{Dating, Doubt};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::history::exact_time;
use coffer_repo::layout::timestamp_text;
use coffer_repo::points::{RecoveryPoint, RecoveryPoints};
use coffer_repo::{Listed, SnapshotEntry, SnapshotId, SnapshotStatus};

/// Maximum timestamps listed in an error.
const MAX_LISTED: usize = 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    pub id: SnapshotId,
    /// Warnings that the user may have meant another snapshot.
    pub warnings: Vec<String>,
}

/// The only snapshot among the `entries` of a label. Incomplete ones do not count; damaged ones do.
pub fn only(entries: &[SnapshotEntry], label: &str, repository: &str) -> Result<SnapshotId> {
    let complete = entries.iter().filter(|entry| entry.status != SnapshotStatus::Incomplete);
    let mut timestamps: Vec<&str> = complete.map(|entry| entry.timestamp.as_str()).collect();
    timestamps.sort_unstable();
    timestamps.reverse();
    match timestamps.len() {
        0 => Err(Error::not_found(format!(
            "Snapshot '{label}' does not exist in repository {repository}, or is not complete; see SHOW SNAPSHOT"
        ))),
        1 => SnapshotId::new(label, timestamps[0]),
        count => {
            let more = if count > MAX_LISTED { ", ... (see SHOW SNAPSHOT)" } else { "" };
            timestamps.truncate(MAX_LISTED);
            Err(Error::invalid(format!(
                "Missing backup_timestamp property: label '{label}' has {count} snapshots in repository {repository}. \
                 Set it to one of {}{more}",
                timestamps.join(", ")
            )))
        }
    }
}

/// The points under the name `database` up to the time, best first.
pub(super) fn named<'a>(points: &'a RecoveryPoints, database: &str, until_ms: Option<u64>) -> Vec<&'a RecoveryPoint> {
    RecoveryPoint::ranked(points.iter().filter(|one| one.database == database), until_ms.unwrap_or(u64::MAX))
}

/// The error for a name that has no point up to the time.
pub(super) fn none_found(
    all: &[Listed],
    points: &RecoveryPoints,
    database: &str,
    until_ms: Option<u64>,
    repository: &str,
) -> Error {
    if let Err(error) = check_unreadable(all, None, database, until_ms) {
        return error;
    }
    let of_database = || all.iter().flat_map(|one| &one.summary).filter(|one| one.database == database);
    let when = until_ms.map(|until| format!(" at or before {} UTC", timestamp_text(until))).unwrap_or_default();
    let newest_native = of_database().filter(|one| one.is_native()).max_by_key(|one| one.backup_time_ms);
    let hint = match named(points, database, None).into_iter().min_by_key(|one| (one.start_ms, one.is_range())) {
        Some(oldest) if oldest.is_range() => format!("it has had that name since {}", exact_time(oldest.start_ms)),
        Some(oldest) => format!("the oldest is {}", oldest.snapshot),
        None if let Some(refusal) = newest_native.and_then(|one| one.native_refusal()) => return refusal,
        None if of_database().next().is_some() => {
            "metadata_only snapshots do not count, restore them with RESTORE SNAPSHOT".to_owned()
        }
        None => "SHOW SNAPSHOT lists the snapshots and their databases".to_owned(),
    };
    Error::not_found(format!("Repository {repository} has no snapshot of database '{database}'{when}; {hint}"))
}

/// Fails if an unreadable snapshot is closer to the time than `best`, and warns if an incomplete one is.
pub(super) fn check_unreadable(
    all: &[Listed],
    best: Option<&RecoveryPoint>,
    database: &str,
    until_ms: Option<u64>,
) -> Result<Option<String>> {
    let (since, until) =
        (best.map(|best| timestamp_text(best.end_ms)).unwrap_or_default(), until_ms.map(timestamp_text));
    let is_between = |timestamp: &String| *timestamp >= since && until.as_ref().is_none_or(|until| timestamp <= until);
    let (incomplete, unreadable): (Vec<&Listed>, Vec<&Listed>) = all
        .iter()
        .filter(|one| one.summary.is_none() && is_between(&one.entry.timestamp))
        .partition(|one| one.entry.status == SnapshotStatus::Incomplete);
    if let Some(unreadable) = unreadable.first() {
        return Err(undecidable(unreadable, best, database));
    }
    Ok(incomplete.first().map(|first| {
        format!(
            "skipped {} newer incomplete snapshot(s) whose database is unknown, such as '{}' of {}",
            incomplete.len(),
            first.entry.label,
            first.entry.timestamp
        )
    }))
}

/// The warning for a chosen point that has only part of the database. `whole` is the best one that has all.
pub(super) fn partial_warning(chosen: &RecoveryPoint, whole: Option<&RecoveryPoint>) -> Option<String> {
    let hint = match whole.filter(|whole| !whole.partial) {
        Some(whole) if whole.is_range() => format!("; for all of it, use AS OF \"{}\"", exact_time(whole.end_ms)),
        Some(whole) => format!("; for all of it, use RESTORE SNAPSHOT with the earlier {}", whole.snapshot),
        None => String::new(),
    };
    let id = &chosen.snapshot;
    let why = chosen.lost.describe().unwrap_or_else(|| "was taken with ON or EXCLUDE".to_owned());
    chosen.partial.then(|| format!("snapshot {id} {why} and has only part of the database{hint}"))
}

/// Fails if a point is dated in the future and is not known to be misdated, because the dates then cannot identify the newest.
pub(super) fn check_not_future<'a>(
    points: impl IntoIterator<Item = &'a RecoveryPoint>,
    dating: Dating<'_>,
) -> Result<()> {
    match points.into_iter().find(|one| dating.of_point(one).is_doubtful(Doubt::InFuture)) {
        None => Ok(()),
        Some(future) => Err(Error::conflict(format!(
            "Cannot tell the newest snapshot of database '{}': {} is dated in the future, so a clock is or was wrong. \
             Give an AS OF time, or name a snapshot with RESTORE SNAPSHOT",
            future.database, future.snapshot
        ))),
    }
}

fn undecidable(unreadable: &Listed, best: Option<&RecoveryPoint>, database: &str) -> Error {
    let cause = unreadable.damage.as_ref().map_or("it has more than one info file", Error::message);
    let hint = best.map(|best| format!("; the newest readable match is {}", best.snapshot)).unwrap_or_default();
    Error::conflict(format!(
        "Cannot choose a snapshot of database '{database}': '{}' of {} might be the right one, but is unreadable ({cause}). \
         Name a snapshot with RESTORE SNAPSHOT, or give an earlier AS OF time{hint}",
        unreadable.entry.label, unreadable.entry.timestamp
    ))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::unread;
    use super::*;
    use SnapshotStatus::{Complete, Contested, Incomplete};

    #[test]
    fn a_label_needs_a_timestamp_only_with_several_snapshots() {
        let all = [(1_000, Incomplete), (2_000, Complete), (3_000, Contested)];
        let all = all.map(|(ms, status)| unread("l", ms, status).entry);
        assert!(only(&all[..1], "l", "r").unwrap_err().message().contains("is not complete"));
        assert_eq!(only(&all[..2], "l", "r").unwrap().timestamp(), "1970-01-01-00-00-02");
        assert!(only(&all, "l", "r").unwrap_err().message().ends_with("of 1970-01-01-00-00-03, 1970-01-01-00-00-02"));
    }
}
