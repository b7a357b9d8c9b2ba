//! Warnings about the side effects of a RESTORE, returned to the client and kept in the job. Pure.

use super::plan::{DYNAMIC_ENABLE, DYNAMIC_PREFIX};
use super::properties::{Options, Overwrite, Replicas};
use super::select::Selected;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::{RestoreTarget, RestoreView};
use coffer_fe_meta::catalog::table::{self, RESERVED_PERIODS, Table};
use coffer_fe_schema::dynamic::reserve::{Reserve, reserve};
use coffer_fe_schema::properties::COLOCATE_WITH;
use coffer_fe_sql::view_text;
use coffer_proto::ids::TableId;
use coffer_repo::TableMeta;
use std::collections::BTreeMap;

const DYNAMIC_START: &str = "dynamic_partition.start";

/// The tables that `clean_tables` drops: existing ones whose name is not the name of a restore target.
pub fn dropped_tables(database: &Database, targets: &[RestoreTarget]) -> Vec<TableId> {
    let restored = |table: &&Table| targets.iter().any(|target| target.table.name == table.name);
    database.tables.values().filter(|table| !restored(table)).map(|table| table.id).collect()
}

/// The views that `clean_tables` drops.
pub fn dropped_views(database: &Database, restored: &[RestoreView]) -> Vec<TableId> {
    let stays = |name: &str| restored.iter().any(|target| target.view.name == name);
    database.views.values().filter(|view| !stays(&view.name)).map(|view| view.id).collect()
}

/// Warnings about the restored tables. `targets` corresponds to `selected`, in the same order.
pub fn about(selected: &[Selected], targets: &[RestoreTarget], database: &Database, options: &Options) -> Vec<String> {
    let mut notes = Vec::new();
    if !options.without_effect.is_empty() {
        notes.push(format!("without effect in Coffer: properties {}", options.without_effect.join(", ")));
    }
    for (one, target) in selected.iter().zip(targets) {
        let name = &one.name;
        if one.without_rows {
            notes.push(format!("table '{name}': no rows are restored, because the backup is metadata_only"));
        }
        match target.into.or(target.replaces).and_then(|id| database.tables.get(&id)) {
            Some(existing) => {
                if *name != one.table.name {
                    let fate = if options.purge_replaced { "is erased" } else { "goes to the recycle bin" };
                    notes.push(format!(
                        "table '{name}' exists: '{}' is restored over it, and the replaced data {fate}",
                        one.table.name
                    ));
                }
                about_existing(existing, target, options, &mut notes);
                let replicas = |table: &Table| table.partitions.values().map(|part| part.replication_num).max();
                if let (Some(before), Some(after)) = (replicas(existing), replicas(&target.table))
                    && after < before
                {
                    notes.push(format!(
                        "table '{name}': restored partitions get {after} replicas instead of {before}; ALTER TABLE \
                         {name} MODIFY PARTITION (*) SET (\"replication_num\" = \"{before}\") restores the previous \
                         count"
                    ));
                }
                if target.into.is_some() {
                    about_defaults(existing, &one.table, &mut notes);
                }
            }
            None => about_properties(name, &one.table.properties, options, &mut notes),
        }
        if target.replaces.is_some() {
            about_properties(name, &one.table.properties, options, &mut notes);
        }
        if let Some((partition, tablet)) = target.table.tablets().find(|(of, tablet)| of.lacks_replicas(tablet)) {
            notes.push(format!(
                "table '{name}': {} of {} replicas are restored because backends are down; the others are added when \
                 they return",
                tablet.replicas.len(),
                partition.replication_num
            ));
        }
        let mut pairs = one.table.partitions.iter().zip(target.table.partitions.values());
        if options.replicas == Replicas::AsBackedUp
            && let Some((before, after)) = pairs.find(|(before, after)| before.replication_num > after.replication_num)
        {
            notes.push(format!(
                "table '{name}': partition {} gets {} replicas, it had {} in the backup",
                after.name, after.replication_num, before.replication_num
            ));
        }
    }
    if options.clean_tables {
        let dropped = dropped_tables(database, targets);
        let names = dropped.iter().filter_map(|id| database.tables.get(id));
        notes.extend(names.map(|table| format!("clean_tables: table '{}' will be dropped", table.name)));
    }
    notes
}

