//! Plans ALTER TABLE for columns (add, drop, widen, rename), indexes and comments. No I/O.
//!
//! No file is rewritten: each column records its history (`coffer_table::past`), and backends read files of any age
//! with the current schema. Changes that would reorder rows or move them between tablets are refused.

use super::{columns, model};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::{self, Error, Result, number};
use coffer_fe_meta::limits;
use coffer_fe_schema::indexes;
use coffer_fe_sql::ast::{ColumnChange, Index, Place, Properties};
use coffer_table::{Aggregate, Column, ColumnType, Model, Schema};

/// The schema after `changes`, and the properties that change with it. `now_us` is the CURRENT_TIMESTAMP value for
/// existing rows.
pub(super) fn apply_column_changes(
    table: &Table,
    changes: &[ColumnChange],
    now_us: i64,
) -> Result<(Schema, Properties)> {
    let mut altered = Altered { table, schema: table.schema.clone(), properties: table.properties.clone(), now_us };
    changes.iter().try_for_each(|change| altered.change(change))?;
    model::check_columns(&altered.schema)?;
    let properties = indexes::difference(&table.properties, &altered.properties);
    Ok((altered.schema, properties))
}

struct Altered<'t> {
    table: &'t Table,
    schema: Schema,
    properties: Properties,
    now_us: i64,
}

