//! Picks the backend that takes a load. A probe skips one that has died but not yet missed its heartbeat.

use super::Loads;
use coffer_proto::ids::BackendId;
use coffer_proto::links;
use coffer_proto::v1::BackendAddress;
use coffer_stdx::net::{Socket, names};
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// How long a backend may take to accept a connection before the next one is tried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// For a moment after a change of the leader, no frontend knows of a live backend.
const NEW_LEADER_WAIT: Policy = Policy { attempts: 16, first_ms: 50, max_ms: 250 };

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
        let backends = NEW_LEADER_WAIT.run(|| async { self.coordinators(&[]) }).await?;
        // The client has links of its own, so a follower that is cut off from the backends takes the leader's word.
        let vouched =
            backends.first().filter(|first| port == Port::Http && self.shared.backends.relay_to(&first.grpc).is_some());
        match vouched.cloned() {
            Some(first) if backends.iter().all(|backend| links::fault(&backend.grpc).is_some()) => Ok(first),
            vouched => first_reachable(backends, port).await.or_else(|error| vouched.ok_or(error)),
        }
    }

    /// The live backends, in the order in which a load should try them. Those with bad links, and the `tried` ones, are last.
    pub(crate) fn coordinators(&self, tried: &[u64]) -> Result<Vec<BackendAddress>> {
        let (mut addresses, poor) = (self.shared.backends.addresses(), self.shared.backends.poor_coordinators());
        addresses.retain(|address| self.shared.backends.alive(BackendId(address.backend_id)));
        if addresses.is_empty() {
            return Err(Error::unavailable("no backend is alive; see SHOW BACKENDS"));
        }
        let rank = |backend: &BackendAddress| {
            (tried.contains(&backend.backend_id), poor.contains(&BackendId(backend.backend_id)))
        };
        addresses.sort_by_key(rank);
        let turn = self.shared.turn.fetch_add(1, Ordering::Relaxed);
        for equals in addresses.chunk_by_mut(|one, other| rank(one) == rank(other)) {
            equals.rotate_left(turn % equals.len());
        }
        Ok(addresses)
    }
}

pub(crate) async fn first_reachable(backends: Vec<BackendAddress>, port: Port) -> Result<BackendAddress> {
    let mut refused = Vec::new();
    for backend in backends {
        let address = match port {
            Port::Http => &backend.http,
            Port::Grpc => &backend.grpc,
        };
        if let Err(error) = names::resolve(names::host_of(address)).await {
            refused.push(error.to_string());
            continue;
        }
        match timeout(PROBE_TIMEOUT, probe(address, port)).await {
            Ok(Ok(())) => return Ok(backend),
            Ok(Err(error)) => refused.push(format!("{address}: {error}")),
            Err(_) => refused.push(format!("{address}: no answer in {} ms", PROBE_TIMEOUT.as_millis())),
        }
        links::suspect(&backend.grpc);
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
