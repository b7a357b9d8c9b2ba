//! Removes unused columns with DataFusion's rule, which must be kept from two further changes that it would make:
//!
//! - It drops a group that it takes to depend on another. After `unnest`, for example, that is wrong.
//! - It merges equal projections into one, so that `SELECT a + 1 AS a FROM (SELECT a + 1 AS a ...)` adds 1 once.

use super::plans::{columns, filter, project_as};
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, lit};
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct PruneColumns;

impl OptimizerRule for PruneColumns {
    fn name(&self) -> &'static str {
        "prune_columns"
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let plan = OptimizeProjections::new().rewrite(plan.transform_up_with_subqueries(protect)?.data, config)?;
        plan.data.transform_up_with_subqueries(|node| match node {
            LogicalPlan::Filter(node) if node.predicate == lit(true) => {
                Ok(Transformed::yes(Arc::unwrap_or_clone(node.input)))
            }
            other => Ok(Transformed::yes(other)),
        })
    }
}

fn protect(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match node {
        // Dependencies are looked up by name.
        LogicalPlan::Aggregate(Aggregate { input, group_expr, aggr_expr, schema, .. })
            if group_expr.len() > 1 && !input.schema().functional_dependencies().is_empty() =>
        {
            let groups =
                group_expr.into_iter().enumerate().map(|(at, one)| one.unalias().alias(format!("__group{at}")));
            let renamed = Aggregate::try_new(input, groups.collect(), aggr_expr)?;
            let values = columns(&renamed.schema);
            project_as(LogicalPlan::Aggregate(renamed), values, &schema).map(Transformed::yes)
        }
        LogicalPlan::Projection(_) => node.map_children(|input| match redefines_a_column(&input) {
            true => filter(input, vec![lit(true)]).map(Transformed::yes),
            false => Ok(Transformed::no(input)),
        }),
        other => Ok(Transformed::no(other)),
    }
}

fn redefines_a_column(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Projection(node) = plan else { return false };
    let mut results = node.expr.iter().zip(node.schema.columns());
    results.any(|(value, name)| !matches!(value, Expr::Column(_)) && node.input.schema().has_column(&name))
}
