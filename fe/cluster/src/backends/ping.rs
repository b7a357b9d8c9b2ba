//! Every frontend pings each broker in the catalog.
//!
//! A new broker is pinged at once. The leader's pings carry the rate limits, so a restarted broker relearns them
//! quickly; a change of limits or of leader pings all brokers at once. Pings also carry the leader's term, so that
//! brokers reject writes from a stale leader.

use super::brokers::{Name, PING_TIMEOUT};
use super::hub::Hub;
use coffer_fe_meta::catalog::cluster::{Access, BrokerGroup};
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::v1::broker_client::BrokerClient;
use coffer_proto::v1::{PingReply, PingRequest, RateLimit};
use coffer_proto::{channel, links, status};
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status};

const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Error texts from a server that accepts the connection but does not speak gRPC.
const WRONG_PROTOCOL_ERRORS: [&str; 2] = ["grpc-status header missing", "connection error detected"];
/// Error texts from a server that hangs up on gRPC, or from a broker that dies during a ping.
const DISCONNECT_ERRORS: [&str; 2] = ["broken pipe", "Connection reset by peer"];

/// Keep one pinger per broker of the catalog until shutdown.
pub(super) async fn supervise(meta: Meta, hub: Arc<Hub>, shutdown: Shutdown) {
    let (mut applied, mut leadership) = (meta.applied(), meta.leadership());
    let mut pingers = Pingers {
        meta: meta.clone(),
        hub: Arc::clone(&hub),
        shutdown: shutdown.clone(),
        running: BTreeMap::new(),
        news: watch::Sender::new(()),
    };
    let mut known = None;
    loop {
        applied.borrow_and_update();
        let leading = *leadership.borrow_and_update();
        hub.rates.lead(leading.leading.then_some(leading.term));
        let now = meta.view(|state| {
            let limits: Vec<_> = state.repositories.values().map(|one| (one.id, one.limits)).collect();
            (leading, limits, state.brokers.clone())
        });
        if known.as_ref() != Some(&now) {
            pingers.follow(&now.2);
            // Make the running pingers send the change at once.
            pingers.news.send_replace(());
            known = Some(now);
        }
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { break },
            changed = leadership.changed() => if changed.is_err() { break },
            () = shutdown.begun() => break,
        }
    }
}

struct Pingers {
    meta: Meta,
    hub: Arc<Hub>,
    shutdown: Shutdown,
    running: BTreeMap<Name, CancellationToken>,
    news: watch::Sender<()>,
}

impl Pingers {
    fn follow(&mut self, groups: &BTreeMap<String, BrokerGroup>) {
        let of = |(name, group): (&String, &BrokerGroup)| {
            group.addresses.iter().map(|address| (name.clone(), address.clone())).collect::<Vec<Name>>()
        };
        let wanted: BTreeSet<Name> = groups.iter().flat_map(of).collect();
        self.running.retain(|name, token| {
            let stays = wanted.contains(name);
            if !stays {
                token.cancel();
                self.hub.brokers.remove(name);
            }
            stays
        });
        for name in wanted {
            if !self.running.contains_key(&name) {
                let token = self.shutdown.token();
                let pinger = Pinger {
                    name: name.clone(),
                    meta: self.meta.clone(),
                    hub: Arc::clone(&self.hub),
                    news: self.news.subscribe(),
                };
                let stop = token.clone();
                self.shutdown.spawn(async move { stop.run_until_cancelled(pinger.run()).await });
                self.running.insert(name, token);
            }
        }
    }
}

struct Pinger {
    name: Name,
    meta: Meta,
    hub: Arc<Hub>,
    news: watch::Receiver<()>,
}

impl Pinger {
    async fn run(self) {
        let (hub, address) = (Arc::clone(&self.hub), self.name.1.clone());
        let channel = channel::connect(&address);
        tokio::select! {
            () = self.keep_pinging(&channel) => (),
            never = hub.links.follow(&address, || channel.clone()) => match never {},
        }
    }

