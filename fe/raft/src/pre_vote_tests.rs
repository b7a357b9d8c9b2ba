//! Tests each branch of the pre-vote logic, and simulated clusters with one-way partitions.

use crate::pre_vote::{ElectionAction, ElectionState, NodeRole, POLL_INTERVAL, PreVoteRefusal};
use crate::types::{LogId, NodeId};
use coffer_fe_meta::limits;
use openraft::CommittedLeaderId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const TICK: Duration = Duration::from_millis(1);

fn log(term: u64, index: u64) -> Option<LogId> {
    Some(LogId::new(CommittedLeaderId::new(term, 1), index))
}

/// Polls the election state regularly for `time`, and returns the end time.
fn listen(election: &mut ElectionState, from: Instant, time: Duration) -> Instant {
    let mut now = from;
    while now < from + time {
        now = (now + POLL_INTERVAL).min(from + time);
        election.poll_silence(now);
    }
    now
}

#[test]
fn a_pre_vote_needs_no_leader_no_recent_vote_and_an_up_to_date_log() {
    let start = Instant::now();
    let mut election = ElectionState::new(start);
    let lease = limits::LEADER_LEASE;
    let now = listen(&mut election, start, lease - TICK);
    assert_eq!(election.check_pre_vote((2, log(1, 5)), log(1, 5), now), Err(PreVoteRefusal::HearsLeader));
    let now = listen(&mut election, now, TICK);
    assert_eq!(election.check_pre_vote((2, log(1, 5)), log(1, 5), now), Ok(()));
    assert_eq!(election.check_pre_vote((2, log(2, 1)), log(1, 5), now), Ok(()));
    assert_eq!(election.check_pre_vote((2, None), None, now), Ok(()));
    assert_eq!(election.check_pre_vote((2, log(1, 4)), log(1, 5), now), Err(PreVoteRefusal::LongerLog));
    assert_eq!(election.check_pre_vote((2, None), log(1, 5), now), Err(PreVoteRefusal::LongerLog));
    election.voted(3, now);
    assert_eq!(election.check_pre_vote((2, log(1, 5)), log(1, 5), now + lease - TICK), Err(PreVoteRefusal::Voted(3)));
    assert_eq!(election.check_pre_vote((3, log(1, 5)), log(1, 5), now), Ok(()));
    assert_eq!(election.check_pre_vote((2, log(1, 5)), log(1, 5), now + lease), Ok(()));
    election.record_leader_contact(now + lease);
    assert_eq!(election.check_pre_vote((3, log(1, 5)), log(1, 5), now + lease), Err(PreVoteRefusal::HearsLeader));
    for no in [
        PreVoteRefusal::HearsLeader,
        PreVoteRefusal::Voted(3),
        PreVoteRefusal::LongerLog,
        PreVoteRefusal::Unreachable("refused".to_owned()),
    ] {
        assert!(no.to_string().starts_with("it"), "{no}");
    }
}

#[test]
fn a_process_pause_does_not_expire_the_leader_lease() {
    let start = Instant::now();
    let mut election = ElectionState::new(start);
    let woken = start + Duration::from_secs(600);
    assert!(election.poll_silence(woken) < limits::LEADER_LEASE);
    assert_eq!(election.check_pre_vote((2, None), None, woken), Err(PreVoteRefusal::HearsLeader));
    // Timestamps that arrive out of order from two threads do not reduce the time since the last leader contact.
    let silent = election.poll_silence(woken);
    assert_eq!(election.poll_silence(start), silent);
    let now = listen(&mut election, woken, limits::LEADER_LEASE);
    assert!(election.poll_silence(now) >= limits::LEADER_LEASE);
}

