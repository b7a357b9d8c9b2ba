//! Colocation groups (`colocate_with`): tables of one database whose equally numbered buckets are on the same backends.
//! Pure.
//!
//! A group has no record of its own; it exists while any table names it. Its tables have the same distribution column
//! types, bucket count and replica count. A new partition copies the placement of an existing one.

pub use crate::compat::in_colocate::*;
use crate::dynamic::spec;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::Placement;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::Properties;
use coffer_table::ColumnType;

/// The attributes that all tables of a colocation group must share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shape {
    pub buckets: u32,
    pub replicas: u32,
    pub columns: Vec<(String, ColumnType)>,
}

impl Shape {
    /// A table's shape; `None` if its bucket count is unknown.
    pub fn of(table: &Table) -> Option<Shape> {
        let column = |name: &String| Some((name.clone(), table.schema.columns[table.schema.index_of(name)?].kind));
        Some(Shape {
            buckets: table.new_buckets()?,
            replicas: table.new_replicas()?,
            columns: table.bucket_columns.iter().filter_map(column).collect(),
        })
    }
}

pub fn group_of(table: &Table) -> Option<&str> {
    table.group()
}

fn members<'a>(database: &'a Database, group: &'a str) -> impl Iterator<Item = &'a Table> {
    database.tables.values().filter(move |table| group_of(table) == Some(group))
}

/// The placement of a group's buckets; `None` while none of its tables has a partition.
pub fn places(database: &Database, group: &str) -> Option<Placement> {
    let partition = members(database, group).find_map(|table| table.partitions.values().next())?;
    Some(partition.tablets.iter().map(|tablet| tablet.replicas.clone()).collect())
}

/// Checks that a table of this shape may join a group.
pub fn check(database: &Database, group: &str, shape: &Shape) -> Result<()> {
    if shape.columns.is_empty() {
        return Err(Error::invalid("Random distribution for colocate table is unsupported"));
    }
    let Some(theirs) = members(database, group).find_map(Shape::of) else { return Ok(()) };
    let wrong = |text: String| Err(Error::invalid(text));
    if theirs.buckets != shape.buckets {
        return wrong(format!(
            "Colocate tables must have same bucket num: {} should be {}",
            shape.buckets, theirs.buckets
        ));
    }
    if theirs.columns.len() != shape.columns.len() {
        return wrong(format!("Colocate tables distribution columns size must be same : {}", theirs.columns.len()));
    }
    for ((name, kind), (_, wanted)) in shape.columns.iter().zip(&theirs.columns) {
        if kind != wanted {
            return wrong(format!(
                "Colocate tables distribution columns must have the same data type: {name} should be {wanted}"
            ));
        }
    }
    if theirs.replicas != shape.replicas {
        return wrong(format!(
            "Colocate tables must have same replication num: {} should be {}",
            shape.replicas, theirs.replicas
        ));
    }
    Ok(())
}

/// Rejects dynamic partition settings whose bucket or replica count differs from the group's.
pub fn check_dynamic_partitions(properties: &Properties, buckets: u32, replicas: u32) -> Result<()> {
    let Some(spec) = spec::read(properties).ok().flatten().filter(|spec| spec.enable) else { return Ok(()) };
    for (what, own, usual) in [("bucket", spec.buckets, buckets), ("replication", spec.replicas, replicas)] {
        if let Some(own) = own.filter(|own| *own != usual) {
            return Err(Error::invalid(format!(
                "Colocate tables must have same {what} num: {own} of the dynamic partitions should be {usual}"
            )));
        }
    }
    Ok(())
}

/// Whether every partition of a table has the group's placement, so that it can join without moving data.
pub fn matches_placement(table: &Table, places: &Placement) -> bool {
    table.partitions.values().all(|partition| {
        partition.tablets.len() == places.len()
            && partition.tablets.iter().zip(places).all(|(tablet, place)| tablet.replicas == *place)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::table::COLOCATE_WITH;
    use coffer_fe_meta::fixtures::{database, table};
    use coffer_proto::ids::BackendId;

    fn member(name: &str) -> Table {
        let mut member = table(name, &["p1", "p2"]);
        member.properties.insert(COLOCATE_WITH.to_owned(), "g".to_owned());
        member
    }

    #[test]
    fn tables_of_a_group_have_one_shape() {
        let database = database(vec![member("a"), table("b", &["p1"])]);
        let good = Shape::of(&member("c")).unwrap();
        assert_eq!(check(&database, "g", &good), Ok(()));
        for (shape, text) in [
            (Shape { buckets: 9, ..good.clone() }, "same bucket num: 9 should be 2"),
            (Shape { replicas: 3, ..good.clone() }, "same replication num: 3 should be 1"),
            (Shape { columns: Vec::new(), ..good.clone() }, "Random distribution"),
            (Shape { columns: vec![("k".to_owned(), ColumnType::BigInt)], ..good.clone() }, "k should be int"),
            (
                Shape { columns: [good.columns.clone(), good.columns.clone()].concat(), ..good.clone() },
                "size must be same : 1",
            ),
        ] {
            let error = check(&database, "g", &shape).unwrap_err();
            assert!(error.message().contains(text), "{error}");
            assert_eq!(check(&database, "other", &shape).is_ok(), !shape.columns.is_empty());
        }
    }

    #[test]
    fn dynamic_partitions_must_match_the_group() {
        let ahead = |pairs: &[(&str, &str)]| {
            let least = [("time_unit", "DAY"), ("end", "1"), ("prefix", "p")];
            let all = least.iter().chain(pairs);
            let properties =
                all.map(|(key, value)| (format!("dynamic_partition.{key}"), (*value).to_owned())).collect();
            check_dynamic_partitions(&properties, 2, 1).map_err(|error| error.message().to_owned())
        };
        assert_eq!(check_dynamic_partitions(&Properties::new(), 2, 1), Ok(()));
        assert_eq!(ahead(&[("buckets", "2"), ("replication_num", "1")]), Ok(()));
        assert!(ahead(&[("buckets", "3")]).unwrap_err().contains("same bucket num: 3 of"));
        assert!(ahead(&[("replication_num", "2")]).unwrap_err().contains("same replication num: 2 of"));
        assert_eq!(ahead(&[("buckets", "3"), ("enable", "false")]), Ok(()), "none are made");
    }

    #[test]
    fn a_groups_placement_is_that_of_an_existing_partition() {
        let here = database(vec![member("a")]);
        let found = places(&here, "g").unwrap();
        assert_eq!(found, [[BackendId(1)], [BackendId(1)]]);
        assert!(matches_placement(&table("b", &["p1"]), &found));
        assert!(!matches_placement(&table("b", &["p1"]), &vec![vec![BackendId(2)]; 2]));
        assert_eq!(places(&here, "other"), None);
        assert_eq!(group_of(&table("b", &["p1"])), None);
    }
}
