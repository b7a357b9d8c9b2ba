//! What `status` shows, and its JSON form. Pure.

use crate::doctor::finding::{Finding, Level, Listed, worst};
use crate::sql::Row;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

/// How old a lookup of the newest backups may be when the command starts.
const MAX_CHECK_AGE: Duration = Duration::from_secs(60);

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) level: Level,
    pub(super) verdict: String,
    /// The most serious first.
    pub(super) problems: Vec<Finding>,
    /// The most urgent first.
    pub(super) databases: Vec<Database>,
    pub(super) jobs: Vec<Job>,
    /// When the leader last looked up the newest backups in the repositories, and when it listed the windows.
    pub(super) check_age_seconds: Option<u64>,
    pub(super) window_age_seconds: Option<u64>,
}

/// Times are in UTC.
#[derive(Debug, Serialize)]
pub(super) struct Database {
    pub(super) name: String,
    pub(super) verdict: String,
    pub(super) oldest_point: Option<String>,
    pub(super) continuous_since: Option<String>,
    pub(super) last_backup: Option<String>,
    pub(super) archive_repository: Option<String>,
    pub(super) loss_seconds: Option<u64>,
    pub(super) leaves_rows_out: bool,
    pub(super) copy_status: Option<String>,
    pub(super) copy_lag_seconds: Option<u64>,
    pub(super) last_drill: Option<String>,
    pub(super) drill_status: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Job {
    pub(super) id: u64,
    pub(super) kind: String,
    pub(super) database: Option<String>,
    pub(super) repository: String,
    pub(super) activity: String,
    pub(super) state: String,
    pub(super) bytes_done: Option<u64>,
    pub(super) bytes_total: Option<u64>,
    pub(super) time_left: Option<String>,
}

fn cell(row: &Row, column: &str) -> Option<String> {
    Some(row.get(column)).filter(|text| !matches!(*text, "" | "NULL")).map(str::to_owned)
}

/// The repository that a database's recovery window is read from.
fn window_repository(row: &Row) -> Option<String> {
    cell(row, "ArchiveRepository").or(cell(row, "Repository"))
}

/// Warnings for what the leader has not read recently enough. `waited` is how long its answer took.
pub(super) fn outdated(rows: &[Row], waited: Duration) -> Vec<Finding> {
    // The rows of SHOW PROC "/protection" have no windows.
    let lacks_window =
        |row: &&Row| row.cells().iter().any(|(name, _)| name == "WindowAge") && cell(row, "WindowAge").is_none();
    let unlisted = BTreeSet::from_iter(rows.iter().filter(lacks_window).filter_map(window_repository));
    let unlisted = unlisted.iter().map(|name| format!("the recovery windows in {name} have not been read yet"));
    // A leader of release 0.4.0 gives its verdict on a lookup of any age.
    let age =
        rows.iter().filter(|row| row.get("Verdict") == "SAFE").filter_map(|row| row.number("CheckAge").ok()).max();
    let old = age.filter(|age| Duration::from_secs(*age) > MAX_CHECK_AGE + waited);
    let old = old.map(|age| format!("the newest backups were last looked up {age} s ago"));
    let advice = "ask again, because the leader goes on reading";
    old.into_iter().chain(unlisted).map(|text| Finding::warning("repositories", "repository", text, advice)).collect()
}

/// The repositories whose windows cannot be listed, the stalled jobs, and the standbys that are behind.
pub(super) fn of_rows(rows: &[Row], jobs: &[Row], standbys: &[Row]) -> Vec<Finding> {
    let doubts = BTreeSet::from_iter(rows.iter().filter_map(|row| {
        Some(format!("{} cannot be listed: {}", window_repository(row)?, cell(row, "WindowError")?))
    }));
    let doubts = doubts.into_iter().map(|text| {
        Finding::problem("repositories", "repository", text, "see SHOW REPOSITORIES").listed(Listed::AsOutage)
    });
    let stalled = jobs.iter().filter(|job| job.get("Activity") == "STALLED").map(|job| {
        let about = format!("{} job {}", job.get("Kind"), job.get("JobId"));
        Finding::problem("jobs", &about, job.get("Cause"), "remove the cause and the job continues, or cancel it")
    });
    let behind = standbys.iter().filter(|standby| standby.get("Status") == "BEHIND").map(|standby| {
        let (about, found) =
            (format!("standby {}", standby.get("DbName")), format!("{} s behind", standby.get("LagSeconds")));
        Finding::warning("backups", &about, found, "check that cofferctl migrate --follow is running")
    });
    doubts.chain(stalled.chain(behind).map(|finding| finding.listed(Listed::Yes))).collect()
}

/// Makes a database without a backup a problem. The doctor only warns about it.
pub(super) fn raised(rows: &[Row], mut findings: Vec<Finding>) -> Vec<Finding> {
    let at_risk = rows.iter().map(Database::of).filter(|one| one.level() == Some(Level::Problem));
    let at_risk = BTreeSet::from_iter(at_risk.map(|one| format!("database {}", one.name)));
    findings.iter_mut().filter(|one| at_risk.contains(&one.about)).for_each(|one| one.level = Level::Problem);
    findings
}

impl Database {
    fn of(row: &Row) -> Database {
        Database {
            name: row.get("DbName").to_owned(),
            verdict: cell(row, "Verdict").unwrap_or_else(|| row.get("Status").to_owned()),
            oldest_point: cell(row, "OldestPoint"),
            continuous_since: cell(row, "ContinuousSince"),
            last_backup: cell(row, "LastBackup"),
            archive_repository: cell(row, "ArchiveRepository"),
            loss_seconds: row.number("LossSeconds").ok(),
            leaves_rows_out: row.get("LeavesRowsOut") == "true",
            copy_status: cell(row, "CopyStatus"),
            copy_lag_seconds: row.number("CopyLag").ok(),
            last_drill: cell(row, "LastDrill"),
            drill_status: cell(row, "DrillStatus"),
        }
    }

