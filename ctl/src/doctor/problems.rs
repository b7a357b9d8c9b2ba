//! Shows the leader's list of problems, SHOW PROC "/problems", in place of what `cofferctl` derives for an older leader.

use super::finding::{Finding, Level, Listed};
use crate::sql::{Row, Session};

/// In a step, this stands for the address at which the user reaches the cluster.
const THIS_CLUSTER: &str = "THIS_CLUSTER";

/// The rows of the list. `None` if the leader has none, or refuses it: the other checks then decide, and report a refusal.
pub(crate) async fn read(session: &mut Session) -> Option<Vec<Row>> {
    session.query("SHOW PROC '/problems'").await.ok()
}

/// Replaces those of the `own` findings that the list covers. A database without a backup gets the level `unprotected`.
///
/// An empty list replaces nothing, so that a problem which has arisen between two statements is not lost.
pub(crate) fn merge(listed: &[Row], mut own: Vec<Finding>, address: &str, unprotected: Level) -> Vec<Finding> {
    let mut findings = Vec::from_iter(listed.iter().map(|row| finding(row, address, unprotected)));
    let worst = super::finding::worst(&findings);
    let has_outage = listed.iter().any(|row| matches!(row.get("Kind"), "REPOSITORY" | "BROKER"));
    own.retain(|one| match one.listed {
        Listed::No => true,
        Listed::Yes => one.level == Level::Ok || one.level > worst,
        Listed::AsOutage => !has_outage,
    });
    findings.append(&mut own);
    findings
}

fn finding(row: &Row, address: &str, unprotected: Level) -> Finding {
    let check = match row.get("Kind") {
        "BACKEND" | "BROKER" => "nodes",
        "DISK" => "disks",
        "REPOSITORY" => "brokers",
        "UNREAD" => "repositories",
        "JOB" => "jobs",
        _ => "backups",
    };
    let level = match row.get("Severity") {
        "WARNING" => Level::Warning,
        "UNPROTECTED" => unprotected,
        _ => Level::Problem,
    };
    let address = address.split(',').next().unwrap_or_default();
    let lines = |column| row.get(column).lines().map(str::to_owned);
    Finding {
        level,
        causes: row.get("Cause").split(',').filter(|cause| !cause.is_empty()).map(str::to_owned).collect(),
        databases: lines("Databases").collect(),
        steps: lines("Steps")
            .map(|step| step.replacen(&format!("--from {THIS_CLUSTER} "), &format!("--from {address} "), 1))
            .collect(),
        detail: row.get("Detail").to_owned(),
        misses_rows: row.get("RowsMissing") == "true",
        ..Finding::warning(check, row.get("Subject"), row.get("Summary"), row.get("Advice"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(kind: &str, severity: &str) -> Row {
        let steps = "cofferctl migrate --cutover --from THIS_CLUSTER --to b:1\nSHOW BACKUP;";
        Row::of(&[("Kind", kind), ("Severity", severity), ("Subject", "listed"), ("Steps", steps)])
    }

    fn subjects(rows: &[Row]) -> String {
        let own = |about, listed| Finding { listed, ..Finding::problem("", about, "", "") };
        let own = vec![own("port", Listed::No), own("database", Listed::Yes), own("link", Listed::AsOutage)];
        Vec::from_iter(merge(rows, own, "a:1", Level::Warning).into_iter().map(|one| one.about)).join(" ")
    }

    #[test]
    fn the_list_replaces_only_findings_that_are_no_worse_than_it() {
        assert_eq!(subjects(&[listed("REPOSITORY", "PROBLEM")]), "listed port");
        assert_eq!(subjects(&[listed("SCHEDULE", "PROBLEM")]), "listed port link");
        assert_eq!(subjects(&[listed("SCHEDULE", "WARNING")]), "listed port database link");
        assert_eq!(subjects(&[]), "port database link");
    }

    #[test]
    fn a_missing_backup_has_the_level_of_the_command_and_a_step_gets_the_address() {
        for level in [Level::Warning, Level::Problem] {
            let [found] = merge(&[listed("BACKUPS", "UNPROTECTED")], Vec::new(), "a:1", level).try_into().unwrap();
            assert_eq!(found.level, level);
            assert_eq!(found.steps, ["cofferctl migrate --cutover --from a:1 --to b:1", "SHOW BACKUP;"]);
        }
    }
}
