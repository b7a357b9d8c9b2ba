//! RECOVER: bring a database, table, view or partition back from the recycle bin.

use super::catalog::{
    check_name_not_restoring, check_not_restoring, known_database, known_database_mut, known_table, known_table_mut,
};
use super::partition::{duplicate, set_table_name};
use super::recycle_bin::{inherit_auto_increment, put, unpublished_loads_error, unpublished_partitions};
use super::{legacy, transaction, view};
use crate::catalog::database::Database;
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::table::{Partition, Table};
use crate::catalog::view::View;
use crate::command::Outcome;
use crate::definition::NewTexts;
use crate::error::{self, Error, Result};
use crate::state::State;
use crate::{feature_version, limits};
use coffer_proto::ids::{DbId, PartitionId, TableId};

pub(super) fn recover(
    state: &mut State,
    id: u64,
    name: Option<&str>,
    views: Option<&NewTexts>,
    now_ms: u64,
) -> Result<Outcome> {
    views.map_or(Ok(()), |views| view::check_texts(state, views))?;
    let entry = state.bin.get(&id).cloned();
    let entry = entry.ok_or_else(|| Error::not_found(format!("nothing in the recycle bin has the id {id}")))?;
    check_copied(state, id)?;
    let behind = unpublished_partitions(&entry.what);
    match entry.what {
        Dropped::Database(database) => recover_database(state, database, name)?,
        Dropped::Table { db, table } => recover_table(state, db, table, name)?,
        Dropped::Partition { db, table, partition } => {
            let partition_id = partition.id;
            if let Some(keys) = state.history.renamed_keys(known_table(state, db, table)?, partition_id) {
                return Err(Error::conflict(format!(
                    "Cannot recover the partition: its DELETEs use the key columns ({}); rename them back first",
                    keys.join(", ")
                )));
            }
            // Log entries from earlier builds have `now_ms` 0, and must not swap partitions when they are replayed.
            if now_ms > 0 && known_table(state, db, table)?.partition_columns.is_empty() {
                exchange(state, db, table, partition, name, now_ms)?;
            } else {
                recover_partition(state, db, table, partition, name)?;
            }
            if state.history.delete_keys.remove(&partition_id).is_some() {
                known_table_mut(state, db, table)?.had_deletes = true;
            }
        }
        Dropped::View { db, view } => recover_view(state, db, view, name)?,
    }
    state.bin.remove(&id);
    transaction::reopen_for_recovered(state, &behind);
    views.into_iter().for_each(|views| view::write_texts(state, views));
    Ok(Outcome::Done)
}

/// Recovers a partition, and moves the one that has its name to the recycle bin. Does both or neither.
pub(super) fn swap_partition(state: &mut State, db: DbId, table: TableId, id: PartitionId, now_ms: u64) -> Result<()> {
    let known = known_table(state, db, table)?;
    let current = state.bin.get(&id.0).and_then(|entry| known.partition(entry.what.name()));
    let Some(partition) = current.filter(|_| !known.partition_columns.is_empty()).cloned() else {
        return recover(state, id.0, None, None, now_ms).map(drop);
    };
    if !partition.is_settled() {
        return Err(unpublished_loads_error("partition", &partition.name));
    }
    let mut next = state.clone();
    known_table_mut(&mut next, db, table)?.partitions.remove(&partition.id);
    // Recover first, so that the limit on same-named entries cannot evict the wanted one.
    recover(&mut next, id.0, None, None, now_ms)?;
    put(&mut next, Dropped::Partition { db, table, partition }, now_ms);
    *state = next;
    Ok(())
}

/// Refuses to recover what an INSERT OVERWRITE replaced before the backends have made that copy.
fn check_copied(state: &State, entry: u64) -> Result<()> {
    let mut overwrites =
        state.history.recycled.iter().filter(|(_, copies)| copies.values().any(|copy| copy.0 == entry));
    let pending = overwrites.find_map(|(id, _)| state.transactions.get(id).filter(|load| !load.state.is_over()));
    pending.map_or(Ok(()), |load| Err(Error::conflict(format!(
        "Cannot recover the partition: the INSERT OVERWRITE with label {} is not visible yet; see SHOW BACKENDS, and retry",
        load.label
    ))))
}

fn recover_database(state: &mut State, mut database: Database, name: Option<&str>) -> Result<()> {
    if let Some(name) = name {
        name.clone_into(&mut database.name);
    }
    if state.find_database(&database.name).is_some() {
        return Err(error::database_exists(&database.name));
    }
    if state.databases.len() >= limits::MAX_DATABASES {
        return Err(Error::limit(format!("the cluster has {} databases, which is the limit", limits::MAX_DATABASES)));
    }
    state.databases.insert(database.id, database);
    Ok(())
}

