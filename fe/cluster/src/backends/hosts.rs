//! Keeps the catalog's host names resolved. A new leader then needs no name server, and a broker and a backend on one
//! machine match even if one is registered by name and the other by address.

use coffer_fe_raft::Meta;
use coffer_stdx::net::names;
use std::time::Duration;

const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);

/// An unresolved name matches only the same string.
pub(super) fn same_machine(host: &str, other: &str) -> bool {
    let shares_address = || {
        let addresses = names::known(other);
        names::known(host).iter().any(|address| addresses.contains(address))
    };
    host == other || !other.is_empty() && shares_address()
}

/// Resolves the names of all nodes periodically, and those of new nodes at once.
pub(super) async fn follow(meta: Meta) {
    let count = || {
        meta.view(|state| {
            state.frontends.len()
                + state.backends.len()
                + state.brokers.values().map(|group| group.addresses.len()).sum::<usize>()
        })
    };
    let mut applied = meta.applied();
    loop {
        let known = count();
        for address in meta.view(|state| crate::links::addresses(state, "")) {
            // Whoever connects to the node reports the error.
            let _ = names::resolve(names::host_of(&address)).await;
        }
        let changed = async {
            while count() == known {
                applied.changed().await.ok()?;
            }
            Some(())
        };
        if tokio::time::timeout(RESOLVE_INTERVAL, changed).await == Ok(None) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_and_its_address_are_one_machine() {
        assert!(same_machine("one", "one") && !same_machine("one", "10.0.0.5") && !same_machine("one", "two"));
        names::inherit("one", vec!["10.0.0.5".parse().unwrap()]);
        names::inherit("two", vec!["::1".parse().unwrap()]);
        assert!(same_machine("one", "10.0.0.5") && same_machine("[::1]", "two") && same_machine("::1", "[::1]"));
        assert!(!same_machine("one", "two") && !same_machine("one", "10.0.0.6"));
    }
}
