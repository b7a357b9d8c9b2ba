//! Reports the frontend's health model, from SHOW PROC "/protection" and SHOW BACKUP SCHEDULES, and notifications that
//! do not arrive. No I/O.

use super::finding::{Finding, Level};
use crate::sql::Row;

const CHECK: &str = "backups";

/// The level and advice for each `Cause`, and for each `Status` of an older frontend that has no such column.
const ADVICE: [(&str, Level, &str); 12] = [
    ("DAMAGED", Level::Problem, "see SHOW VERIFY, then run REPAIR SNAPSHOT or take a full backup"),
    ("UNWRITABLE", Level::Problem, "free space with DROP SNAPSHOT and PRUNE, or restore access; see SHOW REPOSITORIES"),
    (
        "STALLED",
        Level::Problem,
        "remove the cause and the job continues, or cancel it; see SHOW BACKUP, SHOW RESTORE, SHOW COPY or SHOW VERIFY",
    ),
    ("FAILING", Level::Problem, "remove the cause, then run the backup again"),
    ("OVERDUE", Level::Problem, "take a backup, and check SHOW BACKUP SCHEDULES"),
    ("UNREADABLE", Level::Problem, "check SHOW REPOSITORIES and SHOW BROKER"),
    ("UNKNOWN", Level::Problem, "check SHOW REPOSITORIES and SHOW BROKER"),
    ("UNPROTECTED", Level::Warning, "run BACKUP SNAPSHOT or CREATE BACKUP SCHEDULE"),
    ("CANCELLED", Level::Warning, "run the backup again"),
    ("CLOCK", Level::Warning, "check the time on every frontend"),
    ("INCOMPLETE", Level::Warning, "take the backup that is missing"),
    ("PAUSED", Level::Warning, "resume it when the reason for the pause is gone"),
];

pub(super) fn judge(protection: &[Row], schedules: &[Row]) -> Vec<Finding> {
    let mut findings: Vec<Finding> = protection.iter().filter_map(database).collect();
    let healthy = protection.iter().filter(|row| row.get("Status") == "OK" && row.get("Cause").is_empty()).count();
    if healthy > 0 {
        findings.push(Finding::ok(CHECK, "databases", format!("{healthy} with a current backup")));
    }
    findings.extend(schedules.iter().filter_map(schedule));
    findings
}

fn database(row: &Row) -> Option<Finding> {
    let names: Vec<&str> = row.get("Cause").split(',').chain([row.get("Status")]).collect();
    let (level, advice) = match ADVICE.iter().find(|(name, _, _)| names.contains(name)) {
        Some(_) if row.get("Detail").contains("RESTORE LOST TABLETS") => (Level::Problem, "restore the lost tablets"),
        Some((_, level, advice)) => (*level, *advice),
        None if matches!(row.get("Status"), "OK" | "EMPTY") => return None,
        None => (Level::Warning, "see SHOW PROC \"/protection\""),
    };
    let state = if row.get("Cause").is_empty() { row.get("Status") } else { row.get("Cause") };
    let found = format!("{state}: {}", row.get("Detail").replace('\n', "; "));
    Some(Finding { level, ..Finding::warning(CHECK, &format!("database {}", row.get("DbName")), found, advice) })
}

/// A schedule's errors also cover retention, verification, the global snapshot and databases that do not exist.
fn schedule(row: &Row) -> Option<Finding> {
    let error = Some(row.get("LastError")).filter(|error| !matches!(*error, "" | "NULL"))?;
    let (about, found) = (format!("schedule {}", row.get("Name")), error.replace('\n', "; "));
    let finding = Finding::problem(CHECK, &about, found, "remove the cause, then run RUN BACKUP SCHEDULE");
    Some(if row.get("State") == "PAUSED" { Finding { level: Level::Warning, ..finding } } else { finding })
}

/// Takes a row of SHOW NOTIFICATIONS. While deliveries fail, nobody learns of a failed backup.
pub(super) fn notification(row: &Row) -> Option<Finding> {
    let about = format!("notification {}", row.get("Name"));
    match row.get("State") {
        "OK" => None,
        "FAILING" => {
            let found = format!("{} event(s) cannot be delivered: {}", row.get("Pending"), row.get("LastError"));
            Some(Finding::problem(CHECK, &about, found, "check the receiver, then run TEST NOTIFICATION"))
        }
        state => {
            let found = format!("{state}: {} event(s) were dropped", row.get("Dropped"));
            Some(Finding::warning(CHECK, &about, found, "check the receiver, and see SHOW NOTIFICATIONS"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels(status: &str, cause: &str) -> Vec<Level> {
        let row = Row::of(&[("DbName", "d"), ("Status", status), ("Detail", "a\nb"), ("Cause", cause)]);
        judge(&[row], &[]).iter().map(|finding| finding.level).collect()
    }

    #[test]
    fn the_most_urgent_cause_sets_the_level() {
        assert_eq!((levels("OK", ""), levels("EMPTY", "")), (vec![Level::Ok], vec![]));
        for cause in ["DAMAGED", "UNWRITABLE", "STALLED", "FAILING,UNPROTECTED", "OVERDUE,PAUSED", "UNREADABLE"] {
            assert_eq!(levels("WARNING", cause), [Level::Problem], "{cause}");
        }
        for (status, cause) in [("UNPROTECTED", "UNPROTECTED"), ("OK", "PAUSED"), ("WARNING", "NEWER"), ("WARNING", "")]
        {
            assert_eq!(levels(status, cause), [Level::Warning], "{status} {cause}");
        }
        assert_eq!(levels("OVERDUE", ""), [Level::Problem], "an older frontend has no Cause");
    }

    #[test]
    fn a_failing_notification_is_a_problem() {
        let level = |state| notification(&Row::of(&[("Name", "ops"), ("State", state)])).map(|finding| finding.level);
        assert_eq!(["OK", "FAILING", "OVERFLOWED"].map(level), [None, Some(Level::Problem), Some(Level::Warning)]);
    }

    #[test]
    fn an_active_schedule_with_an_error_is_a_problem() {
        let schedule = |state, error| Row::of(&[("Name", "s"), ("State", state), ("LastError", error)]);
        let found =
            judge(&[], &[schedule("ACTIVE", "NULL"), schedule("ACTIVE", "retention: full"), schedule("PAUSED", "x")]);
        assert_eq!(found.iter().map(|finding| finding.level).collect::<Vec<_>>(), [Level::Problem, Level::Warning]);
    }
}
