//! Which replicas of a tablet can serve a backup, and which one is the best. Pure.

use crate::job::action::Key;
use crate::job::cluster_status::{Facts, GIVE_UP_AFTER_MS, Health};
use crate::job::runtime_state::{Memory, Readiness};
use coffer_fe_meta::catalog::table::Tablet;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_stdx::Error;
use std::collections::BTreeMap;

/// Failed tries of a living backend after which a second link of a snapshot is not waited for any more.
const LINK_TRIES: u32 = 3;

/// Tablets per backend, as far as chosen.
pub(crate) type Load = BTreeMap<BackendId, usize>;

/// Whether a backend can make the snapshot of a tablet, or has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Can {
    /// Now.
    Now,
    /// When its task has ended.
    Next,
    /// From this time on: it is alive and failed a few times only.
    Soon(u64),
    /// Maybe from this time on.
    Later(u64),
    /// No.
    Not,
}

/// What all backends can do, looked at once in a plan: there may be very many tablets.
pub(crate) struct Able<'p> {
    memory: &'p Memory,
    facts: &'p Facts,
    backends: BTreeMap<BackendId, Can>,
}

/// The backends of a tablet, beginning with another one for each.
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

    /// Whether this one can serve this tablet.
    pub(crate) fn can(&self, tablet: TabletId, backend: BackendId) -> Can {
        if !self.memory.bad.is_empty() && self.memory.bad.contains_key(&(tablet, backend)) {
            return Can::Not;
        }
        self.backends.get(&backend).copied().unwrap_or(Can::Not)
    }

    /// When nobody can now: when to look again, or why there is no use in it.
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

    /// Why a backend cannot.
    fn cause(&self, tablet: TabletId, backend: BackendId) -> String {
        match (self.memory.bad.get(&(tablet, backend)), self.facts.health(backend)) {
            (Some(error), _) => error.message().to_owned(),
            (None, Health::Down { cause, .. }) => cause.clone(),
            (None, Health::Gone | Health::Up) => format!("backend {backend} left the cluster"),
        }
    }

    /// Of the replicas that can serve, one that has the snapshot already, on the backend with the least to do. One that
    /// uploads in vain is the last choice.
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

/// Which replica serves a tablet.
pub(crate) enum Choice {
    /// This one, now.
    Take(BackendId),
    /// None yet.
    Wait,
    /// None any more.
    Never(Error),
}
