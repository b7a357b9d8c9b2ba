//! SHOW BACKENDS, SHOW BROKER, and the SHOW PROC paths about backends.

use crate::exec::answer::RowSet;
use crate::exec::cluster::drain::decommission_blocker;
use crate::exec::context::Context;
use coffer_fe_cluster::backends::{BackendStatus, BrokerStatus};
use coffer_fe_meta::catalog::cluster::Backend;
use coffer_fe_meta::catalog::rate::RateLimits;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::{NONE, share, size, time};
use coffer_proto::ids::BackendId;
use std::collections::BTreeMap;

const BACKEND_COLUMNS: [&str; 28] = [
    "BackendId",
    "Host",
    "HeartbeatPort",
    "BePort",
    "HttpPort",
    "BrpcPort",
    "ArrowFlightSqlPort",
    "LastStartTime",
    "LastHeartbeat",
    "Alive",
    "SystemDecommissioned",
    "TabletNum",
    "DataUsedCapacity",
    "TrashUsedCapacity",
    "AvailCapacity",
    "TotalCapacity",
    "UsedPct",
    "MaxDiskUsedPct",
    "RemoteUsedCapacity",
    "Tag",
    "ErrMsg",
    "Version",
    "Status",
    "HeartbeatFailureCounter",
    "CpuCores",
    "Memory",
    "RunningTasks",
    "NodeRole",
];

const BROKER_COLUMNS: [&str; 15] = [
    "Name",
    "Host",
    "Port",
    "Alive",
    "LastStartTime",
    "LastUpdateTime",
    "ErrMsg",
    "Version",
    "Running",
    "Waiting",
    "MemoryUsed",
    "MemoryLimit",
    "MaxUploadBytesPerSecond",
    "MaxDownloadBytesPerSecond",
    "ClockAheadMs",
];

/// SHOW BACKENDS, sorted by host.
pub(in crate::exec) fn backends(context: &Context) -> RowSet {
    let alive = |backend| context.backends.alive(backend);
    let (mut known, placed, leaving) = context.meta.view(|state| {
        let leaving = state.backends.values().filter(|backend| backend.decommissioned);
        let leaving: BTreeMap<BackendId, String> =
            leaving.map(|backend| (backend.id, decommission_status(state, backend.id, alive))).collect();
        (state.backends.values().cloned().collect::<Vec<_>>(), placed_replicas(state), leaving)
    });
    known.sort_by(|left, right| (&left.host, left.port).cmp(&(&right.host, right.port)));
    let mut set = RowSet::new(BACKEND_COLUMNS);
    for backend in known {
        let mut status = context.backends.status(backend.id).unwrap_or_default();
        let faults = if status.alive { status.disk_faults() } else { String::new() };
        let left = leaving.get(&backend.id).cloned().unwrap_or_default();
        let told = [std::mem::take(&mut status.error), faults, left];
        status.error = told.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ");
        let placed = placed.get(&backend.id).copied().unwrap_or_default();
        set.push(backend_row(&backend, &status, placed));
    }
    set
}

/// SHOW PROC "/cluster_balance".
pub(super) fn balance(context: &Context) -> RowSet {
    let status = context.loads.balancer().status();
    let percent = |fraction: f64| format!("{:.2} %", fraction * 100.0);
    let mut set = RowSet::new([
        "State",
        "Reason",
        "ReplicaDeviation",
        "DataDeviation",
        "MovedReplicas",
        "MovedBytes",
        "LastError",
    ]);
    set.rows.push(vec![
        Some(status.activity.name().to_owned()),
        Some(status.activity.reason().to_owned()),
        Some(percent(status.replica_deviation)),
        Some(percent(status.byte_deviation)),
        Some(status.moved_replicas.to_string()),
        Some(status.moved_bytes.to_string()),
        status.last_error,
    ]);
    set
}

/// SHOW PROC "/backends/id": the data directories of a backend.
pub(super) fn disks(status: &BackendStatus) -> RowSet {
    let mut set = RowSet::new([
        "RootPath",
        "DataUsedCapacity",
        "OtherUsedCapacity",
        "AvailCapacity",
        "TotalCapacity",
        "TotalUsedPct",
        "State",
        "PathHash",
        "TrashUsedCapacity",
        "ErrMsg",
    ]);
    for disk in &status.disks {
        let used = disk.total_bytes.saturating_sub(disk.available_bytes);
        set.push([
            disk.path.clone(),
            size(disk.data_bytes),
            size(used.saturating_sub(disk.data_bytes + disk.trash_bytes)),
            size(disk.available_bytes),
            size(disk.total_bytes),
            share(used, disk.total_bytes),
            if disk.usable { "ONLINE" } else { "OFFLINE" }.to_owned(),
            NONE.to_owned(),
            size(disk.trash_bytes),
            disk.fault.clone(),
        ]);
    }
    set
}

