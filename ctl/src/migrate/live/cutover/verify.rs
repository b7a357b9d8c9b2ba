//! Compares the standby with the source, reading each version of a partition only once.
//!
//! After each restore, every standby partition is compared with the same version on the source, which may have newer
//! ones. Later rounds read only new versions, so the round during the write pause does not grow with the database.

use crate::migrate::compare::{Columns, differences};
use crate::migrate::live::link::Link;
use crate::migrate::plan::{Partition, Partitions};
use crate::migrate::side::Cluster;
use coffer_stdx::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};

/// The version of a partition that was never loaded.
const EMPTY_VERSION: u64 = 1;

#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    tables: BTreeMap<String, Table>,
    views: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default)]
struct Table {
    columns: Columns,
    /// Floating-point SUM columns. They are not compared, because their last digits depend on the order of compactions.
    inexact: BTreeSet<String>,
    partitions: Partitions,
}

impl Catalog {
    pub(super) async fn read(cluster: &mut Cluster, database: &str) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        for (name, partitions) in cluster.tables(database, &mut catalog.views).await? {
            if !catalog.views.contains_key(&name) {
                let mut table = Table { partitions, ..Table::default() };
                for row in cluster.query(&format!("SHOW COLUMNS FROM `{database}`.`{name}`")).await? {
                    let (column, kind) = (row.get("Field"), row.get("Type").to_ascii_lowercase());
                    if row.get("Extra") == "SUM" && ["float", "double"].contains(&kind.as_str()) {
                        table.inexact.insert(column.to_owned());
                    }
                    table.columns.insert(column.to_owned(), kind);
                }
                catalog.tables.insert(name, table);
            }
        }
        Ok(catalog)
    }

    /// The first table or view whose columns, partitions, versions or definition differ.
    fn first_difference<'a>(&'a self, other: &'a Catalog) -> Option<&'a String> {
        let shape = |table: &'a Table| {
            let versions: Vec<_> = table.partitions.iter().map(|(name, partition)| (name, partition.version)).collect();
            (&table.columns, versions)
        };
        let mut tables = self.tables.keys().chain(other.tables.keys());
        let mut views = self.views.keys().chain(other.views.keys());
        tables
            .find(|name| self.tables.get(*name).map(shape) != other.tables.get(*name).map(shape))
            .or_else(|| views.find(|name| self.views.get(*name) != other.views.get(*name)))
    }
}

/// Remembers which partition versions compared equal, so that later rounds can skip them.
#[derive(Debug, Default)]
pub(super) struct Verified {
    /// The last version verified as equal, by source partition id. TRUNCATE and RESTORE change the id.
    versions: BTreeMap<u64, u64>,
    /// Each table's columns at the time of the comparison.
    columns: BTreeMap<String, Columns>,
}

#[derive(Debug, Clone, Default, serde::Serialize)]
pub(super) struct Round {
    /// Number of partitions known to be equal after this round of comparisons.
    pub(super) partitions: u64,
    pub(super) rows_read: u64,
    /// Floating-point SUM columns, which were not compared, as `table.column`.
    pub(super) inexact_columns: Vec<String>,
}

