//! The leader's in-memory record of backend status and tablet reports.
//!
//! A backend is alive while its control stream is up; the stream is closed after `heartbeat_timeout_ms` of silence. A
//! backend without a usable data directory counts as down. A full tablet report replaces the previous one when its last
//! part arrives. Between reports, task results update the tablets that they changed, and the next report, which may
//! have been gathered earlier, does not undo those updates.

use coffer_fe_meta::catalog::table::Tablet;
use coffer_proto::ids::{BackendId, JobId, TabletId};
use coffer_proto::v1;
use coffer_stdx::time::now_ms;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The backend's control stream is up.
    Up,
    /// The backend is in the cluster but does not respond.
    Down { since: Duration },
    /// Not part of the cluster, or this frontend does not lead.
    Unknown,
}

/// The stream loads that a backend is coordinating, as far as the leader knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coordinated {
    /// The transaction ids of the loads, from the backend's last heartbeat.
    Loads(Vec<u64>),
    /// The backend runs an earlier release, or has not sent its first heartbeat.
    NotReported,
    /// The backend's control stream is down.
    Unreachable,
}

/// A backend's status, as printed by SHOW BACKENDS.
#[derive(Debug, Clone, Default)]
pub struct BackendStatus {
    /// The backend's address, as "host:port".
    pub address: String,
    pub alive: bool,
    /// The process start time, in milliseconds since the epoch; 0 if the backend never registered.
    pub start_ms: u64,
    /// The time of the last heartbeat, in milliseconds since the epoch; 0 if there was none.
    pub heartbeat_ms: u64,
    /// When the last full tablet report completed, in milliseconds since the epoch; 0 if none has.
    pub report_ms: u64,
    pub version: String,
    pub http_port: u32,
    pub cpu_cores: u32,
    pub memory_bytes: u64,
    pub tablet_count: u64,
    pub disks: Vec<v1::Disk>,
    pub running_tasks: u32,
    /// Why the backend is down; empty if it is alive.
    pub error: String,
    /// Failed connection attempts since the backend was last alive.
    pub failures: u32,
}

impl BackendStatus {
    /// The faults of the backend's data directories; empty if there are none.
    pub fn disk_faults(&self) -> String {
        let faults = self.disks.iter().filter(|disk| !disk.usable).map(|disk| disk.fault.as_str());
        faults.collect::<Vec<_>>().join("; ")
    }
}

/// Row and byte totals over a set of tablets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TabletSums {
    /// Rows, each tablet counted once.
    pub rows: u64,
    /// Bytes, each tablet counted once.
    pub bytes: u64,
    /// Bytes of all replicas.
    pub replica_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replica {
    /// The backend is down, or has not reported since it connected.
    Unknown,
    Missing,
    Bad,
    /// The replica is healthy and at this version.
    At(u64),
}

#[derive(Debug, Default)]
struct BackendEntry {
    status: BackendStatus,
    down_since: Option<Instant>,
    /// Since when the backend has had no usable data directory.
    diskless_since: Option<Instant>,
    /// Whether a full report has arrived on the current stream.
    reported: bool,
    /// The stream loads in the last heartbeat on the current stream.
    loads: Option<v1::CoordinatedLoads>,
    tablets: HashMap<TabletId, v1::TabletStat>,
    arriving: HashMap<TabletId, v1::TabletStat>,
    /// Tablet updates from task results since the last full report, kept because the next report may predate them.
    advanced: HashMap<TabletId, v1::TabletStat>,
}

impl BackendEntry {
    /// Since when the backend has been down or without a usable disk.
    fn away_since(&self) -> Option<Instant> {
        self.down_since.into_iter().chain(self.diskless_since).min()
    }
}

#[derive(Debug)]
pub struct Registry {
    known: Mutex<BTreeMap<BackendId, BackendEntry>>,
    changes: watch::Sender<u64>,
    reported: Mutex<PendingReports>,
    report_arrived: Notify,
}

