//! This backend's view of its cluster: the leader, its term, and the addresses of the other backends.
//!
//! The leader's Hello supplies this view. It also carries the rate limits of repositories accessed without a broker,
//! which apply even to running tasks. The cluster id and term are persisted before a Hello takes effect, so even across
//! restarts a backend never serves two clusters or obeys an older leader.

use crate::identity::Identity;
use crate::limits::FRONTEND_CALL_TIMEOUT;
use crate::sync;
use crate::tablet::TabletStore;
use coffer_proto::v1::history_client::HistoryClient;
use coffer_proto::{channel, status, v1};
use coffer_stdx::active::Active;
use coffer_stdx::{Error, Result};
use coffer_store::rate::Limits;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, RwLock};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

#[derive(Debug)]
pub struct Cluster {
    store: Arc<TabletStore>,
    pub(crate) identity: Identity,
    hello_lock: Mutex<()>,
    state: RwLock<State>,
    channels: Mutex<HashMap<String, Channel>>,
    loads: Active,
}

#[derive(Debug, Clone, Default)]
struct State {
    term: u64,
    leader: Option<Leader>,
}

/// The contents of the leader's last Hello.
#[derive(Debug, Clone)]
pub struct Leader {
    pub cluster_id: String,
    pub backend_id: u64,
    /// gRPC address of the leader frontend.
    pub frontend: String,
    /// gRPC addresses of all backends.
    pub backends: HashMap<u64, String>,
}

impl Cluster {
    /// Loads the persisted term. The leader is unknown until the first Hello. Blocking.
    pub fn new(store: Arc<TabletStore>) -> Result<Arc<Cluster>> {
        let state = State { term: store.leader_term()?, leader: None };
        Ok(Arc::new(Cluster {
            identity: Identity::load(&store)?,
            store,
            hello_lock: Mutex::default(),
            state: RwLock::new(state),
            channels: Mutex::default(),
            loads: Active::default(),
        }))
    }

    /// The transactions of the stream loads that this backend coordinates. Heartbeats report them to the leader.
    pub fn coordinated_loads(&self) -> &Active {
        &self.loads
    }

    /// Accepts a leader's Hello. `Conflict` for a foreign cluster, `NotLeader` for an older term. Blocking.
    pub fn greet(&self, hello: &v1::Hello) -> Result<()> {
        let _one_at_a_time = sync::lock(&self.hello_lock);
        self.apply(hello)
    }

    /// Like [`Cluster::greet`], for the first Hello of the control stream whose metadata is `call`.
    pub(crate) fn greet_first(&self, hello: &v1::Hello, call: &MetadataMap) -> Result<()> {
        let _one_at_a_time = sync::lock(&self.hello_lock);
        self.check_leader(&hello.cluster_id, hello.term)?;
        self.identity.check(call)?;
        self.apply(hello)?;
        self.identity.adopt(&self.store, call);
        Ok(())
    }

    fn apply(&self, hello: &v1::Hello) -> Result<()> {
        if hello.cluster_id.is_empty() || hello.heartbeat_ms == 0 {
            return Err(Error::invalid("Hello without a cluster id or a heartbeat interval"));
        }
        self.raise_term(&hello.cluster_id, hello.term)?;
        let backends: HashMap<u64, String> =
            hello.backends.iter().map(|backend| (backend.backend_id, backend.grpc.clone())).collect();
        sync::lock(&self.channels)
            .retain(|address, _| *address == hello.frontend || backends.values().any(|backend| backend == address));
        let leader = Leader {
            cluster_id: hello.cluster_id.clone(),
            backend_id: hello.backend_id,
            frontend: hello.frontend.clone(),
            backends,
        };
        *sync::write(&self.state) = State { term: hello.term, leader: Some(leader) };
        for limit in &hello.limits {
            Limits::of_process().learn(limit);
        }
        Ok(())
    }

    /// Persists `term`, so that leaders of earlier terms are rejected from now on. Needs no control stream. Blocking.
    pub(crate) fn fence(&self, cluster_id: &str, term: u64) -> Result<()> {
        let _one_at_a_time = sync::lock(&self.hello_lock);
        self.raise_term(cluster_id, term)
    }

    fn raise_term(&self, cluster_id: &str, term: u64) -> Result<()> {
        self.check_leader(cluster_id, term)?;
        if term > self.term() {
            self.store.set_leader_term(term)?;
            sync::write(&self.state).term = term;
        }
        Ok(())
    }

