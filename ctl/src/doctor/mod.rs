//! `cofferctl doctor`: checks a deployment and suggests fixes. It changes nothing.
//!
//! Collection and assessment are separate: `cluster`, `backups` and `accounts` assess SHOW rows, `reach` checks ports and clocks,
//! and `local` checks this machine.

mod accounts;
pub(crate) mod backups;
mod cluster;
pub(crate) mod finding;
mod links;
mod local;
mod membership;
mod permissions;
pub(crate) mod problems;
mod reach;

use crate::cli::{DoctorArgs, Output};
use crate::cluster::state::Home;
use crate::screen;
use crate::sql::{Login, Row, Session, TLS_REQUIRED, is_unknown_proc_path};
use cluster::{ClusterStatus, TableStatus};
use coffer_proto::authority::Authority;
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, Result};
use finding::{Finding, Level};
use reach::{Certificates, Port};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Maximum number of tables whose replicas are inspected; each takes three statements.
const MAX_TABLES: usize = 500;
/// The error numbers for an unknown database or table.
const UNKNOWN_OBJECT: [u16; 3] = [1049, 1051, 1146];
/// The error numbers for a syntax error and an unsupported statement.
const UNKNOWN_STATEMENT: [u16; 2] = [1064, 1235];
/// The only optional statement that an old frontend cannot parse.
const SHOW_NOTIFICATIONS: &str = "SHOW NOTIFICATIONS";

pub(crate) async fn run(args: &DoctorArgs) -> Result<ExitCode> {
    let mut findings = local::check_machine(&args.config_dir);
    let mysql = match &args.dir {
        Some(dir) => Some(Home::new(dir)?.load()?.mysql()?.to_owned()),
        None => args.cluster.address()?,
    };
    if let Some(address) = mysql {
        let login = args.cluster.login_at(&address)?;
        if args.cert.is_some() && login.ca.is_none() {
            return Err(Error::invalid("--cert needs the cluster's CA certificate; pass it with --ca"));
        }
        let own = args.cert.clone().zip(args.key.clone()).or_else(|| local::certificate(&args.config_dir));
        findings.extend(check_cluster(login, own, &args.config_dir).await?);
    } else {
        findings.extend(local::processes(|_| true));
    }
    if findings.is_empty() {
        let dir = args.config_dir.display();
        return Err(Error::invalid(format!(
            "nothing to check: {dir} has no configuration and no Coffer process runs here; to check a cluster, pass \
             --mysql host:9030"
        )));
    }
    let text = match args.output {
        Output::Text => finding::text(&findings, screen::colours()),
        Output::Json => serde_json::to_string_pretty(&finding::json(&findings))
            .map_err(|error| Error::bug(format!("findings: {error}")))?,
    };
    screen::line(&text);
    Ok(match finding::worst(&findings) {
        Level::Problem => ExitCode::FAILURE,
        Level::Ok | Level::Warning => ExitCode::SUCCESS,
    })
}

/// Check a cluster. `own` is the client certificate and key file to present to the gRPC ports.
async fn check_cluster(login: Login, own: Option<(PathBuf, PathBuf)>, config_dir: &Path) -> Result<Vec<Finding>> {
    let shown = own.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
    let authority = login.ca.as_deref().map(|ca| Authority::with_client_certificate(ca, shown)).transpose()?;
    let certificates = authority.map(|authority| Certificates { authority, own: own.is_some() });
    let mut session = Session::new(login.clone());
    let mut skipped = Vec::new();
    let shown = match gather(&mut session, &mut skipped).await {
        Ok(shown) => shown,
        Err(error) if error.kind() == coffer_stdx::ErrorKind::Invalid => return Err(error),
        Err(error) => return Ok(vec![unanswered(&login, &error)]),
    };
    let mut findings = cluster::judge(&shown, env!("CARGO_PKG_VERSION"));
    findings.append(&mut skipped);
    findings.extend(check_backups(&mut session).await);
    let notifications = optional(&mut session, SHOW_NOTIFICATIONS, &mut findings).await;
    findings.extend(notifications.iter().filter_map(backups::notification));
    // The list reuses what the check of the backups has just read.
    let listed = problems::read(&mut session).await.unwrap_or_default();
    let mut findings = problems::merge(&listed, findings, &login.address, Level::Warning);
    let grants = optional(&mut session, "SHOW ALL GRANTS", &mut findings).await;
    let config = optional(&mut session, "ADMIN SHOW FRONTEND CONFIG LIKE \"%listen\"", &mut findings).await;
    findings.extend(accounts::judge(&grants, &config));
    let ports = ports(&shown);
    let here = membership::local_ports(ports.iter().map(|port| port.address.as_str()));
    findings.extend(local::processes(|pid| membership::is_member(pid, &here, config_dir)));
    findings.extend(reach::probe_ports(ports, certificates).await);
    Ok(findings)
}

