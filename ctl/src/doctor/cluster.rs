//! Assesses cluster health from the rows of SHOW FRONTENDS, BACKENDS, BROKER, REPOSITORIES and PARTITIONS. No I/O.

use super::finding::{Finding, Level, Listed};
use super::links;
use super::reach::judge_clock;
use crate::sql::Row;
use std::collections::BTreeSet;

/// Disk usage in percent above which a warning is reported.
const FULL_WARNING: f64 = 80.0;
/// Disk usage in percent above which a problem is reported.
const FULL_PROBLEM: f64 = 92.0;

#[derive(Debug, Default)]
pub(crate) struct ClusterStatus {
    pub(crate) frontends: Vec<Row>,
    pub(crate) backends: Vec<Row>,
    /// The ids of the backends that have an offline data directory.
    pub(crate) with_offline_disk: BTreeSet<String>,
    pub(crate) brokers: Vec<Row>,
    pub(crate) repositories: Vec<Row>,
    pub(crate) links: Vec<Row>,
    pub(crate) tables: Vec<TableStatus>,
    /// The totals row of SHOW PROC "/cluster_health/tablet_health"; empty if the frontend does not support it.
    pub(crate) health: Vec<Row>,
    /// Number of tables that were not inspected, because of the `MAX_TABLES` limit.
    pub(crate) tables_left_out: usize,
}

#[derive(Debug, Default, Clone)]
pub(crate) struct TableStatus {
    /// `database.table`.
    pub(crate) name: String,
    /// Smallest and largest number of replicas of its partitions.
    pub(crate) replicas: (usize, usize),
    /// Number of corrupt replicas.
    pub(crate) bad: usize,
    /// Number of replicas that are missing a committed version.
    pub(crate) behind: usize,
}

pub(crate) fn judge(shown: &ClusterStatus, own_version: &str) -> Vec<Finding> {
    let mut findings = frontends(&shown.frontends, &shown.links);
    findings.extend(shown.backends.iter().flat_map(|row| backend(row, shown)).map(listed_if_problem));
    let alive = shown.backends.iter().filter(|row| is_true(row.get("Alive"))).count();
    if shown.backends.is_empty() {
        let advice = "add each backend with ALTER SYSTEM ADD BACKEND \"host:9050\"";
        findings.push(Finding::problem("nodes", "backends", "none are registered", advice));
    }
    findings.extend(shown.brokers.iter().map(|row| broker(row, &shown.links)).map(listed_if_problem));
    findings.extend(links::judge(&shown.links));
    findings.extend(shown.brokers.iter().filter_map(clock));
    findings.extend(versions(shown, own_version));
    findings.extend(shown.repositories.iter().map(repository).map(listed_if_problem));
    findings.extend(tables(shown, alive));
    findings
}

/// The leader lists the backends, disks, brokers and repositories that fail, but gives no early warning.
fn listed_if_problem(finding: Finding) -> Finding {
    if finding.level == Level::Problem { finding.listed(Listed::Yes) } else { finding }
}

fn is_true(text: &str) -> bool {
    text.eq_ignore_ascii_case("true")
}

fn at(row: &Row, port: &str) -> String {
    format!("{}:{}", row.get("Host"), row.get(port))
}

