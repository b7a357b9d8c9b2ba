//! Conditions of DELETE and of loads: comparisons of columns with values, joined by AND.

use crate::calendar::{DAY_US, parse_datetime};
use crate::schema::{Column, Schema};
use crate::text::rounding;
use crate::types::ColumnType;
use crate::value::read_value;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, Scalar};
use arrow::compute::kernels::cmp;
use arrow::compute::{and, filter_record_batch, is_not_null, is_null, not, or, prep_null_mask_filter};
use arrow::datatypes::{DataType, Date32Type, Float32Type, Float64Type, TimestampMicrosecondType};
use arrow::error::ArrowError;
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::sync::Arc;

/// Maximum number of fractional second digits.
const MICROS: u8 = 6;

/// How a column is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Comparison {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
    /// `IN`
    In,
    /// `NOT IN`
    NotIn,
    /// `IS NULL`
    IsNull,
    /// `IS NOT NULL`
    IsNotNull,
}

/// One comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The column's name. In a DELETE it must be a key column.
    pub column: String,
    /// The comparison operator.
    pub comparison: Comparison,
    /// The operands, written as in a load file: one or more for IN and NOT IN, none for NULL tests, otherwise one.
    pub values: Vec<String>,
}

/// Matches the rows for which all conditions are true. A comparison with NULL is not true.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predicate {
    /// The conditions; at least one, except in [`Predicate::ALL`].
    #[serde(with = "stored_conditions")]
    pub conditions: Vec<Condition>,
}

/// The name of the hidden BOOLEAN column that is true in tombstones. No table column has a control character in its name.
pub const TOMBSTONE_COLUMN: &str = "\u{1}deleted";

/// `table` with the tombstone column. A read with this schema returns tombstones instead of dropping them.
pub fn with_tombstones(table: &Schema) -> Schema {
    let (mut extended, column) = (table.clone(), Column::new(TOMBSTONE_COLUMN, ColumnType::Boolean));
    extended.add_column(Column { nullable: false, ..column }, table.columns.len(), Some("0".to_owned()));
    extended
}

/// Stores the conditions of [`Predicate::tombstones`] as a string. Releases without tombstones fail to parse it, and
/// quote it in their error.
mod stored_conditions {
    use super::{Condition, Predicate};
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    const TOMBSTONES: &str = "tombstones, which need a release after 0.1.0";

    #[derive(Deserialize)]
    #[serde(untagged, expecting = "the conditions are damaged or were written by a newer release")]
    enum Stored {
        List(Vec<Condition>),
        Named(String),
    }

    pub(super) fn serialize<S: Serializer>(conditions: &[Condition], to: S) -> Result<S::Ok, S::Error> {
        if conditions == Predicate::tombstones().conditions {
            to.serialize_str(TOMBSTONES)
        } else {
            conditions.serialize(to)
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Condition>, D::Error> {
        match Stored::deserialize(from)? {
            Stored::List(conditions) => Ok(conditions),
            Stored::Named(name) if name == TOMBSTONES => Ok(Predicate::tombstones().conditions),
            Stored::Named(name) => Err(D::Error::custom(format!("unknown conditions: {name}"))),
        }
    }
}

/// The rows that a published version removes, as encoded in the publish task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Removal {
    /// A DELETE, which adds no rows.
    Delete(Predicate),
    /// A version that also adds rows, or overwrites the tablet. Older backends cannot parse this form, which keeps them
    /// from applying the removal and dropping the new rows.
    Replace {
        /// Selects the older rows to remove.
        replace: Predicate,
    },
}

/// A compiled [`Predicate`]. It finds columns by schema position, so batches must keep the schema's column order.
#[derive(Debug)]
pub struct Filter {
    conditions: Vec<(usize, Comparison, Vec<ArrayRef>)>,
}

impl Predicate {
    /// Matches all rows. Used only by an overwrite, which replaces a tablet's rowsets, so no tablet stores it.
    pub const ALL: Predicate = Predicate { conditions: Vec::new() };

