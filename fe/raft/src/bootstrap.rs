//! Startup: from a metadata directory to a running cluster member.
//!
//! A frontend whose directory has no identity joins the cluster of its `helper` (an existing frontend), whose leader
//! returns the id under which it was added. Without a helper it creates a new cluster only if its address is loopback.
//! Otherwise `coffer-fe init` must run first, because this could be a member that lost its disk.
//!
//! A sole voter becomes the leader before startup ends. Other frontends wait for the leader to contact and update them.

use crate::core::Core;
use crate::directory::{Found, Fresh, MetaDir};
use crate::election::{Candidate, GrpcPreVoteClient};
use crate::election_timer::ElectionTimer;
use crate::handle::{Meta, Opening};
use crate::leadership::{self, Leadership};
use crate::network::Network;
use crate::peers::{self, Peers};
use crate::statistics::bound_log_bytes;
use crate::storage;
use crate::types::{NodeId, TypeConfig};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::{feature_version, limits};
use coffer_proto::secret::is_loopback;
use coffer_proto::v1;
use coffer_stdx::notify;
use openraft::{BasicNode, ChangeMembers, Raft, SnapshotPolicy};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

impl Meta {
    /// Opens a metadata directory as a single-node cluster, creating it if new. `address` is this node's gRPC address.
    pub async fn open(dir: &Path, address: &str) -> Result<Meta> {
        open_alone(dir, address).await
    }

    /// Opens a metadata directory and runs as a member of its cluster; see [`Opening`].
    pub async fn take_part(opening: Opening) -> Result<Meta> {
        open(opening).await
    }
}

async fn open(opening: Opening) -> Result<Meta> {
    let dir = opening.dir.clone();
    let home = Arc::new(match MetaDir::find(&dir)? {
        Found::Known(home) => {
            if let Some(helper) = &opening.helper {
                check_same_cluster(&home, helper, &dir).await?;
            }
            home
        }
        Found::Fresh(fresh) => match &opening.helper {
            None if is_loopback(&opening.address) => fresh.create_cluster()?,
            None => return Err(no_cluster_error(&dir, &opening.address)),
            Some(helper) => join(fresh, helper, &opening.address).await?,
        },
    });
    let (log, machine) = storage::open(&home).await?;
    let shared = machine.shared();
    let counters = log.counters();
    shared.set_log_counters(Arc::clone(&counters));
    let node_id = home.identity.node_id;
    let peers = Peers::new(home.identity.cluster_id.clone(), node_id);
    let timer = ElectionTimer::new();
    let network = Network { peers: peers.clone(), succession: timer.succession.clone() };
    let raft = Raft::new(node_id, Arc::new(settings()?), network, log, machine)
        .await
        .map_err(|error| Error::corrupt(format!("open the metadata in {}: {error}", dir.display())))?;
    tokio::spawn(bound_log_bytes(raft.clone(), counters));
    let (sender, leadership) = watch::channel(Leadership::default());
    if home.is_new()? {
        tokio::spawn(clear_new_marker_when_applied(raft.clone(), Arc::clone(&home)));
    }
    let ask = GrpcPreVoteClient { peers: peers.clone(), address: opening.address.clone() };
    tokio::spawn(Candidate { raft: raft.clone(), timer: timer.clone(), ask }.run());
    let core = Core { raft, shared, leadership, peers, node_id, meta_dir: home, timer };
    let alone = start(&core, &opening.address).await.map_err(|error| core.shared.stop_cause(error))?;
    tokio::spawn(leadership::follow(core.raft.clone(), core.timer.succession.clone(), sender));
    let meta = Meta::from_core(core.clone(), opening.clone());
    if alone {
        let mut leading = meta.leadership();
        leading.wait_for(|now| now.leading).await.map_err(|_| Error::bug("nobody follows the leadership"))?;
        meta.bootstrap(&dir, core.meta_dir.identity.cluster_id.clone(), &opening.address).await?;
    }
    Ok(meta)
}