fn frontends(rows: &[Row], links: &[Row]) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !rows.iter().any(|row| is_true(row.get("IsMaster")) && is_true(row.get("Alive"))) {
        let advice = "start a majority of the frontends, and check their journals and that they reach each other's \
                      gRPC port";
        findings.push(Finding::problem("nodes", "frontends", "there is no leader, so no change is possible", advice));
    }
    for row in rows {
        // Name a dead frontend by its Raft port (`EditLogPort`), because it has not reported its other ports.
        let port = if is_true(row.get("Alive")) { "QueryPort" } else { "EditLogPort" };
        let about = format!("frontend {}", at(row, port));
        let role = if is_true(row.get("IsMaster")) { "leader" } else { "alive" };
        findings.push(match is_true(row.get("Alive")) {
            true if row.get("ErrMsg").is_empty() => Finding::ok("nodes", &about, role),
            true => {
                let advice = "fix this before the frontend becomes the leader; see section 2 of the guide";
                Finding::problem("nodes", &about, row.get("ErrMsg"), advice)
            }
            false if let Some(finding) = links::cut_off(links, &about, &at(row, port)) => finding,
            false => {
                let found = format!("unreachable from the other frontends: {}", row.get("ErrMsg"));
                Finding::problem(
                    "nodes",
                    &about,
                    found,
                    "run systemctl status coffer-fe on its host, then start the frontend or remove it from the cluster",
                )
            }
        });
    }
    let voters = rows.iter().filter(|row| row.get("Role") != "OBSERVER").count();
    if voters > 0 && voters < 3 {
        let advice = "run three frontends on separate machines to survive the loss of one; until then, save the \
                      metadata with `cofferctl metadata export`";
        findings.push(Finding::warning("nodes", "frontends", format!("voting members: {voters}"), advice));
    } else if voters > 0 && voters % 2 == 0 {
        let advice = "use an odd number, since the extra voter adds no fault tolerance: add a frontend or make one \
                      an observer";
        findings.push(Finding::warning("nodes", "frontends", format!("voting members: {voters}"), advice));
    }
    findings
}

fn backend(row: &Row, shown: &ClusterStatus) -> Vec<Finding> {
    let about = format!("backend {}", at(row, "HeartbeatPort"));
    if !is_true(row.get("Alive")) {
        let found = format!("down, with {} replicas: {}", row.get("TabletNum"), row.get("ErrMsg"));
        let advice = "run systemctl status coffer-be on its host; if it is permanently lost, or was added again under a new \
                      address, run ALTER SYSTEM DROPP BACKEND";
        let are_all_down = shown.backends.len() > 1 && !shown.backends.iter().any(|row| is_true(row.get("Alive")));
        let advice = if are_all_down {
            "no backend answers; check the network with SHOW PROC \"/links\", and run systemctl status coffer-be"
        } else {
            advice
        };
        let cut_off = links::cut_off(&shown.links, &about, &at(row, "HeartbeatPort"));
        return vec![cut_off.unwrap_or_else(|| Finding::problem("nodes", &about, found, advice))];
    }
    let mut findings = vec![Finding::ok("nodes", &about, format!("alive, {} replicas", row.get("TabletNum")))];
    if shown.with_offline_disk.contains(row.get("BackendId")) {
        let advice = "repair or replace the disk, or remove it from data_dirs; its tablets are rebuilt if another \
                      backend has a replica";
        findings.push(Finding::problem("disks", &about, row.get("ErrMsg"), advice));
    }
    let used = row.get("MaxDiskUsedPct").trim_end_matches([' ', '%']).parse::<f64>().unwrap_or(0.0);
    let found = format!("the fullest disk is {used:.0} % full; {} free", row.get("AvailCapacity"));
    findings.push(match used {
        used if used >= FULL_PROBLEM => {
            Finding::problem("disks", &about, found, "add data_dirs or backends soon, or drop unneeded data")
        }
        used if used >= FULL_WARNING => Finding::warning("disks", &about, found, "plan to add disk space"),
        _ => Finding::ok("disks", &about, found),
    });
    findings
}

fn broker(row: &Row, links: &[Row]) -> Finding {
    let about = format!("broker {} {}", row.get("Name"), at(row, "Port"));
    if !is_true(row.get("Alive")) {
        let advice = "run systemctl status coffer-broker on its host, and check that frontends and backends can \
                      reach its port";
        let down = || Finding::problem("nodes", &about, format!("down: {}", row.get("ErrMsg")), advice);
        return links::cut_off(links, &about, &at(row, "Port")).unwrap_or_else(down);
    }
    match row.get("Waiting").parse::<u64>().unwrap_or(0) {
        0 => Finding::ok("nodes", &about, "alive"),
        waiting => {
            let advice = "raise memory_budget_mib in broker.toml or add brokers";
            Finding::warning("nodes", &about, format!("{waiting} requests are waiting for memory"), advice)
        }
    }
}

