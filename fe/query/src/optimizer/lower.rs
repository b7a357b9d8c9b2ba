//! Replaces what DataFusion cannot execute as planned, and evaluates constant expressions. No algebra is applied: an
//! expression that reads a column, such as `price % 1`, is computed for every row.

use super::plans::{any, columns, map_expressions, no_rows, refresh};
use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Aggregate, Between, Distinct, Expr, ExprSchemable, FetchType, LogicalPlan, lit, when};
use datafusion::optimizer::replace_distinct_aggregate::ReplaceDistinctWithAggregate;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use datafusion::physical_expr::execution_props::ExecutionProps;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use std::mem::take;
use std::sync::Arc;

/// DataFusion's functions that exist only as a rewrite to another expression.
const MACROS: [&str; 8] =
    ["arrow_cast", "arrow_try_cast", "cast_to_type", "coalesce", "current_date", "nvl", "nvl2", "try_cast_to_type"];

#[derive(Debug)]
pub(super) struct Lower;

impl OptimizerRule for Lower {
    fn name(&self) -> &'static str {
        "lower"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let schema = Arc::new(merge_schema(&node.inputs()));
        let context = SimplifyContext::builder()
            .with_schema(Arc::clone(&schema))
            .with_query_execution_start_time(config.query_execution_start_time())
            .build();
        let node = map_expressions(node, |expr| fold(executable(expr, &context)?))?;
        let node = match node {
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let groups = columns(input.schema());
                LogicalPlan::Aggregate(Aggregate::try_new(input, groups, Vec::new())?)
            }
            LogicalPlan::Distinct(Distinct::On(_)) => ReplaceDistinctWithAggregate::new().rewrite(node, config)?.data,
            LogicalPlan::Limit(limit) if matches!(limit.get_fetch_type()?, FetchType::Literal(Some(0))) => {
                no_rows(schema)
            }
            LogicalPlan::Sort(mut sort) => {
                sort.expr.iter_mut().rev().skip(1).try_for_each(|key| unsign_zero(&mut key.expr, &schema))?;
                LogicalPlan::Sort(sort)
            }
            other => other,
        };
        refresh(node).map(Transformed::yes)
    }
}

/// Expands macros, BETWEEN and IN lists of columns, and makes every kind of comparison treat -0.0 as `=` does.
pub(super) fn executable(expr: Expr, context: &SimplifyContext) -> Result<Expr> {
    expr.transform_up(|mut expr| {
        compared_by_bits(&mut expr).into_iter().try_for_each(|value| unsign_zero(value, context.schema()))?;
        Ok(Transformed::yes(match expr {
            Expr::ScalarFunction(call) if MACROS.contains(&call.name()) => {
                match call.func.simplify(call.args, context)? {
                    ExprSimplifyResult::Simplified(new) => new,
                    ExprSimplifyResult::Original(args) => call.func.call(args),
                }
            }
            Expr::ScalarFunction(call) if call.name() == "nullif" => match context.get_data_type(&call.args[0])? {
                kind if kind.is_floating() => {
                    when(call.args[0].clone().eq(call.args[1].clone()), lit(ScalarValue::try_from(kind)?))
                        .otherwise(call.args[0].clone())?
                }
                _ => Expr::ScalarFunction(call),
            },
            // DataFusion takes a list for constant if it gives single values for no rows, which a CASE can.
            Expr::InList(InList { expr, list, negated }) if list.iter().any(varies) => {
                let (varying, constant): (Vec<_>, Vec<_>) = list.into_iter().partition(varies);
                let mut tests: Vec<Expr> = varying.into_iter().map(|item| Expr::eq(*expr.clone(), item)).collect();
                tests.extend((!constant.is_empty()).then(|| expr.in_list(constant, false)));
                if negated { Expr::Not(Box::new(any(tests))) } else { any(tests) }
            }
            Expr::Between(Between { expr, negated, low, high }) => match negated {
                false => expr.clone().gt_eq(*low).and(expr.lt_eq(*high)),
                true => Expr::lt(*expr.clone(), *low).or(Expr::gt(*expr, *high)),
            },
            other => other,
        }))
    })
    .data()
}

fn varies(expr: &Expr) -> bool {
    expr.any_column_refs() || expr.contains_scalar_subquery() || expr.is_volatile()
}

/// The operands of `expr` that DataFusion compares bit by bit.
fn compared_by_bits(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::InList(test) => test.list.iter_mut().chain([&mut *test.expr]).collect(),
        Expr::Case(case) if case.expr.is_some() => {
            case.when_then_expr.iter_mut().map(|(when, _)| &mut **when).chain(case.expr.as_deref_mut()).collect()
        }
        Expr::AggregateFunction(call) if call.params.distinct && call.params.order_by.is_empty() => {
            call.params.args.iter_mut().collect()
        }
        Expr::WindowFunction(call) => {
            call.params.order_by.iter_mut().map(|key| &mut key.expr).chain(&mut call.params.partition_by).collect()
        }
        _ => Vec::new(),
    }
}

/// Adds 0.0 to a float or to those in a row, which turns -0.0 into 0.0 and changes nothing else.
pub(super) fn unsign_zero(value: &mut Expr, schema: &DFSchema) -> Result<()> {
    let kind = value.get_type(schema)?;
    if kind.is_floating() {
        *value = take(value) + lit(ScalarValue::new_zero(&kind)?);
    } else if matches!(kind, DataType::Struct(_)) {
        *value = take(value)
            .map_children(|mut member| unsign_zero(&mut member, schema).map(|()| Transformed::yes(member)))?
            .data;
    }
    Ok(())
}

pub(super) fn compile(expr: &Expr, schema: &DFSchema) -> Result<Arc<dyn PhysicalExpr>> {
    create_physical_expr(expr, schema, &ExecutionProps::new(), &PhysicalPlanningContext::default())
}

/// Evaluates constant expressions. One that fails is kept, because it may be in a branch that no row takes.
pub(super) fn fold(expr: Expr) -> Result<Expr> {
    expr.transform_up(|expr| {
        let value = if is_constant(&expr)? { evaluate(&expr).ok() } else { None };
        Ok(value.map_or_else(|| Transformed::no(expr), Transformed::yes))
    })
    .data()
}

fn is_constant(expr: &Expr) -> Result<bool> {
    use Expr::{AggregateFunction, Alias, Column, Lambda, Literal, ScalarSubquery, WindowFunction};
    if expr.is_volatile_node()
        || matches!(
            expr,
            AggregateFunction(_)
                | Alias(_)
                | Column(_)
                | Lambda(_)
                | Literal(..)
                | ScalarSubquery(_)
                | WindowFunction(_)
        )
    {
        return Ok(false);
    }
    let literal =
        |child: &Expr| Ok(child.as_literal().map_or(TreeNodeRecursion::Stop, |_| TreeNodeRecursion::Continue));
    Ok(expr.apply_children(literal)? == TreeNodeRecursion::Continue)
}

pub(super) fn evaluate(expr: &Expr) -> Result<Expr> {
    let schema = DFSchema::empty();
    let one_row = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::clone(schema.inner()), Vec::new(), &one_row)?;
    let compiled = compile(expr, &schema)?;
    let field = compiled.return_field(schema.as_arrow())?;
    let value = ScalarValue::try_from_array(&compiled.evaluate(&row)?.into_array_of_size(1)?, 0)?;
    let value = if value.is_null() { ScalarValue::try_from(expr.get_type(&schema)?)? } else { value };
    Ok(Expr::Literal(value, Some(FieldMetadata::from(field.metadata())).filter(|metadata| !metadata.is_empty())))
}
