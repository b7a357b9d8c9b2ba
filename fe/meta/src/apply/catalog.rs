//! Applies changes to databases and tables.

use crate::catalog::database::Database;
use crate::catalog::map::Map;
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::table::{FIRST_VERSION, Partition, Table, Tablet, key_names};
use crate::command::{NewPartition, NewTable, Outcome, Placement};
use crate::error::{self, Error, Result};
use crate::state::State;
use crate::{feature_version, limits};
use coffer_proto::ids::{DbId, PartitionId, TableId, TabletId};
use std::collections::BTreeMap;

pub(super) fn create_database(state: &mut State, name: &str) -> Result<Outcome> {
    if state.find_database(name).is_some() {
        return Err(error::database_exists(name));
    }
    if state.databases.len() >= limits::MAX_DATABASES {
        return Err(Error::limit(format!("the cluster has {} databases, which is the limit", limits::MAX_DATABASES)));
    }
    let id = DbId(state.take_id());
    state.databases.insert(id, Database::new(id, name));
    Ok(Outcome::Created(id.0))
}

pub(super) fn set_database(state: &mut State, db: DbId, properties: &BTreeMap<String, String>) -> Result<Outcome> {
    known_database_mut(state, db)?.merge_properties(properties);
    Ok(Outcome::Done)
}

pub(super) fn drop_database(state: &mut State, db: DbId) -> Result<Outcome> {
    check_no_running_job(state, known_database(state, db)?)?;
    state.databases.remove(&db);
    erase_recycled_children(state, db, None);
    state.transactions.retain(|_, transaction| transaction.db != db);
    state.remove_jobs(|job| job.database() == Some(db) && job.is_done());
    Ok(Outcome::Done)
}

/// When a database or table is dropped permanently, erase its now unrecoverable children from the recycle bin.
fn erase_recycled_children(state: &mut State, db: DbId, table: Option<TableId>) {
    if state.rules >= feature_version::WHOLE_BIN {
        state.bin.retain(|_, entry| match (&entry.what, table) {
            (Dropped::Partition { table: of, .. }, Some(table)) => *of != table,
            (_, Some(_)) => true,
            (what, None) => what.place().0 != db,
        });
    }
}

pub(super) fn check_no_running_job(state: &State, database: &Database) -> Result<()> {
    match state.running_job(database.id) {
        Some(job) => Err(Error::conflict(format!(
            "database '{}' is in use by job {} with label {}; wait for it or cancel it",
            database.name, job.id, job.label
        ))),
        None => Ok(()),
    }
}

pub(super) fn create_table(state: &mut State, new: &NewTable) -> Result<Outcome> {
    let database = known_database(state, new.db)?;
    if database.has(&new.name) {
        return Err(error::table_exists(&new.name));
    }
    check_name_not_restoring(state, new.db, &new.name)?;
    if database.tables.len() >= limits::MAX_TABLES_PER_DATABASE {
        let most = limits::MAX_TABLES_PER_DATABASE;
        return Err(Error::limit(format!("database '{}' has {most} tables, which is the limit", database.name)));
    }
    for partition in &new.partitions {
        check_placement(state, &partition.placement)?;
    }
    let id = TableId(state.take_id());
    let mut partitions = Map::new();
    for partition in &new.partitions {
        let made = make_partition(state, partition, new.now_ms);
        partitions.insert(made.id, made);
    }
    let table = Table {
        id,
        name: new.name.clone(),
        schema: new.schema.clone(),
        partition_columns: new.partition_columns.clone(),
        partitioning: new.partitioning,
        bucket_columns: new.bucket_columns.clone(),
        properties: new.properties.clone(),
        comment: new.comment.clone(),
        created_ms: new.now_ms,
        had_deletes: false,
        partitions,
    };
    known_database_mut(state, new.db)?.tables.insert(id, table);
    Ok(Outcome::Created(id.0))
}

pub(super) fn drop_table(state: &mut State, db: DbId, table: TableId) -> Result<Outcome> {
    let known = known_table(state, db, table)?;
    check_droppable(state, known)?;
    known_database_mut(state, db)?.tables.remove(&table);
    erase_recycled_children(state, db, Some(table));
    Ok(Outcome::Done)
}

