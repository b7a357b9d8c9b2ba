//! Detects damaged, missing and lagging replicas, and repairs them from healthy ones.
//!
//! A replica that reports itself bad is replaced with a copy at once. A missing or lagging one has until the next scan
//! to catch up, while the leader republishes the loads that it missed. If it has not advanced by then (its rows never
//! arrived, or the load's record is gone), it is replaced too. A lagging replica with loads still being published gets
//! longer ([`MAX_LAGGING_SCANS`]). Only replicas on live backends that have reported are considered, and only sources
//! that have the visible version; without a source, a bad replica is left as is.
//!
//! Faults are queued, and the next copy starts as soon as one ends, so a backend that lost its disks is rebuilt at full
//! copy speed.
//!
//! Nothing here is durable. A new leader scans again, a running copy ends with its leader's stream, and a backend
//! installs a copy atomically.

use super::sources::sources;
use crate::backends::{Backends, Replica};
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, PartitionId, TableId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::task::Work;
use coffer_stdx::{Error, Result};
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

const MAX_COPIES: usize = 32;
/// Maximum concurrent copies to one backend, and from one backend.
const MAX_COPIES_PER_BACKEND: usize = 4;
/// Timeout after which a copy is restarted.
const COPY_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Scans after which a replica stuck at one version is repaired, even though loads are being published to it.
const MAX_LAGGING_SCANS: u32 = 6;
const RETRY_AFTER: Duration = Duration::from_secs(30);

pub type Place = (TabletId, BackendId);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Fault {
    place: Place,
    table: TableId,
    partition: PartitionId,
    /// The version that the replica should have.
    version: u64,
    /// The replica's reported state.
    found: Replica,
    /// Healthy replicas, the newest first.
    sources: Vec<BackendId>,
}

#[derive(Debug)]
pub struct Ended {
    pub place: Place,
    pub result: Result<()>,
}

#[derive(Debug, Default)]
pub struct Repairs {
    /// Each faulty replica's state at the last scan, and for how many earlier scans it was unchanged.
    suspects: HashMap<Place, (Replica, u32)>,
    /// Faults waiting for a free copy slot.
    waiting: Vec<Fault>,
    /// The source backend of each running copy.
    running: BTreeMap<Place, BackendId>,
    tasks: JoinSet<Ended>,
    /// The earliest retry time of each failed copy.
    after: HashMap<Place, Instant>,
}

impl Repairs {
    /// Scans for faults and starts copies. `publishing` says whether a table's loads are being published to a backend.
    pub fn look(&mut self, state: &State, backends: &Backends, publishing: impl Fn(TableId, BackendId) -> bool) {
        let faults = backends.look(|replica| faults(state, replica));
        self.queue_due_faults(faults, Instant::now(), publishing);
        self.begin(state, backends);
    }

    /// Starts as many queued copies as the limits allow.
    pub fn begin(&mut self, state: &State, backends: &Backends) {
        for fault in self.choose() {
            let address = |backend: &BackendId| state.backends.get(backend).map(|known| known.address());
            let sources: Vec<String> = fault.sources.iter().filter_map(address).collect();
            let Fault { place: place @ (tablet, backend), table, partition, version, found, .. } = fault;
            tracing::info!(%tablet, %backend, version, ?found, ?sources, "repairing a replica");
            let work =
                v1::CloneTablet { tablet_id: tablet.0, table_id: table.0, partition_id: partition.0, version, sources };
            // Use a new task id, or the backend would answer a second repair of this replica with its cached result.
            let id = format!("clone/{tablet}/{}", backends.unique());
            let backends = backends.clone();
            self.tasks.spawn(async move {
                let run = tokio::time::timeout(COPY_TIMEOUT, backends.run(backend, id, Work::Clone(work))).await;
                let late = |_| Err(Error::timeout(format!("not copied within {} s", COPY_TIMEOUT.as_secs())));
                Ended { place, result: run.unwrap_or_else(late).map(|_| ()) }
            });
        }
    }

    fn queue_due_faults(
        &mut self,
        mut faults: Vec<Fault>,
        now: Instant,
        publishing: impl Fn(TableId, BackendId) -> bool,
    ) {
        let before = std::mem::take(&mut self.suspects);
        for fault in &faults {
            let looks = match before.get(&fault.place) {
                Some((found, looks)) if *found == fault.found => looks + 1,
                _ => 0,
            };
            self.suspects.insert(fault.place, (fault.found, looks));
        }
        self.after.retain(|place, after| *after > now && self.suspects.contains_key(place));
        faults.retain(|fault| {
            let looks = self.suspects.get(&fault.place).map_or(0, |(_, looks)| *looks);
            let stuck = match fault.found {
                Replica::Bad => true,
                // Do not wait longer for pending loads: publishing one cannot bring back a missing replica.
                Replica::Missing => looks >= 1,
                Replica::At(_) | Replica::Unknown if publishing(fault.table, fault.place.1) => {
                    looks >= MAX_LAGGING_SCANS
                }
                Replica::At(_) | Replica::Unknown => looks >= 1,
            };
            stuck && !self.running.contains_key(&fault.place) && !self.after.contains_key(&fault.place)
        });
        self.waiting = faults;
    }