fn recover_table(state: &mut State, db: DbId, mut table: Table, name: Option<&str>) -> Result<()> {
    if let Some(name) = name {
        set_table_name(&mut table, name);
    }
    let database = known_database(state, db)?;
    if database.has(&table.name) {
        return Err(error::table_exists(&table.name));
    }
    check_name_not_restoring(state, db, &table.name)?;
    check_table_limit(database)?;
    inherit_auto_increment(state, db, &mut table);
    known_database_mut(state, db)?.tables.insert(table.id, table);
    Ok(())
}

fn recover_view(state: &mut State, db: DbId, mut view: View, name: Option<&str>) -> Result<()> {
    if let Some(name) = name {
        name.clone_into(&mut view.name);
    }
    let database = known_database(state, db)?;
    if database.has(&view.name) {
        return Err(error::table_exists(&view.name));
    }
    check_name_not_restoring(state, db, &view.name)?;
    check_table_limit(database)?;
    known_database_mut(state, db)?.views.insert(view.id, view);
    Ok(())
}

fn check_table_limit(database: &Database) -> Result<()> {
    if database.tables.len() + database.views.len() < limits::MAX_TABLES_PER_DATABASE {
        return Ok(());
    }
    let most = limits::MAX_TABLES_PER_DATABASE;
    Err(Error::limit(format!("database '{}' has {most} tables, which is the limit", database.name)))
}

/// Recover the partition of an unpartitioned table. Such a table always has exactly one, so its current partition moves
/// to the recycle bin in exchange for `partition`, which a restore had replaced.
fn exchange(
    state: &mut State,
    db: DbId,
    table: TableId,
    mut partition: Partition,
    name: Option<&str>,
    now_ms: u64,
) -> Result<()> {
    let known = known_table(state, db, table)?;
    check_not_restoring(state, known)?;
    if name.is_some() {
        return Err(Error::invalid(format!(
            "table '{0}' has no partitions, so AS cannot be used: RECOVER PARTITION without AS swaps the recovered \
             data with the table's current data",
            known.name
        )));
    }
    if state.rules < feature_version::WHOLE_BIN {
        legacy::check_no_unpublished_load(known)?;
    }
    known.name.clone_into(&mut partition.name);
    let now: Vec<Partition> = known.partitions.values().cloned().collect();
    // Remove the recovered entry first, so that it does not count against the limit on same-named entries.
    state.bin.remove(&partition.id.0);
    let known = known_table_mut(state, db, table)?;
    known.partitions.clear();
    known.partitions.insert(partition.id, partition);
    now.into_iter().for_each(|partition| put(state, Dropped::Partition { db, table, partition }, now_ms));
    Ok(())
}