pub(crate) fn unanswered(login: &Login, error: &Error) -> Finding {
    let insecure = login.ca.is_none() && error.number() == TLS_REQUIRED;
    let advice = if insecure {
        "the frontend requires TLS; pass the cluster's CA certificate with --ca ca.pem"
    } else if error.kind() == coffer_stdx::ErrorKind::Denied {
        "pass --user with an account that has ADMIN, and put the password in the environment variable COFFER_PASSWORD"
    } else if error.reason() == Some(Reason::NoLeader) {
        "a majority of the frontends must be running; check each of them, and see section 9 of the guide"
    } else {
        "check the address and --ca, run systemctl status coffer-fe on that host, or try another frontend"
    };
    Finding::problem("nodes", &format!("frontend {}", login.address), error.message(), advice)
}

/// The nodes, links and repositories that fail, and the checks that could not be made.
pub(crate) async fn outages(session: &mut Session) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    let judged = cluster::judge(&gather_nodes(session, &mut findings).await?, env!("CARGO_PKG_VERSION"));
    findings.extend(judged.into_iter().filter(|one| one.level == Level::Problem || one.check == "links"));
    Ok(findings)
}

async fn check_backups(session: &mut Session) -> Vec<Finding> {
    let protection = session.query("SHOW PROC \"/protection\"").await;
    match (protection, session.query("SHOW BACKUP SCHEDULES").await) {
        (Ok(protection), Ok(schedules)) => {
            let mut findings = backups::judge(&protection, &schedules);
            let export = optional(session, "SHOW PROC \"/metadata_export\"", &mut findings).await;
            findings.extend(export.first().and_then(|row| backups::metadata_export(row, !schedules.is_empty())));
            findings
        }
        (Err(error), _) | (_, Err(error)) => {
            let advice = "run doctor as a user with ADMIN_PRIV, against a frontend of this version";
            vec![Finding::warning("backups", "databases", format!("not checked: {}", error.message()), advice)]
        }
    }
}

/// The rows of a statement whose failure should not stop the other checks. A failure is added to `skipped`.
pub(crate) async fn optional(session: &mut Session, statement: &str, skipped: &mut Vec<Finding>) -> Vec<Row> {
    session
        .query(statement)
        .await
        .inspect_err(|error| skipped.extend(not_checked(statement, error)))
        .unwrap_or_default()
}

/// `None` if there is nothing to check, because the frontend is too old for the statement, or the object has been dropped.
fn not_checked(subject: &str, error: &Error) -> Option<Finding> {
    let is_absent = UNKNOWN_OBJECT.contains(&error.number())
        || subject == SHOW_NOTIFICATIONS && UNKNOWN_STATEMENT.contains(&error.number())
        || is_unknown_proc_path(error);
    let advice = "run doctor again, as a user with ADMIN_PRIV";
    (!is_absent).then(|| Finding::warning("nodes", subject, format!("not checked: {}", error.message()), advice))
}

async fn gather_nodes(session: &mut Session, skipped: &mut Vec<Finding>) -> Result<ClusterStatus> {
    let mut shown = ClusterStatus {
        frontends: session.query("SHOW FRONTENDS").await?,
        backends: session.query("SHOW BACKENDS").await?,
        brokers: session.query("SHOW BROKER").await?,
        repositories: session.query("SHOW REPOSITORIES").await?,
        ..ClusterStatus::default()
    };
    for id in shown.backends.iter().filter(|row| !row.get("ErrMsg").is_empty()).map(|row| row.get("BackendId")) {
        let disks = optional(session, &format!("SHOW PROC \"/backends/{id}\""), skipped).await;
        if disks.iter().any(|disk| disk.get("State") == "OFFLINE") {
            shown.with_offline_disk.insert(id.to_owned());
        }
    }
    shown.links = optional(session, "SHOW PROC \"/links\"", skipped).await;
    Ok(shown)
}

