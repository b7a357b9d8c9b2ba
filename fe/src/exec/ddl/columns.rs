//! Columns and keys of CREATE TABLE. Pure.

use super::model;
use coffer_fe_meta::error::{Error, Result, number};
use coffer_fe_meta::limits;
use coffer_fe_sql::ast::CreateTable;
use coffer_table::types::MAX_STRING_BYTES;
use coffer_table::value::read_value;
use coffer_table::{Aggregate, Column, ColumnType, Model, Schema};

/// Maximum number of key columns when the statement names none.
const DEFAULT_KEY_COLUMNS: usize = 3;
/// Maximum total width of the default key columns.
const DEFAULT_KEY_BYTES: usize = 36;

/// The schema of a new table, key columns first.
pub(super) fn schema(statement: &CreateTable) -> Result<Schema> {
    let mut columns = statement.columns.clone();
    if columns.is_empty() {
        return Err(Error::invalid("A table must have at least 1 column").numbered(number::NO_COLUMNS));
    }
    if columns.len() > limits::MAX_COLUMNS {
        return Err(Error::limit(format!("a table has at most {} columns", limits::MAX_COLUMNS)));
    }
    for (at, column) in columns.iter().enumerate() {
        if columns[..at].iter().any(|other| other.name.eq_ignore_ascii_case(&column.name)) {
            return Err(
                Error::invalid(format!("Duplicate column name '{}'", column.name)).numbered(number::DUPLICATE_COLUMN)
            );
        }
        check(column)?;
    }
    if columns.iter().filter(|column| column.auto_increment().is_some()).count() > 1 {
        return Err(Error::invalid("a table has at most one AUTO_INCREMENT column"));
    }
    let (model, keys) = match &statement.keys {
        Some((model, named)) => (*model, named_keys(&columns, named)?),
        // Without a KEY clause, if some columns have an aggregation, all columns without one form the key.
        None if columns.iter().any(|column| column.aggregate.is_some()) => {
            let others = columns.iter().filter(|column| column.aggregate.is_none());
            (Model::Aggregate, named_keys(&columns, &others.map(|column| column.name.clone()).collect::<Vec<_>>())?)
        }
        None => (Model::Duplicate, default_keys(&columns)),
    };
    for (at, column) in columns.iter_mut().enumerate() {
        column.key = at < keys;
        column.nullable &= !(column.key && model == Model::Primary);
        // Older releases of Doris and StarRocks print the REPLACE that UNIQUE KEY implies; drop it.
        column.aggregate.take_if(|aggregate| model.replaces_rows() && *aggregate == Aggregate::Replace && at >= keys);
    }
    let schema = Schema { columns, model, past: coffer_table::Past::default() };
    model::check_columns(&schema)?;
    Ok(schema)
}

/// Validates a column independently of its table.
pub(super) fn check(column: &Column) -> Result<()> {
    check_type(column)?;
    if column.default_at(0).is_some_and(|default| default.len() > limits::MAX_TEXT_BYTES) {
        return Err(Error::limit(format!(
            "the default of column '{}' is too long: the limit is {} bytes",
            column.name,
            limits::MAX_TEXT_BYTES
        )));
    }
    check_default(column)?;
    if column.comment.len() > limits::MAX_TEXT_BYTES {
        return Err(Error::limit(format!(
            "the comment of column '{}' is too long: the limit is {} bytes",
            column.name,
            limits::MAX_TEXT_BYTES
        )));
    }
    Ok(())
}

fn check_type(column: &Column) -> Result<()> {
    let wrong = |why: String| Err(Error::invalid(format!("column '{}': {why}", column.name)));
    match column.kind {
        ColumnType::Decimal { precision, scale } if !(1..=38).contains(&precision) || scale > precision => {
            wrong(format!("decimal({precision},{scale}) is not possible: precision is 1 to 38, scale 0 to precision"))
        }
        ColumnType::DateTime { scale } if scale > 6 => {
            wrong(format!("datetime({scale}) is not possible: at most 6 digits of a second"))
        }
        ColumnType::Char { length } if !(1..=255).contains(&length) => {
            wrong(format!("char({length}) is not possible: the length is 1 to 255"))
        }
        ColumnType::Varchar { length } if !(1..=MAX_STRING_BYTES).contains(&length) => {
            wrong(format!("varchar({length}) is not possible: the length is 1 to {MAX_STRING_BYTES}"))
        }
        _ => Ok(()),
    }
}

