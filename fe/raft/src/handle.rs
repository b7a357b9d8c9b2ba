//! The frontend's interface to Raft: proposals, reads, change notifications and leadership.

use crate::barrier::Barrier;
use crate::core::Core;
use crate::leadership::{self, Leadership};
use crate::peers::Peers;
use crate::proposer::Proposer;
use crate::request;
use crate::state_machine::Shared;
use crate::statistics::Figures;
use crate::types::NodeId;
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::error::{Error, Reason, Result};
use coffer_fe_meta::state::State;
use coffer_fe_meta::{feature_version, limits};
use coffer_proto::messages::CATALOG_NOT_READY;
use coffer_proto::v1::LeaderMark;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use openraft::error::{ClientWriteError, RaftError};
use openraft::{BasicNode, ServerState};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A log that is further ahead of the clock is not waited for: the clock was set back.
const MAX_CLOCK_WAIT_MS: u64 = 1_000;

/// A handle for reading and changing the replicated state. Cheap to clone.
#[derive(Clone)]
pub struct Meta {
    shared: Arc<Shared>,
    leadership: watch::Receiver<Leadership>,
    node_id: NodeId,
    log: Log,
}

/// A frontend's startup parameters.
#[derive(Debug, Clone, Default)]
pub struct Opening {
    pub dir: PathBuf,
    /// The "host:port" at which other nodes reach this frontend's gRPC service.
    pub address: String,
    /// gRPC address of an existing frontend through which to join its cluster on the first start.
    pub helper: Option<String>,
    pub mysql_port: u16,
    pub http_port: u16,
    pub started_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leader {
    Here,
    /// Another frontend is the last known leader.
    At(NodeId, String),
    /// No leader is known, or this frontend was elected but is not ready to lead.
    Unknown,
}

#[derive(Clone)]
enum Log {
    /// No log, for tests. `_leader` keeps the leadership channel open.
    Memory {
        _leader: Arc<watch::Sender<Leadership>>,
    },
    Raft {
        core: Core,
        proposer: Proposer,
        barrier: Barrier,
        opening: Arc<Opening>,
    },
}

impl Meta {
    /// For tests: a bootstrapped state without a log, as the leader in term 1.
    pub fn in_memory() -> Meta {
        let mut state = State::default();
        apply(&mut state, &Command::Bootstrap { cluster_id: "test-cluster".to_owned() });
        apply(&mut state, &Command::UseRules { rules: feature_version::KNOWN });
        let (sender, leadership) = watch::channel(Leadership { term: 1, leading: true });
        let log = Log::Memory { _leader: Arc::new(sender) };
        Meta { shared: Arc::new(Shared::new(state, 1)), leadership, node_id: 1, log }
    }

    pub(super) fn from_core(core: Core, opening: Opening) -> Meta {
        let (shared, leadership, node_id) = (core.shared.clone(), core.leadership.clone(), core.node_id);
        let (barrier, proposer) = (Barrier::start(core.clone()), Proposer::start(core.raft.clone()));
        Meta { shared, leadership, node_id, log: Log::Raft { core, proposer, barrier, opening: Arc::new(opening) } }
    }

    /// Writes the first entries of a new cluster, and registers the sole frontend if it is missing.
    pub(super) async fn bootstrap(&self, dir: &Path, cluster_id: String, address: &str) -> Result<()> {
        let known = self.view(|state| state.cluster_id.clone());
        if known.is_empty() {
            self.propose(Command::Bootstrap { cluster_id: cluster_id.clone() }).await?;
            tracing::info!(cluster_id, "new cluster");
        } else if known != cluster_id {
            return Err(Error::corrupt(format!(
                "metadata directory {} mixes two clusters: its identity says {cluster_id}, its log {known}",
                dir.display()
            )));
        }
        let id = self.node_id;
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        let port = port.parse::<u16>().map_err(|_| Error::invalid(format!("address '{address}' is not host:port")))?;
        let written =
            self.view(|state| state.frontends.get(&id).is_some_and(|one| one.host == host && one.port == port));
        if !written && self.view(|state| state.frontends.keys().all(|known| *known == id)) {
            let adopt = Command::AdoptFrontend { id, host: host.to_owned(), port, now_ms: now_ms() };
            self.propose(adopt).await?;
        }
        // No other frontend applies this log, so the newest feature version is safe.
        if self.view(|state| state.rules < feature_version::KNOWN && state.frontends.keys().all(|known| *known == id)) {
            self.propose(Command::UseRules { rules: feature_version::KNOWN }).await?;
        }
        Ok(())
    }

