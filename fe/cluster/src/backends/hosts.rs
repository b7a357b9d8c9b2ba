//! Which machines the hosts of the catalog are, so that a broker counts as near to the backend beside it although one of
//! them is known by a name and the other by an address.
//!
//! Names are looked up beside everything else, now and then. Until one is known, and when the name service does not know
//! it, hosts are the same when they are written alike.

use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_stdx::shutdown::Shutdown;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

/// Between looks at all names.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// For one name.
const LOOK_WITHIN: Duration = Duration::from_secs(5);

type Addresses = BTreeSet<IpAddr>;

/// The addresses of names.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    known: RwLock<BTreeMap<String, Addresses>>,
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

impl Hosts {
    /// Whether two hosts are one machine.
    pub(super) fn are_one(&self, host: &str, other: &str) -> bool {
        // Nothing panics while it holds the lock.
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        let of = |host: &str| match address(host) {
            Some(address) => Addresses::from([address]),
            None => known.get(host).cloned().unwrap_or_default(),
        };
        host == other || !of(host).is_disjoint(&of(other))
    }

    /// Take in where names lead; one that was not found leads where it did.
    fn learn(&self, names: &BTreeSet<String>, found: BTreeMap<String, Addresses>) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        known.retain(|name, _| names.contains(name));
        known.extend(found);
    }
}

/// The names of the catalog's machines, when there are brokers that could be near.
fn names(state: &State, own: &str) -> BTreeSet<String> {
    let brokers = state.brokers.values().flat_map(|group| &group.addresses);
    let brokers = brokers.map(|address| address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host));
    let backends = state.backends.values().map(|backend| backend.host.as_str());
    let all = brokers.chain(backends).chain([own]).filter(|host| address(host).is_none());
    if state.brokers.is_empty() { BTreeSet::new() } else { all.map(str::to_owned).collect() }
}

/// Look up the names of the catalog until shutdown; `own` is the host of this frontend.
pub(super) async fn follow(meta: Meta, hosts: Arc<Hosts>, own: String, shutdown: Shutdown) {
    let looking = async {
        loop {
            let names = meta.view(|state| names(state, &own));
            let mut found = BTreeMap::new();
            for name in &names {
                let looked = tokio::time::timeout(LOOK_WITHIN, tokio::net::lookup_host((name.as_str(), 0))).await;
                if let Ok(Ok(addresses)) = looked {
                    found.insert(name.clone(), addresses.map(|address| address.ip()).collect());
                }
            }
            hosts.learn(&names, found);
            tokio::time::sleep(LOOK_EVERY).await;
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
        assert!(hosts.are_one("be1", "be1") && !hosts.are_one("be1", "10.0.0.5") && !hosts.are_one("be1", "be2"));
        let names = ["be1", "be2"].map(str::to_owned).into();
        let lead = |name: &str, to: &str| (name.to_owned(), Addresses::from([to.parse().unwrap()]));
        hosts.learn(&names, [lead("be1", "10.0.0.5"), lead("be2", "::1")].into());
        assert!(hosts.are_one("be1", "10.0.0.5") && hosts.are_one("[::1]", "be2") && hosts.are_one("::1", "[::1]"));
        assert!(!hosts.are_one("be1", "be2") && !hosts.are_one("be1", "10.0.0.6"));
        // The name service is away; then a name leaves the catalog.
        hosts.learn(&names, BTreeMap::new());
        assert!(hosts.are_one("be1", "10.0.0.5"));
        hosts.learn(&BTreeSet::new(), BTreeMap::new());
        assert!(!hosts.are_one("be1", "10.0.0.5"));
    }
}