fn check_default(column: &Column) -> Result<()> {
    let Some(default) = column.default_at(0) else { return Ok(()) };
    read_value(column, &default).map(drop).map_err(|error| {
        let text = format!("Invalid default value for '{}': {}", column.name, error.message());
        Error::invalid(text).numbered(number::BAD_DEFAULT)
    })
}

/// Refuses a key column whose type is floating-point or cannot be sorted.
pub(super) fn check_key(column: &Column) -> Result<()> {
    let name = &column.name;
    match column.kind {
        ColumnType::Float | ColumnType::Double => {
            Err(Error::invalid(format!("Float or double can not used as a key, use decimal instead: column '{name}'")))
        }
        kind if !kind.is_ordered() => {
            Err(Error::invalid(format!("column '{name}' cannot be a key: values of type {kind} have no order")))
        }
        _ => Ok(()),
    }
}

/// Checks that the named keys are the table's first columns, in order, and returns their number.
fn named_keys(columns: &[Column], named: &[String]) -> Result<usize> {
    if named.is_empty() {
        return Err(Error::invalid("a key needs at least one column"));
    }
    for (at, name) in named.iter().enumerate() {
        let column = columns.get(at).filter(|column| column.name.eq_ignore_ascii_case(name));
        let Some(column) = column else {
            return Err(match columns.iter().find(|column| column.name.eq_ignore_ascii_case(name)) {
                None => {
                    Error::invalid(format!("Key column[{name}] doesn't exist.")).numbered(number::KEY_COLUMN_NOT_THERE)
                }
                Some(_) => Error::invalid(format!(
                    "Key columns should be a ordered prefix of the schema. KeyColumns[{at}] (starts from zero) is {name}, \
                     but corresponding column is {} in the previous columns declaration.",
                    columns.get(at).map_or("missing", |column| column.name.as_str())
                )),
            });
        };
        check_key(column)?;
    }
    Ok(named.len())
}

/// The number of default key columns, possibly 0: up to 3 leading sortable ones, within 36 bytes, ending at a VARCHAR.
fn default_keys(columns: &[Column]) -> usize {
    let (mut keys, mut bytes) = (0, 0);
    for column in columns {
        if check_key(column).is_err() {
            break;
        }
        let width = width(column.kind);
        if keys == DEFAULT_KEY_COLUMNS || (keys > 0 && bytes + width > DEFAULT_KEY_BYTES) {
            break;
        }
        keys += 1;
        bytes += width;
        if matches!(column.kind, ColumnType::Varchar { .. }) {
            break;
        }
    }
    keys
}

