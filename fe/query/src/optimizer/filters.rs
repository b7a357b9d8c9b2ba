//! Moves conditions towards the scans. It never merges two conditions, and a volatile one stays where it is.

use super::conditions::{conjuncts, implied, rejects_nulls, transferred};
use super::joins::{hash_join, join_in_order};
use super::plans::{all, columns, covers, filter, join_conditions, no_rows, restrict, substitute};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchema, JoinType, Result};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, Join, LogicalPlan, TableProviderFilterPushDown, TableScan};
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct PushDownFilters;

impl OptimizerRule for PushDownFilters {
    fn name(&self) -> &'static str {
        "push_down_filters"
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        with_subqueries(plan)
    }
}

fn with_subqueries(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let plan = plan.transform_up(|node| node.map_subqueries(with_subqueries))?.data;
    push(plan, Vec::new()).map(Transformed::yes)
}

/// A plan for the rows of `plan` that satisfy `conditions`, none of which is volatile.
fn push(plan: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    let schema = Arc::clone(plan.schema());
    let mut conditions = conjuncts(all(conditions), &schema)?;
    // `conjuncts` omits TRUE, so a literal is FALSE or NULL.
    if conditions.iter().any(|condition| condition.as_literal().is_some()) {
        return Ok(no_rows(schema));
    }
    match narrowed(plan, &conditions) {
        LogicalPlan::Filter(node) if !node.predicate.is_volatile() => {
            conditions.insert(0, node.predicate);
            push(Arc::unwrap_or_clone(node.input), conditions)
        }
        LogicalPlan::TableScan(scan) if scan.fetch.is_none() => into_scan(scan, conditions),
        LogicalPlan::Join(join) if is_reorderable(&join) => restrict(inner_joins(join, conditions)?, &schema),
        LogicalPlan::Join(join) => other_join(join, conditions),
        plan => {
            let (below, above): (Vec<_>, Vec<_>) = conditions.into_iter().partition(|one| passes(one, &plan));
            let computed = match &plan {
                LogicalPlan::Projection(node) => Some(node.expr.clone()),
                LogicalPlan::Aggregate(node) => Some(node.group_expr.clone()),
                LogicalPlan::Unnest(_) => Some(columns(&schema)),
                _ => None,
            };
            let plan = plan.map_children(|input| {
                let values = computed.clone().unwrap_or_else(|| columns(input.schema()));
                let below = below.iter().map(|condition| substitute(condition.clone(), &schema, &values));
                push(input, below.collect::<Result<_>>()?).map(Transformed::yes)
            });
            filter(plan.data()?, above)
        }
    }
}

/// Makes a left or right join an inner one if `conditions` remove all rows without a match.
fn narrowed(mut plan: LogicalPlan, conditions: &[Expr]) -> LogicalPlan {
    if let LogicalPlan::Join(join @ Join { join_type: JoinType::Left | JoinType::Right, .. }) = &mut plan {
        let optional = if join.join_type == JoinType::Left { &join.right } else { &join.left };
        if conditions.iter().any(|condition| rejects_nulls(condition, optional.schema())) {
            join.join_type = JoinType::Inner;
        }
    }
    plan
}

/// Whether applying `condition` to the input of `node` is the same as applying it to the output.
fn passes(condition: &Expr, node: &LogicalPlan) -> bool {
    let reads_only = |allowed: &dyn Fn(usize) -> bool| {
        condition.column_refs().iter().all(|column| node.schema().maybe_index_of_column(column).is_some_and(allowed))
    };
    // A condition can tell -0.0 from 0.0, which are in one group.
    let is_exact = |at: usize| !node.schema().field(at).data_type().is_floating();
    match node {
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => true,
        LogicalPlan::Unnest(unnest) => {
            covers(unnest.input.schema(), condition)
                && !unnest.exec_columns.iter().any(|list| condition.column_refs().contains(list))
        }
        LogicalPlan::Sort(sort) => sort.fetch.is_none(),
        LogicalPlan::Projection(projection) => reads_only(&|at| is_cheap(&projection.expr[at])),
        // An aggregate without groups, or a ROLLUP, returns a row even for no input.
        LogicalPlan::Aggregate(aggregate) => {
            !matches!(aggregate.group_expr[..], [] | [Expr::GroupingSet(_), ..])
                && reads_only(&|at| is_exact(at) && aggregate.group_expr.get(at).is_some_and(is_cheap))
        }
        LogicalPlan::Window(window) => window.window_expr.iter().all(|call| {
            let Expr::WindowFunction(call) = call.clone().unalias() else { return false };
            reads_only(&|at| {
                is_exact(at) && call.params.partition_by.contains(&node.schema().qualified_field(at).into())
            })
        }),
        _ => false,
    }
}

