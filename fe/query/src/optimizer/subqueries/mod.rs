//! Replaces subqueries with joins and with uncorrelated scalar subqueries, which DataFusion evaluates once.
//!
//! [`flatten`] separates a correlated subquery from the outer row or refuses it, and [`attach`] joins it to the outer
//! rows. [`constant`] handles the others. This module decides where in a plan node that happens, and
//! likewise turns volatile calls into columns.

mod attach;
mod constant;
mod flatten;
mod outer;

pub(super) use outer::OuterTypes;

use super::lower::evaluate;
use super::marker::marked;
use super::plans::{all, append, filter, join, join_conditions, map_expressions, refresh, restrict};
use super::recheck::{self, RECHECK};
use crate::rewrite::subqueries::LABEL;
use crate::rewrite::volatile::ONCE;
use attach::Test;
use datafusion::common::alias::AliasGenerator;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{JoinType, Result, not_impl_err};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::AnalyzerRule;
use flatten::refuse;
use outer::{is_correlated, outer_columns, subquery_of};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Subqueries {
    /// Whether an EXISTS or IN that is a whole conjunct filters by a semi or anti join, instead of computing its value.
    pub(super) semi_joins: bool,
}

impl AnalyzerRule for Subqueries {
    fn name(&self) -> &'static str {
        "subqueries"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let plan = self.rewrite_all(plan, &AliasGenerator::new())?;
        if is_correlated(&plan)? {
            return refuse(
                "in ORDER BY or without grouping by them",
                "put the subquery in the select list of a derived table",
            );
        }
        Ok(plan)
    }
}

impl Subqueries {
    fn rewrite_all(&self, plan: LogicalPlan, names: &AliasGenerator) -> Result<LogicalPlan> {
        let mut changed = false;
        plan.transform_up(|node| {
            if !is_lateral(&node) && !node.expressions().iter().any(needs_rewrite) {
                return if changed { refresh(node).map(Transformed::yes) } else { Ok(Transformed::no(node)) };
            }
            changed = true;
            // Copies of a subquery run once only if they stay equal, so they must get the same generated names.
            let mut known: Vec<(LogicalPlan, LogicalPlan)> = Vec::new();
            let node = node.map_subqueries(|subquery| {
                if let Some((_, new)) = known.iter().find(|(old, _)| *old == subquery) {
                    return Ok(Transformed::yes(new.clone()));
                }
                let new = self.rewrite_all(subquery.clone(), names)?;
                known.push((subquery, new.clone()));
                Ok(Transformed::yes(new))
            })?;
            let schema = Arc::clone(node.data.schema());
            restrict(self.rewrite(node.data, names)?, &schema).map(Transformed::yes)
        })
        .data()
    }

    /// The result may have more columns than `node`.
    fn rewrite(&self, node: LogicalPlan, names: &AliasGenerator) -> Result<LogicalPlan> {
        let is_lateral = is_lateral(&node);
        match map_expressions(node, without_labels)? {
            LogicalPlan::Filter(node) => self.filter(Arc::unwrap_or_clone(node.input), node.predicate, names),
            LogicalPlan::Join(node) if node.join_type == JoinType::Inner => {
                let condition = all(join_conditions(&node));
                let [left, right] = [node.left, node.right].map(Arc::unwrap_or_clone);
                let product = join(left, right, JoinType::Inner, Vec::new())?;
                let product = if is_lateral { attach::lateral(&product, names)? } else { LogicalPlan::Join(product) };
                self.filter(product, condition, names)
            }
            node => {
                let mut inputs: Vec<LogicalPlan> = node.inputs().into_iter().cloned().collect();
                // The windows of one node must keep equal keys.
                let shares_calls = matches!(node, LogicalPlan::Window(_));
                let mut known = Vec::new();
                let node = map_expressions(node, |expr| {
                    known.retain(|(part, _)| shares_calls || marked(part, ONCE).is_none());
                    Replacer { inputs: &mut inputs, names, known: &mut known }.replace(expr)
                })?;
                match refresh(node.map_children(|_| Ok(Transformed::yes(inputs.remove(0))))?.data)? {
                    LogicalPlan::Join(node) if is_lateral => attach::lateral(&node, names),
                    node => Ok(node),
                }
            }
        }
    }

