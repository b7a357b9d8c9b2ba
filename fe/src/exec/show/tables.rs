//! SHOW DATABASES, TABLES, COLUMNS, CREATE TABLE; DESC.

use crate::exec::answer::RowSet;
use crate::exec::filter::{self, chooser};
use crate::exec::names::{INFORMATION_SCHEMA, is_system_database};
use coffer_fe_meta::account::Rights;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::{self, Result};
use coffer_fe_meta::state::State;
use coffer_fe_query::system_tables;
use coffer_fe_schema::text::quoted as text;
use coffer_fe_sql::ast::{ObjectName, RowCondition, RowFilter};
use coffer_mysql::quote_identifier;
use coffer_table::Column;
use std::fmt::Write;

pub(in crate::exec) fn databases(state: &State, rights: &Rights<'_>, pattern: Option<&str>) -> RowSet {
    let mut names: Vec<&str> =
        state.databases.values().filter(|one| !one.is_hidden()).map(|one| one.name.as_str()).collect();
    names.retain(|name| rights.sees_database(name));
    names.push(INFORMATION_SCHEMA);
    names.sort_unstable();
    let mut set = RowSet::new(["Database"]);
    let is_wanted = chooser(pattern);
    for name in names.into_iter().filter(|name| is_wanted(name)) {
        set.push([name]);
    }
    set
}

/// The rows of SHOW FULL TABLES.
pub(in crate::exec) fn tables(
    state: &State,
    rights: &Rights<'_>,
    database: Option<&str>,
    pattern: Option<&str>,
) -> Result<RowSet> {
    let name = database.ok_or_else(error::no_database)?;
    let mut tables: Vec<(&str, &str)> = if is_system_database(name) {
        system_tables().into_iter().map(|table| (table, "SYSTEM VIEW")).collect()
    } else {
        let (database, unfinished) = (state.database(name)?, state.unfinished_tables().collect::<Vec<_>>());
        let tables = database.tables.values().filter(|table| !unfinished.contains(&table.id));
        let tables = tables.map(|table| (table.name.as_str(), "BASE TABLE"));
        let views = database.views.values().map(|view| (view.name.as_str(), "VIEW"));
        tables.chain(views).filter(|(table, _)| rights.sees_table(name, table)).collect()
    };
    tables.sort_unstable();
    let mut set = RowSet::new([format!("Tables_in_{name}"), "Table_type".to_owned()]);
    let is_wanted = chooser(pattern);
    for (table, kind) in tables.into_iter().filter(|(table, _)| is_wanted(table)) {
        set.push([table, kind]);
    }
    Ok(set)
}

/// Filters the SHOW TABLES rows, keeping only the names unless `full`. Any column but `Table_type` means the name.
pub(in crate::exec) fn filter_tables(mut set: RowSet, mut conditions: Vec<RowCondition>, full: bool) -> Result<RowSet> {
    for condition in conditions.iter_mut().filter(|condition| !condition.column.eq_ignore_ascii_case("Table_type")) {
        condition.column.clone_from(&set.columns[0]);
    }
    set = filter::apply(set, &RowFilter { conditions, ..RowFilter::default() })?;
    if !full {
        set.columns.truncate(1);
        set.rows.iter_mut().for_each(|row| row.truncate(1));
    }
    Ok(set)
}

pub(in crate::exec) fn create_database(state: &State, name: &str) -> Result<RowSet> {
    let database = state.database(name)?;
    let mut set = RowSet::new(["Database", "Create Database"]);
    let mut statement = format!("CREATE DATABASE {}", quote_identifier(&database.name));
    if !database.properties.is_empty() {
        let pairs = database.properties.iter().map(|(key, value)| format!("{} = {}", text(key), text(value)));
        let _ = write!(statement, "\nPROPERTIES (\n{}\n)", pairs.collect::<Vec<_>>().join(",\n"));
    }
    set.push([database.name.clone(), statement]);
    Ok(set)
}

