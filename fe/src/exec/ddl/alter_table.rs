//! Turns ALTER TABLE into commands. Partitions are planned in `partition`, columns and indexes in `alter`.
//!
//! The statement is planned against a copy of the state and proposed as one command. `apply` rechecks anything that may
//! have changed since. A crash before the command is logged has no effect.

use super::alter::{apply_column_changes, with_index, without_index};
use super::{as_warning, chosen_partitions, partition, table_not_view, wait_for_visible_loads};
use crate::exec::answer::{Answer, Done};
use crate::exec::context::Context;
use crate::exec::dynamic;
use crate::exec::session::Session;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::definition::{Definition, TableChange as Changing};
use coffer_fe_meta::error::{self, Error, Result};
use coffer_fe_meta::limits;
use coffer_fe_meta::state::State;
use coffer_fe_schema::dynamic::spec;
use coffer_fe_schema::properties::COLOCATE_WITH;
use coffer_fe_schema::{colocate, properties};
use coffer_fe_sql::ast::{ObjectName, Properties, TableChange};
use coffer_stdx::time::now_ms;

/// ALTER TABLE other than SET.
pub(in crate::exec) async fn alter_table(
    context: &Context,
    session: &Session,
    name: &ObjectName,
    change: &TableChange,
) -> Result<Answer> {
    let state = context.meta.view(State::clone);
    let (database, table) = table_not_view(&state, name, session.database.as_deref())?;
    let (db, id) = (database.id, table.id);
    let now = now_ms();
    let unchanged = || Changing {
        db,
        table: id,
        seen: table.schema.past.seen(),
        schema: table.schema.clone(),
        properties: Properties::new(),
        comment: None,
        now_ms: now,
    };
    let mut note = None;
    let definition = match change {
        TableChange::Columns(changes) => {
            let now_us = i64::try_from(now * 1_000).unwrap_or(i64::MAX);
            let (schema, properties) = apply_column_changes(table, changes, now_us)?;
            Definition::ChangeTable(Box::new(Changing { schema, properties, ..unchanged() }))
        }
        TableChange::AddIndex { index, if_not_exists } => {
            let Some(properties) = with_index(table, index, *if_not_exists)? else {
                return Ok(as_warning(&Error::already_exists(format!("Duplicate key name '{}'", index.name))));
            };
            note = properties::without_effect(&Properties::new(), true);
            Definition::ChangeTable(Box::new(Changing { properties, ..unchanged() }))
        }
        TableChange::DropIndex { name, if_exists } => match without_index(table, name) {
            Some(properties) => Definition::ChangeTable(Box::new(Changing { properties, ..unchanged() })),
            None if *if_exists => return Ok(as_warning(&no_index(name))),
            None => return Err(no_index(name)),
        },
        TableChange::BuildIndex(name) => {
            without_index(table, name).ok_or_else(|| no_index(name))?;
            return Ok(done_with_warning(properties::without_effect(&Properties::new(), true)));
        }
        TableChange::Comment(text) => {
            if text.len() > limits::MAX_TEXT_BYTES {
                return Err(Error::limit(format!(
                    "the comment of table '{}' is too long: the limit is {} bytes",
                    table.name,
                    limits::MAX_TEXT_BYTES
                )));
            }
            Definition::ChangeTable(Box::new(Changing { comment: Some(text.clone()), ..unchanged() }))
        }
        TableChange::Keys { enable } => {
            let deed = if *enable { "ENABLE" } else { "DISABLE" };
            return Ok(Answer::warned(format!(
                "ALTER TABLE ... {deed} KEYS does nothing: loads have no indexes to keep up to date"
            )));
        }
        TableChange::Replace { with, swap } => {
            let other = database.table(with).ok_or_else(|| error::unknown_table(with))?;
            if !swap {
                wait_for_visible_loads(context, db, Some(id), None).await;
            }
            Definition::ReplaceTable { db, table: id, with: other.id, swap: *swap, now_ms: now_ms() }
        }
        TableChange::AddPartitions(add) => return partition::add(context, &state, database, table, add).await,
        TableChange::DropPartition { name, if_exists, force } => {
            return partition::drop(context, database, table, name, *if_exists, *force).await;
        }
        TableChange::ModifyPartitions { names, properties } => {
            let Some(replicas) = properties::for_partition(properties)? else {
                chosen_partitions(table, names)?;
                return Ok(done_with_warning(properties::without_effect(properties, false)));
            };
            partition::more_replicas(context, &state, db, table, names, replicas)?
        }
        TableChange::Rename(to) => Definition::RenameTable { db, table: id, name: to.clone() },
        TableChange::RenamePartition { name, to } => partition::renamed(db, table, name, to)?,
    };
    context.meta.propose(Command::Define(definition)).await?;
    Ok(done_with_warning(note))
}

