//! Marks each operand with its use: number, text or condition. The marker is a call of a
//! [`crate::functions::casts::Conversion`], which [`super::typing`] resolves once the type is known. Runs after
//! [`super::dialect`], so functions have DataFusion's names. No I/O.

use super::shapes::{arguments, call, number, taken};
use crate::functions::casts::Target;
use crate::functions::{definitions, user_variables};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, JoinConstraint, JoinOperator, Query, Select, SetExpr,
    UnaryOperator, Value, VisitorMut,
};
use std::ops::ControlFlow;

const TEXT: Target = Target::Text(None);
const NUMBER: Target = Target::Number(0);

pub(crate) struct Operands;

impl VisitorMut for Operands {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        select.selection.iter_mut().chain(&mut select.having).for_each(|expr| mark(expr, Target::Condition));
        for join in select.from.iter_mut().flat_map(|from| &mut from.joins) {
            use JoinOperator::{FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
            if let Join(on) | Inner(on) | Left(on) | LeftOuter(on) | Right(on) | RightOuter(on) | FullOuter(on) =
                &mut join.join_operator
                && let JoinConstraint::On(condition) = on
            {
                mark(condition, Target::Condition);
            }
        }
        ControlFlow::Continue(())
    }

    // DataFusion refuses VALUES rows that differ in DATETIME precision, so wrap cells in `coalesce`, which drops it.
    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let SetExpr::Values(values) = query.body.as_mut() {
            for cell in values.rows.iter_mut().flat_map(|row| &mut row.content).filter(|cell| declares_fraction(cell)) {
                *cell = call("coalesce", vec![taken(cell)]);
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::BinaryOp { left, op, right } => {
                if let Some(target) = operand_of(op).filter(|_| !is_interval(left) && !is_interval(right)) {
                    mark(left, target);
                    mark(right, target);
                }
                if *op == BinaryOperator::Xor {
                    *op = BinaryOperator::NotEq;
                }
            }
            Expr::UnaryOp { op: UnaryOperator::BitwiseNot, expr: value } => {
                mark(value, Target::Bits);
                let (left, right) = (Box::new(taken(value)), Box::new(number("-1")));
                *expr = Expr::BinaryOp { left, op: BinaryOperator::BitwiseXor, right };
            }
            Expr::UnaryOp { op: op @ (UnaryOperator::Not | UnaryOperator::BangNot), expr } => {
                *op = UnaryOperator::Not;
                mark(expr, Target::Condition);
            }
            // Leave a negative literal unmarked, so that it stays a literal.
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } if digits(expr).is_some() || is_interval(expr) => {}
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } | Expr::Ceil { expr, .. } | Expr::Floor { expr, .. } => {
                mark(expr, NUMBER);
            }
            Expr::IsTrue(expr) | Expr::IsNotTrue(expr) | Expr::IsFalse(expr) | Expr::IsNotFalse(expr) => {
                mark(expr, Target::Condition);
            }
            Expr::Case { operand: None, conditions, .. } => {
                conditions.iter_mut().for_each(|when| mark(&mut when.condition, Target::Condition));
            }
            Expr::Like { expr, pattern, .. }
            | Expr::ILike { expr, pattern, .. }
            | Expr::Position { expr, r#in: pattern } => {
                mark(expr, TEXT);
                mark(pattern, TEXT);
            }
            Expr::Function(function) => mark_arguments(function),
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// The operand type of an operator, which is also its result type.
fn operand_of(op: &BinaryOperator) -> Option<Target> {
    use BinaryOperator as Op;
    match op {
        Op::Plus | Op::Minus | Op::Multiply | Op::Divide | Op::Modulo | Op::MyIntegerDivide => Some(NUMBER),
        Op::BitwiseAnd | Op::BitwiseOr | Op::BitwiseXor | Op::PGBitwiseShiftLeft | Op::PGBitwiseShiftRight => {
            Some(Target::Bits)
        }
        Op::And | Op::Or | Op::Xor => Some(Target::Condition),
        _ => None,
    }
}

fn argument_of(function: &str, position: usize) -> Option<Target> {
    match (function, position) {
        ("char_length" | "character_length", _)
        | ("btrim" | "initcap" | "lower" | "upper" | "reverse", _)
        | ("replace" | "translate", _)
        | ("contains" | "ends_with" | "instr" | "starts_with" | "strpos", _)
        | ("regexp_like" | "regexp_match" | "regexp_replace", 0..=2)
        | ("string_to_array" | "substring_index", 0 | 1)
        | ("levenshtein" | "json_extract" | "json_unquote" | "date_format" | "str_to_date", 1)
        | ("levenshtein" | "json_extract" | "json_unquote" | "str_to_date", 0)
        | ("repeat" | "right" | "string_agg" | "substr", 0) => Some(TEXT),
        ("md5" | "sha224" | "sha256" | "sha384" | "sha512", _) => Some(Target::TextOrBytes),
        ("abs" | "ceil" | "format" | "round" | "signum" | "trunc" | "avg" | "sum", 0)
        | ("atan2" | "cot", _)
        | ("corr" | "covar_pop" | "covar_samp", _)
        | ("approx_percentile_cont" | "median" | "percentile_cont", 0)
        | ("stddev_pop" | "stddev_samp" | "var_pop" | "var_samp", 0) => Some(NUMBER),
        ("bit_and" | "bit_or" | "bit_xor" | "chr", 0)
        | ("repeat" | "right", 1)
        | ("substr", 1 | 2)
        | ("substring_index", 2) => Some(Target::Bits),
        ("if" | "bool_and" | "bool_or", 0) => Some(Target::Condition),
        _ => definitions().find(|definition| definition.name == function)?.parameter(position).target(),
    }
}

fn mark_arguments(function: &mut Function) {
    let name = function.name.to_string().to_ascii_lowercase();
    for (position, argument) in arguments(function).into_iter().flatten().enumerate() {
        if let (FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)), Some(target)) =
            (argument, argument_of(&name, position))
        {
            mark(expr, target);
        }
    }
}

