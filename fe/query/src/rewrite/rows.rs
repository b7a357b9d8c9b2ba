//! Expands comparisons of rows into comparisons of their members, so that `(a, b) = (1, NULL)` is never true.
//! DataFusion would compare them as structs, in which NULL equals NULL. No I/O.

use super::macros::filled;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Op, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, UnaryOperator, Value, VisitorMut,
};
use std::ops::ControlFlow;

/// A longer IN list of literals is searched by hash, for the rows that have no NULL.
const SHORT_LIST: usize = 64;

pub(crate) struct Rows;

impl VisitorMut for Rows {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Some(new) = expand(expr) {
            *expr = new;
        }
        ControlFlow::Continue(())
    }
}

fn expand(expr: &Expr) -> Option<Expr> {
    match expr {
        Expr::BinaryOp { left, op, right } => compare(left, op, right),
        Expr::Between { expr, negated, low, high } => {
            Some(not_if(*negated, and(compare(expr, &Op::GtEq, low)?, compare(expr, &Op::LtEq, high)?)))
        }
        Expr::InList { expr: row, list, negated } => {
            let tests = list.iter().map(|item| compare(row, &Op::Eq, item)).collect::<Option<_>>()?;
            let expanded = not_if(*negated, balanced(tests, or)?);
            let is_column = |member: &Expr| matches!(member, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
            let is_literal = |member: &Expr| matches!(member, Expr::Value(value) if value.value != Value::Null);
            let has_literals = |item| members(item).is_some_and(|item| item.into_iter().all(is_literal));
            if list.len() <= SHORT_LIST || !members(row)?.into_iter().all(is_column) || !list.iter().all(has_literals) {
                return Some(expanded);
            }
            let nulls = members(row)?.into_iter().map(|member| Expr::IsNull(Box::new(member.clone()))).collect();
            filled("(CASE WHEN _1 THEN _2 ELSE _3 END)", &[balanced(nulls, or)?, expanded, expr.clone()])
        }
        Expr::Case { operand: Some(row), .. } if members(row).is_some() => {
            let mut searched = expr.clone();
            let Expr::Case { operand, conditions, .. } = &mut searched else { return None };
            *operand = None;
            for when in conditions {
                when.condition = compare(row, &Op::Eq, &when.condition)?;
            }
            Some(searched)
        }
        _ => None,
    }
}

/// `None` unless `op` compares two rows of equal width, or a row with NULL.
fn compare(left: &Expr, op: &Op, right: &Expr) -> Option<Expr> {
    let left = members(left)?;
    let right = match right {
        Expr::Value(value) if value.value == Value::Null && *op != Op::Spaceship => vec![right; left.len()],
        _ => members(right).filter(|right| right.len() == left.len())?,
    };
    let pair = |at: usize, op: &Op| {
        compare(left[at], op, right[at]).unwrap_or_else(|| binary(left[at].clone(), op.clone(), right[at].clone()))
    };
    let pairs = || (0..left.len()).map(|at| pair(at, op)).collect();
    let strict = match op {
        Op::Eq | Op::Spaceship => return balanced(pairs(), and),
        Op::NotEq => return balanced(pairs(), or),
        Op::Lt | Op::LtEq => Op::Lt,
        Op::Gt | Op::GtEq => Op::Gt,
        _ => return None,
    };
    let last = left.len().checked_sub(1)?;
    Some((0..last).rfold(pair(last, op), |rest, at| or(pair(at, &strict), and(pair(at, &Op::Eq), rest))))
}

/// The members of `(a, b)` or `ROW(a, b)`.
fn members(expr: &Expr) -> Option<Vec<&Expr>> {
    match expr {
        Expr::Nested(inner) => members(inner),
        Expr::Tuple(members) => Some(members.iter().collect()),
        Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("row") => {
            let FunctionArguments::List(list) = &call.args else { return None };
            let members = list.args.iter().map(|argument| match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(member)) => Some(member),
                _ => None,
            });
            members.collect()
        }
        _ => None,
    }
}

/// Combines `items` in order, as a tree of logarithmic depth.
pub(crate) fn balanced<T>(mut items: Vec<T>, combine: fn(T, T) -> T) -> Option<T> {
    if items.len() <= 1 {
        return items.pop();
    }
    let rest = items.split_off(items.len().div_ceil(2));
    Some(combine(balanced(items, combine)?, balanced(rest, combine)?))
}

fn binary(left: Expr, op: Op, right: Expr) -> Expr {
    Expr::Nested(Box::new(Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }))
}

fn and(left: Expr, right: Expr) -> Expr {
    binary(left, Op::And, right)
}

fn or(left: Expr, right: Expr) -> Expr {
    binary(left, Op::Or, right)
}

fn not_if(negated: bool, expr: Expr) -> Expr {
    if negated { Expr::Nested(Box::new(Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(expr) })) } else { expr }
}
