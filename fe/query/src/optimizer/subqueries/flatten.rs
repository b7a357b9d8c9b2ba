//! Splits a correlated subquery into a plan that runs once and the conditions that select each outer row's part of it.
//!
//! `SELECT max(v) FROM u WHERE u.g = t.g` becomes `SELECT g, max(v) FROM u GROUP BY g` with the condition `g = t.g`.
//! Every kind of plan node is either handled here or refused.

use super::outer::{is_correlated, is_lateral};
use crate::errors::to_engine;
use crate::optimizer::conditions::conjuncts;
use crate::optimizer::plans::{all, append, column, columns, filter, join, join_conditions, project, substitute};
use coffer_stdx::Error;
use datafusion::common::alias::AliasGenerator;
use datafusion::common::{JoinType, Result, ScalarValue, internal_err};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::utils::{merge_schema, split_conjunction_owned};
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Distinct, Expr, ExprSchemable, FetchType, Join, Limit, LogicalPlan, Operator, SkipType,
    SortExpr, SubqueryAlias, Window, lit, when,
};
use std::mem::take;
use std::sync::Arc;

/// Advice that works for every refused shape.
pub(super) const JOIN_INSIDE: &str = "join the outer table inside the subquery and compare only its key, as in \
                                      (SELECT max(u.v) FROM u JOIN t t2 ON u.g < t2.g WHERE t2.id = t.id)";

pub(super) fn refuse<T>(place: &str, advice: &str) -> Result<T> {
    Err(to_engine(Error::not_supported(format!(
        "a subquery that uses columns of the statement around it {place} is not supported: {advice}"
    ))))
}

/// A subquery without its dependence on the outer row. The expressions read `rows` and the outer row.
#[derive(Clone)]
pub(super) struct Flat<'a> {
    /// An uncorrelated plan. Its column names occur nowhere else in the statement.
    pub(super) rows: LogicalPlan,
    /// The conditions under which a row belongs to an outer row.
    pub(super) on: Vec<Expr>,
    /// The subquery's columns.
    pub(super) values: Vec<Expr>,
    /// Set above an aggregate without groups. At most one row then satisfies `on`, and a row of NULLs stands in if none
    /// does. The subquery returns that row if these conditions hold.
    pub(super) single: Option<Vec<Expr>>,
    order: Vec<SortExpr>,
    names: &'a AliasGenerator,
}