#[test]
fn a_sole_voter_stands_at_once_and_others_pre_vote_after_the_timeout() {
    let set = |ids: &[NodeId]| ids.iter().copied().collect::<BTreeSet<_>>();
    let of = |voters: &[&[NodeId]]| NodeRole {
        id: 1,
        voters: voters.iter().map(|ids| set(ids)).collect(),
        ..NodeRole::default()
    };
    let (wait, silent) = (limits::ELECTION_WAIT.0, limits::LEADER_LEASE + limits::ELECTION_WAIT.0);
    assert_eq!(of(&[&[1]]).next(Duration::ZERO, wait), ElectionAction::StartElection);
    assert_eq!(NodeRole { is_candidate: true, ..of(&[&[1]]) }.next(silent, wait), ElectionAction::Wait);
    assert_eq!(NodeRole { leads: true, ..of(&[&[1]]) }.next(silent, wait), ElectionAction::Wait);
    assert_eq!(of(&[&[1, 2, 3]]).next(silent, wait), ElectionAction::PreVote);
    assert_eq!(of(&[&[1, 2, 3]]).next(silent - TICK, wait), ElectionAction::Wait);
    assert_eq!(NodeRole { is_candidate: true, ..of(&[&[1, 2, 3]]) }.next(silent, wait), ElectionAction::PreVote);
    assert_eq!(NodeRole { leads: true, ..of(&[&[1, 2, 3]]) }.next(silent, wait), ElectionAction::Wait);
    // Non-voters never start an election: observers, dropped frontends, and those that know no members yet.
    for voters in [&[&[2, 3][..]][..], &[]] {
        assert_eq!(of(voters).next(silent, wait), ElectionAction::Wait);
    }
    assert_eq!(of(&[&[1], &[1, 2]]).next(silent, wait), ElectionAction::PreVote);
    assert_eq!(of(&[&[1, 2], &[2, 3]]).others(), set(&[2, 3]));
    assert!(of(&[&[1, 2, 3]]).is_quorum(&set(&[1, 3])) && !of(&[&[1, 2, 3]]).is_quorum(&set(&[1])));
    assert!(!of(&[&[1, 2]]).is_quorum(&set(&[1])) && of(&[&[1, 2]]).is_quorum(&set(&[1, 2])));
    let joint = of(&[&[1, 2, 3], &[1, 4, 5]]);
    assert!(!joint.is_quorum(&set(&[1, 2, 3])) && !joint.is_quorum(&set(&[1, 4, 5])));
    assert!(joint.is_quorum(&set(&[1, 2, 4])));
}

/// A simulated cluster that advances one poll interval per step. Messages arrive instantly or not at all.
struct World {
    now: Instant,
    states: BTreeMap<NodeId, (ElectionState, Duration)>,
    /// The (sender, receiver) pairs that can communicate.
    links: BTreeSet<(NodeId, NodeId)>,
    frozen: Option<NodeId>,
    leader: Option<NodeId>,
    elections: u64,
}

const STEPS_PER_HEARTBEAT: u64 = 4;

impl World {
    fn new(rng: &mut StdRng, frontends: u64) -> World {
        let now = Instant::now();
        let states = (1..=frontends).map(|id| (id, (ElectionState::new(now), wait(rng)))).collect();
        let all = || (1..=frontends).flat_map(|a| (1..=frontends).map(move |b| (a, b)));
        World {
            now,
            states,
            links: all().filter(|(a, b)| a != b).collect(),
            frozen: None,
            leader: Some(1),
            elections: 0,
        }
    }

    fn quorum(&self) -> usize {
        self.states.len() / 2 + 1
    }

    fn both_ways(&self, a: NodeId, b: NodeId) -> bool {
        self.links.contains(&(a, b)) && self.links.contains(&(b, a))
    }

    /// The number of votes a node can get: its own, plus running nodes connected to it in both directions.
    fn possible_votes(&self, id: NodeId) -> usize {
        1 + self.states.keys().filter(|other| self.both_ways(id, **other) && self.frozen != Some(**other)).count()
    }