fn about_properties(name: &str, properties: &BTreeMap<String, String>, options: &Options, notes: &mut Vec<String>) {
    if !options.reserve_dynamic && is_dynamic(properties) {
        let drops =
            if properties.contains_key(DYNAMIC_START) { ", which drops partitions older than its start" } else { "" };
        notes.push(format!(
            "table '{name}': {DYNAMIC_ENABLE} is set to false; ALTER TABLE {name} SET (\"{DYNAMIC_ENABLE}\" = \"true\") \
             switches it on{drops}"
        ));
    }
    if !options.reserve_colocate && properties.contains_key(COLOCATE_WITH) {
        notes.push(format!("table '{name}': {COLOCATE_WITH} is not kept"));
    }
}

fn about_existing(existing: &Table, target: &RestoreTarget, options: &Options, notes: &mut Vec<String>) {
    let name = &existing.name;
    if target.into.is_some() && !options.reserve_dynamic && is_dynamic(&existing.properties) {
        notes.push(format!("table '{name}' exists and keeps its properties: dynamic partitioning stays enabled"));
    }
    if options.clean_partitions || options.overwrite != Overwrite::Partitions {
        let restored = target.table.partitions.values().map(|partition| &partition.name);
        let stays = |old: &str| restored.clone().any(|name| name.eq_ignore_ascii_case(old));
        let gone: Vec<&str> =
            existing.partitions.values().map(|old| old.name.as_str()).filter(|old| !stays(old)).collect();
        if !gone.is_empty() {
            notes
                .push(format!("table '{name}': partitions that are not restored will be dropped: {}", gone.join(", ")));
        }
    }
}

/// Protects restored partitions that dynamic partitioning would drop as too old, by reserving their time periods. New
/// tables are updated in place; the periods for existing tables are returned, to be applied at the catalog switch.
pub fn reserve_periods(
    targets: &mut [RestoreTarget],
    database: &Database,
    times_ms: &[u64],
    notes: &mut Vec<String>,
) -> Vec<(TableId, String)> {
    let mut reserves = Vec::new();
    for target in targets {
        let existing = target.into.and_then(|into| database.tables.get(&into));
        let properties = existing.map_or(&target.table.properties, |existing| &existing.properties);
        let Some(kind) = target.table.partition_kinds().first().copied() else { continue };
        let partitions = target.table.partitions.values();
        let Some(Reserve { names, periods }) = reserve(properties, kind, partitions, times_ms) else { continue };
        notes.push(format!(
            "table '{0}' would drop restored partitions that are older than its dynamic partition range: {1}. To keep \
             them, {RESERVED_PERIODS} gets {periods}; ALTER TABLE {0} SET (\"{RESERVED_PERIODS}\" = \"NULL\") \
             removes this protection, and they are then dropped",
            target.table.name,
            listed(&names)
        ));
        match target.into {
            Some(into) => reserves.push((into, periods)),
            None => table::reserve_periods(&mut target.table.properties, &periods),
        }
    }
    reserves
}

pub(super) fn listed(names: &[String]) -> String {
    const MOST: usize = 10;
    let first = names.iter().take(MOST).map(String::as_str).collect::<Vec<_>>().join(", ");
    if names.len() > MOST { format!("{first} and {} more", names.len() - MOST) } else { first }
}

/// Warns about differing column defaults: an existing table keeps its own, and restored rows keep their values.
fn about_defaults(existing: &Table, wanted: &TableMeta, notes: &mut Vec<String>) {
    let shown = |default: &Option<String>| default.as_ref().map_or("none".to_owned(), |text| format!("'{text}'"));
    for (here, there) in existing.schema.columns.iter().zip(&wanted.schema.columns) {
        if here.default != there.default {
            notes.push(format!(
                "table '{}': DEFAULT of column '{}' stays {}; it was {} in the backup",
                existing.name,
                here.name,
                shown(&here.default),
                shown(&there.default)
            ));
        }
    }
}

