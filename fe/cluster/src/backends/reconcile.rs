//! Garbage collection on backends: the leader compares their reports with the replicated state.
//!
//! Tablets that no table or job needs are dropped after each full tablet report, and soon after DROP, TRUNCATE or the
//! end of a job. When a backend registers, the files of its ended or unknown jobs are removed; for a cancelled backup
//! the repository cleanup is repeated too. Both steps are safe to repeat or to miss. Replicas that the catalog does not
//! list for a needed tablet are checked periodically ([`super::redundant_replicas`]).

use super::claims::{Claims, fingerprint, stale_jobs};
use super::hub::Hub;
use super::redundant_replicas::Surplus;
use super::replica_locks::ReplicaKey;
use super::{Backends, Presence};
use coffer_fe_meta::catalog::job::{BackupJob, BackupState};
use coffer_fe_meta::command::Command;
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{BackendId, JobId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::resume_client::ResumeClient;
use coffer_proto::v1::task::Work;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, ErrorKind, Result};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const DROP_BATCH: usize = 10_000;
/// Timeout for a drop task. After a timeout, the backend's next report triggers a retry.
const DROP_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum interval between checks for unneeded tablets, since the state changes often.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const SURPLUS_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Reconciles backends as reports arrive and the state changes, until shutdown.
pub(super) async fn follow(meta: Meta, hub: Arc<Hub>, shutdown: Shutdown) {
    meta.while_leading(&shutdown, || run(meta.clone(), Arc::clone(&hub))).await;
}

async fn run(meta: Meta, hub: Arc<Hub>) {
    let mut applied = meta.applied();
    let backends = Backends { hub: Arc::clone(&hub), connected: true };
    let mut last = 0;
    let mut surplus = Surplus::default();
    let mut next = Instant::now() + SURPLUS_CHECK_INTERVAL;
    loop {
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            () = hub.registry.report_arrived() => (),
            () = tokio::time::sleep_until(next) => (),
        }
        // A stale leader must not drop tablets that it does not know of. The barrier passes only if a quorum confirms
        // its leadership.
        if meta.barrier().await.is_ok() && meta.leadership().borrow().leading {
            let now = meta.view(fingerprint);
            let reported = hub.registry.take_reported();
            let due = if now == last { reported.into_iter().collect() } else { hub.registry.ids() };
            last = now;
            release(&meta, &backends).await;
            drop_garbage(&meta, &backends, &due).await;
            if Instant::now() >= next {
                let due = surplus.scan(&meta.view(State::clone), &hub.registry);
                futures::future::join_all(due.into_iter().map(|place| drop_surplus_replica(&backends, place))).await;
            }
        } else {
            surplus = Surplus::default();
        }
        if Instant::now() >= next {
            next = Instant::now() + SURPLUS_CHECK_INTERVAL;
        }
        tokio::time::sleep(MIN_CHECK_INTERVAL).await;
    }
}

/// Drops the unneeded tablets on the `due` backends concurrently. Failures are retried after the next report.
async fn drop_garbage(meta: &Meta, backends: &Backends, due: &[BackendId]) {
    if due.is_empty() {
        return;
    }
    let held: Vec<(BackendId, Vec<TabletId>)> =
        due.iter().map(|backend| (*backend, backends.hub.registry.tablets(*backend))).collect();
    if held.iter().all(|(_, tablets)| tablets.is_empty()) {
        return;
    }
    // This visits every tablet, so it works on a clone and does not block commits.
    let claims = Claims::of(&meta.view(State::clone));
    let drops = held.into_iter().flat_map(|(backend, tablets)| {
        let garbage = claims.garbage(tablets);
        let batches = garbage.chunks(DROP_BATCH).map(<[TabletId]>::to_vec);
        let drop = |batch| drop_tablets(backends, backend, format!("drop/0/{}", backends.unique()), batch);
        batches.map(drop).collect::<Vec<_>>()
    });
    futures::future::join_all(drops).await;
}

async fn drop_surplus_replica(backends: &Backends, place @ (tablet, backend): ReplicaKey) {
    if let Some(_guard) = backends.hub.replica_locks.try_begin_drop(place) {
        // The task id prefix `surplus/` makes the backend finish this drop before it starts a copy of the tablet.
        drop_tablets(backends, backend, format!("surplus/{tablet}/{}", backends.unique()), vec![tablet]).await;
    }
}

/// Moves tablets to a backend's trash.
async fn drop_tablets(backends: &Backends, backend: BackendId, id: String, tablets: Vec<TabletId>) {
    let tablet_ids = tablets.iter().map(|tablet| tablet.0).collect();
    let work = Work::Drop(v1::DropTablets { tablet_ids, erase: false });
    match with_timeout(backends.run(backend, id, work)).await {
        Ok(_) => {
            tracing::info!(%backend, tablets = tablets.len(), "dropped unreferenced tablets");
            backends.hub.registry.forget_tablets(backend, &tablets);
        }
        Err(error) => tracing::warn!(%backend, %error, "could not drop tablets; the next report tries again"),
    }
}