    async fn keep_pinging(mut self, channel: &Result<Channel>) {
        let (name, address) = self.name.clone();
        loop {
            self.news.borrow_and_update();
            let request = self.meta.view(|state| self.request(state));
            let is_known = self.hub.brokers.status(&name, &address).is_some_and(|status| status.alive);
            let answer = match channel {
                Ok(channel) => ping(channel.clone(), request, &address, is_known).await,
                Err(error) => Err(error.clone()),
            };
            if let Err(error) = &answer {
                tracing::debug!(broker = %name, %address, %error, "a broker does not answer");
                links::suspect(&address);
            }
            if self.hub.brokers.pinged(&name, &address, answer) {
                links::reconsider(&address);
                self.hub.registry.touch();
            }
            tokio::select! {
                () = tokio::time::sleep(PING_INTERVAL) => (),
                changed = self.news.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Builds a ping. Only the leader includes its term and the rate limits.
    fn request(&self, state: &State) -> PingRequest {
        let leadership = *self.meta.leadership().borrow();
        let term = if leadership.leading { leadership.term } else { 0 };
        let mut request = PingRequest { cluster_id: state.cluster_id.clone(), term, ..PingRequest::default() };
        let (name, address) = &self.name;
        if !self.hub.rates.leads() {
            return request;
        }
        let behind = state.repositories.values().filter(|one| matches!(&one.access, Access::Broker(of) if of == name));
        request.limits = behind
            .filter_map(|repository| self.hub.limit_at(state, repository, name.as_str(), address.as_str()))
            .collect();
        let own = state.brokers.get(name).and_then(|group| group.limits.get(address));
        // Each broker has its own limit, so version it under a per-address key, but send it under the cluster id.
        request.own = own.map(|limits| {
            let said = self.hub.rates.announce(&format!("{}/{name}/{address}", state.cluster_id), *limits);
            RateLimit { key: state.cluster_id.clone(), ..said }
        });
        request
    }
}

/// Pings a broker once. `is_known` is whether the previous ping was answered.
async fn ping(channel: Channel, request: PingRequest, address: &str, is_known: bool) -> Result<PingReply> {
    let peer = format!("broker {address}");
    let late = |_| Error::timeout(format!("{peer}: no answer to a ping within {} s", PING_TIMEOUT.as_secs()));
    let reply = tokio::time::timeout(PING_TIMEOUT, BrokerClient::new(channel).ping(request)).await.map_err(late)?;
    Ok(reply.map_err(|error| ping_error(&error, &peer, is_known))?.into_inner())
}

/// Explains a failed ping, with a clearer message if another kind of server seems to be on the port. A closed
/// connection to a broker that answered before means that the broker died.
fn ping_error(status: &Status, peer: &str, is_known: bool) -> Error {
    let error = status::from_status(status, peer);
    let said = error.message();
    let says = |parts: &[&str]| parts.iter().any(|part| said.contains(part));
    let is_stranger = !status::is_handshake_failure(status)
        && status.details().is_empty()
        && (status.code() == Code::Unimplemented
            || says(&WRONG_PROTOCOL_ERRORS)
            || (!is_known && says(&DISCONNECT_ERRORS)));
    if !is_stranger {
        return error;
    }
    let said = said.trim_end_matches([':', ' ']);
    Error::unavailable(format!(
        "{said}: no broker answers there; give the port of its option listen (usually 8000), not that of http_listen (8001)"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_server_on_the_broker_port_gives_a_hint() {
        for status in [
            Status::unimplemented(""),
            Status::unknown("grpc-status header missing, mapped from HTTP status code 404"),
            Status::internal("h2 protocol error: http2 error: connection error detected: frame with invalid size"),
            Status::unavailable("transport error: connection error: stream closed because of a broken pipe"),
        ] {
            let error = ping_error(&status, "broker h:9050", false);
            assert!(error.message().starts_with("broker h:9050: "), "{error}");
            assert!(error.message().contains("option listen (usually 8000)"), "{error}");
            assert!(!error.message().contains(": : "), "{error}");
        }
        let ended = "h2 protocol error: http2 error: connection error received: not a result of an error";
        for status in [Status::unavailable("refused"), Status::internal(ended)] {
            assert!(!ping_error(&status, "broker h:1", false).message().contains("listen"), "{status}");
        }
    }

    #[test]
    fn a_broker_that_dies_while_it_is_pinged_is_not_taken_for_another_server() {
        for cause in ["stream closed because of a broken pipe", "Connection reset by peer (os error 104)"] {
            let status = Status::unavailable(format!("transport error: connection error: {cause}"));
            for (is_known, advised) in [(true, false), (false, true)] {
                let error = ping_error(&status, "broker h:8000", is_known);
                assert_eq!(error.message().contains("option listen"), advised, "{error}");
            }
        }
        // Another server took the port of a broker that answered before.
        let other = Status::unknown("grpc-status header missing, mapped from HTTP status code 404");
        assert!(ping_error(&other, "broker h:8000", true).message().contains("option listen"));
    }
}
