//! Applies ALTER TABLE changes to columns, indexes and comments, and REPLACE WITH TABLE.

use super::catalog::{check_not_restoring, known_database, known_table, known_table_mut, set_properties};
use super::partition::set_table_name;
use super::recycle_bin;
use crate::catalog::table::{Table, key_names};
use crate::command::Outcome;
use crate::definition::TableChange;
use crate::error::{Error, Result};
use crate::feature_version;
use crate::state::State;
use coffer_proto::ids::{DbId, TableId};

pub(super) fn change(state: &mut State, change: &TableChange) -> Result<Outcome> {
    let place = (change.db, change.table);
    let known = known_table(state, place.0, place.1)?;
    check_not_restoring(state, known)?;
    let before = &known.schema;
    if before.past.seen() != change.seen {
        return Err(Error::conflict(format!("table '{}' was changed concurrently; try again", known.name)));
    }
    // Stored DELETEs name key columns, and one may have committed since the leader validated this rename.
    if state.rules >= feature_version::WHOLE_BIN && known.had_deletes && key_names(before) != key_names(&change.schema)
    {
        return Err(Error::conflict(format!(
            "cannot rename the key column: a concurrent DELETE on table '{}' uses it",
            known.name
        )));
    }
    let (mut schema, mut past) = (change.schema.clone(), change.schema.past.clone());
    past.changed_ms = change.now_ms.max(before.past.changed_ms + 1);
    past.changes = before.past.changes;
    if before.columns != schema.columns || before.past.columns != past.columns || before.past.retired != past.retired {
        past.changes += 1;
    }
    if past.retired.len() > before.past.retired.len() {
        check_not_backing_up(state, known)?;
        super::archive::check_may_drop_columns(state, change.db, known)?;
    }
    schema.past = past;
    set_properties(state, change.db, change.table, &change.properties)?;
    let known = known_table_mut(state, place.0, place.1)?;
    known.schema = schema;
    if let Some(comment) = &change.comment {
        comment.clone_into(&mut known.comment);
    }
    Ok(Outcome::Done)
}

/// Reject dropping columns during a backup: compaction would omit columns that the backup still needs.
fn check_not_backing_up(state: &State, table: &Table) -> Result<()> {
    let mut running = state.backups.values().filter(|job| !job.state.is_over() && !job.metadata_only);
    match running.find(|job| job.tables.iter().any(|pinned| pinned.id == table.id)) {
        Some(job) => Err(Error::conflict(format!(
            "table '{}' is being backed up by job {} with label {}: its columns cannot be dropped until the job ends; \
             wait for it or cancel it",
            table.name, job.id, job.label
        ))),
        None => Ok(()),
    }
}

/// Give table `with` the name of `table`. Then `table` gets the old name of `with` if `swap`, or else is recycled.
pub(super) fn replace(
    state: &mut State,
    db: DbId,
    table: TableId,
    with: TableId,
    swap: bool,
    now_ms: u64,
) -> Result<Outcome> {
    let (old, new) = (known_table(state, db, table)?, known_table(state, db, with)?);
    check_not_restoring(state, old)?;
    check_not_restoring(state, new)?;
    if table == with {
        return Err(Error::invalid("Table name is same as the one it replaces"));
    }
    let names = (old.name.clone(), new.name.clone());
    if !swap {
        recycle_bin::recycle_table(state, db, table, now_ms)?;
    }
    set_table_name(known_table_mut(state, db, with)?, &names.0);
    if swap {
        set_table_name(known_table_mut(state, db, table)?, &names.1);
    }
    known_database(state, db).map(|_| Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::command::Command;
    use crate::definition::Definition;
    use crate::error::ErrorKind;
    use coffer_proto::ids::JobId;
    use coffer_table::{Column, ColumnType};
    use std::collections::BTreeMap;

    fn changing(sample: &Sample, now_ms: u64, change: impl FnOnce(&mut coffer_table::Schema)) -> Command {
        let mut schema = sample.table().schema.clone();
        let seen = schema.past.seen();
        change(&mut schema);
        let properties = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        let (db, table) = (sample.db, sample.table);
        let change = TableChange { db, table, seen, schema, properties, comment: None, now_ms };
        Command::Define(Definition::ChangeTable(Box::new(change)))
    }

    #[test]
    fn changes_are_counted_and_made_once() {
        let mut sample = Sample::new();
        let add = changing(&sample, 50, |schema| {
            let at = schema.columns.len();
            schema.add_column(Column::new("new", ColumnType::Int), at, None);
        });
        sample.ok(&add);
        let past = &sample.table().schema.past;
        assert_eq!((past.changes, past.changed_ms, sample.table().properties["a"].as_str()), (1, 50, "1"));
        sample.refuses(&add, ErrorKind::Conflict, "changed concurrently");
        // An earlier DELETE prevents renaming a key column.
        let rename = changing(&sample, 60, |schema| schema.rename_column(0, "renamed"));
        let (db, table) = (sample.db, sample.table);
        let known = sample.state.databases.get_mut(&db).and_then(|db| db.tables.get_mut(&table)).unwrap();
        known.had_deletes = true;
        sample.refuses(&rename, ErrorKind::Conflict, "a concurrent DELETE");
        // A property-only change does not count as a column change, but the change time always increases.
        let same = changing(&sample, 10, |_| ());
        sample.ok(&same);
        assert_eq!((sample.table().schema.past.changes, sample.table().schema.past.changed_ms), (1, 51));
    }

    #[test]
    fn columns_stay_as_long_as_a_backup_needs_them() {
        let mut sample = Sample::new();
        let job = JobId(sample.create(&Command::CreateBackup(sample.new_backup())));
        let last = sample.table().schema.columns.len() - 1;
        let drop = changing(&sample, 50, |schema| schema.drop_column(last));
        sample.refuses(&drop, ErrorKind::Conflict, "cannot be dropped until the job ends");
        let add = changing(&sample, 50, |schema| schema.add_column(Column::new("n", ColumnType::Int), last, None));
        sample.ok(&add);
        assert_ne!(sample.state.backups[&job].tables[0].schema, sample.table().schema);
    }
}
