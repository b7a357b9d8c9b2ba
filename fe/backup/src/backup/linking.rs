//! Plans the SNAPSHOTING step: which backends hard-link which tablets. Pure.

use super::replicas::{Availability, ReplicaSelector, rotated_replicas};
use super::tablets_to_upload;
use crate::job::action::{Action, Key, Task};
use crate::job::cluster_status::Facts;
use crate::job::common;
use crate::job::links::LINKS;
use crate::job::runtime_state::Memory;
use crate::job::snapshot_queue::{Premises, Queues, Wanted};
use coffer_fe_meta::catalog::job::BackupJob;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_stdx::Error;

/// Maximum tablets per snapshot task.
const SNAPSHOT_BATCH: usize = 5_000;

/// The next actions, or `None` once all tablets have their snapshots. An error fails the job.
pub(super) fn plan(job: &BackupJob, memory: &Memory, facts: &Facts) -> Result<Option<Vec<Action>>, Error> {
    let able = ReplicaSelector::new(memory, facts);
    let premises = Premises {
        backends: able.classes(),
        bad_replicas: memory.bad.len().checked_ilog2().map_or(0, |log| log + 1),
        carried: (memory.carried.partitions.len(), memory.carried.is_tentative),
    };
    let mut kept = memory.snapshot_queues.lock();
    let is_current = |queues: &Queues| queues.premises == premises && queues.wake.is_none_or(|at| facts.now_ms < at);
    let mut queues = kept.take().filter(is_current);
    queues.iter_mut().for_each(|queues| drop_settled(&mut queues.wanted, memory));
    let queues = match queues.filter(|queues| !queues.wanted.is_empty()) {
        Some(queues) => queues,
        None => choose_replicas(job, memory, &able, premises)?,
    };
    if queues.wanted.is_empty() && queues.wake.is_none() && !memory.carried.is_tentative {
        return Ok(None);
    }
    let mut actions = Vec::from_iter(queues.wake.map(Action::WakeAt));
    for (backend, tablets) in queues.wanted.iter().filter(|(backend, _)| able.is_idle(**backend)) {
        let open = tablets.iter().filter(|(tablet, _)| !is_settled(*tablet, *backend, memory));
        start_task(*backend, open.copied(), memory, facts, &mut actions);
    }
    *kept = Some(queues);
    Ok(Some(actions))
}

/// Starts a snapshot task for the first of `tablets`, unless the backend has one.
pub(super) fn start_task(
    backend: BackendId,
    tablets: impl IntoIterator<Item = (TabletId, u64)>,
    memory: &Memory,
    facts: &Facts,
    actions: &mut Vec<Action>,
) {
    let tablets = tablets.into_iter().take(SNAPSHOT_BATCH).collect();
    common::start(memory, facts, Task { key: Key::Snapshot(backend), backend: Some(backend), tablets }, actions);
}

fn is_settled(tablet: TabletId, backend: BackendId, memory: &Memory) -> bool {
    memory.links.has(tablet, backend) || memory.bad.contains_key(&(tablet, backend))
}

fn drop_settled(wanted: &mut Wanted, memory: &Memory) {
    wanted.retain(|backend, tablets| {
        while tablets.pop_front_if(|(tablet, _)| is_settled(*tablet, *backend, memory)).is_some() {}
        !tablets.is_empty()
    });
}

/// Chooses up to [`LINKS`] usable replicas of each tablet. The first snapshot is required; the job waits for another only while
/// a live backend has retries left.
fn choose_replicas(
    job: &BackupJob,
    memory: &Memory,
    able: &ReplicaSelector<'_>,
    premises: Premises,
) -> Result<Queues, Error> {
    let (mut wanted, mut wake) = (Wanted::new(), None);
    for (tablet, version) in tablets_to_upload(job, memory) {
        let links = memory.links.of(tablet.id);
        let mut missing = LINKS.saturating_sub(links.len());
        let (mut asked, mut soon) = (missing == 0, None::<u64>);
        for backend in rotated_replicas(tablet).filter(|backend| !links.contains(backend)) {
            if missing == 0 {
                break;
            }
            match able.availability(tablet.id, backend) {
                Availability::Now | Availability::AfterTask => {
                    wanted.entry(backend).or_default().push_back((tablet.id, version));
                    (missing, asked) = (missing - 1, true);
                }
                Availability::Soon(at) => soon = soon.into_iter().chain([at]).min(),
                Availability::Later(_) | Availability::Never => {}
            }
        }
        if asked {
            continue;
        }
        if links.is_empty() {
            soon = Some(able.retry_time(tablet, version)?);
        }
        wake = wake.into_iter().chain(soon).min();
    }
    Ok(Queues { premises, wanted, wake })
}
