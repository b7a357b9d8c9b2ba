//! Applies [`Write`] commands.

use super::catalog::{create_table, known_table, known_table_mut};
use super::transaction::{self, known, known_mut};
use crate::catalog::table::Table;
use crate::catalog::transaction::TransactionState;
use crate::command::write::{Rewrite, WRITE_CONFLICT, Write};
use crate::command::{NewTable, Outcome};
use crate::error::{Error, Result};
use crate::state::State;
use coffer_ddl::properties::NEXT_ID;
use coffer_proto::ids::{PartitionId, TableId, TransactionId};
use coffer_table::Predicate;

pub(super) fn change(state: &mut State, write: &Write) -> Result<Outcome> {
    match write {
        Write::CreateTableAs { table, label, deadline_ms } => create_table_as(state, table, label, *deadline_ms),
        Write::CommitRewrite(rewrite) => commit_rewrite(state, rewrite),
        Write::ReserveIds { transaction, count, above } => reserve_ids(state, *transaction, *count, *above),
    }
}

fn create_table_as(state: &mut State, new: &NewTable, label: &str, deadline_ms: u64) -> Result<Outcome> {
    let mut next = state.clone();
    let table = TableId(created(create_table(&mut next, new)?)?);
    let id = created(transaction::begin(&mut next, label, new.db, table, new.now_ms, deadline_ms)?)?;
    known_mut(&mut next, TransactionId(id))?.creates_table = true;
    *state = next;
    Ok(Outcome::Created(id))
}

fn created(outcome: Outcome) -> Result<u64> {
    match outcome {
        Outcome::Created(id) => Ok(id),
        other => Err(Error::bug(format!("a step of CREATE TABLE AS SELECT answered {other:?}"))),
    }
}

pub(super) fn commit_rewrite(state: &mut State, rewrite: &Rewrite) -> Result<Outcome> {
    let id = rewrite.transaction;
    let load = known(state, id)?;
    let (db, table, first) = (load.db, load.table, load.state == TransactionState::Prepared);
    if let Some((_, table)) = state.table_by_id(db, table).filter(|_| first) {
        check_unchanged(table, rewrite)?;
    }
    let touched: Vec<PartitionId> = rewrite.partitions.iter().map(|(partition, _)| *partition).collect();
    let written = transaction::LoadTargets { partitions: &touched, tablets: &rewrite.tablets, missed: &rewrite.missed };
    let outcome = transaction::commit(state, id, written, rewrite.rows, rewrite.now_ms)?;
    if let Some(remove) = rewrite.remove.as_ref().filter(|_| first) {
        known_mut(state, id)?.delete = Some(remove.clone());
        known_table_mut(state, db, table)?.had_deletes |= *remove != Predicate::ALL;
    }
    Ok(outcome)
}

fn check_unchanged(table: &Table, rewrite: &Rewrite) -> Result<()> {
    let is_overtaken = |(id, read): &(PartitionId, u64)| {
        table.partitions.get(id).is_some_and(|partition| partition.committed_version != *read)
    };
    if table.schema.past.seen() == rewrite.seen && !rewrite.partitions.iter().any(is_overtaken) {
        return Ok(());
    }
    let text = format!(
        "table '{}' was changed by another load or ALTER TABLE while the statement ran, so the statement changed \
         nothing: pause the other writers and run it again",
        table.name
    );
    Err(Error::conflict(text).numbered(WRITE_CONFLICT))
}

