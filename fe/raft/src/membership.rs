//! The leader's task that reconciles Raft membership with the frontends in the catalog.
//!
//! ADD and DROP only change the catalog. This task then changes the membership one step at a time: it removes dropped
//! frontends, adds started ones as learners, and promotes followers that have caught up. The membership is valid after
//! every step, so a new leader simply continues.

pub use crate::compat::in_membership::*;
use crate::core::Core;
use crate::handle::Meta;
use crate::types::NodeId;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits;
use coffer_fe_meta::state::State;
use coffer_stdx::shutdown::Shutdown;
use openraft::{BasicNode, ChangeMembers};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// A frontend's desired membership, according to the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wanted {
    address: String,
    votes: bool,
    joined: bool,
}

/// A frontend's current Raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Member {
    votes: bool,
    /// The highest log index known to be replicated to this member.
    matched: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    /// Complete a joint configuration that is in progress.
    FinishJoint(BTreeSet<NodeId>),
    /// Remove all dropped voters in one change. Removing them one by one could leave a configuration without a live
    /// majority.
    RemoveVoters(BTreeSet<NodeId>),
    RemoveLearners(BTreeSet<NodeId>),
    AddLearner {
        id: NodeId,
        address: String,
    },
    Promote(NodeId),
    /// Nothing can be done yet; poll again.
    Wait,
    UpToDate,
}

fn wanted(state: &State) -> BTreeMap<NodeId, Wanted> {
    let one = |frontend: &coffer_fe_meta::catalog::cluster::Frontend| Wanted {
        address: frontend.address(),
        votes: !frontend.observer,
        joined: frontend.token.is_some(),
    };
    state.frontends.values().map(|frontend| (frontend.id, one(frontend))).collect()
}

/// Chooses the next step. `own` is the leader's id and `last` its last log index.
fn plan(
    own: NodeId,
    wanted: &BTreeMap<NodeId, Wanted>,
    members: &BTreeMap<NodeId, Member>,
    joint: Option<&BTreeSet<NodeId>>,
    last: u64,
) -> Step {
    if let Some(voters) = joint {
        return Step::FinishJoint(voters.clone());
    }
    // The catalog does not list the frontends yet; do not treat them as dropped.
    if !wanted.contains_key(&own) {
        return Step::Wait;
    }
    let dropped = |votes: bool| {
        let gone = members.iter().filter(|(id, member)| member.votes == votes && !wanted.contains_key(id));
        Some(gone.map(|(id, _)| *id).collect::<BTreeSet<_>>()).filter(|gone| !gone.is_empty())
    };
    if let Some(gone) = dropped(true) {
        return Step::RemoveVoters(gone);
    }
    if let Some(gone) = dropped(false) {
        return Step::RemoveLearners(gone);
    }
    let mut waits = false;
    for (id, frontend) in wanted {
        match members.get(id) {
            None if frontend.joined => return Step::AddLearner { id: *id, address: frontend.address.clone() },
            None => {}
            Some(member) if frontend.votes && !member.votes => {
                if member.matched.is_some_and(|matched| matched + limits::VOTE_LAG_ENTRIES >= last) {
                    return Step::Promote(*id);
                }
                waits = true;
            }
            Some(_) => {}
        }
    }
    if waits { Step::Wait } else { Step::UpToDate }
}

pub async fn supervise(meta: Meta, shutdown: Shutdown) {
    let Some((core, _)) = meta.core() else { return };
    meta.while_leading(&shutdown, || run(&meta, core)).await;
}

async fn run(meta: &Meta, core: &Core) {
    let mut applied = meta.applied();
    loop {
        applied.borrow_and_update();
        let mut timeout = Duration::MAX;
        match next_step(meta, core) {
            Step::UpToDate => {}
            Step::Wait => timeout = POLL_INTERVAL,
            step => {
                tracing::info!(?step, "the members of the cluster change");
                match tokio::time::timeout(CHANGE_TIMEOUT, apply_step(core, step)).await {
                    Ok(Ok(())) => continue,
                    Ok(Err(error)) => tracing::warn!(%error, "a change of the members failed and is tried again"),
                    Err(_) => tracing::warn!("a change of the members takes long and is tried again"),
                }
                timeout = RETRY_DELAY;
            }
        }
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(timeout) => {}
        }
    }
}

fn next_step(meta: &Meta, core: &Core) -> Step {
    let wanted = meta.view(wanted);
    let metrics = core.raft.metrics().borrow().clone();
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    let matched = |id: &NodeId| {
        let known = metrics.replication.as_ref()?.get(id)?.as_ref()?;
        Some(known.index)
    };
    let members: BTreeMap<NodeId, Member> =
        membership.nodes().map(|(id, _)| (*id, Member { votes: voters.contains(id), matched: matched(id) })).collect();
    let configs = membership.get_joint_config();
    let joint = configs.last().filter(|_| configs.len() > 1);
    plan(core.node_id, &wanted, &members, joint, metrics.last_log_index.unwrap_or(0))
}

