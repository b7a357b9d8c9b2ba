//! Translates DataFusion predicates to scan conditions that backends can evaluate: comparisons of a column with a
//! literal of its type or with another column, IN, LIKE, IS NULL, and AND, OR and NOT of these. No I/O.
//!
//! [`exact`] returns an equivalent condition or none. [`implied`] may return a weaker one, which suits filters that are
//! only an optimization, such as a join's dynamic filter.

use coffer_proto::v1::scan_comparison::With;
use coffer_proto::v1::scan_condition::Kind;
use coffer_proto::v1::{
    ScanComparison, ScanCondition, ScanConditions, ScanLike, ScanList, ScanOperator, ScanValue, scan_value,
};
use datafusion::arrow::datatypes::{DataType, Schema, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr_rewriter::unnormalize_col;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Expr, Operator};
use datafusion::physical_expr::execution_props::ExecutionProps;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CaseExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr, Literal, NotExpr,
};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use std::sync::Arc;

/// Maximum values in a pushed-down IN list. DataFusion evaluates longer ones.
const MAX_LIST: usize = 10_000;
/// Maximum nesting depth of a pushed-down condition. Protobuf decoding limits nesting too.
const MAX_DEPTH: usize = 16;

/// Compiles a condition on a table's columns; `None` if it needs more than a row's values, such as a subquery.
pub(crate) fn physical(condition: &Expr, schema: &DFSchema) -> Option<Arc<dyn PhysicalExpr>> {
    let condition = unnormalize_col(condition.clone());
    create_physical_expr(&condition, schema, &ExecutionProps::new(), &PhysicalPlanningContext::default()).ok()
}

/// An equivalent condition for backends, if there is one.
pub(crate) fn exact(condition: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Option<ScanCondition> {
    Translation { schema, loose: false }.condition(condition, MAX_DEPTH)
}

/// A condition for backends that keeps at least the rows that `condition` keeps.
pub(crate) fn implied(condition: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Option<ScanCondition> {
    Translation { schema, loose: true }.condition(condition, MAX_DEPTH)
}

pub(crate) fn all(conditions: Vec<ScanCondition>) -> Option<ScanCondition> {
    match conditions.len() {
        0 | 1 => conditions.into_iter().next(),
        _ => Some(condition(Kind::All(ScanConditions { of: conditions }))),
    }
}

fn condition(kind: Kind) -> ScanCondition {
    ScanCondition { kind: Some(kind) }
}

fn not(of: ScanCondition) -> ScanCondition {
    condition(Kind::Not(ScanConditions { of: vec![of] }))
}

fn any(of: Vec<ScanCondition>) -> ScanCondition {
    condition(Kind::Any(ScanConditions { of }))
}

fn compare(column: &str, operator: ScanOperator, with: With) -> ScanCondition {
    condition(Kind::Compare(ScanComparison { column: column.to_owned(), operator: operator.into(), with: Some(with) }))
}

/// Backends compare floats in IEEE 754's total order, where -0.0 is below 0.0. In SQL they are equal, so zero becomes
/// the range between them. NaN is not sent, because converting it from FLOAT and back need not keep its bits.
fn float_comparison(column: &str, operator: ScanOperator, value: f64) -> Option<ScanCondition> {
    use ScanOperator::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual, Unspecified};
    let with = |operator, value| {
        compare(column, operator, With::Value(ScanValue { kind: Some(scan_value::Kind::Real(value)) }))
    };
    match operator {
        _ if value.is_nan() => None,
        _ if value != 0.0 => Some(with(operator, value)),
        Less | GreaterOrEqual => Some(with(operator, -0.0)),
        Greater | LessOrEqual => Some(with(operator, 0.0)),
        Equal => all(vec![with(GreaterOrEqual, -0.0), with(LessOrEqual, 0.0)]),
        NotEqual => Some(any(vec![with(Less, -0.0), with(Greater, 0.0)])),
        Unspecified => None,
    }
}

#[derive(Clone, Copy)]
struct Translation<'a> {
    schema: &'a Schema,
    loose: bool,
}

