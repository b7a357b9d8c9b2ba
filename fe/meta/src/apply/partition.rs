//! ALTER TABLE: adds and drops partitions, and renames objects.

use super::catalog::{
    check_name_not_restoring, check_not_restoring, check_placement, known_database, known_table, known_table_mut,
    make_partition,
};
use super::{recycle_bin, view};
use crate::catalog::job::RestoreJob;
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::table::Table;
use crate::command::{NewPartition, Outcome};
use crate::definition::NewTexts;
use crate::error::{self, Error, Result, number};
use crate::limits;
use crate::state::State;
use coffer_proto::ids::{DbId, PartitionId, TableId};

pub(super) fn add(
    state: &mut State,
    db: DbId,
    table: TableId,
    partitions: &[NewPartition],
    now_ms: u64,
) -> Result<Outcome> {
    let known = known_table(state, db, table)?;
    check_not_restoring(state, known)?;
    if known.partition_columns.is_empty() {
        return Err(Error::invalid("Only support adding partition to range and list partitioned table"));
    }
    if known.partitions.len() + partitions.len() > limits::MAX_PARTITIONS_PER_TABLE {
        let most = limits::MAX_PARTITIONS_PER_TABLE;
        return Err(Error::limit(format!("a table has at most {most} partitions, '{}' would have more", known.name)));
    }
    for (at, partition) in partitions.iter().enumerate() {
        let namesake = partitions[..at].iter().any(|other| other.name.eq_ignore_ascii_case(&partition.name));
        if namesake || known.partition(&partition.name).is_some() {
            return Err(duplicate(&partition.name));
        }
        let Some(range) = &partition.range else {
            return Err(Error::bug(format!("partition {} has neither range nor list", partition.name)));
        };
        let mut others = known.partitions.values().map(|other| (&other.name, &other.range));
        let mut new = partitions[..at].iter().map(|other| (&other.name, &other.range));
        let clashes = |(_, other): &(&String, &Option<coffer_table::KeyRange>)| {
            other.as_ref().is_some_and(|other| other.overlaps(range))
        };
        if let Some((other, theirs)) = others.find(clashes).or_else(|| new.find(clashes)) {
            let kinds = known.partition_kinds();
            let theirs = theirs.as_ref().map(|theirs| theirs.format(&kinds)).unwrap_or_default();
            let word = if range.list.is_empty() { "Range" } else { "List" };
            return Err(Error::conflict(format!(
                "{word} {} of partition {} is intersected with {}: {theirs} of partition {other}",
                range.format(&kinds),
                partition.name,
                word.to_ascii_lowercase(),
            )));
        }
        check_placement(state, &partition.placement)?;
    }
    for partition in partitions {
        let made = make_partition(state, partition, now_ms);
        known_table_mut(state, db, table)?.partitions.insert(made.id, made);
    }
    Ok(Outcome::Done)
}

pub(super) fn duplicate(name: &str) -> Error {
    Error::already_exists(format!("Duplicate partition name {name}")).numbered(number::SAME_PARTITION)
}

pub(super) fn drop(
    state: &mut State,
    db: DbId,
    table: TableId,
    partition: PartitionId,
    recycle_ms: Option<u64>,
) -> Result<Outcome> {
    let known = known_table(state, db, table)?;
    check_not_restoring(state, known)?;
    if known.partition_columns.is_empty() {
        return Err(Error::invalid(format!("Alter table [{}] failed. Not a partitioned table", known.name)));
    }
    let Some(found) = known.partitions.get(&partition) else {
        return Err(error::unknown_partition(&partition.to_string(), &known.name));
    };
    if recycle_ms.is_some() && found.committed_version > found.visible_version {
        return Err(recycle_bin::unpublished_loads_error("partition", &found.name));
    }
    let gone = known_table_mut(state, db, table)?.partitions.remove(&partition);
    if let (Some(now_ms), Some(partition)) = (recycle_ms, gone) {
        recycle_bin::put(state, Dropped::Partition { db, table, partition }, now_ms);
    }
    Ok(Outcome::Done)
}

pub(super) fn rename_table(state: &mut State, db: DbId, table: TableId, name: &str) -> Result<Outcome> {
    let known = known_table(state, db, table)?;
    check_not_restoring(state, known)?;
    if known.name == name {
        return Err(Error::invalid("Same table name"));
    }
    if known_database(state, db)?.has(name) {
        return Err(Error::already_exists(format!("Table name[{name}] is already used")).numbered(number::TABLE_EXISTS));
    }
    check_name_not_restoring(state, db, name)?;
    set_table_name(known_table_mut(state, db, table)?, name);
    Ok(Outcome::Done)
}

