//! Resolves the catalog's host names, so that a broker and a backend on one machine match even if one is registered by
//! name and the other by address.
//!
//! Names are resolved periodically in the background. An unresolved name matches only the same string.

use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_stdx::shutdown::Shutdown;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

/// Interval between rounds of DNS lookups.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

type Addresses = BTreeSet<IpAddr>;

#[derive(Debug, Default)]
pub(super) struct Hosts {
    known: RwLock<BTreeMap<String, Addresses>>,
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

impl Hosts {
    pub(super) fn same_machine(&self, host: &str, other: &str) -> bool {
        // Poisoning is harmless: nothing panics under the lock.
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        let of = |host: &str| match address(host) {
            Some(address) => Addresses::from([address]),
            None => known.get(host).cloned().unwrap_or_default(),
        };
        host == other || !of(host).is_disjoint(&of(other))
    }

    /// Stores lookup results. A name that failed to resolve keeps its previous addresses.
    fn learn(&self, names: &BTreeSet<String>, found: BTreeMap<String, Addresses>) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        known.retain(|name, _| names.contains(name));
        known.extend(found);
    }
}

/// The host names to resolve; none if there are no brokers.
fn names(state: &State, own: &str) -> BTreeSet<String> {
    let brokers = state.brokers.values().flat_map(|group| &group.addresses);
    let brokers = brokers.map(|address| address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host));
    let backends = state.backends.values().map(|backend| backend.host.as_str());
    let all = brokers.chain(backends).chain([own]).filter(|host| address(host).is_none());
    if state.brokers.is_empty() { BTreeSet::new() } else { all.map(str::to_owned).collect() }
}

/// Resolves the catalog's host names periodically, until shutdown. `own` is this frontend's host.
#[expect(clippy::disallowed_methods, reason = "simulations have no host names")]
pub(super) async fn follow(meta: Meta, hosts: Arc<Hosts>, own: String, shutdown: Shutdown) {
    let looking = async {
        loop {
            let names = meta.view(|state| names(state, &own));
            let mut found = BTreeMap::new();
            for name in &names {
                let looked = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((name.as_str(), 0))).await;
                if let Ok(Ok(addresses)) = looked {
                    found.insert(name.clone(), addresses.map(|address| address.ip()).collect());
                }
            }
            hosts.learn(&names, found);
            tokio::time::sleep(RESOLVE_INTERVAL).await;
        }
    };
    tokio::select! {
        () = looking => (),
        () = shutdown.begun() => (),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_and_its_address_are_one_machine() {
        let hosts = Hosts::default();
        assert!(
            hosts.same_machine("be1", "be1")
                && !hosts.same_machine("be1", "10.0.0.5")
                && !hosts.same_machine("be1", "be2")
        );
        let names = ["be1", "be2"].map(str::to_owned).into();
        let lead = |name: &str, to: &str| (name.to_owned(), Addresses::from([to.parse().unwrap()]));
        hosts.learn(&names, [lead("be1", "10.0.0.5"), lead("be2", "::1")].into());
        assert!(
            hosts.same_machine("be1", "10.0.0.5")
                && hosts.same_machine("[::1]", "be2")
                && hosts.same_machine("::1", "[::1]")
        );
        assert!(!hosts.same_machine("be1", "be2") && !hosts.same_machine("be1", "10.0.0.6"));
        // A failed lookup keeps the known addresses; removing the name from the catalog forgets them.
        hosts.learn(&names, BTreeMap::new());
        assert!(hosts.same_machine("be1", "10.0.0.5"));
        hosts.learn(&BTreeSet::new(), BTreeMap::new());
        assert!(!hosts.same_machine("be1", "10.0.0.5"));
    }
}