impl Altered<'_> {
    fn change(&mut self, change: &ColumnChange) -> Result<()> {
        match change {
            ColumnChange::Add { column, place } => self.add(column, place),
            ColumnChange::Drop(name) => self.drop(name),
            ColumnChange::Modify { column, place } => self.modify(column, place),
            ColumnChange::Rename { name, to } => self.rename(name, to),
            ColumnChange::Comment { name, comment } => {
                let at = self.find(name)?;
                comment.clone_into(&mut self.schema.columns[at].comment);
                columns::check(&self.schema.columns[at])
            }
        }
    }

    fn find(&self, name: &str) -> Result<usize> {
        self.schema.index_of(name).ok_or_else(|| error::unknown_column(name, &self.table.name))
    }

    fn check_name_unused(&self, name: &str) -> Result<()> {
        match self.schema.index_of(name) {
            Some(_) => {
                Err(Error::already_exists(format!("Can not add column which already exists in base table: {name}"))
                    .numbered(number::DUPLICATE_COLUMN))
            }
            None => Ok(()),
        }
    }

    /// Refuses a change to a partition or distribution column, since those determine where rows are stored.
    fn check_not_placement_column(&self, name: &str, what: &str) -> Result<()> {
        let is = |names: &[String]| names.iter().any(|other| other.eq_ignore_ascii_case(name));
        let kind = match (is(&self.table.partition_columns), is(&self.table.bucket_columns)) {
            (true, _) => "Partition",
            (_, true) => "Distribution",
            _ => return Ok(()),
        };
        Err(Error::invalid(format!("{kind} column[{name}] cannot be {what}")))
    }

    /// Refuses a type change that would invalidate partition bounds, move rows between buckets or break colocation.
    fn check_rows_stay(&self, column: &Column, to: ColumnType) -> Result<()> {
        let (name, from) = (&column.name, column.kind);
        let is = |names: &[String]| names.iter().any(|other| other.eq_ignore_ascii_case(name));
        let why = match (is(&self.table.partition_columns), is(&self.table.bucket_columns)) {
            _ if from.arrow() == to.arrow() => return Ok(()),
            (true, _) => "the bounds of its partitions are stored in the old type; copy the rows into a new table",
            (_, true) if !from.hashes_like(to) => "its rows would belong in other buckets; copy them into a new table",
            (_, true) if self.table.group().is_some() => {
                "the tables of a colocation group share that type; first SET (\"colocate_with\" = \"\")"
            }
            _ => return Ok(()),
        };
        self.check_not_placement_column(name, &format!("changed from {from} to {to}: {why}"))
    }

    fn add(&mut self, column: &Column, place: &Place) -> Result<()> {
        let name = &column.name;
        self.check_name_unused(name)?;
        columns::check(column)?;
        if self.schema.columns.len() >= limits::MAX_COLUMNS {
            return Err(Error::limit(format!("a table has at most {} columns", limits::MAX_COLUMNS)));
        }
        if column.key {
            return Err(Error::not_supported(format!(
                "adding key columns is not supported: add '{name}' without KEY, or copy the rows into a new table"
            )));
        }
        if column.auto_increment().is_some() {
            return Err(Error::not_supported(format!(
                "adding AUTO_INCREMENT column '{name}' is not supported: copy the rows into a new table"
            )));
        }
        if self.schema.model == Model::Aggregate && column.aggregate.is_none() {
            return Err(Error::not_supported(format!(
                "adding key columns is not supported: column '{name}' of an AGGREGATE KEY table needs an aggregation"
            )));
        }
        let value = column.default_at(self.now_us);
        if value.is_none() && !column.nullable {
            return Err(Error::invalid(format!(
                "column '{name}' is NOT NULL and has no DEFAULT: existing rows would have no value"
            )));
        }
        // A SUM default must be 0 or NULL, or the total would depend on when rows with equal keys are merged.
        let is_zero = |value: &String| value.trim().parse::<f64>().is_ok_and(|value| value == 0.0);
        if column.aggregate == Some(Aggregate::Sum) && !value.as_ref().is_none_or(is_zero) {
            return Err(Error::invalid(format!("the DEFAULT of column '{name}', which is a SUM, must be 0 or NULL")));
        }
        let at = self.place(place, self.schema.columns.len())?;
        self.schema.add_column(column.clone(), at, value);
        Ok(())
    }

    /// The column index for `place`, which must follow the key columns. `same` is the index for `Place::Same`.
    fn place(&self, place: &Place, same: usize) -> Result<usize> {
        let at = match place {
            Place::Same => same,
            Place::First => 0,
            Place::After(name) => self.find(name)? + 1,
        };
        if at < self.schema.key_count() {
            return Err(Error::invalid(format!(
                "Invalid column order. value should be after key: the last key column is '{}'",
                self.schema.columns[self.schema.key_count() - 1].name
            )));
        }
        Ok(at)
    }

    fn drop(&mut self, name: &str) -> Result<()> {
        let at = self.find(name)?;
        self.check_not_placement_column(name, "dropped")?;
        if self.schema.sequence() == Some(at) {
            return Err(Error::invalid(format!("Sequence column[{name}] cannot be dropped")));
        }
        if self.schema.columns[at].key {
            return Err(Error::not_supported(format!("dropping key columns is not supported: '{name}' is one")));
        }
        if self.schema.columns.len() == 1 {
            return Err(Error::invalid(format!("column '{name}' is the last one of table '{}'", self.table.name)));
        }
        indexes::forget_column(&mut self.properties, name);
        self.schema.drop_column(at);
        Ok(())
    }

    fn rename(&mut self, name: &str, to: &str) -> Result<()> {
        let at = self.find(name)?;
        if self.schema.columns[at].name == to {
            return Err(Error::invalid("Same column name"));
        }
        if !name.eq_ignore_ascii_case(to) {
            self.check_name_unused(to)?;
        }
        self.check_not_placement_column(name, "renamed")?;
        if self.schema.columns[at].key && self.table.had_deletes {
            return Err(Error::not_supported(format!(
                "renaming key column '{name}' is not supported: table '{}' stores the conditions of an earlier DELETE, which name \
                 its key columns; copy the rows into a new table, or TRUNCATE this one",
                self.table.name
            )));
        }
        indexes::rename_column(&mut self.properties, name, to)?;
        self.schema.rename_column(at, to);
        Ok(())
    }

    fn modify(&mut self, wanted: &Column, place: &Place) -> Result<()> {
        let at = self.find(&wanted.name)?;
        let before = self.schema.columns[at].clone();
        let name = &before.name;
        columns::check(wanted)?;
        if wanted.key && !before.key {
            return Err(Error::not_supported(format!(
                "making value column '{name}' a key is not supported: leave out KEY, or copy the rows into a new table"
            )));
        }
        if wanted.kind != before.kind {
            if !before.kind.widens_to(wanted.kind) {
                return Err(Error::not_supported(format!(
                    "Can not change {} to {}: column '{name}' can only be widened",
                    before.kind, wanted.kind
                )));
            }
            self.check_rows_stay(&before, wanted.kind)?;
            if before.key {
                columns::check_key(wanted)?;
            }
            self.schema.widen_column(at, wanted.kind)?;
        }
        if before.nullable && !wanted.nullable {
            return Err(Error::invalid(format!("Can not change from nullable to non-nullable: column '{name}'")));
        }
        if wanted.aggregate.is_some() && wanted.aggregate != before.aggregate {
            return Err(Error::invalid(format!("Can not change aggregation type: column '{name}'")));
        }
        let comment = if wanted.comment.is_empty() { &before.comment } else { &wanted.comment };
        let is_never_null = before.auto_increment().is_some() || (before.key && self.schema.model == Model::Primary);
        let changed = Column {
            kind: wanted.kind,
            nullable: wanted.nullable && !is_never_null,
            default: wanted.default.clone().or_else(|| before.default.clone()),
            comment: comment.clone(),
            ..before.clone()
        };
        columns::check(&changed)?;
        if changed.auto_increment() != before.auto_increment() {
            return Err(Error::not_supported(format!(
                "changing AUTO_INCREMENT of column '{name}' is not supported: copy the rows into a new table"
            )));
        }
        self.schema.columns[at] = changed;
        let stays = match place {
            Place::Same => true,
            Place::First => at == 0,
            Place::After(other) => self.find(other)? + 1 == at,
        };
        if stays {
            return Ok(());
        }
        if before.key {
            return Err(Error::not_supported("moving key columns is not supported"));
        }
        // Remove the column first, so that its new position is counted without it.
        let column = self.schema.columns.remove(at);
        let to = self.place(place, at).inspect_err(|_| self.schema.columns.insert(at, column.clone()))?;
        self.schema.columns.insert(to, column);
        Ok(())
    }
}

