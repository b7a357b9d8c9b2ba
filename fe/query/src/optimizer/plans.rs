//! Constructors for plans and conditions. Unlike DataFusion's builder, they never match expressions by name.

use crate::rewrite::rows::balanced;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, DFSchema, JoinConstraint, JoinType, NullEquality, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{
    EmptyRelation, Expr, Filter, Join, LogicalPlan, Operator, Projection, Union, binary_expr, lit,
};
use std::sync::Arc;

pub(super) fn columns(schema: &DFSchema) -> Vec<Expr> {
    schema.iter().map(Expr::from).collect()
}

pub(super) fn column(name: &str) -> Expr {
    Expr::Column(Column::new_unqualified(name))
}

pub(super) fn all(conditions: Vec<Expr>) -> Expr {
    balanced(conditions, Expr::and).unwrap_or(lit(true))
}

pub(super) fn any(conditions: Vec<Expr>) -> Expr {
    balanced(conditions, Expr::or).unwrap_or(lit(false))
}

/// Whether `schema` has every column that `expr` reads.
pub(super) fn covers(schema: &DFSchema, expr: &Expr) -> bool {
    expr.column_refs().into_iter().all(|column| schema.is_column_from_schema(column))
}

/// Replaces each column of `schema` with the value at its position.
pub(super) fn substitute(expr: Expr, schema: &DFSchema, values: &[Expr]) -> Result<Expr> {
    expr.transform_up(|part| {
        Ok(match part.try_as_col().and_then(|column| schema.maybe_index_of_column(column)) {
            Some(at) => Transformed::yes(values[at].clone().unalias_nested().data),
            None => Transformed::no(part),
        })
    })
    .data()
}

pub(super) fn no_rows(schema: Arc<DFSchema>) -> LogicalPlan {
    LogicalPlan::EmptyRelation(EmptyRelation { produce_one_row: false, schema })
}

pub(super) fn filter(input: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    if conditions.is_empty() {
        return Ok(input);
    }
    Filter::try_new(all(conditions), Arc::new(input)).map(LogicalPlan::Filter)
}

pub(super) fn project(input: LogicalPlan, values: Vec<Expr>) -> Result<LogicalPlan> {
    Projection::try_new(values, Arc::new(input)).map(LogicalPlan::Projection)
}

/// Projects `values` under the column names of `schema`.
pub(super) fn project_as(input: LogicalPlan, values: Vec<Expr>, schema: &DFSchema) -> Result<LogicalPlan> {
    let named = values.into_iter().zip(schema.columns()).map(|(value, column)| match value {
        Expr::Column(same) if same == column => Expr::Column(same),
        other => other.alias_qualified(column.relation, column.name),
    });
    project(input, named.collect())
}

/// Gives `input` exactly the columns of `schema`, in that order.
pub(super) fn restrict(input: LogicalPlan, schema: &DFSchema) -> Result<LogicalPlan> {
    if input.schema().columns() == schema.columns() { Ok(input) } else { project(input, columns(schema)) }
}

/// Adds `value` to `plan` as the column `name`, and returns that column.
pub(super) fn append(plan: &mut LogicalPlan, value: Expr, name: &str) -> Result<Expr> {
    let mut values = columns(plan.schema());
    values.push(value.alias(name));
    *plan = project(std::mem::take(plan), values)?;
    Ok(column(name))
}

/// A join without hash keys.
pub(super) fn join(left: LogicalPlan, right: LogicalPlan, kind: JoinType, conditions: Vec<Expr>) -> Result<Join> {
    let filter = (kind != JoinType::Inner || !conditions.is_empty()).then(|| all(conditions));
    let (left, right) = (Arc::new(left), Arc::new(right));
    Join::try_new(left, right, Vec::new(), filter, kind, JoinConstraint::On, NullEquality::NullEqualsNothing, false)
}

/// Everything that a pair of rows must satisfy to match, including the equality of the keys.
pub(super) fn join_conditions(join: &Join) -> Vec<Expr> {
    let op = match join.null_equality {
        NullEquality::NullEqualsNothing => Operator::Eq,
        NullEquality::NullEqualsNull => Operator::IsNotDistinctFrom,
    };
    let keys = join.on.iter().map(|(left, right)| binary_expr(left.clone(), op, right.clone()));
    let keys = keys.map(|equal| if join.null_aware { equal.is_not_false() } else { equal });
    keys.chain(join.filter.iter().cloned().flat_map(split_conjunction_owned)).collect()
}

/// Applies `rule` to each expression of one node. The node's columns keep their names.
pub(super) fn map_expressions(node: LogicalPlan, mut rule: impl FnMut(Expr) -> Result<Expr>) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&node);
    let is_named = !matches!(node, LogicalPlan::Sort(_) | LogicalPlan::Values(_));
    let mut one = |expr: Expr| {
        let name = is_named.then(|| names.save(&expr));
        let new = rule(expr)?;
        Ok(Transformed::yes(match name {
            Some(name) => name.restore(new),
            None => new,
        }))
    };
    node.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(&mut one),
        _ => one(expr),
    })
    .data()
}

/// Derives a node's schema again after its inputs or expressions changed.
pub(super) fn refresh(node: LogicalPlan) -> Result<LogicalPlan> {
    match node {
        LogicalPlan::Union(union) => Union::try_new_with_loose_types(union.inputs).map(LogicalPlan::Union),
        other => other.recompute_schema(),
    }
}
