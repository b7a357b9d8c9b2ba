//! Limits the connections that have not logged in yet. They have their own slots, so they cannot displace authenticated
//! ones. When the slots run out, the address with the most connections loses its oldest, so idle connections from one
//! address cannot lock out others.

use coffer_proto::door::{COMPLAIN_EVERY, origin};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum connections that are logging in or being rejected for the connection limit.
pub(super) const MAX_ARRIVING: usize = 1_024;

/// The unauthenticated connections. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrivals {
    open: Arc<Mutex<Open>>,
}

#[derive(Debug, Default)]
struct Open {
    /// Connections in arrival order.
    clients: BTreeMap<u64, Arrival>,
    came: u64,
    /// When the limit warning was last logged.
    said: Option<Instant>,
}

#[derive(Debug)]
struct Arrival {
    connection: u32,
    origin: IpAddr,
    leave: CancellationToken,
}

impl Arrivals {
    /// Registers a new connection. The returned token is cancelled if the connection is evicted.
    pub(super) fn came(&self, connection: u32, address: IpAddr) -> CancellationToken {
        let mut open = self.lock();
        if open.clients.len() >= MAX_ARRIVING
            && let Some(arrival) = longest_of_most(&open.clients).and_then(|at| open.clients.remove(&at))
        {
            if open.said.is_none_or(|last| last.elapsed() >= COMPLAIN_EVERY) {
                let from = arrival.origin;
                tracing::warn!(%from, MAX_ARRIVING, "too many connections without a login, the oldest are closed");
                open.said = Some(Instant::now());
            }
            arrival.leave.cancel();
        }
        let leave = CancellationToken::new();
        let at = open.came;
        open.came += 1;
        open.clients.insert(at, Arrival { connection, origin: origin(address), leave: leave.clone() });
        leave
    }

    /// Unregisters a connection that logged in or closed.
    pub(super) fn over(&self, connection: u32) {
        self.lock().clients.retain(|_, arrival| arrival.connection != connection);
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The oldest connection of the origin that has the most connections.
fn longest_of_most(clients: &BTreeMap<u64, Arrival>) -> Option<u64> {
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
        let arrivals = Arrivals::default();
        let silent = |last: u16| IpAddr::from([0x2001, 0xdb8, 0, 1, 0, 0, 0, last]);
        let other = arrivals.came(0, IpAddr::from([10, 0, 0, 1]));
        let many = MAX_ARRIVING as u32;
        let strangers: Vec<_> = (1..many).map(|n| arrivals.came(n, silent(n as u16))).collect();
        assert!(!other.is_cancelled() && strangers.iter().all(|leave| !leave.is_cancelled()));
        let late = arrivals.came(many, IpAddr::from([10, 0, 0, 2]));
        assert!(strangers[0].is_cancelled() && !strangers[1].is_cancelled());
        assert!(!other.is_cancelled() && !late.is_cancelled());
        arrivals.over(5);
        let next = arrivals.came(many + 1, silent(0));
        assert!(!next.is_cancelled() && !strangers[1].is_cancelled(), "there was a place");
        assert_eq!(arrivals.lock().clients.len(), MAX_ARRIVING);
    }
}
