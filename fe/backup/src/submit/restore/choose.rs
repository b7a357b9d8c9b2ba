//! Chooses the snapshot for a RESTORE that gives no timestamp. Pure.

use coffer_fe_meta::error::{Error, Result};
use coffer_repo::layout::timestamp_text;
use coffer_repo::{Content, Listed, SnapshotEntry, SnapshotId, SnapshotStatus, SnapshotSummary};
use std::collections::BTreeSet;

/// Maximum timestamps listed in an error.
const MAX_LISTED: usize = 20;
const MAX_CLOCK_SKEW_MS: u64 = 600_000;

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

/// The newest complete snapshot of `database` that has data and was taken at or before `until_ms`. Fails if an
/// unreadable snapshot might be the right one, since only its `__info` names its database.
pub fn newest(all: &[Listed], database: &str, until_ms: Option<u64>, repository: &str) -> Result<Choice> {
    let until = until_ms.map(timestamp_text);
    let in_time = |timestamp: &str| until.as_deref().is_none_or(|until| timestamp <= until);
    let readable = all.iter().filter_map(|one| one.summary.as_ref());
    let own: Vec<&SnapshotSummary> = readable.filter(|one| one.database == database).collect();
    let mut with_data: Vec<&SnapshotSummary> = own.iter().copied().filter(|one| one.content == Content::All).collect();
    with_data.sort_by(|a, b| order(a).cmp(&order(b)));
    let best = with_data
        .iter()
        .copied()
        .rfind(|one| in_time(one.id.timestamp()) && until_ms.is_none_or(|until| one.backup_time_ms <= until));
    let since = best.map_or("", |best| best.id.timestamp());
    let (incomplete, unreadable): (Vec<&Listed>, Vec<&Listed>) = all
        .iter()
        .filter(|one| one.summary.is_none() && in_time(&one.entry.timestamp) && one.entry.timestamp.as_str() >= since)
        .partition(|one| one.entry.status == SnapshotStatus::Incomplete);
    if let Some(unreadable) = unreadable.first() {
        return Err(undecidable(unreadable, best, database));
    }
    let Some(best) = best else {
        let when = until.as_ref().map(|until| format!(" at or before {until} UTC")).unwrap_or_default();
        let hint = match with_data.first() {
            Some(oldest) => format!("the oldest is {}", oldest.id),
            None if own.is_empty() => "SHOW SNAPSHOT lists the snapshots and their databases".to_owned(),
            None => "metadata_only snapshots do not count, restore them with RESTORE SNAPSHOT".to_owned(),
        };
        return Err(Error::not_found(format!(
            "Repository {repository} has no snapshot of database '{database}'{when}; {hint}"
        )));
    };
    let mut warnings = Vec::new();
    if best.partial {
        let whole = with_data.iter().rfind(|one| !one.partial && order(one) < order(best));
        let hint = whole
            .map(|whole| format!("; for all of it, use RESTORE SNAPSHOT with the earlier {}", whole.id))
            .unwrap_or_default();
        warnings
            .push(format!("snapshot {} was taken with ON or EXCLUDE and has only part of the database{hint}", best.id));
    }
    let clusters: BTreeSet<&str> = with_data.iter().map(|one| one.cluster_id.as_str()).collect();
    if clusters.len() > 1 {
        warnings.push(format!(
            "repository {repository} has snapshots of a database '{database}' from {} clusters. The chosen one, {}, is from \
             cluster {}; use RESTORE SNAPSHOT to choose another",
            clusters.len(), best.id, best.cluster_id
        ));
    }
    if let Some(first) = incomplete.first() {
        warnings.push(format!(
            "skipped {} newer incomplete snapshot(s) whose database is unknown, such as '{}' of {}",
            incomplete.len(),
            first.entry.label,
            first.entry.timestamp
        ));
    }
    Ok(Choice { id: best.id.clone(), warnings })
}

/// Fails if a snapshot of `database` is dated in the future, because the dates then cannot identify the newest one.
pub fn check_dates(all: &[Listed], database: &str, now_ms: u64) -> Result<()> {
    let mut own = all.iter().filter_map(|one| one.summary.as_ref()).filter(|one| one.database == database);
    match own.find(|one| one.content == Content::All && one.backup_time_ms > now_ms + MAX_CLOCK_SKEW_MS) {
        None => Ok(()),
        Some(future) => Err(Error::conflict(format!(
            "Cannot tell the newest snapshot of database '{database}': {} is dated in the future, so a clock is or was wrong. \
             Give an AS OF time, or name a snapshot with RESTORE SNAPSHOT",
            future.id
        ))),
    }
}

