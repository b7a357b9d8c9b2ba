//! Brings conditions into the forms that pruning, backends and hash joins understand. Each step keeps the value of the
//! condition for every row, including NULL.

use super::lower::fold;
use super::plans::{all, any, covers};
use crate::convert::has_date;
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::utils::{split_binary, split_binary_owned, split_conjunction, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Case, Cast, Expr, ExprSchemable, Operator, TryCast, binary_expr, lit};

/// The longest `year(day) IN (...)` that becomes ranges of days.
const MAX_YEARS: usize = 16;

/// The normalized parts of `condition` that must all hold.
pub(super) fn conjuncts(condition: Expr, schema: &DFSchema) -> Result<Vec<Expr>> {
    let parts = split_conjunction_owned(normalize(fold(condition)?, schema)?);
    Ok(parts.into_iter().filter(|part| *part != lit(true)).collect())
}

fn normalize(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    Ok(match taken_branch(expr) {
        expr @ Expr::BinaryExpr(BinaryExpr { op: op @ (Operator::And | Operator::Or), .. }) => {
            let parts = split_binary_owned(expr, op).into_iter().map(|part| normalize(part, schema));
            let mut parts = parts.collect::<Result<Vec<_>>>()?;
            let is_and = op == Operator::And;
            parts.retain(|part| *part != lit(is_and));
            match is_and {
                _ if parts.contains(&lit(!is_and)) => lit(!is_and),
                true => all(parts),
                false => factor(parts),
            }
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(op) => match op.swap() {
            Some(swapped) if left.as_literal().is_some() => comparison(*right, swapped, *left, schema)?,
            _ => comparison(*left, op, *right, schema)?,
        },
        Expr::Not(inner) => negate(normalize(*inner, schema)?),
        Expr::InList(test)
            if test.list.len() == 1 || (test.list.len() <= MAX_YEARS && year_of(&test.expr).is_some()) =>
        {
            let equal = any(test.list.into_iter().map(|item| Expr::eq(*test.expr.clone(), item)).collect());
            normalize(if test.negated { negate(equal) } else { equal }, schema)?
        }
        Expr::InList(mut test) => {
            while let Some((value, list)) = without_cast(&test.expr, &test.list, schema) {
                (*test.expr, test.list) = (value, list);
            }
            Expr::InList(test)
        }
        other => other,
    })
}

/// The result of a CASE whose conditions are constant.
fn taken_branch(expr: Expr) -> Expr {
    let Expr::Case(Case { expr: None, when_then_expr, else_expr }) = &expr else { return expr };
    match (when_then_expr.iter().find(|(when, _)| **when != lit(false)), else_expr) {
        (Some((when, then)), _) if **when == lit(true) => *then.clone(),
        (None, Some(otherwise)) => *otherwise.clone(),
        _ => expr,
    }
}

fn negate(expr: Expr) -> Expr {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => negate(*left).or(negate(*right)),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => negate(*left).and(negate(*right)),
        Expr::BinaryExpr(BinaryExpr { left, op, right })
            if let Some(opposite) = op.negate().filter(|_| is_comparison(op)) =>
        {
            binary_expr(*left, opposite, *right)
        }
        other => Expr::Not(Box::new(other)),
    }
}

/// The argument of `year(column)`.
fn year_of(expr: &Expr) -> Option<&Expr> {
    match under_casts(expr) {
        Expr::ScalarFunction(call) if call.name() == "year" => {
            call.args.first().filter(|day| matches!(under_casts(day), Expr::Column(_)))
        }
        _ => None,
    }
}

fn under_casts(expr: &Expr) -> &Expr {
    match expr {
        Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) => under_casts(expr),
        other => other,
    }
}

fn is_comparison(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq)
}

/// `(a AND b) OR (a AND c)` as `a AND (b OR c)`, so that `a` can become a join key.
fn factor(alternatives: Vec<Expr>) -> Expr {
    let mut common: Vec<Expr> = alternatives.iter().take(1).flat_map(split_conjunction).cloned().collect();
    common.retain(|part| !part.is_volatile() && alternatives.iter().all(|one| split_conjunction(one).contains(&part)));
    let rest = |one| all(split_conjunction_owned(one).into_iter().filter(|part| !common.contains(part)).collect());
    common.push(any(alternatives.into_iter().map(rest).collect()));
    all(common)
}

fn comparison(value: Expr, op: Operator, other: Expr, schema: &DFSchema) -> Result<Expr> {
    let other = taken_branch(other);
    if op == Operator::Eq && other == lit(true) && !matches!(value, Expr::Column(_)) {
        return normalize(value, schema);
    }
    if let Some((value, mut literals)) = without_cast(&value, std::slice::from_ref(&other), schema) {
        return comparison(value, op, literals.remove(0), schema);
    }
    // `year(day) = 2024` is a range of days.
    if let (Expr::ScalarFunction(_), Some(expr)) = (&value, year_of(&value))
        && let kind = expr.get_type(schema)?
        && let Some((start, end)) = new_year(&other, 0, &kind).zip(new_year(&other, 1, &kind))
    {
        let expr = expr.clone();
        let range = match op {
            Operator::Lt => expr.lt(start),
            Operator::LtEq => expr.lt(end),
            Operator::Gt => expr.gt_eq(end),
            Operator::GtEq => expr.gt_eq(start),
            Operator::Eq => expr.clone().gt_eq(start).and(expr.lt(end)),
            _ => expr.clone().lt(start).or(expr.gt_eq(end)),
        };
        return normalize(range, schema);
    }
    Ok(binary_expr(value, op, other))
}