/// Check a broker's clock, because S3 request signatures include the time.
fn clock(row: &Row) -> Option<Finding> {
    let ahead_ms = row.get("ClockAheadMs").parse().ok()?;
    let about = format!("broker {} {}", row.get("Name"), at(row, "Port"));
    Some(judge_clock(&about, ahead_ms, "the frontend"))
}

fn versions(shown: &ClusterStatus, own: &str) -> Option<Finding> {
    let rows = shown.frontends.iter().chain(&shown.backends).chain(&shown.brokers);
    let seen: BTreeSet<&str> = rows.map(|row| row.get("Version")).filter(|version| !version.is_empty()).collect();
    let list = seen.iter().copied().collect::<Vec<_>>().join(", ");
    match seen.len() {
        0 => None,
        1 if seen.contains(own) => Some(Finding::ok("versions", "all nodes", list)),
        1 => Some(Finding::warning(
            "versions",
            "all nodes",
            format!("{list}; this cofferctl is {own}"),
            "use a cofferctl of the cluster's version",
        )),
        _ => Some(Finding::warning(
            "versions",
            "all nodes",
            format!("mixed versions: {list}"),
            "finish the upgrade, so that every node runs the same version",
        )),
    }
}

fn repository(row: &Row) -> Finding {
    let about = format!("repository {}", row.get("RepoName"));
    match row.get("ErrMsg") {
        "" | "NULL" => Finding::ok("brokers", &about, format!("reachable at {}", row.get("Location"))),
        error => {
            let advice = "if a key or endpoint changed, run ALTER REPOSITORY ... SET PROPERTIES; otherwise check \
                          SHOW BROKER";
            Finding::problem("brokers", &about, error.to_owned(), advice)
        }
    }
}

fn tables(shown: &ClusterStatus, alive: usize) -> Vec<Finding> {
    let mut findings = Vec::new();
    // One dead backend affects many tables, so each finding names the first and counts the others.
    let first = |applies: &dyn Fn(&TableStatus) -> bool| {
        let mut all = shown.tables.iter().filter(|table| applies(table));
        let (table, more) = (all.next()?, all.count());
        Some((
            table,
            if more > 0 { format!(", and {more} more table(s) have the same problem") } else { String::new() },
        ))
    };
    if let Some((table, more)) = first(&|table| table.replicas.1 > alive) {
        let found = format!("needs {} replicas, but only {alive} backends are alive{more}", table.replicas.1);
        findings.push(Finding::problem("replicas", &table.name, found, "start or add backends"));
    }
    if let Some((table, more)) = first(&|table| table.bad > 0) {
        let advice = "they are rebuilt from healthy replicas; if none is left, check the disks in SHOW BACKENDS, and see \
                      EXPLAIN RESTORE LOST TABLETS";
        findings.push(Finding::problem(
            "replicas",
            &table.name,
            format!("{} replicas are corrupt{more}", table.bad),
            advice,
        ));
    }
    if let Some((table, more)) = first(&|table| table.behind > 0) {
        let found = format!("{} replicas are missing a version{more}", table.behind);
        findings.push(Finding::warning(
            "replicas",
            &table.name,
            found,
            "they catch up if another replica has it; check again later",
        ));
    }
    findings.extend(shown.health.iter().flat_map(health));
    let single = shown.tables.iter().filter(|table| table.replicas.0 == 1).map(|table| table.name.as_str());
    let single: Vec<&str> = single.collect();
    if let Some(first) = single.first() {
        let found = format!("{} with one replica, such as {first}", single.len());
        let advice = "add replicas, or a disk failure will lose data: ALTER TABLE ... MODIFY PARTITION (*) SET \
                      (\"replication_num\" = \"3\")";
        findings.push(Finding::warning("replicas", "tables", found, advice));
    }
    if findings.is_empty() && !shown.tables.is_empty() {
        findings.push(Finding::ok("replicas", "tables", format!("{} are healthy", shown.tables.len())));
    }
    if shown.tables_left_out > 0 {
        let found = format!("{} more were not checked", shown.tables_left_out);
        findings.push(Finding::warning(
            "replicas",
            "tables",
            found,
            "check them with SHOW TABLETS FROM ... WHERE State = \"BAD\"",
        ));
    }
    findings
}

