//! Tests openraft with our storage and elections: three in-process frontends that restart from their directories, on a
//! network that drops, delays and duplicates messages and has one-way and two-way partitions.

use crate::election::{Candidate, PreVoteClient};
use crate::election_timer::ElectionTimer;
use crate::log::LogStore;
use crate::state_machine::{Machine, Shared};
use crate::types::{LogId, NodeId, TypeConfig};
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::error::{Error, Result as Answered};
use coffer_fe_meta::limits;
use coffer_fe_meta::state::State;
use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, Raft, SnapshotPolicy};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const SEEDS: u64 = 2;
const ROUNDS: u64 = 3;
const CHANGES: u64 = 8;
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a client retries a proposal in total.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(6);
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

type Node = (Raft<TypeConfig>, ElectionTimer);

/// The simulated network: the running nodes and the injected faults.
struct Net {
    nodes: Mutex<BTreeMap<NodeId, Node>>,
    rng: Mutex<StdRng>,
    /// Blocked (sender, receiver) pairs.
    cut: Mutex<BTreeSet<(NodeId, NodeId)>>,
    bad: std::sync::atomic::AtomicBool,
    /// Number of refused pre-vote requests per node.
    refused: Mutex<BTreeMap<NodeId, u64>>,
}

fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Net {
    fn lost() -> NetworkError {
        NetworkError::new(&std::io::Error::other("lost"))
    }

    /// After a simulated delay, returns the receiver and the number of copies of the message to deliver.
    async fn route(&self, from: NodeId, to: NodeId) -> Result<(Node, u32), NetworkError> {
        let (copies, delay) = {
            let mut rng = locked(&self.rng);
            match self.bad.load(std::sync::atomic::Ordering::Relaxed) {
                true => ([0, 1, 1, 1, 1, 1, 1, 1, 2, 2][rng.random_range(0..10)], rng.random_range(0..15)),
                false => (1, 0),
            }
        };
        tokio::time::sleep(Duration::from_millis(delay)).await;
        let cut = locked(&self.cut).contains(&(from, to));
        let node = locked(&self.nodes).get(&to).cloned();
        match node {
            Some(node) if copies > 0 && !cut => Ok((node, copies)),
            _ => Err(Net::lost()),
        }
    }

    /// Blocks calls to a node and, with `both`, also calls from it.
    fn cut_off(&self, id: NodeId, both: bool) {
        let others = (1..=3).filter(|other| *other != id);
        locked(&self.cut).extend(others.flat_map(|other| [(other, id), (id, if both { other } else { id })]));
    }

    fn heal(&self) {
        locked(&self.cut).clear();
    }
}

/// Sends pre-vote requests over the simulated network, including the voter's reachability check of the candidate.
struct NetPreVoter(Arc<Net>, NodeId);

impl PreVoteClient for NetPreVoter {
    async fn ask(&self, (voter, _): (NodeId, &str), last: Option<LogId>) -> Answered<()> {
        let NetPreVoter(net, own) = self;
        let asked = async {
            let lost = |error: NetworkError| error.to_string();
            let ((raft, timer), _) = net.route(*own, voter).await.map_err(lost)?;
            timer.check_pre_vote(&raft, (*own, last)).map_err(|no| no.to_string())?;
            net.route(voter, *own).await.map(drop).map_err(lost)
        };
        asked.await.map_err(|why| {
            *locked(&net.refused).entry(*own).or_default() += 1;
            Error::conflict(why)
        })
    }
}

struct Factory(Arc<Net>, NodeId);

struct Way {
    net: Arc<Net>,
    from: NodeId,
    to: NodeId,
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Way;

    async fn new_client(&mut self, to: NodeId, _: &BasicNode) -> Way {
        Way { net: Arc::clone(&self.0), from: self.1, to }
    }
}

type Failed<E = openraft::error::Infallible> = RPCError<NodeId, BasicNode, RaftError<NodeId, E>>;

impl RaftNetwork<TypeConfig> for Way {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, Failed> {
        let ((node, timer), copies) = self.net.route(self.from, self.to).await?;
        timer.record_message(&node, &rpc.vote);
        for _ in 1..copies {
            drop(node.append_entries(rpc.clone()).await);
        }
        let answer = node.append_entries(rpc).await.map_err(|error| RemoteError::new(self.to, error))?;
        // The reply uses the request's connection, so it is routed in the request's direction.
        self.net.route(self.from, self.to).await?;
        Ok(answer)
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<NodeId>, Failed<InstallSnapshotError>> {
        let ((node, timer), _) = self.net.route(self.from, self.to).await?;
        timer.record_message(&node, &rpc.vote);
        let answer = node.install_snapshot(rpc).await.map_err(|error| RemoteError::new(self.to, error))?;
        self.net.route(self.from, self.to).await?;
        Ok(answer)
    }