    /// Proposes a change and returns once it is durable and applied locally. A refusal is an error. After `NotLeader`
    /// or `Timeout` the change may still take effect.
    pub async fn propose(&self, command: Command) -> Result<Outcome> {
        self.view(|state| feature_version::check(state, &command))?;
        let command = self.view(|state| request::stamped(state, command));
        let is_stamped = matches!(command, Command::Stamped { .. });
        let command = request::with_request_id(command);
        match &self.log {
            Log::Memory { .. } => {
                let outcome = self.shared.change(|state| apply(state, &command));
                let index = *self.shared.applied().borrow() + 1;
                self.shared.publish_applied(index);
                outcome.into_result()
            }
            Log::Raft { proposer, .. } => {
                let mut leadership = self.leadership();
                let term = leadership.borrow_and_update().term;
                if !leadership.borrow().leading {
                    return Err(Error::not_leader("this frontend does not lead"));
                }
                let written = tokio::time::timeout(limits::PROPOSE_TIMEOUT, proposer.write(command));
                let lost = leadership.wait_for(|now| !now.leading || now.term != term);
                let written = tokio::select! {
                    written = written => written,
                    _ = lost => {
                        return Err(Error::not_leader("this frontend stopped leading; the change may still take effect"));
                    }
                };
                let written = written.map_err(|_| {
                    Error::timeout("timed out appending the change to the metadata log; it may still take effect")
                })?;
                if is_stamped {
                    self.wait_for_clock().await;
                }
                written.map_err(|error| write_error(&error))?.into_result()
            }
        }
    }

    /// Waits until the clock has reached the times given to the applied changes, which run ahead of it in a burst. Call
    /// this before acknowledging a change, so that AS OF the present includes it.
    pub async fn wait_for_clock(&self) {
        let ahead_ms = self.view(|state| state.history.clock().issued_ms).saturating_sub(now_ms());
        if (1..=MAX_CLOCK_WAIT_MS).contains(&ahead_ms) {
            tokio::time::sleep(Duration::from_millis(ahead_ms)).await;
        }
    }

    /// Waits until the local state includes every change acknowledged anywhere in the cluster before this call.
    pub async fn barrier(&self) -> Result<()> {
        self.barrier_within(limits::LEADER_WAIT).await
    }

    pub async fn barrier_within(&self, wait: Duration) -> Result<()> {
        match &self.log {
            Log::Memory { .. } => Ok(()),
            Log::Raft { barrier, .. } => barrier.pass(Instant::now() + wait).await,
        }
    }

    /// Reads the locally applied state. Keep `look` short, because it blocks changes.
    pub fn view<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        self.shared.view(look)
    }

    /// Writes the current state as an image that [`crate::offline::import`] reads. Blocking, but changes continue meanwhile.
    pub fn export(&self, out: impl std::io::Write) -> Result<u64> {
        let (position, state) = self.shared.freeze();
        crate::image::write(out, &position, &state)
    }