    /// Rejects another cluster's id or an older term. A backend that has no cluster yet adopts `cluster_id`. Blocking.
    pub(crate) fn check_leader(&self, cluster_id: &str, term: u64) -> Result<()> {
        if cluster_id.is_empty() {
            return Err(Error::invalid("a request without a cluster id"));
        }
        self.store.join_cluster(cluster_id)?;
        self.check_term(term)
    }

    /// The highest term of a leader seen so far.
    pub fn term(&self) -> u64 {
        sync::read(&self.state).term
    }

    /// Rejects a term lower than the highest seen.
    pub fn check_term(&self, term: u64) -> Result<()> {
        let highest = self.term();
        if term < highest {
            return Err(Error::not_leader(format!(
                "rejected a request from a former leader (term {term}, current term {highest})"
            )));
        }
        Ok(())
    }

    /// The contents of the last Hello; `Unavailable` before the first.
    pub fn leader(&self) -> Result<Leader> {
        sync::read(&self.state).leader.clone().ok_or_else(|| {
            Error::unavailable(
                "the leader has not contacted this backend yet; was it added with ALTER SYSTEM ADD BACKEND?",
            )
        })
    }

    /// Asks the leader for the oldest version of each partition that must stay readable.
    pub(crate) async fn floors(&self, request: v1::FloorsRequest) -> Result<HashMap<u64, u64>> {
        let mut request = tonic::Request::new(request);
        request.set_timeout(FRONTEND_CALL_TIMEOUT);
        match self.history()?.floors(request).await {
            Ok(reply) => Ok(reply.into_inner().floors),
            // A leader of an earlier release keeps no history.
            Err(error) if error.code() == tonic::Code::Unimplemented => Ok(HashMap::new()),
            Err(error) => Err(status::from_status(&error, "the leader")),
        }
    }

    /// Asks the leader where a tablet of an attached snapshot is.
    pub(crate) async fn locate_attached(&self, request: v1::AttachedTablet) -> Result<v1::DownloadTablets> {
        let reply = self.history()?.locate_attached(request).await;
        Ok(reply.map_err(|error| status::from_status(&error, "the leader"))?.into_inner())
    }

    fn history(&self) -> Result<HistoryClient<Channel>> {
        Ok(HistoryClient::new(self.channel(&self.leader()?.frontend)?)
            .max_decoding_message_size(channel::MAX_MESSAGE_BYTES))
    }

    /// Makes the next call to `address` resolve its name and connect again.
    pub(crate) fn close_channel(&self, address: &str) {
        sync::lock(&self.channels).remove(address);
    }

    /// The channel to an address, opened on first use.
    pub fn channel(&self, address: &str) -> Result<Channel> {
        self.cached_channel(address, channel::connect)
    }

    /// The channel to another backend, for the rows of loads.
    pub(crate) fn load_channel(&self, address: &str) -> Result<Channel> {
        self.cached_channel(address, channel::connect_loads)
    }

    fn cached_channel(&self, address: &str, connect: fn(&str) -> Result<Channel>) -> Result<Channel> {
        let mut channels = sync::lock(&self.channels);
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = connect(address)?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;

    fn hello(cluster: &str, term: u64) -> v1::Hello {
        v1::Hello {
            cluster_id: cluster.to_owned(),
            backend_id: 3,
            term,
            frontend: "f:1".to_owned(),
            heartbeat_ms: 1_000,
            backends: vec![v1::BackendAddress { backend_id: 3, grpc: "b:1".to_owned(), http: "b:2".to_owned() }],
            limits: Vec::new(),
        }
    }

    #[test]
    fn foreign_clusters_and_older_terms_are_refused_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let roots = [dir.path().to_owned()];
        let cluster = Cluster::new(TabletStore::open(&roots).unwrap()).unwrap();
        assert_eq!(cluster.leader().unwrap_err().kind(), ErrorKind::Unavailable);
        cluster.greet(&hello("c", 5)).unwrap();
        assert_eq!(cluster.leader().unwrap().backends[&3], "b:1");
        drop(cluster);
        let cluster = Cluster::new(TabletStore::open(&roots).unwrap()).unwrap();
        assert_eq!(cluster.greet(&hello("c", 4)).unwrap_err().kind(), ErrorKind::NotLeader);
        assert_eq!(cluster.greet(&hello("d", 6)).unwrap_err().kind(), ErrorKind::Conflict);
        cluster.greet(&hello("c", 5)).unwrap();
        assert_eq!(cluster.term(), 5);
    }
}