/// The first moment of the year `later` years after the literal `year`, as a DATE or DATETIME.
fn new_year(year: &Expr, later: i32, kind: &DataType) -> Option<Expr> {
    let ScalarValue::Int32(Some(year @ 1..=9998)) = year.as_literal().filter(|_| has_date(kind))? else { return None };
    ScalarValue::from(format!("{:04}-01-01", year + later)).cast_to(kind).ok().map(lit)
}

/// If `value` is a cast that loses nothing and all `literals` fit its source type exactly, returns both in that type.
fn without_cast(value: &Expr, literals: &[Expr], schema: &DFSchema) -> Option<(Expr, Vec<Expr>)> {
    let (Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })) = value else { return None };
    let source = expr.get_type(schema).ok().filter(|source| is_lossless(source, field.data_type()))?;
    let narrowed = |literal: &Expr| {
        let wide = literal.as_literal()?;
        let narrow = wide.cast_to(&source).ok()?;
        (narrow.cast_to(field.data_type()).ok()? == *wide).then(|| lit(narrow))
    };
    Some((expr.as_ref().clone(), literals.iter().map(narrowed).collect::<Option<_>>()?))
}

fn is_lossless(source: &DataType, target: &DataType) -> bool {
    // The most digits before and after the point.
    let digits = |kind: &DataType| match *kind {
        DataType::Int8 => Some((3, 0)),
        DataType::Int16 => Some((5, 0)),
        DataType::Int32 => Some((10, 0)),
        DataType::Int64 => Some((19, 0)),
        DataType::Decimal128(precision, scale) => Some((i16::from(precision) - i16::from(scale), scale)),
        _ => None,
    };
    match (source, target) {
        (DataType::Date32, DataType::Timestamp(TimeUnit::Microsecond, None)) => true,
        (DataType::Boolean, _) => target.is_integer(),
        _ if source.is_decimal() && target.is_integer() => false,
        _ => digits(source).zip(digits(target)).is_some_and(|(from, to)| from.0 <= to.0 && from.1 <= to.1),
    }
}

/// A condition on the columns of `schema` alone that is true whenever `condition` is. For example,
/// `(t.a = 1 AND u.b = 2) OR (t.a = 3 AND u.b = 4)` implies `t.a = 1 OR t.a = 3`.
pub(super) fn implied(condition: &Expr, schema: &DFSchema) -> Option<Expr> {
    let own = |alternative: &Expr| {
        let parts = split_conjunction(alternative).into_iter();
        let parts: Vec<Expr> = parts.filter(|part| covers(schema, part) && !part.is_volatile()).cloned().collect();
        (!parts.is_empty()).then(|| all(parts))
    };
    split_binary(condition, Operator::Or).into_iter().map(own).collect::<Option<_>>().map(any)
}

/// Whether `condition` is never true for a row in which all columns of `schema` are NULL.
pub(super) fn rejects_nulls(condition: &Expr, schema: &DFSchema) -> bool {
    let is_null = |value: &Expr| matches!(under_casts(value), Expr::Column(_)) && covers(schema, value);
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And => rejects_nulls(left, schema) || rejects_nulls(right, schema),
            Operator::Or => rejects_nulls(left, schema) && rejects_nulls(right, schema),
            _ => is_comparison(*op) && (is_null(left) || is_null(right)),
        },
        Expr::InList(test) => is_null(&test.expr),
        Expr::Like(test) => is_null(&test.expr),
        Expr::IsNotNull(value) => is_null(value),
        _ => false,
    }
}

/// What follows from `known` by the equalities in `on`: `a.day = b.day` and `a.day > 5` give `b.day > 5`.
pub(super) fn transferred(known: &[Expr], on: &[Expr]) -> Result<Vec<Expr>> {
    let mut found = Vec::new();
    for condition in known {
        let column = match condition {
            Expr::BinaryExpr(test) if is_comparison(test.op) && test.right.as_literal().is_some() => &test.left,
            Expr::InList(test) if test.list.iter().all(|item| item.as_literal().is_some()) => &test.expr,
            _ => continue,
        };
        for equality in on {
            if let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = equality
                && matches!((&**left, &**right), (Expr::Column(_), Expr::Column(_)))
                && let Some((_, other)) = [(left, right), (right, left)].into_iter().find(|(one, _)| *one == column)
            {
                let replace = |part: Expr| Ok(Transformed::yes(if part == **column { *other.clone() } else { part }));
                found.push(condition.clone().map_children(replace)?.data);
            }
        }
    }
    found.retain(|condition| !known.contains(condition));
    Ok(found)
}