async fn with_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Error::timeout(format!("no result within {} s", DROP_TIMEOUT.as_secs()));
    tokio::time::timeout(DROP_TIMEOUT, work).await.map_err(late)?
}

/// Removes the files of the ended jobs that backends reported holding.
async fn release(meta: &Meta, backends: &Backends) {
    let held = backends.hub.registry.take_jobs_held();
    let stale = meta
        .view(|state| held.into_iter().map(|(backend, jobs)| (backend, stale_jobs(state, &jobs))).collect::<Vec<_>>());
    let releases = stale.into_iter().flat_map(|(backend, jobs)| jobs.into_iter().map(move |job| (backend, job)));
    futures::future::join_all(releases.map(|(backend, job)| release_one(meta, backends, backend, job))).await;
}

/// Repeats a cancelled backup's repository cleanup: a backend cut off from the leader may have kept uploading.
async fn sweep_after(meta: &Meta, job: JobId) {
    let is_cancelled = |job: &BackupJob| job.state == BackupState::Cancelled && job.cleaned;
    if meta.view(|state| state.backups.get(&job).is_some_and(is_cancelled))
        && let Err(error) = meta.propose(Command::Sweep { job }).await
    {
        tracing::warn!(job = job.0, %error, "the repeated cleanup of a cancelled backup failed");
    }
}

impl Backends {
    /// Removes the files of an ended job on a backend, except the work that a later job can continue.
    pub async fn release_job(&self, meta: &Meta, backend: BackendId, job: JobId) -> Result<()> {
        if let Some(found) =
            meta.view(|state| state.backends.get(&backend).filter(|_| state.needs_leftover(job)).cloned())
        {
            let mut request = v1::SuspendJob::default();
            request.job_id = job.0;
            match self.call(&found, async |channel| ResumeClient::new(channel).suspend(request).await).await {
                // A backend of release 0.4.0 keeps nothing.
                Err(error) if error.kind() == ErrorKind::NotSupported => {}
                suspended => return suspended.map(drop),
            }
        }
        let work = Work::Release(v1::ReleaseJob { job_id: job.0 });
        self.run(backend, format!("release/{job}/{}", self.unique()), work).await.map(drop)
    }
}

async fn release_one(meta: &Meta, backends: &Backends, backend: BackendId, job: JobId) {
    match with_timeout(backends.release_job(meta, backend, job)).await {
        Ok(()) => {
            tracing::info!(%backend, job = job.0, "released the files of an ended job");
            sweep_after(meta, job).await;
        }
        // No retry is needed here, because the backend reports the job again when it next registers.
        Err(error) if backends.presence(backend) != Presence::Up => {
            tracing::debug!(%backend, job = job.0, %error, "a backend left before a job was released");
        }
        Err(error) => tracing::warn!(%backend, job = job.0, %error, "could not release a job"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::database::Database;
    use coffer_fe_meta::catalog::map::Map;
    use coffer_fe_meta::catalog::table::{Partition, Table, Tablet};
    use coffer_proto::ids::{DbId, PartitionId, TableId};
    use std::collections::BTreeMap;

    fn table(tablet: u64) -> Table {
        let partition = Partition {
            id: PartitionId(3),
            name: "t".to_owned(),
            range: None,
            replication_num: 1,
            visible_version: 1,
            visible_ms: 0,
            committed_version: 1,
            tablets: vec![Tablet { id: TabletId(tablet), replicas: vec![BackendId(1)] }],
        };
        Table {
            id: TableId(2),
            name: "t".to_owned(),
            schema: coffer_table::Schema {
                columns: Vec::new(),
                model: coffer_table::Model::Duplicate,
                past: coffer_table::Past::default(),
            },
            partition_columns: Vec::new(),
            partitioning: Default::default(),
            bucket_columns: Vec::new(),
            properties: BTreeMap::new(),
            comment: String::new(),
            created_ms: 0,
            had_deletes: false,
            partitions: Map::from([(PartitionId(3), partition)]),
        }
    }

    fn state(tablet: u64) -> State {
        let db = Database { tables: Map::from([(TableId(2), table(tablet))]), ..Database::new(DbId(1), "d") };
        State { next_id: 100, databases: Map::from([(DbId(1), db)]), ..State::default() }
    }

    #[test]
    fn only_allocated_and_unclaimed_tablets_are_garbage() {
        let claims = Claims::of(&state(4));
        let held = [4, 5, 99, 100, 1_000].map(TabletId);
        assert_eq!(claims.garbage(held), [TabletId(5), TabletId(99)]);
    }

    #[test]
    fn new_tablets_and_dropped_tables_change_the_fingerprint() {
        let before = fingerprint(&state(4));
        assert_ne!(before, fingerprint(&state(5)));
        assert_ne!(before, fingerprint(&State::default()));
        assert_eq!(before, fingerprint(&state(4)));
    }

    #[test]
    fn unknown_jobs_are_stale_unless_their_id_is_unallocated() {
        assert_eq!(stale_jobs(&state(4), &[JobId(7), JobId(200)]), [JobId(7)]);
    }
}
