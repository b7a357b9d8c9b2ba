//! SHOW DYNAMIC PARTITION TABLES: each table's settings and the outcome of applying them.

use crate::exec::answer::RowSet;
use crate::exec::dynamic::Dynamics;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_schema::dynamic::spec;
use coffer_fe_schema::properties::show_allocation;
use coffer_fe_schema::text::{NONE, time};

pub(in crate::exec) fn show(
    state: &State,
    dynamics: &Dynamics,
    given: Option<&str>,
    current: Option<&str>,
    sees: impl Fn(&str, &str) -> bool,
) -> Result<RowSet> {
    let database = state.database_or_current(given, current)?;
    let mut set = RowSet::new([
        "TableName",
        "Enable",
        "TimeUnit",
        "Start",
        "End",
        "Prefix",
        "Buckets",
        "ReplicationNum",
        "ReplicaAllocation",
        "StartOf",
        "LastUpdateTime",
        "LastSchedulerTime",
        "State",
        "LastCreatePartitionMsg",
        "LastDropPartitionMsg",
        "ReservedHistoryPeriods",
    ]);
    let mut tables: Vec<&Table> = database.tables.values().collect();
    tables.sort_by(|left, right| left.name.cmp(&right.name));
    for table in tables.into_iter().filter(|table| sees(&database.name, &table.name)) {
        let Ok(Some(spec)) = spec::read(&table.properties) else { continue };
        let seen = dynamics.of(table.id);
        let good = seen.create_error.is_empty() && seen.drop_error.is_empty();
        let or_none = |text: &str| if text.is_empty() { NONE.to_owned() } else { text.to_owned() };
        let replicas = spec.replicas.or(table.new_replicas()).unwrap_or(1);
        set.push([
            table.name.clone(),
            spec.enable.to_string(),
            spec.unit_name().to_owned(),
            spec.start.unwrap_or(i64::from(i32::MIN)).to_string(),
            spec.end.to_string(),
            spec.prefix.clone(),
            spec.buckets.or(table.new_buckets()).unwrap_or(0).to_string(),
            replicas.to_string(),
            show_allocation(replicas),
            spec.start_of(),
            time(seen.updated_ms),
            time(seen.checked_ms),
            if good { "NORMAL" } else { "ERROR" }.to_owned(),
            or_none(&seen.create_error),
            or_none(&seen.drop_error),
            spec.reserved_text.clone(),
        ]);
    }
    Ok(set)
}
