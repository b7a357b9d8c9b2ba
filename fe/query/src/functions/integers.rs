//! Integer arithmetic and sums that fail on overflow, where DataFusion's wrap around. Pure.

use super::times::shaped;
use crate::errors::to_engine;
use coffer_stdx::Error;
use datafusion::arrow::array::{ArrayRef, ArrowNativeTypeOp, AsArray, Int64Array};
use datafusion::arrow::compute::try_binary;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, Field, FieldRef, Int64Type, i256};
use datafusion::arrow::error::ArrowError;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use std::sync::Arc;

/// MySQL's ER_DATA_OUT_OF_RANGE.
const OUT_OF_RANGE: u16 = 1690;
/// Decimals of up to this precision cannot overflow 128 bits in a sum of 10^18 rows.
const SAFE_PRECISION: u8 = 20;

/// Whether `op` needs [`checked`]. DataFusion wraps results and shift counts, and simplifies `NULL ^ NULL` to 0.
pub(crate) fn replaces(op: Operator) -> bool {
    use Operator::{BitwiseAnd, BitwiseOr, BitwiseShiftLeft, BitwiseShiftRight, BitwiseXor, Minus, Multiply, Plus};
    matches!(op, Plus | Minus | Multiply | BitwiseAnd | BitwiseOr | BitwiseXor | BitwiseShiftLeft | BitwiseShiftRight)
}

/// `left op right` on BIGINT, for `DIV` or an operator that this module [`replaces`].
pub(crate) fn checked(left: Expr, op: Operator, right: Expr) -> Expr {
    let (mut operators, mut operands) = match (chain(&left).map(|chain| chain.operators.clone()), left) {
        (Some(operators), Expr::ScalarFunction(call)) => (operators, call.args),
        (_, left) => (Vec::new(), vec![left]),
    };
    operators.push(op);
    operands.push(right);
    let name = format!("checked[{}]", operators.iter().map(ToString::to_string).collect::<String>());
    ScalarUDF::from(Chain { name, operators, signature: Signature::variadic_any(Volatility::Immutable) }).call(operands)
}

pub(crate) fn is_chain(expr: &Expr) -> bool {
    chain(expr).is_some()
}

fn chain(expr: &Expr) -> Option<&Chain> {
    let Expr::ScalarFunction(call) = expr else { return None };
    call.func.inner().downcast_ref()
}

/// Checked BIGINT operators applied left to right. One call holds them all, because planning nested calls is slow.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Chain {
    name: String,
    operators: Vec<Operator>,
    signature: Signature,
}

impl ScalarUDFImpl for Chain {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Int64)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let nullable = args.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(Field::new(&self.name, DataType::Int64, nullable)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let rows =
            if args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_))) { 1 } else { args.number_rows };
        let operand = |value: &ColumnarValue| -> Result<Int64Array> {
            Ok(value.cast_to(&DataType::Int64, None)?.into_array(rows)?.as_primitive::<Int64Type>().clone())
        };
        let mut result = operand(&args.args[0])?;
        for (op, right) in self.operators.iter().zip(&args.args[1..]) {
            result = try_binary(&result, &operand(right)?, |left, right| {
                if *op == Operator::Divide {
                    return left.div_checked(right);
                }
                apply(left, *op, right).ok_or_else(|| overflow("BIGINT", &format!("{left} {op} {right}"), "LARGEINT"))
            })?;
        }
        shaped(&args.args, Arc::new(result))
    }
}

fn apply(left: i64, op: Operator, right: i64) -> Option<i64> {
    match op {
        Operator::Plus => left.checked_add(right),
        Operator::Minus => left.checked_sub(right),
        Operator::Multiply => left.checked_mul(right),
        Operator::BitwiseAnd => Some(left & right),
        Operator::BitwiseOr => Some(left | right),
        Operator::BitwiseXor => Some(left ^ right),
        _ if !(0..64).contains(&right) => Some(0),
        Operator::BitwiseShiftLeft => Some(left << right),
        _ => Some((left.cast_unsigned() >> right).cast_signed()),
    }
}

fn overflow(kind: &str, place: &str, wider: &str) -> ArrowError {
    let text = format!("{kind} value is out of range in '{place}': cast an operand to {wider}");
    to_engine(Error::invalid(text).numbered(OUT_OF_RANGE)).into()
}

/// A wider type in which values can be summed without overflow, or `None` if their own type suffices.
pub(crate) fn accumulator_type(kind: &DataType) -> Option<DataType> {
    match *kind {
        DataType::Int64 => Some(DataType::Decimal128(SAFE_PRECISION, 0)),
        DataType::Decimal128(precision, scale) if precision > SAFE_PRECISION => {
            Some(DataType::Decimal256(precision, scale))
        }
        _ => None,
    }
}

/// Widens a value to its [`accumulator_type`], or narrows the result of `aggregate` back to `target`.
pub(crate) fn resized(value: Expr, target: DataType, aggregate: &str) -> Expr {
    let signature = Signature::any(1, Volatility::Immutable);
    ScalarUDF::from(Resize { target, aggregate: aggregate.to_owned(), signature }).call(vec![value])
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Resize {
    target: DataType,
    aggregate: String,
    signature: Signature,
}

impl ScalarUDFImpl for Resize {
    fn name(&self) -> &'static str {
        "resize"
    }

    // Hide this call in expression names, so that the aggregate keeps its name.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(args.iter().map(|arg| arg.schema_name().to_string()).collect())
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.target.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let (values, target) = (args.args[0].to_array(1)?, self.target.clone());
        let resized: ArrayRef = match (values.data_type(), &self.target) {
            (DataType::Null, _) => return args.args[0].cast_to(&target, None),
            (DataType::Int64, DataType::Decimal128(..)) => {
                let wide = values.as_primitive::<Int64Type>().unary::<_, Decimal128Type>(i128::from);
                Arc::new(wide.with_data_type(target))
            }
            (DataType::Decimal128(..), DataType::Decimal256(..)) => {
                let wide = values.as_primitive::<Decimal128Type>().unary::<_, Decimal256Type>(i256::from_i128);
                Arc::new(wide.with_data_type(target))
            }
            (DataType::Decimal128(..), DataType::Int64) => {
                let narrow = |sum| i64::try_from(sum).map_err(|_| overflow("BIGINT", &self.aggregate, "LARGEINT"));
                Arc::new(values.as_primitive::<Decimal128Type>().try_unary::<_, Int64Type, _>(narrow)?)
            }
            (DataType::Decimal256(_, from), DataType::Decimal128(_, to)) => {
                let unit = i256::from_i128(10_i128.pow(from.abs_diff(*to).into()));
                let narrow = values.as_primitive::<Decimal256Type>().try_unary::<_, Decimal128Type, _>(|sum| {
                    (sum / unit).to_i128().ok_or_else(|| overflow("DECIMAL", &self.aggregate, "DOUBLE"))
                });
                Arc::new(narrow?.with_data_type(target))
            }
            (source, _) => return internal_err!("cannot resize {source} to {target}"),
        };
        shaped(&args.args, resized)
    }
}