    /// Watches the index of the last applied entry.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.shared.applied()
    }

    /// Log and snapshot statistics since startup.
    pub fn figures(&self) -> Figures {
        self.shared.figures()
    }

    /// Watches whether this frontend is the leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Runs `work` once for each term in which this frontend leads, until `shutdown`.
    ///
    /// The future is dropped when the term ends, so it must be safe to cancel at every await. If it returns earlier, it is
    /// not started again before the next term.
    pub async fn while_leading<F: Future<Output = ()>>(&self, shutdown: &Shutdown, work: impl FnMut() -> F) {
        shutdown.token().run_until_cancelled(leadership::each_term(self.leadership(), work)).await;
    }

    /// Where to send statements that need the leader.
    pub fn leader(&self) -> Leader {
        let Log::Raft { core, .. } = &self.log else { return Leader::Here };
        if self.leadership.borrow().leading {
            return Leader::Here;
        }
        match core.leader() {
            Some((id, address)) if id != self.node_id => Leader::At(id, address),
            _ => Leader::Unknown,
        }
    }

    /// Why this frontend cannot currently serve statements that need the leader; `None` if it can.
    pub fn unready(&self) -> Option<String> {
        if self.view(|state| state.cluster_id.is_empty()) {
            return Some("this frontend has not been contacted by its cluster yet".to_owned());
        }
        let Log::Raft { core, .. } = &self.log else { return None };
        match self.leader() {
            Leader::Here => None,
            Leader::At(_, address) => {
                let silent = core.peers.silent(&address);
                let lost = silent >= limits::LEADER_SILENT;
                lost.then(|| {
                    format!("the leader {address} has not answered this frontend for {} ms", silent.as_millis())
                })
            }
            Leader::Unknown if core.raft.metrics().borrow().state == ServerState::Leader => Some(format!(
                "this frontend leads, but a majority of the frontends has not confirmed that within {} ms",
                limits::STEP_DOWN_AFTER.as_millis()
            )),
            Leader::Unknown => Some(format!(
                "no leader has contacted this frontend for {} ms",
                core.timer.leader_silence().as_millis()
            )),
        }
    }

    /// The fencing token for requests to brokers. Fails with `NotLeader` unless this frontend is the leader.
    pub fn mark(&self) -> Result<LeaderMark> {
        let leadership = *self.leadership.borrow();
        if !leadership.leading {
            return Err(Error::not_leader("this frontend does not lead any more"));
        }
        Ok(LeaderMark { cluster_id: self.view(|state| state.cluster_id.clone()), term: leadership.term })
    }

    /// Sets the warning that SHOW FRONTENDS displays for this frontend. An empty text clears it.
    pub fn complain(&self, text: String) {
        self.shared.complain(text);
    }

    pub fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// Connections to the other frontends; `None` in tests without a log.
    pub fn peers(&self) -> Option<&Peers> {
        match &self.log {
            Log::Raft { core, .. } => Some(&core.peers),
            Log::Memory { .. } => None,
        }
    }

    pub(super) fn core(&self) -> Option<(&Core, &Opening)> {
        match &self.log {
            Log::Raft { core, opening, .. } => Some((core, opening)),
            Log::Memory { .. } => None,
        }
    }

    /// Waits until the log has failed (its disk is full or broken) or this frontend was dropped. The process should
    /// then stop.
    pub async fn failed(&self) -> Error {
        let Log::Raft { core, .. } = &self.log else { return std::future::pending().await };
        let broken = async {
            let mut metrics = core.raft.metrics();
            loop {
                if let Err(fatal) = &metrics.borrow_and_update().running_state {
                    let why = core.shared.stop_cause(Error::unavailable(fatal.to_string()));
                    return Error::unavailable(format!("the metadata log has stopped: {why}"));
                }
                if metrics.changed().await.is_err() {
                    return Error::unavailable("the metadata log has stopped");
                }
            }
        };
        tokio::select! {
            error = broken => error,
            error = core.peers.expelled() => error,
        }
    }

    /// Stops accepting changes. All acknowledged changes are already durable.
    pub async fn stop(&self) {
        if let Log::Raft { core, .. } = &self.log
            && let Err(error) = core.raft.shutdown().await
        {
            tracing::warn!(%error, "the metadata log did not stop cleanly");
        }
    }

    #[cfg(test)]
    pub(super) async fn snapshot(&self) {
        let Log::Raft { core, .. } = &self.log else { return };
        let last = core.raft.metrics().borrow().last_applied;
        core.raft.trigger().snapshot().await.unwrap();
        let limit = Some(std::time::Duration::from_secs(10));
        core.raft.wait(limit).metrics(|metrics| metrics.snapshot >= last, "snapshot").await.unwrap();
    }
}

fn write_error(error: &RaftError<NodeId, ClientWriteError<NodeId, BasicNode>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => match &forward.leader_node {
            Some(node) => Error::not_leader(format!("the leader is {}", node.addr)),
            None => Error::not_leader(CATALOG_NOT_READY).with_reason(Reason::NoLeader),
        },
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => Error::bug(error.to_string()),
        RaftError::Fatal(fatal) => Error::unavailable(format!("the metadata log has stopped: {fatal}")),
    }
}