    /// Takes the faults to repair now from the queue and marks them as running.
    fn choose(&mut self) -> Vec<Fault> {
        let (mut onto, mut from) = (HashMap::<BackendId, usize>::new(), HashMap::<BackendId, usize>::new());
        for ((_, backend), source) in &self.running {
            *onto.entry(*backend).or_default() += 1;
            *from.entry(*source).or_default() += 1;
        }
        let mut room = MAX_COPIES.saturating_sub(self.running.len());
        let fits = |fault: &mut Fault| {
            let onto = onto.entry(fault.place.1).or_default();
            if room == 0 || *onto >= MAX_COPIES_PER_BACKEND {
                return false;
            }
            // Put a source with spare copy capacity first: the backend uses the first one unless it fails.
            let free = |source: &BackendId| from.get(source).is_none_or(|busy| *busy < MAX_COPIES_PER_BACKEND);
            let Some(first) = fault.sources.iter().position(free) else { return false };
            fault.sources.rotate_left(first);
            *from.entry(fault.sources[0]).or_default() += 1;
            *onto += 1;
            room -= 1;
            true
        };
        let chosen: Vec<Fault> = self.waiting.extract_if(.., fits).collect();
        self.running.extend(chosen.iter().map(|fault| (fault.place, fault.sources[0])));
        chosen
    }

    /// Waits for a copy to end. Returns `None` at once if none is running.
    pub async fn next(&mut self) -> Option<Ended> {
        let ended = self.tasks.join_next().await?;
        match ended {
            Ok(ended) => {
                self.end(&ended, Instant::now());
                Some(ended)
            }
            // The task panicked. Its replica is not retried until the leader changes.
            Err(error) => {
                tracing::error!(%error, "a repair panicked");
                None
            }
        }
    }

    fn end(&mut self, ended: &Ended, now: Instant) {
        let (tablet, backend) = ended.place;
        self.running.remove(&ended.place);
        self.suspects.remove(&ended.place);
        match &ended.result {
            Ok(()) => tracing::info!(%tablet, %backend, "replica repaired"),
            Err(error) => {
                tracing::warn!(%tablet, %backend, %error, "replica could not be repaired yet");
                self.after.insert(ended.place, now + RETRY_AFTER);
            }
        }
    }
}