/// Whether `value` may be copied into a condition. Copying `x + x` through each of many levels would double it each time.
fn is_cheap(value: &Expr) -> bool {
    !value.is_volatile() && value.column_refs_counts().values().sum::<usize>() <= 1
}

fn into_scan(mut scan: TableScan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    let (mut above, offered): (Vec<_>, Vec<_>) = conditions.into_iter().partition(Expr::contains_scalar_subquery);
    let answers = scan.source.supports_filters_pushdown(&offered.iter().collect::<Vec<_>>())?;
    for (condition, answer) in offered.into_iter().zip(answers) {
        if answer != TableProviderFilterPushDown::Unsupported {
            scan.filters.push(condition.clone());
        }
        if answer != TableProviderFilterPushDown::Exact {
            above.push(condition);
        }
    }
    filter(LogicalPlan::TableScan(scan), above)
}

fn is_reorderable(join: &Join) -> bool {
    join.join_type == JoinType::Inner && !join.filter.as_ref().is_some_and(Expr::is_volatile)
}

/// Treats adjacent inner joins as one list of inputs and one list of conditions.
fn inner_joins(join: Join, mut conditions: Vec<Expr>) -> Result<LogicalPlan> {
    let (mut pending, mut inputs) = (vec![LogicalPlan::Join(join)], Vec::new());
    while let Some(next) = pending.pop() {
        match next {
            LogicalPlan::Join(join) if is_reorderable(&join) => {
                conditions.splice(0..0, conjuncts(all(join_conditions(&join)), &join.schema)?);
                pending.extend([join.right, join.left].map(Arc::unwrap_or_clone));
            }
            input => inputs.push(input),
        }
    }
    conditions.extend(transferred(&conditions, &conditions)?);
    let filtered = inputs.into_iter().map(|input| {
        let own = take_for(input.schema(), &mut conditions);
        push(input, own)
    });
    join_in_order(filtered.collect::<Result<_>>()?, conditions)
}

fn other_join(join: Join, mut above: Vec<Expr>) -> Result<LogicalPlan> {
    use JoinType::{Left, LeftAnti, LeftMark, LeftSemi, Right, RightAnti, RightSemi};
    let (left, right) = (join.left.schema(), join.right.schema());
    let mut on = conjuncts(all(join_conditions(&join)), &merge_schema(&[&join.left, &join.right]))?;
    // WHERE filters the side whose rows are kept, and ON the other side.
    let (for_left, for_right) = match join.join_type {
        Left | LeftSemi | LeftAnti | LeftMark => {
            let for_left = take_for(left, &mut above);
            let mut known = for_left.clone();
            if let LogicalPlan::Filter(below) = join.left.as_ref() {
                known.extend(conjuncts(below.predicate.clone(), left)?);
            }
            on.extend(transferred(&known, &on)?);
            (for_left, take_for(right, &mut on))
        }
        Right | RightSemi | RightAnti => (take_for(left, &mut on), take_for(right, &mut above)),
        _ => (Vec::new(), Vec::new()),
    };
    let (left, right) = (push(join.left.as_ref().clone(), for_left)?, push(join.right.as_ref().clone(), for_right)?);
    let joined = match join.null_aware {
        true => LogicalPlan::Join(Join { left: Arc::new(left), right: Arc::new(right), ..join }),
        false => hash_join(left, right, join.join_type, on)?,
    };
    filter(joined, above)
}

/// Removes and returns the conditions on `schema` alone, together with what the others imply for it.
fn take_for(schema: &DFSchema, conditions: &mut Vec<Expr>) -> Vec<Expr> {
    let mut own: Vec<Expr> = conditions.extract_if(.., |one| covers(schema, one) && !one.is_volatile()).collect();
    own.extend(conditions.iter().filter_map(|condition| implied(condition, schema)));
    own
}
