//! Limits the connections that have not logged in yet. They have their own slots, so they cannot displace authenticated
//! connections. When the slots run out, the address with the most connections loses its oldest one, so idle connections
//! from one address cannot lock out other clients.

use coffer_proto::listener::{WARN_INTERVAL, origin};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum connections that are logging in or being rejected for the connection limit.
pub(super) const MAX_PENDING_LOGINS: usize = 1_024;

/// The registry of unauthenticated connections. Clones share the same registry.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingLogins {
    open: Arc<Mutex<Open>>,
}

#[derive(Debug, Default)]
struct Open {
    /// Connections in arrival order.
    clients: BTreeMap<u64, PendingLogin>,
    accepted: u64,
    last_warning: Option<Instant>,
}

#[derive(Debug)]
struct PendingLogin {
    connection: u32,
    origin: IpAddr,
    evicted: CancellationToken,
}

impl PendingLogins {
    /// Registers a new connection. The returned token is cancelled if the connection is evicted.
    pub(super) fn register(&self, connection: u32, address: IpAddr) -> CancellationToken {
        let mut open = self.lock();
        if open.clients.len() >= MAX_PENDING_LOGINS
            && let Some(arrival) = eviction_victim(&open.clients).and_then(|at| open.clients.remove(&at))
        {
            if open.last_warning.is_none_or(|last| last.elapsed() >= WARN_INTERVAL) {
                let from = arrival.origin;
                tracing::warn!(%from, MAX_PENDING_LOGINS, "too many connections without a login, the oldest are closed");
                open.last_warning = Some(Instant::now());
            }
            arrival.evicted.cancel();
        }
        let leave = CancellationToken::new();
        let at = open.accepted;
        open.accepted += 1;
        open.clients.insert(at, PendingLogin { connection, origin: origin(address), evicted: leave.clone() });
        leave
    }

    /// Unregisters a connection that logged in or closed.
    pub(super) fn unregister(&self, connection: u32) {
        self.lock().clients.retain(|_, arrival| arrival.connection != connection);
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The oldest connection of the origin that has the most connections.
fn eviction_victim(clients: &BTreeMap<u64, PendingLogin>) -> Option<u64> {
    let mut counts: HashMap<IpAddr, usize> = HashMap::new();
    for arrival in clients.values() {
        *counts.entry(arrival.origin).or_default() += 1;
    }
    let most = counts.values().copied().max()?;
    clients.iter().find(|(_, arrival)| counts.get(&arrival.origin) == Some(&most)).map(|(at, _)| *at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_with_the_most_connections_is_evicted_first() {
        let arrivals = PendingLogins::default();
        let silent = |last: u16| IpAddr::from([0x2001, 0xdb8, 0, 1, 0, 0, 0, last]);
        let other = arrivals.register(0, IpAddr::from([10, 0, 0, 1]));
        let many = MAX_PENDING_LOGINS as u32;
        let strangers: Vec<_> = (1..many).map(|n| arrivals.register(n, silent(n as u16))).collect();
        assert!(!other.is_cancelled() && strangers.iter().all(|leave| !leave.is_cancelled()));
        let late = arrivals.register(many, IpAddr::from([10, 0, 0, 2]));
        assert!(strangers[0].is_cancelled() && !strangers[1].is_cancelled());
        assert!(!other.is_cancelled() && !late.is_cancelled());
        arrivals.unregister(5);
        let next = arrivals.register(many + 1, silent(0));
        assert!(!next.is_cancelled() && !strangers[1].is_cancelled(), "there was a place");
        assert_eq!(arrivals.lock().clients.len(), MAX_PENDING_LOGINS);
    }
}