/// Tablet and job reports from backends that `reconcile` has not processed yet.
#[derive(Debug, Default)]
struct PendingReports {
    tablets: BTreeSet<BackendId>,
    jobs: BTreeMap<BackendId, Vec<JobId>>,
}

impl Default for Registry {
    fn default() -> Registry {
        Registry {
            known: Mutex::default(),
            changes: watch::Sender::new(0),
            reported: Mutex::default(),
            report_arrived: Notify::new(),
        }
    }
}

impl Registry {
    fn known(&self) -> MutexGuard<'_, BTreeMap<BackendId, BackendEntry>> {
        // Poisoning is harmless: no panic can leave an entry half updated.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reported(&self) -> MutexGuard<'_, PendingReports> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, backend: BackendId, change: impl FnOnce(&mut BackendEntry)) {
        if let Some(known) = self.known().get_mut(&backend) {
            change(known);
        }
    }

    /// Wakes all receivers of [`Registry::changes`].
    pub fn touch(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    /// A counter that changes when a backend goes up or down.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    pub fn alive(&self) -> u64 {
        self.known().values().filter(|known| known.status.alive).count() as u64
    }

    /// Adds a backend from the catalog. It counts as down until it registers.
    pub fn add(&self, backend: BackendId, address: &str) {
        let status = BackendStatus {
            address: address.to_owned(),
            error: "not reached yet".to_owned(),
            ..BackendStatus::default()
        };
        let known = BackendEntry { status, down_since: Some(Instant::now()), ..BackendEntry::default() };
        self.known().insert(backend, known);
        self.touch();
    }

    /// Forgets a backend that was removed from the catalog.
    pub fn remove(&self, backend: BackendId) {
        self.known().remove(&backend);
        self.touch();
    }

    /// Forgets all backends, on loss of leadership.
    pub fn clear(&self) {
        self.known().clear();
        self.touch();
    }

    pub fn up(&self, backend: BackendId, said: &v1::Registered) {
        self.update(backend, |known| {
            known.down_since = None;
            known.reported = false;
            known.loads = None;
            let status = &mut known.status;
            status.alive = true;
            status.start_ms = said.start_time_ms;
            status.heartbeat_ms = now_ms();
            status.version.clone_from(&said.version);
            status.http_port = said.http_port;
            status.cpu_cores = said.cpu_cores;
            status.memory_bytes = said.memory_bytes;
            status.error.clear();
            status.failures = 0;
        });
        self.touch();
    }

    /// Records that a backend's stream broke or could not be opened.
    pub fn down(&self, backend: BackendId, error: &str) {
        let mut went = false;
        self.update(backend, |known| {
            // Also notify on the first failed connection, so that waiters learn that the backend is unreachable.
            went = known.status.alive || known.status.failures == 0;
            known.down_since.get_or_insert_with(Instant::now);
            known.arriving.clear();
            known.advanced.clear();
            known.status.alive = false;
            known.status.running_tasks = 0;
            known.status.error = error.to_owned();
            known.status.failures = known.status.failures.saturating_add(1);
        });
        if went {
            self.touch();
        }
    }

    pub fn heartbeat(&self, backend: BackendId, said: v1::BackendHeartbeat) {
        let mut turned = false;
        self.update(backend, |known| {
            let diskless = !said.disks.is_empty() && !said.disks.iter().any(|disk| disk.usable);
            turned = diskless != known.diskless_since.is_some();
            known.diskless_since = diskless.then(|| known.diskless_since.unwrap_or_else(Instant::now));
            known.status.heartbeat_ms = now_ms();
            known.status.tablet_count = said.tablet_count;
            known.status.disks = said.disks;
            known.status.running_tasks = said.running_tasks;
            known.loads = said.loads;
        });
        if turned {
            self.touch();
        }
    }

    pub fn report(&self, backend: BackendId, said: v1::TabletReport) {
        self.update(backend, |known| {
            if said.first {
                known.arriving.clear();
            }
            known.arriving.extend(said.tablets.into_iter().map(|stat| (TabletId(stat.tablet_id), stat)));
            if said.last {
                known.tablets = std::mem::take(&mut known.arriving);
                for (tablet, stat) in std::mem::take(&mut known.advanced) {
                    let told = known.tablets.get(&tablet);
                    if told.is_none_or(|told| !told.bad && told.version < stat.version) {
                        known.tablets.insert(tablet, stat);
                    }
                }
                known.reported = true;
                known.status.tablet_count = known.tablets.len() as u64;
                known.status.report_ms = now_ms();
            }
        });
        if said.last {
            self.reported().tablets.insert(backend);
            self.report_arrived.notify_one();
        }
    }

    /// Records the tablets that a task changed.
    pub fn advanced(&self, backend: BackendId, stats: Vec<v1::TabletStat>) {
        self.update(backend, |known| {
            for stat in stats {
                let tablet = TabletId(stat.tablet_id);
                known.tablets.insert(tablet, stat.clone());
                known.advanced.insert(tablet, stat);
            }
        });
    }

    /// Waits until a full tablet report arrives, or a backend reports jobs for which it holds files.
    pub async fn report_arrived(&self) {
        self.report_arrived.notified().await;
    }

    /// The backends whose full reports came in since the last call.
    pub fn take_reported(&self) -> BTreeSet<BackendId> {
        std::mem::take(&mut self.reported().tablets)
    }

    /// Records the jobs for which a backend holds files.
    pub fn jobs_held(&self, backend: BackendId, jobs: &[u64]) {
        if !jobs.is_empty() {
            // Append, because jobs reported earlier may not have been processed yet.
            self.reported().jobs.entry(backend).or_default().extend(jobs.iter().copied().map(JobId));
            self.report_arrived.notify_one();
        }
    }

    /// Takes the jobs passed to [`Registry::jobs_held`] since the last call.
    pub fn take_jobs_held(&self) -> BTreeMap<BackendId, Vec<JobId>> {
        std::mem::take(&mut self.reported().jobs)
    }

    /// Forgets tablets that a backend no longer has.
    pub fn forget_tablets(&self, backend: BackendId, tablets: &[TabletId]) {
        self.update(backend, |known| {
            for tablet in tablets {
                known.tablets.remove(tablet);
                known.advanced.remove(tablet);
            }
        });
    }

    /// The tablets that a backend reported; empty if it is down.
    pub fn tablets(&self, backend: BackendId) -> Vec<TabletId> {
        match self.known().get(&backend) {
            Some(known) if known.status.alive => known.tablets.keys().copied().collect(),
            _ => Vec::new(),
        }
    }

    /// Whether any of these backends has had no connection attempt succeed or fail yet.
    pub fn has_untried(&self, backends: &[BackendId]) -> bool {
        let known = self.known();
        let untried = |known: &BackendEntry| !known.status.alive && known.status.failures == 0;
        backends.iter().any(|backend| known.get(backend).is_none_or(untried))
    }

    pub fn ids(&self) -> Vec<BackendId> {
        self.known().keys().copied().collect()
    }

    pub fn status(&self, backend: BackendId) -> Option<BackendStatus> {
        self.known().get(&backend).map(|known| known.status.clone())
    }

    pub fn presence(&self, backend: BackendId) -> Presence {
        match self.known().get(&backend) {
            None => Presence::Unknown,
            Some(known) => match known.away_since() {
                None => Presence::Up,
                Some(since) => Presence::Down { since: since.elapsed() },
            },
        }
    }

    /// The stream loads that each backend is coordinating.
    pub fn coordinated(&self) -> Vec<Coordinated> {
        let of = |known: &BackendEntry| match &known.loads {
            _ if !known.status.alive => Coordinated::Unreachable,
            Some(loads) => Coordinated::Loads(loads.transaction_ids.clone()),
            None => Coordinated::NotReported,
        };
        self.known().values().map(of).collect()
    }

    pub fn tablet_stat(&self, tablet: TabletId, backend: BackendId) -> Option<v1::TabletStat> {
        self.known().get(&backend)?.tablets.get(&tablet).cloned()
    }

    pub fn replica(&self, tablet: TabletId, backend: BackendId) -> Replica {
        replica(&self.known(), tablet, backend)
    }

    /// Calls `with` with a lookup function for replica states. Blocks backend updates meanwhile, so keep it short.
    pub fn look<T>(&self, with: impl FnOnce(&dyn Fn(TabletId, BackendId) -> Replica) -> T) -> T {
        let all = self.known();
        with(&|tablet, backend| replica(&all, tablet, backend))
    }

    /// Totals over tablets, using each tablet's replica with the newest version.
    pub fn sums<'a>(&self, tablets: impl IntoIterator<Item = &'a Tablet>) -> TabletSums {
        let known = self.known();
        let mut sums = TabletSums::default();
        for tablet in tablets {
            let stats = || tablet.replicas.iter().filter_map(|backend| known.get(backend)?.tablets.get(&tablet.id));
            sums.replica_bytes += stats().map(|stat| stat.bytes).sum::<u64>();
            if let Some(newest) = stats().max_by_key(|stat| stat.version) {
                sums.rows += newest.rows;
                sums.bytes += newest.bytes;
            }
        }
        sums
    }
}