/// Describes what a backend being decommissioned still has to move, and what blocks the move.
fn decommission_status(state: &State, backend: BackendId, alive: impl Fn(BackendId) -> bool) -> String {
    let left = state.leftovers(backend);
    let waits = state.removal_blocker(backend).unwrap_or_else(|| "nothing".to_owned());
    let moves = left.replicas + left.in_bin > 0;
    match decommission_blocker(state, &[backend], alive).filter(|_| moves) {
        Some(reason) => format!("decommissioned, left to move: {waits}; {reason}"),
        None => format!("decommissioned, left to move: {waits}"),
    }
}

/// Number of replicas that the catalog assigns to each backend.
fn placed_replicas(state: &State) -> BTreeMap<BackendId, u64> {
    let mut placed = BTreeMap::new();
    for table in state.databases.values().flat_map(|database| database.tables.values()) {
        for (_, tablet) in table.tablets() {
            for backend in &tablet.replicas {
                *placed.entry(*backend).or_default() += 1;
            }
        }
    }
    placed
}

fn backend_row(backend: &Backend, status: &BackendStatus, placed: u64) -> Vec<String> {
    let fixed = |text: &str| text.to_owned();
    let sum = |of: fn(&coffer_proto::v1::Disk) -> u64| status.disks.iter().map(of).sum::<u64>();
    let (total, available) = (sum(|disk| disk.total_bytes), sum(|disk| disk.available_bytes));
    let fullest = status
        .disks
        .iter()
        .max_by_key(|disk| {
            let used = disk.total_bytes.saturating_sub(disk.available_bytes);
            used.saturating_mul(10_000).checked_div(disk.total_bytes).unwrap_or_default()
        })
        .map_or((0, 0), |disk| (disk.total_bytes.saturating_sub(disk.available_bytes), disk.total_bytes));
    let details = serde_json::json!({
        "lastSuccessReportTabletsTime": if status.report_ms == 0 { "N/A".to_owned() } else { time(status.report_ms) },
        "lastStreamLoadTime": -1,
        "isQueryDisabled": false,
        "isLoadDisabled": false,
    });
    vec![
        backend.id.to_string(),
        backend.host.clone(),
        backend.port.to_string(),
        backend.port.to_string(),
        status.http_port.to_string(),
        backend.port.to_string(),
        backend.port.to_string(),
        time(status.start_ms),
        time(status.heartbeat_ms),
        status.alive.to_string(),
        backend.decommissioned.to_string(),
        placed.to_string(),
        size(sum(|disk| disk.data_bytes)),
        size(sum(|disk| disk.trash_bytes)),
        size(available),
        size(total),
        share(total.saturating_sub(available), total),
        share(fullest.0, fullest.1),
        size(0),
        fixed("{\"location\" : \"default\"}"),
        status.error.clone(),
        status.version.clone(),
        details.to_string(),
        status.failures.to_string(),
        status.cpu_cores.to_string(),
        size(status.memory_bytes),
        status.running_tasks.to_string(),
        fixed(if status.alive { "mix" } else { "" }),
    ]
}

/// SHOW BROKER, sorted by name and then in the order added.
pub(in crate::exec) fn brokers(context: &Context) -> RowSet {
    let groups = context.meta.view(|state| state.brokers.clone());
    let mut set = RowSet::new(BROKER_COLUMNS);
    for (name, group) in groups {
        for address in &group.addresses {
            let status = context.backends.broker_status(&name, address);
            let limits = group.limits.get(address).copied().unwrap_or_default();
            set.push(broker_row(&name, address, status.as_ref(), limits));
        }
    }
    set
}