async fn apply_step(core: &Core, step: Step) -> Result<()> {
    let changes = match step {
        Step::FinishJoint(voters) => ChangeMembers::ReplaceAllVoters(voters),
        Step::RemoveVoters(ids) => ChangeMembers::RemoveVoters(ids),
        Step::RemoveLearners(ids) => ChangeMembers::RemoveNodes(ids),
        Step::AddLearner { id, address } => ChangeMembers::AddNodes(BTreeMap::from([(id, BasicNode::new(address))])),
        Step::Promote(id) => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
        Step::Wait | Step::UpToDate => return Ok(()),
    };
    // `retain = false` removes the dropped voters entirely instead of making them learners.
    let changed = core.raft.change_membership(changes, false).await;
    changed.map(drop).map_err(|error| Error::unavailable(error.to_string()))
}

pub fn voters(meta: &Meta) -> BTreeSet<NodeId> {
    let Some((core, _)) = meta.core() else { return BTreeSet::new() };
    core.raft.metrics().borrow().membership_config.membership().voter_ids().collect()
}

pub async fn wait_until_removed(meta: &Meta, ids: &[NodeId]) -> Result<()> {
    let Some((core, _)) = meta.core() else { return Ok(()) };
    let wait = core.raft.wait(Some(CHANGE_TIMEOUT));
    let left = wait.metrics(
        |metrics| {
            let membership = metrics.membership_config.membership();
            ids.iter().all(|id| membership.get_node(id).is_none())
        },
        "members leave",
    );
    let late = |_| {
        Error::timeout(
            "the frontend was dropped from the catalog, but is still a Raft voter; the leader removes it as soon as a \
             majority answers",
        )
    };
    left.await.map(drop).map_err(late)
}

/// Explains why dropping these frontends would lose the quorum; `None` if it is safe. `alive` holds the frontends that
/// responded recently.
pub fn loses_quorum(voters: &BTreeSet<NodeId>, dropped: &[NodeId], alive: &BTreeSet<NodeId>) -> Option<String> {
    let left: BTreeSet<NodeId> = voters.iter().filter(|id| !dropped.contains(id)).copied().collect();
    let needed = left.len() / 2 + 1;
    let there = left.intersection(alive).count();
    (there < needed).then(|| {
        let away: Vec<String> = left.difference(alive).map(|id| format!("fe_{id}")).collect();
        format!(
            "of the {} followers that would be left {needed} are needed to lead the cluster, but only {there} answer ({} \
             does not); start it again or drop it first",
            left.len(),
            away.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wants(list: &[(NodeId, bool, bool)]) -> BTreeMap<NodeId, Wanted> {
        let one = |(id, votes, joined): &(NodeId, bool, bool)| {
            (*id, Wanted { address: format!("h{id}:1"), votes: *votes, joined: *joined })
        };
        list.iter().map(one).collect()
    }

    fn has(list: &[(NodeId, bool, Option<u64>)]) -> BTreeMap<NodeId, Member> {
        list.iter().map(|(id, votes, matched)| (*id, Member { votes: *votes, matched: *matched })).collect()
    }

    #[test]
    fn members_follow_the_catalog_one_step_at_a_time() {
        let last = 5_000;
        let wanted = wants(&[(1, true, true), (2, true, true), (3, false, true), (4, true, false)]);
        let step = |members: &[(NodeId, bool, Option<u64>)]| plan(1, &wanted, &has(members), None, last);
        let own = (1, true, Some(last));
        assert_eq!(step(&[own]), Step::AddLearner { id: 2, address: "h2:1".to_owned() });
        let observer = (3, false, Some(last));
        assert_eq!(step(&[own, (2, false, Some(10)), observer]), Step::Wait);
        assert_eq!(step(&[own, (2, false, None), observer]), Step::Wait);
        assert_eq!(step(&[own, (2, false, Some(last - 10)), observer]), Step::Promote(2));
        assert_eq!(step(&[own, (2, true, None), observer]), Step::UpToDate);
        let gone = |votes| [own, (2, true, None), observer, (8, true, None), (9, votes, None)];
        assert_eq!(step(&gone(true)), Step::RemoveVoters(BTreeSet::from([8, 9])));
        assert_eq!(step(&gone(false)), Step::RemoveVoters(BTreeSet::from([8])));
        assert_eq!(
            step(&[own, (2, true, None), observer, (9, false, None)]),
            Step::RemoveLearners(BTreeSet::from([9]))
        );
        let voters = BTreeSet::from([1, 2]);
        let settle = plan(1, &wanted, &has(&[own]), Some(&voters), last);
        assert_eq!(settle, Step::FinishJoint(voters));
        assert_eq!(plan(7, &wanted, &has(&[(7, true, None), own]), None, last), Step::Wait);
    }

    #[test]
    fn dropping_must_leave_a_majority_that_answers() {
        let voters = BTreeSet::from([1, 2, 3]);
        let alive = |ids: &[NodeId]| ids.iter().copied().collect::<BTreeSet<_>>();
        assert_eq!(loses_quorum(&voters, &[3], &alive(&[1, 2])), None);
        assert_eq!(loses_quorum(&voters, &[3], &alive(&[1, 2, 3])), None);
        let why = loses_quorum(&voters, &[2], &alive(&[1, 2])).unwrap();
        assert!(why.contains("2 are needed") && why.contains("fe_3"), "{why}");
        assert_eq!(loses_quorum(&voters, &[2, 3], &alive(&[1])), None);
    }
}
