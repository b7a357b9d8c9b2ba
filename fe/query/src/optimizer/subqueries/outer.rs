//! References from a subquery to the columns of the statement around it.

use crate::rewrite::typing;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::AnalyzerRule;
use std::sync::Arc;

pub(super) fn subquery_of(expr: &Expr) -> Option<&LogicalPlan> {
    match expr {
        Expr::ScalarSubquery(query) => Some(&query.subquery),
        Expr::Exists(test) => Some(&test.subquery.subquery),
        Expr::InSubquery(test) => Some(&test.subquery.subquery),
        Expr::SetComparison(test) => Some(&test.subquery.subquery),
        _ => None,
    }
}

pub(super) fn outer_columns(plan: &LogicalPlan) -> Result<Vec<Column>> {
    let mut found = Vec::new();
    let mut collect = |part: &Expr| {
        if let Expr::OuterReferenceColumn(_, column) = part {
            found.push(column.clone());
        }
        Ok(TreeNodeRecursion::Continue)
    };
    plan.apply_with_subqueries(|node| node.apply_expressions(|expr| expr.apply(&mut collect)))?;
    Ok(found)
}

pub(super) fn is_correlated(plan: &LogicalPlan) -> Result<bool> {
    Ok(!outer_columns(plan)?.is_empty())
}

/// Turns the outer references that `schema` has into plain columns. Others refer to a statement further out.
pub(super) fn resolve(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    expr.transform_up(|part| match part {
        Expr::OuterReferenceColumn(_, column) if schema.has_column(&column) => Ok(Transformed::yes(column.into())),
        other => Ok(Transformed::no(other)),
    })
    .data()
}

/// Gives outer references their final types. The planner records provisional ones: INT for a UNION of INT and DECIMAL.
#[derive(Debug)]
pub(crate) struct OuterTypes;

impl AnalyzerRule for OuterTypes {
    fn name(&self) -> &'static str {
        "outer_types"
    }

    fn analyze(&self, plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
        if !is_correlated(&plan)? {
            return Ok(plan);
        }
        let typed = |plan: LogicalPlan| typing::rules().iter().try_fold(plan, |plan, rule| rule.analyze(plan, options));
        plan.transform_up(|mut node| {
            if let LogicalPlan::Join(join) = &mut node
                && is_lateral(&join.right)
            {
                let right = retype(join.right.as_ref().clone(), typed(join.left.as_ref().clone())?.schema())?;
                join.right = Arc::new(self.analyze(right, options)?);
            }
            let inputs: Vec<LogicalPlan> = node.inputs().into_iter().cloned().collect();
            let node = node.map_subqueries(|subquery| {
                if !is_correlated(&subquery)? {
                    return Ok(Transformed::no(subquery));
                }
                let inputs = inputs.iter().cloned().map(typed).collect::<Result<Vec<_>>>()?;
                let schema = merge_schema(&inputs.iter().collect::<Vec<_>>());
                self.analyze(retype(subquery, &schema)?, options).map(Transformed::yes)
            });
            node.data().map(Transformed::yes)
        })
        .data()
    }
}

/// Whether the right input of a join is a correlated LATERAL subquery.
pub(super) fn is_lateral(input: &LogicalPlan) -> bool {
    match input {
        LogicalPlan::SubqueryAlias(alias) => is_lateral(&alias.input),
        other => matches!(other, LogicalPlan::Subquery(_)),
    }
}

fn retype(subquery: LogicalPlan, outer: &DFSchema) -> Result<LogicalPlan> {
    let reference = |part: Expr| match part {
        Expr::OuterReferenceColumn(_, column) if let Some(at) = outer.maybe_index_of_column(&column) => {
            Ok(Transformed::yes(Expr::OuterReferenceColumn(Arc::clone(outer.field(at)), column)))
        }
        other => Ok(Transformed::no(other)),
    };
    subquery.transform_up_with_subqueries(|node| node.map_expressions(|expr| expr.transform_up(reference))).data()
}