/// Rename a table. The single partition of an unpartitioned table is renamed with it.
pub(super) fn set_table_name(table: &mut Table, name: &str) {
    name.clone_into(&mut table.name);
    if table.partition_columns.is_empty() {
        table.partitions.values_mut().for_each(|partition| name.clone_into(&mut partition.name));
    }
}

pub(super) fn rename(
    state: &mut State,
    db: DbId,
    table: TableId,
    partition: PartitionId,
    name: &str,
) -> Result<Outcome> {
    let known = known_table(state, db, table)?;
    check_not_restoring(state, known)?;
    if known.partition_columns.is_empty() {
        return Err(Error::invalid(format!(
            "Table [{}] is single partitioned. no need to rename partition name.",
            known.name
        )));
    }
    match known.partition(name) {
        Some(other) if other.id == partition && other.name == name => {
            return Err(Error::invalid("Same partition name"));
        }
        Some(other) if other.id != partition => {
            return Err(Error::already_exists(format!("Partition name[{name}] is already used")));
        }
        Some(_) | None => {}
    }
    match known_table_mut(state, db, table)?.partitions.get_mut(&partition) {
        Some(found) => name.clone_into(&mut found.name),
        None => return Err(Error::not_found(format!("Partition[{partition}] does not exists"))),
    }
    Ok(Outcome::Done)
}

/// Set the replica count. The leader then creates the missing replicas; see `replica::decommission`.
pub(super) fn set_replicas(
    state: &mut State,
    db: DbId,
    table: TableId,
    partitions: &[PartitionId],
    replicas: u32,
) -> Result<Outcome> {
    let known = known_table(state, db, table)?;
    check_not_restoring(state, known)?;
    if known.group().is_some() {
        return Err(Error::not_supported(format!(
            "table '{}' is in a colocation group, whose tables have equally many replicas: take it out with \
             SET (\"colocate_with\" = \"\") first",
            known.name
        )));
    }
    for id in partitions {
        let found = known.partitions.get(id).ok_or_else(|| error::unknown_partition(&id.to_string(), &known.name))?;
        let most = found.tablets.iter().map(|tablet| tablet.replicas.len()).max().unwrap_or(0);
        if most > replicas as usize {
            return Err(Error::not_supported(format!(
                "partition '{}' of table '{}' has {most} replicas, and reducing the replica count is not supported",
                found.name, known.name
            )));
        }
    }
    let table = known_table_mut(state, db, table)?;
    for id in partitions {
        if let Some(partition) = table.partitions.get_mut(id) {
            partition.replication_num = replicas;
        }
    }
    if table.partition_columns.is_empty() {
        table.properties.insert("replication_num".to_owned(), replicas.to_string());
    }
    Ok(Outcome::Done)
}

