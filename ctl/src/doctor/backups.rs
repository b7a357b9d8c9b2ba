//! Derives findings from SHOW PROC "/protection", SHOW BACKUP SCHEDULES and SHOW NOTIFICATIONS. They are shown only if the
//! leader has no list of [problems](super::problems), or if that is milder than they are. No I/O.

use super::finding::{Finding, Level, Listed};
use crate::sql::Row;

const CHECK: &str = "backups";
/// A daily export may be a little late.
const MAX_EXPORT_AGE_S: i64 = 26 * 3_600;

/// Databases that one finding names, and lines of a schedule's error that it quotes.
const MAX_QUOTED: usize = 3;
/// The causes and statuses that are only warnings, for a frontend of an earlier release, which gives no verdict.
const MILD: [&str; 9] = ["", "OK", "EMPTY", "WARNING", "UNPROTECTED", "CANCELLED", "CLOCK", "INCOMPLETE", "PAUSED"];

pub(crate) fn judge(protection: &[Row], schedules: &[Row]) -> Vec<Finding> {
    let (repeated, first): (Vec<&Row>, Vec<&Row>) =
        protection.iter().partition(|row| !matches!(row.get("SameProblemAs"), "" | "NULL"));
    let mut findings: Vec<Finding> = first.into_iter().filter_map(|row| database(row, &repeated)).collect();
    let healthy = protection.iter().filter(|row| row.get("Status") == "OK" && row.get("Cause").is_empty()).count();
    if healthy > 0 {
        findings.push(Finding::ok(CHECK, "databases", format!("{healthy} with a current backup")));
    }
    findings.extend(schedules.iter().filter_map(schedule));
    findings.into_iter().map(|finding| finding.listed(Listed::Yes)).collect()
}

/// One finding for a database and those of the `repeated` rows that have the same problems.
fn database(row: &Row, repeated: &[&Row]) -> Option<Finding> {
    let [name, status, cause] = ["DbName", "Status", "Cause"].map(|column| row.get(column));
    let level = match row.get("Verdict") {
        "SAFE" | "EMPTY" | "MOVED" => return None,
        "" if matches!(status, "OK" | "EMPTY") && cause.is_empty() => return None,
        "" if cause.split(',').chain([status]).all(|word| MILD.contains(&word)) => Level::Warning,
        "CHECK" | "UNPROTECTED" => Level::Warning,
        // The leader has not read the repository yet.
        "UNKNOWN" if cause.split(',').all(|word| word != "UNREADABLE") => Level::Warning,
        _ => Level::Problem,
    };
    let others = repeated.iter().filter(|other| other.get("SameProblemAs") == name).map(|other| other.get("DbName"));
    let others = Some(first_few(others.collect(), ", ")).filter(|names| !names.is_empty());
    let others = others.map(|names| format!(". The same applies to {names}")).unwrap_or_default();
    let found =
        format!("{}: {}{others}", if cause.is_empty() { status } else { cause }, row.get("Detail").replace('\n', "; "));
    let advice = Some(row.get("Advice")).filter(|advice| !advice.is_empty()).unwrap_or("see SHOW PROC \"/protection\"");
    Some(Finding { level, ..Finding::warning(CHECK, &format!("database {name}"), found, advice) })
}

fn first_few(mut all: Vec<&str>, separator: &str) -> String {
    let more = all.split_off(all.len().min(MAX_QUOTED)).len();
    all.join(separator) + &if more > 0 { format!(" and {more} more") } else { String::new() }
}

/// A schedule's errors also cover retention, verification, the global snapshot and databases that do not exist.
fn schedule(row: &Row) -> Option<Finding> {
    let error = Some(row.get("LastError")).filter(|error| !matches!(*error, "" | "NULL"))?;
    let (about, found) = (format!("schedule {}", row.get("Name")), first_few(error.lines().collect(), "; "));
    let finding = Finding::problem(CHECK, &about, found, "remove the cause, then run RUN BACKUP SCHEDULE");
    Some(if row.get("State") == "PAUSED" { Finding { level: Level::Warning, ..finding } } else { finding })
}

/// Takes the row of SHOW PROC "/metadata_export". A cluster without a backup schedule is not asked for a first export.
pub(super) fn metadata_export(row: &Row, has_schedule: bool) -> Option<Finding> {
    let advice = "run cofferctl metadata export, and enable its timer; see section 9 of the guide";
    let Ok(age_s) = row.get("AgeSeconds").parse::<i64>() else {
        return has_schedule.then(|| Finding::warning(CHECK, "metadata", "no export is recorded", advice));
    };
    let found = format!("last exported at {} UTC", row.get("LastExport"));
    Some(if age_s.abs() > MAX_EXPORT_AGE_S {
        Finding::warning(CHECK, "metadata", found, advice)
    } else {
        Finding::ok(CHECK, "metadata", found)
    })
}

/// Takes a row of SHOW NOTIFICATIONS. While deliveries fail, nobody learns of a failed backup.
pub(crate) fn notification(row: &Row) -> Option<Finding> {
    let about = format!("notification {}", row.get("Name"));
    match row.get("State") {
        "OK" => None,
        "FAILING" => {
            let found = match row.get("Pending") {
                "0" => format!("the last test failed: {}", row.get("LastError")),
                pending => format!("{pending} event(s) cannot be delivered: {}", row.get("LastError")),
            };
            Some(
                Finding::problem(CHECK, &about, found, "check the receiver, then run TEST NOTIFICATION")
                    .listed(Listed::Yes),
            )
        }
        state => {
            let found = format!("{state}: {} event(s) were dropped", row.get("Dropped"));
            Some(
                Finding::warning(CHECK, &about, found, "check the receiver, and see SHOW NOTIFICATIONS")
                    .listed(Listed::Yes),
            )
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
    fn without_a_verdict_the_most_urgent_cause_sets_the_level() {
        assert_eq!((levels("OK", ""), levels("EMPTY", "")), (vec![Level::Ok], vec![]));
        for cause in ["DAMAGED", "UNWRITABLE", "STALLED", "FAILING,UNPROTECTED", "OVERDUE,PAUSED", "UNREADABLE"] {
            assert_eq!(levels("WARNING", cause), [Level::Problem], "{cause}");
        }
        for (status, cause) in [("UNPROTECTED", "UNPROTECTED"), ("OK", "PAUSED"), ("WARNING", "")] {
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

    #[test]
    fn one_cause_in_many_databases_is_one_finding_with_the_advice_of_the_frontend() {
        let row = |at: usize| {
            let first = if at == 0 { "NULL" } else { "d0" };
            Row::of(&[
                ("DbName", &format!("d{at}")),
                ("Verdict", "AT_RISK"),
                ("Advice", "act"),
                ("SameProblemAs", first),
            ])
        };
        let [found] = judge(&Vec::from_iter((0..100).map(row)), &[]).try_into().unwrap();
        assert_eq!((found.level, found.advice.as_str()), (Level::Problem, "act"));
        assert!(found.found.ends_with("d1, d2, d3 and 96 more"), "{found:?}");
    }

    #[test]
    fn an_old_or_missing_export_is_a_warning() {
        let level = |age, has_schedule| {
            metadata_export(&Row::of(&[("AgeSeconds", age)]), has_schedule).map(|found| found.level)
        };
        assert_eq!([level("86400", true), level("", false)], [Some(Level::Ok), None]);
        assert_eq!([level("200000", false), level("-200000", false), level("", true)], [Some(Level::Warning); 3]);
    }
}
