//! Keeps DataFusion's simplifier from merging two IN lists over the same value. It intersects and subtracts them as
//! sets, which is wrong if the value or an item is NULL, or if an item is not a constant. No I/O.
//!
//! The merge cannot be switched off, but it does not look through aliases. So such lists get one while it runs.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};
use std::collections::HashSet;
use std::sync::Arc;

const GUARD: &str = "\0in_list";

/// DataFusion's optimizer rules, with its simplifier wrapped.
pub(crate) fn optimizer_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let guarded = Arc::new(GuardedSimplifier(SimplifyExpressions::new()));
    let mut rules = Optimizer::new().rules;
    for rule in rules.iter_mut().filter(|rule| rule.name() == guarded.name()) {
        *rule = guarded.clone();
    }
    rules
}

#[derive(Debug)]
struct GuardedSimplifier(SimplifyExpressions);

impl OptimizerRule for GuardedSimplifier {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let names = NamePreserver::new(&plan);
        let guarded = plan.map_expressions(|expr| guard_if_needed(expr, &names))?;
        let simplified = self.0.rewrite(guarded.data, config)?;
        if !guarded.transformed {
            return Ok(simplified);
        }
        simplified.transform_data(|plan| plan.map_expressions(unguard))
    }
}

fn guard_if_needed(expr: Expr, names: &NamePreserver) -> Result<Transformed<Expr>> {
    if matches!(expr, Expr::GroupingSet(_)) {
        return expr.map_children(|member| guard_if_needed(member, names));
    }
    if !has_lists_on_one_column(&expr)? {
        return Ok(Transformed::no(expr));
    }
    let name = names.save(&expr);
    let guarded = expr.transform_up(|parent| {
        let outer = connective(&parent);
        parent.map_children(|child| {
            Ok(if is_list(&child, outer) { Transformed::yes(child.alias(GUARD)) } else { Transformed::no(child) })
        })
    })?;
    Ok(guarded.update_data(|expr| name.restore(expr)))
}

fn unguard(expr: Expr) -> Result<Transformed<Expr>> {
    expr.transform_up(|expr| match expr {
        Expr::Alias(alias) if alias.name == GUARD => Ok(Transformed::yes(*alias.expr)),
        other => Ok(Transformed::no(other)),
    })
}

fn has_lists_on_one_column(expr: &Expr) -> Result<bool> {
    let mut seen = HashSet::new();
    expr.exists(|parent| {
        let outer = connective(parent);
        let mut is_repeated = false;
        parent.apply_children(|child| {
            if is_list(child, outer) {
                is_repeated |= child.column_refs().into_iter().any(|column| !seen.insert(column.clone()));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(is_repeated)
    })
}

/// Whether `expr` is an IN list, or may be simplified to one: a whole chain such as `a = 1 OR a = 2`, or a pattern such
/// as `^(x|y)$`. `outer` is the connective of its parent.
fn is_list(expr: &Expr, outer: Option<Operator>) -> bool {
    match expr {
        Expr::InList(_) | Expr::BinaryExpr(BinaryExpr { op: Operator::RegexMatch | Operator::RegexNotMatch, .. }) => {
            true
        }
        _ => connective(expr).is_some_and(|op| Some(op) != outer),
    }
}

/// The operator of `expr`, if it is an AND or OR that refers to only one column.
fn connective(expr: &Expr) -> Option<Operator> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { op: op @ (Operator::And | Operator::Or), .. })
            if expr.column_refs().len() == 1 =>
        {
            Some(*op)
        }
        _ => None,
    }
}
