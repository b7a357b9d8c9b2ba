//! Places new partitions on the backends that are alive, for DDL and for loads that create partitions.

use coffer_fe_cluster::backends::Backends;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::NewPartition;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits;
use coffer_fe_meta::state::State;
use coffer_fe_schema::colocate;
use coffer_fe_schema::placement::{Places, too_few};
use coffer_table::KeyRange;

/// The live backends that are not being decommissioned, with their replica counts.
pub(crate) fn living(backends: &Backends, state: &State) -> Places {
    Places::living(state, |backend| backends.disk_space(backend))
}

pub(crate) fn check_buckets(buckets: u32) -> Result<()> {
    if buckets == 0 || buckets > limits::MAX_BUCKETS {
        return Err(Error::invalid(format!("the number of buckets is 1 to {}, not {buckets}", limits::MAX_BUCKETS)));
    }
    Ok(())
}

/// Assigns backends to the tablets of new partitions. A colocated table follows its group's placement.
pub(crate) fn place(
    database: &Database,
    table: &Table,
    made: Vec<(String, KeyRange)>,
    buckets: u32,
    replicas: u32,
    places: &mut Places,
) -> Result<Vec<NewPartition>> {
    check_buckets(buckets)?;
    let tablets = made.len().saturating_mul(buckets as usize);
    if tablets > limits::MAX_TABLETS_PER_STATEMENT {
        return Err(Error::limit(format!(
            "table '{}' would get {tablets} tablets at once, {} are allowed; add fewer partitions",
            table.name,
            limits::MAX_TABLETS_PER_STATEMENT
        )));
    }
    let colocated = colocate::group_of(table);
    let mut group = colocated.and_then(|group| colocate::places(database, group));
    if let Some(own) = table.new_buckets().filter(|own| colocated.is_some() && *own != buckets) {
        return Err(Error::invalid(format!("Colocate tables must have same bucket num: {buckets} should be {own}")));
    }
    let mut partitions = Vec::with_capacity(made.len());
    for (name, range) in made {
        let placement = match &group {
            Some(places) if places.len() != buckets as usize => {
                return Err(Error::invalid(format!("Colocate tables must have same bucket num: {}", places.len())));
            }
            Some(places) => places.clone(),
            None if replicas as usize > places.len() => return Err(too_few(replicas, places.len())),
            None => places.place(buckets, replicas)?,
        };
        let replicas = if group.is_some() { table.new_replicas().unwrap_or(replicas) } else { replicas };
        // In a new colocation group, the first partition's placement applies to all further partitions.
        if colocated.is_some() && group.is_none() {
            group = Some(placement.clone());
        }
        partitions.push(NewPartition { name, range: Some(range), replication_num: replicas, placement });
    }
    Ok(partitions)
}
