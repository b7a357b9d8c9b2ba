//! Joins a subquery to the outer rows, and gives the expression that replaces it.

use super::constant;
use super::flatten::{Flat, mark_join, refuse};
use super::outer::{is_correlated, resolve};
use crate::errors::to_engine;
use crate::functions::branches::with_fraction;
use crate::functions::casts::fraction;
use crate::optimizer::joins::key_column;
use crate::optimizer::plans::{
    all, any, append, columns, filter, join, join_conditions, project, project_as, substitute,
};
use coffer_stdx::Error;
use datafusion::arrow::array::{AsArray, BooleanArray};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::alias::AliasGenerator;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, JoinType, Result, ScalarValue};
use datafusion::functions_aggregate::expr_fn::{count, first_value};
use datafusion::logical_expr::expr::SetQuantifier;
use datafusion::logical_expr::{
    ColumnarValue, Distinct, Expr, ExprSchemable, FetchType, Join, LogicalPlan, Operator, SkipType, Volatility,
    binary_expr, create_udf, lit, when,
};
use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

/// MySQL's ER_SUBQUERY_NO_1_ROW.
const SEVERAL_ROWS: u16 = 1242;

/// `[NOT] EXISTS (subquery)` or `[NOT] operand op ANY (subquery)`. IN is `= ANY`, and `> ALL` is `NOT <= ANY`.
#[derive(Clone, Copy)]
pub(super) struct Test<'a> {
    subquery: &'a LogicalPlan,
    comparison: Option<(&'a Expr, Operator)>,
    negated: bool,
}

impl<'a> Test<'a> {
    pub(super) fn of(expr: &'a Expr) -> Option<Test<'a>> {
        let (query, comparison, negated) = match expr {
            Expr::Not(inner) => return Test::of(inner).map(|test| Test { negated: !test.negated, ..test }),
            Expr::Exists(test) => (&test.subquery, None, test.negated),
            Expr::InSubquery(test) => (&test.subquery, Some((&*test.expr, Operator::Eq)), test.negated),
            Expr::SetComparison(test) => match test.quantifier {
                SetQuantifier::Any => (&test.subquery, Some((&*test.expr, test.op)), false),
                SetQuantifier::All => (&test.subquery, Some((&*test.expr, test.op.negate()?)), true),
            },
            _ => return None,
        };
        Some(Test { subquery: essential(&query.subquery, comparison.is_none()), comparison, negated })
    }

    pub(super) fn operand(self) -> Option<&'a Expr> {
        self.comparison.map(|(operand, _)| operand)
    }

    fn signed(self, value: Expr) -> Expr {
        if self.negated { Expr::Not(Box::new(value)) } else { value }
    }

