//! Picks the backend that takes a load. A probe skips one that has died but not yet missed its heartbeat.

use super::Loads;
use coffer_proto::ids::BackendId;
use coffer_proto::v1::BackendAddress;
use coffer_stdx::net::Socket;
use coffer_stdx::{Error, Result};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// How long a backend may take to accept a connection before the next one is tried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    /// The probe waits for a response, because the kernel accepts connections even for a hung process.
    Http,
    /// The probe only connects.
    Grpc,
}

impl Loads {
    /// Picks a backend round-robin whose `port` accepts connections now. Fails with Unavailable if none responds.
    pub(crate) async fn reachable_backend(&self, port: Port) -> Result<BackendAddress> {
        let mut addresses = self.shared.backends.addresses();
        addresses.retain(|address| self.shared.backends.alive(BackendId(address.backend_id)));
        if addresses.is_empty() {
            return Err(Error::unavailable("no backend is alive; see SHOW BACKENDS"));
        }
        let turn = self.shared.turn.fetch_add(1, Ordering::Relaxed) % addresses.len();
        addresses.rotate_left(turn);
        first_reachable(addresses, port).await
    }
}

pub(super) async fn first_reachable(backends: Vec<BackendAddress>, port: Port) -> Result<BackendAddress> {
    let mut refused = Vec::new();
    for backend in backends {
        let address = match port {
            Port::Http => &backend.http,
            Port::Grpc => &backend.grpc,
        };
        match timeout(PROBE_TIMEOUT, probe(address, port)).await {
            Ok(Ok(())) => return Ok(backend),
            Ok(Err(error)) => refused.push(format!("{address}: {error}")),
            Err(_) => refused.push(format!("{address}: no answer in {} ms", PROBE_TIMEOUT.as_millis())),
        }
    }
    Err(Error::unavailable(format!("no backend takes connections ({}); see SHOW BACKENDS", refused.join("; "))))
}

/// Any first byte counts as a response, so the error reply of a TLS port does too.
async fn probe(address: &str, port: Port) -> std::io::Result<()> {
    let mut socket = Socket::connect(address).await?;
    if port == Port::Http {
        socket.write_all(b"GET /api/health HTTP/1.0\r\n\r\n").await?;
        socket.read_u8().await?;
    }
    Ok(())
}
