//! Lets old partitions go into a table whose columns or indexes have changed since their backup. Pure.
//!
//! ALTER TABLE rewrites no file, so a table can read all files that it has ever had. The partitions therefore only get
//! today's definition, like those that RECOVER PARTITION brings back. That needs proof that today's definition descends from
//! the snapshot's: the backed-up table or one that was restored from it, and a column history that continues the
//! snapshot's. The second fails if the snapshot has an ALTER that this table has not had.
//!
//! A restore of a whole table is left alone, because its user may want a dropped column back.

use super::compare::first_difference;
use super::donors::cluster_hash;
use super::properties::{Options, Overwrite};
use super::select::Selected;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_schema::{indexes, partition_values};
use coffer_fe_sql::ast::Objects;
use coffer_fe_sql::quote_identifier as name;
use coffer_repo::{SnapshotId, TableMeta};
use coffer_table::{Aggregate, Column, ColumnType, Schema};

/// A client is sent at most this much of an error. The middle of a longer one is left out, but never its lead.
const WHOLE_ERROR_BYTES: usize = 511;

#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    /// Whether the BACKUP left part of the database out.
    pub(super) is_partial: bool,
    /// Whether archived changes are restored with the snapshot.
    pub(super) is_archived: bool,
}

/// What the statement restores from.
pub(super) struct Source<'a> {
    pub(super) objects: &'a Objects,
    pub(super) repository: &'a str,
    pub(super) snapshot: &'a SnapshotId,
    /// The id of the cluster that took the snapshot.
    pub(super) cluster_id: &'a str,
    pub(super) extent: Extent,
}

impl Source<'_> {
    /// Whether `existing` is the table `saved`, or was created by restoring or migrating it.
    fn is_same_table(&self, state: &State, saved: &TableMeta, existing: &Table) -> bool {
        (self.cluster_id == state.cluster_id && saved.id == existing.id.0)
            || state.extensions().table_origins.get(&existing.id) == Some(&(cluster_hash(self.cluster_id) ^ saved.id))
    }
}

/// Gives today's definition to those of the `selected` tables of which only partitions are restored. Returns the warnings.
pub(super) fn apply(
    selected: &mut [Selected],
    state: &State,
    database: &Database,
    source: &Source<'_>,
    options: &Options,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    if options.overwrite != Overwrite::Partitions || options.clean_partitions || options.mirror {
        return Ok(warnings);
    }
    for one in selected {
        let Some(existing) = database.table(&one.name).filter(|table| is_by_partition(table, &one.table, source))
        else {
            continue;
        };
        let is_same_table = source.is_same_table(state, &one.table, existing);
        let renaming = || first_renamed(&one.table.schema, &existing.schema).filter(|_| is_same_table);
        let Some(difference) = first_difference(existing, &one.table).or_else(renaming) else {
            warnings.extend(re_added(existing, &one.table.schema).filter(|_| is_same_table));
            continue;
        };
        let Some(today) =
            as_today(&one.table, existing).filter(|today| is_same_table && first_difference(existing, today).is_none())
        else {
            return Err(refusal(&database.name, existing, &one.table, &difference, source));
        };
        warnings.push(warning(existing, &one.table.schema));
        one.table = today;
    }
    Ok(warnings)
}

/// Whether the statement names the partitions, or the snapshot has only some of the table's.
fn is_by_partition(existing: &Table, saved: &TableMeta, source: &Source<'_>) -> bool {
    let is_named = match source.objects {
        Objects::On(named) | Objects::OnKinds { named, .. } => {
            named.iter().any(|one| one.table == saved.name && !one.partitions.is_empty())
        }
        Objects::All | Objects::Exclude(_) => false,
    };
    let is_restored = |name: &str| saved.partitions.iter().any(|one| one.name.eq_ignore_ascii_case(name));
    let some_stay = existing.partitions.values().any(|partition| !is_restored(&partition.name));
    !existing.partition_columns.is_empty()
        && !saved.partition_columns.is_empty()
        && (is_named || source.extent.is_partial && some_stay)
}

/// The column of `to` that has the data of the column `name` of `from`.
fn counterpart<'a>(from: &Schema, name: &str, to: &'a Schema) -> Option<&'a Column> {
    to.columns.iter().find(|column| to.stored_name(&column.name).eq_ignore_ascii_case(from.stored_name(name)))
}