    /// Duplicates do not change a test, so a GROUP BY without aggregates is left out.
    fn flatten(self, names: &AliasGenerator) -> Result<Flat<'_>> {
        if let LogicalPlan::Projection(top) = self.subquery
            && let LogicalPlan::Aggregate(node) = top.input.as_ref()
            && node.aggr_expr.is_empty()
            && !matches!(node.group_expr[..], [Expr::GroupingSet(_), ..])
            && is_correlated(&node.input)?
        {
            let rows = project(node.input.as_ref().clone(), node.group_expr.clone())?;
            return Flat::of(&project(rows, top.expr.clone())?, names);
        }
        Flat::of(self.subquery, names)
    }

    fn compared(self, flat: &Flat<'_>) -> Option<Expr> {
        self.comparison.map(|(operand, op)| binary_expr(operand.clone(), op, flat.values[0].clone()))
    }

    /// The value of an uncorrelated test.
    pub(super) fn constant(self) -> Result<Expr> {
        Ok(self.signed(match self.comparison {
            None => constant::exists(self.subquery.clone())?,
            Some((operand, op)) => constant::any_of(operand.clone(), op, self.subquery.clone())?,
        }))
    }

    /// The `rows` that pass the test, if a single join selects them.
    pub(super) fn semi_join(self, rows: &LogicalPlan, names: &AliasGenerator) -> Result<Option<LogicalPlan>> {
        let is_correlated = is_correlated(self.subquery)?;
        let suits = match self.comparison {
            _ if is_correlated && matches!(self.subquery, LogicalPlan::Union(_)) => false,
            None => is_correlated,
            Some(_) if is_correlated => !self.negated,
            Some((operand, op)) => {
                op == Operator::Eq
                    && operand.any_column_refs()
                    && !operand.contains_outer()
                    && !self.subquery.schema().field(0).data_type().is_null()
            }
        };
        if !suits {
            return Ok(None);
        }
        let (mut rows, mut flat) = (rows.clone(), self.flatten(names)?);
        if flat.single.is_some() {
            return Ok(None);
        }
        let joined = if let Some(operand) = self.operand().filter(|_| self.negated) {
            let left = key_column(&mut rows, operand.clone(), &names.next("__sub"))?;
            let right = key_column(&mut flat.rows, flat.values.remove(0), &names.next("__sub"))?;
            let plain = join(rows, flat.rows, JoinType::LeftAnti, Vec::new())?;
            Join { on: vec![(left, right)], filter: None, null_aware: true, ..plain }
        } else {
            let on = matching(&flat, self.compared(&flat), &rows)?;
            join(rows, flat.rows, if self.negated { JoinType::LeftAnti } else { JoinType::LeftSemi }, on)?
        };
        Ok(Some(LogicalPlan::Join(joined)))
    }

    /// The value of a correlated test for each of `rows`.
    pub(super) fn value(self, rows: &mut LogicalPlan, names: &AliasGenerator) -> Result<Expr> {
        if let LogicalPlan::Union(union) = self.subquery {
            let branches = union.inputs.iter().map(|input| {
                Test { subquery: essential(input, self.comparison.is_none()), negated: false, ..self }
                    .value(rows, names)
            });
            return Ok(self.signed(any(branches.collect::<Result<_>>()?)));
        }
        let flat = self.flatten(names)?;
        let compared = self.compared(&flat);
        if flat.single.is_some() {
            let exists = join_single(rows, &flat)?.is_true();
            return Ok(self.signed(resolve(compared.into_iter().fold(exists, Expr::and), rows.schema())?));
        }
        let mut exists = |condition: Option<Expr>| {
            let on = matching(&flat, condition, rows)?;
            mark_join(rows, flat.rows.clone(), on, names)
        };
        let found = exists(compared)?;
        let Some(operand) = self.operand() else { return Ok(self.signed(found)) };
        // Telling NULL from FALSE reads the subquery again, so it must return the same rows.
        if self.subquery.exists(|node| Ok(node.expressions().iter().any(Expr::is_volatile)))? {
            return refuse("and calls rand() or uuid() under IN, ANY or ALL", "write EXISTS or NOT EXISTS");
        }
        let has_null = exists(Some(flat.values[0].clone().is_null()))?;
        let is_unknown = has_null.or(exists(None)?.and(operand.clone().is_null()));
        Ok(self.signed(found.or(is_unknown.and(lit(ScalarValue::Boolean(None))))))
    }
}

/// Skips the top nodes that do not change the set of rows or, if `only_exists`, whether there is a row.
fn essential(plan: &LogicalPlan, only_exists: bool) -> &LogicalPlan {
    let is_skipped = match plan {
        LogicalPlan::Distinct(Distinct::All(_)) | LogicalPlan::Sort(_) | LogicalPlan::SubqueryAlias(_) => true,
        LogicalPlan::Projection(_) | LogicalPlan::Window(_) => only_exists,
        LogicalPlan::Aggregate(node) => only_exists && !matches!(node.group_expr[..], [] | [Expr::GroupingSet(_), ..]),
        LogicalPlan::Limit(node) => {
            only_exists
                && matches!(node.get_skip_type(), Ok(SkipType::Literal(0)))
                && matches!(node.get_fetch_type(), Ok(FetchType::Literal(None | Some(1..))))
        }
        _ => false,
    };
    if is_skipped { essential(plan.inputs()[0], only_exists) } else { plan }
}