async fn gather(session: &mut Session, skipped: &mut Vec<Finding>) -> Result<ClusterStatus> {
    let mut shown = gather_nodes(session, skipped).await?;
    let health = optional(session, "SHOW PROC \"/cluster_health/tablet_health\"", skipped).await;
    shown.health = health.into_iter().filter(|row| row.get("DbId") == "Total").collect();
    let mut failed = Vec::new();
    let system = ["information_schema", "mysql"];
    for database in session.query("SHOW DATABASES").await? {
        let database = database.get("Database").to_owned();
        if system.contains(&database.as_str()) {
            continue;
        }
        let tables = optional(session, &format!("SHOW FULL TABLES FROM `{database}`"), skipped).await;
        for table in tables.iter().filter(|table| table.get("Table_type") != "VIEW") {
            let table = table.cells().first().and_then(|(_, name)| name.clone()).unwrap_or_default();
            if shown.tables.len() + failed.len() >= MAX_TABLES {
                shown.tables_left_out += 1;
                continue;
            }
            match inspect_table(session, &database, &table).await {
                Ok(seen) => shown.tables.push(seen),
                Err(error) if error.kind().is_transient() => return Err(error),
                Err(error) if UNKNOWN_OBJECT.contains(&error.number()) => {}
                Err(error) => failed.push(error),
            }
        }
    }
    skipped.extend(failed.first().and_then(|error| not_checked(&format!("{} table(s)", failed.len()), error)));
    Ok(shown)
}

async fn inspect_table(session: &mut Session, database: &str, table: &str) -> Result<TableStatus> {
    let of = format!("FROM `{database}`.`{table}`");
    let partitions = session.query(&format!("SHOW PARTITIONS {of}")).await?;
    let numbers = partitions.iter().filter_map(|row| row.get("ReplicationNum").parse::<usize>().ok());
    let numbers: Vec<usize> = numbers.collect();
    let smallest_and_largest = (numbers.iter().min().copied(), numbers.iter().max().copied());
    Ok(TableStatus {
        name: format!("{database}.{table}"),
        replicas: (smallest_and_largest.0.unwrap_or(0), smallest_and_largest.1.unwrap_or(0)),
        bad: session.query(&format!("SHOW TABLETS {of} WHERE State = \"BAD\"")).await?.len(),
        behind: session.query(&format!("SHOW TABLETS {of} WHERE LstFailedVersion != \"-1\"")).await?.len(),
    })
}

fn ports(shown: &ClusterStatus) -> Vec<Port> {
    let of = |rows: &[Row], kind: &str, name: &str, ports: &[(&'static str, &str)]| -> Vec<Port> {
        let mut found = Vec::new();
        for row in rows {
            let node = format!("{kind} {}:{}", row.get("Host"), row.get(name));
            let known = ports.iter().filter(|(_, column)| !matches!(row.get(column), "" | "0" | "-1"));
            found.extend(known.map(|(purpose, column)| Port {
                node: node.clone(),
                purpose,
                address: format!("{}:{}", row.get("Host"), row.get(column)),
            }));
        }
        found
    };
    let mut all = of(
        &shown.frontends,
        "frontend",
        "QueryPort",
        &[("MySQL", "QueryPort"), ("HTTP", "HttpPort"), ("gRPC", "EditLogPort")],
    );
    all.extend(of(&shown.backends, "backend", "HeartbeatPort", &[("gRPC", "HeartbeatPort"), ("HTTP", "HttpPort")]));
    all.extend(of(&shown.brokers, "broker", "Port", &[("gRPC", "Port")]));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_port_is_named_with_its_node() {
        let shown = ClusterStatus {
            frontends: vec![Row::of(&[("Host", "f"), ("QueryPort", "1"), ("HttpPort", "2"), ("EditLogPort", "3")])],
            backends: vec![Row::of(&[("Host", "b"), ("HeartbeatPort", "4"), ("HttpPort", "0")])],
            brokers: vec![Row::of(&[("Host", "k"), ("Port", "5")])],
            ..ClusterStatus::default()
        };
        let all: Vec<String> =
            ports(&shown).iter().map(|p| format!("{} {} {}", p.node, p.purpose, p.address)).collect();
        assert_eq!(
            all,
            [
                "frontend f:1 MySQL f:1",
                "frontend f:1 HTTP f:2",
                "frontend f:1 gRPC f:3",
                "backend b:4 gRPC b:4",
                "broker k:5 gRPC k:5",
            ]
        );
    }

    #[test]
    fn a_failed_statement_is_reported_unless_there_is_nothing_to_check() {
        let is_reported = |error: Error| not_checked("links", &error).is_some();
        assert!(is_reported(Error::timeout("no answer")) && is_reported(Error::denied("Access denied").numbered(1227)));
        assert!(!is_reported(Error::invalid("Proc path '/links' doesn't exist")));
        let syntax = Error::invalid("syntax error").numbered(1064);
        assert!(not_checked(SHOW_NOTIFICATIONS, &syntax).is_none() && is_reported(syntax));
    }
}