/// A column whose values now have another name. After two columns have swapped names, the definition can look unchanged.
fn first_renamed(old: &Schema, new: &Schema) -> Option<String> {
    old.columns.iter().find_map(|before| {
        let after =
            counterpart(old, &before.name, new).filter(|after| !after.name.eq_ignore_ascii_case(&before.name))?;
        Some(format!("column '{}' is now called '{}'", before.name, after.name))
    })
}

/// A warning for a table that looks as it did, because columns were dropped and added again. That is how one gets them back.
fn re_added(existing: &Table, old: &Schema) -> Option<String> {
    let again = old.columns.iter().filter(|column| counterpart(old, &column.name, &existing.schema).is_none());
    let names = Vec::from_iter(again.map(|column| column.name.clone()));
    (!names.is_empty()).then(|| {
        format!(
            "table '{}' has dropped and added {} since the backup, and the restored partitions get their backed-up values back",
            existing.name,
            super::warnings::listed(&names)
        )
    })
}

/// The snapshot's table with the columns and indexes of `existing`. `None` unless ALTER TABLE can have led there.
fn as_today(saved: &TableMeta, existing: &Table) -> Option<TableMeta> {
    let (old, new) = (&saved.schema, &existing.schema);
    let survives = |before: &Column| match counterpart(old, &before.name, new) {
        None => !before.key && new.past.retired.contains(&old.stored_name(&before.name).to_ascii_lowercase()),
        // Stored DELETEs name key columns.
        Some(after) => {
            continues(old, before, new, after)
                && !(saved.had_deletes && before.key && !before.name.eq_ignore_ascii_case(&after.name))
                && rows_stay(saved, before, after.kind)
        }
    };
    let is_explained = |after: &Column| {
        let is_new = !old.past.retired.contains(&new.stored_name(&after.name).to_ascii_lowercase());
        counterpart(new, &after.name, old).is_some() || is_new && !after.key && new.added(&after.name).is_some()
    };
    if old.model != new.model
        || old.past.changes > new.past.changes
        // A column that is added later must not find values of a dropped one in these files.
        || !old.past.retired.iter().all(|name| new.past.retired.contains(name))
        || !old.columns.iter().all(survives)
        || !new.columns.iter().all(is_explained)
    {
        return None;
    }
    let renamed = |names: &[String]| -> Option<Vec<String>> {
        names.iter().map(|name| Some(counterpart(old, name, new)?.name.clone())).collect()
    };
    let mut properties = saved.properties.clone();
    for (key, _) in indexes::read(&saved.properties) {
        properties.remove(&key);
    }
    properties.extend(
        indexes::read(&existing.properties)
            .into_iter()
            .filter_map(|(key, _)| Some((key.clone(), existing.properties.get(&key)?.clone()))),
    );
    Some(TableMeta {
        schema: new.clone(),
        partition_columns: renamed(&saved.partition_columns)?,
        bucket_columns: renamed(&saved.bucket_columns)?,
        properties,
        ..saved.clone()
    })
}

/// Whether every row still belongs to its partition and bucket once `column` has the type `to`.
fn rows_stay(saved: &TableMeta, column: &Column, to: ColumnType) -> bool {
    let is = |names: &[String]| names.iter().any(|name| name.eq_ignore_ascii_case(&column.name));
    column.kind.arrow() == to.arrow()
        || !is(&saved.partition_columns) && (!is(&saved.bucket_columns) || column.kind.hashes_like(to))
}

/// Whether the column `after` reads the files of `before` with the values that they had.
fn continues(old: &Schema, before: &Column, new: &Schema, after: &Column) -> bool {
    let widened = (before.kind != after.kind && before.aggregate == Some(Aggregate::Sum)).then_some(before.kind);
    let sums = Vec::from_iter(old.summed_as(&before.name).iter().copied().chain(widened));
    (before.kind == after.kind || before.kind.widens_to(after.kind))
        && (before.key, before.aggregate) == (after.key, after.aggregate)
        && (after.nullable || !before.nullable)
        && old.added(&before.name).is_none_or(|value| new.added(&after.name) == Some(value))
        && new.summed_as(&after.name).starts_with(&sums)
}

