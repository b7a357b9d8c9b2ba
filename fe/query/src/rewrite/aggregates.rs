//! Rewrites Doris aggregates that equal a DataFusion aggregate plus ORDER BY, FILTER or DISTINCT. This module adds the
//! clauses, and [`super::dialect`] renames the functions. No I/O.

use super::shapes::{call, cast, taken};
use crate::functions::casts::Target;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, DuplicateTreatment, ExactNumberInfo, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArgumentClause, FunctionArguments, NullTreatment, OrderByExpr, OrderByOptions, Value,
};

/// Rewrites the arguments and clauses of a call to the function `name` (lower case).
pub(crate) fn reshape(name: &str, function: &mut Function) {
    let FunctionArguments::List(list) = &mut function.args else { return };
    match (name, &mut list.args[..]) {
        ("first_value" | "last_value", [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(flag)))]) => {
            if let Value::Boolean(ignore_nulls) = flag.value {
                function.null_treatment =
                    function.null_treatment.or(ignore_nulls.then_some(NullTreatment::IgnoreNulls));
                list.args.pop();
            }
        }
        // Interpolate in DOUBLE, because a decimal would be cut to its own scale.
        ("median" | "percentile", [FunctionArg::Unnamed(FunctionArgExpr::Expr(value)), ..]) => {
            *value = cast(call(&Target::Number(0).name(), vec![taken(value)]), DataType::Double(ExactNumberInfo::None));
        }
        _ => {}
    }
    let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(last))) = list.args.last() else { return };
    let present = || Expr::IsNotNull(Box::new(Expr::Nested(Box::new(last.clone()))));
    let filter = match (name, list.args.len()) {
        ("max_by" | "min_by", 2) => {
            let (filter, options) = (present(), OrderByOptions { asc: Some(name == "min_by"), nulls_first: None });
            let order = OrderByExpr { expr: last.clone(), options, with_fill: None };
            list.clauses.push(FunctionArgumentClause::OrderBy(vec![order]));
            list.args.pop();
            filter
        }
        ("collect_list" | "group_array", 1) => present(),
        ("collect_set" | "multi_distinct_count", 1) => {
            list.duplicate_treatment = Some(DuplicateTreatment::Distinct);
            present()
        }
        ("count_if", 1) => call(&Target::Condition.name(), vec![last.clone()]),
        _ => return,
    };
    function.filter = Some(Box::new(match function.filter.take() {
        Some(left) => Expr::BinaryOp { left, op: BinaryOperator::And, right: Box::new(filter) },
        None => filter,
    }));
}