fn no_index(name: &str) -> Error {
    Error::not_found(format!("Index {name} does not exist"))
}

pub async fn alter_table_set(
    context: &Context,
    session: &Session,
    name: &ObjectName,
    properties: &Properties,
) -> Result<Answer> {
    let state = context.meta.view(State::clone);
    let (database, table) = table_not_view(&state, name, session.database.as_deref())?;
    if let Some(replicas) = properties::replicas_to_set(properties, table)? {
        let definition = partition::more_replicas(context, &state, database.id, table, &[], replicas)?;
        context.meta.propose(Command::Define(definition)).await?;
        return Ok(Answer::ok());
    }
    properties::for_alter(properties)?;
    let properties = properties::stored(properties)?;
    check_set(database, table, &properties, context.config.max_dynamic_partition_num.get())?;
    let (db, table) = (database.id, table.id);
    let note = properties::warning(&properties, false);
    context.meta.propose(Command::SetProperties { db, table, properties }).await?;
    Ok(done_with_warning(note))
}

/// Validates new properties merged with a table's existing ones. `most` is the maximum number of dynamic partitions.
fn check_set(database: &Database, table: &Table, properties: &Properties, most: u64) -> Result<()> {
    let mut merged = table.properties.clone();
    merged.extend(properties.iter().map(|(key, value)| (key.clone(), value.clone())));
    properties::fit(properties, &table.schema)?;
    properties::fit_partitions(properties, table.partitioning.list, &table.partition_kinds())?;
    if properties.keys().any(|key| key.starts_with("dynamic_partition.")) {
        let known = table.properties.keys().any(|key| key.starts_with("dynamic_partition."));
        let spec = spec::read(&merged).map_err(|error| match known {
            true => error,
            false => Error::invalid(format!(
                "Table {} is not a dynamic partition table. Use command `HELP ALTER TABLE` to see how to change a normal \
                 table to a dynamic partition table. {}",
                table.name,
                error.message()
            )),
        })?;
        if let Some(spec) = spec {
            spec::fits(&spec, table.partitioning.list, &table.partition_kinds())?;
        }
        dynamic::check_partition_count(&merged, most)?;
        if let Some((buckets, replicas)) = colocate::group_of(table).and(table.new_buckets().zip(table.new_replicas()))
        {
            colocate::check_dynamic_partitions(&merged, buckets, replicas)?;
        }
    }
    let Some(group) = properties.get(COLOCATE_WITH).filter(|group| !group.is_empty()) else { return Ok(()) };
    if colocate::group_of(table) == Some(group.as_str()) {
        return Ok(());
    }
    if let Some(shape) = colocate::Shape::of(table) {
        colocate::check_dynamic_partitions(&merged, shape.buckets, shape.replicas)?;
        colocate::check(database, group, &shape)?;
    }
    let places = colocate::places(database, group).or_else(|| {
        let first = table.partitions.values().next()?;
        Some(first.tablets.iter().map(|tablet| tablet.replicas.clone()).collect())
    });
    match places {
        Some(places) if !colocate::matches_placement(table, &places) => Err(Error::not_supported(format!(
            "cannot add table '{}' to colocation group {group}: its replicas are on other backends, and moving them \
             is not supported; create a table with \"{COLOCATE_WITH}\" = \"{group}\" and INSERT INTO it SELECT from \
             this one",
            table.name
        ))),
        _ => Ok(()),
    }
}

fn done_with_warning(note: Option<String>) -> Answer {
    Answer::Done(Done { warnings: note.into_iter().collect(), ..Done::default() })
}