fn mark(expr: &mut Expr, target: Target) {
    if !needs_no_conversion(expr, target) {
        *expr = call(&target.name(), vec![taken(expr)]);
    }
}

/// Whether the syntax alone shows that no conversion is needed. Skipping the marker keeps operator chains shallow.
fn needs_no_conversion(expr: &Expr, target: Target) -> bool {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq, Spaceship};
    match expr {
        Expr::Nested(inner) => needs_no_conversion(inner, target),
        Expr::BinaryOp { op: Eq | NotEq | Lt | LtEq | Gt | GtEq | Spaceship, .. }
        | Expr::UnaryOp { op: UnaryOperator::Not, .. }
        | Expr::Between { .. }
        | Expr::Exists { .. }
        | Expr::InList { .. }
        | Expr::InSubquery { .. }
        | Expr::IsNull(_)
        | Expr::IsNotNull(_)
        | Expr::Like { .. } => target == Target::Condition,
        Expr::BinaryOp { op, .. } => operand_of(op) == Some(target),
        Expr::Value(value) if matches!(value.value, Value::SingleQuotedString(_)) => {
            matches!(target, TEXT | Target::TextOrBytes)
        }
        _ => {
            matches!(target, NUMBER | Target::Bits) && digits(expr).is_some_and(|digits| digits.parse::<i64>().is_ok())
        }
    }
}

fn digits(expr: &Expr) -> Option<&str> {
    let Expr::Value(value) = expr else { return None };
    if let Value::Number(digits, _) = &value.value { Some(digits) } else { None }
}

fn declares_fraction(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => declares_fraction(inner),
        Expr::Function(function) => {
            let name = function.name.to_string();
            name == user_variables::FUNCTION || name.starts_with(&Target::DateTime(None).name())
        }
        _ => false,
    }
}

fn is_interval(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) | Expr::UnaryOp { expr: inner, .. } => is_interval(inner),
        _ => matches!(expr, Expr::Interval(_)),
    }
}
