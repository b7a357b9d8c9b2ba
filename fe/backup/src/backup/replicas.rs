//! Selects the replica of a tablet that a backup reads. Pure.

use crate::job::action::Key;
use crate::job::cluster_status::{Facts, GIVE_UP_AFTER_MS, Health};
use crate::job::runtime_state::{Memory, Readiness};
use coffer_fe_meta::catalog::table::Tablet;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_stdx::{Error, ErrorKind};
use std::collections::BTreeMap;

/// Failed snapshot tasks that a live backend is allowed before the job stops waiting for it as a second replica.
const LINK_TRIES: u32 = 3;

/// Number of tablets assigned to each backend so far.
pub(crate) type Load = BTreeMap<BackendId, usize>;

/// Whether, and when, a backend can provide a tablet's snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    Now,
    /// Available when the backend's current task ends.
    AfterTask,
    /// Available at this retry time: the backend is alive and has failed only a few times.
    Soon(u64),
    /// Possibly available at this time: the backend is down or has failed more than `LINK_TRIES` times.
    Later(u64),
    /// Unavailable for this job.
    Never,
}

/// Selects replicas. Caches each backend's availability for one plan, because there may be very many tablets.
pub(crate) struct ReplicaSelector<'p> {
    memory: &'p Memory,
    facts: &'p Facts,
    backends: BTreeMap<BackendId, Availability>,
}

/// A tablet's backends, rotated by tablet id to spread the load.
pub(crate) fn rotated_replicas(tablet: &Tablet) -> impl Iterator<Item = BackendId> {
    let count = tablet.replicas.len();
    let first = (tablet.id.0 % count.max(1) as u64) as usize;
    tablet.replicas.iter().copied().cycle().skip(first).take(count)
}

impl<'p> ReplicaSelector<'p> {
    pub(crate) fn new(memory: &'p Memory, facts: &'p Facts) -> ReplicaSelector<'p> {
        let backends = facts
            .backends
            .iter()
            .map(|(backend, health)| (*backend, backend_availability(*backend, health, memory, facts)));
        ReplicaSelector { memory, facts, backends: backends.collect() }
    }

    pub(crate) fn availability(&self, tablet: TabletId, backend: BackendId) -> Availability {
        if !self.memory.bad.is_empty() && self.memory.bad.contains_key(&(tablet, backend)) {
            return Availability::Never;
        }
        self.backends.get(&backend).copied().unwrap_or(Availability::Never)
    }

    pub(crate) fn is_idle(&self, backend: BackendId) -> bool {
        self.backends.get(&backend) == Some(&Availability::Now)
    }

    /// Each backend with a number that changes only if its availability affects the choice of replicas.
    pub(crate) fn classes(&self) -> Vec<(BackendId, u8)> {
        let class = |availability: &Availability| match availability {
            Availability::Now | Availability::AfterTask => 0,
            Availability::Soon(_) => 1,
            Availability::Later(_) => 2,
            Availability::Never => 3,
        };
        self.backends.iter().map(|(backend, availability)| (*backend, class(availability))).collect()
    }

    /// For a tablet with no replica available now: when to retry, or an error if none will become available.
    pub(crate) fn retry_time(&self, tablet: &Tablet, version: u64) -> Result<u64, Error> {
        let times = rotated_replicas(tablet).filter_map(|backend| match self.availability(tablet.id, backend) {
            Availability::Soon(at) | Availability::Later(at) => Some(at),
            Availability::Now | Availability::AfterTask => Some(self.facts.now_ms),
            Availability::Never => None,
        });
        times.min().ok_or_else(|| {
            let cause = rotated_replicas(tablet).last().map(|backend| self.cause(tablet.id, backend));
            let is_full = |backend| self.memory.bad.get(&(tablet.id, backend)).is_some_and(|error| error.kind() == ErrorKind::NoSpace);
            let advice = match rotated_replicas(tablet).find(|backend| is_full(*backend)) {
                Some(backend) => format!("The tablet is not lost; free a few megabytes on the disk of backend {backend}, and repeat the backup"),
                None => "If it is lost, use RESTORE LOST TABLETS, or EXCLUDE its table".to_owned(),
            };
            Error::unavailable(format!(
                "failed to choose replica to make snapshot for tablet {}. visible version: {version}: {}. {advice}",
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
        let able = rotated_replicas(tablet).filter(|backend| {
            matches!(self.availability(tablet.id, *backend), Availability::Now | Availability::AfterTask)
        });
        let best = able.min_by_key(|backend| {
            let is_stalled = self.memory.stalled.avoids(*backend, self.facts.now_ms);
            (is_stalled, !self.memory.links.has(tablet.id, *backend), load.get(backend).copied().unwrap_or(0))
        });
        match best {
            Some(backend) => Choice::Take(backend),
            None => self.retry_time(tablet, version).map_or_else(Choice::Never, |_| Choice::Wait),
        }
    }
}

fn backend_availability(backend: BackendId, health: &Health, memory: &Memory, facts: &Facts) -> Availability {
    let key = Key::Snapshot(backend);
    match health {
        Health::Up => match memory.readiness(key, facts.now_ms) {
            Readiness::Ready | Readiness::Done => Availability::Now,
            Readiness::Running => Availability::AfterTask,
            Readiness::After(at) if memory.failures(key) <= LINK_TRIES => Availability::Soon(at),
            Readiness::After(at) => Availability::Later(at),
        },
        Health::Down { for_ms, .. } if *for_ms < GIVE_UP_AFTER_MS => {
            Availability::Later(facts.now_ms + (GIVE_UP_AFTER_MS - for_ms))
        }
        Health::Down { .. } | Health::Gone => Availability::Never,
    }
}

pub(crate) enum Choice {
    Take(BackendId),
    Wait,
    /// No replica will become available.
    Never(Error),
}