fn broker_row(name: &str, address: &str, status: Option<&BrokerStatus>, limits: RateLimits) -> Vec<String> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let mut row = vec![name.to_owned(), host.to_owned(), port.to_owned()];
    match status {
        Some(status) => row.extend([
            status.alive.to_string(),
            time(status.last_start_ms),
            time(status.last_update_ms),
            status.error.clone(),
            status.version.clone(),
            status.running.to_string(),
            status.waiting.to_string(),
            size(status.memory.0),
            size(status.memory.1),
        ]),
        None => {
            let never = ["false", NONE, NONE, "not reached yet", "", "0", "0"].map(str::to_owned);
            row.extend(never.into_iter().chain([size(0), size(0)]));
        }
    }
    let clock = status.and_then(|status| status.clock_ahead_ms);
    row.extend([limits.upload.to_string(), limits.download.to_string()]);
    row.push(clock.map_or_else(|| NONE.to_owned(), |ahead| ahead.to_string()));
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;
    use coffer_proto::v1::Disk;

    #[test]
    fn a_backend_has_28_columns_and_sums_its_disks() {
        let state = sample::state();
        let placed = placed_replicas(&state);
        let backend = state.backends.values().next().unwrap();
        assert_eq!(placed[&backend.id], 7);
        let disk = |total, available, data| Disk {
            total_bytes: total,
            available_bytes: available,
            data_bytes: data,
            ..Disk::default()
        };
        let status = BackendStatus {
            alive: true,
            disks: vec![disk(1_000, 900, 10), disk(1_000, 100, 14)],
            ..BackendStatus::default()
        };
        let row = backend_row(backend, &status, 7);
        assert_eq!(row.len(), BACKEND_COLUMNS.len());
        let cell = |name: &str| row[BACKEND_COLUMNS.iter().position(|column| *column == name).unwrap()].as_str();
        assert_eq!((cell("Alive"), cell("TabletNum"), cell("NodeRole")), ("true", "7", "mix"));
        assert_eq!((cell("UsedPct"), cell("MaxDiskUsedPct")), ("50.00 %", "90.00 %"));
        assert_eq!((cell("DataUsedCapacity"), cell("TotalCapacity")), ("24.000 B", "1.953 KB"));
        assert_eq!(cell("LastHeartbeat"), "NULL");
        assert_eq!(backend_row(backend, &BackendStatus::default(), 0).len(), 28);
    }

    #[test]
    fn a_failed_disk_is_reported() {
        let (path, fault) = ("/d2".to_owned(), "data directory /d2: read-only".to_owned());
        let disk = Disk { path, fault, total_bytes: 0, ..Disk::default() };
        let status = BackendStatus { disks: vec![disk], ..BackendStatus::default() };
        let row = &disks(&status).rows[0];
        let cell = |at: usize| row[at].as_deref();
        assert_eq!((cell(0), cell(6), cell(9)), (Some("/d2"), Some("OFFLINE"), Some("data directory /d2: read-only")));
    }

    #[test]
    fn a_decommissioned_backend_shows_what_is_left_to_move() {
        let mut state = sample::state();
        let plain = BackendId(10_001);
        state.backends.get_mut(&plain).unwrap().decommissioned = true;
        let text = decommission_status(&state, plain, |_| true);
        assert!(text.starts_with("decommissioned, left to move: 7 tablets of tables; table 'db.t' has 2"), "{text}");
        let row = backend_row(&state.backends[&plain], &BackendStatus::default(), 7);
        assert_eq!(row[BACKEND_COLUMNS.iter().position(|column| *column == "SystemDecommissioned").unwrap()], "true");
        state.databases.clear();
        assert_eq!(decommission_status(&state, plain, |_| true), "decommissioned, left to move: nothing");
    }

    #[test]
    fn a_broker_has_every_column_whether_it_answered_or_not() {
        let (memory, clock_ahead_ms) = ((1 << 20, 4 << 20), Some(-7));
        let status = BrokerStatus { alive: true, waiting: 3, memory, clock_ahead_ms, ..BrokerStatus::default() };
        let limits = RateLimits { upload: 5, download: 0 };
        let row = broker_row("b", "h:8000", Some(&status), limits);
        assert_eq!(row.len(), BROKER_COLUMNS.len());
        assert_eq!(row[..4], ["b", "h", "8000", "true"].map(str::to_owned));
        assert_eq!(row[9..], ["3", "1.000 MB", "4.000 MB", "5", "0", "-7"].map(str::to_owned));
        assert_eq!(broker_row("b", "h:8000", None, limits).len(), BROKER_COLUMNS.len());
    }
}