    async fn vote(&mut self, rpc: VoteRequest<NodeId>, _: RPCOption) -> Result<VoteResponse<NodeId>, Failed> {
        let ((node, timer), _) = self.net.route(self.from, self.to).await?;
        let candidate = rpc.vote.leader_id().voted_for();
        let answer = node.vote(rpc).await.map_err(|error| RemoteError::new(self.to, error))?;
        timer.voted(candidate.filter(|_| answer.vote_granted));
        Ok(answer)
    }
}

struct Cluster {
    net: Arc<Net>,
    dirs: Vec<tempfile::TempDir>,
    shared: BTreeMap<NodeId, Arc<Shared>>,
    acknowledged: Vec<String>,
}

async fn open_log(dir: &Path) -> LogStore {
    let opened = tokio::time::timeout(TEST_TIMEOUT, async {
        loop {
            match LogStore::open(dir) {
                // The stopped node's log writer releases the directory lock slightly later.
                Err(error) if error.kind() == coffer_fe_meta::error::ErrorKind::Conflict => {
                    tokio::task::yield_now().await
                }
                other => return other.unwrap(),
            }
        }
    });
    opened.await.expect("the log of a frontend that was shut down stays locked")
}

impl Cluster {
    async fn new(seed: u64) -> Cluster {
        let net = Net {
            nodes: Mutex::default(),
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
            cut: Mutex::default(),
            bad: false.into(),
            refused: Mutex::default(),
        };
        let dirs = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
        let mut cluster = Cluster { net: Arc::new(net), dirs, shared: BTreeMap::new(), acknowledged: Vec::new() };
        for id in 1..=3 {
            cluster.start(id).await;
        }
        let members: BTreeMap<NodeId, BasicNode> = (1..=3).map(|id| (id, BasicNode::new("in memory"))).collect();
        let first = cluster.node(1);
        first.initialize(members).await.unwrap();
        cluster
    }

    fn node(&self, id: NodeId) -> Raft<TypeConfig> {
        locked(&self.net.nodes)[&id].0.clone()
    }

    async fn start(&mut self, id: NodeId) {
        let dir = self.dirs[id as usize - 1].path();
        let log = open_log(&dir.join("log")).await;
        let machine = Machine::open(&dir.join("snapshot")).unwrap();
        let log = log.purging_after(machine.durable_snapshot());
        self.shared.insert(id, machine.shared());
        let config = openraft::Config {
            heartbeat_interval: 60,
            enable_elect: false,
            election_timeout_min: limits::VOTE_TIMEOUT.as_millis() as u64,
            election_timeout_max: limits::LEADER_LEASE.as_millis() as u64,
            install_snapshot_timeout: 10_000,
            // Small values, so that snapshots span many chunks and logs are purged often.
            snapshot_max_chunk_size: 512,
            replication_lag_threshold: 5,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(10),
            max_in_snapshot_log_to_keep: 3,
            ..openraft::Config::default()
        };
        let config = Arc::new(config.validate().unwrap());
        let raft = Raft::new(id, config, Factory(Arc::clone(&self.net), id), log, machine).await.unwrap();
        let timer = ElectionTimer::new();
        let ask = NetPreVoter(Arc::clone(&self.net), id);
        tokio::spawn(Candidate { raft: raft.clone(), timer: timer.clone(), ask }.run());
        locked(&self.net.nodes).insert(id, (raft, timer));
    }

    async fn stop(&mut self, id: NodeId) {
        let node = locked(&self.net.nodes).remove(&id);
        node.unwrap().0.shutdown().await.unwrap();
    }

    async fn end(self) {
        let nodes = std::mem::take(&mut *locked(&self.net.nodes));
        for (_, (node, _)) in nodes {
            node.shutdown().await.unwrap();
        }
    }

