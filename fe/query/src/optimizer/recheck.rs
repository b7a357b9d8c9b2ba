//! Evaluates the condition of an UPDATE or DELETE a second time on the rows that the optimized plan selected.
//!
//! The condition is compiled before any optimizer rule runs and is hidden inside a function, so that no rule can change
//! it. The results of subqueries and volatile functions are that function's arguments, and are not computed again.

use super::lower::{compile, executable};
use super::marker;
use super::plans::{column, filter};
use crate::errors::to_engine;
use coffer_stdx::Error;
use datafusion::arrow::array::{AsArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, plan_err};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{ColumnarValue, Expr, ExprSchemable, LogicalPlan, Volatility, create_udf};
use std::sync::Arc;

pub(super) const RECHECK: &str = "recheck";
/// The function that compares a value with all rows of a subquery. Its result counts as the subquery's.
pub(super) const ANY_OF: &str = "any_of";

/// Marks the outermost WHERE condition of a SELECT for the second evaluation.
pub(crate) fn request(plan: LogicalPlan) -> Result<LogicalPlan> {
    match plan {
        LogicalPlan::Filter(node) => {
            filter(Arc::unwrap_or_clone(node.input), vec![marker::function(RECHECK).call(vec![node.predicate])])
        }
        _ if plan.inputs().len() == 1 => plan.map_children(|input| request(input).map(Transformed::yes)).data(),
        _ => plan_err!("cannot check the rows to change, because their query has no WHERE condition: add one"),
    }
}

/// Passes on the rows of `selected`, and fails at the first for which `condition` is not true.
pub(super) fn guard(selected: LogicalPlan, condition: Expr) -> Result<LogicalPlan> {
    let mut inputs: Vec<Expr> = Vec::new();
    let condition = condition.transform_down(|part| {
        let is_input = match &part {
            Expr::ScalarFunction(call) => call.name() == ANY_OF,
            other => matches!(other, Expr::Column(_) | Expr::ScalarSubquery(_) | Expr::ScalarVariable(..)),
        };
        if !is_input {
            return Ok(Transformed::no(part));
        }
        let at = inputs.iter().position(|known| *known == part).unwrap_or(inputs.len());
        if at == inputs.len() {
            inputs.push(part);
        }
        Ok(Transformed::new(column(&at.to_string()), true, TreeNodeRecursion::Jump))
    })?;
    let field = |(at, input): (usize, &Expr)| {
        Ok(input.to_field(selected.schema())?.1.as_ref().clone().with_name(at.to_string()).with_nullable(true))
    };
    let fields = inputs.iter().enumerate().map(field).collect::<Result<Vec<Field>>>()?;
    let types = fields.iter().map(|field| field.data_type().clone()).collect();
    let schema = Arc::new(DFSchema::try_from(Schema::new(fields))?);
    let context = SimplifyContext::builder().with_schema(Arc::clone(&schema)).build();
    let compiled = compile(&executable(condition.data, &context)?, &schema)?;
    let check = move |values: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(values)?;
        let rows = arrays.first().map_or(1, |array| array.len());
        let options = RecordBatchOptions::new().with_row_count(Some(rows)).with_match_field_names(false);
        let batch = RecordBatch::try_new_with_options(Arc::clone(schema.inner()), arrays, &options)?;
        let holds = compiled.evaluate(&batch)?.into_array(rows)?;
        if holds.as_boolean_opt().map_or(0, |holds| holds.true_count()) == rows {
            return Ok(ColumnarValue::Scalar(true.into()));
        }
        Err(to_engine(Error::bug(
            "the statement changed nothing, because its plan selected a row that does not satisfy the WHERE condition: \
             run it again after SET enable_optional_rules = false, and report it",
        )))
    };
    // Rules neither move nor fold a volatile function.
    let check = create_udf(RECHECK, types, DataType::Boolean, Volatility::Volatile, Arc::new(check));
    filter(selected, vec![check.call(inputs)])
}