/// The replicas that need repair and have a source.
fn faults(state: &State, replica: &dyn Fn(TabletId, BackendId) -> Replica) -> Vec<Fault> {
    let mut faults = Vec::new();
    for table in state.databases.values().flat_map(|database| database.tables.values()) {
        for (partition, tablet) in table.tablets().filter(|(partition, _)| partition.visible_version > FIRST_VERSION) {
            let version = partition.visible_version;
            let found: Vec<(BackendId, Replica)> =
                tablet.replicas.iter().map(|backend| (*backend, replica(tablet.id, *backend))).collect();
            let broken = |found: Replica| match found {
                Replica::Unknown => false,
                Replica::Missing | Replica::Bad => true,
                Replica::At(there) => there < version,
            };
            if !found.iter().any(|(_, found)| broken(*found)) {
                continue;
            }
            let Some(sources) = sources(replica, tablet, version, state.backends.keys().copied()) else { continue };
            faults.extend(found.iter().filter(|(_, found)| broken(*found)).map(|(backend, found)| Fault {
                place: (tablet.id, *backend),
                table: table.id,
                partition: partition.id,
                version,
                found: *found,
                sources: sources.clone(),
            }));
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixtures;

    const A: BackendId = BackendId(1);
    const B: BackendId = BackendId(2);
    const C: BackendId = BackendId(3);

    /// Tablets 10 and up in one partition at version 5, each on three backends.
    fn state(tablets: &[u64]) -> State {
        let mut table = fixtures::table(&[(1, tablets)], &[1, 2, 3]);
        table.partitions.values_mut().for_each(|partition| partition.visible_version = 5);
        fixtures::state(table)
    }

    fn found(state: &State, replicas: [Replica; 3]) -> Vec<Fault> {
        faults(state, &|_, backend| replicas[backend.0 as usize - 1])
    }

    #[test]
    fn bad_missing_and_lagging_replicas_are_copied_from_the_newest() {
        use Replica::{At, Bad, Missing, Unknown};
        let state = state(&[10]);
        assert!(found(&state, [At(5), At(6), At(5)]).is_empty());
        assert!(found(&state, [At(5), At(5), Unknown]).is_empty(), "who is away is not judged");
        for broken in [Bad, Missing, At(4)] {
            let faults = found(&state, [At(5), broken, At(7)]);
            assert_eq!(faults.len(), 1);
            assert_eq!((faults[0].place, faults[0].version, faults[0].found), ((TabletId(10), B), 5, broken));
            assert_eq!(faults[0].sources, [C, A]);
        }
        assert!(found(&state, [Bad, At(4), Unknown]).is_empty(), "no source, nothing to do");
        assert_eq!(found(&state, [Bad, Missing, At(5)]).len(), 2);
        let mut empty = state;
        let tables = empty.databases.values_mut().flat_map(|database| database.tables.values_mut());
        tables.flat_map(|table| table.partitions.values_mut()).for_each(|part| part.visible_version = FIRST_VERSION);
        assert!(found(&empty, [Missing, Missing, At(1)]).is_empty(), "an empty tablet is nowhere");
    }

    /// Runs one scan and returns the copies that it starts.
    fn scan_once(repairs: &mut Repairs, faults: Vec<Fault>, now: Instant, publishing: bool) -> Vec<Fault> {
        repairs.queue_due_faults(faults, now, |_, _| publishing);
        repairs.choose()
    }

    #[test]
    fn a_lagging_replica_has_until_the_next_scan() {
        let state = state(&[10]);
        let behind = |version| found(&state, [Replica::At(5), Replica::At(version), Replica::At(5)]);
        let (now, mut repairs) = (Instant::now(), Repairs::default());
        assert!(scan_once(&mut repairs, behind(2), now, false).is_empty());
        assert!(scan_once(&mut repairs, behind(3), now, false).is_empty(), "it moved");
        assert!(scan_once(&mut repairs, behind(3), now, true).is_empty(), "loads are on their way");
        assert_eq!(scan_once(&mut repairs, behind(3), now, false).len(), 1);
        assert!(scan_once(&mut repairs, behind(3), now, false).is_empty(), "it runs");
        let place = (TabletId(10), B);
        repairs.end(&Ended { place, result: Err(Error::unavailable("no")) }, now);
        assert!(scan_once(&mut repairs, behind(3), now, false).is_empty(), "first look after it failed");
        assert!(scan_once(&mut repairs, behind(3), now, false).is_empty(), "it waits");
        assert_eq!(scan_once(&mut repairs, behind(3), now + RETRY_AFTER, false).len(), 1);
        repairs.end(&Ended { place, result: Ok(()) }, now);
        assert!(repairs.running.is_empty());
    }

    #[test]
    fn loads_that_never_end_hold_up_no_repair() {
        let state = state(&[10]);
        let now = Instant::now();
        let missing = || found(&state, [Replica::At(5), Replica::Missing, Replica::At(5)]);
        let mut repairs = Repairs::default();
        assert!(scan_once(&mut repairs, missing(), now, true).is_empty());
        assert_eq!(scan_once(&mut repairs, missing(), now, true).len(), 1, "no load brings it back");
        let behind = || found(&state, [Replica::At(5), Replica::At(2), Replica::At(5)]);
        let mut repairs = Repairs::default();
        let looks = (0..20).position(|_| !scan_once(&mut repairs, behind(), now, true).is_empty());
        assert_eq!(looks, Some(MAX_LAGGING_SCANS as usize));
    }

    #[test]
    fn bad_replicas_are_copied_at_once_within_per_backend_limits() {
        let tablets: Vec<u64> = (10..110).collect();
        let state = state(&tablets);
        let (now, mut repairs) = (Instant::now(), Repairs::default());
        let bad = found(&state, [Replica::At(5), Replica::Bad, Replica::At(5)]);
        let chosen = scan_once(&mut repairs, bad, now, true);
        assert_eq!(chosen.len(), MAX_COPIES_PER_BACKEND, "onto one backend");
        repairs.end(&Ended { place: chosen[0].place, result: Ok(()) }, now);
        let next = repairs.choose();
        assert_eq!(next.len(), 1, "the next begins when one ends");
        assert!(!chosen.contains(&next[0]));
        let bad = found(&state, [Replica::Bad, Replica::Bad, Replica::At(5)]);
        let chosen = scan_once(&mut Repairs::default(), bad, now, false);
        assert_eq!(chosen.len(), MAX_COPIES_PER_BACKEND, "from one backend");
        assert!(chosen.iter().all(|fault| fault.sources == [C]));
    }
}