impl Verified {
    /// Compares the standby with the source, whose catalog `source` was read before the backup. If `frozen`
    /// (read-only), every partition must be equal; otherwise partitions replaced or altered meanwhile are left to the
    /// next round.
    pub(super) async fn round(&mut self, link: &mut Link, source: &Catalog, frozen: bool) -> Result<Round> {
        let database = link.request.database.clone();
        let target = Catalog::read(&mut link.target, &database).await?;
        if let Some(name) = source.first_difference(&target).filter(|_| frozen) {
            return Err(Error::corrupt(format!("{name} has another definition or other versions on the target")));
        }
        let mut round = Round::default();
        for (name, table) in &source.tables {
            let Some(copy) = target.tables.get(name).filter(|copy| copy.columns == table.columns) else { continue };
            if self.columns.insert(name.clone(), table.columns.clone()).as_ref() != Some(&table.columns) {
                table.partitions.values().for_each(|partition| _ = self.versions.remove(&partition.id));
            }
            round.inexact_columns.extend(table.inexact.iter().map(|column| format!("{name}.{column}")));
            let columns: Vec<String> =
                table.columns.keys().filter(|column| !table.inexact.contains(*column)).cloned().collect();
            for (partition, Partition { id, .. }) in &table.partitions {
                let Some(version) = copy.partitions.get(partition).map(|copy| copy.version) else { continue };
                let of = format!("`{database}`.`{name}` PARTITION (`{partition}`)");
                let known = self.versions.get(id).copied().filter(|known| *known <= version).unwrap_or(EMPTY_VERSION);
                match compare_since(link, &of, &columns, known, version).await {
                    Ok(rows) => {
                        self.versions.insert(*id, version);
                        (round.partitions, round.rows_read) = (round.partitions + 1, round.rows_read + rows);
                    }
                    Err(error) if frozen || is_unchanged(link, name, table, partition).await? => return Err(error),
                    Err(_) => {}
                }
            }
        }
        Ok(round)
    }
}

/// Whether `partition` of the source table `name` still has the same id and columns as in `before`.
async fn is_unchanged(link: &mut Link, name: &str, before: &Table, partition: &str) -> Result<bool> {
    let now = Catalog::read(&mut link.source, &link.request.database).await?;
    let id = |table: &Table| table.partitions.get(partition).map(|partition| partition.id);
    Ok(now.tables.get(name).is_some_and(|table| table.columns == before.columns && id(table) == id(before)))
}

/// Compares the versions after `known` up to `version`, and returns the number of rows read. If that fails, as it does
/// after a DELETE or a compaction across `known`, compares the whole partition.
async fn compare_since(link: &mut Link, of: &str, columns: &[String], known: u64, version: u64) -> Result<u64> {
    if known == version {
        return Ok(0);
    }
    if known > EMPTY_VERSION
        && let Ok(rows) =
            compare(link, &format!("{of} WITH (version = {version}, after_version = {known})"), columns).await
    {
        return Ok(rows);
    }
    compare(link, &format!("{of} WITH (version = {version})"), columns).await
}

async fn compare(link: &mut Link, of: &str, columns: &[String]) -> Result<u64> {
    let (source, target) = futures::join!(link.source.fingerprint(of, columns), link.target.fingerprint(of, columns));
    let (source, target) = (source?, target?);
    let differing = differences(&source, &target);
    if !differing.is_empty() {
        return Err(Error::corrupt(format!("{of} differs on the target in: {}", differing.join(", "))));
    }
    Ok(target.rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::plan::tests::partitions;

    #[test]
    fn every_difference_of_shape_is_found_from_either_side() {
        let table = Table { partitions: partitions(&[("p", 2)]), ..Table::default() };
        let same =
            Catalog { tables: [("t".to_owned(), table)].into(), views: [("v".to_owned(), "a".to_owned())].into() };
        assert_eq!(same.first_difference(&same), None);
        let changes: [fn(&mut Catalog); 6] = [
            |catalog| catalog.tables.clear(),
            |catalog| catalog.views.clear(),
            |catalog| drop(catalog.views.insert("v".to_owned(), "b".to_owned())),
            |catalog| catalog.tables.get_mut("t").unwrap().partitions = partitions(&[("p", 3)]),
            |catalog| catalog.tables.get_mut("t").unwrap().partitions = partitions(&[("p", 2), ("q", 1)]),
            |catalog| drop(catalog.tables.get_mut("t").unwrap().columns.insert("c".to_owned(), "int".to_owned())),
        ];
        for change in changes {
            let mut other = same.clone();
            change(&mut other);
            assert!(same.first_difference(&other).is_some() && other.first_difference(&same).is_some(), "{other:?}");
        }
    }
}
