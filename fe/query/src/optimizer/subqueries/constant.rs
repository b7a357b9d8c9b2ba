//! Uncorrelated subqueries as values. Each becomes one scalar subquery, so it runs once and may stand anywhere.

use crate::optimizer::lower::{compile, unsign_zero};
use crate::optimizer::plans::{any, column, columns, project};
use crate::optimizer::recheck::ANY_OF;
use datafusion::arrow::array::{Array, ArrayRef, RecordBatch};
use datafusion::arrow::compute::{SortOptions, sort_limit};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::functions_aggregate::expr_fn::array_agg;
use datafusion::logical_expr::{
    Aggregate, ColumnarValue, Expr, LogicalPlan, LogicalPlanBuilder, Operator, Volatility, binary_expr, create_udf,
    lit, scalar_subquery, try_cast,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::InListExpr;
use std::sync::{Arc, OnceLock};

const VALUE: &str = "__value";

/// The value in the only row of `rows`, or NULL if there is no row.
pub(super) fn scalar(rows: LogicalPlan) -> Result<Expr> {
    // DataFusion takes the subquery to be nullable only if its column is, which TRY_CAST ensures.
    let value = try_cast(columns(rows.schema()).remove(0), rows.schema().field(0).data_type().clone());
    Ok(scalar_subquery(Arc::new(project(rows, vec![value.alias(VALUE)])?)))
}

pub(super) fn exists(rows: LogicalPlan) -> Result<Expr> {
    let first = LogicalPlanBuilder::from(rows).limit(0, Some(1))?.build()?;
    Ok(scalar(project(first, vec![lit(true).alias("__found")])?)?.is_not_null())
}

/// `operand op ANY (rows)`, where both have the same type. The distinct values of `rows` are held in memory.
pub(super) fn any_of(operand: Expr, op: Operator, rows: LogicalPlan) -> Result<Expr> {
    let kind = rows.schema().field(0).data_type().clone();
    let mut value = columns(rows.schema()).remove(0);
    unsign_zero(&mut value, rows.schema())?;
    let distinct = LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(rows), vec![value.alias(VALUE)], Vec::new())?);
    let list = Aggregate::try_new(Arc::new(distinct), Vec::new(), vec![array_agg(column(VALUE))])?;
    let types = vec![kind, list.schema.field(0).data_type().clone()];
    let compiled = OnceLock::new();
    let test = move |args: &[ColumnarValue]| {
        let [operand, ColumnarValue::Scalar(ScalarValue::List(list))] = args else {
            return internal_err!("the rows of a subquery are not one list");
        };
        // The aggregate of no rows is NULL.
        if list.is_null(0) {
            return Ok(ColumnarValue::Scalar(false.into()));
        }
        let batch = RecordBatch::try_from_iter_with_nullable([(VALUE, operand.to_array(1)?, true)])?;
        let compiled = compiled.get_or_init(|| comparison(op, list.value(0), batch.schema()).map_err(Arc::new));
        let result = compiled.as_ref()?.evaluate(&batch)?.into_array(batch.num_rows())?;
        crate::functions::times::shaped(args, result)
    };
    let test = create_udf(ANY_OF, types, DataType::Boolean, Volatility::Immutable, Arc::new(test));
    Ok(test.call(vec![operand, scalar_subquery(Arc::new(LogicalPlan::Aggregate(list)))]))
}

/// Compiles `VALUE op ANY (values)` for at least one value.
fn comparison(op: Operator, values: ArrayRef, schema: SchemaRef) -> Result<Arc<dyn PhysicalExpr>> {
    let schema = DFSchema::try_from(schema)?;
    let mut operand = column(VALUE);
    if values.logical_null_count() == values.len() {
        return compile(&lit(ScalarValue::Boolean(None)), &schema);
    }
    if op == Operator::Eq {
        unsign_zero(&mut operand, &schema)?;
        let operand = compile(&operand, &schema)?;
        return Ok(Arc::new(InListExpr::try_new_from_array(operand, values, false, schema.as_arrow())?));
    }
    // The least value, the greatest value and a NULL decide every other comparison.
    let tests = [(false, false), (true, false), (false, true)].into_iter().map(|(descending, nulls_first)| {
        let first = sort_limit(&values, Some(SortOptions { descending, nulls_first }), Some(1))?;
        Ok(binary_expr(operand.clone(), op, lit(ScalarValue::try_from_array(&first, 0)?)))
    });
    compile(&any(tests.collect::<Result<_>>()?), &schema)
}