    /// Waits until all nodes agree on the leader, and returns it with its term.
    async fn leader(&self) -> (NodeId, u64) {
        let agreed = tokio::time::timeout(TEST_TIMEOUT, async {
            loop {
                let seen: BTreeSet<_> = (1..=3)
                    .map(|id| {
                        let metrics = self.node(id).metrics().borrow().clone();
                        (metrics.current_leader, metrics.current_term)
                    })
                    .collect();
                match (seen.len(), seen.first()) {
                    (1, Some((Some(leader), term))) => return (*leader, *term),
                    _ => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        });
        agreed.await.expect("the frontends do not agree who leads")
    }

    /// Waits until a frontend has had `times` more pre-vote requests refused.
    async fn refused(&self, id: NodeId, times: u64) {
        let refused = || locked(&self.net.refused).get(&id).copied().unwrap_or(0);
        let wanted = refused() + times;
        let waited = tokio::time::timeout(TEST_TIMEOUT, async {
            while refused() < wanted {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        waited.await.expect("it does not ask");
    }

    /// Proposes one change to the current leader, retrying until it is acknowledged or times out.
    async fn propose(&mut self, name: String) {
        let command = Command::Group(vec![Command::CreateDatabase { name: name.clone() }]);
        let tried = tokio::time::timeout(PROPOSE_TIMEOUT, async {
            loop {
                // Collect first: a guard in the loop header would hold the lock for the whole loop.
                let nodes: Vec<_> = locked(&self.net.nodes).values().cloned().collect();
                for (node, _) in nodes {
                    match tokio::time::timeout(REPLY_TIMEOUT, node.client_write(command.clone())).await {
                        Ok(Ok(answer)) => return answer.data,
                        Ok(Err(_)) | Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                    }
                }
            }
        });
        // If the name already exists, an earlier attempt created it and its reply was lost.
        if let Ok(outcome) = tried.await {
            assert!(matches!(outcome, Outcome::Group(_)), "{outcome:?}");
            self.acknowledged.push(name);
        }
    }

    /// Heals the network, then checks that all nodes have the same state and every acknowledged change.
    async fn check(&mut self) {
        self.net.bad.store(false, std::sync::atomic::Ordering::Relaxed);
        self.net.heal();
        let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
        while self.acknowledged.last().is_none_or(|name| name != "last") {
            assert!(tokio::time::Instant::now() < deadline, "nobody leads");
            self.propose("last".to_owned()).await;
        }
        let settled = tokio::time::timeout(TEST_TIMEOUT, async {
            loop {
                let states: Vec<State> = self.shared.values().map(|shared| shared.view(State::clone)).collect();
                let last = |state: &State| state.databases.values().any(|database| database.name == "last");
                if states.iter().all(last) && states.windows(2).all(|two| two[0] == two[1]) {
                    return states[0].clone();
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        let state = settled.await.expect("the frontends do not become equal");
        for name in &self.acknowledged {
            assert!(
                state.databases.values().any(|database| database.name == *name),
                "{name} was acknowledged and is gone"
            );
        }
        // Rebuild the state from scratch and compare the next id, which would reveal a different history.
        let mut again = State::default();
        for database in state.databases.values() {
            apply(&mut again, &Command::CreateDatabase { name: database.name.clone() });
        }
        assert_eq!(again, state);
    }
}

async fn run(seed: u64) {
    let mut cluster = Cluster::new(seed).await;
    let mut rng = StdRng::seed_from_u64(!seed);
    cluster.propose("first".to_owned()).await;
    cluster.net.bad.store(true, std::sync::atomic::Ordering::Relaxed);
    for round in 0..ROUNDS {
        let id = rng.random_range(1..=3);
        match round % 3 {
            0 => cluster.net.cut_off(id, rng.random_bool(0.5)),
            _ => cluster.stop(id).await,
        }
        for number in 0..CHANGES {
            cluster.propose(format!("d_{round}_{number}")).await;
        }
        cluster.net.heal();
        if round % 3 != 0 {
            cluster.start(id).await;
        }
    }
    cluster.check().await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_frontends_on_a_bad_network_lose_nothing_acknowledged() {
    for seed in 0..SEEDS {
        run(seed).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_node_neither_leads_nor_disrupts_the_leader() {
    let mut cluster = Cluster::new(7).await;
    cluster.propose("first".to_owned()).await;
    let before = cluster.leader().await;
    let lonely = (1..=3).find(|id| *id != before.0).unwrap();
    for both in [false, true] {
        cluster.net.cut_off(lonely, both);
        // Wait until the isolated node has tried many pre-votes.
        cluster.refused(lonely, 30).await;
        cluster.propose(format!("while_{both}")).await;
        cluster.net.heal();
        cluster.propose(format!("after_{both}")).await;
        assert_eq!(cluster.leader().await, before, "both: {both}");
    }
    // With the leader stopped, the isolated node must not start an election: voters cannot reach it.
    cluster.net.cut_off(lonely, false);
    cluster.stop(before.0).await;
    cluster.refused(lonely, 30).await;
    let term = cluster.node(lonely).metrics().borrow().current_term;
    assert_eq!(term, before.1);
    cluster.start(before.0).await;
    cluster.propose("last_but_one".to_owned()).await;
    let (leader, _) = tokio::time::timeout(TEST_TIMEOUT, async {
        loop {
            let seen = cluster.node(before.0).metrics().borrow().clone();
            match seen.current_leader {
                Some(leader) => return (leader, seen.current_term),
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    })
    .await
    .expect("nobody leads");
    assert_ne!(leader, lonely);
    cluster.check().await;
    cluster.end().await;
}
