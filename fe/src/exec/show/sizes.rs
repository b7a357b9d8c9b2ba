//! SHOW DATA, SHOW TABLE STATUS and ADMIN SHOW REPLICA: catalog data combined with the latest backend reports.

use crate::exec::answer::RowSet;
use crate::exec::ddl::chosen_partitions;
use crate::exec::filter::{self, chooser};
use coffer_fe_cluster::backends::{Backends, Replica};
use coffer_fe_meta::account::Rights;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table, Tablet};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::{share, size, time};
use coffer_fe_sql::ast::{ObjectName, RowCondition, RowFilter};
use coffer_proto::ids::BackendId;
use std::collections::BTreeMap;

/// Placeholder for the quota that Doris and StarRocks show. Coffer has no quotas.
const QUOTA_BYTES: u64 = 1 << 60;

#[derive(Debug, Clone, Copy, Default)]
struct Sums {
    rows: u64,
    /// Size counting one replica per tablet.
    bytes: u64,
    /// Size of all replicas.
    replica_bytes: u64,
    replicas: u64,
    updated_ms: u64,
}

fn sums(table: &Table, backends: &Backends) -> Sums {
    let mut sums = Sums::default();
    for partition in table.partitions.values() {
        let found = backends.tablet_sums(&partition.tablets);
        sums.rows += found.rows;
        sums.bytes += found.bytes;
        sums.replica_bytes += found.replica_bytes;
        sums.replicas += partition.tablets.iter().map(|tablet| tablet.replicas.len() as u64).sum::<u64>();
        sums.updated_ms = sums.updated_ms.max(partition.visible_ms);
    }
    sums
}

/// SHOW DATA, for all tables of a database or for one table.
pub(in crate::exec) fn data(
    state: &State,
    backends: &Backends,
    rights: &Rights<'_>,
    current: Option<&str>,
    table: Option<&ObjectName>,
    wanted: &RowFilter,
) -> Result<RowSet> {
    if let Some(name) = table {
        let (_, table) = state.table(name, current)?;
        let sums = sums(table, backends);
        let mut set = RowSet::new(["TableName", "IndexName", "Size", "ReplicaCount", "RowCount", "RemoteSize"]);
        let (bytes, replicas) = (size(sums.replica_bytes), sums.replicas.to_string());
        let rows = sums.rows.to_string();
        set.push([table.name.clone(), table.name.clone(), bytes.clone(), replicas.clone(), rows, size(0)]);
        set.push([String::new(), "Total".to_owned(), bytes, replicas, String::new(), size(0)]);
        return Ok(set);
    }
    let database = state.database_or_current(None, current)?;
    let mut tables: Vec<&Table> = database.tables.values().collect();
    tables.retain(|table| rights.sees_table(&database.name, &table.name));
    tables.sort_by(|left, right| left.name.cmp(&right.name));
    let mut total = Sums::default();
    let mut set = RowSet::new(["TableName", "Size", "ReplicaCount", "RemoteSize"]);
    for table in tables {
        let sums = sums(table, backends);
        total.replica_bytes += sums.replica_bytes;
        total.replicas += sums.replicas;
        set.push([table.name.clone(), size(sums.replica_bytes), sums.replicas.to_string(), size(0)]);
    }
    let mut set = filter::apply(set, wanted)?;
    let left = QUOTA_BYTES.saturating_sub(total.replica_bytes);
    let quota = (1_u64 << 30).to_string();
    set.push(["Total".to_owned(), size(total.replica_bytes), total.replicas.to_string(), size(0)]);
    set.push(["Quota".to_owned(), size(QUOTA_BYTES), quota, String::new()]);
    set.push(["Left".to_owned(), size(left), ((1_u64 << 30) - total.replicas).to_string(), String::new()]);
    Ok(set)
}

