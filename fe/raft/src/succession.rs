//! What a frontend knows about planned changes of the leader. Everything expires, so a lost message blocks no election.

use crate::types::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How long only the successor stands for election.
pub(super) const HEAD_START: Duration = Duration::from_secs(5);
/// How long a frontend that has handed over is not chosen as a successor, unless the operator names it.
const REST: Duration = Duration::from_secs(60);

/// How far a leader has got with handing over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// It starts no new statements.
    Draining,
    /// It no longer acts as the leader, but still replicates its log.
    Resigned,
    /// It sends nothing, so that the voters' leases expire.
    Silent,
}

/// Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Succession(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    stage: Option<Stage>,
    successor: Option<(NodeId, Instant)>,
    resigned: BTreeMap<NodeId, Instant>,
}

/// A running handover. Dropping it lets this frontend lead again, unless another one has been elected.
pub(super) struct Attempt(Succession);

impl Succession {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if another handover is running.
    pub(super) fn begin(&self) -> Option<Attempt> {
        let mut known = self.known();
        known.stage.is_none().then(|| {
            known.stage = Some(Stage::Draining);
            Attempt(self.clone())
        })
    }

    pub(super) fn has_reached(&self, stage: Stage) -> bool {
        self.known().stage >= Some(stage)
    }

    pub(super) fn announce(&self, leader: NodeId, successor: NodeId) {
        let mut known = self.known();
        known.successor = Some((successor, Instant::now()));
        known.resigned.retain(|_, at| at.elapsed() < REST);
        known.resigned.insert(leader, Instant::now());
    }

    /// The head start ends once the successor leads, so that it cannot delay a later fail-over.
    pub(super) fn observe_leader(&self, leader: Option<NodeId>) {
        self.known().successor.take_if(|(successor, _)| Some(*successor) == leader);
    }

    pub(super) fn may_stand(&self, id: NodeId) -> bool {
        self.known().successor.is_none_or(|(successor, at)| successor == id || at.elapsed() >= HEAD_START)
    }

    pub(super) fn is_resting(&self, id: NodeId) -> bool {
        self.known().resigned.get(&id).is_some_and(|at| at.elapsed() < REST)
    }
}

impl Attempt {
    pub(super) fn enter(&self, stage: Stage) {
        self.0.known().stage = Some(stage);
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.0.known().stage = None;
    }
}
