//! Kills a follower at each step of a snapshot installation, simulated by copying its directory at that step.

use crate::directory::MetaDir;
use crate::log::LogStore;
use crate::network::Network;
use crate::peers::Peers;
use crate::state_machine::{Machine, Shared};
use crate::types::{Entry, LogId, Membership, NodeId, SnapshotMeta, TypeConfig, Vote};
use crate::{image, storage};
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::state::State;
use openraft::raft::{AppendEntriesRequest, InstallSnapshotRequest};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{BasicNode, CommittedLeaderId, EntryPayload, Raft};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;

const LEADER: NodeId = 2;
const LEADER_TERM: u64 = 5;
/// Turns a deadlock into a failure.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term, LEADER), index)
}

fn vote() -> Vote {
    Vote::new_committed(LEADER_TERM, LEADER)
}

fn snapshot_end() -> LogId {
    id(3, 5)
}

/// The leader's snapshot as a single chunk.
fn snapshot() -> InstallSnapshotRequest<TypeConfig> {
    let nodes: BTreeMap<NodeId, BasicNode> = (1..=3).map(|id| (id, BasicNode::new("never called"))).collect();
    let members = openraft::Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes);
    let meta = SnapshotMeta {
        last_log_id: Some(snapshot_end()),
        last_membership: Membership::new(Some(id(1, 0)), members),
        snapshot_id: "s".to_owned(),
    };
    let (mut state, mut data) = (State::default(), Vec::new());
    drop(apply(&mut state, &Command::CreateDatabase { name: "in_snapshot".to_owned() }));
    image::write(&mut data, &meta, &state).unwrap();
    InstallSnapshotRequest { vote: vote(), meta, offset: 0, data, done: true }
}