const STATUS_COLUMNS: [&str; 18] = [
    "Name",
    "Engine",
    "Version",
    "Row_format",
    "Rows",
    "Avg_row_length",
    "Data_length",
    "Max_data_length",
    "Index_length",
    "Data_free",
    "Auto_increment",
    "Create_time",
    "Update_time",
    "Check_time",
    "Collation",
    "Checksum",
    "Create_options",
    "Comment",
];

pub(in crate::exec) fn table_status(
    state: &State,
    backends: &Backends,
    rights: &Rights<'_>,
    database: Option<&str>,
    pattern: Option<&str>,
    conditions: &[RowCondition],
) -> Result<RowSet> {
    let mut set = RowSet::new(STATUS_COLUMNS);
    let name = database.ok_or_else(coffer_fe_meta::error::no_database)?;
    if crate::exec::names::is_system_database(name) {
        return Ok(set);
    }
    let database = state.database(name)?;
    let is_wanted = chooser(pattern);
    let sees = |table: &str| rights.sees_table(name, table) && is_wanted(table);
    let some = |text: &str| Some(text.to_owned());
    for table in database.tables.values().filter(|table| sees(&table.name)) {
        let sums = sums(table, backends);
        let mut row = vec![None; STATUS_COLUMNS.len()];
        (row[0], row[1]) = (some(&table.name), some("OLAP"));
        row[4] = Some(sums.rows.to_string());
        row[5] = Some(sums.bytes.checked_div(sums.rows).unwrap_or(0).to_string());
        row[6] = Some(sums.bytes.to_string());
        (row[11], row[12]) = (Some(time(table.created_ms)), Some(time(sums.updated_ms)));
        (row[14], row[17]) = (some("utf8mb4_0900_bin"), some(&table.comment));
        set.rows.push(row);
    }
    for view in database.views.values().filter(|view| sees(&view.name)) {
        let mut row = vec![None; STATUS_COLUMNS.len()];
        (row[0], row[1]) = (some(&view.name), some("View"));
        (row[11], row[14]) = (Some(time(view.created_ms)), some("utf8mb4_0900_bin"));
        row[17] = if view.comment.is_empty() { some("VIEW") } else { some(&view.comment) };
        set.rows.push(row);
    }
    set.rows.sort();
    filter::apply(set, &RowFilter { conditions: conditions.to_vec(), ..RowFilter::default() })
}

/// ADMIN SHOW REPLICA STATUS: a row per replica.
pub(in crate::exec) fn replica_status(
    state: &State,
    backends: &Backends,
    name: &ObjectName,
    current: Option<&str>,
    partitions: &[String],
    wanted: &RowFilter,
) -> Result<RowSet> {
    let (_, table) = state.table(name, current)?;
    let mut set = RowSet::new([
        "TabletId",
        "ReplicaId",
        "BackendId",
        "Version",
        "LastFailedVersion",
        "LastSuccessVersion",
        "CommittedVersion",
        "SchemaHash",
        "VersionNum",
        "IsBad",
        "State",
        "Status",
    ]);
    for partition in chosen_partitions(table, partitions)? {
        for tablet in &partition.tablets {
            for backend in &tablet.replicas {
                let known = state.backends.contains_key(backend);
                set.push(status_row(backends, known, partition, tablet, *backend));
            }
        }
    }
    filter::apply(set, wanted)
}

fn status_row(
    backends: &Backends,
    known: bool,
    partition: &Partition,
    tablet: &Tablet,
    backend: BackendId,
) -> [String; 12] {
    let stat = backends.tablet_stat(tablet.id, backend);
    let version = stat.as_ref().map_or(FIRST_VERSION, |stat| stat.version);
    let bad = stat.as_ref().is_some_and(|stat| stat.bad);
    let found = backends.look(|replica| replica(tablet.id, backend));
    let behind = version < partition.visible_version;
    let status = match found {
        // The backend was dropped, so the replica awaits replacement.
        _ if !known => "MISSING",
        _ if !backends.alive(backend) => "DEAD",
        Replica::Bad => "BAD",
        Replica::Missing if partition.visible_version > FIRST_VERSION => "MISSING",
        Replica::At(_) if behind => "VERSION_ERROR",
        Replica::Unknown | Replica::Missing | Replica::At(_) => "OK",
    };
    [
        tablet.id.to_string(),
        tablet.id.to_string(),
        backend.to_string(),
        version.to_string(),
        if behind { partition.visible_version.to_string() } else { "-1".to_owned() },
        version.to_string(),
        partition.committed_version.to_string(),
        "0".to_owned(),
        stat.as_ref().map_or(0, |stat| stat.version_count).to_string(),
        bad.to_string(),
        "NORMAL".to_owned(),
        status.to_owned(),
    ]
}