    /// Matches tombstones: the rows with which a load deletes keys.
    pub fn tombstones() -> Predicate {
        let (column, values) = (TOMBSTONE_COLUMN.to_owned(), vec!["1".to_owned()]);
        Predicate { conditions: vec![Condition { column, comparison: Comparison::Equal, values }] }
    }

    /// Compile for a DELETE, whose conditions must be on key columns. Fails with `Invalid` if one does not match the
    /// schema.
    pub fn compile(&self, schema: &Schema) -> Result<Filter> {
        if self.conditions.is_empty() {
            return Err(Error::invalid("DELETE needs at least one condition"));
        }
        let is_value = |condition: &&Condition| {
            schema.index_of(&condition.column).is_some_and(|column| !schema.columns[column].key)
        };
        if let Some(condition) = self.conditions.iter().find(is_value) {
            return Err(Error::invalid(format!(
                "column '{}' is not a key column: the conditions of DELETE are on key columns alone",
                condition.column
            )));
        }
        self.compile_for_rows(schema)
    }

    /// Compile for batches of complete rows; the conditions may use any column.
    pub fn compile_for_rows(&self, schema: &Schema) -> Result<Filter> {
        let conditions = self.conditions.iter().map(|condition| condition.compile(schema));
        Ok(Filter { conditions: conditions.collect::<Result<_>>()? })
    }
}

impl Condition {
    fn compile(&self, schema: &Schema) -> Result<(usize, Comparison, Vec<ArrayRef>)> {
        let name = &self.column;
        let at = schema.index_of(name).ok_or_else(|| Error::invalid(format!("Unknown column '{name}'")))?;
        let column = &schema.columns[at];
        if !column.kind.is_ordered() && !self.values.is_empty() {
            return Err(Error::invalid(format!("column '{name}' of type {} cannot be compared", column.kind)));
        }
        let fits = match self.comparison {
            Comparison::IsNull | Comparison::IsNotNull => self.values.is_empty(),
            Comparison::In | Comparison::NotIn => !self.values.is_empty(),
            _ => self.values.len() == 1,
        };
        if !fits {
            return Err(Error::invalid(format!("a condition on column '{name}' has {} values", self.values.len())));
        }
        let value = |text: &String| {
            let kept = unsigned_zeros(&read_value(column, text)?);
            let rounded = rounding_direction(column.kind, text, &kept);
            Ok((kept, rounded))
        };
        let values = self.values.iter().map(value).collect::<Result<Vec<_>>>()?;
        let (comparison, values) = adjust_for_rounding(self.comparison, values);
        Ok((at, comparison, values))
    }
}

/// How `kept`, a literal rounded to the column's type, compares with the exact value of the literal's `text`.
fn rounding_direction(kind: ColumnType, text: &str, kept: &ArrayRef) -> Ordering {
    let text = text.as_bytes();
    let exact = match kind {
        ColumnType::Decimal { scale, .. } => Some(rounding(text, scale)),
        ColumnType::Date => parse_datetime(text, MICROS)
            .map(|exact| (i64::from(kept.as_primitive::<Date32Type>().value(0)) * DAY_US).cmp(&exact)),
        ColumnType::DateTime { .. } => parse_datetime(text, MICROS)
            .map(|exact| kept.as_primitive::<TimestampMicrosecondType>().value(0).cmp(&exact)),
        _ => None,
    };
    exact.unwrap_or(Ordering::Equal)
}

/// Rewrite a comparison whose literals were rounded to the column's type, so that it matches the same rows as with the
/// exact literals. Each value comes with the direction in which it was rounded.
fn adjust_for_rounding(comparison: Comparison, values: Vec<(ArrayRef, Ordering)>) -> (Comparison, Vec<ArrayRef>) {
    use Comparison::{Equal, Greater, GreaterOrEqual, In, IsNotNull, Less, LessOrEqual, NotEqual, NotIn};
    let Some(first) = values.iter().map(|(_, rounded)| *rounded).find(|rounded| rounded.is_ne()) else {
        return (comparison, values.into_iter().map(|(value, _)| value).collect());
    };
    let comparison = match (comparison, first) {
        (Less | LessOrEqual, Ordering::Less) => LessOrEqual,
        (Less | LessOrEqual, _) => Less,
        (Greater | GreaterOrEqual, Ordering::Less) => Greater,
        (Greater | GreaterOrEqual, _) => GreaterOrEqual,
        // No row can equal a literal that the type cannot represent, so drop the rounded values.
        (others, _) => {
            let there: Vec<ArrayRef> =
                values.into_iter().filter(|(_, at)| at.is_eq()).map(|(value, _)| value).collect();
            return match others {
                Equal | In => (In, there),
                NotEqual | NotIn if there.is_empty() => (IsNotNull, there),
                NotEqual | NotIn => (NotIn, there),
                _ => (others, there),
            };
        }
    };
    (comparison, values.into_iter().map(|(value, _)| value).collect())
}

impl Filter {
    /// The rows that match.
    pub fn choose(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        self.matches(batch).and_then(|meant| filter_record_batch(batch, &meant)).map_err(arrow_bug)
    }