/// Report tablets with missing replicas, across all databases.
fn health(total: &Row) -> Vec<Finding> {
    let count = |column: &str| total.get(column).parse::<u64>().unwrap_or(0);
    let (missing, unrecoverable) = (count("ReplicaMissingNum"), count("UnrecoverableNum"));
    let mut findings = Vec::new();
    if missing > 0 {
        let found = format!("{missing} of {} are under-replicated", count("TabletNum"));
        let advice = "start their backends, or wait: replicas of a backend that was dropped, or is down for \
                      tablet_repair_delay_factor_second, are rebuilt on others that have space; follow the repair \
                      with SHOW PROC \"/cluster_health/tablet_health\"";
        findings.push(Finding::warning("replicas", "tablets", found, advice));
    }
    if unrecoverable > 0 {
        let found = format!("{unrecoverable} of {} have no intact replica", count("TabletNum"));
        let advice = "start the backends that hold their replicas, or see EXPLAIN RESTORE LOST TABLETS";
        findings.push(Finding::problem("replicas", "tablets", found, advice));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::worst;

    fn frontend(master: &str, alive: &str) -> Row {
        Row::of(&[
            ("Host", "f"),
            ("QueryPort", "9030"),
            ("IsMaster", master),
            ("Alive", alive),
            ("Role", "FOLLOWER"),
            ("Version", "1"),
        ])
    }

    fn backend_row(alive: &str, used: &str, version: &str) -> Row {
        Row::of(&[
            ("Host", "b"),
            ("HeartbeatPort", "9050"),
            ("Alive", alive),
            ("TabletNum", "7"),
            ("MaxDiskUsedPct", used),
            ("AvailCapacity", "1.000 GB"),
            ("ErrMsg", if alive == "true" { "" } else { "connection refused" }),
            ("Version", version),
        ])
    }

    fn well() -> ClusterStatus {
        ClusterStatus {
            frontends: vec![frontend("true", "true"), frontend("false", "true"), frontend("false", "true")],
            backends: vec![backend_row("true", "10.00 %", "1"), backend_row("true", "10.00 %", "1")],
            with_offline_disk: BTreeSet::new(),
            links: Vec::new(),
            brokers: vec![Row::of(&[("Name", "b"), ("Alive", "true"), ("Waiting", "0"), ("Version", "1")])],
            repositories: vec![Row::of(&[("RepoName", "r"), ("ErrMsg", "NULL"), ("Location", "s3://x")])],
            tables: vec![TableStatus { name: "d.t".to_owned(), replicas: (2, 2), bad: 0, behind: 0 }],
            health: vec![health_row("0", "0")],
            tables_left_out: 0,
        }
    }

    fn health_row(missing: &str, unrecoverable: &str) -> Row {
        Row::of(&[("TabletNum", "9"), ("ReplicaMissingNum", missing), ("UnrecoverableNum", unrecoverable)])
    }

    fn found(shown: &ClusterStatus) -> (Level, String) {
        let findings = judge(shown, "1");
        let bad: Vec<String> =
            findings.iter().filter(|f| f.level > Level::Ok).map(|f| format!("{}: {}", f.about, f.found)).collect();
        (worst(&findings), bad.join("; "))
    }

    #[test]
    fn a_healthy_cluster_has_no_finding() {
        assert_eq!(found(&well()), (Level::Ok, String::new()));
    }

    #[test]
    fn a_frontend_with_an_error_is_reported() {
        let mut shown = well();
        shown.frontends[1] = Row::of(&[("Alive", "true"), ("ErrMsg", "it has no key"), ("Version", "1")]);
        let (level, text) = found(&shown);
        assert!(level == Level::Problem && text.contains("it has no key"), "{text}");
    }

    #[test]
    fn every_kind_of_fault_is_reported() {
        type Spoil = fn(&mut ClusterStatus);
        let cases: [(Level, &str, Spoil); 19] = [
            (Level::Problem, "there is no leader", |s| s.frontends[0] = frontend("false", "true")),
            (Level::Problem, "unreachable from the other frontends", |s| s.frontends[1] = frontend("false", "false")),
            (Level::Warning, "voting members: 1", |s| s.frontends.truncate(1)),
            (Level::Warning, "voting members: 4", |s| s.frontends.push(frontend("false", "true"))),
            (Level::Problem, "down, with 7 replicas: connection refused", |s| {
                s.backends.push(backend_row("false", "", ""));
            }),
            (Level::Problem, "backends: none are registered", |s| s.backends.clear()),
            (Level::Problem, "data directory /d2: read-only", |s| {
                s.with_offline_disk.insert("7".to_owned());
                s.backends[0] = Row::of(&[
                    ("BackendId", "7"),
                    ("Alive", "true"),
                    ("ErrMsg", "data directory /d2: read-only"),
                    ("Version", "1"),
                ]);
            }),
            (Level::Warning, "disk is 85 % full", |s| s.backends[0] = backend_row("true", "85.00 %", "1")),
            (Level::Problem, "disk is 99 % full", |s| s.backends[0] = backend_row("true", "99.00 %", "1")),
            (Level::Warning, "1, 2", |s| s.backends[0] = backend_row("true", "1.00 %", "2")),
            (Level::Problem, "down: gone", |s| s.brokers[0] = Row::of(&[("Alive", "false"), ("ErrMsg", "gone")])),
            (Level::Problem, "901.0 s behind the frontend", |s| {
                s.brokers[0] = Row::of(&[("Alive", "true"), ("ClockAheadMs", "-901000"), ("Version", "1")]);
            }),
            (Level::Warning, "5 requests are waiting", |s| {
                s.brokers[0] = Row::of(&[("Alive", "true"), ("Waiting", "5"), ("Version", "1")]);
            }),
            (Level::Problem, "no such bucket", |s| s.repositories[0] = Row::of(&[("ErrMsg", "no such bucket")])),
            (Level::Problem, "needs 3 replicas, but only 2 backends", |s| s.tables[0].replicas = (2, 3)),
            (Level::Problem, "1 replicas are corrupt", |s| s.tables[0].bad = 1),
            (Level::Warning, "2 replicas are missing a version", |s| s.tables[0].behind = 2),
            (Level::Warning, "4 of 9 are under-replicated", |s| s.health = vec![health_row("4", "0")]),
            (Level::Problem, "1 of 9 have no intact replica", |s| s.health = vec![health_row("0", "1")]),
        ];
        for (level, text, spoil) in cases {
            let mut shown = well();
            spoil(&mut shown);
            let (worst, said) = found(&shown);
            assert!(worst == level && said.contains(text), "{text}: {worst:?} {said}");
        }
        let mut shown = well();
        shown.tables[0].replicas = (1, 2);
        shown.tables_left_out = 3;
        assert!(found(&shown).1.contains("1 with one replica, such as d.t; tables: 3 more were not"));
        assert!(judge(&well(), "2").iter().any(|f| f.found.contains("this cofferctl is 2")));
        assert!(versions(&ClusterStatus::default(), "1").is_none());
    }

    #[test]
    fn a_backend_that_a_follower_reaches_is_not_to_be_dropped() {
        for (witness, is_running) in [("g:9010", true), ("", false)] {
            let link = [
                ("FromRole", "frontend"),
                ("From", "f:9010"),
                ("ToRole", "backend"),
                ("To", "b:9050"),
                ("ReachedBy", witness),
            ];
            let shown = ClusterStatus {
                backends: vec![backend_row("false", "1 %", "1")],
                links: vec![Row::of(&link)],
                ..well()
            };
            let text = crate::doctor::finding::text(&judge(&shown, "1"), false);
            assert_eq!(text.contains("frontend f:9010 to backend b:9050"), is_running, "{text}");
            assert_eq!(text.contains("DROPP"), !is_running, "{text}");
        }
    }
}