fn reserve_ids(state: &mut State, id: TransactionId, count: u64, above: i64) -> Result<Outcome> {
    let load = known(state, id)?;
    let (db, table) = (load.db, load.table);
    let found = known_table(state, db, table)?;
    let next = found
        .next_id()
        .ok_or_else(|| Error::invalid(format!("table '{}' has no AUTO_INCREMENT column", found.name)))?;
    let first = next.max(u64::try_from(above).map_or(0, |above| above + 1));
    let end = first.checked_add(count).filter(|end| *end <= 1 << 63).ok_or_else(|| {
        Error::limit(format!("table '{}' has run out of AUTO_INCREMENT ids: supply the column's values", found.name))
    })?;
    known_table_mut(state, db, table)?.properties.insert(NEXT_ID.to_owned(), end.to_string());
    Ok(Outcome::Created(first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::catalog::name::ObjectName;
    use crate::command::Command;
    use crate::error::ErrorKind;
    use coffer_table::{ColumnType, auto_increment};

    fn overwrite(sample: &Sample, transaction: TransactionId, partition: &str, read: u64) -> Command {
        Command::Write(Write::CommitRewrite(Rewrite {
            transaction,
            partitions: vec![(sample.partition(partition), read)],
            remove: Some(Predicate::ALL),
            seen: sample.table().schema.past.seen(),
            rows: 0,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 20,
        }))
    }

    #[test]
    fn a_rewrite_commits_once_and_only_over_the_versions_that_it_read() {
        let mut sample = Sample::new();
        let [first, late, elsewhere] = ["first", "late", "elsewhere"].map(|label| sample.begin(label));
        let commit = overwrite(&sample, first, "p1", 1);
        assert_eq!(sample.ok(&commit), sample.ok(&commit));
        assert_eq!(sample.state.transactions[&first].delete, Some(Predicate::ALL));
        assert_eq!(sample.refused(&overwrite(&sample, late, "p1", 1)).number(), WRITE_CONFLICT);
        let commit = overwrite(&sample, elsewhere, "p2", 1);
        let (db, table) = (sample.db, sample.table);
        known_table_mut(&mut sample.state, db, table).unwrap().schema.past.changed_ms += 1;
        assert_eq!(sample.refused(&commit).number(), WRITE_CONFLICT);
        sample.ok(&overwrite(&sample, elsewhere, "p2", 1));
        assert!(!sample.table().had_deletes);
    }

    #[test]
    fn a_table_exists_only_if_the_load_that_creates_it_commits() {
        let mut sample = Sample::new();
        let table = sample.new_table("copy");
        let create = |label: &str| {
            Command::Write(Write::CreateTableAs { table: table.clone(), label: label.to_owned(), deadline_ms: 100 })
        };
        let exists = |sample: &Sample| sample.state.databases[&sample.db].has("copy");
        sample.begin("taken");
        sample.refuses(&create("taken"), ErrorKind::AlreadyExists, "Label");
        assert!(!exists(&sample));

        let transaction = TransactionId(sample.create(&create("l")));
        sample.table = sample.state.transactions[&transaction].table;
        sample.refuses(&sample.begin_command("early"), ErrorKind::Conflict, "still filling");
        sample.ok(&Command::AbortTransaction { transaction, reason: "orphan".to_owned(), now_ms: 30 });
        assert!(!exists(&sample));

        let transaction = TransactionId(sample.create(&create("l")));
        sample.table = sample.state.transactions[&transaction].table;
        sample.ok(&overwrite(&sample, transaction, "p1", 1));
        sample.refused(&Command::AbortTransaction { transaction, reason: "late".to_owned(), now_ms: 30 });
        sample.begin("next");
        assert!(exists(&sample));
    }

    #[test]
    fn a_table_that_is_being_filled_is_neither_readable_nor_backed_up() {
        let mut sample = Sample::new();
        let table = sample.new_table("copy");
        sample.ok(&Command::Write(Write::CreateTableAs { table, label: "l".to_owned(), deadline_ms: 100 }));
        let name = ObjectName { database: None, name: "copy".to_owned() };
        let error = sample.state.table(&name, Some(&sample.state.databases[&sample.db].name)).unwrap_err();
        assert!(error.message().contains("still filling"), "{error}");
        let job = sample.backup();
        let job = &sample.state.backups[&job];
        assert_eq!((job.tables.iter().map(|table| table.id).collect(), job.partial), (vec![sample.table], false));
    }

    #[test]
    fn ids_never_repeat_and_pass_the_values_that_rows_supplied() {
        let mut sample = Sample::new();
        let mut table = sample.new_table("ids");
        (table.schema.columns[1].kind, table.schema.columns[1].default) =
            (ColumnType::BigInt, Some(auto_increment::default_text(100)));
        sample.table = TableId(sample.create(&Command::CreateTable(table)));
        let transaction = sample.begin("l");
        let reserve = |count, above| Command::Write(Write::ReserveIds { transaction, count, above });
        let firsts = [(2, -1), (1, 50), (0, 500), (1, -1), (1, i64::MAX - 1)]
            .map(|(count, above)| sample.create(&reserve(count, above)));
        assert_eq!(firsts, [100, 102, 501, 501, i64::MAX.unsigned_abs()]);
        sample.refuses(&reserve(1, -1), ErrorKind::Limit, "run out");
        sample.ok(&reserve(0, i64::MAX));
    }
}