fn warning(existing: &Table, old: &Schema) -> String {
    let without = |from: &Schema, to: &Schema| {
        let lacking = from.columns.iter().filter(|column| counterpart(from, &column.name, to).is_none());
        Some(super::warnings::listed(&Vec::from_iter(lacking.map(|column| column.name.clone()))))
            .filter(|names| !names.is_empty())
    };
    let added = without(&existing.schema, old)
        .map(|names| format!("; their rows have the default that was given when {names} was added"));
    let dropped = without(old, &existing.schema)
        .map(|names| format!("; to get their values of the dropped {names}, restore them under another name"));
    format!(
        "table '{}' has changed since the backup, and the restored partitions get today's definition{}{}",
        existing.name,
        added.unwrap_or_default(),
        dropped.unwrap_or_default()
    )
}

fn refusal(database: &str, existing: &Table, saved: &TableMeta, difference: &str, source: &Source<'_>) -> Error {
    let list = |names: &mut dyn Iterator<Item = &String>| Vec::from_iter(names.map(|one| name(one))).join(", ");
    let is_shared = |column: &&String| existing.schema.index_of(column).is_some() && !column.starts_with("__");
    let columns = list(&mut saved.schema.columns.iter().map(|column| &column.name).filter(is_shared));
    let (database, table, other) = (name(database), name(&existing.name), name(&format!("{}_restored", existing.name)));
    let partitions = list(&mut saved.partitions.iter().map(|partition| &partition.name));
    let on = format!("ON ({} PARTITION ({partitions}) AS {other})", name(&saved.name));
    let (label, repository, timestamp) =
        (name(source.snapshot.label()), name(source.repository), source.snapshot.timestamp());
    let restore = match source.extent.is_archived {
        true => format!("the same RESTORE with {on};"),
        false => format!(
            "RESTORE SNAPSHOT {database}.{label} FROM {repository} {on} PROPERTIES (\"backup_timestamp\" = \"{timestamp}\", \"wait\" = \"true\");"
        ),
    };
    let refused = format!(
        "Table {} already exist but with different schema: {difference}. Nothing proves that it is the backed-up table after \
         ALTER TABLE.",
        existing.name
    );
    let (additions, misfit) = missing_partitions(existing, saved);
    let additions = additions.iter().map(|part| format!("ALTER TABLE {database}.{table} ADD {part}; "));
    let advice = format!(
        "{}{misfit}INSERT adds to the rows that are there, so empty their partitions, then run: {restore} {}INSERT INTO \
         {database}.{table} ({columns}) SELECT {columns} FROM {database}.{other};",
        gaps_of_insert(existing, saved),
        String::from_iter(additions)
    );
    if refused.len() + advice.len() < WHOLE_ERROR_BYTES {
        return Error::conflict(format!("{refused} {advice}"));
    }
    Error::conflict(advice).with_lead(format!("{refused} Run SHOW WARNINGS to see the following statements in full"))
}

/// The definitions of the saved partitions that can be added to `existing`, and a sentence if rows may still have no place.
fn missing_partitions(existing: &Table, saved: &TableMeta) -> (Vec<String>, &'static str) {
    let kinds = existing.partition_kinds();
    let column = |name: &String| Some(saved.schema.columns[saved.schema.index_of(name)?].kind);
    let is_alike = saved.partition_columns.iter().map(column).eq(kinds.iter().copied().map(Some));
    let here = || existing.partitions.values().filter_map(|one| one.range.as_ref());
    let is_free = |name: &String| !existing.partitions.values().any(|one| one.name.eq_ignore_ascii_case(name));
    let (mut added, mut all_fit) = (Vec::new(), is_alike || kinds.is_empty());
    for partition in saved.partitions.iter().filter(|_| is_alike) {
        let Some(range) = partition.range.as_ref().filter(|range| !here().any(|one| one.has_keys_of(range))) else {
            continue;
        };
        let free_name = [partition.name.clone(), format!("{}_restored", partition.name)].into_iter().find(is_free);
        match free_name.filter(|_| !here().any(|one| one.overlaps(range))) {
            Some(free) => added.push(format!("PARTITION {} VALUES {}", name(&free), partition_values(range, &kinds))),
            None => all_fit = false,
        }
    }
    (
        added,
        if all_fit {
            ""
        } else {
            "The table is partitioned differently, so first add a partition for any row without one. "
        },
    )
}