/// ADMIN SHOW REPLICA DISTRIBUTION: a row per backend.
pub(in crate::exec) fn replica_distribution(
    state: &State,
    backends: &Backends,
    name: &ObjectName,
    current: Option<&str>,
    partitions: &[String],
) -> Result<RowSet> {
    let (_, table) = state.table(name, current)?;
    let mut held: BTreeMap<BackendId, (u64, u64)> = state.backends.keys().map(|backend| (*backend, (0, 0))).collect();
    for partition in chosen_partitions(table, partitions)? {
        for tablet in &partition.tablets {
            for backend in &tablet.replicas {
                let bytes = backends.tablet_stat(tablet.id, *backend).map_or(0, |stat| stat.bytes);
                let (count, sum) = held.entry(*backend).or_default();
                (*count, *sum) = (*count + 1, *sum + bytes);
            }
        }
    }
    let (replicas, bytes) = held.values().fold((0, 0), |(count, sum), (c, s)| (count + c, sum + s));
    let mut set =
        RowSet::new(["BackendId", "ReplicaNum", "ReplicaSize", "NumGraph", "NumPercent", "SizeGraph", "SizePercent"]);
    let graph = |part: u64, whole: u64| ">".repeat((part * 100).checked_div(whole).unwrap_or(0) as usize);
    for (backend, (count, sum)) in held {
        set.push([
            backend.to_string(),
            count.to_string(),
            size(sum),
            graph(count, replicas),
            share(count, replicas),
            graph(sum, bytes),
            share(sum, bytes),
        ]);
    }
    Ok(set)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;
    use coffer_fe_cluster::config::Config;
    use coffer_fe_meta::account::Who;
    use std::sync::Arc;

    #[test]
    fn sizes_and_replicas_have_the_known_columns() {
        let (state, backends) = (sample::state(), Backends::disconnected(Arc::new(Config::default())));
        let root = Who { user: "root".to_owned(), ..Default::default() };
        let rights = state.rights(&root).unwrap();
        let t = ObjectName { database: None, name: "t".to_owned() };
        let all = RowFilter::default();
        let set = data(&state, &backends, &rights, Some("db"), None, &all).unwrap();
        let names: Vec<&str> = set.rows.iter().map(|row| row[0].as_deref().unwrap()).collect();
        assert_eq!(names, ["plain", "t", "Total", "Quota", "Left"]);
        assert_eq!(set.rows[2][2].as_deref(), Some("13"));
        let set = data(&state, &backends, &rights, Some("db"), Some(&t), &all).unwrap();
        assert_eq!((set.rows.len(), set.rows[0][3].as_deref()), (2, Some("12")));
        let set = table_status(&state, &backends, &rights, Some("db"), Some("t%"), &[]).unwrap();
        assert_eq!((set.rows.len(), set.rows[0].len()), (1, 18));
        let set = replica_status(&state, &backends, &t, Some("db"), &["p1".to_owned()], &all).unwrap();
        assert!(set.rows.len() == 4 && set.rows.iter().all(|row| row[11].as_deref() == Some("DEAD")));
        let set = replica_distribution(&state, &backends, &t, Some("db"), &[]).unwrap();
        assert_eq!(set.rows.len(), 2);
        assert_eq!((set.rows[0][1].as_deref(), set.rows[0][4].as_deref()), (Some("6"), Some("50.00 %")));
    }
}