/// SHOW [FULL] COLUMNS and DESC.
pub(in crate::exec) fn columns(
    state: &State,
    name: &ObjectName,
    current: Option<&str>,
    pattern: Option<&str>,
    full: bool,
) -> Result<RowSet> {
    let database = state.database_or_current(name.database.as_deref(), current)?;
    let (columns, schema): (&[Column], _) = match database.view(&name.name) {
        Some(view) => (&view.columns, None),
        None => state.table(name, current).map(|(_, table)| (table.schema.columns.as_slice(), Some(&table.schema)))?,
    };
    let mut set = RowSet::new(if full {
        vec!["Field", "Type", "Collation", "Null", "Key", "Default", "Extra", "Privileges", "Comment"]
    } else {
        vec!["Field", "Type", "Null", "Key", "Default", "Extra"]
    });
    let (columns, is_wanted) = (columns.iter().enumerate(), chooser(pattern));
    for (at, column) in columns.filter(|(_, column)| is_wanted(&column.name)) {
        let aggregate = schema.and_then(|schema| schema.aggregate(at));
        let aggregate = aggregate.map_or("NONE".to_owned(), |aggregate| aggregate.to_string());
        let automatic = column.auto_increment().is_some();
        let some = |text: &str| Some(text.to_owned());
        let mut row = vec![
            some(&column.name),
            Some(column.kind.to_string()),
            some(if column.nullable { "Yes" } else { "No" }),
            some(if column.key { "true" } else { "false" }),
            column.default.clone().filter(|_| !automatic),
            some(if automatic {
                "AUTO_INCREMENT"
            } else if column.key {
                ""
            } else {
                &aggregate
            }),
        ];
        if full {
            let text = column.kind.max_bytes().is_some();
            row.insert(2, text.then(|| "utf8mb4_0900_bin".to_owned()));
            row.extend([some("select,insert"), some(&column.comment)]);
        }
        set.rows.push(row);
    }
    Ok(set)
}

pub(in crate::exec) fn create_table(state: &State, name: &ObjectName, current: Option<&str>) -> Result<RowSet> {
    let database = state.database_or_current(name.database.as_deref(), current)?;
    if database.view(&name.name).is_some() {
        return crate::exec::view::show_create(state, name, current);
    }
    let (_, table): (&Database, &Table) = state.table(name, current)?;
    let mut set = RowSet::new(["Table", "Create Table"]);
    set.push([table.name.clone(), statement(table)]);
    Ok(set)
}

