//! Pruning of LIST partitions: skips a partition if none of its keys can satisfy the conditions. No I/O.
//!
//! This supports the comparisons of [`super::prune`], plus text values. One and the same key must satisfy all
//! conditions. An unrecognized condition matches every key.

use super::key_columns::{KeyColumn, column_of, number_of};
use coffer_table::{ColumnType, ListValue};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{Between, BinaryExpr, Expr, Operator};
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// A non-NULL value of a key or condition. All values of one column use the same variant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Value {
    Number(i128),
    Text(String),
}

/// A predicate on a partition key. Each `usize` is the index of a column within the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Test {
    Compare(usize, Operator, Value),
    OneOf(usize, BTreeSet<Value>),
    IsNull(usize),
    IsNotNull(usize),
    All(Vec<Test>),
    Any(Vec<Test>),
}

impl Test {
    /// Translates a condition. `None` if it does not constrain the partition columns.
    pub(crate) fn new(columns: &[KeyColumn<'_>], condition: &Expr) -> Option<Test> {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        let compared = |column: &Expr, op: Operator, literal: &Expr| {
            let at = column_of(columns, column).filter(|_| [Eq, NotEq, Lt, LtEq, Gt, GtEq].contains(&op))?;
            Some(Test::Compare(at, op, value_of(columns[at].1, literal)?))
        };
        match condition {
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
                let known: Vec<Test> = [left, right].into_iter().filter_map(|part| Test::new(columns, part)).collect();
                (!known.is_empty()).then_some(Test::All(known))
            }
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
                Some(Test::Any(vec![Test::new(columns, left)?, Test::new(columns, right)?]))
            }
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match column_of(columns, left) {
                Some(_) => compared(left, *op, right),
                None => compared(right, op.swap()?, left),
            },
            Expr::Between(Between { expr, negated: false, low, high }) => {
                Some(Test::All(vec![compared(expr, Operator::GtEq, low)?, compared(expr, Operator::LtEq, high)?]))
            }
            Expr::InList(InList { expr, list, negated: false }) => {
                let at = column_of(columns, expr)?;
                let values = list.iter().map(|item| value_of(columns[at].1, item));
                Some(Test::OneOf(at, values.collect::<Option<_>>()?))
            }
            Expr::IsNull(expr) => Some(Test::IsNull(column_of(columns, expr)?)),
            Expr::IsNotNull(expr) => Some(Test::IsNotNull(column_of(columns, expr)?)),
            _ => None,
        }
    }

    /// Whether rows of this key may meet the condition.
    pub(crate) fn allows(&self, key: &[ListValue]) -> bool {
        let value = |at: usize| match key.get(at) {
            None | Some(ListValue::Null) => None,
            Some(ListValue::Value(scalar)) => Some(Value::Number(scalar.order())),
            Some(ListValue::Text(text)) => Some(Value::Text(text.clone())),
        };
        match self {
            Test::Compare(at, op, with) => value(*at).is_some_and(|value| holds(value.cmp(with), *op)),
            Test::OneOf(at, values) => value(*at).is_some_and(|value| values.contains(&value)),
            Test::IsNull(at) => value(*at).is_none(),
            Test::IsNotNull(at) => value(*at).is_some(),
            Test::All(tests) => tests.iter().all(|test| test.allows(key)),
            Test::Any(tests) => tests.iter().any(|test| test.allows(key)),
        }
    }
}

fn holds(order: Ordering, op: Operator) -> bool {
    match op {
        Operator::Eq => order.is_eq(),
        Operator::NotEq => order.is_ne(),
        Operator::Lt => order.is_lt(),
        Operator::LtEq => order.is_le(),
        Operator::Gt => order.is_gt(),
        Operator::GtEq => order.is_ge(),
        _ => true,
    }
}

fn value_of(kind: ColumnType, literal: &Expr) -> Option<Value> {
    if !matches!(kind, ColumnType::Char { .. } | ColumnType::Varchar { .. }) {
        return number_of(kind, literal).map(Value::Number);
    }
    match literal {
        Expr::Literal(ScalarValue::Utf8(text) | ScalarValue::Utf8View(text) | ScalarValue::LargeUtf8(text), _) => {
            text.clone().map(Value::Text)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::prelude::{col, lit};

    const COLUMNS: [KeyColumn<'static>; 2] = [("city", ColumnType::Varchar { length: 9 }), ("day", ColumnType::Date)];

    /// The indexes of the partitions (oslo, turku, all-NULL key) that `condition` may read.
    fn read(condition: Expr) -> Option<Vec<usize>> {
        let key = |city: &str, day: &str| {
            [(COLUMNS[0].1, city), (COLUMNS[1].1, day)].map(|(kind, text)| ListValue::parse(kind, text).unwrap())
        };
        let keys = [key("oslo", "2024-01-01"), key("turku", "2024-01-02"), [ListValue::Null, ListValue::Null]];
        let test = Test::new(&COLUMNS, &condition)?;
        Some((0..3).filter(|at| test.allows(&keys[*at])).collect())
    }

    #[test]
    fn keys_are_matched_against_conditions() {
        for (condition, expected) in [
            (col("city").eq(lit("oslo")), vec![0]),
            (lit("turku").eq(col("CITY")), vec![1]),
            (col("city").not_eq(lit("oslo")), vec![1]),
            (col("city").gt(lit("p")), vec![1]),
            (lit("p").gt(col("city")), vec![0]),
            (col("city").in_list(vec![lit("oslo"), lit("lima")], false), vec![0]),
            (col("city").is_null(), vec![2]),
            (col("city").is_not_null(), vec![0, 1]),
            (col("day").eq(lit("2024-01-02")), vec![1]),
            (col("day").between(lit("2024-01-01"), lit("2024-01-01")), vec![0]),
            (col("city").eq(lit("oslo")).and(col("day").eq(lit("2024-01-02"))), vec![]),
            (col("city").eq(lit("oslo")).or(col("day").eq(lit("2024-01-02"))), vec![0, 1]),
            (col("city").eq(lit("oslo")).and(col("other").eq(lit(1))), vec![0]),
        ] {
            assert_eq!(read(condition.clone()), Some(expected), "{condition}");
        }
    }

    #[test]
    fn unrecognized_conditions_do_not_prune() {
        for condition in [
            col("other").eq(lit("oslo")),
            col("city").eq(col("other")),
            col("city").eq(lit(1)),
            col("city").like(lit("o%")),
            col("city").in_list(vec![lit("oslo")], true),
            col("city").eq(lit("oslo")).or(col("other").eq(lit(1))),
            col("day").eq(lit("no date")),
            // This condition is true for a NULL city, so treating it as `<>` would wrongly prune the all-NULL key.
            Expr::BinaryExpr(BinaryExpr::new(Box::new(col("city")), Operator::IsDistinctFrom, Box::new(lit("oslo")))),
        ] {
            assert_eq!(read(condition.clone()), None, "{condition}");
        }
    }
}