/// A follower whose log has one entry for each of `terms`.
async fn follower(terms: &[u64]) -> (TempDir, LogStore, Machine) {
    let dir = tempfile::tempdir().unwrap();
    let home = MetaDir::open(dir.path()).unwrap();
    let (mut log, machine) = storage::open(&home).await.unwrap();
    log.save_vote(&vote()).await.unwrap();
    for (index, term) in (0..).zip(terms) {
        log.blocking_append([Entry { log_id: id(*term, index), payload: EntryPayload::Blank }]).await.unwrap();
    }
    if !terms.is_empty() {
        home.clear_new_marker().unwrap();
    }
    (dir, log, machine)
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

/// Simulates a kill by copying the directory after the log has finished its queued writes.
async fn killed(dir: &TempDir, log: &LogStore) -> TempDir {
    log.clone().get_log_state().await.unwrap();
    let left = tempfile::tempdir().unwrap();
    copy(dir.path(), left.path());
    left
}

async fn start(log: LogStore, machine: Machine) -> Raft<TypeConfig> {
    let config = openraft::Config { enable_elect: false, ..openraft::Config::default() };
    let network = Network { succession: Default::default(), peers: Peers::new("c".to_owned(), 1) };
    Raft::new(1, Arc::new(config.validate().unwrap()), network, log, machine).await.unwrap()
}

fn databases(shared: &Shared) -> Vec<String> {
    shared.view(|state| state.databases.values().map(|database| database.name.clone()).collect())
}

/// Asserts that the follower starts, catches up when the leader retries, and leaves a directory that opens again.
async fn assert_recovers(dir: TempDir, case: &str) {
    let opened = storage::open(&MetaDir::open(dir.path()).unwrap()).await;
    let (mut log, machine) = opened.unwrap_or_else(|error| panic!("{case}: {error}"));
    assert_eq!(log.read_vote().await.unwrap(), Some(vote()), "{case}");
    let shared = machine.shared();
    let raft = start(log.clone(), machine).await;
    tokio::time::timeout(TEST_TIMEOUT, raft.install_snapshot(snapshot())).await.expect(case).expect(case);
    let next = id(LEADER_TERM, snapshot_end().index + 1);
    let payload = EntryPayload::Normal(Command::CreateDatabase { name: "later".to_owned() });
    let append = AppendEntriesRequest {
        vote: vote(),
        prev_log_id: Some(snapshot_end()),
        entries: vec![Entry { log_id: next, payload }],
        leader_commit: Some(next),
    };
    assert!(raft.append_entries(append).await.expect(case).is_success(), "{case}");
    raft.wait(Some(TEST_TIMEOUT)).applied_index_at_least(Some(next.index), case).await.unwrap();
    assert_eq!(databases(&shared), ["in_snapshot", "later"], "{case}");
    raft.shutdown().await.unwrap();
    let again = killed(&dir, &log).await;
    storage::open(&MetaDir::open(again.path()).unwrap()).await.expect(case);
}

#[tokio::test]
async fn a_kill_at_any_step_of_an_installation_is_survived() {
    for (name, terms, conflicts) in [
        ("empty", vec![], false),
        ("short", vec![1, 1], false),
        ("matching", vec![1, 1, 3, 3, 3, 3, 3], false),
        ("conflicting", vec![1, 1, 2, 2, 2, 2, 2], true),
    ] {
        let (dir, mut log, mut machine) = follower(&terms).await;
        let InstallSnapshotRequest { meta, data, .. } = snapshot();
        let mut kills = Vec::new();
        let mut file = machine.begin_receiving_snapshot().await.unwrap();
        let (first, second) = data.split_at(data.len() / 2);
        for (step, piece) in [("half received", first), ("received", second)] {
            file.write_all(piece).await.unwrap();
            file.flush().await.unwrap();
            kills.push((step, killed(&dir, &log).await));
        }
        if conflicts {
            // No commit index was saved, so openraft truncates every entry.
            log.truncate(id(1, 0)).await.unwrap();
            kills.push(("truncated", killed(&dir, &log).await));
        }
        let mut purger = log.clone();
        let mut purge = Box::pin(purger.purge(snapshot_end()));
        assert!(futures::FutureExt::now_or_never(&mut purge).is_none());
        kills.push(("purge requested", killed(&dir, &log).await));
        assert_eq!(log.purged(), None, "{name} log: purged before the snapshot was durable");
        machine.install_snapshot(&meta, file).await.unwrap();
        kills.push(("renamed", killed(&dir, &log).await));
        tokio::time::timeout(TEST_TIMEOUT, purge).await.unwrap().unwrap();
        assert_eq!(log.purged(), Some(snapshot_end()));
        kills.push(("purged", killed(&dir, &log).await));
        for (step, left) in kills {
            assert_recovers(left, &format!("{name} log, {step}")).await;
        }
    }
}

#[tokio::test]
async fn a_short_log_of_a_later_term_is_purged_at_startup() {
    let (dir, log, _machine) = follower(&[1, 1, 4]).await;
    std::fs::write(dir.path().join("snapshot"), snapshot().data).unwrap();
    assert_recovers(killed(&dir, &log).await, "renamed").await;
}

#[tokio::test]
async fn a_failed_installation_stops_raft_and_keeps_the_log() {
    let (dir, log, machine) = follower(&[1, 1]).await;
    let raft = start(log.clone(), machine).await;
    let mut damaged = snapshot();
    *damaged.data.last_mut().unwrap() ^= 1;
    let answer = tokio::time::timeout(TEST_TIMEOUT, raft.install_snapshot(damaged)).await;
    assert!(answer.expect("the purge still waits").is_err());
    assert_eq!(log.purged(), None);
    assert_recovers(killed(&dir, &log).await, "failed").await;
}

#[tokio::test]
async fn a_log_purged_too_early_is_recovered_only_from_a_complete_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(&MetaDir::open(dir.path()).unwrap().log()).unwrap();
    log.save_vote(&vote()).await.unwrap();
    log.purge(snapshot_end()).await.unwrap();
    let data = snapshot().data;
    std::fs::write(dir.path().join("snapshot.a.tmp"), &data[..data.len() - 1]).unwrap();
    std::fs::write(dir.path().join("snapshot.b.tmp"), b"").unwrap();
    let incomplete = killed(&dir, &log).await;
    let error = storage::open(&MetaDir::open(incomplete.path()).unwrap()).await.err().unwrap();
    assert!(error.message().contains("missing or too old") && error.message().contains("--helper"), "{error}");

    std::fs::write(dir.path().join("snapshot.c.tmp"), &data).unwrap();
    assert_recovers(killed(&dir, &log).await, "complete file").await;
}