/// The conditions for joining `flat` to `rows`.
fn matching(flat: &Flat<'_>, also: Option<Expr>, rows: &LogicalPlan) -> Result<Vec<Expr>> {
    flat.on.iter().cloned().chain(also).map(|condition| resolve(condition, rows.schema())).collect()
}

/// Adds the columns of a [`Flat::single`] subquery to `rows`. Returns the condition under which it has its row.
fn join_single(rows: &mut LogicalPlan, flat: &Flat<'_>) -> Result<Expr> {
    let on = matching(flat, None, rows)?;
    *rows = LogicalPlan::Join(join(take(rows), flat.rows.clone(), JoinType::Left, on)?);
    resolve(all(flat.single.clone().unwrap_or_default()), rows.schema())
}

/// `value` where `condition` holds, and otherwise NULL.
fn only_if(condition: &Expr, value: Expr, schema: &DFSchema) -> Result<Expr> {
    let value = resolve(value, schema)?;
    if *condition == lit(true) || value.get_type(schema)?.is_null() {
        return Ok(value);
    }
    let digits = fraction(&value, schema);
    Ok(with_fraction(when(condition.clone(), value).end()?, digits, schema))
}

/// The value of a correlated scalar subquery for each of `rows`.
pub(super) fn scalar(rows: &mut LogicalPlan, subquery: &LogicalPlan, names: &AliasGenerator) -> Result<Expr> {
    let mut flat = Flat::of(subquery, names)?;
    let mut value = flat.values.remove(0);
    if flat.single.is_none() {
        let read: BTreeSet<_> = value.column_refs().into_iter().cloned().collect();
        let read = Arc::clone(project(flat.rows.clone(), read.into_iter().map(Expr::Column).collect())?.schema());
        let firsts = columns(&read).into_iter().map(|column| first_value(column, Vec::new()));
        flat.aggregate(Vec::new(), firsts.chain([count(lit(1_i64))]).collect())?;
        value = substitute(value, &read, &flat.values)?;
        let test =
            create_udf("is_one", vec![DataType::Int64], DataType::Boolean, Volatility::Immutable, Arc::new(is_one));
        flat.filter(vec![test.call(flat.values[read.fields().len()..].to_vec())])?;
    }
    let exists = join_single(rows, &flat)?;
    only_if(&exists, value, rows.schema())
}

/// Whether each row count is 1. Fails if one is larger.
fn is_one(args: &[ColumnarValue]) -> Result<ColumnarValue> {
    let counts = args[0].to_array(1)?;
    let counts = counts.as_primitive::<Int64Type>();
    if counts.iter().any(|count| count > Some(1)) {
        let text = "Subquery returns more than 1 row: use an aggregate such as max(), or LIMIT 1";
        return Err(to_engine(Error::invalid(text).numbered(SEVERAL_ROWS)));
    }
    crate::functions::times::shaped(args, Arc::new(BooleanArray::from_unary(counts, |count| count == 1)))
}

/// A join whose right input is a LATERAL subquery.
pub(super) fn lateral(node: &Join, names: &AliasGenerator) -> Result<LogicalPlan> {
    if !matches!(node.join_type, JoinType::Inner | JoinType::Left) {
        return refuse("in this kind of LATERAL join", "write JOIN or LEFT JOIN");
    }
    let (mut rows, mut flat) = (node.left.as_ref().clone(), Flat::of(&node.right, names)?);
    let on = substitute(all(join_conditions(node)), node.right.schema(), &flat.values)?;
    let exists = if flat.single.is_some() {
        resolve(join_single(&mut rows, &flat)?.and(on), rows.schema())?
    } else {
        let exists = append(&mut flat.rows, lit(true), &names.next("__sub"))?;
        let on = matching(&flat, Some(on), &rows)?;
        rows = LogicalPlan::Join(join(rows, flat.rows, node.join_type, on)?);
        exists
    };
    let mut values = columns(node.left.schema());
    for value in flat.values {
        values.push(only_if(&exists, value, rows.schema())?);
    }
    if node.join_type == JoinType::Inner {
        rows = filter(rows, vec![exists])?;
    }
    project_as(rows, values, &node.schema)
}