fn order(summary: &SnapshotSummary) -> (&str, u64, &str) {
    (summary.id.timestamp(), summary.backup_time_ms, summary.id.label())
}

fn undecidable(unreadable: &Listed, best: Option<&SnapshotSummary>, database: &str) -> Error {
    let cause = unreadable.damage.as_ref().map_or("it has more than one info file", Error::message);
    let hint = best.map(|best| format!("; the newest readable match is {}", best.id)).unwrap_or_default();
    Error::conflict(format!(
        "Cannot choose a snapshot of database '{database}': '{}' of {} might be the right one, but is unreadable ({cause}). \
         Name a snapshot with RESTORE SNAPSHOT, or give an earlier AS OF time{hint}",
        unreadable.entry.label, unreadable.entry.timestamp
    ))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{good, unread, with};
    use super::*;
    use SnapshotStatus::{Complete, Contested, Incomplete};

    /// The chosen label, or the error.
    fn chosen(all: &[Listed], until_ms: Option<u64>) -> String {
        newest(all, "d", until_ms, "r").map_or_else(|error| error.to_string(), |choice| choice.id.label().to_owned())
    }

    #[test]
    fn a_snapshot_from_the_future_makes_the_newest_one_uncertain() {
        let all = [good("now", 1_000), good("future", 2 * MAX_CLOCK_SKEW_MS)];
        assert!(check_dates(&all, "d", 1_000).unwrap_err().message().contains("'future'"));
        assert!(check_dates(&all, "d", MAX_CLOCK_SKEW_MS).is_ok() && check_dates(&all, "other", 1_000).is_ok());
    }

    #[test]
    fn the_newest_snapshot_with_data_up_to_the_time_is_chosen() {
        let all = [
            good("a", 5_700),
            good("b", 5_200),
            good("c", 1_000),
            with("schema", 6_000, |one| one.content = Content::MetadataOnly),
            with("other", 7_000, |one| one.database = "D".to_owned()),
        ];
        for (until, label) in [(None, "a"), (Some(5_700), "a"), (Some(5_699), "b"), (Some(5_199), "c")] {
            assert_eq!(chosen(&all, until), label, "{until:?}");
        }
        assert!(newest(&all, "d", None, "r").unwrap().warnings.is_empty());
        assert!(chosen(&all, Some(999)).contains("the oldest is 'c'"));
        assert!(chosen(&all[3..], None).contains("metadata_only"));
        assert!(chosen(&all[4..], None).contains("no snapshot of database 'd'"));
    }

    #[test]
    fn an_unreadable_snapshot_matters_only_if_it_might_be_the_right_one() {
        for status in [Complete, Contested] {
            let all = [unread("bad", 3_000, status), good("old", 1_000), good("tie", 3_500), good("new", 5_000)];
            assert_eq!(chosen(&all, None), "new");
            assert_eq!(chosen(&all, Some(2_999)), "old");
            assert!(chosen(&all, Some(3_000)).contains("readable match is 'old'"));
            assert!(chosen(&all, Some(4_999)).contains("readable match is 'tie'"));
            assert!(chosen(&all[..1], None).contains("'bad' of 1970-01-01-00-00-03 might be"));
        }
    }

    #[test]
    fn other_clusters_and_incomplete_snapshots_give_warnings() {
        let foreign = with("b", 2_000, |one| one.cluster_id = "two".to_owned());
        let choice = newest(&[good("a", 1_000), foreign, unread("c", 3_000, Incomplete)], "d", None, "r").unwrap();
        assert!(choice.warnings[0].contains("is from cluster two"), "{choice:?}");
        assert!(choice.warnings[1].contains("such as 'c'"), "{choice:?}");
    }

    #[test]
    fn a_label_needs_a_timestamp_only_with_several_snapshots() {
        let all = [(1_000, Incomplete), (2_000, Complete), (3_000, Contested)];
        let all = all.map(|(ms, status)| unread("l", ms, status).entry);
        assert!(only(&all[..1], "l", "r").unwrap_err().message().contains("is not complete"));
        assert_eq!(only(&all[..2], "l", "r").unwrap().timestamp(), "1970-01-01-00-00-02");
        assert!(only(&all, "l", "r").unwrap_err().message().ends_with("of 1970-01-01-00-00-03, 1970-01-01-00-00-02"));
    }
}
