//! Turns the selected tables of a snapshot into restore targets with names, versions and replica placement. Pure.
//!
//! All validation happens here, before anything is recorded. Ids are placeholders (a new table's id in the snapshot, and
//! a partition's or tablet's position within its table); `apply` assigns the real ones.

pub use crate::compat::in_plan::*;

use super::compare::{counterpart, fits};
use super::donors::Donors;
use super::properties::{Options, Overwrite, Replicas};
use super::select::{Selected, SelectedView};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::{RestoreTarget, RestoreView};
use coffer_fe_meta::catalog::map::Map;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Partitioning, Table, Tablet};
use coffer_fe_meta::catalog::view::View;
use coffer_fe_meta::command::Placement;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_schema::colocate;
use coffer_fe_schema::placement::{Places, too_few};
use coffer_fe_schema::properties::{COLOCATE_WITH, REPLICATION_ALLOCATION, REPLICATION_NUM};
use coffer_fe_sql::view_text;
use coffer_proto::ids::{PartitionId, TableId, TabletId};
use coffer_repo::PartitionMeta;
use std::collections::BTreeMap;

pub(super) const DYNAMIC_PREFIX: &str = "dynamic_partition.";
pub(super) const DYNAMIC_ENABLE: &str = "dynamic_partition.enable";

/// Where restored tablets can go.
#[derive(Debug)]
pub struct Cluster<'a> {
    /// The live backends.
    pub places: &'a mut Places,
    /// The number of backends that are not being decommissioned, live or not.
    pub backends: usize,
    /// Local partitions that may have the files already.
    pub donors: &'a Donors<'a>,
}

/// Like [`targets_in`], for a cluster whose backends are all live and have none of the snapshot's files.
pub fn targets(
    selected: Vec<Selected>,
    database: &Database,
    options: &Options,
    places: &mut Places,
) -> Result<Vec<RestoreTarget>> {
    targets_in(selected, database, options, &mut Cluster { backends: places.len(), places, donors: &Donors::default() })
}

/// Plans all targets of a restore into `cluster`.
pub fn targets_in(
    selected: Vec<Selected>,
    database: &Database,
    options: &Options,
    cluster: &mut Cluster<'_>,
) -> Result<Vec<RestoreTarget>> {
    targets_beside(BTreeMap::new(), selected, database, options, cluster)
}

/// Like [`targets_in`], where these colocation `groups` already have their places.
pub(super) fn targets_beside(
    mut groups: BTreeMap<String, Placement>,
    selected: Vec<Selected>,
    database: &Database,
    options: &Options,
    cluster: &mut Cluster<'_>,
) -> Result<Vec<RestoreTarget>> {
    let staying = staying(database, options);
    let one = |wanted: Selected| {
        let target = target(wanted, &staying, options, cluster, &mut groups)?;
        let replaces = database.table(&target.table.name).filter(|_| target.into.is_none()).map(|table| table.id);
        check_colocation(&target.table, replaces, &staying)?;
        Ok(RestoreTarget { replaces, ..target })
    };
    selected.into_iter().map(one).collect()
}

/// The existing objects that restored tables and views must be compatible with; none if `options.mirror` is set.
pub fn staying(database: &Database, options: &Options) -> Database {
    if options.mirror { Database::new(database.id, &database.name) } else { database.clone() }
}

