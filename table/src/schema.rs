//! The columns of a table, in order.

use crate::calendar;
use crate::model::{Aggregate, Model};
use crate::types::ColumnType;
use arrow::datatypes::{Field, Schema as ArrowSchema, SchemaRef};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

mod past;

pub use past::{Added, Past, PastColumn};

/// One column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// The name as written; compared ignoring ASCII case.
    pub name: String,
    /// The column's type.
    pub kind: ColumnType,
    /// Whether NULL is allowed.
    pub nullable: bool,
    /// The DEFAULT clause, if any: a value written as in a load file, `AUTO_INCREMENT(start)`, or CURRENT_TIMESTAMP or
    /// CURRENT_DATE for the time of the load ([`Column::default_at`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<String>,
    /// Whether this is a key column, by which rows are sorted. Key columns come first.
    #[serde(default)]
    pub key: bool,
    /// The column's COMMENT.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub comment: String,
    /// How rows with equal keys are aggregated. Set for the value columns of an AGGREGATE KEY table, and for a sequence
    /// column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aggregate: Option<Aggregate>,
}

impl Column {
    /// A nullable value column without a DEFAULT.
    pub fn new(name: &str, kind: ColumnType) -> Column {
        Column {
            name: name.to_owned(),
            kind,
            nullable: true,
            default: None,
            key: false,
            comment: String::new(),
            aggregate: None,
        }
    }

    /// Whether the column has a type or attribute that needs feature version 9; see [`Schema::is_extended`].
    pub fn is_extended(&self) -> bool {
        !self.kind.is_ordered()
            || matches!(self.kind, ColumnType::Binary { .. })
            || self.aggregate == Some(Aggregate::Sequence)
            || self.auto_increment().is_some()
    }

    /// Whether DEFAULT is the time of the load.
    pub fn default_is_now(&self) -> bool {
        let word = match self.kind {
            ColumnType::DateTime { .. } => "CURRENT_TIMESTAMP",
            ColumnType::Date => "CURRENT_DATE",
            _ => return false,
        };
        let start = self.default.as_ref().and_then(|text| text.get(..word.len()));
        start.is_some_and(|start| start.eq_ignore_ascii_case(word))
    }

    /// Whether UPDATE sets the column to the current time, because its `default` ends with ON UPDATE CURRENT_TIMESTAMP.
    pub fn updates_to_now(&self) -> bool {
        self.default_is_now() && self.default.as_ref().is_some_and(|text| text.contains(" ON UPDATE "))
    }

    /// The DEFAULT, written as in a load file, for rows loaded at `now_us` (microseconds since 1970, UTC).
    pub fn default_at(&self, now_us: i64) -> Option<String> {
        match self.kind {
            ColumnType::DateTime { scale } if self.default_is_now() => Some(calendar::format_datetime(now_us, scale)),
            ColumnType::Date if self.default_is_now() => {
                Some(calendar::format_date(now_us.div_euclid(calendar::DAY_US) as i32))
            }
            _ if self.auto_increment().is_some() => None,
            _ => self.default.clone(),
        }
    }
}

/// The columns of a table, key columns first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// The columns, in table order.
    pub columns: Vec<Column>,
    /// What happens to rows with equal keys.
    #[serde(default, skip_serializing_if = "Model::is_duplicate")]
    pub model: Model,
    /// The history of column changes by ALTER TABLE.
    #[serde(default, skip_serializing_if = "Past::is_none")]
    pub past: Past,
}

/// The schema of a restored tablet, as a download task carries it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum RestoreSchema {
    /// The snapshot's files are used as they are.
    Unchanged(Schema),
    /// The files are rewritten for a table with the same columns and a different column history. A backend that cannot
    /// rewrite files fails to parse this form, which fails the restore instead of misreading columns.
    Converted {
        /// The schema in the snapshot.
        from: Schema,
        /// The schema of the existing table.
        to: Schema,
    },
}

impl RestoreSchema {
    /// Decide whether files with the schema `snapshot` need conversion for the table `existing` (`None` for a new one).
    pub fn new(snapshot: &Schema, existing: Option<&Schema>) -> RestoreSchema {
        match existing.filter(|existing| existing.first_storage_mismatch(snapshot).is_some()) {
            Some(existing) => RestoreSchema::Converted { from: snapshot.clone(), to: existing.clone() },
            None => RestoreSchema::Unchanged(snapshot.clone()),
        }
    }
}

impl Schema {
    /// Position of a column, ignoring ASCII case.
    pub fn index_of(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name.eq_ignore_ascii_case(name))
    }

    /// The Arrow schema of a batch with all columns.
    pub fn arrow(&self) -> SchemaRef {
        let fields: Vec<Field> =
            self.columns.iter().map(|column| Field::new(&column.name, column.kind.arrow(), column.nullable)).collect();
        Arc::new(ArrowSchema::new(fields))
    }

    /// The Arrow schema of a data file, which uses the columns' stored names.
    pub fn stored(&self) -> SchemaRef {
        if self.past.columns.is_empty() {
            return self.arrow();
        }
        let field = |column: &Column| Field::new(self.stored_name(&column.name), column.kind.arrow(), column.nullable);
        Arc::new(ArrowSchema::new(self.columns.iter().map(field).collect::<Vec<_>>()))
    }

    /// A column's aggregate; `None` for key columns and in DUPLICATE KEY tables.
    pub fn aggregate(&self, column: usize) -> Option<Aggregate> {
        let column = self.columns.get(column).filter(|column| !column.key)?;
        match self.model {
            Model::Duplicate => None,
            Model::Unique | Model::Primary => Some(Aggregate::Replace),
            Model::Aggregate => Some(column.aggregate.unwrap_or(Aggregate::Replace)),
        }
    }

    /// The position of the sequence column, whose largest value decides which of the rows with equal keys is kept.
    pub fn sequence(&self) -> Option<usize> {
        self.columns.iter().position(|column| column.aggregate == Some(Aggregate::Sequence))
    }

    /// Whether the schema has a model, type or column attribute that needs feature version 9 and snapshot version 5.
    pub fn is_extended(&self) -> bool {
        self.model == Model::Primary || self.columns.iter().any(Column::is_extended)
    }

    /// How many leading columns are keys.
    pub fn key_count(&self) -> usize {
        self.columns.iter().take_while(|column| column.key).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_may_be_the_time_of_the_load() {
        let column = |kind, default: &str| Column {
            name: "c".to_owned(),
            kind,
            nullable: true,
            default: Some(default.to_owned()),
            key: false,
            comment: String::new(),
            aggregate: None,
        };
        let now = 86_400_000_000 + 1_234_567;
        for (kind, default, text, is_now) in [
            (ColumnType::DateTime { scale: 0 }, "CURRENT_TIMESTAMP", "1970-01-02 00:00:01", true),
            (ColumnType::DateTime { scale: 3 }, "current_timestamp(3)", "1970-01-02 00:00:01.234", true),
            (ColumnType::DateTime { scale: 0 }, "2024-01-01", "2024-01-01", false),
            (ColumnType::Date, "CURRENT_DATE", "1970-01-02", true),
            (ColumnType::String, "CURRENT_TIMESTAMP", "CURRENT_TIMESTAMP", false),
        ] {
            let column = column(kind, default);
            assert_eq!((column.default_at(now).as_deref(), column.default_is_now()), (Some(text), is_now), "{kind}");
        }
    }
}
