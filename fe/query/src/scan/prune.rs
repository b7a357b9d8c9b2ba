//! Partition pruning, based only on the WHERE clause. No I/O.
//!
//! Every partition key is a number ([`coffer_table::Scalar::order`]). A condition that compares a partition column with
//! literals (`=`, `<`, `<=`, `>`, `>=`, BETWEEN, IN, IS NULL, and AND and OR of these) restricts it to some closed
//! ranges, and a partition is skipped if none of its keys can lie in them. Pruning is conservative: an unrecognized
//! condition allows everything, and the query filters the rows again anyway. [`super::lists`] handles LIST partitions.

use super::key_columns::{KeyColumn, column_of, number_of};
use super::lists::Test;
use coffer_table::{Bound, KeyRange};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{Between, BinaryExpr, Expr, Operator};

/// Maximum ranges per column. A condition with more allows everything.
const MAX_RANGES: usize = 1_024;
/// The number that stands for a NULL partition key. It sorts below every value.
const NULL_KEY: i128 = i128::MIN;

/// A closed range of partition key values, each mapped to a number by [`coffer_table::Scalar::order`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Span {
    low: i128,
    high: i128,
}

const ALL: Span = Span { low: i128::MIN, high: i128::MAX };

/// The ranges that a conjunction of conditions allows each partition column.
#[derive(Debug)]
pub(crate) struct Allowed {
    columns: Vec<Vec<Span>>,
    /// The conditions as tests on LIST partition keys.
    tests: Vec<Test>,
}