/// The error for an empty directory when neither a helper nor `coffer-fe init` was used.
fn no_cluster_error(dir: &Path, address: &str) -> Error {
    Error::invalid(format!(
        "metadata directory {} is empty, so this frontend ({address}) belongs to no cluster. To join a cluster or \
         replace a lost disk, run ALTER SYSTEM ADD FOLLOWER \"{address}\" there and set the option helper to one of \
         its frontends. To create a new cluster, run `coffer-fe init` once with the same configuration, as the user \
         that this process runs as",
        dir.display()
    ))
}

/// Fails if the frontend `helper` is in another cluster. Ignores an unreachable one: only the first start needs it.
async fn check_same_cluster(home: &MetaDir, helper: &str, dir: &Path) -> Result<()> {
    let peers = Peers::new(home.identity.cluster_id.clone(), home.identity.node_id);
    match peers.status(helper, limits::STATUS_TIMEOUT).await {
        Err(error) if error.kind() == ErrorKind::Conflict => Err(Error::conflict(format!(
            "metadata directory {} cannot join the cluster of the helper: {error}. To stay in the current cluster, \
             start without a helper. To join the other one, move this directory aside and start with an empty one",
            dir.display()
        ))),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Removes the directory's `new` marker file once the first log entry has been applied.
async fn clear_new_marker_when_applied(raft: Raft<TypeConfig>, home: Arc<MetaDir>) {
    if raft.wait(None).applied_index_at_least(Some(1), "the first entries").await.is_ok()
        && let Err(error) = home.clear_new_marker()
    {
        tracing::warn!(%error, "the metadata directory still counts as new");
    }
}

/// Joins through the frontend at `helper` and stores the assigned identity. Retries transient errors.
async fn join(fresh: Fresh, helper: &str, address: &str) -> Result<MetaDir> {
    let deadline = Instant::now() + limits::JOIN_TIMEOUT;
    let token = fresh.token()?;
    tracing::info!(helper, address, "joining a cluster");
    loop {
        let request = v1::JoinRequest {
            address: address.to_owned(),
            passed_on: false,
            token: token.clone(),
            rules: feature_version::KNOWN,
        };
        match peers::ask_to_join(helper, request, limits::LEADER_WAIT).await {
            Ok(reply) => {
                tracing::info!(cluster_id = reply.cluster_id, node_id = reply.node_id, "joined");
                return fresh.assign_identity(reply.cluster_id, reply.node_id);
            }
            Err(error) if error.kind().is_transient() && Instant::now() < deadline => {
                tracing::warn!(helper, %error, "cannot join yet");
                notify::status(&format!("cannot join the cluster of {helper} yet: {error}"));
                tokio::time::sleep(limits::STATUS_TIMEOUT).await;
            }
            Err(error) => {
                let text = format!("join the cluster of frontend {helper}: {error}");
                return Err(Error::new(error.kind(), text));
            }
        }
    }
}

fn settings() -> Result<openraft::Config> {
    let ms = |duration: std::time::Duration| duration.as_millis() as u64;
    let config = openraft::Config {
        cluster_name: "coffer".to_owned(),
        // openraft uses this as its message timeout. The `election` module sends the heartbeats, and more often.
        heartbeat_interval: ms(limits::APPEND_TIMEOUT),
        // The `election` module starts elections, so the two timeouts below are only the vote timeout and leader lease.
        enable_elect: false,
        election_timeout_min: ms(limits::VOTE_TIMEOUT),
        election_timeout_max: ms(limits::LEADER_LEASE),
        install_snapshot_timeout: ms(limits::SNAPSHOT_PIECE_TIMEOUT),
        snapshot_max_chunk_size: limits::SNAPSHOT_PIECE_BYTES,
        replication_lag_threshold: limits::MAX_LAG_ENTRIES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(limits::SNAPSHOT_EVERY_ENTRIES),
        max_in_snapshot_log_to_keep: limits::LOG_KEEP_ENTRIES,
        ..openraft::Config::default()
    };
    config.validate().map_err(|error| Error::bug(format!("raft settings: {error}")))
}

fn unreadable_log_error(error: &dyn std::fmt::Display) -> Error {
    Error::corrupt(format!("the metadata log cannot be read: {error}"))
}

/// Explains a failed wait for Raft: the fatal error that stopped it, if any, else `late`.
fn fatal_error_or(raft: &Raft<TypeConfig>, late: Error) -> Error {
    match &raft.metrics().borrow().running_state {
        Err(fatal) => unreadable_log_error(fatal),
        Ok(()) => late,
    }
}

/// Starts Raft and returns whether this is the only voter. A sole voter first becomes leader and replays its log.
async fn start(core: &Core, address: &str) -> Result<bool> {
    let (raft, id) = (&core.raft, core.node_id);
    if !raft.is_initialized().await.map_err(|error| unreadable_log_error(&error))? {
        if !core.meta_dir.is_first() {
            return Ok(false);
        }
        let members = BTreeMap::from([(id, BasicNode::new(address))]);
        raft.initialize(members).await.map_err(|error| unreadable_log_error(&error))?;
    }
    // Read the Raft state directly, because the metrics lag slightly.
    let alone = move |state: &openraft::RaftState<_, _, _>| state.membership_state.effective().voter_ids().eq([id]);
    if !raft.with_raft_state(alone).await.map_err(|error| unreadable_log_error(&error))? {
        check_address(raft, id, address).await?;
        return Ok(false);
    }
    let leader = raft.wait(Some(limits::ELECTION_TIMEOUT)).current_leader(id, "lead").await;
    let late = |error| Error::unavailable(format!("this frontend could not become the leader: {error}"));
    leader.map_err(|error| fatal_error_or(raft, late(error)))?;
    raft.ensure_linearizable().await.map_err(|error| unreadable_log_error(&error))?;
    // A leader that resumes its old term reports linearizability before it has replayed its whole log.
    let last = raft.metrics().borrow().last_log_index;
    let applied = raft.wait(Some(limits::REPLAY_TIMEOUT)).applied_index_at_least(last, "replay the log").await;
    let late = |error| Error::timeout(format!("the metadata log was not applied in time: {error}"));
    applied.map_err(|error| fatal_error_or(raft, late(error)))?;
    update_own_address(raft, id, address).await?;
    Ok(true)
}

/// Fails if `address` differs from this frontend's registered address, because no leader would then reach it.
async fn check_address(raft: &Raft<TypeConfig>, id: NodeId, address: &str) -> Result<()> {
    let known = move |state: &openraft::RaftState<_, _, _>| {
        state.membership_state.effective().membership().get_node(&id).map(|node: &BasicNode| node.addr.clone())
    };
    match raft.with_raft_state(known).await.map_err(|error| unreadable_log_error(&error))? {
        Some(known) if known != address => Err(Error::invalid(format!(
            "this frontend is configured with the address {address} (options host, grpc_advertise, grpc_listen), but \
             its cluster knows it as {known}: use that address again, or DROP it there, ADD it as {address} and \
             start it with --helper and an empty metadata directory"
        ))),
        _ => Ok(()),
    }
}

/// Updates the sole voter's address if it has changed since the last start.
async fn update_own_address(raft: &Raft<TypeConfig>, id: NodeId, address: &str) -> Result<()> {
    let membership = raft.metrics().borrow().membership_config.membership().clone();
    if membership.get_node(&id).is_some_and(|node| node.addr == address) {
        return Ok(());
    }
    let nodes = ChangeMembers::SetNodes(BTreeMap::from([(id, BasicNode::new(address))]));
    raft.change_membership(nodes, true).await.map(drop).map_err(|error| unreadable_log_error(&error))
}

/// Like [`open`], for a new or existing single-node cluster. `address` is this node's gRPC address.
async fn open_alone(dir: &Path, address: &str) -> Result<Meta> {
    open(Opening { dir: dir.to_owned(), address: address.to_owned(), ..Opening::default() }).await
}
