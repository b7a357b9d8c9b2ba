//! Decides when the leader hands over, and to whom: by itself if a follower has clearly better links, or on request.

use crate::backends::Backends;
use crate::links::survey::{self, Scope};
use crate::links::{self, FaultsByNode, Nodes, choice};
use coffer_fe_meta::limits;
use coffer_fe_meta::state::State;
use coffer_fe_raft::service::check;
use coffer_fe_raft::{Leader, Meta, NodeId, handover, membership};
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::handover_client::HandoverClient;
use coffer_proto::v1::handover_server::{self, HandoverServer};
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

/// The pause between the two surveys that must agree on a handover, and the least between any two.
const CONFIRM_AFTER: Duration = Duration::from_secs(2);
/// How often a leader with bad links compares itself with the followers, unless a link changes.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);
/// How often the links that no work uses are probed.
const FULL_SURVEY_INTERVAL: Duration = Duration::from_secs(300);
/// The first pause after a handover that has failed. It doubles, because each attempt stops the writes for seconds.
const RETRY_AFTER: Duration = Duration::from_secs(20);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);

/// Moves the leadership of a cluster.
#[derive(Clone)]
#[non_exhaustive]
pub struct Handover {
    meta: Meta,
    backends: Backends,
}

impl Handover {
    pub fn new(meta: &Meta, backends: &Backends) -> Handover {
        Handover { meta: meta.clone(), backends: backends.clone() }
    }

    pub fn service(self) -> HandoverServer<Handover> {
        HandoverServer::new(self)
    }

    /// Watches the leader's links, until `shutdown`.
    pub fn start(self, shutdown: &Shutdown) {
        let stop = shutdown.clone();
        shutdown.spawn(async move {
            let watching = self.meta.while_leading(&stop, || async {
                tokio::join!(self.follow_frontends(), self.survey_periodically());
            });
            // Not under `while_leading`, because a handover outlives the term.
            let token = stop.token();
            tokio::join!(watching, token.run_until_cancelled(self.supervise()));
        });
    }

    async fn follow_frontends(&self) {
        let (Some(peers), mut applied, own) = (self.meta.peers(), self.meta.applied(), self.backends.own_address())
        else {
            return;
        };
        loop {
            let known = self.meta.view(|state| state.frontends.clone());
            let others: Vec<String> = known.values().map(|one| one.address()).filter(|one| *one != own).collect();
            let following = join_all(
                others.iter().map(|other| self.backends.link_reports().follow(other, || peers.channel(other))),
            );
            let changed = async {
                while self.meta.view(|state| state.frontends.keys().eq(known.keys())) {
                    applied.changed().await.ok()?;
                }
                Some(())
            };
            tokio::select! {
                _ = following, if !others.is_empty() => (),
                changed = changed => if changed.is_none() { return },
            }
        }
    }

    /// What the nodes find arrives in their reports.
    async fn survey_periodically(&self) {
        loop {
            sleep(FULL_SURVEY_INTERVAL).await;
            self.backends.probe_links(&self.meta).await;
        }
    }

    async fn supervise(&self) {
        let (mut leadership, mut changes, mut pause) =
            (self.meta.leadership(), self.backends.link_changes(), RETRY_AFTER);
        while let Ok(term) = leadership.wait_for(|now| now.leading).await.map(|now| now.term) {
            changes.borrow_and_update();
            let (peers, callers) = self.troubles();
            if peers.is_empty() && callers.is_empty() {
                self.backends.link_reports().reached_by.send_replace(BTreeMap::new());
                pause = RETRY_AFTER;
                let _ = changes.changed().await;
                continue;
            }
            let is_due = self.better_follower(peers).await.is_some();
            sleep(CONFIRM_AFTER).await;
            if is_due && let Some(successor) = self.better_follower(self.all_peers()).await {
                tracing::warn!(successor, "handing the leadership to a frontend with better links");
                if let Err(error) = self.hand_over(successor).await {
                    tracing::warn!(successor, %error, "cannot hand over the leadership");
                    let _ = timeout(pause, leadership.wait_for(|now| now.term != term)).await;
                    pause = (2 * pause).min(FULL_SURVEY_INTERVAL);
                }
            }
            let _ = timeout(COMPARE_INTERVAL, changes.changed()).await;
        }
    }

    /// The nodes that this frontend cannot call, and those that cannot call it.
    fn troubles(&self) -> (Vec<String>, Vec<String>) {
        let (peers, own) = (self.all_peers(), self.backends.own_address());
        let faults = self.backends.link_reports().faults.borrow();
        let fails = |from: &String, to: &String| faults.get(from).is_some_and(|faults| faults.contains_key(to));
        (
            peers.iter().filter(|peer| fails(&own, peer)).cloned().collect(),
            peers.iter().filter(|peer| fails(peer, &own)).cloned().collect(),
        )
    }

    fn all_peers(&self) -> Vec<String> {
        self.meta.view(|state| links::addresses(state, &self.backends.own_address()))
    }