impl Allowed {
    pub(crate) fn new(columns: &[KeyColumn<'_>], conditions: &[Expr]) -> Allowed {
        let tests = conditions.iter().filter_map(|condition| Test::new(columns, condition)).collect();
        let mut allowed = Allowed { columns: vec![vec![ALL]; columns.len()], tests };
        for condition in conditions {
            if let Some((column, spans)) = allowed_spans(columns, condition) {
                allowed.columns[column] = intersect(&allowed.columns[column], &spans);
            }
        }
        allowed
    }

    /// Whether a partition may hold rows that the conditions allow. A partition without a `range` always may.
    pub(crate) fn may_hold(&self, range: Option<&KeyRange>) -> bool {
        if let Some(range) = range.filter(|range| !range.list.is_empty()) {
            return range.list.iter().any(|key| self.tests.iter().all(|test| test.allows(key)));
        }
        let Some(range) = range.filter(|range| range.lower.len() == self.columns.len()) else { return true };
        if self.columns.iter().any(Vec::is_empty) {
            return false;
        }
        let Some((first, others)) = self.columns.split_first() else { return true };
        let lower: Vec<i128> = range.lower.iter().map(|bound| number(*bound)).collect();
        let upper: Vec<i128> = range.upper.iter().map(|bound| number(*bound)).collect();
        let hulls: Vec<Span> = others.iter().map(|spans| hull(spans)).collect();
        first.iter().any(|span| {
            let least: Vec<i128> = std::iter::once(span.low).chain(hulls.iter().map(|hull| hull.low)).collect();
            let greatest: Vec<i128> = std::iter::once(span.high).chain(hulls.iter().map(|hull| hull.high)).collect();
            // MAXVALUE is above every value, so a key that reaches i128::MAX still lies below it.
            greatest >= lower && (least < upper || upper.iter().all(|bound| *bound == i128::MAX))
        })
    }
}

/// Whether a condition constrains a partition column.
pub(crate) fn can_prune(columns: &[KeyColumn<'_>], condition: &Expr) -> bool {
    allowed_spans(columns, condition).is_some()
}

fn number(bound: Bound) -> i128 {
    match bound {
        Bound::Min => i128::MIN,
        Bound::Value(value) => value.order(),
        Bound::Max => i128::MAX,
    }
}

fn hull(spans: &[Span]) -> Span {
    spans.iter().copied().reduce(|a, b| Span { low: a.low.min(b.low), high: a.high.max(b.high) }).unwrap_or(ALL)
}

fn intersect(a: &[Span], b: &[Span]) -> Vec<Span> {
    if a.len().saturating_mul(b.len()) > MAX_RANGES * MAX_RANGES {
        return a.to_vec();
    }
    let pairs = a.iter().flat_map(|a| b.iter().map(|b| Span { low: a.low.max(b.low), high: a.high.min(b.high) }));
    pairs.filter(|span| span.low <= span.high).collect()
}

fn allowed_spans(columns: &[KeyColumn<'_>], condition: &Expr) -> Option<(usize, Vec<Span>)> {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            match (allowed_spans(columns, left), allowed_spans(columns, right)) {
                (Some((a, left)), Some((b, right))) if a == b => Some((a, intersect(&left, &right))),
                (Some(known), _) | (None, Some(known)) => Some(known),
                (None, None) => None,
            }
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            let ((a, mut left), (b, right)) = (allowed_spans(columns, left)?, allowed_spans(columns, right)?);
            left.extend(right);
            (a == b && left.len() <= MAX_RANGES).then_some((a, left))
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => comparison(columns, left, *op, right),
        Expr::Between(Between { expr, negated: false, low, high }) => {
            let column = column_of(columns, expr)?;
            let kind = columns[column].1;
            Some((column, span(number_of(kind, low)?, number_of(kind, high)?)))
        }
        Expr::InList(InList { expr, list, negated: false }) if list.len() <= MAX_RANGES => {
            let column = column_of(columns, expr)?;
            let kind = columns[column].1;
            let values = list.iter().map(|item| number_of(kind, item)).collect::<Option<Vec<_>>>()?;
            Some((column, values.into_iter().map(|value| Span { low: value, high: value }).collect()))
        }
        Expr::IsNull(expr) => Some((column_of(columns, expr)?, span(NULL_KEY, NULL_KEY))),
        _ => None,
    }
}

fn span(low: i128, high: i128) -> Vec<Span> {
    if low <= high { vec![Span { low, high }] } else { Vec::new() }
}

fn comparison(columns: &[KeyColumn<'_>], left: &Expr, op: Operator, right: &Expr) -> Option<(usize, Vec<Span>)> {
    let (column, op, literal) = match column_of(columns, left) {
        Some(column) => (column, op, right),
        None => (column_of(columns, right)?, op.swap()?, left),
    };
    let value = number_of(columns[column].1, literal)?;
    let allowed = match op {
        Operator::Eq => span(value, value),
        Operator::Lt => span(NULL_KEY, value - 1),
        Operator::LtEq => span(NULL_KEY, value),
        Operator::Gt => span(value + 1, i128::MAX),
        Operator::GtEq => span(value, i128::MAX),
        _ => return None,
    };
    Some((column, allowed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_table::{ColumnType, Scalar};
    use datafusion::common::ScalarValue;
    use datafusion::prelude::{col, lit};

    const DAY: KeyColumn<'static> = ("day", ColumnType::Date);
    const ID: KeyColumn<'static> = ("id", ColumnType::Int);

    fn ints(lower: i128, upper: i128) -> KeyRange {
        KeyRange::new(vec![Bound::Value(Scalar::Int(lower))], vec![Bound::Value(Scalar::Int(upper))])
    }

    fn days(lower: &str, upper: &str) -> KeyRange {
        let bound = |text: &str| vec![Bound::Value(Scalar::parse(ColumnType::Date, text).unwrap())];
        KeyRange::new(bound(lower), bound(upper))
    }

    /// The indexes of the partitions [min, 10), [10, 20), [20, max) that `condition` reads.
    fn read(condition: Expr) -> Vec<usize> {
        let mut partitions = [ints(0, 10), ints(10, 20), ints(20, 0)];
        partitions[0].lower = vec![Bound::Min];
        partitions[2].upper = vec![Bound::Max];
        let allowed = Allowed::new(&[ID], &[condition]);
        (0..3).filter(|number| allowed.may_hold(Some(&partitions[*number]))).collect()
    }

    #[test]
    fn comparisons_choose_partitions() {
        assert_eq!(read(col("id").eq(lit(10))), [1]);
        assert_eq!(read(lit(10).eq(col("ID"))), [1]);
        assert_eq!(read(col("id").lt(lit(10))), [0]);
        assert_eq!(read(col("id").lt_eq(lit(10))), [0, 1]);
        assert_eq!(read(col("id").gt(lit(19_i64))), [2]);
        assert_eq!(read(lit(19).lt_eq(col("id"))), [1, 2]);
        assert_eq!(read(col("id").between(lit(12), lit(13))), [1]);
        assert_eq!(read(col("id").between(lit(13), lit(12))), Vec::<usize>::new());
        assert_eq!(read(col("id").in_list(vec![lit(1), lit(99)], false)), [0, 2]);
        assert_eq!(read(col("id").is_null()), [0]);
    }

    #[test]
    fn and_narrows_and_or_widens() {
        assert_eq!(read(col("id").gt(lit(3)).and(col("id").lt(lit(12)))), [0, 1]);
        assert_eq!(read(col("id").gt(lit(12)).and(col("id").lt(lit(3)))), Vec::<usize>::new());
        assert_eq!(read(col("id").eq(lit(3)).or(col("id").eq(lit(25)))), [0, 2]);
        assert_eq!(read(col("id").eq(lit(3)).and(col("other").eq(lit(1)))), [0]);
        assert_eq!(read(col("id").eq(lit(3)).or(col("other").eq(lit(1)))), [0, 1, 2]);
    }

    #[test]
    fn unrecognized_conditions_read_everything() {
        for condition in [
            col("id").not_eq(lit(1)),
            col("id").in_list(vec![lit(1)], true),
            col("id").eq(col("other")),
            col("id").eq(lit("10")),
            col("id").eq(lit(1.5)),
            (col("id") + lit(1)).eq(lit(1)),
        ] {
            assert!(!can_prune(&[ID], &condition));
            assert_eq!(read(condition), [0, 1, 2]);
        }
    }

    #[test]
    fn dates_compare_with_dates_and_with_text() {
        let range = days("2024-01-01", "2024-02-01");
        let reads = |condition: Expr| Allowed::new(&[DAY], &[condition]).may_hold(Some(&range));
        assert!(reads(col("day").eq(lit("2024-01-31"))));
        assert!(!reads(col("day").gt_eq(lit("2024-02-01"))));
        assert!(!reads(col("day").lt(lit(ScalarValue::Date32(coffer_table::calendar::parse_date(b"2024-01-01"))))));
        assert!(reads(col("day").eq(lit("no date"))));
    }

    #[test]
    fn several_columns_compare_in_order() {
        let range = KeyRange::new(
            vec![Bound::Value(Scalar::Int(1)), Bound::Value(Scalar::Int(5))],
            vec![Bound::Value(Scalar::Int(3)), Bound::Value(Scalar::Int(5))],
        );
        let columns = [("a", ColumnType::Int), ("b", ColumnType::Int)];
        let reads = |conditions: &[Expr]| Allowed::new(&columns, conditions).may_hold(Some(&range));
        assert!(reads(&[col("a").eq(lit(1))]));
        assert!(!reads(&[col("a").eq(lit(1)), col("b").lt(lit(5))]));
        assert!(reads(&[col("a").eq(lit(3)), col("b").eq(lit(4))]));
        assert!(!reads(&[col("a").eq(lit(3)), col("b").eq(lit(5))]));
        assert!(reads(&[col("b").eq(lit(99))]));
    }

    #[test]
    fn the_partition_without_a_range_is_read() {
        assert!(Allowed::new(&[], &[col("x").eq(lit(1))]).may_hold(None));
    }
}