    /// `None` if there is nothing to protect here. A leader of an earlier release gives no verdict, so its "OK" is in doubt.
    pub(super) fn level(&self) -> Option<Level> {
        match self.verdict.as_str() {
            "EMPTY" | "MOVED" => None,
            "SAFE" => Some(Level::Ok),
            "AT_RISK" | "UNPROTECTED" => Some(Level::Problem),
            _ => Some(Level::Warning),
        }
    }
}

impl Job {
    fn of(row: &Row) -> Job {
        let [kind, repository, activity, state] =
            ["Kind", "Repository", "Activity", "State"].map(|column| row.get(column).to_owned());
        let [id, bytes_done, bytes_total] = ["JobId", "BytesDone", "BytesTotal"].map(|column| row.number(column).ok());
        Job {
            id: id.unwrap_or(0),
            kind,
            database: cell(row, "DbName"),
            repository,
            activity,
            state,
            bytes_done,
            bytes_total,
            time_left: cell(row, "TimeLeft"),
        }
    }
}

impl Report {
    pub(super) fn unknown(cause: Finding) -> Report {
        Report {
            verdict: "Unknown, because the cluster cannot be asked.".to_owned(),
            ..Report::new(&[], &[], vec![cause])
        }
    }

    pub(super) fn new(rows: &[Row], jobs: &[Row], mut problems: Vec<Finding>) -> Report {
        let [check_age_seconds, window_age_seconds] =
            ["CheckAge", "WindowAge"].map(|column| rows.iter().filter_map(|row| row.number(column).ok()).max());
        problems.retain(|finding| finding.level > Level::Ok);
        let mut databases = Vec::from_iter(rows.iter().map(Database::of));
        databases.sort_by_key(|one| Reverse((one.level(), one.loss_seconds.unwrap_or(u64::MAX) / 60)));
        // One dead node breaks many links, which must not push the other problems off the screen.
        problems.sort_by_key(|one| (!one.misses_rows, one.check == "links", Reverse(one.level)));
        let levels = Vec::from_iter(databases.iter().filter_map(Database::level));
        let level = levels.iter().copied().fold(worst(&problems), Level::max);
        let (total, count) = (levels.len(), |wanted| levels.iter().filter(|level| **level == wanted).count());
        let moved = databases.iter().filter(|one| one.verdict == "MOVED").count();
        let verdict = match (count(Level::Problem), count(Level::Warning)) {
            (bad @ 1.., _) => format!("No. At risk: {bad} of {total} database(s)."),
            (_, doubtful @ 1..) => format!("In doubt: {doubtful} of {total} database(s)."),
            _ if level > Level::Ok => "Something needs attention.".to_owned(),
            _ if total == 0 && moved > 0 => {
                format!("{moved} database(s) have moved; ask the cluster that has them now.")
            }
            _ if total == 0 => "There are no tables to back up in this cluster.".to_owned(),
            _ => format!("Yes. {total} database(s) have a current backup with no known damage."),
        };
        Report {
            level,
            verdict,
            problems,
            databases,
            jobs: jobs.iter().map(Job::of).collect(),
            check_age_seconds,
            window_age_seconds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::backups;

    /// The level for a safe database that was read just now, with these cells changed.
    fn level(changed: &[(&str, &str)], waited_s: u64) -> Level {
        let usual = [("DbName", "d"), ("Repository", "r"), ("Verdict", "SAFE"), ("CheckAge", "0"), ("WindowAge", "0")];
        let kept = usual.into_iter().filter(|(name, _)| changed.iter().all(|(other, _)| other != name));
        let rows = [Row::of(&Vec::from_iter(kept.chain(changed.iter().copied())))];
        let mut findings = backups::judge(&rows, &[]);
        findings.extend(outdated(&rows, Duration::from_secs(waited_s)));
        findings.extend(of_rows(&rows, &[], &[]));
        Report::new(&rows, &[], findings).level
    }

    #[test]
    fn what_has_not_been_read_is_a_warning_and_what_cannot_be_read_is_a_problem() {
        assert_eq!(level(&[], 0), Level::Ok);
        assert_eq!(level(&[("Verdict", "UNKNOWN")], 25), Level::Warning);
        assert_eq!(level(&[("Verdict", "UNKNOWN"), ("Cause", "PAUSED"), ("CheckAge", "9000")], 25), Level::Warning);
        assert_eq!(level(&[("WindowAge", "")], 25), Level::Warning);
        assert_eq!(level(&[("Verdict", "UNKNOWN"), ("Cause", "UNREADABLE,PAUSED")], 5), Level::Problem);
        assert_eq!(level(&[("WindowError", "denied")], 0), Level::Problem);
    }

    #[test]
    fn a_lookup_counts_if_it_was_at_most_a_minute_old_when_the_command_started() {
        assert_eq!([1, 20].map(|waited_s| level(&[("CheckAge", "75")], waited_s)), [Level::Warning, Level::Ok]);
    }

    #[test]
    fn a_leader_without_windows_is_not_waited_for() {
        let row = Row::of(&[("DbName", "d"), ("Repository", "r"), ("Verdict", "SAFE")]);
        assert!(outdated(&[row], Duration::ZERO).is_empty());
    }
}