/// Warnings for restored views that reference a missing object, or an existing one instead of its restored copy.
/// `brought` pairs each restored object's name in the snapshot with its new name. `stays(database, name)` returns
/// whether an existing object remains.
pub fn about_views(
    views: &[RestoreView],
    brought: Vec<(&str, &str)>,
    database: &str,
    stays: &dyn Fn(&str, &str) -> bool,
) -> Vec<String> {
    let mut notes = Vec::new();
    for RestoreView { view, .. } in views {
        let said = &view.name;
        for (db, name) in view_text::named(&view.query) {
            if db != database {
                if !stays(&db, &name) {
                    notes.push(format!(
                        "view '{said}' reads '{db}.{name}', which does not exist: queries on the view fail until it \
                         does"
                    ));
                }
                continue;
            }
            if brought.iter().any(|(_, now)| *now == name) {
                continue;
            }
            let alias = brought.iter().find(|(before, _)| *before == name).map(|(_, now)| now);
            notes.extend(match (alias, stays(&db, &name)) {
                (Some(alias), true) => {
                    Some(format!("view '{said}' reads the existing '{name}', not its restored copy '{alias}'"))
                }
                (Some(alias), false) => Some(format!(
                    "view '{said}' reads '{name}', which does not exist: it is restored as '{alias}'; use ALTER VIEW \
                     {said} to change the reference"
                )),
                (None, true) => None,
                (None, false) => Some(format!(
                    "view '{said}' reads '{name}', which does not exist and is not restored: queries on the view fail \
                     until it exists"
                )),
            });
        }
    }
    notes
}

/// Whether dynamic partitioning is on: some `dynamic_partition.*` property is set and `enable` is absent or true.
fn is_dynamic(properties: &BTreeMap<String, String>) -> bool {
    properties.keys().any(|key| key.starts_with(DYNAMIC_PREFIX))
        && properties.get(DYNAMIC_ENABLE).is_none_or(|value| value.eq_ignore_ascii_case("true"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::view::View;

    #[test]
    fn warns_about_views_with_renamed_or_missing_tables() {
        let view = |query: &str| {
            let view = View {
                id: TableId(0),
                name: "v".to_owned(),
                columns: Vec::new(),
                query: query.to_owned(),
                comment: String::new(),
                created_ms: 0,
            };
            vec![RestoreView { view, replaces: false }]
        };
        let notes = |query: &str, brought: &[(&'static str, &'static str)], here: bool| {
            about_views(&view(query), brought.to_vec(), "d", &|db, _| if db == "d" { here } else { db == "there" })
                .concat()
        };
        let query = "SELECT 1 FROM `d`.`t`";
        assert_eq!(notes(query, &[("t", "t")], false), "");
        assert_eq!(notes(query, &[("x", "t")], false), "");
        assert_eq!(notes(query, &[], true), "");
        assert!(notes(query, &[], false).contains("'t', which does not exist and is not restored"));
        assert!(notes(query, &[("t", "t2")], true).contains("reads the existing 't', not its restored copy 't2'"));
        assert!(notes(query, &[("t", "t2")], false).contains("it is restored as 't2'"));
        assert_eq!(notes("SELECT 1 FROM there.t", &[], false), "");
        assert!(notes("SELECT 1 FROM gone.t", &[], false).contains("'gone.t', which does not exist"));
    }

    #[test]
    fn dynamic_partitions_are_enabled_by_default() {
        let of = |key: &str, value: &str| is_dynamic(&BTreeMap::from([(key.to_owned(), value.to_owned())]));
        assert!(of(DYNAMIC_START, "-3") && of(DYNAMIC_ENABLE, "TRUE"));
        assert!(!of(DYNAMIC_ENABLE, "false") && !of(COLOCATE_WITH, "g"));
    }
}
