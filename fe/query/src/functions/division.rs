//! Plans `/`, `DIV` and `%` as in MySQL: dividing integers gives a fraction, and dividing by zero gives NULL. No I/O.

use super::casts::kind;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit, when,
};
use datafusion::sql::sqlparser::ast::BinaryOperator::{Divide, Modulo, MyIntegerDivide};

#[derive(Debug)]
pub(crate) struct Division;

impl ExprPlanner for Division {
    fn plan_binary_op(&self, expr: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if !matches!(expr.op, Divide | MyIntegerDivide | Modulo) {
            return Ok(PlannerResult::Original(expr));
        }
        let (left, right) = (expr.left, null_for_zero(expr.right)?);
        Ok(PlannerResult::Planned(match expr.op {
            Modulo => left % right,
            Divide if !kind(&left, schema).is_integer() || !kind(&right, schema).is_integer() => left / right,
            op => {
                let signature = Signature::any(2, Volatility::Immutable);
                ScalarUDF::from(Quotient { truncates: op == MyIntegerDivide, signature }).call(vec![left, right])
            }
        }))
    }
}

fn null_for_zero(expr: Expr) -> Result<Expr> {
    let is_nonzero = |value: &ScalarValue| ScalarValue::new_zero(&value.data_type()).is_ok_and(|zero| zero != *value);
    if expr.as_literal().is_some_and(is_nonzero) {
        return Ok(expr);
    }
    when(expr.clone().eq(lit(0_i64)), lit(ScalarValue::Null)).otherwise(expr)
}

/// A placeholder for `DIV`, or for `/` of apparent integers, until the types of the operands are final.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Quotient {
    pub(crate) truncates: bool,
    signature: Signature,
}

impl ScalarUDFImpl for Quotient {
    fn name(&self) -> &str {
        if self.truncates { "DIV" } else { "/" }
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(format!("{} {} {}", args[0].schema_name(), self.name(), args[1].schema_name()))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(if self.truncates { DataType::Int64 } else { DataType::Float64 })
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("the operator {} was not resolved", self.name())
    }
}
