//! Rewrites Doris aggregates that equal a DataFusion aggregate plus ORDER BY, FILTER or DISTINCT. This module adds the
//! clauses, and [`super::dialect`] renames the functions. No I/O.

use super::shapes::call;
use crate::functions::casts::Target;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, OrderByExpr, OrderByOptions,
};

/// Rewrites the arguments and clauses of a call to the function `name` (lower case).
pub(crate) fn reshape(name: &str, function: &mut Function) {
    let FunctionArguments::List(list) = &mut function.args else { return };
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