impl<'a> Flat<'a> {
    pub(super) fn of(plan: &LogicalPlan, names: &'a AliasGenerator) -> Result<Flat<'a>> {
        if !is_correlated(plan)? && !is_lateral(plan) {
            let renamed = columns(plan.schema()).into_iter().map(|column| column.alias(names.next("__sub")));
            let rows = project(plan.clone(), renamed.collect())?;
            let values = columns(rows.schema());
            return Ok(Flat { rows, on: Vec::new(), values, single: None, order: Vec::new(), names });
        }
        if let LogicalPlan::Join(join) = plan {
            return Flat::of_join(join, names);
        }
        let [input] = plan.inputs()[..] else {
            return refuse(
                "in UNION or VALUES",
                "move the condition out, as in (SELECT v FROM (... UNION ...) x WHERE x.g = t.g)",
            );
        };
        let mut flat = Flat::of(input, names)?;
        let known = flat.values.clone();
        let bind = |expr: &Expr| substitute(expr.clone().unalias_nested().data, input.schema(), &known);
        let bind_all = |exprs: &[Expr]| exprs.iter().map(bind).collect::<Result<Vec<_>>>();
        match plan {
            LogicalPlan::SubqueryAlias(_) | LogicalPlan::Subquery(_) => {}
            LogicalPlan::Projection(node) => {
                flat.values =
                    bind_all(&node.expr)?.into_iter().map(|value| flat.compute(value)).collect::<Result<_>>()?;
            }
            LogicalPlan::Filter(node) => flat.filter(split_conjunction_owned(bind(&node.predicate)?))?,
            LogicalPlan::Sort(node) => {
                flat.order = node.expr.iter().map(|key| Ok(key.with_expr(bind(&key.expr)?))).collect::<Result<_>>()?;
            }
            LogicalPlan::Limit(node) => flat.limit(node)?,
            LogicalPlan::Distinct(Distinct::All(_)) if flat.single.is_some() => {}
            LogicalPlan::Distinct(Distinct::All(_)) => flat.aggregate(known.clone(), Vec::new())?,
            LogicalPlan::Aggregate(node) => flat.aggregate(bind_all(&node.group_expr)?, bind_all(&node.aggr_expr)?)?,
            LogicalPlan::Window(node) => {
                for call in bind_all(&node.window_expr)? {
                    let value = flat.window(call)?;
                    flat.values.push(value);
                }
            }
            _ => {
                return refuse(
                    "below UNNEST or DISTINCT ON",
                    "move the condition out of a derived table that does the rest",
                );
            }
        }
        Ok(flat)
    }

    fn of_join(node: &Join, names: &'a AliasGenerator) -> Result<Flat<'a>> {
        use JoinType::{Inner, Left, LeftAnti, LeftMark, LeftSemi, Right};
        let (mut left, right) = (Flat::of(&node.left, names)?, Flat::of(&node.right, names)?);
        left.check_not_single()?;
        right.check_not_single()?;
        let mut values = [&left.values[..], &right.values].concat();
        let schema = merge_schema(&[&node.left, &node.right]);
        let conditions = join_conditions(node).into_iter().map(|condition| substitute(condition, &schema, &values));
        let (outer, inner): (Vec<_>, Vec<_>) =
            conditions.collect::<Result<Vec<_>>>()?.into_iter().partition(Expr::contains_outer);
        let can_move = match node.join_type {
            Inner => true,
            Left | LeftSemi | LeftAnti | LeftMark => outer.is_empty() && !is_correlated(&node.right)?,
            Right => outer.is_empty() && !is_correlated(&node.left)?,
            _ => false,
        };
        if !can_move {
            return refuse("in an outer join, in INTERSECT or EXCEPT, or from two levels up", JOIN_INSIDE);
        }
        if matches!(node.join_type, LeftSemi | LeftAnti | LeftMark) {
            values.truncate(left.values.len());
        }
        if node.join_type == LeftMark {
            values.push(mark_join(&mut left.rows, right.rows, inner, names)?);
        } else {
            left.rows = LogicalPlan::Join(join(left.rows, right.rows, node.join_type, inner)?);
        }
        Ok(Flat { on: [left.on, right.on, outer].concat(), values, order: Vec::new(), ..left })
    }

    fn check_not_single(&self) -> Result<()> {
        match self.single {
            Some(_) => refuse(
                "below an aggregate that is then joined or aggregated again",
                "write a subquery for each aggregate",
            ),
            None => Ok(()),
        }
    }

    /// Makes `value` a column of `rows`, unless it can be computed only after the join with the outer row.
    fn compute(&mut self, value: Expr) -> Result<Expr> {
        if self.single.is_some() || value.contains_outer() || matches!(value, Expr::Column(_)) {
            return Ok(value);
        }
        append(&mut self.rows, value, &self.names.next("__sub"))
    }

    pub(super) fn filter(&mut self, conditions: Vec<Expr>) -> Result<()> {
        if let Some(having) = &mut self.single {
            having.extend(conditions);
            return Ok(());
        }
        let (outer, mut inner): (Vec<_>, Vec<_>) = conditions.into_iter().partition(Expr::contains_outer);
        // This finds the equality in `(u.g = t.g AND a) OR (u.g = t.g AND b)`.
        let mut outer = conjuncts(all(outer), self.rows.schema())?;
        inner.extend(outer.extract_if(.., |condition| !condition.contains_outer()));
        self.on.extend(outer);
        self.rows = filter(take(&mut self.rows), inner)?;
        Ok(())
    }

    /// The columns that `on` reads. Among rows with equal `groups`, those of one outer row agree in all of them.
    fn keys(&mut self, groups: &[Expr]) -> Result<Vec<Expr>> {
        self.check_not_single()?;
        let mut keys = Vec::new();
        for mut condition in take(&mut self.on) {
            if !condition.column_refs().into_iter().all(|column| groups.contains(&column.clone().into())) {
                let Some(inner) = equated(&mut condition) else {
                    return refuse(
                        "other than with =, and returns one value or has an aggregate, a window or LIMIT,",
                        JOIN_INSIDE,
                    );
                };
                *inner = self.compute(take(inner))?;
            }
            keys.extend(condition.column_refs().into_iter().cloned());
            self.on.push(condition);
        }
        keys.sort();
        keys.dedup();
        Ok(keys.into_iter().map(Expr::Column).collect())
    }

    /// Aggregates the rows of each outer row separately. `values` become the groups and the results of `calls`.
    pub(super) fn aggregate(&mut self, groups: Vec<Expr>, calls: Vec<Expr>) -> Result<()> {
        if groups.iter().any(|group| matches!(group, Expr::GroupingSet(_))) {
            return refuse("below ROLLUP, CUBE or GROUPING SETS", "write a subquery for each grouping");
        }
        if groups.iter().chain(&calls).any(Expr::contains_outer) {
            return refuse("in an aggregate, GROUP BY or DISTINCT", JOIN_INSIDE);
        }
        let keys = self.keys(&groups)?;
        let key_schema = Arc::clone(project(self.rows.clone(), keys.clone())?.schema());
        let named = |expr: &Expr| expr.clone().alias(self.names.next("__sub"));
        let all_groups = keys.iter().chain(&groups).map(named).collect();
        let node = Aggregate::try_new(Arc::new(take(&mut self.rows)), all_groups, calls.iter().map(named).collect())?;
        let mut results = columns(&node.schema);
        self.values = results.split_off(keys.len());
        self.on =
            take(&mut self.on).into_iter().map(|on| substitute(on, &key_schema, &results)).collect::<Result<_>>()?;
        if groups.is_empty() {
            self.single = Some(Vec::new());
            for (value, _) in self.values.iter_mut().zip(&calls).filter(|(_, call)| is_zero_for_no_rows(call)) {
                let zero = ScalarValue::new_zero(&value.get_type(&node.schema)?)?;
                *value = when(value.clone().is_null(), lit(zero)).otherwise(take(value))?;
            }
        }
        self.rows = LogicalPlan::Aggregate(node);
        self.order.clear();
        Ok(())
    }

    /// Computes a window function over the rows of each outer row separately.
    fn window(&mut self, mut call: Expr) -> Result<Expr> {
        if call.contains_outer() {
            return refuse("in a window function or ORDER BY", JOIN_INSIDE);
        }
        let Expr::WindowFunction(function) = &mut call else { return internal_err!("{call} is no window function") };
        let partition = &mut function.params.partition_by;
        let keys: Vec<Expr> = self.keys(partition)?.into_iter().filter(|key| !partition.contains(key)).collect();
        partition.extend(keys);
        let name = self.names.next("__sub");
        self.rows = LogicalPlan::Window(Window::try_new(vec![call.alias(&name)], Arc::new(take(&mut self.rows)))?);
        Ok(column(&name))
    }

    fn limit(&mut self, node: &Limit) -> Result<()> {
        let (SkipType::Literal(skip), FetchType::Literal(fetch)) = (node.get_skip_type()?, node.get_fetch_type()?)
        else {
            return refuse("and has a computed LIMIT", "write the number");
        };
        if self.single.is_some() || fetch == Some(0) {
            return self.filter(vec![lit(skip == 0 && fetch != Some(0))]);
        }
        let mut number = row_number();
        if let Expr::WindowFunction(function) = &mut number {
            function.params.order_by.clone_from(&self.order);
        }
        let number = self.window(number)?;
        let last = fetch.map_or(usize::MAX, |fetch| fetch.saturating_add(skip));
        self.filter(vec![number.clone().gt(lit(skip as u64)), number.lt_eq(lit(last as u64))])
    }
}

/// Adds a column to `rows` that says whether a row of `other` satisfies `conditions`, and returns it.
pub(super) fn mark_join(
    rows: &mut LogicalPlan,
    mut other: LogicalPlan,
    conditions: Vec<Expr>,
    names: &AliasGenerator,
) -> Result<Expr> {
    // DataFusion calls the column `mark`, and qualifies it like the columns of `other`, which needs at least one.
    let name = names.next("__mark");
    append(&mut other, lit(true), &names.next("__sub"))?;
    let before = Arc::clone(other.schema());
    let other = SubqueryAlias::try_new(Arc::new(other), name.as_str())?;
    let renamed = columns(&other.schema);
    let conditions = conditions.into_iter().map(|one| substitute(one, &before, &renamed)).collect::<Result<_>>()?;
    let joined = join(take(rows), LogicalPlan::SubqueryAlias(other), JoinType::LeftMark, conditions)?;
    let mut values = columns(&joined.schema);
    let mark = values.pop().map(|mark| mark.alias(&name));
    values.extend(mark);
    *rows = project(LogicalPlan::Join(joined), values)?;
    Ok(column(&name))
}

/// The inner side of `inner = outer`.
fn equated(condition: &mut Expr) -> Option<&mut Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq | Operator::IsNotDistinctFrom, right }) = condition else {
        return None;
    };
    let (inner, outer) = if left.contains_outer() { (right, left) } else { (left, right) };
    (!inner.contains_outer() && !outer.any_column_refs()).then_some(inner.as_mut())
}

/// All other aggregates give NULL for no rows.
fn is_zero_for_no_rows(call: &Expr) -> bool {
    let Expr::AggregateFunction(call) = call else { return false };
    matches!(call.func.name(), "approx_distinct" | "checksum" | "count" | "regr_count")
}
