//! Partitions of an existing table: add, drop, rename, and place their replicas.

use super::{as_warning, ranges};
use crate::exec::answer::Answer;
use crate::exec::context::Context;
use crate::placement::{living, place};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::{Command, NewPartition};
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::error::{Error, Result, number};
use coffer_fe_meta::state::State;
use coffer_fe_schema::placement::too_few;
use coffer_fe_schema::properties;
use coffer_fe_sql::ast::AddPartitions;
use coffer_proto::ids::DbId;
use coffer_stdx::time::now_ms;
use coffer_table::KeyRange;

pub(super) async fn add(
    context: &Context,
    state: &State,
    database: &Database,
    table: &Table,
    add: &AddPartitions,
) -> Result<Answer> {
    let (db, id) = (database.id, table.id);
    refuse_dynamic(table)?;
    let existing = table.partition(&add.partition.name).filter(|_| add.if_not_exists);
    if let Some(existing) = existing {
        return Ok(as_warning(&same_name(&existing.name)));
    }
    let partitions = planned(context, state, database, table, add)?;
    let definition = Definition::AddPartitions { db, table: id, partitions, now_ms: now_ms() };
    context.meta.propose(Command::Define(definition)).await?;
    Ok(Answer::ok())
}

pub(super) async fn drop(
    context: &Context,
    database: &Database,
    table: &Table,
    name: &str,
    if_exists: bool,
    force: bool,
) -> Result<Answer> {
    let (db, id) = (database.id, table.id);
    refuse_dynamic(table)?;
    if table.partition_columns.is_empty() {
        let text = format!("Alter table [{}] failed. Not a partitioned table", table.name);
        return Err(Error::invalid(text));
    }
    let Some(found) = table.partition(name) else {
        let error = Error::not_found(format!("Error in list of partitions to {name}"));
        let error = error.numbered(number::NO_PARTITION);
        return if if_exists { Ok(as_warning(&error)) } else { Err(error) };
    };
    let partition = found.id;
    if !force {
        super::wait_for_visible_loads(context, db, Some(id), Some(partition)).await;
    }
    let definition = Definition::DropPartition { db, table: id, partition, recycle_ms: (!force).then(now_ms) };
    context.meta.propose(Command::Define(definition)).await?;
    Ok(Answer::ok())
}

pub(super) fn renamed(db: DbId, table: &Table, name: &str, to: &str) -> Result<Definition> {
    let found = table.partition(name).map(|partition| partition.id);
    if found.is_none() && !table.partition_columns.is_empty() {
        return Err(Error::not_found(format!("Partition[{name}] does not exists")));
    }
    let partition = found.unwrap_or(coffer_proto::ids::PartitionId(0));
    Ok(Definition::RenamePartition { db, table: table.id, partition, name: to.to_owned() })
}

/// The command that raises the replica count of the named partitions, or of all. Needs that many live backends.
pub(super) fn more_replicas(
    context: &Context,
    state: &State,
    db: DbId,
    table: &Table,
    names: &[String],
    replicas: u32,
) -> Result<Definition> {
    let alive = living(&context.backends, state).len();
    if replicas as usize > alive {
        return Err(too_few(replicas, alive));
    }
    let partitions = super::chosen_partitions(table, names)?.into_iter().map(|partition| partition.id).collect();
    Ok(Definition::SetReplicas { db, table: table.id, partitions, replication_num: replicas })
}

fn same_name(partition: &str) -> Error {
    Error::already_exists(format!("Duplicate partition name {partition}")).numbered(number::SAME_PARTITION)
}

/// Refuses manual partition changes on a table with dynamic partitions.
fn refuse_dynamic(table: &Table) -> Result<()> {
    if !crate::exec::dynamic::is_on(&table.properties) {
        return Ok(());
    }
    Err(Error::invalid(
        "Cannot add/drop partition on a Dynamic Partition Table, Use command `ALTER TABLE tbl_name SET \
         (\"dynamic_partition.enable\" = \"false\")` firstly.",
    ))
}

fn planned(
    context: &Context,
    state: &State,
    database: &Database,
    table: &Table,
    add: &AddPartitions,
) -> Result<Vec<NewPartition>> {
    if table.partition_columns.is_empty() {
        return Err(Error::invalid("Only support adding partition to range and list partitioned table"));
    }
    if !add.partition.name.is_empty() && table.partition(&add.partition.name).is_some() {
        return Err(same_name(&add.partition.name));
    }
    let existing: Vec<(String, KeyRange)> = table
        .partitions
        .values()
        .filter_map(|partition| Some((partition.name.clone(), partition.range.clone()?)))
        .collect();
    let kinds = table.partition_kinds();
    let defs = std::slice::from_ref(&add.partition);
    let made = ranges::added(defs, table.partitioning.list, &existing, &kinds)?;
    let buckets = buckets(table, add, context.config.default_buckets.get_u32())?;
    let own = properties::for_partition(&add.partition.properties)?;
    let mut places = living(&context.backends, state);
    let replicas = own.or(table.new_replicas()).unwrap_or(1);
    place(database, table, made, buckets, replicas, &mut places)
}

fn buckets(table: &Table, add: &AddPartitions, default: u32) -> Result<u32> {
    if let Some(columns) = &add.bucket_columns {
        let same = columns.len() == table.bucket_columns.len()
            && columns.iter().zip(&table.bucket_columns).all(|(new, old)| new.eq_ignore_ascii_case(old));
        if !same {
            return Err(Error::invalid(format!(
                "Cannot assign hash distribution with different distribution cols. new is: [{}] default is: [{}]",
                columns.join(", "),
                table.bucket_columns.join(", ")
            )));
        }
    }
    Ok(add.buckets.or(table.new_buckets()).unwrap_or(default))
}