/// The property changes that add an index; `None` if it exists and `if_not_exists` is set.
pub(super) fn with_index(table: &Table, index: &Index, if_not_exists: bool) -> Result<Option<Properties>> {
    let there = indexes::read(&table.properties);
    if if_not_exists && there.iter().any(|(_, known)| known.name.eq_ignore_ascii_case(&index.name)) {
        return Ok(None);
    }
    let mut all: Vec<Index> = there.into_iter().map(|(_, index)| index).collect();
    all.push(index.clone());
    let kept = indexes::kept(&all, &table.schema)?;
    Ok(Some(indexes::difference(&indexes::only(&table.properties), &kept)))
}

/// The property changes that drop an index; `None` if there is no such index.
pub(super) fn without_index(table: &Table, name: &str) -> Option<Properties> {
    let key = indexes::read(&table.properties).into_iter().find(|(_, known)| known.name.eq_ignore_ascii_case(name))?.0;
    Some(Properties::from([(key, String::new())]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;
    use coffer_fe_schema::properties::BLOOM_FILTER_COLUMNS;
    use coffer_fe_sql::ast::{Statement, TableChange, TableStatement};

    fn table(create: &str) -> Table {
        let Statement::Table(TableStatement::CreateTable(create)) = coffer_fe_sql::parse(create).unwrap() else {
            panic!("{create}")
        };
        let plan = crate::exec::ddl::Plan::new(&create, 1).unwrap();
        let state = sample::state();
        let mut table = state.databases.values().next().unwrap().table("t").unwrap().clone();
        (table.schema, table.properties) = (plan.schema, plan.properties);
        (table.partition_columns, table.bucket_columns) = (plan.partition_columns, plan.bucket_columns);
        table
    }

    fn alter(table: &Table, sql: &str) -> Result<Table> {
        let parsed = coffer_fe_sql::parse(&format!("ALTER TABLE t {sql}"))?;
        let Statement::Table(TableStatement::AlterTable { change: TableChange::Columns(changes), .. }) = parsed else {
            panic!("{sql}")
        };
        let (schema, properties) = apply_column_changes(table, &changes, 0)?;
        let mut after = table.clone();
        after.schema = schema;
        for (key, value) in properties {
            if value.is_empty() {
                after.properties.remove(&key)
            } else {
                after.properties.insert(key, value)
            };
        }
        Ok(after)
    }

    fn shown(table: &Table) -> String {
        let columns = table.schema.columns.iter();
        columns.map(|column| format!("{} {}", column.name, column.kind)).collect::<Vec<_>>().join(", ")
    }

    const EVENTS: &str = "CREATE TABLE t (d DATE NOT NULL, k INT NOT NULL, v VARCHAR(10) DEFAULT 'x', n INT NOT NULL, \
                          INDEX i (v) USING INVERTED) DUPLICATE KEY (d, k) PARTITION BY RANGE (d) () DISTRIBUTED BY \
                          HASH (k) BUCKETS 1 PROPERTIES ('bloom_filter_columns' = 'k,v')";

    #[test]
    fn columns_are_added_dropped_and_modified() {
        let table = table(EVENTS);
        for (sql, columns) in [
            ("ADD COLUMN a INT DEFAULT '7'", "d date, k int, v varchar(10), n int, a int"),
            ("ADD COLUMN a INT AFTER k", "d date, k int, a int, v varchar(10), n int"),
            (
                "ADD COLUMN (a INT, b DATETIME DEFAULT CURRENT_TIMESTAMP)",
                "d date, k int, v varchar(10), n int, a int, b datetime",
            ),
            ("ADD COLUMN a INT, DROP COLUMN N, RENAME COLUMN a TO n", "d date, k int, v varchar(10), n int"),
            ("DROP COLUMN v", "d date, k int, n int"),
            ("MODIFY COLUMN n BIGINT", "d date, k int, v varchar(10), n bigint"),
            ("MODIFY COLUMN v VARCHAR(20) AFTER n", "d date, k int, n int, v varchar(20)"),
            ("MODIFY COLUMN v STRING", "d date, k int, v string, n int"),
            ("RENAME COLUMN v w", "d date, k int, w varchar(10), n int"),
        ] {
            assert_eq!(alter(&table, sql).map(|table| shown(&table)), Ok(columns.to_owned()), "{sql}");
        }
        let after = alter(&table, "ADD COLUMN a INT DEFAULT '7', MODIFY COLUMN v VARCHAR(30) COMMENT 'c'").unwrap();
        assert_eq!(after.schema.added("a").unwrap().value.as_deref(), Some("7"));
        assert_eq!(after.schema.columns[2].default.as_deref(), Some("x"));
        let old = |sql: &str| alter(&table, sql).unwrap().schema.added("a").unwrap().value.clone();
        assert_eq!(old("ADD COLUMN a DECIMAL(5, 1) DEFAULT '1.25', MODIFY COLUMN a DECIMAL(9, 3)").unwrap(), "1.3");
        let renamed = alter(&table, "RENAME COLUMN v w").unwrap();
        assert_eq!(indexes::index_definitions(&renamed.properties).0, ["INDEX `i` (`w`) USING INVERTED"]);
        assert_eq!(renamed.properties[BLOOM_FILTER_COLUMNS], "k, w");
        let dropped = alter(&table, "DROP COLUMN v").unwrap();
        assert!(indexes::index_definitions(&dropped.properties).0.is_empty());
        assert_eq!(dropped.properties[BLOOM_FILTER_COLUMNS], "k");
    }

    #[test]
    fn changes_that_need_a_row_rewrite_are_refused() {
        let events = table(EVENTS);
        for (sql, text) in [
            ("ADD COLUMN V INT", "already exists in base table: V"),
            ("ADD COLUMN a INT NOT NULL", "has no DEFAULT"),
            ("ADD COLUMN a INT DEFAULT 'x'", "Invalid default value for 'a'"),
            ("ADD COLUMN a INT FIRST", "value should be after key"),
            ("ADD COLUMN a INT AFTER d", "value should be after key"),
            ("ADD COLUMN a INT AFTER x", "Unknown column 'x' in 't'"),
            ("ADD COLUMN a INT SUM", "AGGREGATE KEY"),
            ("DROP COLUMN x", "Unknown column 'x'"),
            ("DROP COLUMN d", "Partition column[d] cannot be dropped"),
            ("DROP COLUMN k", "Distribution column[k] cannot be dropped"),
            ("RENAME COLUMN k kk", "Distribution column[k] cannot be renamed"),
            ("RENAME COLUMN v n", "already exists"),
            ("RENAME COLUMN v v", "Same column name"),
            ("MODIFY COLUMN n SMALLINT", "Can not change int to smallint"),
            ("MODIFY COLUMN n VARCHAR(20)", "Can not change int to varchar(20)"),
            ("MODIFY COLUMN v VARCHAR(20) NOT NULL", "nullable to non-nullable"),
            ("MODIFY COLUMN d DATETIME", "Partition column[d] cannot be changed from date to datetime"),
        ] {
            let error = alter(&events, sql).unwrap_err();
            assert!(error.message().contains(text), "{sql}: {error}");
        }
        let sums = table(
            "CREATE TABLE t (k INT, l INT, c CHAR(3), s INT SUM) AGGREGATE KEY (k, l, c) DISTRIBUTED BY HASH (k) BUCKETS 1",
        );
        for (sql, text) in [
            ("ADD COLUMN a INT", "adding key columns is not supported"),
            ("ADD COLUMN a INT SUM DEFAULT '1'", "must be 0 or NULL"),
            ("DROP COLUMN l", "dropping key columns is not supported"),
            ("MODIFY COLUMN s INT MAX", "Can not change aggregation type"),
            ("MODIFY COLUMN l INT AFTER s", "moving key columns"),
            ("MODIFY COLUMN c JSON", "can only be widened"),
        ] {
            let error = alter(&sums, sql).unwrap_err();
            assert!(error.message().contains(text), "{sql}: {error}");
        }
        let after = alter(&sums, "ADD COLUMN a INT SUM DEFAULT '0', MODIFY COLUMN s BIGINT").unwrap();
        assert_eq!(shown(&after), "k int, l int, c char(3), s bigint, a int");
        assert!(alter(&Table { had_deletes: true, ..sums }, "RENAME COLUMN l m").is_err());
    }

    #[test]
    fn types_widen_only_without_loss() {
        use ColumnType::{BigInt, Char, Date, DateTime, Decimal, Double, Float, Int, LargeInt, TinyInt, Varchar};
        let decimal = |precision, scale| Decimal { precision, scale };
        for (from, to, wide) in [
            (TinyInt, LargeInt, true),
            (BigInt, Int, false),
            (Int, Double, false),
            (Float, Double, true),
            (Char { length: 3 }, Varchar { length: 3 }, true),
            (Varchar { length: 4 }, Varchar { length: 3 }, false),
            (Date, DateTime { scale: 0 }, true),
            (DateTime { scale: 3 }, DateTime { scale: 0 }, false),
            (decimal(9, 2), decimal(11, 4), true),
            (decimal(9, 2), decimal(10, 4), false),
        ] {
            assert_eq!(from.widens_to(to), wide, "{from} {to}");
        }
    }

    #[test]
    fn a_definition_may_restate_a_columns_key_flag_and_position() {
        let unique = table(
            "CREATE TABLE t (k INT KEY, s VARCHAR(5), v INT) UNIQUE KEY (k, s) DISTRIBUTED BY HASH (k) BUCKETS 1",
        );
        let widened = alter(&unique, "MODIFY COLUMN s VARCHAR(50)").unwrap().schema;
        for rest in ["KEY", "KEY NULL", "NULL KEY", "KEY AFTER k", "AFTER K", "KEY, MODIFY COLUMN k INT KEY FIRST"] {
            assert_eq!(
                alter(&unique, &format!("MODIFY COLUMN s VARCHAR(50) {rest}")).unwrap().schema,
                widened,
                "{rest}"
            );
        }
        for (sql, text) in [
            ("MODIFY COLUMN v INT KEY", "making value column 'v' a key"),
            ("MODIFY COLUMN s VARCHAR(50) KEY FIRST", "moving key columns"),
            ("ADD COLUMN a INT KEY AFTER s", "adding key columns"),
        ] {
            let error = alter(&unique, sql).unwrap_err();
            assert!(error.message().contains(text), "{sql}: {error}");
        }
        for sql in ["CREATE TABLE t (k INT, v INT KEY) UNIQUE KEY (k)", "CREATE TABLE t (v INT KEY)"] {
            assert!(coffer_fe_sql::parse(sql).unwrap_err().message().contains("KEY of column 'v'"), "{sql}");
        }
    }

    #[test]
    fn a_distribution_column_is_widened_only_if_its_rows_keep_their_buckets() {
        let spread = table("CREATE TABLE t (k INT, p DECIMAL(5, 1), d DATE) DISTRIBUTED BY HASH (k, p, d) BUCKETS 4");
        for change in ["k BIGINT", "k LARGEINT", "p DECIMAL(20, 1)"] {
            alter(&spread, &format!("MODIFY COLUMN {change}")).unwrap();
        }
        for change in ["p DECIMAL(20, 2)", "d DATETIME"] {
            assert!(
                alter(&spread, &format!("MODIFY COLUMN {change}")).unwrap_err().message().contains("other buckets")
            );
        }
        let grouped = Table { properties: Properties::from([("colocate_with".to_owned(), "g".to_owned())]), ..spread };
        assert!(alter(&grouped, "MODIFY COLUMN k BIGINT").unwrap_err().message().contains("colocation group"));
    }
}