/// Plans one table. `groups` holds the placements of the colocation groups planned so far.
fn target(
    wanted: Selected,
    database: &Database,
    options: &Options,
    cluster: &mut Cluster<'_>,
    groups: &mut BTreeMap<String, Placement>,
) -> Result<RestoreTarget> {
    let alive = cluster.places.len();
    let found = database.table(&wanted.name);
    if database.view(&wanted.name).is_some() {
        return Err(table_view_conflict(&wanted.name));
    }
    if let Some(existing) = found.filter(|_| options.overwrite != Overwrite::Anything) {
        let whole = options.overwrite == Overwrite::Table;
        fits(existing, &wanted.table, whole || options.clean_partitions)?;
    }
    // A table that is replaced as a whole does not constrain the new one.
    let existing = found.filter(|_| options.overwrite == Overwrite::Partitions);
    // Colocate the tables of a group even if the restore removes them from it, so that ALTER TABLE can add them back.
    // Reuse an existing placement that has a down backend only if the table stays in the group.
    let group = wanted.table.properties.get(COLOCATE_WITH);
    let is_usable =
        |there: &Placement| options.reserve_colocate || there.iter().flatten().all(|id| cluster.places.has(*id));
    let mut shared = group
        .and_then(|group| groups.get(group).cloned().or_else(|| colocate::places(database, group).filter(is_usable)));
    let mut partitions = Map::new();
    let mut sources = Vec::new();
    for (at, meta) in (0..).zip(&wanted.table.partitions) {
        let here = existing.and_then(|existing| counterpart(existing, meta));
        let replicas = replicas(meta, existing, &wanted.name, options, cluster)?;
        // Place at most as many replicas as there are live backends; the leader adds the rest when backends return.
        let live = (replicas as usize).min(alive).max(1);
        let fits = |shared: &Placement| {
            shared.len() == meta.tablets.len()
                && shared.iter().all(|place| (live..=replicas as usize).contains(&place.len()))
        };
        let placed = match shared.clone().filter(fits) {
            Some(shared) => shared,
            None => cluster.donors.place(meta, live, cluster.places)?,
        };
        if let Some(group) = group {
            shared = Some(groups.entry(group.clone()).or_insert_with(|| placed.clone()).clone());
        }
        let tablets = placed.into_iter().zip(&meta.tablets).map(|(replicas, source)| {
            let index = TabletId(sources.len() as u64);
            sources.push((index, TabletId(*source)));
            Tablet { id: index, replicas }
        });
        let tablets = tablets.collect();
        // The partition of an unpartitioned table has the table's name.
        let name = match here {
            Some(here) => here.name.clone(),
            None if wanted.table.partition_columns.is_empty() => wanted.name.clone(),
            None => meta.name.clone(),
        };
        let version = if wanted.without_rows { FIRST_VERSION } else { meta.visible_version };
        let partition = Partition {
            id: PartitionId(at),
            name,
            range: meta.range.clone(),
            replication_num: replicas,
            visible_version: version,
            visible_ms: 0,
            committed_version: version,
            tablets,
        };
        partitions.insert(partition.id, partition);
    }
    let table = Table {
        id: existing.map_or(TableId(wanted.table.id), |table| table.id),
        name: wanted.name,
        schema: wanted.table.schema,
        partition_columns: wanted.table.partition_columns,
        partitioning: Partitioning { list: wanted.table.list, buckets: wanted.table.buckets },
        bucket_columns: wanted.table.bucket_columns,
        properties: properties(wanted.table.properties, options, cluster.backends),
        comment: wanted.table.comment,
        created_ms: 0,
        had_deletes: wanted.table.had_deletes,
        partitions,
    };
    Ok(RestoreTarget { table, into: existing.map(|table| table.id), sources, replaces: None })
}

/// Checks that a table which stays in its colocation group has the same shape as the other members.
fn check_colocation(table: &Table, replaces: Option<TableId>, database: &Database) -> Result<()> {
    let Some((group, shape)) = colocate::group_of(table).zip(colocate::Shape::of(table)) else { return Ok(()) };
    let mut others = database.clone();
    if let Some(replaced) = replaces {
        others.tables.remove(&replaced);
    }
    colocate::check(&others, group, &shape)
}

fn table_view_conflict(name: &str) -> Error {
    Error::conflict(format!(
        "The local table {name} with the same name but a different type of backup meta. A table cannot replace a \
         view, nor a view a table; restore it under another name with AS"
    ))
}

