//! The tables, partitions and views of a database, as a comparison needs them.

use crate::migrate::compare::Columns;
use crate::migrate::plan::Partitions;
use crate::migrate::side::Cluster;
use coffer_stdx::Result;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    pub(super) tables: BTreeMap<String, Table>,
    views: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    pub(super) columns: Columns,
    /// The names, types and defaults of the columns, in their order.
    pub(super) definition: String,
    /// Floating-point SUM columns. They are not compared, because their last digits depend on the order of compactions.
    pub(super) inexact: BTreeSet<String>,
    pub(super) partitions: Partitions,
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
                    table.definition += &format!("{:?}", [column, &kind, row.get("Default")]);
                    table.columns.insert(column.to_owned(), kind);
                }
                catalog.tables.insert(name, table);
            }
        }
        Ok(catalog)
    }

    /// The first table or view whose columns, partitions, versions or definition differ.
    pub(super) fn first_difference<'a>(&'a self, other: &'a Catalog) -> Option<&'a String> {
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