pub(super) fn truncate(
    state: &mut State,
    db: DbId,
    table: TableId,
    partitions: &[(PartitionId, Placement)],
    now_ms: u64,
) -> Result<Outcome> {
    replace_with_empty(state, db, table, partitions, now_ms)?;
    forget_deletes(state, db, table).map(|()| Outcome::Done)
}

/// Replace partitions with empty ones that have new ids, so a load that is still open fails at commit.
pub(super) fn replace_with_empty(
    state: &mut State,
    db: DbId,
    table: TableId,
    partitions: &[(PartitionId, Placement)],
    now_ms: u64,
) -> Result<()> {
    let known = known_table(state, db, table)?;
    check_not_restoring(state, known)?;
    for (partition, placement) in partitions {
        let old = known.partitions.get(partition).ok_or_else(|| {
            Error::conflict(format!("partition {partition} of table '{}' is gone; try again", known.name))
        })?;
        if old.tablets.len() != placement.len() {
            return Err(Error::bug(format!("TRUNCATE of partition {} changes its buckets", old.name)));
        }
        check_placement(state, placement)?;
    }
    for (partition, placement) in partitions {
        let id = PartitionId(state.take_id());
        let tablets = make_tablets(state, placement);
        let known = known_table_mut(state, db, table)?;
        if let Some(old) = known.partitions.remove(partition) {
            let made = Partition {
                id,
                visible_version: FIRST_VERSION,
                visible_ms: now_ms,
                committed_version: FIRST_VERSION,
                tablets,
                ..old
            };
            known.partitions.insert(id, made);
        }
    }
    Ok(())
}

pub(super) fn set_properties(
    state: &mut State,
    db: DbId,
    table: TableId,
    properties: &BTreeMap<String, String>,
) -> Result<Outcome> {
    if let Some((_, known)) =
        state.table_by_id(db, table).filter(|_| state.rules >= feature_version::GUARDED_PROPERTIES)
    {
        check_not_restoring(state, known)?;
    }
    let known = known_table_mut(state, db, table)?;
    let mut merged = known.properties.clone();
    for (key, value) in properties {
        if value.is_empty() {
            merged.remove(key);
        } else {
            merged.insert(key.clone(), value.clone());
        }
    }
    if merged.len() > limits::MAX_PROPERTIES {
        return Err(Error::limit(format!(
            "table '{}' would have more than {} properties",
            known.name,
            limits::MAX_PROPERTIES
        )));
    }
    known.properties = merged;
    Ok(Outcome::Done)
}

pub(super) fn make_partition(state: &mut State, new: &NewPartition, now_ms: u64) -> Partition {
    Partition {
        id: PartitionId(state.take_id()),
        name: new.name.clone(),
        range: new.range.clone(),
        replication_num: new.replication_num,
        visible_version: FIRST_VERSION,
        visible_ms: now_ms,
        committed_version: FIRST_VERSION,
        tablets: make_tablets(state, &new.placement),
    }
}

fn make_tablets(state: &mut State, placement: &Placement) -> Vec<Tablet> {
    placement.iter().map(|replicas| Tablet { id: TabletId(state.take_id()), replicas: replicas.clone() }).collect()
}

pub(super) fn check_placement(state: &State, placement: &Placement) -> Result<()> {
    for replicas in placement {
        for (at, backend) in replicas.iter().enumerate() {
            if !state.backends.contains_key(backend) {
                return Err(Error::conflict(format!("backend {backend} was dropped meanwhile; try again")));
            }
            if replicas[..at].contains(backend) {
                return Err(Error::bug(format!("two replicas of one tablet on backend {backend}")));
            }
        }
        if replicas.is_empty() {
            return Err(Error::bug("a tablet without replicas"));
        }
    }
    Ok(())
}

/// Reject a change to a table that a restore will change or drop.
pub(super) fn check_not_restoring(state: &State, table: &Table) -> Result<()> {
    let state_of = format!("Table[{}]'s state(RESTORE) is not NORMAL. Do not allow doing ALTER ops", table.name);
    let mut running = state.restores.values().filter(|job| !job.state.is_over());
    if state.rules >= feature_version::GUARDED_CLEANING
        && let Some(job) = running.find(|job| job.options.drop_tables.contains(&table.id))
    {
        return Err(Error::conflict(format!(
            "{state_of}: restore job {} with label {} will drop it (clean_tables); cancel that to keep it",
            job.id, job.label
        )));
    }
    check_not_restore_target(state, table, &state_of)
}

