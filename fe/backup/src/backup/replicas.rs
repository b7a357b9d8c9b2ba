//! Selects the replica of a tablet that a backup reads. Pure.

use crate::job::action::Key;
use crate::job::cluster_status::{Facts, GIVE_UP_AFTER_MS, Health};
use crate::job::runtime_state::{Memory, Readiness};
use coffer_fe_meta::catalog::table::Tablet;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_stdx::Error;
use std::collections::BTreeMap;

/// Failures of a live backend after which the job stops waiting for a snapshot's second link.
const LINK_TRIES: u32 = 3;

/// Number of tablets assigned to each backend so far.
pub(crate) type Load = BTreeMap<BackendId, usize>;

/// Whether, and when, a backend can provide a tablet's snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Can {
    Now,
    /// Available when the backend's current task ends.
    Next,
    /// Available at this retry time: the backend is alive and has failed only a few times.
    Soon(u64),
    /// Possibly available at this time.
    Later(u64),
    /// Unavailable for this job.
    Not,
}

/// The availability of all backends, computed once per plan because there may be very many tablets.
pub(crate) struct Able<'p> {
    memory: &'p Memory,
    facts: &'p Facts,
    backends: BTreeMap<BackendId, Can>,
}

/// A tablet's backends, rotated by tablet id to spread the load.
pub(crate) fn in_turn(tablet: &Tablet) -> impl Iterator<Item = BackendId> {
    let count = tablet.replicas.len();
    let first = (tablet.id.0 % count.max(1) as u64) as usize;
    tablet.replicas.iter().copied().cycle().skip(first).take(count)
}

impl<'p> Able<'p> {
    pub(crate) fn new(memory: &'p Memory, facts: &'p Facts) -> Able<'p> {
        let backends = facts.backends.iter().map(|(backend, health)| (*backend, can(*backend, health, memory, facts)));
        Able { memory, facts, backends: backends.collect() }
    }

    pub(crate) fn can(&self, tablet: TabletId, backend: BackendId) -> Can {
        if !self.memory.bad.is_empty() && self.memory.bad.contains_key(&(tablet, backend)) {
            return Can::Not;
        }
        self.backends.get(&backend).copied().unwrap_or(Can::Not)
    }

    /// For a tablet with no replica available now: when to retry, or an error if none will become available.
    pub(crate) fn wait(&self, tablet: &Tablet, version: u64) -> Result<u64, Error> {
        let times = in_turn(tablet).filter_map(|backend| match self.can(tablet.id, backend) {
            Can::Soon(at) | Can::Later(at) => Some(at),
            Can::Now | Can::Next => Some(self.facts.now_ms),
            Can::Not => None,
        });
        times.min().ok_or_else(|| {
            let cause = in_turn(tablet).last().map(|backend| self.cause(tablet.id, backend));
            Error::unavailable(format!(
                "failed to choose replica to make snapshot for tablet {}. visible version: {version}: {}",
                tablet.id,
                cause.as_deref().unwrap_or("it has no replica")
            ))
        })
    }

    /// Why a backend cannot serve a tablet.
    fn cause(&self, tablet: TabletId, backend: BackendId) -> String {
        match (self.memory.bad.get(&(tablet, backend)), self.facts.health(backend)) {
            (Some(error), _) => error.message().to_owned(),
            (None, Health::Down { cause, .. }) => cause.clone(),
            (None, Health::Gone | Health::Up) => format!("backend {backend} left the cluster"),
        }
    }

    /// Picks an available replica, preferring unstalled backends, then those with the snapshot, then the least loaded.
    pub(crate) fn choose(&self, tablet: &Tablet, version: u64, load: &Load) -> Choice {
        let able = in_turn(tablet).filter(|backend| matches!(self.can(tablet.id, *backend), Can::Now | Can::Next));
        let best = able.min_by_key(|backend| {
            let in_vain = self.memory.vain.avoids(*backend, self.facts.now_ms);
            (in_vain, !self.memory.links.has(tablet.id, *backend), load.get(backend).copied().unwrap_or(0))
        });
        match best {
            Some(backend) => Choice::Take(backend),
            None => self.wait(tablet, version).map_or_else(Choice::Never, |_| Choice::Wait),
        }
    }
}

fn can(backend: BackendId, health: &Health, memory: &Memory, facts: &Facts) -> Can {
    let key = Key::Snapshot(backend);
    match health {
        Health::Up => match memory.readiness(key, facts.now_ms) {
            Readiness::Ready | Readiness::Done => Can::Now,
            Readiness::Running => Can::Next,
            Readiness::After(at) if memory.failures(key) <= LINK_TRIES => Can::Soon(at),
            Readiness::After(at) => Can::Later(at),
        },
        Health::Down { for_ms, .. } if *for_ms < GIVE_UP_AFTER_MS => {
            Can::Later(facts.now_ms + (GIVE_UP_AFTER_MS - for_ms))
        }
        Health::Down { .. } | Health::Gone => Can::Not,
    }
}

pub(crate) enum Choice {
    Take(BackendId),
    /// No replica is available yet.
    Wait,
    /// No replica will become available.
    Never(Error),
}
