//! The addresses of a cluster's processes.

use coffer_fe_meta::state::State;
use coffer_proto::links::Faults;
use std::collections::{BTreeMap, BTreeSet};

/// The bad links of each node that has reported.
pub(crate) type FaultsByNode = BTreeMap<String, Faults>;

#[derive(Debug, Default)]
pub(crate) struct Nodes {
    pub(crate) frontends: BTreeSet<String>,
    pub(crate) backends: BTreeSet<String>,
    pub(crate) broker_groups: Vec<BTreeSet<String>>,
}

impl Nodes {
    pub(crate) fn of(state: &State) -> Nodes {
        Nodes {
            frontends: state.frontends.values().map(|frontend| frontend.address()).collect(),
            backends: state.backends.values().map(|backend| backend.address()).collect(),
            broker_groups: state.brokers.values().map(|group| group.addresses.iter().cloned().collect()).collect(),
        }
    }

    pub(crate) fn brokers(&self) -> impl Iterator<Item = &String> + Clone {
        self.broker_groups.iter().flatten()
    }

    pub(crate) fn role(&self, address: &str) -> Option<&'static str> {
        let brokers = self.broker_groups.iter().map(|group| ("broker", group));
        let mut all = [("frontend", &self.frontends), ("backend", &self.backends)].into_iter().chain(brokers);
        all.find(|(_, addresses)| addresses.contains(address)).map(|(role, _)| role)
    }
}

/// The gRPC addresses of all frontends, backends and brokers, except `own`.
pub fn addresses(state: &State, own: &str) -> Vec<String> {
    let nodes = Nodes::of(state);
    nodes
        .frontends
        .iter()
        .chain(&nodes.backends)
        .chain(nodes.brokers())
        .filter(|address| *address != own)
        .cloned()
        .collect()
}
