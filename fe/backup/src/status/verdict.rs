//! The answer to "Is this database safe?", and what to do if not. The console and the doctor only show it. Pure.

use super::cause::Cause;
use super::coverage::{self, Finding, Health, Status};
use super::lost;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::state::State;

/// A longer word with digits is taken for a label or a path.
const MAX_NAME_BYTES: usize = 15;

/// Most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Verdict {
    /// Rows cannot be read, a cutover refuses writes, or backups are damaged, failing or late.
    AtRisk,
    Unprotected,
    /// The repository does not answer.
    Unknown,
    /// Something needs a decision, but backups work.
    Check,
    Safe,
    /// It was cut over, so the verdict of another cluster counts.
    Moved,
    Empty,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Verdict::AtRisk => "AT_RISK",
            Verdict::Unprotected => "UNPROTECTED",
            Verdict::Unknown => "UNKNOWN",
            Verdict::Check => "CHECK",
            Verdict::Safe => "SAFE",
            Verdict::Moved => "MOVED",
            Verdict::Empty => "EMPTY",
        }
    }
}

/// The verdict on a database and the first thing to do, which is empty if all is well.
pub fn of(health: &Health) -> (Verdict, &'static str) {
    if health.lost_tablets > 0 {
        return (Verdict::AtRisk, "restore the lost tablets; see EXPLAIN RESTORE LOST TABLETS");
    }
    if health.is_moving {
        return (Verdict::AtRisk, "if cofferctl migrate --cutover no longer runs, run it again to end the write pause");
    }
    // The jobs that wait for a backend are not the problem.
    let causes = health.causes();
    if health.has_wrong_rows && !causes.contains(&Cause::Unavailable) {
        return (
            Verdict::AtRisk,
            "take a full backup of all tables and drill it in each repository that may have wrong rows",
        );
    }
    let worst = causes
        .get(&Cause::Unavailable)
        .into_iter()
        .chain(&causes)
        .copied()
        .map(of_cause)
        .min_by_key(|(verdict, _)| *verdict);
    worst
        .or(health.has_moved.then_some((Verdict::Moved, "")))
        .unwrap_or((if health.status() == Status::Empty { Verdict::Empty } else { Verdict::Safe }, ""))
}

pub(super) fn of_cause(cause: Cause) -> (Verdict, &'static str) {
    use Verdict::{AtRisk, Check};
    match cause {
        Cause::Unavailable => (AtRisk, "bring back the backend or its disk, or see EXPLAIN RESTORE LOST TABLETS"),
        Cause::Damaged => (
            AtRisk,
            "run VERIFY REPOSITORY and see SHOW VERIFY, then run REPAIR SNAPSHOT, COPY it back, or take a full backup and drop the damaged one. If it has wrong rows, check the live rows first",
        ),
        Cause::SetAside => (AtRisk, "load the rows that are set aside into a table, or dismiss them"),
        Cause::Unwritable => {
            (AtRisk, "free space with DROP SNAPSHOT and PRUNE, or restore access; see SHOW REPOSITORIES")
        }
        Cause::Stalled => (
            AtRisk,
            "remove the cause and the job continues, or cancel it; see SHOW BACKUP, SHOW RESTORE, SHOW COPY or SHOW VERIFY",
        ),
        Cause::Failing => (AtRisk, "remove the cause, then run the failed job again"),
        Cause::Overdue => (AtRisk, "take a backup, and check SHOW BACKUP SCHEDULES"),
        Cause::Unprotected => (Verdict::Unprotected, "run BACKUP SNAPSHOT or CREATE BACKUP SCHEDULE"),
        Cause::Unreadable => (Verdict::Unknown, "check SHOW REPOSITORIES and SHOW BROKER"),
        Cause::Unlocked => (AtRisk, "allow the cluster to lock objects, then take a backup; see SHOW REPOSITORIES"),
        Cause::Cancelled => (Check, "run the cancelled job again"),
        Cause::Incomplete => (Check, "take the backup that is missing"),
        Cause::Paused => (Check, "resume it when the reason for the pause is gone"),
        Cause::StandbyBehind => (Check, "start cofferctl migrate --follow, or remove the cause that it prints"),
        Cause::Slow => (Check, "raise verify_every with ALTER BACKUP SCHEDULE, or give the repository more bandwidth"),
        Cause::Clock => (Check, "check the time on every frontend"),
    }
}

/// A text that is equal for databases with the same schedules and problems, apart from their own names and from numbers,
/// times and labels. `None` if the database has no problem.
pub fn signature(state: &State, database: &Database, health: &Health) -> Option<String> {
    let is_own = |word: &&str| {
        let is_name_or_status = word.len() <= MAX_NAME_BYTES && word.contains(char::is_alphabetic) || word.len() == 3;
        *word == database.name || word.contains(|one: char| one.is_ascii_digit()) && !is_name_or_status
    };
    let lost = lost::problem(state, database);
    let shape = |finding: &Finding| {
        // One dead backend or one recovery hits other tables in each database.
        let names_tables =
            matches!(finding.cause?, Cause::Unavailable | Cause::SetAside) || lost.as_ref() == Some(&finding.text);
        let text = if names_tables { "" } else { &finding.text };
        let words = text.split([' ', '\'', '`', ',', ';', ':']).filter(|word| !is_own(word));
        Some(Vec::from_iter(words.chain([finding.cause?.name()])).join(" "))
    };
    let mut parts = Vec::from_iter(health.findings.iter().filter_map(shape));
    if parts.is_empty() {
        return None;
    }
    parts.extend(coverage::schedules(state, database).map(|schedule| schedule.id.clone()));
    parts.extend(health.newest.as_ref().map(|newest| newest.backup.repository.to_string()));
    Some(parts.join("\n"))
}