fn width(kind: ColumnType) -> usize {
    match kind {
        ColumnType::Boolean | ColumnType::TinyInt => 1,
        ColumnType::SmallInt => 2,
        ColumnType::Int | ColumnType::Float | ColumnType::Date => 4,
        ColumnType::BigInt | ColumnType::Double | ColumnType::DateTime { .. } => 8,
        ColumnType::LargeInt | ColumnType::Decimal { .. } => 16,
        ColumnType::Char { length } | ColumnType::Varchar { length } => length as usize,
        _ => usize::MAX / 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::ddl::sample::{column, create_table};

    fn keys(columns: &[(&str, ColumnType)], named: Option<&[&str]>) -> Result<Vec<String>> {
        let mut statement = create_table("t", columns);
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        statement.keys = named.map(|named| (Model::Duplicate, names(named)));
        let schema = schema(&statement)?;
        Ok(schema.columns.into_iter().filter(|column| column.key).map(|column| column.name).collect())
    }

    #[test]
    fn default_keys_are_the_leading_sortable_columns() {
        use ColumnType::*;
        let varchar = Varchar { length: 10 };
        for (columns, expected) in [
            (vec![("a", Int), ("b", Int), ("c", Int), ("d", Int)], "a b c"),
            (vec![("a", Int), ("b", Double), ("c", Int)], "a"),
            (vec![("a", varchar), ("b", Int)], "a"),
            (vec![("a", String), ("b", Int)], "a"),
            (vec![("a", Int), ("b", String)], "a"),
            (vec![("a", Char { length: 30 }), ("b", LargeInt)], "a"),
            (vec![("a", Char { length: 255 }), ("b", Int)], "a"),
            (vec![("a", Date), ("b", Decimal { precision: 9, scale: 2 }), ("c", Boolean)], "a b c"),
        ] {
            assert_eq!(keys(&columns, None).unwrap().join(" "), expected);
        }
        for first in [Float, Double, Json] {
            assert!(keys(&[("a", first), ("b", Int)], None).unwrap().is_empty());
        }
    }

    #[test]
    fn named_keys_are_a_prefix_of_the_columns() {
        use ColumnType::*;
        let columns = [("a", Int), ("B", Int), ("f", Double), ("s", String)];
        assert_eq!(keys(&columns, Some(&["A", "b"])).unwrap(), ["a", "B"]);
        for (named, text) in [
            (&["b"][..], "ordered prefix"),
            (&["x"], "Key column[x] doesn't exist."),
            (&["a", "b", "f"], "Float or double"),
            (&[], "at least one"),
            (&["a", "a"], "ordered prefix"),
        ] {
            let error = keys(&columns, Some(named)).unwrap_err();
            assert!(error.message().contains(text), "{error}");
        }
        assert!(keys(&[("s", Json)], Some(&["s"])).unwrap_err().message().contains("no order"));
    }

    #[test]
    fn errors_name_the_invalid_column() {
        use ColumnType::*;
        for (columns, number, text) in [
            (vec![], 1113, "at least 1 column"),
            (vec![("a", Int), ("A", Int)], 1060, "Duplicate column name 'A'"),
            (vec![("a", Decimal { precision: 39, scale: 0 })], 0, "decimal(39,0)"),
            (vec![("a", Decimal { precision: 3, scale: 4 })], 0, "decimal(3,4)"),
            (vec![("a", DateTime { scale: 7 })], 0, "datetime(7)"),
            (vec![("a", Char { length: 256 })], 0, "char(256)"),
            (vec![("a", Varchar { length: 0 })], 0, "varchar(0)"),
        ] {
            let error = schema(&create_table("t", &columns)).unwrap_err();
            assert_eq!(error.number(), number, "{error}");
            assert!(error.message().contains(text), "{error}");
        }
        let many: Vec<(std::string::String, ColumnType)> =
            (0..=limits::MAX_COLUMNS).map(|n| (format!("c{n}"), Int)).collect();
        let many: Vec<(&str, ColumnType)> = many.iter().map(|(name, kind)| (name.as_str(), *kind)).collect();
        assert!(schema(&create_table("t", &many)).unwrap_err().message().contains("at most"));
    }

    #[test]
    fn a_default_is_a_value_of_its_column() {
        let with = |kind, default: &str| {
            let mut statement = create_table("t", &[("a", ColumnType::Int)]);
            statement.columns.push(Column { default: Some(default.to_owned()), ..column("b", kind) });
            schema(&statement)
        };
        assert!(with(ColumnType::Int, "7").is_ok());
        assert!(with(ColumnType::Date, "2024-01-01").is_ok());
        assert!(with(ColumnType::DateTime { scale: 3 }, "CURRENT_TIMESTAMP").is_ok());
        assert!(with(ColumnType::Int, "CURRENT_TIMESTAMP").is_err());
        let error = with(ColumnType::Int, "seven").unwrap_err();
        assert_eq!(error.number(), 1067);
        assert!(error.message().contains("'b'") && error.message().contains("seven"), "{error}");
        assert!(with(ColumnType::Char { length: 2 }, "abc").is_err());
        let mut long = create_table("t", &[("a", ColumnType::Int)]);
        long.columns[0].comment = "x".repeat(limits::MAX_TEXT_BYTES + 1);
        assert!(schema(&long).is_err());
    }
}
