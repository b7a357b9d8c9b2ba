//! Has nodes probe their links now, including those that no work has used.

use super::nodes::{FaultsByNode, Nodes, addresses};
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::links::{self, Cause, Fault, Faults};
use coffer_proto::v1::links_client::LinksClient;
use coffer_proto::{channel, v1};
use futures::future::{join, join_all};
use std::collections::BTreeMap;
use std::time::Duration;

/// A little longer than a probe.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// A longer list of peers is replaced by "all", so that a request fits into one small packet.
const MAX_LIST_BYTES: usize = 600;
/// How many other backends, and how many brokers, each backend probes in a full survey.
const NEIGHBOURS: usize = 8;

/// What a survey covers.
pub(crate) enum Scope {
    /// The links from the frontends to each other and to `peers`, and from the `callers` to the frontends.
    Frontends { peers: Vec<String>, callers: Vec<String> },
    /// All links of the frontends, and those from each backend to the leader and to its [`NEIGHBOURS`].
    Everything,
}

/// The bad links of every node that was asked and has answered.
pub(crate) async fn run(state: &State, own: &str, scope: Scope) -> FaultsByNode {
    let nodes = Nodes::of(state);
    let (peers, mut requests): (Vec<String>, Vec<(String, Vec<String>)>) = match scope {
        Scope::Frontends { mut peers, callers } => {
            peers.extend(nodes.frontends.iter().cloned());
            (peers, callers.into_iter().map(|caller| (caller, nodes.frontends.iter().cloned().collect())).collect())
        }
        Scope::Everything => {
            let request = |(at, backend): (usize, &String)| {
                let peers = nodes.backends.iter().cycle().skip(at + 1).take(NEIGHBOURS.min(nodes.backends.len() - 1));
                let brokers = nodes.brokers().cycle().skip(at).take(NEIGHBOURS.min(nodes.brokers().count()));
                (backend.clone(), peers.chain(brokers).cloned().chain([own.to_owned()]).collect())
            };
            (addresses(state, ""), nodes.backends.iter().enumerate().map(request).collect())
        }
    };
    let without = |node: &str| Vec::from_iter(peers.iter().filter(|peer| *peer != node).cloned());
    let is_short = peers.iter().map(|peer| peer.len() + 2).sum::<usize>() <= MAX_LIST_BYTES;
    for frontend in nodes.frontends.iter().filter(|frontend| *frontend != own) {
        requests.push((frontend.clone(), if is_short { without(frontend) } else { Vec::new() }));
    }
    let asked = join_all(requests.into_iter().map(|(node, peers)| ask(node, peers)));
    let (answers, faults) = join(asked, links::check(&without(own))).await;
    answers.into_iter().flatten().chain([(own.to_owned(), faults)]).collect()
}

async fn ask(node: String, peers: Vec<String>) -> Option<(String, Faults)> {
    // A shared connection may be stuck behind a large packet.
    let (mut client, mut request) = (LinksClient::new(channel::connect(&node).ok()?), v1::CheckLinks::default());
    request.peers = peers;
    let report = tokio::time::timeout(ANSWER_TIMEOUT, client.check(request)).await.ok()?.ok()?;
    Some((node, links::from_report(report.into_inner())))
}

/// For each of the `probed` peers, a frontend that has reached it, or that it fetches its Raft messages from.
pub(crate) fn reached_by(meta: &Meta, own: &str, survey: &FaultsByNode, probed: &[String]) -> BTreeMap<String, String> {
    let (nodes, frontends) = meta.view(|state| (Nodes::of(state), state.frontends.clone()));
    let fetching = frontends.values().filter(|one| meta.peers().is_some_and(|peers| peers.is_fetching(one.id)));
    let witness = |peer: &String| {
        let reaches = |frontend: &&String| {
            *frontend != peer && survey.get(*frontend).is_some_and(|faults| !faults.contains_key(peer))
        };
        Some((peer.clone(), nodes.frontends.iter().find(reaches)?.clone()))
    };
    fetching.map(|one| (one.address(), own.to_owned())).chain(probed.iter().filter_map(witness)).collect()
}

/// A link that fails, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BadLink {
    /// The role and the address of the node that calls.
    pub from: (&'static str, String),
    /// The role and the address of its peer, or "repository" and a name.
    pub to: (&'static str, String),
    pub fault: Fault,
    /// A frontend that gets answers from the peer. Without one, the peer itself may be down.
    pub reached_by: Option<String>,
}

/// The bad links between the nodes and repositories that are still in the catalog.
pub(crate) fn bad_links(
    state: &State,
    leader: &str,
    faults: &FaultsByNode,
    reached_by: &BTreeMap<String, String>,
) -> Vec<BadLink> {
    let nodes = Nodes::of(state);
    let link = |from: &String, to: &String, fault: &Fault| {
        let from = (nodes.role(from)?, from.clone());
        let Some(role) = nodes.role(to) else {
            let repository = state.repositories.values().find(|repository| repository.location == *to)?;
            return Some(BadLink {
                from,
                to: ("repository", repository.name.clone()),
                fault: fault.clone(),
                reached_by: None,
            });
        };
        let own = faults.get(leader).and_then(|faults| faults.get(to));
        let answers_leader = own.is_none_or(|own| own.cause == Cause::LargePackets);
        let reached_by = reached_by.get(to).cloned().or(answers_leader.then(|| leader.to_owned()));
        Some(BadLink { from, to: (role, to.clone()), fault: fault.clone(), reached_by })
    };
    faults.iter().flat_map(|(from, faults)| faults.iter().filter_map(|(to, fault)| link(from, to, fault))).collect()
}
