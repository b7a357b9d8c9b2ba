//! `cofferctl doctor`: checks a deployment and suggests fixes. It changes nothing.
//!
//! Collection and assessment are separate: `cluster`, `backups` and `accounts` assess SHOW rows, `reach` checks ports and clocks,
//! and `local` checks this machine.

mod accounts;
mod backups;
mod cluster;
mod finding;
mod links;
mod local;
mod membership;
mod permissions;
mod reach;

use crate::cli::{DoctorArgs, Output};
use crate::cluster::state::Home;
use crate::screen;
use crate::sql::{Login, Row, Session, TLS_REQUIRED};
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

pub(crate) async fn run(args: &DoctorArgs) -> Result<ExitCode> {
    let mut findings = local::check_machine(&args.config_dir);
    let mysql = match &args.dir {
        Some(dir) => Some(Home::new(dir)?.load()?.mysql()?.to_owned()),
        None => args.mysql.clone(),
    };
    if let Some(address) = mysql {
        let login = args.login.at(&address)?;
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
    let address = login.address.clone();
    let shown = own.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
    let authority = login.ca.as_deref().map(|ca| Authority::with_client_certificate(ca, shown)).transpose()?;
    let certificates = authority.map(|authority| Certificates { authority, own: own.is_some() });
    let mut session = Session::new(login);
    let shown = match gather(&mut session).await {
        Ok(shown) => shown,
        Err(error) if error.kind() == coffer_stdx::ErrorKind::Invalid => return Err(error),
        Err(error) => {
            let insecure = certificates.is_none() && error.number() == TLS_REQUIRED;
            let advice = if insecure {
                "the frontend requires TLS; pass the cluster's CA certificate with --ca ca.pem"
            } else if error.kind() == coffer_stdx::ErrorKind::Denied {
                "pass --user, and put the password in the environment variable COFFER_PASSWORD"
            } else if error.reason() == Some(Reason::NoLeader) {
                "a majority of the frontends must be running; check each of them, and see section 9 of the guide"
            } else {
                "check the address and --ca, run systemctl status coffer-fe on that host, or try another frontend"
            };
            return Ok(vec![Finding::problem("nodes", &format!("frontend {address}"), error.message(), advice)]);
        }
    };
    let mut findings = cluster::judge(&shown, env!("CARGO_PKG_VERSION"));
    findings.extend(check_backups(&mut session).await);
    // Ignore errors, so that the other checks still run if the account may not run these statements.
    let notifications = session.query("SHOW NOTIFICATIONS").await.unwrap_or_default();
    findings.extend(notifications.iter().filter_map(backups::notification));
    let grants = session.query("SHOW ALL GRANTS").await.unwrap_or_default();
    let config = session.query("ADMIN SHOW FRONTEND CONFIG LIKE \"%listen\"").await.unwrap_or_default();
    findings.extend(accounts::judge(&grants, &config));
    let ports = ports(&shown);
    let here = membership::local_ports(ports.iter().map(|port| port.address.as_str()));
    findings.extend(local::processes(|pid| membership::is_member(pid, &here, config_dir)));
    findings.extend(reach::probe_ports(ports, certificates).await);
    Ok(findings)
}

async fn check_backups(session: &mut Session) -> Vec<Finding> {
    let protection = session.query("SHOW PROC \"/protection\"").await;
    match (protection, session.query("SHOW BACKUP SCHEDULES").await) {
        (Ok(protection), Ok(schedules)) => backups::judge(&protection, &schedules),
        (Err(error), _) | (_, Err(error)) => {
            let advice = "run doctor as a user with ADMIN_PRIV, against a frontend of this version";
            vec![Finding::warning("backups", "databases", format!("not checked: {}", error.message()), advice)]
        }
    }
}

async fn gather(session: &mut Session) -> Result<ClusterStatus> {
    let mut shown = ClusterStatus {
        frontends: session.query("SHOW FRONTENDS").await?,
        backends: session.query("SHOW BACKENDS").await?,
        brokers: session.query("SHOW BROKER").await?,
        repositories: session.query("SHOW REPOSITORIES").await?,
        ..ClusterStatus::default()
    };
    for id in shown.backends.iter().filter(|row| !row.get("ErrMsg").is_empty()).map(|row| row.get("BackendId")) {
        // Ignore an error: the backend may have been dropped in the meantime.
        let disks = session.query(&format!("SHOW PROC \"/backends/{id}\"")).await.unwrap_or_default();
        if disks.iter().any(|disk| disk.get("State") == "OFFLINE") {
            shown.with_offline_disk.insert(id.to_owned());
        }
    }
    // Ignore an error, because older frontends do not support these SHOW PROC paths.
    shown.links = session.query("SHOW PROC \"/links\"").await.unwrap_or_default();
    let health = session.query("SHOW PROC \"/cluster_health/tablet_health\"").await.unwrap_or_default();
    shown.health = health.into_iter().filter(|row| row.get("DbId") == "Total").collect();
    let system = ["information_schema", "mysql"];
    for database in session.query("SHOW DATABASES").await? {
        let database = database.get("Database").to_owned();
        if system.contains(&database.as_str()) {
            continue;
        }
        // Skip a database that was dropped in the meantime.
        let Ok(tables) = session.query(&format!("SHOW TABLES FROM `{database}`")).await else { continue };
        for table in tables {
            let table = table.cells().first().and_then(|(_, name)| name.clone()).unwrap_or_default();
            if shown.tables.len() >= MAX_TABLES {
                shown.tables_left_out += 1;
            } else if let Ok(seen) = inspect_table(session, &database, &table).await {
                shown.tables.push(seen);
            }
        }
    }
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
}
