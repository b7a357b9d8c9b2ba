//! Reports to the leader: registration, heartbeats with disk state, and tablet lists.

use crate::limits::{REPORT_DELAY, REPORT_DELAY_PER_TABLET, REPORT_INTERVAL, REPORT_TABLETS};
use crate::tablet::{Disk, TabletMeta, TabletStore};
use crate::task::stat;
use coffer_proto::v1;
use coffer_stdx::Result;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::time::{sleep, timeout};

/// Properties of this process that are reported to the leader and never change.
#[derive(Debug, Clone)]
pub struct Process {
    pub start_time_ms: u64,
    pub http_port: u16,
}

/// Builds the `Registered` reply to the leader's Hello. Blocking.
pub fn registered(process: &Process, store: &TabletStore) -> Result<v1::Registered> {
    Ok(v1::Registered {
        start_time_ms: process.start_time_ms,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        http_port: u32::from(process.http_port),
        cpu_cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32),
        memory_bytes: memory_bytes(),
        staged_transactions: store.staged_transactions(),
        jobs: store.jobs()?,
    })
}

/// The machine's total memory in bytes; 0 if unknown.
fn memory_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kilobytes = line.and_then(|rest| rest.trim().trim_end_matches("kB").trim().parse::<u64>().ok());
    kilobytes.unwrap_or(0) * 1_024
}

/// Builds a heartbeat. Blocking: queries the disks.
pub fn heartbeat(store: &TabletStore, running_tasks: usize) -> v1::BackendHeartbeat {
    let disk = |disk: &std::sync::Arc<Disk>| {
        let (total_bytes, available_bytes) = disk.space_without_kept();
        v1::Disk {
            path: disk.root().display().to_string(),
            total_bytes,
            available_bytes,
            data_bytes: disk.data_bytes(),
            trash_bytes: disk.trash_bytes(),
            usable: disk.usable(),
            fault: disk.fault().unwrap_or_default(),
            room_bytes: Some(disk.room()),
        }
    };
    v1::BackendHeartbeat {
        tablet_count: store.count() as u64,
        disks: store.disks().iter().map(disk).collect(),
        running_tasks: running_tasks as u32,
        jobs: store.take_returned_jobs(),
        loads: None,
    }
}

/// Waits until a backend with this many tablets should send its next report.
pub(super) async fn until_due(store: &TabletStore, tablets: usize) {
    let delay = REPORT_DELAY_PER_TABLET.saturating_mul(tablets.try_into().unwrap_or(u32::MAX));
    let changed = async {
        store.wait_for_change().await;
        let _ = timeout(delay.saturating_sub(REPORT_DELAY), store.wait_for_urgent_change()).await;
        // Wait briefly, so that a burst of changes produces one report.
        sleep(REPORT_DELAY).await;
    };
    let _ = timeout(REPORT_INTERVAL, changed).await;
}

/// Builds a full tablet report, split into messages of bounded size. Also updates each disk's `data_bytes`.
pub fn tablets(store: &TabletStore) -> Vec<v1::TabletReport> {
    let mut stats = Vec::new();
    let mut metas: HashMap<PathBuf, Vec<Arc<TabletMeta>>> = HashMap::new();
    for tablet in store.tablets() {
        metas.entry(tablet.disk().root().to_owned()).or_default().push(tablet.meta());
        stats.push(stat(&tablet));
    }
    for (tablet_id, bad) in store.bad_tablets() {
        let path = bad.path.display().to_string();
        stats.push(v1::TabletStat { tablet_id, path, bad: true, ..Default::default() });
    }
    for disk in store.disks() {
        disk.set_data_bytes(metas.get(disk.root()).map_or(0, |metas| data_bytes(metas)));
    }
    in_parts(stats)
}

/// The data size of one disk's tablets. A file that a restore hard-linked counts once; such files are identified by
/// hash rather than inode.
fn data_bytes(metas: &[Arc<TabletMeta>]) -> u64 {
    let linking = metas.iter().filter(|meta| meta.provenance.as_ref().is_some_and(|provenance| provenance.reused > 0));
    let linked: HashMap<&str, u64> =
        linking.flat_map(|meta| meta.files()).map(|file| (&*file.blake3, file.bytes)).collect();
    let others = metas.iter().flat_map(|meta| meta.files()).filter(|file| !linked.contains_key(&*file.blake3));
    others.map(|file| file.bytes).chain(linked.values().copied()).sum()
}

fn in_parts(stats: Vec<v1::TabletStat>) -> Vec<v1::TabletReport> {
    let mut parts: Vec<v1::TabletReport> = stats
        .chunks(REPORT_TABLETS)
        .map(|part| v1::TabletReport { tablets: part.to_vec(), first: false, last: false })
        .collect();
    if parts.is_empty() {
        parts.push(v1::TabletReport::default());
    }
    if let Some(first) = parts.first_mut() {
        first.first = true;
    }
    if let Some(last) = parts.last_mut() {
        last.last = true;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_exactly_one_first_and_one_last_part() {
        let stats = |count: usize| vec![v1::TabletStat::default(); count];
        let marks = |count| -> Vec<(usize, bool, bool)> {
            in_parts(stats(count)).iter().map(|part| (part.tablets.len(), part.first, part.last)).collect()
        };
        assert_eq!(marks(0), [(0, true, true)]);
        assert_eq!(marks(REPORT_TABLETS), [(REPORT_TABLETS, true, true)]);
        assert_eq!(marks(REPORT_TABLETS + 1), [(REPORT_TABLETS, true, false), (1, false, true)]);
        assert!(memory_bytes() > 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_backend_reports_damage_at_once_but_not_every_load() {
        use crate::tablet::testing::{batch, load, schema};
        let dir = tempfile::tempdir().unwrap();
        let store = TabletStore::open(&[dir.path().to_owned()]).unwrap();
        let waited_ms = async |tablets| {
            let began = tokio::time::Instant::now();
            until_due(&store, tablets).await;
            began.elapsed().as_millis()
        };
        for (version, tablets, wanted_ms) in [(2, 10, 500), (3, 10_000, 20_000), (4, 100_000, 60_000)] {
            load(&store, 7, version, &schema(), &[batch(&[1])]);
            assert_eq!(waited_ms(tablets).await, wanted_ms);
        }
        assert_eq!(store.disks()[0].data_bytes(), stat(&store.tablet(7).unwrap()).bytes);
        store.mark_bad(7, "damaged");
        assert_eq!(waited_ms(100_000).await, 500);
    }
}