/// Sentences on the columns that only one of the tables has, where the user must decide what the INSERT does.
fn gaps_of_insert(existing: &Table, saved: &TableMeta) -> String {
    let only_in = |schema: &Schema, other: &Schema, matters: fn(&Column) -> bool| {
        let is_alone = |column: &&Column| other.index_of(&column.name).is_none() && !column.name.starts_with("__");
        let names = schema.columns.iter().filter(is_alone).filter(|column| matters(column));
        Some(Vec::from_iter(names.map(|column| name(&column.name))).join(", ")).filter(|names| !names.is_empty())
    };
    let left_out = only_in(&saved.schema, &existing.schema, |_| true).map(|names| {
        format!("The INSERT leaves out {names}, which the table lacks: add what belongs into another column. ")
    });
    let required = only_in(&existing.schema, &saved.schema, |column| !column.nullable && column.default.is_none())
        .map(|names| format!("Add a value to the INSERT for each NOT NULL column without a default: {names}. "));
    left_out.into_iter().chain(required).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::submit::fixtures::table_meta;
    use coffer_fe_meta::fixtures::table;

    fn add(schema: &mut Schema, value: &str) {
        schema.add_column(Column::new("tax", ColumnType::Int), 2, Some(value.to_owned()));
    }

    /// Whether a table after `later` takes the partitions of its twin after `before`.
    fn takes(before: fn(&mut Schema), later: fn(&mut Schema), had_deletes: bool) -> bool {
        let [mut old, mut new] = [(); 2].map(|()| Table { had_deletes, ..table("b", &["p1"]) });
        before(&mut old.schema);
        later(&mut new.schema);
        as_today(&table_meta(&old), &new).is_some()
    }

    #[test]
    fn a_definition_that_alter_table_can_have_made_takes_old_partitions() {
        let changes: [fn(&mut Schema); 5] = [
            |schema| add(schema, "7"),
            |schema| schema.drop_column(1),
            |schema| schema.rename_column(1, "w"),
            |schema| schema.rename_column(0, "id"),
            |schema| schema.widen_column(1, ColumnType::BigInt).unwrap(),
        ];
        assert_eq!(changes.map(|later| takes(|_| (), later, false)), [true; 5]);
        assert_eq!(changes.map(|later| takes(|_| (), later, true)), [true, true, true, false, true]);
    }

    #[test]
    fn swapped_names_are_a_change_even_if_the_columns_look_the_same() {
        let mut old = table("b", &["p1"]).schema;
        add(&mut old, "7");
        let (mut new, name) = (old.clone(), old.columns[1].name.clone());
        assert_eq!(first_renamed(&old, &new), None);
        for (at, to) in [(1, "x"), (2, name.as_str()), (1, "tax")] {
            new.rename_column(at, to);
        }
        assert_eq!(first_renamed(&old, &new), Some(format!("column '{name}' is now called 'tax'")));
    }

    #[test]
    fn a_history_that_has_gone_another_way_takes_none() {
        assert!(!takes(|schema| add(schema, "7"), |_| (), false), "the column was never dropped here");
        assert!(!takes(|schema| add(schema, "7"), |schema| add(schema, "8"), false));
        assert!(!takes(|schema| schema.drop_column(1), |_| (), false), "the files may lack the column");
        let add_and_drop = |schema: &mut Schema| {
            add(schema, "7");
            schema.drop_column(2);
        };
        let rename_twice = |schema: &mut Schema| ["w", "x"].into_iter().for_each(|name| schema.rename_column(1, name));
        assert!(!takes(add_and_drop, rename_twice, false), "a later column `tax` would read the dropped values");
        assert!(!takes(|schema| schema.widen_column(1, ColumnType::BigInt).unwrap(), |_| (), false));
        assert!(
            !takes(|_| (), |schema| schema.widen_column(0, ColumnType::BigInt).unwrap(), false),
            "it places the rows"
        );
        assert!(!takes(|_| (), |schema| schema.columns.push(Column::new("tax", ColumnType::Int)), false));
    }
}