    async fn survey(&self, peers: Vec<String>) -> Survey {
        let (state, own, (_, mut callers)) =
            (self.meta.view(State::clone), self.backends.own_address(), self.troubles());
        let nodes = Nodes::of(&state);
        callers.retain(|caller| nodes.backends.contains(caller));
        let faults = survey::run(&state, &own, Scope::Frontends { peers: peers.clone(), callers }).await;
        let missed = Vec::from_iter(peers.into_iter().filter(|peer| faults[&own].contains_key(peer)));
        self.backends.link_reports().reached_by.send_replace(survey::reached_by(&self.meta, &own, &faults, &missed));
        let voters = membership::voters(&self.meta).into_iter();
        Survey {
            nodes,
            faults,
            voters: voters.filter_map(|id| Some((state.frontends.get(&id)?.address(), id))).collect(),
        }
    }

    async fn better_follower(&self, peers: Vec<String>) -> Option<NodeId> {
        let survey = self.survey(peers).await;
        let (best, id) = survey.best(|id| !handover::is_resting(&self.meta, id))?;
        choice::is_clearly_better(&survey.nodes, &survey.faults, best, &self.backends.own_address()).then_some(id)
    }

    async fn hand_over(&self, successor: NodeId) -> Result<()> {
        let drained = async {
            while !self.backends.unrepeatable_statements().ids().is_empty() {
                sleep(limits::LEADER_RETRY_INTERVAL).await;
            }
        };
        handover::run(&self.meta, successor, drained).await
    }

    /// Makes a voter the leader, or else the best connected follower, and returns it. Works on any frontend.
    pub async fn transfer(&self, wanted: Option<NodeId>) -> Result<NodeId> {
        self.meta.barrier().await?;
        let successor = match (self.meta.leader(), self.meta.peers()) {
            (Leader::At(id, address), Some(peers)) => {
                let (mut client, mut request) =
                    (HandoverClient::new(peers.channel(&address)?), v1::HandoverRequest::default());
                (request.peer, request.successor) = (Some(peers.head(id)), wanted.unwrap_or(0));
                let reply = peers.await_reply(&address, TRANSFER_TIMEOUT, client.transfer(request)).await;
                let explain = |error: Error| match error.kind() {
                    ErrorKind::NotSupported => {
                        Error::not_supported(format!("the leader {address} runs an older release; stop it instead"))
                    }
                    _ => error,
                };
                reply.map_err(explain)?.successor
            }
            _ => self.transfer_own(wanted).await?,
        };
        // The successor passes a barrier once it is ready for statements.
        self.meta.barrier().await.map(|()| successor)
    }

    async fn transfer_own(&self, wanted: Option<NodeId>) -> Result<NodeId> {
        let own = self.meta.mark().map(|_| self.meta.node_id())?;
        if wanted == Some(own) {
            return Ok(own);
        }
        let survey = self.survey(self.all_peers()).await;
        let rested = survey.best(|id| wanted.is_none() && id != own && !handover::is_resting(&self.meta, id));
        let is_worse = |address: &str| {
            choice::is_clearly_better(&survey.nodes, &survey.faults, &self.backends.own_address(), address)
        };
        let best = rested
            .filter(|(address, _)| !is_worse(address))
            .or_else(|| survey.best(|id| id != own && wanted.is_none_or(|wanted| wanted == id)));
        let (address, successor) = best.ok_or_else(|| {
            Error::conflict(format!(
                "{} a running voter of this release that reaches a majority; see SHOW FRONTENDS and SHOW PROC \"/links\"",
                if wanted.is_some() { "that frontend is not" } else { "no other frontend is" }
            ))
        })?;
        if is_worse(address) {
            return Err(Error::conflict(format!(
                "frontend {address} reaches clearly fewer nodes than the leader; repair what SHOW PROC \"/links\" lists"
            )));
        }
        self.hand_over(successor).await.map(|()| successor)
    }
}

struct Survey {
    nodes: Nodes,
    faults: FaultsByNode,
    voters: BTreeMap<String, NodeId>,
}

impl Survey {
    fn best(&self, may_lead: impl Fn(NodeId) -> bool) -> Option<(&str, NodeId)> {
        let voters = Vec::from_iter(self.voters.keys().map(String::as_str));
        let is_able =
            |voter: &&str| may_lead(self.voters[*voter]) && choice::is_electable(&self.faults, &voters, voter);
        choice::best(&self.nodes, &self.faults, voters.iter().copied().filter(is_able))
            .map(|best| (best, self.voters[best]))
    }
}

#[tonic::async_trait]
impl handover_server::Handover for Handover {
    async fn transfer(&self, request: Request<v1::HandoverRequest>) -> Result<Response<v1::HandoverReply>, Status> {
        let (request, mut reply) = (request.into_inner(), v1::HandoverReply::default());
        check(&self.meta, request.peer.as_ref()).map_err(|error| to_status(&error))?;
        let wanted = Some(request.successor).filter(|id| *id != 0);
        reply.successor = self.transfer_own(wanted).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(reply))
    }

    async fn announce(&self, request: Request<v1::HandoverRequest>) -> Result<Response<v1::HandoverReply>, Status> {
        let request = request.into_inner();
        check(&self.meta, request.peer.as_ref()).map_err(|error| to_status(&error))?;
        handover::announced(&self.meta, request.peer.unwrap_or_default().from, request.successor);
        Ok(Response::new(v1::HandoverReply::default()))
    }
}