    fn would_vote(&mut self, voter: NodeId, asker: NodeId) -> bool {
        if self.frozen == Some(voter) || !self.both_ways(asker, voter) {
            return false;
        }
        let now = self.now;
        self.states
            .get_mut(&voter)
            .is_some_and(|(election, _)| election.check_pre_vote((asker, None), None, now).is_ok())
    }

    fn step(&mut self, rng: &mut StdRng, number: u64) {
        self.now += POLL_INTERVAL;
        let ids: Vec<NodeId> = self.states.keys().copied().collect();
        if let Some(leader) =
            self.leader.filter(|id| self.frozen != Some(*id) && number.is_multiple_of(STEPS_PER_HEARTBEAT))
        {
            for id in &ids {
                let hears = *id == leader || self.links.contains(&(leader, *id));
                if hears
                    && self.frozen != Some(*id)
                    && let Some((election, _)) = self.states.get_mut(id)
                {
                    election.record_leader_contact(self.now);
                }
            }
        }
        for id in ids.iter().copied() {
            if self.frozen == Some(id) || self.leader == Some(id) {
                continue;
            }
            let voters = vec![ids.iter().copied().collect()];
            let standing = NodeRole { id, voters, ..NodeRole::default() };
            let now = self.now;
            let Some((election, own_wait)) = self.states.get_mut(&id) else { continue };
            if standing.next(election.poll_silence(now), *own_wait) != ElectionAction::PreVote {
                continue;
            }
            *own_wait = wait(rng);
            let mut yes = BTreeSet::from([id]);
            yes.extend(standing.others().into_iter().filter(|voter| self.would_vote(*voter, id)));
            if standing.is_quorum(&yes) {
                assert!(self.possible_votes(id) >= self.quorum(), "who is not reached leads");
                for voter in &yes {
                    self.states.entry(*voter).and_modify(|(election, _)| election.voted(id, now));
                }
                self.leader = Some(id);
                self.elections += 1;
            }
        }
    }

    fn run(&mut self, rng: &mut StdRng, time: Duration) {
        for number in 0..(time.as_millis() / POLL_INTERVAL.as_millis()) as u64 {
            self.step(rng, number);
        }
    }
}

fn wait(rng: &mut StdRng) -> Duration {
    rng.random_range(limits::ELECTION_WAIT.0..limits::ELECTION_WAIT.1)
}

#[test]
fn a_leader_with_a_majority_is_stable_and_a_lost_one_is_replaced_by_a_reachable_node() {
    let settled = limits::LEADER_LEASE + limits::ELECTION_WAIT.1 + Duration::from_secs(1);
    for seed in coffer_stdx::testing::seeds(2_000) {
        let mut rng = StdRng::seed_from_u64(seed);
        let frontends = [3, 5][rng.random_range(0..2)];
        let mut world = World::new(&mut rng, frontends);
        // A minority is cut off from the leader or from all nodes. Other nodes pause and resume.
        let few = rng.random_range(0..=(frontends - 1) / 2);
        let deaf: BTreeSet<NodeId> = (0..few).map(|_| rng.random_range(2..=frontends)).collect();
        let by_leader_only = rng.random_bool(0.5);
        world.links.retain(|(from, to)| !deaf.contains(to) || by_leader_only && *from != 1);
        world.run(&mut rng, Duration::from_secs(5));
        world.frozen = (deaf.len() < (frontends as usize - 1) / 2).then_some(rng.random_range(2..=frontends));
        world.run(&mut rng, Duration::from_secs(5));
        world.frozen = None;
        world.run(&mut rng, Duration::from_secs(5));
        assert_eq!((world.elections, world.leader), (0, Some(1)), "seed {seed}");
        // The leader is lost.
        world.frozen = Some(1);
        world.leader = None;
        let able = (2..=frontends).any(|id| world.possible_votes(id) >= world.quorum());
        world.run(&mut rng, settled);
        assert_eq!((world.elections, world.leader.is_some()), (u64::from(able), able), "seed {seed}");
    }
}