fn recover_partition(
    state: &mut State,
    db: DbId,
    table: TableId,
    mut partition: Partition,
    name: Option<&str>,
) -> Result<()> {
    let known = known_table(state, db, table)?;
    check_not_restoring(state, known)?;
    if let Some(name) = name {
        name.clone_into(&mut partition.name);
    }
    if known.partition(&partition.name).is_some() {
        let mut error = duplicate(&partition.name);
        if name.is_none() {
            error =
                Error::already_exists(format!("partition[{}] already exist in table[{}]", partition.name, known.name))
                    .numbered(error.number());
        }
        return Err(error);
    }
    let clashes = |other: &&Partition| match (&other.range, &partition.range) {
        (Some(other), Some(range)) => other.overlaps(range),
        (None, _) | (_, None) => true,
    };
    if let Some(other) = known.partitions.values().find(clashes) {
        return Err(Error::conflict(format!(
            "Can not recover partition[{}]. Partition item conflict with partition[{}]",
            partition.name, other.name
        )));
    }
    if known.partitions.len() >= limits::MAX_PARTITIONS_PER_TABLE {
        let most = limits::MAX_PARTITIONS_PER_TABLE;
        return Err(Error::limit(format!("table '{}' has {most} partitions, which is the limit", known.name)));
    }
    known_table_mut(state, db, table)?.partitions.insert(partition.id, partition);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::command::Command;
    use crate::definition::Definition;
    use crate::error::ErrorKind;
    use coffer_proto::ids::PartitionId;

    fn define(definition: Definition) -> Command {
        Command::Define(definition)
    }

    fn recover(entry: u64, name: Option<&str>) -> Command {
        define(Definition::Recover { entry, name: name.map(str::to_owned), now_ms: 77, views: None })
    }

    #[test]
    fn a_table_comes_back_as_it_was_unless_its_name_is_taken() {
        let mut sample = Sample::new();
        let (db, table) = (sample.db, sample.table);
        let before = sample.table().clone();
        let load = sample.begin("l");
        sample.ok(&define(Definition::RecycleTable { db, table, now_ms: 50 }));
        assert!(sample.state.databases[&db].tables.is_empty());
        assert_eq!(sample.state.claimed_tablets().len(), 4);
        let new = sample.new_table("t");
        sample.create(&Command::CreateTable(new));
        assert_eq!(sample.refused(&recover(table.0, None)).number(), 1050);
        sample.ok(&recover(table.0, Some("old")));
        let back = sample.table();
        assert_eq!((back.name.as_str(), &back.partitions), ("old", &before.partitions));
        assert!(sample.state.bin.is_empty());
        // A load that stayed open during the drop can still commit.
        let p1 = sample.partition("p1");
        let commit = Command::CommitTransaction {
            transaction: load,
            partitions: vec![p1],
            rows: 1,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 1,
        };
        sample.ok(&commit);
        sample.refuses(&recover(table.0, None), ErrorKind::NotFound, "nothing in the recycle bin");
    }

    #[test]
    fn a_partition_is_recovered_unless_it_conflicts() {
        let mut sample = Sample::new();
        let (db, table, p1) = (sample.db, sample.table, sample.partition("p1"));
        let drop = |partition| define(Definition::DropPartition { db, table, partition, recycle_ms: Some(1) });
        sample.ok(&drop(p1));
        sample.ok(&recover(p1.0, None));
        assert_eq!(sample.partition("p1"), p1);
        sample.ok(&drop(p1));
        let p2 = sample.partition("p2");
        sample.ok(&define(Definition::RenamePartition { db, table, partition: p2, name: "p1".to_owned() }));
        sample.refuses(&recover(p1.0, None), ErrorKind::AlreadyExists, "partition[p1] already exist in table[t]");
        sample.ok(&recover(p1.0, Some("p0")));
        assert_eq!(sample.partition("p0"), p1);
        sample.ok(&drop(p1));
        let range = sample.state.bin[&p1.0].what.tablets().count();
        assert_eq!(range, 2);
        let Dropped::Partition { partition, .. } = sample.state.bin[&p1.0].what.clone() else { panic!() };
        let new = crate::command::NewPartition {
            name: "new".to_owned(),
            range: partition.range,
            replication_num: 2,
            placement: sample.placement(),
        };
        sample.ok(&define(Definition::AddPartitions { db, table, partitions: vec![new], now_ms: 1 }));
        sample.refuses(&recover(p1.0, None), ErrorKind::Conflict, "Partition item conflict with partition[new]");
    }

    #[test]
    fn a_permanent_drop_leaves_no_unrecoverable_bin_entries() {
        let mut sample = Sample::new();
        let (db, table, p1) = (sample.db, sample.table, sample.partition("p1"));
        sample.ok(&define(Definition::DropPartition { db, table, partition: p1, recycle_ms: Some(1) }));
        let other = sample.new_table("other");
        let Outcome::Created(other) = sample.ok(&Command::CreateTable(other)) else { panic!("no id") };
        sample.ok(&define(Definition::RecycleTable { db, table: TableId(other), now_ms: 1 }));
        assert_eq!(sample.state.bin.len(), 2);
        sample.ok(&Command::DropTable { db, table });
        assert_eq!(sample.state.bin.keys().copied().collect::<Vec<_>>(), [other]);
        sample.ok(&Command::DropDatabase { db });
        assert!(sample.state.bin.is_empty() && sample.state.claimed_tablets().is_empty());
    }

    #[test]
    fn the_data_of_a_table_without_partitions_is_exchanged() {
        let mut sample = Sample::new();
        let db = sample.db;
        let mut new = sample.new_table("plain");
        new.partition_columns.clear();
        new.partitions.truncate(1);
        (new.partitions[0].name, new.partitions[0].range) = ("plain".to_owned(), None);
        let table = TableId(sample.create(&Command::CreateTable(new)));
        let only = |sample: &Sample| -> Partition {
            let mut all = sample.state.databases[&db].tables[&table].partitions.values();
            let first = all.next().unwrap().clone();
            assert!(all.next().is_none());
            first
        };
        let now = only(&sample);
        let restored_over = Partition { id: PartitionId(7), name: "before".to_owned(), ..now.clone() };
        put(&mut sample.state, Dropped::Partition { db, table, partition: restored_over }, 5);
        sample.refuses(&recover(7, Some("old")), ErrorKind::Invalid, "has no partitions");
        let earlier = define(Definition::Recover { entry: 7, name: None, now_ms: 0, views: None });
        sample.refuses(&earlier, ErrorKind::Conflict, "Partition item conflict");
        sample.ok(&recover(7, None));
        assert_eq!((only(&sample).id.0, only(&sample).name.as_str()), (7, "plain"));
        assert_eq!(sample.state.bin.keys().copied().collect::<Vec<_>>(), [now.id.0]);
        assert_eq!(sample.state.bin[&now.id.0].dropped_ms, 77);
        // Exchange the partitions back.
        sample.ok(&recover(now.id.0, None));
        assert_eq!(only(&sample), now);
        // The exchange also works with an unpublished load, which the partition keeps.
        let known = known_table_mut(&mut sample.state, db, table).unwrap();
        known.partitions.values_mut().for_each(|partition| partition.committed_version += 1);
        let loading = only(&sample);
        sample.ok(&recover(7, None));
        sample.ok(&recover(now.id.0, None));
        assert_eq!(only(&sample), loading);
    }

    #[test]
    fn a_view_comes_back_where_its_name_is_free() {
        let mut sample = Sample::new();
        let db = sample.db;
        let view = View {
            id: TableId(0),
            name: "v".to_owned(),
            columns: Vec::new(),
            query: "SELECT 1".to_owned(),
            comment: String::new(),
            created_ms: 1,
        };
        let create = define(Definition::CreateView(crate::definition::NewView { db, view, replace: false }));
        let first = sample.create(&create);
        let drop = |view| define(Definition::DropView { db, view: TableId(view), recycle_ms: Some(3) });
        sample.ok(&drop(first));
        let second = sample.create(&create);
        assert_eq!(sample.refused(&recover(first, None)).number(), 1050);
        sample.ok(&recover(first, Some("w")));
        assert_eq!(sample.state.databases[&db].view("w").unwrap().id.0, first);
        sample.ok(&drop(second));
        assert_eq!(sample.state.bin[&second].what.kind(), "View");
        assert!(sample.state.bin[&second].what.tablets().next().is_none());
    }

    #[test]
    fn a_database_is_recovered_with_all_its_contents() {
        let mut sample = Sample::new();
        let db = sample.db;
        sample.begin("l");
        let job = sample.backup();
        let drop = define(Definition::RecycleDatabase { db, now_ms: 1 });
        sample.refuses(&drop, ErrorKind::Conflict, "in use by job");
        let error = crate::catalog::job::JobError { kind: "CANCELLED".to_owned(), message: "user".to_owned() };
        sample.ok(&Command::CancelJob { job, error, now_ms: 1 });
        sample.ok(&drop);
        assert!(sample.state.databases.is_empty() && sample.state.transactions.len() == 1);
        sample.create(&Command::CreateDatabase { name: "db".to_owned() });
        assert_eq!(sample.refused(&recover(db.0, None)).number(), 1007);
        sample.ok(&recover(db.0, Some("again")));
        assert_eq!(sample.table().partitions.len(), 2);
        sample.ok(&Command::JobCleaned { job });
        sample.ok(&drop);
        // An erase planned before the database was recovered and dropped again does not remove the new bin entry.
        sample.ok(&define(Definition::Erase { entries: vec![db.0], upto_ms: Some(0) }));
        assert_eq!(sample.state.bin.len(), 1);
        sample.ok(&define(Definition::Erase { entries: vec![db.0, 1], upto_ms: Some(1) }));
        assert!(sample.state.bin.is_empty() && sample.state.transactions.is_empty());
        assert!(sample.state.claimed_tablets().is_empty());
    }

    #[test]
    fn same_named_entries_are_kept_and_the_oldest_and_newest_survive_the_limit() {
        let mut sample = Sample::new();
        let db = sample.db;
        let view = |id| View {
            id: TableId(id),
            name: "v".to_owned(),
            columns: Vec::new(),
            query: "SELECT 1".to_owned(),
            comment: String::new(),
            created_ms: 0,
        };
        let most = limits::MAX_NAMESAKES_IN_BIN as u64;
        for id in 1..=most {
            put(&mut sample.state, Dropped::View { db, view: view(id) }, id);
            assert_eq!(sample.state.bin.len() as u64, id);
        }
        for id in most + 1..=most + 10 {
            put(&mut sample.state, Dropped::View { db, view: view(id) }, id);
        }
        let kept: Vec<u64> = sample.state.bin.keys().copied().collect();
        assert_eq!(kept.len() as u64, most);
        assert!(kept.starts_with(&[1, 2, 3]) && kept.ends_with(&[most + 8, most + 9, most + 10]));
    }
}