    fn filter(&self, input: LogicalPlan, predicate: Expr, names: &AliasGenerator) -> Result<LogicalPlan> {
        let rechecked = marked(&predicate, RECHECK).cloned();
        let is_rechecked = rechecked.is_some();
        let conjuncts = split_conjunction_owned(rechecked.unwrap_or(predicate));
        let (others, mut applied): (Vec<_>, Vec<_>) = conjuncts.into_iter().partition(needs_rewrite);
        let mut rows = filter(input, applied.clone())?;
        let mut known = Vec::new();
        for condition in others {
            if self.semi_joins
                && let Some(test) = Test::of(&condition)
                && !test.operand().is_some_and(needs_rewrite)
                && let Some(joined) = test.semi_join(&rows, names)?
            {
                rows = joined;
                continue;
            }
            let inputs = std::slice::from_mut(&mut rows);
            let condition = Replacer { inputs, names, known: &mut known }.replace(condition)?;
            rows = filter(rows, vec![condition.clone()])?;
            applied.push(condition);
        }
        if is_rechecked { recheck::guard(rows, all(applied)) } else { Ok(rows) }
    }
}

/// Replaces the subqueries in a node's expressions, and adds the columns that this takes to the node's inputs.
struct Replacer<'a> {
    inputs: &'a mut [LogicalPlan],
    names: &'a AliasGenerator,
    /// The subqueries and volatile calls replaced so far, with their replacements.
    known: &'a mut Vec<(Expr, Expr)>,
}

impl Replacer<'_> {
    fn replace(&mut self, expr: Expr) -> Result<Expr> {
        expr.transform_up(|part| {
            let known = self.known.iter().find(|(known, _)| *known == part).map(|(_, value)| value.clone());
            if known.as_ref().is_some_and(Expr::is_volatile)
                || matches!(&part, Expr::Between(test) if test.expr.is_volatile())
            {
                return not_impl_err!(
                    "the ON of an outer join would compute rand() or uuid() twice: select it in a derived table"
                );
            }
            let value = match (known, marked(&part, ONCE), subquery_of(&part)) {
                (Some(value), ..) => return Ok(Transformed::yes(value)),
                (_, Some(call), _) => self.once(call)?,
                (_, _, Some(subquery)) => self.value(&part, subquery)?,
                _ => return Ok(Transformed::no(part)),
            };
            self.known.push((part, value.clone()));
            Ok(Transformed::yes(value))
        })
        .data()
    }

    /// The value of a volatile call for one row: of VALUES, of a single input, or of a join.
    fn once(&mut self, call: &Expr) -> Result<Expr> {
        match self.inputs {
            [] => evaluate(call),
            [input] => append(input, call.clone(), &self.names.next("__volatile")),
            _ => Ok(call.clone()),
        }
    }

    fn value(&mut self, expr: &Expr, subquery: &LogicalPlan) -> Result<Expr> {
        let mut used = outer_columns(subquery)?;
        if used.is_empty() {
            return Test::of(expr).map_or_else(|| constant::scalar(subquery.clone()), |test| test.constant());
        }
        used.extend(expr.column_refs().into_iter().cloned());
        let mut sides = self.inputs.iter_mut().filter(|input| used.iter().any(|one| input.schema().has_column(one)));
        let rows = match (sides.next(), sides.next()) {
            (Some(rows), None) => rows,
            (Some(_), Some(_)) => {
                return refuse(
                    "from both sides of an outer join",
                    "select the matching pairs with an inner JOIN in a derived table, and join that",
                );
            }
            (None, _) => {
                return refuse(
                    "in ORDER BY, without grouping by them, or from two levels up",
                    "put the subquery in the select list of a derived table",
                );
            }
        };
        match Test::of(expr) {
            Some(test) => test.value(rows, self.names),
            None => attach::scalar(rows, subquery, self.names),
        }
    }
}

fn needs_rewrite(expr: &Expr) -> bool {
    let found = |part: &Expr| subquery_of(part).is_some() || part.is_volatile_node() || marked(part, RECHECK).is_some();
    expr.exists(|part| Ok(found(part))).unwrap_or(true)
}

fn is_lateral(node: &LogicalPlan) -> bool {
    matches!(node, LogicalPlan::Join(join) if outer::is_lateral(&join.right))
}

fn without_labels(expr: Expr) -> Result<Expr> {
    expr.transform_up(|part| Ok(marked(&part, LABEL).cloned().map_or_else(|| Transformed::no(part), Transformed::yes)))
        .data()
}