impl Translation<'_> {
    fn condition(self, expr: &Arc<dyn PhysicalExpr>, depth: usize) -> Option<ScanCondition> {
        let depth = depth.checked_sub(1)?;
        let expr = expr.as_ref();
        if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
            return match binary.op() {
                Operator::And => {
                    let parts = parts(binary, Operator::And);
                    let known: Vec<_> = parts.iter().filter_map(|part| self.condition(part, depth)).collect();
                    if known.len() < parts.len() && !self.loose { None } else { all(known) }
                }
                Operator::Or => {
                    let parts = parts(binary, Operator::Or);
                    parts.iter().map(|part| self.condition(part, depth)).collect::<Option<_>>().map(any)
                }
                _ => self.comparison(binary),
            };
        }
        if let Some(negated) = expr.downcast_ref::<NotExpr>() {
            // Negating a weaker condition would drop matching rows, so the operand must be exact.
            return Translation { loose: false, ..self }.condition(negated.arg(), depth).map(not);
        }
        if let Some(null) = expr.downcast_ref::<IsNullExpr>() {
            return Some(condition(Kind::IsNull(self.column(null.arg())?.0)));
        }
        if let Some(there) = expr.downcast_ref::<IsNotNullExpr>() {
            return Some(not(condition(Kind::IsNull(self.column(there.arg())?.0))));
        }
        if let Some(list) = expr.downcast_ref::<InListExpr>() {
            return self.list(list);
        }
        if let Some(like) = expr.downcast_ref::<LikeExpr>() {
            return self.like(like);
        }
        if let Some(literal) = expr.downcast_ref::<Literal>() {
            return match literal.value() {
                ScalarValue::Boolean(Some(false)) => Some(any(Vec::new())),
                _ => None,
            };
        }
        if let Some((column, DataType::Boolean)) = self.column_of(expr) {
            let value = ScanValue { kind: Some(scan_value::Kind::Whole(1_i128.to_le_bytes().to_vec().into())) };
            return Some(compare(&column, ScanOperator::Equal, With::Value(value)));
        }
        // A partitioned join's dynamic filter is a CASE over its partitions, so keep rows that match any branch.
        let case = expr.downcast_ref::<CaseExpr>().filter(|_| self.loose)?;
        let outcomes = case.when_then_expr().iter().map(|(_, then)| then).chain(case.else_expr());
        outcomes.map(|outcome| self.condition(outcome, depth)).collect::<Option<_>>().map(any)
    }

    fn comparison(self, binary: &BinaryExpr) -> Option<ScanCondition> {
        let (left, right, operator) = match self.column(binary.left()) {
            Some(column) => (column, binary.right(), *binary.op()),
            None => (self.column(binary.right())?, binary.left(), binary.op().swap()?),
        };
        let operator = match operator {
            Operator::Eq => ScanOperator::Equal,
            Operator::NotEq => ScanOperator::NotEqual,
            Operator::Lt => ScanOperator::Less,
            Operator::LtEq => ScanOperator::LessOrEqual,
            Operator::Gt => ScanOperator::Greater,
            Operator::GtEq => ScanOperator::GreaterOrEqual,
            _ => return None,
        };
        let (column, kind) = left;
        if kind.is_floating() {
            // Sorts, joins and their bounds differ on -0.0 and NaN, so a runtime filter could drop rows that they need.
            return match value_of(right, &kind)?.kind? {
                scan_value::Kind::Real(value) if !self.loose => float_comparison(&column, operator, value),
                _ => None,
            };
        }
        let with = match self.column(right) {
            Some((other, other_kind)) => With::Other((other_kind == kind && !kind.is_nested()).then_some(other)?),
            None => With::Value(value_of(right, &kind)?),
        };
        Some(compare(&column, operator, with))
    }

    fn list(self, list: &InListExpr) -> Option<ScanCondition> {
        let (column, kind) = self.column(list.expr())?;
        if list.list().len() > MAX_LIST || kind.is_floating() || kind == DataType::Boolean {
            return None;
        }
        let values = list.list().iter().map(|value| value_of(value, &kind)).collect::<Option<_>>()?;
        let one_of = condition(Kind::OneOf(ScanList { column, values }));
        Some(if list.negated() { not(one_of) } else { one_of })
    }

    fn like(self, like: &LikeExpr) -> Option<ScanCondition> {
        let (column, kind) = self.column(like.expr())?;
        match value_of(like.pattern(), &kind)?.kind? {
            scan_value::Kind::Text(pattern) if !like.case_insensitive() => {
                Some(condition(Kind::Like(ScanLike { column, pattern, negated: like.negated() })))
            }
            _ => None,
        }
    }

    fn column(self, expr: &Arc<dyn PhysicalExpr>) -> Option<(String, DataType)> {
        self.column_of(expr.as_ref())
    }

    fn column_of(self, expr: &dyn PhysicalExpr) -> Option<(String, DataType)> {
        let column = expr.downcast_ref::<Column>()?;
        let field = self.schema.field_with_name(column.name()).ok()?;
        Some((field.name().clone(), field.data_type().clone()))
    }
}