pub(super) fn check_droppable(state: &State, table: &Table) -> Result<()> {
    check_not_restore_target(
        state,
        table,
        &format!("The table [{}]'s state is RESTORE, it cannot be dropped", table.name),
    )
}

fn check_not_restore_target(state: &State, table: &Table, what: &str) -> Result<()> {
    match state.restore_into(table.id) {
        Some(job) => Err(Error::conflict(format!(
            "{what}: it is being restored by job {} with label {}; wait for it or cancel it",
            job.id, job.label
        ))),
        None => Ok(()),
    }
}

/// Reject a table name that a running restore will create.
pub(super) fn check_name_not_restoring(state: &State, db: DbId, name: &str) -> Result<()> {
    match state.restore_creating(db, name) {
        Some(job) => Err(Error::conflict(format!(
            "Table name[{name}] is already used (in restoring): it is being created by restore job {} with label {}; wait for \
             it, or cancel the restore operation firstly",
            job.id, job.label
        ))),
        None => Ok(()),
    }
}

pub(super) fn known_database(state: &State, db: DbId) -> Result<&Database> {
    state.databases.get(&db).ok_or_else(|| error::unknown_database(&db.to_string()))
}

pub(super) fn known_database_mut(state: &mut State, db: DbId) -> Result<&mut Database> {
    state.databases.get_mut(&db).ok_or_else(|| error::unknown_database(&db.to_string()))
}

pub(super) fn known_table(state: &State, db: DbId, table: TableId) -> Result<&Table> {
    known_database(state, db)?.tables.get(&table).ok_or_else(|| error::unknown_table(&table.to_string()))
}

pub(super) fn known_table_mut(state: &mut State, db: DbId, table: TableId) -> Result<&mut Table> {
    known_database_mut(state, db)?.tables.get_mut(&table).ok_or_else(|| error::unknown_table(&table.to_string()))
}

