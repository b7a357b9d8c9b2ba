//! Warns about what a restore in place keeps although the database did not have it at the restored time. Pure.

use super::properties::{Options, Overwrite};
use super::select::Selected;
use super::warnings::listed;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_sql::ast::Objects;
use coffer_repo::SnapshotMeta;
use std::collections::BTreeSet;

/// `past` is the whole database at that time, and `selected` what is restored of it.
pub(super) fn warnings(
    past: &SnapshotMeta,
    objects: &Objects,
    selected: &[Selected],
    database: &Database,
    options: &Options,
) -> Vec<String> {
    let mut notes = Vec::new();
    for one in selected.iter().filter(|_| !options.clean_partitions && options.overwrite == Overwrite::Partitions) {
        let Some((existing, then)) = database.table(&one.name).zip(past.table(&one.table.name)) else { continue };
        let had: BTreeSet<String> =
            then.partitions.iter().map(|partition| partition.name.to_ascii_lowercase()).collect();
        let names = existing.partitions.values().map(|partition| partition.name.clone());
        let later: Vec<String> = names.filter(|name| !had.contains(&name.to_ascii_lowercase())).collect();
        // The only partition of an unpartitioned table is replaced whatever its name.
        if !later.is_empty() && !existing.partition_columns.is_empty() {
            let is_whole = one.table.partitions.len() == then.partitions.len();
            notes.push(format!(
                "table '{0}' keeps partitions that the restored state does not have, with their rows: {1}. Remove them with \
                 ALTER TABLE `{0}` DROP PARTITION{2}",
                one.name,
                listed(&later),
                if is_whole { ", or restore with \"clean_partitions\" = \"true\"" } else { "" }
            ));
        }
    }
    let is_meant = |name: &str| match objects {
        Objects::All | Objects::OnKinds { .. } => !options.clean_tables,
        Objects::Exclude(named) => !options.clean_tables && named.iter().all(|one| one.table != name),
        Objects::On(_) => false,
    };
    let had: BTreeSet<&String> =
        past.tables.iter().map(|table| &table.name).chain(past.views.iter().map(|view| &view.name)).collect();
    let names = database.tables.values().map(|table| &table.name).chain(database.views.values().map(|view| &view.name));
    let later: Vec<String> = names.filter(|name| is_meant(name) && !had.contains(name)).cloned().collect();
    if !later.is_empty() {
        notes.push(format!(
            "database '{}' keeps tables and views that the restored state does not have: {}. Remove them with DROP TABLE or DROP VIEW{}",
            database.name,
            listed(&later),
            if *objects == Objects::All { ", or restore with \"clean_tables\" = \"true\"" } else { "" }
        ));
    }
    notes
}