/// Plans the restored views. References to the source database `from` are rewritten to the target database.
pub fn plan_views(
    selected: Vec<SelectedView>,
    from: &str,
    database: &Database,
    overwrite: Overwrite,
) -> Result<Vec<RestoreView>> {
    let mut made = Vec::with_capacity(selected.len());
    for SelectedView { view, name } in selected {
        if database.table(&name).is_some() {
            return Err(table_view_conflict(&name));
        }
        let view = View {
            id: TableId(0),
            query: view_text::in_database(&view.query, from, &database.name)?,
            columns: view.columns,
            comment: view.comment,
            created_ms: 0,
            name,
        };
        if view_text::named(&view.query).contains(&(database.name.clone(), view.name.clone())) {
            return Err(Error::invalid(format!(
                "View '{}' would read itself: restore it under another name",
                view.name
            )));
        }
        let here = database.view(&view.name);
        let is_same =
            |here: &View| here.has_columns_of(&view) && view_text::is_same(&here.query, &view.query, &database.name);
        if overwrite != Overwrite::Anything && here.is_some_and(|here| !is_same(here)) {
            return Err(Error::conflict(format!("View {} already exist but with different schema", view.name)));
        }
        made.push(RestoreView { replaces: here.is_some(), view });
    }
    Ok(made)
}

/// A partition's replica count: the requested one; else that of the partition it replaces or the table it joins; else
/// that of the backup.
pub(super) fn replicas(
    meta: &PartitionMeta,
    existing: Option<&Table>,
    table: &str,
    options: &Options,
    cluster: &Cluster<'_>,
) -> Result<u32> {
    let [alive, backends] = [cluster.places.len(), cluster.backends].map(|n| u32::try_from(n).unwrap_or(u32::MAX));
    let here = existing.and_then(|existing| counterpart(existing, meta));
    let wanted = match options.replicas {
        Replicas::Number(number) => number,
        Replicas::Reserved => meta.replication_num,
        Replicas::AsBackedUp => {
            let usual = here.map(|here| here.replication_num).or_else(|| existing?.new_replicas());
            return Ok(usual.unwrap_or(meta.replication_num).min(backends).max(1));
        }
    };
    if let Some(here) = here.filter(|here| here.replication_num != wanted) {
        let (other, property) = match options.replicas {
            Replicas::Reserved => ("partition in repository", "reserve_replica"),
            Replicas::Number(_) | Replicas::AsBackedUp => ("the requested one", REPLICATION_NUM),
        };
        return Err(Error::conflict(format!(
            "Partition {} in table {table} has different replication num '{}' with {other}, which is {wanted}; leave out \
             {property} to keep {1}, or set atomic_restore to replace the whole table",
            here.name, here.replication_num
        )));
    }
    if wanted > alive { Err(too_few(wanted, alive as usize)) } else { Ok(wanted) }
}