pub(super) fn rename_database(state: &mut State, db: DbId, name: &str, views: Option<&NewTexts>) -> Result<Outcome> {
    let known = known_database(state, db)?;
    if known.name == name {
        return Err(Error::invalid("Same database name"));
    }
    if state.find_database(name).is_some() {
        return Err(Error::already_exists(format!("Database name[{name}] is already used")));
    }
    if let Some(views) = views {
        let brings_views = |job: &&RestoreJob| !job.state.is_over() && !job.views.is_empty();
        if let Some(job) = state.restores.values().find(brings_views) {
            return Err(Error::conflict(format!(
                "restore job {} with label {} is restoring views that may refer to database '{}': wait for it or \
                 cancel it",
                job.id, job.label, known.name
            )));
        }
        view::check_texts(state, views)?;
        view::write_texts(state, views);
    }
    if let Some(database) = state.databases.get_mut(&db) {
        let old = std::mem::replace(&mut database.name, name.to_owned());
        super::schedule::follow_rename(state, &old, name);
    }
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::command::Command;
    use crate::definition::Definition;
    use crate::error::ErrorKind;
    use coffer_table::{Bound, KeyRange, Scalar};

    fn partition(sample: &Sample, name: &str, lower: i128, upper: i128) -> NewPartition {
        let bound = |n| vec![Bound::Value(Scalar::Int(n))];
        NewPartition {
            name: name.to_owned(),
            range: Some(KeyRange::new(bound(lower), bound(upper))),
            replication_num: 2,
            placement: sample.placement(),
        }
    }

    fn adding(sample: &Sample, partitions: Vec<NewPartition>) -> Command {
        Command::Define(Definition::AddPartitions { db: sample.db, table: sample.table, partitions, now_ms: 7 })
    }

    #[test]
    fn partitions_are_added_when_name_and_range_are_free() {
        let mut sample = Sample::new();
        let new = vec![partition(&sample, "p3", 20, 30), partition(&sample, "p4", 40, 50)];
        let add = adding(&sample, new);
        sample.ok(&add);
        let table = sample.table();
        assert_eq!((table.partitions.len(), table.partition("p4").unwrap().visible_version), (4, 1));
        sample.refuses(&add, ErrorKind::AlreadyExists, "Duplicate partition name p3");
        let over = adding(&sample, vec![partition(&sample, "p5", 29, 31)]);
        sample.refuses(&over, ErrorKind::Conflict, "of partition p5 is intersected with range");
        let both = adding(&sample, vec![partition(&sample, "p5", 60, 70), partition(&sample, "p6", 65, 80)]);
        sample.refuses(&both, ErrorKind::Conflict, "of partition p5");
        let mut lost = partition(&sample, "p5", 60, 70);
        lost.placement[0][0] = coffer_proto::ids::BackendId(1);
        let lost = adding(&sample, vec![lost]);
        sample.refuses(&lost, ErrorKind::Conflict, "dropped meanwhile");
    }

    #[test]
    fn partitions_are_dropped_to_the_bin_or_permanently() {
        let mut sample = Sample::new();
        let (db, table) = (sample.db, sample.table);
        let drop =
            |partition, recycle_ms| Command::Define(Definition::DropPartition { db, table, partition, recycle_ms });
        let (p1, p2) = (sample.partition("p1"), sample.partition("p2"));
        sample.ok(&drop(p1, Some(9)));
        assert_eq!(sample.state.claimed_tablets().len(), 4);
        sample.ok(&drop(p2, None));
        assert_eq!(sample.state.claimed_tablets().len(), 2);
        assert!(sample.table().partitions.is_empty() && sample.state.bin.len() == 1);
        sample.refuses(&drop(p2, None), ErrorKind::NotFound, "Unknown partition");
    }

    #[test]
    fn a_partition_with_a_pending_load_is_dropped_only_by_force() {
        let mut sample = Sample::new();
        let (db, table, p1) = (sample.db, sample.table, sample.partition("p1"));
        let transaction = sample.begin("l");
        let commit = Command::CommitTransaction {
            transaction,
            partitions: vec![p1],
            rows: 1,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 1,
        };
        sample.ok(&commit);
        let drop = |recycle_ms| Command::Define(Definition::DropPartition { db, table, partition: p1, recycle_ms });
        sample.refuses(&drop(Some(1)), ErrorKind::Conflict, "still some transactions in the COMMITTED state");
        let whole = Command::Define(Definition::RecycleTable { db, table, now_ms: 1 });
        sample.refuses(&whole, ErrorKind::Conflict, "The table [t] cannot be dropped");
        sample.ok(&drop(None));
    }

    #[test]
    fn renames_require_an_unused_name() {
        let mut sample = Sample::new();
        let (db, table, p1) = (sample.db, sample.table, sample.partition("p1"));
        let other = sample.new_table("other");
        sample.create(&Command::CreateTable(other));
        let table_to = |name: &str| Command::Define(Definition::RenameTable { db, table, name: name.to_owned() });
        sample.refuses(&table_to("t"), ErrorKind::Invalid, "Same table name");
        sample.refuses(&table_to("other"), ErrorKind::AlreadyExists, "Table name[other] is already used");
        sample.ok(&table_to("T"));
        assert_eq!(sample.table().name, "T");
        let to = |name: &str| {
            Command::Define(Definition::RenamePartition { db, table, partition: p1, name: name.to_owned() })
        };
        sample.refuses(&to("p1"), ErrorKind::Invalid, "Same partition name");
        sample.refuses(&to("P2"), ErrorKind::AlreadyExists, "Partition name[P2] is already used");
        sample.ok(&to("P1"));
        sample.ok(&to("q"));
        assert_eq!(sample.partition("q"), p1);
        let database =
            |name: &str| Command::Define(Definition::RenameDatabase { db, name: name.to_owned(), views: None });
        sample.refuses(&database("db"), ErrorKind::Invalid, "Same database name");
        sample.create(&Command::CreateDatabase { name: "taken".to_owned() });
        sample.refuses(&database("taken"), ErrorKind::AlreadyExists, "is already used");
        sample.ok(&database("new"));
        assert!(sample.state.find_database("new").is_some());
    }
}
