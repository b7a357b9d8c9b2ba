//! Queries to the target cluster for its backends, its HTTP address and the outcome of a load.

use super::server::Server;
use super::stream_load::Client;
use super::table::Product;
use crate::sql::Session;
use coffer_mysql::{quote, quote_identifier};
use coffer_stdx::{Error, ErrorKind, Result};
use std::time::{Duration, Instant};

/// Timeout for a running load to commit or abort. The leader aborts a load within 75 s of its backend's death.
const LOAD_END_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);

/// Number of backends that can accept new replicas; `None` if the account may not list them, or if there are only
/// compute nodes, as in shared-data StarRocks.
pub(super) async fn live_backends(target: &Server) -> Result<Option<u32>> {
    let is_foreign = target.product != Product::Coffer;
    let backends = match target.session().query("SHOW BACKENDS").await {
        Ok(listed) if is_foreign && listed.is_empty() => return Ok(None),
        // Doris and StarRocks also refuse with their number for any error.
        Err(error) if is_foreign && error.kind() == ErrorKind::Conflict => return Ok(None),
        Err(error) if error.kind() == ErrorKind::Denied => return Ok(None),
        listed => listed?,
    };
    let live = backends.iter().filter(|row| row.get("Alive") == "true" && row.get("SystemDecommissioned") != "true");
    match live.count() {
        0 => Err(Error::unavailable("no backend is alive; see SHOW BACKENDS")),
        count => Ok(Some(count as u32)),
    }
}

/// The HTTP URL of the frontend that `target` connects to. It uses HTTPS if the MySQL login uses TLS.
pub(super) async fn http_address(target: &Server) -> Result<String> {
    let unknown = |why: &str| Error::invalid(format!("cannot find the HTTP port ({why}); give it with --to-http"));
    let frontends = target.session().query("SHOW FRONTENDS").await.map_err(|error| unknown(error.message()))?;
    let connected = frontends.iter().find(|row| matches!(row.get("CurrentConnected"), "Yes" | "true"));
    // StarRocks does not mark the connected frontend, but all of its frontends have the same HTTP port.
    let connected = connected
        .or(frontends.first().filter(|first| frontends.iter().all(|row| row.get("HttpPort") == first.get("HttpPort"))));
    let port = connected.ok_or_else(|| unknown("SHOW FRONTENDS does not list this frontend"))?.number("HttpPort")?;
    let host = target.login.address.rsplit_once(':').map_or("", |(host, _)| host);
    Ok(format!("{}://{host}:{port}", if target.login.ca.is_some() { "https" } else { "http" }))
}

/// Waits until a load into Doris or StarRocks has ended, and returns whether it is visible.
pub(super) async fn is_loaded(client: &Client, database: &str, label: &str) -> Result<bool> {
    let begun = Instant::now();
    loop {
        match client.load_state(database, label).await?.as_str() {
            "VISIBLE" => return Ok(true),
            "ABORTED" | "UNKNOWN" => return Ok(false),
            state if begun.elapsed() > LOAD_END_TIMEOUT => {
                return Err(Error::timeout(format!(
                    "load {label} is still {state}; run the command again after it ends"
                )));
            }
            _ => tokio::time::sleep(POLL).await,
        }
    }
}

/// Waits until the load with this label is visible or aborted. Returns its row count, or `None` if nothing was loaded.
pub(super) async fn loaded_rows(session: &mut Session, database: &str, label: &str) -> Result<Option<u64>> {
    let show = format!("SHOW TRANSACTION FROM {} WHERE label = {}", quote_identifier(database), quote(label));
    let begun = Instant::now();
    loop {
        let loads = session.query(&show).await?;
        if let Some(visible) = loads.iter().find(|row| row.get("TransactionStatus") == "VISIBLE") {
            return visible.number("LoadedRows").map(Some);
        }
        if loads.iter().all(|row| row.get("TransactionStatus") == "ABORTED") {
            return Ok(None);
        }
        if begun.elapsed() > LOAD_END_TIMEOUT {
            return Err(Error::timeout(format!(
                "load {label} is still open; run the command again after it ends: {show}"
            )));
        }
        tokio::time::sleep(POLL).await;
    }
}