/// After TRUNCATE, clear `had_deletes` if the table is empty, so that key columns may be renamed again. Its recycled
/// partitions keep the names that their DELETEs use; under earlier rules they prevent this.
pub(super) fn forget_deletes(state: &mut State, db: DbId, table: TableId) -> Result<()> {
    let known = known_table(state, db, table)?;
    let (keys, is_empty) =
        (key_names(&known.schema), known.partitions.values().all(|one| one.committed_version == FIRST_VERSION));
    let recycled = state.bin.iter().filter(|(_, entry)| entry.what.place().1 == Some(table));
    let mut recycled: Vec<PartitionId> = recycled.map(|(id, _)| PartitionId(*id)).collect();
    let needed = if recycled.is_empty() { feature_version::RECOVERY } else { feature_version::UNDO };
    if state.rules >= needed && is_empty && known.had_deletes {
        recycled.retain(|id| !state.history.delete_keys.contains_key(id));
        for id in recycled {
            state.history.delete_keys.insert(id, keys.clone());
        }
        known_table_mut(state, db, table)?.had_deletes = false;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::command::Command;
    use crate::error::ErrorKind;
    use coffer_proto::ids::BackendId;

    #[test]
    fn databases_are_created_and_dropped() {
        let mut sample = Sample::new();
        let twice = Command::CreateDatabase { name: "db".to_owned() };
        assert_eq!(sample.refused(&twice).number(), 1007);
        // Database names are case-sensitive.
        sample.create(&Command::CreateDatabase { name: "DB".to_owned() });
        let transaction = sample.begin("l");
        let job = sample.backup();
        let drop = Command::DropDatabase { db: sample.db };
        sample.refuses(&drop, ErrorKind::Conflict, "in use by job");
        let error = crate::catalog::job::JobError { kind: "CANCELLED".to_owned(), message: "user".to_owned() };
        sample.ok(&Command::CancelJob { job, error, now_ms: 1 });
        sample.ok(&drop);
        assert!(!sample.state.transactions.contains_key(&transaction));
        // The job still owns snapshots, so its record stays until they are cleaned up.
        assert!(sample.state.backups.contains_key(&job));
        sample.ok(&Command::JobCleaned { job });
        assert!(sample.state.backups.is_empty());
        sample.refuses(&drop, ErrorKind::NotFound, "Unknown database");
    }

    #[test]
    fn a_table_gets_unique_ids() {
        let sample = Sample::new();
        let table = sample.table();
        assert_eq!(table.partitions.len(), 2);
        let mut ids: Vec<u64> = table.tablets().map(|(_, tablet)| tablet.id.0).collect();
        ids.extend(table.partitions.keys().map(|id| id.0));
        ids.push(table.id.0);
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), 4 + 2 + 1);
        assert!(sample.state.next_id > ids[6]);
        assert!(table.partitions.values().all(|partition| partition.visible_version == FIRST_VERSION));
    }

    #[test]
    fn a_table_is_refused_when_its_name_or_place_is_taken() {
        let mut sample = Sample::new();
        assert_eq!(sample.refused(&Command::CreateTable(sample.new_table("t"))).number(), 1050);
        let mut elsewhere = sample.new_table("u");
        elsewhere.db = DbId(1);
        assert_eq!(sample.refused(&Command::CreateTable(elsewhere)).number(), 1049);
        for (placement, kind, text) in [
            (vec![vec![BackendId(1)]], ErrorKind::Conflict, "dropped meanwhile"),
            (vec![vec![sample.backends[0], sample.backends[0]]], ErrorKind::Bug, "two replicas"),
            (vec![vec![]], ErrorKind::Bug, "without replicas"),
        ] {
            let mut new = sample.new_table("u");
            new.partitions[1].placement = placement;
            sample.refuses(&Command::CreateTable(new), kind, text);
        }
    }

    #[test]
    fn dropping_a_table_releases_its_tablets() {
        let mut sample = Sample::new();
        assert_eq!(sample.state.claimed_tablets().len(), 4);
        let drop = Command::DropTable { db: sample.db, table: sample.table };
        sample.ok(&drop);
        assert!(sample.state.claimed_tablets().is_empty());
        assert_eq!(sample.refused(&drop).number(), 1051);
    }

    #[test]
    fn truncate_makes_new_partitions_and_tablets() {
        let mut sample = Sample::new();
        let old = sample.table().clone();
        let p1 = sample.partition("p1");
        let truncate = |partitions| Command::Truncate { db: sample.db, table: sample.table, partitions, now_ms: 9 };
        let command = truncate(vec![(p1, sample.placement())]);
        let wrong = truncate(vec![(p1, vec![vec![sample.backends[0]]])]);
        let gone = truncate(vec![(PartitionId(1), sample.placement())]);
        sample.refuses(&wrong, ErrorKind::Bug, "buckets");
        sample.refuses(&gone, ErrorKind::Conflict, "is gone");
        sample.ok(&command);
        let new = sample.table();
        assert_eq!(new.partitions.len(), 2);
        let (before, after) = (old.partition("p1").unwrap(), new.partition("p1").unwrap());
        assert!(before.id != after.id && before.range == after.range && before.tablets[0].id != after.tablets[0].id);
        assert_eq!(old.partition("p2"), new.partition("p2"));
    }

    #[test]
    fn properties_merge_and_an_empty_value_removes() {
        let mut sample = Sample::new();
        let (db, table) = (sample.db, sample.table);
        let set = |key: &str, value: &str| Command::SetProperties {
            db,
            table,
            properties: BTreeMap::from([(key.to_owned(), value.to_owned())]),
        };
        sample.ok(&set("colocate_with", "g"));
        assert_eq!(sample.table().properties.len(), 2);
        sample.ok(&set("colocate_with", ""));
        assert_eq!(sample.table().properties.len(), 1);
        let many = (0..limits::MAX_PROPERTIES).map(|n| (format!("k{n}"), "v".to_owned())).collect();
        sample.refuses(&Command::SetProperties { db, table, properties: many }, ErrorKind::Limit, "properties");
    }
}