fn parts(binary: &BinaryExpr, operator: Operator) -> Vec<&Arc<dyn PhysicalExpr>> {
    let (mut parts, mut left) = (Vec::new(), vec![binary.right(), binary.left()]);
    while let Some(next) = left.pop() {
        match next.as_ref().downcast_ref::<BinaryExpr>() {
            Some(inner) if *inner.op() == operator => left.extend([inner.right(), inner.left()]),
            _ => parts.push(next),
        }
    }
    parts
}

/// The value of a non-NULL literal of exactly this type.
fn value_of(expr: &Arc<dyn PhysicalExpr>, kind: &DataType) -> Option<ScanValue> {
    let value = expr.as_ref().downcast_ref::<Literal>()?.value();
    if value.data_type() != *kind {
        return None;
    }
    let whole = |value: i128| scan_value::Kind::Whole(value.to_le_bytes().to_vec().into());
    let value = match value {
        ScalarValue::Boolean(value) => whole(i128::from((*value)?)),
        ScalarValue::Int8(value) => whole(i128::from((*value)?)),
        ScalarValue::Int16(value) => whole(i128::from((*value)?)),
        ScalarValue::Int32(value) | ScalarValue::Date32(value) => whole(i128::from((*value)?)),
        ScalarValue::Int64(value) | ScalarValue::TimestampMicrosecond(value, None) => whole(i128::from((*value)?)),
        ScalarValue::Decimal128(value, _, _) => whole((*value)?),
        ScalarValue::Float32(value) => scan_value::Kind::Real(f64::from((*value)?)),
        ScalarValue::Float64(value) => scan_value::Kind::Real((*value)?),
        ScalarValue::Utf8(value) => scan_value::Kind::Text(value.clone()?),
        _ => return None,
    };
    Some(ScanValue { kind: Some(value) })
}

/// Converts a wire-format number to a scalar of this type.
pub(crate) fn scalar_of(value: &ScanValue, kind: &DataType) -> Option<ScalarValue> {
    let Some(scan_value::Kind::Whole(bytes)) = &value.kind else { return None };
    let whole = i128::from_le_bytes(bytes.as_ref().try_into().ok()?);
    Some(match kind {
        DataType::Int8 => ScalarValue::Int8(Some(whole.try_into().ok()?)),
        DataType::Int16 => ScalarValue::Int16(Some(whole.try_into().ok()?)),
        DataType::Int32 => ScalarValue::Int32(Some(whole.try_into().ok()?)),
        DataType::Int64 => ScalarValue::Int64(Some(whole.try_into().ok()?)),
        DataType::Date32 => ScalarValue::Date32(Some(whole.try_into().ok()?)),
        DataType::Timestamp(TimeUnit::Microsecond, None) => {
            ScalarValue::TimestampMicrosecond(Some(whole.try_into().ok()?), None)
        }
        DataType::Decimal128(precision, scale) => ScalarValue::Decimal128(Some(whole), *precision, *scale),
        _ => return None,
    })
}