/// The restored table's properties. By default it leaves its colocation group, and dynamic partitioning is disabled
/// because it would drop restored data. Future partitions get their replica count by the same rule as restored ones.
fn properties(
    mut properties: BTreeMap<String, String>,
    options: &Options,
    backends: usize,
) -> BTreeMap<String, String> {
    if !options.reserve_colocate {
        properties.remove(COLOCATE_WITH);
    }
    if !options.reserve_dynamic && properties.keys().any(|key| key.starts_with(DYNAMIC_PREFIX)) {
        properties.insert(DYNAMIC_ENABLE.to_owned(), "false".to_owned());
    }
    for (key, value) in &mut properties {
        let name = key.strip_prefix(DYNAMIC_PREFIX).unwrap_or(key);
        // The value is "3" or "tag.location.default: 3".
        let tag = value.trim_end().trim_end_matches(|c: char| c.is_ascii_digit());
        if let (REPLICATION_NUM | REPLICATION_ALLOCATION, Ok(before)) =
            (name, value[tag.len()..].trim().parse::<usize>())
        {
            *value = match options.replicas {
                Replicas::Number(number) => format!("{tag}{number}"),
                Replicas::Reserved => continue,
                Replicas::AsBackedUp => format!("{tag}{}", before.min(backends).max(1)),
            };
        }
    }
    properties
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::submit::fixtures::table_meta;
    use crate::restore::submit::sizes::replicas_with_files;
    use coffer_fe_meta::fixtures::{database, table};
    use coffer_proto::ids::BackendId;

    const PLAIN: Options = Options {
        timestamp: String::new(),
        replicas: Replicas::AsBackedUp,
        reserve_dynamic: false,
        reserve_colocate: false,
        allow_load: false,
        clean_tables: false,
        clean_partitions: false,
        overwrite: Overwrite::Partitions,
        mirror: false,
        purge_replaced: false,
        force_download: false,
        timeout_s: 1,
        without_effect: Vec::new(),
    };

    fn plan(name: &str, backed_up: &Table, existing: Vec<Table>, options: &Options) -> Result<RestoreTarget, String> {
        let mut places = Places::new([(BackendId(1), 0), (BackendId(2), 0)]);
        let selected = vec![Selected { table: table_meta(backed_up), name: name.to_owned(), without_rows: false }];
        let targets = targets(selected, &database(existing), options, &mut places);
        Ok(targets.map_err(|error| error.message().to_owned())?.remove(0))
    }

    #[test]
    fn a_new_table_names_a_source_for_every_tablet_in_order() {
        let old = table("b", &["p1", "p2"]);
        let target = plan("copy", &old, Vec::new(), &PLAIN).unwrap();
        assert_eq!((target.table.name.as_str(), target.into, target.table.partitions.len()), ("copy", None, 2));
        let wanted: Vec<TabletId> = old.tablets().map(|(_, tablet)| tablet.id).collect();
        assert_eq!(target.sources.iter().map(|(index, _)| index.0).collect::<Vec<_>>(), [0, 1, 2, 3]);
        assert_eq!(target.sources.iter().map(|(_, source)| *source).collect::<Vec<_>>(), wanted);
        assert!(target.table.partitions.values().all(|partition| partition.visible_version == 2));
        assert_eq!(replicas_with_files(&[target]), 4);
    }

    #[test]
    fn the_partition_of_a_table_without_partitions_is_renamed_with_it() {
        let target = plan("copy", &table("a", &["a"]), Vec::new(), &PLAIN).unwrap();
        assert_eq!(target.table.partitions.values().next().unwrap().name, "copy");
        let target = plan("a", &table("a", &["a"]), vec![table("a", &["a"])], &PLAIN).unwrap();
        assert_eq!(target.into, Some(table("a", &["a"]).id));
    }

    #[test]
    fn replicas_follow_the_request_then_the_existing_partition_then_the_backup() {
        let mut old = table("b", &["p1"]);
        old.partitions.values_mut().for_each(|partition| partition.replication_num = 3);
        let number = |target: RestoreTarget| target.table.partitions.values().next().unwrap().replication_num;
        let with = |replicas| Options { replicas, ..PLAIN };
        assert_eq!(plan("b", &old, Vec::new(), &PLAIN).map(number), Ok(2));
        assert_eq!(plan("b", &old, Vec::new(), &with(Replicas::Number(1))).map(number), Ok(1));
        let error = plan("b", &old, Vec::new(), &with(Replicas::Reserved)).unwrap_err();
        assert!(error.contains("replication num is 3, available backend num is 2"), "{error}");
        let existing = || vec![table("b", &["p1"])];
        assert_eq!(plan("b", &old, existing(), &PLAIN).map(number), Ok(1));
        let error = plan("b", &old, existing(), &with(Replicas::Number(2))).unwrap_err();
        assert!(error.contains("has different replication num '1'"), "{error}");
    }

    #[test]
    fn a_backend_that_is_down_lowers_the_placement_but_not_the_replica_count() {
        let mut old = table("b", &["p1"]);
        old.partitions.values_mut().for_each(|partition| partition.replication_num = 3);
        old.properties.insert(REPLICATION_NUM.to_owned(), "3".to_owned());
        let selected = vec![Selected { table: table_meta(&old), name: "b".to_owned(), without_rows: false }];
        let places = &mut Places::new([(BackendId(1), 0), (BackendId(2), 0)]);
        let cluster = &mut Cluster { places, backends: 3, donors: &Donors::default() };
        let table = targets_in(selected, &database(Vec::new()), &PLAIN, cluster).unwrap().remove(0).table;
        assert_eq!(table.new_replicas(), Some(3));
        assert!(
            table.tablets().all(|(partition, tablet)| partition.replication_num == 3 && tablet.replicas.len() == 2)
        );
    }

    #[test]
    fn a_mirror_ignores_the_group_that_it_replaces() {
        let member = |name: &str, buckets| {
            let mut table = table(name, &["p1"]);
            table.properties.insert(COLOCATE_WITH.to_owned(), "g".to_owned());
            table.partitioning.buckets = buckets;
            table
        };
        let here = vec![member("b", 7), member("m", 7)];
        let forced = Options { reserve_colocate: true, overwrite: Overwrite::Anything, ..PLAIN };
        assert!(plan("b", &member("b", 2), here.clone(), &forced).is_err());
        let target = plan("b", &member("b", 2), here.clone(), &Options { mirror: true, ..forced }).unwrap();
        assert_eq!(target.replaces, Some(here[0].id));
    }

    #[test]
    fn an_added_partition_gets_the_replica_count_of_its_table() {
        let mut here = table("b", &["p1"]);
        here.partitions.values_mut().for_each(|partition| partition.replication_num = 2);
        here.properties.insert(REPLICATION_NUM.to_owned(), "2".to_owned());
        let target = plan("b", &table("b", &["p1", "p2"]), vec![here], &PLAIN).unwrap();
        assert_eq!(target.table.tablets().map(|(_, tablet)| tablet.replicas.len()).collect::<Vec<_>>(), [2; 4]);
    }

    #[test]
    fn colocation_is_removed_and_dynamic_partitions_are_disabled() {
        let mut old = table("b", &["p1"]);
        for (key, value) in [(COLOCATE_WITH, "g"), (DYNAMIC_ENABLE, "true"), ("dynamic_partition.end", "3")] {
            old.properties.insert(key.to_owned(), value.to_owned());
        }
        let properties = plan("b", &old, Vec::new(), &PLAIN).unwrap().table.properties;
        assert_eq!((properties.get(COLOCATE_WITH), properties[DYNAMIC_ENABLE].as_str()), (None, "false"));
        let reserved = Options { reserve_dynamic: true, reserve_colocate: true, ..PLAIN };
        let kept = plan("b", &old, Vec::new(), &reserved).unwrap().table.properties;
        assert_eq!((kept[DYNAMIC_ENABLE].as_str(), kept[COLOCATE_WITH].as_str()), ("true", "g"));
        // A table that joins a group gets the group's placement.
        let mut member = table("m", &["p1"]);
        member.properties.insert(COLOCATE_WITH.to_owned(), "g".to_owned());
        let joined = plan("b", &old, vec![member.clone()], &reserved).unwrap();
        assert!(joined.table.tablets().all(|(_, tablet)| tablet.replicas == [BackendId(1)]));
        // A table with another bucket count cannot join.
        member.partitioning.buckets = 7;
        let error = plan("b", &old, vec![member], &reserved).unwrap_err();
        assert_eq!(error, "Colocate tables must have same bucket num: 2 should be 7");
    }

    #[test]
    fn atomic_restore_replaces_a_table_and_an_incompatible_one_needs_force() {
        let old = table("b", &["p1"]);
        let mut here = table("b", &["p1", "p2"]);
        let with = |overwrite| Options { overwrite, ..PLAIN };
        let target = plan("b", &old, vec![here.clone()], &with(Overwrite::Table)).unwrap();
        assert_eq!((target.into, target.replaces), (None, Some(here.id)));
        assert_eq!(plan("b", &old, Vec::new(), &with(Overwrite::Table)).unwrap().replaces, None);
        here.schema.columns[1].kind = coffer_table::ColumnType::BigInt;
        let error = plan("b", &old, vec![here.clone()], &with(Overwrite::Table)).unwrap_err();
        assert!(error.contains("already exist but with different schema"), "{error}");
        let target = plan("b", &old, vec![here.clone()], &with(Overwrite::Anything)).unwrap();
        assert_eq!((target.replaces, target.table.schema), (Some(here.id), old.schema));
    }

    #[test]
    fn views_fit_when_they_are_the_same_or_replaced_by_force() {
        let meta = |query: &str| coffer_repo::ViewMeta {
            id: 1,
            name: "v".to_owned(),
            columns: Vec::new(),
            query: query.to_owned(),
            comment: String::new(),
        };
        let wanted = |query: &str| vec![SelectedView { view: meta(query), name: "v".to_owned() }];
        let mut here = database(vec![table("b", &["p1"])]);
        let query = "SELECT k FROM `old`.`b`";
        let made = plan_views(wanted(query), "old", &here, Overwrite::Partitions).unwrap();
        assert_eq!((made[0].view.query.as_str(), made[0].replaces), ("SELECT k FROM `d`.`b`", false));
        here.views.insert(TableId(5), View { id: TableId(5), ..made[0].view.clone() });
        assert!(plan_views(wanted(query), "old", &here, Overwrite::Partitions).unwrap()[0].replaces);
        let other = wanted("SELECT 1 AS one");
        let error = plan_views(other.clone(), "old", &here, Overwrite::Table).unwrap_err();
        assert_eq!(error.message(), "View v already exist but with different schema");
        assert!(plan_views(other, "old", &here, Overwrite::Anything).unwrap()[0].replaces);
        let error = plan_views(wanted("SELECT k FROM old.v"), "old", &here, Overwrite::Anything).unwrap_err();
        assert!(error.message().contains("would read itself"));
        let taken = vec![SelectedView { view: meta(query), name: "b".to_owned() }];
        assert!(plan_views(taken, "old", &here, Overwrite::Anything).unwrap_err().message().contains("different type"));
    }

    #[test]
    fn a_metadata_only_backup_restores_empty_tables() {
        let selected =
            vec![Selected { table: table_meta(&table("b", &["p1"])), name: "b".to_owned(), without_rows: true }];
        let mut places = Places::new([(BackendId(1), 0)]);
        let targets = targets(selected, &database(Vec::new()), &PLAIN, &mut places).unwrap();
        assert!(targets[0].table.partitions.values().all(|partition| partition.visible_version == FIRST_VERSION));
        assert_eq!(replicas_with_files(&targets), 0);
    }

    #[test]
    fn tables_of_a_group_are_colocated_even_if_they_leave_it() {
        let member = |name: &str| {
            let mut table = table_meta(&table(name, &["p1", "p2"]));
            table.properties.insert(COLOCATE_WITH.to_owned(), "g".to_owned());
            Selected { table, name: name.to_owned(), without_rows: false }
        };
        for reserve_colocate in [true, false] {
            let mut places = Places::new([1, 2, 3].map(|id| (BackendId(id), 0)));
            let options = Options { reserve_colocate, ..PLAIN };
            let made = targets(vec![member("b"), member("c")], &database(Vec::new()), &options, &mut places).unwrap();
            let tablets = made.iter().flat_map(|target| target.table.tablets());
            assert_eq!(tablets.map(|(_, tablet)| tablet.replicas[0].0).collect::<Vec<_>>(), [1, 2].repeat(4));
        }
    }

    #[test]
    fn future_partitions_get_the_same_replica_count_as_restored_ones() {
        let with = |n: u32| {
            BTreeMap::from([
                (REPLICATION_NUM.to_owned(), n.to_string()),
                ("dynamic_partition.replication_num".to_owned(), n.to_string()),
                ("dynamic_partition.replication_allocation".to_owned(), format!("tag.location.default: {n}")),
                ("dynamic_partition.end".to_owned(), "7".to_owned()),
            ])
        };
        let old = Table { properties: with(3), ..table("b", &["p1"]) };
        for (replicas, wanted) in [(Replicas::Reserved, 3), (Replicas::AsBackedUp, 2), (Replicas::Number(1), 1)] {
            let options = Options { replicas, reserve_dynamic: true, ..PLAIN };
            assert_eq!(plan("b", &old, Vec::new(), &options).unwrap().table.properties, with(wanted));
        }
    }
}