    /// The rows that do not match.
    pub fn keep(&self, batch: RecordBatch) -> Result<RecordBatch> {
        let gone = self.matches(&batch).map_err(arrow_bug)?;
        if gone.true_count() == 0 {
            return Ok(batch);
        }
        filter_record_batch(&batch, &not(&gone).map_err(arrow_bug)?).map_err(arrow_bug)
    }

    fn matches(&self, batch: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let mut all = BooleanArray::from(vec![true; batch.num_rows()]);
        for (column, comparison, values) in &self.conditions {
            let holds = compare(&unsigned_zeros(batch.column(*column)), *comparison, values)?;
            // A NULL result does not match.
            let holds = if holds.null_count() > 0 { prep_null_mask_filter(&holds) } else { holds };
            all = and(&all, &holds)?;
        }
        Ok(all)
    }
}

/// Replaces -0.0 by 0.0. They are equal in SQL, but not in Arrow's comparisons.
fn unsigned_zeros(values: &ArrayRef) -> ArrayRef {
    match values.data_type() {
        DataType::Float32 => Arc::new(values.as_primitive::<Float32Type>().unary::<_, Float32Type>(|v| v + 0.0)),
        DataType::Float64 => Arc::new(values.as_primitive::<Float64Type>().unary::<_, Float64Type>(|v| v + 0.0)),
        _ => Arc::clone(values),
    }
}

fn compare(column: &ArrayRef, comparison: Comparison, values: &[ArrayRef]) -> Result<BooleanArray, ArrowError> {
    let any = |values: &[ArrayRef]| {
        let mut any = BooleanArray::from(vec![false; column.len()]);
        for value in values {
            any = or(&any, &cmp::eq(column, &Scalar::new(value.clone()))?)?;
        }
        Ok(any)
    };
    let with = |value: &ArrayRef| Scalar::new(value.clone());
    match (comparison, values) {
        (Comparison::IsNull, _) => is_null(column),
        (Comparison::IsNotNull, _) => is_not_null(column),
        (Comparison::In, values) => any(values),
        (Comparison::NotIn, values) => not(&any(values)?),
        (Comparison::Equal, [value, ..]) => cmp::eq(column, &with(value)),
        (Comparison::NotEqual, [value, ..]) => cmp::neq(column, &with(value)),
        (Comparison::Less, [value, ..]) => cmp::lt(column, &with(value)),
        (Comparison::LessOrEqual, [value, ..]) => cmp::lt_eq(column, &with(value)),
        (Comparison::Greater, [value, ..]) => cmp::gt(column, &with(value)),
        (Comparison::GreaterOrEqual, [value, ..]) => cmp::gt_eq(column, &with(value)),
        (_, []) => Err(ArrowError::InvalidArgumentError("a comparison without a value".to_owned())),
    }
}

fn arrow_bug(error: ArrowError) -> Error {
    Error::bug(format!("conditions on rows: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BatchBuilder;
    use crate::model::Model;
    use arrow::datatypes::Int32Type;

    fn schema() -> Schema {
        let column = |name: &str, kind, key| Column {
            name: name.to_owned(),
            kind,
            nullable: true,
            default: None,
            key,
            comment: String::new(),
            aggregate: None,
        };
        let columns = vec![
            column("k", ColumnType::Int, true),
            column("d", ColumnType::Date, true),
            column("v", ColumnType::Int, false),
        ];
        Schema { columns, model: Model::Duplicate, past: crate::Past::default() }
    }

    fn condition(column: &str, comparison: Comparison, values: &[&str]) -> Condition {
        let values = values.iter().map(|value| (*value).to_owned()).collect();
        Condition { column: column.to_owned(), comparison, values }
    }

    /// The keys, out of 1 to 5 and NULL, that survive a DELETE with these conditions.
    fn kept(conditions: Vec<Condition>) -> Vec<Option<i32>> {
        let mut builder = BatchBuilder::new(&schema());
        for key in [None, Some("1"), Some("2"), Some("3"), Some("4"), Some("5")] {
            let day = key.map(|key| format!("2026-01-0{key}"));
            builder.push(0, key.map(str::as_bytes)).unwrap();
            builder.push(1, day.as_deref().map(str::as_bytes)).unwrap();
            builder.push(2, None).unwrap();
            builder.end_row();
        }
        let filter = Predicate { conditions }.compile(&schema()).unwrap();
        let kept = filter.keep(builder.finish().unwrap()).unwrap();
        kept.column(0).as_primitive::<Int32Type>().iter().collect()
    }

    #[test]
    fn every_comparison_matches_the_right_rows() {
        use Comparison::*;
        let some = |keys: &[i32]| keys.iter().map(|key| Some(*key)).collect::<Vec<_>>();
        for (comparison, values, gone) in [
            (Equal, &["2"][..], &[2][..]),
            (NotEqual, &["2"], &[1, 3, 4, 5]),
            (Less, &["2"], &[1]),
            (LessOrEqual, &["2"], &[1, 2]),
            (Greater, &["4"], &[5]),
            (GreaterOrEqual, &["4"], &[4, 5]),
            (In, &["1", "5", "9"], &[1, 5]),
            (NotIn, &["1", "5"], &[2, 3, 4]),
            (IsNotNull, &[], &[1, 2, 3, 4, 5]),
        ] {
            let stays: Vec<i32> = (1..=5).filter(|key| !gone.contains(key)).collect();
            let wanted = [vec![None], some(&stays)].concat();
            assert_eq!(kept(vec![condition("K", comparison, values)]), wanted, "{comparison:?}");
        }
        assert_eq!(kept(vec![condition("k", IsNull, &[])]), some(&[1, 2, 3, 4, 5]));
        let both = vec![condition("k", Greater, &["1"]), condition("d", Less, &["2026-01-04"])];
        assert_eq!(kept(both), [None, Some(1), Some(4), Some(5)]);
    }

    #[test]
    fn unrepresentable_literals_are_compared_exactly() {
        use Comparison::*;
        let decimal = ColumnType::Decimal { precision: 8, scale: 2 };
        for (kind, rows, value, expected) in [
            // The first literal rounds down to 1.25, the second up to 1.26.
            (decimal, ["1.24", "1.25", "1.26"], "1.254", [0, 3, 2, 2, 1, 1, 0, 3]),
            (decimal, ["1.24", "1.25", "1.26"], "1.2551", [0, 3, 2, 2, 1, 1, 0, 3]),
            (decimal, ["1.24", "1.25", "1.26"], "1.250", [1, 2, 1, 2, 1, 2, 1, 2]),
            (decimal, ["1.24", "1.25", "1.26"], "125e-2", [1, 2, 1, 2, 1, 2, 1, 2]),
            (decimal, ["1.24", "1.25", "1.26"], "1254e-3", [0, 3, 2, 2, 1, 1, 0, 3]),
            (decimal, ["-1.26", "-1.25", "-1.24"], "-1.255", [0, 3, 1, 1, 2, 2, 0, 3]),
            (decimal, ["0", "0.01", "1"], "1e-9", [0, 3, 1, 1, 2, 2, 0, 3]),
            // A literal with more digits than any supported decimal.
            (
                decimal,
                ["1.24", "1.25", "1.26"],
                "1.2500000000000000000000000000000000000000001",
                [0, 3, 2, 2, 1, 1, 0, 3],
            ),
            (
                ColumnType::Date,
                ["2024-01-01", "2024-01-02", "2024-01-03"],
                "2024-01-02 10:00:00",
                [0, 3, 2, 2, 1, 1, 0, 3],
            ),
            (
                ColumnType::Date,
                ["2024-01-01", "2024-01-02", "2024-01-03"],
                "2024-01-02 00:00:00",
                [1, 2, 1, 2, 1, 2, 1, 2],
            ),
            (
                ColumnType::DateTime { scale: 0 },
                ["2024-01-01 23:59:59", "2024-01-02 00:00:00", "2024-01-03"],
                "2024-01-01 23:59:59.6",
                [0, 3, 1, 1, 2, 2, 0, 3],
            ),
        ] {
            let schema = Schema { columns: vec![Column { kind, ..schema().columns[0].clone() }], ..schema() };
            let mut builder = BatchBuilder::new(&schema);
            for row in rows {
                builder.push(0, Some(row.as_bytes())).unwrap();
                builder.end_row();
            }
            let rows = builder.finish().unwrap();
            let all = [Equal, NotEqual, Less, LessOrEqual, Greater, GreaterOrEqual, In, NotIn];
            let found = all.map(|comparison| {
                let conditions = vec![condition("k", comparison, &[value])];
                Predicate { conditions }.compile(&schema).unwrap().choose(&rows).unwrap().num_rows()
            });
            assert_eq!(found, expected, "{kind} {value}");
        }
    }

    #[test]
    fn rows_are_chosen_by_any_column() {
        let mut builder = BatchBuilder::new(&schema());
        for (key, value) in [("1", Some("7")), ("2", None), ("3", Some("9"))] {
            builder.push(0, Some(key.as_bytes())).unwrap();
            builder.push(1, None).unwrap();
            builder.push(2, value.map(str::as_bytes)).unwrap();
            builder.end_row();
        }
        let rows = builder.finish().unwrap();
        let chosen = |condition: Condition| {
            let filter = Predicate { conditions: vec![condition] }.compile_for_rows(&schema()).unwrap();
            let chosen = filter.choose(&rows).unwrap();
            chosen.column(0).as_primitive::<Int32Type>().iter().flatten().collect::<Vec<i32>>()
        };
        assert_eq!(chosen(condition("v", Comparison::Greater, &["7"])), [3]);
        assert_eq!(chosen(condition("v", Comparison::NotEqual, &["7"])), [3]);
        assert_eq!(chosen(condition("V", Comparison::IsNull, &[])), [2]);
        assert_eq!(chosen(condition("k", Comparison::Less, &["9"])), [1, 2, 3]);
    }

    #[test]
    fn conditions_that_do_not_fit_are_refused() {
        use Comparison::*;
        for (refused, text) in [
            (vec![], "at least one condition"),
            (vec![condition("x", Equal, &["1"])], "Unknown column 'x'"),
            (vec![condition("v", Equal, &["1"])], "'v' is not a key column"),
            (vec![condition("k", Equal, &["one"])], "'one' is not a value of type int"),
            (vec![condition("k", In, &[])], "0 values"),
            (vec![condition("k", Less, &["1", "2"])], "2 values"),
        ] {
            let error = Predicate { conditions: refused }.compile(&schema()).unwrap_err();
            assert!(error.message().contains(text), "{error}");
        }
    }
}
