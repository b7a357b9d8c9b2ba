//! The tables, partitions and views that a planned restore creates, replaces or drops, for EXPLAIN RESTORE. Pure.

use super::sizes::Sizes;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::{RestoreOptions, RestoreTarget, RestoreView};
use coffer_fe_meta::catalog::table::Partition;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Create,
    Replace,
    /// The object is dropped because of the named property.
    Drop(&'static str),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    /// A whole table. Its partitions follow as changes of their own.
    Table,
    Partition(String),
    View,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub action: Action,
    pub table: String,
    pub object: Object,
    /// Bytes to restore on all replicas, if known. Counted on partitions only.
    pub bytes: Option<u64>,
}

impl Change {
    fn new(action: Action, table: &str, object: Object) -> Change {
        Change { action, table: table.to_owned(), object, bytes: Some(0) }
    }

    fn partition(action: Action, table: &str, partition: &Partition) -> Change {
        Change::new(action, table, Object::Partition(partition.name.clone()))
    }
}

/// Every change that committing the restore makes to `database`.
pub fn list(
    database: &Database,
    targets: &[RestoreTarget],
    views: &[RestoreView],
    options: &RestoreOptions,
    sizes: Option<&Sizes>,
) -> Vec<Change> {
    let mut changes = Vec::new();
    for target in targets {
        changes.extend(of_target(database, target, options, sizes));
    }
    for restored in views {
        changes.push(Change::new(create_or_replace(restored.replaces), &restored.view.name, Object::View));
    }
    let cleaned = Action::Drop("clean_tables");
    for table in options.drop_tables.iter().filter_map(|id| database.tables.get(id)) {
        changes.push(Change::new(cleaned, &table.name, Object::Table));
        changes.extend(table.partitions.values().map(|old| Change::partition(cleaned, &table.name, old)));
    }
    for view in options.drop_views.iter().filter_map(|id| database.views.get(id)) {
        changes.push(Change::new(cleaned, &view.name, Object::View));
    }
    changes
}

fn of_target(
    database: &Database,
    target: &RestoreTarget,
    options: &RestoreOptions,
    sizes: Option<&Sizes>,
) -> Vec<Change> {
    let name = &target.table.name;
    let existing = target.into.or(target.replaces).and_then(|id| database.tables.get(&id));
    let whole = target.into.is_none();
    let mut changes = Vec::new();
    if whole {
        changes.push(Change::new(create_or_replace(existing.is_some()), name, Object::Table));
    }
    for partition in target.table.partitions.values() {
        let action = create_or_replace(existing.is_some_and(|table| table.partition(&partition.name).is_some()));
        let bytes = sizes.map(|sizes| download_bytes(target, partition, sizes));
        changes.push(Change { bytes, ..Change::partition(action, name, partition) });
    }
    if let Some(existing) = existing.filter(|_| whole || options.clean_partitions) {
        let action = Action::Drop(if whole { "atomic_restore" } else { "clean_partitions" });
        let dropped = existing.partitions.values().filter(|old| target.table.partition(&old.name).is_none());
        changes.extend(dropped.map(|old| Change::partition(action, name, old)));
    }
    changes
}

fn create_or_replace(exists: bool) -> Action {
    if exists { Action::Replace } else { Action::Create }
}

/// The bytes of `partition` on all replicas. Until the job is created, a tablet id is an index into `target.sources`.
fn download_bytes(target: &RestoreTarget, partition: &Partition, sizes: &Sizes) -> u64 {
    let tablets = partition.tablets.iter().filter_map(|tablet| {
        let (_, source) = target.sources.get(tablet.id.0 as usize)?;
        Some(sizes.get(&source.0)?.bytes.saturating_mul(tablet.replicas.len() as u64))
    });
    tablets.fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::submit::fixtures::planned;
    use crate::restore::submit::sizes::Size;
    use coffer_fe_meta::fixtures::{database, table};
    use coffer_fe_schema::placement::Places;
    use coffer_proto::ids::BackendId;

    #[test]
    fn other_partitions_are_dropped_only_by_clean_partitions_or_with_their_table() {
        let mut saved = table("t", &["p1", "p2"]);
        saved.partitions.values_mut().for_each(|partition| partition.replication_num = 2);
        let tablets = saved.tablets().zip([1, 2, 10, 20]);
        let sizes: Sizes = tablets.map(|((_, tablet), bytes)| (tablet.id.0, Size { bytes, files: 1 })).collect();
        let mut places = Places::new([(BackendId(1), 0), (BackendId(2), 0)]);
        let target = planned(&database(vec![saved]), &mut places).remove(0);
        let existing = table("t_new", &["P1", "p3"]);
        let id = Some(existing.id);
        let here = database(vec![existing]);
        let changes = |into, replaces, clean_partitions| {
            let options = RestoreOptions { clean_partitions, ..RestoreOptions::default() };
            let all = list(&here, &[RestoreTarget { into, replaces, ..target.clone() }], &[], &options, Some(&sizes));
            all.iter().map(|change| (change.action, change.bytes.unwrap())).collect::<Vec<_>>()
        };
        let (p1, p2) = ((Action::Replace, 6), (Action::Create, 60));
        assert_eq!(changes(None, None, true), [(Action::Create, 0), (Action::Create, 6), p2]);
        assert_eq!(changes(id, None, false), [p1, p2]);
        assert_eq!(changes(id, None, true), [p1, p2, (Action::Drop("clean_partitions"), 0)]);
        assert_eq!(changes(None, id, false), [(Action::Replace, 0), p1, p2, (Action::Drop("atomic_restore"), 0)]);
        assert_eq!(list(&here, &[target], &[], &RestoreOptions::default(), None)[1].bytes, None);
    }
}
