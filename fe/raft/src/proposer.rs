//! Group commit: concurrent proposals are batched into one log entry.
//!
//! openraft writes one entry per proposal and waits for its fsync before handling the next. Here the first proposal is
//! sent immediately. Those that arrive while [`limits::GROUPS_IN_FLIGHT`] entries are in flight share the next entry,
//! and thus one fsync per frontend. Each proposal gets its own command's outcome. Like any proposal, an unacknowledged
//! group may or may not be in the log.

use crate::types::{NodeId, TypeConfig};
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::limits;
use openraft::error::{ClientWriteError, Fatal, RaftError};
use openraft::{BasicNode, Raft};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, oneshot};

pub(super) type Refusal = RaftError<NodeId, ClientWriteError<NodeId, BasicNode>>;

/// A handle to the proposal queue, shared by all clones.
#[derive(Clone)]
pub(super) struct Proposer {
    queue: mpsc::Sender<Proposal>,
}

struct Proposal {
    command: Command,
    answer: oneshot::Sender<Result<Outcome, Refusal>>,
}

impl Proposer {
    /// Starts the batching task, which ends when every clone is dropped.
    pub(super) fn start(raft: Raft<TypeConfig>) -> Proposer {
        let (queue, waiting) = mpsc::channel(limits::MAX_WAITING_PROPOSALS);
        tokio::spawn(run(raft, waiting));
        Proposer { queue }
    }

    /// Proposes `command` and waits until it is durable and applied on this frontend.
    #[expect(clippy::result_large_err, reason = "openraft's own error type")]
    pub(super) async fn write(&self, command: Command) -> Result<Outcome, Refusal> {
        let (answer, answered) = oneshot::channel();
        let stopped = || RaftError::Fatal(Fatal::Stopped);
        self.queue.send(Proposal { command, answer }).await.map_err(|_| stopped())?;
        answered.await.map_err(|_| stopped())?
    }
}

async fn run(raft: Raft<TypeConfig>, mut waiting: mpsc::Receiver<Proposal>) {
    let slots = Arc::new(Semaphore::new(limits::GROUPS_IN_FLIGHT));
    let mut left_over = None;
    loop {
        let first = match left_over.take() {
            Some(first) => first,
            None => match waiting.recv().await {
                Some(first) => first,
                None => return,
            },
        };
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        let (group, next) = collect(first, || waiting.try_recv().ok());
        left_over = next;
        let (commands, answers): (Vec<Command>, Vec<_>) =
            group.into_iter().map(|one| (one.command, one.answer)).unzip();
        match raft.client_write_ff(one_entry(commands)).await {
            Err(fatal) => refuse(answers, &RaftError::Fatal(fatal)),
            Ok(written) => {
                tokio::spawn(async move {
                    let outcome = match written.await {
                        Ok(outcome) => outcome.map(|done| done.data).map_err(RaftError::APIError),
                        Err(_) => Err(RaftError::Fatal(Fatal::Stopped)),
                    };
                    drop(slot);
                    deliver(answers, outcome);
                });
            }
        }
    }
}

/// Collects the proposals for one entry. Also returns the first proposal that did not fit.
fn collect(first: Proposal, mut next: impl FnMut() -> Option<Proposal>) -> (Vec<Proposal>, Option<Proposal>) {
    let mut bytes = first.command.weight();
    let mut group = vec![first];
    while group.len() < limits::GROUP_COMMANDS {
        let Some(one) = next() else { break };
        bytes += one.command.weight();
        if bytes > limits::GROUP_BYTES {
            return (group, Some(one));
        }
        group.push(one);
    }
    (group, None)
}

fn one_entry(mut commands: Vec<Command>) -> Command {
    match commands.pop() {
        Some(only) if commands.is_empty() => only,
        Some(last) => {
            commands.push(last);
            Command::Group(commands)
        }
        None => Command::Group(commands),
    }
}

fn deliver(mut answers: Vec<oneshot::Sender<Result<Outcome, Refusal>>>, outcome: Result<Outcome, Refusal>) {
    // A dropped receiver means that the caller gave up. The change is applied regardless.
    match outcome {
        Ok(Outcome::Group(outcomes)) => {
            answers.into_iter().zip(outcomes).for_each(|(answer, outcome)| drop(answer.send(Ok(outcome))));
        }
        Ok(outcome) => {
            if let Some(answer) = answers.pop() {
                let _ = answer.send(Ok(outcome));
            }
        }
        Err(refusal) => refuse(answers, &refusal),
    }
}

fn refuse(answers: Vec<oneshot::Sender<Result<Outcome, Refusal>>>, refusal: &Refusal) {
    answers.into_iter().for_each(|answer| drop(answer.send(Err(refusal.clone()))));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(name: &str) -> (Proposal, oneshot::Receiver<Result<Outcome, Refusal>>) {
        let (answer, answered) = oneshot::channel();
        (Proposal { command: Command::CreateDatabase { name: name.to_owned() }, answer }, answered)
    }

    #[test]
    fn a_group_is_bounded_in_number_and_bytes() {
        let mut many = (0..2 * limits::GROUP_COMMANDS).map(|_| waiting("d").0);
        let (group, left) = collect(waiting("d").0, || many.next());
        assert_eq!((group.len(), left.is_some()), (limits::GROUP_COMMANDS, false));
        let (large, _) = waiting(&"x".repeat(limits::GROUP_BYTES));
        let mut next = Some(large);
        let (group, left) = collect(waiting("d").0, || next.take());
        assert_eq!((group.len(), left.is_some()), (1, true));
        let (group, left) = collect(waiting("d").0, || None);
        assert_eq!((group.len(), left.is_some()), (1, false));
    }

    #[tokio::test]
    async fn each_proposal_gets_its_own_outcome() {
        let alone = one_entry(vec![Command::CreateDatabase { name: "a".to_owned() }]);
        assert!(matches!(alone, Command::CreateDatabase { .. }));
        let (first, mut at_first) = waiting("a");
        let (second, mut at_second) = waiting("b");
        let outcomes = Outcome::Group(vec![Outcome::Created(1), Outcome::Done]);
        deliver(vec![first.answer, second.answer], Ok(outcomes));
        assert_eq!(at_first.try_recv().unwrap().unwrap(), Outcome::Created(1));
        assert_eq!(at_second.try_recv().unwrap().unwrap(), Outcome::Done);
        let (only, mut at_only) = waiting("a");
        deliver(vec![only.answer], Ok(Outcome::Created(7)));
        assert_eq!(at_only.try_recv().unwrap().unwrap(), Outcome::Created(7));
        let (lost, mut at_lost) = waiting("a");
        deliver(vec![lost.answer], Err(RaftError::Fatal(Fatal::Stopped)));
        assert!(at_lost.try_recv().unwrap().is_err());
    }
}