/// The CREATE TABLE statement that recreates `table`.
pub(super) fn statement(table: &Table) -> String {
    let ranges = table.partitions.values().filter_map(|part| Some((part.name.as_str(), part.range.as_ref()?)));
    coffer_ddl::create_table(&coffer_ddl::Table {
        name: &table.name,
        schema: &table.schema,
        comment: &table.comment,
        partition_columns: &table.partition_columns,
        list: table.partitioning.list,
        partitions: ranges.collect(),
        bucket_columns: &table.bucket_columns,
        buckets: table.new_buckets(),
        properties: &table.properties,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::ddl::Plan;
    use crate::exec::sample;
    use coffer_fe_sql::ast::{RowOperator, Statement, TableStatement};

    fn root() -> coffer_fe_meta::account::Who {
        coffer_fe_meta::account::Who { user: "root".to_owned(), ..Default::default() }
    }

    fn name(table: &str) -> ObjectName {
        ObjectName { database: None, name: table.to_owned() }
    }

    fn column(set: &RowSet, at: usize) -> Vec<&str> {
        set.rows.iter().map(|row| row[at].as_deref().unwrap_or("NULL")).collect()
    }

    #[test]
    fn databases_and_tables_are_listed_in_order() {
        let state = sample::state();
        let (all, nothing) = (state.rights(&root()).unwrap(), Rights::none());
        assert_eq!(column(&databases(&state, &nothing, None), 0), ["information_schema"]);
        assert!(tables(&state, &nothing, Some("db"), None).unwrap().rows.is_empty());
        assert_eq!(column(&databases(&state, &all, None), 0), ["db", "empty", "information_schema"]);
        assert_eq!(column(&databases(&state, &all, Some("d%")), 0), ["db"]);
        let set = tables(&state, &all, Some("db"), None).unwrap();
        assert_eq!(set.columns, ["Tables_in_db", "Table_type"]);
        let condition = |column: &str, operator, value: &str| RowCondition {
            column: column.to_owned(),
            operator,
            value: value.to_owned(),
        };
        for (conditions, full, expected) in [
            (vec![condition("tables_IN_DB", RowOperator::Like, "P%")], false, vec!["plain"]),
            (vec![condition("Tables_in", RowOperator::Equal, "T")], true, vec!["t"]),
            (vec![condition("table_TYPE", RowOperator::NotEqual, "view")], false, vec!["plain", "t"]),
            (vec![condition("Table_type", RowOperator::Equal, "VIEW")], true, vec![]),
            (
                vec![
                    condition("Tables_in_db", RowOperator::Like, "_"),
                    condition("Table_type", RowOperator::Like, "base%"),
                ],
                false,
                vec!["t"],
            ),
        ] {
            let found = filter_tables(set.clone(), conditions, full).unwrap();
            assert_eq!((column(&found, 0), found.columns.len()), (expected, 1 + usize::from(full)));
        }
        assert_eq!(column(&set, 0), ["plain", "t"]);
        assert_eq!(column(&tables(&state, &all, Some("db"), Some("T")).unwrap(), 0), ["t"]);
        assert_eq!(tables(&state, &all, None, None).unwrap_err().number(), 1046);
        assert_eq!(tables(&state, &all, Some("x"), None).unwrap_err().number(), 1049);
        assert_eq!(tables(&state, &all, Some("Information_schema"), None).unwrap().rows.len(), system_tables().len());
        assert!(create_database(&state, "db").unwrap().rows[0][1].as_deref().unwrap().contains("`db`"));
    }

    #[test]
    fn columns_are_described() {
        let state = sample::state();
        let set = columns(&state, &name("t"), Some("db"), None, false).unwrap();
        assert_eq!(column(&set, 0), ["d", "k", "v"]);
        assert_eq!(column(&set, 1), ["date", "int", "varchar(10)"]);
        assert_eq!(column(&set, 2), ["No", "No", "Yes"]);
        assert_eq!(column(&set, 3), ["true", "true", "false"]);
        assert_eq!(column(&set, 4), ["NULL", "NULL", "x\"y"]);
        let full = columns(&state, &name("t"), Some("db"), Some("v"), true).unwrap();
        assert_eq!(full.rows.len(), 1);
        assert_eq!(full.columns.len(), full.rows[0].len());
        assert_eq!(full.rows[0][8].as_deref(), Some("a comment"));
        assert_eq!(columns(&state, &name("x"), Some("db"), None, false).unwrap_err().number(), 1051);
    }

    #[test]
    fn a_table_prints_as_its_create_statement() {
        let state = sample::state();
        let set = create_table(&state, &name("t"), Some("db")).unwrap();
        let text = set.rows[0][1].clone().unwrap();
        assert_eq!(
            text,
            "CREATE TABLE `t` (\n  `d` date NOT NULL,\n  `k` int NOT NULL,\n  \
             `v` varchar(10) NULL DEFAULT 'x\"y' COMMENT 'a comment'\n) ENGINE=OLAP\n\
             DUPLICATE KEY(`d`, `k`)\nCOMMENT 'it''s'\nPARTITION BY RANGE(`d`)\n\
             (PARTITION `p1` VALUES LESS THAN (\"2024-01-01\"),\n\
             PARTITION `p2` VALUES [(\"2024-01-01\"), (\"2024-02-01\")),\n\
             PARTITION `p3` VALUES [(\"2024-03-01\"), (MAXVALUE)))\n\
             DISTRIBUTED BY HASH(`k`) BUCKETS 2\nPROPERTIES (\n\"replication_allocation\" = \"tag.location.default: 2\"\n);"
        );
        let plain = create_table(&state, &name("plain"), Some("db")).unwrap().rows[0][1].clone().unwrap();
        assert!(plain.contains("DISTRIBUTED BY RANDOM BUCKETS 1"), "{plain}");
    }

    #[test]
    fn show_create_table_round_trips() {
        let state = sample::state();
        let tables = state.databases.values().flat_map(|database| database.tables.values());
        for table in tables {
            let text = statement(table);
            let Statement::Table(TableStatement::CreateTable(read)) = coffer_fe_sql::parse(&text).unwrap() else {
                panic!("{text}")
            };
            let plan = Plan::new(&read, 99).unwrap();
            let ranges: Vec<_> =
                table.partitions.values().map(|partition| (partition.name.clone(), partition.range.clone())).collect();
            assert_eq!((plan.schema.columns.len(), plan.ranges), (table.schema.columns.len(), ranges));
            assert_eq!(plan.schema.model, table.schema.model);
            for (made, column) in plan.schema.columns.iter().zip(&table.schema.columns) {
                assert!(made == column || !table.schema.columns[0].key, "{made:?} {column:?}");
            }
            assert_eq!(plan.partition_columns, table.partition_columns);
            assert_eq!(plan.bucket_columns, table.bucket_columns);
            assert_eq!(plan.buckets as usize, table.partitions.values().next().unwrap().tablets.len());
            assert_eq!(read.comment, table.comment);
            let mut properties = plan.properties;
            properties.insert(
                coffer_fe_schema::properties::REPLICATION_NUM.to_owned(),
                plan.replication_num.unwrap().to_string(),
            );
            assert_eq!(properties, table.properties);
        }
    }
}
