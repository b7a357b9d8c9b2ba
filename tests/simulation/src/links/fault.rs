//! Partial failures of the network, and what Coffer must achieve under each.

use crate::cluster::{Cluster, Node, Role};
use crate::os::events::OUTSIDE;
use crate::os::names::{self, NameTrouble};
use crate::os::network::{self, Trouble};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Party {
    Leader,
    /// One backend.
    Backend,
    /// One broker.
    Broker,
    Every(Role),
    Cluster,
    Storage,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// Both directions have the trouble, except for [`Trouble::BlocksCalls`].
    Between(Party, Party, Trouble),
    /// The links are cut and mended again and again.
    Intermittent(Party, Party),
    Names(NameTrouble),
}

/// Each fault, and how often the leadership may move under it.
pub(super) const FAULTS: [(Fault, RangeInclusive<usize>); 20] = {
    use {Fault::*, Party::*, Trouble::*};
    [
        (Between(Leader, Every(Role::Backend), Cut), 1..=1),
        (Between(Backend, Every(Role::Backend), Cut), 0..=0),
        (Between(Backend, Every(Role::Broker), Cut), 0..=0),
        (Between(Backend, Cluster, DropsLarge), 0..=0),
        (Between(Broker, Storage, DropsLarge), 0..=0),
        (Names(NameTrouble::Silent), 0..=0),
        (Between(Every(Role::Frontend), Backend, Cut), 0..=0),
        (Intermittent(Leader, Every(Role::Backend)), 0..=1),
        (Between(Leader, Every(Role::Broker), Cut), 1..=1),
        (Between(Cluster, Leader, BlocksCalls), 1..=1),
        (Between(Leader, Cluster, DropsLarge), 1..=1),
        (Between(Broker, Cluster, DropsLarge), 0..=0),
        (Between(Broker, Storage, Cut), 0..=0),
        (Between(Backend, Storage, Cut), 0..=0),
        (Between(Backend, Broker, Cut), 0..=0),
        (Between(Leader, Backend, Cut), 1..=1),
        (Between(Backend, Cluster, Slow(150)), 0..=0),
        (Intermittent(Every(Role::Frontend), Backend), 0..=0),
        (Names(NameTrouble::Slow), 0..=0),
        (Names(NameTrouble::DeadAddress), 0..=0),
    ]
};

/// The nodes that a fault singles out.
pub(super) struct Victims<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) leader: &'a Node,
    pub(super) backend: &'a Node,
    pub(super) broker: &'a Node,
}

impl Victims<'_> {
    fn machines(&self, party: Party) -> Vec<Ipv4Addr> {
        match party {
            Party::Leader => vec![self.leader.machine],
            Party::Backend => vec![self.backend.machine],
            Party::Broker => vec![self.broker.machine],
            Party::Every(role) => self.cluster.of(role).map(|node| node.machine).collect(),
            Party::Cluster => self.cluster.nodes.iter().map(|node| node.machine).collect(),
            Party::Storage => vec![OUTSIDE.machine],
        }
    }

    /// The links that a fault troubles, each from one machine to another.
    pub(super) fn links(&self, fault: Fault) -> Vec<(Ipv4Addr, Ipv4Addr)> {
        let (Fault::Between(these, those, _) | Fault::Intermittent(these, those)) = fault else { return Vec::new() };
        let directions = if matches!(fault, Fault::Between(.., Trouble::BlocksCalls)) { 1 } else { 2 };
        let pairs = self
            .machines(these)
            .into_iter()
            .flat_map(|one| self.machines(those).into_iter().map(move |other| (one, other)));
        pairs
            .filter(|(one, other)| one != other)
            .flat_map(|(one, other)| [(one, other), (other, one)].into_iter().take(directions))
            .collect()
    }

    pub(super) fn set(&self, fault: Fault, is_active: bool) {
        crate::trace::note(format_args!("{fault:?}: {is_active}"));
        let trouble = match fault {
            Fault::Between(.., trouble) => trouble,
            Fault::Intermittent(..) => Trouble::Cut,
            Fault::Names(trouble) => return names::set_trouble(is_active.then_some(trouble)),
        };
        self.links(fault)
            .into_iter()
            .for_each(|(from, to)| network::set_trouble(from, to, is_active.then_some(trouble)));
    }
}