fn replica(all: &BTreeMap<BackendId, BackendEntry>, tablet: TabletId, backend: BackendId) -> Replica {
    match all.get(&backend) {
        Some(known) if known.down_since.is_none() && known.reported => match known.tablets.get(&tablet) {
            None => Replica::Missing,
            Some(stat) if stat.bad => Replica::Bad,
            Some(stat) => Replica::At(stat.version),
        },
        _ => Replica::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const B: BackendId = BackendId(1);

    fn stat(tablet_id: u64, version: u64, rows: u64) -> v1::TabletStat {
        v1::TabletStat { tablet_id, version, rows, bytes: rows * 10, ..Default::default() }
    }

    fn part(tablets: Vec<v1::TabletStat>, first: bool, last: bool) -> v1::TabletReport {
        v1::TabletReport { tablets, first, last }
    }

    #[test]
    fn held_jobs_accumulate_across_reports() {
        let registry = Registry::default();
        // A backend reports jobs when it registers, and again when a data directory recovers.
        registry.jobs_held(B, &[3, 4]);
        registry.jobs_held(B, &[5]);
        registry.jobs_held(B, &[]);
        assert_eq!(registry.take_jobs_held(), BTreeMap::from([(B, [3, 4, 5].map(JobId).to_vec())]));
        assert!(registry.take_jobs_held().is_empty());
    }

    #[test]
    fn presence_follows_the_stream() {
        let registry = Registry::default();
        assert_eq!(registry.presence(B), Presence::Unknown);
        registry.add(B, "h:1");
        assert!(matches!(registry.presence(B), Presence::Down { .. }));
        registry.up(B, &v1::Registered { http_port: 8040, ..Default::default() });
        assert_eq!(registry.presence(B), Presence::Up);
        registry.down(B, "stream broke");
        let status = registry.status(B).unwrap();
        assert_eq!((status.alive, status.failures, status.error.as_str()), (false, 1, "stream broke"));
        registry.remove(B);
        assert_eq!(registry.presence(B), Presence::Unknown);
    }

    #[test]
    fn a_backend_without_a_usable_data_directory_is_down() {
        let registry = Registry::default();
        registry.add(B, "h:1");
        registry.up(B, &v1::Registered::default());
        let beat = |states: &[bool]| {
            let disk = |usable: &bool| v1::Disk { usable: *usable, fault: "dead".to_owned(), ..Default::default() };
            let disks = states.iter().map(disk).collect();
            registry.heartbeat(B, v1::BackendHeartbeat { disks, ..Default::default() });
            (registry.presence(B) == Presence::Up, registry.status(B).unwrap().disk_faults())
        };
        assert_eq!(beat(&[true, false]), (true, "dead".to_owned()));
        assert_eq!(beat(&[false, false]), (false, "dead; dead".to_owned()));
        assert_eq!(beat(&[true, true]), (true, String::new()));
    }

    #[test]
    fn a_report_counts_only_when_complete() {
        let registry = Registry::default();
        registry.add(B, "h:1");
        registry.up(B, &v1::Registered::default());
        registry.report(B, part(vec![stat(1, 2, 3)], true, false));
        assert!(registry.tablets(B).is_empty() && registry.take_reported().is_empty());
        registry.report(B, part(vec![stat(2, 2, 3)], false, true));
        assert_eq!(registry.tablets(B).len(), 2);
        assert_eq!(registry.take_reported(), BTreeSet::from([B]));
        registry.report(B, part(vec![stat(2, 3, 4)], true, true));
        assert_eq!(registry.tablets(B), [TabletId(2)]);
        registry.forget_tablets(B, &[TabletId(2)]);
        assert!(registry.tablets(B).is_empty());
    }

    #[test]
    fn replica_state_needs_a_report_from_a_live_backend() {
        let registry = Registry::default();
        let look = |tablet| registry.look(|replica| replica(TabletId(tablet), B));
        let bad = v1::TabletStat { bad: true, ..stat(2, 0, 0) };
        assert_eq!(look(1), Replica::Unknown);
        registry.add(B, "h:1");
        registry.up(B, &v1::Registered::default());
        assert_eq!(look(1), Replica::Unknown, "nothing reported");
        registry.report(B, part(vec![stat(1, 3, 3), bad], true, true));
        assert_eq!([1, 2, 3].map(look), [Replica::At(3), Replica::Bad, Replica::Missing]);
        registry.down(B, "gone");
        assert_eq!(look(1), Replica::Unknown);
        registry.up(B, &v1::Registered::default());
        assert_eq!(look(1), Replica::Unknown, "the report is of before");
    }

    #[test]
    fn task_updates_apply_at_once_and_survive_an_older_report() {
        let registry = Registry::default();
        registry.add(B, "h:1");
        let version = || registry.tablet_stat(TabletId(1), B).map(|stat| stat.version);
        registry.advanced(B, vec![stat(1, 2, 3)]);
        assert_eq!(version(), Some(2));
        registry.report(B, part(vec![], true, true));
        assert_eq!(version(), Some(2), "gathered before the task ended");
        registry.report(B, part(vec![], true, true));
        assert_eq!(version(), None, "gathered after it");
        registry.advanced(B, vec![stat(1, 3, 3)]);
        registry.report(B, part(vec![v1::TabletStat { bad: true, ..stat(1, 0, 0) }], true, true));
        assert!(registry.tablet_stat(TabletId(1), B).is_some_and(|stat| stat.bad), "bad is bad");
        registry.advanced(B, vec![stat(1, 3, 3)]);
        registry.forget_tablets(B, &[TabletId(1)]);
        registry.report(B, part(vec![], true, true));
        assert_eq!(version(), None, "dropped meanwhile");
    }

    #[test]
    fn sums_count_the_newest_replica_once_and_all_bytes() {
        let registry = Registry::default();
        for (id, version, rows) in [(1, 2, 5), (2, 3, 7)] {
            registry.add(BackendId(id), "h:1");
            registry.report(BackendId(id), part(vec![stat(9, version, rows)], true, true));
        }
        let tablet = Tablet { id: TabletId(9), replicas: vec![BackendId(1), BackendId(2), BackendId(3)] };
        assert_eq!(registry.sums([&tablet]), TabletSums { rows: 7, bytes: 70, replica_bytes: 120 });
    }
}
